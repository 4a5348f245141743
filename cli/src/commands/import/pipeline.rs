//! A running import: reads the records, runs their jobs, saves the checkpoint, and makes the report.

use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::stream::{Stream, StreamExt as _};
use starling_admin::bucket_names::NamedBucket;
use starling_admin::clock::ClusterClock;
use starling_admin::units::millis;
use starling_client::Many;
use starling_import::{Duplicates, RecordFormat};
use tokio::time::MissedTickBehavior;

use crate::commands::import::checkpoint::{Checkpoint, MOST_FAILED};
use crate::commands::import::counts::Counts;
use crate::commands::import::files::Files;
use crate::commands::import::job::{Job, Outcome, RecordResult, Worker};
use crate::commands::import::progress::{Position, Progress, REDRAW_EVERY};
use crate::commands::import::state::{Options, StateFile};
use crate::commands::import::{ImportArgs, reader, reading_options};
use crate::connect::session::Session;
use crate::output::{Failure, Kind, Out, listen_for_ctrl_c};
use crate::report::import::{ImportReport, RecordFailure, VerifyReport};

const SAVE_EVERY: Duration = Duration::from_secs(1);
/// A run ends after `--concurrency` records in a row get no answer, within these limits. Their keys are spread over the
/// ring, so a longer series would prove no more.
const FEWEST_UNANSWERED: u64 = 5;
const MOST_UNANSWERED: u64 = 32;
/// The timers and interrupts are checked after this many results at the latest.
const RESULTS_AT_ONCE: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Early,
    /// The whole file was read, and each record is finished.
    Complete,
    /// The file has changed meanwhile, so the checkpoint is useless.
    Outdated,
}

/// A running import or verification.
pub struct Import {
    files: Files,
    /// None for a verification.
    state: Option<StateFile>,
    checkpoint: Checkpoint,
    /// A record was left unfinished. The checkpoint does not show that for a record of an earlier run.
    has_gaps: bool,
    counts: Counts,
    duplicates: Duplicates,
    end: End,
    interrupted: bool,
    /// The run ends after this many records in a row without an answer.
    most_unanswered: u64,
    progress: Progress,
    started: Instant,
}

impl Import {
    pub fn begin(
        args: &ImportArgs,
        files: Files,
        duplicates: Duplicates,
        session: &Session,
        out: &Out,
    ) -> Result<Import, Failure> {
        let (state, checkpoint) = match args.verify {
            true => (None, Checkpoint::default()),
            false => {
                let options = Options {
                    cluster: session.layout().cluster().to_string(),
                    bucket: args.bucket.name().as_arguments(),
                    format: files.first().format().name().to_owned(),
                    key: args.key.join(" --key "),
                    replace: args.replace,
                    reading: reading_options(args),
                };
                let (state, mut checkpoint) = StateFile::open(files.fingerprint(), options, args.restart)?;
                if args.replace {
                    checkpoint.rewind();
                }
                (Some(state), checkpoint)
            }
        };
        if checkpoint.done > 0 {
            out.note(format!("continuing after record {} of an earlier import", checkpoint.done));
        }
        let progress = Progress::new(files.size(), out.shows_progress());
        let (counts, started) = (Counts::default(), Instant::now());
        let most_unanswered = u64::from(args.concurrency).clamp(FEWEST_UNANSWERED, MOST_UNANSWERED);
        Ok(Import {
            files,
            state,
            checkpoint,
            has_gaps: false,
            counts,
            duplicates,
            end: End::Early,
            interrupted: false,
            most_unanswered,
            progress,
            started,
        })
    }

    pub async fn run(
        mut self,
        args: &ImportArgs,
        session: &Session,
        clock: ClusterClock,
        out: &Out,
    ) -> Result<ExitCode, Failure> {
        let halted = self.work(args, session, clock).await?;
        self.progress.clear();
        if self.is_empty() {
            out.warn(match &args.files[..] {
                [file] => format!("{} has no records", file.display()),
                _ => "the files have no records".to_owned(),
            });
        }
        if args.verify {
            let report = self.verification(args);
            out.print(&report)?;
            return self.counts.verdict(halted, report.complete, report.failed);
        }
        let report = self.finish(args)?;
        out.print(&report)?;
        self.counts.verdict(halted, report.complete, report.failed)
    }

