//! The sequential specification of a strict key and of a lock. It shares no code with the database on purpose.

use std::fmt;

use super::operation::{Answer, Call, Expected};
use crate::timeline::millis;

/// Stands for every value that no client has seen, so that the search need not tell such values apart.
pub const UNSEEN: i64 = i64::MIN;

/// Times are nanoseconds on the clock of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Absent,
    Value {
        value: i64,
        may_expire_from: Option<u64>,
    },
    /// The holder relies on the lock until `until`.
    Held {
        token: u64,
        duration: u64,
        until: u64,
    },
    /// The lock was granted to a client that never got the answer.
    Orphaned {
        last_token: u64,
    },
    Released {
        last_token: u64,
    },
}

/// What the specification needs to know about an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub call: Call,
    pub answer: Answer,
    /// The start of a lease, or the earliest expiry of a value with a TTL.
    pub time: u64,
}

impl State {
    /// The state after the step takes effect at `now` or earlier. None if this state cannot give the step's answer.
    pub fn after(self, Step { call, answer, time }: Step, now: u64) -> Option<State> {
        if answer == Answer::Rejected {
            return self.may_reject(call).then_some(self);
        }
        let (next, correct) = match call {
            Call::Get => (self, Answer::Value(self.value())),
            Call::Put { value, expected, has_ttl } => {
                let next = State::Value { value, may_expire_from: has_ttl.then_some(time) };
                (self.meets(expected).then_some(next)?, Answer::Done)
            }
            Call::Delete { expected } => (self.meets(expected).then_some(State::Absent)?, Answer::Done),
            Call::Add { by, min, max } => {
                let value = self.sum(by, min, max)?;
                (State::Value { value, may_expire_from: self.may_expire_from() }, Answer::Value(Some(value)))
            }
            Call::Acquire { duration } => {
                let last_token = self.last_token_if_available(now)?;
                let Answer::Token(token) = answer else {
                    return (answer == Answer::Unknown).then_some(State::Orphaned { last_token });
                };
                let duration = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
                let next = State::Held { token, duration, until: time.saturating_add(duration) };
                ((token > last_token).then_some(next)?, answer)
            }
            Call::Renew { token } => {
                let State::Held { duration, until, .. } = self else { return None };
                let next = State::Held { token, duration, until: until.max(time.saturating_add(duration)) };
                (self.is_held_with(token).then_some(next)?, Answer::Done)
            }
            Call::Release { token } => {
                let next = State::Released { last_token: token };
                ((self.is_held_with(token) || self == next).then_some(next)?, Answer::Done)
            }
        };
        (answer == correct || answer == Answer::Unknown).then_some(next)
    }

    pub fn may_expire_from(self) -> Option<u64> {
        if let State::Value { may_expire_from, .. } = self { may_expire_from } else { None }
    }

    fn may_reject(self, call: Call) -> bool {
        match call {
            Call::Get => false,
            Call::Put { expected, .. } | Call::Delete { expected } => !self.meets(expected),
            Call::Add { by, min, max } => self.sum(by, min, max).is_none(),
            // No promise says how soon a rival takes over after the end of a lease.
            Call::Acquire { .. } => matches!(self, State::Held { .. } | State::Orphaned { .. }),
            Call::Renew { token } | Call::Release { token } => !self.is_held_with(token),
        }
    }

    fn value(self) -> Option<i64> {
        if let State::Value { value, .. } = self { Some(value) } else { None }
    }

    fn meets(self, expected: Expected) -> bool {
        match expected {
            Expected::Anything => true,
            Expected::Absent => self.value().is_none(),
            Expected::Value(value) => self.value() == Some(value),
        }
    }

    fn sum(self, by: i64, min: Option<i64>, max: Option<i64>) -> Option<i64> {
        let bounds = min.unwrap_or(i64::MIN)..=max.unwrap_or(i64::MAX);
        self.value().unwrap_or(0).checked_add(by).filter(|sum| bounds.contains(sum))
    }

    fn last_token_if_available(self, now: u64) -> Option<u64> {
        match self {
            State::Absent => Some(0),
            State::Value { .. } => None,
            State::Held { token, until, .. } => (until <= now).then_some(token),
            State::Orphaned { last_token } | State::Released { last_token } => Some(last_token),
        }
    }

    fn is_held_with(self, wanted: u64) -> bool {
        matches!(self, State::Held { token, .. } if token == wanted)
    }
}

impl Step {
    /// Whether the step could change the key again if it were repeated. Otherwise it ends a state that never returns.
    pub fn is_repeatable(self) -> bool {
        match self.call {
            Call::Put { expected, .. } | Call::Delete { expected } => !matches!(expected, Expected::Value(_)),
            Call::Add { .. } | Call::Acquire { .. } => true,
            Call::Get | Call::Renew { .. } | Call::Release { .. } => false,
        }
    }
}

/// Completes the sentence "the key was …".
impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            State::Absent => f.write_str("absent"),
            State::Value { value: UNSEEN, .. } => f.write_str("a value that nobody read"),
            State::Value { value, .. } => write!(f, "{value}"),
            State::Held { token, until, .. } => write!(f, "held with token {token} until {} ms", millis(*until)),
            State::Orphaned { last_token } => write!(f, "held with an unknown token above {last_token}"),
            State::Released { last_token } => write!(f, "released by token {last_token}"),
        }
    }
}
