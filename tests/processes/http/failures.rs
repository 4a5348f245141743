//! HTTP while nodes are down, paused, drained or overloaded.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::future::join_all;
use starling_tests::{Cluster, Http, HttpConnection, Reply, Starling, eventually};

use super::ALICE;
use crate::health::wait_ready;

#[tokio::test(flavor = "multi_thread")]
async fn a_missed_quorum_says_how_many_answered_and_how_to_repeat_a_write() {
    let mut cluster = Cluster::start(3).await;
    let http = cluster.http(1);
    cluster.kill(3);
    cluster.wait_noticed_dead(3).await;
    // A sloppy write is not refused in advance, so it is stored before it misses its quorum.
    let unknown =
        http.put(&format!("{ALICE}?w=all&sloppy=true"), "figs").await.expect_saying(503, "w unsatisfied: got ");
    assert!(unknown.text().contains("wanted 3\n") && unknown.text().contains("n3 could not be reached"), "{unknown:?}");
    assert_eq!(unknown.header("X-Starling-Error"), "outcome_unknown");
    for parameter in ["w=all", "dw=3", "pw=all", "node_confirms=3"] {
        http.put(&format!("/buckets/other/keys/k?{parameter}"), "v").await.expect_saying(503, "too few primaries");
    }
    for parameter in ["r=3", "pr=3", "node_confirms=all"] {
        let missed = http.get(&format!("{ALICE}?{parameter}")).await.expect_saying(503, "r unsatisfied: got ");
        assert_eq!(missed.header("X-Starling-Error"), "quorum_not_met");
    }
    http.send("PUT", "/buckets/other/keys/new?pr=3", &[("If-None-Match", "*")], "v").await.expect_saying(503, "r uns");
    http.delete(&format!("{ALICE}?rw=all")).await.expect(503);
    for word in ["one", "quorum", "default", "2"] {
        http.get(&format!("/buckets/carts/keys/none?r={word}&notfound_ok=false")).await.expect(404);
    }

    cluster.restart(3).await;
    let again = [("Idempotency-Key", unknown.header("Idempotency-Key"))];
    http.send("PUT", &format!("{ALICE}?w=all"), &again, "figs").await.expect(204);
    assert_eq!(http.get(ALICE).await.expect(200).text(), "figs", "one write, and no sibling");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_that_is_repeated_on_a_stale_node_leaves_a_later_value() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    let (paths, once) = ([0, 1, 2, 3, 4].map(|key| format!("{ALICE}{key}")), [("Idempotency-Key", "delete 1")]);
    for path in &paths {
        cluster.http(1).put(&format!("{path}?w=all"), "figs").await.expect(204);
    }
    cluster.kill(1);
    for path in &paths {
        cluster.http(2).send("DELETE", path, &once, "").await.expect(204);
        cluster.http(2).put(path, "nuts").await.expect(204);
    }
    cluster.restart(1).await;
    // Pause n3 to hold up read repair. So n1 still lacks the first attempt when it coordinates the retry.
    cluster.pause(3);
    for path in &paths {
        cluster.http(1).send("DELETE", path, &once, "").await.expect(204);
    }
    cluster.resume(3);
    for path in &paths {
        assert_eq!(cluster.http(1).get(path).await.expect(200).text(), "nuts");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_notfound_ok_a_replica_that_missed_the_write_is_not_believed() {
    let mut cluster = Cluster::start_without_anti_entropy(3).await;
    cluster.kill(3);
    for key in ["a", "b"] {
        cluster.http(1).put(&format!("/buckets/carts/keys/{key}"), "figs").await.expect(204);
    }
    cluster.restart(3).await;
    let http = cluster.http(3);
    http.get("/buckets/carts/keys/a?r=1&notfound_ok=false").await.expect(200);
    http.get("/buckets/carts/keys/b?r=1&notfound_ok=false&basic_quorum=true").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timeout_of_a_request_ends_the_wait_for_paused_replicas() {
    // The timeouts are so long that only the request's own `timeout` parameter can end it in time.
    let mut cluster = Cluster::start_with_flags(3, &["--replica-timeout", "1h", "--request-timeout", "1h"]).await;
    let http = cluster.http(1);
    cluster.pause(2);
    cluster.pause(3);
    http.get(&format!("{ALICE}?timeout=300")).await.expect(503);
    http.put(&format!("{ALICE}?timeout=300"), "figs").await.expect(503);
    http.get("/buckets/carts/keys?keys=stream&timeout=300").await.expect(503);
    http.get("/livez").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overloaded_node_says_when_to_try_again() {
    let cluster = Cluster::start_with_flags(1, &["--max-requests", "1"]).await;
    let http = cluster.http(1);
    let refused = eventually("a request is refused", || async {
        let replies =
            join_all((0..32).map(|number| async move { http.put(&format!("{ALICE}{number}"), "v").await })).await;
        replies.into_iter().find(|reply| reply.status != 204).ok_or("all were served".to_owned())
    });
    let refused = refused.await.expect_saying(503, "overloaded");
    assert_eq!((refused.header("Retry-After"), refused.header("X-Starling-Error")), ("1", "overloaded"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_ready_only_while_it_serves_and_live_in_any_case() {
    let mut cluster = Cluster::start_uninitialised(2).await;
    let http = cluster.http(1);
    http.get("/livez").await.expect(200);
    http.get("/readyz").await.expect_saying(503, "[-] member: it does not belong to a cluster yet");
    http.get(ALICE).await.expect_saying(503, "starling cluster init");
    http.get("/v1/cluster").await.expect(200);
    assert_eq!(http.metric("starling_ready").await, 0.0);

    cluster.init(Default::default()).await;
    wait_ready(http).await;
    assert_eq!(http.get("/readyz").await.expect(200).text(), "ok\n");
    http.get("/readyz?verbose").await.expect_saying(200, "[+] store ok\n[+] member ok\n");
    Starling::of(&cluster).json(0, &["node", "drain", "n1"]);
    cluster.kill(2);
    http.get("/readyz").await.expect_saying(503, "[-] requests: it is being drained");
    assert_eq!(http.get(ALICE).await.expect(503).header("Connection"), "close");
    http.get("/livez").await.expect(200);
}

/// A client that keeps a connection to each node, and retries a failed request once, at the next node.
struct OneRetry {
    nodes: Vec<(Http, Option<HttpConnection>)>,
}

impl OneRetry {
    async fn send(&mut self, first: usize, method: &str, path: &str) -> Reply {
        let failure = match self.attempt(first, method, path).await {
            Ok(reply) => return reply,
            Err(failure) => failure,
        };
        self.attempt(first + 1, method, path)
            .await
            .unwrap_or_else(|second| panic!("{method} {path}: {failure}; {second}"))
    }

    async fn attempt(&mut self, node: usize, method: &str, path: &str) -> Result<Reply, String> {
        let count = self.nodes.len();
        let (http, kept) = &mut self.nodes[node % count];
        let mut connection = match kept.take() {
            Some(connection) => connection,
            None => http.connect().await?,
        };
        let body = if method == "PUT" { path.to_owned() } else { String::new() };
        let reply = connection.send(method, path, &[("Idempotency-Key", path)], body).await?;
        if reply.status >= 500 {
            return Err(reply.text());
        }
        *kept = Some(connection);
        Ok(reply)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn during_a_rolling_restart_of_drained_nodes_one_retry_is_enough() {
    let mut cluster = Cluster::start(5).await;
    let stop = Arc::<AtomicBool>::default();
    let rounds: Vec<Arc<AtomicUsize>> = (0..4).map(|_| Arc::default()).collect();
    let client = |(number, rounds): (usize, &Arc<AtomicUsize>)| {
        let mut client = OneRetry { nodes: (1..=5).map(|index| (cluster.http(index), None)).collect() };
        let (rounds, stop) = (Arc::clone(rounds), Arc::clone(&stop));
        tokio::spawn(async move {
            while !stop.load(Ordering::Relaxed) {
                let round = rounds.load(Ordering::Relaxed);
                let path = format!("/buckets/carts/keys/{number}-{round}");
                client.send(round, "PUT", &path).await.expect(204);
                assert_eq!(client.send(round + 2, "GET", &path).await.expect(200).text(), path);
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        })
    };
    let clients: Vec<_> = rounds.iter().enumerate().map(client).collect();
    // Waits for ten more rounds, in which each client uses every node.
    let ten_rounds = async || {
        let before: Vec<usize> = rounds.iter().map(|rounds| rounds.load(Ordering::Relaxed)).collect();
        let is_done =
            || rounds.iter().zip(&before).all(|(rounds, before)| rounds.load(Ordering::Relaxed) >= before + 10);
        let has_failed = || clients.iter().any(|client| client.is_finished());
        eventually("the clients go on", || async { (is_done() || has_failed()).then_some(()).ok_or(String::new()) })
            .await;
    };
    for index in 1..=5 {
        ten_rounds().await;
        Starling::of(&cluster).json(0, &["node", "drain", &format!("n{index}")]);
        ten_rounds().await;
        cluster.stop(index);
        ten_rounds().await;
        cluster.restart(index).await;
        wait_ready(cluster.http(index)).await;
    }
    ten_rounds().await;
    stop.store(true, Ordering::Relaxed);
    join_all(clients).await.into_iter().for_each(Result::unwrap);
}
