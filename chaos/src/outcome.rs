//! The result of an experiment. It is stored in `report.json`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use crate::availability::{AnsweredShare, Availability};
pub use crate::bank::Audits;
use crate::experiment::Experiment;
use crate::fault::Fault;
use crate::forecast::Forecast;
pub use crate::injection::{Injection, InjectionState};
pub use crate::judgement::{AssertionResult, Judgement, TimelineOperation, ViolationKind, ViolationReport};
use crate::metrics::{SecondStats, StrictRequests, Unanswered};
pub use crate::node_timeline::{NodeState, NodeTimeline, Sample};
use crate::plan::FaultSchedule;
use crate::program::ProgramRun;
pub use crate::regions::{Destruction, Lag, LagTimeline};

/// The format of `report.json`.
pub const FORMAT: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub format: u32,
    pub build: String,
    /// Seconds since 1970.
    pub began_at: u64,
    pub experiment: Experiment,
    pub plan: FaultSchedule,
    /// One entry for each step of the plan.
    #[serde(rename = "deeds")]
    pub injections: Vec<Injection>,
    /// The user ended the experiment early.
    pub interrupted: bool,
    /// The requests of each second, without those counted in [`Outcome::strict`].
    pub seconds: Vec<SecondStats>,
    #[serde(default)]
    pub strict: StrictRequests,
    /// Failed requests by reason, the most frequent first.
    #[serde(default)]
    pub unanswered: Vec<Unanswered>,
    /// One forecast for each second.
    pub forecasts: Vec<Forecast>,
    #[serde(rename = "lanes")]
    pub node_timelines: Vec<NodeTimeline>,
    /// One timeline for each region; empty without regions.
    #[serde(default)]
    pub lags: Vec<LagTimeline>,
    #[serde(default)]
    pub destruction: Option<Destruction>,
    pub judgement: Judgement,
    /// Where data and logs of the nodes are kept after a failure.
    pub kept: Option<String>,
    /// The bucket of the experiment, if its keys are still in an existing cluster.
    pub left_behind: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<ProgramRun>,
}

/// The result in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Finding {
    /// Every promise was kept, and no acknowledged write was lost.
    Kept,
    /// No promise was broken, but acknowledged writes were lost because at least `w` of their disks were lost.
    Lost,
    /// A promise was broken.
    Broken,
    /// Every promise was kept, but the user's command has failed.
    CommandFailed,
    /// Too little was tested: no fault was injected as planned, no write was acknowledged, or no request was made during a fault.
    /// A workload with ranges also needs a range and a query that succeeded under load.
    /// The workload `bank` needs a read of all accounts besides the final read.
    /// The workload `tables` needs a success of each of its operations. The user's command has to end by itself.
    Nothing,
}

impl Outcome {
    pub fn finding(&self) -> Finding {
        match &self.judgement {
            judgement if !judgement.passed => Finding::Broken,
            judgement if !judgement.is_clean() => Finding::Lost,
            _ if self.program.as_ref().is_some_and(ProgramRun::has_failed) => Finding::CommandFailed,
            _ if self.program.as_ref().is_some_and(|run| run.exit_code.is_none()) => Finding::Nothing,
            judgement if self.faults() == 0 || judgement.acknowledged == 0 => Finding::Nothing,
            Judgement { ranges: 0, .. } | Judgement { queries: 0, .. } if self.experiment.workload.has_ranges() => {
                Finding::Nothing
            }
            Judgement { bank: Some(audits), .. } if audits.reads <= 1 => Finding::Nothing,
            judgement if !judgement.untested.is_empty() => Finding::Nothing,
            _ if !self.availability().iter().any(Availability::tests_a_fault) => Finding::Nothing,
            _ => Finding::Kept,
        }
    }

    fn fault(&self, injection: &Injection) -> Fault {
        self.plan.steps[injection.step].action.fault()
    }

    /// The number of faults that were injected as planned.
    pub fn faults(&self) -> usize {
        self.injections.iter().filter(|injection| injection.has_started() && injection.problem.is_none()).count()
    }

    /// Requested faults that never started, for example because the experiment was too short.
    pub fn not_tried(&self) -> Vec<Fault> {
        let started = self.injections.iter().filter(|injection| injection.has_started());
        let tried: BTreeSet<Fault> = started.map(|injection| self.fault(injection)).collect();
        self.experiment.faults.difference(&tried).copied().collect()
    }

    /// The share of answered requests: first without faults, then during each fault.
    pub fn availability(&self) -> Vec<Availability> {
        let mut by_fault: BTreeMap<Option<Fault>, Availability> = BTreeMap::new();
        for (second, (stats, forecast)) in self.seconds.iter().zip(&self.forecasts).enumerate() {
            for fault in self.faults_in_second(second) {
                let availability = by_fault.entry(fault).or_insert_with(|| Availability::new(fault));
                availability.reads.add(stats.reads, stats.failed_reads, forecast.reads);
                availability.writes.add(stats.writes, stats.failed_writes(), forecast.writes);
            }
        }
        by_fault.into_values().collect()
    }

    /// The faults that were active at any time in this second. A second without faults gives the set `{None}`.
    fn faults_in_second(&self, second: usize) -> BTreeSet<Option<Fault>> {
        let active = self.injections.iter().filter(|injection| injection.is_active_in(second));
        let faults: BTreeSet<Option<Fault>> = active.map(|injection| Some(self.fault(injection))).collect();
        if faults.is_empty() { BTreeSet::from([None]) } else { faults }
    }

    /// The faults that were not injected as planned, with the reason. Faults that never started are grouped by reason.
    /// The list ends with the operations that never succeeded.
    pub fn problems(&self) -> Vec<String> {
        let describe = |injection: &Injection| self.plan.steps[injection.step].action.to_string();
        let mut problems = Vec::new();
        let mut not_started: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for injection in &self.injections {
            match injection.problem.as_deref() {
                None => {}
                Some(problem) if injection.has_started() => {
                    problems.push(format!("{}: {problem}", describe(injection)));
                }
                Some(problem) => not_started.entry(problem).or_default().push(describe(injection)),
            }
        }
        problems.extend(not_started.into_iter().map(|(problem, faults)| match faults.as_slice() {
            [fault] => format!("left out, {fault}: {problem}"),
            faults => format!("{} faults were left out: {problem}", faults.len()),
        }));
        problems.extend(self.judgement.untested.iter().map(|operation| format!("no {operation} succeeded under load")));
        problems
    }
}
