//! The engine: a small, synchronous, ordered key-value store with atomic, durable batches.
//!
//! The store relies on these promises:
//!
//! 1. A batch is applied as a whole or not at all, across all spaces.
//! 2. [`Engine::commit`] returns after the sync, and reads see nothing of the batch before that (R4).
//! 3. After a failed commit the engine refuses all later commits. Only a restart shows whether the batch survived
//!    (R13).
//! 4. A commit for which the disk has no room is refused before anything is written. Reads and later commits still work.
//!
//! There are two implementations: [`crate::RocksEngine`], and [`crate::MemoryEngine`], which models the WAL, the sync
//! and what a crash loses. `tests/engine_conformance.rs` runs on both.

use std::ops::ControlFlow;
use std::path::PathBuf;

use bytes::Bytes;
use starling_core::range::Span;

use crate::compat::StoreFormat;

/// A sorted key space, like a column family. One batch can change several spaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Space {
    /// What the node knows about itself, its peers and the ring.
    Meta,
    /// Records, by partition, bucket and key.
    Objects,
    /// An index of the hints, by target.
    Hints,
    /// Hash trees over the records, an index of the records that tombstone GC can delete, outlines, and secondary indexes.
    Trees,
}

impl Space {
    pub const ALL: [Space; 4] = [Space::Meta, Space::Objects, Space::Hints, Space::Trees];

    pub fn name(self) -> &'static str {
        match self {
            Space::Meta => "meta",
            Space::Objects => "objects",
            Space::Hints => "hints",
            Space::Trees => "trees",
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error("reading or writing the store failed: {0}")]
    Io(String),
    #[error("the store is damaged: {0}")]
    Damaged(String),
    /// A newer version of this program has written the store.
    #[error("the store cannot be read: {0}")]
    Newer(String),
    /// Only a restart shows whether the batch survived. The engine accepts no further commits.
    #[error("a commit could not be made durable: {0}")]
    NotDurable(String),
    /// As [`EngineError::NotDurable`], because the disk became full during the commit.
    #[error("the disk became full during a commit: {0}")]
    OutOfSpace(String),
    /// Nothing was written, and later commits may succeed.
    #[error("its disk is full: free some space, then start the node again")]
    DiskFull,
    /// Nothing was written, and later commits may succeed.
    #[error("the store takes no writes until its flushes and compactions have caught up: check the disk")]
    Stalled,
    #[error("cannot open the store in {path}: {reason}")]
    Open { path: PathBuf, reason: String },
}

impl EngineError {
    /// Whether something on the disk is lost for good. Any other error may be temporary.
    pub fn is_damage(&self) -> bool {
        match self {
            EngineError::Damaged(_) => true,
            EngineError::Io(_)
            | EngineError::Newer(_)
            | EngineError::NotDurable(_)
            | EngineError::OutOfSpace(_)
            | EngineError::DiskFull
            | EngineError::Stalled
            | EngineError::Open { .. } => false,
        }
    }
}

/// Changes that are applied together or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    changes: Vec<Change>,
    /// Bytes of replaced and deleted values, by space and [`key_prefix`].
    garbage: Vec<(Space, u16, u64)>,
    /// The store needs at least this format for the changes.
    pub(crate) format: StoreFormat,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub space: Space,
    pub key: Vec<u8>,
    /// The new value; none deletes the key.
    pub value: Option<Bytes>,
}

impl Batch {
    pub(crate) fn require(&mut self, format: StoreFormat) {
        self.format = self.format.max(format);
    }

    pub fn put(&mut self, space: Space, key: impl Into<Vec<u8>>, value: impl Into<Bytes>) {
        self.changes.push(Change { space, key: key.into(), value: Some(value.into()) });
    }

    pub fn delete(&mut self, space: Space, key: impl Into<Vec<u8>>) {
        self.changes.push(Change { space, key: key.into(), value: None });
    }

    /// Says that the batch replaces or deletes a value of this size, so that the engine can plan to free its space.
    pub fn note_garbage(&mut self, space: Space, key: &[u8], bytes: usize) {
        self.garbage.push((space, key_prefix(key), bytes as u64));
    }

    pub fn garbage(&self) -> &[(Space, u16, u64)] {
        &self.garbage
    }

    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }
}

/// The first two bytes of a key, padded with zeros.
pub(crate) fn key_prefix(key: &[u8]) -> u16 {
    u16::from_be_bytes([0, 1].map(|at| key.get(at).copied().unwrap_or(0)))
}

/// What is known about a key without reading the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InMemory {
    Present(Bytes),
    Absent,
    Unknown,
}

/// Figures for monitoring. Counts begin when the engine is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EngineStats {
    /// Estimated bytes that compactions still have to rewrite.
    pub compaction_debt: u64,
    /// Lookups that the record cache has answered.
    pub cache_hits: u64,
    pub cache_misses: u64,
}

/// A key and its value.
pub type Entry = (Bytes, Bytes);

/// Gets a key and its value. It must not call the engine.
pub type Visitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

pub trait Engine: Send + Sync + 'static {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// Like [`Engine::get`], but never reads the disk.
    fn get_in_memory(&self, _space: Space, _key: &[u8]) -> Result<InMemory, EngineError> {
        Ok(InMemory::Unknown)
    }

    /// The value, if a cache has it ready without any search.
    fn get_cached(&self, _space: Space, _key: &[u8]) -> Option<Bytes> {
        None
    }

    /// Whether the record cache has had room for every record so far.
    fn caches_all_records(&self) -> bool {
        false
    }

    /// The values of `keys`, in the same order.
    fn get_many(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError>;

    /// The first `limit` entries with `from <= key < until`, ascending. Without `until` the range has no end. If
    /// records are large, a scan may return fewer entries. So in [`Space::Objects`] only an empty result marks the end.
    ///
    /// Neighbouring entries may share a buffer, so copy what is kept for long.
    fn scan(&self, space: Space, from: &[u8], until: Option<&[u8]>, limit: usize) -> Result<Vec<Entry>, EngineError>;

    /// Shows the entries of a span to `visitor`, until the visitor breaks. This is for short reads that recur: unlike
    /// [`Engine::scan`], it copies nothing, and it fills the cache. The `expected` number of entries sets the read-ahead.
    fn visit(&self, space: Space, span: &Span, expected: usize, visitor: Visitor<'_>) -> Result<(), EngineError>;

    /// Returns when the batch is synced.
    ///
    /// # Errors
    /// - [`EngineError::DiskFull`], [`EngineError::Stalled`]: nothing has changed
    /// - [`EngineError::NotDurable`], [`EngineError::OutOfSpace`]: the batch may or may not be there after a restart,
    ///   and no commit succeeds until that restart
    fn commit(&self, batch: Batch) -> Result<(), EngineError>;

    /// If the engine found at its start that synced changes are missing, a description of the loss.
    fn lost(&self) -> Option<String> {
        None
    }

    /// Free bytes on the disk; none if that is unknown.
    fn free_bytes(&self) -> Option<u64>;

    /// Whether the disk takes new data. A disk with free bytes can still refuse, if it has no free inodes or a quota is
    /// reached. Blocks on the disk.
    fn can_write(&self) -> bool;

    /// Approximate bytes used on disk.
    fn used_bytes(&self) -> u64;

    /// Free bytes that the engine needs for its own work, such as its next compaction. The caller passes the result of
    /// [`Engine::free_bytes`], which saves each commit a system call.
    fn working_space(&self, _free: u64) -> u64 {
        0
    }

    fn stats(&self) -> EngineStats {
        EngineStats::default()
    }
}
