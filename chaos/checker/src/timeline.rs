//! The operations on a key around a violation, described for the reader of a verdict.

use std::fmt;

use crate::history::{Entry, EntryKind, FoundEntry, History, ReadEntry};
use crate::key_index::{ContextSource, KeyIndex};
use crate::operation::{Change, ContextId, OperationNumber, RequestedQuorum, Session, ValueId, Write, WriteOutcome};

/// How many operations are shown before and after each culprit (an operation that is part of the violation).
const AROUND: usize = 3;
/// Maximum number of operations in a timeline. Culprits are chosen first.
const MAX_SHOWN: usize = 40;
/// Maximum number of values shown for one answer.
const MAX_VALUES: usize = 10;

/// Operations in order of invocation, followed by the final replicas.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Timeline {
    pub lines: Vec<Line>,
    pub replicas: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Line {
    Operation {
        number: OperationNumber,
        session: Session,
        /// Nanoseconds on the clock of the history.
        invoked: u64,
        ended: u64,
        is_culprit: bool,
        what: String,
    },
    /// Number of operations left out here.
    Omitted(usize),
}

impl Timeline {
    pub(crate) fn new(history: &History, index: &KeyIndex<'_>, culprits: &[OperationNumber]) -> Timeline {
        let describer = Describer { history, index };
        let is_culprit = |at: &usize| culprits.contains(&index.entries[*at].number);
        let positions: Vec<usize> = (0..index.entries.len()).filter(is_culprit).collect();
        let line = |at: usize| {
            let entry = index.entries[at];
            Line::Operation {
                number: entry.number,
                session: entry.session,
                invoked: entry.invoked,
                ended: entry.ended,
                is_culprit: is_culprit(&at),
                what: describer.describe(entry),
            }
        };
        Timeline { replicas: describer.replicas(), ..Timeline::around(index.entries.len(), &positions, [], line) }
    }

    /// Of `count` operations, shows the culprits, their neighbours, and the `others`. All are given by their positions.
    pub(crate) fn around(
        count: usize,
        culprits: &[usize],
        others: impl IntoIterator<Item = usize>,
        line: impl Fn(usize) -> Line,
    ) -> Timeline {
        let mut lines = Vec::new();
        let mut next = 0;
        for at in chosen(count, culprits, others) {
            lines.extend((at > next).then(|| Line::Omitted(at - next)));
            next = at + 1;
            lines.push(line(at));
        }
        lines.extend((count > next).then(|| Line::Omitted(count - next)));
        Timeline { lines, replicas: Vec::new() }
    }
}

/// The positions that are shown. Without culprits, the last operations.
fn chosen(last: usize, culprits: &[usize], others: impl IntoIterator<Item = usize>) -> Vec<usize> {
    let mut chosen: Vec<usize> = culprits.iter().copied().take(MAX_SHOWN).collect();
    if chosen.is_empty() {
        return (last.saturating_sub(2 * AROUND)..last).collect();
    }
    let around = |at: &usize| at.saturating_sub(AROUND)..(at + AROUND + 1).min(last);
    let neighbours: Vec<usize> = chosen.iter().flat_map(around).collect();
    for at in neighbours.into_iter().chain(others) {
        if chosen.len() < MAX_SHOWN && !chosen.contains(&at) {
            chosen.push(at);
        }
    }
    chosen.sort_unstable();
    chosen
}

/// Describes operations in words.
struct Describer<'a> {
    history: &'a History,
    index: &'a KeyIndex<'a>,
}

