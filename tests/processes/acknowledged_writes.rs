//! Promise 1: an acknowledged write is not lost when a node dies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::StreamExt;
use futures::stream;
use starling_checker::Assertion::{AcknowledgedWriteLost, HintsLeft, ReplicasDiffer, ValueNobodyWrote};
use starling_client::{Client, ClientError};
use starling_tests::{Bucket, Cluster, Recorder, eventually, level, short_or_soak, texts};
use tokio::task::JoinSet;

/// Each client has its own connections, and its own view of which nodes are slow.
const CLIENTS: usize = 4;
const WRITERS_PER_CLIENT: usize = 6;
const CONCURRENT_READS: usize = 24;
/// How many new hints for a dead node must exist before it is restarted.
const MIN_HINTS: u64 = 100;
/// How many keys have their replicas compared after handoff.
const SAMPLE: usize = 300;

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_nodes_killed_one_after_another() {
    // Use three request threads. The default on a small machine is one, which would hide races.
    let mut cluster = Cluster::start_with_flags(5, &["--threads", "3"]).await;
    let recorder = Recorder::default();
    let run = Arc::new(Run::new(short_or_soak(8_000, 80_000), short_or_soak(5, 20)));
    let mut writers = JoinSet::new();
    for _ in 0..CLIENTS {
        let client = cluster.client().await;
        for _ in 0..WRITERS_PER_CLIENT {
            writers.spawn(write_until_done(Arc::clone(&run), recorder.session(&client).bucket("ledger")));
        }
    }
    kill_nodes_in_turn(&mut cluster, &run).await;
    let written = Written::merge(writers.join_all().await);
    let attempted = run.attempted.load(Ordering::Relaxed);
    println!(
        "{} of {attempted} writes were acknowledged, {} of them with hints",
        written.all.len(),
        written.hinted.len()
    );
    // The outcome of a write is unknown if its coordinator dies. That is rare.
    assert!(written.all.len() * 100 > attempted * 99, "{} of {attempted} were acknowledged", written.all.len());

    cluster.wait_hints_drained().await;
    let client = cluster.client().await;
    check_handed_off(&cluster, &client, &written.hinted).await;
    println!("handoff has delivered the hinted writes to their primaries");
    check_at_quorum(&recorder.session(&client).bucket("ledger"), &written.all).await;
    println!("a quorum returns every acknowledged write");
    let required = [AcknowledgedWriteLost, ReplicasDiffer, HintsLeft, ValueNobodyWrote];
    let verdict = recorder.judge(&mut cluster, &required).await;
    assert!(verdict.of(AcknowledgedWriteLost).times >= written.all.len() as u64, "{verdict}");
}

/// The progress of the test, shared by all writers. The test ends after a number of writes and kills, not after a time,
/// so that it is equally thorough on slow machines.
struct Run {
    min_writes: usize,
    kills: usize,
    attempted: AtomicUsize,
    completed: AtomicUsize,
    killed: AtomicUsize,
    /// A counter that is odd while one node is down and all other nodes know it.
    phase: AtomicUsize,
}

impl Run {
    fn new(min_writes: usize, kills: usize) -> Run {
        let zero = || AtomicUsize::new(0);
        Run { min_writes, kills, attempted: zero(), completed: zero(), killed: zero(), phase: zero() }
    }

    fn is_done(&self) -> bool {
        self.completed.load(Ordering::Relaxed) >= self.min_writes && self.killed.load(Ordering::Relaxed) >= self.kills
    }
}

/// Numbers of the writes that were acknowledged.
#[derive(Default)]
struct Written {
    all: BTreeSet<usize>,
    /// The writes that were made while all other nodes knew that a node was down. The coordinator sent a hint to a
    /// fallback and did not die, so only handoff can bring the write to that node.
    hinted: BTreeSet<usize>,
}

impl Written {
    fn merge(parts: Vec<Written>) -> Written {
        parts.into_iter().fold(Written::default(), |mut sum, part| {
            sum.all.extend(part.all);
            sum.hinted.extend(part.hinted);
            sum
        })
    }
}

