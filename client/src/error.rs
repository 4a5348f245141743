//! The errors of the client.
//!
//! Programs match [`ClientError`] exhaustively, so it never gets another variant. A new kind of failure is a new
//! [`ErrorKind`] of [`Error`], which also holds the nearest [`ClientError`].

use std::time::Duration;

use starling_core::condition::ConditionNotMet;
use starling_core::quorum::{Quorum, Tally};
use starling_core::report::ReplicaReport;
use starling_proto::data::{CONCURRENT_WRITE, TOO_FEW_PRIMARIES, UPGRADE_NEEDED};
use starling_proto::feed::CURSOR_EXPIRED;
use starling_proto::index::{INDEX_BUILDING, NO_SUCH_INDEX};
use starling_proto::region::{BUCKET_FILLING, BUCKET_NOT_LINKED, REGIONS_NOT_MET};
use starling_proto::strict::{LOCK_HELD, LOCK_LOST, NOT_A_NUMBER, OUT_OF_BOUNDS, PARTITION_CLOSED, REQUEST_FORGOTTEN};
use starling_proto::transaction::{KEY_BUSY, NAME_IN_USE};

use crate::failover::Health;
use crate::transaction::FailedAction;

/// Why a request failed. Unlike [`ClientError`], this type can gain kinds and data in later releases.
///
/// ```no_run
/// # async fn example(carts: starling_client::Bucket) {
/// use starling_client::ErrorKind;
/// match carts.put("alice", "figs").send().await {
///     Ok(_) => println!("stored"),
///     Err(error) if error.kind() == ErrorKind::OutcomeUnknown => println!("perhaps stored"),
///     Err(error) => eprintln!("{error} ({})", error.advice()),
/// }
/// # }
/// ```
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", message(.details, .failed_action.as_ref()))]
pub struct Error {
    kind: ErrorKind,
    code: Option<String>,
    details: ClientError,
    /// The region's health, judged by its nodes' answers. After an unanswered attempt, `details` hides these answers.
    pub(crate) health: Option<Health>,
    pub(crate) failed_action: Option<FailedAction>,
    pub(crate) name_has_committed: Option<bool>,
}

/// What a program can do about an [`Error`]. Nothing was written, unless the kind says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Change the request.
    Invalid,
    /// Check the certificates, the login and the permissions.
    Denied,
    /// The nodes are too old for this request. Upgrade them.
    Unsupported,
    /// Read the key again, and decide again.
    ConditionNotMet,
    /// Too few nodes are up, or none accepted the request. Try again later.
    Unavailable,
    /// Try again later, with fewer concurrent requests.
    Overloaded,
    /// No node answered before the deadline. A write may have happened.
    DeadlinePassed,
    /// The write may have happened.
    OutcomeUnknown,
    /// A node has a fault. Its log has the details.
    Internal,
    /// The changes after a cursor of the feed are no longer known. Watch again with a scan.
    CursorExpired,
    /// An increment has counted once or not at all. Repeating it with the dated id that the client has made only
    /// confirms it. Any other repetition may count twice.
    IncrementUnknown,
    /// The sum of an addition would be outside its bounds.
    OutOfBounds,
    /// The lock has a holder. Try again later.
    LockHeld,
    /// The token no longer holds the lock. Stop the work that the lock protects.
    LockLost,
    /// An increment has counted in its own region, but too few other regions have confirmed it. Do not repeat it.
    IncrementNotReplicated,
    /// An update has found several values. Merge them with [`Bucket::update_siblings`](crate::Bucket::update_siblings).
    UnresolvedSiblings,
    /// A transaction with other actions has used the name. [`Error::name_has_committed`] has its outcome.
    NameInUse,
    /// A conditional write is stored, but so is a concurrent write. Do not repeat it: read the key, and resolve its siblings.
    ConcurrentWrite,
}

impl ErrorKind {
    /// Whether the same request may succeed later. Repeat a write only with its request id.
    pub fn is_temporary(self) -> bool {
        matches!(
            self,
            ErrorKind::Unavailable | ErrorKind::Overloaded | ErrorKind::DeadlinePassed | ErrorKind::OutcomeUnknown
        )
    }
}

impl Error {
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The node's name for an error that has no variant of [`ClientError`], such as `feed_off`. None for all other errors.
    pub fn code(&self) -> Option<&str> {
        self.code.as_deref()
    }

