//! Checks that transactions, snapshots and single strict requests together are strictly serializable.
//!
//! One order of all operations must explain all answers, and agree with real time. An operation with an unknown outcome takes
//! effect at most once, at any time after its invocation. All keys begin absent, and no value has a TTL.
//!
//! `operation.rs` has what is recorded, `model.rs` says what a single copy of the keys would answer, and `search.rs` looks
//! for the order. The search is exponential in the concurrent writes, and in the unknown writes that take effect between
//! two reads. So a workload needs few clients, few keys and frequent reads. After an unknown outcome, a client should read
//! until it gets an answer.

mod model;
mod operation;
mod search;

use std::collections::BTreeSet;
use std::fmt;

use starling_core::name::ObjectKey;

pub use operation::{Action, Condition, Effect, Outcome, Transaction};

use self::search::{Failure, find_order};
use crate::operation::OperationNumber;
use crate::timeline::{Line, Timeline};

/// The limit on a search's moves, comparisons and stored values. This bounds its memory to a few hundred MB.
const MAX_EFFORT: usize = 20_000_000;
/// A timeline shows this many earlier operations on the culprit's keys, and as many unknown writes.
const EARLIER_OPERATIONS: usize = 15;

/// Every write of some keys, and any reads of those keys.
#[derive(Debug, Clone, Default)]
pub struct TransactionHistory {
    pub operations: Vec<Transaction>,
    /// Answers from this time on are not judged, for example because a partition has lost its data.
    pub excused_from: Option<u64>,
}

/// The first answer for which the search has found no order.
#[derive(Debug, Clone)]
pub struct Unexplained {
    /// The search has reached its limit, so an order may exist. A wrong answer after many unknown writes ends this way too.
    pub is_undecided: bool,
    pub culprit: Transaction,
    pub timeline: Timeline,
}

impl TransactionHistory {
    /// Returns the number of answers that were judged.
    ///
    /// # Errors
    /// No order was found. An undecided search is an error too.
    pub fn check(&self) -> Result<usize, Box<Unexplained>> {
        self.check_within(MAX_EFFORT)
    }

    /// Like [`check`](Self::check), with another limit for the search.
    pub fn check_within(&self, max_effort: usize) -> Result<usize, Box<Unexplained>> {
        let mut operations = self.operations.clone();
        for operation in operations.iter_mut().filter(|it| self.excused_from.is_some_and(|from| from <= it.ended)) {
            operation.outcome = Outcome::Unknown;
        }
        operations.retain(|operation| operation.outcome.is_definite() || operation.may_write());
        operations.sort_by_key(|operation| (!operation.outcome.is_definite(), operation.ended));
        let answers = operations.partition_point(|operation| operation.outcome.is_definite());
        let (state, steps) = model::steps(&operations);
        let (is_undecided, at) = match find_order(state, &steps, answers, max_effort) {
            Ok(()) => return Ok(answers),
            Err(Failure::Impossible(at)) => (false, at),
            Err(Failure::Undecided(at)) => (true, at),
        };
        let culprit = operations[at].clone();
        Err(Box::new(Unexplained { is_undecided, timeline: self.timeline(&culprit), culprit }))
    }

    /// The history of all other keys. An order that explains the whole history explains this part too.
    #[must_use]
    pub fn without_keys(&self, keys: &BTreeSet<ObjectKey>) -> TransactionHistory {
        let operations = self.operations.iter().filter_map(|operation| operation.without_keys(keys)).collect();
        TransactionHistory { operations, excused_from: self.excused_from }
    }

    /// Shows only the operations that share a key with the culprit.
    fn timeline(&self, culprit: &Transaction) -> Timeline {
        let is_shared = |action: &Action| culprit.actions.iter().any(|other| other.key == action.key);
        let mut related: Vec<_> = (0..).map(OperationNumber).zip(&self.operations).collect();
        related.retain(|(_, it)| it.invoked <= culprit.ended && it.actions.iter().any(is_shared));
        related.sort_by_key(|(_, operation)| operation.invoked);
        let position = related.iter().position(|(_, operation)| *operation == culprit);
        let latest = (0..related.len()).rev();
        let unknown = latest.clone().filter(|at| related[*at].1.outcome == Outcome::Unknown).take(EARLIER_OPERATIONS);
        Timeline::around(related.len(), position.as_slice(), latest.take(EARLIER_OPERATIONS).chain(unknown), |at| {
            let (number, operation) = related[at];
            let (Transaction { session, invoked, ended, .. }, what) = (operation.clone(), operation.to_string());
            Line::Operation { number, session, invoked, ended, is_culprit: position == Some(at), what }
        })
    }
}

/// Prints one sentence, without the timeline.
impl fmt::Display for Unexplained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = if self.is_undecided { " that the search has tried within its limit" } else { "" };
        write!(f, "({}) fits no order of the operations{limit}", self.culprit)
    }
}
