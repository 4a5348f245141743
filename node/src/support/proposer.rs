//! Proposes entries of the layout log and votes on them (R15), by running [`starling_core::paxos`] with the members.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use starling_core::backoff::Backoff;
use starling_core::ids::NodeId;
use starling_core::paxos::{Action, Ballot, Event, Exclusion, Proposer};
use starling_core::report::Failure;
use starling_core::ring::{Epoch, LogDecree, LogEntry, Ring};
use starling_proto::control::ControlError;
use starling_proto::hello::Class;
use starling_proto::peer::{Accept, PeerClient, Prepare, Reply, VoteRefused};
use starling_proto::trace::Trace;
use starling_storage::{AdoptError, NoVote, Store};

use crate::cluster::Cluster;
use crate::runtime::lock;

/// How long a caller waits for a decree to be chosen.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// A round that has not ended after this long is started again.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);
/// The backoff of a proposer whose ballot was overtaken by a higher ballot.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// The entry that was chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chosen {
    pub entry: LogEntry,
    /// Whether the chosen entry is the entry that this node proposed.
    pub is_ours: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    #[error("it takes {needed} of {all} members, and {answering} answer; silent: {}", silent.join(", "))]
    NoMajority { answering: usize, needed: usize, all: usize, silent: Vec<String> },
    #[error(
        "{} agreed, or were asked, to go on without others, and take part in no other change: finish that with `starling \
         cluster force-remove`",
        bound.join(", ")
    )]
    ForcedRemovalUnderWay { bound: Vec<String> },
    /// Some members may already have accepted a forced removal of more nodes, which this proposal cannot override.
    #[error("going on without {} may have been agreed upon before, and has to be finished first", without.join(", "))]
    OtherForcedRemoval { without: Vec<String> },
    #[error(transparent)]
    Adopt(#[from] AdoptError),
}

impl From<ProposalError> for ControlError {
    fn from(error: ProposalError) -> ControlError {
        match error {
            ProposalError::NoMajority { .. } => ControlError::Waiting(error.to_string()),
            ProposalError::ForcedRemovalUnderWay { .. }
            | ProposalError::OtherForcedRemoval { .. }
            | ProposalError::Adopt(_) => ControlError::Invalid(error.to_string()),
        }
    }
}

/// How a proposal ended.
enum Outcome {
    Chosen(LogDecree),
    /// Other members had adopted a chosen entry already, and this node has adopted it too.
    CaughtUp,
    Bound(LogDecree),
}

/// What an acceptor's answer means for the proposal.
enum Vote {
    Event(Event<LogDecree>),
    /// The acceptor has already adopted a chosen entry.
    Ahead(NodeId),
    /// The acceptor has promised to take part in a forced removal only.
    BoundByForce(NodeId),
    None,
}

pub struct LayoutProposer {
    cluster: Arc<Cluster>,
}

impl LayoutProposer {
    pub fn new(cluster: Arc<Cluster>) -> Arc<LayoutProposer> {
        Arc::new(LayoutProposer { cluster })
    }

    /// Proposes a decree as the entry that follows this ring, and adopts the entry that is chosen, whichever it is.
    ///
    /// # Errors
    /// [`ProposalError`]. If no majority answered in time, the decree may still be chosen later.
    pub async fn propose(
        self: &Arc<Self>,
        ring: &Arc<Ring>,
        decree: LogDecree,
        deadline: Instant,
    ) -> Result<Chosen, ProposalError> {
        let ours = ring.entry(decree.clone());
        let bound = Mutex::default();
        let ended = tokio::time::timeout_at(deadline.into(), self.run_proposer(ring, &decree, &bound)).await;
        let entry = match ended {
            Ok(Outcome::Chosen(decree)) => ring.entry(decree),
            Ok(Outcome::Bound(other)) => {
                let without = self.cluster.names_in(ring, other.excluded().into_iter().flatten());
                return Err(ProposalError::OtherForcedRemoval { without });
            }
            // If an acceptor was ahead, this node has fetched the entry from it by now.
            Ok(Outcome::CaughtUp) | Err(_) => match self.adopted_entry(ours.epoch).await {
                Some(entry) => entry,
                None => {
                    let bound = bound.into_inner().unwrap_or_else(PoisonError::into_inner);
                    return Err(match self.cluster.names_in(ring, &bound) {
                        bound if bound.is_empty() => self.no_majority(ring, decree.excluded()),
                        bound => ProposalError::ForcedRemovalUnderWay { bound },
                    });
                }
            },
        };
        self.cluster.append(entry.clone(), None).await?;
        Ok(Chosen { is_ours: entry == ours, entry })
    }