    /// The nearest [`ClientError`], which has the quorums, the replicas and the nodes that were tried. Prefer
    /// [`Error::advice`] to its advice, which can be to repeat a write that must not be repeated.
    pub fn details(&self) -> &ClientError {
        &self.details
    }

    // Not `From`: a second conversion into `ClientError` would break the type inference of `?` in existing programs.
    pub fn into_details(self) -> ClientError {
        self.details
    }

    /// What to do next, as a sentence for the user of a program.
    pub fn advice(&self) -> &'static str {
        match self.kind {
            ErrorKind::Unsupported => "nothing was done; upgrade the nodes",
            ErrorKind::IncrementUnknown => "the increment may have counted, and a new increment may count it twice",
            ErrorKind::IncrementNotReplicated => "the increment has counted in this region, so do not repeat it",
            ErrorKind::NameInUse if self.name_has_committed == Some(false) => {
                "neither transaction has written anything; a new attempt needs another name"
            }
            ErrorKind::NameInUse => {
                "this request wrote nothing; check what the first transaction wrote, because a new name could apply the \
                 same change twice"
            }
            ErrorKind::OutOfBounds if self.failed_action.is_some() => "nothing was written; all keys keep their values",
            ErrorKind::OutOfBounds => "nothing was added; the key keeps its number",
            ErrorKind::LockHeld => "wait longer for the lock, or try again later",
            ErrorKind::LockLost => "stop the work that the lock protects, and acquire the lock again",
            ErrorKind::UnresolvedSiblings => "nothing was written; merge the siblings into one value",
            ErrorKind::ConcurrentWrite => "the value is stored, but not alone; read the key, and resolve its siblings",
            _ => match self.code() {
                Some(TOO_FEW_PRIMARIES) => {
                    "nothing was done; try again when more primaries are up, or choose a sloppy quorum"
                }
                Some(PARTITION_CLOSED) => "nothing was done; `starling doctor` says how to reopen the partition",
                Some(REQUEST_FORGOTTEN) => {
                    "the write may be in effect; read the key, and check this machine's clock if this error is frequent"
                }
                Some(REGIONS_NOT_MET) => {
                    "the write is durable in its own region; repeat it with the same request id to wait again"
                }
                Some(KEY_BUSY) => "nothing was done; try again, with fewer concurrent transactions on these keys",
                Some(INDEX_BUILDING) => "nothing was read; repeat the query when the index is built",
                Some(NO_SUCH_INDEX) => "create the index, or check its name and the type of the bucket",
                Some(BUCKET_FILLING) => "nothing was done; use another region until this region has copied the bucket",
                Some(BUCKET_NOT_LINKED) => "nothing was done; link the bucket, or wait for the preferred region",
                _ => self.details.advice(),
            },
        }
    }

    /// Whether the state of the key has refused the request.
    pub(crate) fn is_verdict(&self) -> bool {
        self.kind == ErrorKind::ConditionNotMet
            || matches!(self.code(), Some(OUT_OF_BOUNDS | NOT_A_NUMBER | LOCK_HELD | LOCK_LOST))
    }

    /// Whether the node's answer leaves open that the write is stored.
    pub(crate) fn may_have_written(&self) -> bool {
        matches!(self.kind, ErrorKind::OutcomeUnknown | ErrorKind::ConcurrentWrite)
    }

    /// Whether a page was refused because it may lack acknowledged writes.
    pub fn is_incomplete(&self) -> bool {
        matches!(self.details, ClientError::Incomplete(_))
    }

    pub(crate) fn with_code(details: ClientError, code: String) -> Error {
        let error = Error::from(details);
        let kind = match code.as_str() {
            CURSOR_EXPIRED => ErrorKind::CursorExpired,
            UPGRADE_NEEDED => ErrorKind::Unsupported,
            OUT_OF_BOUNDS => ErrorKind::OutOfBounds,
            LOCK_HELD => ErrorKind::LockHeld,
            LOCK_LOST => ErrorKind::LockLost,
            NAME_IN_USE => ErrorKind::NameInUse,
            CONCURRENT_WRITE => ErrorKind::ConcurrentWrite,
            _ => error.kind,
        };
        Error { kind, code: Some(code), ..error }
    }

    /// The error for an update that has an increment.
    pub(crate) fn of_increment(self) -> Error {
        let kind = match self.kind {
            _ if self.code() == Some(REGIONS_NOT_MET) => ErrorKind::IncrementNotReplicated,
            ErrorKind::OutcomeUnknown | ErrorKind::DeadlinePassed => ErrorKind::IncrementUnknown,
            other => other,
        };
        Error { kind, ..self }
    }

    pub(crate) fn unresolved_siblings(siblings: usize) -> Error {
        let message =
            format!("the key has {siblings} siblings, from concurrent writes: `update_siblings` can merge them");
        Error { kind: ErrorKind::UnresolvedSiblings, ..ClientError::Invalid(message).into() }
    }

    pub(crate) fn unsupported(message: String) -> Error {
        Error { kind: ErrorKind::Unsupported, ..ClientError::Invalid(message).into() }
    }
}

