//! The names of the keys.

use bytes::Bytes;

/// In an ordered bucket, the last digits of a name are its sort key. So a group has 1,000 keys.
const SORT_KEY_DIGITS: usize = 3;

/// Keys such as `4f9c02-00000001`. The prefix identifies the run that preloaded them. Operations refer to a key by its
/// index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeySet {
    prefix: String,
    count: u64,
    /// One entry for each skipped number: how many keys come before it. In ascending order.
    gaps: Vec<u64>,
}

impl KeySet {
    /// Keys with the numbers from 0 to `count`.
    pub fn new(prefix: String, count: u64) -> KeySet {
        KeySet { prefix, count, gaps: Vec::new() }
    }

    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// How many numbers were skipped.
    pub fn left_out(&self) -> usize {
        self.gaps.len()
    }

    /// Adds a key with the next number.
    pub fn add(&mut self) {
        self.count += 1;
    }

    /// Leaves out the next number.
    pub fn skip(&mut self) {
        self.gaps.push(self.count);
    }

    /// The name of the key with this index. Indices from [`KeySet::count`] upward belong to keys that the run inserts.
    /// Their numbers continue after the last preloaded key.
    pub fn name(&self, index: u64) -> Bytes {
        let skipped = self.gaps.partition_point(|keys_before| *keys_before <= index);
        name(&self.prefix, index + skipped as u64)
    }
}

pub fn name(prefix: &str, number: u64) -> Bytes {
    format!("{prefix}-{number:08}").into()
}

/// The group and the sort key that a name has in an ordered bucket.
pub fn split(name: &Bytes) -> (Bytes, Bytes) {
    let end_of_group = name.len().saturating_sub(SORT_KEY_DIGITS);
    (name.slice(..end_of_group), name.slice(end_of_group..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_without_a_key_are_skipped() {
        let mut keys = KeySet::new("4f9c02".to_owned(), 0);
        for has_key in [false, true, true, false, false, true, false] {
            if has_key { keys.add() } else { keys.skip() }
        }
        let names: Vec<Bytes> = (0..5).map(|index| keys.name(index)).collect();
        let expected = [1, 2, 5, 7, 8].map(|number| name("4f9c02", number));
        assert_eq!(names, expected, "the last two are inserted");
        assert_eq!((keys.count(), keys.left_out()), (3, 4));
        assert_eq!(names[0], "4f9c02-00000001");
    }
}
