//! How the client hedges and repeats strict writes.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::try_join_all;
use starling_client::{ClientError, ErrorKind, new_request_id};
use starling_core::condition::{Condition, ConditionNotMet};
use starling_core::ids::RequestId;
use starling_proto::data::RequestError;

use crate::bulk::{Answer, Call, cluster};

const PATIENCE: Duration = Duration::from_secs(3);

fn not_met(call: &Call) -> Answer {
    let verdict = RequestError::ConditionNotMet(ConditionNotMet { condition: Condition::Absent });
    Some(Ok(vec![Err(verdict); call.keys.len()]))
}

#[tokio::test]
async fn only_the_first_copy_is_a_first_attempt_and_the_verdict_of_a_retry_is_definite() {
    for is_bulk in [false, true] {
        let cluster = cluster(2, PATIENCE, |number, call| not_met(call).filter(|_| number > 0)).await;
        let bucket = cluster.client.strict("b").unwrap();
        let result = if is_bulk { bucket.put_many([("k", "v")]).await.remove(0) } else { bucket.put("k", "v").await };
        assert!(matches!(result, Err(ClientError::ConditionNotMet(_))), "{result:?}");
        let id = cluster.calls()[0].ids[0];
        assert!(id.to_string().starts_with("57a1d0c5"), "{id}");
        bucket.put("k", "v").request(id).await.unwrap_err();
        for (number, call) in cluster.calls().into_iter().enumerate() {
            assert_eq!((call.ids, call.has_first_attempt), (vec![id], number == 0));
        }
    }
}

#[tokio::test]
async fn another_refusal_after_an_unanswered_attempt_leaves_the_outcome_unknown() {
    let refusal = RequestError::Invalid("too large".to_owned());
    let cluster = cluster(2, PATIENCE, move |number, _| (number > 0).then(|| Err(refusal.clone()))).await;
    let error = cluster.client.strict("b").unwrap().add("k", 1).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
}

#[tokio::test]
async fn more_requests_than_the_retry_budget_overtake_a_silent_node_which_is_then_avoided() {
    let healed = Arc::new(OnceLock::new());
    let is_healed = Arc::clone(&healed);
    let script = move |_, call: &Call| (!call.has_first_attempt || is_healed.get().is_some()).then(|| Ok(vec![Ok(())]));
    let cluster = cluster(2, 2 * PATIENCE, script).await;
    let bucket = cluster.client.strict("b").unwrap();
    let stored = try_join_all((0..100).map(|_| bucket.put("k", "v").timeout(PATIENCE).send())).await.unwrap();
    healed.set(()).unwrap();
    let next = bucket.put("k", "v").await.unwrap();
    assert_eq!((stored[0].attempts(), next.attempts(), next.via()), (2, 1, stored[0].via()));
}

#[tokio::test]
async fn a_verdict_after_an_unanswered_attempt_is_not_definite_for_an_id_without_a_date() {
    let cluster = cluster(2, PATIENCE, |number, call| not_met(call).filter(|_| number > 0)).await;
    let error = cluster.client.strict("b").unwrap().put("k", "v").request(RequestId(7)).send().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
}

#[tokio::test]
async fn an_id_that_was_made_before_the_call_gets_a_definite_verdict() {
    let cluster = cluster(2, PATIENCE, |number, call| not_met(call).filter(|_| number > 0)).await;
    let id = new_request_id();
    let error = cluster.client.strict("b").unwrap().put("k", "v").request(id).send().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConditionNotMet);
    assert!(cluster.calls().iter().all(|call| call.ids == [id] && !call.has_first_attempt));
}

#[tokio::test]
async fn an_acquire_is_retried_with_the_same_id_if_renewing_a_late_grant_fails() {
    const LEASE: Duration = Duration::from_secs(1);
    let granted = OnceLock::new();
    let script = move |_, call: &Call| {
        if granted.set(call.ids[0]).is_ok() {
            // The grant takes so long that the client has to renew the lock at once.
            std::thread::sleep(LEASE / 2);
            return Some(Ok(vec![Ok(())]));
        }
        (granted.get() == Some(&call.ids[0])).then(|| Err(RequestError::Invalid("the same id".to_owned())))
    };
    let cluster = cluster(1, PATIENCE, script).await;
    let error = cluster.client.locks("b").unwrap().lock("k").duration(LEASE).await.err().unwrap();
    assert!(error.to_string().contains("the same id"), "{error}");
}
