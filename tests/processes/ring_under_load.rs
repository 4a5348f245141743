//! Layout changes under load: nodes join, change their weight, leave and are replaced, and a random node is killed during each
//! change. The checker verifies every answer, and the final state of all nodes.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_checker::Assertion::{
    AcknowledgedWriteLost, DeleteUndone, HintsLeft, ReplicasDiffer, Resurrected, StaleRead,
};
use starling_core::change::Change;
use starling_core::layout::LayoutVersion;
use starling_core::name::NodeName;
use starling_tests::{Bucket, Cluster, Recorder, eventually, level, short_or_soak};
use tokio::task::JoinSet;

/// The number of clients, each with its own connections, and the concurrent requests per client.
const CLIENTS: usize = 3;
const REQUESTS_PER_CLIENT: usize = 3;
/// Shares no factor with ten, so that each key gets both puts and deletes.
const KEYS: usize = 499;
/// The deadline of a request, and the longest time without any acknowledged write.
const TIMEOUT: Duration = Duration::from_secs(5);

/// What the concurrent writers report.
struct Load {
    begun: AtomicUsize,
    acknowledged: AtomicUsize,
    failed: AtomicUsize,
    is_over: AtomicBool,
    /// The time of the last acknowledged write, and the longest time between two acknowledged writes.
    pause: Mutex<(Instant, Duration)>,
    /// The longest time that one writer had to wait for its next acknowledged write.
    longest_pause_of_one: Mutex<Duration>,
}

impl Load {
    fn new() -> Arc<Load> {
        Arc::new(Load {
            begun: AtomicUsize::new(0),
            acknowledged: AtomicUsize::new(0),
            failed: AtomicUsize::new(0),
            is_over: AtomicBool::new(false),
            pause: Mutex::new((Instant::now(), Duration::ZERO)),
            longest_pause_of_one: Mutex::default(),
        })
    }

    /// Reads and writes with strict quorums until the end of the test. One write in ten is a delete.
    async fn run_writer(self: Arc<Self>, bucket: Bucket) {
        let mut since = Instant::now();
        while !self.is_over.load(Ordering::Relaxed) {
            let number = self.begun.fetch_add(1, Ordering::Relaxed);
            let key = format!("k{}", number % KEYS);
            let read = bucket.get(key.clone()).pr(level("quorum")).timeout(TIMEOUT).await;
            let context = read.ok().and_then(|got| got.context());
            // A retried delete without a context may remove any later value, so it would excuse stale reads.
            let is_delete = number % 10 == 9 && context.is_some();
            let write = if is_delete { bucket.delete(key) } else { bucket.put(key, format!("v{number}")) };
            match write.context(context).pw(level("quorum")).timeout(TIMEOUT).await {
                Ok(_) => {
                    self.note_pause_of_one(std::mem::replace(&mut since, Instant::now()));
                    self.note_acknowledged();
                }
                Err(_) => drop(self.failed.fetch_add(1, Ordering::Relaxed)),
            }
        }
        self.note_pause_of_one(since);
    }

    fn note_pause_of_one(&self, since: Instant) {
        let mut longest = self.longest_pause_of_one.lock().unwrap();
        *longest = longest.max(since.elapsed());
    }

    fn note_acknowledged(&self) {
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
        let mut pause = self.pause.lock().unwrap();
        *pause = (Instant::now(), pause.1.max(pause.0.elapsed()));
    }

    async fn wait_for(&self, more: usize) {
        let due = self.acknowledged.load(Ordering::Relaxed) + more;
        eventually("the writes continue", || async {
            let acknowledged = self.acknowledged.load(Ordering::Relaxed);
            if acknowledged >= due { Ok(()) } else { Err(format!("{acknowledged} of {due}")) }
        })
        .await;
    }
}

/// A random number that is less than `below`.
fn random(below: usize) -> usize {
    usize::try_from(RandomState::new().hash_one(below) % below as u64).unwrap()
}

