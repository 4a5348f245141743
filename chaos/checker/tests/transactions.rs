//! Strict serializability of transactions, snapshots and single requests.

use starling_checker::Session;
use starling_checker::transactions::Condition::{Absent, Always, Exists, Unchanged};
use starling_checker::transactions::Effect::{Add, Delete, Put, Read};
use starling_checker::transactions::Outcome::{Committed, Failed, Malformed, Rejected, Unknown, Values};
use starling_checker::transactions::{Action, Effect, Outcome, Transaction, TransactionHistory};

use crate::support::key;

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

fn on(name: &'static str, effect: Effect) -> Action {
    Action::new(&key(name), effect)
}

fn call(invoked: u64, ended: u64, actions: &[Action], outcome: Outcome) -> Transaction {
    Transaction { session: Session(0), invoked, ended, actions: actions.to_vec(), outcome }
}

fn add(by: i64) -> Effect {
    Add { by, min: Some(0), max: None }
}

/// Moves money from `a` to `b`, between the times 10 and 20.
fn transfer(amount: i64, outcome: Outcome) -> Transaction {
    call(10, 20, &[on("a", add(-amount)), on("b", add(amount))], outcome)
}

fn snapshot(at: u64, a: i64, b: i64) -> Transaction {
    call(at, at + 1, &[on("a", Read), on("b", Read)], Values(vec![Some(a), Some(b)]))
}

/// Both `a` and `b` begin with 100.
fn history(operations: &[Transaction]) -> TransactionHistory {
    let mut operations = operations.to_vec();
    operations.push(call(0, 1, &[on("a", Put(100)), on("b", Put(100))], Committed));
    TransactionHistory { operations, excused_from: None }
}

fn is_valid(operations: &[Transaction]) -> bool {
    history(operations).check().inspect_err(|error| assert!(!error.is_undecided, "{error}")).is_ok()
}

#[test]
fn write_skew_is_rejected() {
    let write =
        |own, other, outcome| call(10, 20, &[on(own, Put(0)), on(other, Read).when(Unchanged(Some(100)))], outcome);
    assert!(is_valid(&[write("a", "b", Committed), write("b", "a", Rejected(1))]));
    assert!(!is_valid(&[write("a", "b", Committed), write("b", "a", Committed)]));
}

#[test]
fn a_fractured_read_is_rejected() {
    assert!(is_valid(&[transfer(5, Committed), snapshot(12, 100, 100), snapshot(15, 95, 105)]));
    let error = history(&[transfer(5, Committed), snapshot(15, 95, 100)]).check().unwrap_err();
    assert_eq!((error.is_undecided, &error.culprit), (false, &snapshot(15, 95, 100)));
    assert!(error.timeline.to_string().contains("by: -5"), "{}", error.timeline);
}

#[test]
fn single_reads_see_a_part_of_a_transaction_only_if_they_overlap() {
    let get = |at: u64, name, value| call(at, at + 1, &[on(name, Read)], Values(vec![Some(value)]));
    assert!(is_valid(&[transfer(5, Committed), get(12, "a", 95), get(13, "b", 100)]));
    assert!(!is_valid(&[transfer(5, Committed), get(12, "a", 95), get(14, "b", 100)]));
}

#[test]
fn a_lost_update_is_rejected() {
    let update = |value| call(10, 20, &[on("a", Put(value)).when(Unchanged(Some(100)))], Committed);
    assert!(!is_valid(&[update(101), update(102)]));
    assert!(is_valid(&[transfer(5, Committed), update(101), snapshot(30, 96, 105)]));
    assert!(!is_valid(&[transfer(5, Committed), update(101), snapshot(30, 101, 105)]));
}

#[test]
fn a_stale_read_is_rejected_unless_it_is_excused() {
    let stale = [transfer(5, Committed), snapshot(30, 100, 100)];
    assert!(!is_valid(&stale));
    assert_eq!(TransactionHistory { excused_from: Some(25), ..history(&stale) }.check().unwrap(), 2);
}

#[test]
fn a_history_without_a_lost_key_still_judges_the_other_keys() {
    let passes = |outcome, b| {
        history(&[transfer(5, outcome), snapshot(30, 7, b)]).without_keys(&[key("a")].into()).check().is_ok()
    };
    assert_eq!([100, 105].map(|b| passes(Committed, b)), [false, true]);
    assert_eq!([100, 105].map(|b| passes(Rejected(0), b)), [true, false]);
    assert_eq!([100, 105, 110].map(|b| passes(Unknown, b)), [true, true, false]);
    assert!(!passes(Rejected(1), 100));
}

