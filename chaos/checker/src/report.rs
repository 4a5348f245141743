//! Collects the results of the checks: counts all violations, and keeps the first ones with their timelines.

use crate::assertion::Assertion;
use crate::history::{Entry, History};
use crate::key_index::KeyIndex;
use crate::operation::ValueId;
use crate::timeline::Timeline;
use crate::verdict::{AssertionStats, Counts, MAX_VIOLATIONS_PER_ASSERTION, Verdict, Violation};

pub(crate) struct Report<'a> {
    history: &'a History,
    /// Indexed by assertion.
    tested: Vec<AssertionStats>,
    violations: Vec<Violation>,
    missed: u64,
}

impl<'a> Report<'a> {
    pub fn new(history: &'a History) -> Report<'a> {
        let untested = |assertion| AssertionStats { assertion, times: 0, violated: 0, excused: 0 };
        Report { history, tested: Assertion::ALL.map(untested).into(), violations: Vec::new(), missed: 0 }
    }

    pub fn value_name(&self, value: ValueId) -> String {
        self.history.value_name(value)
    }

    pub fn tested(&mut self, assertion: Assertion, times: usize) {
        self.of(assertion).times += times as u64;
    }

    pub fn excused(&mut self, assertion: Assertion) {
        self.of(assertion).excused += 1;
    }

    /// Counts reads without strict quorums that missed an acknowledged write.
    pub fn missed(&mut self, reads: u64) {
        self.missed += reads;
    }

    /// Records a violation. `what` is called only if the violation is kept and not merely counted.
    pub fn violated(
        &mut self,
        index: &KeyIndex<'_>,
        assertion: Assertion,
        culprits: &[&Entry],
        what: impl FnOnce() -> String,
    ) {
        if self.keeps(assertion) {
            let culprits: Vec<_> = culprits.iter().map(|entry| entry.number).collect();
            let timeline = Timeline::new(self.history, index, &culprits);
            let key = Some(index.key.clone());
            self.violations.push(Violation { assertion, key, what: what(), culprits, timeline });
        }
    }

    pub fn violated_without_key(&mut self, assertion: Assertion, what: impl FnOnce() -> String) {
        if self.keeps(assertion) {
            let (culprits, timeline) = (Vec::new(), Timeline::default());
            self.violations.push(Violation { assertion, key: None, what: what(), culprits, timeline });
        }
    }

    /// `violation` is called only if the violation is kept.
    pub fn violated_with(&mut self, assertion: Assertion, violation: impl FnOnce() -> Violation) {
        if self.keeps(assertion) {
            self.violations.push(violation());
        }
    }

    pub fn into_verdict(self) -> Verdict {
        let counts = Counts { missed: self.missed, ..self.history.counts() };
        Verdict { counts, tested: self.tested, violations: self.violations }
    }

    fn keeps(&mut self, assertion: Assertion) -> bool {
        let tested = self.of(assertion);
        tested.violated += 1;
        tested.violated <= MAX_VIOLATIONS_PER_ASSERTION as u64
    }

    fn of(&mut self, assertion: Assertion) -> &mut AssertionStats {
        &mut self.tested[assertion as usize]
    }
}
