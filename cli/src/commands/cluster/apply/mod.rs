//! `starling cluster apply`: makes the ring match a list of members.
//!
//! The command looks at the cluster, takes the step that `step.rs` decides, and looks again. So it can be killed and repeated
//! at any time, and two commands can run at once.

mod step;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use futures::future::join_all;
use starling_admin::names::natural;
use starling_admin::network;
use starling_admin::probe::{STATUS_LIMIT, ask_status};
use starling_admin::survey::Survey;
use starling_admin::units::millis;
use starling_client::ClientError;
use starling_client::ring_change::{COMMIT_TIMEOUT, STAGE_TIMEOUT};
use starling_core::change::Change;
use starling_core::layout::LayoutVersion;
use starling_core::name::NodeName;
use starling_core::ring::Ring;
use starling_proto::control::{Committed, Init, NodeStanding, NodeStatus, call};

use self::step::{Goal, Membership, Running, Step};
use crate::args::{Global, parse_duration};
use crate::commands::cluster::wait::{Progress, left_to_do};
use crate::commands::cluster::{Rules, changes};
use crate::commands::refresh::EVERY;
use crate::connect::admin::{AdminSession, connect, prefer_member};
use crate::output::{Failure, Intent, Kind, Out};
use crate::report::apply::ApplyReport;

/// A step that the cluster refuses is repeated for this long. Nodes that have just started refuse steps for some seconds.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(30);
const INIT_TIMEOUT: Duration = Duration::from_secs(30);

const EXAMPLES: &str = "\
Examples:
  starling cluster apply n1 n2 n3 --init   creates the cluster if there is none
  starling cluster apply n1 n2 n3 n4 n5    n4 and n5 join
  starling cluster apply n1 n2 n3 -y       n4 and n5 hand off data, and leave

The command waits until the nodes run, and until all data has moved. Nodes that are not in the list can be stopped afterwards. \
It is safe to repeat. A node that has left can join again with its old data directory. The command never removes a member that is down: \
use `starling cluster remove` for that.";

/// Make the ring match a list of members, and wait until the data has moved
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ApplyArgs {
    /// The names of all members
    #[arg(required = true, value_name = "NODE", value_delimiter = ',')]
    members: Vec<NodeName>,
    /// Create a cluster if no node belongs to one. Pass it only the first time, because nodes with lost disks look new too
    #[arg(long)]
    init: bool,
    #[command(flatten)]
    rules: Rules,
    /// Only let the other members leave. Succeeds at once if there are none, and fails at once if no node answers
    #[arg(long, conflicts_with = "init")]
    only_leave: bool,
    /// Do not ask for confirmation, even on a terminal
    #[arg(long, short)]
    yes: bool,
    /// Commit even if a node seems to lack the disk space for the data that it receives
    #[arg(long)]
    allow_full_disk: bool,
    /// The longest wait for nodes that do not run
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    within: Duration,
    /// The longest time for the command
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    timeout: Duration,
}

struct Apply<'a> {
    args: ApplyArgs,
    goal: Goal,
    global: &'a Global,
    out: &'a Out,
    progress: Progress<'a>,
    refused_since: Option<Instant>,
    changes: Vec<String>,
}

/// The cluster at one moment.
struct Snapshot {
    session: AdminSession,
    ring: Option<Ring>,
    nodes: Vec<NodeStatus>,
}

/// The state after a step. A text says what the command waits for.
enum State {
    Done(Membership),
    Moving(String),
    Blocked(String),
}

pub async fn run(args: ApplyArgs, global: &Global, out: &Out) -> Result<ApplyReport, Failure> {
    args.rules.check()?;
    if !args.init && !args.rules.is_default() {
        return Err(Failure::usage("--replicas, --partitions and --bucket are for a new cluster, and need --init"));
    }
    let goal = Goal::new(args.members.iter().cloned().collect(), args.only_leave);
    let (began, progress) = (Instant::now(), Progress::new(out));
    let mut apply = Apply { args, goal, global, out, progress, refused_since: None, changes: Vec::new() };
    let Membership { members, version: LayoutVersion(version), .. } = apply.repeat().await?;
    let mut members: Vec<String> = members.iter().map(ToString::to_string).collect();
    members.sort_by_key(|name| natural(name));
    Ok(ApplyReport { members, version, changes: apply.changes, took_ms: millis(began.elapsed()) })
}

