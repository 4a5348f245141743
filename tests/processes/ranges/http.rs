//! Ranges and ordered buckets over HTTP. The checks share one cluster, and each has a bucket of its own.

use serde_json::{Value, json};
use starling_tests::{Cluster, Http, PATIENT_NODES, list, text};

const VCLOCK: &str = "X-Riak-Vclock";
/// The group `g`, and the keys that sort next to it.
const KEYS: [&str; 8] = ["g", "g.", "g/a1", "g/a2", "g/b1", "g/c/1", "g0", "gg/a1"];

#[tokio::test(flavor = "multi_thread")]
async fn http_serves_ranges_and_the_keys_of_ordered_buckets() {
    let mut cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let http = cluster.http(1);
    for bucket_type in ["ordered", "ordered-strict"] {
        a_range_selects_keys_and_continues_after_a_cursor(http, bucket_type).await;
        a_delete_removes_one_page_and_no_other_key(http, bucket_type).await;
        bulk_reads_and_the_feed_show_what_a_range_shows(http, bucket_type).await;
    }
    a_wrong_request_is_refused_and_deletes_nothing(http).await;
    an_ordered_strict_key_has_exact_conditions_and_sums(http).await;
    an_ordered_bucket_keeps_siblings_until_it_overwrites(http).await;

    let range = fill(http, "ordered", "failing").await;
    cluster.kill(3);
    let read = http.get(&format!("{range}&r=all&timeout=1000")).await.expect(503);
    assert_eq!(read.header("X-Starling-Error"), "quorum_not_met");
    let delete = http.delete(&format!("{range}&w=all&sloppy=true&timeout=5000")).await.expect(503);
    assert_eq!(delete.header("X-Starling-Error"), "outcome_unknown");
    delete.expect_saying(503, "Repeating the request continues");
}

async fn a_range_selects_keys_and_continues_after_a_cursor(http: Http, bucket_type: &str) {
    let range = fill(http, bucket_type, "selected").await;
    let get = async |query: &str| http.get(&format!("{range}&{query}")).await.expect(200).json();
    for (query, expected) in [
        ("limit=5000", "g/a1 g/a2 g/b1 g/c/1"),
        ("from=a2&to=c/1", "g/a2 g/b1"),
        ("from=a2&to=c/1&reverse=true", "g/b1 g/a2"),
        ("prefix=a&from=a2", "g/a2"),
        ("to=", ""),
    ] {
        assert_eq!(keys_of(&get(query).await), expected, "{bucket_type}: {query}");
    }
    let first = get("reverse=true&limit=3&values=false").await;
    assert_eq!(first["entries"][2], json!({ "key": { "utf8": "g/a2" }, "deleted": false, "cursor": "Zy9hMg" }));
    assert_eq!((&first["count"], &first["next"]), (&json!(3), &json!("Zy9hMg")));
    let last = get("reverse=true&cursor=Zy9hMg").await;
    assert_eq!(keys_of(&last), "g/a1");
    assert!(last["next"].is_null());
    assert_eq!(get("count=true").await, json!({ "entries": [], "count": 4, "next": null }));
}

async fn a_delete_removes_one_page_and_no_other_key(http: Http, bucket_type: &str) {
    let range = fill(http, bucket_type, "deleted").await;
    let delete = async |query: &str| http.delete(&format!("{range}&{query}")).await.expect(200).json();
    assert_eq!(delete("from=a2&to=b").await, json!({ "deleted": 1, "changed": 0, "next": null }));
    assert_eq!(delete("cursor=Zy9hMg").await, json!({ "deleted": 2, "changed": 0, "next": null }));
    assert_eq!(delete("from=a2").await, json!({ "deleted": 0, "changed": 0, "next": null }));
    let left = http.get(&format!("/types/{bucket_type}/buckets/deleted/keys?keys=true")).await.expect(200).json();
    assert_eq!(left["keys"], json!(["g", "g.", "g/a1", "g0", "gg/a1"]));
}

