//! Draws a scenario from its seed. Ring changes and setting changes have their own random streams, so that editing the
//! rules for one part of the scenario does not change the other parts.

mod operator;
mod regions;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use starling_core::settings::Setting;

use super::{DAY, InjectedFault, PartitionShape, Scenario, ScheduledFault, has_turnover};
use crate::kernel::network::{HostId, Link, LinkQuality};
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time::SimTime;
use crate::name_service::NameOutage;
use crate::workload;

const SETUP: Duration = Duration::from_secs(4);
/// The setup time of a run with early faults. These faults occur during the first [`EARLY_FAULTS`] of the setup.
const SETUP_WITH_FAULTS: Duration = Duration::from_secs(45);
const EARLY_FAULTS: Duration = Duration::from_secs(8);
/// The indexes exist after this much of the load. Creating one needs a majority of the members.
const INDEX_CREATION: Duration = Duration::from_secs(3);
/// The ring never shrinks below this size, so that each key keeps three replicas.
const MIN_MEMBERS: usize = 3;
/// Half of the runs with bursts have only the faults that test retries.
const RUNS_PER_RETRY_FAULTS: u64 = 2 * workload::RUNS_PER_BURSTS;

impl Scenario {
    pub fn from_seed(seed: u64, is_strict: bool) -> Scenario {
        let mut rng = rng_for(seed, "plan");
        let members = *[3, 4, 5, 5, 5, 6].choose(&mut rng).expect("not empty");
        let mut moves = rng_for(seed, "moves");
        let nodes = if moves.random_bool(0.4) { members + moves.random_range(1..=2) } else { members };
        let has_turnover = has_turnover(seed);
        let nodes = if has_turnover { members + 2 } else { nodes };
        let clients = rng.random_range(2..=5);
        let operations = rng.random_range(20..=120);
        let has_early_faults = rng.random_bool(0.15);
        let mut naming = rng_for(seed, "names");
        let has_names = naming.random_bool(0.5);
        let early_outage = (has_names && naming.random_bool(0.2)).then(|| early_name_outage(&mut naming));
        let has_late_outage = has_names && early_outage.is_none() && naming.random_bool(0.5);
        let mut clocks = rng_for(seed, "a clock far ahead");
        let has_wrong_clock = clocks.random_bool(0.25);
        // A strict tombstone stays for about 15 seconds.
        let shortest_load = if is_strict { 20_000 } else { 8_000 };
        let mut scenario = Scenario {
            seed,
            nodes,
            members,
            clients,
            operations,
            active_clients: clients,
            active_operations: operations,
            keys: (0..rng.random_range(1..=6)).map(|number| workload::key(number, &mut rng)).collect(),
            strict: None,
            region: None,
            max_siblings: if rng.random_bool(0.2) { 3 } else { 100 },
            expiring_puts: if has_wrong_clock { 0.6 } else { 0.2 },
            has_names,
            link_quality: usual_link_quality(&mut rng),
            load: Duration::from_millis(rng.random_range(shortest_load..=30_000)),
            setup: if has_early_faults || early_outage.is_some() { SETUP_WITH_FAULTS } else { SETUP },
            faults: Vec::new(),
        };
        scenario.keys.extend(workload::neighbours(&scenario.keys[0]));
        if workload::is_ordered() {
            scenario.keys.extend(workload::expiring_keys(scenario.keys[0].bucket()));
        }
        if has_early_faults {
            scenario.faults = (0..rng.random_range(1..=2)).map(|_| scenario.early_fault(&mut rng)).collect();
        }
        let loses_data = scenario.add_overlapping_faults(&mut rng);
        scenario.faults.extend(scenario.membership_changes(&mut moves));
        if !loses_data {
            scenario.faults.extend(scenario.dead_member(&mut rng_for(seed, "replacement")));
        }
        scenario.faults.extend(scenario.rule_changes(&mut rng_for(seed, "rules")));
        scenario.faults.extend(scenario.setting_changes(&mut rng_for(seed, "settings")));
        let mut silence = rng_for(seed, "silence");
        let silent = scenario.silent_connections(&mut silence);
        // Requests must succeed despite these faults. Other faults would excuse failed requests, so some runs drop
        // them.
        let must_succeed = !silent.is_empty() || has_wrong_clock || early_outage.is_some() || has_late_outage;
        if must_succeed && silence.random_bool(0.4) {
            scenario.faults.clear();
        }
        scenario.faults.extend(silent);
        if has_wrong_clock {
            scenario.faults.push(scenario.clock_ahead(&mut clocks));
        }
        if has_turnover {
            scenario.add_turnover();
        }
        scenario.faults.extend(early_outage);
        if has_late_outage {
            scenario.faults.extend(scenario.name_outage(&mut naming));
        }
        if !is_strict && (workload::is_ordered() || workload::has_indexes()) {
            scenario.add_missed_writes(&mut rng_for(seed, "missed writes"));
        }
        if !is_strict && !workload::has_tables() && seed.is_multiple_of(RUNS_PER_RETRY_FAULTS) {
            scenario.faults = scenario.faults_for_retries(&mut rng_for(seed, "retries"));
            // On a slow link, a burst would take longer than `reap_after`, and its retry would be refused for its age.
            scenario.link_quality = LinkQuality::HEALTHY;
        }
        if is_strict {
            scenario.make_strict();
        }
        if workload::has_tables() {
            // The checks of tables would report lost data, or a retry window that a clock jump has shortened, as a violation.
            scenario.faults.retain(|ScheduledFault { fault, .. }| {
                !fault.loses_data() && !matches!(fault, InjectedFault::ClockJump { .. })
            });
        }
        scenario.faults.sort_by_key(|scheduled| scheduled.start);
        scenario.faults.iter_mut().enumerate().for_each(|(number, scheduled)| scheduled.number = number);
        scenario
    }

