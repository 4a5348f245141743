//! `starling counters`.

use std::process::ExitCode;

use bytes::Bytes;
use clap::{Args, Subcommand};
use starling_client::datatype::Counters;

use super::{COUNTERS, ReadArgs, RemovalArgs, TtlArg, UpdateArgs};
use crate::args::Global;
use crate::commands::delete::{self, DeleteArgs};
use crate::output::{Failure, Out};

const EXAMPLES: &str = "\
Examples:
  starling counters add views home 1
  starling counters add stock figs -3
  starling counters add logins alice-12:05 1 --ttl 1m
  starling counters get views home

After exit code 4, the increment has counted once or not at all. Repeating the command may count it twice.";

/// Change and read counters, whose concurrent increments add up
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct CountersArgs {
    #[command(subcommand)]
    command: CountersCommand,
}

#[derive(Debug, Subcommand)]
enum CountersCommand {
    /// Add to a counter, and print the new value
    #[command(after_help = EXAMPLES)]
    Add {
        #[command(flatten)]
        update: UpdateArgs,
        /// A positive or negative integer of 64 bits
        #[arg(value_name = "NUMBER", default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
        #[command(flatten)]
        ttl: TtlArg,
    },
    /// Print the value of a counter
    #[command(after_help = "Examples:\n  starling counters get views home")]
    Get(ReadArgs),
    /// Delete a counter; concurrent updates survive
    #[command(after_help = "Examples:\n  starling counters delete views home")]
    Delete(DeleteArgs),
}

pub async fn run(args: CountersArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        CountersCommand::Add { update, by, ttl } => {
            let add = |counters: Counters, key: Bytes| ttl.applied_to(counters.add(key, by));
            COUNTERS.update(update, RemovalArgs::default(), add, global, out).await
        }
        CountersCommand::Get(args) => COUNTERS.get(args, global, out).await,
        CountersCommand::Delete(args) => delete::run(args, Some(COUNTERS.name), global, out).await,
    }
}
