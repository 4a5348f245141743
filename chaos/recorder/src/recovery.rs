//! Checks whether every key is on all its replicas again, so that another disk can be lost without losing data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use starling_checker::Replica;
use starling_client::Client;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;

use crate::final_state::{have_converged, stored_copy};
use crate::recorder::Recorder;

/// Number of keys that are checked in parallel.
const PARALLEL_KEYS: usize = 8;
/// A node that does not answer within this time is not asked again in the same round.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Tracks which keys were not yet seen with equal copies on all primaries and no copy elsewhere.
pub struct RecoveryCheck {
    recorder: Recorder,
    /// The check covers operations that ended before this time.
    started: u64,
    open: BTreeSet<ObjectKey>,
}

impl Recorder {
    /// Starts a check of every key that was read or written so far.
    pub fn recovery_check(&self) -> RecoveryCheck {
        RecoveryCheck { recorder: self.clone(), started: self.now(), open: self.keys() }
    }
}

impl RecoveryCheck {
    /// Checks each remaining key once. Returns true once every key has been seen fully replicated at some time since
    /// the check began. After that, losing a disk loses nothing that was written before the check began. `nodes` are
    /// all members with their addresses.
    pub async fn run_once(&mut self, client: &Client, nodes: &BTreeMap<NodeId, String>) -> bool {
        let (version, silent) = (client.layout().version(), Mutex::default());
        let round = Round { client, nodes, silent };
        let checks = std::mem::take(&mut self.open).into_iter().map(|key| async {
            let is_complete = round.is_complete(&key).await;
            (key, is_complete)
        });
        let checked: Vec<(ObjectKey, bool)> = stream::iter(checks).buffer_unordered(PARALLEL_KEYS).collect().await;
        // If the layout has changed, the primaries may have changed too, so this round proves nothing.
        let is_same_layout = client.layout().version() == version;
        let still_open = checked.into_iter().filter(|(_, is_complete)| !(is_same_layout && *is_complete));
        self.open = still_open.map(|(key, _)| key).collect();
        if self.open.is_empty() {
            self.recorder.note_recovery(self.started);
        }
        self.open.is_empty()
    }
}

struct Round<'a> {
    client: &'a Client,
    nodes: &'a BTreeMap<NodeId, String>,
    /// Nodes that did not answer in this round.
    silent: Mutex<BTreeSet<NodeId>>,
}

impl Round<'_> {
    /// Whether the key is fully replicated. Every node must answer, because a silent node may hold the only copy of a
    /// write, as a hint for the node that lost its disk.
    async fn is_complete(&self, key: &ObjectKey) -> bool {
        let list = self.client.layout().preference_list(key);
        let mut replicas = Vec::new();
        for (node, address) in self.nodes {
            let (node, is_primary) = (*node, list.is_primary(*node));
            match self.replica(node, address, key, is_primary).await {
                Some(replica) => replicas.push(replica),
                None => return false,
            }
        }
        have_converged(&replicas)
    }

    async fn replica(&self, node: NodeId, address: &str, key: &ObjectKey, is_primary: bool) -> Option<Replica> {
        let silent = || self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        if silent().contains(&node) {
            return None;
        }
        let bucket = self.client.bucket_named(key.bucket().clone());
        let request = bucket.get_replica(address, key.key().clone());
        match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
            Ok(Ok(own)) => Some(Replica { node, is_primary, holds: stored_copy(key, &own) }),
            Ok(Err(_)) | Err(_) => {
                silent().insert(node);
                None
            }
        }
    }
}
