//! The models notice deliberate faults: a state machine with a fault fails their checks.
#![cfg(debug_assertions)]

mod support;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};
use starling_core::fault::{Fault, switch_on};
use starling_core::kind::ValueKind;
use starling_core::strict::MAX_RECEIPTS;
use support::causality_model::{CausalityModel, Step, What};
use support::{
    expiry_model, extension_model, gc_model, get_model, paxos_model, put_model, retry_model, ring_model, routing_model,
};

/// Each model has this many numbered scenarios to notice a fault.
const SCENARIOS: u32 = 60_000;

/// Where the search begins for faults that few scenarios reveal. A change of a model can outdate these numbers. The test
/// then takes minutes. Run it with `--no-capture` to see the new numbers.
const KNOWN_SCENARIOS: [(Fault, u32); 5] = [
    (Fault::PullTooEarly, 3_504),
    (Fault::RebuildFromOne, 2_730),
    (Fault::ForgetBindingAnswer, 2_569),
    (Fault::ReviveDeparted, 45_380),
    (Fault::DeleteChangedObject, 9_381),
];

/// The violation that the model reports for the first scenario in which it notices the fault.
fn violation<W: std::fmt::Debug>(
    fault: Fault,
    scenarios: impl Strategy<Value = W>,
    run: impl Fn(&W) -> Result<(), String>,
) -> String {
    switch_on(fault);
    let first = KNOWN_SCENARIOS.iter().find(|(known, _)| *known == fault).map_or(0, |(_, number)| *number);
    for number in (first..SCENARIOS).chain(0..first) {
        match runner_of(number).run(&scenarios, |scenario| run(&scenario).map_err(TestCaseError::fail)) {
            Ok(()) => {}
            Err(TestError::Fail(reason, _)) => return format!("scenario {number}: {reason}"),
            Err(TestError::Abort(reason)) => panic!("scenario {number} cannot be generated: {reason}"),
        }
    }
    panic!("the model does not notice {fault}")
}

/// Runs the scenario with this number. The test only needs a failure, so shrinking is skipped.
fn runner_of(number: u32) -> TestRunner {
    let config = Config { failure_persistence: None, cases: 1, max_shrink_iters: 0, ..Config::default() };
    TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &number.to_le_bytes().repeat(8)))
}

/// A single test, because a fault is switched on for the whole process.
#[test]
fn the_models_notice_deliberate_faults() {
    for fault in [Fault::CountRebuilding, Fault::CountFallbackNotFound] {
        println!("{fault}: {}", violation(fault, get_model::scenarios(), get_model::Scenario::run));
    }
    let fault = Fault::FallbackCountsAsPrimary;
    println!("{fault}: {}", violation(fault, put_model::scenarios(), put_model::Scenario::run));
    let fault = Fault::LostDotMeansCopy;
    let steps = [
        Step::Write { at: 0, context: None, what: What::Put, wall: 0 },
        Step::SendAndCrash { at: 0, context: None, wall: 0 },
    ];
    let run = |steps: &[Step; 2]| CausalityModel::run(steps, ValueKind::Siblings, None).map(drop);
    assert!(violation(fault, Just(steps), run).contains("was never rolled back"));
    let fault = Fault::ForgetSilentForward;
    println!("{fault}: {}", violation(fault, routing_model::scenarios(), routing_model::Scenario::run));
    let fault = Fault::OverlookMissedWrites;
    println!("{fault}: {}", violation(fault, retry_model::scenarios(), retry_model::Scenario::run));
    let fault = Fault::ForgetfulAcceptor;
    println!("{fault}: {}", violation(fault, paxos_model::scenarios(), paxos_model::Scenario::run));
    let ring_faults = [
        Fault::SwitchBeforeCopied,
        Fault::WriteToOneLayout,
        Fault::PullTooEarly,
        Fault::CountRebuilding,
        Fault::RebuildFromOne,
        Fault::DropMarkerUnseen,
        Fault::ConfirmByOldRing,
    ];
    for fault in ring_faults {
        println!("{fault}: {}", violation(fault, ring_model::scenarios(), ring_model::Scenario::run));
    }
    let fault = Fault::HideByOwnClock;
    println!("{fault}: {}", violation(fault, expiry_model::scenarios(), expiry_model::Scenario::run));
    let fault = Fault::DropExpiredUnread;
    let found = violation(fault, extension_model::scenarios(), extension_model::Scenario::run);
    assert!(found.contains("a live element is lost"), "{found}");
    let gc_faults = [
        Fault::GcByAge,
        Fault::GcWhilePrimaryLacks,
        Fault::ForgetBindingAnswer,
        Fault::ForgetRoundsOver,
        Fault::ReviveDeparted,
        Fault::ExpireByWriting,
        Fault::ExpireByOneClock,
        Fault::MergeWithoutValues,
    ];
    for fault in gc_faults {
        println!("{fault}: {}", violation(fault, gc_model::scenarios(), gc_model::Scenario::run));
    }
    let fault = Fault::DeleteChangedObject;
    println!("{fault}: {}", violation(fault, gc_model::scenarios(), gc_model::Scenario::run_ordered));
    the_model_of_strict_keys_notices_its_faults();
    the_model_of_regions_notices_its_faults();
    the_model_of_transactions_notices_its_faults();
    switch_on(Fault::DateRetryOnArrival);
    assert_eq!(support::programs::undated_retry_after(MAX_RECEIPTS).1, 2, "the fault applies a write twice");
    switch_on(Fault::DropUndatedReceipt);
    assert_eq!(support::programs::first_attempt_after_its_retry().1, 2, "the fault applies a write twice");
}

