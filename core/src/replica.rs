//! One node's copy of one key, and every rule by which it changes.
//!
//! The store's writer loads a [`Record`], wraps it in a [`Replica`], calls one method for each request of a batch, and saves
//! what [`Replica::finish`] returns: the new record, and the index entries before and after. Requests of one batch are
//! applied one after another to the same replica (R4).
//!
//! # Hints (R9, R10)
//!
//! A node can hold a key without being one of its primaries: it stood in for a primary that was down, or a ring change
//! has moved the key away. Such a copy is a *hint* for the primaries, and is deleted only when they have confirmed it:
//!
//! 1. When the copy changes, it becomes a hint for every current primary, and earlier confirmations are void.
//! 2. A primary confirms with the clock of what it has stored. The confirmation counts only if this clock covers the
//!    clock of the copy.
//! 3. Once every current primary has confirmed, the copy is deleted.
//!
//! The ring of the batch determines the current primaries. After a ring change the hints are retargeted, and earlier
//! confirmations are void. While several layouts are in effect, a node that is a primary in only some layouts keeps
//! hints for its counterparts in the other layouts ([`crate::preference::Primaries::confirmers_of`]). So its copy
//! counts in every layout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::clock::Clock;
use crate::coordinate::{Coordinated, Mutation, ObjectLimits, WriteRefused, coordinate};
use crate::dot_generator::{DotGenerator, OwnCounter};
use crate::fault::{self, Fault};
use crate::ids::{Birth, NodeId};
use crate::index::Catalog;
use crate::layout::Layout;
use crate::name::ObjectKey;
use crate::object::{DroppedReceipt, GcReason, Object, Sibling, Value};
use crate::options::Options as _;
use crate::report::{Refusal, Role};
use crate::ring::{Epoch, Ring};
use crate::strict::{Ballot, Declined, Involvement, Register, Vote};
use crate::token::Partition;
use crate::tombstone_gc::{
    ExpiryCutoff, GcFence, GcFences, GcRole, RoundId, agrees, can_write, holds_exactly, is_guarded, may_mark, takes_in,
};
use crate::tree::{Fingerprint, ReplicationClass};

/// What a node stores under a key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Record {
    pub object: Object,
    /// This replica's counter of its own writes to the key (R2). It is never sent, and is deleted with the record.
    pub own_counter: Option<OwnCounter>,
    /// Primaries that have not confirmed the object's current clock.
    pub hints_for: BTreeSet<NodeId>,
    /// Primaries that have confirmed the object's current clock.
    pub confirmed_by: BTreeSet<NodeId>,
    /// The epoch to which `hints_for` and `confirmed_by` refer; none while both are empty.
    pub hinted_in: Option<Epoch>,
    /// The replication class of the record's leaf in the hash tree; none if the record has no leaf.
    pub class: Option<ReplicationClass>,
    /// The round of tombstone GC that has marked the record for deletion (R11). A marked record has no leaf.
    pub marked_by: Option<RoundId>,
    pub options: RecordOptions,
}

crate::options! {
    /// Further fields of a record. They are local to one replica and are never sent.
    ///
    /// A build that does not know an optional field drops it when it rewrites the record. A build that does not know a
    /// required field neither reads nor changes the record.
    pub struct RecordOptions {
        /// The last proposal for a strict key that this node has accepted.
        optional 1 => pub vote: Option<Vote>,
    }
}

impl Record {
    /// Whether the record or one of its values has options.
    pub fn has_options(&self) -> bool {
        !self.options.is_empty() || self.object.siblings().iter().any(|sibling| sibling.value.options().is_some())
    }

    /// The entries that lead to this record from the store's indexes.
    fn index_entries(&self) -> IndexEntries {
        IndexEntries {
            hints_for: self.hints_for.clone(),
            value_bytes: self.object.value_bytes() as u64,
            leaf: self.class.map(|class| (class, Fingerprint::of(self.object.clock()))),
            gc_reason: self.object.gc_reason(),
            is_unfinished: Involvement::of(&self.object).is_unfinished(),
        }
    }
}

