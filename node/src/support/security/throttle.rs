//! Limits the rate of attempts for each of many keys: the generic cell rate algorithm.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

/// The most keys with recent attempts. At the limit, attempts of further keys are refused.
const MAX_KEYS: usize = 65_536;

pub struct Throttle<K> {
    /// The number of attempts that are allowed in a burst.
    burst: u32,
    /// The time between further attempts.
    interval: Duration,
    /// For each key, the time at which its past attempts no longer count.
    clear_at: HashMap<K, Instant>,
    next_sweep: Option<Instant>,
}

impl<K: Hash + Eq> Throttle<K> {
    pub fn new(burst: u32, interval: Duration) -> Throttle<K> {
        Throttle { burst, interval, clear_at: HashMap::new(), next_sweep: None }
    }

    pub fn is_exhausted(&self, key: &K, now: Instant) -> bool {
        self.clear_at.get(key).is_some_and(|clear_at| *clear_at + self.interval > now + self.interval * self.burst)
    }

    pub fn is_full(&self) -> bool {
        self.clear_at.len() >= MAX_KEYS
    }

    /// Counts an attempt, if it is allowed.
    pub fn take(&mut self, key: K, now: Instant) -> bool {
        self.sweep(now);
        if self.is_exhausted(&key, now) || (self.is_full() && !self.clear_at.contains_key(&key)) {
            return false;
        }
        let clear_at = self.clear_at.entry(key).or_insert(now);
        *clear_at = now.max(*clear_at) + self.interval;
        true
    }

    /// Refunds one attempt.
    pub fn give_back(&mut self, key: &K) {
        if let Some(clear_at) = self.clear_at.get_mut(key) {
            *clear_at -= self.interval;
        }
    }

    fn sweep(&mut self, now: Instant) {
        if self.next_sweep.is_none_or(|next| next <= now) {
            self.clear_at.retain(|_, clear_at| *clear_at > now);
            self.next_sweep = Some(now + self.interval * self.burst);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_burst_is_followed_by_one_attempt_in_each_interval() {
        let (mut throttle, now) = (Throttle::new(3, SECOND), Instant::now());
        let mut allowed = |key, at| (0..10).filter(|_| throttle.take(key, at)).count();
        assert_eq!([allowed("a", now), allowed("b", now), allowed("a", now + SECOND)], [3, 3, 1]);
        assert_eq!(allowed("a", now + 100 * SECOND), 3);
    }

    #[test]
    fn attempts_that_are_given_back_do_not_count() {
        let (mut throttle, now) = (Throttle::new(1, SECOND), Instant::now());
        for _ in 0..10 {
            assert!(throttle.take("a", now));
            throttle.give_back(&"a");
        }
    }

    #[test]
    fn a_full_table_refuses_new_keys_until_the_old_ones_are_forgiven() {
        let (mut throttle, now) = (Throttle::new(1, SECOND), Instant::now());
        assert_eq!((0..MAX_KEYS + 5).filter(|key| throttle.take(*key, now)).count(), MAX_KEYS);
        assert!(throttle.take(usize::MAX, now + SECOND));
    }
}
