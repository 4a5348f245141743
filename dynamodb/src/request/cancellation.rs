//! Why a write was refused, as an error of its own or as one of a transaction's `CancellationReasons`.

use bytes::Bytes;
use serde_json::Value as Json;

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

pub(super) fn cancelled(reasons: &[Option<Reason>]) -> Error {
    let codes: Vec<_> = reasons.iter().map(|reason| code(reason.as_ref())).collect();
    cancellation(&codes, json::array(reasons.iter().map(|reason| describe(reason.as_ref()))))
}

/// Gives the failed conditions of some actions another code and message. Other errors stay as they are.
pub(crate) fn with_other_reason(error: Error, applies: impl Fn(usize) -> bool, new_code: &str, message: &str) -> Error {
    let detail = error.detail().filter(|_| error.kind == ErrorKind::TransactionCanceled);
    let Some(mut reasons) = detail.and_then(|json| serde_json::from_slice::<Vec<Json>>(json).ok()) else {
        return error;
    };
    for (position, reason) in reasons.iter_mut().enumerate() {
        if applies(position) && reason["Code"] == code(Some(&Reason::Condition(None))) {
            reason["Code"] = new_code.into();
            reason["Message"] = message.into();
        }
    }
    let codes: Vec<_> = reasons.iter().filter_map(|reason| reason["Code"].as_str()).collect();
    cancellation(&codes, json::array(reasons.iter().map(Json::to_string)))
}

/// Older SDKs show only the message, so applications match its text, and read the codes from its brackets.
fn cancellation(codes: &[&str], list: Vec<u8>) -> Error {
    let message =
        format!("Transaction cancelled, please refer cancellation reasons for specific reasons [{}]", codes.join(", "));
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
