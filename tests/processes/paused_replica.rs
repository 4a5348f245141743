//! A paused node that gossip still sees alive does not delay requests.

use std::future::IntoFuture;
use std::time::{Duration, Instant};

use starling_checker::Assertion::{AcknowledgedWriteLost, ReplicasDiffer, Resurrected, ValueNobodyWrote};
use starling_client::ClientError;
use starling_tests::{Cluster, Recorder, level, short_or_soak, texts};

/// The latency bound in docs/reference/consistency.md. A client fails over from a silent coordinator after 750 ms. The
/// next coordinator asks fallbacks once a replica is slower than usual, after at most 500 ms. The rest is slack for
/// busy machines.
const MAX_LATENCY: Duration = Duration::from_secs(2);
/// A client waits half a second longer for a page of a listing.
const MAX_PAGE_LATENCY: Duration = MAX_LATENCY.saturating_add(Duration::from_millis(500));
/// How long after its deadline a request may fail.
const GRACE: Duration = Duration::from_millis(500);

const PAUSED: usize = 2;

#[derive(Debug, Clone, Copy)]
enum Operation {
    Read,
    Write,
}

struct Sample {
    took: Duration,
    /// Whether all other nodes still saw the paused node alive after the request.
    unnoticed: bool,
}

/// The node is paused for a single request at a time, because gossip would notice a longer pause.
#[tokio::test(flavor = "multi_thread")]
async fn requests_meet_their_latency_bound_while_a_replica_is_paused() {
    let mut cluster = Cluster::start(5).await;
    let client = cluster.client().await;
    let recorder = Recorder::default();
    // One key for each position of the paused node: first, second and third primary.
    let of_place = |place: usize| {
        let mut keys = (0..).map(|number| format!("k{number}"));
        keys.find(|key| cluster.primaries(&client, "carts", key)[place] == PAUSED).unwrap()
    };
    let keys: Vec<String> = (0..3).map(of_place).collect();
    for round in 0..short_or_soak(1, 20) {
        for (place, key) in keys.iter().enumerate() {
            for operation in [Operation::Read, Operation::Write] {
                let what = format!("round {round}: a {operation:?} with primary {} of the key paused", place + 1);
                check_latency(&mut cluster, &recorder, key, operation, &what).await;
            }
        }
    }
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, Resurrected, ReplicasDiffer]).await;
}

/// Every sample must meet the bound. A request has an easier task once gossip has noticed the pause, so the samples
/// continue until a request has ended before that.
async fn check_latency(cluster: &mut Cluster, recorder: &Recorder, key: &str, operation: Operation, what: &str) {
    for _ in 0..10 {
        let Sample { took, unnoticed } = measure_latency(cluster, recorder, key, operation).await;
        println!("{what} took {took:?}");
        assert!(took < MAX_LATENCY, "{what} took {took:?}");
        if unnoticed {
            return;
        }
        cluster.wait_noticed_alive(PAUSED).await;
    }
    panic!("gossip always notices before a {operation:?} ends");
}

async fn measure_latency(cluster: &mut Cluster, recorder: &Recorder, key: &str, operation: Operation) -> Sample {
    // Use a new client, because an old client avoids nodes that were slow recently.
    let bucket = recorder.session(&cluster.client().await).bucket("carts");
    let before = bucket.get(key.to_owned()).await.unwrap();
    // The checker needs a different value in each write.
    let writes_seen: u64 = before.clock().entries().map(|(_, counter)| counter).sum();
    let [old, new] = ["before", "after"].map(|word| format!("{word} the pause, after {writes_seen} writes"));
    bucket
        .put(key.to_owned(), old.clone())
        .context(before.context())
        .w(level("all"))
        .pw(level("quorum"))
        .await
        .unwrap();
    let before = bucket.get(key.to_owned()).await.unwrap();

    cluster.pause(PAUSED);
    let begun = Instant::now();
    match operation {
        Operation::Read => {
            let read = bucket.get(key.to_owned()).r(level("quorum")).await.unwrap();
            assert_eq!(texts(&read), [old.as_str()]);
        }
        Operation::Write => {
            let put = bucket.put(key.to_owned(), new.clone()).context(before.context());
            put.w(level("quorum")).await.unwrap();
        }
    }
    let took = begun.elapsed();
    let others = (1..=cluster.size()).filter(|other| *other != PAUSED);
    let views = futures::future::join_all(others.map(|other| cluster.sees_alive(other, PAUSED))).await;
    let unnoticed = views.into_iter().all(|alive| alive.unwrap());
    cluster.resume(PAUSED);
    cluster.wait_hints_drained().await;
    let expected = match operation {
        Operation::Read => old,
        Operation::Write => new,
    };
    assert_eq!(texts(&bucket.get(key.to_owned()).r(level("all")).await.unwrap()), [expected]);
    Sample { took, unnoticed }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_does_not_wait_for_a_paused_node() {
    let mut cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let bucket = client.bucket("carts").unwrap();
    for key in ["alice", "bob", "carol"] {
        bucket.put(key, "something").w(level("all")).await.unwrap();
    }
    cluster.pause(PAUSED);
    let begun = Instant::now();
    assert_eq!(bucket.keys().await.unwrap().keys, ["alice", "bob", "carol"]);
    let of_keys = begun.elapsed();
    assert_eq!(client.buckets().await.unwrap(), ["carts".parse().unwrap()]);
    let of_buckets = begun.elapsed() - of_keys;
    let is_fast = of_keys.max(of_buckets) < MAX_PAGE_LATENCY && of_keys + of_buckets < MAX_LATENCY * 2;
    assert!(is_fast, "the listings took {of_keys:?} and {of_buckets:?}");
    cluster.resume(PAUSED);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_without_a_quorum_fail_at_their_deadline() {
    let mut cluster = Cluster::start(3).await;
    let recorder = Recorder::default();
    let bucket = recorder.session(&cluster.client().await).bucket("carts");
    bucket.put("alice", "apples").w(level("all")).await.unwrap();
    cluster.pause(2);
    cluster.pause(3);
    let deadline = Duration::from_millis(1500);
    for round in 0..short_or_soak(3, 60) {
        let read = bucket.get("alice").r(level("all")).timeout(deadline);
        check_fails_in_time(deadline, "a read", read).await;
        let write = bucket.put("alice", format!("pears {round}")).w(level("all")).timeout(deadline);
        check_fails_in_time(deadline, "a write", write).await;
    }
    cluster.resume(2);
    cluster.resume(3);
    // The failed writes may be stored or not, but all replicas have to agree.
    recorder.judge(&mut cluster, &[AcknowledgedWriteLost, ValueNobodyWrote, ReplicasDiffer]).await;
}

async fn check_fails_in_time<T>(
    deadline: Duration,
    what: &str,
    request: impl IntoFuture<Output = Result<T, ClientError>>,
) {
    let begun = Instant::now();
    let outcome = request.await;
    assert!(outcome.is_err(), "{what} succeeded although two nodes are paused");
    assert!(begun.elapsed() < deadline + GRACE, "{what} took {:?}", begun.elapsed());
}
