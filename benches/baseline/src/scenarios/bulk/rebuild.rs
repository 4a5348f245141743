//! Wipes a node, and measures its rebuild.
//!
//! The time runs from when the empty node serves until it counts in all read quorums. Before that, the other nodes
//! notice the loss and register the new disk, which takes some seconds whatever the size of the data.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use starling_client::ControlClient;
use starling_load::{Distribution, Load, Measured, Operation, Pace, Workload};

use super::step::{Meter, Step};
use super::{QUIET, STEP_LIMIT};
use crate::measure::{CLIENTS, WARM_UP};
use crate::systems::{NODES, StarlingCluster, System as _};
use crate::usage::wait_until_idle;

const WIPED: usize = NODES;
const POLL: Duration = Duration::from_millis(25);
const CALL_LIMIT: Duration = Duration::from_secs(30);

pub struct UnderLoad {
    pub rebuild: Step,
    /// For each operation, the p99 before and during the rebuild.
    pub p99_micros: Vec<(Operation, f64, f64)>,
    /// The requests that failed during the rebuild.
    pub errors: u64,
}

pub async fn idle(cluster: &StarlingCluster, records: u64) -> anyhow::Result<Step> {
    cluster.wipe(WIPED).await?;
    let step = wait_until_rebuilt(cluster, "rebuild", records).await?;
    check(cluster, records).await?;
    Ok(step)
}

/// Measures gets and puts of all records at a fixed rate: first for the time `before`, then during a rebuild.
pub async fn under_load(
    cluster: &StarlingCluster,
    records: u64,
    per_second: f64,
    before: Duration,
) -> anyhow::Result<UnderLoad> {
    wait_until_idle(&cluster.pids(), QUIET).await?;
    cluster.forget_contexts();
    let start = async |warm_up: Duration, duration: Duration| {
        let (workload, pace) = (Workload::MIXED, Pace::Open { per_second });
        let load = Load { workload, distribution: Distribution::Uniform, keys: records, pace, warm_up, duration };
        anyhow::Ok(load.start(cluster.clients(CLIENTS).await?))
    };
    let before = start(WARM_UP, before).await?.finish().await?;

    // The requests continue while the node is away, so that the rebuild does not begin in an idle cluster.
    let meanwhile = start(Duration::ZERO, STEP_LIMIT).await?;
    cluster.wipe(WIPED).await?;
    drop(meanwhile);
    let running = start(Duration::ZERO, STEP_LIMIT).await?;
    let rebuild = wait_until_rebuilt(cluster, "rebuild under load", records).await?;
    running.stop();
    let during = running.finish().await?;
    check(cluster, records).await?;

    let mut p99_micros = Vec::new();
    for operation in [Operation::Get, Operation::Put] {
        p99_micros.push((operation, p99(&before, operation)?, p99(&during, operation)?));
    }
    Ok(UnderLoad { rebuild, p99_micros, errors: during.errors.values().map(|error| error.count).sum() })
}

async fn wait_until_rebuilt(cluster: &StarlingCluster, name: &'static str, records: u64) -> anyhow::Result<Step> {
    let (meter, deadline) = (Meter::of_nodes(cluster.pids())?, Instant::now() + STEP_LIMIT);
    let control = ControlClient::connect(&cluster.addresses[WIPED - 1]).await?;
    loop {
        let left = control.rebuild_progress(CALL_LIMIT).await?.partitions;
        if left == 0 {
            return meter.stop(name, records);
        }
        ensure!(Instant::now() < deadline, "the rebuild has not ended: {left} partitions are left");
        tokio::time::sleep(POLL).await;
    }
}

async fn check(cluster: &StarlingCluster, records: u64) -> anyhow::Result<()> {
    let stored = cluster.count_records(WIPED).await?;
    ensure!(stored == records, "the rebuilt node holds {stored} of {records} records");
    Ok(())
}

fn p99(measured: &Measured<()>, operation: Operation) -> anyhow::Result<f64> {
    let succeeded = measured.operations.get(&operation).filter(|measurement| !measurement.micros.is_empty());
    let succeeded = succeeded.with_context(|| format!("no {} of the load has succeeded", operation.name()))?;
    Ok(succeeded.micros.value_at_quantile(0.99) as f64)
}
