//! `starling backup` and `starling restore`, on the library `starling-backup`.
//!
//! This file has the commands that need no cluster. `create.rs` and `restore.rs` have the other two.

mod create;
mod options;
mod progress;
pub mod restore;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use jiff::tz::TimeZone;
use starling_admin::network;
use starling_admin::probe::STATUS_LIMIT;
use starling_backup::{BackupError, Check, Progress, PruneOutcome, Pruned, Target};
use starling_client::{Client, ControlClient, ErrorKind};
use starling_proto::control::call;

use self::create::CreateArgs;
use self::options::{IdentityArg, RateArg, TargetArg};
use self::progress::with_bar;
use crate::args::{Global, parse_duration};
use crate::connect::login::log_in;
use crate::connect::session::Session;
use crate::output::{Failure, Out};
use crate::report::backup::{BackupListReport, PruneReport, PrunedGeneration, in_zone};

const EXAMPLES: &str = "\
Examples:
  starling backup create s3://backups/shop
  starling backup list s3://backups/shop
  starling backup verify s3://backups/shop
  starling backup prune s3://backups/shop --keep 14d
  starling restore s3://backups/shop --at '2026-12-26 09:00'

The credentials of an object store come from AWS_*, GOOGLE_* or AZURE_* variables, or from the role of the machine. See \
docs/guide/backup.md.";

const LIST_EXAMPLES: &str = "\
Examples:
  starling backup list /mnt/backups
  TZ=UTC starling backup list s3://backups/shop

A generation is a full backup with the restore points that build on it. `starling restore --at` accepts the times as they are \
shown.";

const VERIFY_EXAMPLES: &str = "\
Examples:
  starling backup verify /mnt/backups
  starling backup verify s3://backups/shop --identity backup.key --rate 50MiB

Without --identity, encrypted files are only compared with their checksums. The command exits with 1 if a generation has a \
problem, or if the latest backup lacks partitions or buckets.";

const PRUNE_EXAMPLES: &str = "\
Examples:
  starling backup prune /mnt/backups --keep 14d --dry-run
  starling backup prune s3://backups/shop --keep 14d

A generation is deleted as a whole, and only after a newer one has replaced it. So the last complete copy of each \
bucket stays, however old it is. --keep counts back from the newest restore point.";

/// The longest time for each request to the cluster.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Back up the cluster to a directory or an object store, and manage the backups
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    Create(CreateArgs),
    /// Restore buckets from a backup; the same as `starling restore`
    Restore(restore::RestoreArgs),
    /// Show the times that can be restored
    #[command(after_help = LIST_EXAMPLES)]
    List {
        #[command(flatten)]
        target: TargetArg,
    },
    /// Read all files of the backups, and check them
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify {
        #[command(flatten)]
        target: TargetArg,
        /// Only the backups of this cluster, by its id in `starling backup list` [default: all]
        #[arg(long, value_name = "ID")]
        cluster: Option<String>,
        #[command(flatten)]
        identity: IdentityArg,
        #[command(flatten)]
        rate: RateArg,
    },
    /// Delete old backups
    #[command(after_help = PRUNE_EXAMPLES)]
    Prune {
        #[command(flatten)]
        target: TargetArg,
        /// Keep what is needed to restore any time within this duration, such as 14d
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        keep: Duration,
        /// Show the generations, and delete nothing
        #[arg(long)]
        dry_run: bool,
    },
}

/// The cluster that is backed up or restored.
struct Cluster {
    client: Client,
    seeds: Vec<String>,
}

impl BackupArgs {
    pub fn interrupt_hint(&self) -> Option<String> {
        match &self.command {
            BackupCommand::Create(args) => (!args.follow).then(|| "the same command continues the backup".to_owned()),
            BackupCommand::Restore(args) => args.interrupt_hint(),
            BackupCommand::List { .. } | BackupCommand::Verify { .. } | BackupCommand::Prune { .. } => None,
        }
    }

    pub fn is_restore(&self) -> bool {
        matches!(self.command, BackupCommand::Restore(_))
    }
}

