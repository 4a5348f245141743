//! Carries out [transactions](starling_core::transaction). Each step is a command for one strict key, which
//! `coordinator/strict/` decides.
//!
//! | file | job |
//! | --- | --- |
//! | `request.rs` | checks the permissions and the limits of a request |
//! | `coordinate.rs` | sends the steps of a transaction |
//! | `snapshot.rs` | reads several keys at one instant |
//! | `sweeper.rs` | finishes the transactions of dead coordinators |
//! | `marks.rs` | closes the cuts of backups, and removes their marks |
//! | `saved_names.rs` | restores the names of transactions from a backup |

mod coordinate;
mod marks;
mod request;
mod saved_names;
mod snapshot;
mod sweeper;

use std::sync::{Arc, Mutex};

pub(crate) use self::coordinate::Conclusion;
pub use self::sweeper::Backlog;
use crate::cluster::Cluster;
use crate::runtime::counters::Counters;
use crate::services::coordinator::Coordinator;
use crate::support::admission::Admission;
use crate::support::telemetry::Telemetry;

pub struct Transactions {
    cluster: Arc<Cluster>,
    coordinator: Arc<Coordinator>,
    admission: Arc<Admission>,
    counters: Arc<Counters>,
    telemetry: Arc<Telemetry>,
    backlog: Mutex<Backlog>,
}

impl Transactions {
    pub fn new(
        cluster: Arc<Cluster>,
        coordinator: Arc<Coordinator>,
        admission: Arc<Admission>,
        counters: Arc<Counters>,
        telemetry: Arc<Telemetry>,
    ) -> Arc<Transactions> {
        Arc::new(Transactions { cluster, coordinator, admission, counters, telemetry, backlog: Mutex::default() })
    }
}
