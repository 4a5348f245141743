//! Which planned faults were injected, and when.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::plan::FaultSchedule;

/// Reported for steps that did not start in time.
pub const TOO_LATE: &str = "earlier faults took too long";

/// What happened to one step of the plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "InjectionRecord", into = "InjectionRecord")]
pub struct Injection {
    /// Index in [`FaultSchedule::steps`].
    pub step: usize,
    pub state: InjectionState,
    /// Why the step was not carried out as planned.
    pub problem: Option<String>,
}

/// Times are milliseconds since the start of the experiment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectionState {
    NotStarted,
    Active { from_ms: u64 },
    Ended { from_ms: u64, until_ms: u64 },
}

impl InjectionState {
    pub fn from_ms(self) -> Option<u64> {
        match self {
            InjectionState::NotStarted => None,
            InjectionState::Active { from_ms } | InjectionState::Ended { from_ms, .. } => Some(from_ms),
        }
    }

    pub fn until_ms(self) -> Option<u64> {
        match self {
            InjectionState::NotStarted | InjectionState::Active { .. } => None,
            InjectionState::Ended { until_ms, .. } => Some(until_ms),
        }
    }
}

impl Injection {
    pub fn has_started(&self) -> bool {
        self.state != InjectionState::NotStarted
    }

    /// Whether the fault was active at any time in this second.
    pub(crate) fn is_active_in(&self, second: usize) -> bool {
        let begin = second as u64 * 1000;
        self.state.from_ms().is_some_and(|from| from < begin + 1000)
            && self.state.until_ms().is_none_or(|until| until > begin)
    }
}

/// The form in `report.json`.
#[derive(Serialize, Deserialize)]
struct InjectionRecord {
    step: usize,
    from_ms: Option<u64>,
    until_ms: Option<u64>,
    problem: Option<String>,
}

impl From<InjectionRecord> for Injection {
    fn from(InjectionRecord { step, from_ms, until_ms, problem }: InjectionRecord) -> Injection {
        let state = match (from_ms, until_ms) {
            (None, _) => InjectionState::NotStarted,
            (Some(from_ms), None) => InjectionState::Active { from_ms },
            (Some(from_ms), Some(until_ms)) => InjectionState::Ended { from_ms, until_ms },
        };
        Injection { step, state, problem }
    }
}

impl From<Injection> for InjectionRecord {
    fn from(Injection { step, state, problem }: Injection) -> InjectionRecord {
        InjectionRecord { step, from_ms: state.from_ms(), until_ms: state.until_ms(), problem }
    }
}

/// Collects the injections of an experiment. Clones share them.
#[derive(Clone)]
pub struct InjectionLog {
    started: Instant,
    /// One for each step of the plan.
    entries: Arc<Mutex<Vec<Injection>>>,
}

impl InjectionLog {
    /// `started` is time 0 of the experiment.
    pub fn new(plan: &FaultSchedule, started: Instant) -> InjectionLog {
        let not_started = |step| Injection { step, state: InjectionState::NotStarted, problem: None };
        InjectionLog { started, entries: Arc::new(Mutex::new((0..plan.steps.len()).map(not_started).collect())) }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Injection>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// The current second of the experiment.
    pub fn second(&self) -> usize {
        usize::try_from(self.elapsed().as_secs()).unwrap_or(0)
    }

    /// The moment at which this much time of the experiment has passed.
    pub fn instant(&self, elapsed: Duration) -> Instant {
        self.started + elapsed
    }

    pub fn note_start(&self, step: usize) {
        let from_ms = self.now_ms();
        self.lock()[step].state = InjectionState::Active { from_ms };
    }

    pub fn note_end(&self, step: usize) {
        let until_ms = self.now_ms();
        let state = &mut self.lock()[step].state;
        *state = InjectionState::Ended { from_ms: state.from_ms().unwrap_or(until_ms), until_ms };
    }

    /// Marks a step as not started after all, because its fault never reached a node.
    pub fn withdraw_start(&self, step: usize) {
        self.lock()[step].state = InjectionState::NotStarted;
    }

    pub fn note_problem(&self, step: usize, problem: String) {
        self.lock()[step].problem = Some(problem);
    }

    /// Marks all steps that have not started as too late. Call this at the end of the experiment.
    pub fn note_missed_steps(&self) {
        for injection in self.lock().iter_mut().filter(|injection| !injection.has_started()) {
            injection.problem.get_or_insert_with(|| TOO_LATE.to_owned());
        }
    }

    pub fn entries(&self) -> Vec<Injection> {
        self.lock().clone()
    }

    pub fn started(&self) -> Vec<Injection> {
        self.lock().iter().filter(|injection| injection.has_started()).cloned().collect()
    }

    /// Descriptions of the faults that have started, except the `reported` steps. Adds their steps to `reported`.
    pub fn new_faults(&self, plan: &FaultSchedule, reported: &mut BTreeSet<usize>) -> Vec<String> {
        let mut new = self.entries();
        new.retain(|injection| injection.has_started() && reported.insert(injection.step));
        new.iter().map(|injection| plan.steps[injection.step].action.to_string()).collect()
    }

    /// Descriptions of the faults that are active now.
    pub fn active_faults(&self, plan: &FaultSchedule) -> Vec<String> {
        let entries = self.lock();
        let active = entries.iter().filter(|injection| matches!(injection.state, InjectionState::Active { .. }));
        active.map(|injection| plan.steps[injection.step].action.to_string()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_an_injection_survives_its_flat_json_form() {
        let states = [
            InjectionState::NotStarted,
            InjectionState::Active { from_ms: 5 },
            InjectionState::Ended { from_ms: 5, until_ms: 9 },
        ];
        for state in states {
            let injection = Injection { step: 1, state, problem: None };
            assert_eq!(Injection::from(InjectionRecord::from(injection.clone())), injection);
        }
    }
}
