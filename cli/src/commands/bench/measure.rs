//! The measurement, and the line that shows its progress.

use std::pin::pin;
use std::time::SystemTime;

use indicatif::ProgressBar;
use starling_admin::units::{age, count, latency};
use starling_load::{Load, Measured, Phase, Progress, Running};

use crate::commands::bench::REDRAW_EVERY;
use crate::commands::bench::client::Client;
use crate::commands::bench::usage::Usage;
use crate::connect::admin::AdminSession;
use crate::output::{Failure, Kind, listen_for_ctrl_c};
use crate::report::bench::NodesUsage;

pub struct Measurement {
    pub measured: Measured<Kind>,
    /// The end of the warm-up.
    pub started: SystemTime,
    pub interrupted: bool,
    /// What the nodes have used, or why that is unknown. None if there were no operations.
    pub nodes: Result<Option<NodesUsage>, String>,
    /// CPU time of this process for each operation, in microseconds.
    pub own_cpu: Option<f64>,
}

pub async fn measure(
    load: Load,
    clients: Vec<Client>,
    admin: &Result<AdminSession, Failure>,
    line: &ProgressBar,
) -> Result<Measurement, Failure> {
    let started = SystemTime::now() + load.warm_up;
    let mut running = load.start(clients);
    let Watched { warmed_up, mut interrupted } = watch(&running, &load, admin, line).await?;
    interrupted |= drain(&mut running).await?;
    let measured = running.finish().await.map_err(|error| Failure::failed(error.to_string()))?;
    let end = Usage::now(admin).await;
    let operations: u64 = measured.operations.values().map(|each| each.micros.len() + each.errors).sum();
    let (nodes, own_cpu) = match warmed_up {
        Some(begin) => (end.nodes_since(&begin, operations), end.own_cpu_since(&begin, operations)),
        None if interrupted => (Err("the run was interrupted during the warm-up".to_owned()), None),
        None => (Err("they did not answer before the end of the measurement".to_owned()), None),
    };
    Ok(Measurement { measured, started, interrupted, nodes, own_cpu })
}

struct Watched {
    /// The usage after the warm-up, if it was known in time.
    warmed_up: Option<Usage>,
    interrupted: bool,
}

/// Shows the progress until the time is over, or ctrl-C ends the run.
async fn watch(
    running: &Running<Kind>,
    load: &Load,
    admin: &Result<AdminSession, Failure>,
    line: &ProgressBar,
) -> Result<Watched, Failure> {
    let mut interrupts = listen_for_ctrl_c()?;
    let mut end = pin!(tokio::time::sleep(load.warm_up + load.duration));
    let mut usage_after_warm_up = pin!(async {
        running.warmed_up().await;
        Usage::now(admin).await
    });
    let mut redraw = tokio::time::interval(REDRAW_EVERY);
    let mut warmed_up = None;
    loop {
        tokio::select! {
            usage = &mut usage_after_warm_up, if warmed_up.is_none() => warmed_up = Some(usage),
            () = &mut end => return Ok(Watched { warmed_up, interrupted: false }),
            _ = interrupts.recv() => {
                running.cancel();
                return Ok(Watched { warmed_up, interrupted: true });
            }
            // Adding up the latencies of many clients takes time, so a hidden line is not updated.
            _ = redraw.tick(), if !line.is_hidden() => line.set_message(progress_text(running.progress(), load)),
        }
    }
}

/// Waits for the operations that are still queued. Returns whether ctrl-C has cancelled them.
async fn drain(running: &mut Running<Kind>) -> Result<bool, Failure> {
    let mut interrupts = listen_for_ctrl_c()?;
    tokio::select! {
        ended = running.wait() => ended.map(|()| false).map_err(|error| Failure::failed(error.to_string())),
        _ = interrupts.recv() => {
            running.cancel();
            Ok(true)
        }
    }
}

fn progress_text(progress: Progress, load: &Load) -> String {
    let Progress { phase, elapsed, operations, errors, p50, p99 } = progress;
    match phase {
        Phase::WarmUp => format!("warming up: {} of {}", age(elapsed), age(load.warm_up)),
        Phase::Measuring => format!(
            "{} of {}  {} ops/s  {} errors  p50 {}  p99 {}",
            age(elapsed),
            age(load.duration),
            count((operations as f64 / elapsed.as_secs_f64().max(0.1)) as u64),
            count(errors),
            latency(p50),
            latency(p99)
        ),
    }
}
