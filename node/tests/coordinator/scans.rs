//! Scans: how many listings a page needs, and when it warns.

use bytes::Bytes;
use starling_core::report::Refusal;
use starling_proto::data::RequestError;
use starling_proto::scan::{ScanPage, ScanRequest};

use crate::clock::ms;
use crate::mock_peer::SILENT;
use crate::test_node::{Placed, TestNode, get, key, object, partitions};

async fn scan(node: &TestNode, change: impl FnOnce(&mut ScanRequest)) -> ScanPage {
    let mut scan = ScanRequest::new("carts".parse().unwrap());
    change(&mut scan);
    node.coordinator().scan(node.request(), scan).await.unwrap()
}

/// Stores keys on all their primaries, and returns them in storage order.
async fn fill(node: &TestNode, names: impl Iterator<Item = String>) -> Vec<Bytes> {
    let mut keys: Vec<_> = names.map(|name| key("carts", &name)).collect();
    for key in &keys {
        node.replicate(key, &object("apples")).await;
    }
    keys.sort_by_key(|key| (partitions().place(key), key.key().clone()));
    keys.iter().map(|key| key.key().clone()).collect()
}

fn keys_of(page: ScanPage) -> Vec<Bytes> {
    assert_eq!(page.next, None);
    page.entries.into_iter().map(|entry| entry.key).collect()
}

/// The number of partitions in each listing that the first peer has got.
fn widths(node: &TestNode) -> Vec<usize> {
    node.peers[0].script().listings.iter().map(|list| list.partitions.len()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_scan_of_a_small_bucket_lists_many_partitions_at_once() {
    let node = TestNode::of_three().await;
    let keys = fill(&node, (0..10).map(|number| format!("k{number}"))).await;
    assert_eq!(keys_of(scan(&node, |_| ()).await), keys);
    assert!(widths(&node).len() <= 4, "{:?}", widths(&node));
    assert_eq!(widths(&node).iter().sum::<usize>(), partitions().all().count());
}

#[tokio::test(start_paused = true)]
async fn a_scan_reads_single_partitions_again_if_a_listing_of_several_is_cut_short() {
    let node = TestNode::of_three().await;
    let is_in_second = |name: &String| partitions().place(&key("carts", name)).0 == 1;
    let keys = fill(&node, (0..).map(|number| format!("k{number}")).filter(is_in_second).take(200)).await;
    assert_eq!(keys_of(scan(&node, |_| ()).await), keys);
    assert_eq!(widths(&node).iter().filter(|width| **width > 1).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_answers_pings_but_sends_no_keys_counts_towards_the_warning_of_a_sloppy_bucket() {
    let node = TestNode::start().await;
    let Placed { key, primaries, fallbacks } = node.own_key();
    let partition = partitions().place(&key);
    let only = |scan: &mut ScanRequest| (scan.from.partition, scan.last) = (partition, Some(partition));
    fallbacks[0].script().delay = SILENT;
    primaries[0].script().refusal = Some(Refusal::Overloaded);
    assert!(!scan(&node, only).await.options.may_be_incomplete, "a majority has every write of the default quorum");
    node.make_sloppy(key.bucket()).await;
    primaries[0].script().refusal = None;
    assert!(!scan(&node, only).await.options.may_be_incomplete);
    primaries[0].script().refusal = Some(Refusal::Overloaded);
    assert!(scan(&node, only).await.options.may_be_incomplete);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_leaves_during_a_scan_or_a_get_says_that_it_does_not_serve() {
    let node = TestNode::start().await;
    for peer in &node.peers {
        peer.script().delay = ms(100);
        peer.script().refusal = Some(Refusal::OtherLayout);
    }
    let scan = node.coordinator().scan(node.request(), ScanRequest::new("carts".parse().unwrap()));
    let (scanned, read, ()) = tokio::join!(scan, node.read(get(&node.own_key().key)), node.leave());
    for error in [scanned.map(drop), read.map(drop)] {
        assert!(matches!(error, Err(RequestError::NotServing(_))), "{error:?}");
    }
}
