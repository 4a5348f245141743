//! Draws and describes the actions of transactions and of single requests.

use rand::RngExt as _;
use starling_checker::transactions::{Action, Condition, Effect};
use starling_core::name::ObjectKey;
use starling_recorder::TransactionCall;

use crate::kernel::rng::SimRng;
use crate::names;

/// Large enough that values hardly ever repeat.
const MAX_VALUE: i64 = 1_000_000;

pub fn single(key: &ObjectKey, rng: &mut SimRng) -> Action {
    let action = Action::new(key, effect(rng));
    if matches!(action.effect, Effect::Put(_)) && rng.random_bool(0.3) {
        action.when(Condition::Absent)
    } else {
        action
    }
}

/// Two such transactions cause write skew if a check takes no intent.
pub fn if_unchanged(keys: &[ObjectKey], values: Vec<Option<i64>>, rng: &mut SimRng) -> Vec<Action> {
    let actions = keys.iter().zip(values).enumerate().map(|(position, (key, value))| {
        let effect = if position > 0 && rng.random_bool(0.5) { Effect::Read } else { effect(rng) };
        Action::new(key, effect).when(Condition::Unchanged(value))
    });
    actions.collect()
}

pub fn without_read(keys: &[ObjectKey], rng: &mut SimRng) -> Vec<Action> {
    let actions = keys.iter().map(|key| {
        let action = Action::new(key, effect(rng));
        if action.effect != Effect::Read && rng.random_bool(0.85) {
            return action;
        }
        action.when(if rng.random_bool(0.7) { Condition::Exists } else { Condition::Absent })
    });
    actions.collect()
}

pub fn first_key(call: &TransactionCall) -> &ObjectKey {
    match call {
        TransactionCall::Transact { actions, .. } => &actions[0].key,
        TransactionCall::Snapshot(keys) => &keys[0],
        TransactionCall::Single(action) => &action.key,
    }
}

pub fn describe(call: &TransactionCall) -> String {
    let text = |Action { key, effect, condition }: &Action| format!("{} {effect:?} {condition:?}", names::key(key));
    match call {
        TransactionCall::Transact { actions, .. } => {
            format!("transact [{}]", actions.iter().map(text).collect::<Vec<_>>().join(", "))
        }
        TransactionCall::Snapshot(keys) => {
            format!("snapshot [{}]", keys.iter().map(names::key).collect::<Vec<_>>().join(", "))
        }
        TransactionCall::Single(action) => text(action),
    }
}

fn effect(rng: &mut SimRng) -> Effect {
    match rng.random_range(0..10) {
        0 => Effect::Read,
        1..5 => Effect::Put(rng.random_range(0..MAX_VALUE)),
        5..7 => Effect::Delete,
        _ => Effect::Add { by: rng.random_range(-MAX_VALUE / 4..MAX_VALUE / 2), min: Some(0), max: Some(MAX_VALUE) },
    }
}
