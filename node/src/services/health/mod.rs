//! Finds the problems of this node: why it cannot serve, will soon stop serving, or would not start again.
//!
//! `kinds.rs` declares each problem once, with its impact and its advice. [`Health::problems`] lists the current
//! problems for `/readyz`, `/metrics`, `starling doctor` and the log. It reads memory only, so it answers while the
//! disk hangs. Checks that need the disk run in the background (`watch.rs`).

mod feed;
pub mod kinds;
mod peers;
mod security;
mod watch;

use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use bytesize::ByteSize;
use starling_core::ids::NodeId;
use starling_core::replica::DiskRoom;
use starling_core::ring::Ring;
use starling_proto::control::NodeStanding;
use starling_proto::hello::Class;

use self::kinds::{Kind, Problem};
use self::peers::{Member, PeerContact};
use self::watch::{DiskState, Inspection};
use crate::cluster::Cluster;
use crate::runtime::environment::Environment;
use crate::runtime::jobs::Job;
use crate::runtime::lock;
use crate::services::coordinator::Coordinator;
use crate::support::security::Security;

/// The disk counts as hung if it takes longer than this to report its free space or to finish a commit.
const DISK_PATIENCE: Duration = Duration::from_secs(10);
/// No load balancer watches a node whose readiness was not probed for this long.
const PROBE_WINDOW: Duration = Duration::from_secs(60);

pub struct Health {
    cluster: Arc<Cluster>,
    coordinator: Arc<Coordinator>,
    security: Arc<Security>,
    environment: Environment,
    /// When the node first served as a member. This is not the start time, because a new node may run for a long time
    /// before it joined.
    serving_since: OnceLock<Instant>,
    last_probe: Mutex<Option<Instant>>,
    peers: Mutex<PeerContact>,
    disk: Mutex<DiskState>,
    /// Unset in the simulator, where a node has no process or files to inspect.
    inspection: OnceLock<Inspection>,
    /// Held while an inspection runs.
    inspecting: Arc<tokio::sync::Mutex<()>>,
    /// What the last inspection has found.
    inspected: Mutex<Vec<Problem>>,
    /// What [`Health::watch_feed`] has found last.
    of_feed: Mutex<Vec<Problem>>,
}

impl Health {
    pub fn new(
        cluster: Arc<Cluster>,
        coordinator: Arc<Coordinator>,
        security: Arc<Security>,
        environment: Environment,
    ) -> Arc<Health> {
        Arc::new(Health {
            cluster,
            coordinator,
            security,
            environment,
            serving_since: OnceLock::new(),
            last_probe: Mutex::default(),
            peers: Mutex::default(),
            disk: Mutex::default(),
            inspection: OnceLock::new(),
            inspecting: Arc::default(),
            inspected: Mutex::default(),
            of_feed: Mutex::default(),
        })
    }

    pub fn problems(&self) -> Vec<Problem> {
        let drained = self.coordinator.is_drained().then(|| Kind::Drained.because("it is being drained"));
        let mut problems: Vec<Problem> =
            [self.membership(), drained, self.disk(), self.stall(), self.closed_partitions(), self.clock()]
                .into_iter()
                .flatten()
                .collect();
        problems.extend(self.rebuild());
        problems.extend(self.too_old_members());
        problems.extend(self.cluster.jobs.problems().into_iter().map(|(job, cause)| kind_of(job).because(cause)));
        problems.extend(security::problems(&self.security, self.environment.wall.now()));
        problems.extend(lock(&self.inspected).iter().cloned());
        problems.extend(lock(&self.of_feed).iter().cloned());
        problems
    }

    /// Records that somebody has asked whether this node is ready.
    pub fn note_probe(&self) {
        *lock(&self.last_probe) = Some(Instant::now());
    }

    /// Whether a load balancer may be sending requests to this node.
    pub fn is_in_rotation(&self) -> bool {
        let is_probed = lock(&self.last_probe).is_some_and(|at| at.elapsed() < PROBE_WINDOW);
        is_probed && !self.problems().iter().any(|problem| problem.kind.declaration().impact.is_unready())
    }

    /// Records that a member has made its first call over a new connection, which proves that its requests reach this
    /// node.
    pub fn note_call(&self, from: NodeId) {
        lock(&self.peers).note_call(from);
    }

    fn membership(&self) -> Option<Problem> {
        let not_serving = match self.cluster.serving_ring() {
            Ok(_) if self.cluster.tasks.unready.is_cancelled() => {
                return Some(Kind::Stopping.because("it is about to shut down"));
            }
            Ok(ring) => return self.contact_with_peers(&ring),
            Err(not_serving) => not_serving,
        };
        let kind = match self.cluster.standing() {
            NodeStanding::Uninitialised => Kind::NoCluster,
            NodeStanding::Serving => Kind::AwaitingPeers,
            NodeStanding::Excluded(_) => Kind::Excluded,
            NodeStanding::Failed(_) => Kind::StoreFailed,
            NodeStanding::Stopping => Kind::Stopping,
            NodeStanding::Left => Kind::Left,
        };
        Some(kind.because(not_serving.reason))
    }

