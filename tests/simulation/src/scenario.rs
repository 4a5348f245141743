//! The scenario of a run: the size of the cluster, the clients, the network, and which faults happen when. The seed
//! determines the scenario before the run starts. A reduced scenario has fewer faults, clients or operations; what remains
//! happens as before.
//!
//! Injected faults disturb a correct product from outside. Deliberate faults (`starling_core::fault`) are bugs in the product.

mod describe;
mod draw;
mod operator;
mod region;
mod scale;
mod strict;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::RngExt as _;
use starling_core::expiry::CLOCK_PRECISION;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::settings::Setting;

use crate::kernel::network::{HostId, Link, LinkQuality};
use crate::kernel::rng::rng_for;
use crate::kernel::time::SimTime;
use crate::name_service::NameOutage;
use crate::witness::ClockErrors;
use crate::workload;

pub use operator::OperatorAction;
pub use region::{Region, SHORT_LIVED_KEYS, ShortLife, WanCut};
pub use scale::{MAX_LARGE, MIN_LARGE, ScalePhase};
pub use strict::StrictRun;

/// One day in milliseconds.
const DAY: i64 = 24 * 60 * 60 * 1000;
/// How far a node's corrected clock can be off. A node ignores errors below [`CLOCK_PRECISION`], and measures other
/// clocks only to within half a second.
const CLOCK_TOLERANCE: Duration = CLOCK_PRECISION.saturating_add(Duration::from_millis(500));

