//! Tail latencies at a fixed rate, in the seconds around the fault of one node.
//!
//! `etcd.rs` measures the reference, and `tails.rs` writes the table. `clients.rs` is a scenario of its own, for the
//! Python and JavaScript clients.

pub mod clients;
mod etcd;
mod tails;

use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use tokio::time::sleep;

use self::tails::{Tail, Trial};
use crate::args::RunArgs;
use crate::failed_parts::FailedParts;
use crate::measure::{self, CLIENTS, Case, GETS, PUTS, WARM_UP, ready};
use crate::page::Section;
use crate::report::{grouped, markdown};
use crate::systems::{Etcd, Fault, OverHttp, Peer as _, SLOW_SYNC, Setup, StarlingCluster, System};

/// The length of a measurement, and the part of it that comes before the fault.
const WINDOW: Duration = Duration::from_secs(10);
const BEFORE_FAULT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Protocol {
    Native,
    Http,
}

pub async fn measure(args: &RunArgs, data: &Path, parts: &FailedParts) -> anyhow::Result<Section> {
    let mut rows = Vec::new();
    for &nodes in &args.nodes {
        for &protocol in &args.protocols {
            let is_wanted = |fault: &&Fault| nodes == args.nodes[0] || !matches!(fault, Fault::None | Fault::SlowDisk);
            let faults = args.faults.iter().filter(is_wanted);
            rows.extend(faults.map(|&fault| (usize::from(nodes), protocol, fault, Vec::new())));
        }
    }
    // The rows take turns, so that a slow minute of the machine hits only one round of a row.
    for _ in 0..args.load.rounds {
        for &mut (nodes, protocol, fault, ref mut rounds) in &mut rows {
            let trial = starling_trial(args, nodes, protocol, fault).await;
            rounds.extend(parts.check(&label(nodes, protocol, fault), trial));
        }
    }
    let trials: Vec<Trial> = rows.iter().filter_map(|(.., rounds)| Trial::of_rounds(rounds)).collect();
    let etcd = etcd::combined_trials(args, args.rate, data, parts).await;
    let text = format!(
        "Clients start {} requests per second for {} s, half gets and half puts. After {} s, one node is frozen with \
         SIGSTOP, is cut off from its peers and clients, or gets a disk whose syncs hang or take {} ms longer. The \
         Rust client knows all nodes, and HTTP requests go to the healthy nodes. Each row has {} trials on {} \
         keys. {} {}\n\n{}",
        grouped(args.rate.into()),
        WINDOW.as_secs(),
        BEFORE_FAULT.as_secs(),
        SLOW_SYNC.as_millis(),
        args.load.rounds,
        grouped(keys(args)),
        tails::LEGEND,
        Etcd::note(),
        markdown(&tails::rows(&trials, etcd.as_ref())),
    );
    Ok(Section { text, chart: Some(tails::chart(trials.iter().chain(&etcd))) })
}

/// Each trial has a new cluster, so that no node and no client remembers an earlier fault.
async fn starling_trial(args: &RunArgs, nodes: usize, protocol: Protocol, fault: Fault) -> anyhow::Result<Trial> {
    let (setup, keys) = (Setup { nodes, takes_faults: true, ..Setup::default() }, keys(args));
    let cluster = ready(StarlingCluster::start(setup, keys, args.load.values()).await?, keys).await?;
    let label = label(nodes, protocol, fault);
    let inject = cluster.keep_faulty(fault);
    let trial = match protocol {
        Protocol::Native => around_fault(&cluster, label, keys, args.rate, inject).await,
        Protocol::Http => around_fault(&OverHttp(&cluster), label, keys, args.rate, inject).await,
    };
    trial.map_err(|error| cluster.with_logs(error))
}

fn label(nodes: usize, protocol: Protocol, fault: Fault) -> String {
    let client = match protocol {
        Protocol::Native => "Rust",
        Protocol::Http => "HTTP",
    };
    format!("{nodes} nodes, {client}, {}", fault.text())
}

/// There are few keys, because each trial has to write them.
fn keys(args: &RunArgs) -> u64 {
    (args.load.keys / 20).max(CLIENTS as u64)
}

/// Gets and puts have separate clients, so that gets never wait behind puts.
async fn around_fault(
    system: &impl System,
    label: String,
    keys: u64,
    rate: u32,
    inject: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<Trial> {
    // The disk must not still be busy with the files of this cluster or of the previous trial.
    rustix::fs::sync();
    let run = |case: Case| measure::measure(system, Case { rate: Some(f64::from(rate) / 2.0), ..case }, keys, WINDOW);
    let fault = async {
        sleep(WARM_UP + BEFORE_FAULT).await;
        inject.await
    };
    let (gets, puts) = tokio::select! {
        Err(error) = fault => return Err(error),
        runs = async { tokio::try_join!(run(GETS), run(PUTS)) } => runs?,
    };
    let trial = Trial { label, gets: Tail::of_run(&gets), puts: Tail::of_run(&puts) };
    eprintln!("{trial}");
    Ok(trial)
}
