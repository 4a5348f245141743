//! Checks the secondary indexes that this node has built: first that each record has its entries, and then that each entry
//! has a record with its term, or a retained marker (R42).
//!
//! Writers keep running. A record and its entries change in one batch, so a mismatch counts only if the record is the same
//! before and after its entries were read.

use std::collections::BTreeSet;

use bytes::Bytes;
use starling_core::index::{Definition, IndexId, IndexName, Term};
use starling_core::name::{BucketName, ObjectKey};

use super::{Build, BuildStep, Store};
use crate::engine::Space;
use crate::error::StoreError;
use crate::index_entries::{entry_key, retained_key};
use crate::key_range::KeyRange;
use crate::record;

/// A step ends after this many entries, or once it has read about this many bytes of records.
const STEP_ENTRIES: usize = 256;
const STEP_BYTES: usize = 1 << 20;
/// A mismatch counts only if it occurs this many times in a row. A hinted copy can arrive and leave during one
/// comparison, and its record then looks unchanged.
const CONFIRMATIONS: usize = 4;

/// Where a check of all indexes continues. It contains a key and a term, so it must not leave the node.
pub struct IndexPosition {
    /// The indexes with lower ids are done.
    index: IndexId,
    stage: Stage,
}

enum Stage {
    /// The check visits the records as a build does.
    Records(Build),
    Entries {
        after: Option<Bytes>,
    },
}

/// The result of checking a part of one index.
pub struct VerifiedIndex {
    pub bucket: BucketName,
    pub name: IndexName,
    pub counts: EntryCounts,
    pub next: Option<IndexPosition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EntryCounts {
    /// The entries that were compared with their records.
    pub checked: u64,
    /// The records that lack an entry.
    pub missing: u64,
    /// The entries that have neither a matching record nor a retained marker.
    pub stale: u64,
}

impl IndexPosition {
    pub fn first() -> IndexPosition {
        IndexPosition::start_of(IndexId(0))
    }

    fn start_of(index: IndexId) -> IndexPosition {
        IndexPosition { index, stage: Stage::Records(Build::START) }
    }
}

impl Store {
    /// Takes the next step of a check. None if no built index is left. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or a record or an entry cannot be read.
    pub fn verify_indexes(&self, from: IndexPosition) -> Result<Option<VerifiedIndex>, StoreError> {
        self.check_health()?;
        let catalog = self.catalog();
        let is_built = |id: IndexId| self.index_build(id).is_some_and(|build| build.is_done());
        let rest = catalog.definitions().filter(|(_, index)| index.id >= from.index && is_built(index.id));
        let Some((bucket, index)) = rest.min_by_key(|(_, index)| index.id) else { return Ok(None) };
        let from = if index.id == from.index { from } else { IndexPosition::start_of(index.id) };
        let is_outdated = self.outdated_indexes()?.is_some();
        let mut check = Check { store: self, bucket, index, is_outdated, counts: EntryCounts::default(), bytes: 0 };
        let stage = match from.stage {
            Stage::Records(build) => Some(check.records(build)?),
            Stage::Entries { after } => check.entries(after)?,
        };
        let next = match stage {
            Some(stage) => Some(IndexPosition { index: index.id, stage }),
            None => index.id.0.checked_add(1).map(IndexId).map(IndexPosition::start_of),
        };
        // If the index was dropped during the step, writers have stopped updating its entries.
        let counts = if is_built(index.id) { check.counts } else { EntryCounts::default() };
        Ok(Some(VerifiedIndex { bucket: bucket.clone(), name: index.name.clone(), counts, next }))
    }
}

struct Check<'a> {
    store: &'a Store,
    bucket: &'a BucketName,
    index: &'a Definition,
    /// Until the entries are renewed, a value that another release has left out may have other terms in this release.
    is_outdated: bool,
    counts: EntryCounts,
    /// The size of the records that were compared.
    bytes: usize,
}

impl Check<'_> {
    fn records(&mut self, from: Build) -> Result<Stage, StoreError> {
        let BuildStep { keys, next, .. } = self.store.build_step(self.bucket, from, STEP_BYTES)?;
        for key in keys {
            let is_missing = self.confirm(&key, |check, terms| check.lacks_entry(&key, terms))?;
            self.counts.missing += u64::from(is_missing);
        }
        Ok(if next.is_done() { Stage::Entries { after: None } } else { Stage::Records(next) })
    }

    fn entries(&mut self, after: Option<Bytes>) -> Result<Option<Stage>, StoreError> {
        let (start, mut next) = (entry_key(self.index.id, &[]), None);
        let rest = KeyRange::with_prefix(&start).after(after);
        for (at, _) in rest.first(&*self.store.shared.engine, Space::Trees, STEP_ENTRIES)? {
            let is_stale = self.check_entry(&at.slice(start.len()..))?;
            self.counts.checked += 1;
            self.counts.stale += u64::from(is_stale);
            next = Some(Stage::Entries { after: Some(Bytes::copy_from_slice(&at)) });
            if self.bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(next)
    }

    fn lacks_entry(&self, key: &ObjectKey, terms: &BTreeSet<Term>) -> Result<bool, StoreError> {
        if self.is_outdated && self.has(&entry_key(self.index.id, &Term::LEFT_OUT.entry(key.key())))? {
            return Ok(false);
        }
        for term in terms {
            if !self.has(&entry_key(self.index.id, &term.entry(key.key())))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the entry is stale. An entry that cannot be decoded has no record.
    fn check_entry(&mut self, entry: &Bytes) -> Result<bool, StoreError> {
        let Some((term, key)) = Term::split_entry(entry) else { return Ok(true) };
        let Ok(key) = ObjectKey::new(self.bucket.clone(), key) else { return Ok(true) };
        if self.is_outdated && term == Term::LEFT_OUT {
            return Ok(false);
        }
        let id = self.index.id;
        // The marker is read first, because a release removes the marker and the entry without changing the record.
        self.confirm(&key, |check, terms| {
            Ok(!terms.contains(&term) && !check.has(&retained_key(id, entry))? && check.has(&entry_key(id, entry))?)
        })
    }

    /// Whether `is_wrong` keeps holding for the terms of a record. A record that changes is left to the next check.
    fn confirm(
        &mut self,
        key: &ObjectKey,
        is_wrong: impl Fn(&Self, &BTreeSet<Term>) -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        let (store, at) = (self.store, self.store.record_key_of(key)?);
        let read = || store.shared.engine.get(Space::Objects, at.as_bytes());
        let stored = read()?;
        self.bytes += stored.as_ref().map_or(0, Bytes::len);
        let record = stored.as_ref().map(record::read).transpose()?;
        let terms = record.map(|record| self.index.source.terms_of(key, &record.object)).unwrap_or_default();
        for _ in 0..CONFIRMATIONS {
            if !is_wrong(self, &terms)? || read()? != stored {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn has(&self, key: &[u8]) -> Result<bool, StoreError> {
        Ok(self.store.shared.engine.get(Space::Trees, key)?.is_some())
    }
}
