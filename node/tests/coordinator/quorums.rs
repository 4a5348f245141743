//! Quorums count primaries, unless a request is sloppy.

use starling_node::services::coordinator::get::ReadFor;
use starling_proto::data::{RequestError, TOO_FEW_PRIMARIES};

use crate::clock::{ms, settle, timed};
use crate::mock_peer::{Call, SILENT};
use crate::test_node::{Placed, TestNode, get, kind_of, object, put, sloppy};

#[tokio::test(start_paused = true)]
async fn fallbacks_take_the_copies_of_silent_primaries_but_count_only_for_a_sloppy_write() {
    let node = TestNode::start().await;
    let Placed { key, primaries, fallbacks } = node.own_key();
    primaries.iter().for_each(|peer| peer.script().delay = SILENT);
    assert!(matches!(node.write(put(&key, "apples")).await, Err(RequestError::WriteOutcomeUnknown { .. })));
    settle().await;
    assert!(fallbacks.iter().all(|fallback| fallback.copy_of(&key).is_some()));
    node.write(sloppy(put(&key, "pears"))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_write_is_refused_before_it_is_stored_once_gossip_and_the_connections_agree_that_its_primaries_are_down() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.own_key();
    primaries.iter().for_each(|peer| node.gossip(peer, |peer| peer.alive = false));
    node.write(put(&key, "apples")).await.unwrap();
    for peer in &primaries {
        node.open_breaker(peer).await;
    }
    let before = (node.own_copy(&key), node.calls(Call::Store));
    assert_eq!(kind_of(node.write(put(&key, "pears")).await), TOO_FEW_PRIMARIES);
    let mut bulk = node.write_many(vec![put(&key, "figs"), put(&node.foreign_key().key, "figs")]).await.unwrap();
    assert_eq!(kind_of(bulk.remove(0)), TOO_FEW_PRIMARIES);
    assert_eq!((node.own_copy(&key), node.calls(Call::Store)), before);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_offers_no_sloppy_quorum_if_every_member_is_a_primary() {
    let node = TestNode::of_three().await;
    for peer in &node.peers {
        node.gossip(peer, |peer| peer.alive = false);
        node.open_breaker(peer).await;
    }
    let refusal = node.write(put(&node.own_key().key, "pears")).await.unwrap_err().to_string();
    assert!(refusal.contains("no fallbacks") && !refusal.contains("sloppy"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_get_returns_a_write_of_one_primary_only_once_a_majority_has_it_and_does_not_wait_for_the_third() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.own_key();
    node.hold(&key, &object("apples")).await;
    primaries[0].script().delay = ms(1);
    primaries[1].script().delay = SILENT;
    let (found, took) = timed(node.read(get(&key))).await;
    assert_eq!(found.unwrap().siblings.len(), 1);
    assert_eq!(primaries[0].copy_of(&key), node.own_copy(&key));
    assert!(took <= 5, "{took} ms");
}

#[tokio::test(start_paused = true)]
async fn a_get_fails_if_no_majority_agrees_or_can_be_repaired_but_the_read_of_a_write_does_not() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.own_key();
    node.hold(&key, &object("apples")).await;
    primaries.iter().for_each(|peer| peer.script().refused_keys = [key.clone()].into());
    primaries.iter().for_each(|peer| peer.script().delay = ms(1));
    assert!(node.values(&key).await.is_empty(), "the other two primaries agree");
    primaries[1].script().delay = SILENT;
    assert!(matches!(node.read(get(&key)).await, Err(RequestError::ReadQuorumNotMet { .. })));
    assert!(node.coordinator().read_as(ReadFor::Write, node.request(), get(&key)).await.is_ok());
}
