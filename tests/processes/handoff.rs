//! Hinted handoff: writes succeed while a primary is down, and reach it when it is back.

use starling_checker::Assertion::{AcknowledgedWriteLost, HintsLeft, NotSuperseded, ReplicasDiffer, Resurrected};
use starling_client::Client;
use starling_core::quorum::Level;
use starling_core::report::{Outcome, Role};
use starling_tests::{Cluster, Recorder, eventually, level, short_or_soak, texts};

#[tokio::test(flavor = "multi_thread")]
async fn a_write_during_the_outage_of_a_primary_leaves_a_hint_that_is_delivered_later() {
    // With a second fallback, the write could meet its quorum before the dead primary has a hint.
    let mut cluster = Cluster::start(4).await;
    let client = cluster.client().await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&client).bucket("carts");
    let primaries = cluster.primaries(&client, "carts", "alice");
    let victim = primaries[1];
    let victim_id = cluster.status(victim).await.unwrap().node;
    cluster.kill(victim);

    // Three copies are stored, one of them on a fallback for the dead primary.
    let written = bucket.put("alice", "apples").w(level("all")).pw(level("quorum")).await.unwrap();
    let is_for_victim = |role| matches!(role, Role::Fallback { stands_in_for } if stands_in_for == victim_id);
    let fallback = written
        .replicas()
        .iter()
        .find(|replica| is_for_victim(replica.role) && replica.outcome == Outcome::Stored)
        .expect("a fallback has stored the write");
    let fallback = cluster.index_of(&client, fallback.node);
    assert!(cluster.hints_at(fallback, victim_id).await > 0);
    assert_eq!(texts(&cluster.own_copy(&client, fallback, "carts", "alice").await.unwrap()), ["apples"]);

    // A default write does not wait for the fallback, but the fallback still gets its copy.
    let replaced = bucket.put("alice", "pears").context(written.context()).await.unwrap();
    assert_eq!(replaced.acknowledged().primaries, 2);
    eventually("the fallback has the default write", || async {
        let held = texts(&cluster.own_copy(&client, fallback, "carts", "alice").await.unwrap());
        if held == ["pears"] { Ok(()) } else { Err(format!("{held:?}")) }
    })
    .await;

    cluster.restart(victim).await;
    recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer, HintsLeft]).await;
    assert_eq!(texts(&cluster.own_copy(&client, victim, "carts", "alice").await.unwrap()), ["pears"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fallback_can_coordinate_a_key_again_after_it_has_handed_off_its_copy() {
    let mut cluster = Cluster::start(5).await;
    let client = cluster.client().await;
    let primaries = cluster.primaries(&client, "carts", "bob");
    let fallback = cluster.fallbacks(&client, "carts", "bob")[0];
    let recorder = Recorder::default();

    for round in 1..=short_or_soak(3, 60) {
        primaries.iter().for_each(|primary| cluster.kill(*primary));
        // All primaries are down, so the fallback coordinates. It has no copy left from the previous round.
        let through_fallback = Client::connect([cluster.address(fallback)]).await.unwrap();
        let value = format!("round {round:02}");
        let bucket = recorder.session(&through_fallback).bucket("carts");
        let written = bucket.put("bob", value.clone()).w(level("1")).pw(Level::SLOPPY).await.unwrap();
        assert_eq!(written.via(), cluster.address(fallback));
        assert_eq!(written.replicas()[0].node, cluster.id_of(&client, fallback), "the coordinator reports first");
        let copy = cluster.own_copy(&client, fallback, "carts", "bob").await.unwrap();
        assert_eq!(texts(&copy), [value], "it has no value of an earlier round");
        for primary in &primaries {
            assert_eq!(cluster.hints_at(fallback, cluster.id_of(&client, *primary)).await, 1, "a hint for n{primary}");
        }
        for primary in &primaries {
            cluster.restart(*primary).await;
        }
        cluster.wait_hints_drained().await;
        let copy = cluster.own_copy(&client, fallback, "carts", "bob").await.unwrap();
        assert!(copy.clock().is_empty(), "the fallback's copy is gone after round {round}");
    }

    // The writes were concurrent, so each is a sibling with a dot of its own.
    let verdict =
        recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer, HintsLeft]).await;
    assert_eq!(verdict.counts.acknowledged, short_or_soak(3, 60), "one write in each round");
    let bucket = recorder.session(&client).bucket("carts");
    let merged = bucket.get("bob").await.unwrap();
    bucket.put("bob", "resolved").context(merged.context()).w(level("all")).await.unwrap();
    recorder
        .judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, NotSuperseded, Resurrected, ReplicasDiffer])
        .await;
}
