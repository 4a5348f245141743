//! Why a write was refused, as an error of its own or as one of a transaction's `CancellationReasons`.

use bytes::Bytes;

use crate::json::{self, ObjectWriter};
use crate::{Error, ErrorKind};

/// Applications match on this text, so it must not change.
const CONDITION_FAILED: &str = "The conditional request failed";

#[derive(Clone)]
pub(super) enum Reason {
    /// Has the item, if the client has asked for it.
    Condition(Option<Bytes>),
    Invalid(String),
    Conflict,
}

pub(super) fn condition_failed(item: Option<Bytes>) -> Error {
    let error = Error::new(ErrorKind::ConditionalCheckFailed, CONDITION_FAILED);
    item.into_iter().fold(error, |error, item| error.with_detail("Item", item.into()))
}

/// A transaction of `count` actions, of which only the action at `position` is to blame.
pub(super) fn cancelled_by(position: usize, count: usize, reason: Reason) -> Error {
    let mut reasons = vec![None; count];
    reasons[position] = Some(reason);
    cancelled(&reasons)
}

/// Older SDKs show only the message, so applications read the codes from its brackets.
pub(super) fn cancelled(reasons: &[Option<Reason>]) -> Error {
    let codes: Vec<_> = reasons.iter().map(|reason| code(reason.as_ref())).collect();
    let message = format!("Transaction cancelled, with these reasons for its actions [{}]", codes.join(", "));
    let list = json::array(reasons.iter().map(|reason| describe(reason.as_ref())));
    Error::new(ErrorKind::TransactionCanceled, message).with_detail("CancellationReasons", list)
}

fn code(reason: Option<&Reason>) -> &'static str {
    match reason {
        None => "None",
        Some(Reason::Condition(_)) => "ConditionalCheckFailed",
        Some(Reason::Invalid(_)) => "ValidationError",
        Some(Reason::Conflict) => "TransactionConflict",
    }
}

fn describe(reason: Option<&Reason>) -> Vec<u8> {
    let mut json = ObjectWriter::default();
    json.value("Code", &code(reason));
    match reason {
        None => {}
        Some(Reason::Condition(item)) => {
            json.value("Message", &CONDITION_FAILED);
            item.iter().for_each(|item| json.raw("Item", item));
        }
        Some(Reason::Invalid(message)) => json.value("Message", message),
        Some(Reason::Conflict) => json.value("Message", &"The item has changed during the transaction: try again"),
    }
    json.finish()
}
