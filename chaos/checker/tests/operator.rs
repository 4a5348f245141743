//! What an operator's actions excuse, and what they do not.

use starling_checker::Assertion::{AcknowledgedWriteLost, DeleteUndone};
use starling_checker::{DiskFate, ValueId};

use crate::support::{Scenario, delete, key, put, read};

#[test]
fn a_rollback_of_the_cluster_excuses_only_the_writes_that_it_undoes() {
    let lost_put = |at: u64| {
        let mut scenario = Scenario::default();
        let number = scenario.at(at..at + 10, put(1));
        let roll_back = |scenario: Scenario, node| scenario.with_loss(node, 200, DiskFate::ClusterRolledBack(100));
        ((1..=3).fold(scenario.ends_with([]), roll_back), number)
    };
    lost_put(150).0.passes_by_excuse(AcknowledgedWriteLost);
    for (scenario, number) in [50, 250].map(lost_put) {
        scenario.breaks(AcknowledgedWriteLost, [number]);
    }
}

#[test]
fn only_the_values_of_a_tail_may_return() {
    let with_tail = |value| {
        let mut scenario = Scenario::default();
        let [written, _, deleted] =
            [put(1), read([1]).returns("c"), delete().using("c")].map(|step| scenario.then(step));
        scenario.history.allow_return(key("key"), ValueId(value));
        (scenario.ends_with([1]), [written, deleted])
    };
    with_tail(1).0.passes_by_excuse(DeleteUndone);
    let (scenario, culprits) = with_tail(2);
    scenario.breaks(DeleteUndone, culprits);
}

#[test]
fn a_key_whose_mode_changes_may_have_siblings_or_lose_them_but_keeps_a_value() {
    let written_twice = || {
        let mut scenario = Scenario::default();
        scenario.history.allow_both_modes(key("key").bucket().clone());
        let [_, last] = [put(1), put(2)].map(|step| scenario.then(step));
        (scenario, last)
    };
    written_twice().0.ends_with([1, 2]).passes();
    written_twice().0.ends_with([2]).passes();
    let (scenario, last) = written_twice();
    scenario.ends_with([]).breaks(AcknowledgedWriteLost, [last]);
}
