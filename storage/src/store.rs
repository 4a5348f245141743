//! The store: everything that the node asks of its disk.
//!
//! Reads go straight to the engine, on the thread of the caller. Changes of records go through the queue of a writer
//! (`writer.rs`). Changes of the node's own state, such as the layout log, are rare: the caller's thread commits them,
//! one at a time, and they are synced when the call returns.
//!
//! | file | what it does |
//! | --- | --- |
//! | `open.rs`, `open_directory.rs` | opens a store, and decides whether it may serve |
//! | `close.rs` | stops the writers, and prepares the next start |
//! | `requests.rs` | sends changes of records to the writers |
//! | `reads.rs`, `scans.rs`, `pages.rs`, `hints.rs` | reads records, listings, scans, pages for other nodes, and hints |
//! | `samples.rs` | reads samples of records and leaves, for the sizes of buckets |
//! | `multi_get.rs` | reads the records of many keys |
//! | `layout_log.rs`, `ring_change.rs` | adopts layouts, votes on them, and remembers the progress of a ring change |
//! | `peer_runs.rs`, `watermarks.rs` | recognizes old copies of directories |
//! | `addresses.rs` | remembers where the members were last reached |
//! | `rebuild.rs` | remembers what a replaced disk still lacks |
//! | `tombstone_gc.rs` | keeps the promises of tombstone GC |
//! | `settings.rs` | keeps the settings of buckets |
//! | `catalog.rs`, `indexes.rs` | keeps the definitions of secondary indexes, and reads their entries |
//! | `tables.rs` | keeps the definitions of tables, and refuses the items of deleted tables |
//! | `request_memory.rs` | remembers the recent requests of busy items |
//! | `cut.rs` | keeps the last cut of backups |
//! | `features.rs` | records the features that all members have |
//! | `change_log.rs` | reads and trims the change log |
//! | `regions.rs` | serves the links to other regions |
//! | `verify.rs`, `verify_indexes.rs` | checks records against the hash trees and the indexes |

use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use starling_core::coordinate::ObjectLimits;
use starling_core::ids::Run;
use starling_core::layout::Layout;
use starling_core::name::{NodeName, ObjectKey};
use starling_core::replica::DiskRoom;
use starling_core::report::Refusal;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::directory::{DataDirectory, DirectoryError, Identity};
use crate::disk_space::DiskSpace;
use crate::engine::{Batch, EngineStats};
use crate::error::StoreError;
use crate::keys::RecordKey;
use crate::meta::OwnRun;
use crate::metrics::StoreMetrics;
use crate::shared::{Shared, lock};
use crate::writer::JobSender;

mod addresses;
mod catalog;
mod change_log;
mod close;
mod cut;
mod features;
mod fingerprints;
mod hints;
mod indexes;
mod layout_log;
mod multi_get;
mod open;
#[cfg(feature = "rocksdb")]
mod open_directory;
pub mod pages;
mod peer_runs;
mod ranges;
mod reads;
mod rebuild;
mod regions;
mod renewal;
mod request_memory;
mod requests;
mod ring_change;
mod samples;
pub mod scans;
mod settings;
pub(crate) mod strict;
mod tables;
mod tombstone_gc;
mod verify;
mod verify_indexes;
mod watermarks;

pub use catalog::Build;
pub(crate) use catalog::IndexState;
pub use change_log::{LogSize, Retention};
pub use hints::Hint;
pub use indexes::{BuildStep, Retained};
pub(crate) use layout_log::read_ring;
pub use layout_log::{AdoptError, NoVote};
pub use open::OpenError;
pub use pages::Page;
pub use reads::ListedKey;
pub(crate) use rebuild::rebuild_after;
pub use renewal::{LeftOutStep, PruneStep};
pub(crate) use request_memory::Requests;
pub use requests::Merge;
pub use ring_change::Pulled;
pub(crate) use settings::CurrentSettings;
pub use settings::SetError;
pub(crate) use tombstone_gc::GcState;
pub use verify::{Flaw, Verified};
pub use verify_indexes::{EntryCounts, IndexPosition, VerifiedIndex};

/// A store at a limit refuses new requests. It never drops what it has accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreLimits {
    /// Limits for writes of clients (R14), unless the bucket has settings of its own.
    pub object: ObjectLimits,
    /// The maximum number of hints for one target. The limit is soft in three ways. A copy that is already a hint can
    /// still be updated. A copy that is accepted in place of another primary still adds a hint for this target. And a
    /// writer does not see the current batch of another writer, so the limit can be exceeded by one batch.
    pub hints_per_target: u64,
    /// The maximum number of jobs that wait for one writer. Further jobs are refused as overload. The jobs of bulks have
    /// a separate limit, which is a multiple of this one (`writer/queue.rs`).
    pub queue: usize,
    /// Free bytes on the disk below which new values are refused. [`DiskSpace::reserve`] can be higher.
    pub disk_reserve: u64,
    /// The number of writers, at least 1. With two writers, one can apply a batch while the other syncs. A single
    /// writer makes larger batches, which is faster if the writers do not have CPUs of their own.
    pub writers: usize,
    /// Whether the stored records also count towards the size of a batch. Many small changes of large records then need
    /// little memory, but a writer has to read its records one after another.
    pub weighs_records: bool,
    /// The most request hashes that the store remembers for busy items. At the limit, an item that gains hashes is
    /// evicted.
    pub request_hashes: usize,
}

