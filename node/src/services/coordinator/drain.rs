//! Draining prepares a node to be stopped without any effect on clients.
//!
//! 1. The node coordinates no new requests. Clients and peers that ask are refused at once, and turn to another node.
//!    It still serves as a replica, so no quorum gets smaller.
//! 2. The requests in flight are finished.
//! 3. Hints are delivered meanwhile, as always.
//! 4. Gossip tells the other nodes, which take over the background work on tables.
//!
//! Then the node can be stopped. Hints for nodes that are down stay on its disk and are delivered after the next start;
//! the status reports their number. Draining ends with a restart, or when the operator ends it.

use std::sync::atomic::Ordering;

use starling_proto::control::{DrainStatus, UndeliveredHints};

use crate::services::coordinator::Coordinator;

impl Coordinator {
    /// Starts or ends draining, and returns its progress.
    pub fn drain(&self, wanted: bool) -> DrainStatus {
        if self.cluster.drained.swap(wanted, Ordering::Relaxed) != wanted {
            tracing::info!(wanted, "draining was started or ended");
        }
        let view = self.cluster.view();
        let held = |(target, count)| UndeliveredHints { target, count, alive: view.is_alive(target) };
        let hints = self.cluster.store.hints().into_iter().map(held).collect();
        DrainStatus { drained: wanted, under_way: self.admission.in_flight() as u64, hints }
    }

    pub fn is_drained(&self) -> bool {
        self.cluster.drained.load(Ordering::Relaxed)
    }
}
