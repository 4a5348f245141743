//! Checks that the history of each strict key and each lock is linearizable.
//!
//! `operation.rs` has what is recorded, `model.rs` says what a single copy of the key would answer, and `search.rs` looks
//! for an order in which such a copy gives the recorded answers.

mod model;
mod operation;
mod search;

use std::collections::{BTreeMap, BTreeSet};

pub use operation::{Answer, Call, Expected, StrictOperation};

use self::model::{Step, UNSEEN};
use self::search::{Failure, MAX_EFFORT, Search};
use crate::assertion::Assertion::{self, ExpiredShown, LockBroken, NotLinearizable, Undecided};
use crate::history::{Expiry, InvalidHistory};
use crate::operation::{OperationNumber, ValueId};
use crate::report::Report;
use crate::timeline::{Line, Timeline};
use crate::verdict::Violation;

/// A violation names at most this many of the states that the key may have been in.
const MAX_STATES: usize = 5;
/// A timeline shows this many earlier writes, and as many unknown ones, besides the neighbours of the culprits.
const EARLIER_WRITES: usize = 8;

type Numbered = (OperationNumber, StrictOperation);

/// The history of one strict key.
#[derive(Debug, Default)]
pub(crate) struct StrictKey {
    pub operations: Vec<Numbered>,
    pub expiries: BTreeMap<i64, Expiry>,
    /// Answers from this time on are not judged.
    pub excused_from: Option<u64>,
}

/// At the same instant, invocations come first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Invoked,
    Answered,
}

impl StrictKey {
    /// Reports the first answer that breaks a promise.
    pub fn check(&self, report: &mut Report<'_>) -> Result<(), InvalidHistory> {
        self.check_unique_values()?;
        let mut operations: Vec<&Numbered> = self.operations.iter().collect();
        operations.sort_by_key(|(number, operation)| (operation.invoked, *number));
        if let Err((assertion, at, why)) = self.replay(&operations, report) {
            report.violated_with(assertion, || violation(&operations, assertion, at, &why));
        }
        report.tested(Undecided, 1);
        Ok(())
    }

    fn check_unique_values(&self) -> Result<(), InvalidHistory> {
        let mut writers = BTreeMap::new();
        for (second, operation) in &self.operations {
            if let Call::Put { value, .. } = operation.call
                && let Some(first) = writers.insert(value, *second)
            {
                let value = ValueId(value.cast_unsigned());
                return Err(InvalidHistory::ValueWrittenTwice { value, first, second: *second });
            }
        }
        Ok(())
    }

    /// Fails with the broken promise, the position of the operation, and the reason.
    fn replay(&self, operations: &[&Numbered], report: &mut Report<'_>) -> Result<(), (Assertion, usize, String)> {
        let steps = self.steps(operations);
        let mut search = Search::new(&steps);
        for (now, event, at) in events(operations) {
            let (_, operation) = operations[at];
            let is_lock = matches!(operation.call, Call::Acquire { .. } | Call::Renew { .. } | Call::Release { .. });
            let assertion = if is_lock { LockBroken } else { NotLinearizable };
            report.tested(assertion, usize::from(event == Event::Answered));
            match event {
                Event::Answered if self.is_excused(now) => report.excused(assertion),
                Event::Invoked if self.is_excused(now) => {}
                Event::Invoked if steps[at].answer == Answer::Unknown => search.invoke_unknown(at),
                Event::Invoked if operation.is_read() => search.invoke_read(at),
                Event::Invoked => search.invoke_write(at),
                Event::Answered if self.shows_expired_value(operation) => {
                    return Err((ExpiredShown, at, "shows a value that had expired".to_owned()));
                }
                Event::Answered => search.answer(at, now).map_err(|failure| match failure {
                    Failure::Undecided => (Undecided, at, format!("needs a search of more than {MAX_EFFORT} steps")),
                    Failure::Impossible(states) => {
                        let more = if states.len() > MAX_STATES { " or in another state" } else { "" };
                        let states: Vec<String> = states.iter().take(MAX_STATES).map(ToString::to_string).collect();
                        let states = states.join(" or ");
                        (assertion, at, format!("fits no order of the operations: the key was {states}{more}"))
                    }
                })?,
            }
        }
        Ok(())
    }

