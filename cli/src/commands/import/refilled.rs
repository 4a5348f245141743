//! Remembers a hash of the last value that this import has given to each key.
//!
//! A deleted key still knows the request ids of its records, and ignores them. Once the first record is restored, the key
//! looks as if a client had replaced the other records. The hash tells the two cases apart.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

/// A key is remembered until at least this many other keys were added. Both generations together take 18 MiB.
const GENERATION_KEYS: usize = 450_000;

#[derive(Default)]
pub struct RefilledKeys(Mutex<[HashMap<u64, u64>; 2]>);

impl RefilledKeys {
    pub fn add(&self, key: &[u8], value: &[u8]) {
        let mut generations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if generations[0].len() >= GENERATION_KEYS {
            generations.swap(0, 1);
            generations[0].clear();
        }
        generations[0].insert(xxh3_64(key), xxh3_64(value));
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.last_value(key).is_some()
    }

    /// Whether the key still has the last value of this import, so that no client has replaced that value.
    pub fn is_untouched<'a>(&self, key: &[u8], mut values: impl Iterator<Item = &'a Bytes>) -> bool {
        self.last_value(key).is_some_and(|last| values.any(|value| xxh3_64(value) == last))
    }

    fn last_value(&self, key: &[u8]) -> Option<u64> {
        let hash = xxh3_64(key);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().find_map(|keys| keys.get(&hash).copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_a_client_has_overwritten_is_not_refilled() {
        let keys = RefilledKeys::default();
        keys.add(b"k", b"imported");
        assert!(keys.is_untouched(b"k", [Bytes::from("imported")].iter()));
        assert!(!keys.is_untouched(b"k", [Bytes::from("of a client")].iter()));
    }
}
