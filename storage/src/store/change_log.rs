//! Reading and trimming the change log. `../change_log.rs` has its format, and how writers append to it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use starling_core::feed::{LogGap, LogItem, LogPage, LogPosition, Selection};
use starling_core::ids::DirectoryId;
use starling_core::name::BucketName;
use starling_core::token::Partition;
use tokio::sync::watch;

use super::Store;
use crate::change_log::{Ledger, entries, wall};
use crate::engine::Batch;
use crate::error::StoreError;
use crate::shared::lock;

/// A page ends after this many items, even if none of them is selected.
const MAX_EXAMINED: usize = 16 << 10;
/// One call of [`Store::read_log_for_all`] reads at most this many separate stretches of the log.
const MAX_STRETCHES: usize = 4;
/// The most entries that one commit deletes.
const TRIMMED_AT_ONCE: usize = 4096;

/// How much of the change log is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    pub age: Duration,
    pub bytes: u64,
}

/// What the change log holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogSize {
    pub bytes: u64,
    /// The age of the oldest entry; zero for an empty log.
    pub age: Duration,
    /// Whether a further call of [`Store::trim_log`] would delete more.
    pub exceeds_retention: bool,
}

impl Store {
    /// Whether any bucket is logged.
    pub fn has_feeds(&self) -> bool {
        !self.shared.change_log.feeds().is_empty()
    }

    /// The position up to which the log can be read.
    pub fn watch_log(&self) -> watch::Receiver<LogPosition> {
        self.shared.change_log.end()
    }

    /// Waits for the changes that are under way, and returns the end of the log. Every later change of a bucket with a feed
    /// is logged after this position, even if the feed was turned on only a moment ago.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve.
    pub async fn log_end(&self) -> Result<LogPosition, StoreError> {
        self.shared.wait_for_current_batches().await;
        let next = self.shared.change_log.next();
        // An error would mean that the sender is gone, but the store owns it.
        drop(self.watch_log().wait_for(|end| *end >= next).await);
        self.check_health().map(|()| next)
    }

