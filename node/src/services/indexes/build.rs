//! Adds the entries of new indexes, and deletes those of dropped indexes.
//!
//! The indexes take turns, so a small bucket never waits for a large one. Each step is durable, and the work shares the
//! [pacer](crate::local_store::pacer) with transfers.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::fault::{self, Fault};
use starling_core::index::{Definition, IndexId, Source};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::pacing::Urgency;
use starling_core::report::Refusal;
use starling_core::table_fence::Fence;
use starling_proto::index::BuildProgress;
use starling_storage::store::{Build, BuildStep};
use starling_storage::{IndexWork, StoreError};

use super::Indexes;
use super::retained::READS_AT_ONCE;
use crate::runtime::jobs::Job;
use crate::runtime::lock;

pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A step fails if any of its strict keys cannot be read. Without retries, a node that rejects a few requests would
/// never finish a step.
const READ_ATTEMPTS: usize = 5;
const READ_PAUSE: Duration = Duration::from_millis(20);

impl Indexes {
    /// How far this node has built the indexes of a bucket.
    pub(crate) fn builds_of(&self, bucket: &BucketName) -> BTreeMap<IndexId, BuildProgress> {
        let store = &self.cluster.store;
        let partitions = store.layout().map_or(u32::MAX, |layout| layout.partitions().get());
        let progress = |id| {
            let (percent, records) = match store.index_build(id)? {
                Build::Running { partition, records, .. } => {
                    ((u32::from(partition.0) * 100 / partitions) as u8, records)
                }
                Build::Done { records } if store.lacks_markers(id) => (99, records),
                Build::Done { records } => (100, records),
                Build::Dropped { .. } => return None,
            };
            Some((id, BuildProgress { percent, records, problem: lock(&self.problems).get(&id).cloned() }))
        };
        store.catalog().of(bucket).definitions.iter().filter_map(|index| progress(index.id)).collect()
    }

    /// The number of indexes that this node has yet to build or renew.
    pub(crate) fn running_builds(&self) -> usize {
        let (store, catalog) = (&self.cluster.store, self.cluster.store.catalog());
        let builds = catalog.definitions().filter_map(|(_, index)| store.index_build(index.id));
        builds.filter(|build| matches!(build, Build::Running { .. })).count()
            + self.outdated_count.load(Ordering::Relaxed)
    }

    /// Describes the first build that cannot continue.
    pub(crate) fn stuck_build(&self) -> Option<String> {
        let (catalog, problems) = (self.cluster.store.catalog(), lock(&self.problems));
        let (bucket, index) = catalog.definitions().find(|(_, index)| problems.contains_key(&index.id))?;
        Some(format!(
            "it cannot build the index `{}` of {}, because {}",
            index.name,
            bucket.label(),
            problems[&index.id]
        ))
    }