impl Apply<'_> {
    async fn repeat(&mut self) -> Result<Membership, Failure> {
        let (began, mut moved) = (Instant::now(), Instant::now());
        loop {
            let pending = match self.advance().await? {
                State::Done(membership) => return Ok(membership),
                State::Blocked(pending) if moved.elapsed() >= self.args.within => {
                    return Err(unfinished(self.args.within, &pending));
                }
                State::Blocked(pending) => pending,
                State::Moving(pending) => {
                    moved = Instant::now();
                    pending
                }
            };
            if began.elapsed() >= self.args.timeout {
                return Err(unfinished(self.args.timeout, &pending));
            }
            self.progress.show("waiting", &pending);
            tokio::time::sleep(EVERY).await;
        }
    }

    async fn advance(&mut self) -> Result<State, Failure> {
        let refused_since = self.refused_since.take();
        let snapshot = match Snapshot::take(self.global).await {
            Err(failure) if may_pass(&failure) && (!self.args.only_leave || self.goal.has_seen_ring()) => {
                return Ok(State::Blocked(failure.message));
            }
            snapshot => snapshot?,
        };
        let taken = match self.goal.next_step(snapshot.ring.as_ref().map(Membership::of), &snapshot.running()) {
            Step::Done(membership) => return Ok(State::Done(membership)),
            Step::Wait(reason) => return Ok(State::Blocked(reason)),
            Step::Settle => return Ok(State::Moving(snapshot.left_to_move().await)),
            Step::Refuse(reason) => return Err(Failure::new(Kind::Refused, reason)),
            Step::Create if !self.args.init => return Err(no_cluster()),
            Step::Create => self.create(&snapshot.session).await,
            Step::Reset(name) => snapshot.reset(&name).await,
            Step::Commit(changes) => self.commit(&snapshot.session, changes).await,
        };
        let Err(failure) = taken else { return Ok(State::Moving("the nodes are learning of the change".to_owned())) };
        let is_lasting =
            self.refused_since.insert(refused_since.unwrap_or_else(Instant::now)).elapsed() >= REFUSAL_PATIENCE;
        if may_pass(&failure) && !is_lasting { Ok(State::Blocked(failure.message)) } else { Err(failure) }
    }

    async fn create(&mut self, session: &AdminSession) -> Result<(), Failure> {
        let init = Init { members: self.args.members.clone(), ..self.args.rules.clone().into_init() };
        let layout = super::init(&session.control, init, INIT_TIMEOUT).await?;
        self.changes.push(format!("cluster {} is created", layout.cluster()));
        Ok(())
    }

    async fn commit(&mut self, session: &AdminSession, changes: Vec<Change>) -> Result<(), Failure> {
        let failed = |error| session.failure(error, Intent::Write(None));
        clear_stage(session, self.out).await?;
        let plan = session.control.stage(changes.clone(), STAGE_TIMEOUT).await.map_err(failed)?;
        if plan.changes != changes {
            return Err(Failure::new(Kind::Refused, "somebody else is staging changes"));
        }
        // Clear the spinner, which would overwrite the plan.
        self.progress = Progress::new(self.out);
        let report = changes::report(session, &plan).await;
        // `Kind::Failed` ends the command at once, while a refusal would be retried.
        if !self.args.allow_full_disk
            && let Err(full) = changes::check_disk_space(&report, Kind::Failed)
        {
            return session.control.unstage(STATUS_LIMIT).await.map_err(failed).and(Err(full));
        }
        if self.args.yes || !self.out.can_ask() {
            report.impact.warnings.iter().for_each(|warning| self.out.warn(warning));
        } else {
            self.out.print(&report)?;
            if let Err(declined) = self.out.confirm("\nCommit this plan?", "nothing was committed") {
                return session.control.unstage(STATUS_LIMIT).await.map_err(failed).and(Err(declined));
            }
        }
        if let Committed::Chosen(_) =
            session.control.commit(plan.after.checksum(), COMMIT_TIMEOUT).await.map_err(failed)?
        {
            self.changes.extend(changes.iter().map(ToString::to_string));
        }
        Ok(())
    }
}

