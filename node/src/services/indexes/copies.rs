//! Completes the entries of a partition that a ring change or a rebuild has copied (R42).
//!
//! The copied state of a strict key may be undecided. The entries of the chosen state are then among those that the source
//! retains. A source that has not built an index may lack them, so this node then reads the keys, as a build does.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::index::{Definition, IndexId};
use starling_core::name::BucketName;
use starling_core::report::{Failure, Refusal};
use starling_core::token::Partition;
use starling_core::transition::Pull;
use starling_proto::hello::Class;
use starling_proto::index::ReadRetained;
use starling_storage::StoreError;
use starling_storage::store::{Build, BuildStep};

use super::Indexes;
use crate::local_store::store_failure;
use crate::support::partition_copy::Destination;
use crate::support::tree_sync::{CALL_TIMEOUT, SyncError};

impl Indexes {
    /// Call this after a copy, and before the copy counts.
    pub(crate) async fn complete_copy(&self, to: &impl Destination, pull: Pull) -> Result<(), SyncError> {
        let catalog = self.cluster.store.catalog();
        let strict: Vec<_> = catalog.definitions().filter(|(bucket, _)| bucket.properties().uses_paxos()).collect();
        if strict.is_empty() {
            return Ok(());
        }
        let built = self.copy_retained(to, pull).boxed().await?;
        for (bucket, index) in strict.into_iter().filter(|(_, index)| !built.contains(&index.id)) {
            self.read_or_restart(bucket, index, pull.partition).boxed().await.map_err(local_error)?;
        }
        Ok(())
    }

    /// Returns the indexes that the source had built before the first page.
    async fn copy_retained(&self, to: &impl Destination, pull: Pull) -> Result<BTreeSet<IndexId>, SyncError> {
        let link = self.cluster.links.get(pull.source, Class::Bulk).ok_or(SyncError::Remote(Failure::Unreachable))?;
        let mut built = None;
        let mut after = None;
        loop {
            let ring = to.ring().map_err(SyncError::Local)?;
            let read = ReadRetained { epoch: ring.epoch(), partition: pull.partition, after };
            let page = link.read_retained(read, CALL_TIMEOUT).await.map_err(SyncError::Remote)?;
            self.cluster.store.retain_entries(page.entries, |key| to.wants(&ring, key)).await.map_err(local_error)?;
            built.get_or_insert(page.built);
            after = page.next;
            if after.is_none() {
                return Ok(built.unwrap_or_default());
            }
        }
    }

    /// The copy must not wait for a majority, because the majority may be waiting for this copy. Without a majority, this node
    /// builds the index again, and counts in no query until then (R40).
    async fn read_or_restart(
        &self,
        bucket: &BucketName,
        index: &Definition,
        partition: Partition,
    ) -> Result<(), StoreError> {
        match self.retain_chosen_terms_in(bucket, index, partition).await {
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
    ) -> Result<(), StoreError> {
        let store = &self.cluster.store;
        let partitions = store.layout().ok_or(StoreError::Refused(Refusal::NotAMember))?.partitions();
        let mut position = Build::Running { partition, from: Bytes::new(), records: 0 };
        while matches!(position, Build::Running { partition: current, .. } if current == partition) {
            let (bucket, max_bytes) = (bucket.clone(), store.pace.page_bytes());
            let step = store.read(move |store| store.build_step(&bucket, position, max_bytes)).await?;
            let BuildStep { mut keys, next, .. } = step;
            // The last step continues into later partitions.
            keys.retain(|key| partitions.place(key) == partition);
            self.retain_chosen_terms(index, keys).await?;
            position = next;
        }
        Ok(())
    }
}

fn local_error(error: StoreError) -> SyncError {
    SyncError::Local(store_failure(error))
}
