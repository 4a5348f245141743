//! The audit log has each administrative act and each refusal.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};
use starling_client::ControlClient;
use starling_core::change::Change;
use starling_tests::{Cluster, Starling, eventually, text};

use crate::security::WITHIN;

/// Waits for the first line whose action begins with `action`.
async fn line_of(cluster: &Cluster, action: &str) -> Value {
    eventually(&format!("`{action}` is in the audit log"), || async {
        let lines = cluster.audit_lines(1);
        lines.iter().find(|line| text(&line["action"]).starts_with(action)).cloned().ok_or(format!("{lines:?}"))
    })
    .await
}

fn who_and_outcome(line: &Value) -> Value {
    json!([line["user"], line["method"], line["outcome"]])
}

#[tokio::test(flavor = "multi_thread")]
async fn acts_and_refusals_are_recorded_with_who_and_from_where_and_without_data() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &["read:carts"], Some("correct horse")).await;
    Starling::of(&cluster).json(0, &["bucket", "set", "carts", "--ttl", "1h"]);
    let root = cluster.control(1).await.unwrap();
    root.stage(vec![Change::Leave(Cluster::name(9))], WITHIN).await.unwrap_err();
    let carts = cluster.client_of("alice").await.bucket("carts").unwrap();
    assert!(carts.put("hidden-key", "hidden-value").await.unwrap_err().is_denied());

    for (action, outcome) in
        [("create the cluster", "ok"), ("add user alice", "ok"), ("change ttl", "ok"), ("stage", "failed")]
    {
        assert_eq!(who_and_outcome(&line_of(&cluster, action).await), json!(["root", "certificate", outcome]));
    }
    let token = cluster.create_token("alice", WITHIN).await.id.to_string();
    assert!(text(&line_of(&cluster, "create a token for alice").await["action"]).ends_with(&token));
    let refusal = line_of(&cluster, "write").await;
    assert_eq!(who_and_outcome(&refusal), json!(["alice", "certificate", "refused"]));
    assert_eq!(refusal["reason"], "permission denied: alice may not write `carts`");
    assert!(text(&refusal["from"]).starts_with("127.") && text(&refusal["time"]).ends_with('Z'), "{refusal}");
    let file = cluster.data_dir(1).join("audit.log");
    let all = std::fs::read_to_string(&file).unwrap();
    assert!(!all.contains("hidden") && !all.contains("horse") && !all.contains("argon2"), "{all}");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_three_thousand_refusals_has_a_line_or_is_counted() {
    const REFUSALS: u64 = 3000;
    let mut cluster = Cluster::start_secure(1).await;
    cluster.add_user("alice", &[], None).await;
    let alice = ControlClient::connect_over(&cluster.tls_of("alice"), cluster.address(1)).await.unwrap();
    for _ in 0..REFUSALS {
        assert!(alice.status(WITHIN).await.unwrap_err().is_denied());
    }
    cluster.stop(1);
    let lines = cluster.audit_lines(1);
    let is_hers = |line: &&Value| line["outcome"] == "refused" && text(&line["action"]).ends_with("status");
    let written = lines.iter().filter(is_hers).count() as u64;
    let counted: u64 = lines.iter().filter_map(|line| line["counts"]["refused"].as_u64()).sum();
    assert_eq!(written + counted, REFUSALS, "{written} lines");
}
