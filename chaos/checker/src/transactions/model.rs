//! What a single copy of all keys would answer. The model shares no code with the database on purpose.

use std::collections::{BTreeMap, BTreeSet};

use super::operation::{Action, Condition, Effect, Outcome, Transaction};

/// The value of each key, by the key's number.
pub type State = Vec<Option<i64>>;

/// An operation with numbered keys.
pub struct Step<'a> {
    pub operation: &'a Transaction,
    keys: Vec<usize>,
    /// A context was rejected, on a key that may have changed and then returned to the same value.
    fits_every_state: bool,
}

/// Returns the initial state, and a step for each operation.
pub fn steps(operations: &[Transaction]) -> (State, Vec<Step<'_>>) {
    let (mut numbers, mut puts, mut repeating) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
    for Action { key, effect, .. } in operations.iter().flat_map(|operation| &operation.actions) {
        let next = numbers.len();
        numbers.entry(key).or_insert(next);
        let may_repeat = match effect {
            Effect::Put(value) => !puts.insert((key, value)),
            Effect::Add { .. } => true,
            Effect::Read | Effect::Delete => false,
        };
        if may_repeat {
            repeating.insert(key);
        }
    }
    let may_have_returned =
        |action: &Action| matches!(action.condition, Condition::Unchanged(Some(_))) && repeating.contains(&action.key);
    let steps = operations.iter().map(|operation| {
        let rejected = if let Outcome::Rejected(at) = operation.outcome { operation.actions.get(at) } else { None };
        let keys = operation.actions.iter().map(|action| numbers[&action.key]).collect();
        Step { operation, keys, fits_every_state: rejected.is_some_and(may_have_returned) }
    });
    (vec![None; numbers.len()], steps.collect())
}

impl Step<'_> {
    /// Whether the operation can have its outcome in this state.
    pub fn fits(&self, state: &[Option<i64>]) -> bool {
        let mut results = self.operation.actions.iter().zip(&self.keys).map(|(action, key)| action.apply(state[*key]));
        match &self.operation.outcome {
            Outcome::Committed | Outcome::Unknown => results.all(|result| result.is_some()),
            Outcome::Values(values) => results.eq(values.iter().copied().map(Some)),
            // Keys are prepared in parallel, so a rejection says nothing about the other actions.
            Outcome::Rejected(at) => self.fits_every_state || results.nth(*at) == Some(None),
            Outcome::Failed | Outcome::Malformed => false,
        }
    }

    pub fn write(&self, state: &mut [Option<i64>]) {
        for (action, key) in self.operation.actions.iter().zip(&self.keys) {
            state[*key] = action.apply(state[*key]).expect("only a write that fits the state is applied");
        }
    }
}