    /// Adds random faults, and returns whether one of them loses data. At most one fault does, because two could
    /// destroy all replicas of a write.
    fn add_overlapping_faults(&mut self, rng: &mut SimRng) -> bool {
        let mut loses_data = false;
        for _ in 0..rng.random_range(1..=8) {
            let (scheduled, companion) = self.fault_during_load(rng);
            if scheduled.fault.loses_data() && std::mem::replace(&mut loses_data, true) {
                continue;
            }
            self.faults.push(scheduled);
            self.faults.extend(companion);
        }
        loses_data
    }

    /// Draws a fault, and sometimes a second fault that hits the same node at the same time.
    fn fault_during_load(&self, rng: &mut SimRng) -> (ScheduledFault, Option<ScheduledFault>) {
        let load = self.load.as_millis() as u64;
        let start = rng.random_range(0..load.saturating_sub(2_000).max(1));
        let time_left = load - start;
        let fault = self.any_fault(rng);
        let duration = match fault {
            // End early enough that some load follows, because the old copy is restored only when the fault ends.
            InjectedFault::DiskRollback { .. } => rng.random_range(time_left / 5..=time_left * 3 / 5),
            // Make a flapping partition long enough for several periods.
            InjectedFault::Partition { period: Some(_), .. } => time_left.clamp(500, 14_000),
            _ => rng.random_range(200..=time_left.clamp(500, 14_000)),
        };
        let start = self.load_start() + Duration::from_millis(start);
        let duration = Duration::from_millis(duration);
        let companion = companion(&fault, rng).map(|fault| ScheduledFault { number: 0, start, duration, fault });
        (ScheduledFault { number: 0, start, duration, fault }, companion)
    }

    /// A fault while the cluster is created. It must not lose a disk: before the first layout, no peer could notice the
    /// loss.
    fn early_fault(&self, rng: &mut SimRng) -> ScheduledFault {
        let half = EARLY_FAULTS.as_millis() as u64 / 2;
        let start = SimTime::from_start(Duration::from_millis(rng.random_range(0..half)));
        let duration = Duration::from_millis(rng.random_range(200..=half));
        let fault = loop {
            let fault = self.any_fault(rng);
            if !fault.loses_data() {
                break fault;
            }
        };
        ScheduledFault { number: 0, start, duration, fault }
    }

