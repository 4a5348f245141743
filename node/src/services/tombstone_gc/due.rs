//! Finds tombstones that are old enough for GC, and values that expired long ago.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::hlc::Hlc;
use starling_core::name::ObjectKey;
use starling_core::object::{Object, SIBLING_OVERHEAD};
use starling_core::token::Partition;
use starling_core::tombstone_gc::{ExpiryCutoff, is_gone};
use starling_core::wall::WallTime;
use starling_proto::control::{GcBlocker, Tombstones};
use starling_storage::{Store, StoreError};

use super::first_seen::FirstSeen;
use super::names::{Cutoffs, Entry, NameSearch, is_name};

/// Maximum number of tombstones in one round, unless the round drains a backlog.
pub const REGULAR_KEYS: usize = 256;
/// A regular round takes no further tombstone once its tombstones have this encoded size.
const REGULAR_BYTES: usize = 64 << 10;
/// A larger round stays within this encoded size. The leader's promise holds the keys twice, and has to fit 4 MiB.
const MAX_BYTES: usize = 2 << 20;
/// A round grows beyond the regular size only while its values stay within this size. This limits the bytes that each
/// primary reads, and that marking rewrites. Objects that skip the mark are not rewritten, but count too.
const MAX_VALUE_BYTES: usize = 32 << 20;
/// A member could not read its stored promise again if the round had more than 4 MiB. So a key with more siblings stays until a
/// write shrinks it. Only merges of many full sets or maps lead to such a key.
const MAX_SIBLINGS: usize = (4 << 20) / SIBLING_OVERHEAD;
/// Marking an expired object rewrites its values. So on a full disk, a round takes no further object once its values
/// have this size. The round then ends and frees space before more space is needed. Objects that skip the mark are not
/// rewritten, but count too.
const FULL_DISK_VALUE_BYTES: usize = 1 << 20;
/// Entries of the index that are read at once.
const PAGE: usize = 1024;
/// Maximum number of pages that are read in one search for a regular round. The next search continues after them.
const MAX_PAGES: usize = 16;
/// The status stops counting at about this number.
const MAX_COUNTED: usize = 100_000;

/// Where the last search stopped. The next one continues there.
#[derive(Default)]
pub struct Search {
    pub last: Option<Partition>,
    pub places: BTreeMap<Partition, Place>,
}

impl Search {
    /// The order in which to search these sorted partitions, beginning after the partition that was searched last.
    /// Forgets the search positions of all other partitions.
    pub fn order(&mut self, mut partitions: Vec<Partition>) -> Vec<Partition> {
        self.places.retain(|partition, _| partitions.binary_search(partition).is_ok());
        let behind = partitions.iter().position(|partition| Some(*partition) > self.last);
        partitions.rotate_left(behind.unwrap_or(0));
        partitions
    }

    /// The partitions whose last search has stopped at a limit.
    pub fn unfinished(&self) -> impl Iterator<Item = Partition> {
        self.places.iter().filter(|(_, place)| place.cursor.is_some()).map(|(partition, _)| *partition)
    }
}

/// How far the search of a partition has come.
#[derive(Default)]
pub struct Place {
    /// None at the beginning.
    cursor: Option<Cursor>,
    first_seen: FirstSeen,
    names: NameSearch,
    /// The uptime before which no round begins.
    rests_until: Duration,
}

impl Place {
    /// Delays the next round until the uptime `until`, unless the partition has a backlog.
    pub fn rest_if_drained(&mut self, until: Duration) {
        if self.cursor.is_none() {
            self.rests_until = until;
        }
    }

    pub fn is_resting(&self, uptime: Duration) -> bool {
        uptime < self.rests_until
    }
}

/// The entry of the index after which a search continues; none before the first one. Tombstones are searched first, then
/// expired values, and then the names of transactions.
enum Cursor {
    Deleted(Option<ObjectKey>),
    Expired(Option<Entry>),
    /// The search ends at a fixed time, so that a stream of new names cannot keep it from returning to the tombstones.
    Names(Option<Entry>, WallTime),
}

