//! Retries after long delays and on hot keys. The model is too small to cover these cases.

use std::time::Duration;

use starling_core::ids::{NodeId, RequestId};
use starling_core::metadata::Metadata;
use starling_core::object::Value;
use starling_core::strict::{Attempt, Change, ClaimRefused, MAX_RECEIPTS};
use starling_core::transaction::{Action, Answer, AttemptId, Coordination, Transaction};

use super::{begin, finish, increments, run, transaction};
use crate::support::ms;
use crate::support::transaction_model::keys::{Keys, NAMES, START, WINDOW};
use crate::support::transaction_model::reference::Op;

const TEN_MINUTES: Duration = Duration::from_secs(600);
/// The index of the first name's home among the keys.
const HOME: usize = 3;

fn named(transaction: Transaction) -> Transaction {
    transaction.named("order 19", TEN_MINUTES).unwrap()
}

/// Makes the key `b` drop its earlier verdicts.
fn crowd(keys: &mut Keys) {
    for id in (100..).take(MAX_RECEIPTS) {
        keys.now = keys.now.after(ms(1));
        assert_eq!(run(keys, id, transaction(&[(1, Op::Add(0))])), Answer::Committed { repeated: false });
    }
}

#[test]
fn a_hot_home_refuses_a_retry_that_it_may_have_forgotten() {
    let keys = &mut Keys::new([None; 3], None);
    run(keys, 1, increments());
    crowd(keys);
    let attempt = AttemptId { date: keys.now, nonce: 2 };
    let retry = Coordination::write(increments(), RequestId::dated(START, 1), Attempt::Retry, NodeId(1), attempt);
    assert_eq!(finish(keys, retry), Answer::Refused(ClaimRefused::Forgotten));
    assert_eq!(keys.clone().recover(), Ok([Some(1), Some(1), None]));
}

#[test]
fn a_name_is_free_after_its_time_even_if_it_was_repeated_and_tombstone_gc_has_not_run() {
    let keys = &mut Keys::new([None; 3], None);
    let order = named(transaction(&[(0, Op::Add(1)), (1, Op::Add(1))]));
    let mut call = |id, sent_as, after: Duration| {
        keys.now = START.after(after);
        let attempt = AttemptId { date: keys.now, nonce: 2 };
        finish(keys, Coordination::write(order.clone(), RequestId::undated(id), sent_as, NodeId(1), attempt))
    };
    assert_eq!(call(1, Attempt::First, ms(0)), Answer::Committed { repeated: false });
    assert_eq!(call(2, Attempt::First, TEN_MINUTES), Answer::Committed { repeated: true });
    assert_eq!(call(2, Attempt::UndatedRetry, TEN_MINUTES + ms(3000)), Answer::Committed { repeated: true });
    assert_eq!(call(3, Attempt::First, TEN_MINUTES + ms(4000)), Answer::Committed { repeated: false });
}

#[test]
fn a_name_holds_for_its_time_however_busy_the_keys_are_and_outlasts_each_request_that_has_used_it() {
    let keys = &mut Keys::new([None; 3], None);
    let order = named(transaction(&[(0, Op::CheckAbsent), (1, Op::Add(1))]));
    run(keys, 1, order.clone());
    crowd(keys);
    keys.now = START.after(TEN_MINUTES);
    assert!(!keys.may_collect(HOME));
    // The condition of the repeated request is false by now.
    run(keys, 2, transaction(&[(0, Op::Put(5))]));
    assert_eq!(run(keys, 3, order), Answer::Committed { repeated: true });
    keys.now = keys.now.after(WINDOW);
    assert!(!keys.may_collect(HOME));
    keys.now = keys.now.after(WINDOW);
    assert!(keys.may_collect(HOME));
    assert_eq!(keys.values(), [Some(5), Some(1), None]);
}

#[test]
fn another_transaction_with_the_same_name_changes_nothing_and_learns_the_verdict() {
    for (check, has_committed) in [(Op::CheckAbsent, true), (Op::CheckPresent, false)] {
        let keys = &mut Keys::new([None; 3], None);
        run(keys, 1, named(transaction(&[(0, check)])));
        assert_eq!(run(keys, 2, named(increments())), Answer::NameInUse { has_committed });
        assert_eq!(keys.clone().recover(), Ok([None; 3]));
    }
}

#[test]
fn a_repetition_may_have_another_content_type() {
    let keys = &mut Keys::new([None; 3], None);
    for (request, content_type, repeated) in [(1, "text/plain", false), (2, "application/json", true)] {
        let value = Value::new("1".into(), None, Metadata::new([("content-type", content_type)]).unwrap());
        let put = Action { change: Some(Change::Set(value)), ..Action::default() };
        let order = named(Transaction::new(vec![(NAMES[0].clone(), put)]).unwrap());
        assert_eq!(run(keys, request, order), Answer::Committed { repeated });
    }
}

#[test]
fn a_request_id_cannot_be_used_for_other_actions() {
    let keys = &mut Keys::new([None; 3], None);
    run(keys, 1, increments());
    assert_eq!(run(keys, 1, transaction(&[(1, Op::Delete)])), Answer::Refused(ClaimRefused::Reused));
}

#[test]
fn a_repetition_that_cannot_prepare_learns_its_outcome_from_the_home() {
    let keys = &mut Keys::new([None; 3], None);
    let order = increments().named("order 19", WINDOW).unwrap();
    let ask = |keys: &mut Keys, id| {
        let question = begin(keys, id, order.clone()).question_for_home().unwrap();
        Answer::of_earlier_request(&keys.call(&question), None)
    };
    assert_eq!(ask(keys, 1), None);
    assert_eq!(run(keys, 2, order.clone()), Answer::Committed { repeated: false });
    assert_eq!(ask(keys, 3), Some(Answer::Committed { repeated: true }));
}

#[test]
fn a_repetition_reports_no_commit_from_before_a_restore() {
    for order in [increments(), named(increments())] {
        let keys = &mut Keys::new([None; 3], None);
        let mut send = |last_restore, nonce| {
            let attempt = AttemptId { date: START, nonce };
            let request =
                Coordination::write(order.clone(), RequestId::dated(START, 1), Attempt::Retry, NodeId(1), attempt);
            finish(keys, request.after_restore(Some(last_restore)))
        };
        assert_eq!(send(START, 1), Answer::Committed { repeated: false });
        assert_eq!(send(START.before(ms(1)), 2), Answer::Committed { repeated: true });
        assert_eq!(send(START, 3), Answer::CommittedBeforeRestore);
        assert_eq!(keys.clone().recover(), Ok([Some(1), Some(1), None]));
    }
}
