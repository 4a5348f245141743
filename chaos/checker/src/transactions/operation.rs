//! Operations on one or several strict keys, and their sequential specification.

use std::collections::BTreeSet;
use std::fmt;

use starling_core::name::ObjectKey;

use crate::operation::Session;

/// A transaction, a snapshot or a single strict request, with all its retries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    pub session: Session,
    /// Nanoseconds on a clock that all sessions share. Operations that meet at one instant are concurrent.
    pub invoked: u64,
    pub ended: u64,
    /// The keys are distinct.
    pub actions: Vec<Action>,
    pub outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Action {
    pub key: ObjectKey,
    pub effect: Effect,
    pub condition: Condition,
}

/// Values are numbers, stored as decimal text. They may repeat, but varied values and amounts expose more faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// A read, or a check of the condition.
    Read,
    Put(i64),
    Delete,
    Add {
        by: i64,
        min: Option<i64>,
        max: Option<i64>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    Always,
    Absent,
    Exists,
    /// `if_unchanged`, with the context of a read that has found this value.
    Unchanged(Option<i64>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Committed,
    /// The value of each key after its action: what a read has found, or the sum of a single add.
    Values(Vec<Option<i64>>),
    /// The condition or the bounds of the action at this position were not met.
    Rejected(usize),
    /// Nothing was done, and the answer says nothing about the keys.
    Failed,
    /// The operation may take effect once, at any time after its invocation.
    Unknown,
    /// No state explains the answer: it has siblings or no number, or it contradicts the first outcome of its name.
    Malformed,
}

impl Transaction {
    /// None if the operation says nothing about any other key.
    pub(super) fn without_keys(&self, keys: &BTreeSet<ObjectKey>) -> Option<Transaction> {
        let kept: Vec<usize> = (0..self.actions.len()).filter(|at| !keys.contains(&self.actions[*at].key)).collect();
        let outcome = match &self.outcome {
            Outcome::Values(values) => Outcome::Values(kept.iter().filter_map(|at| values.get(*at).copied()).collect()),
            Outcome::Rejected(rejected) => Outcome::Rejected(kept.iter().position(|at| at == rejected)?),
            // The cause may be the home of a name, which is in no action.
            Outcome::Malformed => Outcome::Unknown,
            Outcome::Committed | Outcome::Failed | Outcome::Unknown => self.outcome.clone(),
        };
        let actions = kept.iter().map(|at| self.actions[*at].clone()).collect();
        (!kept.is_empty()).then_some(Transaction { actions, outcome, ..*self })
    }

    pub(super) fn may_write(&self) -> bool {
        matches!(self.outcome, Outcome::Committed | Outcome::Values(_) | Outcome::Unknown)
            && self.actions.iter().any(|action| action.effect != Effect::Read)
    }
}

impl Action {
    pub fn new(key: &ObjectKey, effect: Effect) -> Action {
        Action { key: key.clone(), effect, condition: Condition::Always }
    }

    pub fn when(self, condition: Condition) -> Action {
        Action { condition, ..self }
    }

    /// The value of the key after the action. None if a key with this value rejects the action.
    pub fn apply(&self, value: Option<i64>) -> Option<Option<i64>> {
        let is_met = match self.condition {
            Condition::Always => true,
            Condition::Absent => value.is_none(),
            Condition::Exists => value.is_some(),
            Condition::Unchanged(seen) => value == seen,
        };
        is_met.then_some(match self.effect {
            Effect::Read => value,
            Effect::Put(value) => Some(value),
            Effect::Delete => None,
            Effect::Add { by, min, max } => {
                let bounds = min.unwrap_or(i64::MIN)..=max.unwrap_or(i64::MAX);
                Some(value.unwrap_or(0).checked_add(by).filter(|sum| bounds.contains(sum))?)
            }
        })
    }
}

impl Outcome {
    /// Whether the operation must have a place in the order.
    pub fn is_definite(&self) -> bool {
        !matches!(self, Outcome::Failed | Outcome::Unknown)
    }
}

/// Prints the actions and the outcome, such as `a Put(7) if Absent, b Delete: Committed`.
impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, Action { key, effect, condition }) in self.actions.iter().enumerate() {
            write!(f, "{}{} {effect:?}", if at == 0 { "" } else { ", " }, key.key().escape_ascii())?;
            if *condition != Condition::Always {
                write!(f, " if {condition:?}")?;
            }
        }
        write!(f, ": {:?}", self.outcome)
    }
}
