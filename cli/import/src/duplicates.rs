//! Counts the records that repeat the key of an earlier record.

use std::collections::HashSet;

use xxhash_rust::xxh3::xxh3_64;

/// The hashes of this many keys fit into a table of 18 MiB. A further key is remembered only until the next record, which
/// still finds all duplicates in a file that is grouped by key.
pub const REMEMBERED_KEYS: usize = 1_800_000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Duplicates {
    pub records: u64,
    pub first_file: Option<String>,
    pub first_line: Option<u64>,
    /// The file has more than [`REMEMBERED_KEYS`] keys, so it may have more duplicates.
    pub is_lower_bound: bool,
}

pub struct SeenKeys {
    hashes: HashSet<u64>,
    limit: usize,
    previous: Option<u64>,
    pub duplicates: Duplicates,
}

impl SeenKeys {
    pub fn new(limit: usize) -> SeenKeys {
        SeenKeys { hashes: HashSet::new(), limit, previous: None, duplicates: Duplicates::default() }
    }

    pub fn add(&mut self, key: &[u8], file: Option<&str>, line: u64) {
        let hash = xxh3_64(key);
        if self.previous.replace(hash) == Some(hash) || self.hashes.contains(&hash) {
            self.duplicates.records += 1;
            if self.duplicates.records == 1 {
                self.duplicates.first_file = file.map(str::to_owned);
                self.duplicates.first_line = Some(line);
            }
        } else if self.hashes.len() < self.limit {
            self.hashes.insert(hash);
        } else {
            self.duplicates.is_lower_bound = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_is_exact_up_to_the_limit_and_a_lower_bound_beyond_it() {
        for (limit, records, is_lower_bound) in [(3, 3, false), (2, 2, true)] {
            let mut seen = SeenKeys::new(limit);
            b"abccac".chunks(1).zip(1..).for_each(|(key, line)| seen.add(key, None, line));
            assert_eq!(seen.duplicates, Duplicates { records, first_file: None, first_line: Some(4), is_lower_bound });
            assert_eq!(seen.hashes.len(), limit);
        }
    }
}
