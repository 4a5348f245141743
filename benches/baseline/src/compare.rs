//! Starts all systems, and measures them in turn.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use serde::Serialize;
use starling_load::Operation;

use crate::args::{CompareArgs, LoadArgs};
use crate::instructions;
use crate::local_store::CACHE_BYTES;
use crate::machine::Machine;
use crate::measure::{Case, Run, filled, measure};
use crate::page;
use crate::report::{self, median};
use crate::samples::Sample;
use crate::systems::{BareCluster, EchoServer, GroupCommit, Name, Redis, Setup, StarlingCluster, System};

/// Redis is measured with this number of clients only.
const REDIS_CLIENTS: usize = 64;

struct Systems {
    starling: StarlingCluster,
    bare: BareCluster,
    echo: EchoServer,
    commit: GroupCommit,
    redis: Option<Redis>,
}

/// The JSON that `--output` writes.
#[derive(Serialize)]
struct Results<'a> {
    machine: &'a Machine,
    starling: &'a str,
    keys: u64,
    value_bytes: u32,
    runs: &'a [Run],
    scenarios: &'a [Sample],
}

pub async fn compare(args: CompareArgs) -> anyhow::Result<()> {
    if let Some(page) = &args.write {
        page::check(page)?;
    }
    let machine = Machine::this()?;
    let (load, data) = (&args.load, args.load.data_folder()?);

    let systems = Systems::start(load, data.path()).await?;
    let mut runs = systems.measure(load).await?;
    if args.open {
        runs.extend(systems.measure_open(&runs, load).await?);
    }
    let mut text = format!("{}\n\n{}", summary(load, &machine, &systems), report::tables(&runs));
    println!("{text}");
    let (starling, mut scenarios) = (&systems.starling.build.clone(), Vec::new());
    // Stop the systems before the scenarios run, because even idle nodes use CPU.
    drop(systems);
    for scenario in &args.scenarios {
        let samples = scenario.measure(load, data.path()).await?;
        let table = scenario.table(&samples);
        println!("{table}");
        text = format!("{text}\n{table}");
        scenarios.extend(samples);
    }
    if let Some(page) = &args.write {
        page::write(page, &format!("{text}\n{}", instructions::table()?.unwrap_or_default()))?;
    }
    if let Some(output) = &args.output {
        let results = Results {
            machine: &machine,
            starling,
            keys: load.keys,
            value_bytes: load.value_size,
            runs: &runs,
            scenarios: &scenarios,
        };
        let json = serde_json::to_string_pretty(&results)?;
        fs::write(output, json).with_context(|| format!("cannot write {}", output.display()))?;
    }
    Ok(())
}

fn summary(args: &LoadArgs, machine: &Machine, systems: &Systems) -> String {
    let redis = match systems.redis.as_ref().and_then(|_| Redis::version()) {
        Some(version) => format!("Redis {version}."),
        None => "Redis was not installed, so it was not measured.".to_owned(),
    };
    format!(
        "{machine}; Starling {}. {} keys with values of {} bytes; medians of {} runs of {} s each. {redis}",
        systems.starling.build,
        report::number(args.keys as f64),
        report::number(args.value_size.into()),
        args.rounds(),
        args.duration().as_secs_f64()
    )
}

impl Systems {
    /// Starts all systems, and gives all of them the same keys.
    async fn start(args: &LoadArgs, data: &Path) -> anyhow::Result<Systems> {
        let values = args.values();
        eprintln!("starting the systems and writing {} keys to each", args.keys);
        let starling =
            filled(StarlingCluster::start(Setup::default(), args.keys, values.clone()).await?, args.keys).await?;
        let bare = filled(BareCluster::start(data, values.clone()).await?, args.keys).await?;
        let commit = filled(GroupCommit::open(&data.join("commit"), CACHE_BYTES, values.clone())?, args.keys).await?;
        let echo = EchoServer::start(values.clone()).await?;
        let redis = match Redis::version() {
            Some(_) => Some(filled(Redis::start(&data.join("redis"), values).await?, args.keys).await?),
            None => None,
        };
        Ok(Systems { starling, bare, echo, commit, redis })
    }

    async fn measure(&self, args: &LoadArgs) -> anyhow::Result<Vec<Run>> {
        let mut runs = Vec::new();
        for round in 1..=args.rounds() {
            eprintln!("round {round} of {}", args.rounds());
            for operation in args.only.iter().copied() {
                for clients in args.clients.iter().copied() {
                    let case = Case { operation, clients: clients.into(), rate: None };
                    runs.extend(self.take_turns(case, args).await?);
                }
            }
        }
        Ok(runs)
    }

    /// Measures an open loop: repeats the run with the most clients, at half of the highest throughput that both
    /// clusters reach.
    async fn measure_open(&self, closed: &[Run], args: &LoadArgs) -> anyhow::Result<Vec<Run>> {
        let clients = args.clients.iter().copied().max().unwrap_or(1).into();
        let mut runs = Vec::new();
        for round in 1..=args.rounds() {
            eprintln!("open loop, round {round} of {}", args.rounds());
            for operation in args.only.iter().copied() {
                let [starling, bare] =
                    [StarlingCluster::NAME, BareCluster::NAME].map(|name| highest_rate(closed, name, operation));
                let rate = (starling.min(bare) / 2.0).round().max(1.0);
                runs.extend(self.take_turns(Case { operation, clients, rate: Some(rate) }, args).await?);
            }
        }
        Ok(runs)
    }

    /// Measures one case on Starling, on the bare cluster, and on the operation's baseline (tarpc echo or group
    /// commit).
    async fn take_turns(&self, case: Case, args: &LoadArgs) -> anyhow::Result<Vec<Run>> {
        let mut runs = vec![run(&self.starling, case, args).await?, run(&self.bare, case, args).await?];
        if case.operation == Operation::Get {
            runs.push(run(&self.echo, case, args).await?);
        } else {
            runs.push(run(&self.commit, case, args).await?);
        }
        if let Some(redis) = &self.redis
            && case.clients == REDIS_CLIENTS
            && case.rate.is_none()
        {
            runs.push(run(redis, case, args).await?);
        }
        Ok(runs)
    }
}

async fn run<S: System>(system: &S, case: Case, args: &LoadArgs) -> anyhow::Result<Run> {
    let run = measure(system, case, args.keys, args.duration()).await?;
    eprintln!("{}", report::line(&run));
    Ok(run)
}

/// The peak throughput of a system: its median rate with the best number of clients.
fn highest_rate(runs: &[Run], system: Name, operation: Operation) -> f64 {
    let of_system = |run: &&Run| run.system == system && run.case.operation == operation;
    let runs: Vec<&Run> = runs.iter().filter(of_system).collect();
    let median_of = |case: Case| median(runs.iter().filter(|run| run.case == case).map(|run| run.per_second));
    runs.iter().filter_map(|run| median_of(run.case)).fold(0.0, f64::max)
}
