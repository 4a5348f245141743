//! The permissions of transactions and snapshots, which depend on the keys in the body.

use serde_json::{Value, json};
use starling_tests::{Cluster, Reply, eventually};

use super::Session;

#[tokio::test(flavor = "multi_thread")]
async fn each_key_needs_its_permissions_before_anything_is_written_and_a_forged_context_is_audited() {
    let cluster = Cluster::start_secure(1).await;
    let grants = ["read:carts", "write:carts", "read:prices", "write:log"];
    let mut bob = Session::with_grants(&cluster, "bob", &grants).await;
    snapshot(&mut bob, ["carts", "log"]).await.expect_saying(403, "bob may not read `log`");
    let before = snapshot(&mut bob, ["carts", "prices"]).await.expect(200).json();
    let context = &before["results"][1]["context"];

    let forged = json!({ "action": "delete", "bucket": "carts", "context": context });
    put_cart_and(&mut bob, forged).await.expect_saying(400, "signature");
    let is_refusal = |line: &Value| line["action"] == "write `carts`" && line["outcome"] == "refused";
    eventually("the forged context is audited", async || {
        let lines = cluster.audit_lines(1);
        if lines.iter().any(is_refusal) { Ok(()) } else { Err(format!("{lines:?}")) }
    })
    .await;

    for (action, lacking) in [
        (json!({ "action": "put", "bucket": "prices", "value": "0" }), "write `prices`"),
        (json!({ "action": "delete", "bucket": "prices" }), "write `prices`"),
        (json!({ "action": "add", "bucket": "prices", "by": 1 }), "write `prices`"),
        (json!({ "action": "add", "bucket": "log", "by": 1 }), "read `log`"),
        (json!({ "action": "put", "bucket": "log", "value": "v", "if_absent": true }), "read `log`"),
        (json!({ "action": "delete", "bucket": "log", "context": context }), "read `log`"),
        (json!({ "action": "check", "bucket": "log", "if_exists": true }), "read `log`"),
    ] {
        put_cart_and(&mut bob, action).await.expect_saying(403, &format!("bob may not {lacking}"));
    }
    bob.get("/types/strict/buckets/carts/keys/bob").await.expect(404);

    // The two deletes get the same answer, although only the first one finds a value.
    for action in [
        json!({ "action": "check", "bucket": "prices", "context": context }),
        json!({ "action": "put", "bucket": "log", "value": "v" }),
        json!({ "action": "delete", "bucket": "log" }),
        json!({ "action": "delete", "bucket": "log" }),
    ] {
        let answer = put_cart_and(&mut bob, action).await.expect(200).json();
        assert_eq!(answer, json!({ "committed": true, "repeated": false }));
    }
}

/// Sends a permitted put, followed by this action on the key `k`.
async fn put_cart_and(user: &mut Session, mut action: Value) -> Reply {
    action["key"] = json!("k");
    let body = json!({ "actions": [{ "action": "put", "bucket": "carts", "key": "bob", "value": "figs" }, action] });
    user.send("POST", "/v1/transact", &[], &body.to_string()).await
}

async fn snapshot(user: &mut Session, buckets: [&str; 2]) -> Reply {
    let keys = buckets.map(|bucket| json!({ "bucket": bucket, "key": "k" }));
    user.send("POST", "/v1/snapshot", &[], &json!({ "keys": keys }).to_string()).await
}