#[derive(Debug, Clone)]
pub struct Scenario {
    pub seed: u64,
    /// The number of nodes, including those that may join later.
    pub nodes: usize,
    /// Members at the start.
    pub members: usize,
    pub clients: usize,
    /// The maximum number of operations of each client.
    pub operations: usize,
    /// How many clients run. Less than `clients` in a reduced run.
    pub active_clients: usize,
    /// How many operations each client runs at most. Less than `operations` in a reduced run.
    pub active_operations: usize,
    /// The [single keys](Scenario::single_keys), followed by the [neighbours](workload::neighbours) of the first one,
    /// and then by the short-lived or the expiring keys, the typed and the strict keys, if the run has any.
    pub keys: Vec<ObjectKey>,
    /// None if the run has no strict keys.
    pub strict: Option<StrictRun>,
    /// None if the run has only this cluster.
    pub region: Option<Region>,
    /// The maximum number of siblings that clients may create for one key.
    pub max_siblings: usize,
    /// The share of puts with a TTL, from 0 to 1.
    pub expiring_puts: f64,
    /// Whether nodes advertise names, and not IP addresses.
    pub has_names: bool,
    /// The quality of all links that have no fault.
    pub link_quality: LinkQuality,
    /// Time for creating the cluster, before the load.
    pub setup: Duration,
    /// The duration of the load: from the first operation until all faults are healed.
    pub load: Duration,
    pub faults: Vec<ScheduledFault>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ScheduledFault {
    /// The fault's position in the complete scenario. It stays the same in a reduced scenario.
    pub number: usize,
    pub start: SimTime,
    pub duration: Duration,
    pub fault: InjectedFault,
}

#[derive(Debug, Clone, PartialEq)]
pub enum InjectedFault {
    Partition {
        shape: PartitionShape,
        cuts: BTreeSet<Link>,
        /// Flapping: the network works again in the second half of each period.
        period: Option<Duration>,
    },
    /// SIGKILL. The operating system still has everything that the process wrote.
    Kill {
        node: HostId,
    },
    /// The machines lose power.
    PowerLoss {
        nodes: BTreeSet<HostId>,
        /// Share of the unsynced WAL that survives, from 0 to 1.
        unsynced_kept: f64,
    },
    Pause {
        node: HostId,
    },
    /// SIGTERM. The node starts again when the fault ends.
    Restart {
        node: HostId,
    },
    /// Delay, loss and reordering.
    DegradedLinks {
        links: BTreeSet<Link>,
        quality: LinkQuality,
    },
    ConnectionResets {
        between: (HostId, HostId),
    },
    /// A firewall forgets the open connections: what is sent over these links is lost, and no reset is sent. New
    /// connections work.
    SilentConnections {
        links: BTreeSet<Link>,
        /// If set, only one connection is affected. The value, from 0 to 1, is its relative position among the open
        /// connections.
        only: Option<f64>,
    },
    /// A DNS outage: nodes cannot resolve names.
    NameOutage {
        outage: NameOutage,
        /// The outage lasts until the end of the run, so nodes have to find each other by the addresses on their disks.
        is_permanent: bool,
    },
    SlowDisk {
        node: HostId,
        factor: u32,
    },
    /// The disks refuse every batch of records, and can still be read.
    WriteStall {
        nodes: BTreeSet<HostId>,
    },
    FailingSync {
        node: HostId,
        /// Share of the unsynced WAL that survives, from 0 to 1.
        unsynced_kept: f64,
    },
    FullDisk {
        node: HostId,
    },
    /// The wall clock jumps, and jumps back at the end.
    ClockJump {
        node: HostId,
        millis: i64,
    },
    /// The wall clock is too fast or too slow.
    ClockDrift {
        node: HostId,
        /// The error that each second adds, in milliseconds.
        millis: i64,
    },
    MembershipChange {
        joins: BTreeSet<HostId>,
        leaves: BTreeSet<HostId>,
    },
    /// A member and its disk are lost for good. The operator removes it, and lets a replacement join if there is one.
    DeadMember {
        node: HostId,
        replacement: Option<HostId>,
    },
    ReplicaCountChange {
        bucket: &'static str,
        replicas: u8,
    },
    WeightChange {
        node: HostId,
        weight: u32,
    },
    /// Changes a setting of a bucket that the clients do not use.
    SettingChange {
        /// The node that receives the call.
        node: HostId,
        setting: Setting,
        /// `None` restores the default.
        value: Option<&'static str>,
    },
    /// The node restarts with an empty disk.
    DiskWipe {
        node: HostId,
    },
    /// A record becomes unreadable.
    DamagedRecord {
        node: HostId,
        /// The position of the record among all records, from 0 to 1.
        position: f64,
    },
    /// The disk is copied when the fault starts, and is replaced by that copy when the fault ends.
    DiskRollback {
        node: HostId,
        /// Whether the node is stopped for the copy.
        stopped: bool,
    },
    /// Cuts links between the nodes of different regions. Clients still reach all regions.
    WanCut {
        shape: WanCut,
        cuts: BTreeSet<Link>,
    },
    /// What this region sends to other regions on its open connections arrives late. New connections have no delay.
    LateShipments {
        links: BTreeSet<Link>,
        delay: Duration,
    },
    /// A member is cut off from its region and removed, while it still reaches the other regions. Its disk is wiped when the
    /// fault ends.
    ExpelledMember {
        node: HostId,
        cuts: BTreeSet<Link>,
    },
    Operator(OperatorAction),
}

/// The shape of a network partition. Most of these come from Jepsen's nemeses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionShape {
    OneNode,
    Halves,
    /// Each node reaches a majority, but no two nodes reach the same majority.
    MajorityRing,
    /// Only one node reaches both halves.
    Bridge,
    /// Messages pass in one direction only.
    OneWay,
    /// Clients cannot reach some of the nodes.
    FromClients,
    /// Clients can reach one node only, and this node reaches no other.
    AloneWithClients,
    /// One node receives nothing from the other nodes, but they receive its messages.
    DeafNode,
}

impl ScheduledFault {
    /// When the fault is active, relative to its start. Only a flapping partition has more than one interval.
    pub fn active_intervals(&self) -> Vec<(Duration, Duration)> {
        let InjectedFault::Partition { period: Some(period), .. } = self.fault else {
            return vec![(Duration::ZERO, self.duration)];
        };
        let count = (self.duration.as_millis() / period.as_millis()).max(1);
        (0..u32::try_from(count).unwrap_or(u32::MAX)).map(|n| (period * n, period * n + period / 2)).collect()
    }
}

impl InjectedFault {
    /// Whether the fault stays when everything else is healed.
    pub fn is_permanent(&self) -> bool {
        matches!(self, InjectedFault::NameOutage { is_permanent: true, .. })
    }

