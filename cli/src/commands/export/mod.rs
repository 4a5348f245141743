//! `starling export`: writes a bucket to a file, in the format of `starling_import::export`.
//!
//! The values come from a scan by ascending key, or from gets if a scan does not meet the read quorum.
//!
//! The export goes to `FILE.partial`, which gets its final name when it is complete and synced. An interrupted export
//! resumes from the partial file, unless that file is old, because a nightly backup must not contain values from the
//! night before. An old partial file is kept as `FILE.partial.old` until the new export is complete, because it may be
//! the only copy.
//!
//! The empty file `FILE.partial.incomplete` tells a resumed export that the earlier part may be incomplete.
//!
//! The partial file is always plain text, because a compressed stream cannot be resumed. `--compress` converts it at the end.
//!
//! Tables have DynamoDB's format instead (`table.rs`).

mod table;

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, BufRead as _, BufReader, IsTerminal as _, Seek as _, SeekFrom, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use futures::StreamExt as _;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::{age, millis, moment};
use starling_client::{Bucket, ClientError};
use starling_core::metadata::Metadata;
use starling_core::quorum::Level;
use starling_core::wall::WallTime;
use starling_import::Compression;
use starling_import::export::{ExportError, Header, Line, Lines, PartialExport, Totals, write_entry};
use tokio::task::JoinSet;

use crate::args::{AllowIncomplete, BucketArg, Global, ReadQuorum, bytes_parser, parse_duration};
use crate::commands::other_types;
use crate::connect::bucket_walk::{Batch, BucketWalk};
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Out, json_line};
use crate::report::export::ExportReport;
use crate::report::listing::warn_if_incomplete;

/// The file is private, because an export holds data that only some users may read.
const MODE: u32 = 0o600;

const EXAMPLES: &str = "\
Examples:
  starling export carts carts.jsonl
  starling export carts carts.jsonl --prefix al
  starling export views views.jsonl --type counters
  starling export carts carts.jsonl.gz
  starling export carts --compress zstd >carts.jsonl.zst
  starling export orders orders.json.gz --type tables
  starling import carts carts.jsonl        restore it, with all siblings

Each line has a value, its key, its metadata, and its time of expiry. The export is no snapshot: it has each key as it was when it \
was read.

The export scans a majority of the replicas. With --r, --pr or --sloppy, or if the bucket's default read quorum is more than a majority, \
each key is read by a get, which is slower.

Until the export is complete, its data is in FILE.partial. The same command continues it within an hour of an interruption, and \
starts again after that. The earlier data then stays in FILE.partial.old until the new export is complete.

FILE.partial is not compressed, so --compress needs room for both files. An export to standard output needs no such room.

A table is written in DynamoDB JSON, with one item on each line. Its export cannot resume, and needs a file or --compress.";

/// An export that was interrupted longer ago than this is not resumed.
const RESUME_WITHIN: Duration = Duration::from_hours(1);
/// Lines are written once they have this many bytes. They then still fit into the CPU's cache.
const BUFFER_BYTES: usize = 128 << 10;
/// How often the file is synced while it is written.
const SYNC_INTERVAL: Duration = Duration::from_millis(500);

/// Write the keys and values of a bucket to a file
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ExportArgs {
    #[command(flatten)]
    bucket: BucketArg,
    /// The file, which must not exist yet [default: standard output]
    file: Option<PathBuf>,
    /// Only keys with this prefix
    #[arg(long, value_parser = bytes_parser(), default_value = "", hide_default_value = true)]
    prefix: Bytes,
    /// Compress the export [default: gzip for a file named .gz, zstd for .zst, otherwise plain text]
    #[arg(long, value_name = "FORMAT", value_parser = compression_parser())]
    compress: Option<Compression>,
    /// Start again instead of continuing an interrupted export
    #[arg(long, requires = "file")]
    restart: bool,
    /// The number of concurrent reads
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=256))]
    concurrency: u16,
    #[command(flatten)]
    read: ReadQuorum,
    #[command(flatten)]
    incomplete: AllowIncomplete,
    /// The longest time for each read and each page of keys, with retries
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    timeout: Duration,
}

