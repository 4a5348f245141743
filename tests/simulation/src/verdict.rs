//! The result of a run: the violations that the witness and the checker have found, and how much was tested.

mod history;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::MutexGuard;
use std::time::Duration;

use crate::availability::Request;
use crate::excuse::{self, Ceiling, Excuse, Need};
use crate::kernel::time::SimTime;
use crate::names::Names;
use crate::run::DiskLoss;
use crate::scenario::Scenario;
use crate::summary::TestCount;
use crate::transcript::Transcript;
use crate::witness::{Invariant, Violation, Witness};
use crate::workload::{self, ClientOperation, StrictHistory};

const BY_CHECKER: Excuse = Excuse(
    "assertion of the checker: lost disks, rollbacks or late attempts excuse it",
    Ceiling { percent: 100, times: 80 },
);

/// The state of the cluster at the end of a run.
pub struct RunOutcome {
    /// The lost disks of each node, by node index.
    pub lost_disks: BTreeMap<usize, Vec<DiskLoss>>,
    /// Nodes with lost disks that do not serve any more.
    pub away: BTreeSet<usize>,
    /// What the clients did to counters, sets or maps.
    pub typed_operations: Vec<starling_checker::Operation>,
    pub typed_requests: Vec<Request>,
    pub strict: StrictHistory,
    /// One entry for each time that a fault was injected.
    pub injected_faults: Vec<&'static str>,
    pub final_checks_passed: bool,
    pub ended: SimTime,
}

/// Everything that is known about one cluster of a run.
pub struct Evidence<'a> {
    pub scenario: &'a Scenario,
    pub names: &'a Names,
    pub witness: MutexGuard<'a, Witness>,
    pub done: Vec<ClientOperation>,
    pub outcome: RunOutcome,
}

pub struct Verdict {
    pub checker: starling_checker::Verdict,
    /// Some violations of each invariant.
    pub violations: Vec<Violation>,
    pub violation_counts: BTreeMap<Invariant, u64>,
    /// How often each requirement was tested, apart from the checker's assertions.
    pub tested: BTreeMap<&'static str, TestCount>,
    /// How often the run has needed each excuse.
    pub excuses: BTreeMap<String, Need>,
    pub injected_faults: Vec<&'static str>,
    pub simulated: Duration,
    pub witness_checks: u64,
    pub fingerprint: String,
}

impl Verdict {
    pub fn of(regions: &[Evidence<'_>], transcript: &Transcript) -> Verdict {
        let mut verdict = Verdict {
            checker: history::check(regions),
            violations: regions.iter().flat_map(|region| region.witness.violations.clone()).collect(),
            violation_counts: BTreeMap::new(),
            excuses: BTreeMap::new(),
            tested: requests::requirements().map(|name| (name, TestCount::default())).collect(),
            injected_faults: regions.iter().flat_map(|region| region.outcome.injected_faults.clone()).collect(),
            simulated: regions[0].outcome.ended.since_start(),
            witness_checks: regions.iter().map(|region| region.witness.total_checks()).sum(),
            fingerprint: transcript.fingerprint(),
        };
        verdict.violations.sort_by_key(|violation| violation.at);
        for region in regions {
            for (invariant, count) in &region.witness.violation_counts {
                *verdict.violation_counts.entry(*invariant).or_default() += count;
            }
            verdict.check_requests(region, regions, &transcript.of_region(region.names.region()));
            verdict.count_tests(region);
        }
        (0..verdict.checker.tested.iter().map(|stats| stats.excused).sum::<u64>()).for_each(|_| BY_CHECKER.count());
        verdict.excuses = excuse::needs();
        verdict
    }

    fn count_tests(&mut self, Evidence { scenario, witness, outcome, .. }: &Evidence<'_>) {
        let mut add =
            |name, tested| *self.tested.entry(name).or_default() += TestCount { tested, ..TestCount::default() };
        for loss in outcome.lost_disks.values().flatten() {
            add(loss.detection.name(), 1);
        }
        add("final listings and refusals", u64::from(outcome.final_checks_passed));
        if workload::has_transactions() {
            add("a backup that begins during transactions", witness.strict.checked_backups);
        }
        let of_regions = Invariant::OF_REGIONS.into_iter().filter(|_| scenario.region.is_some());
        let of_indexes = Invariant::OF_INDEXES.into_iter().filter(|_| workload::has_indexes());
        let of_transactions = Invariant::OF_TRANSACTIONS.into_iter().filter(|_| workload::has_transactions());
        let of_tables = Invariant::OF_TABLES.into_iter().filter(|_| workload::has_tables());
        for invariant in Invariant::CHECKED_BY_WITNESS
            .into_iter()
            .chain(of_regions)
            .chain(of_indexes)
            .chain(of_transactions)
            .chain(of_tables)
            .chain(workload::has_backups().then_some(Invariant::PointsWhole))
        {
            let tested = witness.check_counts.get(&invariant).copied().unwrap_or_default();
            let violated = witness.violation_counts.get(&invariant).copied().unwrap_or_default();
            *self.tested.entry(invariant.claim()).or_default() += TestCount { tested, violated, excused: 0 };
        }
    }

    pub fn passed(&self) -> bool {
        self.violations.is_empty() && self.checker.passed()
    }

    /// The key of the first violation, if it concerns a key.
    pub fn key(&self, scenario: &Scenario) -> Option<String> {
        let is_named = |key: &String| self.violations.first().is_some_and(|first| first.what.contains(key.as_str()));
        let of_witness = scenario.keys.iter().map(crate::names::key).find(is_named);
        let of_checker = || self.checker.violations.iter().find_map(|violation| violation.key.as_ref());
        of_witness.or_else(|| of_checker().map(crate::names::key))
    }

    /// All violated assertions of the checker, followed by the violated invariants of the witness.
    pub fn caught_by(&self) -> Vec<String> {
        let numbers: BTreeSet<u8> = self.violations.iter().map(|violation| violation.invariant.number()).collect();
        let invariants = numbers.into_iter().map(|number| format!("invariant {number}"));
        let assertions: BTreeSet<String> =
            self.checker.violations.iter().map(|violation| violation.assertion.to_string()).collect();
        assertions.into_iter().chain(invariants).collect()
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.violation_counts.values().sum::<u64>() {
            0 => writeln!(f, "witness: passed")?,
            1 => writeln!(f, "witness: 1 violation")?,
            more => writeln!(f, "witness: {more} violations")?,
        }
        for (invariant, count) in &self.violation_counts {
            writeln!(f, "\ninvariant {}: {}", invariant.number(), invariant.claim())?;
            let reported = self.violations.iter().filter(|violation| violation.invariant == *invariant);
            for Violation { at, what, .. } in reported.clone() {
                writeln!(f, "{:>9}  {what}", at.to_string())?;
            }
            let more = count - reported.count() as u64;
            if more > 0 {
                writeln!(f, "           and {more} more")?;
            }
        }
        if !self.excuses.is_empty() {
            writeln!(f, "\n{:>9}", "excused")?;
        }
        self.excuses.iter().try_for_each(|(excuse, Need { times, .. })| writeln!(f, "{times:>9}  {excuse}"))?;
        write!(f, "\nchecker: {}", self.checker)
    }
}
