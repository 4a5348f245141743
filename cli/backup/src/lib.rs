//! Backups of a running cluster, and restores to a point in time.
//!
//! A backup is a client of the scan and of the change feed. Nodes need no object store and no credentials for one.
//!
//! A target holds *generations*. A generation is a chain of *restore points*: the first point has a scan of each bucket, and
//! each later point has the changes since its parent. A point is a manifest with its data files. Files never change, and the
//! manifest is written last, so an interrupted backup leaves no half point.
//!
//! The feed never goes back to an older state of a key. So the state of a key at a point is its last record in the chain, and
//! a restore needs no clocks.
//!
//! A *whole* point has each transaction completely or not at all. It has further files with the values from before its
//! [cut](starling_core::cut), which a restore applies last.
//!
//! Left out on purpose: flags, prompts and reports, which the CLI has.
//!
//! Where to read next: `manifest.rs` and `data_file.rs` for the format, `create/`, `restore/`, and `catalog.rs`,
//! `coverage.rs`, `whole.rs` and `prune.rs` for what a target holds.

mod bucket_types;
mod catalog;
mod checkpoint;
mod coverage;
mod create;
mod data_file;
mod dating;
mod definitions;
mod encryption;
mod error;
mod lineage;
mod manifest;
mod parts;
mod progress;
mod prune;
mod restore;
mod retry;
mod saved_value;
mod table_history;
mod target;
mod uploads;
mod whole;

use std::time::Duration;

pub use self::bucket_types::with_each_type;
pub use self::catalog::{Check, ClusterReport, GenerationReport, TargetReport, list};
pub use self::create::{Backup, BackupOptions, Behind, IfIdle, MAX_PARALLEL, NotWhole, Point, Setback, WHOLE_INTERVAL};
pub use self::definitions::{Definitions, RestoredUsers};
pub use self::encryption::{Identities, Recipients};
pub use self::error::BackupError;
pub use self::manifest::{NO_CLAIM, Scope};
pub use self::parts::{is_partly_written, may_be_partly_written, parts_of};
pub use self::progress::{Progress, ProgressReport};
pub use self::prune::{PruneOutcome, Pruned, prune};
pub use self::restore::{
    Counts, MissingIndex, PointChoice, Restore, RestoreOptions, Split, TablePlan, Unfinished, Wholeness,
    expire_together, is_marked,
};
pub use self::saved_value::SavedValue;
pub use self::target::Target;
pub use self::whole::WholeTimes;

/// The time limit of a call of the control service.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs work that takes milliseconds of CPU time, beside the tasks that wait for the network.
async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