pub async fn run(mut args: ExportArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    args.compress = args.compress.or_else(|| args.path().and_then(Compression::of_name));
    let (began, bucket) = (Instant::now(), args.bucket.name());
    if bucket.properties().holds_items() {
        return table::run(&args, global, out).await;
    }
    let session = Session::open(global, args.timeout).await?;
    session.check_read(&bucket, args.read.r, args.read.pr)?;
    args.bucket.check_implied(global, &session).await?;
    let header = Header::new(session.layout().cluster().to_string(), &bucket, args.prefix.clone());
    let Some(path) = args.path() else {
        let totals = export_to_stdout(&args, &session, &header).await?;
        warn_if_incomplete(totals.may_be_incomplete, "the export", out);
        other_types::note_unexported(&bucket, &session, out).await;
        return Ok(ExitCode::SUCCESS);
    };
    let partial = PartialFile::open(path, header, args.restart)?;
    let writing = |error: &io::Error| Failure::io(format_args!("write {}", partial.path.display()), error);
    if let Some(idle) = partial.discarded {
        out.warn(format!(
            "an export that was interrupted {} ago is not continued: this one starts with the first key. Until it is \
             complete, the earlier data stays in {}",
            age(idle),
            replaced_path(path).display()
        ));
    }
    let resumed_after = partial.after.clone().map(Blob);
    let file = partial.file.try_clone().map_err(|error| writing(&error))?;
    let sink = Sink { to: file, lines: Vec::new(), totals: partial.totals, marker: Some(marker_path(path)) };
    let mut syncing = JoinSet::new();
    syncing.spawn(sync_regularly(partial.path.clone()));
    let totals = export(&args, &session, partial.after.clone(), sink, writing).await;
    drop(syncing);
    let totals = totals.map_err(|failure| partial.give_up(failure))?;
    let bytes = partial.finish(path, args.compress)?;
    let elapsed_ms = millis(began.elapsed());
    let (Totals { keys, values, may_be_incomplete }, file) = (totals, path.display().to_string());
    if keys == 0 && !may_be_incomplete {
        out.warn("there are no such keys: `starling buckets` lists all buckets that have any");
    }
    out.print(&ExportReport {
        bucket: NamedBucket::of(&bucket),
        file,
        keys,
        values,
        bytes,
        resumed_after,
        elapsed_ms,
        may_be_incomplete,
    })?;
    warn_if_incomplete(may_be_incomplete, "the export", out);
    other_types::note_unexported(&bucket, &session, out).await;
    Ok(ExitCode::SUCCESS)
}

impl ExportArgs {
    /// None for standard output.
    fn path(&self) -> Option<&Path> {
        self.file.as_deref().filter(|path| *path != Path::new("-"))
    }
}

fn refuse_terminal(args: &ExportArgs) -> Result<(), Failure> {
    if args.compress.is_some() && io::stdout().is_terminal() {
        return Err(Failure::usage("a compressed export is not written to a terminal")
            .hint("name a file, or redirect the output"));
    }
    Ok(())
}

fn compression_parser() -> impl TypedValueParser<Value = Compression> {
    PossibleValuesParser::new(["gzip", "zstd"])
        .map(|name| if name == "gzip" { Compression::Gzip } else { Compression::Zstd })
}

async fn export_to_stdout(args: &ExportArgs, session: &Session, header: &Header) -> Result<Totals, Failure> {
    let (mut stdout, writing) = (io::stdout(), |error: io::Error| Failure::output(&error));
    refuse_terminal(args)?;
    let mut compressor = args.compress.map(|format| format.compressor(io::stdout())).transpose().map_err(writing)?;
    let to: &mut (dyn Write + Send) = match &mut compressor {
        Some(compressor) => compressor,
        None => &mut stdout,
    };
    // After this, the output of a failed export is a truncated stream, which readers refuse, and never an empty input.
    to.flush().map_err(writing)?;
    let totals = export(args, session, None, Sink::begin(to, header).map_err(writing)?, Failure::output).await?;
    if let Some(compressor) = compressor {
        compressor.finish().map_err(writing)?;
    }
    Ok(totals)
}

