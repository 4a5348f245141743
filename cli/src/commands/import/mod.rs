//! `starling import`: a file of records into a bucket, in parallel, resumable.
//!
//! The input is read once before anything else (`scan.rs`): all of it has to be text, which `text.rs` decodes. Its start tells how
//! the records are written (`form.rs`).
//!
//! A thread reads records (`source.rs`). Each is a job (`job.rs`), and the client does many at once ([`Many`]), those of one key in
//! the order of the file. The results are counted (`counts.rs`) and move the checkpoint (`checkpoint.rs`), which the state file
//! (`state.rs`) keeps: an interrupted import continues after it.
//!
//! The request id of a record is a hash of bucket, key and value (`job.rs`), so sending it twice is one write. Records after the
//! checkpoint are sent again, and make no siblings.
//!
//! `--verify` uses the same path, but its jobs only read and compare, and there is no state file.

mod cells;
mod checkpoint;
mod clock;
mod counts;
mod fingerprint;
mod foreign;
mod form;
mod headerless;
mod input;
mod job;
mod json;
mod lines;
mod objects;
mod progress;
mod quotes;
mod scan;
mod source;
mod state;
mod text;

use std::fmt::Write as _;
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use encoding_rs::Encoding;
use futures::stream::{self, Stream, StreamExt as _};
use starling_admin::units::{millis, plural};
use starling_client::Many;
use starling_core::name::BucketName;
use starling_core::quorum::Level;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::args::{Global, parse_duration};
use crate::commands::import::checkpoint::{Checkpoint, MOST_FAILED};
use crate::commands::import::clock::ClusterClock;
use crate::commands::import::counts::Counts;
use crate::commands::import::fingerprint::{Fingerprint, Snapshot};
use crate::commands::import::form::Asked;
use crate::commands::import::input::Input;
use crate::commands::import::job::{Job, Outcome, RecordResult, Worker};
use crate::commands::import::progress::{Position, Progress};
use crate::commands::import::scan::Scan;
use crate::commands::import::source::{Record, RepeatedHeader, Source};
use crate::commands::import::state::{Options, StateFile};
use crate::commands::import::text::parse_encoding;
use crate::connect::session::Session;
use crate::output::{Failure, Kind, Out};
use crate::report::import::{ImportReport, RecordFailure, VerifyReport};

const EXAMPLES: &str = "\
Examples:
  starling import packages packages.jsonl --key Package
  starling import people people.csv --key email --replace
  starling import people people.csv --columns id,name,city --key id
  starling import packages packages.jsonl --w all --concurrency 64
  starling import packages packages.jsonl --key Package --verify
  starling import carts carts.jsonl        from `starling export`
  gunzip -c people.csv.gz | starling import people - --key email

Each line of a jsonl file is a JSON object, and is stored as it is. The elements of a JSON array are stored without the spaces \
and line breaks between their parts. Each row of a csv file becomes a JSON object of strings, named by the header; empty rows \
and repeated headers are skipped. A value like =\"007\" is stored as 007.

--key names the field with the key, which is text or a number. Numbers are kept as written, so 7 and 7.0 are two keys. In a csv \
file, spaces around the key do not belong to it, and upper and lower case may differ in the header.

A csv file may have commas, semicolons, tabs or | between its columns, and a title above its header. If it has no header, \
--columns names the columns. UTF-8 and UTF-16 are recognised; name any other encoding with --encoding. A file that can be read in \
several ways is refused.

Excel leaves out empty columns at the end of some rows. Rows that are shorter or longer than the others are refused, because a \
value that lacks its quotes looks the same. In the sheet, delete notes beside the table, and add a last column that has a name \
and a value in each row.

A pipe is first copied to a temporary file in TMPDIR.

An export is restored with all siblings and expiry times. Values that are still there do not change. Expired values are left \
out. --key and --replace do not apply.

If the key of a record exists, the record becomes a sibling; --replace overwrites the old values instead. Importing the same \
record again changes nothing, up to 8 later writes that replace values of its key. But a record that was deleted since is \
restored, and an exported value is also restored beside its replacement.

After an interruption, the same command continues. The checkpoint is in ~/.cache/starling/import. If the input has changed, only \
--restart imports it.

--verify writes nothing: it reads every record back, which has to be the only value of its key.";

const SAVE_EVERY: Duration = Duration::from_secs(1);
/// A run ends after this many records in a row without an answer, or after `--concurrency` records if that is more: then no
/// record in progress has succeeded either.
const FEWEST_UNANSWERED: u64 = 5;
/// Records that are read in advance.
const READ_AHEAD: usize = 64;

