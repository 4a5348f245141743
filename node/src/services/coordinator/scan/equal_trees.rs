//! The fast path of a scan: finds the partitions in which all primaries have the same hash tree.
//!
//! All sums are taken after the request has arrived. So equal sums show that this node holds every write that any primary
//! had acknowledged by then.
//!
//! All primaries have to agree, because the answer to a comparison does not say whether the peer is rebuilding (R8). The trees
//! are compared with the keys of all replication classes, because the leaves of a bucket move to their class only some time
//! after its number of replicas has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use futures::future::join_all;
use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::paging::Coverage;
use starling_core::quorum::ReplicaCount;
use starling_core::ring::{Epoch, Phase};
use starling_core::token::Partition;
use starling_core::tree::{Answer, Branch, ReplicationClass, Sum, Tree as _};
use starling_proto::hello::Class;
use starling_proto::peer::{BranchSum, Compare, MAX_BRANCHES, PeerClient};
use starling_storage::store::scans::ScanStep;
use starling_storage::{Store, StoreError};

use crate::local_store::listing::SCAN_TIME;
use crate::services::coordinator::paging::STRAGGLER_TIMEOUT;
use crate::services::coordinator::{Coordinator, Request};

/// Each comparison of a page covers this many times more partitions than the one before. So a page within one partition compares
/// no other partition, and a page of a sparse bucket needs few round trips.
const GROWTH: usize = 8;

/// The result of the latest comparison of a page.
pub(super) struct EqualTrees {
    /// The last partition of the scan.
    last: Partition,
    /// The epoch of the comparison, and its last partition.
    compared: Option<(Epoch, Partition)>,
    /// The partitions with equal trees, and their sums.
    equal: BTreeMap<Partition, Sum>,
    /// The number of partitions in the next comparison.
    batch: usize,
}

impl EqualTrees {
    pub fn up_to(last: Partition) -> EqualTrees {
        EqualTrees { last, compared: None, equal: BTreeMap::new(), batch: 1 }
    }

    /// Whether this node's own records are the answer to a step without hints. Any failure means no.
    pub async fn are_equal(
        &mut self,
        node: &Coordinator,
        request: &Request,
        step: &ScanStep,
        coverage: &Coverage<'_>,
    ) -> bool {
        let is_primary = coverage.is_primary(node.cluster.id(), step.partition);
        if fault::is_on(Fault::ScanOwnCopy) {
            return is_primary;
        }
        // Equal trees do not show whether the peers have closed the partition (R28).
        if step.bucket.properties().uses_paxos() {
            return false;
        }
        let are_up = coverage.primaries().into_iter().all(|primary| node.cluster.is_available(primary));
        if !is_primary || !are_up || request.ring.phase() != Phase::Settled {
            return false;
        }
        let epoch = request.ring.epoch();
        if self.compared.is_none_or(|(of, up_to)| of != epoch || up_to < step.partition) {
            let batch: Vec<Partition> = (step.partition.0..=self.last.0).take(self.batch).map(Partition).collect();
            self.compared = batch.last().map(|up_to| (epoch, *up_to));
            self.batch = (self.batch * GROWTH).min(MAX_BRANCHES);
            self.equal = node.equal_partitions(request, coverage.copies(), batch).await;
        }
        self.equal.contains_key(&step.partition)
    }

    /// Whether this node's tree is still the one that the peers have confirmed. If so, all primaries hold the records that
    /// this node has read since the comparison. Any failure means no.
    pub async fn is_unchanged(&self, node: &Coordinator, request: &Request, partition: Partition) -> bool {
        let sum = node.cluster.store.read_in(request.ring.epoch(), move |store| {
            let tree = store.tree(ReplicationClass::ANY)?;
            if tree.is_changing(partition) { Ok(None) } else { tree.sum(Branch::root(partition)).map(Some) }
        });
        sum.await.ok().flatten().is_some_and(|sum| self.equal.get(&partition) == Some(&sum))
    }
}

impl Coordinator {
    /// Those of the partitions that this node holds as a primary, with the same tree as all other primaries.
    async fn equal_partitions(
        &self,
        request: &Request,
        copies: ReplicaCount,
        mut partitions: Vec<Partition>,
    ) -> BTreeMap<Partition, Sum> {
        let (layout, own) = (request.ring.read(), self.cluster.id());
        partitions.retain(|partition| layout.primaries(*partition, copies).any(|primary| primary == own));
        let until = Instant::now() + SCAN_TIME.min(request.time_left() / 4);
        let sums = self.cluster.store.read_in(request.ring.epoch(), move |store| root_sums(store, partitions, until));
        let sums = sums.await.unwrap_or_default();
        let mut by_peer: BTreeMap<NodeId, Vec<BranchSum>> = BTreeMap::new();
        for root in &sums {
            for peer in layout.primaries(root.branch.partition, copies).filter(|primary| *primary != own) {
                by_peer.entry(peer).or_default().push(*root);
            }
        }
        let compared = by_peer.into_iter().map(|(peer, roots)| self.differing_partitions(request, peer, roots));
        let differing: BTreeSet<Partition> = join_all(compared).await.into_iter().flatten().collect();
        let sums = sums.iter().map(|root| (root.branch.partition, root.sum));
        sums.filter(|(partition, _)| !differing.contains(partition)).collect()
    }

    /// The partitions for which a peer does not promptly confirm these sums.
    async fn differing_partitions(&self, request: &Request, peer: NodeId, roots: Vec<BranchSum>) -> Vec<Partition> {
        let compare = Compare { epoch: request.ring.epoch(), branches: roots.clone() };
        let call = |client: Arc<PeerClient>, context| async move { client.compare(context, compare.into()).await };
        let answers = async {
            let link = self.cluster.links.get(peer, Class::Bulk)?;
            link.call(request.trace, request.time_left(), call).await.ok()?.ok()
        };
        let answers = tokio::time::timeout(STRAGGLER_TIMEOUT.min(request.time_left() / 4), answers).await;
        let answers = answers.ok().flatten().unwrap_or_default();
        let differing = roots.iter().enumerate().filter(|(index, _)| answers.get(*index) != Some(&Answer::Same));
        differing.map(|(_, root)| root.branch.partition).collect()
    }
}

/// The sums of as many of these partitions as can be read in time. Blocks on the disk.
///
/// After a crash, the first sum of a branch has to be added up from its leaves. So a root is read child by child, and the next
/// request finds the sums that this one has left in the cache.
fn root_sums(store: &Store, partitions: Vec<Partition>, until: Instant) -> Result<Vec<BranchSum>, StoreError> {
    let least = ReplicationClass::ANY;
    let (tree, mut roots) = (store.tree(least)?, Vec::new());
    for partition in partitions.into_iter().filter(|partition| !store.is_rebuilding(*partition)) {
        let (branch, mut sum) = (Branch::root(partition), Sum::default());
        for child in branch.children() {
            if Instant::now() > until {
                return Ok(roots);
            }
            sum = sum.plus(tree.sum(child)?);
        }
        roots.push(BranchSum { branch, least, sum });
    }
    Ok(roots)
}
