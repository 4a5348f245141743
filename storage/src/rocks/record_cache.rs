//! Records in a hash table, in front of RocksDB.
//!
//! Each write reads its record first. Even if the record is in memory, RocksDB has to search its memtables and several
//! SST files. RocksDB's own row cache is keyed by SST file, so each flush makes that cache cold.
//!
//! The cache never returns a different value than RocksDB would (R4):
//!
//! 1. A commit clears its entries before it begins, and sets them after its sync. Reads go to RocksDB in between.
//! 2. A value that was read from RocksDB is kept only if no commit of its stripe has overlapped the read.
//!
//! Two commits that run at once never change the same record, because each partition has one writer. Scans do not
//! use the cache, so the scrub still reads the disk.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

use crate::engine::{Batch, Change, Space};
use crate::shared::lock;

/// The number of parts of the cache. Each part has its own lock.
const STRIPES: usize = 32;
/// Longer values are not cached, because copying them costs far more than the search.
const MAX_VALUE_BYTES: usize = 64 << 10;
/// A batch with more records is a bulk load. It adds nothing to the cache, and only updates the entries that are there.
const MAX_ADDED_RECORDS: usize = 256;
/// What an entry takes beside its key and its value, in bytes.
const OVERHEAD: usize = 160;

pub(super) struct RecordCache {
    stripes: [Mutex<Stripe>; STRIPES],
    is_outgrown: AtomicBool,
}

struct Stripe {
    /// While a commit changes an entry, the entry stays in the cache without a value. So it keeps its rank among the
    /// frequently used entries.
    entries: Cache<Box<[u8]>, Option<Bytes>, Size>,
    changes_begun: u64,
    changes_ended: u64,
    hits: u64,
    misses: u64,
}

struct Size;

impl Weighter<Box<[u8]>, Option<Bytes>> for Size {
    fn weight(&self, key: &Box<[u8]>, value: &Option<Bytes>) -> u64 {
        // The allocator rounds up by an eighth on average.
        (key.len() + value.as_ref().map_or(0, Bytes::len) * 9 / 8 + OVERHEAD) as u64
    }
}

impl RecordCache {
    pub fn new(bytes: usize) -> RecordCache {
        let stripes = std::array::from_fn(|_| Mutex::new(Stripe::new(bytes / STRIPES)));
        RecordCache { stripes, is_outgrown: AtomicBool::new(false) }
    }

    /// Whether any read has found a record for which the cache had no free room.
    pub fn is_outgrown(&self) -> bool {
        self.is_outgrown.load(Ordering::Relaxed)
    }

    pub fn get(&self, space: Space, key: &[u8]) -> Option<Bytes> {
        self.stripe(space, key)?.get(key)
    }

    /// The cached value, or else the result of `read`.
    pub fn get_or_read<E>(
        &self,
        space: Space,
        key: &[u8],
        read: impl FnOnce() -> Result<Option<Bytes>, E>,
    ) -> Result<Option<Bytes>, E> {
        let Some(mut stripe) = self.stripe(space, key) else { return read() };
        if let Some(value) = stripe.get(key) {
            return Ok(Some(value));
        }
        let ended_before = stripe.changes_ended;
        drop(stripe);
        let found = read()?;
        if let Some(mut stripe) = self.stripe(space, key).filter(|stripe| stripe.changes_begun == ended_before) {
            if found.as_ref().is_some_and(|value| !stripe.has_room_for(value)) {
                self.is_outgrown.store(true, Ordering::Relaxed);
            }
            stripe.set(key, found.as_ref());
        }
        Ok(found)
    }

    /// Keeps the cache in step with a batch, which `commit` makes durable.
    pub fn write_through<E>(&self, batch: &Batch, commit: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        self.each_change(batch, |stripe, change| {
            stripe.changes_begun += 1;
            if let Some(mut value) = stripe.entries.peek_mut(change.key.as_slice()) {
                *value = None;
            }
        });
        let committed = commit();
        // If a batch changed a key twice, a read could see the first value. Ascending keys rule this out.
        let is_cached = committed.is_ok() && has_ascending_keys(batch);
        let is_bulk = records(batch).count() > MAX_ADDED_RECORDS;
        self.each_change(batch, |stripe, change| {
            stripe.changes_ended += 1;
            if !is_bulk || stripe.entries.peek(change.key.as_slice()).is_some() {
                stripe.set(&change.key, change.value.as_ref().filter(|_| is_cached));
            }
        });
        committed
    }

    /// The number of cache hits and of cache misses since the start.
    pub fn hits_and_misses(&self) -> (u64, u64) {
        let stripes = self.stripes.iter().map(lock);
        stripes.fold((0, 0), |(hits, misses), stripe| (hits + stripe.hits, misses + stripe.misses))
    }

    fn each_change(&self, batch: &Batch, visit: impl Fn(&mut Stripe, &Change)) {
        for change in batch.changes() {
            if let Some(mut stripe) = self.stripe(change.space, &change.key) {
                visit(&mut stripe, change);
            }
        }
    }

    /// The locked stripe of an entry; none if entries of this kind are never cached.
    fn stripe(&self, space: Space, key: &[u8]) -> Option<MutexGuard<'_, Stripe>> {
        (space == Space::Objects).then(|| lock(&self.stripes[crc32c::crc32c(key) as usize % STRIPES]))
    }
}

