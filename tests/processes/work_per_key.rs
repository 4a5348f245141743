//! Counts the background work for each repaired, removed and expired key. `make soak` raises the keys of a partition, the
//! requests in flight and the buckets tenfold and a hundredfold. Only the leaves may grow, and only with the keys.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::{StreamExt as _, stream};
use serde_json::json;
use starling_client::{Bucket, Client, Many, Put};
use starling_proto::control::SettingsChange;
use starling_tests::{Cluster, eventually, level, short_or_soak};
use tokio::task::JoinSet;

use crate::tables::{call, create_table, put_item};

const PARTITIONS: usize = 8;
/// The keys that are repaired, removed and expired.
const CHANGED: usize = 400;
const ITEMS_AT_ONCE: usize = 16;
const FLAGS: [&str; 6] = ["--anti-entropy-interval", "1s", "--reap-after", "4s", "--expiry-margin", "4s"];
const SMALL: Size = Size { keys_per_partition: 500, requests: 2, buckets: 2 };

#[derive(Debug, Clone, Copy)]
struct Size {
    keys_per_partition: usize,
    requests: usize,
    buckets: usize,
}

/// The sums over all running nodes.
#[derive(Debug, Clone, Copy)]
struct Work {
    leaves: f64,
    writer_jobs: f64,
    calls: f64,
    log_items: f64,
}

