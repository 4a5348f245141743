//! Repairs that an operator starts: comparing with all peers at once, instead of at the next interval.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::report::{Failure, Refusal};
use starling_core::token::Partition;
use starling_core::tree::{Pairs, ReplicationClass};
use starling_proto::control::{ControlError, RepairProgress, RepairScope};

use crate::cluster::Cluster;
use crate::runtime::lock;
use crate::services::anti_entropy::{AntiEntropy, Scope};
use crate::services::disk_check::check_partition;

/// Repairs whose progress is remembered.
const MAX_REPAIRS: usize = 16;
/// Attempts of a comparison while the two nodes are in different epochs. With their pauses, they take about 10 s.
const MAX_ATTEMPTS: usize = 40;
/// The pause in which the node that is behind fetches the layout log.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(250);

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
        self.cluster.tasks.spawn_until_stopped(async move { this.run(&pairs, &repair).await });
        Ok(number)
    }

    /// None if the repair is unknown or forgotten.
    pub fn progress(&self, number: u64) -> Option<RepairProgress> {
        lock(&self.repairs).get(&number).map(|repair| repair.progress())
    }

    async fn run(&self, pairs: &Pairs, repair: &Repair) {
        let with_peers = pairs.iter().filter_map(|(peer, partitions)| {
            let scope = repair.by_peer.get(peer)?;
            Some(async move {
                let compared = self.compare(*peer, partitions, scope).await;
                let compared = compared.map_err(|failure| failure.to_string());
                repair.end(*peer, compared.and_then(|()| check_all_repaired(scope)));
            })
        });
        futures::future::join_all(with_peers).await;
    }

    /// Compares partitions with a peer. If the two nodes are in different epochs, it begins again, unless the partitions have
    /// moved meanwhile.
    async fn compare(
        &self,
        peer: NodeId,
        partitions: &[(Partition, ReplicationClass)],
        scope: &Scope,
    ) -> Result<(), Failure> {
        const OTHER_EPOCH: Failure = Failure::Refused(Refusal::OtherLayout);
        for _ in 0..MAX_ATTEMPTS {
            let ring = self.cluster.serving_ring()?;
            let shared =
                BTreeSet::from_iter(ring.read().compared_by(self.cluster.id()).remove(&peer).unwrap_or_default());
            if !partitions.iter().all(|partition| shared.contains(partition)) {
                break;
            }
            scope.compared.store(0, Relaxed);
            scope.skipped.store(0, Relaxed);
            match self.anti_entropy.compare_with(peer, partitions, &ring, scope).await {
                Err(OTHER_EPOCH) => self.cluster.suspect(peer),
                compared => return compared,
            }
            tokio::time::sleep(CATCH_UP_PAUSE).await;
        }
        Err(OTHER_EPOCH)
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
