//! Indexes over HTTP. The checks share one cluster, and each has a bucket of its own.

use serde_json::{Value, json};
use starling_tests::{Cluster, Http, PATIENT_NODES, eventually, list, text};

const FIELDS: &str = r#"{"fields":["city","n"]}"#;
const BERN: &str = "equal=%5B%22Bern%22%5D";
/// A float cannot hold this number.
const LONG: &str = "123456789012345678901234567891";

#[tokio::test(flavor = "multi_thread")]
async fn http_manages_and_queries_indexes() {
    let cluster = Cluster::start_with_flags(1, &PATIENT_NODES).await;
    let http = cluster.http(1);
    for bucket_type in ["default", "ordered-strict"] {
        a_query_selects_terms_and_continues_after_a_cursor(http, bucket_type).await;
    }
    changes_can_be_repeated_and_wrong_requests_are_refused(http).await;
    the_first_riak_query_creates_its_index(http).await;
    wrong_riak_queries_and_browsers_create_no_index(http).await;
    riak_queries_of_keys_span_pages_without_an_index(http).await;
}

async fn a_query_selects_terms_and_continues_after_a_cursor(http: Http, bucket_type: &str) {
    let bucket = format!("type={bucket_type}&bucket=people");
    for (key, city, n) in [("a", "Bern", "10"), ("b", "Bern", "9"), ("c", "Basel", LONG), ("d", "Bern", "{}")] {
        http.put(&format!("/v1/object?{bucket}&key={key}"), format!(r#"{{"city":"{city}","n":{n}}}"#))
            .await
            .expect(204);
    }
    http.put(&format!("/v1/indexes?{bucket}&name=place"), FIELDS).await.expect(200);
    let index = eventually("the index is built", || async {
        let index = http.get(&format!("/v1/indexes?{bucket}")).await.expect(200).json()["indexes"][0].take();
        if index["built"] == true { Ok(index) } else { Err(index.to_string()) }
    })
    .await;
    assert_eq!(index["fields"], json!(["city", "n"]));
    assert!(index["nodes"][0]["node"] == "n1" && index["nodes"][0]["percent"] == 100, "{index}");

    let get = async |query: &str| http.get(&format!("/v1/query?{bucket}&index=place&{query}")).await.expect(200);
    for (query, expected) in [
        ("reverse=true".to_owned(), "a b c"),
        ("prefix=Ba".to_owned(), "c"),
        ("left_out=true".to_owned(), "d"),
        (format!("{BERN}&from=9&to=10"), "b"),
        (format!("{BERN}&from=9.5&through=10"), "a"),
    ] {
        assert_eq!(keys_of(&get(&query).await.json()), expected, "{bucket_type}: {query}");
    }
    get(&format!("equal=%5B%22Basel%22,{LONG}%5D")).await.expect_saying(200, &format!(r#""term":["Basel",{LONG}]"#));
    let first = get("limit=2&values=false&contexts=true").await.json();
    assert!(first["entries"][0]["siblings"].is_null() && first["entries"][0]["context"].is_string(), "{first}");
    for (cursor, expected) in [(&first["next"], "a"), (&first["entries"][0]["cursor"], "b a")] {
        assert_eq!(keys_of(&get(&format!("cursor={}", text(cursor))).await.json()), expected);
    }
    assert_eq!(get("count=true").await.json(), json!({ "entries": [], "count": 3, "next": null }));

    let place = format!("/v1/indexes?{bucket}&name=place");
    http.delete(&place).await.expect(200);
    http.put(&place, r#"{"fields":["n","city"]}"#).await.expect(200);
    let outdated = format!("/v1/query?{bucket}&index=place&cursor={}", text(&first["next"]));
    http.get(&outdated).await.expect_saying(400, "another query");
}

async fn changes_can_be_repeated_and_wrong_requests_are_refused(http: Http) {
    let (index, query) = ("/v1/indexes?bucket=changed&name=place", "/v1/query?bucket=changed&index=place");
    for has_changed in [true, false] {
        assert_eq!(http.put(index, FIELDS).await.expect(200).json()["changed"], has_changed);
    }
    assert_eq!(http.put(index, r#"{"fields":["n"]}"#).await.expect(409).header("X-Starling-Error"), "index_exists");
    for (body, advice) in [("", "send JSON"), (r#"{"fields":[]}"#, "1 to 8"), (r#"{"fields":["$.n"]}"#, "a path")] {
        http.put(index, body).await.expect_saying(400, advice);
    }
    http.put(index, r#"{"fields":["n"],"unique":true}"#).await.expect_saying(400, r#"unknown field "unique""#);
    http.put(&format!("{index}&type=sets"), FIELDS).await.expect_saying(400, "needs a bucket of the type");
    for (wrong, advice) in [
        ("equal=7", "a JSON array"),
        ("from=Bern", "with its quotes"),
        ("to=1&through=2", "cannot be combined"),
        ("from=2&to=1", "swap them"),
        ("cursor=YQ", "another query"),
        ("r=1", "no parameter r"),
    ] {
        http.get(&format!("{query}&{wrong}")).await.expect_saying(400, advice);
    }
    for has_changed in [true, false] {
        assert_eq!(http.delete(index).await.expect(200).json(), json!({ "changed": has_changed, "indexes": [] }));
    }
    assert_eq!(http.get(query).await.expect(404).header("X-Starling-Error"), "no_such_index");
}

async fn the_first_riak_query_creates_its_index(http: Http) {
    for (key, city, sizes) in [("a", "New York", "-1, 10"), ("b", "Bern", "9"), ("c", "York", "11")] {
        let headers = [("X-Riak-Index-City_bin", city), ("X-Riak-Index-Size_int", sizes)];
        http.send("PUT", &format!("/buckets/shops/keys/{key}"), &headers, "v").await.expect(204);
    }
    let get = async |query: &str| http.get(&format!("/buckets/shops/index/{query}")).await.expect(200).json();
    assert_eq!(get("City_bin/New+York?return_terms=true&timeout=0").await, json!({ "keys": ["a"] }));
    let terms = json!({ "results": [{ "-1": "a" }, { "9": "b" }, { "10": "a" }] });
    assert_eq!(get("size_int/-1/10?return_terms=true&pagination_sort=true").await, terms);
    assert_eq!(get("size_int/10/9").await, json!({ "keys": [] }));

    let filtered = "city_bin/A/Z?term_regex=York&max_results=1";
    let mut page = get(filtered).await;
    for key in ["a", "c"] {
        assert_eq!(page["keys"], json!([key]));
        page = get(&format!("{filtered}&continuation={}", text(&page["continuation"]))).await;
    }
    assert_eq!(page, json!({ "keys": [] }));
    let again = http.put("/v1/indexes?bucket=shops&name=riak", r#"{"fields":[]}"#).await.expect(200);
    assert_eq!(again.json()["changed"], false);
}

async fn wrong_riak_queries_and_browsers_create_no_index(http: Http) {
    for (wrong, advice) in [
        ("city/Bern", "_bin or _int"),
        ("size_int/large", "takes integers"),
        ("size_int/1/2?term_regex=1", "cannot be combined"),
        ("city_bin/a/b?term_regex=(", "malformed"),
        ("city_bin/a?max_results=0", "a number from 1"),
        ("city_bin/a?continuation=YQ", "another query"),
    ] {
        http.get(&format!("/buckets/bare/index/{wrong}")).await.expect_saying(400, advice);
    }
    let browsed = http.send("GET", "/buckets/bare/index/city_bin/a", &[("User-Agent", "Mozilla/5.0")], "").await;
    browsed.expect_saying(404, "starling index create bare riak");
}

async fn riak_queries_of_keys_span_pages_without_an_index(http: Http) {
    let keys: Vec<String> = (0..1002).map(|number| format!("k{number:04}")).collect();
    for chunk in keys.chunks(250) {
        let writes: Vec<Value> = chunk.iter().map(|key| json!({ "key": key, "value": "v" })).collect();
        http.send("POST", "/v1/put-many?bucket=many", &[], json!({ "writes": writes }).to_string()).await.expect(200);
    }
    let get = async |query: &str| http.get(&format!("/types/default/buckets/many/index/{query}")).await.expect(200);
    assert_eq!(get("$bucket/_").await.json(), json!({ "keys": keys }));
    assert_eq!(get("%24key/k0007").await.json(), json!({ "keys": ["k0007"] }));
    assert_eq!(get("$key/k000").await.json(), json!({ "keys": [] }));
    let first = get("$key/k0009/k0011?max_results=2").await.json();
    assert_eq!(first["keys"], json!(["k0009", "k0010"]));
    let rest = get(&format!("$key/k0009/k0011?continuation={}", text(&first["continuation"]))).await;
    assert_eq!(rest.json(), json!({ "keys": ["k0011"] }));

    let stream = get("$bucket/_?stream=true&max_results=1001").await.text();
    let parts: Vec<Value> = stream.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let (last, pages) = parts.split_last().unwrap();
    let streamed: Vec<&str> = pages.iter().flat_map(|page| list(&page["keys"])).map(text).collect();
    assert_eq!(streamed, keys[..1001]);
    assert!(last["continuation"].is_string() && stream.ends_with("--\r\n"), "{last}");
    assert_eq!(http.get("/v1/indexes?bucket=many").await.json(), json!({ "indexes": [] }));
}

fn keys_of(page: &Value) -> String {
    list(&page["entries"]).iter().map(|entry| text(&entry["key"]["utf8"])).collect::<Vec<_>>().join(" ")
}
