//! `starling delete-all`.

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, stream};
use indicatif::ProgressFinish;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::{count, millis, plural};
use starling_client::{Bucket, ClientError, Delete, Many};
use starling_core::name::BucketName;

use crate::args::{AllowIncomplete, BucketArg, Global, Sloppy, WriteQuorum, bytes_parser, parse_duration};
use crate::commands::import::progress::REDRAW_EVERY;
use crate::commands::other_types;
use crate::connect::bucket_walk::{Batch, BucketWalk};
use crate::connect::session::Session;
use crate::connect::table;
use crate::output::{FAILED, Failure, Intent, Kind, Out, UNDECIDED};
use crate::report::delete_all::{DeleteAllReport, NotDeleted};
use crate::report::listing::warn_if_incomplete;

const EXAMPLES: &str = "\
Examples:
  starling delete-all carts --prefix test- --dry-run
  starling delete-all carts --prefix test-
  starling delete-all carts -y             every key of the bucket

Each key is deleted as by `starling delete`. Values that are written meanwhile stay. After an interruption, the same command \
continues. If unreachable members may hold further keys, the command deletes the keys that it reaches, and exits with 4.";

/// The command ends after this many failures.
const MOST_FAILED: usize = 20;
/// Keys that a dry run lists in JSON.
pub const MOST_KEYS: usize = 1000;
/// About this many deletes are collected before they are sent, so that they fill many bulk calls.
const ROUND: usize = 32_768;

/// Delete all keys of a bucket, or those with a prefix
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DeleteAllArgs {
    #[command(flatten)]
    bucket: BucketArg,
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
    #[command(flatten)]
    sloppy: Sloppy,
    #[command(flatten)]
    incomplete: AllowIncomplete,
    /// The longest time for each deletion and each page of keys, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    timeout: Duration,
}

pub async fn run(mut args: DeleteAllArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let session = Session::open(global, args.timeout).await?;
    session.check_write(&args.bucket.name(), args.write.w, args.write.pw)?;
    args.bucket.check_implied(global, &session).await?;
    args.prefix = table::prefix(&args.bucket.name(), args.prefix, &session).await?;
    if !args.dry_run && !args.yes {
        check_can_ask(out)?;
        let DeleteAllReport { found, may_be_incomplete, .. } = delete_pages(&args, &session, true, out).await?;
        warn_if_incomplete(may_be_incomplete, "the count", out);
        if found > 0 || may_be_incomplete {
            let question = format!("Delete {} of {}?", plural(found, "key"), args.bucket.name().label());
            out.confirm(&question, "nothing was deleted")?;
        }
    }
    let mut report = delete_pages(&args, &session, args.dry_run, out).await?;
    if let Some(schema) = table::key_for_people(&args.bucket.name(), &session, out).await {
        for Blob(key) in report.keys.iter_mut().chain(report.failures.iter_mut().map(|failure| &mut failure.key)) {
            *key = schema.readable(key);
        }
    }
    out.print(&report)?;
    warn_if_incomplete(report.may_be_incomplete, if args.dry_run { "the list" } else { "the deletion" }, out);
    if report.found == 0 && !report.may_be_incomplete {
        other_types::note_bucket(&args.bucket.name(), &session, out).await;
    }
    if report.failures.len() >= MOST_FAILED {
        out.warn(format!(
            "stopped after {MOST_FAILED} failures; further deletes were in flight, and may have failed or happened too. \
             The same command continues"
        ));
    }
    let undecided = report.failures.iter().any(is_undecided);
    Ok(match report.failures.is_empty() {
        true if report.may_be_incomplete && !args.dry_run && !args.incomplete.is_set => UNDECIDED.into(),
        true => ExitCode::SUCCESS,
        false if undecided => UNDECIDED.into(),
        false => FAILED.into(),
    })
}

pub fn check_can_ask(out: &Out) -> Result<(), Failure> {
    if out.can_ask() {
        return Ok(());
    }
    Err(Failure::usage("there is no terminal to ask for a confirmation")
        .hint("use -y to delete without a question, or --dry-run to list the keys"))
}

/// For `bucket drop`.
pub async fn delete_every_key(
    bucket: &BucketName,
    session: &Session,
    timeout: Duration,
    out: &Out,
) -> Result<DeleteAllReport, Failure> {
    let args = DeleteAllArgs {
        bucket: BucketArg::from(bucket.clone()),
        prefix: Bytes::new(),
        dry_run: false,
        yes: true,
        concurrency: None,
        write: WriteQuorum::default(),
        sloppy: Sloppy::default(),
        incomplete: AllowIncomplete::default(),
        timeout,
    };
    delete_pages(&args, session, false, out).await
}

