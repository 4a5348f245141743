//! `starling index create`.

use clap::Args;
use starling_client::index::{Field, Index, Source};
use starling_client::{Bucket, Error, ErrorKind};
use starling_core::index::IndexName;

use super::{NamedIndex, index_failure};
use crate::args::Global;
use crate::commands::import::progress::bar;
use crate::output::{Failure, Intent, Out};
use crate::report::index::{CreatedIndexReport, IndexReport, LeftOut};

const EXAMPLES: &str = "\
Examples:
  starling index create users by-city --field address.city
  starling index create orders by-customer --field customer --field placed_at
  starling index create logs level --type ordered --field '$group' --field level
  starling index create users riak         index the X-Riak-Index-* headers

An array on the path of a field stands for each of its elements. A value that is not JSON, or lacks a field, is left out. If the \
same index exists, the command only waits for it.";

/// The count of left-out values stops at this number, because the nodes read every value that they count.
const MAX_COUNTED: usize = 10_000;

/// Index fields of a bucket's JSON values, and wait until the index is built
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct CreateArgs {
    #[command(flatten)]
    named: NamedIndex,
    /// A path such as address.city; repeat it for an index that sorts by several fields
    #[arg(long = "field", value_name = "PATH")]
    fields: Vec<Field>,
    /// Accept a comma in the name of a field
    #[arg(long)]
    literal_commas: bool,
    /// Do not wait for the build
    #[arg(long)]
    no_wait: bool,
}

pub async fn run(args: CreateArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let (source, name) = (args.source()?, args.named.index.as_str());
    if !args.literal_commas && args.fields.iter().any(|field| field.as_str().contains(',')) {
        return Err(Failure::usage("--field takes one field, and this one has a comma")
            .hint("for several fields, repeat --field; if the comma is part of the name, pass --literal-commas"));
    }
    let (session, bucket) = args.named.open_for_change(global).await?;
    let begun = bucket.begin_index(name, source).await;
    let changed = begun.map_err(|error| index_failure(error, Intent::Write(None), &session))?;
    let found = if args.no_wait { find(&bucket, name).await } else { wait(&bucket, name, out).await.map(Some) };
    let index = found
        .map_err(|error| after_creation(index_failure(error, Intent::Read, &session)))?
        .ok_or_else(|| Failure::failed(format!("another client has dropped the index `{name}` meanwhile")))?;
    let left_out = if args.no_wait { None } else { count_left_out(&bucket, name, out).await };
    out.print(&CreatedIndexReport { index: IndexReport::of(bucket.name(), &index), changed, left_out })?;
    Ok(())
}

impl CreateArgs {
    fn source(&self) -> Result<Source, Failure> {
        match self.fields.is_empty() {
            false => Ok(Source::Fields(self.fields.clone())),
            true if self.named.index == IndexName::riak() => Ok(Source::Riak),
            true => Err(Failure::usage("an index needs a field").hint("name it with --field, such as `--field email`")),
        }
    }
}

async fn find(bucket: &Bucket, name: &str) -> Result<Option<Index>, Error> {
    Ok(bucket.indexes().await?.into_iter().find(|index| index.name() == name))
}

async fn wait(bucket: &Bucket, name: &str, out: &Out) -> Result<Index, Error> {
    let (bar, mut last) = (bar(100, out.shows_progress()), None);
    let show = |index: &Index| {
        let report = IndexReport::of(bucket.name(), index);
        bar.set_position(index.percent().into());
        bar.set_message(report.obstacles().next().unwrap_or_else(|| "building the index".to_owned()));
        last = Some(report);
    };
    let built = bucket.wait_for_index(name, show).await;
    bar.finish_and_clear();
    if let Some(report) = last.filter(|_| built.is_err()) {
        report.obstacles().for_each(|obstacle| out.warn(obstacle));
    }
    built
}

/// Neither the exit code nor the hint may claim that nothing was done.
fn after_creation(failure: Failure) -> Failure {
    Failure::failed(format!("the index was created, but is not known to be built: {}", failure.message))
        .hint("the nodes keep trying, and the same command waits again")
}

/// The index works even if this count fails.
async fn count_left_out(bucket: &Bucket, name: &str, out: &Out) -> Option<LeftOut> {
    let counted = bucket.query(name).left_out().allow_incomplete().limit(MAX_COUNTED).count().await;
    if let Err(error) = &counted
        && error.kind() != ErrorKind::Denied
    {
        out.warn(format!("cannot count the values that the index leaves out: {error}"));
    }
    let count = counted.ok()?;
    Some(LeftOut { keys: count.found, or_more: count.may_be_incomplete || count.found >= MAX_COUNTED as u64 })
}