/// This node's role for a key, according to the ring of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ownership {
    pub epoch: Epoch,
    pub partition: Partition,
    pub class: ReplicationClass,
    /// Whether this node is a primary in any layout in effect.
    pub is_primary: bool,
    /// The nodes that have to confirm this node's copy. See [`crate::preference::Primaries::confirmers_of`].
    pub confirmers: BTreeSet<NodeId>,
    /// The key defines a table or indexes. A full disk accepts its writes like deletes, because dropping a table or an
    /// index frees space.
    pub is_definition: bool,
}

impl Ownership {
    pub fn of(ring: &Ring, key: &ObjectKey, node: NodeId) -> Ownership {
        let is_primary_in = |layout: &Arc<Layout>| layout.is_primary_of(key, node);
        // The usual case is that this node is a primary in all layouts. That case needs no list of the primaries.
        let is_primary_in_all = ring.written().all(is_primary_in);
        Ownership {
            epoch: ring.epoch(),
            partition: ring.read().partition_of(key),
            class: ReplicationClass::of(key.bucket(), ring.read()),
            is_primary: is_primary_in_all || ring.written().any(is_primary_in),
            confirmers: if is_primary_in_all { BTreeSet::new() } else { ring.primaries(key).confirmers_of(node) },
            is_definition: key.bucket().is_table_catalog() || Catalog::is_stored_in(key.bucket()),
        }
    }
}

/// What all requests of a batch share.
#[derive(Debug)]
pub struct BatchContext<'a> {
    pub minter: DotGenerator,
    /// False once this node has left the cluster. The node then accepts nothing, because nobody looks for copies on a
    /// node that has reported itself empty.
    pub is_member: bool,
    pub room: DiskRoom,
    /// Bytes of stored values that [`Replica::maintain`] may still rewrite. The last record may exceed the budget.
    pub rewrite_budget: u64,
    pub hints: HintQuota,
    pub fences: &'a GcFences,
}

/// What the free space on the disk allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskRoom {
    Enough,
    /// The disk has no room for new values. It still takes tombstones, so that deletes can free space.
    ForDeletes,
    None,
}

/// How many hints this node holds for each primary, kept up to date while a batch is applied. Copies that a ring change has
/// moved away do not count: they were not accepted as hints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintQuota {
    pub held: BTreeMap<NodeId, u64>,
    pub limit: u64,
}

impl HintQuota {
    fn is_full(&self, target: NodeId) -> bool {
        self.held.get(&target).copied().unwrap_or(0) >= self.limit
    }

    fn add(&mut self, target: NodeId) {
        *self.held.entry(target).or_insert(0) += 1;
    }

    fn remove(&mut self, target: NodeId) {
        if let Some(held) = self.held.get_mut(&target) {
            *held = held.saturating_sub(1);
        }
    }
}

/// Why a request was not applied. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    #[error("the replica {0}")]
    Refused(Refusal),
    #[error(transparent)]
    Write(#[from] WriteRefused),
}

impl From<Refusal> for Rejected {
    fn from(refusal: Refusal) -> Rejected {
        Rejected::Refused(refusal)
    }
}

/// The result of a write: the coordinator's own copy, which is then sent to the other replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Minted {
    pub object: Object,
    pub how: Coordinated,
}

/// What a primary's confirmation has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmed {
    /// Nothing has changed, because the copy is newer than the confirmed clock.
    Outdated,
    /// The hint for this primary is gone. Other primaries still have to confirm.
    HintRemoved,
    /// All primaries have confirmed, and the copy is deleted.
    CopyDeleted,
    /// Nothing has changed, because there was no hint for this primary.
    NoHint,
}

/// A step of a round of tombstone GC, which deletes tombstones (R11) and expired objects (R12).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GcStep {
    /// Asks whether this node agrees to the deletion of the tombstone.
    Agree {
        standing: GcRole,
        tombstone: Object,
        expired: ExpiryCutoff,
    },
    Mark {
        id: RoundId,
        tombstone: Object,
        expired: ExpiryCutoff,
    },
    /// Deletes what the round has marked.
    Delete {
        id: RoundId,
    },
    /// Deletes an object that [skips the mark](crate::tombstone_gc::skips_mark), unless it has changed.
    DeleteUnchanged {
        tombstone: Object,
    },
    /// Keeps what the round has marked.
    Unmark {
        id: RoundId,
    },
}