    /// Only runs with spare nodes have membership changes. At least [`MIN_MEMBERS`] members remain.
    fn membership_changes(&self, rng: &mut SimRng) -> Vec<ScheduledFault> {
        let mut spare: Vec<HostId> = (self.members..self.nodes).map(HostId).collect();
        let mut members: Vec<HostId> = (0..self.members).map(HostId).collect();
        let mut changes = Vec::new();
        if spare.is_empty() {
            return changes;
        }
        for start in self.starts_of_changes(rng.random_range(1..=3), rng) {
            let count = rng.random_range(0..=spare.len());
            let joins: BTreeSet<HostId> = spare.drain(..count).collect();
            members.shuffle(rng);
            let most = (members.len() + joins.len()).saturating_sub(MIN_MEMBERS).min(members.len()).min(2);
            let leaves: BTreeSet<HostId> = members.drain(..rng.random_range(0..=most)).collect();
            members.extend(&joins);
            if !joins.is_empty() || !leaves.is_empty() {
                changes.push(self.until_load_end(start, InjectedFault::MembershipChange { joins, leaves }));
            }
        }
        changes
    }

    /// Two nodes join and all members but one leave, near the end of the load. Most keys then have only new primaries, and
    /// few later writes hide what the change has lost.
    fn add_turnover(&mut self) {
        let (joins, leaves) =
            ((self.members..self.nodes).map(HostId).collect(), (1..self.members).map(HostId).collect());
        let start = self.load - Duration::from_secs(2);
        self.faults.retain(|scheduled| !scheduled.fault.changes_ring());
        self.faults.push(self.until_load_end(start, InjectedFault::MembershipChange { joins, leaves }));
    }

    /// In a quarter of the runs, only two members run for a while. One or both go down as the others return. Acknowledged
    /// writes are then on only one running node, or on none (R55, R56).
    fn add_missed_writes(&mut self, rng: &mut SimRng) {
        if self.members <= MIN_MEMBERS || !rng.random_bool(0.25) {
            return;
        }
        let mut members: Vec<HostId> = (0..self.members).map(HostId).collect();
        members.shuffle(rng);
        let (writers, absent) = members.split_at(2);
        let duration = (self.load - INDEX_CREATION) / 2;
        let kill = |node: &HostId, start| ScheduledFault {
            number: 0,
            start,
            duration,
            fault: InjectedFault::Kill { node: *node },
        };
        let start = self.load_start() + INDEX_CREATION;
        self.faults = absent.iter().map(|node| kill(node, start)).collect();
        let killed = if rng.random_bool(0.7) { &writers[..1] } else { writers };
        self.faults.extend(killed.iter().map(|node| kill(node, start + duration)));
    }

    /// In the first half of the load, some primaries miss the writes of others, but still reach a majority. In the second half,
    /// nodes pause so briefly that the requests which wait for them keep their connections (R66).
    fn faults_for_retries(&self, rng: &mut SimRng) -> Vec<ScheduledFault> {
        const PAUSE_EVERY: Duration = Duration::from_secs(2);
        let half = self.load / 2;
        let mut members: Vec<HostId> = (0..self.members).map(HostId).collect();
        members.shuffle(rng);
        let cuts = majority_ring(&members).into_iter().collect();
        let fault = InjectedFault::Partition { shape: PartitionShape::MajorityRing, cuts, period: None };
        let partition = ScheduledFault { number: 0, start: self.load_start(), duration: half, fault };
        let pauses = (0..half.div_duration_f32(PAUSE_EVERY) as u32).map(|turn| ScheduledFault {
            number: 0,
            start: self.load_start() + half + PAUSE_EVERY * turn,
            duration: Duration::from_millis(rng.random_range(600..1_200)),
            fault: InjectedFault::Pause { node: HostId(rng.random_range(0..self.members)) },
        });
        pauses.chain([partition]).collect()
    }

