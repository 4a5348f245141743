//! The exhaustive model check. `--no-capture` shows the number of states.

use crate::support::strict_model::{Scenario, scenarios};

fn check(scenario: &Scenario) {
    println!("{} states", scenario.check().unwrap_or_else(|violation| panic!("{violation}")));
}

#[test]
fn no_read_returns_a_state_that_is_only_copied() {
    check(&scenarios::copies());
}

#[test]
fn promises_survive_restarts_even_if_two_proposers_pick_the_same_ballot() {
    check(&scenarios::restart(1));
    check(&scenarios::restart(2));
}

#[test]
fn a_retry_is_applied_once_even_if_a_rival_builds_on_its_first_attempt() {
    check(&scenarios::retry());
}

#[test]
fn lost_disks_undo_no_answer() {
    check(&scenarios::lost_disk());
    check(&scenarios::two_lost_disks());
}

#[test]
fn no_delayed_message_brings_a_collected_value_back() {
    check(&scenarios::gc(1));
    check(&scenarios::gc(3));
}

#[test]
fn a_key_stays_linearizable_through_a_ring_change_a_lost_disk_and_gc() {
    check(&scenarios::ring_change_lost_disk_and_gc());
}

#[test]
fn restored_copies_have_ballots_above_the_stored_ones() {
    check(&scenarios::restored_copies());
}