    fn steps(&self, operations: &[&Numbered]) -> Vec<Step> {
        let seen: BTreeSet<i64> = operations.iter().filter_map(|(_, operation)| value_seen_by(operation)).collect();
        let has_adds = operations.iter().any(|(_, operation)| matches!(operation.call, Call::Add { .. }));
        let step = |&StrictOperation { call, answer, invoked, ended, .. }: &StrictOperation| {
            // A write that was in flight when the excuse began may have taken effect, whatever its retry answered.
            let answer = if self.is_excused(ended) { Answer::Unknown } else { answer };
            let is_unknown = answer == Answer::Unknown;
            match call {
                Call::Put { value, expected, has_ttl } if is_unknown && !has_adds && !seen.contains(&value) => {
                    Step { call: Call::Put { value: UNSEEN, expected, has_ttl }, answer, time: 0 }
                }
                Call::Put { value, .. } => {
                    Step { call, answer, time: self.expiries.get(&value).map_or(0, |expiry| expiry.earliest) }
                }
                // No client relies on the lease of a call without an answer.
                _ => Step { call, answer, time: if is_unknown { 0 } else { invoked } },
            }
        };
        operations.iter().map(|(_, operation)| step(operation)).collect()
    }

    fn is_excused(&self, time: u64) -> bool {
        self.excused_from.is_some_and(|from| from <= time)
    }

    fn shows_expired_value(&self, operation: &StrictOperation) -> bool {
        let (Call::Get, Answer::Value(Some(value))) = (operation.call, operation.answer) else { return false };
        self.expiries.get(&value).is_some_and(|expiry| expiry.latest < operation.invoked)
    }
}

/// The events in the order of their times, each with the position of its operation.
fn events(operations: &[&Numbered]) -> Vec<(u64, Event, usize)> {
    let mut events = Vec::new();
    for (at, (_, operation)) in operations.iter().enumerate() {
        events.extend((operation.answer != Answer::Failed).then_some((operation.invoked, Event::Invoked, at)));
        events.extend(operation.answer.is_definite().then_some((operation.ended, Event::Answered, at)));
    }
    events.sort_unstable();
    events
}

fn value_seen_by(operation: &StrictOperation) -> Option<i64> {
    match (operation.call, operation.answer) {
        (Call::Put { expected: Expected::Value(value), .. } | Call::Delete { expected: Expected::Value(value) }, _)
        | (_, Answer::Value(Some(value))) => Some(value),
        _ => None,
    }
}

/// The culprits are the operation at this position, and the put of the value that the operation has seen.
fn violation(operations: &[&Numbered], assertion: Assertion, at: usize, why: &str) -> Violation {
    let (number, culprit) = operations[at];
    let is_source = |call| matches!(call, Call::Put { value, .. } if Some(value) == value_seen_by(culprit));
    let source = operations.iter().position(|(_, operation)| is_source(operation.call));
    let culprits: Vec<usize> = source.into_iter().chain([at]).collect();
    let invoked_before = operations.partition_point(|(_, operation)| operation.invoked <= culprit.ended);
    let latest_writes = |is_wanted: fn(Answer) -> bool| {
        let is_shown = move |at: &usize| !operations[*at].1.is_read() && is_wanted(operations[*at].1.answer);
        (0..invoked_before).rev().filter(is_shown).take(EARLIER_WRITES)
    };
    let writes = latest_writes(Answer::is_definite).chain(latest_writes(|answer| answer == Answer::Unknown));
    let line = |at: usize| {
        let (number, operation) = operations[at];
        let (StrictOperation { session, invoked, ended, .. }, is_culprit) = (operation.clone(), culprits.contains(&at));
        Line::Operation { number: *number, session, invoked, ended, is_culprit, what: operation.to_string() }
    };
    Violation {
        assertion,
        key: Some(culprit.key.clone()),
        what: format!("{number} ({culprit}) {why}"),
        culprits: culprits.iter().map(|at| operations[*at].0).collect(),
        timeline: Timeline::around(operations.len(), &culprits, writes, line),
    }
}
