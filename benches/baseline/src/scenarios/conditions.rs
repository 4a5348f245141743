//! Single requests under other conditions: more nodes, a faulty node, or more data than memory.

use std::path::Path;
use std::thread::available_parallelism;
use std::time::Duration;

use starling_load::Operation;
use tokio::runtime::Builder;
use tokio::task::block_in_place;
use tokio::time::sleep;

use super::Outcome;
use crate::args::LoadArgs;
use crate::measure::{Case, WARM_UP, filled};
use crate::page_cache::evict_tables;
use crate::samples::{self, CPU, Column, MEMORY, P50, P99, RATE, SLOWEST, SWITCHES, Sample};
use crate::systems::{Fault, GroupCommit, Setup, StarlingCluster, System};

const CLIENTS: usize = 64;
/// The number of clients that gives 15 nodes as many clients per node as the three-node cluster has.
const MORE_CLIENTS: usize = 5 * CLIENTS;
/// Pairs of a number of nodes and a number of clients.
const CLUSTER_SIZES: [(usize, usize); 5] =
    [(3, CLIENTS), (5, CLIENTS), (9, CLIENTS), (15, CLIENTS), (15, MORE_CLIENTS)];
/// The factor by which scenarios multiply or divide `--keys`.
const KEY_FACTOR: u64 = 10;
/// The load in ops/s while a node is faulty. It is low enough that no request waits for a CPU.
const FAULT_RATE: f64 = 500.0;
/// Nodes and clients notice a fault, or its end, within this time.
const DETECTION: Duration = Duration::from_secs(4);
const IDLE_RATE: f64 = 100.0;
const SMALL_CACHE: usize = 64 << 20;

pub async fn growth(args: &LoadArgs) -> anyhow::Result<Outcome> {
    let mut sampler = Sampler::new(args, fewer_keys(args));
    sampler.growth().await?;
    Ok(sampler.outcome("More nodes on the same machine", [CPU, SWITCHES, RATE]))
}

pub async fn faults(args: &LoadArgs) -> anyhow::Result<Outcome> {
    let mut sampler = Sampler { rate: Some(FAULT_RATE), ..Sampler::new(args, fewer_keys(args)) };
    sampler.faults().await?;
    Ok(sampler.outcome("One faulty node of three", [P99, P50, SLOWEST]))
}

pub async fn large(args: &LoadArgs, data: &Path) -> anyhow::Result<Outcome> {
    let mut sampler = Sampler::new(args, args.keys * KEY_FACTOR);
    sampler.large(data).await?;
    Ok(sampler.outcome("Ten times the keys", [RATE, CPU, MEMORY]))
}

pub async fn huge(args: &LoadArgs, data: &Path) -> anyhow::Result<Outcome> {
    let mut sampler = Sampler::new(args, args.keys * KEY_FACTOR * KEY_FACTOR);
    sampler.large(data).await?;
    Ok(sampler.outcome("A hundred times the keys", [RATE, CPU, MEMORY]))
}

fn fewer_keys(args: &LoadArgs) -> u64 {
    (args.keys / KEY_FACTOR).max(MORE_CLIENTS as u64)
}

struct Sampler<'a> {
    args: &'a LoadArgs,
    keys: u64,
    clients: usize,
    rate: Option<f64>,
    samples: Vec<Sample>,
}

impl Sampler<'_> {
    fn new(args: &LoadArgs, keys: u64) -> Sampler<'_> {
        Sampler { args, keys, clients: CLIENTS, rate: None, samples: Vec::new() }
    }

    fn outcome(self, title: &str, columns: [Column; 3]) -> Outcome {
        let details = samples::table(title, columns, &self.samples);
        Outcome { sizes: self.args.describe(self.keys), aims: Vec::new(), details, samples: self.samples }
    }

    /// Measures one cluster size after another. Unlike other systems they do not run in turns, because the idle
    /// clusters would use CPU for gossip.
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
        let cluster = self.start(Setup { cache_bytes: Some(SMALL_CACHE), ..Setup::default() }).await?;
        let folder = data.join(self.keys.to_string());
        let rocksdb = GroupCommit::open(&folder, &cluster.store_folder()?, SMALL_CACHE, self.args.values())?;
        let rocksdb = filled(rocksdb, self.keys).await?;
        for operation in (0..self.args.rounds()).flat_map(|_| self.args.only.iter().copied()) {
            evict_tables(&folder)?;
            self.run_rocksdb(&rocksdb, operation)?;
            evict_tables(&cluster.folder())?;
            self.run(&cluster, "Starling", operation, self.args.duration()).await?;
        }
        self.rate = Some(IDLE_RATE);
        for _ in 0..self.args.rounds() {
            self.run(&cluster, "Starling, nearly idle afterwards", Operation::Get, self.args.duration()).await?;
        }
        Ok(())
    }

    /// Measures RocksDB alone. A get blocks its thread on the disk, so each reading client gets its own thread.
    fn run_rocksdb(&mut self, rocksdb: &GroupCommit, operation: Operation) -> anyhow::Result<()> {
        let threads = if operation == Operation::Get { self.clients } else { available_parallelism()?.get() };
        let run = self.run(rocksdb, "one RocksDB, in the process of the clients", operation, self.args.duration());
        block_in_place(|| Builder::new_multi_thread().worker_threads(threads).enable_all().build()?.block_on(run))
    }

    async fn start(&self, setup: Setup<'_>) -> anyhow::Result<StarlingCluster> {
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
        let case = Case { operation, clients: self.clients, rate: self.rate };
        self.samples.push(Sample::take(system, condition, case, self.keys, duration).await?);
        Ok(())
    }
}
