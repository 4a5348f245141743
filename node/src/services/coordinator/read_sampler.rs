//! Chooses the reads that skip the fast path and ask all replicas. These reads repair replicas that are behind, and measure
//! the latency of each replica.

use std::sync::atomic::{AtomicU32, Ordering};

/// One read in this number is chosen.
const INTERVAL: u32 = 16;
/// 2^32 divided by the golden ratio. Its multiples spread evenly without a period, so a client that reads the same keys
/// in a cycle sooner or later gets a full read of each key.
const STEP: u32 = 0x9e37_79b9;

#[derive(Debug, Default)]
pub struct ReadSampler(AtomicU32);

impl ReadSampler {
    pub fn chooses_next(&self) -> bool {
        self.0.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP) < u32::MAX / INTERVAL
    }
}
