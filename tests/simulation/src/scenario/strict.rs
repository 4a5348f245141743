//! Turns a scenario into one for strict keys. Such a run has further faults, which leave rounds of Paxos half done.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use starling_core::name::{BucketName, BucketType, ObjectKey};

use super::{InjectedFault, Scenario, ScheduledFault};
use crate::kernel::network::HostId;
use crate::kernel::rng::{SimRng, rng_for};
use crate::workload::{self, TRANSACTION_BEAT};

/// What a run with strict keys asks of the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StrictRun {
    Ordinary,
    /// Two members lose their disks. After the load, the operator reopens the closed partitions.
    TwoLostDisks,
    /// At the end, the operator restores all members from copies of their directories.
    RestoredCopies,
}

impl Scenario {
    /// The keys that the clients use in a run with transactions.
    pub fn transaction_keys(&self) -> Vec<ObjectKey> {
        self.strict_keys().iter().cloned().chain(self.key_in_second_bucket()).collect()
    }

    /// Half of the runs with transactions have one key in a bucket of the other strict type. No page or feed covers that
    /// key, so it is not in [`Scenario::keys`].
    pub fn key_in_second_bucket(&self) -> Option<ObjectKey> {
        let mut rng = rng_for(self.seed, "second bucket");
        (workload::has_transactions() && rng.random_bool(0.5)).then(|| {
            // The name decides whether the key sorts first and gets intents, or sorts last and is the home.
            let name = if rng.random_bool(0.5) { "accounts" } else { "wallets" };
            let bucket_type = if workload::is_ordered() { BucketType::Strict } else { BucketType::OrderedStrict };
            let bucket = name.parse::<BucketName>().expect("a valid name").with_type(bucket_type);
            ObjectKey::new(bucket, "other").expect("a valid key")
        })
    }

    pub(super) fn make_strict(&mut self) {
        let rng = &mut rng_for(self.seed, "strict faults");
        self.keys.extend(workload::strict_keys());
        self.faults.iter_mut().for_each(|scheduled| adapt(&mut scheduled.fault));
        if rng.random_bool(0.5) {
            self.add_write_stall(rng);
        }
        if rng.random_bool(0.3) {
            self.add_short_crashes(rng);
        }
        if workload::has_transactions() {
            self.add_faults_during_commits(rng);
        } else if workload::is_ordered() {
            self.add_unchosen_tombstones(&mut rng_for(self.seed, "unchosen tombstones"));
        }
        let allows_damage =
            !self.faults.iter().any(|ScheduledFault { fault, .. }| fault.loses_data() || fault.is_permanent());
        if allows_damage && rng.random_bool(0.3) {
            let damage = damaged_record(HostId(rng.random_range(0..self.members)), rng);
            self.add(self.any_start(self.load / 3, rng), Duration::ZERO, damage);
        }
        // A majority of the members has to remain, to register the new disks.
        self.strict = Some(if self.members >= 5 && rng.random_bool(0.2) {
            self.add_two_lost_disks(rng);
            StrictRun::TwoLostDisks
        } else if self.changes_ring() && rng.random_bool(0.15) {
            StrictRun::RestoredCopies
        } else {
            StrictRun::Ordinary
        });
    }

    /// A promise needs no disk. So rounds pass their first phase, and only one node accepts their proposals.
    fn add_write_stall(&mut self, rng: &mut SimRng) {
        let spared = rng.random_range(0..self.members);
        let nodes = (0..self.nodes).filter(|node| *node != spared).map(HostId).collect();
        let duration = Duration::from_millis(rng.random_range(1_000..6_000));
        self.add(self.any_start(duration, rng), duration, InjectedFault::WriteStall { nodes });
    }

