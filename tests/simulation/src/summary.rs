//! The result of a run in numbers. Each run of a campaign is a process of its own, which prints its summary as JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::excuse::Need;
use crate::scenario::Scenario;
use crate::verdict::Verdict;
use crate::witness::Invariant;

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Summary {
    pub seed: u64,
    pub passed: bool,
    /// The process ended without a verdict.
    pub crashed: bool,
    /// The violated assertions and invariants.
    pub caught_by: Vec<String>,
    /// The key of the first violation.
    pub key: Option<String>,
    pub simulated: Duration,
    pub planned_faults: usize,
    /// One entry for each time that a fault was injected.
    pub injected_faults: Vec<String>,
    pub clients: usize,
    /// The maximum number of operations of each client.
    pub operations: usize,
    pub acknowledged: u64,
    pub unknown: u64,
    pub reads: u64,
    pub witness_checks: u64,
    pub tested: BTreeMap<String, TestCount>,
    /// How often the run has needed each excuse.
    pub excuses: BTreeMap<String, Need>,
    pub fingerprint: String,
}

/// How often a requirement was tested, violated, and excused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TestCount {
    pub tested: u64,
    pub violated: u64,
    pub excused: u64,
}

impl TestCount {
    /// Whether any test had no excuse.
    pub fn is_demanded(&self) -> bool {
        self.tested > self.excused
    }
}

impl std::ops::AddAssign for TestCount {
    fn add_assign(&mut self, more: TestCount) {
        self.tested += more.tested;
        self.violated += more.violated;
        self.excused += more.excused;
    }
}

impl Summary {
    pub fn of(scenarios: &[Scenario], verdict: &Verdict) -> Summary {
        let scenario = &scenarios[0];
        let counts = verdict.checker.counts;
        let assertions = verdict.checker.tested.iter().map(|stats| {
            let starling_checker::AssertionStats { assertion, times, violated, excused } = *stats;
            (assertion.to_string(), TestCount { tested: times, violated, excused })
        });
        let others = verdict.tested.iter().map(|(name, count)| ((*name).to_owned(), *count));
        Summary {
            seed: scenario.run_seed(),
            passed: verdict.passed(),
            crashed: false,
            caught_by: verdict.caught_by(),
            key: verdict.key(scenario),
            simulated: verdict.simulated,
            planned_faults: scenarios.iter().map(|region| region.faults.len()).sum(),
            injected_faults: verdict.injected_faults.iter().map(ToString::to_string).collect(),
            clients: scenario.active_clients,
            operations: scenario.active_operations,
            acknowledged: counts.acknowledged,
            unknown: counts.unknown,
            reads: counts.reads,
            witness_checks: verdict.witness_checks,
            tested: assertions.chain(others).collect(),
            excuses: verdict.excuses.clone(),
            fingerprint: verdict.fingerprint.clone(),
        }
    }

    pub fn violated(seed: u64, invariant: Invariant) -> Summary {
        Summary { seed, caught_by: vec![format!("invariant {}", invariant.number())], ..Summary::default() }
    }

    pub fn crashed(seed: u64, reason: &str) -> Summary {
        Summary { seed, crashed: true, caught_by: vec![reason.to_owned()], ..Summary::default() }
    }
}
