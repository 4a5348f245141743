//! The fast path of a read ([`starling_core::agreement`]): this node's copy, and the clocks of as few peers as the
//! quorum needs. If they do not agree, or one of them is late, a full read begins (`full_read.rs`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{try_join, try_join_all};
use starling_core::agreement::{PrimaryReply, agreed};
use starling_core::get::Answer;
use starling_core::ids::NodeId;
use starling_core::object::Object;
use starling_core::preference::move_slow_ones_last;
use starling_core::quorum::Quorum;
use starling_core::report::Failure;
use starling_core::ring::Phase;
use starling_proto::data::{GetRequest, RequestError};
use starling_proto::hello::Class;
use starling_proto::peer::{Content, ReadReply};
use starling_proto::silence::confirmed;

use self::Abandoned::NoReply;
use crate::cluster::link::Link;
use crate::local_store::store_failure;
use crate::services::coordinator::{Coordinator, Request};
use crate::support::admission::Admitted;
use crate::support::telemetry::labels::LegCall;

/// Why the fast path ends early.
enum Abandoned {
    /// A replica has failed, or is late.
    NoReply,
    /// The object does not fit the memory for requests.
    Overloaded(RequestError),
}

/// Whether the fast path cannot answer this read, even if all replicas agree.
fn needs_full_read(request: &Request, get: &GetRequest) -> bool {
    get.wait_for_repair || request.ring.phase() != Phase::Settled
}

/// The replies of the peers and of this node. `None` if a fingerprint differs from this node's clock.
fn with_clocks(of_peers: Vec<(PrimaryReply, Option<Content>)>, own: PrimaryReply) -> Option<Vec<PrimaryReply>> {
    let mut replies = Vec::with_capacity(of_peers.len() + 1);
    for (mut reply, content) in of_peers {
        if let Some(content) = content {
            reply.clock = Some(content.into_clock_or(own.clock.as_ref())?);
        }
        replies.push(reply);
    }
    replies.push(own);
    Some(replies)
}

impl Coordinator {
    /// Returns `None`, without any effect, if a full read is necessary.
    ///
    /// # Errors
    /// The node is overloaded.
    pub(super) async fn fast_read(
        &self,
        request: &Request,
        get: &GetRequest,
        quorum: Quorum,
        admitted: &mut Admitted,
    ) -> Result<Option<Answer>, RequestError> {
        if needs_full_read(request, get) || self.full_reads.chooses_next(|| self.cluster.uptime()) {
            return Ok(None);
        }
        let primaries = request.ring.read().primaries_of(&get.key);
        let Some(peers) = self.peers_to_ask(&primaries, quorum) else { return Ok(None) };
        // Leave half of the remaining time for a full read, unless the peers are too distant for that half.
        let left = request.time_left();
        let has_time_for_both = peers.iter().all(|link| link.distance() <= left / 2);
        let patience = self.patience_with(&peers).min(if has_time_for_both { left / 2 } else { left });
        let replies = try_join_all(peers.iter().map(|link| self.read_from(link, request, get, patience)));
        let own = tokio::time::timeout(patience, self.read_own_copy(request, get, admitted));
        let own = async { own.await.unwrap_or(Err(NoReply)) };
        let (replies, (own, object)) = match try_join(replies, own).await {
            Ok(all) => all,
            Err(NoReply) => return Ok(None),
            Err(Abandoned::Overloaded(error)) => return Err(error),
        };
        let Some(replies) = with_clocks(replies, own) else { return Ok(None) };
        let answer = agreed(object, replies, quorum, self.cluster.expiry_time().now);
        Ok(answer.filter(|answer| !self.may_be_elsewhere(answer, &primaries)))
    }

    /// A key that no primary has may still exist as a hint on another node (R8).
    pub(super) fn may_be_elsewhere(&self, answer: &Answer, primaries: &[NodeId]) -> bool {
        answer.object.is_unwritten() && primaries.iter().any(|node| self.cluster.has_pending_hints(*node))
    }

    /// The peers to ask, so that their copies and this node's copy meet the quorum. `None` if too few peers can be asked,
    /// or if this node is not a primary or has hints waiting for it.
    pub(super) fn peers_to_ask(&self, primaries: &[NodeId], quorum: Quorum) -> Option<Vec<Arc<Link>>> {
        let own = self.cluster.id();
        if !primaries.contains(&own) || self.cluster.has_pending_hints(own) {
            return None;
        }
        self.fastest_peers(primaries, quorum.replicas().max(quorum.primaries()).checked_sub(1)?)
    }

