//! Keys share the slots of an acceptor's promises.

use std::collections::BTreeMap;

use proptest::prelude::*;
use starling_core::strict::{Ballot, Promises};
use starling_core::token::Token;

/// All these keys have the same slot.
fn key(number: u64) -> Token {
    Token(number << 32)
}

#[test]
fn a_round_keeps_its_promise_while_another_key_uses_its_slot() {
    for other in [Ballot(3), Ballot(9)] {
        let mut promises = Promises::after_start(Ballot(1));
        promises.promise(key(1), Ballot(5)).unwrap();
        promises.promise(key(2), other).unwrap();
        assert_eq!([1, 2].map(|number| promises.promised(key(number))), [Ballot(5), other]);
    }
}

proptest! {
    #[test]
    fn no_promise_is_forgotten(prepares in prop::collection::vec((0..4_u64, 1..40_u64), 1..30)) {
        let (mut promises, mut given) = (Promises::after_start(Ballot(2)), BTreeMap::new());
        for (number, ballot) in prepares {
            if promises.promise(key(number), Ballot(ballot)).is_ok() {
                prop_assert!(given.insert(number, ballot).unwrap_or(2) < ballot);
            }
            prop_assert!(given.iter().all(|(number, ballot)| promises.promised(key(*number)) >= Ballot(*ballot)));
        }
    }
}
