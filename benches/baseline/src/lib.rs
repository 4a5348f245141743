//! Compares a Starling cluster with baselines, which show what the same requests cost with the same libraries, but
//! without versions, a ring or any handling of failures.
//!
//! - The *bare cluster* ([`rpc::BareNode`], `bare.rs`): three processes of plain tarpc and RocksDB.
//! - *tarpc echo* (`echo.rs`): one call with a value, there and back.
//! - *RocksDB group commit* (`local_store.rs`): synced batches without a network.
//!
//! `compare.rs` runs the same workloads on all of them in turn, so that changes of the machine's speed affect all
//! systems alike. `scenarios/` measures bulk operations, the change feed, backups, etcd and Valkey, larger clusters,
//! faulty nodes and more data. `builds.rs` measures the effect of a change.
//! `docs/reference/performance.md` explains the result.
//!
//! Where to read next: `systems/` starts what is measured, `measure.rs` makes one run, `report.rs` writes the table.
//!
//! Left out on purpose: the load itself (`starling-load`), and the times of single functions, which `benches` measures.

mod aims;
mod args;
mod bare;
mod builds;
mod compare;
mod database;
mod echo;
mod instructions;
mod local_store;
mod machine;
mod measure;
mod page;
mod page_cache;
mod process;
mod report;
// Public only to avoid dead-code warnings about generated code that is not used here.
pub mod rpc;
mod samples;
mod scenarios;
mod systems;
mod usage;

use anyhow::{Context as _, bail};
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
        Command::Bare(args) => bare::serve(args).await,
        Command::Echo { listen } => echo::serve(listen).await,
        Command::Compare(args) => compare::compare(args).await,
        Command::Scenario { scenario, load, sizes, write } => {
            if let Some(page) = &write {
                page::check(page, &scenario.name())?;
            }
            scenario.run(&load, &sizes, load.data_folder()?.path(), write.as_deref()).await.map(drop)
        }
        Command::Builds { programs, load } => {
            println!("{}", builds::compare(&programs, &load, load.data_folder()?.path()).await?);
            Ok(())
        }
        Command::Instructions => {
            println!("{}", instructions::table()?.context("valgrind is missing: install it, then run this again")?);
            Ok(())
        }
        Command::Repeat { step, times } => instructions::repeat(step, times),
    }
}
