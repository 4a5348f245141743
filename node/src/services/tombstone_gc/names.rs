//! Tombstone GC for the homes of named transactions, which wait neither for `expiry_margin` nor for `reap_after`.
//!
//! A home has no value. The index lists it among the expired values, at the time of its creation. The ages here only
//! save futile reads and check the leader's clock: the chosen state says whether a home may be removed (R47).

use std::time::Duration;

use starling_core::expiry::CLOCK_PRECISION;
use starling_core::name::ObjectKey;
use starling_core::strict::retry_window;
use starling_core::tombstone_gc::ExpiryCutoff;
use starling_core::transaction::Transaction;
use starling_core::wall::WallTime;

use crate::config::Config;

/// The leader waits this much longer than the members. A home keeps its name for twice [`CLOCK_PRECISION`] beyond the
/// name's TTL.
const LEADER_DELAY: Duration = CLOCK_PRECISION.saturating_mul(3);

/// An entry of the index of expired values.
pub type Entry = (WallTime, ObjectKey);

/// What this node agrees to remove.
#[derive(Debug, Clone, Copy)]
pub struct Cutoffs {
    pub values: ExpiryCutoff,
    names: ExpiryCutoff,
}

impl Cutoffs {
    /// `can_measure` says whether the clock has been reliable for long enough to measure an age.
    pub fn new(wall: WallTime, can_measure: impl Fn(Duration) -> bool, config: &Config) -> Cutoffs {
        let cutoff = |age| if can_measure(age) { ExpiryCutoff::By(wall.before(age)) } else { ExpiryCutoff::Unknown };
        let name_age = config.transaction_name_ttl.max(retry_window(config.reap_after));
        Cutoffs { values: cutoff(config.expiry_margin), names: cutoff(name_age) }
    }

    pub fn of(self, key: &ObjectKey) -> ExpiryCutoff {
        if is_name(key) { self.names } else { self.values }
    }

    /// The latest creation time of a name that a leader takes into a round.
    pub fn names_due_by(self) -> Option<WallTime> {
        self.names.by().map(|by| by.before(LEADER_DELAY))
    }
}

/// The names that are due lie among all values that have expired within `expiry_margin`. So a search begins at the first
/// name that the previous search has met. If a repair brings an older name, the search for expired values finds it later.
#[derive(Default)]
pub struct NameSearch {
    skipped: Option<Entry>,
    has_met_name: bool,
}

impl NameSearch {
    /// The entry after which to search. `searched` is the last entry of the search for expired values.
    pub fn begin(&mut self, searched: Option<Entry>) -> Option<Entry> {
        self.has_met_name = false;
        searched.max(self.skipped.clone())
    }

    pub fn note(&mut self, entry: &Entry) {
        self.has_met_name |= is_name(&entry.1);
        if !self.has_met_name {
            self.skipped = Some(entry.clone());
        }
    }
}

pub fn is_name(key: &ObjectKey) -> bool {
    Transaction::names_are_stored_in(key.bucket())
}

#[cfg(test)]
mod tests {
    use starling_core::name::{BucketName, BucketType};

    use super::*;
    use crate::config::Settings;

    fn key_in(bucket: &str) -> ObjectKey {
        ObjectKey::new(bucket.parse::<BucketName>().unwrap().with_type(BucketType::OrderedStrict), "k").unwrap()
    }

    #[test]
    fn by_default_a_name_waits_ten_minutes_and_a_value_waits_a_day() {
        let flags = std::iter::once(("name".to_owned(), "n1".to_owned()));
        let config = Config::from_settings(&Settings::collect(None, std::iter::empty(), flags)).unwrap();
        let now = WallTime(1 << 40);
        let age = |bucket| Cutoffs::new(now, |_| true, &config).of(&key_in(bucket)).by().unwrap().until(now).as_secs();
        assert_eq!(["$transactions", "orders"].map(age), [600, 86_400]);
        assert_eq!(Cutoffs::new(now, |_| false, &config).names_due_by(), None);
    }

    #[test]
    fn a_search_skips_only_the_values_before_the_first_remaining_name() {
        let [first, name, last] =
            [(1, "orders"), (2, "$transactions"), (3, "orders")].map(|(at, bucket)| (WallTime(at), key_in(bucket)));
        let mut search = NameSearch::default();
        [&first, &name, &last].into_iter().for_each(|entry| search.note(entry));
        assert_eq!(search.begin(None), Some(first.clone()));
        search.note(&last);
        assert_eq!(search.begin(Some(first)), Some(last));
    }
}
