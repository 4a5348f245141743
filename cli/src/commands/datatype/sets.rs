//! `starling sets`.

use std::process::ExitCode;

use bytes::Bytes;
use clap::{Args, Subcommand};
use starling_client::datatype::Sets;

use super::{ReadArgs, RemovalArgs, SETS, TtlArg, UpdateArgs};
use crate::args::Global;
use crate::commands::delete::{self, DeleteArgs};
use crate::output::{Failure, Out};

const EXAMPLES: &str = "\
Examples:
  starling sets add tags post-7 rust databases
  starling sets remove tags post-7 databases
  starling sets get tags post-7

An addition wins over a concurrent removal. A set without elements is not found.";

/// Change and read sets of texts, which merge by themselves
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct SetsArgs {
    #[command(subcommand)]
    command: SetsCommand,
}

#[derive(Debug, Subcommand)]
enum SetsCommand {
    /// Add elements to a set, and print the new set
    #[command(after_help = EXAMPLES)]
    Add {
        #[command(flatten)]
        update: UpdateArgs,
        /// UTF-8 texts
        #[arg(value_name = "ELEMENT", required = true, allow_negative_numbers = true)]
        elements: Vec<String>,
        #[command(flatten)]
        ttl: TtlArg,
    },
    /// Remove elements from a set, and print the new set
    #[command(after_help = EXAMPLES)]
    Remove {
        #[command(flatten)]
        update: UpdateArgs,
        /// UTF-8 texts; those that the set lacks are ignored
        #[arg(value_name = "ELEMENT", required = true, allow_negative_numbers = true)]
        elements: Vec<String>,
        #[command(flatten)]
        ttl: TtlArg,
        #[command(flatten)]
        removal: RemovalArgs,
    },
    /// Print the elements of a set, one on each line
    #[command(after_help = "Examples:\n  starling sets get tags post-7")]
    Get(ReadArgs),
    /// Delete a set; concurrent updates survive
    #[command(after_help = "Examples:\n  starling sets delete tags post-7")]
    Delete(DeleteArgs),
}

pub async fn run(args: SetsArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        SetsCommand::Add { update, elements, ttl } => {
            let add = |sets: Sets, key: Bytes| ttl.applied_to(sets.add(key, elements));
            SETS.update(update, RemovalArgs::default(), add, global, out).await
        }
        SetsCommand::Remove { update, elements, ttl, removal } => {
            SETS.update(update, removal, |sets, key| ttl.applied_to(sets.remove(key, elements)), global, out).await
        }
        SetsCommand::Get(args) => SETS.get(args, global, out).await,
        SetsCommand::Delete(args) => delete::run(args, Some(SETS.name), global, out).await,
    }
}
