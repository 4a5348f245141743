//! One run: clients work on one system for a fixed time.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
pub use starling_load::DRAIN;
use starling_load::{Distribution, Load, Measured, Operation, Pace, Values, Workload};

use crate::systems::{Name, Peer, System};
use crate::usage::{Usage, wait_until_idle};

pub const WARM_UP: Duration = Duration::from_secs(1);
/// A system that writes nothing for this long has finished its compactions.
pub const QUIET: Duration = Duration::from_millis(250);
/// The number of clients, unless a scenario has a reason for another number.
pub const CLIENTS: usize = 64;
pub const GETS: Case = Case { operation: Operation::Get, clients: CLIENTS, rate: None };
pub const PUTS: Case = Case { operation: Operation::Put, ..GETS };

/// What the clients do in a run. Runs of the same case are compared.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Case {
    pub operation: Operation,
    pub clients: usize,
    /// The target rate in ops/s, for an open loop. `None` for a closed loop, in which each client starts its next
    /// operation when the previous operation has ended.
    pub rate: Option<f64>,
}

/// The result of a run. CPU time and context switches are per operation. A latency is infinite if it falls on a
/// failed request.
#[derive(Debug, Clone)]
pub struct Run {
    pub system: Name,
    pub case: Case,
    pub per_second: f64,
    pub p50_micros: f64,
    pub p99_micros: f64,
    pub p999_micros: f64,
    pub max_micros: f64,
    /// The CPU time of all processes of the system.
    pub cpu_micros: f64,
    pub context_switches: f64,
    /// The average resident memory of a process of the system, at the end of the run.
    pub resident_bytes: u64,
    pub errors: u64,
    /// The successful operations of the client that had the fewest.
    pub fewest_per_client: u64,
}

/// Preloads the system with all keys, and waits until it is idle.
pub async fn ready<S: System>(system: S, keys: u64) -> anyhow::Result<S> {
    eprintln!("writing {keys} keys to {}", S::NAME.text());
    let began = Instant::now();
    system.preload(keys).await.with_context(|| format!("cannot fill {}", S::NAME.text()))?;
    let written = began.elapsed();
    wait_until_idle(&system.pids(), QUIET).await?;
    eprintln!("    written after {written:.1?}, idle after {:.1?}", began.elapsed());
    Ok(system)
}

/// Starts a peer below `data`, and preloads it. None if the peer is not installed.
pub async fn ready_peer<P: Peer>(data: &Path, keys: u64, values: Values) -> anyhow::Result<Option<P>> {
    if P::version().is_none() {
        return Ok(None);
    }
    ready(P::start(&data.join(P::PROGRAM), values).await?, keys).await.map(Some)
}

/// An open loop without a warm-up.
pub fn at_rate(workload: Workload, keys: u64, per_second: f64, duration: Duration) -> Load {
    let pace = Pace::Open { per_second };
    Load { workload, distribution: Distribution::Uniform, keys, pace, warm_up: Duration::ZERO, duration }
}

/// Counts the failed and unstarted requests of a run, and prints the reason of one of them.
pub fn failures(measured: &Measured<()>) -> u64 {
    for error in measured.errors.values() {
        eprintln!("{} errors, such as: {}", error.count, error.example);
    }
    measured.operations.values().map(|operation| operation.errors).sum::<u64>() + measured.unstarted
}

pub async fn measure<S: System>(system: &S, case: Case, keys: u64, duration: Duration) -> anyhow::Result<Run> {
    let pids = system.pids();
    let workload = if case.operation == Operation::Get { Workload::GET } else { Workload::PUT };
    let pace = case.rate.map_or(Pace::Closed, |per_second| Pace::Open { per_second });
    let warm_up = WARM_UP.min(duration / 2);
    let load = Load { workload, distribution: Distribution::Uniform, keys, pace, warm_up, duration };
    let mut running = load.start(system.clients(case.clients).await?);
    running.warmed_up().await;
    let before = Usage::of(&pids)?;
    running.wait().await?;
    let fewest_per_client = running.fewest_succeeded();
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
        p50_micros: measured.micros_at(case.operation, 0.5),
        p99_micros: measured.micros_at(case.operation, 0.99),
        p999_micros: measured.micros_at(case.operation, 0.999),
        max_micros: measured.micros_at(case.operation, 1.0),
        cpu_micros: each(after.cpu_micros_since(&before)),
        context_switches: each(after.context_switches_since(&before)),
        resident_bytes: after.resident_bytes / pids.len() as u64,
        errors: failures(&measured),
        fewest_per_client,
    })
}
