//! Wrong passwords of clients that share the address of a proxy.

use std::cell::Cell;

use futures::future::join_all;
use serde_json::Value;
use starling_tests::{Cluster, Reply, eventually};

use super::{ALICE, PASSWORD, Session, basic, wait_until_ready};

async fn cluster_with_alice(flags: &[&str]) -> Cluster {
    let cluster = Cluster::builder(1).secure().flags(flags).start().await;
    cluster.add_user("alice", &["read:carts"], Some(PASSWORD)).await;
    wait_until_ready(&cluster).await;
    cluster
}

async fn attempt(cluster: &Cluster, user: &str, password: &str, forwarded_for: &str) -> Reply {
    let mut session = Session::anonymous(cluster).await.authorized_by(basic(user, password));
    session.send("GET", ALICE, &[("X-Forwarded-For", forwarded_for)], "").await
}

/// Sends a new password each time, and returns the first 429.
async fn guess_until_throttled(cluster: &Cluster, forwarded_for: impl Fn(u32) -> String) -> Reply {
    let count = Cell::new(0);
    let guess = async || {
        let number = count.replace(count.get() + 1);
        attempt(cluster, "alice", &format!("wrong {number}"), &forwarded_for(number)).await
    };
    eventually("the guesses are throttled", async || {
        let replies = join_all((0..10).map(|_| guess())).await;
        replies.into_iter().find(|reply| reply.status == 429).ok_or_else(String::new)
    })
    .await
}

async fn audited_throttling(cluster: &Cluster) -> Value {
    let is_throttled = |line: &Value| line["reason"].as_str().is_some_and(|reason| reason.contains("too many"));
    eventually("it is audited", async || cluster.audit_lines(1).into_iter().find(is_throttled).ok_or_else(String::new))
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_passwords_are_401_and_then_429_whatever_address_the_client_claims() {
    let cluster = cluster_with_alice(&["--http-trusted-proxies", "192.0.2.0/24"]).await;
    let refusal = async |user| attempt(&cluster, user, "wrong", "").await.expect(401).text();
    assert_eq!(refusal("alice").await, refusal("nobody").await);
    let throttled = guess_until_throttled(&cluster, |number| format!("2001:db8:{number:x}::1")).await;
    assert_eq!(throttled.header("Retry-After"), "1");
    let line = audited_throttling(&cluster).await;
    assert!(line["from"].as_str().unwrap().starts_with("127.") && line["via"].is_null(), "{line}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_an_old_password_locks_out_nobody_at_its_address() {
    let cluster = cluster_with_alice(&[]).await;
    let mut stale = Session::anonymous(&cluster).await.authorized_by(basic("alice", "the old password"));
    let mut current = Session::anonymous(&cluster).await.authorized_by(basic("alice", PASSWORD));
    for _ in 0..100 {
        stale.get(ALICE).await.expect(401);
        current.get(ALICE).await.expect(404);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_a_trusted_proxy_only_the_guesser_is_throttled_and_audited() {
    let cluster = cluster_with_alice(&["--http-trusted-proxies", "127.0.0.0/8"]).await;
    // The attacker forges the first address, and the proxy appends the second.
    let forwarded_for = |number| format!("2001:db8:{number:x}::1, 192.0.2.1");
    for _ in 0..3 {
        guess_until_throttled(&cluster, forwarded_for).await;
        attempt(&cluster, "alice", PASSWORD, "192.0.2.2").await.expect(404);
    }
    let line = audited_throttling(&cluster).await;
    assert!(line["from"] == "192.0.2.1" && line["via"].as_str().unwrap().starts_with("127."), "{line}");
}
