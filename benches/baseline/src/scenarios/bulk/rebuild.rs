//! A rebuild, a join and a replacement, each in an idle cluster and under load.

use std::path::Path;
use std::time::Duration;

use starling_load::{Distribution, Load, Measured, Operation, Pace, Workload};

use super::commands::Commands;
use super::records::Records;
use super::step::{self, Step};
use super::transfer::Kind;
use super::{QUIET, STEP_LIMIT, default_settings};
use crate::args::RunArgs;
use crate::measure::{CLIENTS, DRAIN, WARM_UP, failures};
use crate::page::Section;
use crate::report::{grouped, markdown, number, ratio};
use crate::systems::{Setup, StarlingCluster, System as _};
use crate::usage::wait_until_idle;

const LATENCY_TITLES: [&str; 5] = ["request", "p99 before, ms", "p99 during, ms", "during ÷ before", "failed"];

struct UnderLoad {
    step: Step,
    /// The rows of gets and puts in the table of latencies.
    latencies: Vec<Vec<String>>,
}

pub async fn measure(args: &RunArgs, data: &Path) -> anyhow::Result<Section> {
    let records = Records::write(data, args.records, args.load.value_size as usize)?;
    let idle = in_new_cluster(args, &records, data, idle).await?;
    let busy = in_new_cluster(args, &records, data, under_load).await?;

    let mut rates = vec![step::TITLES.into_iter().chain(["rate ÷ idle rate"]).map(str::to_owned).collect()];
    let mut latencies = vec![LATENCY_TITLES.map(str::to_owned).to_vec()];
    for (idle, busy) in idle.iter().zip(busy) {
        for (step, condition) in [(idle, ", idle"), (&busy.step, ", under load")] {
            let mut row = step.row();
            row[0] += condition;
            row.push(ratio(step.per_second() / idle.per_second()));
            rates.push(row);
        }
        latencies.extend(busy.latencies);
    }
    let text = format!(
        "A rebuild refills a wiped node with {} records. In a join, a fourth node receives its share of them. In a \
         replacement, a fifth node receives the share of a dead one. Each step runs once, with default settings. The \
         load has {} ops/s, half gets and half puts, and *CPU* includes those requests. The time of a join or a \
         replacement includes the time in which the nodes agree on each phase.\n\n{}\n{}",
        grouped(records.count),
        grouped(args.rate.into()),
        markdown(&rates),
        markdown(&latencies),
    );
    Ok(Section { text, chart: None })
}

/// Measures each kind of transfer. A transfer changes the cluster, so the idle run and the run under load each need
/// their own cluster.
async fn in_new_cluster<T>(
    args: &RunArgs,
    records: &Records,
    data: &Path,
    measure: impl AsyncFn(&StarlingCluster, Kind, &RunArgs) -> anyhow::Result<T>,
) -> anyhow::Result<Vec<T>> {
    let setup = Setup { spares: 2, ..default_settings() };
    let cluster = StarlingCluster::start(setup, records.count, args.load.values()).await?;
    let steps = async {
        let commands = Commands { cluster: &cluster, records, data };
        commands.import().await?;
        commands.until_idle().await?;
        let mut results = Vec::new();
        for kind in [Kind::Rebuild, Kind::Join, Kind::Replacement] {
            results.push(measure(&cluster, kind, args).await?);
            wait_until_idle(&cluster.pids(), QUIET).await?;
        }
        Ok(results)
    };
    steps.await.map_err(|error| cluster.with_logs(error))
}

async fn idle(cluster: &StarlingCluster, kind: Kind, args: &RunArgs) -> anyhow::Result<Step> {
    let transfer = kind.begin(cluster, args.records).await?;
    let step = transfer.finish().await?;
    transfer.check().await?;
    Ok(step)
}

/// Measures gets and puts of all records at a fixed rate: first for a long run, then during the transfer.
async fn under_load(cluster: &StarlingCluster, kind: Kind, args: &RunArgs) -> anyhow::Result<UnderLoad> {
    eprintln!("starting a load of {} ops/s", args.rate);
    cluster.forget_contexts();
    let start = async |warm_up: Duration, duration: Duration| {
        let (workload, pace) = (Workload::MIXED, Pace::Open { per_second: args.rate.into() });
        let load = Load { workload, distribution: Distribution::Uniform, keys: args.records, pace, warm_up, duration };
        anyhow::Ok(load.start_with_drain(cluster.clients(CLIENTS).await?, DRAIN))
    };
    let before = start(WARM_UP, args.load.total_duration()).await?.finish().await?;

    // The requests continue while the node starts, so that the transfer does not begin in an idle cluster.
    let meanwhile = start(Duration::ZERO, STEP_LIMIT).await?;
    let transfer = kind.begin(cluster, args.records).await?;
    drop(meanwhile);
    let running = start(Duration::ZERO, STEP_LIMIT).await?;
    let step = transfer.finish().await?;
    running.stop();
    let during = running.finish().await?;
    eprintln!("{} requests failed during the {}", failures(&during), kind.name());
    transfer.check().await?;

    let row = |operation| latency_row(kind, operation, &before, &during);
    Ok(UnderLoad { step, latencies: vec![row(Operation::Get), row(Operation::Put)] })
}

fn latency_row(kind: Kind, operation: Operation, before: &Measured<()>, during: &Measured<()>) -> Vec<String> {
    let label = format!("{}, {}", operation.name(), kind.name());
    let failed = during.operations[&operation].errors + during.unstarted;
    let [before, during] = [before, during].map(|measured| measured.micros_at(operation, 0.99) / 1e3);
    eprintln!("{label}: p99 {} ms before, {} ms during", number(before), number(during));
    vec![label, number(before), number(during), ratio(during / before), grouped(failed)]
}
