//! Removes the entries that strict keys keep for replaced values (R42).
//!
//! A Paxos round has no commit phase, so an acceptor never hears that a state is chosen. Each node finds that out with
//! a strict read. Until then, a retained entry only costs queries one more candidate to check.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::index::{IndexId, Release, Source};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::pacing::Urgency;
use starling_proto::data::GetRequest;
use starling_proto::trace::Trace;
use starling_storage::store::Retained;
use starling_storage::{IndexWork, Store, StoreError};

use super::Indexes;

const INTERVAL: Duration = Duration::from_secs(2);
pub(super) const READS_AT_ONCE: usize = 16;
/// With this many entries in a turn, their removal no longer yields to requests, because writes would otherwise add
/// entries faster than they are removed.
pub(super) const BACKLOG_ENTRIES: usize = 4096;
const BACKLOG_READS_AT_ONCE: usize = 128;
/// A turn takes no further entries once they need this much memory. Entries are sorted by term, so only a large turn finds
/// many entries of the same key, which share one read.
const TURN_BYTES: usize = 4 << 20;
/// The reads of this many keys share a deadline, so that silent primaries do not hold up other keys for long.
const KEYS_PER_DEADLINE: usize = 1024;

/// The progress through the retained entries of one index.
struct Pass {
    bucket: BucketName,
    after: Option<Retained>,
    /// How many entries the turns have read so far.
    entries: usize,
}

/// The next entries of an index. They are all read before any of their keys, as [`Release::new`] requires.
#[derive(Default)]
struct Turn {
    by_key: BTreeMap<ObjectKey, Vec<Retained>>,
    /// The last entry, unless the turn has reached the end of the index.
    next: Option<Retained>,
}

impl Indexes {
    /// The retained entries that the latest pass over each index has read.
    #[cfg(feature = "http")]
    pub(crate) fn retained_count(&self) -> usize {
        self.retained_count.load(Ordering::Relaxed)
    }

    /// The indexes take turns, so that a busy index cannot hold up the others.
    pub(super) async fn release_retained(&self) {
        let mut passes: BTreeMap<IndexId, Pass> = BTreeMap::new();
        let mut counts: BTreeMap<IndexId, usize> = BTreeMap::new();
        let mut next_pass = Instant::now() + INTERVAL;
        loop {
            if passes.is_empty() || Instant::now() >= next_pass {
                tokio::time::sleep_until(next_pass.into()).await;
                next_pass = Instant::now() + INTERVAL;
                for (bucket, index) in self.cluster.store.catalog().definitions() {
                    if bucket.properties().uses_paxos() {
                        passes.entry(index.id).or_insert_with(|| Pass {
                            bucket: bucket.clone(),
                            after: None,
                            entries: 0,
                        });
                    }
                }
                counts.retain(|id, _| passes.contains_key(id));
            }
            for (id, Pass { bucket, after, entries }) in std::mem::take(&mut passes) {
                match self.take_turn(bucket.clone(), id, after).await {
                    Ok((read, None)) => drop(counts.insert(id, entries + read)),
                    Ok((read, after)) => {
                        // An unfinished pass can only raise the count.
                        let (entries, count) = (entries + read, counts.entry(id).or_default());
                        *count = entries.max(*count);
                        passes.insert(id, Pass { bucket, after, entries });
                    }
                    Err(error) => tracing::debug!(%error, "cannot remove retained index entries"),
                }
            }
            self.retained_count.store(counts.values().sum(), Ordering::Relaxed);
        }
    }

    /// Returns how many entries the turn has read, and where the next turn continues. The next pass tries again for the
    /// entries that have to stay.
    pub(super) async fn take_turn(
        &self,
        bucket: BucketName,
        id: IndexId,
        after: Option<Retained>,
    ) -> Result<(usize, Option<Retained>), StoreError> {
        let catalog = self.cluster.store.catalog();
        let Some(index) = catalog.of(&bucket).definitions.iter().find(|index| index.id == id) else {
            return Ok((0, None));
        };
        let read = move |store: &Store| Turn::read(after, |last| store.retained_entries(&bucket, id, last));
        let Turn { mut by_key, next } = self.cluster.store.read(read).await?;
        let entries: usize = by_key.values().map(Vec::len).sum();
        let is_backlog = next.is_some() || entries >= BACKLOG_ENTRIES;
        let at_once = if is_backlog && !self.cluster.config.has_little_memory {
            backlog_reads_at_once(self.admission.in_flight())
        } else {
            READS_AT_ONCE
        };
        while !by_key.is_empty() {
            let keys: Vec<_> = std::iter::from_fn(|| by_key.pop_first()).take(KEYS_PER_DEADLINE).collect();
            let work = self.releasable(&index.source, keys, at_once).await;
            let released = if is_backlog {
                self.release_without_yielding(id, work).await
            } else {
                self.cluster.store.do_index_work(id, work, Urgency::Routine).await
            };
            // The pass continues. If a full queue ended the pass, a busy node would never reach the later entries.
            if let Err(error) = released {
                tracing::debug!(%error, "some retained index entries stay until the next pass");
            }
        }
        Ok((entries, next))
    }

