//! A bulk read: the fast path of a read ([`starling_core::agreement`]) for many keys.
//!
//! 1. Each key gets as many primaries as its quorum needs. The first of them, the *source*, is this node if possible.
//! 2. The sources return the objects. Their sizes decide how many keys fit into the reply.
//! 3. The other primaries return the clocks of those keys.
//! 4. A key whose primaries agree has its answer. Any other key continues as a single read, which also repairs it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use starling_core::agreement::{PrimaryReply, agreed};
use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::quorum::Quorum;
use starling_core::report::Failure;
use starling_core::ring::Phase;
use starling_core::wall::WallTime;
use starling_proto::bulk::{MAX_BULK_BYTES, Results};
use starling_proto::data::{GetRequest, RequestError};
use starling_proto::hello::Class;
use starling_proto::peer::{Content, Read, ReadReply};

use super::{KEY_OVERHEAD, SINGLES_AT_ONCE, check_count, extra_time_for};
use crate::local_store::{ReplicaCopy, store_failure};
use crate::services::coordinator::get::Found;
use crate::services::coordinator::{Coordinator, Request, invalid};
use crate::support::admission::AdmittedBulk;
use crate::support::telemetry::labels::LegCall;

/// Each source may return a full reply, so this number bounds the memory of a request.
const SOURCES_AT_ONCE: usize = 4;

/// The keys of a request that may still fit into its reply.
struct BulkRead<'a> {
    coordinator: &'a Arc<Coordinator>,
    request: &'a Request,
    admitted: AdmittedBulk,
    keys: Vec<KeyRead>,
    /// The sum of [`KeyRead::bytes`].
    bytes: usize,
}

struct KeyRead {
    get: GetRequest,
    /// None if the key needs a single read.
    plan: Option<Arc<ReadPlan>>,
    /// The source's copy.
    object: Option<Object>,
    /// The size of the key's values, as far as it is known.
    bytes: usize,
    replies: Vec<PrimaryReply>,
    result: Option<Result<Found, RequestError>>,
}

/// Keys with the same primaries and the same quorum share a plan.
struct ReadPlan {
    primaries: Vec<NodeId>,
    quorum: Quorum,
    source: NodeId,
    /// The primaries that return clocks.
    others: Vec<NodeId>,
}

/// What a node has returned for the first of the keys that it was asked for.
struct NodeReplies {
    node: NodeId,
    asked: Vec<usize>,
    replies: Results<ReadReply, Failure>,
    took: Duration,
}

impl Coordinator {
    /// Carries out the gets of a client. Returns the results of the first gets: at least one, and no more than fit into
    /// a reply.
    ///
    /// # Errors
    /// The request exceeds a limit, or the node is overloaded.
    pub async fn get_many(
        self: Arc<Self>,
        mut request: Request,
        gets: Vec<GetRequest>,
    ) -> Result<Results<Found>, RequestError> {
        check_count(gets.len())?;
        self.learn_settings(&mut request, || gets.len() * KEY_OVERHEAD).await;
        let admitted = self.admission.admit_bulk(gets.len() * KEY_OVERHEAD)?;
        let keys = self.plan_reads(&request, gets);
        let mut bulk = BulkRead { coordinator: &self, request: &request, admitted, keys, bytes: 0 };
        bulk.read_objects().await?;
        bulk.read_clocks().await;
        bulk.answer_agreed(self.cluster.expiry_time().now);
        bulk.read_singles().await?;
        let now = Instant::now();
        let result_of = |KeyRead { get, result, .. }| {
            let result = result.expect("a key without an answer was read by itself");
            self.telemetry.keys.note(&get.key, false, now);
            self.note_siblings(&get.key, &result);
            result
        };
        Ok(bulk.keys.into_iter().map(result_of).collect())
    }

    fn plan_reads(&self, request: &Request, gets: Vec<GetRequest>) -> Vec<KeyRead> {
        let mut plans = BTreeMap::new();
        let mut plan_of = |get: &GetRequest| {
            if get.options.own_copy {
                return Err(invalid("a bulk get cannot read a node's own copy; use a single get"));
            }
            if get.key.bucket().properties().uses_paxos() {
                return Ok(None);
            }
            let (_, _, quorum) = self.read_quorum(request, get)?;
            // A read that waits for its repair takes this path too: a quorum that agrees already holds the result.
            if request.ring.phase() != Phase::Settled {
                return Ok(None);
            }
            let primaries = request.ring.read().primaries_of(&get.key);
            let is_rebuilding = self.cluster.store.may_lack_writes(&request.ring, &get.key);
            let plan = plans.entry((primaries, quorum.replicas(), quorum.primaries(), is_rebuilding));
            Ok(plan.or_insert_with_key(|(primaries, ..)| self.bulk_read_plan(primaries, quorum, is_rebuilding)).clone())
        };
        let key_read = |get: GetRequest| {
            let (plan, result) = plan_of(&get).map_or_else(|error| (None, Some(Err(error))), |plan| (plan, None));
            KeyRead { get, plan, object: None, bytes: 0, replies: Vec::new(), result }
        };
        gets.into_iter().map(key_read).collect()
    }

