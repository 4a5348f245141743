//! Writes that this node coordinates: quorums, fallbacks, limits.

use futures::future::join_all;
use starling_core::pacing::Urgency;
use starling_core::quorum::Level;
use starling_core::report::Refusal;
use starling_proto::data::{PutRequest, RequestError};

use crate::clock::{ms, settle, timed};
use crate::mock_peer::{Call, SILENT};
use crate::test_node::{Placed, TestNode, delete, get, key, put, sloppy};

#[tokio::test(start_paused = true)]
async fn a_write_is_answered_at_its_quorum_and_stays_admitted_until_the_last_replica_has_it() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.own_key();
    primaries[0].script().delay = ms(10);
    primaries[1].script().delay = ms(30);
    let (written, took) = timed(node.write(put(&key, "apples"))).await;
    assert_eq!((written.unwrap().acknowledged.primaries, took, node.node.admission.in_flight()), (2, 10, 1));
    settle().await;
    assert!(primaries.iter().all(|peer| peer.copy_of(&key) == node.own_copy(&key)));
    assert_eq!((node.calls(Call::Store), node.node.admission.in_flight()), (2, 0));
    assert_eq!(["writes_coordinated", "longest_clock", "hedges"].map(|name| node.counter(name)), [1, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_write_returns_a_context_only_if_its_value_is_the_only_sibling() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    let first = put(&key, "apples");
    let written = node.write(first.clone()).await.unwrap();
    assert!(written.context.is_some() && !written.repeated);
    node.write(PutRequest { context: written.context, ..put(&key, "pears") }).await.unwrap();
    let retried = node.write(first).await.unwrap();
    assert_eq!((retried.repeated, retried.siblings, retried.context), (true, 1, None), "it has not seen `pears`");
    let blind = node.write(put(&key, "plums")).await.unwrap();
    assert_eq!((blind.siblings, blind.context), (2, None));
}

#[tokio::test(start_paused = true)]
async fn a_fallback_replaces_a_primary_at_once_if_it_is_known_to_be_down_and_else_when_it_is_late() {
    for (known_by, wait, hedges) in [("gossip", 0, 0), ("breaker", 0, 0), ("nothing", 250, 1)] {
        let node = TestNode::start().await;
        let Placed { key, primaries, fallbacks } = node.own_key();
        primaries[0].script().delay = SILENT;
        match known_by {
            "gossip" => node.gossip(&primaries[0], |peer| peer.alive = false),
            "breaker" => node.open_breaker(&primaries[0]).await,
            _ => {}
        }
        let (written, took) = timed(node.write(PutRequest { w: Level::All, ..sloppy(put(&key, "apples")) })).await;
        assert_eq!((written.unwrap().acknowledged.fallbacks, took), (1, wait), "{known_by}");
        assert_eq!((fallbacks[0].copy_of(&key), node.counter("hedges")), (node.own_copy(&key), hedges));
    }
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_fails_after_the_answer_gets_a_hint() {
    let node = TestNode::start().await;
    let Placed { key, primaries, fallbacks } = node.own_key();
    primaries[0].script().delay = SILENT;
    assert_eq!(timed(node.write(put(&key, "apples"))).await.1, 0);
    settle().await;
    assert_eq!(fallbacks[0].copy_of(&key), node.own_copy(&key));
}

#[tokio::test(start_paused = true)]
async fn requests_wait_for_slow_replicas_once_the_budget_for_hedges_is_spent() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.own_key();
    primaries[0].script().delay = ms(1000);
    let write = || timed(node.write(PutRequest { w: Level::All, ..sloppy(put(&key, "apples")) }));
    assert!(join_all((0..120).map(|_| write())).await.iter().all(|(_, took)| *took == 250));
    assert_eq!(write().await.1, 1000);
    assert_eq!(timed(node.read(get(&key))).await.1, 377, "a peer that answers no read at all is silent");
}

#[tokio::test(start_paused = true)]
async fn the_outcome_of_a_write_without_a_quorum_is_unknown() {
    let node = TestNode::with(&[("request_timeout", "3s")]).await;
    let key = node.own_key().key;
    node.peers.iter().for_each(|peer| peer.script().refusal = Some(Refusal::DiskFull));
    let (written, took) = timed(node.write(put(&key, "apples"))).await;
    assert!(matches!(written, Err(RequestError::WriteOutcomeUnknown { replicas, .. }) if replicas.len() == 5));
    assert_eq!((took, node.counter("quorums_missed")), (0, 1));
    node.slow_down_disk(SILENT);
    let (written, took) = timed(node.write(put(&key, "pears"))).await;
    assert!(matches!(written, Err(RequestError::WriteOutcomeUnknown { .. })));
    assert_eq!(took, 3000, "the node's limit is earlier than the client's");
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_own_sync_fails_is_not_acknowledged() {
    let node = TestNode::start().await;
    node.disk.fail_syncs(1);
    let written = node.write(put(&node.own_key().key, "apples")).await;
    assert!(matches!(written, Err(RequestError::WriteOutcomeUnknown { .. })), "{written:?}");
}

#[tokio::test(start_paused = true)]
async fn a_request_without_time_left_does_nothing() {
    let node = TestNode::start().await;
    let (key, too_late) = (node.own_key().key, Err(RequestError::Refused(Refusal::DeadlinePassed)));
    assert_eq!(node.coordinator().put(node.request_within(ms(0)), put(&key, "apples"), None).await.map(drop), too_late);
    assert_eq!(node.coordinator().get(node.request_within(ms(0)), get(&key)).await.map(drop), too_late);
    assert_eq!((node.own_copy(&key), node.counter("writes_coordinated")), (None, 0));
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_of_the_writer_counts_as_overload_and_a_full_disk_does_not() {
    let node = TestNode::with(&[("write_queue", "16")]).await;
    let key = node.own_key().key;
    node.slow_down_disk(ms(10));
    let written = join_all((0..100).map(|_| node.write(put(&key, "apples")))).await;
    let refused = written.iter().filter(|written| **written == Err(RequestError::Refused(Refusal::Overloaded))).count();
    node.disk.set_free_bytes(0);
    assert_eq!(node.write(put(&key, "pears")).await, Err(RequestError::Refused(Refusal::DiskFull)));
    assert!(refused > 1);
    assert_eq!(node.counter("requests_refused"), refused as u64);
}

#[tokio::test(start_paused = true)]
async fn names_and_values_may_reach_their_limits_and_a_delete_may_exceed_them() {
    let node = TestNode::with(&[("max_key_size", "100B"), ("max_value_size", "2KiB")]).await;
    let check = |put| node.coordinator().validate(put).map(drop).map_err(|error| error.to_string());
    let name = |bucket, length| key(&"b".repeat(bucket), &"k".repeat(length));
    assert_eq!(check(put(&name(128, 100), &"v".repeat(2048))), Ok(()));
    assert!(check(put(&name(129, 100), "v")).unwrap_err().contains("bucket's name has 129 bytes"));
    assert!(check(put(&name(128, 101), "v")).unwrap_err().contains("max_key_size"));
    assert!(check(put(&name(128, 100), &"v".repeat(2049))).unwrap_err().contains("max_value_size"));
    assert_eq!(check(delete(&name(129, 101))), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_write_reaches_all_replicas_although_its_client_has_gone() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.own_key();
    node.slow_down_disk(ms(10));
    assert!(tokio::time::timeout(ms(5), node.write(put(&key, "apples"))).await.is_err());
    settle().await;
    assert!(primaries.iter().all(|peer| peer.copy_of(&key).is_some()));
}

#[tokio::test(start_paused = true)]
async fn background_work_rests_when_syncs_exceed_the_budget_and_a_repeated_write_is_no_sync() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    let pacer = &node.node.cluster.store.pacer;
    let rest_after = async |writes: [PutRequest; 5], sync| {
        node.slow_down_disk(ms(sync));
        join_all(writes.map(|write| node.write(write))).await;
        let step = pacer.begin_step(Urgency::Repair).await;
        tokio::time::sleep(ms(200)).await;
        drop(step);
        timed(pacer.begin_step(Urgency::Repair)).await.1
    };
    let [first, later] = ["apples", "pears"].map(|value| [(); 5].map(|()| put(&key, value)));
    assert_eq!(rest_after(first.clone(), 10).await, 0);
    assert_eq!(rest_after(first, 40).await, 0);
    assert_eq!(rest_after(later, 40).await, 200);
}

#[tokio::test(start_paused = true)]
async fn a_write_takes_the_longer_of_the_own_sync_and_a_replicas_not_their_sum() {
    for (own, theirs) in [(30, 20), (20, 30)] {
        let node = TestNode::start().await;
        let Placed { key, primaries, .. } = node.own_key();
        node.slow_down_disk(ms(own));
        primaries.iter().for_each(|peer| peer.script().delay = ms(theirs));
        let (written, took) = timed(node.write(put(&key, "apples"))).await;
        assert_eq!((written.is_ok(), took), (true, 30));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_was_sent_is_not_called_refused_when_the_own_disk_refuses_it() {
    let node = TestNode::of_three().await;
    let key = node.own_key().key;
    node.slow_down_disk(ms(10));
    node.disk.stall(true);
    assert_eq!(node.write(put(&key, "apples")).await.unwrap().acknowledged.primaries, 2);
    let to_all = node.write(PutRequest { w: Level::All, ..put(&key, "pears") }).await;
    assert!(matches!(to_all, Err(RequestError::WriteOutcomeUnknown { .. })), "{to_all:?}");
    assert_eq!(node.own_copy(&key), None);
}
