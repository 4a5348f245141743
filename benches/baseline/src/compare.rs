//! Starts all systems, and measures them in turn.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use serde::Serialize;
use starling_load::Operation;

use crate::aims::Aim;
use crate::args::{CompareArgs, LoadArgs};
use crate::instructions;
use crate::local_store::CACHE_BYTES;
use crate::machine::Machine;
use crate::measure::{Case, Run, filled, measure};
use crate::page;
use crate::report::{self, median};
use crate::samples::Sample;
use crate::systems::{BareCluster, EchoServer, GroupCommit, Name, Setup, StarlingCluster, System};

struct Systems {
    starling: StarlingCluster,
    bare: BareCluster,
    echo: EchoServer,
    commit: GroupCommit,
}

/// The JSON that `--output` writes.
#[derive(Serialize)]
struct Results<'a> {
    machine: &'a Machine,
    keys: u64,
    value_bytes: u32,
    runs: &'a [Run],
    scenarios: &'a [Sample],
    aims: &'a [Aim],
}

pub async fn compare(args: CompareArgs) -> anyhow::Result<()> {
    if let Some(page) = &args.write {
        page::check(page, page::COMPARISON)?;
        args.scenarios.iter().try_for_each(|scenario| page::check(page, &scenario.name()))?;
    }
    let machine = Machine::this()?;
    let (load, data) = (&args.load, args.load.data_folder()?);

    let systems = Systems::start(load, data.path()).await?;
    let mut runs = systems.measure(load).await?;
    if args.open {
        runs.extend(systems.measure_open(&runs, load).await?);
    }
    // Stop the systems before anything else runs, because even idle nodes use CPU.
    drop(systems);
    let text = format!("{machine}. {}\n\n{}", load.describe(load.keys), report::tables(&runs));
    println!("{text}");
    if let Some(page) = &args.write {
        page::write(page, page::COMPARISON, &format!("{text}\n{}", instructions::table()?.unwrap_or_default()))?;
    }
    let (mut scenarios, mut aims) = (Vec::new(), Vec::new());
    for scenario in &args.scenarios {
        let outcome = scenario.run(load, &args.sizes, data.path(), args.write.as_deref()).await?;
        scenarios.extend(outcome.samples);
        aims.extend(outcome.aims);
    }
    if let Some(output) = &args.output {
        let results = Results {
            machine: &machine,
            keys: load.keys,
            value_bytes: load.value_size,
            runs: &runs,
            scenarios: &scenarios,
            aims: &aims,
        };
        let json = serde_json::to_string_pretty(&results)?;
        fs::write(output, json).with_context(|| format!("cannot write {}", output.display()))?;
    }
    Ok(())
}

impl Systems {
    /// Starts all systems, and gives all of them the same keys.
    async fn start(args: &LoadArgs, data: &Path) -> anyhow::Result<Systems> {
        let values = args.values();
        eprintln!("starting the systems and writing {} keys to each", args.keys);
        let starling =
            filled(StarlingCluster::start(Setup::default(), args.keys, values.clone()).await?, args.keys).await?;
        let like = starling.store_folder()?;
        let bare = filled(BareCluster::start(data, &like, values.clone()).await?, args.keys).await?;
        let commit =
            filled(GroupCommit::open(&data.join("commit"), &like, CACHE_BYTES, values.clone())?, args.keys).await?;
        let echo = EchoServer::start(values).await?;
        Ok(Systems { starling, bare, echo, commit })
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