    /// Up to `limit` selected items after a position. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn read_log(
        &self,
        selection: &Selection,
        from: LogPosition,
        limit: usize,
    ) -> Result<Result<LogPage, LogGap>, StoreError> {
        // Take the end first. A batch whose sync has failed may survive, and the end passes it only after the store has stopped.
        let end = *self.watch_log().borrow();
        let partitions = self.serving_layout()?.partitions();
        let page = self.read_items(from..end, limit, |item| selection.includes(item, partitions))?;
        // Check last, because the log may have been trimmed meanwhile.
        Ok(self.gap_after(from, selection).map_or(Ok(page), Err))
    }

    /// Like [`Store::read_log`] for readers of different buckets. Readers that are close to each other share a stretch of
    /// the log, which is decoded once and has up to `limit` items for all of them. So a reader that lags far behind
    /// does not hold up the others. Blocks on the disk.
    ///
    /// # Errors
    /// As for [`Store::read_log`].
    pub fn read_log_for_all(
        &self,
        readers: &[(Selection, LogPosition)],
        limit: usize,
    ) -> Result<Vec<Result<LogPage, LogGap>>, StoreError> {
        let end = *self.watch_log().borrow();
        let partitions = self.serving_layout()?.partitions();
        let unread = |(_, from): &(Selection, LogPosition)| LogPage { next: *from, ..LogPage::default() };
        let mut pages: Vec<LogPage> = readers.iter().map(unread).collect();
        let mut waiting: BTreeMap<&BucketName, usize> =
            readers.iter().enumerate().map(|(index, (selection, _))| (&selection.bucket, index)).collect();
        for _ in 0..MAX_STRETCHES {
            let Some(start) = waiting.values().map(|index| readers[*index].1).min() else { break };
            let mut taken = 0;
            let reached = self.visit_items(start..end, |after, age, item| {
                let candidates = match &item {
                    LogItem::Changed { key, .. } => Vec::from_iter(waiting.get(key.bucket())),
                    LogItem::Copied { .. } => waiting.values().collect(),
                };
                for index in candidates {
                    let (selection, from) = &readers[*index];
                    if after > *from && selection.includes(&item, partitions) {
                        pages[*index].add(after, age, item.clone());
                        taken += 1;
                    }
                }
                taken >= limit
            })?;
            for (_, index) in waiting.extract_if(.., |_, index| readers[*index].1 < reached || reached == end) {
                (pages[index].next, pages[index].is_last) = (reached, reached == end);
            }
        }
        let checked = readers.iter().zip(pages);
        Ok(checked.map(|((selection, from), page)| self.gap_after(*from, selection).map_or(Ok(page), Err)).collect())
    }

    pub(super) fn read_items(
        &self,
        stretch: Range<LogPosition>,
        limit: usize,
        is_selected: impl Fn(&LogItem) -> bool,
    ) -> Result<LogPage, StoreError> {
        let mut page = LogPage::default();
        let next = self.visit_items(stretch.clone(), |after, age, item| {
            if is_selected(&item) {
                page.add(after, age, item);
            }
            page.items.len() >= limit
        })?;
        Ok(LogPage { next, is_last: next == stretch.end, ..page })
    }

    /// Shows each item with the position after it and its age, until `is_full` returns true. Returns the position reached.
    fn visit_items(
        &self,
        Range { start, end }: Range<LogPosition>,
        mut is_full: impl FnMut(LogPosition, Duration, LogItem) -> bool,
    ) -> Result<LogPosition, StoreError> {
        let mut reached = end;
        let mut examined = 0;
        'entries: for entry in entries(&*self.shared.engine, start, end) {
            let (time, items) = entry?.decode()?;
            let age = time.until(wall());
            for (after, item) in items.filter(|(after, _)| *after > start) {
                examined += 1;
                if is_full(after, age, item) || examined >= MAX_EXAMINED {
                    reached = after;
                    break 'entries;
                }
            }
        }
        self.shared.metrics.log_items_read.fetch_add(examined as u64, Ordering::Relaxed);
        Ok(reached)
    }

    /// Logs that records of a partition are about to be copied from `source`, whose log ends at `up_to`. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn note_copy(&self, partition: Partition, source: DirectoryId, up_to: LogPosition) -> Result<(), StoreError> {
        self.check_health()?;
        let mut batch = Batch::default();
        let _reserved = self.shared.change_log.append(&mut batch, &[LogItem::Copied { partition, source, up_to }]);
        self.shared.commit(batch)
    }

    /// Deletes some of the oldest entries, if the log exceeds the retention. Only one call may run at a time. Blocks on the
    /// disk.
    ///
    /// # Errors
    /// [`StoreError`] if the log is damaged, or the deletion could not be made durable.
    pub fn trim_log(&self, retention: Retention) -> Result<LogSize, StoreError> {
        self.check_health()?;
        let (engine, end, now) = (&*self.shared.engine, *self.watch_log().borrow(), wall());
        let (before, shipped) = (Ledger::read(engine)?, self.shipped_to_all()?);
        let (mut ledger, mut batch, mut size) = (before, Batch::default(), LogSize::default());
        for entry in entries(engine, before.counted, end) {
            let entry = entry?;
            (ledger.counted, ledger.bytes) = (entry.end, ledger.bytes + entry.bytes());
        }
        for entry in entries(engine, before.trimmed, ledger.counted) {
            let entry = entry?;
            let age = entry.decode()?.0.until(now);
            // Unshipped changes do not expire, because a region that was unlinked meanwhile has no other way to find them.
            let exceeds_retention = ledger.bytes > retention.bytes || (age > retention.age && entry.end <= shipped);
            if !exceeds_retention || batch.changes().len() == TRIMMED_AT_ONCE {
                size = LogSize { bytes: ledger.bytes, age, exceeds_retention };
                break;
            }
            entry.delete(&mut batch);
            (ledger.trimmed, ledger.bytes) = (entry.end, ledger.bytes.saturating_sub(entry.bytes()));
        }
        if ledger != before {
            let mut trimmed = lock(&self.shared.change_log.trimmed);
            *trimmed = ledger.trimmed.max(*trimmed);
            drop(trimmed);
            ledger.write(&mut batch);
            self.shared.commit(batch)?;
        }
        Ok(size)
    }

    fn gap_after(&self, from: LogPosition, selection: &Selection) -> Option<LogGap> {
        let log = &self.shared.change_log;
        if log.feeds().since(&selection.bucket).is_none_or(|since| from < since) {
            Some(LogGap::NotLogged)
        } else if from < *lock(&log.trimmed) {
            Some(LogGap::Trimmed)
        } else {
            (from > log.next()).then_some(LogGap::RolledBack)
        }
    }
}
