//! The witness sees every synced batch on every disk, and every message. It keeps its own [`Ledger`] of all writes, and
//! reports a violation as soon as a disk or a message contradicts an [`Invariant`].
//!
//! It knows what no node and no client can know: which dots exist, which disks have synced them, and which of them were
//! superseded by a write that had seen them. It uses the product's types, but none of its decision logic.
//!
//! This file follows the disks. For each synced record, `records.rs` checks its siblings and its hash tree, `hints.rs`
//! its hints, `tombstones.rs` the removal of tombstones, and `durability.rs` how many disks have an acknowledged write.
//! `ring_changes.rs` checks that new primaries have all data, and `messages.rs` checks what nodes send. `freshness.rs`
//! compares the answers of reads and scans with the disks, and `retries.rs` checks that a late retry is not applied.
//! `conditions.rs` checks the verdicts on conditional writes. Strict keys have ballots instead of dots, and `strict.rs` checks those.
//!
//! Each region has its own witness. `regions.rs`, `shipments.rs` and `drains.rs` have the checks that span regions.
//! `rollbacks.rs` follows a whole cluster back to a snapshot. `indexes.rs` checks the queries of secondary indexes, and
//! `completeness.rs` says which values a query or a range delete must find.

mod completeness;
mod conditions;
mod disk_mirror;
mod drains;
mod durability;
mod freshness;
mod hints;
mod indexes;
mod invariant;
mod ledger;
mod messages;
mod old_copies;
mod placement;
mod quorum_size;
mod receipts;
mod records;
mod regions;
mod retries;
mod ring_changes;
mod ring_log;
mod rollbacks;
mod seen_runs;
mod shipments;
mod strict;
mod tombstones;
mod typed_expiry;
mod typed_writes;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use starling_checker::ValueId;
use starling_core::clock::{Clock, History};
use starling_core::ids::{DirectoryId, NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::layout::LayoutVersion;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::ring::{Epoch, Membership, Ring};
use starling_core::wall::WallTime;
use starling_proto::control::NodeStanding;
use starling_storage::inspect::HeldRecord;
use starling_storage::{Batch, Identity, MemoryDisk, Space, inspect};

use crate::availability::Timeline;
use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};
use crate::message_decoder::CallId;
use crate::names::Names;
use crate::scenario::Scenario;
use crate::transcript::Transcript;

use conditions::ConditionalWrite;
pub use disk_mirror::DiskMirror;
use disk_mirror::LostDisks;
use indexes::IndexCall;
pub use invariant::Invariant;
pub use ledger::Ledger;
use messages::PendingCall;
pub use quorum_size::QuorumSize;
use regions::RegionClaim;
use retries::SentAttempts;
use ring_log::RingLog;
pub use rollbacks::ClusterState;
pub use seen_runs::RollbackDetection;
use seen_runs::SeenRuns;
use shipments::Shipments;
use strict::StrictKeys;
use typed_writes::TypedWrite;

#[derive(Debug, Clone)]
pub struct Violation {
    pub at: SimTime,
    pub invariant: Invariant,
    pub what: String,
}

/// How many violations of each invariant are reported. Further violations are only counted.
const MAX_REPORTED: u64 = 3;

type Clocks = BTreeMap<ObjectKey, Clock>;

