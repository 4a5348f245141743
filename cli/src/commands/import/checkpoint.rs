//! The progress of an import, from which a later run can continue.

use std::collections::{BTreeMap, BTreeSet};

use crate::report::import::RecordFailure;

/// An import ends after this many failed records. It is also the most failures that are kept or listed.
pub const MOST_FAILED: usize = starling_import::KEPT_MALFORMED;

/// All records up to `done` are finished. Failed records are kept for the report, and for a retry if that may help.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checkpoint {
    pub done: u64,
    pub failures: BTreeMap<u64, RecordFailure>,
    /// Records that finished out of order, while an earlier record is still unfinished.
    ahead: BTreeSet<u64>,
}

impl Checkpoint {
    pub fn new(done: u64, failures: impl IntoIterator<Item = RecordFailure>) -> Checkpoint {
        let failures = failures.into_iter().map(|failure| (failure.record, failure)).collect();
        Checkpoint { done, failures, ahead: BTreeSet::new() }
    }

    /// Goes back to the first record that has to be retried. With `--replace` the records have to be written in the
    /// order of the file, because retrying only the failed record could replace a newer value of the same key.
    pub fn rewind(&mut self) {
        let first_retry = self.failures.values().filter(|failure| failure.again).map(|failure| failure.record).min();
        if let Some(first) = first_retry.filter(|first| *first <= self.done) {
            self.done = first - 1;
            self.failures.split_off(&first);
        }
    }

    /// Whether a record has to be imported or retried.
    pub fn wants(&self, number: u64) -> bool {
        number > self.done || self.failures.get(&number).is_some_and(|failure| failure.again)
    }

    pub fn has_imported(&self, number: u64) -> bool {
        number <= self.done && !self.failures.contains_key(&number)
    }

    pub fn finish(&mut self, number: u64, failure: Option<RecordFailure>) {
        match failure {
            Some(failure) => drop(self.failures.insert(number, failure)),
            None => drop(self.failures.remove(&number)),
        }
        if number == self.done + 1 {
            self.done = number;
        } else if number > self.done {
            self.ahead.insert(number);
        }
        while self.ahead.remove(&(self.done + 1)) {
            self.done += 1;
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::report::import::Problem;

    pub fn failure(record: u64, again: bool) -> RecordFailure {
        let message = "too long".to_owned();
        RecordFailure { record, file: None, line: record, key: None, kind: Problem::Malformed, message, again }
    }

    #[test]
    fn the_checkpoint_moves_over_finished_records_only() {
        let mut checkpoint = Checkpoint::default();
        checkpoint.finish(2, None);
        checkpoint.finish(3, Some(failure(3, true)));
        assert_eq!(checkpoint.done, 0);
        checkpoint.finish(1, None);
        assert_eq!(
            (checkpoint.done, [1, 2, 3].map(|number| checkpoint.has_imported(number))),
            (3, [true, true, false])
        );
        assert!(checkpoint.wants(3) && checkpoint.wants(4) && !checkpoint.wants(2));
    }

    #[test]
    fn an_import_with_replace_goes_back_to_its_first_gap() {
        let mut checkpoint = Checkpoint::new(9, [failure(2, false), failure(5, true), failure(7, false)]);
        checkpoint.rewind();
        assert_eq!(checkpoint, Checkpoint::new(4, [failure(2, false)]));
        let complete = Checkpoint::new(9, [failure(2, false)]);
        let mut again = complete.clone();
        again.rewind();
        assert_eq!(again, complete);
    }

    #[test]
    fn a_failure_is_retried_only_if_that_may_help() {
        let mut checkpoint = Checkpoint::new(2, [failure(1, false), failure(2, true)]);
        assert!(!checkpoint.wants(1) && checkpoint.wants(2));
        assert!(!checkpoint.has_imported(1) && !checkpoint.has_imported(2));
        checkpoint.finish(2, None);
        assert_eq!(checkpoint, Checkpoint::new(2, [failure(1, false)]));
    }
}
