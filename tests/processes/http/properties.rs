//! The properties of buckets.

use serde_json::{Value, json};
use starling_tests::{Cluster, Http, PATIENT_NODES, Reply, Starling, eventually};

use super::ALICE;

const PROPS: &str = "/buckets/carts/props";

async fn set(http: Http, path: &str, props: Value) -> Reply {
    http.put(path, json!({ "props": props }).to_string()).await
}

/// Waits until new properties are in effect. New rules need a ring change, which a slow machine may not finish within
/// the request.
async fn wait_in_effect(http: Http, reply: Reply) {
    assert!([202, 204].contains(&reply.status), "{reply:?}");
    let is_settled = async || http.get("/v1/transfers").await.json()["phase"] == "settled";
    eventually("the ring is settled", || async { is_settled().await.then_some(()).ok_or(String::new()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_properties_can_be_changed_sent_back_and_reset() {
    let cluster = Cluster::start_with_flags(3, &PATIENT_NODES).await;
    let (http, starling) = (cluster.http(1), Starling::of_node(&cluster, 1));
    let defaults = http.get(PROPS).await.expect(200).json();
    http.put(PROPS, defaults.to_string()).await.expect(204);
    assert_eq!(starling.json(0, &["bucket", "list"])["buckets"], json!([]), "nothing has changed");

    starling.json(0, &["cluster", "weight", "n1=2"]);
    let changed = json!({
        "name": "carts", "n_val": 2, "allow_mult": false, "last_write_wins": true, "dvv_enabled": true, "r": "one", "w": 2,
        "ttl": 5400, "max_siblings": 7, "max_object_size": 1000, "pr": 1, "pw": "quorum", "dw": "all", "rw": 1,
        "node_confirms": 2, "notfound_ok": false, "basic_quorum": true, "feed": true,
    });
    wait_in_effect(http, set(http, PROPS, changed.clone()).await).await;
    eventually("another node has them", || async {
        let props = cluster.http(2).get(&format!("/types/default{PROPS}")).await.json()["props"].clone();
        (props == changed).then_some(()).ok_or(props.to_string())
    })
    .await;
    set(http, PROPS, changed).await.expect(204);
    assert_eq!(
        starling.json(0, &["cluster", "plan"])["changes"],
        json!(["n1 has weight 2"]),
        "it is still only staged"
    );
    for value in ["figs", "milk"] {
        http.put(ALICE, value).await.expect(204).header("X-Starling-Expires-At");
    }
    assert_eq!(http.get(ALICE).await.expect(200).text(), "milk");
    http.put(ALICE, vec![0; 1001]).await.expect_saying(413, "max_object_size");

    wait_in_effect(http, http.delete(PROPS).await).await;
    assert_eq!(http.get(PROPS).await.json(), defaults);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_properties_are_refused_with_all_reasons_and_nothing_changes() {
    let cluster = Cluster::start(1).await;
    let (http, before) = (cluster.http(1), cluster.http(1).get(PROPS).await.json());
    let wrong = json!({ "r": "one", "w": "many", "pw": 2, "n_val": 3, "allow_mult": "no", "ttl": -1, "notfound_ok": 1, "colour": 1, "feed": 1 });
    let reasons = set(http, PROPS, wrong).await.expect(400).json();
    let names: Vec<&String> = reasons["errors"].as_object().unwrap().keys().collect();
    assert_eq!(names, ["allow_mult", "colour", "feed", "n_val", "notfound_ok", "pw", "ttl", "w"]);
    set(http, PROPS, json!({ "allow_mult": true, "last_write_wins": true })).await.expect(400);
    for body in ["", "{", r#"{"r":1}"#, r#"{"props":[]}"#] {
        assert!(http.put(PROPS, body).await.expect(400).json()["errors"]["props"].is_string());
    }
    assert_eq!(http.get(PROPS).await.json(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_type_shows_the_defaults_and_takes_only_these() {
    let cluster = Cluster::start(1).await;
    let (http, path) = (cluster.http(1), "/types/default/props");
    let shown = http.get(path).await.expect(200).json();
    assert_eq!((&shown["props"]["allow_mult"], &shown["props"]["r"]), (&json!(true), &json!("quorum")));
    http.put(path, shown.to_string()).await.expect(204);
    set(http, path, json!({ "r": 1 })).await.expect_saying(400, "set the properties of a bucket");
}

#[tokio::test(flavor = "multi_thread")]
async fn pr_and_pw_of_a_bucket_apply_to_both_protocols() {
    let mut cluster = Cluster::start(4).await;
    let client = cluster.client().await;
    let [down, up, _] = cluster.primaries(&client, "carts", "alice")[..] else { panic!("three primaries") };
    let http = cluster.http(up);
    set(http, PROPS, json!({ "pr": "all", "pw": "all" })).await.expect(204);
    cluster.kill(down);
    cluster.wait_noticed_dead(down).await;
    http.put(ALICE, "figs").await.expect(503);
    http.get(ALICE).await.expect(503);
    http.put(&format!("{ALICE}?pw=quorum"), "figs").await.expect(204);
    http.get(&format!("{ALICE}?pr=0")).await.expect(200);
    let put = starling_tests::put_request("carts", "alice", "milk", starling_core::ids::RequestId(7));
    assert!(cluster.direct(up).await.put(put).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn one_request_makes_a_bucket_overwrite_and_may_be_repeated() {
    let cluster = Cluster::start(1).await;
    let (http, path) = (cluster.http(1), "/v1/buckets/carts/overwriting");
    for wrong in ["{", "[]", r#"{"tll":5}"#, r#"{"ttl":0}"#, r#"{"ttl":"never"}"#] {
        http.put(path, wrong).await.expect_saying(400, "ttl");
    }
    for query in ["ttl=30m", "type=sets"] {
        http.put(&format!("{path}?{query}"), "").await.expect(400);
    }
    assert_eq!(http.get(PROPS).await.json()["props"]["last_write_wins"], false);
    for body in [r#"{"ttl":"30m"}"#, r#"{"ttl":1800}"#, "{}", ""] {
        http.put(path, body).await.expect(204);
        http.put(ALICE, body).await.expect(204);
        assert_eq!(http.get(ALICE).await.expect(200).text(), body);
        assert_eq!(http.get(PROPS).await.json()["props"]["ttl"], 1800);
    }
}
