//! Reads whose quorum overlaps that of earlier writes.

use crate::support::{Scenario, Step, delete, failed_read, put, read};
use starling_checker::Assertion::{ContextWentBackwards, StaleRead};

#[test]
fn a_strict_read_shows_the_write_before_it() {
    let mut scenario = Scenario::default();
    let writer = scenario.then(put(1));
    let reader = scenario.then(read([]).by(2));
    scenario.breaks(StaleRead, [writer, reader]);

    let mut scenario = Scenario::default();
    scenario.then(put(1));
    scenario.then(read([1]).by(2));
    scenario.passes_test_of(StaleRead);
}

#[test]
fn a_read_that_began_before_the_write_ended_may_miss_it() {
    let mut scenario = Scenario::default();
    scenario.at(10..30, put(1));
    scenario.at(30..40, read([]).by(2));
    scenario.passes();
}

#[test]
fn a_session_reads_its_own_write_that_ended_at_the_same_time() {
    let mut scenario = Scenario::default();
    let writer = scenario.at(10..30, put(1));
    let reader = scenario.at(30..40, read([]));
    scenario.breaks(StaleRead, [writer, reader]);
}

#[test]
fn sloppy_quorums_promise_nothing() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).sloppy());
    scenario.then(read([]));
    scenario.then(put(2));
    scenario.then(read([]).sloppy());
    scenario.then(failed_read());
    scenario.passes();
}

#[test]
fn unknown_and_failed_writes_need_not_be_shown() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).unknown());
    scenario.then(put(2).failed());
    scenario.then(read([]));
    scenario.passes();
}

#[test]
fn a_read_may_show_a_covering_write_instead() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).returns("c1"));
    scenario.then(put(2).using("c1").unknown());
    scenario.then(read([2]).returns("c2"));
    scenario.then(put(3).using("c2").sloppy());
    scenario.then(read([3]));
    scenario.passes_test_of(StaleRead);
}

#[test]
fn a_read_must_not_show_only_a_concurrent_write() {
    let mut scenario = Scenario::default();
    let missed = scenario.then(put(1));
    scenario.then(put(2));
    let reader = scenario.then(read([2]));
    scenario.breaks(StaleRead, [missed, reader]);
}

#[test]
fn a_read_must_not_show_only_the_superseded_value() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).returns("c1"));
    let missed = scenario.then(put(2).using("c1"));
    let reader = scenario.then(read([1]));
    scenario.breaks(StaleRead, [missed, reader]);
}

#[test]
fn a_delete_excuses_a_missing_value_only_if_it_had_begun() {
    let mut scenario = Scenario::default();
    scenario.at(10..20, put(1).returns("c1"));
    scenario.at(35..90, delete().using("c1").by(2).unknown());
    scenario.at(30..40, read([]));
    scenario.passes_test_of(StaleRead);

    let mut scenario = Scenario::default();
    let writer = scenario.at(10..20, put(1).returns("c1"));
    let reader = scenario.at(30..40, read([]));
    scenario.at(45..90, delete().using("c1").by(2));
    scenario.breaks(StaleRead, [writer, reader]);
}

#[test]
fn a_delete_excuses_only_the_writes_that_it_covers() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).returns("c1"));
    let missed = scenario.then(put(2));
    scenario.then(delete().using("c1"));
    let reader = scenario.then(read([]));
    scenario.breaks(StaleRead, [missed, reader]);
}

#[test]
fn a_blind_delete_excuses_the_writes_that_it_may_have_read() {
    let mut scenario = Scenario::default();
    scenario.then(put(1));
    scenario.then(delete());
    scenario.then(read([]));
    scenario.passes();
    let missed = scenario.then(put(2));
    let reader = scenario.then(read([]));
    scenario.breaks(StaleRead, [missed, reader]);
}

#[test]
fn a_write_that_was_lost_with_its_disks_is_excused() {
    let mut scenario = Scenario::default();
    scenario.at(10..20, put(1).stored_by([1, 2]));
    scenario.at(60..70, read([]));
    scenario.ends_with([1]).with_lost_disk(1, 30).with_lost_disk(2, 40).passes();
}

#[test]
fn the_clock_covers_that_of_an_earlier_read_that_waited_for_repair() {
    let mut scenario = Scenario::default();
    let waited = scenario.then(read([]).waiting().clock([(1, 3), (2, 1)]));
    scenario.then(read([]).by(2).clock([(1, 3), (2, 2)]));
    let back = scenario.then(read([]).by(3).clock([(1, 4)]));
    scenario.breaks(ContextWentBackwards, [waited, back]);
}

