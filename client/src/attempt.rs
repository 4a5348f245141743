//! What a failed attempt means: for the request, and for the node that was tried.

use std::time::Duration;

use starling_core::report::{Failure, Outcome, Refusal, ReplicaReport, Role};
use starling_proto::data::{CONCURRENT_WRITE, Effect, OtherError, RequestError, TOO_FEW_PRIMARIES, UPGRADE_NEEDED};
use starling_proto::feed::NO_MAJORITY;
use starling_proto::index::INDEX_BUILDING;
use starling_proto::login::{Denied, DeniedKind};
use starling_proto::region::{BUCKET_FILLING, BUCKET_NOT_LINKED, REGIONS_NOT_MET};
use starling_proto::strict::{PARTITION_CLOSED, REQUEST_FORGOTTEN};
use starling_proto::transaction::KEY_BUSY;

use crate::denial::permission_denied;
use crate::error::{Attempt, ClientError, Error};

/// How long a node that refused a request is tried last.
pub(crate) const PENALTY: Duration = Duration::from_secs(2);

/// Why an attempt failed. The variants differ in what the retries may do.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum AttemptError {
    /// Try another node. This node could not be reached, so the attempt put no load on it.
    #[error("{0}")]
    Unreachable(String),
    /// Try another node. This node has left the cluster, or is drained or starting, so it has asked no replica.
    #[error("{0}")]
    NotServing(String),
    /// Try another node. Nothing was done.
    #[error("{0}")]
    NotDone(String),
    /// Try another node. The request may have been carried out.
    #[error("{0}")]
    Unknown(String),
    /// Try another node, or this one after `retry_after`. Nothing was done.
    #[error("is overloaded")]
    Overloaded { retry_after: Duration },
    /// Try another node. This node is too old for the request, or has a fault, perhaps only in its copy of one key.
    /// Nothing was done.
    #[error("{0}")]
    Fault(Error),
    /// Try another node. This node knows that it reaches too few primaries, but it may be the one that is cut off. Nothing
    /// was done.
    #[error("{0}")]
    TooFewPrimaries(String),
    /// Try again after a pause. A write may have been carried out.
    #[error("{error}")]
    MissedQuorum {
        error: ClientError,
        /// Nodes that this node could not reach, or else those of other zones. The client can perhaps reach them.
        unreached: Vec<String>,
    },
    /// Try another node. This one has a bad certificate, or disagrees with the client about TLS. Nothing was done.
    #[error("{0}")]
    Insecure(ClientError),
    /// Try this node once more, over a new connection. The login of the old connection is no longer valid. Nothing was
    /// done.
    #[error("{0}")]
    LoginEnded(ClientError),
    /// Do not try again: every node would refuse this request.
    #[error("{0}")]
    Final(Error),
}

impl AttemptError {
    /// Whether a write may have been carried out by this attempt.
    pub fn may_have_written(&self) -> bool {
        matches!(
            self,
            AttemptError::Unknown(_) | AttemptError::MissedQuorum { error: ClientError::WriteQuorumNotMet { .. }, .. }
        ) || matches!(self, AttemptError::Final(error) if error.may_have_written())
    }

    /// What this error means for a hedge. A hedge that is refused as forgotten has written nothing, and the only attempt
    /// that it asks about is still known to the client.
    pub fn of_hedge(self) -> AttemptError {
        match self {
            AttemptError::Final(error) if error.code() == Some(REQUEST_FORGOTTEN) => {
                AttemptError::NotDone(error.to_string())
            }
            other => other,
        }
    }

    /// Whether the attempt put load on a node, so that its retry is charged to the retry budget. A retry after an ended
    /// login is free: the login ends for all requests on the connection at once, and none of them has reached a replica.
    ///
    /// A missed quorum counts only if a replica may be overloaded. A node that is cut off fails all its requests at once,
    /// and each of them gets only one retry.
    pub fn is_costly(&self) -> bool {
        if let AttemptError::MissedQuorum { error, .. } = self {
            return has_struggling_replica(error);
        }
        !matches!(
            self,
            AttemptError::Unreachable(_)
                | AttemptError::NotServing(_)
                | AttemptError::TooFewPrimaries(_)
                | AttemptError::Insecure(_)
                | AttemptError::LoginEnded(_)
        )
    }
}

fn has_struggling_replica(missed: &ClientError) -> bool {
    let (ClientError::ReadQuorumNotMet { replicas, .. } | ClientError::WriteQuorumNotMet { replicas, .. }) = missed
    else {
        return false;
    };
    replicas.iter().any(|report| matches!(report.outcome, Outcome::Failed(Failure::NoAnswer | Failure::Refused(_))))
}

/// Classifies the error that a node returned. The second value says how long to avoid the node: `None` if it is healthy and
/// only this request failed.
pub(crate) fn classify(error: RequestError, address: &str) -> (AttemptError, Option<Duration>) {
    match error {
        // The tombstone GC of this key will be over soon.
        RequestError::Refused(Refusal::BeingReaped) => (AttemptError::NotDone(error.to_string()), None),
        RequestError::Refused(refusal) if refusal.concerns_the_object() => {
            (AttemptError::Fault(client_error(error, address).into()), None)
        }
        RequestError::Refused(_) => (AttemptError::NotDone(error.to_string()), Some(PENALTY)),
        RequestError::NotServing(_) => (AttemptError::NotServing(error.to_string()), Some(PENALTY)),
        RequestError::Overloaded { retry_after } => overloaded(retry_after.min(PENALTY)),
        RequestError::ReadQuorumNotMet { .. } | RequestError::WriteOutcomeUnknown { .. } => {
            (AttemptError::MissedQuorum { error: client_error(error, address), unreached: Vec::new() }, None)
        }
        // The node may be cut off. If each page of a scan or a feed asked it first, the retry budget would run out.
        RequestError::Incomplete(_) => {
            (AttemptError::MissedQuorum { error: client_error(error, address), unreached: Vec::new() }, Some(PENALTY))
        }
        RequestError::Other(other) if other.kind == NO_MAJORITY => (classify_other(*other, address), Some(PENALTY)),
        RequestError::Other(other) if other.kind == TOO_FEW_PRIMARIES => {
            (AttemptError::TooFewPrimaries(other.message), Some(PENALTY))
        }
        RequestError::Internal(_) => (AttemptError::Fault(client_error(error, address).into()), None),
        RequestError::Invalid(_) | RequestError::ConditionNotMet(_) => {
            (AttemptError::Final(client_error(error, address).into()), None)
        }
        RequestError::Other(other) => (classify_other(*other, address), None),
    }
}

