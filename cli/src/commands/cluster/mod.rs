//! `starling cluster`: create a cluster, show it, and change its ring.

mod apply;
mod changes;
mod force;
mod init;
mod keys;
mod reopen;
mod restore;
mod transfers;
mod wait;

use std::process::ExitCode;

pub use changes::run_stage;
use clap::{Args, Subcommand};
pub use init::{Rules, init, parse_replicas};
use starling_admin::names::Names;
use starling_admin::probe::STATUS_LIMIT;
use starling_admin::ring::RingReport;
use starling_admin::status::{ClusterReport, StatusReport};
pub use wait::{Progress, wait_settled};

use crate::args::{Global, Timeout};
use crate::commands::refresh::{EVERY, watch};
use crate::connect::admin::{AdminSession, connect};
use crate::connect::login::warn_of_expiry;
use crate::connect::session::Session;
use crate::output::{Failure, Intent, Out};
use crate::report::history::HistoryReport;

const EXAMPLES: &str = "\
Examples:
  starling cluster init
  starling cluster status
  starling cluster ring
  starling cluster join n4 n5              stage it, and show the plan
  starling cluster commit --wait
  starling cluster apply n1 n2 n3 n4       make these the members, in one step

Changes of the ring are staged on one node. `plan` shows their effect, and `commit` applies them.";

/// Create a cluster, show its state, and change its members
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    Init(init::InitArgs),
    Apply(apply::ApplyArgs),
    /// Show the state of every node
    #[command(after_help = "Examples:\n  starling cluster status\n  starling cluster status --watch\n  \
                            starling cluster status -o json | jq '.nodes[] | {node, state}'")]
    Status(StatusArgs),
    /// Draw the ring, and show each node's share of it
    #[command(after_help = "Examples:\n  starling cluster ring\n  \
                            starling cluster ring -o json | jq '.ring[0]'")]
    Ring(RingArgs),
    Join(changes::JoinArgs),
    /// Stage the departure of members, which first hand over their data
    #[command(after_help = "Examples:\n  starling cluster leave n4 n5\n  starling cluster commit --wait\n\n\
                            Keep a node running until it holds nothing: `transfers` shows when you can stop it.")]
    Leave(changes::Members),
    /// Stage the removal of members that are lost with their disks
    #[command(after_help = "Examples:\n  starling cluster remove n3\n  starling cluster commit\n\n\
                            For members that never come back. A member that is up should `leave` instead.")]
    Remove(changes::Members),
    ForceRemove(force::ForceArgs),
    RestoreCopies(restore::RestoreArgs),
    ReopenStrict(reopen::ReopenArgs),
    /// Stage the replacement of a member with a new node of the same weight
    #[command(after_help = "Examples:\n  starling cluster replace n3 n6\n  starling cluster commit --wait\n\n\
                            A member that is up leaves; one that is down is removed as dead.")]
    Replace(changes::ReplaceArgs),
    /// Stage a new name for a member, which keeps its data
    #[command(after_help = "Examples:\n  starling cluster rename n2 db-2\n  starling cluster commit --wait\n\n\
                            Then start the node again with `name` = db-2, on the same data directory.")]
    Rename(changes::RenameArgs),
    /// Stage new weights: the members' shares of the data
    #[command(after_help = "Examples:\n  starling cluster weight n1=2\n  starling cluster weight n1=2 n2=2")]
    Weight(changes::WeightArgs),
    /// Stage new zones for members
    #[command(after_help = "Examples:\n  starling cluster zone n1=rack-7")]
    Zone(changes::ZoneArgs),
    /// Stage a new number of replicas of each object
    #[command(after_help = "Examples:\n  starling cluster replicas 5")]
    Replicas(changes::ReplicasArgs),
    /// Discard the staged changes
    #[command(after_help = "Examples:\n  starling cluster unstage")]
    Unstage,
    /// Show the effect of the staged changes: shares, moves, bytes, warnings
    #[command(after_help = "Examples:\n  starling cluster plan\n  \
                            starling cluster plan -o json | jq '{moves, bytes, warnings}'")]
    Plan,
    Commit(changes::CommitArgs),
    /// List all changes of the ring so far
    #[command(after_help = "Examples:\n  starling cluster history\n  \
                            starling cluster history -o json | jq '.entries[-1]'")]
    History,
    Transfers(transfers::TransfersArgs),
    GossipKey(keys::GossipKeyArgs),
    ContextKey(keys::ContextKeyArgs),
}

