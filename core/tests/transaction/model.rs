//! The exhaustive model check. `--no-capture` shows the number of states.

use crate::support::transaction_model::{Scenario, scenarios};

fn check(scenario: &Scenario) {
    println!("{} states", scenario.check().unwrap_or_else(|violation| panic!("{violation}")));
}

#[test]
fn two_transactions_and_a_single_writer_are_strictly_serializable() {
    check(&scenarios::rivals());
    check(&scenarios::blocked_home());
}

#[test]
fn a_retry_beside_its_first_attempt_commits_once_and_reports_no_false_failure() {
    check(&scenarios::retried(1));
    check(&scenarios::retried(2));
}

#[test]
fn requests_with_one_name_commit_once() {
    check(&scenarios::same_name());
}

#[test]
fn no_late_message_does_harm_after_the_removal_of_a_decision() {
    check(&scenarios::removal(false));
    check(&scenarios::removal(true));
}

#[test]
fn a_checked_key_cannot_change_or_expire_before_the_commit() {
    check(&scenarios::write_skew());
    check(&scenarios::expiry());
}

#[test]
fn waiting_transactions_never_deadlock() {
    check(&scenarios::cycle());
}

#[test]
fn a_get_is_linearizable_beside_transactions() {
    check(&scenarios::single_read());
}

#[test]
fn a_read_of_two_keys_shows_one_instant() {
    check(&scenarios::moving_value());
    check(&scenarios::read_with_intents());
}

#[test]
fn a_whole_point_has_each_transaction_completely_or_not_at_all() {
    check(&scenarios::cut_with_mishaps());
    check(&scenarios::cut_at_the_wrong_time());
}

#[test]
fn a_whole_point_has_the_writes_that_its_transactions_have_replaced_or_checked() {
    check(&scenarios::cut_with_dependents());
    check(&scenarios::cut_with_deletion());
}

#[test]
#[ignore = "takes minutes; `make soak` runs it"]
fn all_disturbances_together_keep_transactions_strictly_serializable() {
    check(&scenarios::everything());
}
