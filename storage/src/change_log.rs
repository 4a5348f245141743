//! The change log: the keys that have changed in this store, for the [feed](starling_core::feed).
//!
//! A writer logs its changes in the same atomic batch as the records, so the log needs no sync of its own. The log is in
//! [`Space::Meta`], where releases without a feed ignore it:
//!
//! ```text
//! key                                  value
//! feeds                                the last run that has logged, and since when each bucket is logged
//! change-ledger                        how far the log is trimmed, and its size
//! change/ | run (u64) | number (u64)   the time, and the items before this position
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};
use starling_core::feed::{LogItem, LogPosition};
use starling_core::name::BucketName;
use starling_core::settings::Settings;
use starling_core::wall::WallTime;
use tokio::sync::watch;

use crate::engine::{Batch, Engine, EngineError, Space};
use crate::key_range::KeyRange;
use crate::meta;
use crate::shared::lock;

const FEEDS: &[u8] = b"feeds";
const LEDGER: &[u8] = b"change-ledger";
const ENTRY: &[u8] = b"change/";
/// A batch with more items takes several entries, so that a reader can stop in between.
const ITEMS_PER_ENTRY: usize = 128;
/// The entries that are in memory at once.
const ENTRIES_AT_ONCE: usize = 32;

pub(crate) struct ChangeLog {
    numbers: Arc<Numbers>,
    feeds: ArcSwap<Feeds>,
    /// Entries up to this position may be gone. It is raised before they are deleted.
    pub trimmed: Mutex<LogPosition>,
}

/// Two writers commit at once, so item 11 can be durable before item 10. Readers stop at the first item that is not.
struct Numbers {
    reservations: Mutex<Reservations>,
    /// The log can be read up to here.
    end: watch::Sender<LogPosition>,
}

struct Reservations {
    next: LogPosition,
    /// The start of each [`Reserved`].
    open: BTreeSet<LogPosition>,
}

/// The place of a batch in the log. Drop it when the batch is durable or was refused.
pub(crate) struct Reserved {
    numbers: Arc<Numbers>,
    start: LogPosition,
}

/// The buckets that are logged.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Feeds {
    run: u64,
    /// The log has every change of the bucket after this position.
    since: BTreeMap<BucketName, LogPosition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    /// The position of the last entry that was deleted.
    pub trimmed: LogPosition,
    pub counted: LogPosition,
    /// The size of the entries between `trimmed` and `counted`.
    pub bytes: u64,
}

/// An entry as it is stored.
pub(crate) struct Entry {
    /// The position after the last item.
    pub end: LogPosition,
    value: bytes::Bytes,
}

impl ChangeLog {
    /// Call [`Feeds::begin_run`] first, unless the store is read-only.
    pub fn open(engine: &dyn Engine, run: u64, is_read_only: bool) -> Result<ChangeLog, EngineError> {
        // A read-only store repeats the last run, and logs nothing.
        let next = LogPosition { run, number: if is_read_only { u64::MAX } else { 0 } };
        let reservations = Mutex::new(Reservations { next, open: BTreeSet::new() });
        Ok(ChangeLog {
            numbers: Arc::new(Numbers { reservations, end: watch::Sender::new(next) }),
            feeds: ArcSwap::from_pointee(Feeds::read(engine, run)?),
            trimmed: Mutex::new(Ledger::read(engine)?.trimmed),
        })
    }

    pub fn feeds(&self) -> Arc<Feeds> {
        self.feeds.load_full()
    }

    /// The feeds under new settings; none if they stay the same. A store without a ring has taken no writes yet.
    pub fn feeds_for(&self, settings: &Settings, has_ring: bool) -> Option<Feeds> {
        let present = self.feeds();
        if buckets_with_feed(settings).eq(present.since.keys()) {
            return None;
        }
        // Skip one number, so that a cursor from before the feed was turned off expires even if nothing was logged since.
        let now = if has_ring { self.reserve(1).start.plus(1) } else { LogPosition::START };
        Some(present.following(settings, now))
    }

    /// Logs these buckets from the next batch on. The feeds have to be durable.
    pub fn set_feeds(&self, feeds: Feeds) {
        self.feeds.store(Arc::new(feeds));
    }

    /// Adds items to a batch. Readers wait before them until the result is dropped.
    pub fn append(&self, batch: &mut Batch, items: &[LogItem]) -> Option<Reserved> {
        if items.is_empty() {
            return None;
        }
        let (reserved, now) = (self.reserve(items.len()), wall());
        let mut end = reserved.start;
        for items in items.chunks(ITEMS_PER_ENTRY) {
            end = end.plus(items.len());
            meta::write(batch, &key_of(end), &(now, items));
        }
        Some(reserved)
    }

