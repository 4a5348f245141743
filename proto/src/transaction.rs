//! The client messages for [transactions](starling_core::transaction).

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::options::NoOptions;
use starling_core::strict::Precondition;
use starling_core::transaction::ActionFailure;

use crate::data::Ttl;

/// The [kind](crate::data::OtherError::kind) of the error for a request that transactions have blocked until its deadline.
/// Single strict requests get this error too.
pub const KEY_BUSY: &str = "key_busy";
/// The code under which clients report [`TransactOutcome::NameInUse`].
pub const NAME_IN_USE: &str = "name_in_use";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactRequest {
    pub actions: Vec<ActionRequest>,
    /// A [dated](RequestId::dated) id, which all attempts share.
    pub request_id: RequestId,
    /// No earlier attempt with this request id can have reached a node.
    pub first_attempt: bool,
    /// All requests with one name share one outcome, whatever their ids are.
    pub name: Option<String>,
    pub options: NoOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActionRequest {
    pub key: ObjectKey,
    pub kind: ActionKind,
    /// The key must be unchanged since the read that has returned this context.
    pub context: Option<Bytes>,
    /// A further condition.
    pub precondition: Precondition,
    /// As for a single put or addition.
    pub ttl: Ttl,
    pub options: NoOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActionKind {
    /// Needs a condition.
    Check,
    /// A put or a delete.
    Set(Value),
    Add {
        by: i64,
        min: Option<i64>,
        max: Option<i64>,
    },
}

/// The final outcome of a request, including all its other attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactOutcome {
    /// `repeated` says that an earlier request with this id or name has committed.
    Committed {
        repeated: bool,
    },
    Failed(ActionFailure),
    /// A transaction with other actions has used the name. This request has changed nothing.
    NameInUse {
        has_committed: bool,
    },
}

/// Reads distinct strict keys at one instant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRequest {
    pub keys: Vec<ObjectKey>,
    pub options: NoOptions,
}

impl ActionRequest {
    /// An action without a condition, with the bucket's default TTL.
    pub fn new(key: ObjectKey, kind: ActionKind) -> ActionRequest {
        ActionRequest {
            key,
            kind,
            context: None,
            precondition: Precondition::default(),
            ttl: Ttl::BucketDefault,
            options: NoOptions {},
        }
    }

    pub fn has_condition(&self) -> bool {
        self.context.is_some() || self.precondition != Precondition::default()
    }
}