/// Nodes are identified by their index, which is also the number of their host.
pub struct Witness {
    ring_log: RingLog,
    /// What each node held when it synced the start of a new layout.
    held_at_layout: BTreeMap<(LayoutVersion, usize), Clocks>,
    /// What each node held when it synced the registration of a new directory.
    held_at_registration: BTreeMap<(DirectoryId, usize), Clocks>,
    disks: Vec<DiskMirror>,
    /// The disk that each mirror follows.
    originals: BTreeMap<usize, MemoryDisk>,
    /// The last copy of each key that a node has dropped after all primaries had confirmed it.
    confirmed_drops: BTreeMap<(usize, ObjectKey), Clock>,
    /// The key prefixes of the tables that some node has stored as purged.
    purged_tables: BTreeSet<Bytes>,
    /// When each node last removed its record of a key, or lost that record with its disk.
    last_removals: BTreeMap<(usize, ObjectKey), SimTime>,
    last_disk_loss: Option<SimTime>,
    /// When a disk with a record of the key was last lost.
    last_lost_copies: BTreeMap<ObjectKey, SimTime>,
    node_indexes: BTreeMap<NodeId, usize>,
    identities: Vec<Identity>,
    ledger: Arc<Mutex<Ledger>>,
    /// The writes that this cluster has acknowledged, with the number of disks that had to store them.
    acknowledged: BTreeMap<ObjectKey, BTreeMap<RequestId, usize>>,
    /// When each write was acknowledged, in order. A rollback does not change this list.
    acknowledgements: Vec<(SimTime, ObjectKey, RequestId)>,
    /// Covers the tombstones that this cluster has removed.
    removed_here: Clocks,
    unmarked: tombstones::Unmarked,
    /// Claims of this tick that were not compared with the other regions yet.
    region_claims: Vec<RegionClaim>,
    shipments: Shipments,
    pub strict: StrictKeys,
    pub timeline: Timeline,
    /// When a disk first went back to an earlier state of each key.
    forgotten: BTreeMap<ObjectKey, SimTime>,
    is_watching: bool,
    typed_writes: BTreeMap<RequestId, TypedWrite>,
    sent_attempts: BTreeMap<(HostId, RequestId), SentAttempts>,
    paused_since: BTreeMap<HostId, SimTime>,
    last_pauses: BTreeMap<HostId, Range<SimTime>>,
    /// The node that has first stored each write, and when.
    pub coordinators: BTreeMap<RequestId, (HostId, SimTime)>,
    conditional_writes: BTreeMap<RequestId, ConditionalWrite>,
    /// Nodes that run on an old copy of their disk, and have not got a new directory yet.
    rolled_back: BTreeSet<usize>,
    pending_calls: BTreeMap<CallId, PendingCall>,
    index_calls: BTreeMap<CallId, IndexCall>,
    pub violations: Vec<Violation>,
    /// The number of violations of each invariant, including those that are not kept in the list.
    pub violation_counts: BTreeMap<Invariant, u64>,
    pub check_counts: BTreeMap<Invariant, u64>,
    seen_runs: SeenRuns,
    record_syncs: Vec<(HostId, SimTime)>,
    /// The time that each rollback of the whole cluster has undone.
    pub rollbacks: Vec<Range<SimTime>>,
    /// The histories that existed at the last of these rollbacks.
    ended_histories: BTreeSet<History>,
    /// Whether this region was unlinked or rolled back. It may then hold deleted values, and must not ship them.
    pub is_outdated: bool,
    /// The deleted values that this region's tail may have brought back.
    pub values_in_tail: BTreeSet<(ObjectKey, ValueId)>,
    /// When this region was emptied although its tail had reported a gap.
    pub incomplete_tail: Option<SimTime>,
    typed_ttl: Option<(ObjectKey, Duration)>,
    /// When each node has last asked a peer for each key.
    peer_reads: BTreeMap<(HostId, ObjectKey), SimTime>,
    first_fault: Option<SimTime>,
    clock_errors: ClockErrors,
    names: Arc<Names>,
    transcript: Transcript,
}

/// How wrong the wall clocks of the nodes can be during the run.
#[derive(Debug, Clone, Default)]
pub struct ClockErrors {
    /// The largest difference between two clocks.
    pub max_skew: Duration,
    /// How far any clock can be behind the true time.
    pub behind: Duration,
    /// How far the median time, which decides expiry, can be ahead of the true time. A single wrong clock does not move
    /// it (R12).
    pub common_time_ahead: Duration,
    /// Nodes whose clocks are ahead of the true time at some point.
    pub ahead: BTreeSet<usize>,
}

