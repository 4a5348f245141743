//! Pages of the feed: which events a cursor gets from the logs of several replicas.

use std::time::Duration;

use bytes::Bytes;
use starling_core::name::ObjectKey;
use starling_core::report::Refusal;
use starling_core::settings::Changes;
use starling_proto::data::RequestError;
use starling_proto::deadline_in;
use starling_proto::feed::{FEED_OFF, FeedEvent, FeedPage, FeedRequest, FeedStart};
use starling_proto::trace::Trace;

use crate::test_node::{NOON, TestNode, key, object};

/// A node of three with the feed of `carts`, and a cursor at the ends of the logs.
async fn with_feed() -> (TestNode, String) {
    let (node, on) = (TestNode::of_three().await, Changes::from([("feed".to_owned(), Some("on".to_owned()))]));
    node.node.cluster.store.set(&"carts".parse().unwrap(), &on, NOON).unwrap();
    let cursor = page(&node, FeedStart::Now, Duration::ZERO).await.cursor;
    (node, cursor)
}

async fn page(node: &TestNode, from: FeedStart, wait: Duration) -> FeedPage {
    let request = FeedRequest { from, wait, ..FeedRequest::new("carts".parse().unwrap()) };
    node.node.feed.page(Trace::random(), deadline_in(Duration::from_secs(60)), request).await.unwrap()
}

/// The keys that have changed after a cursor, and the next cursor.
async fn changes(node: &TestNode, cursor: &str) -> (Vec<Bytes>, String) {
    let page = page(node, FeedStart::After(cursor.to_owned()), Duration::ZERO).await;
    let key_of = |event| match event {
        FeedEvent::Change(entry) => entry.key,
        other => panic!("no scan is expected: {other:?}"),
    };
    (page.events.into_iter().map(key_of).collect(), page.cursor)
}

/// Gives all primaries a new value, and logs it at this node and at the first peer.
async fn write(node: &TestNode, key: &ObjectKey) {
    let apples = object("apples");
    node.replicate(key, &apples).await;
    node.peers[0].log(key, &apples);
}

#[tokio::test(start_paused = true)]
async fn the_next_cursor_gets_no_duplicate_from_a_replica_that_logs_late() {
    let ((node, cursor), key) = (with_feed().await, key("carts", "a"));
    write(&node, &key).await;
    let (keys, cursor) = changes(&node, &cursor).await;
    assert_eq!(keys, ["a"]);
    node.peers[1].log(&key, &node.own_copy(&key).unwrap());
    let page = page(&node, FeedStart::After(cursor), Duration::ZERO).await;
    assert_eq!((page.events, page.is_caught_up), (Vec::new(), true));
}

#[tokio::test(start_paused = true)]
async fn a_repeated_cursor_gets_the_events_of_a_lost_answer_again() {
    let (node, cursor) = with_feed().await;
    write(&node, &key("carts", "a")).await;
    // The node remembers for this cursor what it has delivered.
    let (_, cursor) = changes(&node, &cursor).await;
    write(&node, &key("carts", "b")).await;
    let (lost, _) = changes(&node, &cursor).await;
    assert_eq!(lost, ["b"]);
    let (again, cursor) = changes(&node, &cursor).await;
    assert_eq!(again, lost);
    assert!(changes(&node, &cursor).await.0.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_write_that_one_primary_holds_is_repaired_before_its_event() {
    for holder in 0..2 {
        let ((node, cursor), key, apples) = (with_feed().await, key("carts", "a"), object("apples"));
        node.peers[holder].hold(&key, &apples);
        node.peers[holder].log(&key, &apples);
        let events = page(&node, FeedStart::After(cursor), Duration::from_secs(10)).await.events;
        let [FeedEvent::Change(entry)] = &events[..] else { panic!("{events:?}") };
        assert_eq!((entry.clock.as_ref(), entry.deleted), (Some(apples.clock()), false));
        assert!(node.own_copy(&key).or(node.peers[1 - holder].copy_of(&key)).is_some(), "a majority holds the write");
    }
}

#[tokio::test(start_paused = true)]
async fn a_feed_is_not_reported_as_off_while_a_member_that_may_have_turned_it_on_has_a_newer_ring() {
    let node = TestNode::of_three().await;
    let refusal = async || {
        let request = FeedRequest { from: FeedStart::Now, ..FeedRequest::new("carts".parse().unwrap()) };
        node.node.feed.page(Trace::random(), deadline_in(Duration::from_secs(60)), request).await.unwrap_err()
    };
    assert!(matches!(refusal().await, RequestError::Other(other) if other.kind == FEED_OFF));
    node.peers[0].script().refusal = Some(Refusal::OtherLayout);
    assert_eq!(refusal().await, RequestError::Refused(Refusal::OtherLayout));
}
