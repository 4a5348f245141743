//! The errors that only transactions have.

use std::fmt;

use starling_core::condition::{Condition, ConditionNotMet};
use starling_core::strict::Version;
use starling_core::transaction::{self as wire, ActionFailure};
use starling_proto::strict::{NOT_A_NUMBER, OUT_OF_BOUNDS};
use starling_proto::transaction::{ActionRequest, NAME_IN_USE};

use crate::error::invalid;
use crate::{ClientError, Error};

/// The action that has kept a transaction from committing. If several actions would fail, this is any one of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedAction {
    /// The position in the transaction, from 0. Messages count from 1.
    pub index: usize,
    pub reason: FailureReason,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureReason {
    ConditionNotMet,
    /// The sum would be outside its bounds, or outside the range of 64-bit integers.
    OutOfBounds,
    /// An addition has found a value that is not a decimal integer.
    NotANumber,
}

impl fmt::Display for FailedAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self.reason {
            FailureReason::ConditionNotMet => "the condition is not met",
            FailureReason::OutOfBounds => "the sum would be out of bounds",
            FailureReason::NotANumber => "the key's value is not a decimal integer of 64 bits",
        };
        write!(f, "action {} has failed: {reason}", self.index.saturating_add(1))
    }
}

impl Error {
    /// The failed action of a transaction. The error has the same kind and code as for a single write.
    pub fn failed_action(&self) -> Option<FailedAction> {
        self.failed_action
    }

    /// After [`ErrorKind::NameInUse`](crate::ErrorKind::NameInUse): whether the first transaction with the name has committed.
    pub fn name_has_committed(&self) -> Option<bool> {
        self.name_has_committed
    }

    pub(super) fn of_action(failure: ActionFailure, actions: &[ActionRequest]) -> Error {
        let (reason, code) = match failure.reason {
            wire::FailureReason::ConditionNotMet => (FailureReason::ConditionNotMet, None),
            wire::FailureReason::OutOfBounds => (FailureReason::OutOfBounds, Some(OUT_OF_BOUNDS)),
            wire::FailureReason::NotANumber => (FailureReason::NotANumber, Some(NOT_A_NUMBER)),
        };
        let failed = FailedAction { index: failure.action, reason };
        let condition = match actions.get(failed.index).and_then(|action| action.precondition.one_of.as_deref()) {
            Some([Version::ABSENT]) => Condition::Absent,
            Some(_) | None => Condition::Unchanged,
        };
        let mut error = match code {
            Some(code) => Error::with_code(invalid(failed), code.to_owned()),
            None => Error::from(ClientError::ConditionNotMet(ConditionNotMet { condition })),
        };
        error.failed_action = Some(failed);
        error
    }

    pub(super) fn name_in_use(has_committed: bool) -> Error {
        let outcome = if has_committed { "committed" } else { "failed" };
        let message = format!("a transaction with other actions has used this name, and has {outcome}");
        let mut error = Error::with_code(ClientError::Invalid(message), NAME_IN_USE.to_owned());
        error.name_has_committed = Some(has_committed);
        error
    }
}
