//! Bulk writes: which messages they share, and that each key keeps the promises of a single write.

use futures::future::{join, join_all};
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;
use starling_core::report::{Refusal, Role};
use starling_core::tombstone_gc::GcFence;
use starling_proto::bulk::{MAX_BULK_BYTES, MAX_BULK_KEYS};
use starling_proto::data::{PutRequest, RequestError};
use starling_proto::peer::Store;
use starling_proto::trace::Trace;
use tokio::time::sleep;

use crate::clock::{ms, settle, timed};
use crate::conditions::if_absent;
use crate::mock_peer::{Call, SILENT};
use crate::test_node::{TestNode, delete, object, put, sloppy};

fn puts(keys: &[ObjectKey]) -> Vec<PutRequest> {
    keys.iter().map(|key| put(key, "apples")).collect()
}

fn to_all(keys: &[ObjectKey]) -> Vec<PutRequest> {
    puts(keys).into_iter().map(|put| PutRequest { w: Level::All, ..put }).collect()
}

#[tokio::test(start_paused = true)]
async fn a_bulk_write_takes_one_sync_and_one_message_for_each_replica_and_stays_admitted_until_the_last_answer() {
    let node = TestNode::of_three().await;
    let keys = node.keys(50, true);
    node.slow_down_disk(ms(20));
    node.peers[0].script().delay = ms(30);
    node.peers[1].script().delay = ms(90);
    let (written, took) = timed(node.write_many(puts(&keys))).await;
    let written: Vec<_> = written.unwrap().into_iter().map(Result::unwrap).collect();
    assert!(written.iter().all(|reply| reply.acknowledged.primaries == 2 && reply.context.is_some()));
    assert_eq!((written.len(), took, node.node.admission.in_flight()), (50, 30, 1));
    settle().await;
    for key in &keys {
        assert!(node.peers.iter().all(|peer| peer.copy_of(key).is_some() && peer.copy_of(key) == node.own_copy(key)));
    }
    assert_eq!((node.calls(Call::StoreMany), node.calls(Call::Store), node.node.admission.in_flight()), (2, 100, 0));
    assert_eq!(node.counter("writes_coordinated"), 50);
    assert!(
        node.peers.iter().all(|peer| node.link(peer).writes.latency.measured().is_none()),
        "single writes hedge by it"
    );
}

#[tokio::test(start_paused = true)]
async fn each_key_of_a_bulk_write_has_its_own_result() {
    let node = TestNode::with(&[("max_value_size", "1KiB")]).await;
    let keys = node.keys(7, true);
    let earlier = put(&keys[0], "pears");
    node.write(earlier.clone()).await.unwrap();
    for key in [&keys[3], &keys[4]] {
        node.replicate(key, &object("pears")).await;
    }
    let reused = put(&keys[5], "pears");
    node.write(reused.clone()).await.unwrap();
    node.peers.iter().for_each(|peer| peer.script().refused_keys = [keys[1].clone()].into());
    let bulk = vec![
        earlier,
        put(&keys[1], "apples"),
        put(&keys[2], &"v".repeat(1025)),
        if_absent(put(&keys[3], "apples")),
        delete(&keys[4]),
        PutRequest { request_id: reused.request_id, ..put(&keys[5], "plums") },
        put(&keys[6], "apples"),
    ];
    let written = node.write_many(bulk).await.unwrap();
    assert!(written[0].as_ref().unwrap().repeated);
    assert!(matches!(written[1], Err(RequestError::WriteOutcomeUnknown { .. })), "{:?}", written[1]);
    assert!(matches!(&written[2], Err(RequestError::Invalid(why)) if why.contains("max_value_size")));
    assert!(matches!(written[3], Err(RequestError::ConditionNotMet(_))), "{:?}", written[3]);
    assert!(written[4].is_ok() && node.own_copy(&keys[4]).unwrap().is_tombstone());
    assert!(matches!(written[5], Err(RequestError::Invalid(_))), "{:?}", written[5]);
    assert!(!written[6].as_ref().unwrap().repeated);
}

