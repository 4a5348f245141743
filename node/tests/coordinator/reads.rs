//! Which replicas a read asks, how long it waits for them, and which ones it repairs.

use starling_core::name::ObjectKey;
use starling_core::quorum::Level;
use starling_core::report::Refusal;
use starling_proto::data::{GetRequest, RequestError};

use crate::clock::{ms, settle, timed};
use crate::mock_peer::{Call, SILENT, freeze};
use crate::test_node::{OWN, Placed, TestNode, get, key, live, object, overwritten, put};

/// All primaries of the key have `apples`, and this node is one of them.
async fn with_apples() -> (TestNode, Placed) {
    let node = TestNode::start().await;
    let placed = node.own_key();
    node.replicate(&placed.key, &object("apples")).await;
    (node, placed)
}

#[tokio::test(start_paused = true)]
async fn a_primary_asks_only_as_many_peers_as_the_quorum_needs() {
    let (node, Placed { key, .. }) = with_apples().await;
    for (r, pr, peers) in [(1, 1, 0), (2, 1, 1), (2, 2, 1), (3, 1, 2)] {
        let before = node.calls(Call::Read);
        let got = node.read(GetRequest { r: Level::Count(r), pr: Level::Count(pr), ..get(&key) }).await.unwrap();
        settle().await;
        assert_eq!((node.calls(Call::Read) - before, got.replicas.len()), (peers, peers + 1), "r={r}, pr={pr}");
    }
    assert_eq!((node.counter("reads_coordinated"), node.counter("longest_clock")), (4, 1));
}

#[tokio::test(start_paused = true)]
async fn one_read_in_sixteen_asks_all_primaries() {
    let (node, Placed { key, .. }) = with_apples().await;
    for _ in 0..160 {
        node.values(&key).await;
    }
    settle().await;
    assert!((169..=171).contains(&node.calls(Call::Read)), "{}", node.calls(Call::Read));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_no_primary_asks_each_primary_once_and_does_not_count_itself() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.foreign_key();
    primaries[1..].iter().for_each(|peer| peer.hold(&key, &object("apples")));
    assert!(!node.values(&key).await.is_empty());
    settle().await;
    assert_eq!((node.calls(Call::Read), node.counter("reads_coordinated")), (3, 1));
    assert!(node.counter("longest_clock") > 0);
}

