//! Tests the simulator: it must find every deliberate fault. Prints how many seeds each fault takes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use starling_core::fault::Fault;

use crate::arguments::{SingleRun, Trial};
use crate::campaign::{jobs, run_on_threads, run_seeds};

/// Deliberate faults that need coincidences too rare for the simulator, each with the test that finds it instead.
const FOUND_BY_OTHER_TESTS: [(Fault, &str); 29] = [
    (Fault::IgnoreTableLease, "dynamodb/tests/deliberate_faults.rs"),
    (Fault::ForgetSilentForward, "core/tests/deliberate_faults.rs"),
    (Fault::DropExpiredUnread, "core/tests/deliberate_faults.rs"),
    (Fault::ForgetRoundsOver, "core/tests/deliberate_faults.rs"),
    (Fault::ForgetfulAcceptor, "core/tests/deliberate_faults.rs"),
    (Fault::PullTooEarly, "core/tests/deliberate_faults.rs"),
    (Fault::ForgetBindingAnswer, "core/tests/deliberate_faults.rs"),
    (Fault::MergeWithoutValues, "core/tests/deliberate_faults.rs"),
    (Fault::PrepareAcrossGc, "core/tests/deliberate_faults.rs"),
    (Fault::WriteOfOldEpoch, "storage/tests/store/ring_change.rs"),
    (Fault::CountUnrecordedRun, "node/tests/in_memory.rs"),
    (Fault::BulkReadOwnCopy, "node/tests/coordinator/bulk_reads.rs"),
    (Fault::CopyDueTombstone, "core/tests/deliberate_faults.rs"),
    (Fault::SurveyOnce, "core/tests/deliberate_faults.rs"),
    (Fault::SurveyWithoutFence, "core/tests/deliberate_faults.rs"),
    (Fault::ReleaseWithoutAbort, "core/tests/deliberate_faults.rs"),
    (Fault::ApplyLatePrepare, "core/tests/deliberate_faults.rs"),
    (Fault::CommitOldAttempt, "core/tests/deliberate_faults.rs"),
    (Fault::CollectRecentAbort, "core/tests/deliberate_faults.rs"),
    (Fault::CollectOpenCommit, "core/tests/deliberate_faults.rs"),
    (Fault::ExpireUnderIntent, "core/tests/deliberate_faults.rs"),
    (Fault::TrustMissingDecision, "core/tests/deliberate_faults.rs"),
    (Fault::SnapshotByValues, "core/tests/deliberate_faults.rs"),
    (Fault::SnapshotAcrossGc, "core/tests/deliberate_faults.rs"),
    (Fault::CutIgnoresIntents, "core/tests/deliberate_faults.rs"),
    (Fault::IgnoreMarkOfKey, "core/tests/deliberate_faults.rs"),
    (Fault::CommitForgetsCut, "core/tests/deliberate_faults.rs"),
    (Fault::CollectMark, "core/tests/deliberate_faults.rs"),
    (Fault::CutAcrossEpochs, "core/tests/deliberate_faults.rs"),
];

/// Faults that often take dozens of seeds to find. `--quick` leaves them out.
const SLOW_TO_FIND: [Fault; 19] = [
    Fault::ReceiptWithoutProof,
    Fault::WithholdDueTombstone,
    Fault::NoOwnCounter,
    Fault::TrustCountersAfterCrash,
    Fault::NeverDeliver,
    Fault::RebuildFromOne,
    Fault::GcWhilePrimaryLacks,
    Fault::ExpireByOneClock,
    Fault::KeepSilentConnection,
    Fault::SettingsByArrival,
    Fault::LostDotMeansCopy,
    Fault::ContinueAfterRefusal,
    Fault::CheckWithoutIntent,
    Fault::FailWithoutVerdict,
    Fault::CloseUnresolvedCommit,
    Fault::CollectIntent,
    Fault::RetryWinsCondition,
    Fault::WriteWithoutPrimaries,
    Fault::OverlookMissedWrites,
];

