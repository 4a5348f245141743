//! The operations on one key in order, with links from values to their writes and from contexts to the operations that
//! returned them.

use std::ops::Range;

use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;

use crate::final_state::{DiskFate, FinalState, Replica};
use crate::history::{Entry, EntryKind, Expiry, FoundEntry, History, InvalidHistory, ReadEntry};
use crate::operation::{ContextId, RequestedQuorum, ValueId, Write};

/// Position of a write among the writes of the key, in order of invocation.
pub(crate) type WriteIndex = usize;

/// An operation that returned a context. It determines what the context covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ContextSource {
    /// The context covers the writes that this read showed.
    Read(usize),
    /// The context covers this write and what the write's own context covers.
    Write(WriteIndex),
}

pub(crate) struct IndexedWrite<'a> {
    pub entry: &'a Entry,
    pub write: &'a Write,
    /// Set for a put whose value expires.
    pub expiry: Option<Expiry>,
    /// See [`History::allow_return`].
    pub may_return: bool,
    /// The context that the write used, as a position in `KeyIndex::contexts`.
    context: Option<u32>,
}

pub(crate) struct IndexedRead<'a> {
    pub entry: &'a Entry,
    pub read: &'a ReadEntry,
    pub found: &'a FoundEntry,
    shown: Range<usize>,
}

pub(crate) struct KeyIndex<'a> {
    pub key: &'a ObjectKey,
    /// In order of invocation.
    pub entries: Vec<&'a Entry>,
    pub writes: Vec<IndexedWrite<'a>>,
    /// Answered reads only.
    pub reads: Vec<IndexedRead<'a>>,
    pub end: &'a FinalState,
    pub replicas: &'a [Replica],
    /// The writes shown by all reads, concatenated. Each read stores its range in this list.
    shown: Vec<WriteIndex>,
    by_value: Vec<(ValueId, WriteIndex)>,
    /// In ascending order.
    contexts: Vec<ContextId>,
    /// Grouped by context. In each group, the operation that ended first comes first.
    sources: Vec<ContextSource>,
    /// For each context, where its group in `sources` begins.
    first_source: Vec<usize>,
    /// How often the key may have been written, counting every attempt.
    attempts: u64,
    pub has_tombstone_gc: bool,
}

impl IndexedWrite<'_> {
    /// The time from which this write may have removed what it covers. A put that expires also removes itself. `None`
    /// for a failed write, and for a put that does not expire.
    pub fn removes_from(&self) -> Option<u64> {
        let may_be_applied = !self.write.is_failed();
        let by_delete = self.write.change.is_delete().then_some(self.entry.invoked);
        by_delete.or(self.expiry.map(|expiry| expiry.earliest)).filter(|_| may_be_applied)
    }

    /// Whether this write may have removed something before the final state was read.
    pub fn may_have_removed(&self, end: &FinalState) -> bool {
        let from = self.removes_from().filter(|from| self.expiry.is_none() || *from <= end.at);
        from.is_some()
    }
}

impl IndexedRead<'_> {
    pub fn quorum(&self) -> RequestedQuorum {
        self.read.quorum
    }
}

