//! The entries of [secondary indexes](starling_core::index). They change in the same batch as their records, and are in
//! [`Space::Trees`], beside the entries of `trees.rs`:
//!
//! ```text
//!           key                                     value
//! entry     4 | index id (u64) | 0 | term | key     nothing
//! retained  4 | index id (u64) | 1 | term | key     the last ballot that had the term (u64)
//! ```
//!
//! Numbers are big-endian. A *retained* marker stands beside each entry that a strict key keeps for a replaced value (R42).

use bytes::Bytes;
use starling_core::index::{Catalog, Definition, EntryChanges, IndexId, Term};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::replica::Finished;
use starling_core::strict::Ballot;

use crate::compat::StoreFormat;
use crate::engine::{Batch, Engine, EngineError, Space};

pub(crate) const INDEX: u8 = 4;
const ENTRY: u8 = 0;
const RETAINED: u8 = 1;

/// Work on the entries of one key that leaves the record as it is. A writer does this work, so that it cannot race with
/// a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IndexWork {
    /// Adds all entries of the record.
    Build,
    /// Adds a retained entry with the lowest ballot, unless the term is already retained.
    Retain(Term),
    /// Removes a retained entry, unless a state after this ballot has had the term too.
    Release(Term, Ballot),
    /// Removes an entry, unless the record has the term or the entry is retained.
    Prune(Term),
}

/// What a batch remembers about a record whose bucket has indexes.
pub(crate) struct IndexedRecord {
    /// See [`EntryChanges::new`].
    earlier: Vec<Object>,
    work: Vec<(IndexId, IndexWork)>,
}

impl IndexedRecord {
    pub fn new(stored: Object) -> IndexedRecord {
        IndexedRecord { earlier: vec![stored], work: Vec::new() }
    }

    /// Call this before each request. A strict state can be chosen even if the same batch replaces it.
    pub fn note_state(&mut self, key: &ObjectKey, object: &Object) {
        if key.bucket().properties().uses_paxos() && self.earlier.last().map(Ballot::of) != Some(Ballot::of(object)) {
            self.earlier.push(object.clone());
        }
    }

    pub fn add_work(
        &mut self,
        engine: &dyn Engine,
        key: &ObjectKey,
        id: IndexId,
        work: IndexWork,
    ) -> Result<(), EngineError> {
        let marker = |term: &Term| engine.get(Space::Trees, &retained_key(id, &term.entry(key.key())));
        let is_due = match &work {
            IndexWork::Build => true,
            IndexWork::Retain(term) | IndexWork::Prune(term) => marker(term)?.is_none(),
            IndexWork::Release(term, ballot) => marker(term)?.as_deref().and_then(decode_ballot) == Some(*ballot),
        };
        self.work.extend(is_due.then_some((id, work)));
        Ok(())
    }

    /// Adds the changes of all indexes to the batch. Returns how many indexes newly leave out a value of the key.
    pub fn write(&self, batch: &mut Batch, key: &ObjectKey, catalog: &Catalog, change: Option<&Finished>) -> u64 {
        let mut left_out = 0;
        for index in &catalog.of(key.bucket()).definitions {
            // The work refers to the stored record, so it comes first.
            self.write_work(batch, key, index);
            if let Some(Finished { record, .. }) = change {
                let changes =
                    EntryChanges::new(&index.source, key, &self.earlier, record.as_ref().map(|now| &now.object));
                left_out += u64::from(changes.added.contains(&Term::LEFT_OUT));
                write_changes(batch, index.id, key, changes);
            }
        }
        left_out
    }

    fn write_work(&self, batch: &mut Batch, key: &ObjectKey, index: &Definition) {
        for (_, work) in self.work.iter().filter(|(id, _)| *id == index.id) {
            let terms = index.source.terms_of(key, &self.earlier[0]);
            match work {
                IndexWork::Build => terms.iter().for_each(|term| add(batch, index.id, term, key)),
                IndexWork::Retain(term) => retain(batch, index.id, term, key, Ballot::default()),
                IndexWork::Prune(term) => {
                    if !terms.contains(term) && !self.work.contains(&(index.id, IndexWork::Retain(term.clone()))) {
                        batch.delete(Space::Trees, entry_key(index.id, &term.entry(key.key())));
                    }
                }
                IndexWork::Release(term, _) => {
                    batch.delete(Space::Trees, retained_key(index.id, &term.entry(key.key())));
                    if !terms.contains(term) {
                        batch.delete(Space::Trees, entry_key(index.id, &term.entry(key.key())));
                    }
                }
            }
        }
    }
}

/// The prefix of all entries and markers of an index.
pub(crate) fn index_start(id: IndexId) -> Vec<u8> {
    [&[INDEX], id.0.to_be_bytes().as_slice()].concat()
}

pub(crate) fn entry_key(id: IndexId, entry: &[u8]) -> Vec<u8> {
    [&[INDEX], id.0.to_be_bytes().as_slice(), &[ENTRY], entry].concat()
}

pub(crate) fn retained_key(id: IndexId, entry: &[u8]) -> Vec<u8> {
    [&[INDEX], id.0.to_be_bytes().as_slice(), &[RETAINED], entry].concat()
}

pub(crate) fn decode_ballot(marker: &[u8]) -> Option<Ballot> {
    marker.try_into().ok().map(u64::from_be_bytes).map(Ballot)
}

fn write_changes(
    batch: &mut Batch,
    id: IndexId,
    key: &ObjectKey,
    EntryChanges { added, removed, retained }: EntryChanges,
) {
    added.iter().for_each(|term| add(batch, id, term, key));
    removed.iter().for_each(|term| batch.delete(Space::Trees, entry_key(id, &term.entry(key.key()))));
    retained.iter().for_each(|(term, ballot)| retain(batch, id, term, key, *ballot));
}

fn retain(batch: &mut Batch, id: IndexId, term: &Term, key: &ObjectKey, ballot: Ballot) {
    add(batch, id, term, key);
    batch.put(Space::Trees, retained_key(id, &term.entry(key.key())), ballot.0.to_be_bytes().to_vec());
}

fn add(batch: &mut Batch, id: IndexId, term: &Term, key: &ObjectKey) {
    batch.require(StoreFormat::WITH_INDEXES);
    batch.put(Space::Trees, entry_key(id, &term.entry(key.key())), Bytes::new());
}
