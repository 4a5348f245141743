//! After a ring change, assigns hints to the new primaries (R10). If this node is no longer a primary of a partition,
//! its copies in that partition become hints too. Handoff then moves the copies.
//!
//! If a bucket's number of replicas has changed, the leaves of its keys move to another place in the hash trees.
//!
//! Progress is not stored. After a restart the work begins again, and skips the keys that are already correct.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::pacing::Urgency;
use starling_core::report::Failure;
use starling_core::ring::{Phase, Ring};
use starling_core::token::Partition;
use starling_core::tree::ReplicationClass;

use crate::local_store::store_failure;
use crate::services::hinted_handoff::HintedHandoff;

/// Keys that are read at once.
const PAGE: usize = 256;
/// Pause before a failed run is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl HintedHandoff {
    /// Retargets all hints at the start, and whenever the ring has changed.
    pub async fn retarget_hints(self: Arc<Self>) {
        let mut rings = self.cluster.watch_ring();
        loop {
            let ring = rings.borrow_and_update().clone();
            let done = match ring {
                Some(ring) => self.retarget_by(&ring).await,
                None => Ok(()),
            };
            if let Err(failure) = &done {
                tracing::debug!(%failure, "retargeting hints failed and will be repeated");
            }
            tokio::select! {
                Ok(()) = rings.changed() => {}
                () = tokio::time::sleep(RETRY_INTERVAL), if done.is_err() => {}
            }
        }
    }

    async fn retarget_by(&self, ring: &Ring) -> Result<(), Failure> {
        for target in self.cluster.store.hints().into_keys() {
            let mut after: Option<ObjectKey> = None;
            loop {
                let from = after.clone();
                let page = self.cluster.store.read(move |store| store.hints_for(target, from.as_ref(), PAGE)).await;
                let keys: Vec<ObjectKey> = page.map_err(store_failure)?.into_iter().map(|hint| hint.key).collect();
                let Some(last) = keys.last() else { break };
                after = Some(last.clone());
                self.retarget_keys(ring, keys).await?;
            }
        }
        // Before the last phase, the old primaries are still primaries.
        if ring.phase() == Phase::Settled {
            for partition in ring.read().partitions().all() {
                match self.retarget_partition(ring, partition).await {
                    // The other partitions can still move.
                    Err(Failure::Refused(refusal)) if refusal.concerns_the_object() => {
                        tracing::error!(%partition, "a partition that has moved away cannot be read, and stays here");
                    }
                    retargeted => retargeted?,
                }
            }
            self.move_leaves(ring).await?;
        }
        Ok(())
    }

    /// Moves the leaves of buckets whose number of replicas has changed.
    async fn move_leaves(&self, ring: &Ring) -> Result<(), Failure> {
        let layout = ring.read();
        let now: BTreeMap<BucketName, ReplicationClass> =
            layout.buckets().keys().map(|bucket| (bucket.clone(), ReplicationClass::of(bucket, layout))).collect();
        let noted = self.cluster.store.read(|store| store.replication_classes()).await.map_err(store_failure)?;
        let class_of = |classes: &BTreeMap<BucketName, ReplicationClass>, bucket| {
            classes.get(bucket).copied().unwrap_or(ReplicationClass::ANY)
        };
        let all: BTreeSet<&BucketName> = now.keys().chain(noted.keys()).collect();
        let changed = all.into_iter().filter(|bucket| class_of(&now, bucket) != class_of(&noted, bucket));
        let changed: Vec<BucketName> = changed.flat_map(BucketName::sharing_rules).collect();
        for bucket in &changed {
            for partition in layout.partitions().all() {
                self.move_leaves_of(ring, partition, bucket).await?;
            }
        }
        if now != noted {
            let noted = self.cluster.store.change(move |store| store.note_replication_classes(&now)).await;
            noted.map_err(store_failure)?;
        }
        Ok(())
    }

    async fn move_leaves_of(&self, ring: &Ring, partition: Partition, bucket: &BucketName) -> Result<(), Failure> {
        let mut after: Option<Bytes> = None;
        loop {
            let (of, from) = (bucket.clone(), after.clone());
            let list = move |store: &starling_storage::Store| store.list(partition, &of, &[], from.as_deref(), PAGE);
            let listed = self.cluster.store.read(list).await.map_err(store_failure)?;
            let Some(last) = listed.last() else { return Ok(()) };
            after = Some(last.key.clone());
            let keys = listed.into_iter().filter_map(|listed| ObjectKey::new(bucket.clone(), listed.key).ok());
            self.retarget_keys(ring, keys.collect()).await?;
        }
    }

    /// Turns this node's copies into hints, for keys of which it is no longer a primary.
    async fn retarget_partition(&self, ring: &Ring, partition: Partition) -> Result<(), Failure> {
        if ring.is_primary_of_all(self.cluster.id(), partition) {
            return Ok(());
        }
        let mut after: Option<ObjectKey> = None;
        loop {
            let from = after.clone();
            let keys = self.cluster.store.read(move |store| store.keys_in(partition, from.as_ref(), PAGE)).await;
            let keys = keys.map_err(store_failure)?;
            let Some(last) = keys.last() else { return Ok(()) };
            after = Some(last.clone());
            let moved = keys.into_iter().filter(|key| !ring.primaries(key).contains(self.cluster.id())).collect();
            self.retarget_keys(ring, moved).await?;
        }
    }

    async fn retarget_keys(&self, ring: &Ring, keys: Vec<ObjectKey>) -> Result<(), Failure> {
        let store = &self.cluster.store;
        let retarget = |key| store.retarget_hints(ring.epoch(), key);
        let results = store.in_batches(Urgency::Repair, keys, |batch| join_all(batch.into_iter().map(retarget))).await;
        let mut failures = results.into_iter().filter_map(Result::err).map(store_failure);
        // One unreadable object must not stop the others.
        let stops = |failure: &Failure| !matches!(failure, Failure::Refused(refusal) if refusal.concerns_the_object());
        failures.find(stops).map_or(Ok(()), Err)
    }
}