/// Entries of the store's indexes that belong to a record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IndexEntries {
    pub hints_for: BTreeSet<NodeId>,
    /// The total size of the record's values. Delivering a hint moves this many bytes.
    pub value_bytes: u64,
    /// The record's leaf in the hash tree.
    pub leaf: Option<(ReplicationClass, Fingerprint)>,
    /// When the record can be deleted for good.
    pub gc_reason: Option<GcReason>,
    /// Whether the record has an intent or an open commit.
    pub is_unfinished: bool,
}

/// The state of a record after a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finished {
    /// None if the record has to be deleted.
    pub record: Option<Record>,
    pub before: IndexEntries,
    pub after: IndexEntries,
    /// Primaries for which the copy is a hint because a ring change has moved it away.
    pub moved_to: BTreeSet<NodeId>,
}

/// A record while the requests of a batch are applied to it.
#[derive(Debug, Clone)]
pub struct Replica {
    owners: Ownership,
    record: Record,
    before: IndexEntries,
    moved_to: BTreeSet<NodeId>,
    has_changed: bool,
    /// True if no record is stored, and `record` only holds a guard: the tombstone of a GC round that this node has
    /// agreed to. The node acts as if it held that tombstone (R11).
    is_guard: bool,
    #[cfg(debug_assertions)]
    loaded: Record,
}

impl Replica {
    pub fn stored(owners: Ownership, record: Record) -> Replica {
        Replica {
            owners,
            before: record.index_entries(),
            moved_to: BTreeSet::new(),
            has_changed: false,
            is_guard: false,
            #[cfg(debug_assertions)]
            loaded: record.clone(),
            record,
        }
    }

    /// The replica of a key that this node does not hold. If the node has agreed to a GC round for the key, `guard` is
    /// that round's tombstone.
    pub fn missing(owners: Ownership, guard: Option<&Object>) -> Replica {
        let guard = guard.filter(|guard| is_guarded(guard, owners.is_primary));
        let record = guard.map_or_else(Record::default, |guard| Record { object: guard.clone(), ..Record::default() });
        Replica { before: IndexEntries::default(), is_guard: guard.is_some(), ..Replica::stored(owners, record) }
    }

    pub fn object(&self) -> &Object {
        &self.record.object
    }

    pub fn clock(&self) -> &Clock {
        self.record.object.clock()
    }

    pub fn own_counter(&self) -> Option<OwnCounter> {
        self.record.own_counter
    }

    /// Whether the result of this write may go to other replicas before the batch is synced. Ask before the write is applied.
    ///
    /// - Only the first change of a key in a batch may be sent early, so a crash loses at most one dot that peers know
    ///   ([`crate::dot_generator`]). For the same reason, the write itself may mint only one dot.
    /// - A conditional write must be synced first. Otherwise, after a crash, the condition would hold again for a
    ///   second writer.
    /// - A last-write-wins write may be sent early only if its timestamp comes from the wall clock. After a crash, the
    ///   next write would repeat a timestamp that was derived from the stored object (R6).
    /// - Hints must be synced first, and so must copies that tombstone GC has marked or guards. Their rules rely on
    ///   synced state.
    pub fn may_send_before_sync(&self, write: &Mutation) -> bool {
        let is_plain_copy = self.owners.confirmers.is_empty() && !self.is_guard && self.record.marked_by.is_none();
        let seen = self.record.object.greatest_stamp().max(write.seen.requests.greatest_stamp());
        let keeps_order = !write.kind.orders_by_time() || seen < Some(write.wall);
        let mints_one_dot =
            write.typed.as_ref().is_none_or(|typed| typed.mints_one_dot()) || fault::is_on(Fault::SendSeveralDotsEarly);
        is_plain_copy && !self.has_changed && mints_one_dot && write.condition.is_none() && keeps_order
    }