/// Reads all keys once, and deletes them unless it is a dry run.
async fn delete_pages(
    args: &DeleteAllArgs,
    session: &Session,
    dry_run: bool,
    out: &Out,
) -> Result<DeleteAllReport, Failure> {
    let began = Instant::now();
    let mut report = DeleteAllReport {
        bucket: NamedBucket::of(&args.bucket.name()),
        prefix: Blob(args.prefix.clone()),
        dry_run,
        found: 0,
        deleted: 0,
        keys: Vec::new(),
        failures: Vec::new(),
        elapsed_ms: 0,
        may_be_incomplete: false,
    };
    let bucket = session.bucket(&args.bucket.name());
    // A deletion removes what it reaches, and fails only at its end.
    let incomplete = AllowIncomplete { is_set: args.incomplete.is_set || !args.dry_run };
    let walk = BucketWalk::new(bucket.clone(), args.prefix.clone(), None, args.timeout, incomplete);
    let mut walk = walk.scanning(|scan| if dry_run { scan } else { scan.clocks() });
    let mut round = Vec::new();
    let spinner = out.spinner().with_finish(ProgressFinish::AndClear);
    spinner.enable_steady_tick(REDRAW_EVERY);
    while report.failures.len() < MOST_FAILED {
        let found = plural(report.found + round.len() as u64, "key");
        spinner.set_message(if dry_run {
            format!("{found} found")
        } else {
            format!("{found} found, {} deleted", count(report.deleted))
        });
        let batch = match walk.next().await.map_err(|error| incomplete.offered_in(session.failure(error, Intent::Read)))
        {
            Err(failure) if report.deleted > 0 || !report.failures.is_empty() => {
                spinner.finish_and_clear();
                report.elapsed_ms = millis(began.elapsed());
                out.print(&report)?;
                return Err(ended_early(failure, &report));
            }
            batch => batch?,
        };
        report.may_be_incomplete = walk.may_be_incomplete();
        let Some(batch) = batch else {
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

/// The failure of a listing after some deletes. Its exit code must not claim that nothing was done.
fn ended_early(failure: Failure, report: &DeleteAllReport) -> Failure {
    let kind = report.failures.iter().find(|failed| is_undecided(failed)).map_or(Kind::Failed, |failed| failed.kind);
    Failure { kind, message: format!("cannot list the remaining keys: {}", failure.message), ..failure }
}

/// After too many failures, no further delete begins. The deletes in flight are still counted.
async fn delete(args: &DeleteAllArgs, session: &Session, round: Vec<(Bytes, Delete)>, report: &mut DeleteAllReport) {
    report.found += round.len() as u64;
    let (keys, deletes): (Vec<Bytes>, Vec<Delete>) = round.into_iter().unzip();
    let stop = AtomicBool::new(false);
    let deletes = Many::of(stream::iter(deletes.into_iter().take_while(|_| !stop.load(Ordering::Relaxed))));
    let mut deletes = deletes.each(|delete| delete.w(args.write.w).pw(args.write.pw).timeout(args.timeout));
    if let Some(concurrency) = args.concurrency {
        deletes = deletes.at_once(concurrency.into());
    }
    let mut outcomes = std::pin::pin!(deletes.outcomes().zip(stream::iter(keys)));
    while let Some((outcome, key)) = outcomes.next().await {
        match outcome {
            Ok(_) => report.deleted += 1,
            // A strict key was written since the scan, and its new value stays.
            Err(ClientError::ConditionNotMet(_)) => {}
            Err(error) => {
                let Failure { kind, message, .. } =
                    Failure::in_bucket(&args.bucket.name(), error, Intent::Write(None), &session.names);
                note_failure(&mut report.failures, NotDeleted { key: Blob(key), kind, message });
                stop.store(report.failures.len() >= MOST_FAILED, Ordering::Relaxed);
            }
        }
    }
}

/// If the list is full, the first failure with an unknown outcome replaces the last entry, because that failure decides
/// the exit code.
pub fn note_failure(failures: &mut Vec<NotDeleted>, failure: NotDeleted) {
    if failures.len() < MOST_FAILED {
        failures.push(failure);
    } else if is_undecided(&failure) && !failures.iter().any(is_undecided) {
        failures[MOST_FAILED - 1] = failure;
    }
}

pub fn is_undecided(failure: &NotDeleted) -> bool {
    failure.kind.code() == UNDECIDED
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::delete_all::tests::done;

    #[test]
    fn a_listing_that_fails_after_deletes_does_not_say_that_nothing_was_done() {
        let code = |report| ended_early(Failure::new(Kind::Unreachable, "no node answers"), &report).kind.code();
        let all_deleted = DeleteAllReport { failures: Vec::new(), ..done() };
        assert_eq!([all_deleted, done()].map(code), [FAILED, UNDECIDED]);
    }

    #[test]
    fn a_late_failure_with_an_unknown_outcome_is_listed() {
        let unknown = done().failures.remove(0);
        let mut failures = vec![NotDeleted { kind: Kind::Refused, ..unknown.clone() }; MOST_FAILED];
        note_failure(&mut failures, unknown.clone());
        assert_eq!((failures.len(), failures.last()), (MOST_FAILED, Some(&unknown)));
    }
}
