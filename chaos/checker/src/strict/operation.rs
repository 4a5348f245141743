//! Operations on strict keys and locks.

use std::fmt;
use std::time::Duration;

use starling_core::name::ObjectKey;

use crate::operation::Session;

/// A call with all its retries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StrictOperation {
    pub session: Session,
    pub key: ObjectKey,
    /// Nanoseconds on a clock that all sessions share. Operations that meet at one instant are concurrent.
    pub invoked: u64,
    pub ended: u64,
    pub call: Call,
    pub answer: Answer,
}

/// Values are numbers, stored as decimal text. No two puts of a key may have the same value. A lock takes only the last
/// three calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    Get,
    Put { value: i64, expected: Expected, has_ttl: bool },
    Delete { expected: Expected },
    Add { by: i64, min: Option<i64>, max: Option<i64> },
    Acquire { duration: Duration },
    Renew { token: u64 },
    Release { token: u64 },
}

/// The condition of a put or a delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    Anything,
    Absent,
    /// `if_unchanged`, with the context of this value. Do not use it on a key that takes adds, because sums repeat.
    Value(i64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// What a get found, or the sum of an add.
    Value(Option<i64>),
    /// The lock was granted.
    Token(u64),
    Done,
    /// The state of the key forbade the call: its condition or bounds were not met, or the lock was held or lost.
    Rejected,
    /// Nothing was done, and the answer says nothing about the key.
    Failed,
    /// The call may take effect once, at any time after its invocation.
    Unknown,
    /// The key had siblings or no number, or a valid call got an unexpected error. No state explains this answer.
    Malformed,
}

impl Answer {
    /// The answer of a read that showed these values.
    pub fn of_values(values: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Answer {
        let mut numbers = values.into_iter().map(|value| str::from_utf8(value.as_ref()).ok()?.parse().ok());
        match (numbers.next(), numbers.next()) {
            (None, _) => Answer::Value(None),
            (Some(Some(number)), None) => Answer::Value(Some(number)),
            (Some(_), _) => Answer::Malformed,
        }
    }

    /// Whether the operation must have a place in the order of its key.
    pub(crate) fn is_definite(self) -> bool {
        !matches!(self, Answer::Failed | Answer::Unknown)
    }
}

impl StrictOperation {
    /// Whether the operation has only observed the key.
    pub(crate) fn is_read(&self) -> bool {
        self.call == Call::Get || self.answer == Answer::Rejected
    }
}

/// Prints the call and its answer, such as `put 7 if absent: done`.
impl fmt::Display for StrictOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.call, self.answer)
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Call::Get => f.write_str("get"),
            Call::Put { value, expected, has_ttl: false } => write!(f, "put {value}{}", condition(*expected)),
            Call::Put { value, expected, has_ttl: true } => write!(f, "put {value} with a TTL{}", condition(*expected)),
            Call::Delete { expected } => write!(f, "delete{}", condition(*expected)),
            Call::Add { by, min, max } => {
                write!(f, "add {by}")?;
                min.iter().try_for_each(|min| write!(f, ", min {min}"))?;
                max.iter().try_for_each(|max| write!(f, ", max {max}"))
            }
            Call::Acquire { duration } => write!(f, "acquire for {duration:?}"),
            Call::Renew { token } => write!(f, "renew token {token}"),
            Call::Release { token } => write!(f, "release token {token}"),
        }
    }
}

fn condition(expected: Expected) -> String {
    match expected {
        Expected::Anything => String::new(),
        Expected::Absent => " if absent".to_owned(),
        Expected::Value(value) => format!(" if still {value}"),
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Value(None) => f.write_str("no value"),
            Answer::Value(Some(value)) => write!(f, "{value}"),
            Answer::Token(token) => write!(f, "token {token}"),
            Answer::Done => f.write_str("done"),
            Answer::Rejected => f.write_str("rejected"),
            Answer::Failed => f.write_str("failed, nothing done"),
            Answer::Unknown => f.write_str("unknown"),
            Answer::Malformed => f.write_str("an unexpected error, siblings, or not a number"),
        }
    }
}