    /// Applies a client's write.
    ///
    /// # Errors
    /// [`Rejected`], with nothing changed.
    pub fn coordinate(
        &mut self,
        batch: &mut BatchContext,
        mut write: Mutation,
        limits: &ObjectLimits,
    ) -> Result<Minted, Rejected> {
        if self.is_guard && !can_write(&self.record.object, &write) {
            return Err(Refusal::BeingReaped.into());
        }
        let is_repeated = self.record.object.traces_of(write.request).next().is_some();
        if is_repeated || write.receipt_only {
            // Storing a receipt rewrites the record's values. If the values do not fit, no receipt is stored.
            let adds_values = || self.record.object.value_bytes() > 0;
            write.is_retry &= self.check_intake(batch, &self.owners.confirmers, adds_values).is_ok();
        } else {
            let adds_values =
                || write.typed.as_ref().map_or(write.value != Value::Tombstone, |typed| typed.has_additions());
            self.check_intake(batch, &self.owners.confirmers, adds_values)?;
        }
        #[cfg(debug_assertions)]
        if fault::is_on(Fault::BatchFromOneBase) {
            self.record = self.loaded.clone();
        }
        let counter_before = self.record.own_counter;
        let how = coordinate(&mut self.record.object, &mut self.record.own_counter, write, &batch.minter, limits)?;
        let object = self.record.object.clone();
        let has_new_dot = how == Coordinated::Minted || self.record.own_counter != counter_before;
        if has_new_dot || self.is_guard || self.was_only_copied() {
            self.renew_hints(batch);
        }
        Ok(Minted { object, how })
    }

    /// Answers a retry whose earlier attempt this copy covers.
    pub(crate) fn repeat(&mut self, batch: &mut BatchContext) -> Minted {
        if self.is_guard || self.was_only_copied() {
            self.renew_hints(batch);
        }
        Minted { object: self.record.object.clone(), how: Coordinated::Repeated }
    }

    /// Answers an attempt of a write that only the log of dropped receipts remembers.
    ///
    /// # Errors
    /// The write is conditional. Its verdicts would need the trace of the earlier attempt (R65).
    pub fn repeat_logged(&mut self, batch: &mut BatchContext, write: &Mutation) -> Result<Minted, Rejected> {
        if write.condition.is_some() { Err(WriteRefused::Forgotten.into()) } else { Ok(self.repeat(batch)) }
    }

    /// Drops the [hidden retries](Object::without_hidden_retries) that keep tombstone GC from removing a linked key (R32).
    /// Returns false if the record has none, or no longer has the clock `seen`.
    ///
    /// # Errors
    /// [`Rejected`], with nothing changed.
    pub fn drop_hidden_retries(
        &mut self,
        batch: &mut BatchContext,
        seen: &Clock,
        fresh_birth: Birth,
    ) -> Result<bool, Rejected> {
        let (dot, next_counter) = batch.minter.mint(self.record.own_counter, fresh_birth);
        let after = self.record.object.without_hidden_retries(dot);
        let Some(after) = after.filter(|_| !self.is_guard && self.clock() == seen) else { return Ok(false) };
        batch.minter.check(self.record.own_counter.as_ref(), seen).map_err(WriteRefused::from)?;
        self.check_intake(batch, &self.owners.confirmers, || false)?;
        self.record.object = after;
        self.record.own_counter = Some(next_counter);
        self.renew_hints(batch);
        Ok(true)
    }

    /// Supersedes the attempts of writes that were retried and then replaced, according to the `logged` receipts (R38).
    ///
    /// # Errors
    /// [`Rejected`], with nothing changed.
    pub fn drop_late_attempts(
        &mut self,
        batch: &mut BatchContext,
        logged: &[DroppedReceipt],
        fresh_birth: Birth,
    ) -> Result<(), Rejected> {
        let (dot, next_counter) = batch.minter.mint(self.record.own_counter, fresh_birth);
        let Some(after) = self.record.object.without_late_attempts(logged, dot) else { return Ok(()) };
        batch.minter.check(self.record.own_counter.as_ref(), self.clock()).map_err(WriteRefused::from)?;
        self.record.object = after;
        self.record.own_counter = Some(next_counter);
        self.renew_hints(batch);
        Ok(())
    }

