//! `starling restore`. It reads all files before it changes anything, so a faulty backup leaves the cluster as it was.

use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::clock::ClusterClock;
use starling_admin::units::{moment, plural, wall_time};
use starling_backup::{BackupError, Counts, MissingIndex, Progress, Restore, RestoreOptions, Wholeness};
use starling_core::name::BucketName;
use starling_core::wall::WallTime;

use super::Cluster;
use super::options::{IdentityArg, JobArgs};
use super::progress::with_bar;
use crate::args::time::{local_zone, parse_time};
use crate::args::{Global, bytes_parser, parse_duration};
use crate::output::{Failure, Kind, Out};
use crate::report::backup::{both_times, exact_time};
use crate::report::restored::{RestoredReport, source};

const EXAMPLES: &str = "\
Examples:
  starling restore /mnt/backups --users    into a new cluster
  starling restore /mnt/backups --whole    without parts of transactions
  starling restore /mnt/backups --at '2026-12-26 09:00' --bucket carts
  starling restore /mnt/backups --at '2026-12-26 09:00' --bucket carts --replace
  starling restore /mnt/backups --at 09:00 --bucket carts --into carts-old

The command restores the last point that was closed by the time of --at. A time without an offset or `UTC` is in the zone of \
this machine. Without --replace, only keys that have no value are written. After an interruption, the same command continues.

Restore a linked bucket in one region at a time. The links carry the restored values to the other regions.";

const CONTINUES: &str = "a part may be restored already; the same command continues";
const RESTORES_SETTINGS: &str = "--replace also restores the rules and settings of each bucket";

/// Restore buckets from a backup, as they were at a point in time
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RestoreArgs {
    /// The time, such as '2026-12-26 09:00', 09:00, 'yesterday 18:30' or '2h ago' [default: the last restore point]
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Take the last whole point by that time, which has each transaction completely or not at all
    #[arg(long)]
    whole: bool,
    /// The cluster whose backup is restored, if the target has backups of several; `backup list` shows the ids
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    #[command(flatten)]
    job: JobArgs,
    /// Only keys with this prefix
    #[arg(long, value_parser = bytes_parser(), default_value = "", hide_default_value = true)]
    prefix: Bytes,
    /// Write the keys of one bucket into this bucket instead; each key keeps its type
    #[arg(long, value_name = "BUCKET")]
    into: Option<BucketName>,
    /// Also change and delete keys that have a value, so that everything is as it was at that time
    #[arg(long)]
    replace: bool,
    /// Also add the users and roles that the cluster lacks; with --replace, reset the other ones in the backup too
    #[arg(long)]
    users: bool,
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

    fn time(&self, now: WallTime) -> Result<Option<WallTime>, Failure> {
        let at = self.at.as_deref().map(|text| parse_time(text, now, &local_zone())).transpose();
        at.map_err(|reason| Failure::usage(format!("--at: {reason}")))
    }
}

pub async fn run(args: RestoreArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    if args.replace && !args.dry_run && !args.yes && !out.can_ask() {
        return Err(Failure::usage("there is no terminal to ask for a confirmation")
            .hint("use -y to replace without a question, or --dry-run to count the keys"));
    }
    let progress = args.job.rate.progress();
    let (cluster, mut restore) = plan(&args, &progress, global, out).await?;
    if args.users && restore.users().is_none() {
        return Err(Failure::failed("the backup has no users").hint(
            "leave out --users; only a backup of all buckets of a secure cluster, taken by an administrator, has users",
        ));
    }
    let indexes = if args.no_indexes { Vec::new() } else { restore.missing_indexes().await? };
    let tables = restore.plan_tables(!args.no_indexes).await?;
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
        } else {
            with_bar(restore.verify(), &progress, out).await?;
        }
        let notes = restore_definitions(&args, &cluster, &mut restore).await.map_err(ended_early)?;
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
    notes.extend(restore.note_on_selection(counts));
    notes.extend(restore.note_on_transactions(counts).await);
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
    Ok(ExitCode::SUCCESS)
}

/// Chooses the restore point, and tells the user about it.
async fn plan(
    args: &RestoreArgs,
    progress: &Progress,
    global: &Global,
    out: &Out,
) -> Result<(Cluster, Restore), Failure> {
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
        whole: args.whole,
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
    if let Wholeness::MaySplit { last_whole } = restore.wholeness() {
        let advice = last_whole.map_or("the backup has no earlier whole point".to_owned(), |closed| {
            format!("`--whole` restores the last whole point, closed at {}", exact_time(&moment(closed)))
        });
        out.warn(format!("the point is not whole, so it may hold a part of a transaction: {advice}"));
    }
    restore.missing().iter().for_each(|bucket| out.warn(format!("the point lacks keys of {}", bucket.label())));
    if restore.is_resumed() {
        out.note(format!("continuing an interrupted restore; to start over, delete {}", checkpoint.display()));
    }
    if restore.linked().next().is_some() {
        let linked = plural(restore.linked().count(), "linked bucket");
        out.note(format!("the restore changes {linked} in all regions, and waits for the links to drain"));
    }
    Ok((cluster, restore))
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

/// Restores the settings of the buckets, the tables and the users, and returns notes.
async fn restore_definitions(
    args: &RestoreArgs,
    cluster: &Cluster,
    restore: &mut Restore,
) -> Result<Vec<String>, BackupError> {
    restore.mark_buckets().await?;
    let mut notes = restore.restore_settings(false).await?;
    restore.create_tables().await?;
    if let Some(users) = restore.users().filter(|_| args.users) {
        notes.extend(users.restore_users(&cluster.control(0).await?, args.replace).await?);
    }
    Ok(notes)
}

async fn write(args: &RestoreArgs, restore: &Restore, indexes: &[MissingIndex]) -> Result<Counts, BackupError> {
    restore.create_indexes(indexes).await?;
    let counts = restore.write().await?;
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
    let Counts { created, changed, deleted, unchanged, kept, expired, .. } = counts;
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
        whole: restore.wholeness() == Wholeness::Whole,
        last_whole: match restore.wholeness() {
            Wholeness::Whole => None,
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
