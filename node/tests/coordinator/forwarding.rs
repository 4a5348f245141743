//! Which node coordinates a write.

use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::options::NoOptions;
use starling_core::report::Refusal;
use starling_proto::compat::data::downgrade_error;
use starling_proto::data::{Effect, OtherError, RequestError};

use crate::clock::{ms, timed};
use crate::conditions::if_absent;
use crate::mock_peer::{Call, SILENT, freeze};
use crate::test_node::{Placed, TestNode, delete, put, sloppy};

#[tokio::test(start_paused = true)]
async fn a_node_that_is_no_primary_forwards_a_write_to_the_first_primary_that_takes_it() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.foreign_key();
    primaries[0].script().refusal = Some(Refusal::Stopping);
    node.write(put(&key, "apples")).await.unwrap();
    assert_eq!(primaries.iter().map(|peer| peer.count(Call::Forward)).collect::<Vec<_>>(), [1, 1, 0]);
    assert_eq!((node.counter("writes_forwarded"), node.own_copy(&key)), (2, None));
}

#[tokio::test(start_paused = true)]
async fn a_primary_may_work_on_a_forwarded_write_until_the_deadline_of_the_client() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.foreign_key();
    primaries[0].script().delay = SILENT;
    let request = node.request_within(ms(3000));
    let (written, took) = timed(node.coordinator().put(request.clone(), put(&key, "apples"), None)).await;
    assert!(written.is_ok());
    assert_eq!((took, primaries[0].script().deadline), (500, Some(request.deadline)));
}

#[tokio::test(start_paused = true)]
async fn a_frozen_primary_gets_no_trial_write_until_its_connection_works() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.foreign_key();
    let link = node.link(&primaries[0]);
    freeze(&link);
    node.write(put(&key, "apples")).await.unwrap();
    tokio::time::sleep(ms(1000)).await;
    node.write(put(&key, "pears")).await.unwrap();
    assert_eq!((node.counter("writes_forwarded"), primaries[1].count(Call::Forward)), (3, 2));
    primaries[0].connect(&link);
    node.write(put(&key, "plums")).await.unwrap();
    assert_eq!(primaries[0].count(Call::Forward), 1);
}

#[tokio::test(start_paused = true)]
async fn the_delete_of_a_typed_key_waits_for_a_slow_primary() {
    let node = TestNode::start().await;
    let sets = "carts".parse::<BucketName>().unwrap().with_type(BucketType::Sets);
    let mut keys = (0..100).map(|number| node.placed(ObjectKey::new(sets.clone(), number.to_string()).unwrap()));
    let Placed { key, primaries, .. } = keys.find(|placed| placed.primaries.len() == 3).unwrap();
    primaries[0].script().delay = ms(900);
    node.coordinator().put(node.request_within(ms(5000)), delete(&key), None).await.unwrap();
    assert_eq!((primaries[0].count(Call::Forward), node.calls(Call::Forward)), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_node_coordinates_a_sloppy_write_itself_if_no_primary_can_be_reached() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.foreign_key();
    primaries.iter().for_each(|peer| node.link(peer).disconnect());
    assert_eq!(node.write(sloppy(put(&key, "apples"))).await.unwrap().acknowledged.fallbacks, 2);
}

#[tokio::test(start_paused = true)]
async fn a_write_is_reported_as_not_done_only_if_no_silent_primary_has_received_it() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.foreign_key();
    node.disk.set_free_bytes(0);
    primaries[1..].iter().for_each(|peer| node.link(peer).disconnect());
    primaries[0].script().delay = SILENT;
    assert!(matches!(node.write(put(&key, "apples")).await, Err(RequestError::WriteOutcomeUnknown { .. })));
    node.link(&primaries[0]).disconnect();
    assert_eq!(node.write(put(&key, "pears")).await, Err(RequestError::Refused(Refusal::DiskFull)));
}

#[tokio::test(start_paused = true)]
async fn a_later_primary_forwards_only_conditional_writes_and_only_those_of_clients() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.key_at("carts", Some(1));
    node.write(if_absent(put(&key, "apples"))).await.unwrap();
    assert_eq!((primaries[0].count(Call::Forward), node.own_copy(&key)), (1, None));
    node.coordinator().put_forwarded(node.request(), if_absent(put(&key, "pears"))).await.unwrap();
    node.write(put(&key, "plums")).await.unwrap();
    assert_eq!(node.calls(Call::Forward), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_no_primary_refuses_a_forwarded_write() {
    let node = TestNode::start().await;
    let write = put(&node.foreign_key().key, "apples");
    let written = node.coordinator().put_forwarded(node.request(), write).await;
    assert_eq!(written, Err(RequestError::Refused(Refusal::OtherLayout)));
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_rebuilds_its_data_leaves_writes_to_the_others() {
    let node = TestNode::rebuilding().await;
    let key = node.own_key().key;
    let forwarded = node.coordinator().put_forwarded(node.request(), put(&key, "apples")).await;
    assert_eq!(forwarded, Err(RequestError::Refused(Refusal::Filling)));
    node.write(put(&key, "apples")).await.unwrap();
    assert_eq!((node.calls(Call::Forward), node.own_copy(&key)), (1, None));
}

#[tokio::test(start_paused = true)]
async fn an_unknown_error_of_a_primary_reaches_clients_of_both_protocols_unless_it_says_to_try_elsewhere() {
    let node = TestNode::start().await;
    let Placed { key, primaries, .. } = node.foreign_key();
    let write = async |effect| {
        let other = OtherError { kind: "lock_held".into(), message: "why".into(), effect, options: NoOptions {} };
        let error = RequestError::Other(Box::new(other));
        primaries[0].script().write_error = Some(error.clone());
        node.write(put(&key, "apples")).await.inspect_err(|answer| assert_eq!(*answer, error)).map_err(downgrade_error)
    };
    assert_eq!(write(Effect::NothingDone).await, Err(RequestError::Invalid("why".into())));
    assert!(matches!(write(Effect::OutcomeUnknown).await, Err(RequestError::WriteOutcomeUnknown { .. })));
    assert_eq!(primaries[1].count(Call::Forward), 0);
    assert!(write(Effect::TryElsewhere).await.is_ok());
}
