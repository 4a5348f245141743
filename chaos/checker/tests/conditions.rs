//! Conditional writes, and retries that apply once.

use crate::support::{Scenario, Step, delete, put, read};
use starling_checker::Assertion::{ConditionMetTwice, NotSuperseded};

#[test]
fn two_acknowledged_writes_on_the_same_state_are_reported() {
    for mut scenario in [Scenario::default(), Scenario::last_write_wins()] {
        scenario.then(put(1).returns("c1"));
        let first = scenario.then(put(2).using("c1").conditional());
        let second = scenario.then(put(3).using("c1").conditional());
        scenario.breaks(ConditionMetTwice, [first, second]);
    }
}

#[test]
fn conditional_writes_may_follow_each_other() {
    let mut scenario = Scenario::default();
    scenario.then(put(1).conditional().returns("c1"));
    scenario.then(put(2).using("c1").returns("c2"));
    scenario.then(put(3).using("c2").conditional());
    scenario.passes_test_of(ConditionMetTwice);
}

#[test]
fn a_key_can_be_created_again_after_a_delete() {
    for mut scenario in [Scenario::default(), Scenario::last_write_wins()] {
        scenario.then(put(1).conditional().returns("c1"));
        scenario.then(delete().using("c1"));
        scenario.then(put(2).conditional());
        scenario.passes();
    }
}

#[test]
fn a_sloppy_or_unknown_write_is_no_winner() {
    for weaken in [Step::sloppy, Step::unknown] {
        let mut scenario = Scenario::default();
        scenario.then(put(1).conditional());
        scenario.then(weaken(put(2).conditional()));
        scenario.passes();
    }
}

#[test]
fn a_busy_key_does_not_excuse_the_return_of_a_write_that_applies_once() {
    let mut scenario = Scenario::default();
    let retried = scenario.then(put(1).attempts(2).applying_once().returns("c1"));
    let successor = scenario.then(put(2).using("c1").attempts(20));
    let reader = scenario.then(read([1, 2]));
    scenario.breaks(NotSuperseded, [retried, successor, reader]);
}
