//! What the barriers of deleted tables and of cuts share. In a barrier, a majority of each partition's primaries stores
//! the table's fence or the cut. Each of these primaries then obtains a decision for each intent that it holds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::paging::Coverage;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::{Epoch, Ring};
use starling_core::transaction::{Call, Obstacle, Owner, Step};
use starling_proto::trace::Trace;

use crate::local_store::store_failure;
use crate::services::coordinator::{Coordinator, Request};

const ABORTS_AT_ONCE: usize = 32;

pub(super) type Answers<T> = BTreeMap<NodeId, Result<T, Failure>>;

impl Coordinator {
    /// Has the home of each intent abort its attempt, or report that the attempt has committed. A drained node does
    /// this too.
    pub(super) async fn decide_attempts(
        self: &Arc<Self>,
        epoch: Epoch,
        intents: Vec<(ObjectKey, Owner)>,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let ring = self.cluster.serving_ring()?;
        if ring.epoch() != epoch {
            return Err(Failure::Refused(Refusal::OtherLayout));
        }
        let request =
            &Request { ring, fences: self.cluster.store.fences(), deadline, trace: Trace::random(), distrusted: None };
        let mut aborts = BTreeMap::new();
        for (key, Owner { attempt, home, .. }) in intents {
            aborts.insert(attempt, Call { key: home, step: Step::Abort { attempt, key }, may_wait: false });
        }
        let aborts = stream::iter(aborts.into_values()).map(|call| self.take_step(request, call));
        let decided = aborts.buffer_unordered(ABORTS_AT_ONCE).try_collect::<Vec<_>>().boxed().await;
        decided.map(drop).map_err(|_| Failure::NoAnswer)
    }

    /// The intents and open commits in some of this node's records. Admission control limits the number of intents.
    pub(super) async fn own_obstacles(
        &self,
        is_wanted: impl Fn(&ObjectKey) -> bool,
    ) -> Result<Vec<(ObjectKey, Obstacle)>, Failure> {
        let mut found = Vec::new();
        let mut after = None;
        loop {
            let page = self.cluster.store.unfinished(after).await.map_err(store_failure)?;
            let Some(last) = page.last() else { return Ok(found) };
            after = Some(last.key.clone());
            for copy in page.into_iter().filter(|copy| is_wanted(&copy.key)) {
                if copy.is_unreadable {
                    return Err(Failure::Refused(Refusal::Damaged));
                }
                found.extend(copy.obstacles.into_iter().map(|obstacle| (copy.key.clone(), obstacle)));
            }
        }
    }

    pub(super) fn has_all_strict_records(&self) -> bool {
        self.cluster.store.rebuilding_count() == 0 && self.cluster.store.closed_partitions().is_empty()
    }
}

/// Asks all members, and waits for their answers. Once `patience` has passed, returns as soon as `is_enough` holds.
pub(super) async fn ask_members<'a, T>(
    members: Vec<NodeId>,
    ask: impl Fn(NodeId) -> BoxFuture<'a, Result<T, Failure>>,
    patience: Duration,
    is_enough: impl Fn(&Answers<T>) -> bool,
) -> Answers<T> {
    let mut calls = FuturesUnordered::new();
    for member in members {
        calls.push(ask(member).map(move |answer| (member, answer)));
    }
    let patience_ends = Instant::now() + patience;
    let mut answers = Answers::new();
    loop {
        let answer = if is_enough(&answers) {
            tokio::time::timeout_at(patience_ends.into(), calls.next()).await.unwrap_or_default()
        } else {
            calls.next().await
        };
        let Some((member, answer)) = answer else { return answers };
        answers.insert(member, answer);
    }
}

pub(super) fn intents_in(obstacles: Vec<(ObjectKey, Obstacle)>) -> impl Iterator<Item = (ObjectKey, Owner)> {
    obstacles.into_iter().filter_map(|(key, obstacle)| match obstacle {
        Obstacle::Intent(owner) => Some((key, owner)),
        Obstacle::Commit(_) => None,
    })
}

pub(super) fn members_of(ring: &Ring) -> impl Iterator<Item = NodeId> {
    ring.members().into_keys().filter(|member| !ring.is_dead(*member)).collect::<Vec<_>>().into_iter()
}

/// Whether the nodes are a majority of each bucket's primaries, in each partition of each layout.
pub(super) fn has_majorities<'a>(
    ring: &Ring,
    buckets: impl IntoIterator<Item = &'a BucketName> + Clone,
    nodes: &BTreeSet<NodeId>,
) -> bool {
    ring.written().all(|layout| {
        let counts: BTreeSet<_> = buckets.clone().into_iter().map(|bucket| layout.replicas_of(bucket)).collect();
        counts.into_iter().all(|copies| Coverage::of_ring(layout, copies).has_majority(nodes))
    })
}