    /// This number of the other primaries. Skips primaries that are down or have hints waiting for them.
    pub(super) fn fastest_peers(&self, primaries: &[NodeId], needed: usize) -> Option<Vec<Arc<Link>>> {
        let own = self.cluster.id();
        let others = primaries.iter().filter(|node| **node != own && !self.cluster.has_pending_hints(**node));
        let mut others: Vec<NodeId> = others.copied().filter(|node| self.cluster.is_available(*node)).collect();
        self.cluster.rank_replicas(&mut others, |_| ());
        let links = others.iter().filter_map(|node| self.cluster.links.get(*node, Class::Peer));
        let links = links.filter(|link| link.is_connected() && !link.is_silent());
        let with_latency = |link: Arc<Link>| {
            let usual = link.reads.latency.mean();
            (link, usual)
        };
        let mut links: Vec<(Arc<Link>, Duration)> = links.map(with_latency).collect();
        let nearest = links.first().map_or(Duration::ZERO, |(link, _)| link.distance());
        move_slow_ones_last(&mut links, nearest);
        // The full reads find out when a silent peer is back.
        let now = Instant::now();
        links.sort_by_key(|(link, _)| link.reads.silence().is_silent(now));
        (links.len() >= needed).then(|| links.into_iter().take(needed).map(|(link, _)| link).collect())
    }

    /// How long the fast path waits before a full read begins. If the hedge budget allows, it waits only until a reply
    /// is unusually late. Otherwise it waits for the whole `replica_timeout`.
    fn patience_with(&self, peers: &[Arc<Link>]) -> Duration {
        let usual = peers.iter().map(|link| link.reads.latency.slow_after()).max();
        usual.filter(|_| self.hedges.earn()).unwrap_or(self.cluster.config.replica_timeout)
    }

    async fn read_own_copy(
        &self,
        request: &Request,
        get: &GetRequest,
        admitted: &mut Admitted,
    ) -> Result<(PrimaryReply, Option<Object>), Abandoned> {
        let began = Instant::now();
        let leg = self.telemetry.leg(request.trace, LegCall::Read, self.cluster.id());
        let read = self.cluster.store.read_copy(request.ring.epoch(), get.key.clone()).await.map_err(store_failure);
        leg.end(read.as_ref().err().copied());
        let (state, object) = read.map_err(|_| NoReply)?;
        // Charge the object to admission control before the peers answer, because it stays in memory until then.
        self.admission.enlarge(admitted, object.as_ref().map_or(0, Object::weight)).map_err(Abandoned::Overloaded)?;
        let clock = object.as_ref().map(|object| object.clock().clone());
        Ok((PrimaryReply { node: self.cluster.id(), state, clock, took: began.elapsed() }, object))
    }

    /// The reply has no clock yet, because a fingerprint has to be compared with this node's copy first.
    async fn read_from(
        &self,
        link: &Link,
        request: &Request,
        get: &GetRequest,
        patience: Duration,
    ) -> Result<(PrimaryReply, Option<Content>), Abandoned> {
        let began = Instant::now();
        let leg = self.telemetry.leg(request.trace, LegCall::Read, link.node);
        let limit = self.silence_limit(&link.reads);
        let digest = tokio::select! {
            biased;
            digest = link.read_digest(request.ring.epoch(), get.key.clone(), leg.trace(), patience) => digest,
            () = confirmed(limit, |now| link.has_fallen_silent(&link.reads, limit, now).then_some(())) => {
                Err(Failure::NoAnswer)
            }
        };
        leg.end(digest.as_ref().err().copied());
        match digest {
            Ok(ReadReply { state, content }) => {
                Ok((PrimaryReply { node: link.node, state, clock: None, took: began.elapsed() }, content))
            }
            Err(Failure::NoAnswer) => {
                // This sample makes the next reads ask another peer, long before the silent peer counts as dead.
                link.reads.latency.note(began.elapsed());
                self.count_move();
                Err(NoReply)
            }
            Err(Failure::Unreachable | Failure::Disconnected | Failure::Refused(_) | Failure::SyncFailed) => {
                Err(NoReply)
            }
        }
    }
}
