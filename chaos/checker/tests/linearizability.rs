//! Strict keys and locks: known bad histories, their harmless neighbours, and a comparison with an exhaustive search.

use std::time::Duration;

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use starling_checker::Answer::{Done, Failed, Malformed, Rejected, Token, Unknown, Value};
use starling_checker::Assertion::{ExpiredShown, LockBroken, NotLinearizable, Undecided};
use starling_checker::Call::{Get, Release, Renew};
use starling_checker::Expected::{Absent, Anything};
use starling_checker::{Answer, Assertion, Call, Expected, Expiry, History, InvalidHistory, Session, StrictOperation};
use starling_core::name::ObjectKey;

const MS: u64 = 1_000_000;
const DELETE: Call = Call::Delete { expected: Anything };
const PUT_WITH_TTL: Call = Call::Put { value: 1, expected: Anything, has_ttl: true };
/// In a [`sequence`], the lease covers the next two operations.
const ACQUIRE: Call = Call::Acquire { duration: Duration::from_millis(30) };
const NOTHING: (Call, Answer) = (Get, Value(None));

/// An operation with its start and its end in milliseconds.
type Timed = (u64, u64, Call, Answer);

fn key() -> ObjectKey {
    ObjectKey::new("stock".parse().expect("a valid name"), "figs").expect("a valid key")
}

fn put(value: i64) -> Call {
    put_if(value, Anything)
}

fn put_if(value: i64, expected: Expected) -> Call {
    Call::Put { value, expected, has_ttl: false }
}

fn add(by: i64) -> Call {
    Call::Add { by, min: Some(0), max: None }
}

fn sees(value: i64) -> (Call, Answer) {
    (Get, Value(Some(value)))
}

fn history(operations: impl IntoIterator<Item = Timed>) -> History {
    let mut history = History::default();
    for (session, (from, to, call, answer)) in (0..).map(Session).zip(operations) {
        let operation = StrictOperation { session, key: key(), invoked: from * MS, ended: to * MS, call, answer };
        history.record_strict(operation).expect("a valid operation");
    }
    history
}

/// An operation starts every 10 ms, and takes 5 ms.
fn sequence(operations: &[(Call, Answer)]) -> History {
    history((0..).step_by(10).zip(operations).map(|(at, (call, answer))| (at, at + 5, *call, *answer)))
}

fn broken(history: &History) -> Option<Assertion> {
    let verdict = history.check(None).expect("a valid history");
    assert_eq!(verdict.passed(), verdict.violations.is_empty());
    verdict.violations.first().map(|violation| violation.assertion)
}

/// The sequence passes without its last operation.
#[track_caller]
fn last_breaks(assertion: Assertion, operations: &[(Call, Answer)]) {
    assert_eq!(broken(&sequence(&operations[..operations.len() - 1])), None);
    assert_eq!(broken(&sequence(operations)), Some(assertion));
}

#[test]
fn stale_lost_resurrected_and_invented_values_are_rejected() {
    last_breaks(NotLinearizable, &[(put(1), Done), (put(2), Done), sees(1)]);
    last_breaks(NotLinearizable, &[(put(1), Done), NOTHING]);
    last_breaks(NotLinearizable, &[(put(1), Done), (DELETE, Done), NOTHING, sees(1)]);
    last_breaks(NotLinearizable, &[(put(1), Failed), sees(1)]);
    last_breaks(NotLinearizable, &[(put(1), Done), (put_if(2, Absent), Rejected), sees(2)]);
    last_breaks(NotLinearizable, &[(put(1), Done), (Get, Answer::of_values(["1", "2"]))]);
    assert_eq!([["-1"], ["x"]].map(Answer::of_values), [Value(Some(-1)), Malformed]);
}

#[test]
fn exactly_one_of_two_concurrent_conditional_writes_wins() {
    for (start, expected) in [(DELETE, Absent), (put(1), Expected::Value(1))] {
        let race = |(one, other)| {
            broken(&history([
                (0, 1, start, Done),
                (2, 8, put_if(2, expected), one),
                (3, 9, put_if(3, expected), other),
            ]))
        };
        assert_eq!([(Done, Rejected), (Rejected, Done), (Rejected, Unknown)].map(race), [None; 3]);
        assert_eq!([(Done, Done), (Rejected, Rejected)].map(race), [Some(NotLinearizable); 2]);
    }
}

