//! Removes the entries that strict keys keep for replaced values (R42).
//!
//! A round has no commit phase, so an acceptor never hears that a state is chosen. Each node finds that out with a strict
//! read. Until then, a retained entry only costs queries one more candidate to check.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::index::{IndexId, Release, Source};
use starling_core::name::{BucketName, ObjectKey};
use starling_proto::data::GetRequest;
use starling_proto::trace::Trace;
use starling_storage::store::Retained;
use starling_storage::{IndexWork, StoreError};

use super::Indexes;

const INTERVAL: Duration = Duration::from_secs(2);
const READS_AT_ONCE: usize = 16;

impl Indexes {
    /// The indexes take turns, one page each, so that a busy index cannot hold up the others.
    pub(super) async fn release_retained(&self) {
        let mut cursors: BTreeMap<IndexId, (BucketName, Option<Retained>)> = BTreeMap::new();
        let mut next_pass = Instant::now() + INTERVAL;
        loop {
            if cursors.is_empty() || Instant::now() >= next_pass {
                tokio::time::sleep_until(next_pass.into()).await;
                next_pass = Instant::now() + INTERVAL;
                for (bucket, index) in self.cluster.store.catalog().definitions() {
                    if bucket.properties().uses_paxos() {
                        cursors.entry(index.id).or_insert_with(|| (bucket.clone(), None));
                    }
                }
            }
            for (id, (bucket, after)) in std::mem::take(&mut cursors) {
                match self.release_page(bucket.clone(), id, after).await {
                    Ok(last) => cursors.extend(last.map(|last| (id, (bucket, Some(last))))),
                    Err(error) => tracing::debug!(%error, "cannot remove retained index entries"),
                }
            }
        }
    }

    /// Returns the last entry of the page. The next pass tries again for the entries that have to stay.
    async fn release_page(
        &self,
        bucket: BucketName,
        id: IndexId,
        after: Option<Retained>,
    ) -> Result<Option<Retained>, StoreError> {
        let catalog = self.cluster.store.catalog();
        let Some(index) = catalog.of(&bucket).definitions.iter().find(|index| index.id == id) else { return Ok(None) };
        let page = self.cluster.store.read(move |store| store.retained_entries(&bucket, id, after.as_ref())).await?;
        let keys: BTreeSet<ObjectKey> = page.iter().map(|entry| entry.key.clone()).collect();
        // All reads share a deadline, so that silent primaries do not hold up other pages for long.
        let deadline = Instant::now() + self.cluster.config.request_timeout;
        let read = |key: ObjectKey| {
            async move { (key.clone(), self.read_release(&index.source, key, deadline).await) }.boxed()
        };
        let releases: BTreeMap<_, _> = stream::iter(keys).map(read).buffer_unordered(READS_AT_ONCE).collect().await;
        let last = page.last().cloned();
        let release = |Retained { key, term, ballot }| {
            releases[&key].as_ref()?.allows(&term, ballot).then_some((key, IndexWork::Release(term, ballot)))
        };
        self.cluster.store.do_index_work(id, page.into_iter().filter_map(release).collect()).await.map(|()| last)
    }

    /// None if the key cannot be read now.
    async fn read_release(&self, source: &Source, key: ObjectKey, deadline: Instant) -> Option<Release> {
        deadline.checked_duration_since(Instant::now())?;
        let _turn = self.admission.wait_for_turn(deadline).await;
        let request = self.coordinator.request(Trace::random(), deadline).ok()?;
        let chosen = Arc::clone(&self.coordinator).read(request, GetRequest::new(key.clone())).await.ok()?;
        let (_, own) = self.cluster.store.read_copy(chosen.ring.epoch(), key.clone()).await.ok()?;
        Some(Release::new(source, &key, &chosen.answer.object, own.as_ref()))
    }
}
