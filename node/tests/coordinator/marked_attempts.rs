//! Attempts of a write that an earlier attempt may have applied (R66).

use std::time::Duration;

use starling_core::datatype::{ONLY_FIELD, Update, UpdateAttempt};
use starling_core::fault::{self, Fault};
use starling_core::ids::RequestId;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Value;
use starling_core::quorum::Level;
use starling_core::request::RING_SIZE;
use starling_core::wall::WallTime;
use starling_proto::data::{PutRequest, RequestError};
use starling_proto::strict::REQUEST_FORGOTTEN;

use crate::clock::{ms, settle};
use crate::mock_peer::{Call, SILENT};
use crate::test_node::{NOON, OWN, TestNode, delete, get, kind_of, object, put};

fn first_attempt(put: PutRequest, date: WallTime) -> PutRequest {
    let mut put = PutRequest { request_id: RequestId::dated(date, rand::random()), ..put };
    put.options.first_attempt = true;
    put
}

fn marked(mut put: PutRequest) -> PutRequest {
    put.options.first_attempt = false;
    put
}

/// Replaces all values so often that the key forgets the earlier writes. The writers' clocks show `date`.
async fn overwrite(node: &TestNode, key: &ObjectKey, date: WallTime) {
    for _ in 0..=RING_SIZE {
        let context = node.read(get(key)).await.unwrap().context;
        node.write(first_attempt(PutRequest { context, ..put(key, "latest") }, date)).await.unwrap();
    }
    settle().await;
}

/// The test node has no announcer, so it takes each long pause between writes for a stall.
async fn catch_up(node: &TestNode) {
    for _ in 0..4 {
        node.write(put(&node.foreign_key().key, "pears")).await.unwrap();
        tokio::time::sleep(ms(400)).await;
    }
}

fn increment(node: &TestNode) -> PutRequest {
    let bucket = "views".parse::<BucketName>().unwrap().with_type(BucketType::Counters);
    let mut keys = (0..).map(|number| ObjectKey::new(bucket.clone(), format!("k{number}")).unwrap());
    let key = keys.find(|key| node.ring().read().primaries_of(key)[0] == OWN).unwrap();
    let mut update = Update::default();
    update.increment(ONLY_FIELD, 1);
    let mut put = PutRequest::new(key, Value::live(update.encode()), RequestId::undated(rand::random()));
    put.options.update = Some(UpdateAttempt::Apply);
    put
}

