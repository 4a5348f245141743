//! `starling restore`. It reads all files before it changes anything, so a faulty backup leaves the cluster as it was.

use std::collections::BTreeSet;
use std::process::ExitCode;

use bytes::Bytes;
use clap::Args;
use starling_admin::units::{moment, plural, wall_time};
use starling_backup::{BackupError, Counts, Definitions, Restore, RestoreOptions, list_buckets};
use starling_core::name::BucketName;

use super::Cluster;
use super::options::{IdentityArg, JobArgs};
use super::progress::with_bar;
use crate::args::time::{local_zone, parse_time};
use crate::args::{Global, bytes_parser};
use crate::output::{Failure, Kind, Out};
use crate::report::backup::{RestoredReport, both_times};

const EXAMPLES: &str = "\
Examples:
  starling restore /mnt/backups --users    into a new cluster
  starling restore /mnt/backups --at '2026-12-26 09:00' --bucket carts
  starling restore /mnt/backups --at '2026-12-26 09:00' --bucket carts --replace
  starling restore /mnt/backups --at 09:00 --bucket carts --into carts-old

The command restores the last point that was closed by the time of --at. A time without an offset or `UTC` is in the zone of \
this machine. Without --replace, only keys that have no value are written. After an interruption, the same command continues.";

const CONTINUES: &str = "a part may be restored already; the same command continues";
const RESTORES_SETTINGS: &str = "--replace also restores the rules and settings of each bucket";

/// Restore buckets from a backup, as they were at a point in time
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RestoreArgs {
    /// The time, such as '2026-12-26 09:00', 09:00, 'yesterday 18:30' or '2h ago' [default: the last restore point]
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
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
    /// Restore values that have expired since that time, with the TTL that they had left
    #[arg(long)]
    revive_expired: bool,
    #[command(flatten)]
    identity: IdentityArg,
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

    /// Settings also apply to the keys outside a prefix.
    fn replaces_settings(&self) -> bool {
        self.replace && self.prefix.is_empty()
    }
}

pub async fn run(args: RestoreArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    let at = args.at.as_deref().map(|text| parse_time(text, wall_time(), &local_zone())).transpose();
    let at = at.map_err(|reason| Failure::usage(format!("--at: {reason}")))?;
    if args.replace && !args.dry_run && !args.yes && !out.can_ask() {
        return Err(Failure::usage("there is no terminal to ask for a confirmation")
            .hint("use -y to replace without a question, or --dry-run to count the keys"));
    }
    let (identities, target) = (args.identity.read()?, args.job.target.open()?);
    let (cluster, progress) = (Cluster::connect(global).await?, args.job.rate.progress());
    let others = (&args.at, &args.prefix, &args.into, args.replace, args.revive_expired);
    let checkpoint = args.job.checkpoint("restore", &cluster.client, others)?;
    let options = RestoreOptions {
        at,
        buckets: args.job.buckets(),
        prefix: args.prefix.clone(),
        partitions: args.job.partitions.clone(),
        into: args.into.clone(),
        replaces: args.replace,
        revives_expired: args.revive_expired,
        identities,
        checkpoint: checkpoint.clone(),
    };
    let restore =
        Restore::plan(cluster.client.clone(), &cluster.control(0).await?, target, options, progress.clone()).await?;
    restore.check_unlinked(&cluster.control(0).await?).await?;
    let definitions = restore.definitions().await?;
    let users = definitions.iter().find(|definitions| definitions.user_count().is_some()).filter(|_| args.users);
    if args.users && users.is_none() {
        return Err(Failure::failed("the backup has no users").hint(
            "leave out --users; only a backup of all buckets of a secure cluster, taken by an administrator, has users",
        ));
    }
    out.note(format!(
        "the restore point is {}",
        both_times(&moment(restore.complete_through()), &moment(restore.closed()))
    ));
    if restore.is_resumed() {
        out.note(format!("continuing an interrupted restore; to start over, delete {}", checkpoint.display()));
    }

    if args.dry_run {
        let counts = with_bar(restore.count(), &progress, out).await?;
        let notes = Vec::from_iter(args.replaces_settings().then(|| RESTORES_SETTINGS.to_owned()));
        out.print(&report(&args, &restore, counts, notes))?;
        return Ok(ExitCode::SUCCESS);
    }
    if args.replace {
        confirm(&args, with_bar(restore.count(), &progress, out).await?, out)?;
    } else {
        with_bar(restore.verify(), &progress, out).await?;
    }

    let notes = restore_definitions(&args, &cluster, &restore, &definitions, users).await.map_err(ended_early)?;
    let counts = with_bar(restore.write(), &progress, out).await.map_err(ended_early)?;
    out.print(&report(&args, &restore, counts, notes))?;
    Ok(ExitCode::SUCCESS)
}

fn confirm(args: &RestoreArgs, counts: Counts, out: &Out) -> Result<(), Failure> {
    let [created, changed, deleted] = [counts.created, counts.changed, counts.deleted].map(|keys| plural(keys, "key"));
    let users = if args.users { ", and reset the users and roles that the backup has" } else { "" };
    out.note(format!("the restore will create {created}, change {changed} and delete {deleted}{users}"));
    if args.replaces_settings() {
        out.note(RESTORES_SETTINGS);
    }
    if args.yes { Ok(()) } else { out.confirm("Restore?", "nothing was changed") }
}

/// Restores the settings of the buckets and the users, and returns notes. The settings come before the keys, because they
/// decide which values a bucket accepts.
async fn restore_definitions(
    args: &RestoreArgs,
    cluster: &Cluster,
    restore: &Restore,
    definitions: &[Definitions],
    users: Option<&Definitions>,
) -> Result<Vec<String>, BackupError> {
    let (control, mut notes) = (cluster.control(0).await?, Vec::new());
    restore.mark_buckets(&control).await?;
    let replaces_settings = args.replaces_settings();
    // A bucket that has keys is in use. A restored TTL or sibling mode would change what its next writes do.
    let in_use = if replaces_settings { BTreeSet::new() } else { list_buckets(&cluster.client).await? };
    for (bucket, into) in restore.buckets().into_iter().filter(|(_, into)| !in_use.contains(into)) {
        if let Some(definitions) = definitions.iter().find(|definitions| definitions.has_bucket(bucket)) {
            notes.extend(definitions.restore_bucket(&control, bucket, &into, replaces_settings).await?);
        }
    }
    if let Some(users) = users {
        notes.extend(users.restore_users(&control, args.replace).await?);
    }
    Ok(notes)
}

/// A failure after changes have begun. Its exit code must not claim that nothing was done.
fn ended_early(error: BackupError) -> Failure {
    let failure = Failure::from(error);
    let kind = if failure.kind == Kind::Unreachable { Kind::Failed } else { failure.kind };
    Failure { kind, ..failure }.hint_for(Kind::Failed, CONTINUES)
}

fn report(args: &RestoreArgs, restore: &Restore, counts: Counts, notes: Vec<String>) -> RestoredReport {
    let Counts { created, changed, deleted, unchanged, kept, expired } = counts;
    RestoredReport {
        dry_run: args.dry_run,
        resumed: restore.is_resumed(),
        complete_through: moment(restore.complete_through()),
        closed: moment(restore.closed()),
        buckets: restore.buckets().into_iter().map(|(bucket, _)| bucket.label()).collect(),
        into: args.into.as_ref().map(ToString::to_string),
        created,
        changed,
        deleted,
        unchanged,
        kept,
        expired,
        notes,
    }
}
