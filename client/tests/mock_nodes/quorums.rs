//! Sloppy quorums, the ids of writes, and the errors of primary quorums.

use std::time::Duration;

use starling_client::{ErrorKind, Put, new_request_id};
use starling_core::ids::RequestId;
use starling_core::quorum::Level;
use starling_proto::data::{CONCURRENT_WRITE, Effect, RequestError, TOO_FEW_PRIMARIES};
use starling_proto::strict::REQUEST_FORGOTTEN;

use crate::bulk::{Answer, Call, cluster};

const PATIENCE: Duration = Duration::from_secs(60);

fn succeed(_number: usize, call: &Call) -> Answer {
    Some(Ok(vec![Ok(()); call.keys.len()]))
}

/// A script that answers reads, and fails writes.
fn fail_writes(kind: &'static str, effect: Effect) -> impl Fn(usize, &Call) -> Answer {
    move |number, call| match call.ids.is_empty() {
        true => succeed(number, call),
        false => Some(Err(RequestError::other(kind, effect, "the node's reason".to_owned()))),
    }
}

#[tokio::test]
async fn only_a_sloppy_request_asks_for_no_primaries() {
    let cluster = cluster(1, PATIENCE, succeed).await;
    let bucket = cluster.client.bucket("b").unwrap();
    let counters = cluster.client.counters("b").unwrap();
    bucket.get("k").sloppy().await.unwrap();
    bucket.put("k", "v").sloppy().await.unwrap();
    bucket.delete("k").sloppy().await.unwrap();
    counters.get("k").sloppy().await.unwrap();
    counters.add("k", 1).sloppy().await.unwrap();
    bucket.sloppy().update("k", |_| "v").await.unwrap();
    bucket.update("k", |_| "v").await.unwrap();
    let asked: Vec<Level> = cluster.calls().into_iter().flat_map(|call| call.primaries).collect();
    assert_eq!(asked, [[Level::SLOPPY; 7].as_slice(), &[Level::Default; 2]].concat());
}

#[tokio::test]
async fn a_given_id_is_no_first_attempt_and_only_an_undated_one_keeps_a_receipt() {
    let cluster = cluster(1, PATIENCE, succeed).await;
    let bucket = cluster.client.bucket("b").unwrap();
    let put = || bucket.put("k", "v");
    let sent = async |put: Put| {
        let id = put.request_id();
        put.await.unwrap();
        let call = cluster.calls().pop().unwrap();
        assert_eq!(call.ids, [id]);
        (id.date().is_some(), call.has_first_attempt, call.keeps_receipt)
    };
    assert_eq!(sent(put()).await, (true, true, false));
    assert_eq!(sent(put().request(new_request_id())).await, (true, false, false));
    assert_eq!(sent(put().request(RequestId(7))).await, (false, false, true));
    assert_eq!(sent(put().request_without_receipt(RequestId(7))).await, (false, false, false));
}

#[tokio::test]
async fn a_refusal_by_all_nodes_keeps_its_code_and_its_reason() {
    let cluster = cluster(3, PATIENCE, fail_writes(TOO_FEW_PRIMARIES, Effect::TryElsewhere)).await;
    let error = cluster.client.bucket("b").unwrap().put("k", "v").send().await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::Unavailable, Some(TOO_FEW_PRIMARIES)));
    assert!(error.to_string().contains("the node's reason") && error.advice().contains("sloppy"), "{error}");
    assert_eq!(cluster.calls().iter().map(|call| call.has_first_attempt).collect::<Vec<_>>(), [true; 3]);
}

#[tokio::test]
async fn an_update_that_is_stored_beside_a_rival_is_not_repeated() {
    let cluster = cluster(3, PATIENCE, fail_writes(CONCURRENT_WRITE, Effect::OutcomeUnknown)).await;
    let error = cluster.client.bucket("b").unwrap().update("k", |_| "v").await.unwrap_err();
    assert_eq!((error.kind(), error.kind().is_temporary()), (ErrorKind::ConcurrentWrite, false));
    assert_eq!(cluster.calls().len(), 2, "one get and one put");
}

#[tokio::test]
async fn a_repeated_increment_that_the_key_has_forgotten_is_unknown() {
    let cluster = cluster(3, PATIENCE, fail_writes(REQUEST_FORGOTTEN, Effect::OutcomeUnknown)).await;
    let error = cluster.client.counters("b").unwrap().add("k", 1).request(new_request_id()).await.unwrap_err();
    assert_eq!((error.kind(), error.code()), (ErrorKind::IncrementUnknown, Some(REQUEST_FORGOTTEN)));
    assert_eq!(cluster.calls().iter().map(|call| call.has_first_attempt).collect::<Vec<_>>(), [false]);
}
