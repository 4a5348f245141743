//! `starling get`, which also serves the `get` of `counters`, `sets`, `maps` and `strict`.

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use clap::Args;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::plural;
use starling_client::Fetched;
use starling_core::datatype::DataType;
use starling_core::name::ObjectKey;

use crate::args::{Global, KeyArgs, ReadQuorum, Timeout};
use crate::commands::implied_type::{self, ANY_TYPE, TypeChoice};
use crate::commands::trace::traced;
use crate::commands::{datatype, lock, other_types};
use crate::connect::session::Session;
use crate::connect::table;
use crate::output::{Failure, Intent, NOT_FOUND, Out};
use crate::report::datatype::TypedReport;
use crate::report::get::{GetReport, Sibling};
use crate::report::trace::Traced;
use crate::report::write::overwrite_advice;

const EXAMPLES: &str = "\
Examples:
  starling get carts alice                 the value, or all siblings
  starling get carts alice --r all --explain
  starling get carts alice --sloppy        even if most primaries are down
  starling get carts alice --trace         each step on each node, with its time
  starling get images logo --raw > logo.png
  starling get carts alice --replica n2    the copy on n2
  starling get views home --type counters  as `starling counters get`
  starling get carts alice -o json | jq -r .context

A file or a pipe gets a single value as it is, and text ends with a line break. If the key has several siblings, \
a file or a pipe needs --explain or `-o json`. The context is for `starling put --context`, which replaces exactly \
what was read. It is shown with siblings, with --explain, and in JSON.";

/// Read a key: its value, or all its siblings
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct GetArgs {
    #[command(flatten)]
    pub place: KeyArgs,
    #[command(flatten)]
    pub of: TypeChoice,
    #[command(flatten)]
    pub read: ReadQuorum,
    #[command(flatten)]
    pub timeout: Timeout,
    /// Wait until read repair has stored the result on the quorum; the default quorum does this anyway
    #[arg(long)]
    pub wait_repair: bool,
    /// Print only the bytes of the value; fails if there are several siblings
    #[arg(long, conflicts_with = "explain")]
    pub raw: bool,
    /// Print what each replica answered, and the context
    #[arg(long)]
    pub explain: bool,
    /// Print the steps of the request on all nodes, with their times
    #[arg(long, conflicts_with = "raw")]
    pub trace: bool,
    /// Print the copy of this member (a name, or host:port)
    #[arg(long, value_name = "NODE", conflicts_with_all = ["r", "pr", "sloppy", "wait_repair", "explain", "trace"])]
    pub replica: Option<String>,
}

pub async fn run(args: GetArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    if args.of.bucket_type().properties().holds_locks() {
        let name = lock::NameArgs { name: args.place.key, bucket: args.place.bucket, timeout: args.timeout.timeout };
        return lock::show(name, global, out).await;
    }
    let key = args.place.object(args.of.bucket_type())?;
    let session = Session::open(global, args.timeout.timeout).await?;
    let key = table::object(key, &session).await?;
    let (fetched, trace) = traced(args.trace, &session, out, async |session| fetch(&args, &key, session).await).await?;
    if !fetched.is_found() && args.of.named_type.is_none() && args.replica.is_none() {
        let meant = implied_type::resolve(key.bucket(), args.of.among(ANY_TYPE), global, &session, out).await;
        // If several types have keys, the key is reported as missing, and a note names the types that have it.
        if let Some(meant) = meant.ok().filter(|meant| *meant != args.of.implied) {
            let args = GetArgs { of: TypeChoice::named(meant), ..args };
            args.check_type()?;
            return Box::pin(run(args, global, out)).await;
        }
    }
    let names = args.explain.then_some(&session.names);
    let report = GetReport::new(&table::shown(&key, &session, out).await, &fetched, args.replica.clone(), names);
    let (is_found, is_raw) = (report.found, args.raw && !out.is_json());
    if let Some(data_type) = DataType::of(args.of.bucket_type()).filter(|_| !is_raw) {
        let value = datatype::value_of(data_type, &fetched)?;
        datatype::print(&Traced { report: TypedReport::of_get(report, value), trace }, out)?;
    } else if !(is_found || out.is_json() || args.explain || args.trace) {
        out.note(report.not_found());
    } else if is_raw {
        out.raw(&only_sibling(&key, fetched.siblings())?.value)?;
    } else if !(out.is_json() || args.explain || args.trace || io::stdout().is_terminal()) {
        print_for_program(only_sibling(&key, &report.siblings)?, out)?;
    } else {
        out.print(&Traced { report, trace })?;
    }
    match fetched.siblings().len() {
        0 if args.replica.is_none() => other_types::note_key(&key, &session, out).await,
        2.. => out.note(how_to_resolve(&key)),
        _ => {}
    }
    Ok(if is_found { ExitCode::SUCCESS } else { NOT_FOUND.into() })
}

async fn fetch(args: &GetArgs, key: &ObjectKey, session: &Session) -> Result<Fetched, Failure> {
    let bucket = session.bucket(key.bucket());
    let fetched = match &args.replica {
        Some(node) => {
            session.check_member(node)?;
            bucket.get_replica(node, key.key().clone()).await
        }
        None => {
            session.check_read(key.bucket(), args.read.r, args.read.pr)?;
            bucket.get(key.key().clone()).r(args.read.r).pr(args.read.pr).wait_for_repair(args.wait_repair).send().await
        }
    };
    fetched.map_err(|error| session.key_failure(key, error, Intent::Read))
}

/// Escapes nothing, because no terminal shows the value.
fn print_for_program(sibling: &Sibling, out: &Out) -> Result<(), Failure> {
    let value = &sibling.value.0;
    out.raw(value)?;
    if str::from_utf8(value).is_ok_and(|text| !text.ends_with('\n')) {
        out.raw(b"\n")?;
    }
    if let Some(at) = &sibling.expires_at {
        out.note(format!("expires {at}"));
    }
    Ok(())
}

/// Fails if there are several siblings, because a program would mistake their list for the value.
fn only_sibling<'a, T>(key: &ObjectKey, siblings: &'a [T]) -> Result<&'a T, Failure> {
    match siblings {
        [only] => Ok(only),
        several => {
            let siblings = plural(several.len(), "sibling");
            Err(Failure::failed(format!(
                "the key has {siblings}, but --raw, a pipe and a file take only a single value"
            ))
            .hint(format!("`--explain` or `-o json` shows them all; {}", how_to_resolve(key))))
        }
    }
}

fn how_to_resolve(key: &ObjectKey) -> String {
    let overwrite = overwrite_advice(&NamedBucket::of(key.bucket()));
    format!("`starling put --resolve` replaces the siblings by one value{overwrite}")
}
