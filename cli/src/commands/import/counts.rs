//! The counts of a run, and the exit code that follows from them.

use std::process::ExitCode;

use crate::commands::import::job::Outcome;
use crate::output::{FAILED, Failure, Kind, UNDECIDED};
use crate::report::import::Problem;

#[derive(Debug, Default)]
pub struct Counts {
    pub records: u64,
    /// The records of earlier runs, which do not count in `records`.
    pub skipped: u64,
    /// Those of the `skipped` records that could not be read back.
    pub unchecked: u64,
    pub stored: u64,
    pub bytes: u64,
    pub with_siblings: u64,
    pub repeated: u64,
    pub unchanged: u64,
    pub kept: u64,
    pub expired: u64,
    pub matching: u64,
    pub different: u64,
    pub missing: u64,
    pub failed: u64,
    /// The number of records in a row for which the cluster has not answered.
    pub unanswered: u64,
    /// The kind of the first failure after which a record may or may not have been written.
    undecided: Option<Kind>,
}

impl Counts {
    pub fn add(&mut self, outcome: &Outcome) {
        self.records += u64::from(!matches!(outcome, Outcome::Skipped | Outcome::Unchecked));
        match outcome {
            Outcome::Failed(failure, _) if failure.kind == Problem::Malformed => {}
            Outcome::Failed(_, Some(cause)) if cause.kind.is_transient() => self.unanswered += 1,
            _ => self.unanswered = 0,
        }
        match outcome {
            Outcome::Stored { bytes, siblings } => {
                self.stored += 1;
                self.bytes += bytes;
                self.with_siblings += u64::from(*siblings > 1);
            }
            Outcome::Skipped => self.skipped += 1,
            Outcome::Unchecked => {
                self.skipped += 1;
                self.unchecked += 1;
            }
            Outcome::Repeated => self.repeated += 1,
            Outcome::Unchanged => self.unchanged += 1,
            Outcome::Kept => self.kept += 1,
            Outcome::Expired => self.expired += 1,
            Outcome::Matching => self.matching += 1,
            Outcome::Failed(failure, _) => self.add_problem(failure.kind),
        }
    }

    fn add_problem(&mut self, problem: Problem) {
        match problem {
            Problem::Different => self.different += 1,
            Problem::Missing => self.missing += 1,
            Problem::Malformed | Problem::Request(_) => self.failed += 1,
        }
        self.note_doubt(problem);
    }

    /// Remembers if a record may or may not have been written. The exit code needs this even for a record that is not
    /// counted.
    pub fn note_doubt(&mut self, problem: Problem) {
        if let Problem::Request(kind) = problem {
            self.undecided = self.undecided.or((kind.code() == UNDECIDED).then_some(kind));
        }
    }

    /// The exit code of a run. `halted` says why the run ended early. `failed` includes the failures of earlier runs.
    ///
    /// Exit code 5 means that nothing was done, so only a run that certainly stored nothing gets it.
    pub fn verdict(&self, halted: Option<Failure>, complete: bool, failed: u64) -> Result<ExitCode, Failure> {
        let has_stored = self.stored + self.repeated + self.unchanged > 0;
        match (halted, self.undecided) {
            (Some(failure), Some(kind)) => Err(Failure { kind, ..failure }),
            (Some(failure), None) if failure.kind == Kind::Unreachable && has_stored => {
                Err(Failure { kind: Kind::Failed, ..failure })
            }
            (Some(failure), None) => Err(failure),
            (None, _) if self.different + self.missing > 0 => Ok(FAILED.into()),
            (None, Some(_)) => Ok(UNDECIDED.into()),
            (None, None) if complete && failed == 0 => Ok(ExitCode::SUCCESS),
            (None, None) => Ok(FAILED.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::import::checkpoint::tests::failure;
    use crate::report::import::RecordFailure;

    fn counts(outcomes: &[Outcome]) -> Counts {
        let mut counts = Counts::default();
        outcomes.iter().for_each(|outcome| counts.add(outcome));
        counts
    }

    fn failed(kind: Problem) -> Outcome {
        Outcome::Failed(RecordFailure { kind, ..failure(1, true) }, None)
    }

    /// An `ExitCode` cannot be compared, so this compares its debug output.
    fn code(verdict: Result<ExitCode, Failure>) -> String {
        format!("{:?}", verdict.unwrap_or_else(|failure| failure.exit()))
    }

    fn expected(code: u8) -> String {
        format!("{:?}", ExitCode::from(code))
    }

    fn unreachable() -> Option<Failure> {
        Some(Failure::new(Kind::Unreachable, "nobody is there"))
    }

    const STORED: Outcome = Outcome::Stored { bytes: 3, siblings: 2 };
    const UNKNOWN: Problem = Problem::Request(Kind::OutcomeUnknown);

    #[test]
    fn code_5_means_that_nothing_was_stored() {
        let end = |outcomes: &[Outcome]| code(counts(outcomes).verdict(unreachable(), false, 1));
        assert_eq!(end(&[failed(Problem::Request(Kind::Unreachable))]), expected(5));
        assert_eq!(end(&[STORED]), expected(1));
        assert_eq!(end(&[Outcome::Repeated]), expected(1));
        assert_eq!(end(&[failed(UNKNOWN)]), expected(4), "it may have been stored");
        assert_eq!(end(&[STORED, failed(UNKNOWN)]), expected(4));
    }

    #[test]
    fn a_run_succeeds_only_if_no_record_of_any_run_failed() {
        let end = |outcomes: &[Outcome], complete, failed| code(counts(outcomes).verdict(None, complete, failed));
        assert_eq!(end(&[STORED, Outcome::Unchanged], true, 0), expected(0));
        assert_eq!(end(&[STORED], true, 1), expected(1), "an earlier run's record is malformed");
        assert_eq!(end(&[STORED], false, 0), expected(1));
        assert_eq!(end(&[STORED, failed(UNKNOWN)], true, 1), expected(4));
    }

    #[test]
    fn a_verification_fails_if_anything_differs() {
        let end = |outcomes: &[Outcome]| code(counts(outcomes).verdict(None, true, 0));
        assert_eq!(end(&[Outcome::Matching]), expected(0));
        assert_eq!(end(&[Outcome::Matching, failed(Problem::Different)]), expected(1));
        assert_eq!(end(&[failed(Problem::Missing), failed(UNKNOWN)]), expected(1));
    }

    #[test]
    fn an_answer_resets_the_count_of_unanswered_records() {
        let request = |kind| {
            let listed = RecordFailure { kind: Problem::Request(kind), ..failure(1, true) };
            Outcome::Failed(listed, Some(Failure::new(kind, "no")))
        };
        let unanswered = || request(Kind::QuorumNotMet);
        assert_eq!(counts(&[STORED, unanswered(), failed(Problem::Malformed), unanswered()]).unanswered, 2);
        assert_eq!(counts(&[unanswered(), STORED]).unanswered, 0);
        assert_eq!(counts(&[unanswered(), request(Kind::Refused)]).unanswered, 0);
    }

    #[test]
    fn each_record_is_counted_once() {
        let counts = counts(&[STORED, Outcome::Matching, failed(Problem::Missing), failed(Problem::Malformed)]);
        assert_eq!((counts.records, counts.stored, counts.bytes, counts.with_siblings), (4, 1, 3, 1));
        assert_eq!((counts.matching, counts.missing, counts.failed), (1, 1, 1));
    }
}
