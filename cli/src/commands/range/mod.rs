//! `starling range`.

pub mod delete;
mod selection;

use std::process::ExitCode;

use clap::Args;
use futures::{StreamExt as _, TryStreamExt as _};
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_client::range::{Page, Range};
use starling_dynamodb::table::KeySchema;

pub use self::selection::Selection;
use crate::args::{AllowIncomplete, Global};
use crate::commands::paging::{Paging, print_end, print_entries};
use crate::connect::table;
use crate::output::{Failure, Intent, Out};
use crate::report::range::{RangeEntry, RangeReport, warn_if_incomplete};

const EXAMPLES: &str = "\
Examples:
  starling put readings device-7/2026-12-30T10:00:00Z 21.5 --type ordered
  starling range readings device-7 --from 2026-12-30 --to 2026-12-31
  starling range readings device-7 --reverse --limit 20
  starling range readings device-7 --prefix 2026-12 --count
  starling range orders alice --type ordered-strict --keys
  starling range orders 'Globex Inc' --parts --from 9

A key is its group, a /, and its sort key. Sort keys are compared as bytes, so 10 comes before 9. A key without / is in no range. \
The clients' make_key and `starling import --parts` encode the parts of a key, so select such keys with --parts.

Each line has a key, and then a tab before each of its siblings. Control characters and binary data are escaped; `-o json` has \
the exact bytes. Each key is read as by `starling get`, but a range is not a snapshot.";

/// Read neighbouring keys of an ordered bucket
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("allow_incomplete", |flag| flag.requires("complete")))]
pub struct RangeArgs {
    #[command(flatten)]
    pub selection: Selection,
    #[command(flatten)]
    paging: Paging,
    /// Also ask the fallbacks that hold sloppy writes, and fail if unreachable members may hold further keys
    #[arg(long)]
    complete: bool,
    #[command(flatten)]
    incomplete: AllowIncomplete,
}

pub async fn run(args: RangeArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let printed = print_range(&args, global, out).await;
    printed.map_err(|failure| if args.complete { args.incomplete.offered_in(failure) } else { failure })
}

async fn print_range(args: &RangeArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let mut selected = args.selection.open(args.paging.cursor.clone(), global).await?;
    if let Some(limit) = args.paging.limit {
        selected.range = selected.range.limit(limit);
    }
    if args.paging.reverse {
        selected.range = selected.range.reverse();
    }
    if args.complete {
        selected.range = args.incomplete.applied_to(selected.range.complete(), Range::allow_incomplete);
    }
    let (bucket, group) = (NamedBucket::of(&args.selection.bucket()), Blob(args.selection.group.clone()));
    let mut report = RangeReport { bucket, group, entries: Vec::new(), count: 0, next: None, may_be_incomplete: false };
    if args.paging.count && args.complete {
        let count = selected.complete_count().await?;
        report.count = count.found;
        report.may_be_incomplete = count.may_be_incomplete;
        out.print(&report)?;
    } else if args.paging.count {
        report.count = selected.count().await?;
        out.print(&report)?;
    } else {
        let range = if args.paging.keys { selected.range.clone().keys_only() } else { selected.range.clone() };
        let schema = table::key_for_people(&args.selection.bucket(), &selected.session, out).await;
        let mut pages = range.pages().map_err(|error| selected.failure(error, Intent::Read));
        while let Some(page) = pages.next().await {
            match page {
                Ok(page) => print_page(page, schema.as_ref(), &mut report, out)?,
                Err(failure) if report.count == 0 => return Err(failure),
                Err(failure) => {
                    print_end(&report, report.count, out)?;
                    args.selection.note_end(&selected, report.count, report.next.as_deref(), out).await;
                    return Err(failure);
                }
            }
        }
        print_end(&report, report.count, out)?;
    }
    warn_if_incomplete(report.may_be_incomplete, "the range", out);
    if report.count > 0 || report.next.is_some() || !report.may_be_incomplete {
        args.selection.note_end(&selected, report.count, report.next.as_deref(), out).await;
    }
    Ok(ExitCode::SUCCESS)
}

fn print_page(page: Page, schema: Option<&KeySchema>, report: &mut RangeReport, out: &Out) -> Result<(), Failure> {
    let entries: Vec<RangeEntry> =
        page.entries.iter().map(|entry| RangeEntry::of(entry).with_readable_key(schema)).collect();
    print_entries(&entries[..], &*report, report.count, out)?;
    report.count += entries.len() as u64;
    report.may_be_incomplete |= page.may_be_incomplete;
    report.next = page.next.map(|cursor| cursor.to_string());
    Ok(())
}