/// An error that names its kind in a string. If this client does not know the kind, the effect decides.
fn classify_other(OtherError { kind, message, effect, .. }: OtherError, address: &str) -> AttemptError {
    let details = match effect {
        // Each node is asked only once, because filling and linking take longer than a request.
        Effect::TryElsewhere if kind == BUCKET_FILLING || kind == BUCKET_NOT_LINKED => {
            let tried = vec![Attempt { address: address.to_owned(), reason: message }];
            return AttemptError::Fault(Error::with_code(ClientError::Unavailable { tried }, kind));
        }
        // Another node may know the release of a member that is down.
        Effect::TryElsewhere if kind == UPGRADE_NEEDED => {
            return AttemptError::Fault(Error::with_code(ClientError::Invalid(message), kind));
        }
        // The node has waited as long as it could. A retry would wait for the same key, and might end with an unknown outcome.
        Effect::TryElsewhere | Effect::NothingDone if kind == KEY_BUSY => {
            ClientError::Unavailable { tried: vec![Attempt { address: address.to_owned(), reason: message }] }
        }
        Effect::TryElsewhere => return AttemptError::NotDone(message),
        Effect::NothingDone if kind == PARTITION_CLOSED || kind == INDEX_BUILDING => {
            ClientError::Unavailable { tried: vec![Attempt { address: address.to_owned(), reason: message }] }
        }
        Effect::NothingDone => ClientError::Invalid(message),
        Effect::OutcomeUnknown => {
            let tried = vec![Attempt { address: address.to_owned(), reason: message }];
            let reason = match kind.as_str() {
                REGIONS_NOT_MET => "too few regions have confirmed the write",
                CONCURRENT_WRITE => "the write is stored, but a majority has not confirmed its condition",
                _ => "the request may have been carried out",
            };
            ClientError::OutcomeUnknown { reason: reason.to_owned(), tried }
        }
    };
    AttemptError::Final(Error::with_code(details, kind))
}

/// Like [`classify`], for a call that the node denied without running it.
pub(crate) fn classify_denial(denied: &Denied) -> (AttemptError, Option<Duration>) {
    match denied.kind {
        DeniedKind::Unauthenticated => (AttemptError::LoginEnded(permission_denied(denied)), None),
        DeniedKind::Forbidden => (AttemptError::Final(permission_denied(denied).into()), None),
        DeniedKind::Throttled | DeniedKind::NotReady => (AttemptError::NotDone(denied.to_string()), Some(PENALTY)),
    }
}

pub(crate) fn overloaded(retry_after: Duration) -> (AttemptError, Option<Duration>) {
    (AttemptError::Overloaded { retry_after }, Some(retry_after))
}

/// Whether a coordinator got no answer from this primary.
pub(crate) fn is_unreached_primary(report: &ReplicaReport) -> bool {
    report.role == Role::Primary && matches!(report.outcome, Outcome::Pending | Outcome::Failed(_))
}

/// The error for the caller, if no other node can help.
fn client_error(error: RequestError, address: &str) -> ClientError {
    match error {
        RequestError::Invalid(reason) => ClientError::Invalid(reason),
        RequestError::ConditionNotMet(not_met) => ClientError::ConditionNotMet(not_met),
        RequestError::ReadQuorumNotMet { quorum, counted, replicas } => {
            ClientError::ReadQuorumNotMet { quorum, counted, replicas }
        }
        RequestError::WriteOutcomeUnknown { quorum, acknowledged, replicas } => {
            ClientError::WriteQuorumNotMet { quorum, acknowledged, replicas }
        }
        RequestError::Incomplete(_) => ClientError::Incomplete(error.to_string()),
        RequestError::Refused(_)
        | RequestError::NotServing(_)
        | RequestError::Internal(_)
        | RequestError::Overloaded { .. }
        | RequestError::Other(_) => ClientError::Internal { address: address.to_owned(), reason: error.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_avoided_if_it_does_not_serve_and_not_if_only_the_request_failed() {
        let avoided = |error| classify(error, "a:1").1;
        assert_eq!(avoided(RequestError::NotServing("it is being drained".to_owned())), Some(PENALTY));
        assert_eq!(avoided(RequestError::Incomplete(String::new())), Some(PENALTY));
        assert_eq!(avoided(RequestError::Refused(Refusal::Stopping)), Some(PENALTY));
        assert_eq!(avoided(RequestError::Refused(Refusal::Damaged)), None);
        assert_eq!(avoided(RequestError::Invalid("too many siblings".to_owned())), None);
    }

    #[test]
    fn an_overloaded_node_is_avoided_for_as_long_as_it_asks_but_not_longer_than_a_failed_one() {
        let avoided = |retry_after| classify(RequestError::Overloaded { retry_after }, "a:1").1;
        assert_eq!(avoided(PENALTY / 4), Some(PENALTY / 4));
        assert_eq!(avoided(PENALTY * 4), Some(PENALTY));
    }
}