    /// `bound` collects the acceptors that take part in a forced removal only. It is read when this future times out.
    async fn run_proposer(
        self: &Arc<Self>,
        ring: &Arc<Ring>,
        decree: &LogDecree,
        bound: &Mutex<BTreeSet<NodeId>>,
    ) -> Outcome {
        let epoch = Epoch(ring.epoch().0 + 1);
        let acceptors = acceptors_of(ring, decree.excluded());
        let (mut proposer, mut actions) =
            Proposer::start(self.cluster.id(), rand::random(), acceptors.clone(), decree.clone());
        let mut running: FuturesUnordered<BoxFuture<'static, Vote>> = FuturesUnordered::new();
        let (mut backoff, mut wait) = (BACKOFF, ROUND_TIMEOUT);
        loop {
            for action in std::mem::take(&mut actions) {
                match action {
                    Action::Prepare { ballot } => {
                        running.extend(acceptors.iter().map(|to| self.prepare(*to, ring, ballot)));
                        wait = ROUND_TIMEOUT;
                    }
                    Action::Accept { ballot, value } => {
                        running.extend(acceptors.iter().map(|to| self.accept(*to, ring, ballot, &value)));
                        wait = ROUND_TIMEOUT;
                    }
                    Action::BackOff => {
                        wait = backoff.advance().mul_f64(rand::random_range(0.5..1.5));
                    }
                    Action::Chosen(decree) => return Outcome::Chosen(decree),
                    Action::Bound(decree) => return Outcome::Bound(decree),
                }
            }
            let vote = tokio::select! {
                Some(vote) = running.next() => vote,
                () = tokio::time::sleep(wait) => Vote::Event(Event::Tick),
            };
            match vote {
                Vote::Event(event) => actions = proposer.step(event),
                Vote::BoundByForce(node) => {
                    lock(bound).insert(node);
                }
                Vote::Ahead(peer) => {
                    if let Err(error) = self.cluster.catch_up_with(peer).await {
                        tracing::debug!(%peer, %error, "cannot adopt an acceptor's layout log");
                    }
                    if self.cluster.store.ring().is_some_and(|ring| ring.epoch() >= epoch) {
                        return Outcome::CaughtUp;
                    }
                }
                Vote::None => {}
            }
        }
    }

    async fn adopted_entry(&self, epoch: Epoch) -> Option<LogEntry> {
        let before = Epoch(epoch.0.saturating_sub(1));
        let entries = self.cluster.store.read(move |store| store.entries(before, 1)).await;
        entries.ok()?.into_iter().next()
    }

    /// The error for when too few members answer. `excluded` holds the members that a forced removal leaves out.
    pub fn no_majority(&self, ring: &Ring, excluded: Option<&BTreeSet<NodeId>>) -> ProposalError {
        let acceptors = acceptors_of(ring, excluded);
        let (answering, silent): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            acceptors.iter().partition(|node| self.cluster.is_available(**node));
        let needed = if excluded.is_some() { acceptors.len() } else { acceptors.len() / 2 + 1 };
        let silent = self.cluster.names_in(ring, &silent);
        ProposalError::NoMajority { answering: answering.len(), needed, all: acceptors.len(), silent }
    }