impl<'a> KeyIndex<'a> {
    pub fn new(
        key: &'a ObjectKey,
        entries: &'a [Entry],
        history: &History,
        end: &'a FinalState,
    ) -> Result<KeyIndex<'a>, InvalidHistory> {
        let mut entries: Vec<&Entry> = entries.iter().collect();
        entries.sort_by_key(|entry| (entry.invoked, entry.number));
        let mut index = KeyIndex {
            key,
            entries,
            writes: Vec::new(),
            reads: Vec::new(),
            end,
            replicas: end.replicas_of(key),
            shown: Vec::new(),
            by_value: Vec::new(),
            contexts: Vec::new(),
            sources: Vec::new(),
            first_source: Vec::new(),
            attempts: 0,
            has_tombstone_gc: history.has_tombstone_gc(),
        };
        index.split_reads_and_writes(history);
        index.link_values()?;
        index.link_contexts()?;
        Ok(index)
    }

    /// The write that wrote the value to this key.
    pub fn writer_of(&self, value: ValueId) -> Option<WriteIndex> {
        self.by_value.binary_search_by_key(&value, |(known, _)| *known).ok().map(|at| self.by_value[at].1)
    }

    /// The writes whose values the read showed, without those that had not begun when the read ended.
    pub fn shown_by(&self, read: &IndexedRead<'_>) -> &[WriteIndex] {
        &self.shown[read.shown.clone()]
    }

    /// The writes whose values a final replica holds.
    pub fn held_by(&self, replica: &Replica) -> Vec<WriteIndex> {
        let values = replica.holds.iter().flat_map(|copy| &copy.values);
        values.filter_map(|value| self.writer_of(*value)).collect()
    }

    /// The position of the context that the write used.
    pub fn context_of(&self, write: WriteIndex) -> Option<usize> {
        self.writes[write].context.map(|context| context as usize)
    }

    pub fn contexts(&self) -> usize {
        self.contexts.len()
    }

    /// The operations that returned a context.
    pub fn sources(&self, context: usize) -> &[ContextSource] {
        let end = self.first_source.get(context + 1).copied().unwrap_or(self.sources.len());
        &self.sources[self.first_source[context]..end]
    }

    pub fn source_of(&self, context: ContextId) -> Option<ContextSource> {
        let at = self.contexts.binary_search(&context).ok()?;
        self.sources(at).first().copied()
    }

    pub fn entry_of(&self, source: ContextSource) -> &'a Entry {
        match source {
            ContextSource::Read(read) => self.reads[read].entry,
            ContextSource::Write(write) => self.writes[write].entry,
        }
    }

    /// Whether a write may reappear after it was superseded.
    pub fn may_come_back(&self, write: WriteIndex) -> bool {
        self.writes[write].may_return || self.may_be_repeated(write) || self.may_return_from_old_copy(write)
    }

    /// Whether a disk was rolled back unnoticed to a state with the write, after GC may have removed that write.
    fn may_return_from_old_copy(&self, write: WriteIndex) -> bool {
        let written = self.writes[write].entry.invoked;
        let later = || self.writes.iter().filter(|other| other.write.settled_by.is_none_or(|at| at >= written));
        let may_be_removed = |by| later().filter_map(IndexedWrite::removes_from).any(|from| from <= by);
        let mut losses = self.end.lost_disks.iter().filter(|lost| self.has_tombstone_gc && may_be_removed(lost.at));
        losses.any(|lost| matches!(lost.fate, DiskFate::RolledBack(to) if written <= to))
    }

    fn may_be_repeated(&self, write: WriteIndex) -> bool {
        self.writes[write].write.may_be_repeated(self.attempts)
    }

    /// Whether an acknowledged write may be gone because `enough` disks were lost.
    pub fn is_lost_with_disks(&self, write: WriteIndex, enough: u8) -> bool {
        let IndexedWrite { entry, write, .. } = &self.writes[write];
        let lost = |acknowledgement| self.end.lost_with_disks(acknowledgement, entry.span(), enough, self.replicas);
        write.acknowledgement().is_some_and(lost)
    }

    /// Whether the write was acknowledged, and fewer than `w` of its disks were lost.
    pub fn is_durable(&self, write: WriteIndex) -> bool {
        let written = self.writes[write].write;
        written.is_acknowledged() && !self.is_lost_with_disks(write, written.quorum.replicas)
    }

    /// Whether the write was acknowledged by enough primaries to overlap every read of this strictness, and was not
    /// lost with their disks.
    pub fn is_strictly_durable(&self, write: WriteIndex, strictness: Strictness) -> bool {
        let IndexedWrite { entry, write: written, .. } = &self.writes[write];
        let Some(acknowledgement) = written.acknowledgement() else { return false };
        let surviving = self.surviving_quorum(written.quorum, entry, &acknowledgement.stored_by);
        strictness.is_met_by(surviving) && !self.is_lost_with_disks(write, written.quorum.primaries)
    }

    /// Whether the write was acknowledged by enough primaries, but their disks were lost.
    pub fn lost_strict_durability(&self, write: WriteIndex, strictness: Strictness) -> bool {
        let written = self.writes[write].write;
        let was_strict = written.is_acknowledged() && strictness.is_met_by(written.quorum);
        was_strict && !self.is_strictly_durable(write, strictness)
    }

    /// Whether enough primaries held the result of this read and still hold it. Only a read that waited for its repair proves
    /// this.
    pub fn is_held_by_quorum(&self, read: &IndexedRead<'_>, strictness: Strictness) -> bool {
        let surviving = self.surviving_quorum(read.quorum(), read.entry, &[]);
        let lost = || self.end.lost_anywhere(read.entry.span(), read.quorum().primaries);
        read.read.waits_for_repair && strictness.is_met_by(surviving) && !lost()
    }

    /// The quorum, reduced by one for each primary that was rolled back to a time before the operation and still
    /// answers.
    fn surviving_quorum(&self, quorum: RequestedQuorum, entry: &Entry, stored_by: &[NodeId]) -> RequestedQuorum {
        let rolled_back = self.end.rolled_back(entry.span(), stored_by, self.replicas);
        RequestedQuorum { primaries: quorum.primaries.saturating_sub(rolled_back), ..quorum }
    }

    /// The reads of one strictness, in order of invocation.
    pub fn reads_of(&self, strictness: Strictness) -> impl Iterator<Item = &IndexedRead<'a>> {
        self.reads.iter().filter(move |read| Strictness::of_read(read.quorum()) == Some(strictness))
    }

    /// Each strictness that occurs among the reads.
    pub fn strictnesses(&self) -> Vec<Strictness> {
        let mut all: Vec<_> = self.reads.iter().filter_map(|read| Strictness::of_read(read.quorum())).collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    fn split_reads_and_writes(&mut self, history: &History) {
        for entry in self.entries.clone() {
            match &entry.kind {
                EntryKind::Write(write) => {
                    let expiry = write.change.value().and_then(|value| history.expiry(self.key, value));
                    let may_return = write.change.value().is_some_and(|value| history.may_return(self.key, value));
                    self.writes.push(IndexedWrite { entry, write, expiry, may_return, context: None });
                }
                EntryKind::Read(ReadEntry { found: None, .. }) => {}
                EntryKind::Read(read @ ReadEntry { found: Some(found), .. }) => {
                    self.reads.push(IndexedRead { entry, read, found, shown: 0..0 });
                }
            }
        }
        let applied = self.writes.iter().filter(|view| !view.write.is_failed());
        self.attempts = applied.map(|view| u64::from(view.write.attempts)).sum();
    }

    fn link_values(&mut self) -> Result<(), InvalidHistory> {
        let put = |(at, view): (WriteIndex, &IndexedWrite<'_>)| view.write.change.value().map(|value| (value, at));
        self.by_value = self.writes.iter().enumerate().filter_map(put).collect();
        self.by_value.sort_unstable();
        let number = |at: WriteIndex| self.writes[at].entry.number;
        if let Some(twice) = self.by_value.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            let (first, second) = (number(twice[0].1), number(twice[1].1));
            return Err(InvalidHistory::ValueWrittenTwice { value: twice[0].0, first, second });
        }
        for at in 0..self.reads.len() {
            let IndexedRead { entry, found, .. } = &self.reads[at];
            let begins = self.shown.len();
            let writers = found.values.iter().filter_map(|value| self.writer_of(*value));
            let earlier: Vec<_> = writers.filter(|writer| self.writes[*writer].entry.invoked <= entry.ended).collect();
            self.shown.extend(earlier);
            self.reads[at].shown = begins..self.shown.len();
        }
        Ok(())
    }

    fn link_contexts(&mut self) -> Result<(), InvalidHistory> {
        let mut returned = self.returned_contexts();
        returned.sort_by_key(|(context, source)| (*context, self.entry_of(*source).ended));
        for (context, source) in returned {
            if self.contexts.last() != Some(&context) {
                self.contexts.push(context);
                self.first_source.push(self.sources.len());
            }
            self.sources.push(source);
        }
        for at in 0..self.writes.len() {
            let IndexedWrite { entry, write, .. } = &self.writes[at];
            let Some(used) = write.change.context().filter(|_| !write.is_failed()) else { continue };
            let earliest = self.source_of(used).map(|source| self.entry_of(source).ended);
            if earliest.is_none_or(|ended| ended > entry.invoked) {
                return Err(InvalidHistory::UnknownContext { operation: entry.number });
            }
            let position = self.contexts.binary_search(&used).ok();
            self.writes[at].context = position.and_then(|position| u32::try_from(position).ok());
        }
        Ok(())
    }

    fn returned_contexts(&self) -> Vec<(ContextId, ContextSource)> {
        let by_reads =
            self.reads.iter().enumerate().filter_map(|(at, view)| Some((view.found.context?, ContextSource::Read(at))));
        let by_write = |(at, view): (WriteIndex, &IndexedWrite<'_>)| {
            Some((view.write.acknowledgement()?.context?, ContextSource::Write(at)))
        };
        by_reads.chain(self.writes.iter().enumerate().filter_map(by_write)).collect()
    }
}

/// How many primaries must have a write so that every read with a given `pr` reaches one of them. Operations with
/// different replica counts are never compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Strictness {
    copies: u8,
    needed: u8,
}

impl Strictness {
    /// `None` if the read asks for no primaries, because such a read need not overlap any write.
    pub fn of_read(quorum: RequestedQuorum) -> Option<Strictness> {
        let RequestedQuorum { primaries, copies, .. } = quorum;
        (primaries > 0).then(|| Strictness { copies, needed: copies.saturating_sub(primaries) + 1 })
    }

    pub fn of_majority(copies: u8) -> Strictness {
        Strictness { copies, needed: copies.div_ceil(2) }
    }

    pub fn is_met_by(self, quorum: RequestedQuorum) -> bool {
        quorum.copies == self.copies && quorum.primaries >= self.needed
    }
}