/// Exports the keys that follow `after`.
async fn export<W: Write>(
    args: &ExportArgs,
    session: &Session,
    after: Option<Bytes>,
    mut sink: Sink<W>,
    writing: impl Fn(&io::Error) -> Failure,
) -> Result<Totals, Failure> {
    let bucket = session.bucket(&args.bucket.name());
    let ReadQuorum { r, pr, .. } = args.read;
    let mut walk = BucketWalk::new(bucket.clone(), args.prefix.clone(), after, args.timeout, args.incomplete);
    if (r, pr) == (Level::Default, Level::Default) && reads_at_most_a_majority(session, &bucket, args).await? {
        walk = walk.scanning(|scan| scan.values_only().at_once(args.concurrency.into()));
    }
    while let Some(batch) =
        walk.next().await.map_err(|error| args.incomplete.offered_in(session.failure(error, Intent::Read)))?
    {
        if walk.may_be_incomplete() {
            sink.mark_incomplete().map_err(|error| writing(&error))?;
        }
        match batch {
            Batch::Scanned(entries) => {
                for entry in entries {
                    let siblings = entry.siblings().iter();
                    let values = siblings.map(|sibling| (&sibling.value, sibling.expires, sibling.metadata.clone()));
                    sink.write(entry.key(), values).map_err(|error| writing(&error))?;
                }
            }
            Batch::Listed(keys) => {
                let gets = bucket.get_many(keys.clone()).at_once(args.concurrency.into());
                let mut reads = std::pin::pin!(gets.each(|get| get.r(r).pr(pr).timeout(args.timeout)).outcomes());
                for key in keys {
                    let Some(read) = reads.next().await else { break };
                    let read = read.map_err(|error| session.failure(error, Intent::Read))?;
                    let values =
                        read.values().enumerate().map(|(at, value)| (value, read.expires(at), read.metadata(at)));
                    sink.write(&key, values).map_err(|error| writing(&error))?;
                }
            }
        }
        sink.write_lines().map_err(|error| writing(&error))?;
    }
    sink.end().map_err(|error| writing(&error))
}

/// Whether a scan, which reads a majority, is as strict as the bucket's default read quorum. A get of any key reports
/// that quorum, and needs no permission to see the settings.
async fn reads_at_most_a_majority(session: &Session, bucket: &Bucket, args: &ExportArgs) -> Result<bool, Failure> {
    let quorum = match bucket.get("any key").timeout(args.timeout).await {
        Ok(read) => read.quorum(),
        Err(ClientError::ReadQuorumNotMet { quorum, .. }) => Some(quorum),
        Err(error) => return Err(session.failure(error, Intent::Read)),
    };
    let majority = usize::from(session.layout().replicas_of(bucket.name()).majority());
    Ok(quorum.is_some_and(|quorum| quorum.replicas().max(quorum.primaries()) <= majority))
}

/// Lets the disk work during the export, so that little is left for the final sync. The file is opened again, because a failed
/// sync is reported once to each open file, and the final sync has to see every failure.
async fn sync_regularly(path: PathBuf) {
    loop {
        tokio::time::sleep(SYNC_INTERVAL).await;
        let path = path.clone();
        drop(tokio::task::spawn_blocking(move || File::open(path)?.sync_data()).await);
    }
}

struct Sink<W> {
    to: W,
    /// The lines that are not written yet.
    lines: Vec<u8>,
    totals: Totals,
    /// The file to create if the export may be incomplete.
    marker: Option<PathBuf>,
}

impl<W: Write> Sink<W> {
    /// The header waits for the first keys, so a command that is refused has no output.
    fn begin(to: W, header: &Header) -> io::Result<Sink<W>> {
        let mut lines = Vec::new();
        line(&mut lines, &Line::Export(header.clone()))?;
        Ok(Sink { to, lines, totals: Totals::default(), marker: None })
    }

    /// Takes the values of a key with their expiry times. A key that was deleted since it was listed has no values.
    fn write<'a>(
        &mut self,
        key: &[u8],
        values: impl Iterator<Item = (&'a Bytes, Option<WallTime>, Metadata)>,
    ) -> io::Result<()> {
        for (number, (value, expires, metadata)) in values.enumerate() {
            write_entry(&mut self.lines, key, value, expires.map(moment).as_deref(), &metadata);
            self.totals.keys += u64::from(number == 0);
            self.totals.values += 1;
            if self.lines.len() >= BUFFER_BYTES {
                self.write_lines()?;
            }
        }
        Ok(())
    }

