//! `starling strict`. Its commands have no quorum options, because each request needs a majority.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use starling_client::Context;
use starling_core::ids::RequestId;
use starling_core::name::BucketType;
use starling_core::quorum::Level;
use starling_core::strict::Operation;

use crate::args::{
    self, Global, KeyArgs, ReadQuorum, RegionQuorum, Sloppy, Ttl, WriteQuorum, parse_ttl, type_parser_where,
};
use crate::commands::implied_type::{self, STRICT_TYPES, TypeChoice};
use crate::commands::key_request::KeyRequest;
use crate::commands::put::{ExpiryArgs, ValueArgs};
use crate::commands::trace::traced;
use crate::commands::{delete, get, put};
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Out};
use crate::report::strict::SumReport;
use crate::report::trace::Traced;

pub const EMPTY_CONTEXT: &str =
    "the context is empty: `starling strict get -o json` prints the context, even of a missing key";

const EXAMPLES: &str = "\
Examples:
  starling strict put names alice 'user 17' --if-absent
  starling strict get names alice -o json | jq -r .context
  starling strict put names alice 'user 18' --if-context AQIDBA
  starling strict delete names alice --if-context AQIDBA
  starling strict add stock figs -3 --min 0
  starling strict add stock shop-1/figs 5 --type ordered-strict

Each command needs a majority of the key's primaries. After exit code 6, a condition or a bound was not met, and nothing was \
written. If the outcome is unknown, the error has an id with which --request repeats the write safely.";

/// Read and write linearizable keys: compare-and-set, and exact numbers
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct StrictArgs {
    #[command(subcommand)]
    command: StrictCommand,
}

#[derive(Debug, Subcommand)]
enum StrictCommand {
    /// Print the current value of a key
    #[command(after_help = "Examples:\n  starling strict get names alice\n  starling strict get stock figs --stale")]
    Get(GetArgs),
    /// Write a value; without a condition, it replaces any other
    #[command(after_help = EXAMPLES, override_usage = "starling strict put [OPTIONS] <BUCKET> <KEY> <VALUE|-|--file FILE>")]
    Put(PutArgs),
    /// Delete a key; a missing key is no error
    #[command(after_help = "Examples:\n  starling strict delete names alice --if-context AQIDBA")]
    Delete(WriteArgs),
    /// Add to a number exactly once, and print the sum; a missing key counts as 0
    #[command(
        after_help = "Examples:\n  starling strict add stock figs 10\n  starling strict add stock figs -3 --min 0"
    )]
    Add(AddArgs),
}

#[derive(Debug, Args)]
struct StrictType {
    /// The bucket type [default: strict]
    #[arg(long = "type", value_name = "TYPE", value_parser = type_parser_where(STRICT_TYPES))]
    bucket_type: Option<BucketType>,
}

#[derive(Debug, Args)]
struct GetArgs {
    #[command(flatten)]
    common: KeyRequest,
    #[command(flatten)]
    of: StrictType,
    /// Read only one replica, whose value may be old or undecided
    #[arg(long)]
    stale: bool,
    /// Print only the bytes of the value
    #[arg(long, conflicts_with_all = ["explain", "trace"])]
    raw: bool,
    /// Print what each replica answered, and the context
    #[arg(long)]
    explain: bool,
}

#[derive(Debug, Args)]
struct WriteArgs {
    #[command(flatten)]
    common: KeyRequest,
    #[command(flatten)]
    of: StrictType,
    /// Only if the key was not written since the read with this context
    #[arg(long, value_name = "CONTEXT", alias = "context", value_parser = parse_context)]
    if_context: Option<Context>,
    /// Print the result of each replica, and the context
    #[arg(long)]
    explain: bool,
    /// Retry a write whose outcome is unknown, with the id from its error; the write is applied only once
    #[arg(long, value_name = "ID")]
    request: Option<RequestId>,
}

#[derive(Debug, Args)]
struct PutArgs {
    #[command(flatten)]
    write: WriteArgs,
    #[command(flatten)]
    value: ValueArgs,
    /// Only if the key has no value
    #[arg(long, conflicts_with = "if_context")]
    if_absent: bool,
    #[command(flatten)]
    expiry: ExpiryArgs,
}