fn the_model_of_transactions_notices_its_faults() {
    use support::transaction_model::scenarios;
    let faults = [
        (Fault::CheckWithoutIntent, scenarios::write_skew(), "false condition"),
        (Fault::ReleaseWithoutAbort, scenarios::blocked_home(), "sweepers leave"),
        (Fault::ApplyLatePrepare, scenarios::retried(2), "sweepers leave"),
        (Fault::CommitOldAttempt, scenarios::removal(true), "sweepers leave"),
        (Fault::CollectRecentAbort, scenarios::removal(false), "sweepers leave"),
        (Fault::FailWithoutVerdict, scenarios::retried(1), "failure after a commit"),
        (Fault::CloseUnresolvedCommit, scenarios::removal(false), "sweepers leave"),
        (Fault::CollectOpenCommit, scenarios::removal(false), "sweepers leave"),
        (Fault::CollectIntent, scenarios::removal(false), "sweepers leave"),
        (Fault::ExpireUnderIntent, scenarios::expiry(), "false condition"),
        (Fault::TrustMissingDecision, scenarios::single_read(), "fits no instant"),
        (Fault::SnapshotByValues, scenarios::moving_value(), "fits no instant"),
        (Fault::SnapshotAcrossGc, scenarios::moving_value(), "fits no instant"),
        (Fault::CutIgnoresIntents, scenarios::cut_with_dependents(), "splits a transaction"),
        (Fault::CutWithoutDrain, scenarios::cut_with_dependents(), "splits a transaction"),
        (Fault::IgnoreMarkOfKey, scenarios::cut_with_dependents(), "splits a transaction"),
        (Fault::CommitForgetsCut, scenarios::cut_with_mishaps(), "splits a transaction"),
        (Fault::TrustClosedCut, scenarios::cut_at_the_wrong_time(), "splits a transaction"),
        (Fault::JoinEarlierCut, scenarios::cut_at_the_wrong_time(), "splits a transaction"),
        (Fault::CutAcrossEpochs, scenarios::cut_at_the_wrong_time(), "splits a transaction"),
        (Fault::CollectMark, scenarios::cut_with_deletion(), "splits a transaction"),
    ];
    for (fault, scenario, expected) in faults {
        switch_on(fault);
        let violation = scenario.check().expect_err(fault.name());
        assert!(violation.contains(expected), "{fault}: {violation}");
        println!("{fault}: {violation}");
    }
}

fn the_model_of_strict_keys_notices_its_faults() {
    use support::strict_model::scenarios;
    let faults = [
        (Fault::CountCopyAsVote, scenarios::copies()),
        (Fault::ForgetPromisesAtRestart, scenarios::restart(2)),
        (Fault::ForgetReceipts, scenarios::retry()),
        (Fault::VoteWhileRebuilding, scenarios::lost_disk()),
        (Fault::NeverClose, scenarios::two_lost_disks()),
        (Fault::ForgetCollectedBallot, scenarios::gc(1)),
        (Fault::CollectUnchosen, scenarios::gc(3)),
        (Fault::PrepareAcrossGc, scenarios::gc(3)),
        (Fault::MajorityInOneLayout, scenarios::ring_change_lost_disk_and_gc()),
        (Fault::BallotWithoutEpoch, scenarios::ring_change_lost_disk_and_gc()),
        (Fault::RestartEpochs, scenarios::restored_copies()),
    ];
    for (fault, scenario) in faults {
        switch_on(fault);
        println!("{fault}: {}", scenario.check().expect_err(fault.name()));
    }
}

fn the_model_of_regions_notices_its_faults() {
    use support::region_model::scenarios;
    let faults = [
        (Fault::ShipAnyCopy, scenarios::old_hint(), "value returns"),
        (Fault::ShipAfterRemoval, scenarios::removed_node(), "value returns"),
        (Fault::IgnoreTicket, scenarios::empty_regions(&[1]), "value returns"),
        (Fault::GcWithoutSurvey, scenarios::empty_regions(&[1]), "value returns"),
        (Fault::SurveyOfQuorum, scenarios::empty_regions(&[3]), "value returns"),
        (Fault::SurveyOnce, scenarios::empty_regions(&[1, 1]), "value returns"),
        (Fault::SurveyWithoutFence, scenarios::empty_regions(&[1]), "value returns"),
        (Fault::CopyDueTombstone, scenarios::empty_regions(&[1]), "tombstones stay"),
    ];
    for (fault, world, expected) in faults {
        switch_on(fault);
        let violation = world.check().expect_err(fault.name());
        assert!(violation.contains(expected), "{fault}: {violation}");
        println!("{fault}: {violation}");
    }
}