/// The number of seeds that the search of CI needs for a fault. `--quick` skips the seeds before the last one. A change of
/// the workload outdates these numbers. The search then only takes longer, and its table shows the new numbers.
const KNOWN_SEEDS: [(Fault, u64); 72] = [
    (Fault::ReadBeforeSync, 63),
    (Fault::MintAfterRestore, 35),
    (Fault::BatchFromOneBase, 96),
    (Fault::DropMarkerUnseen, 114),
    (Fault::DropCopyForDeparted, 2),
    (Fault::NeverRetry, 19),
    (Fault::WallStampOnly, 8),
    (Fault::NeverWaitForRepair, 28),
    (Fault::CountRebuilding, 5),
    (Fault::SwitchBeforeCopied, 8),
    (Fault::WriteToOneLayout, 5),
    (Fault::LosePage, 18),
    (Fault::NeverCompare, 38),
    (Fault::ConfirmByOldRing, 2),
    (Fault::GcByAge, 4),
    (Fault::AgreeWithoutSeek, 99),
    (Fault::ReviveDeparted, 41),
    (Fault::ExpireByWriting, 5),
    (Fault::HideByOwnClock, 5),
    (Fault::LookUpOnce, 73),
    (Fault::ForgetAddresses, 6),
    (Fault::AcknowledgeWholeBulk, 15),
    (Fault::ScanOwnCopy, 392),
    (Fault::ShortRead, 5),
    (Fault::RangeFromOneCopy, 101),
    (Fault::DeleteRangeFromQuorum, 19),
    (Fault::DropNamedKey, 5),
    (Fault::TrustOmittedTombstones, 5),
    (Fault::FeedSkipsTrimmed, 23),
    (Fault::FeedSkipsUnread, 175),
    (Fault::FeedSkipsReaped, 39),
    (Fault::FeedForgetsDeparted, 246),
    (Fault::RepeatIncrement, 2),
    (Fault::RemoveWithoutRead, 21),
    (Fault::DropExpiredAtOnce, 7),
    (Fault::MajorityInOneLayout, 5),
    (Fault::RestartEpochs, 5),
    (Fault::CountCopyAsVote, 18),
    (Fault::CollectUnchosen, 4),
    (Fault::VoteWhileRebuilding, 46),
    (Fault::DamagedIsAbsent, 36),
    (Fault::NeverClose, 46),
    (Fault::TakeLockEarly, 3),
    (Fault::ShipAnyCopy, 57),
    (Fault::ShipAfterRemoval, 3),
    (Fault::SurveyOfQuorum, 11),
    (Fault::IgnoreCommitCount, 3),
    (Fault::IgnoreRunOfPosition, 11),
    (Fault::EmptySeveralOldCopies, 10),
    (Fault::FeedIgnoresMode, 3),
    (Fault::ForgetRetries, 5),
    (Fault::TrustAnyFingerprint, 137),
    (Fault::FeedFromOneLog, 2),
    (Fault::RangeIgnoresIntent, 7),
    (Fault::DeleteChangedObject, 3),
    (Fault::FullDiskRefusesResolve, 2),
    (Fault::RepeatPrepareWithoutCut, 115),
    (Fault::TrustClosedCut, 6),
    (Fault::JoinEarlierCut, 8),
    (Fault::GetGoesBack, 15),
    (Fault::IncompletePageAccepted, 19),
    (Fault::ApplyForgottenRetry, 15),
    (Fault::ListTooLittle, 2),
    (Fault::CountFallbackNotFound, 2),
    (Fault::IgnoreVerdicts, 6),
    (Fault::JudgeRetryOnOwnCopy, 4),
    (Fault::TrustDelayedAttempt, 16),
    (Fault::ForgetDroppedReceipts, 16),
    (Fault::RepeatAddition, 101),
    (Fault::UseStaleSettings, 19),
    (Fault::LeaveIntentsUndecided, 8),
    (Fault::CutWithoutDrain, 3),
];

/// The distance between the first seeds of two searches.
const SEARCH_DISTANCE: u64 = 100_000;

/// Returns whether every search has found its fault.
///
/// # Errors
/// If runs cannot be started.
pub fn run(arguments: &Trial) -> anyhow::Result<bool> {
    println!("| fault | what is done wrong | seeds | each | found by |\n| --- | --- | --- | --- | --- |");
    let faults = selected_faults(arguments);
    // Most searches end after a few seeds. So several searches at once use the cores better than a single search with
    // many jobs.
    let workers = jobs(arguments.jobs).min(faults.len()).max(1);
    let jobs_each = jobs(arguments.jobs) / workers;
    let (next, table, clean) = (AtomicUsize::new(0), Mutex::new(Table::default()), CleanSeeds::default());
    let work = || -> anyhow::Result<()> {
        loop {
            let index = next.fetch_add(1, Ordering::SeqCst);
            let Some(fault) = faults.get(index) else { return Ok(()) };
            let row = Row::of(*fault, arguments, jobs_each, &clean)?;
            table.lock().unwrap_or_else(PoisonError::into_inner).add(index, row);
        }
    };
    run_on_threads(workers, work)?;
    if arguments.fault.is_none() {
        for (fault, tests) in FOUND_BY_OTHER_TESTS {
            println!("| {fault} | {} | – | – | `{tests}`: too rare for runs |", fault.mistake());
        }
    }
    Ok(!table.into_inner().unwrap_or_else(PoisonError::into_inner).has_missed)
}

