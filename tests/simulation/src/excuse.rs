//! Counts the failed checks that a run has let pass, by reason. Each reason has a ceiling in a campaign, so that an excuse
//! cannot hide a regression.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};

/// A process has only one run.
static COUNTS: Mutex<BTreeMap<Excuse, u64>> = Mutex::new(BTreeMap::new());

/// A line of the report: what went wrong, and why the product allows it. Each excuse is a constant beside its check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Excuse(pub &'static str, pub Ceiling);

/// How much a correct product needs an excuse at most, in the kind of campaign that needs it most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ceiling {
    /// The share of the runs that need the excuse.
    pub percent: u8,
    /// The mean count in these runs.
    pub times: u64,
}

/// How often some runs have needed an excuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Need {
    pub runs: u64,
    pub times: u64,
    pub ceiling: Ceiling,
}

impl Excuse {
    /// Call this only if a check has failed, or has to be left out.
    pub fn count(self) {
        *COUNTS.lock().unwrap_or_else(PoisonError::into_inner).entry(self).or_default() += 1;
    }

    /// For a check that is repeated until the cluster has converged.
    pub fn count_once(self) {
        COUNTS.lock().unwrap_or_else(PoisonError::into_inner).insert(self, 1);
    }

    /// Counts the excuse if its reason holds, and returns whether it does.
    pub fn count_if(self, holds: bool) -> bool {
        if holds {
            self.count();
        }
        holds
    }
}

impl Ceiling {
    /// How many runs of a campaign may need the excuse. The margin for chance is four standard deviations, and three runs for
    /// the long tail of a rare excuse.
    pub fn runs(self, seeds: usize) -> u64 {
        let share = f64::from(self.percent) / 100.0;
        let expected = seeds as f64 * share;
        (expected + 4.0 * (expected * (1.0 - share)).sqrt()) as u64 + 3
    }

    /// How often all runs of a campaign together may need the excuse.
    pub fn total(self, seeds: usize) -> u64 {
        self.runs(seeds) * self.times
    }
}

impl Need {
    pub fn exceeds_ceiling(&self, seeds: usize) -> bool {
        self.runs > self.ceiling.runs(seeds) || self.times > self.ceiling.total(seeds)
    }
}

/// The excuses that this run has needed.
pub fn needs() -> BTreeMap<String, Need> {
    let counts = COUNTS.lock().unwrap_or_else(PoisonError::into_inner);
    let need = |(&Excuse(reason, ceiling), &times)| (String::from(reason), Need { runs: 1, times, ceiling });
    counts.iter().map(need).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excuse_exceeds_its_ceiling_in_too_many_runs_or_too_many_times() {
        let exceeds =
            |runs, times| Need { runs, times, ceiling: Ceiling { percent: 10, times: 5 } }.exceeds_ceiling(200);
        assert_eq!([exceeds(39, 195), exceeds(40, 40), exceeds(1, 196)], [false, true, true]);
    }

    #[test]
    fn the_margin_for_chance_shrinks_as_a_campaign_grows() {
        assert_eq!([2, 50, 200, 10_000].map(|seeds| Ceiling { percent: 5, times: 1 }.runs(seeds)), [4, 11, 25, 590]);
    }
}
