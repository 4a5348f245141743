//! What this node reports of itself. All of it comes from memory, so it can be read even when the disk hangs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_gossip::{Peer, Standing};
use starling_proto::conditions::{ChaosMode, NodeConditions};
use starling_proto::control::{
    ClusterView, DISK_RESERVE, HintBacklog, HintsFor, INDEX_BUILDS, InjectedFaults, NodeMetrics, NodeStatus, PeerProbe,
    PeerView, ProcessUsage, TABLE_ENTRIES, Usage,
};
use starling_proto::hello::{HelloError, HelloRefused};
use starling_proto::{build_id, problems};
use starling_storage::directory;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::runtime::chaos::Chaos;
use crate::runtime::counters::Counters;
use crate::services::anti_entropy::AntiEntropy;
use crate::services::coordinator::Coordinator;
use crate::services::health::Health;
use crate::services::hinted_handoff::HintedHandoff;
use crate::services::indexes::Indexes;
use crate::support::admission::Admission;
use crate::support::security::Security;

/// Nodes that are dialled at once to see whether they can be reached.
const PARALLEL_DIALS: usize = 32;
/// Broken connections to a reachable node are replaced within this time.
const REPLACEMENT_LIMIT: Duration = Duration::from_secs(3);
const REPLACEMENT_CHECK_INTERVAL: Duration = Duration::from_millis(20);

pub struct Stats {
    pub cluster: Arc<Cluster>,
    pub admission: Arc<Admission>,
    pub coordinator: Arc<Coordinator>,
    pub handoff: Arc<HintedHandoff>,
    pub indexes: Arc<Indexes>,
    pub anti_entropy: Arc<AntiEntropy>,
    pub counters: Arc<Counters>,
    pub security: Arc<Security>,
    pub health: Arc<Health>,
    pub chaos: Option<Arc<Chaos>>,
    pub started: Instant,
}

impl Stats {
    pub fn status(&self) -> NodeStatus {
        let (store, config) = (&self.cluster.store, &self.cluster.config);
        let layout = store.layout();
        let hints = store.hints().into_iter().map(|(target, count)| HintsFor { target, count });
        NodeStatus {
            name: config.name.clone(),
            node: self.cluster.id(),
            run: store.run(),
            zone: config.zone.clone(),
            address: config.advertise.clone(),
            standing: self.cluster.standing(),
            cluster: store.cluster(),
            layout: layout.as_ref().map(|layout| layout.version()),
            build: build_id().to_owned(),
            uptime: self.started.elapsed(),
            partitions: layout.map_or(0, |layout| self.own_share(&layout)),
            disk_used_bytes: store.used_bytes(),
            disk_free_bytes: store.free_bytes(),
            resident_bytes: resident_bytes(),
            hints: hints.collect(),
            connected: self.cluster.links.connected(),
            counters: self.all_counters(),
        }
    }

    /// The number of partitions that the layout assigns to this node.
    fn own_share(&self, layout: &Layout) -> usize {
        let index = layout.members().iter().position(|member| member.node == self.cluster.id());
        index.and_then(|index| layout.shares().get(index).copied()).unwrap_or(0) as usize
    }

    /// The counters since the start, the conditions, the problems, and the state of background work.
    fn all_counters(&self) -> BTreeMap<String, u64> {
        let mut counters = self.counters.snapshot();
        counters.extend(self.conditions().counters());
        counters.extend(self.security.conditions().counters());
        counters.extend(problems::counters(self.health.problems().iter().map(|found| found.kind.declaration().name)));
        counters.extend(self.cluster.jobs.backlogs().into_iter().flat_map(|(job, backlog)| backlog.counters(job)));
        counters.insert(DISK_RESERVE.to_owned(), self.cluster.store.disk_space().reserve());
        let builds = self.indexes.running_builds() as u64;
        counters.extend((builds > 0).then(|| (INDEX_BUILDS.to_owned(), builds)));
        let tables = self.cluster.store.catalog().table_names() as u64;
        counters.extend((tables > 0).then(|| (TABLE_ENTRIES.to_owned(), tables)));
        if let Some(age) = self.anti_entropy.oldest_comparison() {
            counters.insert("oldest_comparison_s".to_owned(), age.as_secs());
        }
        counters
    }

    fn conditions(&self) -> NodeConditions {
        let store = &self.cluster.store;
        NodeConditions {
            rebuilding_partitions: store.rebuilding_count() as u64,
            is_drained: self.coordinator.is_drained(),
            is_disk_full: store.disk_is_full(),
            has_earlier_store: directory::has_earlier_store(&self.cluster.config.data_dir),
            sees_cluster: store.cluster().is_none() && self.cluster.sees_cluster(),
            chaos: match &self.chaos {
                None => ChaosMode::Disabled,
                Some(chaos) if chaos.faults() == InjectedFaults::default() => ChaosMode::NoFaults,
                Some(_) => ChaosMode::HasFaults,
            },
            time: Some(self.cluster.expiry_time().now),
        }
    }

    pub fn cluster_view(&self) -> ClusterView {
        let peers = self.cluster.view().peers.values().map(|peer| self.peer_view(peer)).collect();
        let layout = self.cluster.store.layout().map(|layout| Layout::clone(&layout));
        ClusterView { seen_by: self.cluster.config.name.clone(), layout, peers }
    }

    pub fn displaced_nodes(&self) -> Vec<PeerView> {
        self.cluster.view().displaced.iter().map(|peer| self.peer_view(peer)).collect()
    }

