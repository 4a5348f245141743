//! Completes the index entries of a partition that a ring change or a rebuild has copied (R42).
//!
//! The copied state of a strict key may be undecided. The source then retains the index entries of the last chosen state,
//! and this node copies them. A source that has not built an index may lack these entries. In that case this node reads each
//! copied key from a majority, as a build does.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::index::{Definition, IndexId};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::pacing::Urgency;
use starling_core::report::{Failure, Refusal};
use starling_core::token::Partition;
use starling_core::transition::Pull;
use starling_proto::hello::Class;
use starling_proto::index::ReadRetained;
use starling_storage::StoreError;
use starling_storage::store::scans::{ScanStep, Scanned};

use super::Indexes;
use crate::local_store::store_failure;
use crate::support::partition_copy::Destination;
use crate::support::tree_sync::{CALL_TIMEOUT, SyncError};

const KEYS_PER_STEP: usize = 1024;

impl Indexes {
    /// Fetches the source's entries of tables, which fence the deleted tables (R58). Then adds the index entries that
    /// the copied strict keys may lack. Call this after the records are copied, and before the copy is recorded as
    /// complete.
    pub(crate) async fn complete_entries(&self, to: &impl Destination, pull: Pull) -> Result<(), SyncError> {
        self.fetch_tables_from(pull.source).await.map_err(SyncError::Remote)?;
        let catalog = self.cluster.store.catalog();
        let strict: Vec<_> = catalog.definitions().filter(|(bucket, _)| bucket.properties().uses_paxos()).collect();
        if strict.is_empty() {
            return Ok(());
        }
        let built = self.copy_retained(to, pull).boxed().await?;
        let urgency = to.urgency(&*to.ring().map_err(SyncError::Local)?);
        for (bucket, index) in strict.into_iter().filter(|(_, index)| !built.contains(&index.id)) {
            self.read_or_restart(bucket, index, pull.partition, urgency).boxed().await.map_err(local_error)?;
        }
        Ok(())
    }

    /// Copies the source's retained entries. Returns the indexes that the source had built before it sent the first page. A
    /// build that ends later may have added entries that the earlier pages missed.
    async fn copy_retained(&self, to: &impl Destination, pull: Pull) -> Result<BTreeSet<IndexId>, SyncError> {
        let link = self.cluster.links.get(pull.source, Class::Bulk).ok_or(SyncError::Remote(Failure::Unreachable))?;
        let mut built = None;
        let mut after = None;
        loop {
            let ring = to.ring().map_err(SyncError::Local)?;
            let read = ReadRetained { epoch: ring.epoch(), partition: pull.partition, after };
            let page = link.read_retained(read, CALL_TIMEOUT).await.map_err(SyncError::Remote)?;
            let retain = self.cluster.store.retain_entries(page.entries, to.urgency(&ring), |key| to.wants(&ring, key));
            retain.await.map_err(local_error)?;
            built.get_or_insert(page.built);
            after = page.next;
            if after.is_none() {
                return Ok(built.unwrap_or_default());
            }
        }
    }

    /// Reads the partition's keys from a majority, or restarts the build if a read fails. Further retries could deadlock,
    /// because a majority may need this node's copy. Queries of the index ignore this node until the build is done (R40).
    async fn read_or_restart(
        &self,
        bucket: &BucketName,
        index: &Definition,
        partition: Partition,
        urgency: Urgency,
    ) -> Result<(), StoreError> {
        match self.retain_chosen_terms_in(bucket, index, partition, urgency).await {
            Err(StoreError::Refused(Refusal::DeadlinePassed)) => {
                let (id, index) = (index.id, &index.name);
                tracing::info!(bucket = %bucket.label(), %index, "building an index again: a copied key cannot be read");
                self.cluster.store.change(move |store| store.restart_build(id)).await
            }
            result => result,
        }
    }

    async fn retain_chosen_terms_in(
        &self,
        bucket: &BucketName,
        index: &Definition,
        partition: Partition,
        urgency: Urgency,
    ) -> Result<(), StoreError> {
        let store = &self.cluster.store;
        let mut position = Some(Bytes::new());
        while let Some(from) = position {
            let step = ScanStep {
                partition,
                bucket: bucket.clone(),
                prefix: Bytes::new(),
                from,
                values: false,
                records: KEYS_PER_STEP,
                bytes: store.pacer.page_bytes(),
                oversized_up_to: None,
            };
            let Scanned { records, next, .. } = store.read(move |store| store.scan(&step)).await?;
            let bytes = records.iter().map(|(key, outline)| key.len() + outline.weight()).sum();
            let name =
                |(key, _)| ObjectKey::new(bucket.clone(), key).map_err(|why| StoreError::Damaged(why.to_string()));
            let keys = records.into_iter().map(name).collect::<Result<_, _>>()?;
            self.retain_chosen_terms(index, keys, urgency).await?;
            store.pacer.wait_for(bytes).await;
            position = next;
        }
        Ok(())
    }
}

fn local_error(error: StoreError) -> SyncError {
    SyncError::Local(store_failure(error))
}