    /// None if too few primaries can be asked.
    fn bulk_read_plan(&self, primaries: &[NodeId], quorum: Quorum, is_rebuilding: bool) -> Option<Arc<ReadPlan>> {
        let (own, peers) = match self.peers_to_ask(primaries, quorum).filter(|_| !is_rebuilding) {
            Some(peers) => (Some(self.cluster.id()), peers),
            None => (None, self.fastest_peers(primaries, quorum.replicas().max(quorum.primaries()))?),
        };
        let mut nodes = own.into_iter().chain(peers.iter().map(|link| link.node));
        let source = nodes.next()?;
        Some(Arc::new(ReadPlan { primaries: primaries.to_vec(), quorum, source, others: nodes.collect() }))
    }

    /// One node's own copies of the first keys. Waits for at most a third of the remaining time, because two further steps
    /// may follow.
    pub(crate) async fn read_many_from(
        &self,
        request: &Request,
        node: NodeId,
        keys: Vec<ObjectKey>,
        digest_only: bool,
    ) -> Result<Results<ReadReply, Failure>, Failure> {
        let (epoch, longest) = (request.ring.epoch(), request.time_left() / 3);
        let leg = self.telemetry.leg(request.trace, LegCall::Read, node);
        let replies = if node == self.cluster.id() {
            let reply = |(state, object): ReplicaCopy| ReadReply { state, content: object.map(Content::Object) };
            match tokio::time::timeout(longest, self.cluster.store.read_copies(epoch, keys)).await {
                Ok(Ok(copies)) => Ok(copies.into_iter().map(|copy| copy.map(reply).map_err(store_failure)).collect()),
                Ok(Err(error)) => Err(store_failure(error)),
                Err(_elapsed) => Err(Failure::NoAnswer),
            }
        } else if let Some(link) = self.cluster.links.get(node, Class::Peer) {
            let patience = (link.reads.latency.slow_after() + extra_time_for(keys.len())).min(longest);
            let reads = keys.into_iter().map(|key| Read { epoch, key, digest_only }).collect();
            link.read_many(reads, leg.trace(), patience).await
        } else {
            Err(Failure::Unreachable)
        };
        leg.end(replies.as_ref().err().copied());
        replies
    }
}