/// Import a file of records into a bucket
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ImportArgs {
    /// The bucket's name
    bucket: BucketName,
    /// The file with the records, or - for standard input
    file: PathBuf,
    /// The format of the file [default: from its first lines and its name]
    #[arg(long, value_enum, value_name = "FORMAT")]
    format: Option<RecordFormat>,
    /// The field with the key
    #[arg(long, value_name = "FIELD", default_value = "key")]
    key: String,
    /// The encoding of the file, such as windows-1252 [default: UTF-8 or UTF-16]
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    encoding: Option<&'static Encoding>,
    /// The character between the columns of a csv file, or tab [default: the one that separates the key]
    #[arg(long, value_name = "CHARACTER", value_parser = parse_separator)]
    separator: Option<u8>,
    /// The line of a csv file that names its columns [default: the first one below a title]
    #[arg(long, value_name = "LINE", value_parser = clap::value_parser!(u64).range(1..))]
    header: Option<u64>,
    /// The names of the columns of a csv file without a header, such as id,name,city
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_column, conflicts_with = "header")]
    columns: Option<Vec<String>>,
    /// Read each key first, and overwrite its values; skip values that are equal
    #[arg(long)]
    replace: bool,
    /// Write nothing: read each record back and compare it
    #[arg(long, conflicts_with_all = ["replace", "restart", "w", "pw"])]
    verify: bool,
    /// Start again instead of continuing an interrupted import
    #[arg(long)]
    restart: bool,
    /// Records that are imported at the same time
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=1024))]
    concurrency: u16,
    /// Replicas that have to store a record: a number, one, quorum, all or default
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    w: Level,
    /// How many of them have to be primaries
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    pw: Level,
    /// With --replace and --verify: replicas that have to answer a read
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    r: Level,
    /// How many of them have to be primaries
    #[arg(long, value_name = "LEVEL", default_value_t, hide_default_value = true)]
    pr: Level,
    /// The longest time for each read and each write, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RecordFormat {
    // A JSON object per line, or an array of them.
    #[value(alias = "json")]
    Jsonl,
    // Values in columns under a header.
    Csv,
    // What `starling export` writes.
    Export,
}

impl RecordFormat {
    fn name(self) -> &'static str {
        match self {
            RecordFormat::Jsonl => "jsonl",
            RecordFormat::Csv => "csv",
            RecordFormat::Export => "export",
        }
    }
}

pub async fn run(args: ImportArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    check_read_levels(&args)?;
    let input = Input::open(&args.file)?;
    let snapshot = Snapshot::of(&input)?;
    let scan = Scan::of(&input, args.encoding)?;
    let file = args.file.display().to_string();
    let asked = Asked {
        file: &file,
        format: args.format,
        key: &args.key,
        separator: args.separator,
        header: args.header,
        columns: args.columns.as_deref(),
    };
    let form = form::find(&scan.excerpt, asked)?;
    let format = form.format();
    if format == RecordFormat::Export && args.replace {
        return Err(Failure::usage("--replace would let each sibling of a key overwrite the one before")
            .hint("import the export into an empty bucket, or without --replace"));
    }
    if let Some(key) = form::total(&scan.excerpt, &form) {
        out.warn(format!("the last row of {file} seems to be a total: if it is no record, delete the key `{key}`"));
    }
    let source = Source::open(&input, &scan, form, &args.key)?;
    source.check_first()?;
    let input = Fingerprint::new(&input, snapshot, scan.hash)?;
    let session = Session::open(global, args.timeout).await?;
    session.check_read(&args.bucket, args.r, args.pr)?;
    session.check_write(&args.bucket, args.w, args.pw)?;
    let clock = match format {
        RecordFormat::Export => ClusterClock::read(global, out).await?,
        RecordFormat::Jsonl | RecordFormat::Csv => ClusterClock::local(),
    };
    let mut import = Import::begin(&args, input, format, &session, out)?;
    let halted = import.work(&args, source, &session, clock).await?;
    if let RepeatedHeader { rows: rows @ 1.., line } = import.repeated_header {
        import.progress.clear();
        let rows = plural(rows, "row");
        out.warn(format!("left out {rows} of {file} with the same text as its header, the first on line {line}"));
    }
    if import.is_empty() {
        out.warn(format!("{file} has no records"));
    }
    if args.verify {
        let report = import.verification(&args);
        out.print(&report)?;
        return import.counts.verdict(halted, report.complete, report.failed);
    }
    let report = import.finish(&args, format)?;
    out.print(&report)?;
    import.counts.verdict(halted, report.complete, report.failed)
}