#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Update every second until ctrl-C
    #[arg(long, short)]
    watch: bool,
}

#[derive(Debug, Args)]
struct RingArgs {
    #[command(flatten)]
    timeout: Timeout,
}

impl From<StatusArgs> for ClusterArgs {
    fn from(args: StatusArgs) -> ClusterArgs {
        ClusterArgs { command: ClusterCommand::Status(args) }
    }
}

pub async fn run(args: ClusterArgs, global: &Global, out: &Out) -> Result<ExitCode, Failure> {
    match args.command {
        ClusterCommand::Init(args) => init::run(args, global, out).await?,
        ClusterCommand::Apply(args) => out.print(&apply::run(args, global, out).await?)?,
        ClusterCommand::Status(StatusArgs { watch: false }) => {
            out.print(&status(global).await?)?;
            warn_of_expiry(out);
        }
        ClusterCommand::Status(StatusArgs { watch: true }) => {
            watch(EVERY, out, async || status(global).await, |_| false).await?;
        }
        ClusterCommand::Ring(args) => {
            let session = Session::open(global, args.timeout.timeout).await?;
            out.print(&RingReport::new(&session.layout()))?;
        }
        ClusterCommand::Join(args) => changes::run_stage(args.changes(), global, out).await?,
        ClusterCommand::Leave(members) => changes::run_stage(members.leave(), global, out).await?,
        ClusterCommand::Remove(members) => changes::run_stage(members.remove(), global, out).await?,
        ClusterCommand::ForceRemove(args) => force::run(args, global, out).await?,
        ClusterCommand::RestoreCopies(args) => restore::run(args, global, out).await?,
        ClusterCommand::ReopenStrict(args) => out.print(&reopen::run(args, global, out).await?)?,
        ClusterCommand::Replace(args) => changes::run_replace(args, global, out).await?,
        ClusterCommand::Rename(args) => changes::run_stage(args.changes(), global, out).await?,
        ClusterCommand::Weight(args) => changes::run_stage(args.changes(), global, out).await?,
        ClusterCommand::Zone(args) => changes::run_stage(args.changes(), global, out).await?,
        ClusterCommand::Replicas(args) => changes::run_stage(args.changes(), global, out).await?,
        ClusterCommand::Unstage => changes::run_unstage(global, out).await?,
        ClusterCommand::Plan => changes::run_plan(global, out).await?,
        ClusterCommand::Commit(args) => changes::run_commit(args, global, out).await?,
        ClusterCommand::History => out.print(&history(global).await?)?,
        ClusterCommand::Transfers(args) => transfers::run(args, global, out).await?,
        ClusterCommand::GossipKey(args) => out.print(&args.run(global).await?)?,
        ClusterCommand::ContextKey(args) => out.print(&args.run(global).await?)?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn status(global: &Global) -> Result<StatusReport, Failure> {
    Ok(AdminSession::open(global).await?.report::<ClusterReport>().await?.status)
}

async fn history(global: &Global) -> Result<HistoryReport, Failure> {
    let (control, view) = connect(global, STATUS_LIMIT).await?;
    let log = control.layout_log(STATUS_LIMIT).await;
    let log = log.map_err(|error| Failure::from_client(error, Intent::Read, &Names::of_view(&view)))?;
    Ok(HistoryReport::new(view.seen_by.to_string(), &log))
}
