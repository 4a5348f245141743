//! The balances that the acknowledged transfers must have left. The total alone would not reveal a lost or a repeated
//! transfer.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use anyhow::ensure;

use crate::systems::{OPENING_BALANCE, Outcome};

pub struct Ledger {
    balances: Vec<AtomicI64>,
    failures: AtomicU64,
}

impl Ledger {
    pub fn new(accounts: u64) -> Ledger {
        let balances = (0..accounts).map(|_| AtomicI64::new(OPENING_BALANCE.into())).collect();
        Ledger { balances, failures: AtomicU64::new(0) }
    }

    pub fn accounts(&self) -> u64 {
        self.balances.len() as u64
    }

    /// Includes the failures during warm-ups.
    pub fn failures(&self) -> u64 {
        self.failures.load(Relaxed)
    }

    pub fn record(&self, from: u64, to: u64, outcome: &Outcome) {
        if outcome.is_ok() {
            self.balances[from as usize].fetch_sub(1, Relaxed);
            self.balances[to as usize].fetch_add(1, Relaxed);
        } else {
            self.failures.fetch_add(1, Relaxed);
        }
    }

    /// A failed transfer may have committed, so it explains a difference of 1 in two accounts.
    pub fn check(&self, stored: &[i64]) -> anyhow::Result<()> {
        let (total, expected) = (stored.iter().sum::<i64>(), self.accounts() as i64 * i64::from(OPENING_BALANCE));
        ensure!(total == expected, "the total of the accounts is {total} instead of {expected}");
        let pairs = stored.iter().zip(&self.balances);
        let difference: u64 = pairs.map(|(stored, known)| stored.abs_diff(known.load(Relaxed))).sum();
        let failures = self.failures();
        ensure!(difference <= 2 * failures, "the balances are off by {difference} after {failures} failed transfers");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::systems::failed;

    #[test]
    fn a_partial_a_lost_and_a_repeated_transfer_fail_the_check() {
        let ledger = Ledger::new(2);
        let passes = |changes: [i32; 2]| ledger.check(&changes.map(|by| i64::from(OPENING_BALANCE + by))).is_ok();
        ledger.record(0, 1, &Ok(()));
        assert_eq!([[-1, 1], [-1, 0], [0, 0], [-2, 2]].map(passes), [true, false, false, false]);
        ledger.record(0, 1, &Err(failed("the outcome is unknown")));
        assert_eq!([[-1, 1], [-2, 2], [-2, 1], [-3, 3]].map(passes), [true, true, false, false]);
    }
}
