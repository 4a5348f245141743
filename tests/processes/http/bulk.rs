//! The limits and errors of bulk requests. The tests of the Python and JavaScript clients cover their normal use.

use serde_json::{Value, json};
use starling_tests::{Cluster, PATIENT_NODES, level, list};

use super::ALICE;

const GET_MANY: &str = "/v1/get-many?bucket=carts";
const PUT_MANY: &str = "/v1/put-many?bucket=carts";

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_write_fails_alone_and_a_wrong_request_writes_nothing() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let post = async |path: &str, body: Value| http.send("POST", path, &[], body.to_string()).await;
    let alice = json!({ "key": "alice", "value": "secret" });
    let large = |key| json!({ "key": key, "value": "v".repeat(3 << 20) });
    for (query, writes, advice) in [
        ("", json!(vec![&alice; 1001]), "1001 keys, over the limit of 1000"),
        ("", json!([alice, alice]), "the same key"),
        ("", json!([alice, large("a"), large("b")]), "4194304"),
        ("", json!([{ "key": "alice", "value": "v", "delete": "secret" }]), "line 1, column"),
        ("", json!([{ "key": "alice", "value": "v", "contxt": "" }]), "may also have context"),
        ("&w=9", json!([alice]), "cannot be met"),
        ("&returnbody=true", json!([alice]), "no parameter returnbody"),
    ] {
        let refused = post(&format!("{PUT_MANY}{query}"), json!({ "writes": writes })).await;
        assert!(!refused.expect_saying(400, advice).text().contains("secret"));
    }
    let too_long = format!("POST {PUT_MANY} HTTP/1.1\r\nContent-Length: {}\r\n\r\n", (12 << 20) + 1);
    assert!(http.raw(too_long.as_bytes()).await.starts_with("HTTP/1.1 413"));
    http.get(ALICE).await.expect(404);

    let fields: serde_json::Map<_, _> = (0..65).map(|number| (format!("meta-{number}"), json!(""))).collect();
    let wrong = [
        (json!({ "key": "", "value": "v" }), "1 to 2048 bytes"),
        (json!({ "key": "a" }), "either a value"),
        (json!({ "key": "b", "value": "v", "ttl": "soon" }), "such as 30m"),
        (json!({ "key": "c", "value": "v", "context": "AAAAAAAA" }), "damaged"),
        (json!({ "key": "d", "value": "v", "metadata": fields }), "65 fields"),
    ];
    let writes: Vec<&Value> = wrong.iter().map(|(write, _)| write).chain([&alice]).collect();
    for _ in 0..2 {
        let body = json!({ "writes": writes }).to_string();
        let answer = http.send("POST", PUT_MANY, &[("Idempotency-Key", "order-17")], body).await.expect(424).json();
        for (result, (_, advice)) in list(&answer["results"]).iter().zip(&wrong) {
            assert_eq!((&result["error"]["status"], &result["error"]["kind"]), (&json!(400), &json!("invalid")));
            assert!(result["error"]["message"].to_string().contains(advice), "{result}");
        }
        assert_eq!(answer["results"][5]["sibling_count"], 1, "a repeated request adds no sibling");
    }

    http.put("/buckets/carts/keys/zeros", vec![0; 3]).await.expect(204);
    let read = post(GET_MANY, json!({ "keys": ["a", "", "zeros"] })).await.expect(424);
    assert_eq!((read.header("Cache-Control"), read.header("X-Content-Type-Options")), ("no-cache", "nosniff"));
    let results = &read.json()["results"];
    assert_eq!(results[0], json!({ "key": { "utf8": "a" }, "siblings": [], "context": null, "deleted": false }));
    assert_eq!(results[1]["error"]["kind"], "invalid");
    assert_eq!(results[2]["siblings"][0]["value"], json!({ "base64": "AAAA" }));
    http.get("/v1/scan?bucket=carts&cursor=alice").await.expect_saying(400, "the `next` of a page");
    http.send("POST", PUT_MANY, &[("Sec-Fetch-Site", "cross-site")], "").await.expect(403);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_that_a_key_has_failed_unless_the_caller_reads_each_result() {
    let mut cluster = Cluster::start_with_flags(2, &PATIENT_NODES).await;
    let http = cluster.http(1);
    let absent = r#"{"writes":[{"key":"alice","value":"figs","condition":"absent"}]}"#;
    for error in [Value::Null, json!("condition_not_met")] {
        let answer = http.send("POST", PUT_MANY, &[], absent).await.expect(200).json();
        assert_eq!(answer["results"][0]["error"]["kind"], error);
    }
    for key in ["a", "b", "c"] {
        http.put(&format!("/buckets/carts/keys/{key}"), vec![b'v'; 3 << 20]).await.expect(204);
    }
    let full = http.send("POST", GET_MANY, &[], r#"{"keys":["a","b","c"]}"#).await;
    assert_eq!(full.status, 424, "the last key has no result");

    cluster.kill(2);
    let http = cluster.http(1);
    let writes = r#"{"writes":[{"key":"bob","value":"figs"}]}"#;
    for (path, body) in [(PUT_MANY, writes), (GET_MANY, r#"{"keys":["alice"]}"#)] {
        let failed = http.send("POST", path, &[], body).await.expect_saying(424, "return_errors=true");
        assert_eq!(failed.header("X-Starling-Error"), "keys_failed");
        let returned = http.send("POST", &format!("{path}&return_errors=true"), &[], body).await.expect(200);
        let of_client = http.send("POST", path, &[("X-Starling-Check", "id 00000000")], body).await.expect(200);
        for answer in [failed, returned, of_client] {
            assert_eq!(answer.json()["results"][0]["error"]["status"], 503);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_request_is_counted_with_its_level_and_with_the_outcome_of_a_failed_key() {
    let mut cluster = Cluster::start(2).await;
    let carts = cluster.client().await.bucket("carts").unwrap();
    cluster.kill(2);
    let http = cluster.http(1);
    let writes = json!({ "writes": [{ "key": "alice", "value": "figs" }] }).to_string();
    http.send("POST", &format!("{PUT_MANY}&w=all&sloppy=true"), &[], writes).await.expect(424);
    http.send("POST", &format!("{GET_MANY}&r=all"), &[], r#"{"keys":["alice"]}"#).await.expect(424);
    drop(carts.get_many((0..20).map(|key| key.to_string())).each(|get| get.r(level("all"))).await);
    for labels in [
        r#"outcome="outcome_unknown",protocol="http",verb="put_many""#,
        r#"outcome="quorum_not_met",protocol="http",verb="get_many""#,
        r#"outcome="quorum_not_met",protocol="native",verb="get_many""#,
    ] {
        assert!(
            http.metric(&format!(r#"starling_requests_total{{consistency="all",{labels}"#)).await > 0.0,
            "{labels}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_does_not_move_a_scan_before_its_first_partition() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let carts = cluster.patient_client().await.bucket("carts").unwrap();
    assert!(carts.put_many((0..50).map(|key| (key.to_string(), "figs"))).await.iter().all(Result::is_ok));
    let scan = async |query: &str| cluster.http(1).get(&format!("/v1/scan?bucket=carts&limit=1{query}")).await.json();
    assert_ne!(scan("&first_partition=20").await, scan("").await);
    assert_eq!(scan("&first_partition=20").await, scan("&first_partition=20&cursor=0.").await);
}
