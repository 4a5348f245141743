//! What the coordinator tells operators and clients about itself.

use std::sync::Arc;
use std::time::Instant;

use starling_proto::control::{KeyLimit, UndeliveredHints};
use starling_proto::data::{ReplicaContent, RequestError};
use starling_proto::deadline_in;
use starling_proto::hello::Features;
use starling_proto::trace::Trace;

use crate::clock::{ms, settle, timed};
use crate::mock_peer::SILENT;
use crate::test_node::{Placed, TestNode, object, put, sloppy};

#[tokio::test(start_paused = true)]
async fn a_drained_node_takes_no_requests_and_reports_the_hints_that_it_holds() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.foreign_key();
    primaries.iter().for_each(|peer| node.link(peer).disconnect());
    node.write(sloppy(put(&key, "apples"))).await.unwrap();
    let status = node.coordinator().drain(true);
    assert!(status.hints.contains(&UndeliveredHints { target: primaries[0].id, count: 1, alive: true }));
    assert!(node.coordinator().request(Trace::random(), deadline_in(ms(100))).is_err());
    node.coordinator().drain(false);
    assert!(node.coordinator().request(Trace::random(), deadline_in(ms(100))).is_ok());
}

#[tokio::test(start_paused = true)]
async fn locating_a_key_shows_each_copy_and_does_not_wait_long_for_a_dead_node() {
    let (node, apples) = (TestNode::start().await, object("apples"));
    let Placed { key, primaries, .. } = node.own_key();
    node.hold(&key, &apples).await;
    node.gossip(&primaries[1], |peer| peer.alive = false);
    primaries[1].script().delay = SILENT;
    let (location, took) = timed(node.coordinator().locate(&node.request(), key)).await;
    let location = location.unwrap();
    let shown: Vec<_> = location.replicas.into_iter().take(3).map(|replica| (replica.alive, replica.holds)).collect();
    let copy = ReplicaContent::Copy { clock: apples.clock().clone(), siblings: 1 };
    let unknown = ReplicaContent::Unknown("did not answer".to_owned());
    assert_eq!((shown, took), (vec![(true, copy), (true, ReplicaContent::Nothing), (false, unknown)], 2000));
}

#[tokio::test(start_paused = true)]
async fn a_key_with_too_many_siblings_is_reported() {
    let node = TestNode::with(&[("max_siblings", "2")]).await;
    let key = node.own_key().key;
    node.write(put(&key, "apples")).await.unwrap();
    node.write(put(&key, "pears")).await.unwrap();
    assert!(matches!(node.write(put(&key, "plums")).await, Err(RequestError::Invalid(_))));
    let recent = node.coordinator().refused_writes.recent(Instant::now());
    assert_eq!((&recent[0].key, recent[0].limit, node.counter("refused_siblings")), (&key, KeyLimit::Siblings, 1));
}

#[tokio::test(start_paused = true)]
async fn the_time_of_a_request_is_recorded_and_tells_rejected_clients_when_to_retry() {
    for kind in ["fast read", "full read", "write"] {
        let node = TestNode::start().await;
        node.peers.iter().for_each(|peer| peer.script().delay = ms(40));
        match kind {
            "fast read" => drop(node.values(&node.own_key().key).await),
            "full read" => drop(node.values(&node.foreign_key().key).await),
            _ => drop(node.write(put(&node.own_key().key, "apples")).await),
        }
        settle().await;
        let coordinator = node.coordinator();
        let times = if kind == "write" { &coordinator.writes } else { &coordinator.reads };
        assert_eq!((times.snapshot().0, node.node.admission.retry_after()), (vec![(40_000, 1)], ms(120)), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_too_old_is_unavailable_and_is_reported_while_it_runs() {
    let node = TestNode::start().await;
    let (peer, cluster) = (&node.peers[0], &node.node.cluster);
    node.gossip(peer, |peer| Arc::make_mut(&mut peer.announcement).features = Features::ALL.0 & !Features::ORDERED.0);
    assert!(!cluster.is_available(peer.id));
    assert_eq!(cluster.too_old_members(), [peer.id]);
    node.gossip(peer, |peer| peer.alive = false);
    assert_eq!(cluster.too_old_members(), []);
}
