//! What the transactions of tables add: programs as actions, and names that a failure leaves free.

use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::transaction::{Action, ActionFailure, Answer, FailureReason, Transaction};

use super::{begin, finish, increments, run, transaction};
use crate::support::programs::{program, text_in};
use crate::support::transaction_model::keys::{Keys, WINDOW};
use crate::support::transaction_model::reference::Op;

const COMMITTED: Answer = Answer::Committed { repeated: false };

#[test]
fn all_programs_of_a_transaction_apply_or_none() {
    let keys = &mut Keys::new([None; 3], None);
    let table = "t".parse::<BucketName>().unwrap().with_type(BucketType::Tables);
    let items = ["a/", "b/"].map(|name| ObjectKey::new(table.clone(), name).unwrap());
    let cases = [
        (["x", "check"], failed(1, FailureReason::ConditionNotMet), ["", ""]),
        (["x", "y"], COMMITTED, ["x", "y"]),
        (["fail", "z"], failed(0, FailureReason::NotANumber), ["x", "y"]),
        (["check", "z"], COMMITTED, ["x", "yz"]),
    ];
    for (id, (codes, answer, values)) in (1..).zip(cases) {
        let actions = codes.map(|code| Action { change: Some(program(code)), ..Action::default() });
        assert_eq!(run(keys, id, Transaction::new(items.iter().cloned().zip(actions).collect()).unwrap()), answer);
        assert_eq!(items.each_ref().map(|item| text_in(&keys.read(item).object).to_owned()), values);
    }
}

#[test]
fn a_failure_under_a_reusable_name_is_final_only_for_its_request() {
    let keys = &mut Keys::new([None; 3], None);
    let named = |unnamed: Transaction| unnamed.named("token", WINDOW).unwrap().with_reusable_name();
    let take = || named(transaction(&[(0, Op::Add(-1))]));
    let late = begin(keys, 1, take());
    assert_eq!(run(keys, 1, take()), failed(0, FailureReason::OutOfBounds));
    assert_eq!(run(keys, 2, transaction(&[(0, Op::Put(5))])), COMMITTED);
    assert_eq!(finish(keys, late), failed(0, FailureReason::OutOfBounds));
    assert_eq!(keys.values()[0], Some(5));

    assert_eq!(run(keys, 3, take()), COMMITTED);
    assert_eq!(run(keys, 4, take()), Answer::Committed { repeated: true });
    assert_eq!(run(keys, 5, named(increments())), Answer::NameInUse { has_committed: true });
    assert_eq!(keys.values(), [Some(4), None, None]);
}

fn failed(action: usize, reason: FailureReason) -> Answer {
    Answer::Failed(ActionFailure { action, reason })
}