#[tokio::test(start_paused = true)]
async fn a_bulk_write_over_a_limit_or_with_a_repeated_key_does_nothing() {
    let node = TestNode::of_three().await;
    let keys = node.keys(MAX_BULK_KEYS + 1, true);
    let large = keys[..5].iter().map(|key| put(key, &"v".repeat(MAX_BULK_BYTES / 4))).collect();
    let twice = puts(&[keys[0].clone(), keys[1].clone(), keys[0].clone()]);
    for (bulk, reason) in [(puts(&keys), "1001 keys"), (large, "5242880 bytes"), (twice, "write 3 names the same key")]
    {
        assert!(node.write_many(bulk).await.unwrap_err().to_string().contains(reason), "{reason}");
    }
    let late = node.coordinator().put_many(node.request_within(ms(0)), puts(&keys[..2])).await;
    assert_eq!(late, Ok(vec![Err(RequestError::Refused(Refusal::DeadlinePassed)); 2]));
    assert_eq!((node.own_copy(&keys[0]), node.write_many(Vec::new()).await), (None, Ok(Vec::new())));
}

#[tokio::test(start_paused = true)]
async fn a_slow_replica_of_a_bulk_write_causes_no_hedge_and_a_silent_one_gets_hints_after_the_answer() {
    let node = TestNode::start().await;
    let (keys, late) = (node.keys(60, true), node.own_key().primaries[0].clone());
    late.script().delay = ms(1500);
    let (written, took) = timed(node.write_many(to_all(&keys[..30]))).await;
    assert!(written.unwrap().iter().all(|reply| reply.as_ref().unwrap().acknowledged.primaries == 3));
    assert_eq!((took, node.calls(Call::Store)), (1500, 60));
    late.script().delay = SILENT;
    assert_eq!(timed(node.write_many(puts(&keys[30..]))).await.1, 0);
    settle().await;
    let missed = keys[30..].iter().map(|key| node.placed(key.clone()));
    let missed: Vec<_> = missed.filter(|placed| placed.primaries.iter().any(|peer| peer.id == late.id)).collect();
    assert!(!missed.is_empty() && missed.iter().all(|placed| placed.fallbacks[0].copy_of(&placed.key).is_some()));
}

