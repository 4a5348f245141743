//! How the client hedges plain writes.

use std::sync::Barrier;
use std::time::Duration;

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
    let attempts: Vec<_> = calls.iter().map(|(node, call)| (node == winner, call.has_retry)).collect();
    assert_eq!(attempts, [(true, false), (false, true), (true, true)]);
    assert!(calls.iter().all(|(_, call)| call.ids == first.ids));
}
