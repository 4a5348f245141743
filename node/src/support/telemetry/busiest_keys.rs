//! The keys with the most requests, in constant memory: the algorithm of Misra and Gries ("Finding repeated elements", 1982).
//!
//! Up to [`COUNTERS`] keys are tracked, each with a weight. A request for a tracked key raises its weight. A request
//! for any other key lowers all weights, and keys whose weight reaches zero are evicted. This finds every key that gets
//! more than one in [`COUNTERS`] requests.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_core::name::ObjectKey;
use starling_core::range::group_key;
use starling_core::token::Token;
use starling_proto::control::{BusiestKeys, BusyKey};

use crate::runtime::lock;

const COUNTERS: usize = 64;
/// The length of a counting window. Reports cover the current and the previous window.
const WINDOW: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct KeyCounts(Mutex<Windows>);

#[derive(Default)]
struct Windows {
    present: Option<Window>,
    previous: Option<Window>,
}

struct Window {
    began: Instant,
    counted: Vec<Counted>,
}

struct Counted {
    token: Token,
    weight: u64,
    /// The requests counted since the key began to be tracked.
    busy: BusyKey,
}

impl KeyCounts {
    /// Counts a request. Skips it if another thread holds the lock, so that requests never wait here.
    ///
    /// A request for an ordered key also counts for its group, because one set of replicas serves the whole group.
    pub fn note(&self, key: &ObjectKey, is_write: bool, now: Instant) {
        let group = group_key(key).filter(|group| group != key);
        if let Ok(mut windows) = self.0.try_lock() {
            let window = windows.advance(now);
            group.iter().chain([key]).for_each(|key| window.note(key, is_write));
        }
    }

    pub fn busiest(&self, now: Instant) -> BusiestKeys {
        let mut windows = lock(&self.0);
        windows.advance(now);
        let both = || windows.previous.iter().chain(&windows.present);
        let window = both().map(|window| now.saturating_duration_since(window.began)).max().unwrap_or_default();
        // Omit keys with a single request: they are not busy, and only happened to find a free counter.
        let keys = both().flat_map(|window| &window.counted).map(|counted| &counted.busy);
        BusiestKeys { window, keys: keys.filter(|busy| busy.reads + busy.writes > 1).cloned().collect() }
    }
}

impl Windows {
    fn advance(&mut self, now: Instant) -> &mut Window {
        let age = |window: &Window| now.saturating_duration_since(window.began);
        if let Some(ended) = self.present.take_if(|window| age(window) >= WINDOW) {
            self.previous = Some(ended).filter(|window| age(window) < 2 * WINDOW);
        }
        self.present.get_or_insert_with(|| Window { began: now, counted: Vec::new() })
    }
}

impl Window {
    fn note(&mut self, key: &ObjectKey, is_write: bool) {
        let (token, reads, writes) = (Token::of(key), u64::from(!is_write), u64::from(is_write));
        if let Some(counted) = self.counted.iter_mut().find(|counted| counted.token == token) {
            counted.weight += 1;
            counted.busy.reads += reads;
            counted.busy.writes += writes;
        } else if self.counted.len() < COUNTERS {
            self.counted.push(Counted { token, weight: 1, busy: BusyKey { key: key.clone(), reads, writes } });
        } else {
            self.counted.retain_mut(|counted| {
                counted.weight -= 1;
                counted.weight > 0
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: impl ToString) -> ObjectKey {
        ObjectKey::new("b".parse().unwrap(), name.to_string()).unwrap()
    }

    #[test]
    fn a_busy_key_is_found_among_many_rare_ones() {
        let (counts, now) = (KeyCounts::default(), Instant::now());
        for number in 0..10_000 {
            counts.note(&key(number), false, now);
            if number % 20 == 0 {
                counts.note(&key("busy"), number % 100 == 0, now);
            }
        }
        assert_eq!(counts.busiest(now).keys, [BusyKey { key: key("busy"), reads: 400, writes: 100 }]);
    }

    #[test]
    fn a_busy_group_is_found_although_each_of_its_keys_is_rare() {
        let (counts, now) = (KeyCounts::default(), Instant::now());
        let bucket = key("k").bucket().clone().with_type(starling_core::name::BucketType::Ordered);
        let key = |name: String| ObjectKey::new(bucket.clone(), name).unwrap();
        (0..1_000).for_each(|number| counts.note(&key(format!("g/{number}")), true, now));
        counts.note(&key("g/".into()), false, now);
        assert_eq!(counts.busiest(now).keys, [BusyKey { key: key("g/".into()), reads: 1, writes: 1_000 }]);
    }

    #[test]
    fn requests_are_forgotten_after_two_windows() {
        let (counts, start) = (KeyCounts::default(), Instant::now());
        (0..2).for_each(|_| counts.note(&key("busy"), false, start));
        let later = counts.busiest(start + WINDOW);
        assert_eq!((later.keys.len(), later.window), (1, WINDOW));
        assert!(counts.busiest(start + 2 * WINDOW).keys.is_empty());
    }
}
