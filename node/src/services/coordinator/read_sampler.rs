//! Chooses the reads that skip the fast path and ask all replicas. These reads repair replicas that are behind, and measure
//! the latency of each replica.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::runtime::lock;

/// One read in this number is chosen.
const INTERVAL: u32 = 16;
/// The most reads that are chosen per second, because a full read costs as much as several fast reads. Anti-entropy
/// repairs the other keys.
const MAX_PER_SECOND: u32 = 100;
/// 2^32 divided by the golden ratio. Its multiples spread evenly without a period, so a client that reads the same keys
/// in a cycle sooner or later gets a full read of each key.
const STEP: u32 = 0x9e37_79b9;

#[derive(Debug, Default)]
pub struct ReadSampler {
    position: AtomicU32,
    /// A second of the node's uptime, and the number of reads that were due in that second.
    due: Mutex<(u64, u32)>,
}

impl ReadSampler {
    pub fn chooses_next(&self, uptime: impl FnOnce() -> Duration) -> bool {
        let is_due = self.position.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP) < u32::MAX / INTERVAL;
        is_due && self.count_in(uptime().as_secs()) <= MAX_PER_SECOND
    }

    fn count_in(&self, second: u64) -> u32 {
        let (counted_second, count) = &mut *lock(&self.due);
        if *counted_second < second {
            (*counted_second, *count) = (second, 0);
        }
        *count += 1;
        *count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_read_in_16_is_chosen_up_to_a_limit_for_each_second() {
        let sampler = ReadSampler::default();
        let chosen =
            |reads, second| (0..reads).filter(|_| sampler.chooses_next(|| Duration::from_secs(second))).count();
        assert_eq!(chosen(10_000, 0), 100);
        assert!((48..=52).contains(&chosen(800, 1)));
    }
}