fn check_read_levels(args: &ImportArgs) -> Result<(), Failure> {
    let asked = args.r != Level::Default || args.pr != Level::Default;
    if asked && !args.replace && !args.verify {
        return Err(Failure::usage("--r and --pr are for reads, which only --replace and --verify make"));
    }
    Ok(())
}

fn parse_separator(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [separator] if *separator != b'"' && !matches!(separator, b'\r' | b'\n') => Ok(*separator),
        _ => Err("it is one ASCII character, or tab".to_owned()),
    }
}

fn parse_column(name: &str) -> Result<String, String> {
    match name.trim() {
        "" => Err("each column needs a name".to_owned()),
        name => Ok(name.to_owned()),
    }
}

/// Other options may give other records, even of the same file.
fn reading_options(args: &ImportArgs) -> String {
    let mut options = String::new();
    if let Some(encoding) = args.encoding {
        let _ = write!(options, " --encoding {}", encoding.name());
    }
    if let Some(separator) = args.separator {
        let _ = write!(options, " --separator '{}'", char::from(separator).escape_default());
    }
    if let Some(line) = args.header {
        let _ = write!(options, " --header {line}");
    }
    if let Some(names) = &args.columns {
        let _ = write!(options, " --columns '{}'", names.join(","));
    }
    options
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Early,
    /// The whole file was read, and each record is finished.
    Complete,
    /// The file has changed meanwhile, so the checkpoint is useless.
    Outdated,
}

/// A running import or verification.
struct Import {
    input: Fingerprint,
    /// None for a verification.
    state: Option<StateFile>,
    checkpoint: Checkpoint,
    /// Records that earlier runs have imported.
    skipped: u64,
    counts: Counts,
    repeated_header: RepeatedHeader,
    end: End,
    interrupted: bool,
    /// The run ends after this many records in a row without an answer.
    most_unanswered: u64,
    progress: Progress,
    started: Instant,
}

impl Import {
    fn begin(
        args: &ImportArgs,
        input: Fingerprint,
        format: RecordFormat,
        session: &Session,
        out: &Out,
    ) -> Result<Import, Failure> {
        let (state, checkpoint) = match args.verify {
            true => (None, Checkpoint::default()),
            false => {
                let options = Options {
                    cluster: session.layout().cluster().to_string(),
                    bucket: args.bucket.to_string(),
                    format: format.name().to_owned(),
                    key: args.key.clone(),
                    replace: args.replace,
                    reading: reading_options(args),
                };
                let (state, mut checkpoint) = StateFile::open(input.clone(), options, args.restart)?;
                if args.replace {
                    checkpoint.rewind();
                }
                (Some(state), checkpoint)
            }
        };
        if checkpoint.done > 0 {
            out.note(format!("continuing after record {} of an earlier import", checkpoint.done));
        }
        let progress = Progress::new(input.size, out.shows_progress());
        let (skipped, counts, started) = (checkpoint.succeeded(), Counts::default(), Instant::now());
        let most_unanswered = u64::from(args.concurrency).max(FEWEST_UNANSWERED);
        Ok(Import {
            input,
            state,
            checkpoint,
            skipped,
            counts,
            repeated_header: RepeatedHeader::default(),
            end: End::Early,
            interrupted: false,
            most_unanswered,
            progress,
            started,
        })
    }

    /// Whether the whole file was read, and had no records.
    fn is_empty(&self) -> bool {
        self.end == End::Complete && self.checkpoint.done == 0
    }

