//! Causality, checked against a model that keeps exact histories as plain sets (`support/causality_model.rs`). There
//! are random histories of replicas and clients, and fixed histories for certain rules. The fixed histories also prove
//! that the checks notice when the rule is broken.

use crate::support::cases;
use crate::support::causality_model::{CausalityModel, PRIMARIES, REPLICAS, Sabotage, Step, Stop, What};
use proptest::prelude::*;
use starling_core::kind::ValueKind;

fn kind() -> impl Strategy<Value = ValueKind> {
    prop_oneof![Just(ValueKind::Siblings), Just(ValueKind::LastWriteWins)]
}

fn replica() -> impl Strategy<Value = usize> {
    0..REPLICAS
}

/// An index, taken modulo the number of candidates.
fn any_index() -> impl Strategy<Value = usize> {
    0usize..48
}

/// Steps in which replicas keep their disks.
fn step_without_disk_loss() -> impl Strategy<Value = Step> {
    let what = prop_oneof![5 => Just(What::Put), 1 => Just(What::Delete)];
    let stop = prop_oneof![Just(Stop::Clean), Just(Stop::Crash)];
    let context = prop::option::weighted(0.7, any_index());
    prop_oneof![
        4 => (replica(), replica()).prop_map(|(at, and)| Step::Read { at, and }),
        1 => (any_index(), any_index()).prop_map(|(one, other)| Step::JoinContexts { one, other }),
        1 => (0..PRIMARIES, prop::option::of(any_index()), 0u64..20)
            .prop_map(|(at, context, wall)| Step::SendAndCrash { at, context, wall }),
        6 => (replica(), context, what, 0u64..20)
            .prop_map(|(at, context, what, wall)| Step::Write { at, context, what, wall }),
        2 => (any_index(), replica(), 0u64..20).prop_map(|(request, at, wall)| Step::Retry { request, at, wall }),
        1 => replica().prop_map(|from| Step::Send { from }),
        1 => (any_index(), replica()).prop_map(|(message, to)| Step::Deliver { message, to }),
        4 => (replica(), replica()).prop_map(|(from, to)| Step::Exchange { from, to }),
        2 => (PRIMARIES..REPLICAS).prop_map(|fallback| Step::HandOff { fallback }),
        1 => (replica(), stop).prop_map(|(at, after)| Step::Restart { at, after }),
    ]
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => step_without_disk_loss(),
        1 => replica().prop_map(|at| Step::Snapshot { at }),
        1 => replica().prop_map(|at| Step::RollBack { at }),
        1 => replica().prop_map(|at| Step::LoseDisk { at }),
    ]
}

/// Each round reads from two of three replicas, and then writes with the context of that read: r = w = 2.
fn rounds() -> impl Strategy<Value = Vec<[usize; 4]>> {
    prop::collection::vec([0..PRIMARIES, 1..PRIMARIES, 0..PRIMARIES, 1..PRIMARIES], 1..20)
}

proptest! {
    #![proptest_config(cases(1000))]

    #[test]
    fn replicas_that_keep_their_disks_match_the_exact_history(
        steps in prop::collection::vec(step_without_disk_loss(), 1..60), kind in kind()
    ) {
        CausalityModel::run(&steps, kind, None).map_err(TestCaseError::fail)?;
    }

    #[test]
    fn replicas_that_lose_or_restore_disks_never_claim_writes_that_they_lack(
        steps in prop::collection::vec(any_step(), 1..60), kind in kind()
    ) {
        CausalityModel::run(&steps, kind, None).map_err(TestCaseError::fail)?;
    }

    #[test]
    fn sequential_writers_leave_one_sibling(rounds in rounds()) {
        let mut steps = Vec::new();
        for (round, [read, read_too, write, copy]) in rounds.into_iter().enumerate() {
            steps.push(Step::Read { at: read, and: (read + read_too) % PRIMARIES });
            steps.push(Step::Write { at: write, context: Some(round), what: What::Put, wall: 0 });
            steps.push(Step::Exchange { from: write, to: (write + copy) % PRIMARIES });
        }
        let model = CausalityModel::run(&steps, ValueKind::Siblings, None).map_err(TestCaseError::fail)?;
        prop_assert_eq!(model.object(0).siblings().len(), 1);
    }
}

const fn write(at: usize) -> Step {
    Step::Write { at, context: None, what: What::Put, wall: 0 }
}

/// A write with the context of an earlier read.
fn write_after(at: usize, context: usize) -> Step {
    Step::Write { at, context: Some(context), what: What::Put, wall: 0 }
}

#[track_caller]
fn run(steps: &[Step]) -> CausalityModel {
    CausalityModel::run(steps, ValueKind::Siblings, None).unwrap_or_else(|violation| panic!("{violation}"))
}

/// Checks that the steps pass while the rule holds, and that the model reports a violation when the rule is broken.
#[track_caller]
fn needs_the_rule(steps: &[Step], broken: Sabotage, noticed: &str) {
    run(steps);
    let violation = CausalityModel::run(steps, ValueKind::Siblings, Some(broken))
        .expect_err("the checks did not notice the broken rule");
    assert!(violation.contains(noticed), "{violation}");
}

#[test]
fn a_fallback_starts_a_new_history_after_it_has_deleted_its_copy() {
    let steps = [write(3), Step::HandOff { fallback: 3 }, write(3), Step::HandOff { fallback: 3 }, write(3)];
    let dots = run(&steps).dots();
    assert_eq!(dots.iter().map(|dot| dot.counter).collect::<Vec<_>>(), [1, 1, 1]);
    assert!(dots[0].history != dots[1].history && dots[1].history != dots[2].history);
    needs_the_rule(&steps, Sabotage::CounterOutlivesTheCopy, "which it has not received");
}

