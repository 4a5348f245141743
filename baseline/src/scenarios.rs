//! Starling under other conditions than three healthy nodes with all data in their caches.

use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;
use starling_load::Operation;
use tokio::time::sleep;

use crate::args::CompareArgs;
use crate::measure::{Case, Run, WARM_UP, filled, measure};
use crate::report::{self, markdown, median, number};
use crate::systems::{Fault, GroupCommit, Setup, StarlingCluster, System};

const CLIENTS: usize = 64;
/// For 15 nodes: the same number for each node as in a cluster of three.
const MORE_CLIENTS: usize = 5 * CLIENTS;
/// Nodes and clients.
const CLUSTER_SIZES: [(usize, usize); 5] =
    [(3, CLIENTS), (5, CLIENTS), (9, CLIENTS), (15, CLIENTS), (15, MORE_CLIENTS)];
/// A scenario has this many times more keys than `--keys`, or fewer.
const KEY_FACTOR: u64 = 10;
/// Requests a second beside a faulty node: few enough that none waits for the processor.
const FAULT_RATE: f64 = 500.0;
/// Nodes and clients notice a fault, or its end, within this time.
const DETECTION: Duration = Duration::from_secs(4);
const IDLE_RATE: f64 = 100.0;
const SMALL_CACHE: usize = 64 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// Clusters of 3, 5, 9 and 15 nodes
    Growth,
    /// One of three nodes is paused, or has a slow disk
    Faults,
    /// Ten times the keys, and a cache of 64 MiB
    Large,
    /// A hundred times the keys, and a cache of 64 MiB
    Huge,
}

/// One run of a scenario.
#[derive(Debug, Serialize)]
pub struct Sample {
    condition: String,
    processes: usize,
    #[serde(flatten)]
    run: Run,
}

type Column = (&'static str, fn(&Sample) -> f64);

const RATE: Column = ("per second", |sample| sample.run.per_second);
const P50: Column = ("p50, µs", |sample| sample.run.p50_micros);
const P99: Column = ("p99, µs", |sample| sample.run.p99_micros);
const SLOWEST: Column = ("slowest, µs", |sample| sample.run.max_micros);
const CPU: Column = ("CPU, µs", |sample| sample.run.cpu_micros);
const SWITCHES: Column = ("context switches", |sample| sample.run.context_switches);
const MEMORY: Column = ("MiB per process", |sample| (sample.run.resident_bytes >> 20) as f64 / sample.processes as f64);

impl Scenario {
    /// `data` exists, and is removed by the caller.
    pub async fn measure(self, args: &CompareArgs, data: &Path) -> anyhow::Result<Vec<Sample>> {
        let keys = match self {
            Scenario::Growth | Scenario::Faults => (args.keys / KEY_FACTOR).max(MORE_CLIENTS as u64),
            Scenario::Large => args.keys * KEY_FACTOR,
            Scenario::Huge => args.keys * KEY_FACTOR * KEY_FACTOR,
        };
        let rate = (self == Scenario::Faults).then_some(FAULT_RATE);
        let mut sampler = Sampler { args, keys, clients: CLIENTS, rate, samples: Vec::new() };
        match self {
            Scenario::Growth => sampler.growth().await?,
            Scenario::Faults => sampler.faults().await?,
            Scenario::Large | Scenario::Huge => sampler.large(data).await?,
        }
        Ok(sampler.samples)
    }

    /// The medians for each operation and condition. The ratio compares the first column with the first condition.
    pub fn table(self, samples: &[Sample]) -> String {
        let (title, [compared, second, third]) = match self {
            Scenario::Growth => ("More nodes on the same machine", [CPU, SWITCHES, RATE]),
            Scenario::Faults => ("One faulty node of three", [P99, P50, SLOWEST]),
            Scenario::Large => ("Ten times the keys", [RATE, CPU, MEMORY]),
            Scenario::Huge => ("A hundred times the keys", [RATE, CPU, MEMORY]),
        };
        let mut rows = vec![["", "", compared.0, "ratio", second.0, third.0, "errors"].map(str::to_owned).to_vec()];
        for operation in [Operation::Get, Operation::Put] {
            let groups = by_condition(samples, operation);
            let value = |group: &[&Sample], (_, of): Column| median(group.iter().copied().map(of)).unwrap_or(0.0);
            for group in &groups {
                let ratio = value(group, compared) / value(&groups[0], compared);
                let numbers = [value(group, compared), ratio, value(group, second), value(group, third)].map(number);
                let errors: u64 = group.iter().map(|sample| sample.run.errors).sum();
                let names = [operation.name().to_owned(), group[0].condition.clone()];
                rows.push(names.into_iter().chain(numbers).chain([errors.to_string()]).collect());
            }
        }
        format!("**{title}**\n\n{}", markdown(&rows))
    }
}

/// In the order of their first runs.
fn by_condition(samples: &[Sample], operation: Operation) -> Vec<Vec<&Sample>> {
    let mut groups: Vec<Vec<&Sample>> = Vec::new();
    for sample in samples.iter().filter(|sample| sample.run.case.operation == operation) {
        match groups.iter_mut().find(|group| group[0].condition == sample.condition) {
            Some(group) => group.push(sample),
            None => groups.push(vec![sample]),
        }
    }
    groups
}

struct Sampler<'a> {
    args: &'a CompareArgs,
    keys: u64,
    clients: usize,
    rate: Option<f64>,
    samples: Vec<Sample>,
}

