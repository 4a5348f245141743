//! The longest wait for a key after the coordinator of its transaction is killed or stopped.

use std::path::Path;

use rustix::process::Signal;
use starling_client::Bucket;
use starling_load::{Distribution, Load, Operation, Pace, Store, Workload};

use super::{LOAD_KEYS, Transfers};
use crate::args::LoadArgs;
use crate::failed_parts::FailedParts;
use crate::measure::{CLIENTS, failures};
use crate::page::Section;
use crate::report::{grouped, markdown, number};
use crate::scenarios::strict::pause::{AFTER_FAULT, BEFORE_FAULT, FAULTS, PAUSE_LIMIT, etcd_trial, longest_pause};
use crate::systems::{Etcd, NODES, Outcome, Peer as _, Setup, StarlingBank, System as _, failed, key_name};

/// With this many transfers in flight, a node nearly always coordinates one. More would make writes wait for the CPU.
const TELLERS: usize = 8;
const TITLES: [&str; 6] = ["fault", "write, ms", "transfer, ms", "failed transfers", "recoveries", "etcd, ms"];

/// Writes an account without changing its balance. Unlike a read, the write has to wait for an intent.
#[derive(Clone)]
struct Writer(Bucket);

pub async fn measure(args: &LoadArgs, data: &Path, parts: &FailedParts) -> anyhow::Result<Section> {
    let mut rows = vec![TITLES.map(str::to_owned).to_vec()];
    eprintln!("{}", TITLES.join(" | "));
    for (fault, signal) in FAULTS {
        for node in (1..=NODES).cycle().take(args.rounds as usize) {
            let mut row = vec![format!("{fault}, n{node}")];
            let trial = starling_trial(node, signal, parts).await;
            row.extend(parts.check("a trial of Starling", trial).unwrap_or_default());
            let mut pause = None;
            if Etcd::version().is_some() {
                pause =
                    parts.check("a trial of etcd", etcd_trial(signal, args, tempfile::tempdir_in(data)?.path()).await);
            }
            row.push(pause.map(number).unwrap_or_default());
            eprintln!("{}", row.join(" | "));
            rows.push(row);
        }
    }
    let text = format!(
        "{CLIENTS} clients write one account each, while {TELLERS} more clients make transfers among these accounts. \
         Then one node fails, and abandons the transactions that it coordinates. Each row is one trial, and has the \
         longest wait of any *write* and of any *transfer*. *Recoveries* counts how often another node finished an \
         intent or a commit in place of its coordinator. The last column is the longest wait of a write in etcd after \
         its leader gets the same signal, with the default election timeout.\n\n{}\n{}",
        markdown(&rows),
        Etcd::note(),
    );
    Ok(Section { text, chart: None })
}

/// Returns Starling's cells of the row. Nodes are numbered from 1.
async fn starling_trial(node: usize, signal: Signal, parts: &FailedParts) -> anyhow::Result<[String; 4]> {
    let accounts = CLIENTS as u64;
    let system = Transfers::open(StarlingBank::start(Setup::default(), accounts).await?, accounts).await?;
    let cluster = &system.bank.cluster;
    // The measurement begins before the fault, so that it includes the interrupted transfers.
    let (warm_up, duration) = (BEFORE_FAULT / 2, BEFORE_FAULT / 2 + AFTER_FAULT);
    let (workload, distribution) = (Workload::PUT, Distribution::Uniform);
    let load = Load { workload, distribution, keys: LOAD_KEYS, pace: Pace::Closed, warm_up, duration };
    let transfers = load.start(system.clients(TELLERS).await?);
    let writers = vec![Writer(cluster.bucket.clone()); CLIENTS];
    let pause = longest_pause(writers, PAUSE_LIMIT, cluster.pids()[node - 1], signal).await;
    let (pause, transfers) = (pause.map_err(|error| cluster.with_logs(error))?, transfers.finish().await?);
    system.audit(parts).await;
    let recoveries = cluster.counter("transaction_recoveries", (1..=NODES).filter(|other| *other != node)).await?;
    let slowest = transfers.micros_at(Operation::Put, 1.0) / 1e3;
    Ok([number(pause), number(slowest), grouped(failures(&transfers)), grouped(recoveries)])
}

impl Store for Writer {
    type ErrorKind = ();

    async fn get(&mut self, account: u64) -> Outcome {
        self.0.get(key_name(account)).await.map(drop).map_err(failed)
    }

    async fn put(&mut self, account: u64) -> Outcome {
        self.0.add(key_name(account), 0).await.map(drop).map_err(failed)
    }
}
