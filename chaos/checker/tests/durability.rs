//! The final state: acknowledged writes are present, replicas are equal, and no hints are left.

use crate::support::{Scenario, Step, clock, delete, key, put, read};
use starling_checker::Assertion::{AcknowledgedWriteLost, HintsLeft, ReplicasDiffer};
use starling_checker::InvalidHistory;

#[test]
fn an_acknowledged_write_that_is_present_is_not_lost() {
    let mut scenario = Scenario::default();
    scenario.then(put(1));
    scenario.ends_with([1]).passes_test_of(AcknowledgedWriteLost);
}

#[test]
fn an_acknowledged_write_on_no_replica_is_lost() {
    let mut scenario = Scenario::default();
    let lost = scenario.then(put(1));
    scenario.then(put(2));
    scenario.ends_with([2]).breaks(AcknowledgedWriteLost, [lost]);
}

#[test]
fn unknown_and_failed_writes_may_be_missing() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).unknown());
    scenario.then(put(2).failed());
    scenario.ends_with([]).passes();
}

#[test]
fn a_write_is_not_lost_if_a_covering_write_is_present() {
    let mut scenario = Scenario::default();
    scenario.then(put(1));
    scenario.then(read([1]).returns("c1"));
    scenario.then(put(2).using("c1"));
    scenario.ends_with([2]).passes_test_of(AcknowledgedWriteLost);
}

#[test]
fn a_lost_write_is_reported_without_the_writes_that_it_covers() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).returns("c1"));
    let lost = scenario.then(put(2).using("c1"));
    scenario.ends_with([]).breaks(AcknowledgedWriteLost, [lost]);
}

#[test]
fn an_unknown_write_excuses_the_writes_that_it_covers_only_if_it_was_read() {
    let mut scenario = Scenario::default();
    let first = scenario.then(put(1).returns("c1"));
    scenario.then(put(2).using("c1").unknown());
    scenario.ends_with([]).breaks(AcknowledgedWriteLost, [first]);

    let mut scenario = Scenario::default();
    scenario.then(put(1).returns("c1"));
    scenario.then(put(2).using("c1").unknown());
    scenario.then(read([2]).returns("c2"));
    scenario.then(put(3).using("c2"));
    scenario.ends_with([3]).passes_test_of(AcknowledgedWriteLost);
}

#[test]
fn writes_cover_each_other_through_the_contexts_that_writes_return() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).returns("c1"));
    scenario.then(put(2).using("c1").returns("c2"));
    scenario.then(put(3).using("c2"));
    scenario.ends_with([3]).passes_test_of(AcknowledgedWriteLost);
}

#[test]
fn an_unknown_delete_excuses_the_writes_that_it_covers() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).returns("c1"));
    scenario.then(delete().using("c1").unknown());
    scenario.ends_with([]).passes_test_of(AcknowledgedWriteLost);
}

#[test]
fn a_delete_does_not_excuse_writes_that_it_does_not_cover() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).returns("c1"));
    let unread = scenario.then(put(2));
    scenario.then(delete().using("c1"));
    scenario.ends_with([]).breaks(AcknowledgedWriteLost, [unread]);
}

#[test]
fn a_failed_delete_excuses_nothing() {
    let mut scenario = Scenario::default();
    let lost = scenario.then(put(1).returns("c1"));
    scenario.then(delete().using("c1").failed());
    scenario.ends_with([]).breaks(AcknowledgedWriteLost, [lost]);
}

#[test]
fn a_tombstone_beside_a_sibling_excuses_the_writes_that_it_covers() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).returns("c1"));
    scenario.then(delete().using("c1"));
    scenario.then(put(2));
    scenario.then(read([2]).returns("two and a tombstone"));
    scenario.then(put(3).using("two and a tombstone"));
    scenario.ends_with([3]).passes_test_of(AcknowledgedWriteLost);
}

#[test]
fn a_blind_delete_excuses_only_writes_that_began_before_it_ended() {
    let mut scenario = Scenario::default();
    scenario.at(10..20, put(1));
    scenario.at(30..60, delete());
    scenario.at(50..90, put(2).by(2));
    let later = scenario.at(70..90, put(3).by(3));
    scenario.ends_with([]).breaks(AcknowledgedWriteLost, [later]);
}

#[test]
fn an_unknown_blind_delete_excuses_any_write() {
    let mut scenario = Scenario::default();
    scenario.then(delete().unknown());
    scenario.then(put(1));
    scenario.ends_with([]).passes_test_of(AcknowledgedWriteLost);
}

#[test]
fn a_write_may_be_lost_with_w_of_its_disks() {
    let lose = |nodes: &[(u64, u64)]| {
        let mut scenario = Scenario::default();
        let written = scenario.at(10..20, put(1).stored_by([1, 2]));
        let scenario =
            nodes.iter().fold(scenario.ends_with([]), |scenario, (node, at)| scenario.with_lost_disk(*node, *at));
        (scenario, written)
    };
    lose(&[(1, 30), (2, 40)]).0.passes_by_excuse(AcknowledgedWriteLost);
    let (one_is_left, written) = lose(&[(1, 30), (3, 40)]);
    one_is_left.breaks(AcknowledgedWriteLost, [written]);
    let (lost_before, written) = lose(&[(1, 5), (2, 5)]);
    lost_before.breaks(AcknowledgedWriteLost, [written]);
    lose(&[(1, 30), (2, 5), (3, 40)]).0.breaks(AcknowledgedWriteLost, [written]);
}

