//! Remembers a hash of the last value that this import has given to each key.
//!
//! A deleted key remembers the request ids of its records, so it ignores a second import of those records. The import
//! writes them again with new ids, unless a client has written the key since the delete. If a key has several records,
//! the first restored record looks like a client's write. The hash shows that this import wrote the value.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A key is remembered until at least this many other keys were added. Both generations together take 18 MiB.
const GENERATION_KEYS: usize = 450_000;
/// The Bloom filter of forgotten keys. With 10 million keys, it has 0.5 % false positives.
const FILTER_BYTES: usize = 16 << 20;

#[derive(Default)]
pub struct LastValues(Mutex<Hashes>);

#[derive(Default)]
struct Hashes {
    generations: [HashMap<u64, u64>; 2],
    forgotten: Vec<u8>,
}

/// Who has written the present value of a key.
#[derive(Debug, PartialEq, Eq)]
pub enum Writer {
    ThisImport,
    Other,
    Unknown,
}

impl LastValues {
    pub fn add(&self, key: &[u8], value: &[u8]) {
        let Hashes { generations, forgotten } = &mut *self.lock();
        if generations[0].len() >= GENERATION_KEYS {
            generations.swap(0, 1);
            forgotten.resize(FILTER_BYTES, 0);
            generations[0].drain().flat_map(|(key, _)| filter_bits(key)).for_each(|(at, bit)| forgotten[at] |= bit);
        }
        generations[0].insert(xxh3_64(key), xxh3_64(value));
    }

    pub fn may_contain(&self, key: &[u8]) -> bool {
        let (hashes, key) = (self.lock(), xxh3_64(key));
        hashes.last_value(key).is_some() || hashes.may_have_forgotten(key)
    }

    pub fn writer_of<'a>(&self, key: &[u8], mut values: impl Iterator<Item = &'a Bytes>) -> Writer {
        let (hashes, key) = (self.lock(), xxh3_64(key));
        match hashes.last_value(key) {
            Some(last) if values.any(|value| xxh3_64(value) == last) => Writer::ThisImport,
            None if hashes.may_have_forgotten(key) => Writer::Unknown,
            Some(_) | None => Writer::Other,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Hashes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Hashes {
    fn last_value(&self, key: u64) -> Option<u64> {
        self.generations.iter().find_map(|keys| keys.get(&key).copied())
    }

    fn may_have_forgotten(&self, key: u64) -> bool {
        filter_bits(key).all(|(at, bit)| self.forgotten.get(at).is_some_and(|byte| byte & bit != 0))
    }
}

/// The position of the byte and the mask, for each of a key's bits.
fn filter_bits(key: u64) -> impl Iterator<Item = (usize, u8)> {
    let hashes = (0..4).map(move |seed| xxh3_64_with_seed(&key.to_le_bytes(), seed) as usize);
    hashes.map(|hash| (hash / 8 % FILTER_BYTES, 1 << (hash % 8)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writer_of_a_key_is_known_until_the_key_is_forgotten() {
        let keys = LastValues::default();
        let writer = |key: &[u8], value: &'static str| keys.writer_of(key, [Bytes::from(value)].iter());
        keys.add(b"k", b"imported");
        assert_eq!([writer(b"k", "imported"), writer(b"k", "of a client")], [Writer::ThisImport, Writer::Other]);
        (0..2 * GENERATION_KEYS).for_each(|key| keys.add(&key.to_le_bytes(), b""));
        assert_eq!([writer(b"k", "imported"), writer(b"other", "imported")], [Writer::Unknown, Writer::Other]);
    }
}
