//! Staged changes of the ring: `join`, `leave` and the like, `plan`, `unstage` and `commit`.
//!
//! Changes are staged only on the node that received the command. So a command that finds no staged changes there asks
//! the other nodes.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::time::Instant;

use clap::Args;
use futures::future::join_all;
use starling_admin::network;
use starling_admin::probe::{STATUS_LIMIT, ask_moves};
use starling_admin::survey::Survey;
use starling_admin::units::millis;
use starling_client::ClientError;
use starling_client::ring_change::{COMMIT_TIMEOUT, STAGE_TIMEOUT};
use starling_core::change::Change;
use starling_core::ids::NodeId;
use starling_core::layout::{LayoutChecksum, Member};
use starling_core::name::{InvalidName, NodeName, Zone};
use starling_core::quorum::ReplicaCount;
use starling_proto::control::{Committed, PeerView, Plan};

use crate::args::Global;
use crate::commands::cluster::init::{parse_replicas, parse_weight};
use crate::commands::cluster::wait::{WaitArgs, wait_settled};
use crate::connect::admin::AdminSession;
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::impact::losses;
use crate::report::plan::{CommitReport, PlanReport, UnstageReport};

const JOIN_EXAMPLES: &str = "\
Examples:
  starling cluster join n4 n5
  starling cluster join n6 --weight 2
  starling cluster commit --wait

Start the node first, with a member among its seeds: `starling cluster status` shows it as new.";

const COMMIT_EXAMPLES: &str = "\
Examples:
  starling cluster commit
  starling cluster commit --wait           until the change is in effect
  starling cluster commit --plan 3f0c…     only if this plan is still staged

A majority of the members chooses one plan at a time. If another plan came first, yours stays staged.";

/// Stage the addition of nodes to the cluster
#[derive(Debug, Args)]
#[command(after_help = JOIN_EXAMPLES)]
pub struct JoinArgs {
    /// Names of running nodes that are not members yet
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<NodeName>,
    /// Their share of the data, relative to the other members
    #[arg(long, value_name = "WEIGHT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    weight: u32,
}

#[derive(Debug, Args)]
pub struct Members {
    /// Names of members
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<NodeName>,
}

#[derive(Debug, Args)]
pub struct ReplaceArgs {
    /// The name of a member
    old: NodeName,
    /// A running node that is not a member yet
    new: NodeName,
}

#[derive(Debug, Args)]
pub struct WeightArgs {
    /// A member's share of the data, relative to the other members
    #[arg(required = true, value_name = "NODE=WEIGHT", value_parser = parse_weight)]
    weights: Vec<(NodeName, u32)>,
}

#[derive(Debug, Args)]
pub struct ZoneArgs {
    /// A member's failure domain
    #[arg(required = true, value_name = "NODE=ZONE", value_parser = parse_zone)]
    zones: Vec<(NodeName, Zone)>,
}

#[derive(Debug, Args)]
pub struct RenameArgs {
    /// The name of a member
    old: NodeName,
    /// Its new name
    new: NodeName,
}

#[derive(Debug, Args)]
pub struct ReplicasArgs {
    /// Replicas of each object, 1 to 7
    #[arg(value_name = "N", value_parser = parse_replicas)]
    replicas: ReplicaCount,
}

/// Apply the staged changes as the next layout
#[derive(Debug, Args)]
#[command(after_help = COMMIT_EXAMPLES)]
pub struct CommitArgs {
    /// Commit only if this plan, as `plan` shows it, is still staged
    #[arg(long, value_name = "PLAN", value_parser = parse_checksum)]
    plan: Option<LayoutChecksum>,
    /// Do not ask for confirmation, even on a terminal
    #[arg(long, short)]
    yes: bool,
    /// Commit even if the plan removes every member that has a copy of some partition
    #[arg(long)]
    accept_data_loss: bool,
    /// Commit even if a node seems to lack the disk space for the data that it receives
    #[arg(long)]
    allow_full_disk: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

impl JoinArgs {
    pub fn changes(self) -> Vec<Change> {
        self.nodes.into_iter().map(|name| Change::Join { name, weight: self.weight }).collect()
    }
}

impl Members {
    pub fn leave(self) -> Vec<Change> {
        self.nodes.into_iter().map(Change::Leave).collect()
    }