impl Cursor {
    /// The next page of index entries. Each entry has the cursor that continues after it, its key, and for a tombstone
    /// the timestamp.
    fn page(
        &self,
        store: &Store,
        partition: Partition,
        due: Due,
    ) -> Result<Vec<(Cursor, ObjectKey, Option<Hlc>)>, StoreError> {
        match self {
            Cursor::Deleted(after) => {
                let page = store.tombstones(partition, after.as_ref(), PAGE)?.into_iter();
                Ok(page.map(|(key, since)| (Cursor::Deleted(Some(key.clone())), key, Some(since))).collect())
            }
            Cursor::Expired(after) => {
                let Some(by) = due.expired_by() else { return Ok(Vec::new()) };
                let page = store.expired(partition, by, after.as_ref(), PAGE)?.into_iter();
                Ok(page.map(|(at, key)| (Cursor::Expired(Some((at, key.clone()))), key, None)).collect())
            }
            Cursor::Names(after, by) => {
                let page = store.expired(partition, *by, after.as_ref(), PAGE)?.into_iter();
                Ok(page.map(|(at, key)| (Cursor::Names(Some((at, key.clone())), *by), key, None)).collect())
            }
        }
    }
}

/// What is old enough for a round.
#[derive(Debug, Clone, Copy)]
pub struct Due {
    pub now: WallTime,
    /// Since the node started.
    pub uptime: Duration,
    pub reap_after: Duration,
    pub expired: Cutoffs,
}

impl Due {
    fn is_deleted(self, since: Hlc) -> bool {
        since.wall().until(self.now) >= self.reap_after
    }

    /// Whether a tombstone is old enough. A timestamp in the future says nothing about its age ([`FirstSeen`]).
    fn is_old(self, key: &ObjectKey, since: Hlc, first_seen: &mut FirstSeen) -> bool {
        let is_from_future = since.wall() > self.now;
        self.is_deleted(since) || is_from_future && first_seen.age(key, since, self.uptime) >= self.reap_after
    }

    /// The latest expiry time that is due. None if the clock is not reliable.
    fn expired_by(self) -> Option<WallTime> {
        self.expired.values.by().map(|expired| expired.min(self.now.before(self.reap_after)))
    }

    fn has_expired(self, (at, key): &Entry) -> bool {
        Some(*at) <= if is_name(key) { self.expired.names_due_by() } else { self.expired_by() }
    }
}

