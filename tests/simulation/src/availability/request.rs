//! What a request for a plain, typed or strict key needs, and how it has ended.

use std::ops::RangeInclusive;
use std::time::Duration;

use starling_core::name::ObjectKey;

use crate::kernel::network::HostId;
use crate::names;
use crate::workload::{ClientOperation, Levels, OperationKind, RequestMode, WriteResult};

#[derive(Debug, Clone)]
pub struct Request {
    /// The number of the client.
    pub session: usize,
    pub key: ObjectKey,
    /// In nanoseconds since the start of the run.
    pub during: RangeInclusive<u64>,
    /// The time limit of each attempt.
    pub timeout: Duration,
    /// The node of the first attempt, if that attempt has bypassed the client library. For a write across regions: the
    /// node of the last attempt.
    pub direct: Option<HostId>,
    /// Whether further attempts went through the client library.
    pub is_repeated: bool,
    pub levels: Levels,
    pub access: Access,
    /// `None` after a success. "Condition not met" is a success.
    pub failure: Option<Failure>,
    pub description: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Scan,
    /// Any request in a run with transactions. It may meet an intent whose home is in any partition.
    WithIntents,
    Write,
    /// A delete without a context.
    ReadThenWrite,
    /// A conditional write, or a change of a typed key. Both may read first.
    AtFirstPrimary,
    /// See [`RequestMode::AcrossRegions`].
    AcrossRegions {
        waits: bool,
        is_sent_twice: bool,
        /// See [`Access::ReadThenWrite`].
        reads: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    TooManySiblings,
    /// The context is from a region that is not linked.
    UnlinkedContext,
    /// The coordinator lacks writes that the context covers (R21).
    StaleContext,
    /// The client says that its retry budget is used up.
    RetriesSpent,
    /// The write may have been applied.
    Unknown,
    /// `request_forgotten` (R66).
    Forgotten,
    /// `concurrent_write` (R65).
    Concurrent,
    Other,
}

impl Request {
    /// The rows of the report that every large campaign must fill.
    pub const REQUIREMENTS: [&'static str; 5] = [
        "success of a plain read",
        "success of a plain write",
        "success of a scan",
        "success of a request for a typed key",
        "success of a request for a strict key",
    ];

    pub fn of_plain(operation: &ClientOperation) -> Request {
        let (verb, failure) = match &operation.kind {
            OperationKind::Read { found, .. } => ("read", found.is_none().then_some(Failure::Other)),
            OperationKind::Write { result, .. } => ("write", Failure::of_write(result)),
        };
        let failure = match operation.mode {
            RequestMode::AcrossRegions { last_failure, .. } => failure.and(last_failure),
            _ => failure,
        };
        let reads = matches!(operation.kind, OperationKind::Write { value: None, context: None, .. });
        let access = match (operation.mode, &operation.kind) {
            (RequestMode::Scan, _) => Access::Scan,
            (RequestMode::AcrossRegions { waits, is_sent_twice, .. }, _) => {
                Access::AcrossRegions { waits, is_sent_twice, reads }
            }
            (_, OperationKind::Read { .. }) => Access::Read,
            (_, OperationKind::Write { condition: Some(_), .. }) => Access::AtFirstPrimary,
            (_, OperationKind::Write { .. }) if reads => Access::ReadThenWrite,
            (_, OperationKind::Write { .. }) => Access::Write,
        };
        let direct = match operation.mode {
            RequestMode::Direct(node) | RequestMode::AcrossRegions { last_node: node, .. } => Some(node),
            RequestMode::Routed | RequestMode::ForeignContext | RequestMode::Scan => None,
        };
        let is_repeated = operation.is_repeated();
        let ClientOperation { session, timeout, levels, invoked, ended, .. } = *operation;
        let verb = if access == Access::Scan { "scan" } else { verb };
        let (key, during) = (operation.key.clone(), invoked..=ended);
        let description = format!("a {verb} of {} at {}/{}", names::key(&key), levels.replicas, levels.primaries);
        Request { session, key, during, timeout, direct, is_repeated, levels, access, failure, description }
    }

    /// The row of the report that counts this request.
    pub fn requirement(&self) -> &'static str {
        let [read, write, scan, typed, strict] = Request::REQUIREMENTS;
        match self.access {
            Access::WithIntents => "success of a request in a run with transactions",
            _ if self.key.bucket().properties().uses_paxos() => strict,
            _ if self.key.bucket().properties().has_entries() => typed,
            Access::Read => read,
            Access::Scan => scan,
            Access::Write | Access::ReadThenWrite | Access::AtFirstPrimary => write,
            Access::AcrossRegions { .. } => "success of a write across regions",
        }
    }
}

impl Failure {
    pub fn of_write(result: &WriteResult) -> Option<Failure> {
        match result {
            WriteResult::Acknowledged { .. } | WriteResult::ConditionNotMet => None,
            WriteResult::TooManySiblings => Some(Failure::TooManySiblings),
            WriteResult::UnlinkedContext => Some(Failure::UnlinkedContext),
            WriteResult::RetriesSpent => Some(Failure::RetriesSpent),
            WriteResult::Unknown => Some(Failure::Unknown),
            WriteResult::Forgotten => Some(Failure::Forgotten),
            WriteResult::Concurrent => Some(Failure::Concurrent),
            WriteResult::NotApplied => Some(Failure::Other),
        }
    }
}
