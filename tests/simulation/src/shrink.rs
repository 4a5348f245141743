//! Reduces a failing run: removes faults, clients and operations as long as the run still fails in the same way.

use crate::arguments::{Reduction, SingleRun};
use crate::summary::Summary;

/// The search ends after this many runs.
const MAX_RUNS: usize = 80;

pub struct Shrunk {
    pub single: SingleRun,
    pub summary: Summary,
}

/// # Errors
/// If a process cannot be started.
pub fn shrink(failed: &Summary, single: &SingleRun) -> anyhow::Result<Shrunk> {
    let mut search = Search {
        smallest: Shrunk { single: single.clone(), summary: failed.clone() },
        caught_by: failed.caught_by.first().cloned(),
        runs: 0,
    };
    search.remove_faults(failed.planned_faults)?;
    search.remove_clients(failed.clients)?;
    search.remove_operations(failed.operations)?;
    search.remove_faults(failed.planned_faults)?;
    Ok(search.smallest)
}

struct Search {
    smallest: Shrunk,
    /// The assertion or invariant that a smaller run has to violate too. Assertions take precedence, so that shrinking
    /// does not trade a violation that clients can see for a violation that only the witness sees.
    caught_by: Option<String>,
    runs: usize,
}

impl Search {
    /// Runs a smaller variant. If it fails in the same way, it is the smallest so far.
    fn still_fails(&mut self, reduction: Reduction) -> anyhow::Result<bool> {
        if self.runs >= MAX_RUNS {
            return Ok(false);
        }
        self.runs += 1;
        let single = SingleRun { reduction, ..self.smallest.single.clone() };
        let summary = single.run_in_subprocess()?;
        let is_same_failure = self.caught_by.as_ref().is_some_and(|first| summary.caught_by.contains(first));
        if is_same_failure {
            self.smallest = Shrunk { single, summary };
        }
        Ok(is_same_failure)
    }

    fn reduction(&self) -> Reduction {
        self.smallest.single.reduction.clone()
    }

    fn remove_faults(&mut self, planned: usize) -> anyhow::Result<()> {
        if self.reduction().only_faults.is_none()
            && self.still_fails(Reduction { only_faults: Some(Vec::new()), ..self.reduction() })?
        {
            return Ok(());
        }
        let mut needed = self.reduction().only_faults.unwrap_or_else(|| (0..planned).collect());
        for number in needed.clone() {
            let without: Vec<usize> = needed.iter().copied().filter(|other| *other != number).collect();
            if self.still_fails(Reduction { only_faults: Some(without.clone()), ..self.reduction() })? {
                needed = without;
            }
        }
        Ok(())
    }

    fn remove_clients(&mut self, count: usize) -> anyhow::Result<()> {
        for clients in 1..count {
            if self.still_fails(Reduction { clients: Some(clients), ..self.reduction() })? {
                break;
            }
        }
        Ok(())
    }

    /// Finds the fewest operations that still fail, by binary search.
    fn remove_operations(&mut self, count: usize) -> anyhow::Result<()> {
        let (mut too_few, mut enough) = (0, count);
        while enough - too_few > 1 {
            let middle = too_few + (enough - too_few) / 2;
            if self.still_fails(Reduction { operations: Some(middle), ..self.reduction() })? {
                enough = middle;
            } else {
                too_few = middle;
            }
        }
        Ok(())
    }
}
