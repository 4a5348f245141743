//! Checks ranges and index queries against the gets, puts and deletes of their bucket.
//!
//! The bucket keeps siblings or is strict, and has no TTL. Each delete has a context, and each context comes from a get. So
//! the history says which values a write replaces. `lifespan.rs` derives from this when a value must be visible, and when the
//! value must be gone. Between those times any answer is right, because a range is not a snapshot.
//!
//! Every read asks a majority of the primaries. So a write whose `pw` is a majority must be visible to all later reads,
//! even those that say that they may be incomplete. A write with a sloppy quorum may be missing until the
//! replicas have converged.

mod lifespan;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use self::RangeAssertion::{FalseResult, MissingResult, OutOfOrder};
use self::lifespan::{Excuses, Lifespan, lifespans};
use crate::final_state::FinalState;
use crate::operation::{Operation, ValueId};
use crate::verdict::MAX_VIOLATIONS_PER_ASSERTION;

/// What happened in one bucket.
#[derive(Debug, Default)]
pub struct RangeHistory {
    pub operations: Vec<Operation>,
    /// The indexed field of each written value.
    pub terms: BTreeMap<ValueId, u32>,
    pub reads: Vec<RangeRead>,
    /// The lost disks, the recoveries, and the time by which the replicas had converged.
    pub end: FinalState,
    /// Whether tombstone GC may have removed deleted keys during the run.
    pub has_tombstone_gc: bool,
}

/// A range or a query, with all its pages.
#[derive(Debug, Clone, Default)]
pub struct RangeRead {
    /// The bounds of the whole keys.
    pub keys: Range<String>,
    /// The bounds of the indexed field. None for a range.
    pub terms: Option<Range<u32>>,
    pub is_reverse: bool,
    pub invoked: u64,
    pub ended: u64,
    pub rows: Vec<Row>,
    /// False if a page has failed.
    pub is_finished: bool,
}

/// A key in a result.
#[derive(Debug, Clone)]
pub struct Row {
    /// None in a range.
    pub term: Option<u32>,
    pub key: String,
    pub values: Vec<ValueId>,
}

/// A promise of ranges and queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RangeAssertion {
    OutOfOrder,
    FalseResult,
    MissingResult,
}

/// How often an assertion was tested and violated.
#[derive(Debug, Clone)]
pub struct RangeVerdict {
    pub assertion: RangeAssertion,
    pub tested: u64,
    pub violated: u64,
    /// Cases that would be violations without an excuse: lost disks or late attempts.
    pub excused: u64,
    /// A sentence for each of the first violations.
    pub violations: Vec<String>,
}

impl RangeHistory {
    /// Returns a verdict for each assertion.
    pub fn check(&self) -> [RangeVerdict; 3] {
        let mut verdicts = self.check_with(Excuses::Accepted);
        // An excuse only weakens a requirement, so the second pass finds every violation of the first pass.
        for (verdict, unexcused) in verdicts.iter_mut().zip(self.check_with(Excuses::Refused)) {
            verdict.tested = unexcused.tested;
            verdict.excused = unexcused.violated.saturating_sub(verdict.violated);
        }
        verdicts
    }

    fn check_with(&self, excuses: Excuses) -> [RangeVerdict; 3] {
        let [mut order, mut truth, mut completeness] = RangeAssertion::ALL.map(RangeVerdict::new);
        let values = lifespans(self, excuses);
        let mut reads: Vec<&RangeRead> = self.reads.iter().collect();
        reads.sort_by_key(|read| read.invoked);
        let mut upcoming: Vec<&Lifespan<'_>> = values.values().collect();
        upcoming.sort_by_key(|value| value.required_after);
        let (mut upcoming, mut live) = (upcoming.into_iter().peekable(), Vec::<&Lifespan<'_>>::new());
        for read in reads {
            for (before, row) in read.rows.iter().zip(read.rows.iter().skip(1)) {
                order.note(read, row.key.as_bytes(), read.why_out_of_order(before, row));
            }
            for row in &read.rows {
                truth.note(read, row.key.as_bytes(), read.why_false(row, &values));
            }
            live.extend(std::iter::from_fn(|| upcoming.next_if(|value| value.required_after < read.invoked)));
            live.retain(|value| read.invoked < value.key_stays_until);
            for value in live.iter().filter(|value| read.must_find(value)) {
                completeness.note(read, value.key, read.why_missing(value));
            }
        }
        [order, truth, completeness]
    }
}

impl RangeRead {
    fn why_out_of_order(&self, before: &Row, row: &Row) -> Option<String> {
        let (low, high) = if self.is_reverse { (row, before) } else { (before, row) };
        ((low.term, &low.key) >= (high.term, &high.key)).then(|| format!("follows {}", before.key))
    }