    /// Whether the whole file was read, and had no records.
    fn is_empty(&self) -> bool {
        self.end == End::Complete && self.checkpoint.done == 0
    }

    /// Imports all records. If the import is interrupted or has to end early, returns the reason.
    async fn work(
        &mut self,
        args: &ImportArgs,
        session: &Session,
        clock: ClusterClock,
    ) -> Result<Option<Failure>, Failure> {
        let stop = Arc::new(AtomicBool::new(false));
        let follows_unfinished_run = self.state.as_ref().is_some_and(StateFile::exists);
        // Saved before the first write, so that the next run knows of this run even after a kill.
        self.save()?;
        let worker = Arc::new(Worker::new(args, session, clock, follows_unfinished_run, Arc::clone(&stop)));
        let (sender, records) = reader::channel();
        let (checkpoint, reader_stop) = (self.checkpoint.clone(), Arc::clone(&stop));
        let earlier = checkpoint.clone();
        let wants = move |number| checkpoint.wants(number) || checkpoint.has_imported(number);
        let mut source = self.files.records();
        let reader = tokio::task::spawn_blocking(move || reader::read(&mut source, wants, &sender, &reader_stop));
        let jobs = Many::of(records.map(move |record| Job {
            was_imported: earlier.has_imported(record.number),
            record,
            worker: Arc::clone(&worker),
        }));
        let halted = self.collect(jobs.at_once(args.concurrency.into()).outcomes(), &stop).await?;
        let read = reader.await.map_err(|_| Failure::failed("the thread that reads the file has panicked"))?;
        let unchanged = self.files.check_unchanged().map_err(Failure::from);
        self.end = match (&unchanged, &read) {
            (Err(_), _) => End::Outdated,
            // Unless every record was finished, the import is not complete.
            (Ok(()), Ok(Some(records))) if *records == self.checkpoint.done && !self.has_gaps => End::Complete,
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
        let mut redrawing = tokio::time::interval(REDRAW_EVERY);
        redrawing.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut interrupts = listen_for_ctrl_c()?;
        loop {
            tokio::select! {
                has_more = self.count_some(&mut outcomes, &mut halted, stop) => if !has_more {
                    return Ok(halted);
                },
                _ = redrawing.tick() => self.progress.show(self.counts.records, self.failed(), self.started.elapsed()),
                _ = saving.tick() => self.save()?,
                _ = interrupts.recv() => {
                    // After the first interrupt, the records in flight are finished. A second interrupt ends the
                    // command.
                    self.interrupted = true;
                    if stop.swap(true, Ordering::Relaxed) {
                        self.save()?;
                        return Err(self.interruption(false));
                    }
                }
            }
        }
    }

    /// Counts the next results. Returns false after the last result. Dropping the future loses no result.
    async fn count_some(
        &mut self,
        outcomes: &mut (impl Stream<Item = Option<RecordResult>> + Unpin),
        halted: &mut Option<Failure>,
        stop: &AtomicBool,
    ) -> bool {
        for _ in 0..RESULTS_AT_ONCE {
            match outcomes.next().await {
                None => return false,
                Some(None) => self.has_gaps = true,
                // Thousands of records may be in flight when the import halts. Failures beyond the limit stay
                // unfinished, so the next run reads these records again.
                Some(Some(RecordResult { outcome: Outcome::Failed(failure, _), .. }))
                    if (halted.is_some() || self.interrupted) && self.failed() > MOST_FAILED as u64 =>
                {
                    self.counts.note_doubt(failure.kind);
                    self.has_gaps = true;
                }
                Some(Some(result)) => {
                    // After an interrupt, records fail only because they get no further attempt.
                    if let Some(failure) = self.count(result, stop).filter(|_| !self.interrupted) {
                        halted.get_or_insert(failure);
                    }
                }
            }
        }
        true
    }

    /// Counts a result. Returns a failure if the import has to end: no node can be reached, a permission is missing,
    /// too many records in a row had no answer, or too many records failed.
    fn count(&mut self, RecordResult { number, end, outcome }: RecordResult, stop: &AtomicBool) -> Option<Failure> {
        self.counts.add(&outcome);
        let (failure, cause) = match outcome {
            Outcome::Failed(failure, cause) => (Some(failure), cause),
            _ => (None, None),
        };
        let is_new = failure.is_some() && !self.checkpoint.failures.contains_key(&number);
        self.checkpoint.finish(number, failure.filter(|_| !is_new || self.keeps_more()));
        self.progress.advance(Position { record: number, end });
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
            Kind::Denied => Some(
                cause.hint(format!("`starling whoami` shows your permissions; once you have the permission, {next}")),
            ),
            _ if unanswered < self.most_unanswered => None,
            kind => {
                let message = format!("{unanswered} records in a row failed, the last of them: {}", cause.message);
                let look = "`starling cluster status` shows which nodes are down";
                Some(Failure::new(kind, message).hint(format!("{look}; once they are up, {next}")))
            }
        }
    }

