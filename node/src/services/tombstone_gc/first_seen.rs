//! The age of tombstones whose timestamps are in the future.
//!
//! If the clock of one node was far ahead, all later timestamps of the cluster are ahead too, until the real time has
//! caught up. Such timestamps say nothing about the age of a tombstone. So the age counts from when this node first
//! found the tombstone, by the monotonic clock. A restart resets the age.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use starling_core::hlc::Hlc;
use starling_core::name::ObjectKey;

/// Maximum number of tombstones that are remembered for a partition. Further tombstones begin to age only when there is
/// room for them.
const MAX_REMEMBERED: usize = 4096;

/// When the tombstones of one partition were first found, by the hash of key and timestamp. Each search of the
/// partition forgets the tombstones that it does not find again.
#[derive(Default)]
pub struct FirstSeen {
    last_search: BTreeMap<u64, Duration>,
    this_search: BTreeMap<u64, Duration>,
}

impl FirstSeen {
    /// How long this node has known a tombstone. `uptime` is the time since the node started.
    pub fn age(&mut self, key: &ObjectKey, since: Hlc, uptime: Duration) -> Duration {
        let mut hasher = DefaultHasher::new();
        (key, since).hash(&mut hasher);
        let id = hasher.finish();
        let first = self.last_search.get(&id).copied().unwrap_or(uptime);
        if self.this_search.len() < MAX_REMEMBERED {
            self.this_search.insert(id, first);
        }
        uptime.saturating_sub(first)
    }

    /// Call this after the last tombstone of the partition.
    pub fn end_search(&mut self) {
        self.last_search = std::mem::take(&mut self.this_search);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: impl ToString) -> ObjectKey {
        ObjectKey::new("carts".parse().unwrap(), name.to_string()).unwrap()
    }

    #[test]
    fn the_age_counts_from_the_first_search_that_found_the_tombstone() {
        let (mut seen, second) = (FirstSeen::default(), Duration::from_secs(1));
        for (uptime, age) in [(5, 0), (6, 1), (9, 4)] {
            assert_eq!(seen.age(&key("a"), Hlc(1), second * uptime), second * age);
            seen.end_search();
        }
        assert_eq!(seen.age(&key("a"), Hlc(2), second * 9), Duration::ZERO, "the key was deleted again");
        seen.end_search();
        assert_eq!(seen.age(&key("a"), Hlc(1), second * 10), Duration::ZERO, "it was gone in between");
    }

    #[test]
    fn tombstones_beyond_the_limit_wait_until_others_are_gone() {
        let (mut seen, second) = (FirstSeen::default(), Duration::from_secs(1));
        let mut search = |keys: std::ops::Range<usize>, uptime: u32| {
            let ages: Vec<Duration> = keys.map(|name| seen.age(&key(name), Hlc(1), second * uptime)).collect();
            seen.end_search();
            ages
        };
        search(0..MAX_REMEMBERED + 1, 1);
        let ages = search(0..MAX_REMEMBERED + 1, 2);
        assert_eq!(ages.iter().filter(|age| **age == second).count(), MAX_REMEMBERED);
        assert_eq!(ages.last(), Some(&Duration::ZERO));
        search(1..MAX_REMEMBERED + 1, 3);
        assert_eq!(search(1..MAX_REMEMBERED + 1, 4).last(), Some(&second));
    }
}
