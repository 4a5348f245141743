//! `starling index list`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_client::Error;
use starling_core::bucket_type::TypeProperties;
use starling_core::name::{BucketName, BucketType};
use starling_proto::control::call;

use super::index_failure;
use crate::args::{Global, parse_duration, type_parser_where};
use crate::commands::other_types;
use crate::connect::member::MemberConnection;
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Out};
use crate::report::index::{IndexReport, IndexesReport};

const BUCKETS_AT_ONCE: usize = 8;

/// Show the indexes, and how far they are built
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  starling index list\n  starling index list logs --type ordered")]
pub struct ListArgs {
    /// The name of the bucket [default: all buckets]
    bucket: Option<BucketName>,
    /// The bucket type [default: `default` with a bucket, otherwise all types]
    #[arg(long = "type", value_name = "TYPE", value_parser = type_parser_where(TypeProperties::has_indexes))]
    bucket_type: Option<BucketType>,
    /// The longest time for each request, with retries
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    timeout: Duration,
}

pub async fn run(args: ListArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let session = Session::open(global, args.timeout).await?;
    let named = args.bucket.clone().map(|name| name.with_type(args.bucket_type.unwrap_or_default()));
    let buckets = match &named {
        Some(bucket) => BTreeSet::from([bucket.clone()]),
        None => indexed_buckets(&args, &session, global).await?,
    };
    let client = &session.client().with_timeout(args.timeout);
    let read = |bucket: BucketName| async move {
        let indexes = client.bucket_named(bucket.clone()).indexes().await?;
        Ok::<_, Error>(Vec::from_iter(indexes.iter().map(|index| IndexReport::of(&bucket, index))))
    };
    let indexes = stream::iter(buckets).map(read).buffered(BUCKETS_AT_ONCE).try_concat().await;
    let report = IndexesReport { indexes: indexes.map_err(|error| index_failure(error, Intent::Read, &session))? };
    out.print(&report)?;
    if let Some(bucket) = named.filter(|_| report.indexes.is_empty())
        && let Some(hint) = other_types::index_hint(&bucket, None, &session, out).await
    {
        out.note(hint);
    }
    Ok(())
}

async fn indexed_buckets(args: &ListArgs, session: &Session, global: &Global) -> Result<BTreeSet<BucketName>, Failure> {
    let member = MemberConnection::open(global, args.timeout).await?;
    let definitions = member.control.try_ask(call::index_definitions(), args.timeout).await;
    let definitions = definitions.map_err(|error| index_failure(error, Intent::Read, session))?;
    let buckets = definitions.into_iter().map(|(bucket, _)| bucket);
    Ok(buckets.filter(|bucket| args.bucket_type.is_none_or(|wanted| bucket.bucket_type() == wanted)).collect())
}
