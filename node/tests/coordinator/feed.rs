//! Pages of the feed: which events a cursor gets from the logs of several replicas.

use std::time::Duration;

use bytes::Bytes;
use starling_core::name::ObjectKey;
use starling_core::report::Refusal;
use starling_core::settings::Changes;
use starling_proto::data::RequestError;
use starling_proto::deadline_in;
use starling_proto::feed::{FEED_OFF, FeedEvent, FeedPage, FeedRequest, FeedStart};
use starling_proto::scan::ScanEntry;
use starling_proto::trace::Trace;

use crate::clock::ms;
use crate::mock_peer::SILENT;
use crate::test_node::{NOON, TestNode, key, live, object, overwritten, partitions};

/// A node of three with the feed of `carts`, and a cursor at the ends of the logs.
async fn with_feed() -> (TestNode, String) {
    let (node, on) = (TestNode::of_three().await, Changes::from([("feed".to_owned(), Some("on".to_owned()))]));
    node.node.cluster.store.set(&"carts".parse().unwrap(), &on, NOON).unwrap();
    let cursor = page(&node, FeedStart::Now, Duration::ZERO).await.cursor;
    (node, cursor)
}

async fn page(node: &TestNode, from: FeedStart, wait: Duration) -> FeedPage {
    try_page(node, from, wait).await.unwrap()
}

async fn try_page(node: &TestNode, from: FeedStart, wait: Duration) -> Result<FeedPage, RequestError> {
    let request = FeedRequest { from, wait, ..FeedRequest::new("carts".parse().unwrap()) };
    node.node.feed.page(Trace::random(), deadline_in(Duration::from_secs(60)), request).await
}

/// A node of three with the feed of `carts`, and a cursor at the start of a scan.
async fn before_scan() -> (TestNode, FeedStart) {
    let (node, _) = with_feed().await;
    let cursor = page(&node, FeedStart::Start, Duration::ZERO).await.cursor;
    (node, FeedStart::After(cursor))
}

/// Keys of the first partition, in the order of a scan.
fn first_keys(count: usize) -> Vec<ObjectKey> {
    let keys = (0..).map(|number| key("carts", &format!("k{number:06}")));
    keys.filter(|key| partitions().place(key).0 == 0).take(count).collect()
}

fn entries(page: &FeedPage) -> Vec<&ScanEntry> {
    let events = page.events.iter();
    events.filter_map(|event| if let FeedEvent::Change(entry) = event { Some(entry) } else { None }).collect()
}

fn values(page: &FeedPage) -> Vec<Bytes> {
    entries(page).into_iter().flat_map(|entry| &entry.siblings).map(|sibling| sibling.value.clone()).collect()
}

fn is_on_a_peer(node: &TestNode, name: &Bytes) -> bool {
    let key = ObjectKey::new("carts".parse().unwrap(), name.clone()).unwrap();
    node.peers.iter().any(|peer| peer.copy_of(&key).is_some())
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

#[tokio::test(start_paused = true)]
async fn a_scan_shows_the_state_of_the_majority_if_full_disks_refuse_a_newer_one() {
    for is_sloppy in [false, true] {
        let (node, start) = before_scan().await;
        let key = first_keys(1).remove(0);
        if is_sloppy {
            node.make_sloppy(key.bucket()).await;
        }
        let apples = object("apples");
        node.replicate(&key, &apples).await;
        node.hold(&key, &overwritten(&apples, live("figs"))).await;
        for peer in &node.peers {
            peer.script().refused_keys.insert(key.clone());
        }
        let page = page(&node, start, Duration::ZERO).await;
        assert_eq!(values(&page), ["apples"]);
        assert_eq!(page.options.may_be_incomplete, is_sloppy, "only a sloppy bucket may have acknowledged the figs");
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_stops_before_a_key_until_a_majority_can_hold_its_state() {
    let (node, start) = before_scan().await;
    let keys = first_keys(2);
    node.replicate(&keys[0], &object("apples")).await;
    node.hold(&keys[1], &object("figs")).await;
    node.peers[0].script().refusal = Some(Refusal::Overloaded);
    node.peers[1].script().refused_keys.insert(keys[1].clone());
    let first = page(&node, start, Duration::ZERO).await;
    assert_eq!(values(&first), ["apples"]);
    let next = FeedStart::After(first.cursor);
    try_page(&node, next.clone(), Duration::ZERO).await.unwrap_err();
    node.peers[1].script().refused_keys.clear();
    assert_eq!(values(&page(&node, next, Duration::ZERO).await), ["figs"]);
}

#[tokio::test(start_paused = true)]
async fn a_scan_repairs_each_key_before_its_event_although_one_primary_is_slow_and_one_is_frozen() {
    let (node, mut from) = before_scan().await;
    let keys = first_keys(60);
    for key in &keys {
        node.hold(key, &object("figs")).await;
    }
    node.peers[0].script().delay = ms(100);
    node.peers[1].script().delay = SILENT;
    let mut shown = Vec::new();
    while shown.len() < keys.len() {
        let page = page(&node, from, Duration::ZERO).await;
        assert!(!entries(&page).is_empty(), "each page advances");
        shown.extend(entries(&page).into_iter().map(|entry| entry.key.clone()));
        assert!(shown.iter().all(|name| is_on_a_peer(&node, name)));
        from = FeedStart::After(page.cursor);
    }
    assert!(shown.iter().eq(keys.iter().map(ObjectKey::key)));
}

#[tokio::test(start_paused = true)]
async fn a_scan_repairs_a_write_that_arrives_after_the_trees_were_equal() {
    let (node, start) = before_scan().await;
    let key = first_keys(1).remove(0);
    for peer in &node.peers {
        peer.script().has_same_trees = true;
        peer.script().delay = ms(100);
    }
    let write = async {
        tokio::time::sleep(ms(50)).await;
        node.hold(&key, &object("figs")).await;
    };
    let (page, ()) = tokio::join!(page(&node, start, Duration::ZERO), write);
    assert_eq!(values(&page), ["figs"]);
    assert!(is_on_a_peer(&node, key.key()));
}