#[test]
fn a_valid_history_stays_valid_without_some_keys() {
    let whole = TransactionHistory { operations: generate(&mut Random(0)), excused_from: None };
    for count in 1..=KEYS.len() {
        let rest = whole.without_keys(&KEYS[..count].iter().copied().map(key).collect());
        assert_eq!(rest.check().err().map(|error| error.to_string()), None, "without {count} keys");
    }
}

#[test]
fn a_transaction_that_applies_twice_is_rejected() {
    for outcome in [Committed, Unknown] {
        assert!(!is_valid(&[transfer(5, outcome), snapshot(30, 95, 105), snapshot(40, 90, 110)]));
    }
}

#[test]
fn a_visible_failed_transaction_is_rejected() {
    assert!(is_valid(&[transfer(5, Failed), transfer(101, Rejected(0)), snapshot(30, 100, 100)]));
    assert!(!is_valid(&[transfer(5, Failed), snapshot(30, 95, 105)]));
    assert!(!is_valid(&[transfer(101, Rejected(0)), snapshot(30, 100, 201)]));
}

#[test]
fn an_outcome_must_agree_with_the_bounds_and_conditions() {
    for (amount, outcome) in [(100, Rejected(0)), (101, Rejected(1)), (101, Committed), (5, Malformed)] {
        assert!(!is_valid(&[transfer(amount, outcome)]));
    }
    let check = |condition| call(30, 40, &[on("a", Read).when(condition)], Rejected(0));
    assert_eq!([Absent, Exists, Unchanged(Some(100))].map(|it| is_valid(&[check(it)])), [true, false, false]);
    assert!(is_valid(&[transfer(5, Committed), transfer(-5, Committed), check(Unchanged(Some(100)))]));
}

#[test]
fn an_unknown_transaction_may_apply_at_any_time_after_its_invocation() {
    let mut late: Vec<Transaction> = (10..300).map(|at| snapshot(3 * at, 100, 100)).collect();
    late.extend([transfer(5, Unknown), transfer(7, Unknown), snapshot(1_000, 95, 105)]);
    assert!(is_valid(&late));
    assert!(!is_valid(&[snapshot(5, 95, 105), transfer(5, Unknown)]));
}

#[test]
fn a_search_that_reaches_its_limit_is_an_error() {
    let mut operations: Vec<Transaction> = (1..40).map(|amount| transfer(amount, Unknown)).collect();
    operations.push(snapshot(30, 95, 100));
    assert!(history(&operations).check_within(10_000).unwrap_err().is_undecided);
}

#[test]
fn long_valid_histories_with_dozens_of_unknown_outcomes_are_accepted_with_little_effort() {
    for seed in 0..5 {
        let operations = generate(&mut Random(seed));
        let unknown = operations.iter().filter(|operation| operation.outcome == Unknown).count();
        assert!(unknown > 36, "seed {seed} has only {unknown} unknown outcomes");
        let judged = TransactionHistory { operations, excused_from: None }.check_within(500_000);
        assert_eq!(judged.map_err(|error| error.to_string()), Ok(3_000 - unknown), "seed {seed}");
    }
}

/// A linear congruential generator, so that the histories never change.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

/// Runs operations one after another, and widens their intervals until about four overlap.
fn generate(random: &mut Random) -> Vec<Transaction> {
    let (mut state, mut operations) = ([None; KEYS.len()], Vec::new());
    for now in 100..3_100_u64 {
        let (is_read, first) = (random.below(5) < 2, random.below(6) as usize);
        let count = 1 + random.below(if is_read { 6 } else { 3 }) as usize;
        let (mut actions, mut results, mut next) = (Vec::new(), Vec::new(), state);
        for at in (first..first + count).map(|at| at % KEYS.len()) {
            let action = if is_read { on(KEYS[at], Read) } else { draw(random, KEYS[at], state[at]) };
            let result = action.apply(state[at]);
            next[at] = result.flatten();
            results.push(result);
            actions.push(action);
        }
        let (rejected, is_unknown) = (results.iter().position(Option::is_none), !is_read && random.below(30) == 0);
        if rejected.is_none() && (!is_unknown || random.below(2) == 0) {
            state = next;
        }
        let (time, outcome) = match rejected {
            _ if is_unknown => (now - random.below(12), Unknown),
            Some(at) => (now, Rejected(at)),
            None if is_read => (now, Values(results.into_iter().flatten().collect())),
            None => (now, Committed),
        };
        operations.push(call(time - random.below(4), time + random.below(4), &actions, outcome));
    }
    operations
}

fn draw(random: &mut Random, name: &'static str, value: Option<i64>) -> Action {
    let number = random.below(100_000) as i64;
    let effect =
        [Read, Delete, Put(number), Put(number), add(number), add(number), add(-number)][random.below(7) as usize];
    let conditions = [Absent, Exists, Unchanged(value)];
    on(name, effect).when(conditions.get(random.below(10) as usize).copied().unwrap_or(Always))
}