    /// Imports all records, unless it is interrupted or has to end early. Returns the reason for that.
    async fn work(
        &mut self,
        args: &ImportArgs,
        mut source: Source,
        session: &Session,
        clock: ClusterClock,
    ) -> Result<Option<Failure>, Failure> {
        let stop = Arc::new(AtomicBool::new(false));
        let worker = Arc::new(Worker::new(args, session, clock, Arc::clone(&stop))?);
        let (sender, records) = mpsc::channel(READ_AHEAD);
        let (checkpoint, reader_stop) = (self.checkpoint.clone(), Arc::clone(&stop));
        let reader = tokio::task::spawn_blocking(move || {
            let read = read(&mut source, &checkpoint, &sender, &reader_stop);
            (read, source.repeated_header())
        });
        let records = stream::unfold(records, async |mut records| Some((records.recv().await?, records)));
        let jobs = Many::of(records.map(move |record| Job { record, worker: Arc::clone(&worker) }));
        let halted = self.collect(jobs.at_once(args.concurrency.into()).outcomes(), &stop).await?;
        let (read, repeated_header) =
            reader.await.map_err(|_| Failure::failed("the thread that reads the file has panicked"))?;
        self.repeated_header = repeated_header;
        let unchanged = self.input.check_unchanged();
        self.end = match (&unchanged, &read) {
            (Err(_), _) => End::Outdated,
            // Unless every record was finished, the import is not complete.
            (Ok(()), Ok(Some(records))) if *records == self.checkpoint.done => End::Complete,
            (Ok(()), _) => End::Early,
        };
        // An interrupt after the last record changes nothing.
        let interrupted = (self.interrupted && self.end == End::Early).then(|| self.interruption(self.state.is_some()));
        Ok(halted.or(read.err()).or(unchanged.err()).or(interrupted))
    }

    /// Counts the results of all records.
    async fn collect(
        &mut self,
        outcomes: impl Stream<Item = Option<RecordResult>>,
        stop: &AtomicBool,
    ) -> Result<Option<Failure>, Failure> {
        let mut outcomes = pin!(outcomes);
        let mut halted = None;
        let mut saving = tokio::time::interval(SAVE_EVERY);
        let mut interrupts =
            signal(SignalKind::interrupt()).map_err(|error| Failure::io("listen for ctrl-C", &error))?;
        loop {
            tokio::select! {
                result = outcomes.next() => match result {
                    None => return Ok(halted),
                    Some(None) => {}
                    Some(Some(result)) => halted = halted.or(self.count(result, stop)),
                },
                _ = saving.tick() => self.save()?,
                _ = interrupts.recv() => {
                    // After the first interrupt, the records in progress are finished. The second one ends the command.
                    self.interrupted = true;
                    if stop.swap(true, Ordering::Relaxed) {
                        self.save()?;
                        return Err(self.interruption(false));
                    }
                }
            }
        }
    }

    /// Returns a failure if the import has to end: no node can be reached, a right is missing, too many records in a row had no answer, or too many
    /// failed.
    fn count(&mut self, RecordResult { number, end, outcome }: RecordResult, stop: &AtomicBool) -> Option<Failure> {
        self.counts.add(&outcome);
        let (failure, cause) = match outcome {
            Outcome::Failed(failure, cause) => (Some(failure), cause),
            _ => (None, None),
        };
        let is_new = failure.is_some() && !self.checkpoint.failures.contains_key(&number);
        self.checkpoint.finish(number, failure.filter(|_| !is_new || self.keeps_more()));
        self.progress.show(
            Position { record: number, end },
            self.counts.records,
            self.failed(),
            self.started.elapsed(),
        );
        let halted = cause
            .and_then(|cause| self.fatal(cause))
            .or_else(|| (is_new && self.failed() > MOST_FAILED as u64).then(too_many));
        if halted.is_some() {
            stop.store(true, Ordering::Relaxed);
        }
        halted
    }

    fn fatal(&self, cause: Failure) -> Option<Failure> {
        let next = self.next();
        let unanswered = self.counts.unanswered;
        match cause.kind {
            Kind::Unreachable => Some(cause.hint(format!("start the nodes; then {next}"))),
            Kind::Denied => Some(cause.hint(format!("`starling whoami` shows your rights; with the right, {next}"))),
            _ if unanswered < self.most_unanswered => None,
            kind => {
                let message = format!("{unanswered} records in a row failed, the last of them: {}", cause.message);
                let look = "`starling cluster status` shows which nodes are down";
                Some(Failure::new(kind, message).hint(format!("{look}; once they are up, {next}")))
            }
        }
    }

    /// A verification never ends because of failures, and keeps only the first ones. An import needs all of them for the checkpoint,
    /// and ends instead.
    fn keeps_more(&self) -> bool {
        self.state.is_some() || self.checkpoint.failures.len() < MOST_FAILED
    }

    /// The report of an import already says what to do next.
    fn interruption(&self, is_reported: bool) -> Failure {
        let failure = Failure::failed("interrupted");
        if is_reported { failure } else { failure.hint(self.next()) }
    }