    /// Call this before writing the keys that it concerns, because the export can be killed at any time.
    fn mark_incomplete(&mut self) -> io::Result<()> {
        self.totals.may_be_incomplete = true;
        let create = |marker| File::options().append(true).create(true).mode(MODE).open(marker)?.sync_all();
        self.marker.take().map_or(Ok(()), create)
    }

    fn write_lines(&mut self) -> io::Result<()> {
        self.to.write_all(&self.lines)?;
        self.lines.clear();
        Ok(())
    }

    fn end(mut self) -> io::Result<Totals> {
        line(&mut self.lines, &Line::End(self.totals))?;
        self.write_lines()?;
        self.to.flush()?;
        Ok(self.totals)
    }
}

fn line(to: &mut impl Write, line: &Line) -> io::Result<()> {
    to.write_all(json_line(line).as_bytes())?;
    to.write_all(b"\n")
}

/// The file of an export that is not complete.
struct PartialFile {
    path: PathBuf,
    file: File,
    totals: Totals,
    after: Option<Bytes>,
    /// The age of the interrupted export that this one replaces.
    discarded: Option<Duration>,
    /// Holds the lock on the replaced file, so that another command that opened it under its former name cannot use it.
    _replaced: Option<File>,
}

impl PartialFile {
    /// Creates the file or continues it, and locks it.
    fn open(named: &Path, header: Header, restart: bool) -> Result<PartialFile, Failure> {
        refuse_to_overwrite(named)?;
        let path = partial_path(named);
        let failed = |error: &io::Error| Failure::io(format_args!("write {}", path.display()), error);
        let mut file = open_locked(&path, named)?;
        // Check again: another export may have finished and renamed this file before we got the lock.
        refuse_to_overwrite(named)?;
        let found = file.metadata().map_err(|error| failed(&error))?;
        let is_new = found.len() == 0;
        // Without a modification time, or with one in the future, the export counts as recent.
        let idle = found.modified().ok().and_then(|at| SystemTime::now().duration_since(at).ok()).unwrap_or_default();
        let discarded = Some(idle).filter(|idle| !is_new && !restart && *idle > RESUME_WITHIN);
        if discarded.is_some() {
            // Without --restart, the partial file must be an export of the same keys.
            let reading = file.try_clone().map_err(|error| failed(&error))?;
            let found = Lines::new(reading).header().map_err(|error| cannot_continue(&path, &error))?;
            refuse_other_export(&path, &found, &header)?;
        }
        if is_new || restart || discarded.is_some() {
            let mut replaced = None;
            if !is_new {
                set_aside(&path, &replaced_path(named), found.len()).map_err(|error| failed(&error))?;
                replaced = Some(std::mem::replace(&mut file, open_locked(&path, named)?));
            }
            remove_if_exists(&marker_path(named)).map_err(|error| failed(&error))?;
            line(&mut file, &Line::Export(header)).map_err(|error| failed(&error))?;
            let totals = Totals::default();
            return Ok(PartialFile { path, file, totals, after: None, discarded, _replaced: replaced });
        }
        let reading = file.try_clone().map_err(|error| failed(&error))?;
        let left = PartialExport::read(reading).map_err(|error| cannot_continue(&path, &error))?;
        refuse_other_export(&path, &left.header, &header)?;
        // Siblings of the last key may be missing, so it is exported again.
        file.set_len(left.end).and_then(|()| file.seek(SeekFrom::Start(left.end))).map_err(|error| failed(&error))?;
        let may_be_incomplete = marker_path(named).try_exists().map_err(|error| failed(&error))?;
        let totals = Totals { may_be_incomplete, ..left.totals };
        Ok(PartialFile { path, file, totals, after: left.after, discarded: None, _replaced: None })
    }

    /// Keeps the file for the next attempt, unless it has nothing but its header.
    fn give_up(&self, failure: Failure) -> Failure {
        let has_only_header = File::open(&self.path).is_ok_and(|file| BufReader::new(file).lines().nth(1).is_none());
        if has_only_header && fs::remove_file(&self.path).is_ok() {
            return failure;
        }
        let hint = failure.hint.clone().map(|hint| format!("{hint}; ")).unwrap_or_default();
        failure.hint(format!("{hint}the same command continues from {} within an hour", self.path.display()))
    }