#[tokio::test(start_paused = true)]
async fn a_forgotten_write_is_not_applied_again_even_if_its_writers_clock_is_ahead() {
    for date in [NOON, NOON.after(Duration::from_secs(60))] {
        let node = TestNode::start().await;
        let key = node.own_key().key;
        let writes = [date, date.after(ms(1))].map(|date| first_attempt(put(&key, "apples"), date));
        for write in &writes {
            node.write(write.clone()).await.unwrap();
        }
        overwrite(&node, &key, NOON.after(ms(5))).await;
        assert!(node.write(marked(writes[0].clone())).await.unwrap().repeated, "the node has seen every write");
        assert_eq!(node.values(&key).await, ["latest"]);

        let restarted = TestNode::start().await;
        restarted.replicate(&key, &node.own_copy(&key).unwrap()).await;
        assert_eq!(kind_of(restarted.write(marked(writes[0].clone())).await), REQUEST_FORGOTTEN);
        assert_eq!(restarted.values(&key).await, ["latest"]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_marked_attempt_is_refused_for_its_date() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    let ancient = first_attempt(put(&key, "apples"), NOON.before(Duration::from_hours(2)));
    assert_eq!(kind_of(node.write(marked(ancient.clone())).await), REQUEST_FORGOTTEN);
    overwrite(&node, &key, NOON).await;
    catch_up(&node).await;
    let mut undated = put(&key, "figs");
    undated.options.is_retry = true;
    for write in [ancient, undated, marked(first_attempt(put(&key, "pears"), NOON.after(ms(1))))] {
        assert!(!node.write(write).await.unwrap().repeated);
    }
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_that_has_missed_all_writes_judges_a_retry_on_a_majority_or_not_at_all() {
    let (retry, forgetful) = {
        let first = TestNode::start().await;
        let key = first.own_key().key;
        let write = first_attempt(put(&key, "apples"), NOON);
        first.write(write.clone()).await.unwrap();
        overwrite(&first, &key, NOON.after(ms(5))).await;
        (marked(write), first.own_copy(&key).unwrap())
    };
    let node = TestNode::start().await;
    let primaries = node.placed(retry.key.clone()).primaries;
    primaries.iter().for_each(|peer| peer.script().delay = SILENT);
    assert!(matches!(node.write(retry.clone()).await, Err(RequestError::ReadQuorumNotMet { .. })));
    assert_eq!(node.own_copy(&retry.key), None);
    primaries[0].hold(&retry.key, &forgetful);
    primaries[0].script().delay = ms(1);
    let with_a_fallback = PutRequest { w: Level::All, pw: Level::Quorum, ..retry };
    assert_eq!(kind_of(node.write(with_a_fallback).await), REQUEST_FORGOTTEN);
}

/// The other primaries have applied the retry and many later writes while the node was frozen.
#[tokio::test(start_paused = true)]
async fn a_first_attempt_that_has_waited_through_a_stall_is_judged_like_a_retry() {
    let other = TestNode::start().await;
    let key = other.own_key().key;
    let write = first_attempt(put(&key, "apples"), NOON);
    other.write(write.clone()).await.unwrap();
    overwrite(&other, &key, NOON.after(ms(5))).await;

    let stalled = async || {
        let node = TestNode::start().await;
        node.own_key().primaries.iter().for_each(|peer| peer.hold(&key, &other.own_copy(&key).unwrap()));
        settle().await;
        node
    };
    let neighbour = other.keys(2, true).into_iter().find(|own| *own != key).unwrap();
    let bulk = vec![write.clone(), put(&neighbour, "figs")];
    assert_eq!(kind_of(stalled().await.write_many(bulk.clone()).await.unwrap().remove(0)), REQUEST_FORGOTTEN);
    let node = stalled().await;
    let mut forwarded = node.coordinator().put_many_forwarded(node.request(), bulk).await.unwrap();
    assert_eq!(kind_of(forwarded.remove(0)), REQUEST_FORGOTTEN);
    let node = stalled().await;
    assert_eq!(kind_of(node.write(write.clone()).await), REQUEST_FORGOTTEN);
    assert_eq!(node.values(&key).await, ["latest"]);

    // No other test needs a first attempt to be marked, so the fault may stay on.
    fault::switch_on(Fault::TrustDelayedAttempt);
    assert!(!node.write(write).await.unwrap().repeated, "the fault applies the write twice");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_delete_removes_the_value_even_if_the_only_copy_of_its_first_attempt_falls_silent() {
    let other = TestNode::start().await;
    let key = other.own_key().key;
    let (apples, repeated) = (object("apples"), delete(&key));
    other.replicate(&key, &apples).await;
    other.write(repeated.clone()).await.unwrap();

    let node = TestNode::start().await;
    node.replicate(&key, &apples).await;
    let primaries = node.own_key().primaries;
    let (with_attempt, without) = (&primaries[0], &primaries[1]);
    with_attempt.hold(&key, &other.own_copy(&key).unwrap());
    with_attempt.script().delay = ms(10);
    without.hold(&key, &apples);
    without.script().delay = SILENT;
    let swap_after_first_read = async {
        while with_attempt.count(Call::Read) == with_attempt.count(Call::Digest) {
            tokio::time::sleep(ms(1)).await;
        }
        // The clock is paused, so this sleep ends only once both peers have the first read's calls.
        tokio::time::sleep(ms(1)).await;
        with_attempt.script().delay = SILENT;
        without.script().delay = ms(1);
    };
    tokio::join!(node.write(repeated), swap_after_first_read).0.unwrap();
    assert!(node.own_copy(&key).unwrap().is_tombstone());
}

#[tokio::test(start_paused = true)]
async fn a_marked_increment_is_only_confirmed() {
    let node = TestNode::start().await;
    let first = first_attempt(increment(&node), NOON);
    assert_eq!(kind_of(node.write(marked(first.clone())).await), REQUEST_FORGOTTEN);
    node.write(first.clone()).await.unwrap();
    assert!(node.write(marked(first.clone())).await.unwrap().repeated);
    assert_eq!(node.values(&first.key).await, ["1"]);
}

#[tokio::test(start_paused = true)]
async fn a_users_own_id_is_remembered_from_its_first_attempt_and_other_undated_ids_get_no_receipt() {
    let node = TestNode::start().await;
    let mut own = increment(&node);
    own.options.keeps_receipt = true;
    node.write(own.clone()).await.unwrap();
    for _ in 0..20 {
        node.write(increment(&node)).await.unwrap();
    }
    assert!(node.write(own.clone()).await.unwrap().repeated);
    assert_eq!(node.values(&own.key).await, ["21"]);
    assert_eq!(node.own_copy(&own.key).unwrap().receipts().count(), 1);
}
