//! Finds the work that renews the index entries which another release has stored. These calls block on the disk.
//!
//! Releases can find different terms in one value ([`TERMS_VERSION`]). Each start notes that its run keeps the current
//! version. An older release notes nothing, so the entries are renewed after a downgrade too. The indexes keep answering
//! queries meanwhile, because most of their entries do not change.

use bytes::Bytes;
use starling_core::index::{Catalog, Definition, TERMS_VERSION, Term};
use starling_core::name::{BucketName, ObjectKey};

use super::Store;
use crate::engine::{Batch, Engine, EngineError, Space};
use crate::error::StoreError;
use crate::index_entries::{IndexWork, entry_key};
use crate::key_range::KeyRange;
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

impl Store {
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