pub async fn run(args: BackupArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        BackupCommand::Create(args) => create::run(args, global, out).await?,
        BackupCommand::Restore(args) => return Box::pin(restore::run(args, global, out)).await,
        BackupCommand::List { target } => {
            out.print(&list(&target.open()?, None, &Check::Presence, &Progress::default(), out).await?)?;
        }
        BackupCommand::Verify { target, cluster, identity, rate } => {
            verify(&target.open()?, cluster.as_deref(), &identity, &rate, out).await?
        }
        BackupCommand::Prune { target, keep, dry_run } => prune(&target.open()?, keep, dry_run, out).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn list(
    target: &Target,
    cluster: Option<&str>,
    check: &Check,
    progress: &Progress,
    out: &Out,
) -> Result<BackupListReport, Failure> {
    Ok(with_bar(starling_backup::list(target, cluster, check, progress), progress, out).await?.into())
}

async fn verify(
    target: &Target,
    cluster: Option<&str>,
    identity: &IdentityArg,
    rate: &RateArg,
    out: &Out,
) -> Result<(), Failure> {
    let report = list(target, cluster, &Check::Contents(identity.read()?), &rate.progress(), out).await?;
    out.print(&report)?;
    if let Some(problem) = report.generations.iter().find_map(|generation| generation.problem.clone()) {
        return Err(Failure::failed(problem).hint("`starling backup create --full` begins an intact generation"));
    }
    if report.generations.iter().all(|generation| generation.points == 0) {
        return Err(BackupError::NoBackup { target: target.to_string() }.into());
    }
    if let Some((id, gap)) = report.clusters.iter().find_map(|cluster| Some((&cluster.id, cluster.gaps.first()?))) {
        return Err(Failure::failed(format!("the files are intact, but the backup of cluster {id} has a gap: {gap}"))
            .hint(
                "run `starling backup create` on each worker; if that cluster no longer exists, verify only its \
                 successor with `--cluster ID`",
            ));
    }
    out.note("all files of the restore points are intact");
    if identity.identity.is_none() && report.generations.iter().any(|generation| generation.encrypted == Some(true)) {
        out.warn("encrypted files were only compared with their checksums; `--identity` also decrypts them");
    }
    Ok(())
}

async fn prune(target: &Target, keep: Duration, dry_run: bool, out: &Out) -> Result<(), Failure> {
    let PruneOutcome { generations, is_versioned, counted_from } =
        starling_backup::prune(target, keep, dry_run).await?;
    let reported = |Pruned { generation, bytes }| PrunedGeneration { name: generation, bytes };
    let generations = generations.into_iter().map(reported).collect();
    out.print(&PruneReport { dry_run, generations, versioned: is_versioned })?;
    if let Some(time) = counted_from.map(|time| in_zone(time, TimeZone::system())) {
        out.note(format!("--keep counts back from {time}, just after the newest restore point"));
    }
    if is_versioned {
        out.warn("noncurrent versions take space and stay readable: let a lifecycle rule of the store expire them");
    }
    Ok(())
}

impl Cluster {
    async fn connect(global: &Global) -> Result<Cluster, Failure> {
        let client = Session::open(global, TIMEOUT).await?.client().with_timeout(TIMEOUT);
        Ok(Cluster { client, seeds: log_in(global)?.addresses })
    }

    /// Connects to any member. Each attempt begins with another node, in case a node accepts connections but fails
    /// its calls. A member that is cut off is the last resort, because its settings do not reach the others.
    async fn control(&self, attempt: usize) -> Result<ControlClient, BackupError> {
        let mut addresses: Vec<String> =
            self.client.layout().members().iter().map(|member| member.address.clone()).collect();
        addresses.sort_by_key(|address| !self.seeds.contains(address));
        addresses.extend(self.seeds.iter().cloned());
        let first = attempt % addresses.len();
        addresses.rotate_left(first);
        let mut control = network::connect_first(&addresses).await?;
        for _ in 0..addresses.len() {
            addresses.retain(|address| address != control.address());
            if addresses.is_empty() || reaches_cluster(&control).await {
                break;
            }
            let Ok(other) = network::connect_first(&addresses).await else { break };
            control = other;
        }
        Ok(control)
    }
}

/// Whether the node answers, and is not known to be cut off from the other members.
async fn reaches_cluster(control: &ControlClient) -> bool {
    match control.ask(call::lacks_majority(), STATUS_LIMIT).await {
        Ok(lacks_majority) => !lacks_majority,
        Err(error) => matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::Denied),
    }
}
