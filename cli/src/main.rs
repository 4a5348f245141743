//! `starling`, the command line.
//!
//! clap parses the arguments (`args.rs`). A command (`commands/`) asks the cluster, and returns a report (`report/`), which is
//! printed as text or as JSON. `docs/reference/json.md` documents the JSON. The reports that HTTP serves too are made in
//! `starling-admin`.
//!
//! Where to read next: `commands/get.rs` and `report/get.rs` for the simplest command; `session.rs` for connections to data,
//! `admin.rs` for administration, `login/` for who connects; `failure.rs` for the exit codes.
//!
//! Left out on purpose: everything that an application needs (that is `starling-client`), and RocksDB.

mod admin;
mod analysis;
mod args;
mod commands;
#[cfg(test)]
#[path = "../../admin/tests/support/examples.rs"]
mod examples;
mod export_file;
mod failure;
mod login;
mod member;
mod mistakes;
mod output;
mod report;
mod session;
mod settings;
mod tracing;

use std::env;
use std::process::ExitCode;

use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::Cli;
use crate::failure::Failure;
use crate::output::{Format, Out};

fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            let format = if Format::is_json_among(env::args_os().skip(1)) { Format::Json } else { Format::Human };
            let words: Vec<String> = env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
            return refuse(error, &words, format);
        }
    };
    let out = Out::new(cli.global.output);
    run(cli, &out).unwrap_or_else(|failure| {
        out.fail(&failure);
        failure.exit()
    })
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
    let ended = runtime.block_on(commands::run(cli, out));
    // The command has awaited everything that matters.
    runtime.shutdown_background();
    ended
}

/// Ends the process at ctrl-C with a hint, also while the command is in a call that blocks.
fn exit_on_interrupt(hint: String, out: &Out) -> Result<(), Failure> {
    let mut interrupts = signal(SignalKind::interrupt()).map_err(|error| Failure::io("listen for ctrl-C", &error))?;
    let out = Out::new(out.format());
    tokio::spawn(async move {
        interrupts.recv().await;
        let failure = Failure::failed("interrupted").hint(hint);
        out.fail(&failure);
        std::process::exit(failure.kind.code().into())
    });
    Ok(())
}

/// Prints why a command line cannot be parsed. Help and version are no failures.
fn refuse(error: clap::Error, words: &[String], format: Format) -> ExitCode {
    let error = mistakes::explain(error, words);
    if !error.use_stderr() {
        // It does not matter if nobody reads it.
        let _ = error.print();
        return ExitCode::SUCCESS;
    }
    let failure = Failure::from_clap(&error);
    match format {
        Format::Json => Out::new(format).fail(&failure),
        Format::Human => drop(error.print()),
    }
    failure.exit()
}