/// The limits are the same at every size. Only the leaves get a further allowance.
const PER_REPAIR: Work = Work { leaves: 10.0, writer_jobs: 2.0, calls: 1.0, log_items: 2.0 };
/// This includes the client's write, and the rounds of Paxos that remove a strict key.
const PER_REMOVAL: Work = Work { leaves: 10.0, writer_jobs: 30.0, calls: 2.0, log_items: 7.0 };

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leaves_grow_with_the_keys_of_a_partition() {
    for factor in short_or_soak(&[1][..], &[1, 10, 100]) {
        check(Size { keys_per_partition: factor * SMALL.keys_per_partition, ..SMALL }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_work_grows_with_the_requests_in_flight_or_with_the_buckets() {
    let sizes = |factor: &usize| {
        [Size { requests: factor * SMALL.requests, ..SMALL }, Size { buckets: factor * SMALL.buckets, ..SMALL }]
    };
    let all =
        short_or_soak(vec![Size { requests: 4, buckets: 20, ..SMALL }], [10, 100].iter().flat_map(sizes).collect());
    for size in all {
        check(size).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_expiry_of_an_item_costs_the_same_in_a_larger_table() {
    for factor in short_or_soak(&[1][..], &[1, 10, 100]) {
        check_table(Size { keys_per_partition: factor * 25, requests: ITEMS_AT_ONCE, buckets: 1 }).await;
    }
}

/// The counts include the puts of the due items, as for [`PER_REMOVAL`].
async fn check_table(size: Size) {
    let cluster = Cluster::builder(3).partitions(PARTITIONS as u32).start().await;
    let client = cluster.patient_client().await;
    create_table(&client, "sessions", &[("id", "S")]).await;
    let ttl = json!({ "AttributeName": "until", "Enabled": true });
    call(&client, "UpdateTimeToLive", json!({ "TableName": "sessions", "TimeToLiveSpecification": ttl })).await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    put_items(&client, size.keys_per_partition * PARTITIONS, now + 86_400).await;
    let before = Work::of(&cluster).await;
    put_items(&client, CHANGED, now).await;
    eventually("the due items have expired", || async {
        let expired = sum(&cluster, "starling_table_items_expired_total").await;
        if expired >= CHANGED as f64 { Ok(()) } else { Err(format!("{expired} items have expired")) }
    })
    .await;
    Work::of(&cluster).await.check_since(before, "expired", size, PER_REMOVAL);
}

async fn put_items(client: &Client, count: usize, until: u64) {
    let item = |n| json!({ "id": { "S": format!("{until}-{n}") }, "until": { "N": until.to_string() } });
    stream::iter(0..count).for_each_concurrent(ITEMS_AT_ONCE, |n| put_item(client, "sessions", item(n))).await;
}

async fn check(size: Size) {
    let mut cluster = Cluster::builder(3).partitions(PARTITIONS as u32).flags(&FLAGS).start().await;
    let client = cluster.patient_client().await;
    let buckets = buckets_with_feeds(&cluster, &client, size.buckets).await;
    let bucket = |n: usize| &buckets[n % buckets.len()];
    let plain = |n: usize| bucket(2 * n);
    let stored = 0..size.keys_per_partition * PARTITIONS;
    put_all(stored.map(|n| plain(n).put(format!("stored{n}"), "v").w(level("all")))).await;
    let _readers = keep_reading((0..size.requests).map(|n| (plain(n).clone(), format!("stored{n}"))));

    cluster.stop(3);
    put_all((0..CHANGED).map(|n| bucket(n).put(format!("k{n}"), "v"))).await;
    let before = Work::of(&cluster).await;
    cluster.restart(3).await;
    for n in 0..CHANGED {
        eventually("n3 has the key", || async {
            let own = bucket(n).get_replica(cluster.address(3), format!("k{n}")).await;
            own.is_ok_and(|own| own.is_found()).then_some(()).ok_or_else(|| format!("n3 lacks k{n}"))
        })
        .await;
    }
    let repaired = Work::of(&cluster).await;
    repaired.check_since(before, "repaired", size, PER_REPAIR);

    let deletes = Vec::from_iter((0..CHANGED).map(|n| bucket(n).delete(format!("k{n}"))));
    Many::from(deletes).await.into_iter().for_each(|delete| drop(delete.unwrap()));
    wait_for_removals(&cluster, CHANGED).await;
    let removed = Work::of(&cluster).await;
    removed.check_since(repaired, "removed", size, PER_REMOVAL);

    put_all((0..CHANGED).map(|n| bucket(n).put(format!("brief{n}"), "v").ttl(Duration::from_secs(1)))).await;
    wait_for_removals(&cluster, 2 * CHANGED).await;
    Work::of(&cluster).await.check_since(removed, "expired", size, PER_REMOVAL);
}

/// Every second bucket is strict.
async fn buckets_with_feeds(cluster: &Cluster, client: &Client, count: usize) -> Vec<Bucket> {
    let pair = |n| [client.bucket(&format!("b{n}")).unwrap(), client.strict(&format!("b{n}")).unwrap()];
    let buckets: Vec<Bucket> = (0..count / 2).flat_map(pair).collect();
    let control = cluster.control(1).await.unwrap();
    for bucket in &buckets {
        let changes = [("feed".to_owned(), Some("on".to_owned()))].into();
        let change = SettingsChange { bucket: bucket.name().clone(), changes };
        control.change_settings(change, Duration::from_secs(30)).await.unwrap();
    }
    buckets
}

async fn put_all(puts: impl Iterator<Item = Put> + Send) {
    Many::of(stream::iter(puts)).await.into_iter().for_each(|put| drop(put.unwrap()));
}

/// Reads each key until the result is dropped. The keys are equal on all replicas, so the reads cause no work that is counted.
fn keep_reading(keys: impl Iterator<Item = (Bucket, String)>) -> JoinSet<()> {
    let read = |(bucket, key): (Bucket, String)| async move {
        loop {
            drop(bucket.get(key.clone()).await);
            tokio::time::sleep(Duration::from_millis(short_or_soak(20, 1))).await;
        }
    };
    keys.map(read).collect()
}

async fn wait_for_removals(cluster: &Cluster, keys: usize) {
    eventually("tombstone GC has removed the keys from all replicas", || async {
        let removed = sum(cluster, "starling_tombstones_reaped_total").await;
        if removed >= 3.0 * keys as f64 { Ok(()) } else { Err(format!("{removed} copies are removed")) }
    })
    .await;
}

async fn sum(cluster: &Cluster, metric: &str) -> f64 {
    let mut sum = 0.0;
    for index in cluster.running() {
        sum += cluster.http(index).metric(metric).await;
    }
    sum
}

impl Work {
    async fn of(cluster: &Cluster) -> Work {
        // Each routine comparison makes one call for half of the partitions, so these calls depend only on the time.
        let routine_calls = sum(cluster, "starling_partitions_compared_total").await / (PARTITIONS / 2) as f64;
        Work {
            leaves: sum(cluster, "starling_tree_leaves_read_total").await,
            writer_jobs: sum(cluster, "starling_store_batch_changes_sum").await
                + sum(cluster, "starling_tombstone_gc_jobs_total").await,
            calls: sum(cluster, "starling_background_calls_total").await - routine_calls,
            log_items: sum(cluster, "starling_feed_log_items_total").await,
        }
    }

    fn check_since(self, before: Work, what: &str, size: Size, limit: Work) {
        let per_key = |figure: fn(Work) -> f64| (figure(self) - figure(before)) / CHANGED as f64;
        let work = Work {
            leaves: per_key(|work| work.leaves),
            writer_jobs: per_key(|work| work.writer_jobs),
            calls: per_key(|work| work.calls),
            log_items: per_key(|work| work.log_items),
        };
        println!("{size:?}, for each {what} key: {work:.2?}");
        // To find a difference, both replicas of a pair scan a 256th of the partition. The allowance is for eight such searches:
        // a key can differ in two pairs, and in several comparisons.
        assert!(work.leaves <= limit.leaves + size.keys_per_partition as f64 / 16.0, "too many leaves");
        assert!(work.writer_jobs <= limit.writer_jobs, "too many writer jobs");
        assert!(work.calls <= limit.calls, "too many calls");
        assert!(work.log_items <= limit.log_items, "too many log items");
    }
}