#[test]
fn an_unknown_write_takes_effect_at_any_later_time_but_only_once() {
    last_breaks(NotLinearizable, &[(put(1), Unknown), NOTHING, (put(2), Done), sees(1), sees(2)]);
    last_breaks(NotLinearizable, &[(put(1), Unknown), sees(1), (put(2), Done), sees(1)]);
    last_breaks(NotLinearizable, &[(DELETE, Unknown), (put(1), Done), NOTHING, (put(2), Done), NOTHING]);
    assert_eq!(broken(&sequence(&[sees(1), (put(1), Unknown)])), Some(NotLinearizable));
}

#[test]
fn an_add_counts_once_and_within_its_bounds() {
    last_breaks(NotLinearizable, &[(add(5), Value(Some(5))), sees(10)]);
    last_breaks(NotLinearizable, &[(add(5), Unknown), (add(1), Value(Some(1))), sees(6), sees(11)]);
    last_breaks(NotLinearizable, &[(add(5), Value(Some(5))), (add(-6), Rejected), (add(-5), Rejected)]);
    last_breaks(NotLinearizable, &[(add(-1), Unknown), sees(-1)]);
    last_breaks(NotLinearizable, &[(Call::Add { by: 2, min: None, max: Some(1) }, Value(Some(2)))]);
}

#[test]
fn a_value_with_a_ttl_vanishes_within_its_window_and_never_returns() {
    last_breaks(NotLinearizable, &[(PUT_WITH_TTL, Done), sees(1), NOTHING, sees(1)]);
    last_breaks(NotLinearizable, &[(PUT_WITH_TTL, Done), (put_if(2, Absent), Done), NOTHING]);
    let within = |(earliest, latest): (u64, u64)| {
        let mut history = sequence(&[(PUT_WITH_TTL, Done), sees(1), NOTHING]);
        history.strict_expires(key(), 1, Expiry { earliest: earliest * MS, latest: latest * MS });
        broken(&history)
    };
    assert_eq!([(8, 9), (8, 30), (26, 30)].map(within), [Some(ExpiredShown), None, Some(NotLinearizable)]);
}

#[test]
fn tokens_rise_across_a_release() {
    let release = (Release { token: 5 }, Done);
    last_breaks(LockBroken, &[(ACQUIRE, Token(5)), release, release, (ACQUIRE, Token(5))]);
    last_breaks(LockBroken, &[(ACQUIRE, Token(5)), release, (ACQUIRE, Unknown), (ACQUIRE, Token(4))]);
}

#[test]
fn leases_do_not_overlap() {
    let (first, held, second) = ((ACQUIRE, Token(1)), (ACQUIRE, Rejected), (ACQUIRE, Token(2)));
    let (renew, release) = (Renew { token: 1 }, Release { token: 1 });
    last_breaks(LockBroken, &[first, held, second]);
    last_breaks(LockBroken, &[first, (ACQUIRE, Unknown), second]);
    last_breaks(LockBroken, &[first, (renew, Done), held, second]);
    last_breaks(LockBroken, &[first, (renew, Unknown), held, second, (renew, Rejected), (renew, Done)]);
    last_breaks(LockBroken, &[first, (release, Unknown), second, (release, Done)]);
}

#[test]
fn a_lock_is_neither_held_nor_lost_without_a_cause() {
    last_breaks(LockBroken, &[(ACQUIRE, Failed), (ACQUIRE, Rejected)]);
    last_breaks(
        LockBroken,
        &[(ACQUIRE, Unknown), (ACQUIRE, Rejected), (ACQUIRE, Token(2)), (Renew { token: 2 }, Rejected)],
    );
}

#[test]
fn an_excuse_covers_only_later_answers() {
    let excused_from = |at: u64| {
        let mut history = sequence(&[(put(1), Done), NOTHING]);
        history.excuse_strict_from(key(), at * MS);
        broken(&history)
    };
    assert_eq!([15, 16].map(excused_from), [None, Some(NotLinearizable)]);
}

#[test]
fn a_search_that_is_too_large_does_not_pass() {
    let operations: Vec<_> = (0..24).map(|bit| (add(1 << bit), Unknown)).chain([sees((1 << 24) - 1)]).collect();
    last_breaks(Undecided, &operations);
}

#[test]
fn a_value_that_is_put_twice_is_a_mistake_of_the_recorder() {
    let checked = sequence(&[(put(1), Done), (put(1), Done)]).check(None);
    assert!(matches!(checked, Err(InvalidHistory::ValueWrittenTwice { .. })));
}