    fn why_false(&self, row: &Row, values: &BTreeMap<ValueId, Lifespan<'_>>) -> Option<String> {
        if !self.selects(row.key.as_bytes(), row.term) {
            return Some("is out of bounds".to_owned());
        }
        let mut has_match = false;
        for id in &row.values {
            let written = values.get(id).filter(|value| value.key == row.key.as_bytes() && value.invoked <= self.ended);
            let Some(value) = written else { return Some("has a value that no put has stored there".to_owned()) };
            if value.gone_after < self.invoked {
                return Some(format!("has a value that was replaced or deleted by {}", seconds(value.gone_after)));
            }
            has_match |= row.term == self.term_of(value);
        }
        (!has_match).then(|| "has no matching value".to_owned())
    }

    fn must_find(&self, value: &Lifespan<'_>) -> bool {
        let until = if self.terms.is_some() { value.term_stays_until } else { value.key_stays_until };
        self.is_finished && self.ended < until && self.selects(value.key, value.term)
    }

    fn why_missing(&self, value: &Lifespan<'_>) -> Option<String> {
        let row = self.rows.iter().find(|row| row.key.as_bytes() == value.key && row.term == self.term_of(value));
        let what = match row {
            None => "is missing despite",
            Some(row) if self.ended < value.stays_until && !row.values.contains(&value.id) => "lacks the value of",
            Some(_) => return None,
        };
        Some(format!("{what} the acknowledged put that began at {}", seconds(value.invoked)))
    }

    fn selects(&self, key: &[u8], term: Option<u32>) -> bool {
        (self.keys.start.as_bytes()..self.keys.end.as_bytes()).contains(&key)
            && self.terms.as_ref().is_none_or(|terms| term.is_some_and(|term| terms.contains(&term)))
    }

    /// The term of the row in which this read shows the value.
    fn term_of(&self, value: &Lifespan<'_>) -> Option<u32> {
        value.term.filter(|_| self.terms.is_some())
    }
}

impl fmt::Display for RangeRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let direction = if self.is_reverse { "descending" } else { "ascending" };
        let kind = self.terms.as_ref().map_or_else(|| "range".to_owned(), |terms| format!("query for {terms:?}"));
        let (from, to) = (seconds(self.invoked), seconds(self.ended));
        write!(f, "the {direction} {kind} over the keys {:?}, read from {from} to {to}", self.keys)
    }
}

impl RangeVerdict {
    fn new(assertion: RangeAssertion) -> RangeVerdict {
        RangeVerdict { assertion, tested: 0, violated: 0, excused: 0, violations: Vec::new() }
    }

    fn note(&mut self, read: &RangeRead, key: &[u8], problem: Option<String>) {
        self.tested += 1;
        self.violated += u64::from(problem.is_some());
        if self.violations.len() < MAX_VIOLATIONS_PER_ASSERTION {
            self.violations.extend(problem.map(|problem| format!("in {read}, {} {problem}", key.escape_ascii())));
        }
    }
}

impl RangeAssertion {
    pub const ALL: [RangeAssertion; 3] = [OutOfOrder, FalseResult, MissingResult];

    pub fn name(self) -> &'static str {
        match self {
            OutOfOrder => "out of order",
            FalseResult => "false result",
            MissingResult => "missing result",
        }
    }

    /// The promise in one sentence.
    pub fn promise(self) -> &'static str {
        match self {
            OutOfOrder => "a range or a query is in order across its pages, and repeats no result",
            FalseResult => "a range or a query returns only matching keys, and no replaced value",
            MissingResult => "a range or a query returns every key that matched the whole time",
        }
    }
}

fn seconds(nanos: u64) -> String {
    format!("{:.3} s", nanos as f64 / 1e9)
}
