//! Runs that found a bug, each reduced to the faults that trigger it.

use std::process::Command;

#[test]
fn a_member_that_dies_before_gossip_has_seen_its_restart_can_be_removed() {
    let flags = ["run", "--seed=879", "--trace=1", "--only-faults=5,8", "--clients=1", "--operations=1"];
    let output = Command::new(env!("CARGO_BIN_EXE_starling-simulate"))
        .args(flags)
        .args(["--data-types=false", "--operator=false"])
        .output()
        .unwrap();
    let transcript = String::from_utf8(output.stdout).unwrap();
    let has_its_faults = transcript.contains("power cut") && transcript.contains("lost for good, and removed");
    assert!(has_its_faults, "the seed has another scenario now, so choose a new one:\n{transcript}");
    assert!(output.status.success(), "{transcript}");
}

#[test]
fn an_old_copy_keeps_its_data_while_restore_copies_restarts_another_old_copy() {
    let flags = ["run", "--seed=200001", "--operator", "--data-types=false"];
    let output = Command::new(env!("CARGO_BIN_EXE_starling-simulate")).args(flags).output().unwrap();
    let report = String::from_utf8(output.stdout).unwrap();
    assert!(
        report.contains("snapshots: 2 members"),
        "the seed has another scenario now, so choose a new one:\n{report}"
    );
    assert!(output.status.success(), "{report}");
}

#[test]
fn a_primary_that_is_one_epoch_behind_retries_a_forwarded_write() {
    let flags = ["run", "--seed=200107", "--operator", "--data-types=false"];
    let output = Command::new(env!("CARGO_BIN_EXE_starling-simulate")).args(flags).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

fn passes(flags: &[&str]) -> bool {
    let mut run = Command::new(env!("CARGO_BIN_EXE_starling-simulate"));
    run.arg("run").args(flags).status().expect("the simulator starts").success()
}

#[test]
fn requests_that_wait_for_a_new_epoch_share_one_fetch_of_the_layout_log() {
    assert!(passes(&["--regions", "--seed=70063"]));
}

#[test]
fn a_drain_waits_for_a_due_tombstone_that_its_stalled_coordinator_has_not_stored() {
    assert!(passes(&["--regions", "--seed=70081"]));
}

#[test]
fn a_drain_waits_for_a_due_tombstone_during_a_write_stall_and_a_kill() {
    assert!(passes(&["--regions", "--seed=70358"]));
    let misses_fault = passes(&["--regions", "--seed=70358", "--fault=withhold-due-tombstone"]);
    assert!(!misses_fault, "the seed has another scenario now, so choose a new one");
}

#[test]
fn an_old_copy_whose_sync_has_failed_restarts_and_is_replaced() {
    assert!(passes(&["--strict", "--seed=132940"]));
}

#[test]
fn a_write_asks_a_fallback_for_a_slow_replica_before_its_client_gives_up() {
    assert!(passes(&["--strict", "--seed=132002"]));
}

#[test]
fn a_strict_write_repeats_its_round_at_once_in_a_new_epoch() {
    assert!(passes(&["--strict", "--seed=132023"]));
}

#[test]
fn a_silent_peer_does_not_block_fetching_the_layout_log_from_another_peer() {
    assert!(passes(&["--strict", "--seed=140181"]));
}

#[test]
fn after_an_unanswered_call_a_client_tries_the_next_member_before_its_seed() {
    assert!(passes(&["--strict", "--seed=160928"]));
    assert!(passes(&["--strict", "--seed=158113", "--only-faults=6,10", "--clients=1", "--operations=33"]));
}

#[test]
fn a_round_of_an_old_epoch_does_not_block_its_key_while_an_acceptor_is_silent() {
    assert!(passes(&["--strict", "--seed=158170"]));
}

#[test]
fn a_new_client_falls_back_to_the_seed_that_has_answered_it() {
    assert!(passes(&["--ordered", "--indexes", "--seed=169233"]));
}

#[test]
fn a_scan_finds_a_member_although_the_first_two_nodes_have_just_left() {
    assert!(passes(&["--ordered", "--indexes", "--strict", "--seed=961116"]));
}

#[test]
fn a_node_that_is_alone_shows_no_value_that_its_context_cannot_cover() {
    assert!(passes(&["--ordered", "--indexes", "--seed=2000030"]));
}

#[test]
fn the_witness_forgets_the_gc_promises_that_a_rollback_has_undone() {
    assert!(passes(&["--ordered", "--indexes", "--seed=2000046"]));
}

#[test]
fn a_read_of_an_old_epoch_does_not_wait_for_a_silent_fallback() {
    assert!(passes(&["--seed=2200204"]));
}

#[test]
fn a_coordinator_that_has_left_hands_its_snapshot_back() {
    assert!(passes(&["--transactions", "--seed=3121"]));
}

#[test]
fn a_transaction_whose_client_has_left_gives_up_its_place() {
    assert!(passes(&["--backups", "--seed=60578"]));
}

#[test]
fn a_cut_lets_a_waiting_transaction_keep_its_place() {
    assert!(passes(&["--backups", "--seed=3982"]));
}

#[test]
fn the_drain_of_a_backup_ends_with_its_cut() {
    assert!(passes(&["--backups", "--seed=3296"]));
}

#[test]
fn reads_beside_a_dead_primary_need_no_rounds_during_a_ring_change() {
    assert!(passes(&["--backups", "--seed=50811"]));
}

#[test]
fn a_backup_need_not_have_a_write_that_was_lost_with_a_majority_of_its_disks() {
    assert!(passes(&["--backups", "--seed=50956"]));
    assert!(passes(&["--backups", "--seed=60141"]));
}

#[test]
fn the_refusal_of_a_distant_primary_arrives_before_the_deadline() {
    assert!(passes(&["--stretched", "--seed=304748"]));
}

#[test]
fn a_request_across_regions_meets_a_short_deadline_while_the_ring_switches() {
    assert!(passes(&["--stretched", "--seed=308071"]));
}

#[test]
fn a_removal_across_regions_is_refused_in_time_after_tombstone_gc_has_removed_its_key() {
    assert!(passes(&["--stretched", "--seed=308238"]));
}

#[test]
fn a_removal_with_a_stale_context_is_refused_for_good_once_the_holders_of_hints_have_answered() {
    assert!(passes(&["--stretched", "--seed=310015"]));
}

#[test]
fn a_healthy_node_is_not_avoided_because_it_had_no_time_to_reach_another_region() {
    assert!(passes(&["--stretched", "--seed=311989"]));
}

#[test]
fn a_new_client_waits_for_an_answer_that_is_on_its_way_from_another_region() {
    assert!(passes(&["--stretched", "--seed=305652"]));
    assert!(passes(&["--stretched", "--seed=305938"]));
}

#[test]
fn the_retry_of_a_read_goes_to_a_connected_node_before_it_dials_a_frozen_one() {
    assert!(passes(&["--stretched", "--seed=305946"]));
}

#[test]
fn a_hedge_and_a_retry_replace_connections_that_have_died_together() {
    for seed in ["--seed=306022", "--seed=306532", "--seed=306625", "--seed=306830"] {
        assert!(passes(&["--stretched", seed]), "{seed}");
    }
}