impl Witness {
    pub fn new(names: Arc<Names>, ledger: Arc<Mutex<Ledger>>, scenario: &Scenario, transcript: Transcript) -> Witness {
        let identities = names.initial_identities();
        Witness {
            ring_log: RingLog::new(identities.len()),
            held_at_layout: BTreeMap::new(),
            held_at_registration: BTreeMap::new(),
            disks: identities.iter().map(|identity| DiskMirror::new(identity.directory)).collect(),
            originals: BTreeMap::new(),
            confirmed_drops: BTreeMap::new(),
            purged_tables: BTreeSet::new(),
            last_removals: BTreeMap::new(),
            last_disk_loss: None,
            last_lost_copies: BTreeMap::new(),
            node_indexes: identities.iter().enumerate().map(|(index, identity)| (identity.node, index)).collect(),
            identities: identities.to_vec(),
            ledger,
            acknowledged: BTreeMap::new(),
            acknowledgements: Vec::new(),
            removed_here: BTreeMap::new(),
            unmarked: BTreeMap::new(),
            region_claims: Vec::new(),
            shipments: Shipments::default(),
            strict: StrictKeys::default(),
            timeline: Timeline::default(),
            forgotten: BTreeMap::new(),
            is_watching: true,
            typed_writes: BTreeMap::new(),
            sent_attempts: BTreeMap::new(),
            paused_since: BTreeMap::new(),
            last_pauses: BTreeMap::new(),
            coordinators: BTreeMap::new(),
            conditional_writes: BTreeMap::new(),
            rolled_back: BTreeSet::new(),
            pending_calls: BTreeMap::new(),
            index_calls: BTreeMap::new(),
            violations: Vec::new(),
            violation_counts: BTreeMap::new(),
            check_counts: BTreeMap::new(),
            seen_runs: SeenRuns::default(),
            record_syncs: Vec::new(),
            rollbacks: Vec::new(),
            ended_histories: BTreeSet::new(),
            is_outdated: false,
            values_in_tail: BTreeSet::new(),
            incomplete_tail: None,
            typed_ttl: scenario.typed_ttl(),
            peer_reads: BTreeMap::new(),
            first_fault: scenario.faults.iter().map(|fault| fault.start).min(),
            clock_errors: scenario.clock_errors(),
            names: Arc::clone(&names),
            transcript,
        }
    }

    /// The synced contents of a node's disk.
    pub fn disk(&self, host: HostId) -> &DiskMirror {
        &self.disks[host.0]
    }

    /// The newest ring that any node has synced.
    pub fn ring(&self) -> Option<&Arc<Ring>> {
        self.ring_log.newest()
    }

    /// How many times a write was applied as a new write, and not recognised as a retry.
    pub fn times_applied(&self, key: &ObjectKey, request: RequestId) -> u32 {
        u32::try_from(self.ledger().times_applied(key, request)).unwrap_or(u32::MAX)
    }

    pub fn last_applied(&self, key: &ObjectKey, request: RequestId) -> Option<SimTime> {
        self.ledger().last_applied(key, request)
    }

    pub fn total_checks(&self) -> u64 {
        self.check_counts.values().sum()
    }

    /// What the node must report as its standing at the end of the run.
    pub fn expected_standing(&self, host: HostId) -> NodeStanding {
        let Identity { node, directory, .. } = &self.identities[host.0];
        match self.ring().map(|ring| ring.membership_of(*node, *directory)) {
            Some(Membership::Member) => NodeStanding::Serving,
            Some(Membership::Left) => NodeStanding::Left,
            _ => NodeStanding::Uninitialised,
        }
    }

    /// The indexes of the key's primaries.
    pub fn primaries(&self, key: &ObjectKey) -> Vec<usize> {
        let primaries = self.ring().map(|ring| ring.read().primaries_of(key)).unwrap_or_default();
        self.indexes(&primaries)
    }

    /// The names of the key's primaries, for example `n1 n2 n3`.
    pub fn primary_names(&self, key: &ObjectKey) -> String {
        let primaries = self.primaries(key).into_iter().map(|index| self.names.host(HostId(index)));
        primaries.collect::<Vec<_>>().join(" ")
    }

    /// The values that a read must find at this time. Looks only at the first primary that is not `away`, so call this
    /// only after the primaries have converged.
    pub fn live_values(&self, key: &ObjectKey, away: &BTreeSet<usize>, at: WallTime) -> BTreeSet<Bytes> {
        let mut present = self.primaries(key).into_iter().filter(|primary| !away.contains(primary));
        let held = present.find_map(|primary| self.disks[primary].record(key));
        held.into_iter().flat_map(|held| self.shown_values(key, &held.object, at)).collect()
    }

