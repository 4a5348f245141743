//! Counts the failed checks that a run has let pass, by reason. The reports show the counts, so that an excuse cannot
//! hide a large part of the tests unnoticed.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// A process has only one run.
static COUNTS: Mutex<BTreeMap<Excuse, u64>> = Mutex::new(BTreeMap::new());

/// A line of the report: what went wrong, and why the product allows it. Each excuse is a constant beside its check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Excuse(pub &'static str);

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

/// How often the run has needed each excuse.
pub fn counts() -> BTreeMap<String, u64> {
    let counts = COUNTS.lock().unwrap_or_else(PoisonError::into_inner);
    counts.iter().map(|(Excuse(reason), count)| ((*reason).to_owned(), *count)).collect()
}
