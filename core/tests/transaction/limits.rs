//! What a transaction may contain.

use std::time::Duration;

use starling_core::name::{BucketType, ObjectKey};
use starling_core::object::Value;
use starling_core::strict::{Change, MAX_VERSIONS, Operation, Precondition, Version};
use starling_core::transaction::{Action, InvalidTransaction, MAX_BYTES, MAX_KEYS, MAX_NAME_BYTES, Transaction};

use super::increments;
use crate::support::transaction_model::keys::strict_key;

fn error_of_checks(keys: impl IntoIterator<Item = ObjectKey>) -> Option<InvalidTransaction> {
    Transaction::new(keys.into_iter().map(|key| (key, Action::default())).collect()).err()
}

fn error_of(precondition: Precondition, change: Change) -> Option<InvalidTransaction> {
    Transaction::new(vec![(strict_key("k"), Action { precondition, change: Some(change) })]).err()
}

#[test]
fn keys_bytes_and_names_are_allowed_up_to_their_limits() {
    let with_keys = |count: usize| error_of_checks((0..count).map(|number| strict_key(&number.to_string())));
    assert_eq!([0, 1, MAX_KEYS, MAX_KEYS + 1].map(|count| with_keys(count).is_none()), [false, true, true, false]);

    let with_value = |bytes| error_of(Precondition::default(), Change::Set(Value::live(vec![0; bytes].into())));
    assert_eq!([MAX_BYTES - 1, MAX_BYTES].map(with_value), [None, Some(InvalidTransaction::TooLarge(MAX_BYTES + 1))]);

    let allows_name = |bytes| increments().named(&"n".repeat(bytes), Duration::ZERO).is_ok();
    assert_eq!([0, MAX_NAME_BYTES, MAX_NAME_BYTES + 1].map(allows_name), [false, true, false]);
}

#[test]
fn a_repeated_key_is_refused_with_the_numbers_of_both_actions() {
    let error = error_of_checks(["z", "a", "z"].map(strict_key)).unwrap();
    assert_eq!(error.to_string(), "actions 1 and 3 have the same key: combine them into one action");
}

#[test]
fn only_strict_keys_and_items_take_part() {
    for &bucket_type in BucketType::ALL {
        let key = ObjectKey::new(strict_key("k").bucket().clone().with_type(bucket_type), "other").unwrap();
        let is_allowed = matches!(bucket_type, BucketType::Strict | BucketType::OrderedStrict | BucketType::Tables);
        let expected = (!is_allowed).then_some(InvalidTransaction::NotStrict { action: 1 });
        assert_eq!(error_of_checks([strict_key("k"), key]), expected, "{bucket_type}");
    }
}

#[test]
fn an_action_has_the_limits_of_a_single_write() {
    let many = Precondition { one_of: None, none_of: vec![Version(1); MAX_VERSIONS + 1] };
    assert_eq!(error_of(many, Change::Set(Value::Tombstone)), Some(InvalidTransaction::TooManyVersions { action: 0 }));
    for operation in [Operation::Renew { token: 1 }, Operation::Add { by: 1, min: Some(1), max: Some(0) }] {
        let error = error_of(Precondition::default(), Change::Apply { operation, until: None });
        assert!(matches!(error, Some(InvalidTransaction::Operation { action: 0, .. })), "{error:?}");
    }
}