    /// Merges an object that another replica has sent. `gc_fence` is the fence that the sender knew before it read the
    /// object.
    ///
    /// # Errors
    /// [`Rejected`], with nothing changed.
    pub fn merge(
        &mut self,
        batch: &mut BatchContext,
        gc_fence: GcFence,
        object: &Object,
        role: Role,
    ) -> Result<(), Rejected> {
        if !batch.fences.admit(self.owners.epoch, self.owners.partition, gc_fence) {
            return Err(Refusal::Reaped.into());
        }
        let is_new = |sibling: &Sibling| !sibling.is_removal() && !self.record.object.clock().covers(&sibling.dot);
        let adds_values = || object.siblings().iter().any(is_new);
        match role {
            // Sender and receiver have to agree that this node is a primary.
            Role::Primary if !self.owners.is_primary => return Err(Refusal::OtherLayout.into()),
            Role::Primary => self.check_intake(batch, &BTreeSet::new(), adds_values)?,
            Role::Fallback { stands_in_for } => {
                self.check_intake(batch, &BTreeSet::from([stands_in_for]), adds_values)?
            }
        }
        if self.take_in(batch, object)? || self.was_only_copied() {
            self.renew_hints(batch);
        }
        Ok(())
    }

    /// Merges an object from an old primary while this node becomes a primary. No quorum has counted this copy yet, so
    /// it needs no confirmation.
    ///
    /// # Errors
    /// [`Rejected`], with nothing changed.
    pub fn copy(&mut self, batch: &mut BatchContext, object: &Object) -> Result<(), Rejected> {
        self.store_unconfirmed(batch, object, || true)
    }

    /// Accepts a proposal for a strict key, unless this node has `promised` or holds a higher ballot. The record needs no
    /// hints, because the proposal has its own majority in each layout.
    ///
    /// # Errors
    /// [`Rejected`], with nothing changed.
    pub fn accept(
        &mut self,
        batch: &mut BatchContext,
        promised: Ballot,
        proposal: &Object,
        vote: Vote,
    ) -> Result<Result<(), Declined>, Rejected> {
        let highest = promised.max(Ballot::of(&self.record.object));
        if vote.ballot < highest {
            return Ok(Err(Declined::Overtaken(highest)));
        }
        let adds_value = batch.room == DiskRoom::ForDeletes && Register::adds_value(&self.record.object, proposal);
        self.store_unconfirmed(batch, proposal, || adds_value)?;
        (self.record.options.vote, self.has_changed) = (Some(vote), true);
        Ok(Ok(()))
    }

    /// Applies a request that changes only the hints or the GC mark of the record. Even such a request rewrites the
    /// record with all its values, so a ring change or the removal of expired values could fill a disk. The rewritten
    /// bytes therefore count against the batch's budget. A request that changes nothing or leaves no values is free.
    ///
    /// # Errors
    /// [`Refusal::DiskFull`] if the batch has used up its budget. Nothing has changed then.
    pub fn maintain<T>(
        &mut self,
        batch: &mut BatchContext,
        request: impl FnOnce(&mut Replica, &mut BatchContext) -> T,
    ) -> Result<T, Rejected> {
        let had_changed = self.has_changed;
        let undo = (batch.rewrite_budget == 0).then(|| (self.clone(), batch.hints.clone()));
        let answer = request(self, batch);
        let rewritten = if self.has_changed && !had_changed { self.record.object.value_bytes() as u64 } else { 0 };
        if let Some(before) = undo.filter(|_| rewritten > 0) {
            (*self, batch.hints) = before;
            return Err(Refusal::DiskFull.into());
        }
        batch.rewrite_budget = batch.rewrite_budget.saturating_sub(rewritten);
        Ok(answer)
    }