    /// The values that a read of this copy returns. A typed key has at most one, which is JSON.
    pub fn shown_values(&self, key: &ObjectKey, object: &Object, at: WallTime) -> Vec<Bytes> {
        let combined = self.kind(key).combined(object, at);
        let shown = combined.as_ref().map_or_else(|| object.present(self.kind(key), at), |combined| vec![combined]);
        shown.into_iter().filter_map(|sibling| sibling.value.bytes().cloned()).collect()
    }

    /// Whether an undetected old copy of a disk may have brought back deleted values of the key.
    pub fn may_return(&self, key: &ObjectKey) -> bool {
        self.ledger().undetected_copies.contains_key(key)
    }

    /// From now on, the witness ignores disks and messages, and keeps what it knows.
    pub fn stop_watching(&mut self) {
        self.is_watching = false;
    }

    pub fn set_identity(&mut self, host: HostId, identity: &Identity) {
        self.rolled_back.remove(&host.0);
        self.identities[host.0] = identity.clone();
    }

    /// Records that the node has a new, empty disk.
    pub fn disk_replaced(&mut self, host: HostId, identity: &Identity) {
        if !self.is_watching {
            return;
        }
        let lost = self.disk_lost(host);
        self.disks[host.0] = DiskMirror::after_loss(identity.directory, lost);
        self.ring_log.roll_back(host, Epoch(0));
        self.set_identity(host, identity);
    }

    /// Records that the node's disk was replaced by an old copy, made in the given run of the directory and at the
    /// given epoch. `is_witnessed` says that all peers know of a later commit. Returns whether
    /// the cluster can detect the rollback.
    pub fn disk_rolled_back(
        &mut self,
        host: HostId,
        run: u64,
        epoch: Epoch,
        records: impl IntoIterator<Item = HeldRecord>,
        is_witnessed: bool,
    ) -> RollbackDetection {
        let lost = self.disk_lost(host);
        self.rolled_back.insert(host.0);
        self.ring_log.roll_back(host, epoch);
        let directory = self.disks[host.0].directory;
        let mut disk = DiskMirror::after_loss(directory, lost);
        if let Some(ring) = self.ring() {
            disk.restore(records, ring.read().partitions());
        }
        // The rollback is also detected when a peer sends a clock with a higher counter for the node's own history than
        // the old copy has.
        let is_behind = disk.records().any(|record| {
            let own = record.own_counter.as_ref();
            own.is_some_and(|own| self.ledger().is_behind(directory, own))
        });
        let detection = match self.seen_runs.detection(directory, run, self.disks.len()) {
            _ if is_witnessed => RollbackDetection::Certain,
            RollbackDetection::Impossible if is_behind => RollbackDetection::Possible,
            detection => detection,
        };
        if detection != RollbackDetection::Certain {
            for (key, clock) in disk.clocks() {
                self.ledger().undetected_copies.entry(key).or_default().merge(&clock);
            }
        }
        self.note_forgotten_keys(host, &disk, is_witnessed);
        self.disks[host.0] = disk;
        detection
    }

    pub fn follow_disk(&mut self, host: HostId, disk: MemoryDisk) {
        self.originals.insert(host.0, disk);
    }

    /// Remembers the contents of a disk that is about to be lost.
    fn disk_lost(&mut self, host: HostId) -> LostDisks {
        self.last_disk_loss = Some(time::now());
        self.strict.disk_lost(host);
        let disk = &self.disks[host.0];
        let mut clocks = disk.lost_clocks();
        for record in disk.records() {
            self.ledger().disk_lost(self.public_id(host.0), &record.place.key, record.object.clock());
            self.last_lost_copies.insert(record.place.key.clone(), time::now());
            self.timeline.copy_dropped(&record.place.key, time::now());
            self.last_removals.insert((host.0, record.place.key.clone()), time::now());
            clocks.entry(record.place.key.clone()).or_default().merge(record.object.clock());
        }
        LostDisks { at: time::now(), clocks }
    }