/// Changes the layout. During the change, one of the new members is killed and restarted.
async fn change_with_a_crash(
    cluster: &mut Cluster,
    load: &Load,
    through: usize,
    changes: Vec<Change>,
    members: &[usize],
) {
    let writes = short_or_soak(200, 3000);
    load.wait_for(writes).await;
    let victim = members[random(members.len())];
    println!("{changes:?}, while n{victim} is killed");
    let version = cluster.change(through, changes.clone()).await;
    load.wait_for(random(writes)).await;
    cluster.kill(victim);
    load.wait_for(writes).await;
    for change in changes {
        match change {
            Change::Join { name, .. } => cluster.mark_joined(number(&name)),
            Change::Leave(name) | Change::Remove(name) => cluster.mark_left(number(&name)),
            _ => {}
        }
    }
    cluster.restart(victim).await;
    wait_settled(cluster, members, version).await;
    load.wait_for(writes).await;
}

async fn wait_settled(cluster: &Cluster, nodes: &[usize], version: LayoutVersion) {
    for index in nodes {
        cluster.wait_settled(*index, version).await;
    }
}

fn number(name: &NodeName) -> usize {
    name.as_str()[1..].parse().unwrap()
}

fn join(index: usize) -> Change {
    Change::Join { name: Cluster::name(index), weight: 1 }
}

fn leave(index: usize) -> Change {
    Change::Leave(Cluster::name(index))
}

fn weigh(index: usize, weight: u32) -> Change {
    Change::Weigh { name: Cluster::name(index), weight }
}

#[tokio::test(flavor = "multi_thread")]
async fn layout_changes_under_load_lose_no_acknowledged_write_although_nodes_crash() {
    let mut cluster = Cluster::start_with_spares(3, 7).await;
    let (recorder, load) = (Recorder::default(), Load::new());
    let mut writers = JoinSet::new();
    for _ in 0..CLIENTS {
        let client = cluster.client().await;
        for _ in 0..REQUESTS_PER_CLIENT {
            writers.spawn(Arc::clone(&load).run_writer(recorder.session(&client).bucket("carts")));
        }
    }

    // Three members become six in one commit, two get another weight, and two leave.
    let six = [1, 2, 3, 4, 5, 6];
    change_with_a_crash(&mut cluster, &load, 1, [4, 5, 6].map(join).into(), &six).await;
    change_with_a_crash(&mut cluster, &load, 2, vec![weigh(4, 3), weigh(5, 2)], &six).await;
    let four = [3, 4, 5, 6];
    change_with_a_crash(&mut cluster, &load, 6, vec![leave(1), leave(2)], &four).await;

    // One member loses its disk for good and is replaced.
    let client = cluster.client().await;
    cluster.kill(3);
    cluster.wipe(3);
    recorder.lost_disk(&cluster, &client, 3);
    cluster.wait_noticed_dead(3).await;
    let replaced = vec![join(7), Change::Remove(Cluster::name(3))];
    change_with_a_crash(&mut cluster, &load, 4, replaced, &[4, 5, 6, 7]).await;

    load.is_over.store(true, Ordering::Relaxed);
    writers.join_all().await;
    let [acknowledged, failed] = [&load.acknowledged, &load.failed].map(|count| count.load(Ordering::Relaxed));
    let (_, longest) = *load.pause.lock().unwrap();
    let longest_of_one = *load.longest_pause_of_one.lock().unwrap();
    println!(
        "{acknowledged} writes acknowledged, {failed} failed; the longest pause was {longest:?}, and {longest_of_one:?} for one writer"
    );
    assert!(longest < TIMEOUT, "no write was acknowledged for {longest:?}");
    // Allow time for two attempts, each with a read and a write that reach their deadlines.
    assert!(longest_of_one < TIMEOUT * 4, "one writer had no acknowledged write for {longest_of_one:?}");
    // Some failures are expected, because keys with two dead primaries cannot be written for a while.
    assert!(failed < acknowledged / 5, "{failed} writes failed");

    let about = [AcknowledgedWriteLost, DeleteUndone, HintsLeft, ReplicasDiffer, Resurrected, StaleRead];
    recorder.judge(&mut cluster, &about).await;
    for index in [4, 5, 6, 7] {
        cluster.verify(index).await;
    }
    // A node that has left can have hints for the lost disk. It can deliver them only after the member was replaced.
    for index in [1, 2] {
        eventually(&format!("n{index} has left and handed off everything"), || async {
            match cluster.verify(index).await {
                0 => Ok(()),
                bytes => Err(format!("{bytes} bytes")),
            }
        })
        .await;
    }
}
