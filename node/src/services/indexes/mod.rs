//! Creates, drops and maintains [secondary indexes](starling_core::index). Queries are in `coordinator/query/`.
//!
//! | file | job |
//! | --- | --- |
//! | `commands.rs` | lists, creates and drops the indexes of a bucket |
//! | `catalog_sync.rs` | fetches the definitions that this node has missed |
//! | `build.rs` | adds the entries of a new index, and deletes those of a dropped index |
//! | `copies.rs` | completes the entries of a copied partition |
//! | `renewal.rs` | renews the entries that another release has stored |
//! | `retained.rs` | removes the entries that strict keys keep for replaced values |

mod build;
mod catalog_sync;
mod commands;
mod copies;
mod renewal;
mod retained;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};

use starling_core::index::IndexId;

use crate::cluster::Cluster;
use crate::services::coordinator::Coordinator;
use crate::support::admission::Admission;
use crate::support::security::Security;

pub struct Indexes {
    cluster: Arc<Cluster>,
    coordinator: Arc<Coordinator>,
    admission: Arc<Admission>,
    security: Arc<Security>,
    /// Why the last step of a build has failed.
    problems: Mutex<BTreeMap<IndexId, String>>,
    retained_count: AtomicUsize,
    outdated_count: AtomicUsize,
}

impl Indexes {
    pub fn new(
        cluster: Arc<Cluster>,
        coordinator: Arc<Coordinator>,
        admission: Arc<Admission>,
        security: Arc<Security>,
    ) -> Arc<Indexes> {
        Arc::new(Indexes {
            cluster,
            coordinator,
            admission,
            security,
            problems: Mutex::default(),
            retained_count: AtomicUsize::new(0),
            outdated_count: AtomicUsize::new(0),
        })
    }

    /// Does the background work until the node stops.
    pub async fn run(self: Arc<Self>) {
        let work = futures::future::join4(
            self.follow_peers(),
            self.build_all(),
            self.renew_outdated(),
            self.release_retained(),
        );
        self.cluster.tasks.stopping.run_until_cancelled(Box::pin(work)).await;
    }
}
