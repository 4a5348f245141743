//! `starling delete-all`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use futures::StreamExt as _;
use starling_admin::blob::Blob;
use starling_admin::units::{millis, plural};
use starling_client::{Bucket, Delete, Many};
use starling_core::name::BucketName;

use crate::args::{Global, WriteQuorum, bytes_parser, parse_duration};
use crate::connect::bucket_walk::{Batch, BucketWalk};
use crate::connect::session::Session;
use crate::output::{FAILED, Failure, Intent, Out, UNDECIDED};
use crate::report::delete_all::{DeleteAllReport, NotDeleted};

const EXAMPLES: &str = "\
Examples:
  starling delete-all carts --prefix test- --dry-run
  starling delete-all carts --prefix test-
  starling delete-all carts -y             every key of the bucket

Each key is deleted as by `starling delete`. Values that are written meanwhile stay. After an interruption, the same command \
continues.";

/// The command ends after this many failures.
const MOST_FAILED: usize = 20;
/// Keys that a dry run lists in JSON.
const MOST_KEYS: usize = 1000;
/// About this many deletes are collected before they are sent, so that they fill many bulk calls.
const ROUND: usize = 32_768;

/// Delete all keys of a bucket, or those with a prefix
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DeleteAllArgs {
    /// The bucket's name
    bucket: BucketName,
    /// Only keys with this prefix
    #[arg(long, value_parser = bytes_parser(), default_value = "", hide_default_value = true)]
    prefix: Bytes,
    /// Show the keys, and delete nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
    /// The number of concurrent deletes [default: as many as the cluster answers promptly]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: Option<u16>,
    #[command(flatten)]
    write: WriteQuorum,
    /// The longest time for each deletion and each page of keys, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    timeout: Duration,
}

pub async fn run(args: DeleteAllArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let session = Session::open(global, args.timeout).await?;
    session.check_write(&args.bucket, args.write.w, args.write.pw)?;
    if !args.dry_run && !args.yes {
        if !out.can_ask() {
            return Err(Failure::usage("there is no terminal to ask for a confirmation")
                .hint("use -y to delete without a question, or --dry-run to list the keys"));
        }
        let found = delete_pages(&args, &session, true).await?.found;
        if found > 0 {
            let question = format!("Delete {} of {}?", plural(found, "key"), args.bucket);
            out.confirm(&question, "nothing was deleted")?;
        }
    }
    let report = delete_pages(&args, &session, args.dry_run).await?;
    out.print(&report)?;
    let undecided = report.failures.iter().any(|failure| failure.kind.code() == UNDECIDED);
    Ok(match report.failures.is_empty() {
        true => ExitCode::SUCCESS,
        false if undecided => UNDECIDED.into(),
        false => FAILED.into(),
    })
}

/// Reads all keys once, and deletes them unless it is a dry run.
async fn delete_pages(args: &DeleteAllArgs, session: &Session, dry_run: bool) -> Result<DeleteAllReport, Failure> {
    let began = Instant::now();
    let mut report = DeleteAllReport {
        bucket: args.bucket.to_string(),
        prefix: Blob(args.prefix.clone()),
        dry_run,
        found: 0,
        deleted: 0,
        keys: Vec::new(),
        failures: Vec::new(),
        elapsed_ms: 0,
    };
    let bucket = session.bucket(&args.bucket)?;
    let walk = BucketWalk::new(bucket.clone(), args.prefix.clone(), None, args.timeout);
    let mut walk = walk.scanning(|scan| if dry_run { scan } else { scan.clocks() });
    let mut round = Vec::new();
    while report.failures.len() < MOST_FAILED {
        let Some(batch) = walk.next().await.map_err(|error| session.failure(error, Intent::Read))? else {
            delete(args, session, round, &mut report).await;
            break;
        };
        if dry_run {
            let (keys, room) = (batch.into_keys(), MOST_KEYS.saturating_sub(report.keys.len()));
            report.found += keys.len() as u64;
            report.keys.extend(keys.into_iter().take(room).map(Blob));
            continue;
        }
        round.extend(deletes_of(&bucket, batch));
        if round.len() >= ROUND {
            delete(args, session, std::mem::take(&mut round), &mut report).await;
        }
    }
    report.elapsed_ms = millis(began.elapsed());
    Ok(report)
}

/// A delete with a scanned context needs no read. A delete without a context makes its node read the key first.
fn deletes_of(bucket: &Bucket, batch: Batch) -> Vec<(Bytes, Delete)> {
    let delete = |key: Bytes, context| (key.clone(), bucket.delete(key).context(context));
    match batch {
        Batch::Scanned(entries) => entries.iter().map(|entry| delete(entry.key().clone(), entry.context())).collect(),
        Batch::Listed(keys) => keys.into_iter().map(|key| delete(key, None)).collect(),
    }
}

async fn delete(args: &DeleteAllArgs, session: &Session, round: Vec<(Bytes, Delete)>, report: &mut DeleteAllReport) {
    report.found += round.len() as u64;
    let (keys, deletes): (Vec<Bytes>, Vec<Delete>) = round.into_iter().unzip();
    let mut deletes = Many::from(deletes).each(|delete| delete.w(args.write.w).pw(args.write.pw).timeout(args.timeout));
    if let Some(concurrency) = args.concurrency {
        deletes = deletes.at_once(concurrency.into());
    }
    let mut outcomes = std::pin::pin!(deletes.outcomes());
    for key in keys {
        match outcomes.next().await {
            Some(Ok(_)) => report.deleted += 1,
            Some(Err(error)) => {
                let Failure { kind, message, .. } = session.failure(error, Intent::Write(None));
                report.failures.push(NotDeleted { key: Blob(key), kind, message });
                if report.failures.len() >= MOST_FAILED {
                    return;
                }
            }
            None => return,
        }
    }
}