    /// Records that the primary `by` has stored the object up to `clock`.
    pub fn confirm(&mut self, batch: &mut BatchContext, by: NodeId, clock: &Clock) -> Confirmed {
        self.retarget_hints(batch);
        if !self.record.hints_for.contains(&by) {
            return Confirmed::NoHint;
        }
        if !clock.covers_all(self.record.object.clock()) && !fault::is_on(Fault::DropMarkerUnseen) {
            return Confirmed::Outdated;
        }
        self.has_changed = true;
        self.record.hints_for.remove(&by);
        self.record.confirmed_by.insert(by);
        batch.hints.remove(by);
        let all_confirmed =
            self.owners.confirmers.is_subset(&self.record.confirmed_by) || fault::is_on(Fault::ConfirmByOldRing);
        if self.owners.is_primary || !self.record.hints_for.is_empty() || !all_confirmed {
            return Confirmed::HintRemoved;
        }
        self.record = Record::default();
        Confirmed::CopyDeleted
    }

    /// After a ring change, points the hints of the copy at the new primaries, and moves its leaf to the new
    /// replication class. Returns true if hints are left.
    pub fn retarget_hints(&mut self, batch: &mut BatchContext) -> bool {
        let Record { hinted_in, class, .. } = self.record;
        let keeps_old_ones = hinted_in.is_some() && fault::is_on(Fault::ConfirmByOldRing);
        let is_outdated = hinted_in != Some(self.owners.epoch) && !keeps_old_ones;
        // A primary's copy without hints needs no retargeting, because it was never counted for another node.
        if is_outdated && self.holds_something() && (hinted_in.is_some() || !self.owners.is_primary) {
            let moved_to = self.missing_hints();
            self.renew_hints(batch);
            moved_to.iter().for_each(|target| batch.hints.remove(*target));
            self.moved_to.extend(moved_to);
        }
        self.has_changed |= class.is_some_and(|class| class != self.owners.class);
        !self.record.hints_for.is_empty()
    }

    /// Carries out a step of tombstone GC. Returns whether this node has done what the step asks for.
    pub fn collect(&mut self, batch: &BatchContext, step: &GcStep) -> bool {
        let nothing = Object::default();
        let held = if self.is_guard { &nothing } else { &self.record.object };
        match step {
            GcStep::Agree { standing, tombstone, expired } => agrees(*standing, held, tombstone, *expired),
            // A late request of a round that is over would leave a mark that nobody removes.
            GcStep::Mark { id, .. } if batch.fences.over(id.epoch, id.partition) >= id.over() => false,
            GcStep::Mark { id, tombstone, expired } => {
                let has_hints = !self.record.hints_for.is_empty();
                let may_go = self.owners.is_primary && !has_hints && may_mark(held, tombstone, *expired);
                if may_go && self.record.marked_by != Some(*id) {
                    (self.record.marked_by, self.has_changed) = (Some(*id), true);
                }
                may_go || fault::is_on(Fault::GcWhilePrimaryLacks)
            }
            GcStep::Delete { id } => self.delete_if(self.record.marked_by == Some(*id)),
            GcStep::DeleteUnchanged { tombstone } => {
                let is_unchanged = holds_exactly(held, tombstone) || fault::is_on(Fault::DeleteChangedObject);
                self.delete_if(self.owners.is_primary && is_unchanged)
            }
            GcStep::Unmark { id } => {
                let is_marked = self.record.marked_by.take_if(|marked_by| marked_by == id).is_some();
                self.has_changed |= is_marked;
                is_marked
            }
        }
    }

    /// Deletes the record of a [purged](crate::table_fence::Fence::Purged) table, even if it has hints.
    pub fn purge(&mut self, batch: &mut BatchContext) {
        self.record.hints_for.iter().for_each(|target| batch.hints.remove(*target));
        self.record = Record::default();
        self.has_changed = true;
    }

    /// What has to be saved; none if nothing has changed.
    pub fn finish(mut self) -> Option<Finished> {
        if !self.has_changed {
            return None;
        }
        let has_leaf = !self.record.object.is_unwritten() && self.record.marked_by.is_none();
        self.record.class = has_leaf.then_some(self.owners.class);
        let after = self.record.index_entries();
        // `Record::default` allocates, so the usual case is tested first.
        let record = Some(self.record).filter(|record| !record.object.is_unwritten() || *record != Record::default());
        Some(Finished { record, before: self.before, after, moved_to: self.moved_to })
    }