impl Default for StoreLimits {
    fn default() -> Self {
        StoreLimits {
            object: ObjectLimits { siblings: 100, bytes: 4 << 20 },
            hints_per_target: 1_000_000,
            queue: 4096,
            disk_reserve: 256 << 20,
            writers: 2,
            weighs_records: false,
            request_hashes: 1 << 20,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    Serving,
    /// A sync has failed (R13). A restart shows what has survived.
    Failed {
        reason: String,
    },
    /// The disk became full during a commit. After a restart the store serves reads.
    OutOfSpace {
        reason: String,
    },
    /// This directory is a copy or an old state of a directory that was used elsewhere (R3). It never serves again.
    Retired {
        reason: String,
    },
}

pub struct Store {
    shared: Arc<Shared>,
    /// One queue for each writer. Empty once the store is closing.
    queues: Mutex<Vec<JobSender>>,
    /// Closed once all writers have ended.
    running: watch::Sender<()>,
    damage: watch::Receiver<Option<String>>,
    /// The threads of the writers. Empty if the caller drives the writers.
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// Declared before `directory`, so that the reclaimer ends before the directory is unlocked.
    #[cfg(feature = "rocksdb")]
    _reclaimer: Option<crate::rocks::Reclaimer>,
    /// Keeps the directory locked.
    directory: Option<DataDirectory>,
}

impl Store {
    pub fn identity(&self) -> &Identity {
        &self.shared.identity
    }

    pub fn run(&self) -> Run {
        let OwnRun { counter, nonce, .. } = self.shared.run;
        Run { directory: self.shared.identity.directory, counter, nonce }
    }

    /// Makes one task of this runtime hand out all answers of a batch. Otherwise the writer's thread would wake the
    /// runtime once for each answer, and the callers would send their next messages one by one. Only the first call has
    /// an effect.
    pub fn answer_on(&self, runtime: Handle) {
        self.shared.runtime.get_or_init(|| runtime);
    }

    pub fn health(&self) -> watch::Receiver<Health> {
        self.shared.health.subscribe()
    }

    /// Like [`Store::health`], without the cost of a subscription.
    pub fn current_health(&self) -> Health {
        self.shared.health.borrow().clone()
    }

    /// The first damage of the disk that a read has found since the store was opened. The store continues with what can
    /// be read.
    pub fn damage(&self) -> watch::Receiver<Option<String>> {
        self.damage.clone()
    }

    /// The number of jobs that wait for the writers, and the limit. A bulk counts as one job.
    pub fn queued(&self) -> (usize, usize) {
        (lock(&self.queues).iter().map(JobSender::waiting).sum(), self.shared.batches.len() * self.shared.limits.queue)
    }

    pub fn metrics(&self) -> &StoreMetrics {
        &self.shared.metrics
    }

    /// The statistics of the engine. The call may wait for a lock of the engine.
    pub fn engine_stats(&self) -> EngineStats {
        self.shared.engine.stats()
    }

    /// Approximate bytes used on disk.
    pub fn used_bytes(&self) -> u64 {
        self.shared.engine.used_bytes()
    }

    /// Free bytes on the disk; none if that is unknown.
    pub fn free_bytes(&self) -> Option<u64> {
        self.shared.engine.free_bytes()
    }

    pub fn disk_space(&self) -> DiskSpace {
        self.shared.disk_space()
    }

    /// Whether new values are refused, because the free space is below the reserve or the store is read-only.
    pub fn disk_is_full(&self) -> bool {
        self.disk_room() != DiskRoom::Enough
    }

    /// Which writes the store takes now.
    pub fn disk_room(&self) -> DiskRoom {
        self.shared.room_in(self.disk_space())
    }

    /// How long commits have been waiting without any commit getting through; zero if no commit waits. Does not touch
    /// the disk.
    pub fn stalled_for(&self) -> Duration {
        lock(&self.shared.stalls).stalled_for(Instant::now())
    }

    /// Lets the next start use either the current name or the new name that the cluster has given to this node. Blocks
    /// on the disk.
    ///
    /// # Errors
    /// [`DirectoryError::Io`]. The node can still be started under its present name.
    pub fn allow_name(&self, name: &NodeName) -> Result<(), DirectoryError> {
        self.directory.as_ref().map_or(Ok(()), |directory| directory.allow_name(name))
    }

    /// Whether the next start may use a different name.
    pub fn allows_new_name(&self) -> bool {
        self.directory.as_ref().is_some_and(DataDirectory::allows_new_name)
    }

    /// Whether the disk was too full for any change when the store was opened. The store stays read-only until it is
    /// opened again.
    pub fn is_read_only(&self) -> bool {
        self.shared.is_read_only
    }

    /// Whether the disk takes new data, and has room at least for deletes and compactions. Blocks on the disk.
    pub fn has_room(&self) -> bool {
        self.disk_space().allows_rescue() && self.shared.engine.can_write()
    }

    /// Stops serving for good: this directory is an old copy, or was copied.
    pub fn retire(&self, reason: &str) {
        self.shared.retire(reason);
    }

    fn check_health(&self) -> Result<(), StoreError> {
        self.shared.check_health().map_err(StoreError::Refused)
    }

    /// The layout for reads, if the store serves.
    fn serving_layout(&self) -> Result<Arc<Layout>, StoreError> {
        self.check_health()?;
        self.layout().ok_or(StoreError::Refused(Refusal::NotAMember))
    }

    /// The storage key of the key's record. Fails if the store is not serving, or has no layout.
    fn record_key_of(&self, key: &ObjectKey) -> Result<RecordKey, StoreError> {
        self.check_health()?;
        let partition = self.shared.ring.load().as_ref().map(|ring| ring.read().partition_of(key));
        Ok(RecordKey::new(partition.ok_or(StoreError::Refused(Refusal::NotAMember))?, key))
    }

    /// Commits changes of the node's own state.
    fn write_meta(&self, write: impl FnOnce(&mut Batch)) -> Result<(), StoreError> {
        let mut batch = Batch::default();
        write(&mut batch);
        self.shared.commit(batch)
    }
}
