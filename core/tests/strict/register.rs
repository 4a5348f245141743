//! Conditions, sums, expiry and retries.

use std::time::Duration;

use starling_core::ids::RequestId;
use starling_core::kind::ValueKind;
use starling_core::metadata::Metadata;
use starling_core::name::BucketType::Strict;
use starling_core::object::Value;
use starling_core::strict::{Attempt, Ballot, Change, MAX_RECEIPTS, Operation, Outcome, Register, Version, Write};
use starling_core::wall::WallTime;

use super::Key;
use crate::support::strict_model::scenarios::{add, delete, write};
use crate::support::{NOW, ms};

fn put(request: u128, text: &'static str) -> Write {
    write(request, Change::Set(Value::live(text.into())))
}

fn expecting(version: Version, mut write: Write) -> Write {
    write.precondition.require(version);
    write
}

fn retry(write: Write) -> Write {
    Write { attempt: Attempt::Retry, ..write }
}

/// Makes the key drop its earlier receipts.
fn flood(key: &mut Key, attempt: Attempt) {
    for _ in 0..MAX_RECEIPTS {
        let request = u128::from(Ballot::of(&key.object).0) + 1000;
        key.moment.now = key.moment.now.after(ms(2));
        key.number(&Write { date: key.moment.now, attempt, ..add(request) }).unwrap();
    }
}

#[test]
fn a_version_survives_a_write_back_but_not_a_write_of_the_same_value() {
    let mut key = Key::new(Strict);
    let Outcome::Done { version, .. } = key.apply(&put(1, "a")) else { panic!("the put is refused") };
    key.object = key.open().into_object(Ballot(7));
    assert!(matches!(key.apply(&expecting(version, put(2, "a"))), Outcome::Done { .. }));
    assert_eq!(key.apply(&expecting(version, put(3, "b"))), Outcome::ConditionNotMet);
}

#[test]
fn a_sum_outside_its_bounds_changes_nothing() {
    let by = |request, by| {
        write(request, Change::Apply { operation: Operation::Add { by, min: Some(0), max: None }, until: None })
    };
    let mut key = Key::new(Strict);
    key.apply(&put(1, "2\n"));
    assert_eq!(key.number(&by(2, -3)), Err(Outcome::OutOfBounds));
    assert_eq!(key.number(&by(3, i64::MAX)), Err(Outcome::OutOfBounds));
    assert_eq!(key.number(&by(4, -2)), Ok(0));
    key.apply(&put(5, "2.5"));
    assert_eq!(key.number(&by(6, 1)), Err(Outcome::NotANumber));
}

#[test]
fn an_expired_value_stays_gone_for_a_slower_clock() {
    let (mut key, until) = (Key::new(Strict), NOW.after(ms(50)));
    key.apply(&write(1, Change::Set(Value::live("1".into()).expiring_at(until))));
    assert_eq!(key.number(&add(2)), Ok(2));
    assert!(Register::has_expired(&key.object, until), "the sum keeps the expiry time");
    key.moment.now = until;
    assert!(key.open().has_changed());
    assert!(key.open().into_object(Ballot(9)).present(ValueKind::Strict, NOW).is_empty());
}

#[test]
fn a_retry_gets_the_first_result_and_a_reused_id_is_refused() {
    let mut key = Key::new(Strict);
    assert_eq!([add(1), add(2), retry(add(1))].map(|write| key.number(&write)), [Ok(1), Ok(2), Ok(1)]);
    assert_eq!(key.apply(&put(1, "a")), Outcome::Reused);
}

#[test]
fn a_refused_retry_also_refuses_its_delayed_first_attempt() {
    let (mut key, create) = (Key::new(Strict), expecting(Version::ABSENT, put(2, "b")));
    key.apply(&put(1, "a"));
    assert_eq!(key.apply(&retry(create.clone())), Outcome::ConditionNotMet);
    key.apply(&delete(3));
    assert_eq!(key.apply(&create), Outcome::ConditionNotMet);
}

#[test]
fn a_forgotten_retry_is_unknown_and_a_first_attempt_of_the_same_date_succeeds() {
    let (mut key, create) = (Key::new(Strict), expecting(Version::ABSENT, put(1, "0")));
    key.apply(&create);
    flood(&mut key, Attempt::First);
    assert_eq!(key.apply(&retry(create)), Outcome::Forgotten);
    assert_eq!(key.number(&add(2)), Ok(513));
    assert!(key.object.value_bytes() < 24 << 10);
}

#[test]
fn a_delayed_first_attempt_never_repeats_its_retry() {
    for (others, expected) in [(Attempt::First, Ok(1)), (Attempt::Retry, Err(Outcome::Misdated))] {
        let mut key = Key::new(Strict);
        key.apply(&retry(add(1)));
        flood(&mut key, others);
        assert_eq!(key.number(&add(1)), expected);
    }
}

#[test]
fn a_client_whose_clock_is_ahead_is_refused_before_it_harms_other_clients() {
    for (attempt, refusal) in [(Attempt::First, Outcome::Misdated), (Attempt::Retry, Outcome::Forgotten)] {
        let mut key = Key::new(Strict);
        let ahead =
            |number: u64| Write { date: NOW.after(ms(8000 + number)), attempt, ..add(u128::from(number) + 9000) };
        let sums: Vec<_> = (0..600).map(|number| key.number(&ahead(number))).collect();
        flood(&mut key, Attempt::Retry);
        let [first, retried] = [add(1), retry(add(2))].map(|write| Write { date: key.moment.now, ..write });
        assert_eq!([key.number(&first), key.number(&retried)], [Ok(641), Ok(642)]);
        assert_eq!(sums[127..=128], [Ok(128), Err(refusal)]);
        assert_eq!(key.number(&retry(ahead(0))), Ok(1));
    }
}

#[test]
fn a_tombstone_stays_until_its_requests_are_too_old_to_be_applied() {
    let mut key = Key::new(Strict);
    key.apply(&retry(add(1)));
    key.apply(&delete(2));
    key.moment.now = NOW.after(key.moment.retry_window);
    assert!(!key.open().may_be_collected());
    key.moment.now = key.moment.now.after(Duration::from_secs(3));
    assert!(key.open().may_be_collected());
    assert_eq!(Key { moment: key.moment, ..Key::new(Strict) }.apply(&add(1)), Outcome::Misdated);
}

#[test]
fn a_dated_id_has_the_form_that_http_clients_build() {
    let id = RequestId::dated(WallTime(0x1a3_185c_5000), u64::MAX);
    assert_eq!(id.to_string(), "57a1d0c501a3185c5000ffffffffffff");
    assert_eq!((id.date(), RequestId(7).date()), (Some(WallTime(0x1a3_185c_5000)), None));
}

#[test]
fn a_sum_keeps_the_metadata_of_its_number() {
    let metadata_of = |key: &Key| Register::value_of(&key.object).unwrap().value.metadata().cloned().unwrap();
    let mut key = Key::new(Strict);
    assert_eq!(key.number(&add(1)), Ok(1));
    assert_eq!(metadata_of(&key).content_type(), "text/plain");
    let described = Metadata::new([("content-type", "application/json"), ("index-shelf_int", "4")]).unwrap();
    key.apply(&write(2, Change::Set(Value::new("7".into(), None, described.clone()))));
    assert_eq!(key.number(&add(3)), Ok(8));
    assert_eq!(metadata_of(&key), described);
}
