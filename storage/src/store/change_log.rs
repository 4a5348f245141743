//! Reading and trimming the change log. `../change_log.rs` has its format, and how writers append to it.

use std::ops::Range;
use std::time::Duration;

use starling_core::feed::{LogGap, LogItem, LogPage, LogPosition, Selection};
use starling_core::ids::DirectoryId;
use starling_core::token::Partition;
use tokio::sync::watch;

use super::Store;
use crate::change_log::{Ledger, entries, wall};
use crate::engine::Batch;
use crate::error::StoreError;
use crate::shared::lock;

/// A page ends after this many items, even if none of them is selected.
const MAX_EXAMINED: usize = 16 << 10;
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

    pub(super) fn read_items(
        &self,
        Range { start: from, end }: Range<LogPosition>,
        limit: usize,
        is_selected: impl Fn(&LogItem) -> bool,
    ) -> Result<LogPage, StoreError> {
        let (mut page, mut examined) = (LogPage { next: end, is_last: true, ..LogPage::default() }, 0);
        'entries: for entry in entries(&*self.shared.engine, from, end) {
            let (time, items) = entry?.decode()?;
            for (after, item) in items.filter(|(after, _)| *after > from) {
                if is_selected(&item) {
                    page.age = page.age.max(time.until(wall()));
                    page.items.push((after, item));
                }
                examined += 1;
                if page.items.len() >= limit || examined >= MAX_EXAMINED {
                    (page.next, page.is_last) = (after, after == end);
                    break 'entries;
                }
            }
        }
        Ok(page)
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
