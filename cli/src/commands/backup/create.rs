//! `starling backup create`.
//!
//! The manifest of a point is written last, so the command can end at any moment without leaving half a point.

use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::RangedU64ValueParser;
use jiff::tz::TimeZone;
use starling_admin::clock::ClusterClock;
use starling_admin::probe::STATUS_LIMIT;
use starling_admin::units::wall_time;
use starling_backup::{
    Backup, BackupError, BackupOptions, IfIdle, MAX_PARALLEL, NotWhole, Point, Progress, Recipients, Setback, Target,
    WHOLE_INTERVAL,
};
use starling_client::ControlClient;
use starling_core::access::{BucketPattern, Permission};
use starling_proto::control::call;
use starling_proto::strict::PARTITION_CLOSED;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

use super::options::JobArgs;
use super::progress::with_bar;
use super::{Cluster, reaches_cluster};
use crate::args::{Global, parse_duration};
use crate::connect::login;
use crate::output::{Failure, Kind, Out, listen_for_ctrl_c};
use crate::report::backup::{PointReport, in_zone};

const EXAMPLES: &str = "\
Examples:
  starling backup create /mnt/backups
  starling backup create s3://backups/shop --bucket carts --rate 50MiB
  starling backup create s3://backups/shop --follow
  starling backup create s3://backups/shop --encrypt-to age1…

The first backup turns the change feed of each bucket on, and scans the bucket. Later backups store only the changes. After \
an interruption, the same command continues. If some buckets cannot be read, the command saves the others, and \
then fails. The last restore point is whole: it has each transaction completely or not at all.

With --follow, the command runs until SIGINT or SIGTERM, and a point is whole if a minute has passed since the last whole \
point. If the cluster or the target fails, it keeps trying for an hour. After the signal, it takes a last whole point, and \
fails if that takes over 45 s or a second signal arrives.";

const LACKS_NAMES: &str = "the backup lacks the names of transactions, so a restore into another cluster will need \
    `--allow-missing-names`. To save the names, the user needs `read` and `list` on `$transactions`, and all members \
    have to run this release";

/// Without `--follow`, the command fails if none of this many points is complete through its start.
const MOST_POINTS: usize = 10;
/// Without `--follow`, the command fails if none of this many complete points is whole.
const MOST_CUTS: usize = 5;
/// Without `--follow`, further points try the buckets that are behind for this long.
const RETRY_BUCKETS_FOR: Duration = Duration::from_secs(8);
/// While nothing changes, `--follow` writes a point only after this many intervals, or after the longest idle time.
const IDLE_INTERVALS: u32 = 60;
const LONGEST_IDLE: Duration = Duration::from_secs(5 * 60);
/// How long a point is tried again, without and with `--follow`.
const RETRY_FOR: Duration = Duration::from_secs(5 * 60);
const FOLLOW_RETRY_FOR: Duration = Duration::from_secs(60 * 60);
/// One attempt can scan for hours. So a point gets this many attempts, however long they take.
const LEAST_ATTEMPTS: u32 = 5;
/// The pause after a failure grows by one step each time, up to the longest pause.
const PAUSE_STEP: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// With `--follow`, the cluster is told about a point this often. One of several workers has to list the target for that.
const RECORD_EVERY: Duration = Duration::from_secs(60);
const WORKER_RECORDS_EVERY: Duration = Duration::from_secs(10 * 60);
/// With `--follow`, the text shows a point that lacks the writes of this long before it was closed.
const NOTABLE_LAG: Duration = Duration::from_secs(60);
/// A point that makes no progress for this long gets a note. The library waits out an outage in silence.
const NOTABLE_STALL: Duration = Duration::from_secs(30);

/// After a signal, `--follow` has this long for its last point. The Helm chart's grace period is longer.
const STOP_WITHIN: Duration = Duration::from_secs(45);
/// The pause between a stopping worker's checks of whether the other workers have saved the last cut.
const LAST_CUT_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A stopping worker fails after this many checks.
const LAST_CUT_POLLS: usize = 10;
/// After this time without a whole point, `--follow` stops recording its points, so that the backup's age grows.
const RECORD_SPLIT_FOR: Duration = Duration::from_secs(5 * 60);