#[tokio::test(start_paused = true)]
async fn fallbacks_replace_a_silent_replica_of_a_bulk_write_before_a_short_deadline() {
    let node = TestNode::start().await;
    node.own_key().primaries[0].script().delay = SILENT;
    let puts = to_all(&node.keys(30, true)).into_iter().map(sloppy).collect();
    let written = node.coordinator().put_many(node.request_within(ms(1000)), puts).await;
    assert!(written.unwrap().iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn a_bulk_write_ends_at_its_deadline_and_reaches_all_replicas_although_its_client_has_gone() {
    let node = TestNode::of_three().await;
    let keys = node.keys(4, true);
    node.slow_down_disk(ms(10));
    assert!(tokio::time::timeout(ms(5), node.write_many(puts(&keys[..2]))).await.is_err());
    settle().await;
    assert!(node.peers.iter().all(|peer| peer.copy_of(&keys[1]).is_some()));
    node.slow_down_disk(SILENT);
    let (written, took) = timed(node.write_many(to_all(&keys[2..]))).await;
    assert!(written.unwrap().iter().all(|written| matches!(written, Err(RequestError::WriteOutcomeUnknown { .. }))));
    assert_eq!(took, 5000);
}

#[tokio::test(start_paused = true)]
async fn foreign_keys_are_forwarded_in_one_message_for_each_primary_and_then_one_by_one() {
    let node = TestNode::start().await;
    let keys = node.keys(40, false);
    assert!(node.write_many(puts(&keys)).await.unwrap().iter().all(Result::is_ok));
    assert!(node.peers.iter().all(|peer| peer.count(Call::ForwardMany) <= 1));
    let (messages, refusing) = (node.calls(Call::ForwardMany), node.placed(keys[0].clone()).primaries[0].clone());
    assert!(messages > 0);
    assert_eq!((node.calls(Call::Forward), node.counter("writes_forwarded")), (40, 40));
    let refused = refusing.count(Call::Forward);
    refusing.script().refusal = Some(Refusal::Stopping);
    assert!(node.write_many(puts(&keys)).await.unwrap().iter().all(Result::is_ok));
    assert_eq!((node.calls(Call::ForwardMany), node.calls(Call::Forward)), (2 * messages, 80 + refused));
    let forwarded = node.coordinator().put_many_forwarded(node.request(), puts(&keys[..2])).await;
    assert_eq!(forwarded, Ok(vec![Err(RequestError::Refused(Refusal::OtherLayout)); 2]), "never forwarded twice");
}

#[tokio::test(start_paused = true)]
async fn keys_that_a_silent_primary_has_received_are_never_reported_as_not_done() {
    let node = TestNode::start().await;
    let keys = node.keys(20, false);
    let silent = node.placed(keys[0].clone()).primaries[0].clone();
    node.disk.set_free_bytes(0);
    node.peers.iter().filter(|peer| peer.id != silent.id).for_each(|peer| node.link(peer).disconnect());
    silent.script().delay = SILENT;
    for (key, written) in keys.iter().zip(node.write_many(puts(&keys)).await.unwrap()) {
        if node.ring().read().is_primary_of(key, silent.id) {
            assert!(matches!(written, Err(RequestError::WriteOutcomeUnknown { .. })), "{written:?}");
        } else {
            assert_eq!(written, Err(RequestError::Refused(Refusal::DiskFull)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_bulk_write_is_repeated_in_a_newer_ring_and_then_reaches_the_primaries_of_both_layouts() {
    let node = TestNode::start().await;
    let keys = node.keys(30, true);
    node.peers.iter().for_each(|peer| peer.script().epoch = 2);
    let adopt = async {
        sleep(ms(100)).await;
        node.begin_ring_change().await;
    };
    let (repeated, ()) = join(node.write_many(puts(&keys[..10])), adopt).await;
    assert!(repeated.unwrap().iter().all(|reply| !reply.as_ref().unwrap().repeated));
    assert!(node.write_many(puts(&keys[10..])).await.unwrap().iter().all(Result::is_ok));
    settle().await;
    assert!(keys[10..].iter().any(|key| node.ring().primaries(key).all().len() > 3));
    for key in &keys {
        let mut primaries = node.peers.iter().filter(|peer| node.ring().primaries(key).contains(peer.id));
        assert!(primaries.all(|peer| peer.copy_of(key) == node.own_copy(key)));
    }
}

#[tokio::test(start_paused = true)]
async fn bulk_writes_have_their_own_room_in_the_queue_of_the_writer_and_single_writes_overtake_them() {
    let node = TestNode::with(&[("write_queue", "2000")]).await;
    let keys = node.keys(7001, true);
    node.slow_down_disk(ms(100));
    let bulks = join_all(keys[..7000].chunks(MAX_BULK_KEYS).map(|keys| node.write_many(puts(keys))));
    let single = async {
        sleep(ms(50)).await;
        timed(node.write(put(&keys[7000], "apples"))).await
    };
    let ((bulks, bulks_took), (single, took)) = join(timed(bulks), single).await;
    assert!(bulks.into_iter().flat_map(Result::unwrap).all(|written| written.is_ok()));
    assert!(single.is_ok() && took == 150 && bulks_took >= 300, "{took} ms beside {bulks_took} ms");
}

#[tokio::test(start_paused = true)]
async fn a_bulk_write_is_refused_while_too_many_others_wait_for_the_writer() {
    let node = TestNode::with(&[("write_queue", "4")]).await;
    let keys = node.keys(200, true);
    let (first, second) = join(node.write_many(puts(&keys[..100])), node.write_many(puts(&keys[100..]))).await;
    assert!(first.unwrap().iter().all(Result::is_ok));
    assert_eq!(second, Ok(vec![Err(RequestError::Refused(Refusal::Overloaded)); 100]));
    assert!(node.write_many(puts(&keys[100..])).await.unwrap().iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn a_link_divides_many_objects_into_messages() {
    let node = TestNode::of_three().await;
    let (keys, small, large) = (node.keys(MAX_BULK_KEYS + 6, true), object("apples"), object(&"v".repeat(1 << 20)));
    let (epoch, role, gc_fence) = (node.ring().epoch(), Role::Primary, GcFence(0));
    let store = |(index, key): (usize, &ObjectKey)| {
        let object = if index > MAX_BULK_KEYS { large.clone() } else { small.clone() };
        Store { epoch, key: key.clone(), object, role, gc_fence }
    };
    let peer = &node.peers[0];
    peer.script().refused_keys = [keys[MAX_BULK_KEYS].clone()].into();
    let stores = keys.iter().enumerate().map(store).collect();
    let stored = node.link(peer).store_many(stores, Trace::random(), ms(500)).await;
    let refused: Vec<usize> = (0..keys.len()).filter(|index| stored[*index].is_err()).collect();
    assert_eq!((refused, peer.count(Call::StoreMany)), (vec![MAX_BULK_KEYS], 3));
}
