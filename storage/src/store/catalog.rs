//! This node's copy of the index catalog, and how far the node has built each index.
//!
//! Writers keep the entries of an index from the moment at which the catalog has it. A build then adds the entries of the
//! older records. So a built index covers every record of this node, however and whenever the record arrives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::index::{BucketIndexes, Catalog, IndexId};
use starling_core::name::BucketName;
use starling_core::token::Partition;
use tokio::sync::Notify;

use super::Store;
use crate::engine::{Batch, Engine, EngineError};
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

/// The state of an index on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Build {
    /// The `records` before the key `from` of this partition have their entries.
    Running {
        partition: Partition,
        from: Bytes,
        records: u64,
    },
    Done {
        records: u64,
    },
    /// The index was dropped, and its stored keys are deleted up to this one.
    Dropped {
        deleted: Bytes,
    },
}

impl Build {
    pub const START: Build = Build::Running { partition: Partition(0), from: Bytes::new(), records: 0 };

    pub fn is_done(&self) -> bool {
        matches!(self, Build::Done { .. })
    }
}

pub(crate) struct IndexState {
    pub catalog: ArcSwap<Catalog>,
    builds: Mutex<BTreeMap<IndexId, Build>>,
    /// The builds that have begun again since [`Store::unfinished_builds`] last listed them. Their running steps are outdated.
    restarted: Mutex<BTreeSet<IndexId>>,
    changed: Notify,
}

impl IndexState {
    pub fn read(engine: &dyn Engine) -> Result<IndexState, EngineError> {
        let catalog = meta::read_catalog(engine)?;
        // A salvaged store has the catalog without any builds.
        let mut builds: BTreeMap<_, _> = ids_of(&catalog).into_iter().map(|id| (id, Build::START)).collect();
        builds.extend(meta::read_builds(engine)?);
        Ok(IndexState {
            catalog: ArcSwap::from_pointee(catalog),
            builds: Mutex::new(builds),
            restarted: Mutex::default(),
            changed: Notify::new(),
        })
    }
}

impl Store {
    pub fn catalog(&self) -> Arc<Catalog> {
        self.shared.indexes.catalog.load_full()
    }

    /// Waits until the catalog has changed, or a build has begun again, since the last call. Only one task may call this.
    pub async fn catalog_changed(&self) {
        self.shared.indexes.changed.notified().await;
    }

    /// Merges chosen definitions into the catalog. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if they could not be made durable.
    pub fn learn_indexes(&self, chosen: &[(BucketName, BucketIndexes)]) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        let (state, mut catalog) = (&self.shared.indexes, Catalog::clone(&self.catalog()));
        let before = ids_of(&catalog);
        chosen.iter().for_each(|(bucket, indexes)| catalog.learn(bucket, indexes.clone()));
        let after = ids_of(&catalog);
        let dropped = before.difference(&after).map(|id| (*id, Build::Dropped { deleted: Bytes::new() }));
        let builds: Vec<_> = after.difference(&before).map(|id| (*id, Build::START)).chain(dropped).collect();
        self.write_meta(|batch| {
            chosen.iter().for_each(|(bucket, _)| meta::write_indexes(batch, bucket, catalog.of(bucket)));
            builds.iter().for_each(|(id, build)| meta::write_build(batch, *id, Some(build)));
        })?;
        // The lock covers both changes. A dropped index must not count as built once writers ignore it, and a build must
        // not begin before writers know its index.
        let mut all = lock(&state.builds);
        state.catalog.store(Arc::new(catalog));
        all.extend(builds);
        state.changed.notify_one();
        Ok(())
    }

    /// Builds an index again from its first key, unless it has been dropped. Its entries stay. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the new state could not be made durable.
    pub fn restart_build(&self, id: IndexId) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        if !ids_of(&self.catalog()).contains(&id) {
            return Ok(());
        }
        self.write_meta(|batch| meta::write_build(batch, id, Some(&Build::START)))?;
        let state = &self.shared.indexes;
        lock(&state.builds).insert(id, Build::START);
        lock(&state.restarted).insert(id);
        state.changed.notify_one();
        Ok(())
    }

    pub fn index_build(&self, id: IndexId) -> Option<Build> {
        lock(&self.shared.indexes.builds).get(&id).cloned()
    }

    /// The indexes that are being built or deleted. Waits for the batches that may still use an older catalog.
    pub async fn unfinished_builds(&self) -> Vec<(IndexId, Build)> {
        let unfinished = |(id, build): (&IndexId, &Build)| (!build.is_done()).then(|| (*id, build.clone()));
        lock(&self.shared.indexes.restarted).clear();
        let builds: Vec<_> = lock(&self.shared.indexes.builds).iter().filter_map(unfinished).collect();
        if !builds.is_empty() {
            self.shared.wait_for_current_batches().await;
        }
        builds
    }

    /// Records a step of a build, unless the index has been dropped or the build has begun again meanwhile. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the step could not be made durable.
    pub fn advance_build(&self, id: IndexId, from: &Build, to: Build) -> Result<(), StoreError> {
        self.commit_step(Batch::default(), id, from, Some(to))
    }

    pub(super) fn commit_step(
        &self,
        mut batch: Batch,
        id: IndexId,
        from: &Build,
        to: Option<Build>,
    ) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        let is_outdated = lock(&self.shared.indexes.restarted).contains(&id);
        if !is_outdated && self.index_build(id).as_ref() == Some(from) {
            meta::write_build(&mut batch, id, to.as_ref());
            self.shared.commit(batch)?;
            let mut builds = lock(&self.shared.indexes.builds);
            builds.remove(&id);
            builds.extend(to.map(|to| (id, to)));
        }
        Ok(())
    }
}

fn ids_of(catalog: &Catalog) -> BTreeSet<IndexId> {
    catalog.definitions().map(|(_, index)| index.id).collect()
}
