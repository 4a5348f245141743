//! `starling`, the CLI.
//!
//! The modules are layers. Each layer uses only the layers that are listed before it.
//!
//! | layer | job |
//! | --- | --- |
//! | `output` | prints text and JSON; failures and their exit codes |
//! | `report` | the result of each command, as data that prints itself |
//! | `args` | the shared flags, environment variables, and the configuration file |
//! | `connect` | authenticates, and connects to the cluster |
//! | `commands` | a module for each command: asks the cluster, and prints a report |
//! | `dispatch` | parses the whole command line, and runs its command |
//! | `shell` | dispatches one line after another |
//!
//! Where to read next: `commands/get.rs` and `report/get.rs` are the simplest command.
//!
//! Left out on purpose: everything that an application needs (`starling-client`), the reports that HTTP serves too
//! (`starling-admin`), the file formats of imports and exports (`starling-import`), and RocksDB.

mod args;
mod commands;
mod connect;
mod dispatch;
#[cfg(test)]
#[path = "../../admin/tests/support/examples.rs"]
mod examples;
mod output;
mod report;
mod shell;

use std::env;
use std::ffi::c_long;
use std::process::ExitCode;

use clap::Parser;
use mimalloc::sys::{mi_option_purge_delay, mi_option_set_default};

use crate::commands::lock::watchdog;
use crate::dispatch::mistakes::refuse;
use crate::dispatch::{Cli, Command};
use crate::output::{Failure, Format, Out, listen_for_ctrl_c};

/// An import or an export spends a third of its CPU time in glibc's allocator, and little in mimalloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A backup fills buffers of several MiB for each file. If mimalloc returns free memory after its default of one
/// second, a backup has three times as many page faults.
const BACKUP_PURGE_DELAY_MILLIS: c_long = 20_000;

fn main() -> ExitCode {
    starling_proto::set_commit(option_env!("STARLING_COMMIT"));
    if env::args_os().next().is_some_and(|name| name == watchdog::NAME) {
        return watchdog::main();
    }
    let words: Vec<String> = env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            let format = if Format::is_json_among(env::args_os().skip(1)) { Format::Json } else { Format::Human };
            return refuse(error, &words, format);
        }
    };
    if matches!(&cli.command, Command::Backup(args) if !args.is_restore()) {
        // SAFETY: no other thread exists yet.
        unsafe { mi_option_set_default(mi_option_purge_delay, BACKUP_PURGE_DELAY_MILLIS) };
    }
    let out = Out::new(cli.global.output);
    run(cli, &out).unwrap_or_else(|failure| out.exit_with(&failure))
}

fn run(cli: Cli, out: &Out) -> Result<ExitCode, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("start the threads for requests", &error))?;
    if let Some(hint) = cli.command.interrupt_hint() {
        let _guard = runtime.enter();
        exit_on_interrupt(hint, out)?;
    }
    let ended = match cli.command {
        Command::Shell => runtime.block_on(shell::run(&cli.global, out)),
        _ => runtime.block_on(dispatch::run(cli, out)),
    };
    // Do not wait for background tasks: the command has awaited everything that matters.
    runtime.shutdown_background();
    ended
}

/// Ends the process at ctrl-C with a hint, also while the command is in a call that blocks.
fn exit_on_interrupt(hint: String, out: &Out) -> Result<(), Failure> {
    let mut interrupts = listen_for_ctrl_c()?;
    let out = Out::new(out.format());
    tokio::spawn(async move {
        interrupts.recv().await;
        let failure = Failure::failed("interrupted").hint(hint);
        out.fail(&failure);
        std::process::exit(failure.kind.code().into())
    });
    Ok(())
}