    /// Returns whether the record is deleted. A record with hints always stays (R10).
    fn delete_if(&mut self, is_agreed: bool) -> bool {
        let may_go = is_agreed && self.record.hints_for.is_empty();
        if may_go {
            (self.record, self.has_changed) = (Record::default(), true);
        }
        may_go
    }

    /// Merges an object into the copy of a primary, without making that copy a hint.
    fn store_unconfirmed(
        &mut self,
        batch: &mut BatchContext,
        object: &Object,
        adds_values: impl FnOnce() -> bool,
    ) -> Result<(), Rejected> {
        if !self.owners.is_primary {
            return Err(Refusal::OtherLayout.into());
        }
        self.check_intake(batch, &BTreeSet::new(), adds_values)?;
        if self.take_in(batch, object)? && self.record.hinted_in.is_some() {
            // The record also holds a write that a quorum has counted. That copy has now changed, so it has to be
            // confirmed again.
            self.renew_hints(batch);
        }
        Ok(())
    }

    /// Refuses a new copy if the disk or a hint quota is full. Copies that are already stored stay (R10).
    /// `accepted_for` are the primaries in whose place this node would accept the copy.
    fn check_intake(
        &self,
        batch: &BatchContext,
        accepted_for: &BTreeSet<NodeId>,
        adds_values: impl FnOnce() -> bool,
    ) -> Result<(), Refusal> {
        if !batch.is_member {
            return Err(Refusal::NotAMember);
        }
        match batch.room {
            DiskRoom::Enough => {}
            DiskRoom::ForDeletes if self.owners.is_definition || !adds_values() => {}
            DiskRoom::ForDeletes | DiskRoom::None => return Err(Refusal::DiskFull),
        }
        let mut added = self.missing_hints().into_iter();
        if added.any(|target| accepted_for.contains(&target) && batch.hints.is_full(target)) {
            return Err(Refusal::HintsFull);
        }
        Ok(())
    }

    /// Merges the object. Returns false if the record already contained all of it.
    fn take_in(&mut self, batch: &BatchContext, object: &Object) -> Result<bool, Rejected> {
        batch.minter.merge(&mut self.record.own_counter, object.clock()).map_err(WriteRefused::from)?;
        let held = &mut self.record.object;
        if self.is_guard {
            // The guard has to be stored with the object, because the sender relies on everything that this node
            // acknowledges.
            *held = takes_in(held, object).ok_or(Refusal::BeingReaped)?;
        } else if held.clock().covers_all(object.clock()) {
            return Ok(false);
        } else {
            held.merge(object);
        }
        self.note_write();
        Ok(true)
    }

    /// Whether the copy has arrived only through [`Replica::copy`]. Such a copy needs hints as soon as a quorum counts
    /// it.
    fn was_only_copied(&self) -> bool {
        self.record.hinted_in.is_none() && self.holds_something() && !self.owners.confirmers.is_empty()
    }

    fn holds_something(&self) -> bool {
        !self.is_guard && !self.record.object.is_unwritten()
    }

    /// The primaries for which a change of the copy would add a hint.
    fn missing_hints(&self) -> Vec<NodeId> {
        self.owners.confirmers.difference(&self.record.hints_for).copied().collect()
    }

    /// Makes the changed copy a hint for every node that has to confirm it.
    fn renew_hints(&mut self, batch: &mut BatchContext) {
        self.missing_hints().into_iter().for_each(|target| batch.hints.add(target));
        for target in self.record.hints_for.difference(&self.owners.confirmers) {
            batch.hints.remove(*target);
        }
        self.note_write();
        self.record.confirmed_by.clear();
        self.record.hints_for.clone_from(&self.owners.confirmers);
        self.record.hinted_in = (!self.owners.confirmers.is_empty()).then_some(self.owners.epoch);
    }

    /// Notes that the record has to be stored. It is then no longer a guard, and no longer marked by a GC round.
    fn note_write(&mut self) {
        (self.is_guard, self.has_changed) = (false, true);
        self.record.marked_by = None;
    }
}
