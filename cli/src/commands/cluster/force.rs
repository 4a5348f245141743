//! `starling cluster force-remove`.

use std::collections::BTreeSet;
use std::time::Instant;

use clap::Args;
use starling_admin::probe::{STATUS_LIMIT, ask_moves};
use starling_admin::units::millis;
use starling_client::ring_change::{COMMIT_TIMEOUT, STAGE_TIMEOUT};
use starling_core::ids::{ClusterId, InvalidId};
use starling_core::name::NodeName;
use starling_proto::control::{ForceRemove, Plan};

use crate::args::Global;
use crate::commands::cluster::wait::{WaitArgs, wait_settled};
use crate::connect::admin::AdminSession;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::force::{ForcePlanReport, ForceReport};
use crate::report::impact::Impact;
use crate::report::strict::HOW_TO_REOPEN;

const EXAMPLES: &str = "\
Examples:
  starling cluster force-remove n3 n4 n5      show what would be lost, then ask
  starling cluster force-remove n3 n4 n5 --cluster 3f0c5a1b2e4d6f78 --wait

Use this only if half of the members or more are lost for good, with their disks: no majority can agree on a change then. The \
other members continue as a new cluster with the data that they have; data that only the lost members had is lost. If one of \
them may come back, wait: the others serve data meanwhile. If less than half are lost, use `remove`.

Strict keys and locks that have lost most of their replicas stay closed until `reopen-strict`.";

/// Remove permanently lost members when no majority is left: this cannot be undone
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ForceArgs {
    /// The names of all permanently lost members
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<NodeName>,
    /// The cluster's id, as `status` shows it; skips the confirmation
    #[arg(long, value_name = "CLUSTER")]
    cluster: Option<ClusterId>,
    /// Remove the members even if a remaining node seems to lack the disk space for the data that it receives
    #[arg(long)]
    allow_full_disk: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(args: ForceArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let session = AdminSession::open(global).await?;
    let failure = |error| session.failure(error, Intent::Write(None));
    let dead: BTreeSet<NodeName> = args.nodes.into_iter().collect();
    let cluster = match args.cluster {
        Some(cluster) => {
            // With another id, the node refuses the removal, or repeats the result of an earlier removal.
            if !args.allow_full_disk
                && session.control.status(STATUS_LIMIT).await.map_err(failure)?.cluster == Some(cluster)
            {
                let (_, impact) = plan(&session, &dead).await?;
                check_disk_space(&impact.full_disks)?;
            }
            cluster
        }
        None => show_and_confirm(&session, &dead, args.allow_full_disk, out).await?,
    };
    let began = Instant::now();
    let forced = session.control.force(ForceRemove { dead: dead.clone(), cluster }, COMMIT_TIMEOUT).await;
    let forced = forced.map_err(|error| not_finished(failure(error)))?;
    if let Some(limit) = args.wait.limit() {
        wait_settled(&session.peers, &BTreeSet::new(), forced.version, limit, out).await?;
    }
    out.print(&ForceReport {
        version: forced.version.0,
        cluster: forced.cluster.to_string(),
        cluster_before: cluster.to_string(),
        gave_up: dead,
        settled: args.wait.limit().is_some(),
        took_ms: millis(began.elapsed()),
    })?;
    out.note(HOW_TO_REOPEN);
    Ok(())
}

/// Asks the user to confirm `command` by typing the cluster's id.
///
/// # Errors
/// The user has typed something else, or there is no terminal.
pub fn confirm(cluster: ClusterId, command: &str, out: &Out) -> Result<(), Failure> {
    if !out.can_ask() {
        return Err(Failure::new(Kind::Refused, "nothing was done: there is no terminal to ask for a confirmation")
            .hint(format!("`{command} --cluster {cluster}` does it without a question; this cannot be undone")));
    }
    let typed = out.ask(&format!("\nThis cannot be undone. Type the cluster's id, {cluster}, to continue:"))?;
    let typed: Result<ClusterId, InvalidId> = typed.parse();
    if typed.is_ok_and(|typed| typed == cluster) { Ok(()) } else { Err(Failure::failed("nothing was done")) }
}

/// Shows the plan, and returns the id of the cluster once the user has confirmed it.
async fn show_and_confirm(
    session: &AdminSession,
    dead: &BTreeSet<NodeName>,
    allow_full_disk: bool,
    out: &Out,
) -> Result<ClusterId, Failure> {
    let (plan, impact) = plan(session, dead).await?;
    // During an unfinished forced removal, the layout for reads still has the old cluster id.
    let status = session.control.status(STATUS_LIMIT).await;
    let status = status.map_err(|error| session.failure(error, Intent::Write(None)))?;
    let cluster = status.cluster.unwrap_or(plan.before.cluster());
    let full_disks = impact.full_disks.clone();
    out.print(&ForcePlanReport::new(cluster, plan, impact))?;
    let mut arguments: Vec<&str> = dead.iter().map(NodeName::as_str).collect();
    if allow_full_disk {
        arguments.push("--allow-full-disk");
    } else {
        check_disk_space(&full_disks)?;
    }
    confirm(cluster, &format!("starling cluster force-remove {}", arguments.join(" ")), out)?;
    Ok(cluster)
}

async fn plan(session: &AdminSession, dead: &BTreeSet<NodeName>) -> Result<(Plan, Impact), Failure> {
    let plan = session.control.force_plan(dead.clone(), STAGE_TIMEOUT).await.map_err(|error| {
        let failure = session.failure(error, Intent::Write(None));
        failure.hint_for(Kind::Refused, "nothing was done; `starling cluster status` shows the members")
    })?;
    let impact = Impact::of(&plan, &ask_moves(&session.peers).await);
    Ok((plan, impact))
}

/// A full node refuses writes, so the change could not finish. The hint does not suggest adding nodes, because no node
/// can join without a majority, or before the change has finished.
pub fn check_disk_space(full_disks: &[String]) -> Result<(), Failure> {
    let Some(shortage) = full_disks.first() else { return Ok(()) };
    Err(Failure::new(Kind::Refused, format!("nothing was done, because {shortage}")).hint(
        "make room on that node. The estimate includes data that is not compacted yet; if it is too high, or the removal \
         cannot wait, pass --allow-full-disk",
    ))
}

fn not_finished(failure: Failure) -> Failure {
    failure
        .hint_for(Kind::Refused, "`starling cluster status` shows the members, `history` the changes so far")
        .hint_for(
            Kind::Incomplete,
            "the same command continues; until then, the nodes that have agreed take part in no other change of the \
             ring",
        )
}