    pub fn remove(self) -> Vec<Change> {
        self.nodes.into_iter().map(Change::Remove).collect()
    }
}

impl WeightArgs {
    pub fn changes(self) -> Vec<Change> {
        self.weights.into_iter().map(|(name, weight)| Change::Weigh { name, weight }).collect()
    }
}

impl ZoneArgs {
    pub fn changes(self) -> Vec<Change> {
        self.zones.into_iter().map(|(name, zone)| Change::Rezone { name, zone }).collect()
    }
}

impl RenameArgs {
    pub fn changes(self) -> Vec<Change> {
        vec![Change::Rename { name: self.old, to: self.new }]
    }
}

impl ReplicasArgs {
    pub fn changes(self) -> Vec<Change> {
        vec![Change::Replicas(self.replicas)]
    }
}

/// Stages changes, and shows the plan of everything that is staged.
pub async fn run_stage(changes: Vec<Change>, global: &Global, out: &Out) -> Result<(), Failure> {
    stage_on(&AdminSession::open(global).await?, changes, out).await
}

pub async fn run_replace(args: ReplaceArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let session = AdminSession::open(global).await?;
    let ReplaceArgs { old, new } = args;
    let member = session.view.layout.as_ref().and_then(|layout| layout.member_named(&old));
    let member = member.ok_or_else(|| {
        Failure::new(Kind::Refused, format!("no member is named `{old}`"))
            .hint("nothing was staged; `starling cluster status` shows members and new nodes")
    })?;
    let is_up = session.peers.iter().any(|peer| peer.node == member.node && peer.alive);
    let removal = if is_up { Change::Leave(old) } else { Change::Remove(old) };
    stage_on(&session, vec![Change::Join { name: new, weight: member.weight }, removal], out).await
}

async fn stage_on(session: &AdminSession, changes: Vec<Change>, out: &Out) -> Result<(), Failure> {
    let plan = session.control.stage(changes, STAGE_TIMEOUT).await.map_err(|error| {
        session.failure(error, Intent::Write(None)).hint_for(
            Kind::Refused,
            "nothing was staged; `starling cluster status` shows members and new nodes, `starling cluster transfers` a \
                 change in progress",
        )
    })?;
    out.print(&report(session, &plan).await)
}

pub async fn run_plan(global: &Global, out: &Out) -> Result<(), Failure> {
    let session = open_staged(global).await?;
    let plan = staged_plan(&session).await?;
    out.print(&report(&session, &plan).await)
}

pub async fn run_unstage(global: &Global, out: &Out) -> Result<(), Failure> {
    let session = open_staged(global).await?;
    let discarded = session.control.unstage(STATUS_LIMIT).await;
    let discarded = discarded.map_err(|error| session.failure(error, Intent::Write(None)))?;
    if discarded.is_empty() {
        return Err(nothing_staged(&session).await);
    }
    let is_up = |member: &&Member| session.peers.iter().any(|peer| peer.node == member.node && peer.alive);
    let members: Vec<&Member> = session.view.layout.iter().flat_map(|layout| layout.members()).collect();
    if members.iter().filter(|member| is_up(member)).count() * 2 <= members.len() {
        out.warn(
            "no majority of the members is up. If a commit of this plan was tried, the plan may still be chosen when they are \
             back: `starling cluster history` shows it",
        );
    }
    let unstaged = discarded.iter().map(ToString::to_string).collect();
    out.print(&UnstageReport { staged_on: session.view.seen_by.to_string(), unstaged })
}

pub async fn run_commit(args: CommitArgs, global: &Global, out: &Out) -> Result<(), Failure> {
    let session = open_staged(global).await?;
    let plan = staged_plan(&session).await?;
    if args.plan.is_some_and(|wanted| wanted != plan.after.checksum()) {
        let message = format!("another plan is staged, {}", plan.after.checksum());
        return Err(Failure::new(Kind::Refused, message).hint("`starling cluster plan` shows it"));
    }
    if let Some(loss) = losses(&plan).into_iter().next().filter(|_| !args.accept_data_loss) {
        return Err(Failure::new(Kind::Refused, format!("nothing was committed, because {loss}")).hint(
            "bring back one of the removed members, and stage the changes again after `starling cluster unstage`; \
             if their disks are gone, pass --accept-data-loss",
        ));
    }
    let report = report(&session, &plan).await;
    if !args.allow_full_disk {
        check_disk_space(&report, Kind::Refused)?;
    }
    if !out.is_json() {
        if args.plan.is_none() && !args.yes && io::stdin().is_terminal() {
            out.print(&report)?;
            out.confirm("\nCommit this plan?", "nothing was committed; the changes are still staged")?;
        } else {
            report.impact.warnings.iter().for_each(|warning| out.warn(warning));
        }
    }
    let began = Instant::now();
    let staged_on = session.view.seen_by.as_str();
    let chosen = session.control.commit(plan.after.checksum(), COMMIT_TIMEOUT).await;
    let version = match chosen.map_err(|error| not_chosen(session.failure(error, Intent::Write(None)), staged_on))? {
        Committed::Chosen(version) => version,
        Committed::Other { epoch } => return Err(overtaken(staged_on, epoch.0)),
    };
    if let Some(limit) = args.wait.limit() {
        wait_settled(&session.peers, &leavers(&plan), version, limit, out).await?;
    }
    out.print(&CommitReport {
        version: version.0,
        has_leavers: plan.changes.iter().any(|change| matches!(change, Change::Leave(_))),
        changes: plan.changes.iter().map(ToString::to_string).collect(),
        settled: args.wait.limit().is_some(),
        took_ms: millis(began.elapsed()),
    })
}

/// Fails with `kind` if the plan would fill a disk. A full node refuses writes, so the change could not finish.
pub fn check_disk_space(report: &PlanReport, kind: Kind) -> Result<(), Failure> {
    let Some(shortage) = report.impact.full_disks.first() else { return Ok(()) };
    Err(Failure::new(kind, format!("nothing was committed, because {shortage}")).hint(
        "make room on that node, or add more nodes. The estimate includes data that is not compacted yet; if it is too \
         high, pass --allow-full-disk",
    ))
}

fn leavers(plan: &Plan) -> BTreeSet<NodeId> {
    let leaves = |node: &NodeId| plan.after.member(*node).is_none() && !plan.dead.contains(node);
    plan.before.members().iter().map(|member| member.node).filter(leaves).collect()
}

pub async fn report(session: &AdminSession, plan: &Plan) -> PlanReport {
    PlanReport::new(&session.view.seen_by, plan, &ask_moves(&session.peers).await)
}

/// Without --node, connects to the node that has staged changes. That may not be the first node that answers.
async fn open_staged(global: &Global) -> Result<AdminSession, Failure> {
    let session = AdminSession::open(global).await?;
    if !global.nodes.is_empty() || !matches!(session.control.plan(STAGE_TIMEOUT).await, Ok(None)) {
        return Ok(session);
    }
    let Some(address) = staged_elsewhere(&session).await.map(|peer| peer.address.clone()) else { return Ok(session) };
    match network::connect_any([address], STATUS_LIMIT).await {
        Ok((control, view)) => Ok(AdminSession(Survey { control, view, ..session.0 })),
        Err(_) => Ok(session),
    }
}

async fn staged_elsewhere(session: &AdminSession) -> Option<&PeerView> {
    let others = session.peers.iter().filter(|peer| peer.alive && peer.name != session.view.seen_by);
    let found = join_all(others.map(async |peer| has_staged_changes(peer).await.then_some(peer))).await;
    found.into_iter().flatten().next()
}

async fn has_staged_changes(peer: &PeerView) -> bool {
    let Ok(control) = network::connect(&peer.address).await else { return false };
    // `Invalid` means that changes are staged, but are no longer possible.
    matches!(control.plan(STATUS_LIMIT).await, Ok(Some(_)) | Err(ClientError::Invalid(_)))
}

/// # Errors
/// Nothing is staged on this node. The hint names a node that has staged changes.
async fn staged_plan(session: &AdminSession) -> Result<Plan, Failure> {
    let impossible = |error| {
        session.failure(error, Intent::Write(None)).hint_for(
            Kind::Refused,
            format!(
                "your changes are still staged on {}; `starling cluster unstage` discards them",
                session.view.seen_by
            ),
        )
    };
    match session.control.plan(STAGE_TIMEOUT).await.map_err(impossible)? {
        Some(plan) => Ok(plan),
        None => Err(nothing_staged(session).await),
    }
}

async fn nothing_staged(session: &AdminSession) -> Failure {
    let hint = match staged_elsewhere(session).await {
        Some(peer) => format!("changes are staged on {}: use --node {}", peer.name, peer.address),
        None => "join, leave, remove, replace, rename, weight, zone, replicas and `starling bucket set` stage changes"
            .to_owned(),
    };
    Failure::new(Kind::Refused, format!("nothing is staged on {}", session.view.seen_by)).hint(hint)
}

fn overtaken(staged_on: &str, epoch: u64) -> Failure {
    let message = format!(
        "another change of the ring was chosen first (entry {epoch} of the log); your changes are still staged on \
         {staged_on}"
    );
    Failure::new(Kind::Refused, message)
        .hint("`starling cluster history` shows the other change, `starling cluster plan` your plan after it")
}

fn not_chosen(failure: Failure, staged_on: &str) -> Failure {
    match failure.kind {
        Kind::Incomplete => failure.hint(
            "data is served as before. The plan may still be chosen when more members are back, even if it is unstaged. If half \
             of the members or more are lost for good, see `starling cluster force-remove --help`",
        ),
        Kind::Refused if failure.hint.is_none() => failure.hint(format!(
            "your changes are still staged on {staged_on}: run `starling cluster commit` again when they are possible, or \
             discard them with `starling cluster unstage`"
        )),
        _ => failure,
    }
}

fn parse_zone(text: &str) -> Result<(NodeName, Zone), String> {
    let (name, zone) = text.split_once('=').ok_or("expected NODE=ZONE, such as n1=rack-7")?;
    let invalid = |error: InvalidName| error.to_string();
    Ok((name.parse().map_err(invalid)?, zone.parse().map_err(invalid)?))
}

fn parse_checksum(text: &str) -> Result<LayoutChecksum, String> {
    match u64::from_str_radix(text, 16) {
        Ok(checksum) if text.len() == 16 => Ok(LayoutChecksum(checksum)),
        _ => Err("expected the 16 hexadecimal digits that `plan` shows".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zones_and_plans_are_read_as_they_are_shown() {
        let (name, zone) = parse_zone("n1=rack-7").unwrap();
        assert_eq!((name.as_str(), zone.as_str()), ("n1", "rack-7"));
        assert!(parse_zone("n1").is_err() && parse_zone("n1=").is_err());
        let checksum = LayoutChecksum(0x1f);
        assert_eq!(parse_checksum(&checksum.to_string()), Ok(checksum));
        assert!(parse_checksum("1f").is_err());
    }

    #[test]
    fn an_overtaken_plan_stays_staged() {
        let failure = overtaken("n2", 4);
        assert_eq!((failure.kind, failure.kind.code()), (Kind::Refused, 1));
        assert!(failure.message.contains("still staged on n2"), "{}", failure.message);
    }
}