#[derive(Debug, Args)]
struct AddArgs {
    #[command(flatten)]
    common: KeyRequest,
    #[command(flatten)]
    of: StrictType,
    /// A positive or negative integer of 64 bits
    #[arg(value_name = "NUMBER", default_value_t = 1, allow_negative_numbers = true)]
    by: i64,
    /// Refuse a smaller sum, with exit code 6
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    min: Option<i64>,
    /// Refuse a larger sum, with exit code 6
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    max: Option<i64>,
    /// The TTL of a key that has no value yet, such as 30m, or `never`; a key with a value keeps its expiry time
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    ttl: Option<Ttl>,
    /// Retry an addition whose outcome is unknown, with the id from its error; it counts only once
    #[arg(long, value_name = "ID")]
    request: Option<RequestId>,
}

pub async fn run(args: StrictArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        StrictCommand::Get(args) => get::run(args.into_get(), global, out).await,
        StrictCommand::Put(args) => put::run(args.into_put(), global, out).await,
        StrictCommand::Delete(args) => {
            let of = args.of.choice();
            delete::run_with_type(args.into_delete(), of, global, out).await
        }
        StrictCommand::Add(args) => add(args, global, out).await.map(|()| ExitCode::SUCCESS),
    }
}

impl StrictType {
    fn choice(&self) -> TypeChoice {
        TypeChoice { named_type: self.bucket_type, implied: BucketType::Strict }
    }
}

impl GetArgs {
    fn into_get(self) -> get::GetArgs {
        let GetArgs { common: KeyRequest { place, timeout, trace }, of, stale, raw, explain } = self;
        let of = of.choice();
        let read = ReadQuorum { r: if stale { Level::One } else { Level::Default }, ..ReadQuorum::default() };
        get::GetArgs { place, of, read, timeout, wait_repair: false, raw, explain, trace, replica: None }
    }
}

impl PutArgs {
    fn into_put(self) -> put::PutArgs {
        let PutArgs { write, value, if_absent, expiry } = self;
        let of = write.of.choice();
        let ((place, context, write), r) = (write.into_parts(), Level::Default);
        put::PutArgs { place, of, value, context, resolve: false, if_absent, if_context: None, expiry, r, write }
    }
}

impl WriteArgs {
    fn into_delete(self) -> delete::DeleteArgs {
        let (place, context, write) = self.into_parts();
        delete::DeleteArgs { place, context, r: Level::Default, write }
    }

    fn into_parts(self) -> (KeyArgs, Option<Context>, args::WriteArgs) {
        let WriteArgs { common: KeyRequest { place, timeout, trace }, if_context, explain, request, .. } = self;
        let (quorum, regions) = (WriteQuorum { w: Level::Default, pw: Level::Default }, RegionQuorum { count: 1 });
        (
            place,
            if_context,
            args::WriteArgs { quorum, sloppy: Sloppy::default(), regions, timeout, explain, trace, request },
        )
    }
}

async fn add(args: AddArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let of = args.of.choice();
    Operation::Add { by: args.by, min: args.min, max: args.max }.check(of.bucket_type())?;
    let (key, session) = args.common.open(of.bucket_type(), global).await?;
    if of.named_type.is_none() && args.request.is_none() {
        implied_type::check([key.bucket().clone()], STRICT_TYPES, global, &session).await?;
    }
    let send = async |session: &Session| {
        let add = session.bucket(key.bucket()).add(key.key().clone(), args.by);
        let mut add = match args.ttl {
            None => add,
            Some(Ttl::Never) => add.for_good(),
            Some(Ttl::After(ttl)) => add.ttl(ttl),
        };
        if let Some(min) = args.min {
            add = add.min(min);
        }
        if let Some(max) = args.max {
            add = add.max(max);
        }
        if let Some(id) = args.request {
            add = add.request(id);
        }
        let id = add.request_id();
        let sum = add
            .detailed()
            .await
            .map_err(|error| Failure::from_strict(error, Intent::Write(Some(id)), &session.names))?;
        if sum.ttl_ignored {
            out.note("the key already had a value and keeps its expiry, so the new TTL was not applied");
        }
        Ok(SumReport::new(&key, sum.value, sum.ttl_ignored, id))
    };
    let (report, trace) = traced(args.common.trace, &session, out, send).await?;
    out.print(&Traced { report, trace })
}

pub fn parse_context(text: &str) -> Result<Context, String> {
    if text.is_empty() {
        return Err(EMPTY_CONTEXT.to_owned());
    }
    text.parse::<Context>().map_err(|error| error.to_string())
}