impl BulkRead<'_> {
    async fn read_objects(&mut self) -> Result<(), RequestError> {
        let mut sources = self.keys_by_node(|key| key.plan.as_ref().map(|plan| std::slice::from_ref(&plan.source)));
        // The sources of the first keys may fill the reply. The other sources are then not asked at all.
        sources.sort_by_key(|(_, keys)| keys.first().copied());
        for some in sources.chunks(SOURCES_AT_ONCE) {
            for NodeReplies { node, asked, replies, took } in self.ask(some.to_vec(), false).await {
                if let Some(left_out) = asked.get(replies.len()).filter(|_| !replies.is_empty()) {
                    self.end_before(*left_out);
                }
                for (index, ReadReply { state, content }) in succeeded(asked, replies) {
                    let Some(key) = self.keys.get_mut(index) else { break };
                    key.object = content.and_then(Content::into_object);
                    let clock = key.object.as_ref().map(|object| object.clock().clone());
                    key.replies.push(PrimaryReply { node, state, clock, took });
                    let bytes = key.object.as_ref().map_or(0, Object::weight);
                    self.set_size(index, bytes);
                }
            }
            self.charge()?;
        }
        Ok(())
    }

    async fn read_clocks(&mut self) {
        let others = self.keys_by_node(|key| Some(&key.plan.as_ref().filter(|_| !key.replies.is_empty())?.others));
        for NodeReplies { node, asked, replies, took } in self.ask(others, true).await {
            for (index, ReadReply { state, content }) in succeeded(asked, replies) {
                let key = &mut self.keys[index];
                let is_trusting = fault::is_on(Fault::BulkReadOwnCopy);
                let clock =
                    if is_trusting { key.replies[0].clock.clone() } else { content.and_then(Content::into_clock) };
                key.replies.push(PrimaryReply { node, state, clock, took });
            }
        }
    }

    fn answer_agreed(&mut self, now: WallTime) {
        for key in &mut self.keys {
            let Some(plan) = &key.plan else { continue };
            let answer = agreed(key.object.take(), std::mem::take(&mut key.replies), plan.quorum, now);
            if let Some(answer) = answer.filter(|answer| !self.coordinator.may_be_elsewhere(answer, &plan.primaries)) {
                self.coordinator.counters.reads_coordinated.add(1);
                key.result = Some(self.coordinator.found(self.request, plan.quorum, answer));
            }
        }
    }

    /// Begins with one read, and reads more keys at once only while the objects are small.
    async fn read_singles(&mut self) -> Result<(), RequestError> {
        let (coordinator, request) = (self.coordinator, self.request);
        let (mut running, mut next, mut at_once, mut largest) = (FuturesUnordered::new(), 0, 1, 1);
        loop {
            while running.len() < at_once
                && let Some(index) = (next..self.keys.len()).find(|index| self.keys[*index].result.is_none())
            {
                let get = self.keys[index].get.clone();
                let read = async move {
                    let _turn = coordinator.admission.wait_for_turn(request.deadline).await;
                    (index, Arc::clone(coordinator).read(request.clone(), get).await)
                };
                running.push(read.boxed());
                next = index + 1;
            }
            let Some((index, found)) = running.next().await else { return Ok(()) };
            let bytes = found.as_ref().map_or(0, |found| found.answer.object.weight());
            largest = bytes.max(largest);
            at_once = (at_once + 1).min(MAX_BULK_BYTES / largest).clamp(1, SINGLES_AT_ONCE);
            if let Some(key) = self.keys.get_mut(index) {
                key.result = Some(found);
                self.set_size(index, bytes);
                self.charge()?;
            }
        }
    }

    fn keys_by_node(&self, nodes_of: impl Fn(&KeyRead) -> Option<&[NodeId]>) -> Vec<(NodeId, Vec<usize>)> {
        let mut by_node = BTreeMap::<NodeId, Vec<usize>>::new();
        for (index, key) in self.keys.iter().enumerate() {
            nodes_of(key).into_iter().flatten().for_each(|node| by_node.entry(*node).or_default().push(index));
        }
        by_node.into_iter().collect()
    }

    /// Asks each node for those of its keys that may still fit. A node that fails has no replies.
    async fn ask(&self, mut nodes: Vec<(NodeId, Vec<usize>)>, digest_only: bool) -> Vec<NodeReplies> {
        nodes.iter_mut().for_each(|(_, asked)| asked.retain(|index| *index < self.keys.len()));
        nodes.retain(|(_, asked)| !asked.is_empty());
        let ask = |(node, asked): (NodeId, Vec<usize>)| async move {
            let (keys, began) = (asked.iter().map(|index| self.keys[*index].get.key.clone()).collect(), Instant::now());
            let replies = self.coordinator.read_many_from(self.request, node, keys, digest_only).await;
            NodeReplies { node, asked, replies: replies.unwrap_or_default(), took: began.elapsed() }
        };
        join_all(nodes.into_iter().map(ask)).await
    }

    /// Records the size of a key's values, and drops the last keys until the reply fits.
    fn set_size(&mut self, index: usize, bytes: usize) {
        self.bytes = self.bytes - std::mem::replace(&mut self.keys[index].bytes, bytes) + bytes;
        while self.bytes > MAX_BULK_BYTES && self.keys.len() > 1 {
            self.end_before(self.keys.len() - 1);
        }
    }

    fn end_before(&mut self, index: usize) {
        self.bytes -= self.keys.drain(index.min(self.keys.len())..).map(|key| key.bytes).sum::<usize>();
    }

    /// Counts the objects in admission control. A lone object above the limit of a reply counts with that limit, so that
    /// it leaves room for its own single read.
    fn charge(&mut self) -> Result<(), RequestError> {
        let bytes = self.keys.len() * KEY_OVERHEAD + self.bytes.min(MAX_BULK_BYTES);
        self.coordinator.admission.enlarge_bulk(&mut self.admitted, bytes)
    }
}

/// The replies that have not failed, each with the index of its key.
fn succeeded(asked: Vec<usize>, replies: Results<ReadReply, Failure>) -> impl Iterator<Item = (usize, ReadReply)> {
    asked.into_iter().zip(replies).filter_map(|(index, reply)| Some((index, reply.ok()?)))
}
