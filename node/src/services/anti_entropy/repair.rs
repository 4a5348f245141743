//! Repairs that an operator starts: comparing with all peers at once, instead of at the next interval.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use starling_core::ids::NodeId;
use starling_core::ring::Ring;
use starling_core::tree::Pairs;
use starling_proto::control::{ControlError, RepairProgress, RepairScope};

use crate::cluster::Cluster;
use crate::runtime::lock;
use crate::services::anti_entropy::{AntiEntropy, Scope};
use crate::services::disk_check::check_partition;

/// Repairs whose progress is remembered.
const MAX_REPAIRS: usize = 16;

pub struct Repairs {
    cluster: Arc<Cluster>,
    anti_entropy: Arc<AntiEntropy>,
    /// The last few repairs since the node started, by number.
    repairs: Mutex<BTreeMap<u64, Arc<Repair>>>,
}

struct Repair {
    /// Partitions to compare, counted once for each peer.
    all: u64,
    by_peer: BTreeMap<NodeId, Scope>,
    ended: Mutex<BTreeMap<NodeId, Result<(), String>>>,
}

impl Repair {
    fn end(&self, peer: NodeId, result: Result<(), String>) {
        lock(&self.ended).insert(peer, result);
    }

    fn progress(&self) -> RepairProgress {
        let ended = lock(&self.ended);
        let failed = ended.iter().filter_map(|(peer, result)| Some((*peer, result.as_ref().err()?.clone())));
        RepairProgress {
            compared: self.by_peer.values().map(|scope| scope.compared.load(Relaxed)).sum(),
            all: self.all,
            differences: self.by_peer.values().map(|scope| scope.differences.load(Relaxed)).sum(),
            failed: failed.collect(),
            is_over: ended.len() == self.by_peer.len(),
        }
    }
}

impl Repairs {
    pub fn new(cluster: Arc<Cluster>, anti_entropy: Arc<AntiEntropy>) -> Arc<Repairs> {
        Arc::new(Repairs { cluster, anti_entropy, repairs: Mutex::default() })
    }

    /// Starts a repair with all peers, and returns its number.
    ///
    /// # Errors
    /// [`ControlError::Invalid`] if the node does not serve, or there is no such partition.
    pub fn start(self: &Arc<Self>, scope: RepairScope) -> Result<u64, ControlError> {
        let ring = self.cluster.serving_ring().map_err(|not| ControlError::Invalid(not.reason))?;
        let RepairScope { bucket, partition } = scope;
        if let Some(partition) = partition {
            check_partition(&ring, partition)?;
        }
        let mut pairs = ring.read().compared_by(self.cluster.id());
        for partitions in pairs.values_mut() {
            partitions.retain(|(of, _)| partition.is_none_or(|wanted| wanted == *of));
        }
        pairs.retain(|_, partitions| !partitions.is_empty());
        let scope = |peer: &NodeId| (*peer, Scope { bucket: bucket.clone(), is_requested: true, ..Scope::default() });
        let repair = Arc::new(Repair {
            all: pairs.values().map(|partitions| partitions.len() as u64).sum(),
            by_peer: pairs.keys().map(scope).collect(),
            ended: Mutex::default(),
        });
        let number = self.remember(Arc::clone(&repair));
        let this = Arc::clone(self);
        self.cluster.tasks.spawn_until_stopped(async move { this.run(&ring, &pairs, &repair).await });
        Ok(number)
    }

    /// None if the repair is unknown or forgotten.
    pub fn progress(&self, number: u64) -> Option<RepairProgress> {
        lock(&self.repairs).get(&number).map(|repair| repair.progress())
    }

    async fn run(&self, ring: &Ring, pairs: &Pairs, repair: &Repair) {
        let with_peers = pairs.iter().filter_map(|(peer, partitions)| {
            let scope = repair.by_peer.get(peer)?;
            Some(async move {
                let compared = self.anti_entropy.compare_with(*peer, partitions, ring, scope).await;
                let compared = compared.map_err(|failure| failure.to_string());
                repair.end(*peer, compared.and_then(|()| check_all_repaired(scope)));
            })
        });
        futures::future::join_all(with_peers).await;
    }

    fn remember(&self, repair: Arc<Repair>) -> u64 {
        let mut repairs = lock(&self.repairs);
        let number = repairs.last_key_value().map_or(1, |(last, _)| last + 1);
        repairs.insert(number, repair);
        if repairs.len() > MAX_REPAIRS {
            repairs.pop_first();
        }
        number
    }
}

fn check_all_repaired(scope: &Scope) -> Result<(), String> {
    match scope.skipped.load(Relaxed) {
        0 => Ok(()),
        skipped => Err(format!("{skipped} objects that differ are too large to be sent, or cannot be read")),
    }
}