    /// Draws the permanent loss of a member in a quarter of the runs, provided that [`MIN_MEMBERS`] members remain,
    /// counting the replacement.
    fn dead_member(&self, rng: &mut SimRng) -> Option<ScheduledFault> {
        if !rng.random_bool(0.25) {
            return None;
        }
        let (mut joining, mut leaving): (BTreeSet<HostId>, BTreeSet<HostId>) = Default::default();
        for scheduled in &self.faults {
            if let InjectedFault::MembershipChange { joins, leaves } = &scheduled.fault {
                joining.extend(joins);
                leaving.extend(leaves);
            }
        }
        let staying: Vec<HostId> = (0..self.members).map(HostId).filter(|node| !leaving.contains(node)).collect();
        let node = *staying.choose(rng)?;
        let replacement = (self.members..self.nodes).map(HostId).find(|spare| !joining.contains(spare));
        let remaining = self.members + joining.len() + usize::from(replacement.is_some()) - leaving.len() - 1;
        let start = self.starts_of_changes(1, rng)[0];
        (remaining >= MIN_MEMBERS).then(|| self.until_load_end(start, InjectedFault::DeadMember { node, replacement }))
    }

    /// Changes of replica counts and weights, in a quarter of the runs.
    fn rule_changes(&self, rng: &mut SimRng) -> Vec<ScheduledFault> {
        if !rng.random_bool(0.25) {
            return Vec::new();
        }
        let leaves = |node: &HostId| {
            self.faults.iter().any(|scheduled| match &scheduled.fault {
                InjectedFault::MembershipChange { leaves, .. } => leaves.contains(node),
                InjectedFault::DeadMember { node: dead, .. } => dead == node,
                _ => false,
            })
        };
        let staying: Vec<HostId> = (0..self.members).map(HostId).filter(|node| !leaves(node)).collect();
        let mut replica_counts: BTreeMap<&'static str, u8> =
            workload::BUCKETS.into_iter().map(|bucket| (bucket, workload::initial_replicas(bucket))).collect();
        let starts = self.starts_of_changes(rng.random_range(1..=2), rng);
        let changes = starts.into_iter().filter_map(|start| {
            let fault = if rng.random_bool(0.7) {
                let bucket = *workload::BUCKETS.choose(rng)?;
                let replicas = replica_counts.get_mut(bucket)?;
                *replicas = if *replicas == 3 { 2 } else { 3 };
                InjectedFault::ReplicaCountChange { bucket, replicas: *replicas }
            } else {
                InjectedFault::WeightChange { node: *staying.choose(rng)?, weight: rng.random_range(2..=4) }
            };
            Some(self.until_load_end(start, fault))
        });
        changes.collect()
    }

    fn setting_changes(&self, rng: &mut SimRng) -> Vec<ScheduledFault> {
        const VALUES: [(Setting, Option<&str>); 7] = [
            (Setting::R, Some("one")),
            (Setting::R, Some("all")),
            (Setting::R, None),
            (Setting::W, Some("2")),
            (Setting::Ttl, Some("60000")),
            (Setting::MaxSiblings, Some("50")),
            (Setting::MaxObjectSize, Some("9999")),
        ];
        if !rng.random_bool(0.3) {
            return Vec::new();
        }
        let starts = self.starts_of_changes(rng.random_range(1..=5), rng);
        let changes = starts.into_iter().filter_map(|start| {
            let (setting, value) = *VALUES.choose(rng)?;
            let node = HostId(rng.random_range(0..self.members));
            Some(self.until_load_end(start, InjectedFault::SettingChange { node, setting, value }))
        });
        changes.collect()
    }

