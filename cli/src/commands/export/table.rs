//! Exports a table as a data file of DynamoDB's exports.
//!
//! That format has no header and no end mark. So the export cannot resume, and only a file's final name or the end of a
//! compressed stream shows that the export is complete.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Instant;

use futures::TryStreamExt as _;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::millis;
use starling_import::export::Totals;
use starling_import::write_item;

use super::{ExportArgs, PartialFile, open_locked, partial_path, refuse_terminal, refuse_to_overwrite};
use crate::args::Global;
use crate::commands::type_checks::refuse;
use crate::connect::session::Session;
use crate::connect::table::{describe, prefix};
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::export::ExportReport;

pub async fn run(args: &ExportArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let bucket_type = args.bucket.name().bucket_type();
    refuse(bucket_type, &args.read.flags(), "the export of a table always reads a majority")?;
    refuse(
        bucket_type,
        &[("allow-incomplete", args.incomplete.is_set)],
        "DynamoDB JSON cannot say that items are missing",
    )?;
    match args.path() {
        Some(path) => export_to_file(args, path, global, out).await?,
        None => export_to_stdout(args, global).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn export_to_file(args: &ExportArgs, path: &Path, global: &Global, out: &Out) -> Result<(), Failure> {
    let (began, partial) = (Instant::now(), open_partial(path, args.restart)?);
    let writing = |error: &io::Error| Failure::io(format_args!("write {}", partial.path.display()), error);
    let items = export(args, global, &partial.file, writing).await;
    let items = items.inspect_err(|_| drop(fs::remove_file(&partial.path)))?;
    let bytes = partial.finish(path, args.compress)?;
    out.print(&ExportReport {
        bucket: NamedBucket::of(&args.bucket.name()),
        file: path.display().to_string(),
        keys: items,
        values: items,
        bytes,
        resumed_after: None,
        elapsed_ms: millis(began.elapsed()),
        may_be_incomplete: false,
    })
}

fn open_partial(named: &Path, restart: bool) -> Result<PartialFile, Failure> {
    refuse_to_overwrite(named)?;
    let path = partial_path(named);
    let failed = |error: io::Error| Failure::io(format_args!("write {}", path.display()), &error);
    let file = open_locked(&path, named)?;
    // Check again: another export may have finished and renamed this file before we got the lock.
    refuse_to_overwrite(named)?;
    if file.metadata().map_err(failed)?.len() > 0 && !restart {
        return Err(Failure::failed(format!("{} exists, and the export of a table cannot resume", path.display()))
            .hint("use --restart to overwrite that file"));
    }
    file.set_len(0).map_err(failed)?;
    Ok(PartialFile { path, file, totals: Totals::default(), after: None, discarded: None, _replaced: None })
}

async fn export_to_stdout(args: &ExportArgs, global: &Global) -> Result<(), Failure> {
    let Some(format) = args.compress else {
        return Err(Failure::usage(
            "a table is not exported as a plain stream, because a truncated one looks complete",
        )
        .hint("name a file, or use `--compress gzip`"));
    };
    refuse_terminal(args)?;
    let writing = |error: io::Error| Failure::output(&error);
    let mut compressor = format.compressor(io::stdout()).map_err(writing)?;
    // Flush now, so that a failed export leaves a truncated stream. Empty output would look like an empty table.
    compressor.flush().map_err(writing)?;
    export(args, global, &mut compressor, Failure::output).await?;
    compressor.finish().map_err(writing)
}

/// Returns the number of items.
async fn export(
    args: &ExportArgs,
    global: &Global,
    mut to: impl Write,
    writing: impl Fn(&io::Error) -> Failure,
) -> Result<u64, Failure> {
    let (table, session) = (args.bucket.name(), Session::open(global, args.timeout).await?);
    let id = describe(&table, &session, args.timeout).await?.id;
    let prefix = prefix(&table, args.prefix.clone(), &session).await?;
    let scan = session.bucket(&table).scan().prefix(prefix).timeout(args.timeout);
    let mut batches = scan.values_only().at_once(args.concurrency.into()).ordered_listing(None);
    let reading = |error| Failure::from_strict(error, Intent::Read, &session.names);
    let (mut lines, mut items) = (Vec::new(), 0);
    while let Some(batch) = batches.try_next().await.map_err(reading)? {
        if batch.may_be_incomplete {
            return Err(Failure::new(Kind::Incomplete, "the export could lack items, because members are unreachable")
                .hint("`starling cluster status` shows which nodes are down; try again when they are up"));
        }
        for item in batch.found.iter().flat_map(|entry| entry.siblings()) {
            write_item(&mut lines, &item.value);
            items += 1;
        }
        to.write_all(&lines).map_err(|error| writing(&error))?;
        lines.clear();
    }
    if describe(&table, &session, args.timeout).await?.id != id {
        return Err(
            Failure::failed("the table was deleted and created again during the export").hint("export it again")
        );
    }
    Ok(items)
}