    fn prepare(self: &Arc<Self>, to: NodeId, ring: &Ring, ballot: Ballot) -> BoxFuture<'static, Vote> {
        let (this, cluster, epoch) = (Arc::clone(self), ring.cluster(), Epoch(ring.epoch().0 + 1));
        Box::pin(async move {
            let answer = if to == this.cluster.id() {
                this.vote(move |store| store.promise(cluster, epoch, ballot)).await
            } else {
                let request = Prepare { epoch, ballot };
                let call =
                    |client: Arc<PeerClient>, context| async move { client.prepare(context, request.into()).await };
                this.call_acceptor(to, call).await
            };
            vote_of(to, ballot, epoch, answer, |accepted| Event::Promised { by: to, ballot, accepted })
        })
    }

    fn accept(
        self: &Arc<Self>,
        to: NodeId,
        ring: &Ring,
        ballot: Ballot,
        decree: &LogDecree,
    ) -> BoxFuture<'static, Vote> {
        let (this, cluster, epoch) = (Arc::clone(self), ring.cluster(), Epoch(ring.epoch().0 + 1));
        let decree = decree.clone();
        Box::pin(async move {
            let answer = if to == this.cluster.id() {
                this.vote(move |store| store.accept(cluster, epoch, ballot, decree)).await
            } else {
                let request = Accept { epoch, ballot, decree };
                let call =
                    |client: Arc<PeerClient>, context| async move { client.accept(context, request.into()).await };
                this.call_acceptor(to, call).await
            };
            vote_of(to, ballot, epoch, answer, |()| Event::Accepted { by: to, ballot })
        })
    }

    async fn call_acceptor<T, F>(
        &self,
        to: NodeId,
        call: impl FnOnce(Arc<PeerClient>, starling_proto::CallContext) -> F,
    ) -> Result<T, VoteRefused>
    where
        F: Future<Output = Result<Reply<T, VoteRefused>, starling_proto::RpcError>>,
    {
        let unavailable = |failure: Failure| VoteRefused::Unavailable(format!("the node {failure}"));
        let link = self.cluster.links.get(to, Class::Peer).ok_or_else(|| unavailable(Failure::Unreachable))?;
        link.call(Trace::random(), CALL_TIMEOUT, call).await.map_err(unavailable)?
    }

    /// Casts this node's own vote.
    ///
    /// # Errors
    ///
    /// The reason why this node refuses to vote.
    pub async fn vote<T: Send + 'static>(
        &self,
        vote: impl FnOnce(&Store) -> Result<T, NoVote> + Send + 'static,
    ) -> Result<T, VoteRefused> {
        self.cluster.store.change(vote).await.map_err(|refused| match refused {
            NoVote::Overtaken(overtaken) => VoteRefused::Overtaken(overtaken.promised),
            NoVote::OtherEpoch(epoch) => VoteRefused::OtherEpoch(epoch),
            NoVote::NoAcceptor => VoteRefused::NoAcceptor,
            NoVote::Invalid(invalid) => VoteRefused::Invalid(invalid.to_string()),
            NoVote::Store(error) => VoteRefused::Unavailable(error.to_string()),
        })
    }
}

fn acceptors_of(ring: &Ring, excluded: Option<&BTreeSet<NodeId>>) -> BTreeSet<NodeId> {
    excluded.map_or_else(|| ring.acceptors(), |excluded| ring.survivors(excluded))
}

fn vote_of<T>(
    by: NodeId,
    ballot: Ballot,
    epoch: Epoch,
    answer: Result<T, VoteRefused>,
    granted: impl FnOnce(T) -> Event<LogDecree>,
) -> Vote {
    match answer {
        Ok(answer) => Vote::Event(granted(answer)),
        Err(VoteRefused::Overtaken(promised)) if promised.is_forced() && !ballot.is_forced() => Vote::BoundByForce(by),
        Err(VoteRefused::Overtaken(promised)) => Vote::Event(Event::Overtaken { ballot, promised }),
        Err(VoteRefused::OtherEpoch(theirs)) if theirs >= epoch => Vote::Ahead(by),
        Err(refused) => {
            tracing::debug!(%by, %refused, "an acceptor does not vote");
            Vote::None
        }
    }
}
