//! `starling locate`.

use std::process::ExitCode;

use clap::Args;
use starling_admin::blob::Blob;
use starling_admin::locate::LocateReport;

use crate::args::{Global, KeyArgs, Timeout, TypeArg};
use crate::connect::session::Session;
use crate::connect::table;
use crate::output::{Failure, Intent, Out};

const EXAMPLES: &str = "\
Examples:
  starling locate carts alice
  starling locate views home --type counters
  starling locate carts alice -o json | jq '.replicas[] | {node, clock}'

A clock is a list of node/history:counter. A copy is `behind` if it lacks writes that another copy has.";

/// Show the partition and the replicas of a key, and what each replica holds
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct LocateArgs {
    #[command(flatten)]
    place: KeyArgs,
    #[command(flatten)]
    of: TypeArg,
    #[command(flatten)]
    timeout: Timeout,
}

pub async fn run(args: LocateArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let key = args.place.object(args.of.bucket_type)?;
    let session = Session::open(global, args.timeout.timeout).await?;
    let key = table::object(key, &session).await?;
    let location = session.bucket(key.bucket()).locate(key.key().clone()).await;
    let location = location.map_err(|error| Failure::from_error(error, Intent::Read, &session.names))?;
    let mut report = LocateReport::new(&key, &location, &session.layout(), &session.names);
    report.key = Blob(table::shown(&key, &session, out).await.key().clone());
    out.print(&report)?;
    Ok(ExitCode::SUCCESS)
}
