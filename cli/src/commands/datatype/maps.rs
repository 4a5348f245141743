//! `starling maps`.

use std::process::ExitCode;

use bytes::Bytes;
use clap::{Args, Subcommand};
use starling_client::datatype::{Map, Maps, TypedUpdate};

use super::{MAPS, ReadArgs, RemovalArgs, TtlArg, UpdateArgs};
use crate::args::Global;
use crate::commands::delete::{self, DeleteArgs};
use crate::output::{Failure, Out};

const EXAMPLES: &str = "\
Examples:
  starling maps update carts alice --add figs=2 --set coupon=XMAS --remove milk
  starling maps update carts alice --add figs=-1 --enable gift
  starling maps update carts bob --set figs=3 --ttl 30d --extend-ttl
  starling maps update profiles bob --add-to tags=rust --remove-from tags=go
  starling maps get carts alice

Each option can be repeated. All changes are applied together, the removals first. The name of a field ends at the first `=`, \
and has no suffix such as `_counter`. An update of a field wins over a concurrent removal.

If an update with --add fails with an unknown outcome, repeating the command may count the numbers twice.";

/// Change and read maps of counters, registers, flags and sets, which merge by themselves
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct MapsArgs {
    #[command(subcommand)]
    command: MapsCommand,
}

#[derive(Debug, Subcommand)]
enum MapsCommand {
    /// Change fields of a map, and print the new map
    #[command(
        after_help = EXAMPLES,
        // clap's generated usage would list all changes before the bucket.
        override_usage = "starling maps update [OPTIONS] <BUCKET> <KEY> <--add|--set|--remove|…>",
    )]
    Update {
        #[command(flatten)]
        update: UpdateArgs,
        #[command(flatten)]
        changes: Box<Changes>,
        #[command(flatten)]
        ttl: TtlArg,
        #[command(flatten)]
        removal: RemovalArgs,
    },
    /// Print the fields of a map
    #[command(after_help = "Examples:\n  starling maps get carts alice")]
    Get(ReadArgs),
    /// Delete a map; concurrent updates survive
    #[command(after_help = "Examples:\n  starling maps delete carts alice")]
    Delete(DeleteArgs),
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct Changes {
    /// Add a positive or negative integer to a counter
    #[arg(long, value_name = "FIELD=NUMBER", value_parser = parse_increment)]
    add: Vec<(String, i64)>,
    /// Set a register; of two concurrent texts, the later one wins
    #[arg(long, value_name = "FIELD=TEXT", value_parser = parse_assignment)]
    set: Vec<(String, String)>,
    /// Enable a flag
    #[arg(long, value_name = "FIELD")]
    enable: Vec<String>,
    /// Disable a flag
    #[arg(long, value_name = "FIELD")]
    disable: Vec<String>,
    /// Add an element to a set
    #[arg(long, value_name = "FIELD=ELEMENT", value_parser = parse_assignment)]
    add_to: Vec<(String, String)>,
    /// Remove an element from a set
    #[arg(long, value_name = "FIELD=ELEMENT", value_parser = parse_assignment)]
    remove_from: Vec<(String, String)>,
    /// Remove the fields of all types with this name
    #[arg(long, value_name = "FIELD")]
    remove: Vec<String>,
}

pub async fn run(args: MapsArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        MapsCommand::Update { update, changes, ttl, removal } => {
            let change = |maps: Maps, key: Bytes| ttl.applied_to(changes.applied_to(maps.update(key)));
            MAPS.update(update, removal, change, global, out).await
        }
        MapsCommand::Get(args) => MAPS.get(args, global, out).await,
        MapsCommand::Delete(args) => delete::run(args, Some(MAPS.name), global, out).await,
    }
}

impl Changes {
    fn applied_to(&self, update: TypedUpdate<Map>) -> TypedUpdate<Map> {
        let update = self.add.iter().fold(update, |update, (field, by)| update.add(field, *by));
        let update = self.set.iter().fold(update, |update, (field, text)| update.set(field, text));
        let update = self.enable.iter().fold(update, |update, flag| update.enable(flag));
        let update = self.disable.iter().fold(update, |update, flag| update.disable(flag));
        let update = self.add_to.iter().fold(update, |update, (field, text)| update.add_to(field, [text]));
        let update = self.remove_from.iter().fold(update, |update, (field, text)| update.remove_from(field, [text]));
        self.remove.iter().fold(update, |update, field| update.remove(field))
    }
}

fn parse_increment(text: &str) -> Result<(String, i64), String> {
    let parsed = text.split_once('=').and_then(|(field, by)| Some((field.to_owned(), by.parse().ok()?)));
    parsed.ok_or_else(|| "expected a field and an integer of 64 bits, such as figs=2".to_owned())
}

fn parse_assignment(text: &str) -> Result<(String, String), String> {
    let (field, text) = text.split_once('=').ok_or("expected a field and a text, such as colour=red")?;
    Ok((field.to_owned(), text.to_owned()))
}
