//! Starling's durable state: everything that a node still knows after a restart.
//!
//! A change is acknowledged after it is synced, never before. The crate keeps the objects with their hints and hash
//! trees, the layout log with this node's votes, the settings of buckets, and the identity of the data directory.
//!
//! Left out on purpose:
//!
//! - the rules by which a record changes: [`starling_core::replica`] has them, and this crate loads and saves the
//!   records
//! - the network, gossip and retries: the node has them
//!
//! Where to read next:
//!
//! | subject | files |
//! | --- | --- |
//! | the path of a write | `store/requests.rs` (into the queue), `writer.rs` (group commit), `record_batch.rs` (one batch) |
//! | what the node calls | [`store`], one file in `store/` for each subject |
//! | the key-value store below | [`engine`], with `rocks.rs` for production and `memory.rs` for simulations |
//! | formats on disk | `keys.rs`, `record.rs`, `hint_index.rs`, `trees.rs`, `gc_index.rs`, `unfinished_index.rs`, `index_entries.rs`, `meta.rs`, `change_log.rs`; older formats: `compat.rs` |
//! | files of a node | [`directory`] |
//! | a full disk | `disk_space.rs`, `rocks/working_space.rs`, `rocks/reclaimer.rs` |
//! | damage | `wal_check.rs`, `damage_detector.rs`, `salvage.rs`, `store/verify.rs` |
//! | reading an engine without a store | [`inspect`] |

mod change_log;
mod commit_count;
mod compat;
mod damage_detector;
pub mod directory;
mod disk_space;
pub mod engine;
mod error;
mod gc_index;
mod hint_index;
mod index_entries;
pub mod inspect;
mod key_range;
mod keys;
mod memory;
mod meta;
mod metrics;
mod outlines;
mod receipt_log;
mod record;
mod record_batch;
#[cfg(feature = "rocksdb")]
mod rocks;
mod salvage;
mod shared;
mod stall_watch;
pub mod store;
mod trees;
mod unfinished_index;
#[cfg(feature = "rocksdb")]
mod wal_check;
mod writer;

pub use directory::{DataDirectory, DirectoryError, Identity, Inheritance};
pub use disk_space::DiskSpace;
pub use engine::{Batch, Engine, EngineError, EngineStats, InMemory, Space};
pub use error::StoreError;
pub use hint_index::HintBacklog;
pub use index_entries::IndexWork;
pub use memory::{MemoryDisk, MemoryEngine, Observer};
pub use metrics::StoreMetrics;
pub use record::UnreadableRecord;
#[cfg(feature = "rocksdb")]
pub use rocks::{OpenMode, RocksEngine, RocksOptions};
pub use salvage::{Salvaged, begin_restored, salvage};
pub use store::{
    AdoptError, Flaw, Health, Hint, ListedKey, NoVote, OpenError, Page, Pulled, SetError, Store, StoreLimits, Verified,
};
pub use trees::PartitionTree;
pub use writer::{Arrival, Jobs, Prepared, Writer};