    /// Draws up to three faults that silence connections, in a quarter of the runs.
    fn silent_connections(&self, rng: &mut SimRng) -> Vec<ScheduledFault> {
        if !rng.random_bool(0.25) {
            return Vec::new();
        }
        let starts = self.starts_of_changes(rng.random_range(1..=3), rng);
        let silence = |start| {
            let (a, b) = self.two_nodes(rng);
            let client = self.client_host(rng.random_range(0..self.clients));
            let nodes: Vec<HostId> = (0..self.nodes).map(HostId).collect();
            let (one_end, other_end) = match rng.random_range(0..6) {
                0..2 => (vec![a], vec![b]),
                2 => (vec![client], vec![b]),
                3 => (vec![client], nodes),
                _ => (nodes.clone(), nodes),
            };
            let links = match rng.random_range(0..4) {
                0..2 => both_ways(&one_end, &other_end),
                2 => one_way(&one_end, &other_end),
                _ => one_way(&other_end, &one_end),
            };
            let only = (one_end == [a] && rng.random_bool(0.5)).then(|| rng.random_range(0.0..1.0));
            let fault = InjectedFault::SilentConnections { links: links.into_iter().collect(), only };
            ScheduledFault { number: 0, start: self.load_start() + start, duration: Duration::ZERO, fault }
        };
        starts.into_iter().map(silence).collect()
    }

    /// Draws a clock that is ahead for most of the load. The error is either small enough for the node to work as
    /// usual, or days to years.
    fn clock_ahead(&self, rng: &mut SimRng) -> ScheduledFault {
        let node = HostId(rng.random_range(0..self.members));
        let start = Duration::from_millis(rng.random_range(0..self.load.as_millis() as u64 / 4));
        let millis =
            if rng.random_bool(0.5) { rng.random_range(4_000..=9_500) } else { rng.random_range(1..=3_650) * DAY };
        self.until_load_end(start, InjectedFault::ClockJump { node, millis })
    }

    /// Draws a DNS outage, often with a restart of all nodes during the outage.
    fn name_outage(&self, rng: &mut SimRng) -> Vec<ScheduledFault> {
        let (outage, restarts) = (any_name_outage(rng), rng.random_bool(0.6));
        let begin = self.starts_of_changes(1, rng)[0] / 2;
        // The outage can be permanent only if no node needs DNS. A node with a new disk, or a node that joins, has no
        // stored addresses of its peers.
        let needs_names = |scheduled: &ScheduledFault| scheduled.fault.loses_data() || scheduled.fault.changes_ring();
        let is_permanent = self.nodes == self.members && !self.faults.iter().any(needs_names);
        let mut faults = vec![self.until_load_end(begin, InjectedFault::NameOutage { outage, is_permanent })];
        if restarts {
            let nodes = (0..self.nodes).map(HostId).collect();
            let start = self.load_start() + begin + Duration::from_millis(rng.random_range(10..1_000));
            let duration = Duration::from_millis(rng.random_range(200..2_000));
            let fault = InjectedFault::PowerLoss { nodes, unsynced_kept: rng.random_range(0.0..=1.0) };
            faults.push(ScheduledFault { number: 0, start, duration, fault });
        }
        faults
    }

    /// Draws sorted start times, relative to the start of the load. They lie in its first half, so that each change has
    /// time to take effect.
    fn starts_of_changes(&self, count: usize, rng: &mut SimRng) -> Vec<Duration> {
        let half = self.load.as_millis() as u64 / 2;
        let mut starts: Vec<u64> = (0..count).map(|_| rng.random_range(0..half)).collect();
        starts.sort_unstable();
        starts.into_iter().map(Duration::from_millis).collect()
    }

    fn until_load_end(&self, start: Duration, fault: InjectedFault) -> ScheduledFault {
        ScheduledFault { number: 0, start: self.load_start() + start, duration: self.load - start, fault }
    }

