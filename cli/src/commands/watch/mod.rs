//! `starling watch`: prints the change feed of a bucket.
//!
//! The cursor of a page is saved only after the page was printed, or after the command of `--exec` has handled it. So a
//! watch that is killed may repeat events when it is started again, but never loses any. That is also why ctrl-C needs no
//! handler. The reader of a pipe acknowledges nothing, so a pipe is refused if the cursor is saved.

mod consumer;
mod cursor_file;

use std::ffi::OsString;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures::TryStreamExt as _;
use rustix::fs::{FileType, fstat};
use starling_client::watch::{Cursor, Event, Page, Watch};
use starling_client::{Bucket, Error, ErrorKind};

use self::cursor_file::{CursorFile, parse_cursor};
use crate::args::{BucketArg, Global, bytes_parser, parse_duration, parse_partitions};
use crate::commands::other_types;
use crate::connect::session::Session;
use crate::connect::table::{self, describe};
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::watch::FeedLine;

const EXAMPLES: &str = "\
Examples:
  starling bucket set carts --feed on
  starling watch carts                     changes from now on, until ctrl-C
  starling watch carts --from start        the present keys, then changes
  starling watch carts --cursor-file carts.cursor -o json --exec ./consumer
  starling watch carts --partitions 0-31   one of several consumers
  starling watch orders --type tables      keys and items in DynamoDB JSON

Each line of text is one event, with tabs between its fields: `changed` with the key and its values, `deleted` with the key, \
`reset` before a scan, or `scanned` after a scan. Keys that get no event during a scan do not exist. Events may repeat, and \
states in between may be skipped.

With --cursor-file, the output must not be a pipe. To feed a program, use --exec.

If the cluster stops serving the feed, the command keeps trying for 5 minutes. It exits with 8 if its cursor has expired.";

/// How long the command keeps trying while the cluster cannot serve the feed.
const RETRY_FOR: Duration = Duration::from_secs(5 * 60);
/// With `--until-caught-up`, a node waits only this long for a change. Without any wait, the command would poll in a busy loop
/// while a write has not reached its quorum yet.
const SHORT_WAIT: Duration = Duration::from_millis(200);

