//! `starling restore`. It reads all files before it changes anything, so a faulty backup leaves the cluster as it was.

use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::clock::ClusterClock;
use starling_admin::units::{moment, plural, wall_time};
use starling_backup::{
    BackupError, Counts, MissingIndex, PointChoice, Progress, Restore, RestoreOptions, RestoredUsers, TablePlan,
    Wholeness,
};
use starling_core::name::{BucketName, RoleName, UserName};
use starling_core::wall::WallTime;

use super::options::{IdentityArg, JobArgs};
use super::progress::with_bar;
use super::{Cluster, TIMEOUT};
use crate::args::time::{local_zone, parse_time};
use crate::args::{Global, bytes_parser, parse_duration};
use crate::output::{Failure, Kind, Out};
use crate::report::backup::both_times;
use crate::report::restored::{RestoredReport, source};

const EXAMPLES: &str = "\
Examples:
  starling restore /mnt/backups --users    into a new cluster
  starling restore /mnt/backups --at '2026-12-26 09:00' --bucket carts
  starling restore /mnt/backups --at '2026-12-26 09:00' --bucket carts --replace
  starling restore /mnt/backups --at 09:00 --bucket carts --into carts-old

The command restores the last point that was closed by the time of --at. A time without an offset or `UTC` is in the zone of \
this machine. Without --replace, only keys that have no value are written. After an interruption, the same command continues.

No transaction is restored in part. Strict keys and tables come from the last whole point, and the command fails before its \
first write if it would restore only some of them.

Restore a linked bucket in one region at a time. The links carry the restored values to the other regions.";

const CONTINUES: &str = "a part may be restored already; the same command continues";
const CHECKS_ALL_WORKERS: &str = "each worker checks all partitions, so that no worker writes its part of a restore \
    that another worker refuses; with --check-own-partitions, a worker checks only its own partitions";
const RESTORES_SETTINGS: &str = "--replace also restores the rules and settings of each bucket";

/// Restore buckets from a backup, as they were at a point in time
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RestoreArgs {
    /// The time, such as '2026-12-26 09:00', 09:00, 'yesterday 18:30' or '2h ago' [default: the last restore point]
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Take all buckets from the last whole point by that time, however old it is
    #[arg(long)]
    whole: bool,
    /// Fail if going back to the last whole point leaves out more than this duration of writes to strict keys and tables
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration, conflicts_with_all = ["whole", "allow_split"])]
    whole_within: Duration,
    /// Restore some strict keys or tables, although their transactions may have written keys that stay as they are
    #[arg(long)]
    allow_partial: bool,
    /// Take the newest point even if it may hold parts of transactions; includes --allow-partial and --allow-missing-names
    #[arg(long)]
    allow_split: bool,
    /// Restore into another cluster without the names of transactions; a repeated transaction then applies twice
    #[arg(long)]
    allow_missing_names: bool,
    /// Succeed although the backup could not list all buckets, and may lack some
    #[arg(long)]
    allow_incomplete: bool,
    /// Write counters and maps even if one of their primaries is down. Pass this only if no earlier restore or import
    /// into the bucket has failed; otherwise a counter can double
    #[arg(long)]
    trust_majority: bool,
    /// The cluster whose backup is restored, if the target has backups of several; `backup list` shows the ids
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    #[command(flatten)]
    job: JobArgs,
    /// Before the first write, check only the keys and files of --partitions; another worker may then refuse its part
    /// while this worker writes
    #[arg(long, requires = "partitions")]
    check_own_partitions: bool,
    /// Only keys with this prefix
    #[arg(long, value_parser = bytes_parser(), default_value = "", hide_default_value = true)]
    prefix: Bytes,
    /// Write the keys of one bucket into this bucket instead; each key keeps its type
    #[arg(long, value_name = "BUCKET")]
    into: Option<BucketName>,
    /// Also change and delete keys that have a value, so that everything is as it was at that time
    #[arg(long)]
    replace: bool,
    /// Also add the users and roles that the cluster lacks, except removed ones; with --replace, reset the other ones
    /// in the backup too
    #[arg(long)]
    users: bool,
    /// Restore this user although it was removed, so that its password, certificates and JWTs work again; repeat it for
    /// several
    #[arg(long, value_name = "USER", requires = "users")]
    revive_user: Vec<UserName>,
    /// Restore this role although it was removed, so that restored users get its permissions again; repeat it for several
    #[arg(long, value_name = "ROLE", requires = "users")]
    revive_role: Vec<RoleName>,
    /// Do not create the secondary indexes of the backup
    #[arg(long)]
    no_indexes: bool,
    /// Restore values that have expired since that time, with the TTL that they had left
    #[arg(long)]
    revive_expired: bool,
    #[command(flatten)]
    identity: IdentityArg,
    /// The longest wait for the links of linked buckets to drain [default: 30s before the first write, and 1h afterwards]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    link_timeout: Option<Duration>,
    /// Count the keys, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl RestoreArgs {
    pub fn interrupt_hint(&self) -> Option<String> {
        (!self.dry_run).then(|| CONTINUES.to_owned())
    }

    fn choice(&self) -> PointChoice {
        if self.whole {
            PointChoice::Whole
        } else if self.allow_split {
            PointChoice::Newest
        } else {
            PointChoice::WholeWithin(self.whole_within)
        }
    }

    fn time(&self, now: WallTime) -> Result<Option<WallTime>, Failure> {
        let at = self.at.as_deref().map(|text| parse_time(text, now, &local_zone())).transpose();
        at.map_err(|reason| Failure::usage(format!("--at: {reason}")))
    }

    /// The text of `--at`, if it would mean another time next week.
    fn relative_time(&self, now: WallTime) -> Option<String> {
        const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);
        self.at.clone().filter(|_| self.time(now).ok() != self.time(now.after(WEEK)).ok())
    }
}

