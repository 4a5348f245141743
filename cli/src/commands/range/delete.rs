//! `starling delete-range`. It sends its own deletes, because the client's `Range::delete` has no counts after an error.

use std::process::ExitCode;

use clap::Args;
use futures::TryStreamExt as _;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::count;
use starling_client::range::{Entry, Range};
use starling_client::{ClientError, Delete, Listing, Many};

use super::selection::{Selected, Selection};
use crate::args::{AllowIncomplete, Global, WriteQuorum};
use crate::commands::delete_all::{MOST_KEYS, check_can_ask, is_undecided, note_failure};
use crate::output::{FAILED, Failure, Intent, Kind, Out, UNDECIDED};
use crate::report::delete_all::NotDeleted;
use crate::report::range::{DeleteRangeReport, warn_if_incomplete};

const EXAMPLES: &str = "\
Examples:
  starling delete-range readings device-7 --to 2026-12 --dry-run
  starling delete-range readings device-7 --to 2026-12
  starling delete-range orders alice --type ordered-strict -y

The options select the same keys as in `starling range`. Each key is deleted as by `starling delete --context`, so the deletion \
is not atomic. After a failure, the same command continues. The exit code is 4 if the range may be partly deleted. If \
unreachable members may hold further keys, the command deletes the keys that it reaches, and exits with 4.";

/// Delete neighbouring keys of an ordered bucket
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DeleteRangeArgs {
    #[command(flatten)]
    pub selection: Selection,
    #[command(flatten)]
    pub write: WriteQuorum,
    #[command(flatten)]
    incomplete: AllowIncomplete,
    /// Show the keys, and delete nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long, conflicts_with = "dry_run")]
    yes: bool,
}

pub async fn run(args: DeleteRangeArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    args.selection.check_deletable()?;
    let bucket = args.selection.bucket();
    let mut selected = args.selection.open(None, global).await?;
    // A deletion removes what it reaches, and fails only at its end.
    let incomplete = AllowIncomplete { is_set: args.incomplete.is_set || !args.dry_run };
    selected.range = incomplete.applied_to(selected.range, Range::allow_incomplete);
    selected.session.check_write(&bucket, args.write.w, args.write.pw)?;
    let mut report = DeleteRangeReport::new(NamedBucket::of(&bucket), Blob(args.selection.group.clone()), args.dry_run);
    let proceeds = args.dry_run || args.yes || confirm(&args.selection, &selected, out).await?;
    if proceeds && let Err(failure) = delete_pages(&args, &selected, &mut report).await {
        if !may_have_deleted(&report) {
            return Err(incomplete.offered_in(failure));
        }
        out.print(&report)?;
        // The exit code and the hint of a failed read would claim that nothing was done.
        let message = format!("the range may be partly deleted: cannot read the remaining keys: {}", failure.message);
        return Err(Failure::new(Kind::OutcomeUnknown, message)
            .hint("`starling cluster status` shows which nodes are down; the same command continues"));
    }
    out.print(&report)?;
    warn_if_incomplete(report.may_be_incomplete, if args.dry_run { "the list" } else { "the deletion" }, out);
    if report.failures.is_empty() && report.may_be_incomplete {
        return Ok(if args.dry_run || args.incomplete.is_set { ExitCode::SUCCESS } else { UNDECIDED.into() });
    }
    if report.failures.is_empty() {
        args.selection.note_end(&selected, report.found, None, out).await;
        return Ok(ExitCode::SUCCESS);
    }
    out.warn("stopped after these failures, so the range may have further keys. The same command continues");
    Ok(ExitCode::from(if may_have_deleted(&report) { UNDECIDED } else { FAILED }))
}

fn may_have_deleted(report: &DeleteRangeReport) -> bool {
    report.deleted + report.changed > 0 || report.failures.iter().any(is_undecided)
}

/// Asks the user, and returns whether to delete. Returns false without asking if the range is certainly empty, so that
/// keys which arrive later are not deleted without confirmation.
async fn confirm(selection: &Selection, selected: &Selected, out: &Out) -> Result<bool, Failure> {
    check_can_ask(out)?;
    let Listing { found, may_be_incomplete, .. } = selected.complete_count().await?;
    warn_if_incomplete(may_be_incomplete, "the count", out);
    let may_have_keys = found > 0 || may_be_incomplete;
    if may_have_keys {
        let question = format!("Delete all keys in this range of {} ({} at present)?", selection.label(), count(found));
        out.confirm(&question, "nothing was deleted")?;
    }
    Ok(may_have_keys)
}

/// Stops after the first page with a failed delete. Only a failed read is an error.
async fn delete_pages(
    args: &DeleteRangeArgs,
    selected: &Selected,
    report: &mut DeleteRangeReport,
) -> Result<(), Failure> {
    let keys = selected.range.clone().keys_only().complete();
    let mut pages = if args.dry_run { keys.pages() } else { keys.contexts().pages() };
    while let Some(page) = pages.try_next().await.map_err(|error| selected.failure(error, Intent::Read))? {
        report.may_be_incomplete |= page.may_be_incomplete;
        report.found += page.entries.len() as u64;
        if args.dry_run {
            let room = MOST_KEYS.saturating_sub(report.keys.len());
            report.keys.extend(page.entries.into_iter().take(room).map(Entry::into_key).map(Blob));
        } else {
            delete_entries(args, selected, &page.entries, report).await;
        }
        if !report.failures.is_empty() {
            break;
        }
    }
    Ok(())
}

async fn delete_entries(
    args: &DeleteRangeArgs,
    selected: &Selected,
    entries: &[Entry],
    report: &mut DeleteRangeReport,
) {
    let (bucket, timeout) = (selected.session.bucket(&args.selection.bucket()), args.selection.timeout);
    let delete = |entry: &Entry| {
        bucket.delete(entry.key().clone()).context(entry.context()).w(args.write.w).pw(args.write.pw).timeout(timeout)
    };
    let deletes: Vec<Delete> = entries.iter().map(delete).collect();
    for (entry, outcome) in entries.iter().zip(Many::from(deletes).await) {
        match outcome {
            Ok(stored) if stored.siblings() == 0 => report.deleted += 1,
            Ok(_) | Err(ClientError::ConditionNotMet(_)) => report.changed += 1,
            Err(error) => {
                let Failure { kind, message, .. } = selected.failure(error.into(), Intent::Write(None));
                note_failure(&mut report.failures, NotDeleted { key: Blob(entry.key().clone()), kind, message });
            }
        }
    }
}
