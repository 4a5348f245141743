//! Reads the entries of secondary indexes, and finds the work of builds and drops. These calls block on the disk.

use std::ops::ControlFlow;

use bytes::Bytes;
use starling_core::fault::{self, Fault};
use starling_core::index::{EntryPage, IndexId, Term};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::range::Span;
use starling_core::strict::Ballot;

use super::reads::misplaced;
use super::scans::ScanStep;
use super::{Build, Store};
use crate::engine::{Batch, Space};
use crate::error::StoreError;
use crate::index_entries::{decode_ballot, entry_key, index_start, retained_key};
use crate::key_range::KeyRange;

/// A page of a query ends once its entries have this size.
const PAGE_BYTES: usize = 256 << 10;
/// The most records or entries in a step of background work.
const STEP_KEYS: usize = 1024;

/// The next keys that need entries, and the state of the build after those entries are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildStep {
    pub keys: Vec<ObjectKey>,
    pub bytes: usize,
    pub next: Build,
}

/// An entry that a strict key keeps for a replaced value (R42).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retained {
    pub key: ObjectKey,
    pub term: Term,
    /// The last ballot that had the term.
    pub ballot: Ballot,
}

impl Store {
    /// The first entries in a span. None unless this node has built the index (R40).
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn read_index(&self, id: IndexId, span: &Span, limit: usize) -> Result<Option<EntryPage>, StoreError> {
        self.check_health()?;
        let is_built =
            || self.index_build(id).is_some_and(|build| build.is_done() || fault::is_on(Fault::CountUnbuiltIndex));
        if !is_built() {
            return Ok(None);
        }
        let (from, until) = (entry_key(id, &span.from), entry_key(id, &span.until));
        let (start, mut page, mut bytes) = (from.len() - span.from.len(), EntryPage::default(), 0);
        let span = Span { from: from.into(), until: until.into(), direction: span.direction };
        self.shared.engine.visit(Space::Trees, &span, limit, &mut |key, _| {
            page.has_more = page.entries.len() >= limit.max(1) || bytes >= PAGE_BYTES;
            if page.has_more {
                return ControlFlow::Break(());
            }
            bytes += key.len();
            page.entries.push(Bytes::copy_from_slice(&key[start..]));
            ControlFlow::Continue(())
        })?;
        // The index may have been dropped during the read.
        Ok(is_built().then_some(page))
    }

    /// The next step of a running build, with about `max_bytes` of records and entries. If the build is not running,
    /// the step has no keys.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or a record is damaged.
    pub fn build_step(&self, bucket: &BucketName, build: Build, max_bytes: usize) -> Result<BuildStep, StoreError> {
        let (partitions, catalog) = (self.serving_layout()?.partitions(), self.catalog());
        let mut step = BuildStep { keys: Vec::new(), bytes: 0, next: build };
        while let Build::Running { partition, from, mut records } = step.next.clone()
            && step.bytes <= max_bytes
            && step.keys.len() < STEP_KEYS
        {
            let scanned = self.scan(&ScanStep {
                partition,
                bucket: bucket.clone(),
                prefix: Bytes::new(),
                from,
                values: true,
                records: STEP_KEYS - step.keys.len(),
                bytes: max_bytes - step.bytes,
                oversized_up_to: None,
            })?;
            for (from, object) in scanned.records {
                let from = Bytes::copy_from_slice(&from);
                if step.bytes > max_bytes {
                    return Ok(BuildStep { next: Build::Running { partition, from, records }, ..step });
                }
                let key = ObjectKey::new(bucket.clone(), from).map_err(|_| misplaced())?;
                step.bytes += key.key().len() + object.weight() + catalog.weight_of(&key, &object);
                step.keys.push(key);
                records += 1;
            }
            step.next = match (scanned.next, partitions.all().nth(usize::from(partition.0) + 1)) {
                (Some(from), _) => Build::Running { partition, from, records },
                (None, Some(partition)) => Build::Running { partition, from: Bytes::new(), records },
                (None, None) => Build::Done { records },
            };
        }
        Ok(step)
    }

    /// Deletes the next entries of a dropped index, and returns their size. The last step forgets the index.
    ///
    /// # Errors
    /// [`StoreError`] if the step could not be made durable.
    pub fn purge_step(&self, id: IndexId, deleted: Bytes) -> Result<usize, StoreError> {
        let rest = KeyRange::with_prefix(index_start(id)).after(Some(&deleted));
        let (entries, mut batch) = (rest.first(&*self.shared.engine, Space::Trees, STEP_KEYS)?, Batch::default());
        entries.iter().for_each(|(key, _)| batch.delete(Space::Trees, key.to_vec()));
        let next = entries.last().map(|(key, _)| Build::Dropped { deleted: Bytes::copy_from_slice(key) });
        self.commit_step(batch, id, &Build::Dropped { deleted }, next)?;
        Ok(entries.iter().map(|(key, _)| key.len()).sum())
    }

    /// The next retained entries of an index.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn retained_entries(
        &self,
        bucket: &BucketName,
        id: IndexId,
        after: Option<&Retained>,
    ) -> Result<Vec<Retained>, StoreError> {
        self.check_health()?;
        let (start, last) =
            (retained_key(id, &[]), after.map(|last| retained_key(id, &last.term.entry(last.key.key()))));
        let markers = KeyRange::with_prefix(&start).after(last).first(&*self.shared.engine, Space::Trees, STEP_KEYS)?;
        let decode = |(marker, ballot): (Bytes, Bytes)| {
            let (term, key) = Term::split_entry(&marker.slice(start.len()..))?;
            Some(Retained { key: ObjectKey::new(bucket.clone(), key).ok()?, term, ballot: decode_ballot(&ballot)? })
        };
        let damaged = || StoreError::Damaged("a marker of a secondary index cannot be read".to_owned());
        markers.into_iter().map(decode).collect::<Option<_>>().ok_or_else(damaged)
    }
}
