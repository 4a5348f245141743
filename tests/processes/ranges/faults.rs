//! Ranges while nodes are down, frozen or behind.

use starling_client::{Client, ClientError, ErrorKind};
use starling_core::name::ObjectKey;
use starling_tests::{Cluster, eventually};

use super::*;

const SLOW_REPAIRS: [&str; 4] = ["--handoff-rate", "1", "--anti-entropy-interval", "1day"];

fn primaries(cluster: &Cluster, client: &Client, bucket: &Bucket) -> [usize; 3] {
    let nodes = client.layout().primaries_of(&ObjectKey::new(bucket.name().clone(), "g/").unwrap());
    [0, 1, 2].map(|rank| cluster.index_of(client, nodes[rank]))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_fills_its_limit_past_missed_deletes_and_repairs_the_stale_replica() {
    let mut cluster = Cluster::start_with_flags(3, &SLOW_REPAIRS).await;
    let client = cluster.patient_client().await;
    let both = [client.ordered("b").unwrap(), client.ordered_strict("b").unwrap()];
    for bucket in &both {
        fill(bucket, 0..30, "all").await;
    }
    cluster.kill(3);
    cluster.wait_noticed_dead(3).await;
    for bucket in &both {
        assert_eq!(bucket.range("g").to("0025").delete().await.unwrap().deleted, 25);
        fill(bucket, 30..40, "quorum").await;
    }
    cluster.restart(3).await;
    cluster.kill(1);
    for bucket in &both {
        assert_eq!(numbers(bucket.range("g").limit(3)).await, [25, 26, 27]);
        assert_eq!(numbers(bucket.range("g").reverse().limit(3)).await, [39, 38, 37]);
    }
    let reread = async |index| cluster.http(index).metric("starling_range_keys_reread_total").await as u64;
    eventually("a range finds nothing left to repair", || async {
        let before = reread(2).await + reread(3).await;
        for bucket in &both {
            assert_eq!(numbers(bucket.range("g")).await, Vec::from_iter(25..40));
        }
        let again = reread(2).await + reread(3).await - before;
        if before > 0 && again == 0 { Ok(()) } else { Err(format!("{before} keys, and {again} more")) }
    })
    .await;
    a_partly_failed_delete_says_so_and_can_be_repeated(&both[0]).await;

    cluster.kill(2);
    for bucket in &both {
        assert_eq!(numbers(bucket.range("g").r(level("one"))).await, Vec::from_iter(25..40));
        let refused = bucket.range("g").await.unwrap_err();
        assert!(matches!(refused.details(), ClientError::ReadQuorumNotMet { .. }), "{refused}");
    }
}

/// One of the three primaries must be down.
async fn a_partly_failed_delete_says_so_and_can_be_repeated(bucket: &Bucket) {
    for number in 1..=3 {
        bucket.put(format!("h/{number}"), number.to_string()).await.unwrap();
    }
    let failed = bucket.range("h").to("3").delete().pw(level("all")).await.unwrap_err();
    assert_eq!(failed.kind(), ErrorKind::OutcomeUnknown, "{failed}");
    assert!(failed.to_string().contains("may be partly deleted"), "{failed}");
    bucket.range("h").to("3").delete().await.unwrap();
    assert_eq!(numbers(bucket.range("h")).await, [3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_gets_past_a_frozen_primary_and_finds_keys_that_only_a_fallback_has() {
    let mut cluster = Cluster::start_with_flags(4, &SLOW_REPAIRS).await;
    let client = cluster.patient_client().await;
    let bucket = client.ordered("b").unwrap();
    let [first, second, third] = primaries(&cluster, &client, &bucket);
    fill(&bucket, 0..3, "all").await;
    for index in [second, third] {
        cluster.pause(index);
        assert_eq!(numbers(bucket.range("g")).await, [0, 1, 2]);
        cluster.resume(index);
    }

    for index in [second, third] {
        cluster.kill(index);
        cluster.wait_noticed_dead(index).await;
    }
    fill(&bucket, 3..40, "one").await;
    for index in [second, third] {
        cluster.restart(index).await;
    }
    cluster.kill(first);
    // A range does not wait for a slow fallback. The handoff is too slow to help.
    eventually("the range has the hinted keys", || async {
        let found = numbers(bucket.range("g")).await;
        if found == Vec::from_iter(0..40) { Ok(()) } else { Err(format!("{found:?}")) }
    })
    .await;
}