async fn bulk_reads_and_the_feed_show_what_a_range_shows(http: Http, bucket_type: &str) {
    let range = fill(http, bucket_type, "fed").await;
    let (path, query) = (format!("/types/{bucket_type}/buckets/fed"), format!("type={bucket_type}&bucket=fed"));
    http.put(&format!("{path}/props"), r#"{"props":{"feed":true}}"#).await.expect(204);
    let mut feed = http.get(&format!("/v1/feed?{query}&prefix=g/a1")).await.expect(200).json();
    let page = http.get(&format!("{range}&contexts=true")).await.expect(200).json();
    let context = [(VCLOCK, text(&page["entries"][0]["context"]))];
    http.send("PUT", &format!("{path}/keys/g%2Fa1"), &context, "new").await.expect(204);

    let siblings = http.get(&range).await.expect(200).json()["entries"][0]["siblings"].take();
    assert_eq!((list(&siblings).len(), text(&siblings[0]["value"]["utf8"])), (1, "new"));
    let bulk = http.send("POST", &format!("/v1/get-many?{query}"), &[], r#"{"keys":["g/a1"]}"#).await.expect(200);
    assert_eq!(bulk.json()["results"][0]["siblings"], siblings);
    for _ in 0..10 {
        feed =
            http.get(&format!("/v1/feed?{query}&prefix=g/a1&from={}", text(&feed["cursor"]))).await.expect(200).json();
        if list(&feed["events"]).iter().any(|event| event["siblings"] == siblings) {
            return;
        }
    }
    panic!("the feed of the type {bucket_type} lacks the write");
}

async fn a_wrong_request_is_refused_and_deletes_nothing(http: Http) {
    let range = fill(http, "ordered", "kept").await;
    for (url, advice) in [
        ("/v1/range?bucket=kept&group=g".to_owned(), "a range needs a bucket of the type"),
        ("/v1/range?type=ordered&bucket=kept".to_owned(), "group is missing"),
        (format!("{range}/a"), "a group ends before"),
        (format!("{range}&from=b&to=a"), "swap them"),
        (format!("{range}&cursor=0."), "the `next` of a page"),
        (format!("{range}&cursor=aC9h"), "another group"),
        (format!("{range}&until=b"), "no parameter until"),
        (format!("{range}&r=9"), "cannot be met"),
    ] {
        http.get(&url).await.expect_saying(400, advice);
        http.delete(&url).await.expect_saying(400, advice);
    }
    http.get(&format!("{range}&limit=0")).await.expect_saying(400, "a number from 1");
    http.delete(&format!("{range}&limit=1")).await.expect_saying(400, "use bounds");
    http.delete(&format!("{range}&to=g/1")).await.expect_saying(400, "only the sort key");
    http.delete(&format!("{range}&from=")).await.expect_saying(400, "excludes no key");
    for more in ["values", "contexts"] {
        http.get(&format!("{range}&count=true&{more}=true")).await.expect_saying(400, "cannot be combined");
    }
    http.delete(&format!("{range}&count=true")).await.expect_saying(400, "no parameter count");
    http.delete(&format!("{range}&w=9")).await.expect_saying(400, "cannot be met");
    http.send("DELETE", &range, &[("If-Match", "*")], "").await.expect_saying(400, "no condition");
    assert_eq!(http.get(&range).await.json()["count"], 4);
}

async fn an_ordered_strict_key_has_exact_conditions_and_sums(http: Http) {
    let key = "/types/ordered-strict/buckets/stock/keys/shop%2Ffigs";
    let written = http.put(key, "3").await.expect(204);
    let sum = http.send("POST", "/v1/add?type=ordered-strict&bucket=stock&key=shop/figs&by=2", &[], "").await;
    assert_eq!(sum.expect(200).json(), json!({ "value": 5 }));
    http.send("PUT", key, &[(VCLOCK, written.header(VCLOCK))], "4").await.expect(409);
    http.get("/types/strict/buckets/stock/keys/shop%2Ffigs").await.expect(404);
}

async fn an_ordered_bucket_keeps_siblings_until_it_overwrites(http: Http) {
    let (key, props) = ("/types/ordered/buckets/cache/keys/g%2F1", "/types/ordered/buckets/cache/props");
    http.put(key, "figs").await.expect(204);
    http.put(key, "tea").await.expect(204);
    http.get(key).await.expect(300);
    http.put(props, r#"{"props":{"allow_mult":false}}"#).await.expect_saying(400, "the plain bucket");
    http.put("/v1/buckets/cache/overwriting?type=ordered", r#"{"ttl":"30m"}"#).await.expect(204);
    http.put(key, "rye").await.expect(204);
    assert_eq!(http.get(key).await.expect(200).text(), "rye");
    assert_eq!(http.get(props).await.json()["props"]["ttl"], 1800);
    assert_eq!(http.get("/buckets/cache/props").await.json()["props"]["ttl"], "never");
}

/// Writes [`KEYS`], and returns the URL of the group `g`.
async fn fill(http: Http, bucket_type: &str, bucket: &str) -> String {
    let query = format!("type={bucket_type}&bucket={bucket}");
    let body = json!({ "writes": KEYS.map(|key| json!({ "key": key, "value": "old" })) }).to_string();
    let answer = http.send("POST", &format!("/v1/put-many?{query}&w=all"), &[], body).await.expect(200).json();
    assert!(list(&answer["results"]).iter().all(|result| result["error"].is_null()), "{answer}");
    format!("/v1/range?{query}&group=g")
}

fn keys_of(page: &Value) -> String {
    list(&page["entries"]).iter().map(|entry| text(&entry["key"]["utf8"])).collect::<Vec<_>>().join(" ")
}
