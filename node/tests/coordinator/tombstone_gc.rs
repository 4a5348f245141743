//! How a member that is no primary answers a round of tombstone GC (R11), and what the leader of a stuck round reports.

use std::collections::BTreeSet;
use std::sync::Arc;

use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::progress::HISTORY;
use starling_core::report::{Refusal, Role};
use starling_core::tombstone_gc::{GcFence, Round, RoundId};
use starling_node::services::health::kinds::Kind;
use starling_proto::peer::GcStep;

use crate::clock::ms;
use crate::test_node::{Placed, TestNode, object, overwritten};

/// Asks the node about the tombstone of `apples`, and returns the keys that it agrees to remove.
async fn ask(node: &TestNode, key: &ObjectKey) -> BTreeSet<ObjectKey> {
    let ring = node.ring();
    let id = RoundId { epoch: ring.epoch(), partition: ring.read().partition_of(key), number: 1 };
    let round = Round { id, tombstones: [(key.clone(), overwritten(&object("apples"), Value::Tombstone))].into() };
    node.node.tombstone_gc.take_part(&ring, GcStep::Ask(round)).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_member_without_records_in_the_partition_agrees_without_its_writer() {
    let node = TestNode::start().await;
    let Placed { key, .. } = node.foreign_key();
    assert_eq!(ask(&node, &key).await, BTreeSet::from([key]));
    assert_eq!(node.counter("tombstone_gc_jobs"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_member_does_not_agree_while_it_syncs_a_hint_from_before_its_promise() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.foreign_key();
    let role = Role::Fallback { stands_in_for: primaries[0].id };
    node.slow_down_disk(ms(1000));
    let hint = node.node.cluster.store.merge(node.ring().epoch(), GcFence(0), key.clone(), object("apples"), role);
    let round = async {
        tokio::time::sleep(ms(100)).await;
        node.slow_down_disk(ms(0));
        ask(&node, &key).await
    };
    let (stored, agreed) = tokio::join!(hint, round);
    assert_eq!((stored, agreed), (Ok(()), BTreeSet::new()));
}

#[tokio::test(start_paused = true)]
async fn a_running_member_that_fails_in_a_round_for_five_minutes_is_a_problem_until_it_answers() {
    let node = TestNode::with(&[("reap_after", "10s")]).await;
    let Placed { key, fallbacks, .. } = node.own_key();
    let member = &fallbacks[0];
    let problems_after = async |time| {
        tokio::time::sleep(time).await;
        let problems = node.node.health.problems().into_iter();
        Vec::from_iter(problems.filter(|problem| problem.kind == Kind::FallingBehind).map(|problem| problem.cause))
    };
    node.replicate(&key, &overwritten(&object("apples"), Value::Tombstone)).await;
    member.script().refusal = Some(Refusal::StorageFailed);
    tokio::spawn(Arc::clone(&node.node.tombstone_gc).lead_rounds());
    assert_eq!(problems_after(HISTORY / 2).await, [""; 0]);
    let problems = problems_after(HISTORY).await;
    let start = format!("tombstone GC keeps failing: {} ", node.node.cluster.name_of(member.id));
    assert!(matches!(&problems[..], [problem] if problem.starts_with(&start)), "{problems:?}");
    member.script().refusal = None;
    assert_eq!(problems_after(HISTORY / 10).await, [""; 0]);

    member.script().refusal = Some(Refusal::StorageFailed);
    node.gossip(member, |peer| peer.alive = false);
    assert_eq!(problems_after(HISTORY * 2).await, [""; 0], "a member that is down has a problem of its own");
}