    pub(super) async fn build_all(&self) {
        loop {
            let (builds, mut has_advanced) = (self.cluster.store.unfinished_builds().await, false);
            if builds.is_empty() {
                self.cluster.store.catalog_changed().await;
                continue;
            }
            for (id, build) in builds {
                let step = self
                    .step(id, build)
                    .await
                    .inspect_err(|error| tracing::debug!(%error, "a step of an index failed"));
                has_advanced |= step.is_ok();
                self.note_result(id, step);
                self.cluster.jobs.report_obstacle(Job::IndexBuild, self.stuck_build());
            }
            if !has_advanced {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn step(&self, id: IndexId, build: Build) -> Result<(), StoreError> {
        let bytes = match build {
            Build::Dropped { deleted } => {
                let _step = self.cluster.store.pacer.begin_step(Urgency::Routine).await;
                self.cluster.store.change(move |store| store.purge_step(id, deleted)).await?
            }
            Build::Running { .. } | Build::Done { .. } => self.add_entries(id, build).await?,
        };
        self.cluster.store.pacer.wait_for(bytes).await;
        Ok(())
    }

    /// Returns the bytes that it has read.
    async fn add_entries(&self, id: IndexId, build: Build) -> Result<usize, StoreError> {
        let (store, catalog) = (&self.cluster.store, self.cluster.store.catalog());
        let Some((bucket, index)) = catalog.definitions().find(|(_, index)| index.id == id) else { return Ok(0) };
        let BuildStep { bytes, next, .. } = self.index_next_records(bucket, index, build.clone()).await?;
        store.change(move |store| store.advance_build(id, &build, next)).await?;
        if store.index_build(id).is_some_and(|build| build.is_done()) {
            tracing::info!(bucket = %bucket.label(), index = %index.name, "built an index");
        }
        Ok(bytes)
    }

    pub(super) async fn index_next_records(
        &self,
        bucket: &BucketName,
        index: &Definition,
        from: Build,
    ) -> Result<BuildStep, StoreError> {
        let store = &self.cluster.store;
        let (name, max_bytes) = (bucket.clone(), store.pacer.page_bytes());
        let reading = store.pacer.begin_step(Urgency::Routine).await;
        let step = store.read(move |store| store.build_step(&name, from, max_bytes)).await?;
        drop(reading);
        self.index_keys(bucket, index, step.keys.clone(), Urgency::Routine).await?;
        Ok(step)
    }

    pub(super) async fn index_keys(
        &self,
        bucket: &BucketName,
        index: &Definition,
        keys: Vec<ObjectKey>,
        urgency: Urgency,
    ) -> Result<(), StoreError> {
        let work = keys.iter().map(|key| (key.clone(), IndexWork::Build)).collect();
        self.cluster.store.do_index_work(index.id, work, urgency).await?;
        if bucket.properties().uses_paxos() {
            self.retain_chosen_terms(index, keys, urgency).await?;
        }
        Ok(())
    }

    /// An undecided write may have replaced the chosen value of a strict key before the index existed (R42).
    pub(super) async fn retain_chosen_terms(
        &self,
        index: &Definition,
        keys: Vec<ObjectKey>,
        urgency: Urgency,
    ) -> Result<(), StoreError> {
        if fault::is_on(Fault::DropReplacedEntries) {
            return Ok(());
        }
        let read = |key: ObjectKey| self.retention_work(&index.source, key).boxed();
        // Finish all reads first. An unfinished read would hold its admission permit while the work waits for a writer.
        let (mut reads, mut work) = (stream::iter(keys).map(read).buffer_unordered(READS_AT_ONCE), Vec::new());
        while let Some(of_key) = reads.next().await {
            work.extend(of_key?);
        }
        self.cluster.store.do_index_work(index.id, work, urgency).await
    }

    async fn retention_work(&self, source: &Source, key: ObjectKey) -> Result<Vec<(ObjectKey, IndexWork)>, StoreError> {
        let deadline = Instant::now() + self.cluster.config.request_timeout;
        for _ in 0..READ_ATTEMPTS {
            if self.cluster.store.fence_of(&key) != Fence::Open {
                return Ok(Vec::new());
            }
            if let Some(release) = self.read_release(source, key.clone(), deadline).await {
                let terms = release.into_still_needed().into_iter();
                return Ok(terms.map(|term| (key.clone(), IndexWork::Retain(term))).collect());
            }
            tokio::time::sleep(READ_PAUSE).await;
        }
        Err(StoreError::Refused(Refusal::DeadlinePassed))
    }

    /// Only failures that need an operator count as problems. A new ring or a full queue just delays the step.
    pub(super) fn note_result(&self, id: IndexId, step: Result<(), StoreError>) {
        let problem = match step {
            Err(StoreError::Refused(Refusal::DiskFull)) => "the disk is full",
            Err(StoreError::Damaged(_)) => "a record is damaged: run `starling node verify`",
            // No other work of a build has a deadline.
            Err(StoreError::Refused(Refusal::DeadlinePassed)) => "a strict key cannot be read from a majority",
            Ok(()) | Err(_) => return drop(lock(&self.problems).remove(&id)),
        };
        if lock(&self.problems).insert(id, problem.to_owned()).is_none() {
            tracing::warn!(problem, "the work on an index cannot continue; see `starling index list`");
        }
    }
}
