//! Reads of records that are not cached.

use futures::future::join_all;
use futures::poll;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::tree::Fingerprint;
use starling_proto::peer::Content;
use tokio::time::timeout;

use crate::clock::{ms, settle};
use crate::test_node::{TestNode, key, live, object, overwritten};

/// A node that batches many reads, because its disk has been fast so far.
async fn with_large_batches() -> TestNode {
    let node = TestNode::of_three().await;
    for _ in 0..5 {
        read(&node, &uncached(0)).await;
    }
    node
}

fn uncached(number: usize) -> ObjectKey {
    key("carts", &format!("k{number}0"))
}

async fn read(node: &TestNode, key: &ObjectKey) -> Option<Object> {
    node.node.cluster.store.read_copy(node.ring().epoch(), key.clone()).await.unwrap().1
}

#[tokio::test(start_paused = true)]
async fn concurrent_reads_share_a_thread_and_each_gets_its_own_record() {
    let (node, keys) = (with_large_batches().await, Vec::from_iter((0..40).map(uncached)));
    for key in &keys[1..] {
        node.hold(key, &object("v")).await;
    }
    let before = node.blocking_calls();
    let found = join_all(keys.iter().map(|key| read(&node, key))).await;
    assert_eq!(found, Vec::from_iter(keys.iter().map(|key| node.own_copy(key))));
    assert_eq!(node.blocking_calls() - before, 2);
}

#[tokio::test(start_paused = true)]
async fn the_digest_of_an_uncached_record_is_the_fingerprint_of_its_latest_clock() {
    let (node, key, old) = (TestNode::of_three().await, uncached(1), object("old"));
    let digest = async || node.node.cluster.store.read_digest(node.ring().epoch(), key.clone()).await.unwrap().content;
    assert_eq!(digest().await, None);
    for held in [old.clone(), overwritten(&old, live("new"))] {
        node.hold(&key, &held).await;
        assert_eq!(digest().await, Some(Content::Fingerprint(Fingerprint::of(held.clock()))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_is_answered_although_the_first_caller_of_its_batch_has_gone() {
    let (node, key, held) = (with_large_batches().await, uncached(1), object("v"));
    node.hold(&key, &held).await;
    node.slow_down_disk(ms(100));
    let (first, second) = tokio::join!(timeout(ms(10), read(&node, &key)), read(&node, &key));
    assert_eq!((first.ok(), second), (None, Some(held)));
}

#[tokio::test(start_paused = true)]
async fn a_read_does_not_join_a_batch_that_has_read_before_a_write() {
    let (node, key, old) = (with_large_batches().await, uncached(1), object("old"));
    node.hold(&key, &old).await;
    let mut first_caller = Box::pin(read(&node, &key));
    assert!(poll!(&mut first_caller).is_pending());
    assert_eq!(read(&node, &key).await.as_ref(), Some(&old));
    let new = overwritten(&old, live("new"));
    node.hold(&key, &new).await;
    assert_eq!(read(&node, &key).await, Some(new));
}

#[tokio::test(start_paused = true)]
async fn reads_that_all_callers_have_given_up_never_reach_the_disk() {
    let (node, key) = (with_large_batches().await, uncached(1));
    node.slow_down_disk(ms(100));
    let before = node.blocking_calls();
    let takes_all_threads = join_all((0..32).map(|_| node.node.cluster.store.read(|_| Ok(()))));
    let (_, queued) = tokio::join!(takes_all_threads, timeout(ms(10), read(&node, &key)));
    assert!(queued.is_err());
    settle().await;
    assert_eq!(node.blocking_calls() - before, 32);
}
