//! Proposes the next phase of a ring change when all members are ready for it (R16).
//!
//! Any member could propose. To keep proposals from competing, only the first live member does. If the ring does not
//! change for a while, the turn passes to the next member, because a live member may have a hung disk or may not reach
//! a majority.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use starling_core::ids::NodeId;
use starling_core::paxos::Exclusion;
use starling_core::report::{Failure, Refusal};
use starling_core::ring::{Phase, Ring};
use starling_core::transition::{Progress, Waiting};
use starling_proto::hello::Class;
use starling_proto::peer::PeerClient;
use starling_proto::trace::Trace;

use crate::cluster::Cluster;
use crate::cluster::link::peer_failure;
use crate::support::proposer::{LayoutProposer, PROPOSAL_TIMEOUT};

const INTERVAL: Duration = Duration::from_millis(500);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A decree that was accepted and not chosen within this time is proposed again. Its proposer may have died.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);
/// How long it is one member's turn to propose.
const TURN: Duration = Duration::from_secs(5);

pub struct Phases {
    cluster: Arc<Cluster>,
    proposer: Arc<LayoutProposer>,
}

impl Phases {
    pub fn new(cluster: Arc<Cluster>, proposer: Arc<LayoutProposer>) -> Arc<Phases> {
        Arc::new(Phases { cluster, proposer })
    }

    /// Proposes each next phase when it is due.
    pub async fn drive(self: Arc<Self>) {
        let mut rings = self.cluster.watch_ring();
        let mut since = Instant::now();
        loop {
            let ring = rings.borrow_and_update().clone();
            if let Some(ring) = ring.filter(|_| self.cluster.serving_ring().is_ok()) {
                let is_our_turn = self.is_our_turn(&ring, since.elapsed());
                if is_our_turn && ring.phase() != Phase::Settled {
                    self.propose_next_phase(&ring).await;
                } else if is_our_turn && since.elapsed() >= ABANDONED_AFTER {
                    self.propose_abandoned(&ring).await;
                }
            }
            tokio::select! {
                Ok(()) = rings.changed() => since = Instant::now(),
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
    }

    /// How far each member is with the ring change, if it answers.
    pub async fn progress_of(&self, ring: &Ring) -> BTreeMap<NodeId, Progress> {
        let asked = ring.in_transition().into_iter().map(|node| async move { (node, self.ask_progress(node).await) });
        let mut asked: FuturesUnordered<_> = asked.collect();
        let mut progress = BTreeMap::new();
        while let Some((node, answer)) = asked.next().await {
            match answer {
                Ok(answer) => drop(progress.insert(node, answer)),
                Err(failure) => tracing::debug!(%node, %failure, "a member does not report its progress"),
            }
        }
        progress
    }

    async fn propose_next_phase(&self, ring: &Arc<Ring>) {
        let progress = self.progress_of(ring).await;
        let decree = match ring.next_decree(&progress) {
            Ok(Some(decree)) => decree,
            Ok(None) => return,
            Err(Waiting(waiting)) => {
                return tracing::debug!(phase = %ring.phase(), ?waiting, "the ring change waits for members");
            }
        };
        let version = ring.newest().version();
        if let Err(error) = self.proposer.propose(ring, decree, Instant::now() + PROPOSAL_TIMEOUT).await {
            tracing::warn!(%version, phase = %ring.phase(), %error, "the next phase of a ring change was not chosen");
        }
    }

    async fn propose_abandoned(&self, ring: &Arc<Ring>) {
        let accepted = self.cluster.store.read(|store| store.accepted()).await;
        if let Ok(Some(decree)) = accepted {
            // A forced removal is repeated only by an operator: the excluded members may be back by now.
            if decree.excluded().is_some() {
                return;
            }
            tracing::info!("proposing a decree again that was accepted and not chosen");
            if let Err(error) = self.proposer.propose(ring, decree, Instant::now() + PROPOSAL_TIMEOUT).await {
                tracing::debug!(%error, "it was not chosen");
            }
        }
    }

    /// `age`: for how long the ring has been in effect.
    fn is_our_turn(&self, ring: &Ring, age: Duration) -> bool {
        let acceptors = ring.acceptors().into_iter();
        let available = acceptors.filter(|node| self.cluster.is_available(*node)).collect::<Vec<_>>();
        whose_turn(&available, age) == Some(self.cluster.id())
    }

    async fn ask_progress(&self, node: NodeId) -> Result<Progress, Failure> {
        if node == self.cluster.id() {
            return self.cluster.store.progress().map_err(|_| Failure::Refused(Refusal::NotAMember));
        }
        let link = self.cluster.links.get(node, Class::Peer).ok_or(Failure::Unreachable)?;
        let call = |client: Arc<PeerClient>, context| async move { client.progress(context, ().into()).await };
        link.call(Trace::random(), CALL_TIMEOUT, call).await?.map_err(peer_failure)
    }
}

fn whose_turn(available: &[NodeId], age: Duration) -> Option<NodeId> {
    let turns = usize::try_from(age.as_secs() / TURN.as_secs()).unwrap_or(usize::MAX);
    available.get(turns % available.len().max(1)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_take_turns_while_the_ring_does_not_change() {
        let available = [NodeId(2), NodeId(5), NodeId(7)];
        let after = |seconds| whose_turn(&available, Duration::from_secs(seconds));
        assert_eq!([after(0), after(4)], [Some(NodeId(2)); 2]);
        assert_eq!([after(5), after(10), after(15)], [Some(NodeId(5)), Some(NodeId(7)), Some(NodeId(2))]);
        assert_eq!(whose_turn(&[], Duration::ZERO), None);
    }
}
