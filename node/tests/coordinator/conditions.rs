//! Writes that read first: conditional writes, and deletes without a context.

use futures::future::join;
use starling_core::condition::Condition;
use starling_core::object::{Object, Value};
use starling_proto::data::{PutRequest, RequestError};

use crate::clock::{ms, settle};
use crate::mock_peer::Call;
use crate::test_node::{Placed, TestNode, delete, get, object, overwritten, put};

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
    node.write(retry).await.unwrap();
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