#[test]
fn a_read_that_did_not_wait_for_repair_sets_no_lower_bound() {
    let mut scenario = Scenario::default();
    scenario.then(read([]).clock([(1, 3)]));
    scenario.then(read([]).waiting().clock([(1, 2)]));
    scenario.then(read([]).sloppy().clock([(1, 1)]));
    scenario.passes();
}

#[test]
fn concurrent_reads_may_return_different_clocks() {
    let mut scenario = Scenario::default();
    scenario.at(10..30, read([]).waiting().clock([(1, 3)]));
    scenario.at(20..40, read([]).by(2).waiting().clock([(1, 2)]));
    scenario.passes();
}

#[test]
fn the_clock_covers_the_context_of_an_earlier_acknowledged_write() {
    let mut scenario = Scenario::default();
    scenario.then(read([]).returns("c1").clock([(1, 3)]));
    scenario.then(put(1).using("c1").returns("c2"));
    let writer = scenario.then(put(2).using("c2"));
    scenario.then(read([2]).by(2).clock([(1, 3), (2, 2)]));
    scenario.passes_test_of(ContextWentBackwards);
    let back = scenario.then(read([2]).by(2).clock([(2, 2)]));
    let first = starling_checker::OperationNumber(writer.0 - 1);
    scenario.breaks(ContextWentBackwards, [first, back]);
}

/// Nodes 1 and 2 store a write, node 1 is rolled back to a time before it, and a read asks nodes 1 and 3.
#[test]
fn a_primary_that_was_rolled_back_unnoticed_weakens_the_write_quorum() {
    let missed = |write: Step, at, to| {
        let mut scenario = Scenario::default();
        let writer = scenario.at(10..20, write);
        let reader = scenario.at(40..50, read([]).by(2));
        (scenario.ends_with([1]).with_rolled_back_disk(1, at, to), [writer, reader])
    };
    missed(put(1), 30, 5).0.passes_by_excuse(StaleRead);
    let (rolled_back_to_after_the_write, culprits) = missed(put(1), 30, 25);
    rolled_back_to_after_the_write.breaks(StaleRead, culprits);
    let (rolled_back_before_the_write, culprits) = missed(put(1), 8, 5);
    rolled_back_before_the_write.breaks(StaleRead, culprits);
    let (did_not_store_it, culprits) = missed(put(1).stored_by([2, 3]), 30, 5);
    did_not_store_it.breaks(StaleRead, culprits);
    let (still_overlaps, culprits) = missed(put(1).by_all().stored_by([1, 2, 3]), 30, 5);
    still_overlaps.breaks(StaleRead, culprits);
}

#[test]
fn a_primary_that_was_rolled_back_unnoticed_loses_its_repairs() {
    let rolled_back = |first: Step| {
        let mut scenario = Scenario::default();
        let reader = scenario.at(10..20, first.clock([(1, 2)]).waiting());
        let later = scenario.at(40..50, read([]).clock([(1, 1)]).by(2));
        (scenario.ends_with([]).with_rolled_back_disk(1, 30, 5), [reader, later])
    };
    rolled_back(read([])).0.passes();
    let (all_had_it, culprits) = rolled_back(read([]).by_all());
    all_had_it.breaks(ContextWentBackwards, culprits);
}

#[test]
fn a_deleted_key_may_start_a_new_clock_with_tombstone_gc() {
    let regression = |has_gc: bool| {
        let mut scenario = Scenario::default();
        scenario.then(put(1).returns("c1"));
        scenario.then(read([1]).returns("c2").waiting().clock([(1, 1)]));
        let before = scenario.then(read([1]).waiting().clock([(1, 2)]));
        scenario.then(delete().using("c2"));
        let new_clock = scenario.then(read([]).by(3).clock([(7, 1)]));
        if has_gc {
            scenario.history.allow_tombstone_gc();
        }
        (scenario, before, new_clock)
    };
    let (scenario, before, new_clock) = regression(false);
    scenario.breaks(ContextWentBackwards, [before, new_clock]);
    regression(true).0.passes();
}

#[test]
fn tombstone_gc_excuses_no_clock_regression_before_the_first_delete() {
    let mut scenario = Scenario::default();
    scenario.history.allow_tombstone_gc();
    let waited = scenario.then(read([]).waiting().clock([(1, 3)]));
    let back = scenario.then(read([]).by(3).clock([(1, 2)]));
    scenario.then(delete());
    scenario.breaks(ContextWentBackwards, [waited, back]);
}

#[test]
fn sloppy_reads_that_miss_an_acknowledged_write_are_counted() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).returns("c1"));
    scenario.then(read([]).sloppy());
    scenario.then(read([1]).sloppy());
    scenario.then(put(2).using("c1"));
    scenario.then(read([1]).sloppy());
    scenario.passes();
    assert_eq!(scenario.verdict().counts.missed, 2);
}
