//! Bulk gets and puts keep the promises of single requests.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use starling_checker::Assertion::{AcknowledgedWriteLost, HintsLeft, ReplicasDiffer, ValueNobodyWrote};
use starling_core::ids::RequestId;
use starling_proto::bulk::MAX_BULK_KEYS;
use starling_proto::data::{GetRequest, PutRequest, RequestError};
use starling_tests::{Cluster, DirectClient, Recorder, eventually, put_request, short_or_soak};
use tokio::task::JoinSet;

fn put(number: usize) -> PutRequest {
    put_request("ledger", &format!("k{number}"), &format!("v{number}"), RequestId(number as u128 + 1))
}

fn puts(numbers: Range<usize>) -> Vec<PutRequest> {
    numbers.map(put).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_serves_bulk_requests_with_a_result_for_each_key_and_leaves_hints_for_a_killed_replica() {
    let mut cluster = Cluster::start_with_flags(5, &["--max-value-size", "1KiB"]).await;
    let (client, recorder) = (cluster.client().await, Recorder::default());
    let (session, n2) = (recorder.session(&client), cluster.direct(2).await);
    let mut bulk = puts(0..100);
    bulk[7] = put_request("ledger", "k7", &"v".repeat(1025), RequestId(8));
    let written = session.put_many_at(cluster.address(1), bulk).await.unwrap();
    assert!(matches!(&written[7], Err(RequestError::Invalid(why)) if why.contains("max_value_size")));
    assert_eq!(written.iter().filter(|written| written.is_ok()).count(), 99, "{written:?}");
    let counters = cluster.status(1).await.unwrap().counters;
    assert!(counters["writes_forwarded"] > 0 && counters["refused_invalid"] == 1, "{counters:?}");

    let gets = puts(0..100).into_iter().map(|put| GetRequest::new(put.key)).collect();
    let found = n2.try_get_many(gets).await.unwrap().unwrap();
    assert_eq!(found.len(), 100);
    for (number, found) in found.into_iter().enumerate() {
        let values: Vec<_> = found.unwrap().siblings.into_iter().map(|sibling| sibling.value).collect();
        assert_eq!(values, Vec::from_iter((number != 7).then(|| format!("v{number}"))));
    }
    for refused in [puts(0..MAX_BULK_KEYS + 1), vec![put(0), put(0)]] {
        assert!(matches!(n2.try_put_many(refused).await.unwrap(), Err(RequestError::Invalid(_))));
    }

    cluster.kill(5);
    let written = session.put_many_at(cluster.address(1), puts(100..200)).await.unwrap();
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    let is_missed = |number: &usize| cluster.primaries(&client, "ledger", &format!("k{number}")).contains(&5);
    let missed = (100..200).filter(is_missed).count() as u64;
    assert!(missed > 0);
    eventually("each write that n5 has missed has a hint", || async {
        let hints = cluster.hints_for(cluster.id_of(&client, 5)).await;
        if hints >= missed { Ok(()) } else { Err(format!("{hints} of {missed} hints")) }
    })
    .await;
    recorder.judge_without_read_repair(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer, HintsLeft]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_write_shows_no_context_of_a_bucket_that_its_user_may_not_read_and_audits_a_forged_context() {
    let cluster = Cluster::start_secure(1).await;
    cluster.add_user("bob", &["write:ledger", "write:carts", "read:carts"], None).await;
    let bob = DirectClient::dial_over(&cluster.tls_of("bob"), cluster.address(1)).await.unwrap();
    let forged = PutRequest { context: Some("forged".into()), ..put(2) };
    let bulk = vec![put(0), put_request("carts", "bob", "apples", RequestId(9)), put(1), forged];
    let written = bob.try_put_many(bulk).await.unwrap().unwrap();
    let has_context: Vec<_> = written.into_iter().map(|written| Some(written.ok()?.context.is_some())).collect();
    assert_eq!(has_context, [Some(false), Some(true), Some(false), None]);
    eventually("the audit log names the write", || async {
        let lines = cluster.audit_lines(1);
        let is_audited = lines.iter().any(|line| line.to_string().contains("write `ledger`"));
        if is_audited { Ok(()) } else { Err(format!("{lines:?}")) }
    })
    .await;
}

/// What the writers of a test share.
#[derive(Default)]
struct Progress {
    next: AtomicUsize,
    acknowledged: AtomicUsize,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_killed_under_bulk_writes_loses_no_acknowledged_key() {
    const KEYS: usize = 25;
    let mut cluster = Cluster::start(3).await;
    let (client, recorder) = (cluster.client().await, Recorder::default());
    let (progress, mut writers) = (Arc::new(Progress::default()), JoinSet::new());
    for index in 1..=cluster.size() {
        let address = cluster.address(index).to_owned();
        let (session, progress) = (recorder.session(&client), Arc::clone(&progress));
        writers.spawn(async move {
            // The pause bounds the CPU time of the test. A writer ends when its node dies.
            let mut pace = tokio::time::interval(Duration::from_millis(short_or_soak(20, 1)));
            loop {
                pace.tick().await;
                let first = progress.next.fetch_add(KEYS, Ordering::Relaxed);
                let Some(written) = session.put_many_at(&address, puts(first..first + KEYS)).await else { return };
                progress.acknowledged.fetch_add(written.iter().flatten().count(), Ordering::Relaxed);
            }
        });
    }
    let wait_for_more_writes = async || {
        let wanted = progress.acknowledged.load(Ordering::Relaxed) + short_or_soak(200, 20_000);
        eventually("more writes are acknowledged", || async {
            let count = progress.acknowledged.load(Ordering::Relaxed);
            if count >= wanted { Ok(()) } else { Err(format!("{count} of {wanted}")) }
        })
        .await;
    };
    wait_for_more_writes().await;
    cluster.kill(1);
    wait_for_more_writes().await;
    // The others die too, so that all copies have to come from the disks.
    cluster.kill_all();
    writers.join_all().await;
    cluster.restart_all().await;
    let verdict = recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ReplicasDiffer, ValueNobodyWrote]).await;
    assert!(
        verdict.of(AcknowledgedWriteLost).times >= progress.acknowledged.load(Ordering::Relaxed) as u64,
        "{verdict}"
    );
}