impl Sampler<'_> {
    /// The clusters do not take turns, because the idle ones would gossip on the same processors.
    async fn growth(&mut self) -> anyhow::Result<()> {
        for (nodes, clients) in CLUSTER_SIZES {
            self.clients = clients;
            let cluster = self.start(Setup { nodes, ..Setup::default() }).await?;
            for _ in 0..self.args.rounds() {
                self.each_operation(&cluster, &format!("{nodes} nodes, {clients} clients")).await?;
            }
        }
        Ok(())
    }

    async fn faults(&mut self) -> anyhow::Result<()> {
        let cluster = self.start(Setup { takes_faults: true, ..Setup::default() }).await?;
        for _ in 0..self.args.rounds() {
            self.each_operation(&cluster, "healthy").await?;
            self.with_fault(&cluster, Fault::SlowDisk, "slow disk").await?;
            self.with_fault(&cluster, Fault::Pause, "paused").await?;
            sleep(DETECTION).await;
        }
        Ok(())
    }

    async fn with_fault(&mut self, cluster: &StarlingCluster, fault: Fault, name: &str) -> anyhow::Result<()> {
        let inject = async {
            sleep(WARM_UP).await;
            cluster.inject(fault).await?;
            loop {
                sleep(DETECTION).await;
                if matches!(fault, Fault::SlowDisk) {
                    cluster.inject(fault).await?;
                }
            }
        };
        let runs = async {
            self.run(cluster, &format!("{name}, during detection"), Operation::Put, DETECTION).await?;
            self.each_operation(cluster, name).await
        };
        tokio::select! {
            failed = inject => return failed,
            measured = runs => measured?,
        }
        cluster.heal(fault).await
    }

    async fn large(&mut self, data: &Path) -> anyhow::Result<()> {
        let cluster = self.start(Setup { cache_bytes: SMALL_CACHE, ..Setup::default() }).await?;
        let rocksdb =
            filled(GroupCommit::open(&data.join(self.keys.to_string()), SMALL_CACHE, self.args.values())?, self.keys)
                .await?;
        for _ in 0..self.args.rounds() {
            self.each_operation(&rocksdb, "one RocksDB, in the process of the clients").await?;
            self.each_operation(&cluster, "Starling").await?;
        }
        self.rate = Some(IDLE_RATE);
        for _ in 0..self.args.rounds() {
            self.run(&cluster, "Starling, nearly idle afterwards", Operation::Get, self.args.duration()).await?;
        }
        Ok(())
    }

    async fn start(&self, setup: Setup) -> anyhow::Result<StarlingCluster> {
        eprintln!("starting {} nodes and writing {} keys", setup.nodes, self.keys);
        filled(StarlingCluster::start(setup, self.keys, self.args.values()).await?, self.keys).await
    }

    async fn each_operation(&mut self, system: &impl System, condition: &str) -> anyhow::Result<()> {
        for operation in &self.args.only {
            self.run(system, condition, *operation, self.args.duration()).await?;
        }
        Ok(())
    }

    async fn run(
        &mut self,
        system: &impl System,
        condition: &str,
        operation: Operation,
        duration: Duration,
    ) -> anyhow::Result<()> {
        let run =
            measure(system, Case { operation, clients: self.clients, rate: self.rate }, self.keys, duration).await?;
        eprintln!("{}  ({condition})", report::line(&run));
        self.samples.push(Sample { condition: condition.to_owned(), processes: system.pids().len(), run });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::run;
    use crate::systems::Name;

    #[test]
    fn each_condition_is_compared_with_the_first_one() {
        let sample = |(condition, rate): (&str, f64)| Sample {
            condition: condition.to_owned(),
            processes: 2,
            run: run(Name::Starling, rate),
        };
        let table = Scenario::Large.table(&[("b", 400.0), ("a", 100.0), ("b", 400.0), ("a", 300.0)].map(sample));
        let last: Vec<&str> = table.lines().last().unwrap().split('|').map(str::trim).collect();
        assert_eq!(last, ["", "put", "a", "200", "0.50", "80.0", "32.0", "0", ""]);
    }
}
