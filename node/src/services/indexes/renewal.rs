//! Renews the index entries that another release has stored. First it indexes the left-out values again, because
//! queries need their markers. Then it adds the entries of each record as a build does, and removes the entries that no
//! record has. The progress is not stored, so a restart begins again.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use starling_core::index::Definition;
use starling_core::name::BucketName;
use starling_core::pacing::Urgency;
use starling_storage::StoreError;
use starling_storage::store::{Build, BuildStep, PruneStep};

use super::Indexes;
use super::build::RETRY_PAUSE;
use crate::runtime::jobs::Job;

enum Position {
    Records(Build),
    Entries { after: Option<Bytes> },
    End,
}

impl Indexes {
    pub(super) async fn renew_outdated(&self) {
        let store = &self.cluster.store;
        let outdated = store.read(|store| store.outdated_indexes()).await;
        let outdated =
            outdated.inspect_err(|error| tracing::warn!(%error, "the indexes are renewed at the next start"));
        let Ok(Some(outdated)) = outdated else { return };
        self.outdated_count.store(outdated.len(), Ordering::Relaxed);
        self.add_markers(&outdated).await;
        for (done, (bucket, index)) in outdated.iter().enumerate() {
            self.outdated_count.store(outdated.len() - done, Ordering::Relaxed);
            self.renew(bucket, index).await;
        }
        if let Err(error) = store.change(|store| store.finish_renewal()).await {
            tracing::warn!(%error, "the next start renews the indexes again");
        }
        self.outdated_count.store(0, Ordering::Relaxed);
        tracing::info!(indexes = outdated.len(), "renewed the index entries of another release");
    }

    /// Queries may be waiting for this, so it ignores the rate limit of transfers. The indexes take turns.
    async fn add_markers(&self, outdated: &[(BucketName, Definition)]) {
        let store = &self.cluster.store;
        let mut turns: VecDeque<(usize, Option<Bytes>)> = (0..outdated.len()).map(|number| (number, None)).collect();
        while let Some((number, after)) = turns.pop_front() {
            let (bucket, index) = &outdated[number];
            if !store.catalog().of(bucket).definitions.contains(index) {
                continue;
            }
            let step = self.marker_step(bucket, index, after.clone()).await;
            match &step {
                Ok(None) => store.finish_markers(index.id),
                Ok(last) => turns.push_back((number, last.clone())),
                Err(_) => turns.push_back((number, after)),
            }
            let has_failed = step.is_err();
            self.note_result(index.id, step.map(drop));
            self.cluster.jobs.report_obstacle(Job::IndexBuild, self.stuck_build());
            if has_failed {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Returns the last entry of the step. None at the end.
    async fn marker_step(
        &self,
        bucket: &BucketName,
        index: &Definition,
        after: Option<Bytes>,
    ) -> Result<Option<Bytes>, StoreError> {
        let name = bucket.clone();
        let definition = index.clone();
        let step = self.cluster.store.read(move |store| store.left_out_step(&name, &definition, after)).await?;
        if !step.keys.is_empty() {
            self.index_keys(bucket, index, step.keys, Urgency::Repair).await?;
        }
        Ok(step.last)
    }

    async fn renew(&self, bucket: &BucketName, index: &Definition) {
        let mut position = Position::Records(Build::START);
        while self.cluster.store.catalog().of(bucket).definitions.contains(index) {
            let step = match &position {
                Position::Records(build) => self.add_step(bucket, index, build.clone()).await,
                Position::Entries { after } => self.prune_step(bucket, index, after.clone()).await,
                Position::End => break,
            };
            match step {
                Ok((next, bytes)) => {
                    position = next;
                    self.note_result(index.id, Ok(()));
                    self.cluster.store.pacer.wait_for(bytes).await;
                }
                Err(error) => {
                    self.note_result(index.id, Err(error));
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
            self.cluster.jobs.report_obstacle(Job::IndexBuild, self.stuck_build());
        }
    }

    /// Also returns the bytes that it has read.
    async fn add_step(
        &self,
        bucket: &BucketName,
        index: &Definition,
        from: Build,
    ) -> Result<(Position, usize), StoreError> {
        let BuildStep { bytes, next, .. } = self.index_next_records(bucket, index, from).await?;
        Ok((if next.is_done() { Position::Entries { after: None } } else { Position::Records(next) }, bytes))
    }

    async fn prune_step(
        &self,
        bucket: &BucketName,
        index: &Definition,
        after: Option<Bytes>,
    ) -> Result<(Position, usize), StoreError> {
        let (store, bucket, definition) = (&self.cluster.store, bucket.clone(), index.clone());
        let reading = store.pacer.begin_step(Urgency::Routine).await;
        let PruneStep { work, bytes, last } =
            store.read(move |store| store.prune_step(&bucket, &definition, after)).await?;
        drop(reading);
        store.do_index_work(index.id, work, Urgency::Routine).await?;
        Ok((if last.is_some() { Position::Entries { after: last } } else { Position::End }, bytes))
    }
}
