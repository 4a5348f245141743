//! The verdict of the checker in the form of `report.json`, plus the failures that the checker cannot see.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use starling_checker::{
    Assertion, AssertionStats, Line, OperationKind, RangeAssertion, RangeHistory, RangeVerdict, Verdict, Violation,
    WriteOutcome,
};
use starling_core::name::ObjectKey;

use crate::bank::Audits;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Judgement {
    pub passed: bool,
    pub operations: u64,
    pub keys: u64,
    pub acknowledged: u64,
    pub unknown: u64,
    /// Reads without a majority of the primaries that missed an acknowledged write. This breaks no promise.
    #[serde(default)]
    pub missed: u64,
    /// The ranges that found keys and reached their end, without those after the load.
    #[serde(default)]
    pub ranges: u64,
    /// The same for index queries.
    #[serde(default)]
    pub queries: u64,
    /// Only for the workload `bank`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bank: Option<Audits>,
    /// The operations of the workload `tables` that never succeeded under load.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untested: Vec<String>,
    pub assertions: Vec<AssertionResult>,
    pub violations: Vec<ViolationReport>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssertionResult {
    pub assertion: ViolationKind,
    pub promise: String,
    pub tested: u64,
    pub violated: u64,
    /// Cases that no promise covers, for example a write that lost `w` of its disks.
    pub excused: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViolationReport {
    pub assertion: ViolationKind,
    pub key: Option<String>,
    pub what: String,
    /// The operations on the key around the violation, as text.
    pub timeline: String,
    /// The same operations for the chart.
    #[serde(default)]
    pub operations: Vec<TimelineOperation>,
}

/// Serialized as its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum ViolationKind {
    /// The checker found it.
    Assertion(Assertion),
    /// A range or a query had a wrong result.
    Range(RangeAssertion),
    /// A read of all accounts had a wrong total or an invalid balance.
    WrongBalances,
    /// The cluster did not recover after all faults had ended.
    NotRecovered,
    /// A node exited on its own.
    NodeExited,
    /// The regions hold different versions of a key in the end.
    RegionsDiffer,
    /// A write that had waited for two regions was lost with one region.
    LostWithRegion,
    /// A kind that this build does not know, read from a report of another build.
    Other(String),
}

impl std::fmt::Display for ViolationKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ViolationKind::Assertion(assertion) => assertion.fmt(f),
            ViolationKind::Range(assertion) => f.pad(assertion.name()),
            ViolationKind::WrongBalances => f.pad("wrong balances"),
            ViolationKind::NotRecovered => f.pad("not recovered"),
            ViolationKind::NodeExited => f.pad("ended"),
            ViolationKind::RegionsDiffer => f.pad("regions differ"),
            ViolationKind::LostWithRegion => f.pad("lost with its region"),
            ViolationKind::Other(name) => f.pad(name),
        }
    }
}

impl From<ViolationKind> for String {
    fn from(kind: ViolationKind) -> String {
        kind.to_string()
    }
}

impl From<String> for ViolationKind {
    fn from(name: String) -> ViolationKind {
        let checked = Assertion::ALL.map(ViolationKind::Assertion);
        let known = checked.into_iter().chain(RangeAssertion::ALL.map(ViolationKind::Range)).chain([
            ViolationKind::WrongBalances,
            ViolationKind::NotRecovered,
            ViolationKind::NodeExited,
            ViolationKind::RegionsDiffer,
            ViolationKind::LostWithRegion,
        ]);
        known.into_iter().find(|kind| kind.to_string() == name).unwrap_or(ViolationKind::Other(name))
    }
}

/// An operation in the timeline of a violation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineOperation {
    /// Such as `#17`.
    pub number: String,
    /// Microseconds since the start of the history.
    pub from_us: u64,
    pub until_us: u64,
    /// Whether it is one of the operations that contradict each other.
    pub is_culprit: bool,
    pub what: String,
}

impl Judgement {
    /// A failed judgement for a cluster whose data could not be read.
    pub fn without_data() -> Judgement {
        Judgement {
            passed: false,
            operations: 0,
            keys: 0,
            acknowledged: 0,
            unknown: 0,
            missed: 0,
            ranges: 0,
            queries: 0,
            bank: None,
            untested: Vec::new(),
            assertions: Vec::new(),
            violations: Vec::new(),
        }
    }

    pub fn add_not_recovered(&mut self, reason: &str) {
        self.add_violation(ViolationKind::NotRecovered, reason.to_owned());
    }

    pub fn add_exited_node(&mut self, node: &str) {
        self.add_violation(ViolationKind::NodeExited, format!("{node} exited on its own: see its log"));
    }

    /// Adds a promise that was tested without the checker. The first `broken` key is reported, with the text `what`.
    pub(crate) fn add_check(
        &mut self,
        assertion: ViolationKind,
        promise: &str,
        tested: usize,
        broken: &[ObjectKey],
        what: &str,
    ) {
        self.passed &= broken.is_empty();
        self.violations.extend(broken.first().map(|key| ViolationReport {
            assertion: assertion.clone(),
            key: Some(label(key)),
            what: what.to_owned(),
            timeline: String::new(),
            operations: Vec::new(),
        }));
        let (tested, violated) = (tested as u64, broken.len() as u64);
        self.assertions.push(AssertionResult { assertion, promise: promise.to_owned(), tested, violated, excused: 0 });
    }

