//! How the client hedges plain writes.

use std::collections::BTreeSet;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use starling_proto::data::{Effect, RequestError};
use starling_proto::strict::REQUEST_FORGOTTEN;

use crate::bulk::{Call, cluster};

/// This many answers shorten the wait before a hedge.
const WARM_UP: usize = 60;

#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_hedge_stays_silent_is_repeated_for_a_receipt() {
    let both_arrived = Barrier::new(2);
    let script = move |number, _: &Call| {
        if [WARM_UP, WARM_UP + 1].contains(&number) {
            tokio::task::block_in_place(|| both_arrived.wait());
        }
        (number != WARM_UP + 1).then(|| Ok(vec![Ok(())]))
    };
    let cluster = cluster(2, Duration::from_secs(40), script).await;
    let bucket = cluster.client.bucket("b").unwrap();
    for _ in 0..=WARM_UP {
        bucket.put("k", "v").await.unwrap();
    }
    let calls = cluster.calls.lock().unwrap().split_off(WARM_UP);
    let (winner, first) = &calls[0];
    let attempts: Vec<_> =
        calls.iter().map(|(node, call)| (node == winner, call.has_retry, call.has_receipt_only)).collect();
    assert_eq!(attempts, [(true, false, false), (false, true, false), (true, true, true)]);
    assert!(calls.iter().all(|(_, call)| call.ids == first.ids));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_waits_for_its_hedge_if_the_receipt_is_refused() {
    let (both_arrived, refused) = (Barrier::new(2), Arc::new(tokio::sync::Notify::new()));
    let on_refusal = Arc::clone(&refused);
    let script = move |number, call: &Call| {
        if [WARM_UP, WARM_UP + 1].contains(&number) {
            tokio::task::block_in_place(|| both_arrived.wait());
        }
        if call.has_receipt_only {
            on_refusal.notify_one();
            return Some(Err(RequestError::Invalid("no receipt".to_owned())));
        }
        (number != WARM_UP + 1).then(|| Ok(vec![Ok(())]))
    };
    let cluster = cluster(2, Duration::from_secs(40), script).await;
    let bucket = cluster.client.bucket("b").unwrap();
    for _ in 0..WARM_UP {
        bucket.put("k", "v").await.unwrap();
    }
    let hedged = tokio::spawn(bucket.put("k", "v").into_future());
    refused.notified().await;
    // These round trips give the hedged write time to read its refusal.
    for _ in 0..WARM_UP {
        bucket.get("k").await.unwrap();
    }
    assert!(!hedged.is_finished());
    let calls = cluster.calls.lock().unwrap();
    assert_eq!(calls.last().unwrap().0, calls[WARM_UP].0, "the node that refused is not avoided");
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failed_hedge_the_retry_goes_to_a_third_node() {
    let both_arrived = Barrier::new(2);
    let script = move |number, _: &Call| {
        if [WARM_UP, WARM_UP + 1].contains(&number) {
            tokio::task::block_in_place(|| both_arrived.wait());
            return Some(Err(RequestError::Overloaded { retry_after: Duration::ZERO }));
        }
        Some(Ok(vec![Ok(())]))
    };
    let cluster = cluster(3, Duration::from_secs(40), script).await;
    let bucket = cluster.client.bucket("b").unwrap();
    for _ in 0..=WARM_UP {
        bucket.put("k", "v").await.unwrap();
    }
    let calls = cluster.calls.lock().unwrap().split_off(WARM_UP);
    let nodes: BTreeSet<_> = calls.iter().map(|(node, _)| node).collect();
    assert_eq!((calls.len(), nodes.len()), (3, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hedge_that_is_refused_as_forgotten_does_not_fail_its_write_and_needs_no_receipt() {
    let both_arrived = Barrier::new(2);
    let script = move |number, call: &Call| {
        if [WARM_UP, WARM_UP + 1].contains(&number) {
            tokio::task::block_in_place(|| both_arrived.wait());
        }
        let forgotten = RequestError::other(REQUEST_FORGOTTEN, Effect::OutcomeUnknown, "forgotten".to_owned());
        Some(if call.has_first_attempt || call.has_receipt_only { Ok(vec![Ok(())]) } else { Err(forgotten) })
    };
    let cluster = cluster(2, Duration::from_secs(40), script).await;
    let bucket = cluster.client.bucket("b").unwrap();
    for _ in 0..=WARM_UP {
        assert_eq!(bucket.put("k", "v").await.unwrap().attempts(), 1);
    }
    let firsts: Vec<bool> = cluster.calls()[WARM_UP..].iter().map(|call| call.has_first_attempt).collect();
    assert_eq!(firsts, [true, false]);
}