/// Writes `k0`, `k1`, …, each number once among all writers.
async fn write_until_done(run: Arc<Run>, bucket: Bucket) -> Written {
    let mut written = Written::default();
    while !run.is_done() {
        let number = run.attempted.fetch_add(1, Ordering::Relaxed);
        let before = run.phase.load(Ordering::SeqCst);
        let outcome = bucket.put(key(number), value(number)).w(level("quorum")).await;
        let after = run.phase.load(Ordering::SeqCst);
        run.completed.fetch_add(1, Ordering::Relaxed);
        match outcome {
            Ok(_) => {
                written.all.insert(number);
                if before == after && before % 2 == 1 {
                    written.hinted.insert(number);
                }
            }
            // These errors are expected when a node dies.
            Err(
                ClientError::WriteQuorumNotMet { .. }
                | ClientError::DeadlinePassed { .. }
                | ClientError::OutcomeUnknown { .. }
                | ClientError::RetriesSpent { .. }
                | ClientError::Overloaded { .. }
                | ClientError::Unavailable { .. },
            ) => {}
            Err(
                error @ (ClientError::Invalid(_)
                | ClientError::ConditionNotMet(_)
                | ClientError::ReadQuorumNotMet { .. }
                | ClientError::Incomplete(_)
                | ClientError::Internal { .. }),
            ) => panic!("a killed node cannot cause this error: {error}"),
        }
    }
    written
}

/// Kills the nodes in turn, evenly spread over the writes. Every second victim stays down until its peers hold hints
/// for it; the rest are restarted at once.
async fn kill_nodes_in_turn(cluster: &mut Cluster, run: &Run) {
    let client = cluster.client().await;
    for kill in 0..run.kills {
        let due = run.min_writes * (kill + 1) / (run.kills + 1);
        eventually("the next kill is due", || async {
            let completed = run.completed.load(Ordering::Relaxed);
            if completed >= due { Ok(()) } else { Err(format!("{completed} of {due} writes")) }
        })
        .await;
        let victim = kill % cluster.size() + 1;
        cluster.kill(victim);
        if kill % 2 == 1 {
            wait_for_hints(cluster, run, &client, victim).await;
        }
        cluster.restart(victim).await;
        run.killed.fetch_add(1, Ordering::Relaxed);
    }
}

async fn wait_for_hints(cluster: &Cluster, run: &Run, client: &Client, victim: usize) {
    cluster.wait_noticed_dead(victim).await;
    run.phase.fetch_add(1, Ordering::SeqCst);
    let target = cluster.id_of(client, victim);
    // Add to the current number of hints, because writes that timed out on the dead node have already left hints.
    let enough = cluster.hints_for(target).await + MIN_HINTS;
    eventually("the fallbacks hold hints", || async {
        let held = cluster.hints_for(target).await;
        if held >= enough { Ok(()) } else { Err(format!("{held} of {enough} for n{victim}")) }
    })
    .await;
    run.phase.fetch_add(1, Ordering::SeqCst);
}

/// Checks the copy of each primary. These keys were never read, so read repair cannot have helped.
async fn check_handed_off(cluster: &Cluster, client: &Client, hinted: &BTreeSet<usize>) {
    assert!(!hinted.is_empty(), "no write needed a hint");
    let sample = hinted.iter().copied().step_by(hinted.len().div_ceil(SAMPLE));
    let check = |number: usize| check_replicas(cluster, client, number);
    stream::iter(sample).map(check).buffer_unordered(CONCURRENT_READS).collect::<Vec<()>>().await;
}

async fn check_at_quorum(bucket: &Bucket, acknowledged: &BTreeSet<usize>) {
    let check = |number: usize| async move {
        let read = bucket.get(key(number)).r(level("quorum")).await.unwrap();
        assert_eq!(texts(&read), [value(number)], "key {}", key(number));
    };
    stream::iter(acknowledged.iter().copied()).map(check).buffer_unordered(CONCURRENT_READS).collect::<Vec<()>>().await;
}

async fn check_replicas(cluster: &Cluster, client: &Client, number: usize) {
    for primary in cluster.primaries(client, "ledger", &key(number)) {
        let own = cluster.own_copy(client, primary, "ledger", &key(number)).await.unwrap();
        assert_eq!(texts(&own), [value(number)], "key {} on n{primary}", key(number));
    }
}

fn key(number: usize) -> String {
    format!("k{number}")
}

fn value(number: usize) -> String {
    format!("value {number}")
}