/// Back up the cluster while it serves: everything at first, and later only the changes
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct CreateArgs {
    #[command(flatten)]
    job: JobArgs,
    /// Begin a new generation with a full backup, even if the last one could be continued
    #[arg(long)]
    full: bool,
    /// Keep running, and add a restore point at each interval
    #[arg(long)]
    pub follow: bool,
    /// The time between the restore points of --follow, from 10ms to 1h
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_interval, requires = "follow")]
    interval: Duration,
    /// How many stretches of a large strict bucket or table are scanned at once, from 1 to 64
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = RangedU64ValueParser::<usize>::new().range(1..=MAX_PARALLEL as u64))]
    parallel: usize,
    /// Succeed even if the last point is not whole; a restore of that point needs --allow-split too
    #[arg(long)]
    allow_split: bool,
    /// Encrypt for this public key from `age-keygen`; repeat it for up to 16 keys
    #[arg(long, value_name = "RECIPIENT")]
    encrypt_to: Vec<String>,
}

/// Takes points, and outlasts failures.
struct Job<'a> {
    backup: Backup,
    cluster: Cluster,
    /// None after a failure, so that the next attempt connects again.
    control: Option<ControlClient>,
    progress: Progress,
    follows: bool,
    allows_split: bool,
    has_point: bool,
    has_warned_of_names: bool,
    /// The connections so far. Each one begins with another node.
    connections: usize,
    out: &'a Out,
}

pub async fn run(args: CreateArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    if !args.follow {
        return Job::open(&args, global, out).await?.complete().await;
    }
    let mut interrupts = listen_for_ctrl_c()?;
    let mut terminations =
        signal(SignalKind::terminate()).map_err(|error| Failure::io("listen for SIGTERM", &error))?;
    let mut next_signal = async || {
        tokio::select! {
            _ = interrupts.recv() => {}
            _ = terminations.recv() => {}
        }
    };
    let stop = Notify::new();
    let gives_up = async {
        next_signal().await;
        out.note(with_time("stopping after a last restore point; another ctrl-C stops at once"));
        stop.notify_one();
        let _ = tokio::time::timeout(STOP_WITHIN, next_signal()).await;
    };
    let work = async {
        let mut job = Job::open(&args, global, out).await?;
        job.follow(args.interval, &stop).await?;
        job.end().await
    };
    tokio::select! {
        ended = work => ended?,
        () = gives_up => return Err(unfinished_stop("the backup has stopped without a final restore point")),
    }
    out.note(with_time("stopped; the same command continues after the last restore point"));
    Ok(())
}

