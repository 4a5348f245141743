//! What a client has asked for, and what it was told.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use starling_core::clock::Clock;
use starling_core::condition::Condition;
use starling_core::ids::{NodeId, RequestId};
use starling_core::name::ObjectKey;
use starling_core::quorum::Level;

use super::direct::DIRECT_TIMEOUT;
use crate::availability::Failure;
use crate::kernel::network::HostId;

/// An operation that has ended, as the client saw it.
#[derive(Debug, Clone)]
pub struct ClientOperation {
    /// The number of the client.
    pub session: usize,
    pub key: ObjectKey,
    /// In nanoseconds since the start of the run, like the next two fields.
    pub invoked: u64,
    pub ended: u64,
    pub deadline: u64,
    /// Time limit for each attempt.
    pub timeout: Duration,
    pub levels: Levels,
    pub mode: RequestMode,
    pub ttl: Option<Duration>,
    pub kind: OperationKind,
}

impl ClientOperation {
    /// Whether the workload has sent the request again. Each attempt extends the deadline.
    pub fn is_repeated(&self) -> bool {
        Duration::from_nanos(self.deadline - self.invoked) > self.timeout.max(DIRECT_TIMEOUT)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestMode {
    /// The client library chooses the nodes.
    Routed,
    /// The first attempt goes to this node only, whether or not it is a primary.
    Direct(HostId),
    /// A write with the context of another key. It must be rejected (R5).
    ForeignContext,
    /// A read that stands for what a scan or a range has shown of the key.
    Scan,
    /// A write that is sent to another region, or that waits for other regions.
    AcrossRegions { last_node: HostId, last_failure: Option<Failure>, waits: bool, is_sent_twice: bool },
}

pub const DEFAULTS: Levels = Levels { replicas: Level::Default, primaries: Level::Default };
/// A majority of the primaries, even in a sloppy bucket.
pub const MAJORITY: Levels = Levels { replicas: Level::Quorum, primaries: Level::Quorum };

/// The quorum that the client asked for.
#[derive(Debug, Clone, Copy)]
pub struct Levels {
    /// `r` or `w`.
    pub replicas: Level,
    /// `pr` or `pw`.
    pub primaries: Level,
}

#[derive(Debug, Clone)]
pub enum OperationKind {
    Read {
        waits_for_repair: bool,
        /// `None` if the read failed.
        found: Option<Found>,
    },
    Write {
        request: RequestId,
        /// `None` for a delete.
        value: Option<Bytes>,
        context: Option<Bytes>,
        condition: Option<Condition>,
        result: WriteResult,
    },
}

#[derive(Debug, Clone, Default)]
pub struct Found {
    pub values: Vec<Bytes>,
    pub context: Option<Bytes>,
    pub clock: Clock,
    pub deleted: bool,
}

#[derive(Debug, Clone)]
pub enum WriteResult {
    Acknowledged {
        context: Option<Bytes>,
        siblings: usize,
        stored_by: Vec<NodeId>,
    },
    /// The write may have been applied, or may still be.
    Unknown,
    /// The retry is refused, because the key cannot tell whether an earlier attempt was applied (R66).
    Forgotten,
    /// The conditional write is stored, but has met a rival (R65).
    Concurrent,
    ConditionNotMet,
    TooManySiblings,
    /// The context is from a region that is not linked.
    UnlinkedContext,
    /// Not applied, and the client has no budget for a retry.
    RetriesSpent,
    NotApplied,
}

impl WriteResult {
    /// Whether the write is not acknowledged, but may have been applied.
    pub fn is_uncertain(&self) -> bool {
        matches!(self, WriteResult::Unknown | WriteResult::Forgotten | WriteResult::Concurrent)
    }

    /// Whether the client was told that nothing was stored.
    pub fn is_refused(&self) -> bool {
        !self.is_uncertain() && !matches!(self, WriteResult::Acknowledged { .. })
    }
}

impl fmt::Display for WriteResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WriteResult::Acknowledged { siblings, .. } => write!(f, "acknowledged, {siblings} live"),
            WriteResult::Unknown => f.write_str("unknown"),
            WriteResult::Forgotten => f.write_str("request forgotten"),
            WriteResult::Concurrent => f.write_str("concurrent write"),
            WriteResult::ConditionNotMet => f.write_str("condition not met"),
            WriteResult::TooManySiblings => f.write_str("too many siblings"),
            WriteResult::UnlinkedContext => f.write_str("context of another cluster"),
            WriteResult::RetriesSpent => f.write_str("retry budget spent"),
            WriteResult::NotApplied => f.write_str("not applied"),
        }
    }
}

impl ClientOperation {
    /// The value that a put has written.
    pub fn value(&self) -> Option<&Bytes> {
        match &self.kind {
            OperationKind::Write { value, .. } => value.as_ref(),
            OperationKind::Read { .. } => None,
        }
    }
}

/// The operations of all clients, in the order in which they ended. Clones share one log.
#[derive(Clone, Default)]
pub struct OperationLog(Arc<Mutex<Vec<ClientOperation>>>);

impl OperationLog {
    pub(super) fn append(&self, operation: ClientOperation) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(operation);
    }

    pub fn all(&self) -> Vec<ClientOperation> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