/// Print the writes and deletes of a bucket as they happen
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct WatchArgs {
    #[command(flatten)]
    bucket: BucketArg,
    /// Only keys with this prefix
    #[arg(long, value_parser = bytes_parser())]
    prefix: Option<Bytes>,
    /// Where to begin: `now`, `start` for a scan of the present keys first, or a cursor
    #[arg(long, value_name = "WHERE", default_value = "now", value_parser = parse_start)]
    from: Start,
    /// Keep the cursor in this file. If the file exists, continue from its cursor and ignore --from
    #[arg(long, value_name = "FILE")]
    cursor_file: Option<PathBuf>,
    /// Run this command with /bin/sh for each page, with the events on its standard input. Save the cursor only if the command
    /// reads all events and exits with 0; otherwise exit with 1. Needs --cursor-file
    #[arg(long, value_name = "COMMAND", requires = "cursor_file")]
    exec: Option<OsString>,
    /// Only these partitions, such as 0-31, so that several consumers can share the bucket [default: all]
    #[arg(long, value_name = "FIRST-LAST", value_parser = parse_partitions)]
    partitions: Option<RangeInclusive<u16>>,
    /// End as soon as no further change is known
    #[arg(long)]
    until_caught_up: bool,
    /// The longest time for each page of events, in addition to the wait for a change
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Start {
    Now,
    Scan,
    After(Cursor),
}

pub async fn run(mut args: WatchArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    if args.cursor_file.is_some() && args.exec.is_none() {
        refuse_pipe()?;
    }
    let file = args.cursor_file.as_deref().map(CursorFile::open).transpose()?;
    let _lock = file.as_ref().filter(|_| args.exec.is_some()).map(CursorFile::lock).transpose()?;
    let saved = file.as_ref().map(CursorFile::read).transpose()?.flatten();
    let session = Session::open(global, args.timeout).await?;
    if let Some(prefix) = args.prefix {
        args.prefix = Some(table::prefix(&args.bucket.name(), prefix, &session).await?);
    }
    let start = saved.map_or_else(|| args.from.clone(), Start::After);
    let mut watch = args.watch(&session.bucket(&args.bucket.name()), &start);
    // The first request does not wait for a change, so that the "watching" note appears immediately.
    let mut page = next_page(watch.clone().wait(Duration::ZERO), &args, &session, out).await?;
    let bucket = args.bucket.name();
    let mut key_schema = if bucket.properties().holds_items() {
        Some(describe(&bucket, &session, args.timeout).await?.key)
    } else {
        None
    };
    out.note(args.beginning(&start));
    loop {
        let lines = FeedLine::of_page(&bucket, key_schema.as_ref(), &page);
        match &args.exec {
            Some(_) if page.events.is_empty() => {}
            Some(command) => consumer::deliver(command, &lines, out.format()).await?,
            None => out.print_all(&lines)?,
        }
        if let Some(file) = &file {
            file.write(&page.cursor)?;
        }
        if args.until_caught_up && page.is_caught_up {
            if file.is_none() {
                out.note(format!("caught up; to continue from here: --from {}", page.cursor));
            }
            return Ok(ExitCode::SUCCESS);
        }
        watch = watch.after(page.cursor);
        page = next_page(watch.clone(), &args, &session, out).await?;
        // The table may have been created again, with another key.
        if key_schema.is_some() && page.events.contains(&Event::Reset) {
            key_schema = Some(describe(&bucket, &session, args.timeout).await?.key);
        }
    }
}

/// Some shells and runtimes connect their children with sockets instead of pipes.
fn refuse_pipe() -> Result<(), Failure> {
    let output = fstat(io::stdout()).map(|stat| FileType::from_raw_mode(stat.st_mode));
    if !matches!(output, Ok(FileType::Fifo | FileType::Socket)) {
        return Ok(());
    }
    Err(Failure::usage("the output is a pipe: if its reader fails, the cursor file would skip the unhandled events")
        .hint(
            "with `--exec COMMAND`, the cursor is saved only after the command has succeeded; `--exec cat` only prints",
        ))
}

/// Reads one page. After a temporary failure, it tells the user and keeps trying.
async fn next_page(mut watch: Watch, args: &WatchArgs, session: &Session, out: &Out) -> Result<Page, Failure> {
    let (is_temporary, failure) = match watch.page().await {
        Ok(page) => return Ok(page),
        Err(error) => (error.kind().is_temporary(), args.failure(error, session)),
    };
    if !is_temporary {
        other_types::note_table(&args.bucket.name(), session, out).await;
        return Err(failure);
    }
    out.warn(format!("{}; trying again for up to {}", failure.message, humantime::format_duration(RETRY_FOR)));
    let mut pages = watch.wait(Duration::ZERO).retry_for(RETRY_FOR).pages();
    let page = pages.try_next().await.map_err(|error| args.failure(error, session))?;
    out.note("the cluster serves the feed again");
    Ok(page.expect("the pages end only after an error"))
}

impl WatchArgs {
    fn watch(&self, bucket: &Bucket, start: &Start) -> Watch {
        let mut watch = bucket.watch().prefix(self.prefix.clone().unwrap_or_default());
        if let Some(partitions) = &self.partitions {
            watch = watch.partitions(partitions.clone());
        }
        if self.until_caught_up {
            watch = watch.wait(SHORT_WAIT);
        }
        match start {
            Start::Now => watch,
            Start::Scan => watch.with_scan(),
            Start::After(cursor) => watch.after(cursor.clone()),
        }
    }

    fn beginning(&self, start: &Start) -> String {
        let from = match (start, &self.cursor_file) {
            (Start::Now, _) => "from now on".to_owned(),
            (Start::Scan, _) => "with a scan first".to_owned(),
            (Start::After(_), Some(path)) if *start != self.from => format!("from the cursor in {}", path.display()),
            (Start::After(_), _) => "from the cursor".to_owned(),
        };
        format!("watching {} {from}", self.bucket.name().label())
    }

    fn failure(&self, error: Error, session: &Session) -> Failure {
        let (kind, has_code) = (error.kind(), error.code().is_some());
        let failure = Failure::from_error(error, Intent::Read, &session.names);
        let file = self.cursor_file.as_ref().filter(|path| path.exists());
        let delete = file.map(|path| format!("delete {}, and ", path.display())).unwrap_or_default();
        let begin_again = format!("to begin again with a scan, {delete}run the command with `--from start`");
        match kind {
            ErrorKind::CursorExpired => Failure { kind: Kind::CursorExpired, ..failure }.hint(begin_again),
            // `--from start` alone would not help, because the file overrides it.
            ErrorKind::Invalid if file.is_some() && !has_code => failure.hint(begin_again),
            _ => failure,
        }
    }
}

fn parse_start(text: &str) -> Result<Start, String> {
    match text {
        "now" => Ok(Start::Now),
        "start" => Ok(Start::Scan),
        other => parse_cursor(other).map(Start::After).ok_or_else(|| "expected now, start, or a cursor".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watch_begins_now_with_a_scan_or_after_a_cursor() {
        assert_eq!((parse_start("now"), parse_start("start")), (Ok(Start::Now), Ok(Start::Scan)));
        assert_eq!(parse_start("AQ-_9"), Ok(Start::After(Cursor::from("AQ-_9".to_owned()))));
        assert!(parse_start("").is_err() && parse_start("2026-12-27 09:00").is_err());
    }
}