    fn any_fault(&self, rng: &mut SimRng) -> InjectedFault {
        let node = HostId(rng.random_range(0..self.nodes));
        // Faults that lose data need a member, because nodes that have not joined have no data.
        let member = HostId(node.0 % self.members);
        match rng.random_range(0..100) {
            0..30 => self.partition(rng),
            30..36 => InjectedFault::Kill { node },
            36..48 => {
                InjectedFault::PowerLoss { nodes: self.some_nodes(rng), unsynced_kept: rng.random_range(0.0..=1.0) }
            }
            48..56 => InjectedFault::Pause { node },
            56..62 => InjectedFault::Restart { node },
            62..70 => InjectedFault::DegradedLinks { links: self.some_links(rng), quality: bad_link_quality(rng) },
            70..73 => InjectedFault::ConnectionResets { between: self.two_nodes(rng) },
            73..78 => InjectedFault::SlowDisk { node, factor: rng.random_range(10..=400) },
            78..82 => InjectedFault::FailingSync { node, unsynced_kept: rng.random_range(0.0..=1.0) },
            82..85 => InjectedFault::FullDisk { node },
            85..87 => InjectedFault::ClockJump { node, millis: rng.random_range(-60_000..=60_000) },
            87..89 => InjectedFault::ClockDrift { node, millis: rng.random_range(-300..=300) },
            89..91 => InjectedFault::DiskWipe { node: member },
            91..93 => InjectedFault::DamagedRecord { node: member, position: rng.random_range(0.0..1.0) },
            _ => InjectedFault::DiskRollback { node: member, stopped: rng.random_bool(0.6) },
        }
    }

    fn partition(&self, rng: &mut SimRng) -> InjectedFault {
        let shapes = [
            PartitionShape::OneNode,
            PartitionShape::Halves,
            PartitionShape::MajorityRing,
            PartitionShape::Bridge,
            PartitionShape::OneWay,
            PartitionShape::FromClients,
            PartitionShape::AloneWithClients,
            PartitionShape::AloneWithClients,
            PartitionShape::DeafNode,
            PartitionShape::DeafNode,
        ];
        let shape = *shapes.choose(rng).expect("not empty");
        let mut nodes: Vec<HostId> = (0..self.nodes).map(HostId).collect();
        nodes.shuffle(rng);
        let clients: Vec<HostId> = (0..self.clients).map(|client| self.client_host(client)).collect();
        let mut cuts: BTreeSet<Link> = self.cuts(shape, &nodes, &clients, rng).into_iter().collect();
        let may_cut_clients = matches!(shape, PartitionShape::OneNode | PartitionShape::Halves);
        if may_cut_clients && rng.random_bool(0.5) {
            cuts.extend(both_ways(&nodes[..1], &clients));
        }
        let flapping = match shape {
            // Flap often: in each period the isolated node starts a new history as a fallback.
            PartitionShape::AloneWithClients => 0.7,
            // Always flap: connections without answers are soon closed, and each period opens new connections.
            PartitionShape::DeafNode => 1.0,
            _ => 0.3,
        };
        let period = rng.random_bool(flapping).then(|| Duration::from_millis(rng.random_range(2_000..=6_000)));
        InjectedFault::Partition { shape, cuts, period }
    }

    fn cuts(&self, shape: PartitionShape, nodes: &[HostId], clients: &[HostId], rng: &mut SimRng) -> Vec<Link> {
        let half = nodes.len() / 2;
        match shape {
            PartitionShape::OneNode => both_ways(&nodes[..1], &nodes[1..]),
            PartitionShape::Halves => both_ways(&nodes[..half], &nodes[half..]),
            PartitionShape::Bridge => both_ways(&nodes[..half], &nodes[half + 1..]),
            PartitionShape::MajorityRing => majority_ring(nodes),
            PartitionShape::OneWay => {
                let split = rng.random_range(1..nodes.len());
                one_way(&nodes[..split], &nodes[split..])
            }
            PartitionShape::DeafNode => one_way(&nodes[1..], &nodes[..1]),
            PartitionShape::FromClients => both_ways(&nodes[..rng.random_range(1..=nodes.len())], clients),
            PartitionShape::AloneWithClients => {
                let side: Vec<HostId> = clients.iter().copied().chain([nodes[0]]).collect();
                both_ways(&side, &nodes[1..])
            }
        }
    }

    fn some_nodes(&self, rng: &mut SimRng) -> BTreeSet<HostId> {
        let count = if rng.random_bool(0.2) { self.nodes } else { rng.random_range(1..=2) };
        let mut nodes: Vec<HostId> = (0..self.nodes).map(HostId).collect();
        nodes.shuffle(rng);
        nodes.into_iter().take(count).collect()
    }