    fn contact_with_peers(&self, ring: &Ring) -> Option<Problem> {
        let (cluster, layout) = (&self.cluster, ring.read());
        let others = layout.members().iter().filter(|member| member.node != cluster.id());
        let others = others.map(|member| {
            let (node, link) = (member.node, cluster.links.get(member.node, Class::Peer));
            let is_tried = link.as_ref().is_some_and(|link| *link.tried.borrow());
            Member {
                node,
                name: member.name.to_string(),
                is_reached: link.is_some_and(|link| link.problem().is_none()),
                may_run: !ring.is_dead(node) && (!is_tried || cluster.is_available(node)),
            }
        });
        let quorum = usize::from(layout.replicas().at_most(layout.members().len()).majority());
        let served = self.serving_since.get_or_init(Instant::now).elapsed();
        lock(&self.peers).judge(&others.collect::<Vec<_>>(), quorum, served)
    }

    /// A rebuilding primary counts in no read quorum. If it were ready, a rolling restart or a disruption budget would
    /// let a second primary of its partitions stop.
    fn rebuild(&self) -> Option<Problem> {
        let left = self.cluster.store.rebuilding_count();
        (left > 0).then(|| Kind::Rebuilding.because(format!("it still rebuilds {left} partitions")))
    }

    fn too_old_members(&self) -> Option<Problem> {
        let mut names =
            Vec::from_iter(self.cluster.too_old_members().into_iter().map(|node| self.cluster.name_of(node)));
        names.sort();
        let cause = || format!("it refuses {}, whose release is too old for this build", names.join(", "));
        (!names.is_empty()).then(|| Kind::PeerTooOld.because(cause()))
    }

    fn disk(&self) -> Option<Problem> {
        let DiskState { asked, free, reserve, is_low, room } = *lock(&self.disk);
        if let Some(waited) = asked.map(|asked| asked.elapsed()).filter(|waited| *waited >= DISK_PATIENCE) {
            return Some(
                Kind::DiskNotAnswering.because(format!("its disk has not answered for {} s", waited.as_secs())),
            );
        }
        let (kind, state) = match room? {
            DiskRoom::None => (Kind::DiskFull, "it refuses new values, and has no room even for deletes"),
            DiskRoom::ForDeletes => (Kind::DiskFull, "it refuses new values, and takes deletes"),
            DiskRoom::Enough if is_low => (Kind::DiskLow, "its disk is nearly full"),
            DiskRoom::Enough => return None,
        };
        let (free, reserve) = (ByteSize(free.unwrap_or(0)), ByteSize(reserve));
        Some(kind.because(format!("{state}: {free} are free on its disk, and the reserve is {reserve}")))
    }

    fn stall(&self) -> Option<Problem> {
        let stalled = self.cluster.store.stalled_for();
        (stalled >= DISK_PATIENCE).then(|| {
            Kind::WritesStalled.because(format!("its store has finished no write for {} s", stalled.as_secs()))
        })
    }

    fn closed_partitions(&self) -> Option<Problem> {
        let closed = self.cluster.store.closed_partitions().len();
        (closed > 0 && self.cluster.store.has_seen_strict_keys()).then(|| {
            Kind::PartitionsClosed.because(format!(
                "it has closed {closed} partitions for strict keys, because a majority of their primaries has lost data"
            ))
        })
    }

    fn clock(&self) -> Option<Problem> {
        let skew = self.cluster.clock_skew()?;
        let (by, way) = if skew.ahead.is_zero() { (skew.behind, "behind") } else { (skew.ahead, "ahead") };
        (by > self.cluster.config.max_clock_drift).then(|| {
            Kind::ClockSkew.because(format!(
                "its clock is {:.1} s {way}, which exceeds `max_clock_drift`: it may refuse writes that expire, and those of \
                 last-write-wins buckets and maps",
                by.as_secs_f64()
            ))
        })
    }
}

fn kind_of(job: Job) -> Kind {
    match job {
        Job::Repair(_) | Job::TombstoneGc | Job::TableExpiry => Kind::FallingBehind,
        Job::IndexBuild => Kind::IndexBuildStuck,
        Job::TransactionSweep => Kind::TransactionsStuck,
        Job::TableRecovery => Kind::RecoveryWithoutBackup,
        Job::TableCleanup | Job::Census => Kind::TableCleanupStuck,
    }
}