pub async fn run(args: RestoreArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    if args.replace && !args.dry_run && !args.yes && !out.can_ask() {
        return Err(Failure::usage("there is no terminal to ask for a confirmation")
            .hint("use -y to replace without a question, or --dry-run to count the keys"));
    }
    let progress = args.job.rate.progress();
    let mut restore = plan(&args, &progress, global, out).await?;
    if args.users && restore.users().is_none() {
        return Err(Failure::failed("the backup has no users").hint(
            "leave out --users; only a backup of all buckets of a secure cluster, taken by an administrator, has users",
        ));
    }
    let has_checked_all = with_bar(check_all_workers(&args, &restore), &progress, out).await.map_err(of_all_workers)?;
    let (indexes, tables) = check_definitions(&args, &mut restore).await?;
    if !has_checked_all {
        with_bar(check_transactions(&restore), &progress, out).await?;
    }
    let unknown = restore.with_unknown_settings().into_iter();
    let mut omitted = Vec::from_iter(unknown.map(|bucket| format!("some settings of {}", bucket.label())));
    let (counts, mut notes) = if args.dry_run {
        let mut notes = restore.restore_settings(true).await?;
        notes.extend(restore.replaces_settings().then(|| RESTORES_SETTINGS.to_owned()));
        let (counts, left_out) = with_bar(restore.count(), &progress, out).await?;
        notes.extend(left_out);
        (counts, notes)
    } else {
        with_bar(restore.drain_links(), &progress, out).await?;
        if args.replace {
            let (counts, left_out) = with_bar(restore.count(), &progress, out).await?;
            left_out.iter().chain(&tables.notes).for_each(|note| out.warn(note));
            confirm(&args, &restore, counts, out)?;
        } else if !has_checked_all {
            with_bar(restore.verify(), &progress, out).await?;
        }
        let (notes, refused) = restore_definitions(&args, &mut restore).await.map_err(ended_early)?;
        omitted.extend(refused);
        let written = with_bar(write(&args, &restore, &indexes), &progress, out).await;
        // A failed restore has no report that would show the notes.
        (
            written
                .inspect_err(|_| notes.iter().chain(&tables.notes).for_each(|note| out.warn(note)))
                .map_err(ended_early)?,
            notes,
        )
    };
    notes.extend(tables.notes);
    let indexes = indexes.iter().map(MissingIndex::label).chain(tables.indexes).collect();
    let report = report(&args, &restore, indexes, counts, notes);
    out.print(&report)?;
    if !report.missing.is_empty() {
        return Err(Failure::failed(format!(
            "no backup had saved all keys of {} by that time",
            report.missing.join(", ")
        ))
        .hint("`starling backup list` shows what the backups lack; `--bucket` restores only the named buckets"));
    }
    if restore.may_lack_buckets() && !args.allow_incomplete {
        return Err(Failure::failed("the backup could not list all buckets, so whole buckets may be missing").hint(
            "all saved buckets are in the report; `--allow-incomplete` accepts that, and `--at` chooses another point",
        ));
    }
    if !omitted.is_empty() && !args.dry_run {
        return Err(Failure::failed(format!("all else is restored, but not {}", omitted.join(", ")))
            .hint("the notes have the reasons; a backup by a newer release needs a newer `starling`"));
    }
    Ok(ExitCode::SUCCESS)
}