    /// Checks the ranges and queries of an experiment.
    pub fn add_ranges(&mut self, history: &RangeHistory) {
        for RangeVerdict { assertion, tested, violated, excused, violations } in history.check() {
            let (promise, assertion) = (assertion.promise().to_owned(), ViolationKind::Range(assertion));
            violations.into_iter().for_each(|what| self.add_violation(assertion.clone(), what));
            self.assertions.push(AssertionResult { assertion, promise, tested, violated, excused });
        }
        let under_load = history.reads.iter().filter(|read| read.invoked < history.end.at);
        for read in under_load.filter(|read| read.is_finished && !read.rows.is_empty()) {
            self.ranges += u64::from(read.terms.is_none());
            self.queries += u64::from(read.terms.is_some());
        }
        self.count_strict_operations(history);
    }

    /// The main verdict has counted only the operations on plain keys.
    fn count_strict_operations(&mut self, history: &RangeHistory) {
        let mut keys = BTreeSet::new();
        for operation in history.operations.iter().filter(|it| it.key.bucket().properties().uses_paxos()) {
            self.operations += 1;
            self.keys += u64::from(keys.insert(&operation.key));
            if let OperationKind::Write(write) = &operation.kind {
                self.acknowledged += u64::from(write.is_acknowledged());
                self.unknown += u64::from(write.outcome == WriteOutcome::Unknown);
            }
        }
    }

    pub(crate) fn add_violation(&mut self, assertion: ViolationKind, what: String) {
        self.passed = false;
        let (timeline, operations) = (String::new(), Vec::new());
        self.violations.push(ViolationReport { assertion, key: None, what, timeline, operations });
    }

    pub fn has_recovered(&self) -> bool {
        self.violations.iter().all(|violation| violation.assertion != ViolationKind::NotRecovered)
    }

    /// Whether no promise was broken and no acknowledged write was lost.
    pub fn is_clean(&self) -> bool {
        self.passed && self.lost_with_disks() == 0
    }

    /// The number of violations, including those that are only counted.
    pub fn violation_count(&self) -> u64 {
        let is_counted =
            |violation: &&ViolationReport| self.assertions.iter().any(|result| result.assertion == violation.assertion);
        let others = self.violations.iter().filter(|violation| !is_counted(violation)).count() as u64;
        others + self.assertions.iter().map(|result| result.violated).sum::<u64>()
    }

    /// The number of acknowledged writes that were lost because at least `w` of their disks were lost.
    pub fn lost_with_disks(&self) -> u64 {
        let lost = [Assertion::AcknowledgedWriteLost, Assertion::AdditionLost].map(ViolationKind::Assertion);
        self.assertions.iter().filter(|result| lost.contains(&result.assertion)).map(|result| result.excused).sum()
    }
}

impl From<&Verdict> for Judgement {
    fn from(verdict: &Verdict) -> Judgement {
        Judgement {
            passed: verdict.passed(),
            operations: verdict.counts.operations,
            keys: verdict.counts.keys,
            acknowledged: verdict.counts.acknowledged,
            unknown: verdict.counts.unknown,
            missed: verdict.counts.missed,
            ranges: 0,
            queries: 0,
            bank: None,
            untested: Vec::new(),
            assertions: verdict.tested.iter().map(AssertionResult::from).collect(),
            violations: without_duplicates(verdict.violations.iter().map(ViolationReport::from)),
        }
    }
}

/// Removes duplicates, because several violations on one key may have the same text.
fn without_duplicates(violations: impl Iterator<Item = ViolationReport>) -> Vec<ViolationReport> {
    let mut unique: Vec<ViolationReport> = Vec::new();
    for violation in violations {
        if !unique.iter().any(|other| (&other.key, &other.what) == (&violation.key, &violation.what)) {
            unique.push(violation);
        }
    }
    unique
}

impl From<&AssertionStats> for AssertionResult {
    fn from(AssertionStats { assertion, times, violated, excused }: &AssertionStats) -> AssertionResult {
        AssertionResult {
            assertion: ViolationKind::Assertion(*assertion),
            promise: assertion.promise().to_owned(),
            tested: *times,
            violated: *violated,
            excused: *excused,
        }
    }
}

impl From<&Violation> for ViolationReport {
    fn from(violation: &Violation) -> ViolationReport {
        let key = violation.key.as_ref().map(label);
        ViolationReport {
            assertion: ViolationKind::Assertion(violation.assertion),
            key,
            what: violation.what.clone(),
            timeline: violation.timeline.to_string(),
            operations: violation.timeline.lines.iter().filter_map(timeline_operation).collect(),
        }
    }
}

fn label(key: &ObjectKey) -> String {
    format!("{}/{}", key.bucket(), key.key().escape_ascii())
}

fn timeline_operation(line: &Line) -> Option<TimelineOperation> {
    match line {
        Line::Operation { number, invoked, ended, is_culprit, what, .. } => Some(TimelineOperation {
            number: number.to_string(),
            from_us: invoked / 1000,
            until_us: ended / 1000,
            is_culprit: *is_culprit,
            what: what.clone(),
        }),
        Line::Omitted(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_violation_is_read_from_its_name() {
        for name in ["stale read", "not recovered", "ended", "added later"] {
            assert_eq!(ViolationKind::from(name.to_owned()).to_string(), name);
        }
        let lost = ViolationKind::Assertion(Assertion::AcknowledgedWriteLost);
        assert_eq!(ViolationKind::from("acknowledged write lost".to_owned()), lost);
    }
}