    /// Syncs the file, gives it its final name, and removes the data that it replaces. Returns its length.
    fn finish(self, named: &Path, compression: Option<Compression>) -> Result<u64, Failure> {
        let folder = named.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let compressed = with_suffix(named, ".partial.compressed");
        let finished = || {
            remove_if_exists(&compressed)?;
            match compression {
                Some(format) => self.compress(format, &compressed).and_then(|()| fs::rename(&compressed, named))?,
                None => self.file.sync_all().and_then(|()| fs::rename(&self.path, named))?,
            }
            File::open(folder)?.sync_all()?;
            if compression.is_some() {
                fs::remove_file(&self.path)?;
            }
            remove_if_exists(&replaced_path(named))?;
            remove_if_exists(&marker_path(named))?;
            Ok(fs::metadata(named)?.len())
        };
        finished().map_err(|error: io::Error| {
            drop(fs::remove_file(&compressed));
            Failure::io(format_args!("finish {}", named.display()), &error)
        })
    }

    fn compress(&self, format: Compression, path: &Path) -> io::Result<()> {
        // After a failed write to the disk, reading the partial file could return other data without an error.
        self.file.sync_all()?;
        let file = File::options().write(true).create_new(true).mode(MODE).open(path)?;
        let mut compressor = format.compressor(&file)?;
        io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, File::open(&self.path)?), &mut compressor)?;
        compressor.finish()?;
        file.sync_all()
    }
}

fn marker_path(named: &Path) -> PathBuf {
    partial_path(named).with_extension("partial.incomplete")
}

fn open_locked(path: &Path, named: &Path) -> Result<File, Failure> {
    let failed = |error: &io::Error| Failure::io(format_args!("write {}", path.display()), error);
    let opened = File::options().read(true).write(true).create(true).truncate(false).mode(MODE).open(path);
    let file = opened.map_err(|error| failed(&error))?;
    // The file may already exist with another mode. Some file systems have no modes, so this call may fail.
    let _ = file.set_permissions(Permissions::from_mode(MODE));
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(Failure::failed(format!("another command is exporting to {}", named.display())))
        }
        Err(TryLockError::Error(error)) => Err(failed(&error)),
    }
}