/// Chooses the restore point, and tells the user about it.
async fn plan(args: &RestoreArgs, progress: &Progress, global: &Global, out: &Out) -> Result<Restore, Failure> {
    // Only the cluster knows whether a time is in the future. But a mistyped time is reported even without a cluster.
    let or_mistyped = |failure: Failure| args.time(wall_time()).err().unwrap_or(failure);
    let (identities, target) = (args.identity.read()?, args.job.target.open().map_err(or_mistyped)?);
    let cluster = Cluster::connect(global).await.map_err(or_mistyped)?;
    let control = cluster.control(0).await?;
    let clock = ClusterClock::read(&control).await.map_err(BackupError::from)?;
    if let Some(warning) = clock.warning() {
        out.warn(warning);
    }
    let others = (&args.at, &args.prefix, &args.into, args.replace, args.revive_expired);
    let checkpoint = args.job.checkpoint("restore", &cluster.client, others)?;
    let options = RestoreOptions {
        at: args.time(clock.latest())?,
        relative_at: args.relative_time(clock.latest()),
        choice: args.choice(),
        allows_partial: args.allow_partial || args.allow_split,
        allows_missing_names: args.allow_missing_names || args.allow_split,
        trusts_majority: args.trust_majority,
        buckets: args.job.buckets(),
        prefix: args.prefix.clone(),
        partitions: args.job.partitions.clone(),
        into: args.into.clone(),
        replaces: args.replace,
        revives_expired: args.revive_expired,
        with_users: args.users,
        identities,
        checkpoint: checkpoint.clone(),
        cluster: args.cluster.clone(),
        link_timeout: args.link_timeout,
        network: starling_admin::network::current(),
    };
    let restore = Restore::plan(cluster.client.clone(), &control, clock, target, options, progress.clone()).await?;
    let times = both_times(&moment(restore.complete_through()), &moment(restore.closed()));
    out.note(format!("the restore point is {times}"));
    if let (cluster, false) = restore.cluster() {
        out.note(format!("the point is from {}", source(cluster, false)));
    }
    restore.notes().iter().for_each(|note| out.note(note));
    restore.missing().iter().for_each(|bucket| out.warn(format!("the point lacks keys of {}", bucket.label())));
    if restore.is_resumed() {
        out.note(format!("continuing an interrupted restore; to start over, delete {}", checkpoint.display()));
    }
    if restore.linked().next().is_some() {
        let linked = plural(restore.linked().count(), "linked bucket");
        out.note(format!("the restore changes {linked} in all regions, and waits for the links to drain"));
    }
    Ok(restore)
}

/// If this restore is one of several workers, checks the partitions and reads the files of all workers. Returns whether
/// it has done so.
async fn check_all_workers(args: &RestoreArgs, restore: &Restore) -> Result<bool, BackupError> {
    if args.check_own_partitions {
        return Ok(false);
    }
    let Some(mut all) = restore.of_all_workers().await? else { return Ok(false) };
    check_definitions(args, &mut all).await?;
    check_transactions(&all).await?;
    all.verify().await?;
    Ok(true)
}

fn of_all_workers(error: BackupError) -> Failure {
    let failure = Failure::from(error);
    if failure.hint.is_some() { failure } else { failure.hint(CHECKS_ALL_WORKERS) }
}

/// Refuses definitions that conflict with the cluster. Changes nothing.
async fn check_definitions(
    args: &RestoreArgs,
    restore: &mut Restore,
) -> Result<(Vec<MissingIndex>, TablePlan), BackupError> {
    restore.check_namesakes().await?;
    let indexes = if args.no_indexes { Vec::new() } else { restore.missing_indexes().await? };
    Ok((indexes, restore.plan_tables(!args.no_indexes).await?))
}