    pub fn changes_ring(&self) -> bool {
        matches!(
            self,
            InjectedFault::MembershipChange { .. }
                | InjectedFault::DeadMember { .. }
                | InjectedFault::ExpelledMember { .. }
                | InjectedFault::ReplicaCountChange { .. }
                | InjectedFault::WeightChange { .. }
        )
    }

    /// Whether acknowledged writes disappear from a disk.
    pub fn loses_data(&self) -> bool {
        matches!(
            self,
            InjectedFault::DiskWipe { .. }
                | InjectedFault::DamagedRecord { .. }
                | InjectedFault::DiskRollback { .. }
                | InjectedFault::DeadMember { .. }
                | InjectedFault::ExpelledMember { .. }
        )
    }
}

/// Hosts are numbered: first the nodes, then the clients, then the operator.
impl Scenario {
    pub fn client_host(&self, client: usize) -> HostId {
        HostId(self.nodes + client)
    }

    pub fn operator_host(&self) -> HostId {
        HostId(self.nodes + self.clients)
    }

    pub fn host_count(&self) -> usize {
        self.nodes + self.clients + 1
    }

    /// The keys of single reads and writes.
    pub fn single_keys(&self) -> &[ObjectKey] {
        &self.keys[..self.bulk_keys().len() - workload::NEIGHBOURS]
    }

    /// The keys of bulk operations. Scans use all plain keys.
    pub fn bulk_keys(&self) -> &[ObjectKey] {
        let short_lived = if self.region.is_some() { SHORT_LIVED_KEYS } else { 0 };
        &self.keys[..self.plain_keys().len() - short_lived - self.expiring_keys().len()]
    }

    /// The keys that are rewritten during GC rounds. Only a single cluster with ordered buckets has these keys.
    pub fn expiring_keys(&self) -> &[ObjectKey] {
        let count = if workload::is_ordered() && self.region.is_none() { workload::EXPIRING_KEYS } else { 0 };
        let plain = self.plain_keys();
        &plain[plain.len() - count..]
    }

    pub fn plain_keys(&self) -> &[ObjectKey] {
        &self.keys[..self.keys.partition_point(|key| key.bucket().properties().has_siblings())]
    }

    pub fn typed_keys(&self) -> &[ObjectKey] {
        &self.keys[self.plain_keys().len()..self.keys.len() - self.strict_keys().len()]
    }

    /// In half of the runs, all updates of the last typed key have this TTL.
    pub fn typed_ttl(&self) -> Option<(ObjectKey, Duration)> {
        let (key, mut rng) = (self.typed_keys().last()?, rng_for(self.run_seed(), "TTL of a typed key"));
        // A key that is extended expires only if its TTL is shorter than a pause between its updates.
        let millis = if self.extends_typed_ttl() { 200..=1_500 } else { 500..=8_000 };
        rng.random_bool(0.5).then(|| (key.clone(), Duration::from_millis(rng.random_range(millis))))
    }

    /// Whether the updates with [`Scenario::typed_ttl`] extend that TTL.
    pub fn extends_typed_ttl(&self) -> bool {
        rng_for(self.run_seed(), "extension of a TTL").random_bool(0.5)
    }

    pub fn keys_without_paxos(&self) -> &[ObjectKey] {
        &self.keys[..self.keys.len() - self.strict_keys().len()]
    }

    pub fn strict_keys(&self) -> &[ObjectKey] {
        &self.keys[self.keys.partition_point(|key| !key.bucket().properties().uses_paxos())..]
    }

    /// The buckets that get an index. Empty in a run without indexes.
    pub fn indexed_buckets(&self) -> BTreeSet<BucketName> {
        let keys = if workload::has_transactions() { self.strict_keys() } else { &self.keys };
        let buckets = keys.iter().map(|key| key.bucket().clone());
        buckets.filter(|bucket| workload::has_indexes() && bucket.properties().has_indexes()).collect()
    }