impl From<ClientError> for Error {
    fn from(details: ClientError) -> Error {
        let kind = match details {
            ClientError::Invalid(_) if details.is_denied() => ErrorKind::Denied,
            ClientError::Invalid(_) => ErrorKind::Invalid,
            ClientError::ConditionNotMet(_) => ErrorKind::ConditionNotMet,
            ClientError::Unavailable { .. }
            | ClientError::RetriesSpent { .. }
            | ClientError::ReadQuorumNotMet { .. }
            | ClientError::Incomplete(_) => ErrorKind::Unavailable,
            ClientError::Overloaded { .. } => ErrorKind::Overloaded,
            ClientError::DeadlinePassed { .. } => ErrorKind::DeadlinePassed,
            ClientError::WriteQuorumNotMet { .. } | ClientError::OutcomeUnknown { .. } => ErrorKind::OutcomeUnknown,
            ClientError::Internal { .. } => ErrorKind::Internal,
        };
        Error { kind, code: None, details, health: None, failed_action: None, name_has_committed: None }
    }
}

/// A node that was tried, and why that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// `host:port`.
    pub address: String,
    pub reason: String,
}

/// Why a request failed. Each variant says what to do next, and [`ClientError::advice`] says it to users.
///
/// After [`WriteQuorumNotMet`](Self::WriteQuorumNotMet), [`DeadlinePassed`](Self::DeadlinePassed) and
/// [`OutcomeUnknown`](Self::OutcomeUnknown) a write may have happened. To repeat it safely, keep its
/// [id](crate::Put::request_id) and pass it to [`Put::request`](crate::Put::request).
#[derive(Debug, Clone, thiserror::Error)]
pub enum ClientError {
    /// The request is not valid, or it was [denied](ClientError::is_denied). Repeating it fails again. Nothing was done.
    #[error("{0}")]
    Invalid(String),
    /// The condition of a conditional write does not hold. Read the key again, and decide again. Nothing was done.
    #[error(transparent)]
    ConditionNotMet(ConditionNotMet),
    /// No node accepted the request: none can be reached, or none serves. Nothing was done. Try again later.
    #[error("no node could serve the request: {}", list(.tried))]
    Unavailable { tried: Vec<Attempt> },
    /// Every node that was tried refused the request or was unreachable, and the client's retry budget is used up. The
    /// budget keeps retries from adding load to an overloaded cluster. Nothing was done. Try again later.
    #[error("no node could serve the request, and too many recent requests failed to try more nodes: {}", list(.tried))]
    RetriesSpent { tried: Vec<Attempt> },
    /// The nodes that were tried last are overloaded. Nothing was done. Try again after `retry_after` or later.
    #[error("the cluster is overloaded, try again in {retry_after:.0?}: {}", list(.tried))]
    Overloaded { retry_after: Duration, tried: Vec<Attempt> },
    /// Fewer replicas answered a read than requested. Try again, or use a smaller or a sloppy quorum.
    #[error("read quorum not met: {}", .quorum.describe_miss(.counted, "answered"))]
    ReadQuorumNotMet { quorum: Quorum, counted: Tally, replicas: Vec<ReplicaReport> },
    /// Fewer replicas stored a write than requested. The write may or may not survive. Repeating it with the same
    /// request id is safe.
    #[error("write quorum not met, outcome unknown: {}", .quorum.describe_miss(.acknowledged, "acknowledged"))]
    WriteQuorumNotMet { quorum: Quorum, acknowledged: Tally, replicas: Vec<ReplicaReport> },
    /// The deadline passed before a node answered. Repeat a read. A write may have happened or not; repeating it with
    /// the same request id is safe.
    #[error("no answer before the deadline{}", list_if_any(.tried))]
    DeadlinePassed { tried: Vec<Attempt> },
    /// A write failed before its deadline, but an earlier attempt may have written the value. Repeating the write with
    /// the same request id is safe.
    #[error("outcome unknown: {reason}{}", list_if_any(.tried))]
    OutcomeUnknown { reason: String, tried: Vec<Attempt> },
    /// Too few nodes are up for a complete listing, or not all members have adopted a layout. Try again when more nodes
    /// are up.
    #[error("{0}")]
    Incomplete(String),
    /// A node has a fault. Its log has the details.
    #[error("{address}: {reason}")]
    Internal { address: String, reason: String },
}

