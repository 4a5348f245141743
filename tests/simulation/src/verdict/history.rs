//! Turns what the clients did and what the disks hold into the input of the checker.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_checker::{
    Acknowledgement, Answer, Call, Change, ContextId, DiskFate, Expiry, FinalState, Found, HeldHints, History,
    LostDisk, Operation, OperationKind, Read, ReadOutcome, Replica, RequestedQuorum, Session, StoredCopy, ValueId,
    Verdict, Write, WriteOutcome,
};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::wall::WallTime;

use super::Evidence;
use crate::kernel::network::HostId;
use crate::kernel::time::SimTime;
use crate::names;
use crate::run::DiskLoss;
use crate::witness::QuorumSize;
use crate::workload::{self, ClientOperation, RequestMode, WriteResult};

/// Tolerance for rounding: clocks count milliseconds, and an expiry time is rounded twice.
const ROUNDING: Duration = Duration::from_millis(2);

/// The checker sees all regions as one cluster with the primaries of all regions.
pub fn check(regions: &[Evidence<'_>]) -> Verdict {
    let mut history = History::default();
    history.allow_tombstone_gc();
    regions.iter().for_each(|region| region.add_operations(&mut history));
    let end = regions.iter().map(Evidence::final_state).reduce(|mut all, of_region| {
        for (key, replicas) in of_region.replicas {
            all.replicas.entry(key).or_default().extend(replicas);
        }
        all.hints.extend(of_region.hints);
        all.lost_disks.extend(of_region.lost_disks);
        all
    });
    history.check(end.as_ref()).expect("every key is accounted for")
}

impl Evidence<'_> {
    fn add_operations(&self, history: &mut History) {
        for (bucket, rules) in crate::run::buckets() {
            history.set_mode(workload::bucket_name(bucket.as_str()), rules.mode);
        }
        for identity in self.names.initial_identities() {
            history.name_node(identity.node, names::qualified(self.names.region(), identity.name.to_string()));
        }
        self.names.directories().into_iter().for_each(|(directory, name)| history.name_directory(directory, name));
        for done in &self.done {
            let Some(value) = done.value() else { continue };
            history.name_value(ValueId::of(value), String::from_utf8_lossy(value));
            if let Some(ttl) = done.ttl {
                history.expires(ValueId::of(value), self.expiry(done, ttl));
            }
        }
        let plain = self.done.iter().map(|done| self.operation(done));
        for mut operation in plain.chain(self.outcome.typed_operations.iter().cloned()) {
            // Quorums of different regions do not overlap, so only those of the first region count as strict.
            if self.names.region().is_some_and(|region| region > 0) {
                operation.kind.make_sloppy();
            }
            history.record(operation).expect("operations end after they begin");
        }
        self.add_strict_operations(history);
        self.add_witnessed_facts(history);
    }

    /// Adds what no client can know.
    fn add_witnessed_facts(&self, history: &mut History) {
        let nanos = |at: WallTime| at.0.saturating_sub(SimTime::default().wall().0).saturating_mul(1_000_000);
        for (key, item, first, last) in self.witness.item_expiries() {
            history.item_expires(key, item, self.expiry_between(nanos(first), nanos(last), Duration::ZERO));
        }
        for key in self.scenario.plain_keys().iter().filter(|key| self.witness.fixed_kind(key).is_none()) {
            history.allow_both_modes(key.bucket().clone());
        }
        self.witness.values_in_tail.iter().for_each(|(key, value)| history.allow_return(key.clone(), *value));
    }

    fn add_strict_operations(&self, history: &mut History) {
        for operation in &self.outcome.strict.operations {
            if let Call::Put { value, has_ttl: true, .. } = operation.call {
                let last_applied =
                    if operation.answer == Answer::Done { operation.ended } else { self.outcome.ended.0 };
                let expiry = self.expiry_between(operation.invoked, last_applied, workload::STRICT_TTL);
                history.strict_expires(operation.key.clone(), value, expiry);
            }
            history.record_strict(operation.clone()).expect("operations end after they begin");
        }
        for (key, since) in &self.witness.strict.excused {
            history.excuse_strict_from(key.clone(), since.0);
        }
    }

    /// The period in which the value may expire. Each attempt can compute the expiry time from a different node's
    /// clock. Readers compare that time with the median of all clocks, so a single fast clock does not excuse an early
    /// expiry.
    fn expiry(&self, done: &ClientOperation, ttl: Duration) -> Expiry {
        let last_applied = match &done.kind {
            workload::OperationKind::Write { request, .. } => self.witness.last_applied(&done.key, *request),
            workload::OperationKind::Read { .. } => None,
        };
        self.expiry_between(done.invoked, last_applied.map_or(done.ended, |last| last.0), ttl)
    }

    fn expiry_between(&self, invoked: u64, last_applied: u64, ttl: Duration) -> Expiry {
        let errors = self.scenario.clock_errors();
        let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Expiry {
            earliest: (invoked + nanos(ttl)).saturating_sub(nanos(errors.behind + errors.common_time_ahead + ROUNDING)),
            latest: last_applied + nanos(ttl + errors.max_skew + ROUNDING),
        }
    }

    fn operation(&self, done: &ClientOperation) -> Operation {
        let session = Session(u32::try_from(self.scenario.client_in_run(done.session) + 1).unwrap_or(u32::MAX));
        let quorum = self.quorum(done);
        let mut kind = match &done.kind {
            workload::OperationKind::Read { waits_for_repair, found } => OperationKind::Read(Read {
                quorum,
                waits_for_repair: *waits_for_repair || (quorum.waits_by_default() && done.mode != RequestMode::Scan),
                outcome: found.as_ref().map_or(ReadOutcome::Failed, |found| {
                    ReadOutcome::Found(Found {
                        values: found.values.iter().map(|value| ValueId::of(value)).collect(),
                        context: found.context.as_ref().map(|context| ContextId::of(context)),
                        clock: found.clock.clone(),
                        deleted: found.deleted,
                    })
                }),
            }),
            workload::OperationKind::Write { request, value, context, condition, result } => {
                let context = context.as_ref().map(|context| ContextId::of(context));
                let last_applied = self.witness.last_applied(&done.key, *request);
                OperationKind::Write(Write {
                    change: match value {
                        Some(value) => Change::Put { value: ValueId::of(value), context },
                        None => Change::Delete { context },
                    },
                    quorum,
                    attempts: self.witness.times_applied(&done.key, *request).max(1),
                    settled_by: Some(last_applied.map_or(done.invoked, |last| last.0)),
                    strict_read: None,
                    is_conditional: condition.is_some(),
                    applies_once: request.date().is_some() && quorum.has_majority() && self.keeps_receipts(&done.key),
                    outcome: write_outcome(result),
                })
            }
        };
        if matches!(done.mode, RequestMode::AcrossRegions { .. }) {
            kind.make_sloppy();
        }
        Operation { session, key: done.key.clone(), invoked: done.invoked, ended: done.ended, kind }
    }

    /// Only a receipt hides a first attempt that arrives after its retry. Tombstone GC or a lost disk can take the receipt.
    fn keeps_receipts(&self, key: &ObjectKey) -> bool {
        self.scenario.region.is_none() && !self.witness.timeline.has_dropped(key, self.outcome.ended.0)
    }

    fn quorum(&self, done: &ClientOperation) -> RequestedQuorum {
        let copies = self.scenario.replica_counts(&done.key);
        let (fewest, most) = ((*copies.start()).min(self.scenario.members), (*copies.end()).min(self.scenario.members));
        let QuorumSize { replicas, primaries } = QuorumSize::of(done.levels.replicas, done.levels.primaries, fewest);
        let small = |count: usize| u8::try_from(count).expect("a key has few copies");
        RequestedQuorum { replicas: small(replicas), primaries: small(primaries), copies: small(most) }
    }

    fn final_state(&self) -> FinalState {
        let replicas = self.scenario.plain_keys().iter().chain(self.scenario.typed_keys()).map(|key| {
            let primaries = self.witness.primaries(key);
            let replica = |index: usize| {
                let record = self.witness.disk(HostId(index)).record(key);
                let copy = record.map(|record| self.stored_copy(key, &record.object));
                Replica {
                    node: self.node(index),
                    is_primary: primaries.contains(&index),
                    // A tombstone need not reach a region that holds nothing (R33).
                    holds: copy.filter(|copy| self.scenario.region.is_none() || !copy.values.is_empty()),
                }
            };
            let checked = (0..self.scenario.nodes).filter(|index| !self.is_excused(*index, key, &primaries));
            (key.clone(), checked.map(replica).collect())
        });
        FinalState {
            replicas: replicas.collect(),
            hints: self.hints(),
            lost_disks: self.lost_disks(),
            recoveries: Vec::new(),
            at: self.outcome.ended.0,
        }
    }

    fn stored_copy(&self, key: &ObjectKey, object: &Object) -> StoredCopy {
        let shown = self.witness.shown_values(key, object, self.outcome.ended.wall());
        let values = shown.iter().flat_map(|value| ValueId::shown_in(key, value)).collect();
        StoredCopy { clock: object.clock().clone(), values }
    }

    fn node(&self, index: usize) -> NodeId {
        self.names.identity(HostId(index)).node
    }

    /// Whether a copy is exempt from the check: its node is away, or holds the copy as a hint for a node that is away.
    fn is_excused(&self, index: usize, key: &ObjectKey, primaries: &[usize]) -> bool {
        let away = &self.outcome.away;
        let has_hint_for_away = || {
            let is_away = |target: &NodeId| away.iter().any(|away| self.node(*away) == *target);
            self.witness.disk(HostId(index)).hints_of(key).iter().any(is_away)
        };
        away.contains(&index) || (!primaries.contains(&index) && has_hint_for_away())
    }

    fn hints(&self) -> Vec<HeldHints> {
        let mut counts: BTreeMap<_, u64> = BTreeMap::new();
        for index in 0..self.scenario.nodes {
            for (_, target) in self.witness.disk(HostId(index)).hints() {
                *counts.entry((self.node(index), target)).or_default() += 1;
            }
        }
        counts.into_iter().map(|((holder, target), count)| HeldHints { holder, target, count }).collect()
    }

    fn lost_disks(&self) -> Vec<LostDisk> {
        // Count the disk of a node that is away as lost at the end of the run. Until it went away, the node may have
        // acknowledged writes on a rolled-back or damaged disk, and these writes are lost too.
        let away = self.outcome.away.iter().map(|index| LostDisk {
            node: self.node(*index),
            at: self.outcome.ended.0,
            fate: DiskFate::NodeGone,
        });
        let lost = self.outcome.lost_disks.iter().flat_map(|(index, losses)| {
            let fate = |loss: &DiskLoss| {
                if loss.is_new { DiskFate::Rebuilt } else { DiskFate::RolledBack(loss.rolled_back_to.0) }
            };
            losses.iter().map(move |loss| LostDisk { node: self.node(*index), at: loss.at.0, fate: fate(loss) })
        });
        let rollbacks =
            self.witness.rollbacks.iter().map(|undone| (undone.end, DiskFate::ClusterRolledBack(undone.start.0)));
        let of_all =
            rollbacks.chain(self.witness.incomplete_tail.map(|at| (at, DiskFate::Rebuilt))).flat_map(|(at, fate)| {
                (0..self.scenario.nodes).map(move |index| LostDisk { node: self.node(index), at: at.0, fate })
            });
        away.chain(lost).chain(of_all).collect()
    }
}

fn write_outcome(outcome: &WriteResult) -> WriteOutcome {
    match outcome {
        WriteResult::Acknowledged { context, siblings, stored_by } => WriteOutcome::Acknowledged(Acknowledgement {
            context: context.as_ref().map(|context| ContextId::of(context)),
            siblings: *siblings,
            stored_by: stored_by.clone(),
        }),
        WriteResult::Unknown | WriteResult::Forgotten | WriteResult::Concurrent => WriteOutcome::Unknown,
        WriteResult::NotApplied
        | WriteResult::TooManySiblings
        | WriteResult::UnlinkedContext
        | WriteResult::RetriesSpent
        | WriteResult::ConditionNotMet => WriteOutcome::Failed,
    }
}