    pub fn batch_synced(&mut self, host: HostId, batch: &Batch) {
        if !self.is_watching {
            return;
        }
        for event in self.ring_log.batch_synced(host, batch) {
            self.count_check(Invariant::OneLayoutLog);
            match event {
                Ok(event) => self.ring_event(host, event),
                Err(what) => {
                    self.report_violation(Invariant::OneLayoutLog, format!("{}: {what}", self.names.host(host)))
                }
            }
        }
        self.note_gc_promises(host, batch);
        self.note_purged_tables(batch);
        let changed = self.disks[host.0].apply(batch);
        self.check_trees(host, &changed);
        for key in changed {
            let (before, after) = self.disks[host.0].last_change(&key);
            self.check_change(host, &key, before.as_ref(), after.as_ref());
            self.check_hints(host, &key);
            self.check_replaced_entries(host, &key, batch);
        }
        let meta = batch.changes().iter().filter(|change| change.space == Space::Meta);
        if meta.clone().any(|change| inspect::is_retirement(&change.key)) && !self.rolled_back.contains(&host.0) {
            let what = format!("{} takes its directory for a copy, and it is none", self.names.host(host));
            self.report_violation(Invariant::Liveness, what);
        }
        meta.filter_map(|change| inspect::finished_rebuild(&change.key, change.value.as_deref()))
            .for_each(|partition| self.check_rebuilt(host, partition));
    }

    fn check_change(&mut self, host: HostId, key: &ObjectKey, before: Option<&HeldRecord>, after: Option<&HeldRecord>) {
        let removal = before.map(|_| ((host.0, key.clone()), time::now()));
        match (before, after) {
            // Replicas drop these records on their own, and confirm hints without storing them.
            _ if self.is_purged(key) => self.last_removals.extend(removal),
            (Some(before), Some(after)) if !self.was_replaced(host, key, before, after) => {
                self.check_record(host, key, Some(before), after);
            }
            (before, after) => {
                self.last_removals.extend(removal);
                match before {
                    Some(before) if self.epoch_of_gc(host, before).is_some() => {
                        self.check_removed_tombstone(host, key, before)
                    }
                    Some(before) => self.check_dropped_copy(host, key, before),
                    None => {}
                }
                if let Some(after) = after {
                    self.check_record(host, key, None, after);
                }
            }
        }
    }

    fn has_removed_since(&self, index: usize, key: &ObjectKey, since: SimTime) -> bool {
        self.last_removals.get(&(index, key.clone())).is_some_and(|at| *at >= since)
    }

    /// Whether a batch has deleted a record and then stored a new one under the same key.
    fn was_replaced(&self, host: HostId, key: &ObjectKey, before: &HeldRecord, after: &HeldRecord) -> bool {
        let node = self.names.identity(host).node;
        let is_primary = || self.ring_log.ring_of(host).is_some_and(|ring| ring.primaries(key).contains(node));
        let may_be_deleted = self.epoch_of_gc(host, before).is_some() || !is_primary();
        may_be_deleted && !after.object.clock().covers_all(before.object.clock())
    }

    /// Drop the guard before calling another method that uses the ledger.
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The id under which the ledger knows a node.
    fn public_id(&self, index: usize) -> HostId {
        self.names.region().map_or(HostId(index), |region| HostId(index).in_region(region))
    }

    fn nodes(&self, indexes: &[usize]) -> BTreeSet<NodeId> {
        indexes.iter().map(|index| self.names.identity(HostId(*index)).node).collect()
    }

    fn indexes(&self, nodes: &[NodeId]) -> Vec<usize> {
        nodes.iter().filter_map(|node| self.node_indexes.get(node).copied()).collect()
    }

    fn kind(&self, key: &ObjectKey) -> ValueKind {
        self.ring().map_or(ValueKind::Siblings, |ring| ValueKind::of(ring.read(), key))
    }

    /// None once the bucket's sibling mode has changed in any region, because nodes adopt the change at different times.
    pub fn fixed_kind(&self, key: &ObjectKey) -> Option<ValueKind> {
        (!self.ledger().changed_modes.contains(key.bucket())).then(|| self.kind(key))
    }

    pub fn count_check(&mut self, invariant: Invariant) {
        *self.check_counts.entry(invariant).or_default() += 1;
    }

    pub fn report_violation(&mut self, invariant: Invariant, what: String) {
        self.transcript.print_violation(|| format!("invariant {}: {what}", invariant.number()));
        let count = self.violation_counts.entry(invariant).or_insert(0);
        *count += 1;
        if *count <= MAX_REPORTED {
            self.violations.push(Violation { at: time::now(), invariant, what: self.transcript.tagged(&what) });
        }
    }
}