impl ClientError {
    /// What to do next, as a sentence for the user of a program.
    ///
    /// ```
    /// use starling_client::ClientError;
    /// let error = ClientError::Unavailable { tried: Vec::new() };
    /// eprintln!("{error} ({})", error.advice());
    /// ```
    pub fn advice(&self) -> &'static str {
        match self {
            ClientError::Invalid(_) if self.is_denied() => {
                "nothing was done; check the certificates, the login, and the roles of the user"
            }
            ClientError::Invalid(_) => "nothing was done; change the request",
            ClientError::ConditionNotMet(_) => "nothing was written; read the key again and decide again",
            ClientError::Unavailable { .. } | ClientError::RetriesSpent { .. } => {
                "nothing was done; check that the nodes are running and can be reached, and try again"
            }
            ClientError::Overloaded { .. } => "nothing was done; try again later, with fewer concurrent requests",
            ClientError::ReadQuorumNotMet { .. } => {
                "nothing was done; try again when more replicas are up; unless the key is strict, a smaller `r` or a \
                 sloppy quorum may succeed, and may miss writes"
            }
            ClientError::WriteQuorumNotMet { .. } | ClientError::OutcomeUnknown { .. } => {
                "the write may have happened; repeat it with the same request id"
            }
            ClientError::DeadlinePassed { .. } => {
                "a write may have happened; repeat the request, a write with the same request id"
            }
            ClientError::Incomplete(_) => "try again when more nodes are up",
            ClientError::Internal { .. } => "the log of this node has the details",
        }
    }
}

pub(crate) fn invalid(error: impl std::fmt::Display) -> ClientError {
    ClientError::Invalid(error.to_string())
}

/// A [`ClientError`] has no room for the failed action of a transaction.
fn message(details: &ClientError, failed_action: Option<&FailedAction>) -> String {
    failed_action.map_or_else(|| details.to_string(), FailedAction::to_string)
}

fn list_if_any(tried: &[Attempt]) -> String {
    if tried.is_empty() { String::new() } else { format!(": {}", list(tried)) }
}

/// Groups the attempts by reason: `127.0.0.1:1, 127.0.0.1:2: cannot be reached; 127.0.0.1:3: …`.
fn list(tried: &[Attempt]) -> String {
    if tried.is_empty() {
        return "no node was tried: there is no seed, or the deadline had already passed".to_owned();
    }
    let mut by_reason: Vec<(&str, Vec<&str>)> = Vec::new();
    for Attempt { address, reason } in tried {
        match by_reason.iter_mut().find(|(known, _)| known == reason) {
            Some((_, addresses)) if addresses.contains(&address.as_str()) => {}
            Some((_, addresses)) => addresses.push(address),
            None => by_reason.push((reason, vec![address])),
        }
    }
    let texts: Vec<String> =
        by_reason.iter().map(|(reason, addresses)| format!("{}: {reason}", addresses.join(", "))).collect();
    texts.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_given_once_with_all_its_nodes() {
        let attempt = |address: &str, reason: &str| Attempt { address: address.to_owned(), reason: reason.to_owned() };
        let tried = vec![
            attempt("a:1", "is down"),
            attempt("b:1", "is full"),
            attempt("c:1", "is down"),
            attempt("a:1", "is down"),
        ];
        let error = ClientError::Unavailable { tried };
        assert_eq!(error.to_string(), "no node could serve the request: a:1, c:1: is down; b:1: is full");
    }
}