    /// Draws all links, all links of one node, or only the outgoing links of one node.
    fn some_links(&self, rng: &mut SimRng) -> BTreeSet<Link> {
        let hosts: Vec<HostId> = (0..self.nodes + self.clients).map(HostId).collect();
        let node = HostId(rng.random_range(0..self.nodes));
        let links = match rng.random_range(0..3) {
            0 => both_ways(&[node], &hosts),
            1 => both_ways(&hosts, &hosts),
            _ => one_way(&[node], &hosts),
        };
        links.into_iter().collect()
    }

    fn two_nodes(&self, rng: &mut SimRng) -> (HostId, HostId) {
        let a = rng.random_range(0..self.nodes);
        let b = (a + rng.random_range(1..self.nodes)) % self.nodes;
        (HostId(a), HostId(b))
    }
}

/// Draws a DNS outage during the first start of the nodes.
fn early_name_outage(rng: &mut SimRng) -> ScheduledFault {
    let fault = InjectedFault::NameOutage { outage: any_name_outage(rng), is_permanent: false };
    let duration = EARLY_FAULTS.mul_f64(rng.random_range(0.1..=1.0));
    ScheduledFault { number: 0, start: SimTime::default(), duration, fault }
}

fn any_name_outage(rng: &mut SimRng) -> NameOutage {
    NameOutage {
        // Pick one of the first nodes, because they are the seeds.
        only: rng.random_bool(0.2).then(|| HostId(rng.random_range(0..MIN_MEMBERS))),
        is_silent: rng.random_bool(0.5),
        hosts_know_themselves: rng.random_bool(0.6),
    }
}

/// Draws a second fault for a deaf node. A deaf node forwards writes but never hears that they were applied; the second
/// fault keeps it from applying them itself.
fn companion(fault: &InjectedFault, rng: &mut SimRng) -> Option<InjectedFault> {
    let InjectedFault::Partition { shape: PartitionShape::DeafNode, cuts, .. } = fault else { return None };
    let (_, node) = *cuts.first()?;
    Some(match rng.random_range(0..3) {
        0 => InjectedFault::ClockJump { node, millis: rng.random_range(10_000..=60_000) },
        _ => InjectedFault::FullDisk { node },
    })
}

fn both_ways(a: &[HostId], b: &[HostId]) -> Vec<Link> {
    one_way(a, b).into_iter().chain(one_way(b, a)).collect()
}

fn one_way(from: &[HostId], to: &[HostId]) -> Vec<Link> {
    let pairs = from.iter().flat_map(|from| to.iter().map(|to| (*from, *to)));
    pairs.filter(|(from, to)| from != to).collect()
}

/// Cuts each node off from the node opposite it on the ring. With three nodes, cuts only one pair.
fn majority_ring(nodes: &[HostId]) -> Vec<Link> {
    let count = nodes.len();
    let opposite = |index: usize| (index + count / 2) % count;
    let cut_nodes = if count < 4 { 1 } else { count };
    (0..cut_nodes).flat_map(|index| both_ways(&[nodes[index]], &[nodes[opposite(index)]])).collect()
}

/// Draws the quality of the network without faults. It is good in most runs, and slow or lossy in some.
fn usual_link_quality(rng: &mut SimRng) -> LinkQuality {
    match rng.random_range(0..10) {
        0..6 => LinkQuality::HEALTHY,
        6..8 => {
            LinkQuality { delay: Duration::from_millis(10), jitter: Duration::from_millis(10), ..LinkQuality::HEALTHY }
        }
        8 => LinkQuality { loss: 0.02, ..LinkQuality::HEALTHY },
        _ => LinkQuality { jitter: Duration::from_millis(20), ..LinkQuality::HEALTHY },
    }
}

fn bad_link_quality(rng: &mut SimRng) -> LinkQuality {
    LinkQuality {
        delay: Duration::from_millis(rng.random_range(0..400)),
        jitter: Duration::from_millis(rng.random_range(0..200)),
        loss: rng.random_range(0.0..0.4),
    }
}