/// Whether the records of a batch are in ascending order, as the writer makes them.
fn has_ascending_keys(batch: &Batch) -> bool {
    records(batch).is_sorted_by(|one, next| one.key < next.key)
}

fn records(batch: &Batch) -> impl Iterator<Item = &Change> {
    batch.changes().iter().filter(|change| change.space == Space::Objects)
}

impl Stripe {
    fn new(bytes: usize) -> Stripe {
        Stripe {
            entries: Cache::with_weighter(bytes as u64, Size),
            changes_begun: 0,
            changes_ended: 0,
            hits: 0,
            misses: 0,
        }
    }

    fn get(&mut self, key: &[u8]) -> Option<Bytes> {
        let found = self.entries.get(key).cloned().flatten();
        *(if found.is_some() { &mut self.hits } else { &mut self.misses }) += 1;
        found
    }

    fn has_room_for(&self, value: &Bytes) -> bool {
        // Evictions keep a full cache slightly below its capacity.
        value.len() <= MAX_VALUE_BYTES && self.entries.weight() + value.len() as u64 <= self.entries.capacity() / 8 * 7
    }

    fn set(&mut self, key: &[u8], value: Option<&Bytes>) {
        match value.filter(|value| value.len() <= MAX_VALUE_BYTES) {
            Some(value) => self.entries.insert(key.into(), Some(value.clone())),
            None => drop(self.entries.remove(key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(values: &[Option<&'static str>]) -> Batch {
        let mut batch = Batch::default();
        for value in values {
            match value {
                Some(value) => batch.put(Space::Objects, "k", *value),
                None => batch.delete(Space::Objects, "k"),
            }
        }
        batch
    }

    fn commit(cache: &RecordCache, values: &[Option<&'static str>]) {
        cache.write_through(&batch(values), || Ok::<_, ()>(())).unwrap();
    }

    fn read(cache: &RecordCache, on_disk: &'static str, meanwhile: impl FnOnce()) -> Option<Bytes> {
        let read = || {
            meanwhile();
            Ok::<_, ()>(Some(on_disk.into()))
        };
        cache.get_or_read(Space::Objects, b"k", read).unwrap()
    }

    fn cached(cache: &RecordCache) -> Option<Bytes> {
        cache.get(Space::Objects, b"k")
    }

    #[test]
    fn a_value_that_was_read_or_written_is_served_from_memory_until_it_is_deleted() {
        let cache = RecordCache::new(1 << 20);
        read(&cache, "old", || {});
        assert_eq!(read(&cache, "", || panic!("it is cached")), Some("old".into()));
        commit(&cache, &[Some("new")]);
        assert_eq!(cached(&cache), Some("new".into()));
        commit(&cache, &[None]);
        assert_eq!(cached(&cache), None);
    }

    #[test]
    fn a_read_that_a_commit_has_overtaken_is_not_cached() {
        let cache = RecordCache::new(1 << 20);
        read(&cache, "old", || commit(&cache, &[None]));
        assert_eq!(cached(&cache), None);
    }

    #[test]
    fn nothing_is_cached_during_a_commit_or_after_its_failure() {
        let cache = RecordCache::new(1 << 20);
        commit(&cache, &[Some("old")]);
        let failing = || {
            read(&cache, "old", || {});
            Err(cached(&cache))
        };
        assert_eq!(cache.write_through(&batch(&[Some("new")]), failing), Err(None));
        assert_eq!(cached(&cache), None);
    }

    #[test]
    fn a_key_that_one_batch_changes_twice_is_not_cached() {
        let cache = RecordCache::new(1 << 20);
        commit(&cache, &[Some("first"), Some("second")]);
        assert_eq!(cached(&cache), None);
    }

    #[test]
    fn a_bulk_load_updates_cached_records_and_adds_no_others() {
        let cache = RecordCache::new(1 << 20);
        commit(&cache, &[Some("old")]);
        let mut bulk = batch(&[Some("new")]);
        (0..MAX_ADDED_RECORDS).for_each(|n| bulk.put(Space::Objects, format!("l{n:03}"), "loaded"));
        cache.write_through(&bulk, || Ok::<_, ()>(())).unwrap();
        assert_eq!((cached(&cache), cache.get(Space::Objects, b"l000")), (Some("new".into()), None));
    }

    #[test]
    fn many_records_or_one_large_record_outgrow_the_cache() {
        for (records, length, is_outgrown) in [(100, 1000, false), (8000, 1000, true), (1, MAX_VALUE_BYTES + 1, true)] {
            let cache = RecordCache::new(4 << 20);
            for key in (0..records).map(u32::to_be_bytes) {
                cache.get_or_read(Space::Objects, &key, || Ok::<_, ()>(Some(vec![0; length].into()))).unwrap();
            }
            assert_eq!(cache.is_outgrown(), is_outgrown, "{records} records");
        }
    }

    #[test]
    fn the_cache_stays_within_its_size_when_values_grow() {
        let cache = RecordCache::new(1 << 20);
        let keys = || (0..4000_u32).map(u32::to_be_bytes);
        for length in [1, 1 << 10] {
            for key in keys() {
                let mut batch = Batch::default();
                batch.put(Space::Objects, key, vec![0; length]);
                cache.write_through(&batch, || Ok::<_, ()>(())).unwrap();
            }
        }
        let held: usize = keys().filter_map(|key| cache.get(Space::Objects, &key)).map(|value| value.len()).sum();
        assert!((1 << 19..1 << 20).contains(&held), "{held}");
    }
}