    /// Whether there is room to record another failure. A verification keeps only the first failures, and continues. An
    /// import needs all failures for its checkpoint, and ends if there are too many.
    fn keeps_more(&self) -> bool {
        self.state.is_some() || self.checkpoint.failures.len() < MOST_FAILED
    }

    /// The failure for an interrupted run. It gives no advice if a report is printed, because the report says what to
    /// do next.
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

    fn finish(&self, args: &ImportArgs) -> Result<ImportReport, Failure> {
        let (elapsed_ms, per_second) = self.pace();
        let report = ImportReport {
            bucket: NamedBucket::of(&args.bucket.name()),
            file: self.files.first().name().to_string(),
            files: self.files.names(),
            complete: self.end == End::Complete,
            records: self.counts.records,
            skipped: self.counts.skipped,
            unchecked: self.counts.unchecked,
            stored: self.counts.stored,
            repeated: self.counts.repeated,
            unchanged: self.counts.unchanged,
            kept: self.counts.kept,
            expired: self.counts.expired,
            with_siblings: self.counts.with_siblings,
            failed: self.failed(),
            carried: self.failed().saturating_sub(self.counts.failed),
            failures: self.failures(),
            duplicates: self.duplicates.clone().into(),
            bytes: self.counts.bytes,
            elapsed_ms,
            per_second,
            may_be_incomplete: self.files.first().may_be_incomplete(),
            outdated: self.end == End::Outdated,
            has_ttl: args.ttl.is_some(),
            is_export: self.files.first().format() == RecordFormat::Export,
        };
        match &self.state {
            Some(state) if report.complete && !report.again() => state.remove()?,
            Some(_) | None => self.save()?,
        }
        Ok(report)
    }

    fn verification(&self, args: &ImportArgs) -> VerifyReport {
        let (elapsed_ms, per_second) = self.pace();
        VerifyReport {
            bucket: NamedBucket::of(&args.bucket.name()),
            file: self.files.first().name().to_string(),
            files: self.files.names(),
            complete: self.end == End::Complete,
            records: self.counts.records,
            matching: self.counts.matching,
            expired: self.counts.expired,
            different: self.counts.different,
            missing: self.counts.missing,
            failed: self.counts.failed,
            failures: self.failures(),
            duplicates: self.duplicates.clone().into(),
            elapsed_ms,
            per_second,
            may_be_incomplete: self.files.first().may_be_incomplete(),
        }
    }
}

fn too_many() -> Failure {
    Failure::failed(format!("the import has ended because more than {MOST_FAILED} records failed"))
        .hint("they are listed above; import a corrected file with --restart")
}