#[tokio::test(start_paused = true)]
async fn replicas_that_disagree_are_merged_and_repaired() {
    let (node, Placed { key, primaries, .. }) = with_apples().await;
    let newer = overwritten(&node.own_copy(&key).unwrap(), live("pears"));
    primaries[0].hold(&key, &newer);
    primaries[1].script().delay = ms(10);
    assert_eq!(node.values(&key).await, ["pears"]);
    settle().await;
    assert_eq!([node.own_copy(&key), primaries[1].copy_of(&key)], [Some(newer.clone()), Some(newer)]);
    assert_eq!((node.counter("read_repairs"), node.node.admission.in_flight()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn all_primaries_are_asked_by_a_read_that_waits_for_repair_and_during_a_ring_change() {
    let (node, Placed { key, primaries, .. }) = with_apples().await;
    node.read(GetRequest { wait_for_repair: true, ..get(&key) }).await.unwrap();
    node.begin_ring_change().await;
    node.values(&key).await;
    settle().await;
    assert!(primaries.iter().all(|peer| peer.count(Call::Read) == 2));
}

#[tokio::test(start_paused = true)]
async fn a_read_passes_over_a_peer_that_is_dead_disconnected_silent_or_behind() {
    for reason in ["dead", "disconnected", "silent", "behind"] {
        let (node, Placed { key, primaries, fallbacks }) = with_apples().await;
        match reason {
            "dead" => node.gossip(&primaries[0], |peer| peer.alive = false),
            "disconnected" => node.link(&primaries[0]).disconnect(),
            "silent" => node.open_breaker(&primaries[0]).await,
            _ => node.announce_hints(&fallbacks[0], [primaries[0].id]),
        }
        assert_eq!(timed(node.values(&key)).await, (vec!["apples".to_owned()], 0), "{reason}");
        settle().await;
        assert_eq!((primaries[1].count(Call::Read), node.calls(Call::Read)), (1, 1), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_needs_a_dead_peer_asks_the_others_only_once() {
    let (node, Placed { key, primaries, .. }) = with_apples().await;
    node.gossip(&primaries[0], |peer| peer.alive = false);
    node.read(GetRequest { r: Level::All, ..get(&key) }).await.unwrap();
    assert_eq!(primaries[1].count(Call::Read), 1);
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_lacks_writes_reads_them_from_the_holder_of_its_hints() {
    let (node, Placed { key, fallbacks, .. }) = with_apples().await;
    fallbacks[0].hold(&key, &overwritten(&node.own_copy(&key).unwrap(), live("pears")));
    node.announce_hints(&fallbacks[0], [OWN]);
    node.placed(key.clone()).primaries[1].script().delay = ms(10);
    assert_eq!(node.values(&key).await, ["pears"]);
}

#[tokio::test(start_paused = true)]
async fn reads_stop_waiting_for_a_frozen_fallback() {
    let (node, Placed { key, primaries, fallbacks }) = with_apples().await;
    node.announce_hints(&fallbacks[0], [OWN, primaries[0].id]);
    freeze(&node.link(&fallbacks[0]));
    assert!(timed(node.values(&key)).await.1 > 0, "the fallback may only be slow");
    tokio::time::sleep(ms(1000)).await;
    assert_eq!(timed(node.values(&key)).await, (vec!["apples".to_owned()], 0));
}

#[tokio::test(start_paused = true)]
async fn a_missing_key_is_looked_for_among_the_hints_for_a_primary_that_was_not_asked() {
    let node = TestNode::start().await;
    let Placed { key, primaries, fallbacks } = node.own_key();
    assert!(node.values(&key).await.is_empty());
    assert_eq!(node.calls(Call::Read), 1, "without hints, a quorum is enough");
    fallbacks[0].hold(&key, &object("apples"));
    node.announce_hints(&fallbacks[0], [primaries[1].id]);
    primaries[0].script().delay = ms(10);
    assert_eq!(node.values(&key).await, ["apples"]);
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_for_a_silent_peer_only_until_its_answer_is_unusually_late() {
    let (node, Placed { key, primaries, .. }) = with_apples().await;
    node.read(GetRequest { r: Level::All, ..get(&key) }).await.unwrap();
    primaries[0].script().delay = SILENT;
    assert_eq!(timed(node.values(&key)).await, (vec!["apples".to_owned()], 50));
    assert_eq!(timed(node.values(&key)).await.1, 0, "the next read asks the other peer");
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_only_once_for_a_silent_primary_while_another_one_lacks_writes() {
    let (node, Placed { key, primaries, fallbacks }) = with_apples().await;
    node.read(GetRequest { r: Level::All, ..get(&key) }).await.unwrap();
    node.announce_hints(&fallbacks[0], [primaries[1].id]);
    primaries[0].script().delay = SILENT;
    let (values, took) = timed(node.values(&key)).await;
    assert_eq!(values, ["apples"]);
    assert!(took < 2 * 50, "{took} ms");
}

#[tokio::test(start_paused = true)]
async fn a_read_of_all_replicas_waits_for_the_one_that_is_usually_slowest() {
    let (node, Placed { key, primaries, .. }) = with_apples().await;
    primaries[0].script().delay = ms(100);
    for _ in 0..2 {
        assert_eq!(timed(node.read(GetRequest { r: Level::All, ..get(&key) })).await.1, 100);
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_does_not_wait_for_a_stuck_disk_of_its_coordinator() {
    let (node, Placed { key, .. }) = with_apples().await;
    node.slow_down_disk(SILENT);
    assert_eq!(timed(node.values(&key)).await, (vec!["apples".to_owned()], 250));
}

#[tokio::test(start_paused = true)]
async fn a_fallback_is_asked_in_place_of_a_slow_primary() {
    let node = TestNode::start().await;
    let Placed { key, primaries, fallbacks } = node.foreign_key();
    fallbacks[0].hold(&key, &object("apples"));
    primaries[1..].iter().for_each(|peer| peer.script().delay = SILENT);
    let (found, took) = timed(node.read(GetRequest { pr: Level::SLOPPY, ..get(&key) })).await;
    assert_eq!((&found.unwrap().siblings[0].value[..], took), (&b"apples"[..], 250));
    assert_eq!(node.counter("hedges"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_read_without_a_quorum_fails_before_the_deadline_of_its_client() {
    let node = TestNode::start().await;
    node.peers.iter().for_each(|peer| peer.script().delay = SILENT);
    for (key, timeout) in [(node.foreign_key().key, 1000), (node.own_key().key, 1000), (node.own_key().key, 100)] {
        let request = node.request_within(ms(timeout));
        let (read, took) = timed(node.coordinator().get(request, get(&key))).await;
        let read = read.map(drop);
        assert!(matches!(read, Err(RequestError::ReadQuorumNotMet { .. })), "{read:?}");
        assert_eq!(took, u128::from(timeout) * 9 / 10);
    }
    assert_eq!(node.counter("quorums_missed"), 3);
}

#[tokio::test(start_paused = true)]
async fn the_value_that_a_read_finds_counts_once_towards_the_bytes_in_flight() {
    let node = TestNode::with(&[("max_request_bytes", "64MiB")]).await;
    for key in [node.own_key().key, node.foreign_key().key] {
        node.replicate(&key, &object(&"a".repeat(2048))).await;
        let _others = node.node.admission.admit((64 << 20) - 2048).unwrap();
        assert_eq!(node.values(&key).await.len(), 1);
        settle().await;
        let _one_more = node.node.admission.admit(1).unwrap();
        assert_eq!(node.read(get(&key)).await, Err(RequestError::Refused(Refusal::Overloaded)));
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_that_does_not_fit_the_message_of_the_client_is_refused() {
    let (node, Placed { key, .. }) = with_apples().await;
    let read = node.read_up_to(get(&key), 4).await;
    assert_eq!(read, Err(RequestError::Refused(Refusal::TooLarge)));
}

#[tokio::test(start_paused = true)]
async fn only_a_key_that_was_written_has_a_context() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    assert_eq!(node.read(get(&key)).await.unwrap().context, None);
    let written = node.write(put(&key, "apples")).await.unwrap();
    assert_eq!(node.read(get(&key)).await.unwrap().context, Some(written.context.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn a_read_with_a_short_deadline_has_time_to_pass_over_a_silent_peer() {
    let (node, Placed { key, primaries, .. }) = with_apples().await;
    primaries[0].script().delay = SILENT;
    node.coordinator().get(node.request_within(ms(40)), get(&key)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_peer_sends_only_its_clock() {
    let (node, Placed { key, .. }) = with_apples().await;
    assert_eq!(node.values(&key).await, ["apples"]);
    assert_eq!((node.calls(Call::Read), node.calls(Call::Digest)), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_new_primary_is_not_asked_again_as_a_fallback() {
    let node = TestNode::start().await;
    node.begin_ring_change().await;
    let moves = |key: &ObjectKey| {
        let all = node.ring().primaries(key).all();
        all.len() == 4 && all[0] == OWN
    };
    let moving = (0..1000).map(|number| key("carts", &number.to_string())).find(moves).unwrap();
    node.peers.iter().for_each(|peer| peer.script().refusal = Some(Refusal::Stopping));
    assert!(node.read(get(&moving)).await.is_err());
    assert!(node.peers.iter().all(|peer| peer.count(Call::Read) == 1));
}

#[tokio::test(start_paused = true)]
async fn a_sloppy_read_waits_for_its_repair_only_if_it_is_asked_to() {
    for (wait_for_repair, wait) in [(false, 10), (true, 20)] {
        let node = TestNode::start().await;
        let Placed { key, primaries, .. } = node.foreign_key();
        primaries[0].hold(&key, &object("apples"));
        primaries[1..].iter().for_each(|peer| peer.script().delay = ms(10));
        assert_eq!(timed(node.read(GetRequest { wait_for_repair, pr: Level::SLOPPY, ..get(&key) })).await.1, wait);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_copy_that_arrives_counts_towards_the_bytes_in_flight() {
    let node = TestNode::with(&[("max_request_bytes", "64MiB")]).await;
    let Placed { key, primaries, .. } = node.foreign_key();
    primaries[0].hold(&key, &object("apples"));
    let _others = node.node.admission.admit(64 << 20).unwrap();
    assert_eq!(
        node.read(GetRequest { r: Level::All, ..get(&key) }).await,
        Err(RequestError::Refused(Refusal::Overloaded))
    );
}