#[test]
fn a_replica_does_not_learn_its_own_counter_from_a_late_message() {
    // The fallback sends its first write, writes again, hands both writes off and deletes its copy. Then its own first
    // message comes back to it. If it took its counter from that message, it would mint the second dot again.
    let steps = [
        write(3),
        Step::Send { from: 3 },
        write(3),
        Step::HandOff { fallback: 3 },
        Step::Deliver { message: 0, to: 3 },
        write(3),
    ];
    needs_the_rule(&steps, Sabotage::CounterLearntFromObject, "has two values");
}

/// The disk is restored without the second write, which a peer has.
const LOSS_OF_A_WRITE: [Step; 5] =
    [write(0), Step::Snapshot { at: 0 }, write(0), Step::Exchange { from: 0, to: 1 }, Step::RollBack { at: 0 }];

#[test]
fn after_a_crash_own_counters_are_not_trusted() {
    let steps = [&LOSS_OF_A_WRITE[..], &[write(0)]].concat();
    needs_the_rule(&steps, Sabotage::EveryCounterTrusted, "has two values");
}

#[test]
fn a_clean_stop_does_not_restore_the_trust_lost_in_an_earlier_crash() {
    let steps = [&LOSS_OF_A_WRITE[..], &[Step::Restart { at: 0, after: Stop::Clean }, write(0)]].concat();
    needs_the_rule(&steps, Sabotage::CleanStopTrustsEarlierCrashes, "has two values");
}

#[test]
fn a_history_continues_after_a_clean_stop() {
    let dots = run(&[write(0), Step::Restart { at: 0, after: Stop::Clean }, write(0)]).dots();
    assert_eq!((dots[0].history, dots[0].counter + 1), (dots[1].history, dots[1].counter));
    let dots = run(&[write(0), Step::Restart { at: 0, after: Stop::Crash }, write(0)]).dots();
    assert_ne!(dots[0].history, dots[1].history);
}

#[test]
fn a_wiped_disk_needs_a_new_directory_id() {
    needs_the_rule(
        &[write(0), Step::LoseDisk { at: 0 }, write(0)],
        Sabotage::WipedDirectoryKeepsItsCounters,
        "which it has not received",
    );
}

#[test]
fn a_write_with_a_context_from_the_undone_future_begins_a_new_history() {
    // After the snapshot the directory has minted further dots, which a client sends back in a context.
    let dots_after = |further| {
        let restore = vec![Step::Read { at: 0, and: 0 }, Step::RollBack { at: 0 }, write_after(0, 0)];
        run(&[vec![write(0), Step::Snapshot { at: 0 }], vec![write(0); further], restore].concat()).dots()
    };
    for further in 1..=3 {
        let dots = dots_after(further);
        assert_eq!(dots.len(), further + 2, "the last write is accepted");
        assert_ne!(dots[further + 1].history, dots[0].history);
    }
}

#[test]
fn an_old_copy_is_detected_by_its_run_and_starts_empty() {
    let steps = [
        write(0),
        Step::Snapshot { at: 0 },
        Step::Restart { at: 0, after: Stop::Clean },
        write(0),
        Step::Exchange { from: 0, to: 1 },
        Step::RollBack { at: 0 },
    ];
    let mut model = CausalityModel::new(ValueKind::Siblings, None);
    for step in &steps {
        model.step(step).unwrap();
    }
    assert!(model.object(0).is_unwritten());
}

#[test]
fn a_context_supersedes_siblings_that_the_coordinator_never_had() {
    let steps = [
        write(0),
        Step::Read { at: 0, and: 0 },
        write_after(1, 0),
        // The superseded write arrives late.
        Step::Exchange { from: 0, to: 1 },
    ];
    assert_eq!(run(&steps).siblings_shown(1), 1);
}

#[test]
fn a_write_retried_at_another_replica_is_shown_and_superseded_once() {
    let steps = [
        write(0),
        Step::Retry { request: 0, at: 1, wall: 0 },
        Step::Exchange { from: 0, to: 1 },
        Step::Read { at: 0, and: 0 },
        write_after(2, 0),
    ];
    let model = run(&steps);
    assert_eq!(model.object(0).siblings().len(), 2, "the duplicate is stored");
    assert_eq!(model.siblings_shown(0), 1, "the duplicate is hidden, because the other attempt was superseded");
}

#[test]
fn a_retry_at_the_same_replica_writes_nothing() {
    let steps = [write(0), Step::Retry { request: 0, at: 0, wall: 0 }, Step::Read { at: 0, and: 0 }, write_after(0, 0)];
    let again = [steps.as_slice(), &[Step::Retry { request: 0, at: 0, wall: 0 }]].concat();
    assert_eq!(run(&again).dots().len(), 2);
}

#[test]
fn a_delete_does_not_remove_a_write_that_it_has_not_seen() {
    let deletion = Step::Write { at: 1, context: Some(0), what: What::Delete, wall: 0 };
    let steps = [write(0), Step::Read { at: 0, and: 0 }, write(0), deletion];
    let model = run(&steps);
    assert_eq!(model.siblings_shown(2), 1);
    assert_eq!(model.object(2).siblings().len(), 2, "the tombstone stays, and readers see only the write");
}

#[test]
fn a_dot_that_was_sent_and_then_lost_in_a_crash_is_not_minted_again() {
    let steps = [write(0), Step::SendAndCrash { at: 0, context: None, wall: 0 }, write(0)];
    needs_the_rule(&steps, Sabotage::EveryCounterTrusted, "two values");
}