async fn check_transactions(restore: &Restore) -> Result<(), BackupError> {
    restore.check_transactions().await?;
    restore.check_names().await
}

fn confirm(args: &RestoreArgs, restore: &Restore, counts: Counts, out: &Out) -> Result<(), Failure> {
    let [created, changed, deleted] = [counts.created, counts.changed, counts.deleted].map(|keys| plural(keys, "key"));
    let users = if args.users { ", and reset the users and roles that the backup has" } else { "" };
    out.note(format!("the restore will create {created}, change {changed} and delete {deleted}{users}"));
    if restore.replaces_settings() {
        out.note(RESTORES_SETTINGS);
    }
    let (cluster, is_own) = restore.cluster();
    if args.yes {
        Ok(())
    } else {
        out.confirm(&format!("Restore from {}?", source(cluster, is_own)), "nothing was changed")
    }
}

/// Restores the settings of the buckets, the tables and the users. Returns notes, and the users and roles that the cluster
/// has refused.
async fn restore_definitions(
    args: &RestoreArgs,
    restore: &mut Restore,
) -> Result<(Vec<String>, Vec<String>), BackupError> {
    restore.restore_names().await?;
    restore.mark_buckets().await?;
    let mut notes = restore.restore_settings(false).await?;
    restore.create_tables().await?;
    let users = if args.users {
        restore.restore_users(&args.revive_user, &args.revive_role).await?
    } else {
        RestoredUsers::default()
    };
    notes.extend(users.notes);
    Ok((notes, users.refused))
}

async fn write(args: &RestoreArgs, restore: &Restore, indexes: &[MissingIndex]) -> Result<Counts, BackupError> {
    restore.create_indexes(indexes).await?;
    let written = restore.write().await;
    if written.is_err() {
        let _ = tokio::time::timeout(TIMEOUT, restore.renew_marks()).await;
    }
    let counts = written?;
    restore.renew_marks().await?;
    if !args.no_indexes {
        restore.wait_for_indexes().await?;
    }
    restore.finish_tables(!args.no_indexes).await?;
    Ok(counts)
}

/// A failure after changes have begun. Its exit code must not claim that nothing was done.
fn ended_early(error: BackupError) -> Failure {
    // These messages say what is restored, and what to do next.
    if matches!(error, BackupError::Unfinished(_)) {
        return error.into();
    }
    let failure = Failure::from(error);
    let kind = if failure.kind == Kind::Unreachable { Kind::Failed } else { failure.kind };
    Failure { kind, ..failure }.hint_for(Kind::Failed, CONTINUES)
}

fn report(
    args: &RestoreArgs,
    restore: &Restore,
    indexes: Vec<String>,
    counts: Counts,
    mut notes: Vec<String>,
) -> RestoredReport {
    let Counts { created, changed, deleted, unchanged, kept, expired } = counts;
    if !args.users && args.job.buckets().is_none() && restore.users().is_some() {
        notes.push("the users and roles in the backup are not restored; `--users` adds them".to_owned());
    }
    let (cluster, own_cluster) = restore.cluster();
    RestoredReport {
        cluster: cluster.to_owned(),
        own_cluster,
        missing: restore.missing().iter().map(BucketName::label).collect(),
        missing_refs: restore.missing().iter().map(NamedBucket::of).collect(),
        dry_run: args.dry_run,
        resumed: restore.is_resumed(),
        complete_through: moment(restore.complete_through()),
        closed: moment(restore.closed()),
        whole: !matches!(restore.wholeness(), Wholeness::MaySplit { .. }),
        last_whole: match restore.wholeness() {
            Wholeness::Whole => None,
            Wholeness::EarlierStrictKeys { closed } => Some(moment(closed)),
            Wholeness::MaySplit { last_whole } => last_whole.map(moment),
        },
        buckets: restore.buckets().into_iter().map(|(bucket, _)| bucket.label()).collect(),
        bucket_refs: restore.buckets().into_iter().map(|(bucket, _)| NamedBucket::of(bucket)).collect(),
        into: args.into.as_ref().map(ToString::to_string),
        created,
        changed,
        deleted,
        unchanged,
        kept,
        expired,
        indexes,
        notes: [restore.notes(), &notes].concat(),
    }
}
