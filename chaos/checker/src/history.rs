//! The recorded operations, stored by key until they are checked.

use std::collections::{BTreeMap, BTreeSet};

use starling_core::clock::Clock;
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::SiblingMode;

use crate::compact_clock::{CompactClock, HistoryNumbers};
use crate::final_state::{FinalState, Span};
use crate::operation::{
    ContextId, Operation, OperationKind, OperationNumber, Read, ReadOutcome, RequestedQuorum, Session, ValueId, Write,
    WriteOutcome,
};
use crate::strict::{Answer, Call, StrictKey, StrictOperation};
use crate::verdict::Counts;

/// The recorder made a mistake: no client can have seen this history. This says nothing about the database.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidHistory {
    #[error("operation {operation} ended at {ended}, before it was invoked at {invoked}")]
    EndedBeforeInvoked { operation: OperationNumber, invoked: u64, ended: u64 },
    #[error("{value} was written twice, by {first} and {second}: reads of it cannot be attributed to a write")]
    ValueWrittenTwice { value: ValueId, first: OperationNumber, second: OperationNumber },
    #[error("write {operation} used a context that no operation on its key had returned when it was invoked")]
    UnknownContext { operation: OperationNumber },
    #[error("the final state has no replicas of {bucket}/{key}, which was written", bucket = key.bucket(), key = key.key().escape_ascii())]
    NoFinalState { key: ObjectKey },
    #[error("more than 4 billion operations")]
    TooLong,
}

/// An operation without its key, in compact form.
#[derive(Debug)]
pub(crate) struct Entry {
    pub number: OperationNumber,
    pub session: Session,
    pub invoked: u64,
    pub ended: u64,
    pub kind: EntryKind,
}

#[derive(Debug)]
pub(crate) enum EntryKind {
    Write(Write),
    Read(ReadEntry),
}

#[derive(Debug)]
pub(crate) struct ReadEntry {
    pub quorum: RequestedQuorum,
    pub waits_for_repair: bool,
    /// `None` for a failed read.
    pub found: Option<FoundEntry>,
}

#[derive(Debug)]
pub(crate) struct FoundEntry {
    pub values: Box<[ValueId]>,
    pub context: Option<ContextId>,
    pub clock: CompactClock,
    pub deleted: bool,
}

impl Entry {
    pub fn span(&self) -> Span {
        Span { invoked: self.invoked, ended: self.ended }
    }

    /// Whether this operation had ended when `other` was invoked. If the times are equal, only operations of the same
    /// session are ordered.
    pub fn ended_before(&self, other: &Entry) -> bool {
        let in_session_order = self.ended == other.invoked && self.session == other.session;
        self.ended < other.invoked || (in_session_order && self.number < other.number)
    }
}

/// When a value expires, by the clock of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    /// The value may be missing from this time on.
    pub earliest: u64,
    /// No read that is invoked later may show the value.
    pub latest: u64,
}

/// All operations on a database, with the settings of its buckets and the names of its nodes.
///
/// Operations can be recorded in any order, except that the operations of one session must be recorded in their real
/// order.
#[derive(Debug, Default)]
pub struct History {
    keys: BTreeMap<ObjectKey, Vec<Entry>>,
    strict_keys: BTreeMap<ObjectKey, StrictKey>,
    modes: BTreeMap<BucketName, SiblingMode>,
    nodes: BTreeMap<NodeId, String>,
    values: BTreeMap<ValueId, String>,
    histories: HistoryNumbers,
    has_tombstone_gc: bool,
    expiries: BTreeMap<ValueId, Expiry>,
    item_expiries: BTreeMap<ObjectKey, BTreeMap<ValueId, Expiry>>,
    returning: BTreeMap<ObjectKey, BTreeSet<ValueId>>,
    in_both_modes: BTreeSet<BucketName>,
    counts: Counts,
}

impl History {
    /// Declares that tombstone GC may run during the history. A key whose tombstone is removed starts a new clock.
    pub fn allow_tombstone_gc(&mut self) {
        self.has_tombstone_gc = true;
    }

