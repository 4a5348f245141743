//! A compact form of clocks. Each history is replaced by a 4-byte number that is valid for the whole check.

use std::collections::BTreeMap;
use std::fmt;

use starling_core::clock::{Clock, History};
use starling_core::ids::DirectoryId;

/// Pairs of history number and counter, ordered by history.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct CompactClock(Box<[(u32, u64)]>);

#[derive(Debug, Default)]
pub(crate) struct HistoryNumbers {
    numbers: BTreeMap<History, u32>,
    directories: BTreeMap<DirectoryId, String>,
    /// Indexed by history number.
    names: Vec<String>,
}

impl HistoryNumbers {
    pub fn name_directory(&mut self, directory: DirectoryId, name: String) {
        self.directories.insert(directory, name);
    }

    pub fn compact(&mut self, clock: &Clock) -> CompactClock {
        let mut counters: Vec<_> = clock.entries().map(|(history, counter)| (self.number(history), counter)).collect();
        counters.sort_unstable();
        CompactClock(counters.into())
    }

    /// Formats a full clock with the same names as [`HistoryNumbers::describe_compact`]. A history that has no number
    /// is named by its birth.
    pub fn describe(&self, clock: &Clock) -> String {
        let described = |(history, counter): (&History, u64)| match self.numbers.get(history) {
            Some(number) => (*number, format!("{}:{counter}", self.name(*number))),
            None => (u32::MAX, format!("{}:{counter}", self.new_name(history, &history.birth))),
        };
        let mut described: Vec<(u32, String)> = clock.entries().map(described).collect();
        described.sort();
        words(described.into_iter().map(|(_, word)| word))
    }

    pub fn describe_compact(&self, clock: &CompactClock) -> String {
        words(clock.entries().map(|(history, counter)| format!("{}:{counter}", self.name(history))))
    }

    fn name(&self, number: u32) -> &str {
        &self.names[number as usize]
    }

    /// A short name for a history, because the full ids have 33 digits and are hard to compare. It consists of the
    /// directory's name, if known, and the first four digits of the history's id (`birth`). These are enough to tell a
    /// key's few histories apart.
    fn new_name(&self, history: &History, otherwise: &dyn fmt::Display) -> String {
        match self.directories.get(&history.directory) {
            Some(directory) => format!("{directory}/{:04x}", history.birth.0 >> 48),
            None => format!("h{otherwise}"),
        }
    }

    fn number(&mut self, history: &History) -> u32 {
        // This cannot overflow: recording four billion histories would take a terabyte.
        let next = u32::try_from(self.numbers.len()).expect("four billion histories do not fit in memory");
        let number = *self.numbers.entry(*history).or_insert(next);
        if number == next {
            self.names.push(self.new_name(history, &number));
        }
        number
    }
}

/// Joins the entries of a clock; `-` for an empty one.
fn words(words: impl Iterator<Item = String>) -> String {
    let words: Vec<String> = words.collect();
    if words.is_empty() { "-".to_owned() } else { words.join(" ") }
}

impl CompactClock {
    pub fn entries(&self) -> impl Iterator<Item = (u32, u64)> {
        self.0.iter().copied()
    }

    /// The counter of a history, 0 if the clock does not contain it.
    pub fn counter(&self, history: u32) -> u64 {
        self.0.binary_search_by_key(&history, |(known, _)| *known).map_or(0, |at| self.0[at].1)
    }
}