    /// The position up to which the log can be read.
    pub fn end(&self) -> watch::Receiver<LogPosition> {
        self.numbers.end.subscribe()
    }

    /// The position after all items that are durable or under way.
    pub fn next(&self) -> LogPosition {
        lock(&self.numbers.reservations).next
    }

    fn reserve(&self, items: usize) -> Reserved {
        let mut reservations = lock(&self.numbers.reservations);
        let start = reservations.next;
        reservations.next = start.plus(items);
        reservations.open.insert(start);
        Reserved { numbers: Arc::clone(&self.numbers), start }
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        let mut reservations = lock(&self.numbers.reservations);
        reservations.open.remove(&self.start);
        self.numbers.end.send_replace(reservations.open.first().copied().unwrap_or(reservations.next));
    }
}

impl Feeds {
    /// Records that this run writes a change log, in the batch that starts the run.
    pub fn begin_run(engine: &dyn Engine, batch: &mut Batch, run: u64) -> Result<(), EngineError> {
        let feeds =
            Feeds::read(engine, run - 1)?.following(&meta::read_settings(engine)?, LogPosition { run, number: 0 });
        if !feeds.is_empty() {
            Feeds { run, ..feeds }.write(batch);
        }
        Ok(())
    }

    /// The buckets that a run has logged. A run of a release without a feed has logged none.
    fn read(engine: &dyn Engine, run: u64) -> Result<Feeds, EngineError> {
        let stored = meta::read::<Feeds>(engine, FEEDS)?.filter(|feeds| feeds.run == run);
        Ok(stored.unwrap_or(Feeds { run, since: BTreeMap::new() }))
    }

    pub fn write(&self, batch: &mut Batch) {
        meta::write(batch, FEEDS, self);
    }

    pub fn since(&self, bucket: &BucketName) -> Option<LogPosition> {
        self.since.get(bucket).copied()
    }

    pub fn is_empty(&self) -> bool {
        self.since.is_empty()
    }

    fn following(&self, settings: &Settings, now: LogPosition) -> Feeds {
        let since = buckets_with_feed(settings).map(|bucket| (bucket.clone(), self.since(bucket).unwrap_or(now)));
        Feeds { run: self.run, since: since.collect() }
    }
}

impl Ledger {
    pub fn read(engine: &dyn Engine) -> Result<Ledger, EngineError> {
        Ok(meta::read(engine, LEDGER)?.unwrap_or_default())
    }

    pub fn write(&self, batch: &mut Batch) {
        meta::write(batch, LEDGER, self);
    }
}

impl Entry {
    pub fn bytes(&self) -> u64 {
        (ENTRY.len() + size_of::<LogPosition>() + self.value.len()) as u64
    }

    /// When the entry was written, and its items, each with the position after it.
    pub fn decode(&self) -> Result<(WallTime, impl Iterator<Item = (LogPosition, LogItem)> + use<>), EngineError> {
        let (time, items): (WallTime, Vec<LogItem>) = meta::decode(&self.value)?;
        let start = LogPosition { number: self.end.number.saturating_sub(items.len() as u64), ..self.end };
        Ok((time, items.into_iter().enumerate().map(move |(at, item)| (start.plus(at + 1), item))))
    }

    pub fn delete(&self, batch: &mut Batch) {
        batch.delete(Space::Meta, key_of(self.end));
    }
}

/// The entries that have items between two positions. Ends after the first error.
pub(crate) fn entries(
    engine: &dyn Engine,
    from: LogPosition,
    to: LogPosition,
) -> impl Iterator<Item = Result<Entry, EngineError>> {
    let range = KeyRange::spanning(ENTRY, key_of(to)).after(Some(key_of(from)));
    let limit = if from < to { usize::MAX } else { 0 };
    range.entries_in_pages(engine, Space::Meta, limit, ENTRIES_AT_ONCE).map(|entry| {
        let (key, value) = entry?;
        let position = key.strip_prefix(ENTRY).and_then(|position| position.try_into().ok());
        let position = position.ok_or_else(|| EngineError::Damaged("a key of the change log is invalid".to_owned()))?;
        let position = u128::from_be_bytes(position);
        Ok(Entry { end: LogPosition { run: (position >> 64) as u64, number: position as u64 }, value })
    })
}

/// The times in the log only decide what is trimmed. They never order changes.
pub(crate) fn wall() -> WallTime {
    WallTime(0).after(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default())
}

fn key_of(end: LogPosition) -> Vec<u8> {
    [ENTRY, &end.run.to_be_bytes(), &end.number.to_be_bytes()].concat()
}

fn buckets_with_feed(settings: &Settings) -> impl Iterator<Item = &BucketName> {
    settings.buckets().map(|(bucket, _)| bucket).filter(|bucket| settings.has_feed(bucket))
}
