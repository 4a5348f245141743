//! Bulk reads: which replicas send objects and which send clocks, and which keys need a single read.

use futures::future::{join, join_all};
use starling_core::fault::{self, Fault};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_core::report::Refusal;
use starling_proto::bulk::{MAX_BULK_BYTES, MAX_BULK_KEYS};
use starling_proto::data::{GetRequest, RequestError};
use starling_proto::scan::{ScanContents, ScanRequest};

use crate::clock::{ms, settle, timed};
use crate::mock_peer::{Call, SILENT};
use crate::test_node::{TestNode, get, live, object, overwritten, put};

/// Gives all primaries of each key an object of its own.
async fn fill(node: &TestNode, keys: &[ObjectKey], value: &str) -> Vec<Object> {
    let objects: Vec<Object> = keys.iter().map(|_| object(value)).collect();
    for (key, object) in keys.iter().zip(&objects) {
        node.replicate(key, object).await;
    }
    objects
}

async fn read(node: &TestNode, keys: &[ObjectKey]) -> Vec<Object> {
    let found = node.coordinator().get_many(node.request(), keys.iter().map(get).collect()).await.unwrap();
    found.into_iter().map(|found| found.unwrap().answer.object).collect()
}

#[tokio::test(start_paused = true)]
async fn a_primary_reads_its_copies_at_once_and_asks_each_peer_once_for_clocks() {
    let node = TestNode::of_three().await;
    let keys = node.keys(40, true);
    let mut objects = fill(&node, &keys[..39], "apples").await;
    objects.push(Object::default());
    let before = node.blocking_calls();
    assert_eq!(read(&node, &keys).await, objects);
    assert_eq!((node.calls(Call::Read), node.calls(Call::Digest), node.blocking_calls() - before), (40, 40, 1));
    assert!(
        node.peers
            .iter()
            .all(|peer| peer.count(Call::ReadMany) <= 1 && node.link(peer).reads.latency.measured().is_none())
    );
    assert_eq!((node.counter("reads_coordinated"), node.node.admission.in_flight()), (40, 0));
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_complete_copy_gets_each_object_from_one_primary_and_a_clock_from_another() {
    for is_rebuilding in [false, true] {
        let node = if is_rebuilding { TestNode::rebuilding().await } else { TestNode::start().await };
        let keys = node.keys(30, is_rebuilding);
        let objects = fill(&node, &keys, "apples").await;
        assert_eq!(read(&node, &keys).await, objects);
        assert_eq!((node.calls(Call::Read), node.calls(Call::Digest)), (60, 30));
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_replicas_disagree_is_merged_and_repaired() {
    let node = TestNode::of_three().await;
    let keys = node.keys(10, true);
    let mut objects = fill(&node, &keys, "apples").await;
    objects[3] = overwritten(&objects[3], live("pears"));
    node.peers.iter().for_each(|peer| peer.hold(&keys[3], &objects[3]));
    assert_eq!(read(&node, &keys).await, objects);
    settle().await;
    assert_eq!((node.own_copy(&keys[3]).as_ref(), node.counter("read_repairs")), (Some(&objects[3]), 1));

    // No other test has a bulk read whose replicas disagree, so the fault may stay on.
    fault::switch_on(Fault::BulkReadOwnCopy);
    let newer = overwritten(&objects[4], live("pears"));
    node.peers.iter().for_each(|peer| peer.hold(&keys[4], &newer));
    assert_eq!(read(&node, &keys).await[4], objects[4], "this test notices the fault");
}

#[tokio::test(start_paused = true)]
async fn a_silent_peer_delays_a_bulk_read_only_briefly() {
    let node = TestNode::of_three().await;
    let keys = node.keys(10, true);
    let objects = fill(&node, &keys, "apples").await;
    node.peers[0].script().delay = SILENT;
    let (found, took) = timed(read(&node, &keys)).await;
    assert_eq!(found, objects);
    assert!((250..1000).contains(&took), "{took} ms");
}

#[tokio::test(start_paused = true)]
async fn a_reply_ends_before_the_first_object_that_does_not_fit() {
    let node = TestNode::start().await;
    let (own, foreign) = (node.keys(6, true), node.keys(6, false));
    let mixed: Vec<ObjectKey> = own.iter().zip(&foreign).flat_map(|(own, foreign)| [foreign, own]).cloned().collect();
    let objects = fill(&node, &mixed, &"v".repeat(MAX_BULK_BYTES / 4)).await;
    assert_eq!(read(&node, &own).await.len(), 4);
    assert_eq!(node.calls(Call::Digest), 4, "no clock is read for a key that is left out");
    assert!(read(&node, &mixed).await == objects[..4]);
    node.begin_ring_change().await;
    let messages = node.calls(Call::ReadMany);
    assert!(read(&node, &mixed).await == objects[..4]);
    assert_eq!(node.calls(Call::ReadMany), messages, "a ring change needs full reads");
}

#[tokio::test(start_paused = true)]
async fn an_invalid_get_fails_alone_and_too_many_keys_fail_together() {
    let node = TestNode::of_three().await;
    let keys = node.keys(MAX_BULK_KEYS + 1, true);
    let impossible = GetRequest { r: Level::Count(4), ..get(&keys[0]) };
    let gets = vec![impossible, GetRequest::of_own_copy(keys[1].clone()), get(&keys[2])];
    let found = node.coordinator().get_many(node.request(), gets).await.unwrap();
    assert!(matches!(found[..], [Err(RequestError::Invalid(_)), Err(RequestError::Invalid(_)), Ok(_)]));
    let too_many = node.coordinator().get_many(node.request(), keys.iter().map(get).collect()).await;
    assert!(matches!(too_many, Err(RequestError::Invalid(why)) if why.contains("1001 keys")));
}

#[tokio::test(start_paused = true)]
async fn scans_leave_memory_for_single_requests() {
    let node = TestNode::with(&[("max_request_bytes", "64MiB")]).await;
    node.slow_down_disk(ms(100));
    let contents = ScanContents { values: true, ..ScanContents::default() };
    let scan = ScanRequest { contents, ..ScanRequest::new("carts".parse().unwrap()) };
    let scans = join_all((0..20).map(|_| node.coordinator().scan(node.request(), scan.clone())));
    let (pages, written) = join(scans, node.write(put(&node.own_key().key, &"v".repeat(1 << 20)))).await;
    assert!(written.is_ok(), "{written:?}");
    let refused = pages.iter().filter(|page| **page == Err(RequestError::Refused(Refusal::Overloaded))).count();
    assert!((1..pages.len()).contains(&refused), "{refused} scans were refused");
}
