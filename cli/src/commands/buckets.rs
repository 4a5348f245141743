//! `starling buckets`.

use std::process::ExitCode;

use clap::Args;
use starling_client::{BucketListing, Listing};

use crate::args::{AllowIncomplete, Global, Timeout, TypeArg};
use crate::commands::other_types;
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Out};
use crate::report::listing::{BucketNamesReport, warn_if_incomplete};

const EXAMPLES: &str = "\
Examples:
  starling buckets
  starling buckets --type counters
  starling buckets -o json | jq -r '.buckets[]'";

/// List the names of one type's buckets that have keys, or had some recently; `bucket list` shows all types
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct BucketsArgs {
    #[command(flatten)]
    of: TypeArg,
    #[command(flatten)]
    incomplete: AllowIncomplete,
    #[command(flatten)]
    timeout: Timeout,
}

pub async fn run(args: BucketsArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let session = Session::open(global, args.timeout.timeout).await?;
    let listing = session.client().bucket_listing(args.of.bucket_type);
    let buckets = args.incomplete.applied_to(listing, BucketListing::allow_incomplete).await;
    let Listing { found, may_be_incomplete, .. } = buckets
        .map_err(|error| args.incomplete.offered_in(Failure::from_error(error, Intent::Read, &session.names)))?;
    out.print(&BucketNamesReport { buckets: found.iter().map(ToString::to_string).collect(), may_be_incomplete })?;
    warn_if_incomplete(may_be_incomplete, "the list", out);
    other_types::note_buckets(args.of.bucket_type, &session, out).await;
    Ok(ExitCode::SUCCESS)
}
