//! A scan proves strict keys with the votes of their primaries, and reads only the other keys one by one.

use futures::TryStreamExt as _;
use starling_client::Bucket;
use starling_tests::{Cluster, PATIENT_NODES, eventually, short_or_soak};

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_reads_few_keys_by_themselves_also_after_a_rebuild_and_misses_no_write() {
    let mut cluster = Cluster::builder(3).partitions(8).flags(&PATIENT_NODES).start().await;
    let bucket = cluster.patient_client().await.strict("b").unwrap();
    let keys = short_or_soak(400, 40_000);
    fill(&bucket, keys, "old").await;
    assert_scanned_in_bulk(&cluster, &bucket, keys, "old").await;

    // The rebuilt node has copies, but no votes.
    cluster.kill(1);
    cluster.wipe(1);
    cluster.launch(1);
    cluster.wait_rebuilt(1).await;
    assert_scanned_in_bulk(&cluster, &bucket, keys, "old").await;

    // Of the two primaries that are left in the end, only one has voted for the new values.
    cluster.kill(2);
    fill(&bucket, keys, "new").await;
    cluster.restart(2).await;
    cluster.kill(3);
    assert_eq!(values(&bucket).await, vec!["new"; keys]);
}

async fn fill(bucket: &Bucket, keys: usize, value: &'static str) {
    assert!(bucket.put_many((0..keys).map(|key| (key.to_string(), value))).await.iter().all(Result::is_ok));
}

/// The background work also reads strict keys, so one scan without many reads is enough.
async fn assert_scanned_in_bulk(cluster: &Cluster, bucket: &Bucket, keys: usize, value: &str) {
    let reads = async || {
        let mut reads = 0;
        for index in cluster.running() {
            reads += cluster.status(index).await.unwrap().counters["reads_coordinated"];
        }
        reads
    };
    eventually("a scan reads few keys by themselves", || async {
        let before = reads().await;
        assert_eq!(values(bucket).await, vec![value; keys]);
        let taken = reads().await - before;
        if taken < keys as u64 / 10 { Ok(()) } else { Err(format!("{taken} reads")) }
    })
    .await;
}

async fn values(bucket: &Bucket) -> Vec<String> {
    let entries: Vec<_> = bucket.scan().values().ordered(None).try_concat().await.unwrap();
    let values = entries.iter().flat_map(|entry| entry.siblings());
    values.map(|sibling| sibling.value.escape_ascii().to_string()).collect()
}
