//! Runs the same scenario in clusters of several sizes, prints the [`traffic`] of their nodes, and checks it against the
//! [`bounds`].

mod bounds;
mod traffic;

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use starling_core::token::PartitionCount;

use crate::arguments::Scale;
use crate::logs::Logs;
use crate::run::Simulation;
use crate::scenario::{ScalePhase, Scenario};
use crate::transcript::{Transcript, Verbosity};
use crate::workload::{self, Sloppiness};

use bounds::SERVICES;
use traffic::Rates;
pub use traffic::{CONNECT, GOSSIP, Traffic, TrafficCounter};

/// Fewer than in production, because the final scans visit each partition.
const PARTITIONS_PER_MEMBER: usize = 4;

/// By how much the writer jobs for a removed tombstone may exceed those of the first size.
const MAX_GC_GROWTH: f64 = 1.5;

#[derive(Serialize, Deserialize)]
struct Measurement {
    members: usize,
    /// The verdict, if the run has failed.
    failure: Option<String>,
    traffic: Traffic,
    gc_work: GcWork,
}

#[derive(Default, Serialize, Deserialize)]
pub struct GcWork {
    pub writer_jobs: u64,
    /// Tombstones and expired values, once for each replica.
    pub removed_copies: u64,
}

impl GcWork {
    fn jobs_per_copy(&self) -> f64 {
        self.writer_jobs as f64 / self.removed_copies.max(1) as f64
    }
}

/// Returns whether all sizes have kept the invariants and the bounds.
///
/// # Errors
/// If a run cannot be started, or crashes.
pub fn run(arguments: &Scale) -> anyhow::Result<bool> {
    let runs = match arguments.nodes[..] {
        [members] => vec![measure(members, arguments)],
        _ => {
            anyhow::ensure!(!arguments.trace, "--trace needs a single size, such as --nodes 10");
            let runs = arguments.nodes.iter().map(|members| measure_in_subprocess(*members, arguments.seed));
            runs.collect::<anyhow::Result<_>>()?
        }
    };
    if arguments.json {
        println!("{}", serde_json::to_string(&runs)?);
        return Ok(true);
    }
    println!("Sent per node and second: messages (mean, busiest node), then bytes (mean, busiest node)");
    ScalePhase::ALL.into_iter().for_each(|phase| print_phase(phase, &runs));
    let mut failures: Vec<String> = runs.iter().flat_map(Measurement::failures).collect();
    println!("\nWriter jobs of tombstone GC for each removed copy");
    for Measurement { members, gc_work, .. } in &runs {
        println!("{members:>4} nodes: {:.2}, of {} copies", gc_work.jobs_per_copy(), gc_work.removed_copies);
        if gc_work.jobs_per_copy() > MAX_GC_GROWTH * runs[0].gc_work.jobs_per_copy() {
            failures.push(format!("{members} nodes: the writer jobs of tombstone GC grow with the cluster"));
        }
    }
    println!(
        "\n{}",
        if failures.is_empty() { "all invariants and bounds hold".to_owned() } else { failures.join("\n") }
    );
    Ok(failures.is_empty())
}

fn measure(members: usize, arguments: &Scale) -> Measurement {
    let partitions = (members * PARTITIONS_PER_MEMBER).next_power_of_two() as u32;
    workload::set_partitions(PartitionCount::try_from(partitions).expect("a power of two"));
    // Only the scans of sloppy buckets send pings.
    workload::set_sloppiness(Sloppiness::Buckets);
    let transcript = Transcript::new(if arguments.trace { Verbosity::Main } else { Verbosity::Silent }, None);
    if arguments.trace {
        tracing::subscriber::set_global_default(Logs(transcript.clone())).expect("there is no other subscriber");
    }
    let (verdict, traffic, gc_work) =
        Simulation::new(&[Scenario::large(arguments.seed, members)], &transcript).run_large();
    eprintln!("{members} nodes: {:.1?} simulated, {} checks by the witness", verdict.simulated, verdict.witness_checks);
    Measurement { members, failure: (!verdict.passed()).then(|| verdict.to_string()), traffic, gc_work }
}

fn measure_in_subprocess(members: usize, seed: u64) -> anyhow::Result<Measurement> {
    let mut command = Command::new(std::env::current_exe().context("cannot find the path of this program")?);
    command.args(["scale", "--json", &format!("--nodes={members}"), &format!("--seed={seed}")]);
    let output = command.stderr(Stdio::inherit()).output().context("cannot start a run")?;
    let [run]: [Measurement; 1] =
        serde_json::from_slice(&output.stdout).with_context(|| format!("the run with {members} nodes has crashed"))?;
    Ok(run)
}

fn print_phase(phase: ScalePhase, runs: &[Measurement]) {
    let sizes: String = runs.iter().map(|run| format!(" |{:>24} nodes", run.members)).collect();
    println!("\n{:<24}{sizes}", format!("{phase:?}"));
    let print_row = |name: &str, is_selected: &dyn Fn(&str) -> bool| {
        let cells = runs.iter().map(|run| run.traffic.rates(phase, is_selected)).map(|Rates { messages, bytes }| {
            format!(" |{:>7.1}{:>7.0}{:>8.0}{:>8.0}", messages.mean, messages.busiest, bytes.mean, bytes.busiest)
        });
        println!("{name:<24}{}", cells.collect::<String>());
    };
    for service in &SERVICES {
        let kinds = runs.iter().flat_map(|run| run.traffic.kinds(phase));
        let kinds: BTreeSet<&str> = kinds.filter(|kind| service.includes(kind)).collect();
        if !kinds.is_empty() {
            print_row(service.name, &|kind| service.includes(kind));
        }
        for kind in kinds.into_iter().filter(|kind| *kind != service.name) {
            print_row(&format!("  {kind}"), &|other| other == kind);
        }
    }
    print_row("total", &|_| true);
}

impl Measurement {
    fn failures(&self) -> Vec<String> {
        let members = self.members;
        let mut failures = Vec::from_iter(self.failure.iter().map(|verdict| format!("{members} nodes: {verdict}")));
        for phase in ScalePhase::ALL {
            for service in &SERVICES {
                let excesses = service.excesses(&self.traffic.rates(phase, |kind| service.includes(kind)), members);
                failures.extend(excesses.iter().map(|excess| format!("{members} nodes, {phase:?}, {excess}")));
            }
        }
        failures
    }
}
