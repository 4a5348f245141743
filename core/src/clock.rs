//! Histories, dots and clocks: the version vectors behind dotted version vectors.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::codec;
use crate::ids::{Birth, DirectoryId};

/// An unbroken sequence of writes that one data directory coordinated for one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct History {
    pub directory: DirectoryId,
    pub birth: Birth,
}

/// The identity of one write: its number in its history, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    pub history: History,
    pub counter: u64,
}

impl fmt::Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}:{}", self.history.directory, self.history.birth, self.counter)
    }
}

/// A version vector: for each history, the number of its writes that are covered.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "UncheckedClock")]
pub struct Clock(
    /// Ascending by history.
    Counters,
);

/// Most keys have had one or two coordinators. Their clocks need no allocation.
type Counters = SmallVec<(History, u64), 2>;

#[derive(Deserialize)]
struct UncheckedClock(#[serde(deserialize_with = "codec::short_list")] Counters);

/// The error for a clock with a counter of 0. Such entries are forbidden, so that equal sets of dots always have equal
/// clocks.
#[derive(Debug, thiserror::Error)]
#[error("a clock has a counter of 0")]
pub struct InvalidClock;

impl TryFrom<BTreeMap<History, u64>> for Clock {
    type Error = InvalidClock;

    fn try_from(counters: BTreeMap<History, u64>) -> Result<Self, InvalidClock> {
        UncheckedClock(counters.into_iter().collect()).try_into()
    }
}

impl TryFrom<UncheckedClock> for Clock {
    type Error = InvalidClock;

    fn try_from(UncheckedClock(counters): UncheckedClock) -> Result<Self, InvalidClock> {
        if !counters.is_sorted_by(|one, next| one.0 < next.0) {
            return BTreeMap::from_iter(counters).try_into();
        }
        if counters.iter().all(|(_, counter)| *counter > 0) { Ok(Clock(counters)) } else { Err(InvalidClock) }
    }
}

impl Clock {
    /// The highest counter of this history that the clock covers; 0 if it covers none.
    pub fn counter(&self, history: &History) -> u64 {
        self.find(history).map_or(0, |at| self.0[at].1)
    }

    pub fn covers(&self, dot: &Dot) -> bool {
        self.counter(&dot.history) >= dot.counter
    }

    /// Whether this clock covers every dot that `other` covers.
    pub fn covers_all(&self, other: &Clock) -> bool {
        other.0.iter().all(|(history, counter)| self.counter(history) >= *counter)
    }

    /// Adds all dots that `other` covers.
    pub fn merge(&mut self, other: &Clock) {
        for (history, counter) in &other.0 {
            self.advance(*history, *counter);
        }
    }

    /// Adds the dots of a history up to `counter`. A counter of 0 adds no entry.
    pub fn advance(&mut self, history: History, counter: u64) {
        match self.find(&history) {
            Ok(at) => self.0[at].1 = self.0[at].1.max(counter),
            Err(_) if counter == 0 => {}
            Err(at) => self.0.insert(at, (history, counter)),
        }
    }

    /// Removes a dot and all later dots of its history.
    pub fn remove_from(&mut self, dot: &Dot) {
        if self.covers(dot) {
            self.0.retain(|(history, _)| *history != dot.history);
            self.advance(dot.history, dot.counter.saturating_sub(1));
        }
    }

    pub fn entries(&self) -> impl Iterator<Item = (&History, u64)> {
        self.0.iter().map(|(history, counter)| (history, *counter))
    }

    /// Number of histories. It determines the encoded size.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The index of a history, or the index at which it would be inserted.
    fn find(&self, history: &History) -> Result<usize, usize> {
        self.0.binary_search_by_key(history, |(history, _)| *history)
    }
}

impl FromIterator<(History, u64)> for Clock {
    fn from_iter<I: IntoIterator<Item = (History, u64)>>(entries: I) -> Self {
        let mut clock = Clock::default();
        for (history, counter) in entries {
            clock.advance(history, counter);
        }
        clock
    }
}

/// `a/b:3 c/d:1`, one word for each history; `-` for the empty clock.
impl fmt::Display for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("-");
        }
        for (index, (history, counter)) in self.entries().enumerate() {
            let separator = if index == 0 { "" } else { " " };
            write!(f, "{separator}{}/{}:{counter}", history.directory, history.birth)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(directory: u64, birth: u64) -> History {
        History { directory: DirectoryId(directory), birth: Birth(birth) }
    }

    #[test]
    fn a_clock_covers_every_dot_up_to_its_counter() {
        let clock: Clock = [(history(1, 1), 3)].into_iter().collect();
        assert!(clock.covers(&Dot { history: history(1, 1), counter: 3 }));
        assert!(!clock.covers(&Dot { history: history(1, 1), counter: 4 }));
        assert!(!clock.covers(&Dot { history: history(1, 2), counter: 1 }), "another birth is another history");
    }

    #[test]
    fn a_merged_clock_covers_both() {
        let a: Clock = [(history(1, 1), 3), (history(2, 1), 1)].into_iter().collect();
        let b: Clock = [(history(1, 1), 2), (history(3, 1), 5)].into_iter().collect();
        let mut both = a.clone();
        both.merge(&b);
        assert!(both.covers_all(&a) && both.covers_all(&b));
        assert!(!a.covers_all(&b) && !b.covers_all(&a));
        assert_eq!(both.len(), 3);
    }

    #[test]
    fn a_decoded_clock_has_each_history_once_and_in_order() {
        let (a, b) = (history(1, 1), history(2, 1));
        for entries in [vec![(b, 2), (a, 1)], vec![(a, 1), (b, 2), (b, 2)]] {
            assert_eq!(Clock::try_from(UncheckedClock(entries.into())).unwrap().0[..], [(a, 1), (b, 2)]);
        }
    }
}
