//! Listings of keys and buckets: whose answers they need, and how a page is filled.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join;
use starling_core::ids::NodeId;
use starling_core::object::Value;
use starling_core::quorum::ReplicaCount;
use starling_core::report::Refusal;
use starling_proto::data::{KeysPage, KeysRequest, RequestError};

use crate::clock::{ms, timed};
use crate::mock_peer::{Call, SILENT};
use crate::test_node::{OWN, Placed, TestNode, key, object, overwritten, partitions};

pub fn keys(limit: usize) -> KeysRequest {
    KeysRequest { limit, ..KeysRequest::new("carts".parse().unwrap()) }
}

async fn list(node: &TestNode, limit: usize) -> Result<KeysPage, RequestError> {
    node.coordinator().list_keys(node.request(), keys(limit)).await.map(|listed| listed.body)
}

/// A node with the live keys `a`, `x`, `y` and `z`, and `count` deleted keys after `a`.
async fn with_deleted_keys(count: usize) -> TestNode {
    let (node, apples) = (TestNode::start().await, object("apples"));
    let tombstone = overwritten(&apples, Value::Tombstone);
    for name in ["a", "x", "y", "z"] {
        node.replicate(&key("carts", name), &apples).await;
    }
    for number in 0..count {
        node.replicate(&key("carts", &format!("d{number:04}")), &tombstone).await;
    }
    node
}

fn page(keys: &[&'static str], next: Option<&'static str>) -> Result<KeysPage, RequestError> {
    Ok(KeysPage { keys: keys.iter().copied().map(Bytes::from).collect(), next: next.map(Bytes::from) })
}

#[tokio::test(start_paused = true)]
async fn a_page_ends_at_its_limit_or_with_the_last_key() {
    let node = with_deleted_keys(0).await;
    assert_eq!(list(&node, 0).await, page(&["a"], Some("a")));
    assert_eq!(list(&node, 3).await, page(&["a", "x", "y"], Some("y")));
    assert_eq!(list(&node, 4).await.unwrap().keys.len(), 4);
    assert_eq!(list(&node, 5).await, page(&["a", "x", "y", "z"], None));
    assert!(node.peers.iter().all(|peer| peer.count(Call::List) == 4), "one call for each page");
}

#[tokio::test(start_paused = true)]
async fn a_page_passes_over_deleted_keys_in_growing_steps() {
    let node = with_deleted_keys(200).await;
    assert_eq!(list(&node, 3).await, page(&["a", "x", "y"], Some("y")));
    assert_eq!(node.peers[0].script().listings.iter().map(|list| list.limit).collect::<Vec<_>>(), [3, 48, 768]);
}

#[tokio::test(start_paused = true)]
async fn a_page_whose_time_is_used_up_says_where_to_go_on() {
    let node = with_deleted_keys(200).await;
    node.peers.iter().for_each(|peer| peer.script().delay = ms(300));
    let (page, took) = timed(list(&node, 3)).await;
    let KeysPage { keys, next } = page.unwrap();
    assert_eq!((keys, took), (vec!["a".into()], 300));
    assert!(next.unwrap().starts_with(b"d"));
}

#[tokio::test(start_paused = true)]
async fn a_listing_needs_a_majority_of_each_partition_and_names_the_nodes_that_failed() {
    let node = with_deleted_keys(0).await;
    let primaries = node.own_key().primaries;
    primaries[0].script().refusal = Some(Refusal::Stopping);
    assert_eq!(list(&node, 9).await.unwrap().keys.len(), 4);
    assert_eq!(node.coordinator().list_buckets(node.request()).await, Ok(vec!["carts".parse().unwrap()]));
    primaries[1].script().delay = SILENT;
    let (listed, took) = timed(list(&node, 9)).await;
    let Err(RequestError::Incomplete(reason)) = listed else { panic!("{listed:?}") };
    assert!(reason.contains(&format!("n{} is shutting down", primaries[0].id.0)), "{reason}");
    assert_eq!(took, 4000, "four fifths of the time");
}

#[tokio::test(start_paused = true)]
async fn a_listing_asks_the_holder_of_hints_for_the_partitions_of_their_primary() {
    let node = TestNode::start().await;
    let Placed { key, primaries, fallbacks } = node.own_key();
    let (holder, target) = (&fallbacks[0], primaries[0].id);
    holder.hold(&key, &object("apples"));
    node.announce_hints(holder, [target]);
    assert_eq!(list(&node, 9).await.unwrap().keys, [key.key().clone()]);
    let ring = node.ring();
    let is_primary = |at, id| ring.read().primaries(at, ReplicaCount::DEFAULT).any(|primary| primary == id);
    let own: Vec<_> = partitions().all().filter(|at| is_primary(*at, holder.id)).collect();
    let held: Vec<_> = partitions().all().filter(|at| is_primary(*at, target) && !own.contains(at)).collect();
    assert_eq!(holder.script().listings.iter().map(|list| list.partitions.clone()).collect::<Vec<_>>(), [held, own]);
}

#[tokio::test(start_paused = true)]
async fn a_listing_asks_a_restarted_node_for_hints_that_it_has_not_announced_yet() {
    let node = TestNode::start().await;
    let Placed { key, fallbacks, .. } = node.own_key();
    fallbacks[0].hold(&key, &object("apples"));
    node.gossip(&fallbacks[0], |peer| Arc::make_mut(&mut peer.announcement).run.nonce = 0);
    assert_eq!(list(&node, 9).await.unwrap().keys, [key.key().clone()]);
}

#[tokio::test(start_paused = true)]
async fn a_listing_is_repeated_if_the_node_that_failed_holds_no_hints_any_more() {
    let node = TestNode::start().await;
    let Placed { key, primaries, fallbacks, .. } = node.own_key();
    node.make_sloppy(key.bucket()).await;
    node.announce_hints(&fallbacks[0], primaries.iter().map(|peer| peer.id));
    fallbacks[0].script().refusal = Some(Refusal::Stopping);
    assert!(matches!(timed(list(&node, 9)).await, (Err(RequestError::Incomplete(_)), 0)));
    let (listed, ()) = join(list(&node, 9), async { node.announce_hints(&fallbacks[0], []) }).await;
    assert_eq!(listed, page(&[], None));
}

#[tokio::test(start_paused = true)]
async fn the_buckets_of_all_nodes_are_listed_up_to_a_limit() {
    let (node, apples) = (TestNode::start().await, object("apples"));
    node.hold(&node.own_key().key, &apples).await;
    (1..10_000).for_each(|number| node.peers[0].hold(&key(&format!("b{number}"), "k"), &apples));
    assert_eq!(node.coordinator().list_buckets(node.request()).await.unwrap().len(), 10_000);
    node.peers[1].hold(&key("another", "k"), &apples);
    assert!(matches!(node.coordinator().list_buckets(node.request()).await, Err(RequestError::Invalid(_))));
}

#[tokio::test(start_paused = true)]
async fn a_listing_needs_no_hints_of_a_stranger_or_of_a_node_that_is_a_primary_everywhere() {
    let node = TestNode::of_three().await;
    let failed = &node.peers[0];
    failed.script().refusal = Some(Refusal::Stopping);
    node.announce_hints(failed, [OWN]);
    assert_eq!(list(&node, 9).await, page(&[], None));
    node.gossip(failed, |peer| peer.node = NodeId(99));
    assert_eq!(list(&node, 9).await, page(&[], None));
}