fn selected_faults(arguments: &Trial) -> Vec<Fault> {
    if let Some(fault) = arguments.fault {
        return vec![fault];
    }
    let is_skipped = |fault: &Fault| {
        let is_too_rare = FOUND_BY_OTHER_TESTS.iter().any(|(other, _)| other == fault);
        is_too_rare || (arguments.quick && SLOW_TO_FIND.contains(fault))
    };
    Fault::ALL.into_iter().filter(|fault| !is_skipped(fault)).collect()
}

/// Prints the rows in order, although searches end in any order.
#[derive(Default)]
struct Table {
    printed: usize,
    finished: BTreeMap<usize, Row>,
    has_missed: bool,
}

impl Table {
    fn add(&mut self, index: usize, row: Row) {
        self.has_missed |= row.searches.contains(&None);
        self.finished.insert(index, row);
        while let Some(row) = self.finished.remove(&self.printed) {
            println!("{row}");
            self.printed += 1;
        }
    }
}

struct Row {
    fault: Fault,
    /// For each search, how many seeds it took; none if it has not found the fault.
    searches: Vec<Option<u64>>,
    /// The assertions and invariants that found it in any search.
    found_by: BTreeSet<String>,
}

impl Row {
    fn of(fault: Fault, arguments: &Trial, jobs: usize, clean: &CleanSeeds) -> anyhow::Result<Row> {
        let known = KNOWN_SEEDS.iter().find(|(known, _)| arguments.quick && *known == fault);
        let skipped = known.map_or(0, |(_, seeds)| seeds - 1);
        let mut row = Row { fault, searches: Vec::new(), found_by: BTreeSet::new() };
        for search in 0..arguments.searches {
            let first = arguments.first + search * SEARCH_DISTANCE;
            let (seeds, found_by) = search_from(first + skipped, arguments, fault, jobs, clean)?;
            row.searches.push(seeds.map(|seeds| skipped + seeds));
            row.found_by.extend(found_by);
        }
        Ok(row)
    }
}

/// Returns how many seeds it takes to find the fault, and what finds it.
fn search_from(
    first: u64,
    arguments: &Trial,
    fault: Fault,
    jobs: usize,
    clean: &CleanSeeds,
) -> anyhow::Result<(Option<u64>, Vec<String>)> {
    let seeds: Vec<u64> = (first..first + arguments.seeds).collect();
    let run = SingleRun { until_violation: arguments.quick, ..SingleRun::of(0, Some(fault)) };
    let done = run_seeds(&seeds, &run, jobs, true, |_| Ok(()))?;
    let failed = done.into_iter().filter(|summary| !summary.passed).min_by_key(|summary| summary.seed);
    let Some(failed) = failed else { return Ok((None, Vec::new())) };
    let (seed, caught_by) = (failed.seed, failed.caught_by.join(", "));
    anyhow::ensure!(!failed.crashed, "seed {seed} crashes with {fault}: {caught_by}");
    clean.check(seed, fault)?;
    Ok((Some(seed - first + 1), failed.caught_by))
}

/// The flags of the runs that have passed without a fault. Many faults are found by the same seed.
#[derive(Default)]
struct CleanSeeds(Mutex<BTreeSet<Vec<String>>>);

impl CleanSeeds {
    /// Checks that a seed which fails with `fault` passes without it.
    fn check(&self, seed: u64, fault: Fault) -> anyhow::Result<()> {
        let seeds = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let failed = SingleRun::of(seed, Some(fault));
        let same_run = SingleRun {
            data_types: Some(failed.has_data_types()),
            strict: Some(failed.is_strict()),
            regions: failed.has_regions(),
            ordered: failed.is_ordered(),
            indexes: failed.has_indexes(),
            transactions: failed.has_transactions(),
            backups: failed.has_backups(),
            tables: failed.has_tables(),
            sloppy: failed.is_sloppy(),
            operator: Some(failed.has_operator()),
            ..SingleRun::of(seed, None)
        };
        if !seeds().contains(&same_run.flags()) {
            let without_fault = same_run.run_in_subprocess()?;
            let caught_by = without_fault.caught_by.join(", ");
            anyhow::ensure!(without_fault.passed, "seed {seed} fails also without {fault}: {caught_by}");
            seeds().insert(same_run.flags());
        }
        Ok(())
    }
}

impl std::fmt::Display for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut sorted = self.searches.clone();
        sorted.sort_by_key(|seeds| seeds.unwrap_or(u64::MAX));
        let text = |seeds: &Option<u64>| seeds.map_or("-".to_owned(), |seeds| seeds.to_string());
        let median = sorted.get(sorted.len() / 2).map(text).unwrap_or_default();
        let each: Vec<String> = self.searches.iter().map(text).collect();
        let found_by: Vec<&str> = self.found_by.iter().map(String::as_str).collect();
        let (fault, mistake) = (self.fault, self.fault.mistake());
        write!(f, "| {fault} | {mistake} | {median} | {} | {} |", each.join(", "), found_by.join(", "))
    }
}
