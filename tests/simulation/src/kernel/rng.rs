//! All random numbers of a run, derived from its seed.
//!
//! Whatever a process would get from the operating system (ids, jitter, hash keys, the choices of gossip) comes from
//! one generator. The simulator itself uses a separate generator for each purpose, so a run with fewer faults still has
//! the same network and the same clients.

use std::sync::atomic::{AtomicU64, Ordering};

use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;

/// A portable algorithm, so that a seed gives the same run on every platform and with every version of `rand`.
pub type SimRng = Xoshiro256PlusPlus;

/// The increment of SplitMix64 (Steele, Lea, Flood: "Fast splittable pseudorandom number generators", 2014).
const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

static SYSTEM: AtomicU64 = AtomicU64::new(0);

/// Seeds the generator behind `getrandom`.
pub fn seed_system_rng(seed: u64) {
    SYSTEM.store(mix(seed ^ GAMMA), Ordering::SeqCst);
}

/// The generator for one purpose of the simulation.
pub fn rng_for(seed: u64, purpose: &str) -> SimRng {
    SimRng::seed_from_u64(mix(seed) ^ xxhash_rust::xxh3::xxh3_64(purpose.as_bytes()))
}

/// The next eight bytes of `getrandom`.
pub(super) fn next_system_random() -> u64 {
    mix(SYSTEM.fetch_add(GAMMA, Ordering::SeqCst))
}

fn mix(state: u64) -> u64 {
    let z = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}
