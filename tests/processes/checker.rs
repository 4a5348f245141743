//! The checker finds broken promises and rejects verdicts that have checked nothing. All other process tests rely on it.
//!
//! The nodes here work correctly. A broken promise is simulated by a request that the recorder does not see.

use std::future::IntoFuture as _;

use starling_checker::Assertion::{AcknowledgedWriteLost, DeleteUndone, ReplicasDiffer, ShownTwice, StaleRead};
use starling_core::ids::RequestId;
use starling_tests::{Cluster, RecordedCluster, Recorder, eventually, level, put_request};

/// A cluster with a recorded write: apples in the cart of alice.
async fn recorded_cart() -> RecordedCluster {
    let recorded = RecordedCluster::of(Cluster::start(3).await).await;
    recorded.carts.put("alice", "apples").w(level("all")).await.unwrap();
    recorded
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "acknowledged write lost: write #0 is not there in the end")]
async fn a_write_that_disappears_without_a_recorded_delete_counts_as_lost() {
    let mut recorded = recorded_cart().await;
    let carts = recorded.client.bucket("carts").unwrap();
    carts.delete("alice").w(level("all")).await.unwrap();
    recorded.recorder.judge(&mut recorded.cluster, &[AcknowledgedWriteLost]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_a_recorded_delete_removes_does_not_count_as_lost() {
    let mut recorded = recorded_cart().await;
    let seen = recorded.carts.get("alice").await.unwrap().context();
    recorded.carts.delete("alice").context(seen).w(level("all")).await.unwrap();
    recorded.recorder.judge(&mut recorded.cluster, &[AcknowledgedWriteLost, DeleteUndone]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "which nobody wrote to this key")]
async fn a_value_that_no_recorded_write_explains_is_noticed() {
    let mut recorded = recorded_cart().await;
    let carts = recorded.client.bucket("carts").unwrap();
    carts.put("alice", "pears").w(level("all")).await.unwrap();
    recorded.recorder.judge_without_read_repair(&mut recorded.cluster, &[AcknowledgedWriteLost]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[should_panic(expected = "never checked: [\"stale read\"]")]
async fn a_verdict_fails_if_it_never_checked_an_assertion_of_the_test() {
    let mut recorded = recorded_cart().await;
    // A sloppy read is allowed to be stale, so it does not test the assertion `StaleRead`.
    recorded.carts.get("alice").sloppy().await.unwrap();
    recorded.recorder.judge_without_read_repair(&mut recorded.cluster, &[AcknowledgedWriteLost, StaleRead]).await;
}

/// If the retry counted as a second operation, the history would be invalid, because two operations would write the
/// same value.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_repeated_by_another_session_counts_as_one_operation() {
    let mut recorded = recorded_cart().await;
    let request = RequestId(7);
    recorded.carts.put("bob", "beans").request(request).await.unwrap();
    let other = recorded.recorder.session(&recorded.client);
    other.put_at(recorded.cluster.address(2), put_request("carts", "bob", "beans", request)).await.unwrap();
    let verdict = recorded.recorder.judge(&mut recorded.cluster, &[ShownTwice, ReplicasDiffer]).await;
    assert_eq!(verdict.counts.acknowledged, 2, "one write for alice and one for bob");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_write_is_recorded_as_unknown() {
    let mut recorded = recorded_cart().await;
    [2, 3].into_iter().for_each(|index| recorded.cluster.pause(index));
    // The first attempt may go to a paused node, and only a sloppy retry is stored without a majority.
    let writing = tokio::spawn(recorded.carts.put("alice", "pears").w(level("all")).sloppy().into_future());
    let coordinator = 1;
    eventually("the only running node has stored the write", || async {
        let own = recorded.cluster.own_copy(&recorded.client, coordinator, "carts", "alice").await;
        let siblings = own.map_err(|error| error.to_string())?.siblings().len();
        if siblings == 2 { Ok(()) } else { Err(format!("{siblings} siblings")) }
    })
    .await;
    writing.abort();
    assert!(writing.await.unwrap_err().is_cancelled());
    [2, 3].into_iter().for_each(|index| recorded.cluster.resume(index));
    let verdict = recorded.recorder.judge(&mut recorded.cluster, &[AcknowledgedWriteLost, ReplicasDiffer]).await;
    assert_eq!((verdict.counts.acknowledged, verdict.counts.unknown), (1, 1));
}

/// A node that is down can hold the only copy of a write, as a hint. A test must not destroy another disk before that
/// hint is delivered.
#[tokio::test(flavor = "multi_thread")]
async fn the_recovery_check_passes_only_while_every_node_answers() {
    let mut cluster = Cluster::start(4).await;
    let client = cluster.client().await;
    let recorder = Recorder::default();
    recorder.session(&client).bucket("carts").put("alice", "apples").w(level("all")).await.unwrap();
    let nodes = client.layout().members().iter().map(|member| (member.node, member.address.clone())).collect();

    let fallback = cluster.fallbacks(&client, "carts", "alice")[0];
    cluster.kill(fallback);
    assert!(!recorder.recovery_check().run_once(&client, &nodes).await);
    cluster.restart(fallback).await;
    eventually("the recovery check passes", || async {
        if recorder.recovery_check().run_once(&client, &nodes).await { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await;
}