#[test]
fn a_violation_shows_the_state_and_the_timeline() {
    let verdict = sequence(&[(put(1), Done), (put_if(2, Expected::Value(1)), Done), sees(1)]).check(None).unwrap();
    let expected = "\
not linearizable: #2 (get: 1) fits no order of the operations: the key was 2
  promised: the operations on a strict key are linearizable
  key: stock/figs
 >>>      0.000 to      5.000 ms  session 0      #0 put 1: done
         10.000 to     15.000 ms  session 1      #1 put 2 if still 1: done
 >>>     20.000 to     25.000 ms  session 2      #2 get: 1
";
    assert_eq!(verdict.violations[0].to_string(), expected);
}

/// The value of a register, and whether it has a TTL.
type Register = Option<(i64, bool)>;

fn execute(register: Register, call: Call) -> (Register, Answer) {
    let value = register.map(|(value, _)| value);
    let (expected, next) = match call {
        Call::Put { value, expected, has_ttl } => (expected, Some((value, has_ttl))),
        Call::Delete { expected } => (expected, None),
        _ => return (register, Value(value)),
    };
    if [Anything, value.map_or(Absent, Expected::Value)].contains(&expected) {
        (next, Done)
    } else {
        (register, Rejected)
    }
}

/// Tries every order.
fn is_linearizable(register: Register, rest: &[Timed]) -> bool {
    let Some(first_end) = rest.iter().filter(|it| it.3 != Unknown).map(|it| it.1).min() else { return true };
    let may_be_next = |(at, (from, _, call, answer)): (usize, &Timed)| {
        let (next, correct) = execute(register, *call);
        *from <= first_end
            && [correct, Unknown].contains(answer)
            && is_linearizable(next, &[&rest[..at], &rest[at + 1..]].concat())
    };
    rest.iter().enumerate().any(may_be_next) || (matches!(register, Some((_, true))) && is_linearizable(None, rest))
}

/// Histories of a correct register. One operation in `one_in` has an unknown outcome, and half of these are lost.
fn correct_histories(length: usize, one_in: u32) -> impl Strategy<Value = Vec<Timed>> {
    prop::collection::vec((0..8, 0..4usize, 0..3u64, 0..3u64, 0..2 * one_in), length).prop_map(|choices| {
        let mut register: Register = None;
        let operations = (3..).zip(choices).map(|(at, (kind, condition, before, after, fate))| {
            let current = register.map_or(Absent, |(value, _)| Expected::Value(value));
            let expected = [Anything, Absent, current, Expected::Value(at as i64 - 2)][condition];
            let call = match kind {
                0..4 => Call::Put { value: at as i64, expected, has_ttl: kind == 0 },
                4 => Call::Delete { expected },
                _ => Get,
            };
            // A client can only expect a value that a client has seen, which the value of a lost put is not.
            let call = if let (0, Call::Put { value, .. }) = (fate, call) { put_if(-value, expected) } else { call };
            let (next, answer) = execute(register, call);
            register = if fate == 0 { register } else { next };
            (at - before, at + after, call, if fate < 2 { Unknown } else { answer })
        });
        operations.collect()
    })
}

#[test]
fn a_long_history_with_hundreds_of_unknown_outcomes_is_decided() {
    let operations = correct_histories(4000, 16).new_tree(&mut TestRunner::deterministic()).unwrap().current();
    assert_eq!(broken(&history(operations)), None);
}

#[test]
fn the_verdict_equals_that_of_an_exhaustive_search() {
    let (mut runner, mut rejected) = (TestRunner::deterministic(), 0);
    for _ in 0..1000 {
        let case = (correct_histories(10, 3), 0..10usize, prop::option::of(3..13i64));
        let (mut operations, changed, value) = case.new_tree(&mut runner).unwrap().current();
        let (.., call, answer) = &mut operations[changed];
        *answer = match (*call, *answer) {
            (Get, _) => Value(value),
            (_, Done) => Rejected,
            _ => Done,
        };
        let expected = (!is_linearizable(None, &operations)).then_some(NotLinearizable);
        assert_eq!(broken(&history(operations.clone())), expected, "{operations:?}");
        rejected += usize::from(expected.is_some());
    }
    assert!((200..800).contains(&rejected), "{rejected}");
}
