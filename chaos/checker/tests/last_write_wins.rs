//! Last-write-wins buckets.

use crate::support::{Scenario, delete, put, read};
use starling_checker::Assertion::{AcknowledgedWriteLost, FailedWriteVisible, SeveralWinners, StaleRead};

#[test]
fn any_of_several_writes_may_win() {
    let mut scenario = Scenario::last_write_wins();
    scenario.then(put(1));
    scenario.then(put(2));
    scenario.then(read([1]));
    scenario.ends_with([1]).passes_test_of(SeveralWinners);
}

#[test]
fn two_values_at_once_are_reported() {
    let mut scenario = Scenario::last_write_wins();
    scenario.then(put(1));
    scenario.then(put(2));
    let reader = scenario.then(read([1, 2]));
    scenario.ends_with([2]).breaks(SeveralWinners, [reader]);
}

#[test]
fn a_key_has_a_value_unless_it_was_deleted_or_lost_with_its_disks() {
    let mut scenario = Scenario::last_write_wins();
    scenario.then(put(1).unknown());
    let last = scenario.then(put(2));
    scenario.ends_with([]).breaks(AcknowledgedWriteLost, [last]);

    let mut scenario = Scenario::last_write_wins();
    scenario.then(put(1));
    scenario.then(delete().unknown());
    scenario.ends_with([]).passes_test_of(AcknowledgedWriteLost);

    let mut scenario = Scenario::last_write_wins();
    scenario.then(put(1));
    scenario.ends_with([]).with_lost_disk(1, 99).with_lost_disk(2, 99).passes_by_excuse(AcknowledgedWriteLost);
}

#[test]
fn a_strict_read_after_a_strict_put_shows_a_value() {
    let mut scenario = Scenario::last_write_wins();
    let writer = scenario.then(put(1));
    let reader = scenario.then(read([]));
    scenario.breaks(StaleRead, [writer, reader]);

    let mut scenario = Scenario::last_write_wins();
    scenario.then(put(1));
    scenario.then(read([1]));
    scenario.then(delete().unknown());
    scenario.then(read([]));
    scenario.passes_test_of(StaleRead);
}

#[test]
fn a_failed_write_cannot_win() {
    let mut scenario = Scenario::last_write_wins();
    let writer = scenario.then(put(1).failed());
    let reader = scenario.then(read([1]));
    scenario.breaks(FailedWriteVisible, [writer, reader]);
}
