//! Deletes this node's records of deleted tables. The [fence](starling_core::table_fence) keeps all requests and copies out,
//! so the purge needs no rounds and leaves no tombstones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use bytes::Bytes;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::pacing::Urgency;
use starling_core::report::Refusal;
use starling_core::table_fence::key_prefix;
use starling_core::token::Partition;
use starling_storage::store::scans::ScanStep;
use starling_storage::{Store, StoreError};

use super::Tables;
use super::cleanup::TURN;
use crate::runtime::lock;

const RECORDS_PER_STEP: usize = 1024;

/// Where the purge of each table continues.
pub(super) type Cursors = BTreeMap<u64, (Partition, Bytes)>;

impl Tables {
    /// Purges for one turn. Returns whether records are left.
    ///
    /// # Errors
    /// The last failure. A failure in one table does not stop the purge of the other tables.
    pub(super) async fn purge_all(&self, cursors: &mut Cursors) -> Result<bool, StoreError> {
        let due = self.tables_to_purge();
        if !due.is_empty() {
            self.cluster.store.wait_for_current_batches().await;
        }
        let began = Instant::now();
        let mut outcome = Ok(false);
        for (name, id) in due {
            let mut cursor = Some(cursors.remove(&id).unwrap_or((Partition(0), Bytes::new())));
            while let Some(from) = cursor.clone() {
                if began.elapsed() > TURN {
                    cursors.insert(id, from);
                    return outcome.map(|_| true);
                }
                match self.purge_step(&name, id, from.clone()).await {
                    Ok(next) => cursor = next,
                    Err(error) => {
                        cursors.insert(id, from);
                        outcome = Err(error);
                        break;
                    }
                }
            }
            if cursor.is_none() {
                lock(&self.coordinator.emptied_tables).insert(id);
            }
        }
        outcome
    }

    fn tables_to_purge(&self) -> Vec<(BucketName, u64)> {
        let catalog = self.cluster.store.catalog();
        let purged =
            || catalog.tables_after(None).flat_map(|(name, copy)| copy.purged.iter().map(move |id| (name, *id)));
        let ids: BTreeSet<u64> = purged().map(|(_, id)| id).collect();
        let mut emptied = lock(&self.coordinator.emptied_tables);
        emptied.retain(|id| ids.contains(id));
        purged().filter(|(_, id)| !emptied.contains(id)).map(|(name, id)| (name.clone(), id)).collect()
    }

    /// Returns the next cursor. None after the last partition.
    async fn purge_step(
        &self,
        name: &BucketName,
        id: u64,
        (partition, from): (Partition, Bytes),
    ) -> Result<Option<(Partition, Bytes)>, StoreError> {
        let store = &self.cluster.store;
        let ring = store.ring().ok_or(StoreError::Refused(Refusal::NotAMember))?;
        let partitions = ring.read().partitions().all().skip(usize::from(partition.0)).collect();
        let step = ScanStep {
            partition,
            bucket: name.clone(),
            prefix: key_prefix(id),
            from,
            values: false,
            records: RECORDS_PER_STEP,
            bytes: usize::MAX,
            oversized_up_to: None,
        };
        let reading = store.pacer.begin_step(Urgency::Routine).await;
        let (keys, next) = store.read(move |store| next_keys(store, step, partitions)).await?;
        drop(reading);
        let results = store.in_batches(Urgency::Routine, keys, |batch| store.purge_many(ring.epoch(), batch)).await;
        self.counters.table_items_purged.add(results.iter().flatten().count() as u64);
        results.into_iter().collect::<Result<(), _>>().map(|()| next)
    }
}

type NextKeys = (Vec<ObjectKey>, Option<(Partition, Bytes)>);

/// Scans partitions until it has enough keys for one step, so that a small table takes only one step.
fn next_keys(store: &Store, mut step: ScanStep, partitions: Vec<Partition>) -> Result<NextKeys, StoreError> {
    let mut keys = Vec::new();
    for partition in partitions {
        if keys.len() >= RECORDS_PER_STEP {
            return Ok((keys, Some((partition, Bytes::new()))));
        }
        step.partition = partition;
        let scanned = store.scan(&step)?;
        keys.extend(scanned.records.into_iter().filter_map(|(key, _)| ObjectKey::new(step.bucket.clone(), key).ok()));
        if let Some(next) = scanned.next {
            return Ok((keys, Some((partition, next))));
        }
        step.from = Bytes::new();
    }
    Ok((keys, None))
}
