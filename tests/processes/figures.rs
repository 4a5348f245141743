//! Measurements of memory, network traffic, CPU time and delays. `make figures` prints them.
//!
//! The targets are for an optimised build on an idle machine. Tests also run with debug builds on busy machines, so they fail
//! only at ten times the target.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use starling_client::Bucket;
use starling_core::change::Change;
use starling_tests::{Cluster, eventually, level, short_or_soak};

const MEMORY_TARGET_BYTES: u64 = 60 << 20;
const START_TARGET: Duration = Duration::from_secs(1);
const DETECTION_TARGET: Duration = Duration::from_secs(3);
/// A test fails at this multiple of its target.
const TOLERANCE: u32 = 10;

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_node_uses_little_memory() {
    let cluster = Cluster::builder(3).huge_pages().start().await;
    for index in 1..=3 {
        let resident = cluster.status(index).await.unwrap().resident_bytes.expect("Linux reports it");
        println!(
            "memory of idle n{index} in a cluster of three: {} MiB (target: {} MiB)",
            resident >> 20,
            MEMORY_TARGET_BYTES >> 20
        );
        assert!(resident < MEMORY_TARGET_BYTES * u64::from(TOLERANCE));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_node_starts_quickly() {
    let mut cluster = Cluster::start_uninitialised(3).await;
    for index in 1..=3 {
        cluster.kill(index);
        cluster.wipe(index);
        let begun = Instant::now();
        cluster.launch(index);
        eventually("the node answers", || cluster.status(index)).await;
        report("start of an empty node, until its first answer", begun.elapsed(), START_TARGET);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_notice_a_dead_node_quickly() {
    let mut cluster = Cluster::start(5).await;
    for index in 1..=3 {
        let begun = Instant::now();
        cluster.kill(index);
        cluster.wait_noticed_dead(index).await;
        report("failure detection, until the last peer has noticed", begun.elapsed(), DETECTION_TARGET);
        cluster.restart(index).await;
    }
}

/// Writes this many keys with values of this size to all replicas.
async fn fill(cluster: &Cluster, keys: usize, bytes: usize) -> Bucket {
    let bucket = cluster.patient_client().await.bucket("data").unwrap();
    let put = |n: usize| {
        let (bucket, value) = (bucket.clone(), vec![u8::try_from(n % 251).unwrap(); bytes]);
        async move { drop(bucket.put(format!("k{n}"), value).w(level("all")).await.unwrap()) }
    };
    stream::iter(0..keys).for_each_concurrent(64, put).await;
    bucket
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fourth_node_copies_its_data_while_clients_read_and_write() {
    const VALUE: usize = 16 << 10;
    let keys = short_or_soak(1_000, 65_536);
    let cluster = Cluster::start_with_spares(3, 4).await;
    let data = fill(&cluster, keys, VALUE).await;
    let is_over = AtomicBool::new(false);
    let baseline = async {
        tokio::time::sleep(short_or_soak(Duration::from_secs(1), Duration::from_secs(20))).await;
        is_over.store(true, Ordering::Relaxed);
    };
    let (before, ()) = futures::join!(measure_requests(&data, keys, VALUE, &is_over), baseline);
    is_over.store(false, Ordering::Relaxed);
    let begun = Instant::now();
    let grow = async {
        let version = cluster.change(1, vec![Change::Join { name: Cluster::name(4), weight: 1 }]).await;
        cluster.wait_settled(4, version).await;
        is_over.store(true, Ordering::Relaxed);
        begun.elapsed()
    };
    let (during, took) = futures::join!(measure_requests(&data, keys, VALUE, &is_over), grow);
    let copied = cluster.status(4).await.unwrap().counters["bytes_copied"];
    println!(
        "the cluster holds {} MiB; the fourth node has copied {} MiB in {took:.1?}",
        (keys * VALUE) >> 20,
        copied >> 20
    );
    for (what, before, during) in [("get", &before.0, &during.0), ("put", &before.1, &during.1)] {
        let (p50, p99) = (|all: &[Duration]| all[all.len() / 2], |all: &[Duration]| all[all.len() * 99 / 100]);
        println!(
            "{what}: p50 {:.1?}, p99 {:.1?}; during the copy {:.1?}, {:.1?}",
            p50(before),
            p99(before),
            p50(during),
            p99(during)
        );
    }
    assert!(copied as usize > keys * VALUE / 2, "the node becomes a primary of three quarters of all keys");
}

/// Lets four clients read and write, and returns the sorted latencies of gets and puts.
async fn measure_requests(
    data: &Bucket,
    keys: usize,
    bytes: usize,
    is_over: &AtomicBool,
) -> (Vec<Duration>, Vec<Duration>) {
    let client = |number: usize| async move {
        let (mut gets, mut puts) = (Vec::new(), Vec::new());
        for round in 0.. {
            let (key, begun) = (format!("k{}", (number + round * 4) * 31 % keys), Instant::now());
            let read = data.get(key.clone()).await.unwrap();
            gets.push(begun.elapsed());
            let begun = Instant::now();
            data.put(key, vec![0; bytes]).context(read.context()).await.unwrap();
            puts.push(begun.elapsed());
            if is_over.load(Ordering::Relaxed) {
                break;
            }
        }
        (gets, puts)
    };
    let (gets, puts): (Vec<_>, Vec<_>) = futures::future::join_all((0..4).map(client)).await.into_iter().unzip();
    let sorted = |all: Vec<Vec<Duration>>| {
        let mut all = all.concat();
        all.sort_unstable();
        all
    };
    (sorted(gets), sorted(puts))
}

/// Compares an idle cluster with anti-entropy to one without.
#[tokio::test(flavor = "multi_thread")]
async fn anti_entropy_between_equal_replicas_is_cheap() {
    let (keys, interval) = (short_or_soak(5_000, 1_000_000), short_or_soak("1s", "10s"));
    let mut cluster = Cluster::start_with_flags(3, &["--anti-entropy-interval", interval]).await;
    fill(&cluster, keys, 16).await;
    let with = measure_idle(&cluster).await;
    for index in 1..=3 {
        cluster.stop(index);
        cluster.set_flags(&["--anti-entropy-interval", "1day"]);
        cluster.restart(index).await;
    }
    let without = measure_idle(&cluster).await;
    println!("three idle nodes with {keys} keys: {with} with anti-entropy every {interval}; {without} without");
    assert!(with.partitions_compared > 0 && without.partitions_compared == 0);
    assert!(with.traffic < without.traffic + 1_000_000.0, "anti-entropy sends far too much");
}

/// The activity of three idle nodes.
struct IdleCost {
    partitions_compared: u64,
    /// Bytes per second on the loopback device, including gossip and the requests of this test.
    traffic: f64,
    /// The share of one core that each node uses.
    cpu: f64,
}

impl std::fmt::Display for IdleCost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.1} kB/s over the network, {:.2} % of a core each", self.traffic / 1e3, self.cpu * 100.0)
    }
}

async fn measure_idle(cluster: &Cluster) -> IdleCost {
    let compared = || async {
        let mut compared = 0;
        for index in 1..=3 {
            compared += cluster.status(index).await.unwrap().counters["partitions_compared"];
        }
        compared
    };
    cluster.wait_hints_drained().await;
    let before = (compared().await, Instant::now(), loopback_bytes(), cpu_seconds(cluster));
    tokio::time::sleep(short_or_soak(Duration::from_secs(3), Duration::from_secs(60))).await;
    let seconds = before.1.elapsed().as_secs_f64();
    let (bytes, cpu) = (loopback_bytes() - before.2, cpu_seconds(cluster) - before.3);
    let partitions_compared = compared().await - before.0;
    IdleCost { partitions_compared, traffic: bytes as f64 / seconds, cpu: cpu / seconds / 3.0 }
}

fn loopback_bytes() -> u64 {
    let table = fs::read_to_string("/proc/net/dev").unwrap();
    let line = table.lines().find_map(|line| line.trim().strip_prefix("lo:")).expect("there is a loopback");
    line.split_whitespace().next().unwrap().parse().unwrap()
}

/// The CPU time of all three nodes together. `/proc` has it in hundredths of a second (proc(5)).
fn cpu_seconds(cluster: &Cluster) -> f64 {
    let of = |index: usize| {
        let stat = fs::read_to_string(format!("/proc/{}/stat", cluster.pid(index))).unwrap();
        let fields: Vec<&str> = stat.rsplit(") ").next().unwrap().split(' ').collect();
        fields[11].parse::<f64>().unwrap() + fields[12].parse::<f64>().unwrap()
    };
    (1..=3).map(of).sum::<f64>() / 100.0
}

fn report(what: &str, took: Duration, target: Duration) {
    println!("{what}: {} ms (target: {} ms)", took.as_millis(), target.as_millis());
    assert!(took < target * TOLERANCE);
}