impl Describer<'_> {
    fn describe(&self, entry: &Entry) -> String {
        match &entry.kind {
            EntryKind::Write(write) => self.describe_write(write),
            EntryKind::Read(read) => self.describe_read(read),
        }
    }

    fn describe_write(&self, write: &Write) -> String {
        let RequestedQuorum { replicas, primaries, copies } = write.quorum;
        let what = match write.change {
            Change::Put { value, .. } if self.index.key.bucket().properties().has_entries() => format!("add {value}"),
            Change::Put { value, context } => {
                format!("put {}, {}", self.history.value_name(value), self.context(context))
            }
            Change::Delete { context: None } => "delete without a context".to_owned(),
            Change::Delete { context } => format!("delete, {}", self.context(context)),
            Change::Remove { items, context } => format!("remove {items}, {}", self.context(context)),
        };
        let outcome = match &write.outcome {
            WriteOutcome::Unknown => "unknown".to_owned(),
            WriteOutcome::Failed => "failed, nothing done".to_owned(),
            WriteOutcome::Acknowledged(acknowledgement) => {
                let nodes: Vec<_> =
                    acknowledgement.stored_by.iter().map(|node| self.history.node_name(*node)).collect();
                let by = if nodes.is_empty() { String::new() } else { format!(", stored by {}", nodes.join(" ")) };
                let context = if acknowledgement.context.is_some() { ", with a context" } else { "" };
                format!("acknowledged{by}, siblings: {}{context}", acknowledgement.siblings)
            }
        };
        format!("{what}, w={replicas} pw={primaries} of {copies}: {outcome}")
    }

    fn describe_read(&self, read: &ReadEntry) -> String {
        if let Some(found) = read.found.as_ref().filter(|_| read.quorum.is_of_reply()) {
            return format!("the update returned [{}]", self.values(&found.values));
        }
        let RequestedQuorum { replicas, primaries, copies } = read.quorum;
        let waits = if read.waits_for_repair { " waiting for repair" } else { "" };
        let found = read.found.as_ref().map_or_else(|| "failed".to_owned(), |found| self.describe_found(found));
        format!("read, r={replicas} pr={primaries} of {copies}{waits}: {found}")
    }

    fn describe_found(&self, found: &FoundEntry) -> String {
        let what = match (&*found.values, found.deleted) {
            ([], true) => "deleted".to_owned(),
            ([], false) => "nothing".to_owned(),
            (values, _) => self.values(values),
        };
        format!("{what}, clock {}", self.history.describe_compact_clock(&found.clock))
    }

    /// Lists values with the operations that wrote them, as in `v1 of #0, v2 of #3`.
    fn values(&self, values: &[ValueId]) -> String {
        let named = |value: &ValueId| match self.index.writer_of(*value) {
            Some(write) => format!("{} of {}", self.history.value_name(*value), self.index.writes[write].entry.number),
            None if self.index.key.bucket().properties().uses_paxos() => self.history.value_name(*value),
            None => format!("{}, which was never written", self.history.value_name(*value)),
        };
        let mut described: Vec<String> = values.iter().take(MAX_VALUES).map(named).collect();
        let left = values.len().saturating_sub(MAX_VALUES);
        described.extend((left > 0).then(|| format!("and {left} more")));
        described.join(", ")
    }

    /// Names a context by the first operation that returned it.
    fn context(&self, context: Option<ContextId>) -> String {
        let Some(context) = context else { return "no context".to_owned() };
        let Some(source) = self.index.source_of(context) else { return "an unknown context".to_owned() };
        let number = self.index.entry_of(source).number;
        match source {
            ContextSource::Read(_) => format!("context of read {number}"),
            ContextSource::Write(_) => format!("context of write {number}"),
        }
    }

    fn replicas(&self) -> Vec<String> {
        let described = self.index.replicas.iter().map(|replica| {
            let role = if replica.is_primary { "primary" } else { "no primary" };
            let lost = if self.index.end.is_gone(replica.node) { ", its disk was lost" } else { "" };
            let holds = match &replica.holds {
                None => "nothing".to_owned(),
                Some(copy) => {
                    let values = if copy.values.is_empty() { "no value".to_owned() } else { self.values(&copy.values) };
                    format!("{values}, clock {}", self.history.describe_clock(&copy.clock))
                }
            };
            format!("{} ({role}{lost}) holds {holds}", self.history.node_name(replica.node))
        });
        described.collect()
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines.iter().try_for_each(|line| writeln!(f, "{line}"))?;
        self.replicas.iter().try_for_each(|replica| writeln!(f, "     in the end: {replica}"))
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Line::Omitted(1) => f.write_str("     ... 1 more operation"),
            Line::Omitted(count) => write!(f, "     ... {count} more operations"),
            Line::Operation { number, session, invoked, ended, is_culprit, what } => {
                let mark = if *is_culprit { ">>>" } else { "   " };
                let (from, to) = (millis(*invoked), millis(*ended));
                let (number, session) = (number.to_string(), session.0);
                write!(f, " {mark} {from:>10} to {to:>10} ms  session {session:<3} {number:>5} {what}")
            }
        }
    }
}

pub(crate) fn millis(nanos: u64) -> String {
    format!("{}.{:03}", nanos / 1_000_000, nanos / 1_000 % 1_000)
}