impl<'a> Job<'a> {
    async fn open(args: &CreateArgs, global: &Global, out: &'a Out) -> Result<Job<'a>, Failure> {
        let recipients = Recipients::parse(&args.encrypt_to)?;
        let cluster = Cluster::connect(global).await?;
        if args.job.buckets().is_none() {
            require_all_buckets(&cluster).await?;
        }
        let options = BackupOptions {
            buckets: args.job.buckets(),
            partitions: args.job.partitions.clone(),
            recipients,
            is_full: args.full,
            follows: args.follow,
            whole_interval: WHOLE_INTERVAL,
            parallel: args.parallel,
            checkpoint: args.job.checkpoint("backup", &cluster.client, (args.full, &args.encrypt_to))?,
        };
        let (target, progress) = (Target::create(&args.job.target.name)?, args.job.rate.progress());
        let control = cluster.control(0).await?;
        let clock = ClusterClock::read(&control).await.map_err(BackupError::from)?;
        let backup = Backup::open(cluster.client.clone(), &control, target, options, progress.clone()).await?;
        let job = Job {
            backup,
            cluster,
            control: Some(control),
            progress,
            follows: args.follow,
            allows_split: args.allow_split,
            has_point: false,
            has_warned_of_names: false,
            connections: 0,
            out,
        };
        if let Some(warning) = clock.warning() {
            job.warn(warning);
        }
        for id in job.backup.other_clusters() {
            job.warn(&format!("the target also holds backups of cluster {id}, so a restore will need `--cluster`"));
        }
        job.warn_of_missing_users(&args.job).await;
        Ok(job)
    }

    async fn warn_of_missing_users(&self, args: &JobArgs) {
        let Some(control) = self.control.as_ref().filter(|_| login::tls().is_some()) else { return };
        let Some(whoami) = control.ask(call::whoami(), STATUS_LIMIT).await.ok().filter(|whoami| whoami.user.is_some())
        else {
            return;
        };
        if args.buckets().is_some() {
            self.warn("the backup has no users and roles, because it has only the buckets of --bucket");
        } else if !whoami.grants.iter().any(|grant| grant.includes(&Permission::Admin)) {
            self.warn("the backup has no users and roles, because you lack the permission `admin`");
        }
    }

    /// Takes points until one is whole, and has every write that was acknowledged before the first one began.
    async fn complete(&mut self) -> Result<(), Failure> {
        let (mut began, mut behind_since) = (None, None::<Instant>);
        let mut failed_cuts = 0;
        for number in 1..=MOST_POINTS {
            let point = self.next_point(IfIdle::Write).await?.expect("the point is not skipped");
            self.print(&point)?;
            if !self.lacks_proof(&point) {
                self.record().await;
            }
            let began = *began.get_or_insert(point.began);
            match shortfall_of(&point) {
                // Workers share a cut, which may be older than this point's start. The next cut comes some seconds later.
                None if point.complete_through < began && self.follows => tokio::time::sleep(3 * PAUSE_STEP).await,
                None if point.complete_through < began => {}
                None => {
                    let Some(reason) = point.not_whole else { return Ok(()) };
                    failed_cuts += 1;
                    if !reason.is_temporary() || failed_cuts == MOST_CUTS || number == MOST_POINTS {
                        return if self.allows_split { Ok(()) } else { Err(not_whole(&reason)) };
                    }
                    self.control = None;
                    tokio::time::sleep(2 * PAUSE_STEP).await;
                }
                Some(shortfall) => {
                    let is_late = behind_since.get_or_insert_with(Instant::now).elapsed() > RETRY_BUCKETS_FOR;
                    if is_late || number == MOST_POINTS || !point.setbacks().any(Setback::is_temporary) {
                        return Err(incomplete(shortfall));
                    }
                    self.control = None;
                    tokio::time::sleep(2 * PAUSE_STEP).await;
                }
            }
        }
        let message =
            format!("after {MOST_POINTS} restore points, the backup may still lack writes from before this command");
        Err(Failure::new(Kind::Incomplete, message).hint(
            "`starling cluster status` shows whether nodes are down; if all are up, raise --rate or split the backup with \
             --partitions. The same command continues",
        ))
    }

    /// Takes points until `stop` is notified, or the reader of the output has ended. It finishes the running point,
    /// because that point may have opened a cut.
    async fn follow(&mut self, interval: Duration, stop: &Notify) -> Result<(), Failure> {
        self.note(&format!("taking a restore point every {}, until ctrl-C", humantime::format_duration(interval)));
        let record_every = if self.backup.is_one_of_several_workers() { WORKER_RECORDS_EVERY } else { RECORD_EVERY };
        let (mut next_write, mut next_record, mut had_users) = (Instant::now(), Instant::now(), false);
        let mut shortfall = None;
        let mut has_warned_of_split = false;
        let mut last_whole = Instant::now();
        loop {
            let (began, is_first) = (Instant::now(), !self.has_point);
            if let Some(point) = self.next_point(if began < next_write { IfIdle::Skip } else { IfIdle::Write }).await? {
                next_write = began + LONGEST_IDLE.min(IDLE_INTERVALS * interval);
                let previous = std::mem::replace(&mut shortfall, shortfall_of(&point));
                let has_changed = previous != shortfall;
                let lags = shortfall.is_none() && point.complete_through.until(point.closed) >= NOTABLE_LAG;
                let is_trouble = has_changed || lags || !point.rescanned.is_empty() || began.elapsed() >= NOTABLE_STALL;
                let is_shown = self.out.is_json() || is_first || point.is_full || is_trouble;
                if is_shown && !self.print(&point)? {
                    return Ok(());
                }
                match &shortfall {
                    Some(shortfall) if has_changed => self.warn(&format!("{shortfall}; each point tries again")),
                    None if has_changed => self.note("the backup is complete again"),
                    _ => {}
                }
                match &point.not_whole {
                    None => {
                        has_warned_of_split = false;
                        last_whole = Instant::now();
                    }
                    Some(_) if self.allows_split => {}
                    // A bucket that is behind has its own warning.
                    Some(NotWhole::NotDue | NotWhole::Behind) => {}
                    Some(NotWhole::Busy) if last_whole.elapsed() < 2 * WHOLE_INTERVAL => {}
                    Some(reason) if !std::mem::replace(&mut has_warned_of_split, true) => self.warn(&may_split(reason)),
                    Some(_) => {}
                }
                if std::mem::replace(&mut had_users, point.has_users) && !point.has_users {
                    self.warn("the backup no longer has users and roles, because you lack the permission `admin`");
                }
                let is_restorable = !self.lacks_proof(&point) || last_whole.elapsed() < RECORD_SPLIT_FOR;
                if is_restorable && next_record <= Instant::now() {
                    next_record = Instant::now() + if self.record().await { record_every } else { FOLLOW_RETRY_FOR };
                }
            }
            tokio::select! {
                biased;
                () = stop.notified() => return Ok(()),
                () = self.backup.pause(self.control.as_ref(), interval.saturating_sub(began.elapsed())) => {}
            }
        }
    }

    /// Ends `--follow` with a whole point that has every write from before the stop.
    async fn end(&mut self) -> Result<(), Failure> {
        self.backup.prepare_to_end();
        self.complete().await?;
        if !self.backup.is_one_of_several_workers() || self.allows_split {
            return Ok(());
        }
        for _ in 0..LAST_CUT_POLLS {
            self.backup.pause(self.control.as_ref(), LAST_CUT_POLL_INTERVAL).await;
            if self.backup.is_invited() {
                self.complete().await?;
            } else if self.backup.is_cut_shared().await? {
                return Ok(());
            }
        }
        Err(unfinished_stop("other workers have not saved their parts of the last whole point")
            .hint("start all workers again, and stop them at the same time"))
    }

    /// Whether a restore would not take the strict keys of this point. A bucket that is behind keeps its old time anyway.
    fn lacks_proof(&self, point: &Point) -> bool {
        !self.allows_split && !matches!(point.not_whole, None | Some(NotWhole::Behind))
    }

    async fn next_point(&mut self, if_idle: IfIdle) -> Result<Option<Point>, Failure> {
        let retry_for = if self.follows { FOLLOW_RETRY_FOR } else { RETRY_FOR };
        let (mut failures, mut first_failure) = (0, None::<Instant>);
        loop {
            let error = match self.attempt(if_idle).await {
                Ok(point) => {
                    if failures > 0 {
                        self.note("the backup works again");
                    }
                    self.has_point = true;
                    if point.as_ref().is_some_and(|point| point.lacks_names) && !self.has_warned_of_names {
                        self.has_warned_of_names = true;
                        self.warn(LACKS_NAMES);
                    }
                    return Ok(point);
                }
                Err(error) => error,
            };
            failures += 1;
            let is_late = first_failure.get_or_insert_with(Instant::now).elapsed() > retry_for;
            if !self.is_temporary(&error) || (is_late && failures >= LEAST_ATTEMPTS) {
                return Err(error.into());
            }
            if failures == 1 {
                self.warn(&format!("{error}; trying again for {}", humantime::format_duration(retry_for)));
            }
            tokio::time::sleep((PAUSE_STEP * failures).min(LONGEST_PAUSE)).await;
        }
    }

    async fn attempt(&mut self, if_idle: IfIdle) -> Result<Option<Point>, BackupError> {
        let control = match self.control.take() {
            Some(control) if reaches_cluster(&control).await => control,
            _ => {
                self.connections += 1;
                self.cluster.control(self.connections).await?
            }
        };
        let point = tokio::select! {
            point = with_bar(self.backup.take_point(&control, if_idle), &self.progress, self.out) => point?,
            () = warn_of_stalls(&self.progress, self.out) => unreachable!("stalls are reported until the attempt ends"),
        };
        self.progress.take_warning().inspect(|warning| self.warn(warning));
        self.control = Some(control);
        Ok(point)
    }

    fn is_temporary(&self, error: &BackupError) -> bool {
        match error {
            // Only an operator can reopen a partition.
            BackupError::Cluster(error) if error.code() == Some(PARTITION_CLOSED) => self.follows,
            BackupError::Cluster(error) => error.kind().is_temporary(),
            // A prune has deleted the generation. The next attempt begins a new generation.
            BackupError::Missing { .. } => true,
            // The client of an object store has retried already.
            BackupError::Target { .. } => self.follows,
            // Before the first point, these errors are mistakes of the setup.
            BackupError::Full { .. } | BackupError::Denied { .. } => self.follows && self.has_point,
            _ => false,
        }
    }

    /// Tells the cluster about the last point. A failure does not harm the backup. Returns whether to try again soon.
    async fn record(&self) -> bool {
        let Some(control) = &self.control else { return true };
        let Err(error) = self.backup.record(control, self.follows).await else { return true };
        self.warn(&format!("the restore point is stored, but `starling doctor` does not know of it: {error}"));
        self.is_temporary(&error)
    }

    /// Returns false if the reader has ended, as `tee` does at ctrl-C. The backup alone decides the exit code.
    fn print(&self, point: &Point) -> Result<bool, Failure> {
        match self.out.print(&PointReport::from(point)) {
            Err(failure) if failure.kind == Kind::ReaderGone => Ok(false),
            printed => printed.map(|()| true),
        }
    }

    fn note(&self, text: &str) {
        self.out.note(if self.follows { with_time(text) } else { text.to_owned() });
    }

    fn warn(&self, text: &str) {
        self.out.warn(if self.follows { with_time(text) } else { text.to_owned() });
    }
}

/// What a point lacks. The text stays the same while the same buckets are behind.
fn shortfall_of(point: &Point) -> Option<String> {
    let behind = point.behind.iter().map(|behind| behind.bucket.label());
    let parts =
        Vec::from_iter(behind.chain(point.unlisted.iter().map(|_| "any bucket that it could not list".to_owned())));
    (!parts.is_empty()).then(|| format!("the backup is incomplete for {}", parts.join(", ")))
}

fn may_split(reason: &NotWhole) -> String {
    format!("the restore point is not whole, so it may hold a part of a transaction: {reason}")
}

fn not_whole(reason: &NotWhole) -> Failure {
    let remedy = if reason.is_temporary() { "the same command adds a whole point, and " } else { "" };
    Failure::new(Kind::Incomplete, may_split(reason))
        .hint(format!("all keys are saved; {remedy}--allow-split accepts a point that is not whole"))
}

fn unfinished_stop(reason: &str) -> Failure {
    Failure::new(Kind::Incomplete, format!("{reason}, so a restore may lack the latest writes"))
        .hint("run the same command again to save these writes; the earlier restore points are still valid")
}

fn incomplete(shortfall: String) -> Failure {
    Failure::new(Kind::Incomplete, shortfall).hint(
        "all else is saved; `starling doctor` shows what is down or closed, and `starling whoami` shows your permissions. \
         The same command continues",
    )
}

/// The cluster lists only the buckets that a user may list. A backup of these buckets would count as a backup of all buckets.
async fn require_all_buckets(cluster: &Cluster) -> Result<(), Failure> {
    if login::tls().is_none() {
        return Ok(());
    }
    let control = cluster.control(0).await?;
    let whoami = control.ask(call::whoami(), STATUS_LIMIT).await.map_err(BackupError::from)?;
    let is_open = whoami.user.is_none() && whoami.grants.is_empty();
    let needed = [Permission::Read(BucketPattern::ALL), Permission::List(BucketPattern::ALL)];
    if is_open || needed.iter().all(|need| whoami.grants.iter().any(|grant| grant.includes(need))) {
        return Ok(());
    }
    Err(Failure::new(Kind::Denied, "a backup of all buckets needs the permissions `read:*` and `list:*`")
        .hint("name the buckets with --bucket; `starling whoami` shows your permissions"))
}

/// Never ends. Prints the warnings of the running point, and one note each time that the progress stops.
async fn warn_of_stalls(progress: &Progress, out: &Out) {
    let (mut last, mut since, mut has_warned) = (progress.report(), Instant::now(), false);
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        progress.take_warning().inspect(|warning| out.warn(with_time(warning)));
        let report = progress.report();
        if report != last {
            (last, since, has_warned) = (report, Instant::now(), false);
        } else if !has_warned && since.elapsed() >= NOTABLE_STALL {
            has_warned = true;
            out.warn(with_time(&format!(
                "the backup has made no progress for {}, and keeps trying: the target may be slow or unavailable, or \
                 nodes may be down, which `starling cluster status` shows",
                humantime::format_duration(NOTABLE_STALL)
            )));
        }
    }
}

/// The notes of `--follow` are read hours later, in a log.
fn with_time(text: &str) -> String {
    format!("{}: {text}", in_zone(wall_time(), TimeZone::system()))
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_millis(10)..=Duration::from_secs(60 * 60);
    Some(parse_duration(text)?)
        .filter(|interval| allowed.contains(interval))
        .ok_or_else(|| "expected 10ms to 1h".to_owned())
}