    pub(crate) fn has_tombstone_gc(&self) -> bool {
        self.has_tombstone_gc
    }

    /// Sets when a value expires.
    pub fn expires(&mut self, value: ValueId, when: Expiry) {
        self.expiries.insert(value, when);
    }

    /// Sets when an item of a typed key expires.
    pub fn item_expires(&mut self, key: ObjectKey, item: ValueId, when: Expiry) {
        self.item_expiries.entry(key).or_default().insert(item, when);
    }

    pub(crate) fn expiry(&self, key: &ObjectKey, value: ValueId) -> Option<Expiry> {
        self.item_expiries.get(key).unwrap_or(&self.expiries).get(&value).copied()
    }

    /// Declares that an operator may have brought a value back after its removal, as `region tail --send` can.
    pub fn allow_return(&mut self, key: ObjectKey, value: ValueId) {
        self.returning.entry(key).or_default().insert(value);
    }

    pub(crate) fn may_return(&self, key: &ObjectKey, value: ValueId) -> bool {
        self.returning.get(key).is_some_and(|values| values.contains(&value))
    }

    /// Declares that the sibling mode of a bucket changes during the history. Only what both modes promise is checked.
    pub fn allow_both_modes(&mut self, bucket: BucketName) {
        self.in_both_modes.insert(bucket);
    }

    /// Sets the sibling mode of a bucket. The default is to keep siblings.
    pub fn set_mode(&mut self, bucket: BucketName, mode: SiblingMode) {
        self.modes.insert(bucket, mode);
    }

    /// Sets the name of a node in timelines.
    pub fn name_node(&mut self, node: NodeId, name: impl Into<String>) {
        self.nodes.insert(node, name.into());
    }

    /// Sets the name of a value in timelines.
    pub fn name_value(&mut self, value: ValueId, name: impl Into<String>) {
        self.values.insert(value, name.into());
    }

    /// Sets the name of a directory. Timelines print clocks with it. Call this before operations are recorded.
    pub fn name_directory(&mut self, directory: DirectoryId, name: impl Into<String>) {
        self.histories.name_directory(directory, name.into());
    }

    /// Records a completed operation and returns its number, which the verdict uses.
    ///
    /// # Errors
    /// [`InvalidHistory::EndedBeforeInvoked`] or [`InvalidHistory::TooLong`]. The operation is not recorded then.
    pub fn record(&mut self, operation: Operation) -> Result<OperationNumber, InvalidHistory> {
        let Operation { session, key, invoked, ended, kind } = operation;
        let number = self.next_number(invoked, ended)?;
        let kind = self.compact(kind);
        self.count(&kind);
        self.keys.entry(key).or_default().push(Entry { number, session, invoked, ended, kind });
        Ok(number)
    }

    /// Like [`History::record`], for a strict key or a lock.
    ///
    /// # Errors
    /// [`InvalidHistory::EndedBeforeInvoked`] or [`InvalidHistory::TooLong`].
    pub fn record_strict(&mut self, operation: StrictOperation) -> Result<OperationNumber, InvalidHistory> {
        let number = self.next_number(operation.invoked, operation.ended)?;
        let counts = &mut self.counts;
        counts.operations += 1;
        *match (operation.call, operation.answer) {
            (Call::Get, Answer::Failed | Answer::Unknown) => &mut counts.failed_reads,
            (Call::Get, _) => &mut counts.reads,
            (_, Answer::Value(_) | Answer::Token(_) | Answer::Done) => &mut counts.acknowledged,
            (_, Answer::Unknown) => &mut counts.unknown,
            (_, Answer::Rejected | Answer::Failed | Answer::Malformed) => &mut counts.failed,
        } += 1;
        self.strict_keys.entry(operation.key.clone()).or_default().operations.push((number, operation));
        Ok(number)
    }

    /// Sets when a value of a strict key expires. By default, a value with a TTL may vanish at any time.
    pub fn strict_expires(&mut self, key: ObjectKey, value: i64, when: Expiry) {
        self.strict_keys.entry(key).or_default().expiries.insert(value, when);
    }