    fn next(&self) -> &'static str {
        match self.state {
            Some(_) => "the same command continues from here",
            None => "the same command starts again",
        }
    }

    fn failed(&self) -> u64 {
        match self.state {
            Some(_) => self.checkpoint.failures.len() as u64,
            None => self.counts.failed,
        }
    }

    fn save(&self) -> Result<(), Failure> {
        self.state.as_ref().map_or(Ok(()), |state| state.save(&self.checkpoint, self.end == End::Outdated))
    }

    fn failures(&self) -> Vec<RecordFailure> {
        self.checkpoint.failures.values().cloned().collect()
    }

    /// The milliseconds so far, and the records per second.
    fn pace(&self) -> (u64, u64) {
        let elapsed = self.started.elapsed();
        let per_second = (self.counts.records as f64 / elapsed.as_secs_f64().max(1e-3)) as u64;
        (millis(elapsed), per_second)
    }

    fn finish(&self, args: &ImportArgs, format: RecordFormat) -> Result<ImportReport, Failure> {
        self.progress.clear();
        let (elapsed_ms, per_second) = self.pace();
        let report = ImportReport {
            bucket: args.bucket.to_string(),
            file: args.file.display().to_string(),
            complete: self.end == End::Complete,
            records: self.counts.records,
            skipped: self.skipped,
            stored: self.counts.stored,
            repeated: self.counts.repeated,
            unchanged: self.counts.unchanged,
            expired: self.counts.expired,
            with_siblings: self.counts.with_siblings,
            failed: self.failed(),
            carried: self.failed().saturating_sub(self.counts.failed),
            failures: self.failures(),
            bytes: self.counts.bytes,
            elapsed_ms,
            per_second,
            outdated: self.end == End::Outdated,
            is_export: format == RecordFormat::Export,
        };
        match &self.state {
            Some(state) if report.complete && !report.again() => state.remove()?,
            Some(_) | None => self.save()?,
        }
        Ok(report)
    }

    fn verification(&self, args: &ImportArgs) -> VerifyReport {
        self.progress.clear();
        let (elapsed_ms, per_second) = self.pace();
        VerifyReport {
            bucket: args.bucket.to_string(),
            file: args.file.display().to_string(),
            complete: self.end == End::Complete,
            records: self.counts.records,
            matching: self.counts.matching,
            expired: self.counts.expired,
            different: self.counts.different,
            missing: self.counts.missing,
            failed: self.counts.failed,
            failures: self.failures(),
            elapsed_ms,
            per_second,
        }
    }
}

/// Reads the records that are not imported yet, on its own thread. Returns the number of all records, or none if it was stopped
/// before the end.
fn read(
    source: &mut Source,
    checkpoint: &Checkpoint,
    records: &mpsc::Sender<Record>,
    stop: &AtomicBool,
) -> Result<Option<u64>, Failure> {
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        let Some(record) = source.next()? else { return Ok(Some(number)) };
        number = record.number;
        if checkpoint.wants(number) && records.blocking_send(record).is_err() {
            break;
        }
    }
    Ok(None)
}

fn too_many() -> Failure {
    Failure::failed(format!("the import has ended because more than {MOST_FAILED} records failed"))
        .hint("they are listed above; import a corrected file with --restart")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        args: ImportArgs,
    }

    fn parse(options: &[&str]) -> Result<ImportArgs, clap::Error> {
        Line::try_parse_from([&["import", "people", "people.csv"][..], options].concat()).map(|line| line.args)
    }

    #[test]
    fn a_checkpoint_is_only_for_the_same_names_of_columns() {
        let reading = |options: &[&str]| reading_options(&parse(options).unwrap());
        assert_eq!(reading(&[]), "", "as in checkpoints from before there was --columns");
        assert_eq!(reading(&["--columns", "id, full name"]), " --columns 'id,full name'");
    }

    #[test]
    fn each_column_has_a_name_and_no_header_beside_it() {
        for options in [&["--columns", "id,,city"][..], &["--columns", ""], &["--columns", "id", "--header", "1"]] {
            assert!(parse(options).is_err(), "{options:?}");
        }
    }

    #[test]
    fn a_separator_is_one_character() {
        assert_eq!(["tab", "\t", "\\t", ";"].map(|text| parse_separator(text).unwrap()), [b'\t', b'\t', b'\t', b';']);
        for text in ["", ";;", "\"", "\n", "§"] {
            assert!(parse_separator(text).is_err(), "{text:?}");
        }
    }
}