    /// In a quarter of the runs, one member stores none of the first values. Then only one member accepts proposals. So a
    /// majority may show no value for a key whose delete is not chosen (R57).
    fn add_unchosen_tombstones(&mut self, rng: &mut SimRng) {
        if !rng.random_bool(0.25) {
            return;
        }
        let mut members: Vec<HostId> = (0..self.members).map(HostId).collect();
        members.shuffle(rng);
        let step = Duration::from_secs(4);
        self.add(Duration::ZERO, step * 2, InjectedFault::WriteStall { nodes: [members[0]].into() });
        self.add(step, step, InjectedFault::WriteStall { nodes: members[2..].iter().copied().collect() });
    }

    /// The nodes are back while the rounds that they have promised are still running.
    fn add_short_crashes(&mut self, rng: &mut SimRng) {
        for _ in 0..rng.random_range(2..=5) {
            let (node, duration) = (HostId(rng.random_range(0..self.members)), Duration::from_millis(20));
            self.add(self.any_start(duration, rng), duration, InjectedFault::Kill { node });
        }
    }

    /// Coordinators crash and disks fill up while transactions hold their intents.
    fn add_faults_during_commits(&mut self, rng: &mut SimRng) {
        if rng.random_bool(0.4) {
            for _ in 0..rng.random_range(2..=4) {
                let (node, duration) = (HostId(rng.random_range(0..self.members)), Duration::from_millis(500));
                self.add(self.start_after_beat(duration, rng), duration, InjectedFault::Kill { node });
            }
        }
        if rng.random_bool(0.2) {
            let duration = Duration::from_secs(3);
            let start = self.start_after_beat(duration, rng);
            // The full disks of these nodes still take deletes.
            for node in (0..self.members).step_by(2).map(HostId) {
                self.add(start, duration, InjectedFault::FullDisk { node });
            }
        }
    }

    fn start_after_beat(&self, duration: Duration, rng: &mut SimRng) -> Duration {
        let beat = (self.setup + self.any_start(duration, rng)).div_duration_f64(TRANSACTION_BEAT) as u32;
        (TRANSACTION_BEAT * beat + Duration::from_millis(rng.random_range(5..40))).saturating_sub(self.setup)
    }

    /// The first three nodes are in different zones, so they share partitions. One of them misses some writes, and the other
    /// two then lose these writes.
    fn add_two_lost_disks(&mut self, rng: &mut SimRng) {
        self.faults.retain(|ScheduledFault { fault, .. }| {
            !(fault.loses_data() || fault.changes_ring() || fault.is_permanent())
        });
        let mut nodes = [0, 1, 2].map(HostId);
        nodes.shuffle(rng);
        let ([stale, first, second], step) = (nodes, Duration::from_secs(2));
        let start = self.any_start(step * 6, rng);
        self.add(start, step, InjectedFault::Kill { node: stale });
        self.add(start + step, step / 4, InjectedFault::DiskWipe { node: first });
        let delay = if rng.random_bool(0.6) { Duration::ZERO } else { step.mul_f64(rng.random_range(0.0..3.0)) };
        let loss = match rng.random_range(0..4) {
            0 => InjectedFault::DeadMember { node: second, replacement: None },
            1 => damaged_record(second, rng),
            _ => InjectedFault::DiskWipe { node: second },
        };
        self.add(start + step + delay, step / 4, loss);
    }

    fn any_start(&self, duration: Duration, rng: &mut SimRng) -> Duration {
        (self.load - duration).mul_f64(rng.random_range(0.0..1.0))
    }

    fn add(&mut self, start: Duration, duration: Duration, fault: InjectedFault) {
        self.faults.push(ScheduledFault { number: 0, start: self.load_start() + start, duration, fault });
    }
}

fn damaged_record(node: HostId, rng: &mut SimRng) -> InjectedFault {
    InjectedFault::DamagedRecord { node, position: rng.random_range(0.0..1.0) }
}

fn adapt(fault: &mut InjectedFault) {
    if let InjectedFault::ReplicaCountChange { bucket, .. } = fault
        && *bucket == workload::CARTS
    {
        *bucket = workload::STRICT;
    }
}
