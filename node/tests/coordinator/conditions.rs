//! Writes that read first: conditional writes, and deletes without a context.

use futures::future::join;
use starling_core::condition::Condition;
use starling_core::object::{Object, Value};
use starling_proto::data::{CONCURRENT_WRITE, PutRequest, RequestError};
use tokio::time::sleep;

use crate::clock::{ms, settle};
use crate::mock_peer::Call;
use crate::test_node::{Placed, TestNode, delete, get, kind_of, object, overwritten, put};

pub fn if_absent(put: PutRequest) -> PutRequest {
    PutRequest { condition: Some(Condition::Absent), ..put }
}

#[tokio::test(start_paused = true)]
async fn a_condition_fails_on_a_value_that_only_other_replicas_have() {
    let node = TestNode::start().await;
    let (Placed { key, primaries, .. }, apples) = (node.own_key(), object("apples"));
    primaries.iter().for_each(|peer| peer.hold(&key, &apples));
    assert!(matches!(node.write(if_absent(put(&key, "pears"))).await, Err(RequestError::ConditionNotMet(_))));
    assert_eq!(node.counter("writes_coordinated"), 0);
}

#[tokio::test(start_paused = true)]
async fn only_one_of_two_concurrent_writers_finds_a_key_absent() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    let (one, other) =
        join(node.write(if_absent(put(&key, "apples"))), node.write(if_absent(put(&key, "pears")))).await;
    assert!(one.is_ok() != other.is_ok(), "{one:?}, {other:?}");
}

#[tokio::test(start_paused = true)]
async fn a_write_whose_rival_reaches_a_majority_after_the_read_stays_stored_and_never_succeeds() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.own_key();
    let write = if_absent(put(&key, "apples"));
    primaries.iter().for_each(|peer| peer.script().delay = ms(2));
    let rival = async {
        sleep(ms(1)).await;
        let pears = object("pears");
        primaries.iter().for_each(|peer| peer.hold(&key, &pears));
    };
    assert_eq!(kind_of(join(node.write(write.clone()), rival).await.0), CONCURRENT_WRITE);
    assert_eq!(kind_of(node.write(write).await), CONCURRENT_WRITE, "a retry");
    assert_eq!(node.values(&key).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_rival_on_one_primary_does_not_outvote_a_majority() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.own_key();
    primaries[0].script().delay = ms(2);
    let rival = async {
        sleep(ms(1)).await;
        primaries[1].hold(&key, &object("pears"));
    };
    join(node.write(if_absent(put(&key, "apples"))), rival).await.0.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_a_winner_succeeds_after_its_successors() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    let write = if_absent(put(&key, "apples"));
    let context = node.write(write.clone()).await.unwrap().context;
    node.write(PutRequest { context, condition: Some(Condition::Unchanged), ..put(&key, "pears") }).await.unwrap();
    assert!(node.write(write).await.unwrap().repeated);
    assert_eq!(node.values(&key).await, ["pears"]);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_finds_a_key_absent_replaces_its_tombstone() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    node.replicate(&key, &overwritten(&Object::default(), Value::Tombstone)).await;
    node.write(if_absent(put(&key, "apples"))).await.unwrap();
    assert_eq!(node.own_copy(&key).unwrap().siblings().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_a_conditional_write_replaces_nothing_that_was_written_since() {
    let (key, retry, mut elsewhere) = {
        let first = TestNode::start().await;
        let key = first.own_key().key;
        let write = if_absent(put(&key, "apples"));
        first.write(write.clone()).await.unwrap();
        (key.clone(), write, first.own_copy(&key).unwrap())
    };
    elsewhere.merge(&object("pears"));
    // This coordinator has missed both writes, and no repair reaches it before the retry.
    let node = TestNode::start().await;
    let primaries = node.placed(key.clone()).primaries;
    primaries.iter().for_each(|peer| peer.hold(&key, &elsewhere));
    primaries[1].script().delay = ms(10);
    assert_eq!(kind_of(node.write(retry).await), CONCURRENT_WRITE, "the first attempt has a rival");
    settle().await;
    assert_eq!(node.values(&key).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_delete_removes_what_its_context_covers_and_without_one_what_a_read_finds() {
    let node = TestNode::start().await;
    let key = node.own_key().key;
    let context = node.write(put(&key, "apples")).await.unwrap().context;
    node.write(put(&key, "pears")).await.unwrap();
    node.write(PutRequest { context, ..delete(&key) }).await.unwrap();
    assert_eq!(node.calls(Call::Read), 0);
    assert_eq!(node.values(&key).await, ["pears"]);
    node.write(delete(&key)).await.unwrap();
    assert!(node.read(get(&key)).await.unwrap().deleted);
}
