//! `starling index`, and what it shares with `starling query`.

mod create;
mod list;
pub mod query;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use starling_admin::bucket_names::NamedBucket;
use starling_client::{Bucket, Error};
use starling_core::bucket_type::TypeProperties;
use starling_core::index::IndexName;
use starling_core::name::{BucketName, BucketType};
use starling_proto::index::{INDEX_BUILDING, NO_SUCH_INDEX};
use starling_proto::strict::PARTITION_CLOSED;

use crate::args::{Global, parse_duration, type_parser_where};
use crate::commands::{implied_type, other_types};
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::index::DroppedIndexReport;

const EXAMPLES: &str = "\
Examples:
  starling index create users by-email --field email
  starling query users by-email ann@example.com
  starling index list
  starling index drop users by-email

Each region has its own indexes.";

/// Create, list and drop secondary indexes
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct IndexArgs {
    #[command(subcommand)]
    command: IndexCommand,
}

#[derive(Debug, Subcommand)]
enum IndexCommand {
    Create(create::CreateArgs),
    List(list::ListArgs),
    /// Drop an index; the keys and values stay
    #[command(after_help = "Examples:\n  starling index drop users by-email")]
    Drop(NamedIndex),
}

#[derive(Debug, Args)]
struct NamedIndex {
    /// The name of the bucket
    bucket: BucketName,
    /// The name of the index
    index: IndexName,
    /// The bucket type [default: default]
    #[arg(long = "type", value_name = "TYPE", value_parser = type_parser_where(TypeProperties::has_indexes))]
    bucket_type: Option<BucketType>,
    /// The longest time for each request, with retries
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    timeout: Duration,
}

impl IndexArgs {
    pub fn interrupt_hint(&self) -> Option<String> {
        let hint = "if the index was created, the nodes keep building it: see `starling index list`";
        matches!(self.command, IndexCommand::Create(_)).then(|| hint.to_owned())
    }
}

pub async fn run(args: IndexArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        IndexCommand::Create(args) => create::run(args, global, out).await?,
        IndexCommand::List(args) => list::run(args, global, out).await?,
        IndexCommand::Drop(named) => drop_index(named, global, out).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn drop_index(named: NamedIndex, global: &Global, out: &Out) -> Result<(), Failure> {
    let ((session, bucket), name) = (named.open_for_change(global).await?, named.index.as_str());
    let dropped = bucket.drop_index(name).await;
    let changed = dropped.map_err(|error| index_failure(error, Intent::Write(None), &session))?;
    out.print(&DroppedIndexReport { bucket: NamedBucket::of(bucket.name()), name: name.to_owned(), changed })?;
    if !changed && let Some(hint) = other_types::index_hint(bucket.name(), Some(name), &session, out).await {
        out.note(hint);
    }
    Ok(())
}

impl NamedIndex {
    /// Each request of the bucket gets the whole timeout.
    async fn open(&self, global: &Global) -> Result<(Session, Bucket), Failure> {
        let (session, name) = (Session::open(global, self.timeout).await?, self.bucket.clone());
        let bucket = session
            .client()
            .with_timeout(self.timeout)
            .bucket_named(name.with_type(self.bucket_type.unwrap_or_default()));
        Ok((session, bucket))
    }

    /// Also fails if `--type` seems to be missing. An empty bucket with an index counts as used.
    async fn open_for_change(&self, global: &Global) -> Result<(Session, Bucket), Failure> {
        let (session, bucket) = self.open(global).await?;
        let implied = self.bucket_type.is_none().then(|| bucket.name().clone());
        if let Err(failure) = implied_type::check(implied, TypeProperties::has_indexes, global, &session).await
            && bucket.indexes().await.is_ok_and(|indexes| indexes.is_empty())
        {
            return Err(failure);
        }
        Ok((session, bucket))
    }
}

/// The usual hints name quorum flags, which these commands do not have.
fn index_failure(error: Error, intent: Intent, session: &Session) -> Failure {
    let hint = match error.code() {
        Some(NO_SUCH_INDEX) => Some("`starling index create` adds an index"),
        Some(INDEX_BUILDING) => Some(error.advice()),
        Some(PARTITION_CLOSED) => Some(error.advice()),
        _ => None,
    };
    let failure = Failure::from_error(error, intent, &session.names);
    match hint {
        Some(hint) => failure.hint(hint),
        None => failure.hint_for(Kind::QuorumNotMet, "`starling cluster status` shows which nodes are down"),
    }
}
