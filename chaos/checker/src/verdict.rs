//! The result of a check.

use std::fmt;

use starling_core::name::ObjectKey;

use crate::assertion::Assertion;
use crate::operation::OperationNumber;
use crate::timeline::Timeline;

/// The verdict keeps this many violations of each assertion with their timelines, and counts the others.
pub const MAX_VIOLATIONS_PER_ASSERTION: usize = 5;

/// The size of the history. It shows whether a passing verdict had anything to check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    pub operations: u64,
    pub keys: u64,
    /// Answered reads.
    pub reads: u64,
    /// Reads without strict quorums that missed an acknowledged write. This breaks no promise.
    pub missed: u64,
    pub failed_reads: u64,
    pub acknowledged: u64,
    pub unknown: u64,
    pub failed: u64,
}

/// How often an assertion was tested and violated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AssertionStats {
    pub assertion: Assertion,
    pub times: u64,
    pub violated: u64,
    /// Cases that would be violations without an excuse, such as lost disks or late attempts.
    pub excused: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub counts: Counts,
    /// One entry for each assertion.
    pub tested: Vec<AssertionStats>,
    /// The first violations of each assertion.
    pub violations: Vec<Violation>,
}

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub assertion: Assertion,
    /// `None` if the violation is not about a single key.
    pub key: Option<ObjectKey>,
    /// One sentence that says what happened.
    pub what: String,
    /// The operations that contradict each other.
    pub culprits: Vec<OperationNumber>,
    pub timeline: Timeline,
}

impl Verdict {
    pub fn passed(&self) -> bool {
        self.tested.iter().all(|tested| tested.violated == 0)
    }

    pub fn of(&self, assertion: Assertion) -> AssertionStats {
        let none = AssertionStats { assertion, times: 0, violated: 0, excused: 0 };
        self.tested.iter().find(|tested| tested.assertion == assertion).copied().unwrap_or(none)
    }

    fn violated(&self) -> u64 {
        self.tested.iter().map(|tested| tested.violated).sum()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { operations, keys, reads, missed, failed_reads, acknowledged, unknown, failed } = self;
        let plural = |count: u64| if count == 1 { "" } else { "s" };
        writeln!(f, "{operations} operation{} on {keys} key{}", plural(*operations), plural(*keys))?;
        write!(f, "  reads   {reads} answered, {failed_reads} failed")?;
        if *missed > 0 {
            write!(f, "; {missed} that were not strict missed what had been acknowledged before")?;
        }
        writeln!(f)?;
        writeln!(f, "  writes  {acknowledged} acknowledged, {unknown} unknown, {failed} failed")
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.violated() {
            0 => writeln!(f, "passed")?,
            1 => writeln!(f, "1 violation")?,
            more => writeln!(f, "{more} violations, {} of them below", self.violations.len())?,
        }
        self.counts.fmt(f)?;
        writeln!(f, "{:<24} {:>10} {:>10} {:>10}", "assertion", "tested", "violated", "excused")?;
        for AssertionStats { assertion, times, violated, excused } in &self.tested {
            writeln!(f, "{assertion:<24} {times:>10} {violated:>10} {excused:>10}")?;
        }
        self.violations.iter().try_for_each(|violation| write!(f, "\n{violation}"))
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.assertion, self.what)?;
        writeln!(f, "  promised: {}", self.assertion.promise())?;
        if let Some(key) = &self.key {
            writeln!(f, "  key: {}/{}", key.bucket(), key.key().escape_ascii())?;
        }
        self.timeline.fmt(f)
    }
}
