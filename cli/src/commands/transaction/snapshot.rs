//! `starling snapshot`.

use std::process::ExitCode;

use clap::Args;
use starling_core::transaction::Transaction;

use super::flags::{self, ReadFlags};
use crate::args::ordered::OrderedFlags;
use crate::args::{Global, Timeout};
use crate::commands::implied_type::{self, STRICT_TYPES};
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Out};
use crate::report::get::GetReport;
use crate::report::transaction::SnapshotReport;

const EXAMPLES: &str = "\
Examples:
  starling snapshot --get accounts alice --get accounts bob
  starling snapshot --get stock figs --get orders bob/7 --type ordered-strict
  starling snapshot --get stock figs -o json | jq -r '.results[0].context'

Each line has the bucket, the key and the value, separated by tabs. A missing key is no error: its value is empty, \
and a fourth field says `(not found)`. The JSON also has the contexts, for `starling transact --if-context`. \
To save the data of a cluster, use `starling backup`.";

/// Read up to 100 strict keys at one instant
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, override_usage = "starling snapshot [OPTIONS] <--get BUCKET KEY>...")]
pub struct SnapshotArgs {
    #[command(flatten)]
    keys: OrderedFlags<ReadFlags>,
    #[command(flatten)]
    timeout: Timeout,
}

pub async fn run(args: SnapshotArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let keys = flags::keys(&args.keys)?;
    Transaction::of_reads(keys.clone()).map_err(|error| Failure::usage(error.for_snapshot()))?;
    let session = Session::open(global, args.timeout.timeout).await?;
    implied_type::check(flags::implied_buckets(&args.keys.given)?, STRICT_TYPES, global, &session).await?;
    let read = session.client().snapshot_of(keys.clone()).await;
    let values = read.map_err(|error| Failure::from_strict(error, Intent::Read, &session.names))?;
    let results =
        keys.iter().zip(&values).map(|(key, fetched)| GetReport::new(key, fetched, None, None).into()).collect();
    out.print(&SnapshotReport { results })?;
    Ok(ExitCode::SUCCESS)
}
