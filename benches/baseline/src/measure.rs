//! One run: clients work on one system for a fixed time.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use starling_load::{Distribution, Load, Operation, Pace, Store, Workload};
use tokio::task::JoinSet;

use crate::systems::{Name, System};
use crate::usage::{Usage, wait_until_idle};

pub const WARM_UP: Duration = Duration::from_secs(1);
/// A system that writes nothing for this long has finished its compactions.
pub const QUIET: Duration = Duration::from_millis(250);
/// The number of clients, unless a scenario has a reason for another number.
pub const CLIENTS: usize = 64;
pub const GETS: Case = Case { operation: Operation::Get, clients: CLIENTS, rate: None };
pub const PUTS: Case = Case { operation: Operation::Put, ..GETS };
/// The number of clients that preload the keys before the first run.
const PRELOAD_CLIENTS: usize = 256;
/// How often a preloading write is attempted. During a long preload, a store refuses writes while its compactions catch
/// up.
const PRELOAD_ATTEMPTS: u32 = 30;
const PRELOAD_PAUSE: Duration = Duration::from_secs(1);

/// What the clients do in a run. Runs of the same case are compared.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Case {
    pub operation: Operation,
    pub clients: usize,
    /// The target rate in ops/s, for an open loop. `None` for a closed loop, in which each client starts its next
    /// operation when the previous operation has ended.
    pub rate: Option<f64>,
}

/// The result of a run. CPU time and context switches are per operation.
#[derive(Debug, Clone)]
pub struct Run {
    pub system: Name,
    pub case: Case,
    pub per_second: f64,
    pub p50_micros: f64,
    pub p99_micros: f64,
    pub p999_micros: f64,
    /// The CPU time of all processes of the system.
    pub cpu_micros: f64,
    pub context_switches: f64,
    /// The average resident memory of a process of the system, at the end of the run.
    pub resident_bytes: u64,
    pub errors: u64,
}

/// Preloads the system with all keys, and waits until it is idle.
pub async fn ready<S: System>(system: S, keys: u64) -> anyhow::Result<S> {
    eprintln!("writing {keys} keys to {}", S::NAME.text());
    let mut preloading = JoinSet::new();
    for (first, client) in system.clients(PRELOAD_CLIENTS).await?.into_iter().enumerate() {
        preloading.spawn(write_each(client, (0..keys).skip(first).step_by(PRELOAD_CLIENTS)));
    }
    while let Some(filled) = preloading.join_next().await {
        filled?.with_context(|| format!("cannot fill {}", S::NAME.text()))?;
    }
    wait_until_idle(&system.pids(), QUIET).await?;
    Ok(system)
}

async fn write_each<C: Store<ErrorKind = ()>>(mut client: C, keys: impl Iterator<Item = u64>) -> anyhow::Result<()> {
    for key in keys {
        let mut attempts = 1;
        while let Err(error) = client.put(key).await {
            ensure!(attempts < PRELOAD_ATTEMPTS, error.message);
            attempts += 1;
            tokio::time::sleep(PRELOAD_PAUSE).await;
        }
    }
    Ok(())
}

pub async fn measure<S: System>(system: &S, case: Case, keys: u64, duration: Duration) -> anyhow::Result<Run> {
    let pids = system.pids();
    let workload = if case.operation == Operation::Get { Workload::GET } else { Workload::PUT };
    let pace = case.rate.map_or(Pace::Closed, |per_second| Pace::Open { per_second });
    let warm_up = WARM_UP.min(duration / 2);
    let load = Load { workload, distribution: Distribution::Uniform, keys, pace, warm_up, duration };
    let running = load.start(system.clients(case.clients).await?);
    running.warmed_up().await;
    let before = Usage::of(&pids)?;
    let measured = running.finish().await?;
    let after = Usage::of(&pids)?;

    let example = || measured.errors.values().next().map_or("it has not ended", |error| error.example.as_str());
    let of_case = measured.operations.get(&case.operation).filter(|measurement| !measurement.micros.is_empty());
    let of_case = of_case.with_context(|| format!("no operation of {} succeeded: {}", S::NAME.text(), example()))?;
    let operations = of_case.micros.len() as f64;
    let each = |total: u64| total as f64 / operations;
    Ok(Run {
        system: S::NAME,
        case,
        per_second: operations / measured.elapsed.as_secs_f64(),
        p50_micros: of_case.micros.value_at_quantile(0.5) as f64,
        p99_micros: of_case.micros.value_at_quantile(0.99) as f64,
        p999_micros: of_case.micros.value_at_quantile(0.999) as f64,
        cpu_micros: each(after.cpu_micros_since(&before)),
        context_switches: each(after.context_switches_since(&before)),
        resident_bytes: after.resident_bytes / pids.len() as u64,
        errors: of_case.errors,
    })
}