/// Renames a partial file that is to be replaced. If several exports in a row were interrupted, the longest file is kept.
fn set_aside(path: &Path, replaced: &Path, length: u64) -> io::Result<()> {
    match fs::metadata(replaced) {
        Ok(earlier) if earlier.len() >= length => fs::remove_file(path),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => fs::rename(path, replaced),
    }
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn refuse_to_overwrite(named: &Path) -> Result<(), Failure> {
    if !named.exists() {
        return Ok(());
    }
    Err(Failure::usage(format!("{} exists already", named.display()))
        .hint("an export overwrites nothing: use another name, or remove the file first"))
}

fn refuse_other_export(path: &Path, found: &Header, wanted: &Header) -> Result<(), Failure> {
    if found == wanted {
        return Ok(());
    }
    let Header { bucket, bucket_type, prefix, .. } = found;
    let bucket = NamedBucket { name: bucket.clone(), bucket_type: *bucket_type };
    Err(Failure::failed(format!(
        "{} is an export of bucket {bucket}, with the prefix '{}', or of another cluster",
        path.display(),
        Blob(prefix.clone()).line()
    ))
    .hint("use another file, or --restart to start again"))
}

fn cannot_continue(path: &Path, error: &ExportError) -> Failure {
    Failure::failed(format!("cannot continue {}: {error}", path.display())).hint("use --restart to start again")
}

fn partial_path(named: &Path) -> PathBuf {
    with_suffix(named, ".partial")
}

fn replaced_path(named: &Path) -> PathBuf {
    with_suffix(named, ".partial.old")
}

fn with_suffix(named: &Path, suffix: &str) -> PathBuf {
    let mut name = named.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

#[cfg(test)]
mod tests {
    use starling_import::export::Entry;

    use super::*;

    fn header() -> Header {
        Header::new("c1".to_owned(), &"carts".parse().unwrap(), Bytes::new())
    }

    #[test]
    fn only_its_owner_can_read_an_export_and_its_partial_file() {
        let folder = tempfile::tempdir().unwrap();
        let named = folder.path().join("carts.jsonl");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        drop(PartialFile::open(&named, header(), false).unwrap());
        assert_eq!(mode(&partial_path(&named)), 0o600);
        fs::set_permissions(partial_path(&named), Permissions::from_mode(0o644)).unwrap();
        PartialFile::open(&named, header(), false).unwrap().finish(&named, None).unwrap();
        assert_eq!(mode(&named), 0o600);
    }

    #[test]
    fn an_export_continues_soon_after_an_interruption_and_starts_again_later() {
        let folder = tempfile::tempdir().unwrap();
        let named = folder.path().join("carts.jsonl");
        let mut interrupted = PartialFile::open(&named, header(), false).unwrap();
        for key in ["alice", "bob"] {
            let (key, value) = (Bytes::from(key), Bytes::from_static(b"apples"));
            line(&mut interrupted.file, &Line::Entry(Entry { key, value, expires_at: None, metadata: [].into() }))
                .unwrap();
        }
        drop(interrupted);
        let resumed = PartialFile::open(&named, header(), false).unwrap();
        assert!(resumed.after.is_some() && resumed.discarded.is_none());

        resumed.file.set_modified(SystemTime::now() - RESUME_WITHIN * 2).unwrap();
        drop(resumed);
        let again = PartialFile::open(&named, header(), false).unwrap();
        assert!(again.after.is_none() && again.discarded.is_some_and(|idle| idle >= RESUME_WITHIN));
        assert_eq!(again.totals, Totals::default());
    }

    #[test]
    fn the_data_of_an_old_export_is_kept_until_the_new_one_is_complete() {
        let folder = tempfile::tempdir().unwrap();
        let named = folder.path().join("carts.jsonl");
        let (partial, replaced) = (partial_path(&named), replaced_path(&named));
        let interrupted = format!("{}\n{}\n", json_line(&Line::Export(header())), "x".repeat(100));
        fs::write(&partial, &interrupted).unwrap();
        for _ in 0..2 {
            // The second time, the partial file has nothing but its header.
            let old = SystemTime::now() - RESUME_WITHIN * 2;
            File::options().write(true).open(&partial).unwrap().set_modified(old).unwrap();
            assert!(PartialFile::open(&named, header(), false).unwrap().discarded.is_some());
            assert_eq!(fs::read_to_string(&replaced).unwrap(), interrupted);
        }
        let restarted = PartialFile::open(&named, header(), true).unwrap();
        assert!(PartialFile::open(&named, header(), false).is_err(), "another command has the lock");
        assert_eq!(fs::read_to_string(&replaced).unwrap(), interrupted);
        restarted.finish(&named, None).unwrap();
        assert!(named.exists() && !partial.exists() && !replaced.exists());
    }

    #[test]
    fn a_resumed_export_may_be_incomplete_if_its_earlier_part_may_be() {
        let folder = tempfile::tempdir().unwrap();
        let named = folder.path().join("carts.jsonl");
        let may_be_incomplete =
            |restart| PartialFile::open(&named, header(), restart).unwrap().totals.may_be_incomplete;
        assert!(!may_be_incomplete(false));
        let mut sink = Sink { marker: Some(marker_path(&named)), ..Sink::begin(io::sink(), &header()).unwrap() };
        sink.mark_incomplete().unwrap();
        assert_eq!([false, true, false].map(may_be_incomplete), [true, false, false]);
    }

    #[test]
    fn only_an_old_export_of_the_same_keys_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let named = folder.path().join("carts.jsonl");
        let other = Header { bucket: "sessions".to_owned(), ..header() };
        for text in ["my notes\n".to_owned(), format!("{}\n", json_line(&Line::Export(other)))] {
            let partial = partial_path(&named);
            fs::write(&partial, &text).unwrap();
            let old = SystemTime::now() - RESUME_WITHIN * 2;
            File::options().write(true).open(&partial).unwrap().set_modified(old).unwrap();
            assert!(PartialFile::open(&named, header(), false).is_err());
            assert_eq!(fs::read_to_string(&partial).unwrap(), text);
        }
    }
}