    /// How many clients use the plain keys.
    pub fn plain_clients(&self) -> usize {
        match self.strict {
            None => self.clients,
            Some(_) if self.is_large() => self.clients,
            Some(StrictRun::Ordinary) => usize::from(!workload::has_transactions()),
            Some(StrictRun::TwoLostDisks | StrictRun::RestoredCopies) => 0,
        }
    }

    /// The addresses that clients know at the start.
    pub fn seed_addresses(&self) -> Vec<String> {
        (0..self.nodes).map(|node| HostId(node).address().to_string()).collect()
    }

    pub fn load_start(&self) -> SimTime {
        SimTime::from_start(self.setup)
    }

    pub fn load_end(&self) -> SimTime {
        self.load_start() + self.load
    }

    /// The lowest and highest number of replicas that the key has during the run, if there are enough nodes.
    pub fn replica_counts(&self, key: &ObjectKey) -> RangeInclusive<usize> {
        let bucket = workload::bucket(key);
        let changes = self.faults.iter().filter_map(|scheduled| match scheduled.fault {
            InjectedFault::ReplicaCountChange { bucket: of, replicas } if of == bucket => Some(usize::from(replicas)),
            _ => None,
        });
        let initial = usize::from(workload::initial_replicas(bucket));
        changes.fold(initial..=initial, |range, count| *range.start().min(&count)..=*range.end().max(&count))
    }

    /// Whether the buckets have feeds. Some runs have none, because the reads of a feed repair replicas, and would hide bugs
    /// in handoff and anti-entropy.
    pub fn has_consumers(&self) -> bool {
        let share = if self.strict.is_some() && !workload::has_transactions() { 0.3 } else { 0.7 };
        let is_drawn = rng_for(self.seed, "consumers").random_bool(share) || has_turnover(self.seed);
        self.region.is_none() && (is_drawn || self.is_large())
    }

    /// Whether the change logs are trimmed within seconds, so that cursors expire.
    pub fn has_short_logs(&self) -> bool {
        !self.is_large() && rng_for(self.seed, "short logs").random_bool(if self.region.is_some() { 0.4 } else { 0.15 })
    }

    pub fn changes_ring(&self) -> bool {
        self.faults.iter().any(|scheduled| scheduled.fault.changes_ring())
    }

    /// The largest errors of wall clocks that the planned faults can cause.
    pub fn clock_errors(&self) -> ClockErrors {
        let (mut ahead, mut behind) = (BTreeMap::<usize, u64>::new(), BTreeMap::<usize, u64>::new());
        for ScheduledFault { fault, duration, .. } in &self.faults {
            let (node, millis) = match fault {
                InjectedFault::ClockJump { node, millis } => (node, *millis),
                InjectedFault::ClockDrift { node, millis } => (node, (*millis as f64 * duration.as_secs_f64()) as i64),
                _ => continue,
            };
            let errors = if millis > 0 { &mut ahead } else { &mut behind };
            *errors.entry(node.0).or_default() += millis.unsigned_abs();
        }
        let greatest = |errors: &BTreeMap<usize, u64>, rank: usize| {
            let mut errors: Vec<u64> = errors.values().copied().collect();
            errors.sort_unstable_by(|one, other| other.cmp(one));
            Duration::from_millis(errors.get(rank).copied().unwrap_or(0))
        };
        let all_correct = ahead.is_empty() && behind.is_empty();
        let own = ClockErrors {
            max_skew: greatest(&ahead, 0) + greatest(&behind, 0),
            behind: greatest(&behind, 0),
            common_time_ahead: if all_correct { Duration::ZERO } else { greatest(&ahead, 1) + CLOCK_TOLERANCE },
            ahead: ahead.into_keys().collect(),
        };
        // An expiry time from the clock of one region is compared with the clocks of another.
        self.region.iter().flat_map(|region| &region.other_clocks).fold(own, |sum, other| ClockErrors {
            max_skew: sum.max_skew + other.max_skew,
            behind: sum.behind.max(other.behind),
            common_time_ahead: sum.common_time_ahead.max(other.common_time_ahead),
            ahead: sum.ahead,
        })
    }
}

/// Whether nearly all members are replaced at the end of the load.
pub fn has_turnover(seed: u64) -> bool {
    rng_for(seed, "turnover").random_bool(0.06)
}
