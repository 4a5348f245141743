//! The longest time that a write waits after one node of three is killed or stopped.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use futures::future::try_join_all;
use rustix::process::Signal;
use starling_load::Store;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::args::LoadArgs;
use crate::measure::CLIENTS;
use crate::process::send_signal;
use crate::report::{markdown, number};
use crate::systems::{Etcd, Peer as _, StarlingCluster, System as _};

pub const FAULTS: [(&str, Signal); 2] = [("`kill -9`", Signal::KILL), ("SIGSTOP", Signal::STOP)];
const TRIALS: usize = 2;
pub const BEFORE_FAULT: Duration = Duration::from_secs(1);
pub const AFTER_FAULT: Duration = Duration::from_secs(5);
/// The time between two writes of a client. The load is light, so that a pause is not a wait for the CPU.
const INTERVAL: Duration = Duration::from_millis(50);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// A longer pause ends the benchmark with an error.
pub const PAUSE_LIMIT: Duration = Duration::from_secs(30);

/// Each trial has a new cluster, so that no node and no client remembers an earlier fault.
pub async fn measure(args: &LoadArgs, data: &Path) -> anyhow::Result<String> {
    let mut rows = vec![["fault", "Starling, ms", "etcd, ms"].map(str::to_owned).to_vec()];
    for (fault, signal) in FAULTS {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for node in 0..TRIALS {
            ours.push(starling_trial(node, signal, args).await?);
            theirs.push(etcd_trial(signal, args, tempfile::tempdir_in(data)?.path()).await?);
            eprintln!("pause after {fault}: Starling {:.0} ms, etcd {:.0} ms", ours[node], theirs[node]);
        }
        let list = |pauses: Vec<f64>| pauses.into_iter().map(number).collect::<Vec<_>>().join("; ");
        rows.push(vec![fault.to_owned(), list(ours), list(theirs)]);
    }
    Ok(format!(
        "The next table has the longest wait of any write after one server fails, in {TRIALS} trials. The fault hits \
         another Starling node in each trial, and always etcd's leader. etcd has its default election timeout.\n\n{}",
        markdown(&rows)
    ))
}

async fn starling_trial(node: usize, signal: Signal, args: &LoadArgs) -> anyhow::Result<f64> {
    let cluster = StarlingCluster::start_strict(CLIENTS as u64, args.values()).await?;
    // The client library turns to another node by itself.
    longest_pause(cluster.clients(CLIENTS).await?, PAUSE_LIMIT, cluster.pids()[node], signal).await
}

/// The clients use only the followers, so they lose no time in finding a member that works.
pub async fn etcd_trial(signal: Signal, args: &LoadArgs, dir: &Path) -> anyhow::Result<f64> {
    let etcd = Etcd::start(dir, args.values()).await?;
    let clients = etcd.followers().await?.into_iter().cycle().take(CLIENTS).collect();
    longest_pause(clients, Etcd::PATIENCE, etcd.leader_pid(), signal).await
}

/// Returns milliseconds. Each client has its own key, so the keys of healthy nodes cannot hide a pause.
pub async fn longest_pause(
    clients: Vec<impl Store>,
    patience: Duration,
    pid: u32,
    signal: Signal,
) -> anyhow::Result<f64> {
    let fault_at = Instant::now() + BEFORE_FAULT;
    let fault = async {
        sleep_until(fault_at).await;
        send_signal(pid, signal)
    };
    Ok(tokio::try_join!(longest_pause_after(fault_at, clients, patience), fault)?.0)
}

/// Like [`longest_pause`], if the caller injects the fault.
pub async fn longest_pause_after(
    fault_at: Instant,
    clients: Vec<impl Store>,
    patience: Duration,
) -> anyhow::Result<f64> {
    let writers = (0..).zip(clients).map(|(key, client)| slowest_write(client, key, patience, fault_at));
    let pauses = try_join_all(writers).await?;
    Ok(pauses.into_iter().max().unwrap_or_default().as_secs_f64() * 1e3)
}

/// The longest time after the fault from the first attempt of a write to its acknowledgement.
async fn slowest_write(
    mut client: impl Store,
    key: u64,
    patience: Duration,
    fault_at: Instant,
) -> anyhow::Result<Duration> {
    let mut slowest = Duration::ZERO;
    sleep(INTERVAL.mul_f64(key as f64 / CLIENTS as f64)).await;
    while Instant::now() < fault_at + AFTER_FAULT {
        let started = Instant::now().max(fault_at);
        while !matches!(timeout(patience, client.put(key)).await, Ok(Ok(()))) {
            ensure!(started.elapsed() < PAUSE_LIMIT, "a write has not succeeded within {PAUSE_LIMIT:?}");
            sleep(RETRY_PAUSE).await;
        }
        slowest = slowest.max(started.elapsed());
        sleep(INTERVAL).await;
    }
    Ok(slowest)
}
