//! Finds the work that renews the index entries which another release has stored. These calls block on the disk.
//!
//! Releases can find different terms in one value ([`TERMS_VERSION`]). Each start notes that its run keeps the current
//! version. An older release notes nothing, so the entries are renewed after a downgrade too. The indexes keep
//! answering queries meanwhile, because most of their entries do not change. Only the values that the other release has
//! left out could be missed, so they are renewed first.

use std::collections::BTreeSet;

use bytes::Bytes;
use starling_core::index::{Catalog, Definition, IndexId, TERMS_VERSION, Term};
use starling_core::name::{BucketName, ObjectKey};

use super::Store;
use crate::engine::{Batch, Engine, EngineError, Space};
use crate::error::StoreError;
use crate::index_entries::{IndexWork, entry_key, retained_key};
use crate::key_range::KeyRange;
use crate::shared::lock;
use crate::{meta, record};

/// A step ends after this many entries, or once it has read about this many bytes of records.
const STEP_ENTRIES: usize = 1024;
const STEP_BYTES: usize = 1 << 20;

/// The entries of a step whose records lack their terms.
#[derive(Debug, Default)]
pub struct PruneStep {
    pub work: Vec<(ObjectKey, IndexWork)>,
    pub bytes: usize,
    /// The last entry of the step. None at the end of the index.
    pub last: Option<Bytes>,
}

/// The keys of a step that have a left-out entry, and may need other entries.
#[derive(Debug, Default)]
pub struct LeftOutStep {
    pub keys: Vec<ObjectKey>,
    /// The last entry of the step. None after the last left-out entry.
    pub last: Option<Bytes>,
}

/// Call this in the batch that begins the run `next`.
pub(super) fn begin_run(
    engine: &dyn Engine,
    batch: &mut Batch,
    last: Option<u64>,
    next: u64,
) -> Result<(), EngineError> {
    let is_current = last.is_some() && meta::read_terms(engine)? == last.map(|run| (TERMS_VERSION, run));
    if is_current || of_buckets(&meta::read_catalog(engine)?).is_empty() {
        meta::write_terms(batch, TERMS_VERSION, next);
    }
    Ok(())
}

pub(super) fn read_outdated(engine: &dyn Engine, run: u64) -> Result<BTreeSet<IndexId>, EngineError> {
    if meta::read_terms(engine)? == Some((TERMS_VERSION, run)) {
        return Ok(BTreeSet::new());
    }
    Ok(of_buckets(&meta::read_catalog(engine)?).into_iter().map(|(_, index)| index.id).collect())
}

impl Store {
    /// Whether any left-out value of the index may lack its marker or its entries, because another release has stored
    /// it.
    pub fn lacks_markers(&self, index: IndexId) -> bool {
        lock(&self.shared.unmarked_indexes).contains(&index)
    }

    /// Call this once the keys of all [left-out steps](Store::left_out_step) are indexed again.
    pub fn finish_markers(&self, index: IndexId) {
        lock(&self.shared.unmarked_indexes).remove(&index);
    }

    /// Parses the next values that an index has left out.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or a record is damaged.
    pub fn left_out_step(
        &self,
        bucket: &BucketName,
        index: &Definition,
        after: Option<Bytes>,
    ) -> Result<LeftOutStep, StoreError> {
        self.check_health()?;
        let engine = &*self.shared.engine;
        let start = entry_key(index.id, Term::LEFT_OUT.as_bytes());
        let mut step = LeftOutStep::default();
        let mut bytes = 0;
        for (at, _) in KeyRange::with_prefix(&start).after(after).first(engine, Space::Trees, STEP_ENTRIES)? {
            step.last = Some(Bytes::copy_from_slice(&at));
            let Ok(key) = ObjectKey::new(bucket.clone(), at.slice(start.len()..)) else { continue };
            let Some(stored) = engine.get(Space::Objects, self.record_key_of(&key)?.as_bytes())? else { continue };
            let terms = index.source.terms_of(&key, &record::read(&stored)?.object);
            // A retained entry stands for a replaced value, which only other replicas may have (R42).
            let retained = retained_key(index.id, &Term::LEFT_OUT.entry(key.key()));
            if terms.iter().any(|term| *term != Term::LEFT_OUT) || engine.get(Space::Trees, &retained)?.is_some() {
                step.keys.push(key);
            }
            bytes += stored.len();
            if bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(step)
    }

    /// The indexes whose entries have to be renewed. None if all entries are current.
    ///
    /// # Errors
    /// [`StoreError`] if the store is damaged.
    pub fn outdated_indexes(&self) -> Result<Option<Vec<(BucketName, Definition)>>, StoreError> {
        let is_current = meta::read_terms(&*self.shared.engine)? == Some((TERMS_VERSION, self.shared.run.counter));
        Ok((!is_current).then(|| of_buckets(&self.catalog())))
    }

    /// Records that all [outdated indexes](Store::outdated_indexes) are renewed.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn finish_renewal(&self) -> Result<(), StoreError> {
        self.write_meta(|batch| meta::write_terms(batch, TERMS_VERSION, self.shared.run.counter))
    }

    /// Compares the next entries of an index with their records.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or a record is damaged.
    pub fn prune_step(
        &self,
        bucket: &BucketName,
        index: &Definition,
        after: Option<Bytes>,
    ) -> Result<PruneStep, StoreError> {
        self.check_health()?;
        let (engine, start) = (&*self.shared.engine, entry_key(index.id, &[]));
        let mut step = PruneStep::default();
        for (at, _) in KeyRange::with_prefix(&start).after(after).first(engine, Space::Trees, STEP_ENTRIES)? {
            step.last = Some(Bytes::copy_from_slice(&at));
            let Some((term, key)) = Term::split_entry(&at.slice(start.len()..)) else { continue };
            let Ok(key) = ObjectKey::new(bucket.clone(), key) else { continue };
            let stored = engine.get(Space::Objects, self.record_key_of(&key)?.as_bytes())?;
            step.bytes += at.len() + stored.as_ref().map_or(0, Bytes::len);
            let record = stored.as_ref().map(record::read).transpose()?;
            if !record.is_some_and(|record| index.source.terms_of(&key, &record.object).contains(&term)) {
                step.work.push((key, IndexWork::Prune(term)));
            }
            if step.bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(step)
    }
}

/// The terms of a table's items are the same in all versions.
fn of_buckets(catalog: &Catalog) -> Vec<(BucketName, Definition)> {
    let indexes = catalog.definitions().filter(|(bucket, _)| !bucket.properties().holds_items());
    indexes.map(|(bucket, index)| (bucket.clone(), index.clone())).collect()
}