    /// Excuses all answers for a strict key from this time on, for example because an operator has reopened its partition.
    pub fn excuse_strict_from(&mut self, key: ObjectKey, at: u64) {
        let from = self.strict_keys.entry(key).or_default().excused_from.get_or_insert(at);
        *from = at.min(*from);
    }

    pub(crate) fn strict_keys(&self) -> impl Iterator<Item = &StrictKey> {
        self.strict_keys.values().filter(|key| !key.operations.is_empty())
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = (&ObjectKey, &[Entry])> {
        self.keys.iter().map(|(key, entries)| (key, entries.as_slice()))
    }

    pub(crate) fn holds(&self, key: &ObjectKey) -> bool {
        self.keys.contains_key(key)
    }

    /// `None` if the mode changes.
    pub(crate) fn mode(&self, bucket: &BucketName) -> Option<SiblingMode> {
        (!self.in_both_modes.contains(bucket)).then(|| self.modes.get(bucket).copied().unwrap_or_default())
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts { keys: (self.keys.len() + self.strict_keys().count()) as u64, ..self.counts }
    }

    pub(crate) fn node_name(&self, node: NodeId) -> String {
        self.nodes.get(&node).cloned().unwrap_or_else(|| format!("n{:x}", node.0))
    }

    pub(crate) fn value_name(&self, value: ValueId) -> String {
        self.values.get(&value).cloned().unwrap_or_else(|| value.to_string())
    }

    pub(crate) fn describe_compact_clock(&self, clock: &CompactClock) -> String {
        self.histories.describe_compact(clock)
    }

    pub(crate) fn describe_clock(&self, clock: &Clock) -> String {
        self.histories.describe(clock)
    }

    fn next_number(&self, invoked: u64, ended: u64) -> Result<OperationNumber, InvalidHistory> {
        let number = u32::try_from(self.counts.operations).map_err(|_| InvalidHistory::TooLong)?;
        let number = OperationNumber(number);
        if ended < invoked {
            return Err(InvalidHistory::EndedBeforeInvoked { operation: number, invoked, ended });
        }
        Ok(number)
    }

    fn compact(&mut self, kind: OperationKind) -> EntryKind {
        match kind {
            OperationKind::Write(write) => EntryKind::Write(write),
            OperationKind::Read(Read { quorum, waits_for_repair, outcome }) => {
                let found = match outcome {
                    ReadOutcome::Failed => None,
                    ReadOutcome::Found(found) => Some(FoundEntry {
                        values: found.values.into(),
                        context: found.context,
                        clock: self.histories.compact(&found.clock),
                        deleted: found.deleted,
                    }),
                };
                EntryKind::Read(ReadEntry { quorum, waits_for_repair, found })
            }
        }
    }

    fn count(&mut self, kind: &EntryKind) {
        let counts = &mut self.counts;
        counts.operations += 1;
        *match kind {
            EntryKind::Read(ReadEntry { found: Some(_), .. }) => &mut counts.reads,
            EntryKind::Read(ReadEntry { found: None, .. }) => &mut counts.failed_reads,
            EntryKind::Write(write) => match write.outcome {
                WriteOutcome::Acknowledged(_) => &mut counts.acknowledged,
                WriteOutcome::Unknown => &mut counts.unknown,
                WriteOutcome::Failed => &mut counts.failed,
            },
        } += 1;
    }
}

impl FinalState {
    /// Checks that the final state has the replicas of every key that was written.
    pub(crate) fn check_complete(&self, history: &History) -> Result<(), InvalidHistory> {
        let written = |entry: &Entry| matches!(&entry.kind, EntryKind::Write(write) if !write.is_failed());
        let missing =
            history.keys().find(|(key, entries)| !self.replicas.contains_key(key) && entries.iter().any(written));
        match missing {
            Some((key, _)) => Err(InvalidHistory::NoFinalState { key: key.clone() }),
            None => Ok(()),
        }
    }
}
