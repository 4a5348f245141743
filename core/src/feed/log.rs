//! The change log of one data directory, as its readers see it.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::clock::Clock;
use crate::ids::DirectoryId;
use crate::name::{BucketName, ObjectKey};
use crate::token::{Partition, PartitionCount};

/// A place between two items of a change log.
///
/// Each run counts its items from the start. So a directory that has lost the end of its log never uses a position twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct LogPosition {
    /// The counter of the directory's run, from 1.
    pub run: u64,
    pub number: u64,
}

impl LogPosition {
    /// Before the first run.
    pub const START: LogPosition = LogPosition { run: 0, number: 0 };
    /// No reader ever reaches this position.
    pub const NEVER: LogPosition = LogPosition { run: u64::MAX, number: u64::MAX };

    /// The position after this many more items.
    pub fn plus(self, items: usize) -> LogPosition {
        LogPosition { number: self.number.saturating_add(items as u64), ..self }
    }
}

/// An item of a change log. The position of a variant is its tag on disk, so add new variants at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogItem {
    /// The node's copy of the key has changed, and now has this clock. Only a linked bucket has an
    /// [author](crate::region::author_of).
    Changed { key: ObjectKey, clock: Clock, author: Option<DirectoryId> },
    /// Records of the partition were copied from `source`. That directory has logged their changes before `up_to`.
    Copied { partition: Partition, source: DirectoryId, up_to: LogPosition },
}

/// The keys that a consumer follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub bucket: BucketName,
    pub prefix: Bytes,
    pub first: Partition,
    pub last: Partition,
}

impl Selection {
    /// Whether the item concerns the selected keys.
    pub fn includes(&self, item: &LogItem, partitions: PartitionCount) -> bool {
        let range = self.first..=self.last;
        match item {
            LogItem::Changed { key, .. } => {
                *key.bucket() == self.bucket
                    && key.key().starts_with(&self.prefix)
                    && range.contains(&partitions.place(key))
            }
            LogItem::Copied { partition, .. } => range.contains(partition),
        }
    }
}

/// The selected items in a stretch of a log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogPage {
    /// Each item, with the position after it.
    pub items: Vec<(LogPosition, LogItem)>,
    /// The end of the stretch. It moves even if no item is selected, so that trimming does not overtake a quiet consumer.
    pub next: LogPosition,
    /// Whether the log ends at `next`.
    pub is_last: bool,
    /// How long ago the first of `items` was logged.
    pub age: Duration,
}

impl LogPage {
    /// Adds an item that was logged `age` ago.
    pub fn add(&mut self, after: LogPosition, age: Duration, item: LogItem) {
        self.age = self.age.max(age);
        self.items.push((after, item));
    }
}

/// Why a log cannot be read from a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum LogGap {
    #[error("the change log has been trimmed since")]
    Trimmed,
    #[error("the bucket's feed has not been on all the time since")]
    NotLogged,
    #[error("a data directory has been replaced by an older copy since")]
    RolledBack,
}
