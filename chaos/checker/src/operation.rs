//! Client operations and their results.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use starling_core::clock::Clock;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::quorum::{Quorum, ReplicaCount};
use starling_core::request::RING_SIZE;

use crate::items::Items;

/// A client that runs one operation after another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Session(pub u32);

/// Identifies a written value: a number chosen by the workload, or [`ValueId::of`] its bytes. A workload must not write the
/// same value twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ValueId(pub u64);

/// Identifies a context by its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContextId(pub u64);

/// The position of an operation in the recorded history, from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationNumber(pub u32);

/// A completed operation. All attempts of a client are one operation, from the first request to the last answer. An operation
/// without an answer ends when the client gives up, with an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    pub session: Session,
    pub key: ObjectKey,
    /// Nanoseconds on a clock that all sessions share.
    pub invoked: u64,
    pub ended: u64,
    pub kind: OperationKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperationKind {
    Write(Write),
    Read(Read),
}

/// The quorum that a request asked for, and the number of replicas of the key (`copies`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestedQuorum {
    pub replicas: u8,
    pub primaries: u8,
    pub copies: u8,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Write {
    pub change: Change,
    pub quorum: RequestedQuorum,
    /// The maximum number of times that the write may have been applied: 1, unless the client retried or a node
    /// forwarded it twice. A key recognises a retry only for a while, so on a busy key a retried write may reappear.
    pub attempts: u32,
    /// No attempt was applied after this time. `None` if this is not known: an attempt may then still be under way.
    pub settled_by: Option<u64>,
    /// For a removal without a context: the quorum of the node's read, if the recorder knows that only primaries answered it.
    pub strict_read: Option<RequestedQuorum>,
    pub is_conditional: bool,
    /// The nodes refuse a retry that they cannot judge, so no attempt may bring the write back (R66).
    pub applies_once: bool,
    pub outcome: WriteOutcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Put {
        value: ValueId,
        context: Option<ContextId>,
    },
    /// Without a context, the node reads first and deletes what it reads.
    Delete {
        context: Option<ContextId>,
    },
    /// Like a delete, for some items of a typed key. The additions of the same update are recorded as puts.
    Remove {
        items: Items,
        context: Option<ContextId>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    Acknowledged(Acknowledgement),
    /// The write may have been applied, or may be applied later. Every timeout has this outcome.
    Unknown,
    /// The answer said that nothing was done.
    Failed,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Acknowledgement {
    pub context: Option<ContextId>,
    pub siblings: usize,
    /// The nodes that had stored the write when it was acknowledged. If this is empty, any node may have been one of them.
    pub stored_by: Vec<NodeId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    pub quorum: RequestedQuorum,
    /// Whether the read was answered only after read repair had brought the result to its quorum. See also
    /// [`RequestedQuorum::waits_by_default`].
    pub waits_for_repair: bool,
    pub outcome: ReadOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadOutcome {
    Found(Found),
    Failed,
}

/// The answer to a read. `values` is empty if the key is absent or deleted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Found {
    pub values: Vec<ValueId>,
    pub context: Option<ContextId>,
    pub clock: Clock,
    pub deleted: bool,
}

impl ValueId {
    pub fn of(bytes: &[u8]) -> ValueId {
        ValueId(hash(bytes))
    }
}

impl ContextId {
    pub fn of(bytes: &[u8]) -> ContextId {
        ContextId(hash(bytes))
    }
}

/// SipHash with fixed keys. With a million values, the chance of any collision is about 1 in 40 million.
fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

impl RequestedQuorum {
    /// The value that an update returns is recorded as a read with this quorum, which promises no freshness.
    pub const OF_REPLY: RequestedQuorum = RequestedQuorum { replicas: 0, primaries: 0, copies: 0 };

    pub fn new(quorum: Quorum, copies: ReplicaCount) -> RequestedQuorum {
        // Quorums and replica counts are at most 7.
        let small = |count: usize| u8::try_from(count).unwrap_or(u8::MAX);
        RequestedQuorum {
            replicas: small(quorum.replicas()),
            primaries: small(quorum.primaries()),
            copies: small(copies.get()),
        }
    }

    /// Whether the quorum needs a majority of the primaries. Any two such quorums share a primary.
    pub fn has_majority(self) -> bool {
        self.primaries > self.copies / 2
    }

    /// Whether a get waits until this quorum holds its result, even if it does not ask for that. A get with a larger quorum
    /// waits only for a majority.
    pub fn waits_by_default(self) -> bool {
        self.primaries == self.copies / 2 + 1
    }

    pub(crate) fn is_of_reply(self) -> bool {
        self == RequestedQuorum::OF_REPLY
    }
}

impl OperationKind {
    /// Takes away all promises that depend on overlapping quorums.
    pub fn make_sloppy(&mut self) {
        match self {
            OperationKind::Read(read) => read.quorum.primaries = 0,
            OperationKind::Write(write) => {
                write.quorum.primaries = 0;
                write.strict_read = None;
                write.applies_once = false;
            }
        }
    }
}

impl Change {
    /// `None` for a delete.
    pub fn value(&self) -> Option<ValueId> {
        match self {
            Change::Put { value, .. } => Some(*value),
            Change::Delete { .. } | Change::Remove { .. } => None,
        }
    }

    pub fn context(&self) -> Option<ContextId> {
        match self {
            Change::Put { context, .. } | Change::Delete { context } | Change::Remove { context, .. } => *context,
        }
    }

    pub fn is_delete(&self) -> bool {
        self.value().is_none()
    }

    /// A delete without a context: it removes what its node reads.
    pub fn is_blind_delete(&self) -> bool {
        self.is_delete() && self.context().is_none()
    }
}

impl Write {
    pub fn acknowledgement(&self) -> Option<&Acknowledgement> {
        match &self.outcome {
            WriteOutcome::Acknowledged(acknowledgement) => Some(acknowledgement),
            WriteOutcome::Unknown | WriteOutcome::Failed => None,
        }
    }

    pub fn is_acknowledged(&self) -> bool {
        self.acknowledgement().is_some()
    }

    pub fn is_failed(&self) -> bool {
        matches!(self.outcome, WriteOutcome::Failed)
    }

    /// Whether a late attempt may apply this write again. `attempts_on_key` includes the attempts of this write.
    ///
    /// A key remembers only the last [`RING_SIZE`] superseded attempts. Clients cannot see which attempts were
    /// superseded, so all other attempts on the key count.
    ///
    /// A receipt lasts longer (R38), but a history does not show whether a retry with an undated id has left a receipt.
    pub(crate) fn may_be_repeated(&self, attempts_on_key: u64) -> bool {
        !self.applies_once && self.attempts > 1 && attempts_on_key - u64::from(self.attempts) >= RING_SIZE as u64
    }
}

impl fmt::Display for OperationNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// Small numbers in decimal, hashes in hexadecimal.
impl fmt::Display for ValueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match u32::try_from(self.0) {
            Ok(small) => write!(f, "v{small}"),
            Err(_) => write!(f, "v{:016x}", self.0),
        }
    }
}
