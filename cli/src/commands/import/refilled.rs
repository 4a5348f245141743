//! Remembers the keys whose values all come from this import.
//!
//! A deleted key still knows the request ids of its records, and ignores them. Once the first record is restored, the key
//! looks as if a client had replaced the other records. This set tells the two cases apart.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

/// A key is remembered until at least this many other keys were added. Both generations together take 18 MiB.
const GENERATION_KEYS: usize = 900_000;

#[derive(Default)]
pub struct RefilledKeys(Mutex<[HashSet<u64>; 2]>);

impl RefilledKeys {
    pub fn add(&self, key: &[u8]) {
        let mut generations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if generations[0].len() >= GENERATION_KEYS {
            generations.swap(0, 1);
            generations[0].clear();
        }
        generations[0].insert(xxh3_64(key));
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        let hash = xxh3_64(key);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|keys| keys.contains(&hash))
    }
}
