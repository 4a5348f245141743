//! Expiry: a value may be missing once the fastest clock has passed its expiry time, and must be missing once the
//! slowest clock has.

use crate::support::{Scenario, put, read};
use starling_checker::Assertion::{AcknowledgedWriteLost, ExpiredShown, StaleRead};

#[test]
fn a_value_must_be_shown_until_it_may_expire() {
    let mut scenario = Scenario::default();
    scenario.expires(1, 100..200);
    let written = scenario.at(10..20, put(1));
    let stale = scenario.at(90..99, read([]));
    scenario.at(150..160, read([]));
    scenario.ends_with([]).breaks(StaleRead, [written, stale]);
}

#[test]
fn between_earliest_and_latest_expiry_a_value_may_be_shown_or_missing() {
    let mut scenario = Scenario::default();
    scenario.expires(1, 100..200);
    scenario.at(10..20, put(1));
    scenario.at(95..101, read([]));
    scenario.at(180..190, read([1]));
    scenario.at(210..220, read([]));
    scenario.ends_with([]).passes_test_of(ExpiredShown);
}

#[test]
fn a_value_must_not_be_shown_after_its_latest_expiry() {
    let mut scenario = Scenario::default();
    scenario.expires(1, 100..200);
    let written = scenario.at(10..20, put(1));
    let late = scenario.at(201..210, read([1]));
    scenario.ends_with([]).breaks(ExpiredShown, [written, late]);

    let mut scenario = Scenario::default();
    scenario.expires(1, 100..200);
    scenario.at(10..20, put(1));
    scenario.at(290..299, read([]));
    assert_eq!(scenario.ends_with([1]).verdict().of(ExpiredShown).violated, 3, "each of three replicas holds it");
}

#[test]
fn a_missing_value_that_expires_after_the_end_is_lost() {
    for mut scenario in [Scenario::default(), Scenario::last_write_wins()] {
        scenario.expires(1, 100..200);
        let written = scenario.at(10..20, put(1));
        scenario.ends_with([]).breaks(AcknowledgedWriteLost, [written]);
    }
}

#[test]
fn an_expired_value_excuses_only_the_writes_that_it_covers() {
    let mut scenario = Scenario::default();
    scenario.expires(2, 100..200);
    scenario.at(10..20, put(1).returns("c1"));
    let beside = scenario.at(21..30, put(3));
    scenario.at(31..40, put(2).using("c1"));
    scenario.at(150..160, read([3]));
    scenario.ends_with([]).breaks(AcknowledgedWriteLost, [beside]);
}

#[test]
fn a_last_write_wins_key_may_be_empty_after_expiry() {
    let mut scenario = Scenario::last_write_wins();
    scenario.expires(2, 100..200);
    scenario.at(10..20, put(1));
    scenario.at(21..30, put(2));
    scenario.at(150..160, read([]));
    scenario.ends_with([]).passes();

    let mut scenario = Scenario::last_write_wins();
    scenario.expires(2, 100..200);
    let written = scenario.at(10..20, put(2));
    let stale = scenario.at(90..99, read([]));
    scenario.ends_with([]).breaks(StaleRead, [written, stale]);
}