    fn peer_view(&self, peer: &Peer) -> PeerView {
        let announced = &peer.announcement;
        let standing = match &announced.standing {
            Standing::Starting => "starting".to_owned(),
            Standing::Serving if announced.layout.is_none() => "uninitialised".to_owned(),
            Standing::Serving if announced.is_rebuilding => "filling".to_owned(),
            Standing::Serving => "serving".to_owned(),
            Standing::Retired { reason } => format!("excluded: {}", reason.as_str()),
            Standing::Leaving => "stopping".to_owned(),
        };
        PeerView {
            name: announced.name.clone(),
            node: peer.node,
            zone: announced.zone.clone(),
            address: self.cluster.current_address(announced.address.as_str()),
            alive: peer.alive,
            standing,
            cluster: announced.cluster,
            layout: announced.layout,
            build: announced.build.as_str().to_owned(),
            hints_for: announced.hints_for.named().map(|nodes| nodes.iter().copied().collect()).unwrap_or_default(),
        }
    }

    pub fn metrics(&self) -> NodeMetrics {
        let (store, config) = (&self.cluster.store, &self.cluster.config);
        let (now, (changes, max_changes)) = (Instant::now(), store.queued());
        let held = store.hint_backlogs().into_iter().map(|(target, held)| HintBacklog {
            target,
            count: held.count,
            bytes: held.bytes,
            lasting: now.saturating_duration_since(held.since),
            left: self.handoff.time_left(target, held.count, now),
        });
        NodeMetrics {
            uptime: self.started.elapsed(),
            reads: self.coordinator.reads.snapshot(),
            writes: self.coordinator.writes.snapshot(),
            requests: Usage { now: self.admission.in_flight() as u64, most: config.max_requests as u64 },
            changes: Usage { now: changes as u64, most: max_changes as u64 },
            held: held.collect(),
            absent: self.cluster.down_since.durations(now),
            clock: self.cluster.clock_skew(),
            accepted_connections: config.accepted_connections as u64,
            max_connections: config.max_connections as u64,
        }
    }

    /// Dials every node that gossip or the ring knows, and checks the connections that requests use. Gossip may also know nodes
    /// of another cluster, which are left alone.
    pub async fn reach_peers(&self) -> Vec<PeerProbe> {
        let (view, ring) = (self.cluster.view(), self.cluster.store.ring());
        let members = ring.iter().flat_map(|ring| ring.members().into_iter().filter(|(node, _)| !ring.is_dead(*node)));
        let mut addresses: BTreeMap<NodeId, String> =
            members.map(|(node, member)| (node, member.address.clone())).collect();
        let is_ours = |peer: &&Peer| match (&ring, peer.announcement.cluster) {
            (Some(ring), Some(cluster)) => ring.is_or_was_cluster(cluster),
            (None, _) | (_, None) => true,
        };
        let live = view.live().filter(is_ours);
        addresses.extend(live.map(|peer| (peer.node, peer.announcement.address.as_str().to_owned())));
        addresses.remove(&self.cluster.id());
        let reached = addresses.into_iter().map(|(node, address)| self.reach(node, address));
        stream::iter(reached).buffered(PARALLEL_DIALS).collect().await
    }

    async fn reach(&self, node: NodeId, address: String) -> PeerProbe {
        let began = Instant::now();
        let outcome = match self.cluster.control_and_hello_at(&address).await {
            Ok((_, hello)) if hello.node.node != node => {
                Err(format!("another node, `{}`, answers there", hello.node.name))
            }
            Ok(_) => {
                let took = began.elapsed();
                match self.lasting_problem_with(node).await {
                    Some(problem) => Err(format!("a new connection works, but {problem}")),
                    None => Ok(took),
                }
            }
            Err(HelloError::NotWelcome(mismatch @ HelloRefused::Protocol(_))) => Err(mismatch.to_string()),
            // A node that refuses the connection for another reason can be reached.
            Err(HelloError::NotWelcome(_)) => Ok(began.elapsed()),
            Err(error) => Err(error.to_string()),
        };
        PeerProbe { node, address, outcome }
    }

    /// Why requests to a reachable node fail. Waits up to [`REPLACEMENT_LIMIT`] first, because connections take time to
    /// recover after an outage.
    async fn lasting_problem_with(&self, node: NodeId) -> Option<&'static str> {
        let (links, began) = (&self.cluster.links, Instant::now());
        links.redial();
        loop {
            let problem = links.problem_with(node)?;
            if began.elapsed() >= REPLACEMENT_LIMIT {
                return Some(problem);
            }
            sleep(REPLACEMENT_CHECK_INTERVAL).await;
        }
    }
}

/// What this process has used since its start.
pub fn process_usage() -> ProcessUsage {
    // SAFETY: `rusage` consists of numbers, which may all be zero.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid for the call, which writes one `rusage`. With these arguments it cannot fail.
    unsafe { libc::getrusage(libc::RUSAGE_SELF, &mut usage) };
    let count = |number: libc::c_long| u64::try_from(number).unwrap_or(0);
    ProcessUsage {
        user_cpu: duration(usage.ru_utime),
        system_cpu: duration(usage.ru_stime),
        voluntary_switches: count(usage.ru_nvcsw),
        involuntary_switches: count(usage.ru_nivcsw),
        resident_bytes: resident_bytes(),
    }
}

fn duration(time: libc::timeval) -> Duration {
    let part = |number: i64| u64::try_from(number).unwrap_or(0);
    Duration::from_secs(part(time.tv_sec)) + Duration::from_micros(part(time.tv_usec))
}

/// The resident memory of this process, where the system reports it (proc(5)).
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kilobytes: u64 = line.trim().trim_end_matches("kB").trim().parse().ok()?;
    Some(kilobytes * 1024)
}
