//! How a replica judges the retries that a busy key has forgotten (R66).

use proptest::prelude::*;
use starling_core::coordinate::{Coordinated, Mutation, WriteRefused};
use starling_core::object::Value;
use starling_core::wall::WallTime;

use crate::support::retry_model::{FORGOTTEN, Primary, id, scenarios};

/// A primary that has replicated all writes from 10 to 99 but 20 and 21.
fn after_many_writes() -> Primary {
    let mut coordinator = Primary::new(0);
    let mut other = Primary::new(1);
    for number in (10..100).filter(|number| ![20, 21].contains(number)) {
        coordinator.write(number);
        other.merge(coordinator.replica.object());
    }
    other
}

#[test]
fn an_overtaken_retry_is_applied_once() {
    let mut primary = after_many_writes();
    assert_eq!(primary.retry(20), Ok(Coordinated::Minted));
    (100..200).for_each(|number| primary.write(number));
    assert_eq!(primary.retry(20), Ok(Coordinated::Repeated));
}

#[test]
fn the_retry_of_a_dropped_write_succeeds_and_changes_nothing() {
    let mut primary = after_many_writes();
    let before = primary.replica.object().clone();
    assert_eq!(primary.retry(30), Ok(Coordinated::Repeated));
    let other_value = Mutation { value: Value::Tombstone, ..primary.marked_attempt(30) };
    assert_eq!(primary.coordinate(other_value), Err(WriteRefused::RequestReused(id(30)).into()));
    assert_eq!(primary.replica.object(), &before);
}

#[test]
fn a_late_receipt_leaves_the_memory_complete() {
    let mut primary = after_many_writes();
    assert_eq!(primary.retry(98), Ok(Coordinated::Repeated));
    assert_eq!(primary.retry(21), Ok(Coordinated::Minted));
}

#[test]
fn a_replica_that_has_missed_writes_refuses_only_the_retries_from_before() {
    let mut primary = after_many_writes();
    let mut other = Primary::new(2);
    other.merge(primary.replica.object());
    (100..120).for_each(|number| other.write(number));
    primary.merge(other.replica.object());
    (130..150).for_each(|number| primary.write(number));
    assert_eq!(primary.retry(105), FORGOTTEN);
    assert_eq!(primary.retry(125), Ok(Coordinated::Minted));
}

#[test]
fn a_change_that_was_not_observed_ends_the_memory() {
    let mut primary = after_many_writes();
    let memory = std::mem::take(&mut primary.dropped);
    (100..120).for_each(|number| primary.write(number));
    primary.dropped = memory;
    assert_eq!(primary.retry(105), FORGOTTEN);
    primary.write(120);
    assert_eq!(primary.retry(105), FORGOTTEN);
}

#[test]
fn a_retry_is_refused_if_tombstone_gc_may_have_removed_its_write() {
    let mut primary = after_many_writes();
    let old = Mutation { remembered_since: Some(WallTime(50)), ..primary.marked_attempt(20) };
    assert_eq!(primary.coordinate(old), FORGOTTEN);
}

#[test]
fn a_full_memory_forgets_the_oldest_ids() {
    let mut primary = after_many_writes();
    (100..40_000).filter(|number| *number != 10_000).for_each(|number| primary.write(number));
    assert_eq!([30, 20, 10_001].map(|number| primary.retry(number)), [FORGOTTEN, FORGOTTEN, Ok(Coordinated::Repeated)]);
    assert_eq!(primary.retry(10_000), Ok(Coordinated::Minted));
}

proptest! {
    #[test]
    fn a_retry_that_is_not_refused_is_applied_only_if_the_copy_covers_no_attempt(scenario in scenarios()) {
        scenario.run().map_err(TestCaseError::fail)?;
    }
}