    async fn releasable(
        &self,
        source: &Source,
        keys: Vec<(ObjectKey, Vec<Retained>)>,
        at_once: usize,
    ) -> Vec<(ObjectKey, IndexWork)> {
        let deadline = Instant::now() + self.cluster.config.request_timeout;
        let read = |(key, entries): (ObjectKey, Vec<Retained>)| {
            async move { self.read_release(source, key, deadline).await.map(|release| (release, entries)) }.boxed()
        };
        let releases: Vec<_> = stream::iter(keys).map(read).buffer_unordered(at_once).collect().await;
        let mut work = Vec::new();
        for (release, entries) in releases.into_iter().flatten() {
            let allowed = entries.into_iter().filter(|entry| release.allows(&entry.term, entry.ballot));
            work.extend(allowed.map(|Retained { key, term, ballot }| (key, IndexWork::Release(term, ballot))));
        }
        work
    }

    async fn release_without_yielding(&self, id: IndexId, work: Vec<(ObjectKey, IndexWork)>) -> Result<(), StoreError> {
        let store = &self.cluster.store;
        let Some(ring) = store.ring() else { return Ok(()) };
        let mut results = Vec::new();
        for batch in work.chunks(store.room_for_pages()) {
            results.extend(store.index_many(ring.epoch(), id, batch.to_vec()).await);
        }
        results.into_iter().collect()
    }

    /// None if the key cannot be read now.
    pub(super) async fn read_release(&self, source: &Source, key: ObjectKey, deadline: Instant) -> Option<Release> {
        deadline.checked_duration_since(Instant::now())?;
        let _turn = self.admission.wait_for_turn(deadline).await;
        let request = self.coordinator.request(Trace::random(), deadline).ok()?;
        let chosen = Arc::clone(&self.coordinator).read(request, GetRequest::new(key.clone())).await.ok()?;
        let (_, own) = self.cluster.store.read_copy(chosen.ring.epoch(), key.clone()).await.ok()?;
        Some(Release::new(source, &key, &chosen.answer.object, own.as_ref()))
    }
}

impl Turn {
    fn read(
        after: Option<Retained>,
        page_after: impl Fn(Option<&Retained>) -> Result<Vec<Retained>, StoreError>,
    ) -> Result<Turn, StoreError> {
        let (mut turn, mut bytes) = (Turn { next: after, ..Turn::default() }, 0);
        loop {
            let page = page_after(turn.next.as_ref())?;
            turn.next = page.last().cloned();
            for entry in page {
                bytes += size_of::<Retained>() + entry.term.as_bytes().len() + entry.key.key().len();
                turn.by_key.entry(entry.key.clone()).or_default().push(entry);
            }
            if turn.next.is_none() || bytes >= TURN_BYTES {
                return Ok(turn);
            }
        }
    }
}

/// Enough concurrent writers would outrun any fixed number of reads. A replica gets entries from about three coordinators,
/// and a read takes at most half as long as a write. So two reads for each request in flight can keep up.
fn backlog_reads_at_once(requests_in_flight: usize) -> usize {
    (2 * requests_in_flight).clamp(BACKLOG_READS_AT_ONCE, KEYS_PER_DEADLINE)
}

#[cfg(test)]
mod tests {
    use starling_core::index::Term;
    use starling_core::strict::Ballot;

    use super::*;

    #[test]
    fn the_reads_of_a_backlog_grow_with_the_load_up_to_a_limit() {
        assert_eq!([0, 200, 5000].map(backlog_reads_at_once), [128, 400, 1024]);
    }

    #[test]
    fn a_turn_gathers_the_entries_of_a_key_from_many_pages_up_to_a_limit() {
        let key = ObjectKey::new("b".parse().unwrap(), "k").unwrap();
        let entry = |number| Retained { key: key.clone(), term: Term::LEFT_OUT, ballot: Ballot(number) };
        let read = |entries: u64| {
            Turn::read(None, |last| {
                Ok((last.map_or(0, |last| last.ballot.0 + 1)..entries).take(10).map(entry).collect())
            })
            .unwrap()
        };
        let (complete, partial) = (read(25), read(u64::MAX));
        assert_eq!((complete.by_key[&key].len(), complete.next), (25, None));
        assert_eq!(partial.next.as_ref(), partial.by_key[&key].last());
    }
}