/// Finds the tombstones and expired objects for one round, without their values. The search continues from `place` and
/// updates it; at the end of the partition, it wraps around for the next search. Blocks on the disk.
pub fn collect_due(
    store: &Store,
    partition: Partition,
    place: &mut Place,
    due: Due,
    max_keys: usize,
) -> Result<BTreeMap<ObjectKey, Object>, StoreError> {
    let (mut tombstones, mut bytes, mut value_bytes) = (BTreeMap::new(), 0, 0);
    let max_bytes = REGULAR_BYTES / REGULAR_KEYS * max_keys;
    let value_budget = if store.disk_is_full() { FULL_DISK_VALUE_BYTES } else { usize::MAX };
    let Place { cursor, first_seen, names, .. } = place;
    let names_by = due.expired.names_due_by().filter(|by| Some(*by) > due.expired_by() && store.has_seen_strict_keys());
    for _ in 0..MAX_PAGES + max_keys / PAGE {
        let page = cursor.get_or_insert(Cursor::Deleted(None)).page(store, partition, due)?;
        match (&mut *cursor, names_by) {
            _ if !page.is_empty() => {}
            (Some(Cursor::Deleted(_)) | None, _) => *cursor = Some(Cursor::Expired(None)),
            (Some(Cursor::Expired(last)), Some(by)) => *cursor = Some(Cursor::Names(names.begin(last.take()), by)),
            (Some(Cursor::Expired(_) | Cursor::Names(..)), _) => {
                *cursor = None;
                first_seen.end_search();
                return Ok(tombstones);
            }
        }
        for (behind, key, since) in page {
            let is_due = match &behind {
                Cursor::Deleted(_) => since.is_some_and(|since| due.is_old(&key, since, first_seen)),
                Cursor::Expired(entry) => entry.as_ref().is_some_and(|entry| due.has_expired(entry)),
                Cursor::Names(entry, _) => {
                    entry.iter().for_each(|entry| names.note(entry));
                    is_name(&key)
                }
            };
            let before = cursor.replace(behind);
            if !is_due {
                continue;
            }
            let object = match store.get(&key) {
                Err(StoreError::Damaged(reason)) => {
                    tracing::error!(reason, "tombstone GC cannot read a tombstone");
                    continue;
                }
                object => object?.filter(|object| is_gone(object, due.expired.of(&key))),
            };
            // The last write has to be old, too. An object that expired long ago may have been deleted just now, and the
            // client may still repeat the delete, which only the tombstone recognizes (R7).
            let since = object.as_ref().and_then(Object::greatest_stamp);
            let is_old = is_name(&key) || since.is_some_and(|since| due.is_old(&key, since, first_seen));
            let Some(object) = object.filter(|object| is_old && object.siblings().len() <= MAX_SIBLINGS) else {
                continue;
            };
            let is_large = tombstones.len() >= REGULAR_KEYS || bytes >= REGULAR_BYTES;
            value_bytes += object.weight();
            let object = object.outline();
            bytes += starling_core::codec::encode(&(&key, &object)).len();
            if is_large && (bytes > MAX_BYTES || value_bytes > MAX_VALUE_BYTES) {
                *cursor = before;
                return Ok(tombstones);
            }
            tombstones.insert(key, object);
            if tombstones.len() >= max_keys || bytes >= max_bytes || value_bytes >= value_budget {
                return Ok(tombstones);
            }
        }
    }
    Ok(tombstones)
}

/// Counts the tombstones and expired values of these partitions for the status. Also reports whether expired values
/// have to wait because the clock is not reliable. Blocks on the disk.
pub fn count(store: &Store, led: &[Partition], due: Due) -> Result<Tombstones, StoreError> {
    let mut counted = Counted::default();
    for partition in led {
        let mut after: Option<ObjectKey> = None;
        loop {
            let page = store.tombstones(*partition, after.as_ref(), PAGE)?;
            page.iter().for_each(|(_, since)| counted.add(since.wall(), due.is_deleted(*since)));
            match page.into_iter().last() {
                Some((last, _)) if !counted.is_full() => after = Some(last),
                Some(_) | None => break,
            }
        }
        let mut after: Option<Entry> = None;
        while !counted.is_full() {
            let page = store.expired(*partition, due.now, after.as_ref(), PAGE)?;
            page.iter().for_each(|entry| counted.add(entry.0, due.has_expired(entry)));
            counted.have_expired |= !page.is_empty();
            match page.into_iter().last() {
                Some(last) => after = Some(last),
                None => break,
            }
        }
        if counted.is_full() {
            break;
        }
    }
    Ok(Tombstones {
        pending: counted.pending,
        more: counted.is_full(),
        due: counted.due,
        oldest: counted.oldest.map(|since| since.until(due.now)),
        held_up: (counted.have_expired && due.expired.values == ExpiryCutoff::Unknown).then_some(GcBlocker::Clock),
        ..Tombstones::default()
    })
}

#[derive(Default)]
struct Counted {
    pending: u64,
    due: u64,
    oldest: Option<WallTime>,
    have_expired: bool,
}

impl Counted {
    fn add(&mut self, since: WallTime, is_due: bool) {
        self.pending += 1;
        self.due += u64::from(is_due);
        self.oldest = Some(self.oldest.map_or(since, |oldest| oldest.min(since)));
    }

    fn is_full(&self) -> bool {
        self.pending >= MAX_COUNTED as u64
    }
}
