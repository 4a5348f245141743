//! Requests in the forms that Riak and its clients use.

use serde_json::json;
use starling_tests::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn the_urls_of_the_erlang_client_work() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http(1);
    for path in ["/ping/", "/stats/", "/buckets/carts/props?props=true&keys=false", "/buckets/carts/keys/k/preflist/"] {
        http.get(path).await.expect(200);
    }
    http.put("/buckets/carts/keys/a+b/?sync_on_write=one", "with a space").await.expect(204);
    http.put("/types/default/buckets/carts/keys/a%2Bb/", "with a plus").await.expect(204);
    assert_eq!(http.get("/buckets/carts/keys/a%20b").await.text(), "with a space");
    assert_eq!(http.get("/buckets/carts/keys/a+b").await.text(), "with a plus");
    let read = http.get("/types/default/buckets/carts/keys/a+b/?notfound_ok=default&basic_quorum=default").await;
    assert_eq!(read.text(), "with a space");
    assert_eq!(http.get("/buckets?buckets=stream&props=false").await.text(), r#"{"buckets":["carts"]}{"buckets":[]}"#);
    http.delete("/buckets/carts/keys/a+b/").await.expect(204);
    assert_eq!(http.get("/buckets/carts/keys/?keys=true&props=false").await.json(), json!({ "keys": ["a+b"] }));
    http.get("/buckets/carts/keys/a+b//").await.expect_saying(400, "%2F");
}

#[tokio::test(flavor = "multi_thread")]
async fn properties_can_be_copied_from_riak_unless_they_need_a_missing_feature() {
    let cluster = Cluster::start(1).await;
    let set = async |props| cluster.http(1).put("/buckets/carts/props", json!({ "props": props }).to_string()).await;
    let function = json!({ "mod": "shop", "fun": "check" });
    let tuning = json!({
        "r": "one", "precommit": [], "postcommit": [], "small_vclock": 50, "old_vclock": 86_400, "search": false,
        "chash_keyfun": function, "linkfun": function, "sync_on_write": "backend", "write_once": false,
    });
    set(tuning).await.expect(204);
    assert_eq!(cluster.http(1).get("/buckets/carts/props").await.json()["props"]["r"], "one");
    for needed in [json!({ "precommit": [function] }), json!({ "consistent": true }), json!({ "datatype": "set" })] {
        set(needed).await.expect_saying(400, "lacks this feature");
    }
}
