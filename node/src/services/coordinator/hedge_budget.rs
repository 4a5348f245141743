//! The budget for hedges (speculative retries to a further replica): on average at most one per ten requests. Hedging
//! helps against one slow node. When all nodes are slow, hedging would only add load.

use std::sync::atomic::{AtomicI64, Ordering};

/// Units: tenths of a hedge.
const PER_REQUEST: i64 = 1;
const PER_HEDGE: i64 = 10;
const MAX: i64 = 100 * PER_HEDGE;

#[derive(Debug)]
pub struct HedgeBudget(AtomicI64);

impl Default for HedgeBudget {
    fn default() -> Self {
        HedgeBudget(AtomicI64::new(MAX))
    }
}

impl HedgeBudget {
    /// Adds a request's share. Returns whether the request may hedge.
    pub fn earn(&self) -> bool {
        let before = self.0.fetch_add(PER_REQUEST, Ordering::Relaxed);
        if before >= MAX {
            self.0.store(MAX, Ordering::Relaxed);
        }
        before >= PER_HEDGE
    }

    pub fn spend(&self, hedges: usize) {
        let hedges = i64::try_from(hedges).unwrap_or(i64::MAX / PER_HEDGE);
        self.0.fetch_sub(hedges * PER_HEDGE, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hedges_run_out_and_come_back_with_requests() {
        let budget = HedgeBudget::default();
        assert!(budget.earn());
        budget.spend(101);
        assert!(!budget.earn());
        let until = (0..100).position(|_| budget.earn());
        assert!(until.is_some_and(|requests| requests > 5));
    }

    #[test]
    fn a_quiet_time_saves_no_more_than_the_reserve() {
        let budget = HedgeBudget::default();
        assert!((0..1001).all(|_| budget.earn()));
        budget.spend(100);
        assert_eq!((0..100).position(|_| budget.earn()), Some(10));
    }
}