#[test]
fn a_recovery_resets_the_count_of_lost_disks() {
    let lose = |of, at| {
        let mut scenario = Scenario::default();
        let written = scenario.at(10..20, put(1).stored_by([1, 2]));
        (scenario.ends_with([]).with_lost_disk(1, 30).with_recovery(of, at).with_lost_disk(2, 60), written)
    };
    let (recovered, written) = lose(40, 50);
    recovered.breaks(AcknowledgedWriteLost, [written]);
    let (ended_before_the_write, _) = lose(15, 50);
    ended_before_the_write.passes_by_excuse(AcknowledgedWriteLost);
    let (came_too_late, _) = lose(40, 70);
    came_too_late.passes_by_excuse(AcknowledgedWriteLost);
}

#[test]
fn a_write_on_fallbacks_may_be_lost_with_all_primaries() {
    let mut scenario = Scenario::default();
    scenario.at(10..20, put(1).stored_by([4, 5]).sloppy());
    let scenario = scenario.ends_with([]);
    let lose = |scenario: Scenario, node| scenario.with_lost_disk(node, 30);
    [1, 2, 3].into_iter().fold(scenario, lose).passes_by_excuse(AcknowledgedWriteLost);
}

#[test]
fn without_a_final_state_durability_is_not_tested() {
    let mut scenario = Scenario::default();
    scenario.then(put(1));
    scenario.passes();
    assert_eq!(scenario.verdict().of(AcknowledgedWriteLost).times, 0);
}

#[test]
fn primaries_with_different_values_or_clocks_are_reported() {
    let scenario = || {
        let mut scenario = Scenario::default();
        scenario.then(put(1));
        scenario.ends_with([1])
    };
    scenario().passes_test_of(ReplicasDiffer);
    scenario().with_copy::<0>(2, None).breaks(ReplicasDiffer, []);
    scenario().with_copy(2, Some((clock([(1, 8)]), [1]))).breaks(ReplicasDiffer, []);
    scenario().with_copy(2, Some((clock([(1, 9)]), []))).breaks(ReplicasDiffer, []);
    scenario().with_copy::<0>(2, None).with_lost_disk(2, 30).passes_test_of(ReplicasDiffer);
}

#[test]
fn a_copy_left_on_a_fallback_is_reported() {
    let mut scenario = Scenario::default();
    scenario.then(put(1));
    scenario.ends_with([1]).with_copy(4, Some((clock([(1, 9)]), [1]))).breaks(ReplicasDiffer, []);
}

#[test]
fn remaining_hints_are_reported_unless_their_target_is_gone() {
    Scenario::default().ends_with([]).with_hints(4, 1, 0).passes_test_of(HintsLeft);
    Scenario::default().ends_with([]).with_hints(4, 1, 3).breaks(HintsLeft, []);
    Scenario::default().ends_with([]).with_hints(4, 1, 3).with_lost_disk(1, 30).passes_by_excuse(HintsLeft);
}

#[test]
fn an_invalid_history_is_an_error_and_not_a_verdict() {
    let mut scenario = Scenario::default();
    scenario.then(put(1));
    scenario.end = Some(Default::default());
    let missing = InvalidHistory::NoFinalState { key: key("key") };
    assert_eq!(scenario.history.check(scenario.end.as_ref()).unwrap_err(), missing);

    let mut scenario = Scenario::default();
    let (first, second) = (scenario.then(put(1)), scenario.then(put(1)));
    let twice = scenario.history.check(None).unwrap_err();
    assert!(
        matches!(twice, InvalidHistory::ValueWrittenTwice { first: f, second: s, .. } if (f, s) == (first, second))
    );

    let mut scenario = Scenario::default();
    let operation = scenario.then(put(1).using("out of nowhere"));
    assert_eq!(scenario.history.check(None).unwrap_err(), InvalidHistory::UnknownContext { operation });
}

/// A blind delete without an answer may still be under way and remove later writes.
#[test]
fn an_unknown_blind_delete_excuses_later_writes_unless_it_is_known_to_be_over() {
    let lost_after = |deletion: Step| {
        let mut scenario = Scenario::default();
        scenario.at(10..20, deletion);
        let written = scenario.at(40..50, put(1));
        (scenario.ends_with([]), written)
    };
    lost_after(delete().unknown()).0.passes_by_excuse(AcknowledgedWriteLost);
    lost_after(delete().unknown().settled_by(45)).0.passes_test_of(AcknowledgedWriteLost);
    let (it_was_over, written) = lost_after(delete().unknown().settled_by(30));
    it_was_over.breaks(AcknowledgedWriteLost, [written]);
}
