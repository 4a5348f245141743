//! The labels of metrics and spans. Each has a fixed set of values, so the number of series is bounded.

use starling_core::quorum::Level;
use starling_core::report::{Failure, Refusal};
use starling_proto::data::{Effect, RequestError};
use starling_proto::index::INDEX_BUILDING;
use starling_proto::strict::{LOCK_HELD, LOCK_LOST, OUT_OF_BOUNDS, PARTITION_CLOSED};

macro_rules! label {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident => $text:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name { $($(#[$variant_doc])* $variant),+ }

        impl $name {
            /// The number of values.
            pub const COUNT: usize = [$($text),+].len();

            pub fn as_str(self) -> &'static str {
                match self { $($name::$variant => $text),+ }
            }
        }
    };
}

label! {
    Protocol { Native => "native", DynamoDb => "dynamodb", Http => "http" }
}
label! {
    Verb {
        Get => "get",
        Put => "put",
        Delete => "delete",
        Update => "update",
        GetMany => "get_many",
        PutMany => "put_many",
        Scan => "scan",
        Range => "range",
        Query => "query",
        Indexes => "indexes",
        Tables => "tables",
        Statement => "statement",
        Transact => "transact",
        Snapshot => "snapshot",
        ListKeys => "list_keys",
        ListBuckets => "list_buckets",
    }
}
label! {
    /// The `r` or `w` that a request has asked for.
    Consistency { Default => "default", One => "one", Quorum => "quorum", All => "all", Count => "count" }
}
label! {
    /// How a request has ended.
    Outcome {
        Ok => "ok",
        NotFound => "not_found",
        ConditionNotMet => "condition_not_met",
        Invalid => "invalid",
        Overloaded => "overloaded",
        /// Nothing was done, and another node may serve the request.
        Unavailable => "unavailable",
        QuorumNotMet => "quorum_not_met",
        /// The write may or may not have taken effect.
        Unknown => "outcome_unknown",
        Internal => "internal",
        /// The client gave up before the answer.
        Abandoned => "abandoned",
    }
}
label! {
    /// What a coordinator asks of a replica.
    LegCall { Read => "read", Store => "store", Repair => "repair", Forward => "forward" }
}
label! {
    LegOutcome {
        Ok => "ok",
        Unreachable => "unreachable",
        NoAnswer => "no_answer",
        Disconnected => "disconnected",
        Refused => "refused",
        SyncFailed => "sync_failed",
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLabels {
    pub protocol: Protocol,
    pub verb: Verb,
    pub consistency: Consistency,
}

impl RequestLabels {
    pub fn new(protocol: Protocol, verb: Verb, level: Level) -> RequestLabels {
        let consistency = match level {
            Level::Default => Consistency::Default,
            Level::One | Level::Count(1) => Consistency::One,
            Level::Quorum => Consistency::Quorum,
            Level::All => Consistency::All,
            Level::Count(_) => Consistency::Count,
        };
        RequestLabels { protocol, verb, consistency }
    }
}

impl Outcome {
    pub fn of(error: &RequestError) -> Outcome {
        match error {
            RequestError::Invalid(_) => Outcome::Invalid,
            RequestError::ConditionNotMet(_) => Outcome::ConditionNotMet,
            RequestError::Overloaded { .. } | RequestError::Refused(Refusal::Overloaded) => Outcome::Overloaded,
            RequestError::Refused(_) | RequestError::NotServing(_) => Outcome::Unavailable,
            RequestError::ReadQuorumNotMet { .. } | RequestError::Incomplete(_) => Outcome::QuorumNotMet,
            RequestError::WriteOutcomeUnknown { .. } => Outcome::Unknown,
            RequestError::Internal(_) => Outcome::Internal,
            RequestError::Other(other) => match other.effect {
                Effect::NothingDone => match other.kind.as_str() {
                    OUT_OF_BOUNDS | LOCK_HELD | LOCK_LOST => Outcome::ConditionNotMet,
                    PARTITION_CLOSED | INDEX_BUILDING => Outcome::Unavailable,
                    _ => Outcome::Invalid,
                },
                Effect::TryElsewhere => Outcome::Unavailable,
                Effect::OutcomeUnknown => Outcome::Unknown,
            },
        }
    }

    /// Whether the outcome is a failure of the cluster, and not caused by the client.
    pub fn is_failure(self) -> bool {
        match self {
            Outcome::Ok | Outcome::NotFound | Outcome::ConditionNotMet | Outcome::Invalid => false,
            Outcome::Overloaded
            | Outcome::Unavailable
            | Outcome::QuorumNotMet
            | Outcome::Unknown
            | Outcome::Internal
            | Outcome::Abandoned => true,
        }
    }
}

impl LegOutcome {
    pub fn of(failure: Option<Failure>) -> LegOutcome {
        match failure {
            None => LegOutcome::Ok,
            Some(Failure::Unreachable) => LegOutcome::Unreachable,
            Some(Failure::NoAnswer) => LegOutcome::NoAnswer,
            Some(Failure::Disconnected) => LegOutcome::Disconnected,
            Some(Failure::Refused(_)) => LegOutcome::Refused,
            Some(Failure::SyncFailed) => LegOutcome::SyncFailed,
        }
    }
}
