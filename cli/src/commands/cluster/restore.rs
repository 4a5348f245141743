//! `starling cluster restore-copies`.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use starling_admin::probe::{STATUS_LIMIT, ask_moves};
use starling_client::ring_change::COMMIT_TIMEOUT;
use starling_core::change::Change;
use starling_core::ids::ClusterId;
use starling_core::layout::Layout;
use starling_core::name::NodeName;
use starling_core::ring::Ring;
use starling_proto::control::{Plan, RestoreCopies};

use crate::args::Global;
use crate::commands::cluster::force::{check_disk_space, confirm};
use crate::connect::admin::AdminSession;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::impact::Impact;
use crate::report::restore::RestoreReport;
use crate::report::strict::HOW_TO_REOPEN;

const EXAMPLES: &str = "\
Examples:
  starling cluster restore-copies             after a question
  starling cluster restore-copies --cluster 3f0c5a1b2e4d6f78
  starling cluster restore-copies --without n5

First stop the original nodes for good, and start every node on the copy of its directory. Most copies refuse to serve, because \
the original nodes may still run. This command lets them continue as a new cluster, with all data that any of them has.

Strict keys and locks stay closed until `reopen-strict`.";

/// Form a new cluster from nodes that were all started on copies of their data directories
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RestoreArgs {
    /// A member whose directory was not copied; repeat the option for several
    #[arg(long, value_name = "NODE")]
    without: Vec<NodeName>,
    /// The id of the copied cluster, as `status` shows it; skips the confirmation
    #[arg(long, value_name = "CLUSTER")]
    cluster: Option<ClusterId>,
    /// Remove the members without a copy even if a remaining node seems to lack the disk space for the data that it receives
    #[arg(long, requires = "without")]
    allow_full_disk: bool,
}

pub async fn run(args: RestoreArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let session = AdminSession::open(global).await?;
    let failure = |error| session.failure(error, Intent::Write(None));
    let RestoreArgs { without, cluster, allow_full_disk } = args;
    if !without.is_empty() && !allow_full_disk {
        check_room_for_removal(&session, &without).await?;
    }
    let before = match cluster {
        Some(cluster) => cluster,
        None => {
            let status = session.control.status(STATUS_LIMIT).await.map_err(failure)?;
            let cluster = status.cluster.ok_or_else(|| Failure::no_cluster(&status.name))?;
            out.note(format!(
                "all members of cluster {cluster} will continue as a new cluster, with the data of their copies"
            ));
            let mut flags: String = without.iter().map(|name| format!(" --without {name}")).collect();
            if allow_full_disk {
                flags.push_str(" --allow-full-disk");
            }
            confirm(cluster, &format!("starling cluster restore-copies{flags}"), out)?;
            cluster
        }
    };
    let request = RestoreCopies { cluster: before, without: without.iter().cloned().collect() };
    let restored = session.control.restore_copies(request, COMMIT_TIMEOUT).await.map_err(|error| {
        failure(error).hint_for(Kind::Refused, "nothing was done; `starling doctor` shows the state of each member")
    })?;
    out.print(&RestoreReport {
        cluster: restored.cluster.to_string(),
        cluster_before: before.to_string(),
        members: restored.members.iter().map(ToString::to_string).collect(),
        without: without.iter().map(ToString::to_string).collect(),
    })?;
    out.note(HOW_TO_REOPEN);
    Ok(())
}

/// Checks that the remaining nodes have room for the partitions that they take over. A node itself checks only that it
/// has room for a second copy of its own data.
async fn check_room_for_removal(session: &AdminSession, without: &[NodeName]) -> Result<(), Failure> {
    let Some(plan) = plan_removal(session.layout()?, without) else { return Ok(()) };
    let mut peers = ask_moves(&session.peers).await;
    for moves in peers.iter_mut().filter_map(|(_, moves)| moves.as_mut()) {
        // The node copies its data to a new database, and keeps the old database as `db.old`.
        let used = moves.status.disk_used_bytes;
        moves.status.disk_free_bytes = moves.status.disk_free_bytes.map(|free| free.saturating_sub(used));
    }
    check_disk_space(&Impact::of(&plan, &peers).full_disks)
}

/// Plans the removal of `without`, which is the new cluster's first ring change. None if the removal is invalid: the
/// node then refuses the request, and gives the reason.
fn plan_removal(layout: &Layout, without: &[NodeName]) -> Option<Plan> {
    let names: BTreeSet<NodeName> = without.iter().cloned().collect();
    let dead = names.iter().filter_map(|name| layout.member_named(name)).map(|member| member.node).collect();
    let changes: Vec<Change> = names.into_iter().map(Change::Remove).collect();
    let before = layout.refounded(layout.cluster(), |_| None);
    let ring = Ring::first(before.clone()).ok()?;
    let decree = ring.decree_of(&changes, &BTreeMap::new()).ok()?;
    let after = decree.layout()?.clone();
    Some(Plan { changes, before, after, dead })
}
