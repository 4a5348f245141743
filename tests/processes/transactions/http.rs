//! Transactions and snapshots over HTTP. The checks share one cluster, and each has keys of its own.

use std::time::SystemTime;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use starling_core::transaction::{MAX_BYTES, MAX_KEYS};
use starling_tests::{Cluster, Http, PATIENT_NODES, Reply, list};

const KEYS: &str = "/types/strict/buckets/shop/keys";
const ID: &str = "Idempotency-Key";
const KIND: &str = "X-Starling-Error";

#[tokio::test(flavor = "multi_thread")]
async fn http_serves_transactions_and_snapshots() {
    // A small limit for values gives the smallest limit for bodies.
    let flags = [PATIENT_NODES.as_slice(), ["--max-value-size", "1MiB"].as_slice()].concat();
    let mut cluster = Cluster::start_with_flags(3, &flags).await;
    let http = cluster.http(1);
    all_actions_apply_or_the_failed_one_is_named(http).await;
    a_repeated_id_or_name_applies_once(http, cluster.http(2)).await;
    a_wrong_request_writes_nothing(http).await;
    the_largest_transaction_fits_as_base64(http).await;

    cluster.kill(2);
    cluster.kill(3);
    let body = json!({ "actions": [add("late", 1)] }).to_string();
    let refused = http.send("POST", "/v1/transact?timeout=300", &[], body).await.expect(503);
    assert_eq!(refused.headers.contains_key(ID), refused.header(KIND) == "outcome_unknown", "{refused:?}");
}

async fn all_actions_apply_or_the_failed_one_is_named(http: Http) {
    http.put(&format!("{KEYS}/cart"), "figs").await.expect(204);
    let before = snapshot(http, &["cart", "order"]).await.expect(200).json()["results"].take();
    let metadata = json!({ "content-type": "text/plain" });
    let order = json!({ "value": "figs", "ttl": "1h", "metadata": metadata, "context": before[1]["context"] });
    let (put, delete) = (action("put", "order", order), action("delete", "cart", json!({ "if_exists": true })));
    transact(http, &[], json!({ "actions": [add("figs", 3), put, delete] })).await.expect(200);

    for (failing, status, kind) in [
        (put, 412, "condition_not_met"),
        (delete, 412, "condition_not_met"),
        (action("check", "order", json!({ "if_absent": true })), 412, "condition_not_met"),
        (add("apples", -1), 409, "out_of_bounds"),
        (add("order", 1), 409, "not_a_number"),
    ] {
        let failed = transact(http, &[], json!({ "actions": [add("figs", -1), failing] })).await;
        assert_eq!(failed.header(KIND), kind);
        assert_eq!(failed.expect_saying(status, "action 2").json()["action"], 1);
    }
    let after = snapshot(http, &["order", "figs", "cart"]).await.expect(200).json()["results"].take();
    assert_eq!(after[0]["siblings"][0]["metadata"], metadata);
    assert!(after[0]["siblings"][0]["expires_at"].is_string());
    assert_eq!(after[1]["siblings"][0]["value"]["utf8"], "3");
    assert!(list(&after[2]["siblings"]).is_empty());
    assert_eq!(after[2].get("deleted"), None);
}

async fn a_repeated_id_or_name_applies_once(http: Http, other: Http) {
    let id = format!("57a1d0c5{:012x}000000000001", SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis());
    let first = [(ID, id.as_str()), ("X-Starling-First-Attempt", "true")];
    let body = |name: Option<&str>, by: i64| {
        let mut fields = json!({ "actions": [add("tea", by), add("milk", by)] });
        if let Some(name) = name {
            fields["name"] = json!(name);
        }
        fields
    };
    let committed = |repeated: bool| json!({ "committed": true, "repeated": repeated });
    assert_eq!(transact(http, &first, body(None, 1)).await.json(), committed(false));
    assert_eq!(transact(other, &first[..1], body(None, 1)).await.json(), committed(true));
    let ancient = [(ID, "57a1d0c5000000000001000000000001")];
    assert_eq!(transact(http, &ancient, body(None, 1)).await.expect(409).header(KIND), "request_forgotten");

    assert_eq!(transact(http, &[], body(Some("delivery"), 10)).await.json(), committed(false));
    assert_eq!(transact(other, &[], body(Some("delivery"), 10)).await.json(), committed(true));
    transact(http, &[], body(Some("sale"), -100)).await.expect_saying(409, "the name is now used up");
    for (name, has_committed) in [("delivery", true), ("sale", false)] {
        let refused = transact(http, &[], body(Some(name), 100)).await.expect(409);
        assert_eq!(refused.header(KIND), "name_in_use");
        assert_eq!(refused.json()["committed"], has_committed);
    }
    assert_eq!(http.get(&format!("{KEYS}/milk")).await.expect(200).text(), "11");
}

async fn a_wrong_request_writes_nothing(http: Http) {
    let valid = add("rye", 1);
    for (wrong, reason) in [
        (action("delete", "oats", json!({ "if_exist": true })), "the body is wrong"),
        (action("delete", "oats", json!({ "if_exists": false })), "must be true"),
        (action("add", "oats", json!({ "by": -1, "min": null })), "`min` must be an integer"),
        (action("delete", "oats", json!({ "type": "default" })), "`strict`"),
        (action("check", "oats", json!({})), "needs a condition"),
        (add("rye", 1), "the same key"),
    ] {
        transact(http, &[], json!({ "actions": [valid, wrong] })).await.expect_saying(400, reason);
    }
    for count in [0, MAX_KEYS + 1] {
        let actions = vec![&valid; count];
        transact(http, &[], json!({ "actions": actions })).await.expect_saying(400, "1 to 100");
    }
    let body = json!({ "actions": [valid] });
    http.send("POST", "/v1/transact?name=n", &[], body.to_string()).await.expect_saying(400, "no parameter name");
    transact(http, &[("If-Match", "*")], body).await.expect_saying(400, "in a header");
    snapshot(http, &["rye", "rye"]).await.expect(400);
    http.get(&format!("{KEYS}/rye")).await.expect(404);
}

async fn the_largest_transaction_fits_as_base64(http: Http) {
    let keys = ["a", "b", "c", "d"];
    let value = json!({ "base64": STANDARD.encode(vec![0xff_u8; MAX_BYTES / keys.len() - 1]) });
    let mut actions = Vec::from(keys.map(|key| action("put", key, json!({ "value": value }))));
    transact(http, &[], json!({ "actions": actions })).await.expect(200);
    let read = snapshot(http, &keys).await.expect(200).json();
    assert!((0..keys.len()).all(|index| read["results"][index]["siblings"][0]["value"] == value));
    actions.push(add("e", 1));
    transact(http, &[], json!({ "actions": actions })).await.expect_saying(400, "over the limit of 4194304");
}

fn action(name: &str, key: &str, mut fields: Value) -> Value {
    for (field, text) in [("action", name), ("bucket", "shop"), ("key", key)] {
        fields[field] = json!(text);
    }
    fields
}

fn add(key: &str, by: i64) -> Value {
    action("add", key, json!({ "by": by, "min": 0 }))
}

async fn transact(http: Http, headers: &[(&str, &str)], body: Value) -> Reply {
    http.send("POST", "/v1/transact", headers, body.to_string()).await
}

async fn snapshot(http: Http, keys: &[&str]) -> Reply {
    let keys: Vec<Value> = keys.iter().map(|key| json!({ "bucket": "shop", "key": key })).collect();
    http.send("POST", "/v1/snapshot", &[], json!({ "keys": keys }).to_string()).await
}
