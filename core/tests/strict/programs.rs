//! Programs, their outputs, and retries without a date.

use bytes::Bytes;
use starling_core::name::BucketType;
use starling_core::strict::{Attempt, Ballot, MAX_KEPT_OUTPUT, MAX_RECEIPTS, Outcome, Write};

use super::Key;
use crate::support::programs::{first_attempt_after_its_retry, interpret, program, text_in, undated_retry_after};
use crate::support::strict_model::scenarios::write;

#[test]
fn a_retry_gets_the_first_output_and_changes_nothing() {
    let key = &mut item("a");
    let first = run(key, 1, Attempt::First, "b");
    assert_eq!(first.1, "a");
    assert_eq!(run(key, 2, Attempt::First, "c").1, "ab");
    assert_eq!(run(key, 1, Attempt::UndatedRetry, "b"), first);
    assert_eq!(run(key, 1, Attempt::UndatedRetry, "z").0, Outcome::Reused);
    assert_eq!(text_in(&key.object), "abc");
}

#[test]
fn a_check_keeps_the_version_and_a_refusal_has_an_output() {
    let key = &mut item("a");
    let (written, _) = run(key, 1, Attempt::First, "b");
    assert_eq!(run(key, 2, Attempt::First, "check").0, written);
    assert_eq!(run(key, 3, Attempt::First, "fail"), (Outcome::Inapplicable, Bytes::from("ab")));
    assert_eq!(text_in(&key.object), "ab");
}

#[test]
fn a_program_needs_a_table_and_an_interpreter() {
    for &bucket_type in BucketType::ALL {
        assert_eq!(program("a").check(bucket_type).is_ok(), bucket_type == BucketType::Tables);
    }
    assert_eq!(Key::new(BucketType::Tables).apply(&write(1, program("a"))), Outcome::Inapplicable);
}

#[test]
fn only_a_small_output_is_kept() {
    for (bytes, kept) in [(MAX_KEPT_OUTPUT, MAX_KEPT_OUTPUT), (MAX_KEPT_OUTPUT + 1, 0)] {
        let key = &mut item(&"a".repeat(bytes));
        let lengths = [Attempt::First, Attempt::Retry].map(|attempt| run(key, 1, attempt, "check").1.len());
        assert_eq!(lengths, [bytes, kept]);
    }
}

#[test]
fn the_oldest_outputs_are_dropped_before_their_receipts() {
    let key = &mut item(&"a".repeat(MAX_KEPT_OUTPUT));
    for request in 1..=16 {
        run(key, request, Attempt::First, "check");
    }
    let [oldest, next] = [1, 2].map(|request| run(key, request, Attempt::Retry, "check"));
    assert_eq!((oldest.0, oldest.1.len(), next.1.len()), (next.0, 0, MAX_KEPT_OUTPUT));
}

/// Stores keep these bytes. If the test fails, fix the code and not the test.
#[test]
fn an_output_has_a_frozen_format_and_leaves_with_its_receipt() {
    let key = &mut item("old");
    run(key, 1, Attempt::First, "check");
    assert_eq!(bookkeeping(key)[0], 2);
    assert!(bookkeeping(key).ends_with(b"\x01\xfd\x11\x20\xf5\x8c\x14\xa1\xf2\x26\x03old"));
    pass_retry_window(key);
    assert_eq!(bookkeeping(key)[0], 1);
}

#[test]
fn an_undated_retry_is_never_applied_twice() {
    assert!(matches!(undated_retry_after(MAX_RECEIPTS - 1), (Outcome::Done { .. }, 1)));
    assert_eq!(undated_retry_after(MAX_RECEIPTS), (Outcome::Forgotten, 1));
}

#[test]
fn an_undated_retry_is_new_if_only_old_receipts_are_gone_and_it_stops_a_late_first_attempt() {
    let key = &mut item("a");
    pass_retry_window(key);
    for attempt in [Attempt::UndatedRetry, Attempt::First] {
        run(key, 1, attempt, "b");
        assert_eq!(text_in(&key.object), "ab");
    }
}

#[test]
fn a_late_first_attempt_meets_the_receipt_of_its_retry_on_a_hot_key() {
    assert!(matches!(first_attempt_after_its_retry(), (Outcome::Done { .. }, 1)));
}

#[test]
fn a_key_full_of_undated_receipts_refuses_only_undated_retries_until_the_window_has_passed() {
    let key = &mut item("a");
    let is_done =
        |key: &mut Key, request, attempt| matches!(run(key, request, attempt, "check").0, Outcome::Done { .. });
    assert_eq!((1..=300).filter(|request| is_done(key, *request, Attempt::UndatedRetry)).count(), MAX_RECEIPTS / 2);
    assert!(is_done(key, 301, Attempt::First));
    key.moment.now = key.moment.now.after(2 * key.moment.retry_window);
    assert!(is_done(key, 302, Attempt::UndatedRetry));
}

/// Stores keep these bytes. If the test fails, fix the code and not the test.
#[test]
fn a_receipt_stores_its_attempt_in_one_byte() {
    let [first, retry, undated] = [Attempt::First, Attempt::Retry, Attempt::UndatedRetry].map(|attempt| {
        let key = &mut item("a");
        run(key, 1, attempt, "check");
        bookkeeping(key)
    });
    let differences =
        |other: Bytes| Vec::from_iter(first.iter().copied().zip(other).filter(|(one, other)| one != other));
    assert_eq!([retry, undated].map(differences), [vec![(0, 1)], vec![(0, 2)]]);
}

fn bookkeeping(key: &Key) -> Bytes {
    key.object.siblings()[1].value.bytes().expect("the bookkeeping is a value").clone()
}

fn item(value: &str) -> Key {
    let mut key = Key::new(BucketType::Tables);
    run(&mut key, 0, Attempt::First, value);
    key
}

fn run(key: &mut Key, request: u128, attempt: Attempt, code: &str) -> (Outcome, Bytes) {
    let mut register = key.open().with_interpreter(interpret);
    let write = Write { date: key.moment.now, attempt, ..write(request, program(code)) };
    let (applied, output) = register.apply_with_output(&write);
    key.object = register.into_object(Ballot::of(&key.object).plus(1));
    (applied.outcome, output)
}

fn pass_retry_window(key: &mut Key) {
    key.moment.now = key.moment.now.after(2 * key.moment.retry_window);
    key.object = key.open().into_object(Ballot::of(&key.object).plus(1));
}
