//! A write of a strict key, and its outcome.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{Claim, ClaimRefused, MAX_HOLDER_BYTES, MAX_LEASE, MIN_LEASE, Precondition, Program, Version};
use crate::codec;
use crate::ids::RequestId;
use crate::name::BucketType;
use crate::object::Value;
use crate::wall::WallTime;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    pub request: RequestId,
    /// The [date of the request id](RequestId::date), or else the time at which a node received the write.
    pub date: WallTime,
    pub attempt: Attempt,
    pub precondition: Precondition,
    pub change: Change,
}

/// What else may happen, or may have happened, under the same request id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Attempt {
    /// No attempt was sent before this one.
    First,
    /// The first attempt, after a failed round in which some acceptor may have accepted it.
    Proposed,
    /// An earlier attempt may have been applied, or may still be on its way.
    Retry,
    /// A retry whose request id has no date, so each attempt has another date (R53).
    UndatedRetry,
    /// The request id has no date, and the client does not say whether this is a retry. The write is applied unless the
    /// acceptors remember it (R61).
    Unnumbered,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A put or a delete.
    Set(Value),
    /// A put whose own expiry time counts only if the key has no value.
    SetKeepingExpiry(Value),
    /// `until` is the expiry time of a sum, if the key has no value.
    Apply {
        operation: Operation,
        until: Option<WallTime>,
    },
    Run(Program),
}

/// A change that depends on the key's value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Adds to a decimal number, if the sum is within the bounds. A key without a value counts as 0. The sum keeps
    /// the metadata of the number.
    Add {
        by: i64,
        min: Option<i64>,
        max: Option<i64>,
    },
    /// Takes a lock. `holder` is a label for people: only the token identifies a holder.
    Acquire {
        holder: String,
        duration: Duration,
    },
    Renew {
        token: u64,
    },
    Release {
        token: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidOperation {
    #[error("this operation needs a bucket of the type `{0}`")]
    BucketType(BucketType),
    #[error("a lock cannot be put: acquire, renew or release it")]
    PutOfLock,
    #[error("the lower bound is above the upper bound")]
    Bounds,
    #[error("the holder of a lock needs a name of 1 to {MAX_HOLDER_BYTES} bytes, without control characters")]
    Holder,
    #[error("the duration of a lock must be from {} s to {} s", MIN_LEASE.as_secs(), MAX_LEASE.as_secs())]
    Duration,
}

/// How a write has ended. Receipts store it, so the order of the variants must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// `number` is the sum of an addition, or the token of a lock.
    Done {
        version: Version,
        number: Option<i64>,
    },
    ConditionNotMet,
    OutOfBounds,
    NotANumber,
    LockHeld,
    LockLost,
    /// The request id was used for another write.
    Reused,
    /// The date of the request is too far from the cluster's time. This attempt has done nothing.
    Misdated,
    /// An earlier attempt may have been applied, and its receipt would be gone.
    Forgotten,
    /// The key has the intent of a transaction. The write has left no receipt, so it has certainly failed only if it
    /// was sent as [`Attempt::First`].
    Blocked,
    /// A [`Program`] does not fit the key's value.
    Inapplicable,
}

/// The answer to a write. It holds once the resulting state is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    pub outcome: Outcome,
    /// The outcome comes from the receipt of an earlier attempt.
    pub repeated: bool,
    /// The expiry time of the key after the write.
    pub until: Option<WallTime>,
}

impl Write {
    /// Notes that this write is sent again, or that a state with this write is sent to the acceptors.
    pub fn note_attempt(&mut self, attempt: Attempt) {
        self.attempt = self.attempt.max(attempt);
    }

    /// Bytes of user data.
    pub fn size(&self) -> usize {
        self.change.size()
    }

    pub(super) fn claim(&self) -> Claim {
        Claim { request: self.request, date: self.date, attempt: self.attempt, digest: self.change.digest() }
    }
}

impl From<ClaimRefused> for Outcome {
    fn from(refused: ClaimRefused) -> Outcome {
        match refused {
            ClaimRefused::Reused => Outcome::Reused,
            ClaimRefused::Misdated => Outcome::Misdated,
            ClaimRefused::Forgotten => Outcome::Forgotten,
        }
    }
}

impl Change {
    pub fn size(&self) -> usize {
        match self {
            Change::Set(value) | Change::SetKeepingExpiry(value) => value.size(),
            Change::Apply { .. } => 0,
            Change::Run(program) => program.code.len(),
        }
    }

    /// Whether a full disk may refuse the change.
    pub fn adds_value(&self) -> bool {
        !matches!(self, Change::Set(Value::Tombstone) | Change::Run(Program { adds_value: false, .. }))
    }

    /// Leaves out the expiry time, because each attempt gets a different one.
    pub fn digest(&self) -> u64 {
        match self {
            Change::Set(value) | Change::SetKeepingExpiry(value) => value.hash().0,
            Change::Apply { operation, .. } => xxh3_64(&codec::encode_short(operation)),
            Change::Run(program) => program.digest,
        }
    }

    /// # Errors
    /// [`InvalidOperation`] if the change exceeds a limit, or does not fit the bucket type.
    pub fn check(&self, bucket_type: BucketType) -> Result<(), InvalidOperation> {
        match self {
            Change::Apply { operation, .. } => operation.check(bucket_type),
            Change::Run(_) if !bucket_type.properties().holds_items() => {
                Err(InvalidOperation::BucketType(BucketType::Tables))
            }
            Change::Set(Value::Tombstone) | Change::Run(_) => Ok(()),
            Change::Set(_) | Change::SetKeepingExpiry(_) if bucket_type.properties().holds_locks() => {
                Err(InvalidOperation::PutOfLock)
            }
            Change::Set(_) | Change::SetKeepingExpiry(_) => Ok(()),
        }
    }
}

impl Operation {
    /// # Errors
    /// As for [`Change::check`].
    pub fn check(&self, bucket_type: BucketType) -> Result<(), InvalidOperation> {
        let needed = match self {
            Operation::Add { min: Some(min), max: Some(max), .. } if min > max => return Err(InvalidOperation::Bounds),
            Operation::Add { .. } => BucketType::Strict,
            Operation::Acquire { holder, .. } if !is_holder(holder) => return Err(InvalidOperation::Holder),
            Operation::Acquire { duration, .. } if !(MIN_LEASE..=MAX_LEASE).contains(duration) => {
                return Err(InvalidOperation::Duration);
            }
            Operation::Acquire { .. } | Operation::Renew { .. } | Operation::Release { .. } => BucketType::Locks,
        };
        if bucket_type.properties().values == needed.properties().values {
            Ok(())
        } else {
            Err(InvalidOperation::BucketType(needed))
        }
    }
}

fn is_holder(name: &str) -> bool {
    (1..=MAX_HOLDER_BYTES).contains(&name.len()) && !name.chars().any(char::is_control)
}
