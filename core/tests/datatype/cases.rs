//! Single interleavings: resets, retries, expiry and tombstone GC.

use starling_core::coordinate::{Coordinated, Mutation, WriteRefused};
use starling_core::datatype::{DataType, ONLY_FIELD, Update, UpdateAttempt, UpdateRefused};
use starling_core::object::Value;
use starling_core::tombstone_gc::can_write;
use starling_core::wall::WallTime;

use super::{Node, encoded, nodes};

fn add_x(update: &mut Update) {
    update.add_element(ONLY_FIELD, "x");
}

fn remove_x(update: &mut Update) {
    update.remove_element(ONLY_FIELD, "x");
}

#[test]
fn two_resets_beside_an_increment_leave_only_that_increment() {
    let [mut a, mut b, mut c] = nodes(DataType::Counter);
    a.increment(10);
    for other in [&mut b, &mut c] {
        other.learn(&a);
        other.delete();
        assert_eq!(other.shown(), "none");
    }
    a.increment(1);
    a.learn(&b);
    a.learn(&c);
    assert_eq!(a.shown(), "1");
}

#[test]
fn an_increment_during_a_gc_round_counts_from_zero() {
    let [mut a, mut b, mut collected] = nodes(DataType::Counter);
    a.increment(10);
    b.learn(&a);
    b.delete();
    a.learn(&b);
    let increment = collected.update_request(|update| update.increment(ONLY_FIELD, 2));
    assert!(!can_write(&b.object.outline(), &increment), "the guard of a fallback lacks the reset's sum");
    collected.apply(increment).unwrap();
    a.increment(1);
    collected.learn(&a);
    collected.learn(&b);
    assert_eq!(collected.shown(), "3");
}

#[test]
fn an_increment_that_its_coordinator_has_sent_and_lost_counts_once() {
    let [mut a] = nodes(DataType::Counter);
    a.increment(10);
    let mut sent = a.clone();
    sent.increment(1);
    (a.minter.run, a.requests) = (2, sent.requests);
    a.delete();
    a.increment(100);
    a.learn(&sent);
    assert_eq!(a.shown(), "101");
}

#[test]
fn a_retry_confirms_an_increment_and_never_applies_it() {
    let [mut a, mut b] = nodes(DataType::Counter);
    let first = a.update_request(|update| update.increment(ONLY_FIELD, 1));
    let retry = Mutation { request: first.request, ..b.request(first.value.clone(), Some(UpdateAttempt::Confirm)) };
    a.apply(first).unwrap();
    assert_eq!(b.apply(retry.clone()), Err(UpdateRefused::Unconfirmed.into()));
    b.learn(&a);
    assert_eq!((b.apply(retry.clone()), b.shown()), (Ok(Coordinated::Repeated), "1".into()));
    let other = Mutation { request: retry.request, ..b.update_request(|update| update.increment(ONLY_FIELD, 2)) };
    assert_eq!(b.apply(other), Err(WriteRefused::RequestReused(retry.request)));
}

#[test]
fn a_put_that_two_replicas_have_coordinated_counts_once() {
    let [mut a, mut b] = nodes(DataType::Counter);
    a.increment(7);
    b.learn(&a);
    let put = a.request(Value::live("100".into()), None);
    a.apply(put.clone()).unwrap();
    a.increment(1);
    b.apply(put).unwrap();
    a.learn(&b);
    assert_eq!(a.shown(), "101");
}

#[test]
fn a_second_attempt_of_a_removed_addition_stays_hidden_unless_it_has_replaced_another_addition() {
    for (has_other, expected) in [(false, "none"), (true, r#"["x"]"#)] {
        let [mut a, mut b] = nodes(DataType::Set);
        if has_other {
            b.update(add_x).unwrap();
        }
        let add = a.update_request(add_x);
        a.apply(add.clone()).unwrap();
        b.apply(add).unwrap();
        a.update(remove_x).unwrap();
        a.learn(&b);
        assert_eq!(a.shown(), expected);
    }
}

#[test]
fn an_element_is_gone_when_each_side_has_removed_the_addition_of_the_other() {
    let [mut a, mut b] = nodes(DataType::Set);
    a.update(add_x).unwrap();
    b.update(add_x).unwrap();
    let (of_a, of_b) = (a.update_request(remove_x), b.update_request(remove_x));
    assert_eq!(a.apply(of_b.clone()), Err(UpdateRefused::UnseenContext.into()));
    a.learn(&b);
    b.learn(&a);
    a.apply(of_b).unwrap();
    b.apply(of_a).unwrap();
    a.learn(&b);
    assert_eq!(a.shown(), "none");
}

#[test]
fn an_increment_keeps_the_expiry_time_and_an_expired_counter_begins_at_zero() {
    let increment_at = |node: &mut Node, now: u64| {
        node.now = WallTime(now);
        let value = encoded(|update| update.increment(ONLY_FIELD, 1)).expiring_at(WallTime(now + 100));
        let write = node.request(value, Some(UpdateAttempt::Apply));
        node.apply(write).unwrap();
        node.shown()
    };
    let [mut a, mut b] = nodes(DataType::Counter);
    assert_eq!(increment_at(&mut a, 1), "1");
    b.learn(&a);
    assert_eq!([increment_at(&mut b, 100), increment_at(&mut b, 101)], ["2", "1"]);
    assert_eq!(b.object.siblings().len(), 3, "both expired totals stay for one more TTL");
    assert_eq!(increment_at(&mut a, 100), "2");
    b.learn(&a);
    assert_eq!(b.shown(), "1", "a late increment brings nothing back");
    assert_eq!((increment_at(&mut b, 301).as_str(), b.object.siblings().len()), ("1", 1));
}
