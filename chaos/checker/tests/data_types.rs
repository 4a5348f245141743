//! Counters, sets and maps: what counts, what stays, and what stays removed.

use proptest::prelude::*;
use starling_checker::Assertion::{
    AdditionLost, ExpiredShown, FailedWriteVisible, RemovalUndone, ShownTwice, ValueNobodyWrote,
};
use starling_checker::{Expiry, Item, ValueId};
use starling_core::datatype::TypedValue;

use crate::support::{Scenario, delete, put, read, remove};

proptest! {
    #[test]
    fn a_counter_shows_how_often_each_increment_has_counted(times in prop::collection::vec(0..4_usize, 30)) {
        let increments = (0..Item::PER_KEY).step_by(2).map(Item).zip(times);
        let counted: Vec<Item> = increments.flat_map(|(item, times)| vec![item; times]).collect();
        let counter = TypedValue::Counter(counted.iter().copied().map(Item::amount).sum());
        prop_assert_eq!(ValueId::of_items(counter), counted.into_iter().map(Item::value).collect::<Vec<_>>());
    }
}

#[test]
fn a_map_shows_the_items_of_all_its_fields() {
    let json = br#"{"n_counter":-3,"s_set":["v1","stray"],"v3_flag":true,"v7_register":"v7"}"#;
    let expected = [0, 1, 2, 3, 7, ValueId::of(b"stray").0].map(ValueId);
    assert_eq!(ValueId::shown_in(&Scenario::typed().key("key"), json), expected);
}

#[test]
fn a_counter_has_each_acknowledged_increment_once_and_each_unknown_one_at_most_once() {
    let increments = || {
        let mut scenario = Scenario::typed();
        let numbers = [put(0), put(2).unknown(), put(4).failed()].map(|step| scenario.then(step));
        (scenario, numbers)
    };
    let [acknowledged, unknown, failed] = increments().1;
    increments().0.ends_with([0]).passes_test_of(AdditionLost);
    increments().0.ends_with([0, 2]).passes();
    increments().0.ends_with([2]).breaks(AdditionLost, [acknowledged]);
    increments().0.ends_with([0, 4]).breaks(FailedWriteVisible, [failed]);

    let mut scenario = increments().0;
    let twice = scenario.then(read([0, 2, 2]));
    scenario.breaks(ShownTwice, [unknown, twice]);
    let mut scenario = increments().0;
    let too_much = scenario.then(read([0, 6]));
    scenario.breaks(ValueNobodyWrote, [too_much]);
}

#[test]
fn an_item_stays_until_it_expires() {
    let read_at = |at: u64, step| {
        let mut scenario = Scenario::typed();
        scenario.history.item_expires(scenario.key("key"), ValueId(1), Expiry { earliest: 100, latest: 200 });
        let numbers = [scenario.then(put(1)), scenario.at(at..at + 10, step)];
        (scenario, numbers)
    };
    read_at(150, read([])).0.passes();
    let (early, culprits) = read_at(50, read([]));
    early.breaks(AdditionLost, culprits);
    let (late, culprits) = read_at(250, read([1]));
    late.breaks(ExpiredShown, culprits);
}

#[test]
fn a_removal_takes_exactly_what_it_names_and_has_seen() {
    let history = || {
        let mut scenario = Scenario::typed();
        let steps = [put(1), put(2), read([1, 2]).returns("c"), put(3), remove([1, 3]).using("c")];
        let numbers = steps.map(|step| scenario.then(step));
        (scenario, numbers)
    };
    let [removed, unnamed, _, unseen, removal] = history().1;
    history().0.ends_with([2, 3]).passes_test_of(RemovalUndone);
    history().0.ends_with([3]).breaks(AdditionLost, [unnamed]);
    history().0.ends_with([2]).breaks(AdditionLost, [unseen]);
    history().0.ends_with([1, 2, 3]).breaks(RemovalUndone, [removed, removal]);
}

#[test]
fn an_unknown_removal_may_take_effect_and_a_failed_one_may_not() {
    let after = |removal| {
        let mut scenario = Scenario::typed();
        let [added, ..] = [put(1), read([1]).returns("c"), removal].map(|step| scenario.then(step));
        (scenario, added)
    };
    after(delete().using("c").unknown()).0.ends_with([]).passes();
    after(delete().using("c").unknown()).0.ends_with([1]).passes();
    let (scenario, added) = after(delete().using("c").failed());
    scenario.ends_with([]).breaks(AdditionLost, [added]);
}

#[test]
fn a_removal_without_a_context_takes_later_additions_only_if_an_attempt_may_be_late() {
    let around = |removal| {
        let mut scenario = Scenario::typed();
        let [.., later] = [put(1), removal, put(2)].map(|step| scenario.then(step));
        (scenario.ends_with([]), later)
    };
    around(remove([1, 2]).attempts(2)).0.passes();
    around(remove([1, 2]).unknown()).0.passes();
    let (scenario, later) = around(remove([1, 2]));
    scenario.breaks(AdditionLost, [later]);
}

#[test]
fn a_removal_without_a_context_must_remove_an_item_only_if_both_quorums_are_strict() {
    let survives = |addition, removal| {
        let mut scenario = Scenario::typed();
        let culprits = [addition, removal].map(|step| scenario.then(step));
        (scenario.ends_with([1]), culprits)
    };
    survives(put(1), remove([1])).0.passes();
    survives(put(1).sloppy(), remove([1]).reading_strictly()).0.passes();
    let (scenario, culprits) = survives(put(1), remove([1]).reading_strictly());
    scenario.breaks(RemovalUndone, culprits);
}

#[test]
fn only_a_strict_read_has_to_show_an_addition() {
    let mut scenario = Scenario::typed();
    let added = scenario.then(put(1));
    scenario.then(read([]).sloppy());
    scenario.passes();
    assert_eq!(scenario.verdict().counts.missed, 1);
    let stale = scenario.then(read([]));
    scenario.then(delete());
    scenario.breaks(AdditionLost, [added, stale]);
}

#[test]
fn only_a_strict_read_has_to_show_a_removal() {
    let mut scenario = Scenario::typed();
    let steps = [put(1), read([1]).returns("c"), delete().using("c"), read([1]).sloppy()];
    let [added, _, removal, _] = steps.map(|step| scenario.then(step));
    scenario.passes();
    let stale = scenario.then(read([1]));
    scenario.breaks(RemovalUndone, [added, removal, stale]);
}

#[test]
fn only_a_retry_or_an_old_disk_after_tombstone_gc_may_bring_an_item_back() {
    let returned = |addition| {
        let mut scenario = Scenario::typed();
        let [added, _, removal] = [addition, read([1]).returns("c"), delete().using("c")].map(|s| scenario.then(s));
        (scenario.ends_with([1]), [added, removal])
    };
    returned(put(1).attempts(2)).0.passes_by_excuse(RemovalUndone);
    let (scenario, culprits) = returned(put(1));
    let mut scenario = scenario.with_rolled_back_disk(3, 100, 25);
    scenario.breaks(RemovalUndone, culprits);
    scenario.history.allow_tombstone_gc();
    scenario.passes_by_excuse(RemovalUndone);
}

#[test]
fn an_addition_survives_the_loss_of_fewer_than_w_disks() {
    let mut scenario = Scenario::typed();
    let added = scenario.then(put(1));
    let scenario = scenario.ends_with([]).with_lost_disk(1, 100);
    scenario.breaks(AdditionLost, [added]);
    scenario.with_lost_disk(2, 100).passes_by_excuse(AdditionLost);
}
