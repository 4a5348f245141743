//! Measures a Starling cluster beside etcd, Valkey and MongoDB, and writes `benches/results.md`.
//! `summary.rs` copies the main figures to the manual. `benches/README.md` has the commands and the methods.
//!
//! Where to read next: `suite.rs` runs the `scenarios/`, each of which returns one section of the page (`page.rs`).
//! `systems/` starts what is measured, and `measure.rs` applies the load. `builds.rs` measures the effect of a change.
//!
//! Left out on purpose: the load itself (`benches/load`), and the times of single functions (`benches/micro`).

mod args;
mod builds;
mod chart;
mod dataset;
mod failed_parts;
mod machine;
mod measure;
mod page;
mod page_cache;
mod process;
mod report;
mod samples;
mod scenarios;
mod steal;
mod suite;
mod summary;
mod systems;
mod usage;

use anyhow::bail;
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::{Cli, Command};

/// Runs the command line.
///
/// # Errors
///
/// A message for the user.
#[tokio::main]
pub async fn run() -> anyhow::Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    // On a signal the command's future is dropped, which stops all processes that it has started.
    tokio::select! {
        ended = run_command(Cli::parse().command) => ended,
        _ = tokio::signal::ctrl_c() => bail!("interrupted"),
        _ = terminated.recv() => bail!("terminated"),
    }
}

async fn run_command(command: Command) -> anyhow::Result<()> {
    match command {
        Command::Run(args) => suite::run(&args).await,
        Command::Builds(args) => builds::compare(&args).await,
    }
}