impl Snapshot {
    async fn take(global: &Global) -> Result<Snapshot, Failure> {
        let (control, view) = connect(global, STATUS_LIMIT).await?;
        let (control, view) = prefer_member(control, view, STATUS_LIMIT).await;
        let session = AdminSession(Survey::over(control, view).await);
        let mut ring = None;
        if session.view.layout.is_some() {
            let log = session.control.layout_log(STATUS_LIMIT).await;
            let log = log.map_err(|error| session.failure(error, Intent::Read))?;
            ring = Some(Ring::of_log(&log).map_err(|invalid| Failure::new(Kind::Internal, invalid.to_string()))?);
        }
        let alive = session.peers.iter().filter(|peer| peer.alive);
        let nodes: Vec<NodeStatus> =
            join_all(alive.map(|peer| ask_status(&peer.address))).await.into_iter().flatten().collect();
        let is_ahead =
            |node: &NodeStatus| ring.as_ref().is_some_and(|ring| node.layout > Some(ring.newest().version()));
        if nodes.iter().any(is_ahead) {
            let message = format!("{} has not heard of the newest layout yet", session.view.seen_by);
            return Err(Failure::new(Kind::Incomplete, message));
        }
        Ok(Snapshot { session, ring, nodes })
    }

    fn running(&self) -> Running {
        let foreign =
            || NodeStanding::Excluded("it belongs to another cluster, and needs an empty data directory".to_owned());
        let strangers =
            self.session.strangers.iter().filter(|peer| peer.alive).map(|peer| (peer.name.clone(), foreign()));
        // A node of this cluster replaces a stranger with the same name.
        strangers.chain(self.nodes.iter().map(|node| (node.name.clone(), node.standing.clone()))).collect()
    }

    async fn left_to_move(&self) -> String {
        let version = self.ring.as_ref().map(|ring| ring.newest().version());
        let left = async { left_to_do(&self.session.peers, &BTreeSet::new(), version?).await };
        left.await.unwrap_or_else(|| "the change is ending".to_owned())
    }

    async fn reset(&self, name: &NodeName) -> Result<(), Failure> {
        let failed = |error| self.session.failure(error, Intent::Write(None));
        let node = self.nodes.iter().rfind(|node| node.name == *name).expect("only a running node is reset");
        let control = network::connect(&node.address).await.map_err(failed)?;
        control.try_ask(call::start_as_new_node(), STATUS_LIMIT).await.map_err(|error| failed(error.into_details()))
    }
}

/// Discards staged joins and departures, because the list decides those. An interrupted `apply` may have left them.
///
/// # Errors
/// [`Kind::Failed`] if an operator has staged other changes that are still possible.
async fn clear_stage(session: &AdminSession, out: &Out) -> Result<(), Failure> {
    let failed = |error| session.failure(error, Intent::Write(None));
    let is_other = |change: &&Change| !matches!(change, Change::Join { .. } | Change::Leave(_));
    let possible = match session.control.plan(STAGE_TIMEOUT).await {
        Ok(None) => return Ok(()),
        Ok(Some(plan)) => plan.changes,
        Err(ClientError::Invalid(_)) => Vec::new(),
        Err(error) => return Err(failed(error)),
    };
    if let Some(other) = possible.iter().find(is_other) {
        return Err(Failure::failed(format!("another change is staged on {}: {other}", session.view.seen_by))
            .hint("commit it with `starling cluster commit`, or discard it with `starling cluster unstage`"));
    }
    for other in session.control.unstage(STATUS_LIMIT).await.map_err(failed)?.iter().filter(is_other) {
        out.warn(format!("discarded a staged change, because its plan is no longer possible: {other}"));
    }
    Ok(())
}

/// Whether the failure may end by itself, as nodes start and find each other.
fn may_pass(failure: &Failure) -> bool {
    failure.kind.is_transient()
        || [Kind::Refused, Kind::Incomplete, Kind::NoCluster, Kind::Internal].contains(&failure.kind)
}

fn unfinished(limit: Duration, pending: &str) -> Failure {
    let message = format!("the ring does not match after {}: {pending}", humantime::format_duration(limit));
    Failure::new(Kind::Incomplete, message)
        .hint("a change that has begun continues in the background: run the same command again")
}

fn no_cluster() -> Failure {
    Failure::new(Kind::NoCluster, "all nodes have empty data directories, and belong to no cluster").hint(
        "if there was a cluster, its disks are lost or not mounted: mount them. --init creates a new, empty cluster",
    )
}
