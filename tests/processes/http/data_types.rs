//! Counters, sets and maps, and their bucket types.

use serde_json::{Value, json};
use starling_tests::{Cluster, Http, PATIENT_NODES, Reply, text};

use super::{KIND, VCLOCK};

const VIEWS: &str = "/types/counters/buckets/views/datatypes/home";
const TAGS: &str = "/types/sets/buckets/tags/datatypes/post";
const TAGS_AS_KEY: &str = "/types/sets/buckets/tags/keys/post";
const CART: &str = "/types/maps/buckets/carts/datatypes/alice";
const EXPIRES_AT: &str = "X-Starling-Expires-At";

async fn post(http: Http, path: &str, update: Value) -> Reply {
    http.send("POST", path, &[], update.to_string()).await
}

/// The answer to an update with `returnbody`.
async fn updated(http: Http, path: &str, update: Value) -> Value {
    post(http, &format!("{path}?returnbody=true"), update).await.expect(200).json()
}

async fn value(http: Http, path: &str) -> Value {
    http.get(path).await.expect(200).json()["value"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_keeps_its_expiry_and_is_the_same_under_all_its_urls() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http(1);
    let absent = http.get(VIEWS).await.expect(404);
    assert_eq!(
        (absent.text().as_str(), absent.header(KIND)),
        ("{\"type\":\"counter\",\"error\":\"notfound\"}\n", "not_found")
    );
    let first = post(http, &format!("{VIEWS}?ttl=1h"), json!(5)).await.expect(204);
    let second = post(http, &format!("{VIEWS}?ttl=9h"), json!({ "decrement": 2 })).await.expect(204);
    let read = http.get(&format!("{VIEWS}?include_context=false")).await.expect(200);
    assert_eq!(read.text(), "{\"type\":\"counter\",\"value\":3}\n");
    assert_eq!([second.header(EXPIRES_AT), read.header(EXPIRES_AT)], [first.header(EXPIRES_AT); 2]);

    post(http, "/v1/datatype?type=counters&bucket=views&key=home", json!(1)).await.expect(204);
    assert_eq!(post(http, "/buckets/views/counters/home?returnvalue=true", json!(1)).await.expect(200).text(), "5");
    for path in ["/buckets/views/counters/home", "/v1/object?type=counters&bucket=views&key=home"] {
        assert_eq!(http.get(path).await.expect(200).text(), "5");
    }
    http.get("/buckets/views/keys/home").await.expect(404);

    let created = post(http, "/types/counters/buckets/views/datatypes", json!(i64::MAX)).await.expect(201);
    post(http, created.header("Location"), json!(1)).await.expect_saying(400, "exceed 64 bits");
    assert_eq!(value(http, created.header("Location")).await, i64::MAX);
    assert!(http.get("/metrics").await.text().contains(r#"="update""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn removals_and_deletes_spare_what_their_context_has_not_seen() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http(1);
    let seen = updated(http, TAGS, json!({ "add_all": ["a", "b", "c"] })).await;
    post(http, TAGS, json!({ "add": "a" })).await.expect(204);
    let removal = json!({ "remove_all": ["a", "b", "absent"], "context": seen["context"] });
    assert_eq!(updated(http, TAGS, removal).await["value"], json!(["a", "c"]));
    http.send("DELETE", TAGS_AS_KEY, &[(VCLOCK, text(&seen["context"]))], "").await.expect(204);
    assert_eq!(value(http, TAGS).await, json!(["a"]));
    post(http, &format!("{TAGS}?pr=all"), json!({ "remove": "a" })).await.expect(204);
    http.get(TAGS).await.expect(404);

    post(http, VIEWS, json!(5)).await.expect(204);
    let seen = json!({ "context": http.get(VIEWS).await.json()["context"] });
    post(http, VIEWS, json!(2)).await.expect(204);
    http.send("DELETE", VIEWS, &[], seen.to_string()).await.expect(204);
    assert_eq!(value(http, VIEWS).await, 2);
    for _attempt in 0..2 {
        http.send("DELETE", VIEWS, &[("Idempotency-Key", "reset")], "").await.expect(204);
        post(http, VIEWS, json!(10)).await.expect(204);
    }
    assert_eq!(value(http, VIEWS).await, 20);
    http.delete(VIEWS).await.expect(204);
    http.delete(VIEWS).await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_map_takes_all_types_of_fields_and_a_wrong_update_changes_nothing() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http(1);
    let fields = json!({ "figs_counter": 2, "gift_flag": "enable", "note_register": "a", "tags_set": { "add": "x" } });
    let expected = json!({ "figs_counter": 2, "gift_flag": true, "note_register": "a", "tags_set": ["x"] });
    assert_eq!(updated(http, CART, json!({ "update": fields })).await["value"], expected);

    let (valid, nested) = (r#"{"update":{"figs_counter":1}}"#, json!({ "update": { "figs_counter": 1, "x_map": {} } }));
    post(http, CART, nested).await.expect_saying(400, "cannot be nested");
    post(http, CART, json!({})).await.expect_saying(400, "the update is empty");
    post(http, CART, json!({ "remove": "gift_flag", "context": "AAAA" })).await.expect_saying(400, "context");
    for (end, reason) in
        [("?w=2", "cannot be met"), ("?tll=1", "tll"), ("?confirm=true", "Idempotency-Key"), ("/x", "%2F")]
    {
        http.send("POST", &format!("{CART}{end}"), &[], valid).await.expect_saying(400, reason);
    }
    for (method, body) in [("POST", valid), ("DELETE", "")] {
        http.send(method, CART, &[("If-Match", "*")], body).await.expect_saying(400, "no conditional writes");
    }
    http.put("/types/maps/buckets/carts/keys/alice", "{}")
        .await
        .expect_saying(400, "/types/maps/buckets/carts/datatypes/");
    http.delete("/v1/datatype?bucket=carts&key=alice").await.expect_saying(404, "need the bucket type");
    assert_eq!(value(http, CART).await, expected);

    let fields = json!({ "gift_flag": "disable", "note_register": { "assign": "b" }, "tags_set": { "remove": "x" } });
    let update = json!({ "update": fields, "remove": ["figs_counter"] });
    assert_eq!(updated(http, CART, update).await["value"], json!({ "note_register": "b" }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_changes_the_etag() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http(1);
    post(http, TAGS, json!({ "add_all": ["a", "b"] })).await.expect(204);
    let read = http.get(TAGS_AS_KEY).await.expect(200);
    assert_eq!(read.header("Link"), r#"</types/sets/buckets/tags>; rel="up""#);
    let cached = [("If-None-Match", read.header("ETag"))];
    http.send("GET", TAGS_AS_KEY, &cached, "").await.expect(304);
    post(http, TAGS, json!({ "remove": "a" })).await.expect(204);
    assert_eq!(http.send("GET", TAGS_AS_KEY, &cached, "").await.expect(200).json(), json!(["b"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_type_has_its_own_buckets_keys_and_properties() {
    let cluster = Cluster::start(1).await;
    let (http, props) = (cluster.http(1), "/types/sets/buckets/tags/props");
    let get = async |path: &str| http.get(path).await.expect(200).json();
    assert_eq!(get("/types/sets/props").await["props"]["datatype"], "set");
    let mut shown = get(props).await;
    assert_eq!(shown["props"]["name"], "tags");
    shown["props"]["feed"] = json!(true);
    http.put(props, shown.to_string()).await.expect(204);
    http.put(props, r#"{"props":{"last_write_wins":true}}"#).await.expect_saying(400, "cannot be changed");
    assert_eq!(get("/buckets/tags/props").await["props"]["feed"], false);
    assert_eq!(get("/v1/buckets/tags?type=sets").await["bucket_type"], "sets");
    let start = get("/v1/feed?bucket=tags&type=sets").await;

    http.put("/buckets/plain/keys/k", "v").await.expect(204);
    let writes = json!({ "writes": [{ "key": "post", "value": r#"["a"]"# }] });
    post(http, "/v1/put-many?bucket=tags&type=sets", writes).await.expect(200);
    assert_eq!(get("/buckets?buckets=true").await, json!({ "buckets": ["plain"] }));
    assert_eq!(get("/types/sets/buckets?buckets=true").await, json!({ "buckets": ["tags"] }));
    assert_eq!(get("/types/sets/buckets/tags/keys?keys=true").await, json!({ "keys": ["post"] }));
    assert_eq!(get("/buckets/tags/keys?keys=true").await, json!({ "keys": [] }));
    let page = json!({ "bucket": "tags", "keys": [{ "utf8": "post" }], "next": null });
    assert_eq!(get("/v1/keys?bucket=tags&type=sets").await, page);
    http.get("/v1/keys?bucket=tags&type=set").await.expect_saying(400, "the parameter type is");
    assert_eq!(get("/v1/locate?bucket=tags&type=sets&key=post").await["bucket_type"], "sets");

    let partition = get(&format!("{TAGS_AS_KEY}/preflist")).await["preflist"][0]["partition"].clone();
    let scan = get(&format!("/v1/scan?bucket=tags&type=sets&values=true&first_partition={partition}")).await;
    let feed = get(&format!("/v1/feed?bucket=tags&type=sets&from={}", text(&start["cursor"]))).await;
    let bulk = post(http, "/v1/get-many?bucket=tags&type=sets", json!({ "keys": ["post"] })).await.json();
    for entries in [&scan["entries"], &feed["events"], &bulk["results"]] {
        assert_eq!(entries[0]["siblings"][0]["value"]["utf8"], r#"["a"]"#, "{entries}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_increment_with_an_unknown_outcome_is_confirmed_and_counts_once() {
    let mut cluster = Cluster::start_with_flags(2, &PATIENT_NODES).await;
    let http = cluster.http(1);
    cluster.kill(2);
    cluster.wait_noticed_dead(2).await;
    // A sloppy write is not refused in advance, so it is stored before it misses its quorum.
    let unknown = post(http, &format!("{VIEWS}?w=all&sloppy=true"), json!(5)).await.expect_saying(503, "confirm=true");
    assert_eq!(unknown.header(KIND), "increment_unknown");
    assert!(!unknown.headers.contains_key("Retry-After") && !unknown.text().contains("safe to repeat"));
    let addition = post(http, &format!("{TAGS}?w=all&sloppy=true"), json!({ "add": "a" })).await;
    assert_eq!(addition.expect_saying(503, "safe to repeat").header(KIND), "outcome_unknown");

    let path = format!("{VIEWS}?w=1&sloppy=true&confirm=true&returnbody=true");
    let confirm = async |id: &str| http.send("POST", &path, &[("Idempotency-Key", id)], "5").await;
    assert_eq!(confirm("never sent").await.expect(409).header(KIND), "unconfirmed");
    assert_eq!(confirm(unknown.header("Idempotency-Key")).await.expect(200).json()["value"], 5);
}
