//! Checks all messages: the objects and clocks that nodes send, and whether each successful request had its quorum.

use std::collections::BTreeSet;

use starling_core::clock::Clock;
use starling_core::condition::Condition;
use starling_core::context::Context;
use starling_core::ids::{NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_core::report::{Outcome, ReplicaReport};
use starling_core::ring::Epoch;
use starling_core::token::Token;
use starling_proto::data::{
    DataServiceRequest, DataServiceResponse, GetReply, PutReply, PutRequest, SiblingView, WithOptions,
};
use starling_proto::index::QueryPage;
use starling_proto::peer::{Content, PeerServiceRequest, PeerServiceResponse, Store};
use starling_proto::scan::ScanEntry;

use super::freshness::PendingRead;
use super::ledger::Supersedes;
use super::{Invariant, QuorumSize, RegionClaim, Witness};
use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};
use crate::message_decoder::{Body, CallId, Message};
use crate::names;
use crate::workload::{Levels, MAJORITY};

/// The layouts in which a request needs a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuorumIn {
    /// Only the layout that reads use.
    ReadLayout,
    AllWrittenLayouts,
}

/// A request that a node has not answered yet.
pub enum PendingCall {
    Put {
        request: RequestId,
        quorum: QuorumRequest,
        /// How many regions the write waits for.
        regions: Option<u8>,
    },
    Get {
        read: PendingRead,
        waits_for_repair: bool,
    },
    PeerRead(ObjectKey),
    /// A page of a scan with values and clocks.
    Scan {
        bucket: BucketName,
        reads: Vec<PendingRead>,
        has_tombstones: bool,
        allows_incomplete: bool,
    },
    /// A page of a range or a query, with values and clocks.
    Range {
        bucket: BucketName,
        reads: Vec<PendingRead>,
    },
}

pub struct QuorumRequest {
    pub key: ObjectKey,
    pub levels: Levels,
    /// The lowest epoch of any node when the request was sent. The coordinator may use this ring or a later one.
    pub since: Epoch,
}

impl QuorumRequest {
    /// Describes the quorum, for example `w=quorum pw=one`.
    pub fn describe(&self, letter: char) -> String {
        let Levels { replicas, primaries } = self.levels;
        format!("{letter}={replicas} p{letter}={primaries}")
    }
}

impl Witness {
    pub fn message_sent(&mut self, message: &Message) {
        if !self.is_watching {
            return;
        }
        self.check_strict_message(message);
        self.check_index_message(message);
        let link = format!("the way from {} to {}", self.names.host(message.from), self.names.host(message.to));
        match (&message.body, message.call) {
            (Body::Hello { connection, hello }, _) => self.seen_runs.hello(*connection, hello),
            (Body::HelloReply { connection, reply: Ok(reply) }, _) => {
                self.seen_runs.accepted(*connection, message.from, reply);
            }
            (Body::PeerRequest(request), Some(call)) => self.peer_request(message, call, request, &link),
            (Body::PeerResponse(response), Some(call)) => self.peer_response(call, response, &link),
            (Body::ClientRequest(request), Some(call)) => self.client_request(message.to, call, request),
            (Body::ClientResponse(response), Some(call)) => self.client_response(call, response, &link),
            (Body::ControlRequest(request), Some(_)) => self.control_request(message.from, request),
            (Body::Cancelled | Body::Rejected(_), Some(call)) => {
                self.pending_calls.remove(&call);
            }
            _ => {}
        }
    }

    fn peer_request(&mut self, message: &Message, call: CallId, request: &PeerServiceRequest, link: &str) {
        match request {
            PeerServiceRequest::Forward { request } => self.write_requested(message.to, call, &request.body, None),
            PeerServiceRequest::Read { request } => {
                self.peer_reads.insert((message.from, request.body.key.clone()), time::now());
                self.pending_calls.insert(call, PendingCall::PeerRead(request.body.key.clone()));
            }
            PeerServiceRequest::Store { request } => self.store_requested(message.from, &request.body, link),
            PeerServiceRequest::Offer { request } => {
                request.body.hints.iter().for_each(|(key, clock)| self.check_clock(key, clock, link));
            }
            _ => {}
        }
    }

    fn store_requested(&mut self, from: HostId, Store { key, object, .. }: &Store, link: &str) {
        let directory = self.disks[from.0].directory;
        for own in object.siblings().iter().filter(|sibling| sibling.dot.history.directory == directory) {
            self.ledger().add_unsynced(key, own, object);
            self.check_read_before_update(from, key, own, object.clock());
        }
        self.check_object(key, object, link);
    }

    fn peer_response(&mut self, call: CallId, response: &PeerServiceResponse, link: &str) {
        match (self.pending_calls.remove(&call), response) {
            (
                Some(PendingCall::Put { request, quorum, .. }),
                PeerServiceResponse::Forward(WithOptions { body: Ok(reply), .. }),
            ) => {
                self.check_write_context(&quorum.key, request, reply, link);
            }
            (Some(PendingCall::PeerRead(key)), PeerServiceResponse::Read(WithOptions { body: Ok(reply), .. })) => {
                match &reply.content {
                    Some(Content::Object(object)) => self.check_object(&key, object, link),
                    Some(Content::Digest(clock)) => self.check_clock(&key, clock, link),
                    Some(Content::Fingerprint(_)) | None => {}
                }
            }
            _ => {}
        }
    }

    fn client_request(&mut self, to: HostId, call: CallId, request: &DataServiceRequest) {
        match request {
            DataServiceRequest::Put { request } => self.write_requested(to, call, request, request.condition),
            DataServiceRequest::Get { request }
                if !request.options.own_copy && !request.key.bucket().properties().uses_paxos() =>
            {
                let levels = Levels { replicas: request.r, primaries: request.pr };
                let (read, waits_for_repair) = (self.pending_read(&request.key, levels), request.wait_for_repair);
                self.pending_calls.insert(call, PendingCall::Get { read, waits_for_repair });
            }
            DataServiceRequest::Scan { request } if request.bucket.properties().uses_paxos() => {}
            DataServiceRequest::Scan { request } if request.contents.values && request.contents.clocks => {
                let (bucket, has_tombstones) = (request.bucket.clone(), request.contents.tombstones);
                let reads = self.pending_scan(request);
                let allows_incomplete = request.options.allow_incomplete;
                self.pending_calls.insert(call, PendingCall::Scan { bucket, reads, has_tombstones, allows_incomplete });
            }
            DataServiceRequest::Range { request } if request.bucket.properties().uses_paxos() => {}
            DataServiceRequest::Range { request }
                if request.contents.has_values() && request.contents.has_contexts() =>
            {
                let levels = Levels { replicas: request.r, primaries: request.pr };
                let (bucket, reads) = (request.bucket.clone(), self.pending_range(&request.bucket, levels));
                self.pending_calls.insert(call, PendingCall::Range { bucket, reads });
            }
            DataServiceRequest::Query { request } if request.bucket.properties().uses_paxos() => {}
            DataServiceRequest::Query { request }
                if request.contents.has_values() && request.contents.has_contexts() =>
            {
                let (bucket, reads) = (request.bucket.clone(), self.pending_range(&request.bucket, MAJORITY));
                self.pending_calls.insert(call, PendingCall::Range { bucket, reads });
            }
            _ => {}
        }
    }

    fn client_response(&mut self, call: CallId, response: &DataServiceResponse, link: &str) {
        match (self.pending_calls.remove(&call), response) {
            (Some(PendingCall::Put { request, quorum, regions }), DataServiceResponse::Put(Ok(reply))) => {
                self.check_acknowledgement(&quorum, request, reply);
                self.check_verdicts(&quorum, request);
                if let Some(regions) = regions {
                    self.claim(RegionClaim::Durable {
                        key: quorum.key.clone(),
                        request,
                        regions: usize::from(regions),
                    });
                }
                self.check_write_context(&quorum.key, request, reply, link);
            }
            (Some(PendingCall::Get { read, waits_for_repair }), DataServiceResponse::Get(Ok(reply))) => {
                self.check_read(&read, reply);
                if waits_for_repair {
                    self.check_repair(&read.quorum, reply, read.sent);
                } else if self.needs_majority(&read.quorum) {
                    self.check_repair(&QuorumRequest { levels: MAJORITY, ..read.quorum }, reply, read.sent);
                }
            }
            (
                Some(PendingCall::Scan { bucket, reads, has_tombstones, allows_incomplete }),
                DataServiceResponse::Scan(Ok(page)),
            ) => {
                self.check_warning(&bucket, page.options.may_be_incomplete, allows_incomplete);
                self.check_fresh_page(&reads, page, has_tombstones);
                self.check_page_entries(&bucket, &page.entries, link);
            }
            (
                Some(PendingCall::Range { bucket, reads }),
                DataServiceResponse::Range(Ok(page)) | DataServiceResponse::Query(Ok(QueryPage { found: page, .. })),
            ) => {
                self.check_fresh_range(&reads, page);
                self.check_page_entries(&bucket, &page.entries, link);
            }
            _ => {}
        }
    }

    fn check_page_entries(&mut self, bucket: &BucketName, entries: &[ScanEntry], link: &str) {
        for entry in entries {
            let key = ObjectKey::new(bucket.clone(), entry.key.clone()).expect("nodes store valid keys");
            entry.clock.iter().for_each(|clock| self.check_clock(&key, clock, link));
            self.check_shown(&key, &entry.siblings, entry.context.as_deref());
        }
    }

    /// Records that a client or a forwarding node has sent a write. `condition` is the client's. A forwarding node has already turned the
    /// condition into a context.
    fn write_requested(&mut self, to: HostId, call: CallId, put: &PutRequest, condition: Option<Condition>) {
        self.typed_write_sent(to, put);
        let context = put.context.as_ref().and_then(|context| self.decode_context(&put.key, context));
        if condition.is_some() {
            self.conditional_write_sent(put.request_id, context.clone().unwrap_or_default());
        }
        let is_blind_delete = put.context.is_none() && put.value == Value::Tombstone;
        let supersedes = match self.kind(&put.key) {
            ValueKind::Siblings if condition == Some(Condition::Absent) => {
                Supersedes::WhatIsGone { clock_error: self.clock_errors.common_time_ahead }
            }
            ValueKind::Siblings if !is_blind_delete => Supersedes::Context(context.unwrap_or_default()),
            ValueKind::Siblings | ValueKind::LastWriteWins | ValueKind::Typed(_) => Supersedes::CoordinatorState,
            ValueKind::Strict => return,
        };
        self.attempt_sent(to, put);
        if is_blind_delete {
            self.ledger().note_blind_delete(&put.key);
        }
        self.ledger().request_sent(put.request_id, supersedes, &put.value);
        let levels = Levels { replicas: put.w, primaries: put.pw };
        let quorum = QuorumRequest { key: put.key.clone(), levels, since: self.ring_log.lowest_epoch() };
        self.pending_calls
            .insert(call, PendingCall::Put { request: put.request_id, quorum, regions: put.options.regions });
    }

    fn check_acknowledgement(&mut self, quorum: &QuorumRequest, request: RequestId, reply: &PutReply) {
        self.count_check(Invariant::QuorumMet);
        let is_stored = |report: &&ReplicaReport| report.outcome == Outcome::Stored;
        let stored: BTreeSet<NodeId> = reply.replicas.iter().filter(is_stored).map(|report| report.node).collect();
        self.check_reported_quorum(quorum, &stored, 'w', QuorumIn::AllWrittenLayouts);
        let key = &quorum.key;
        if let Some(holders) = self.holders(key, request)
            && !self.is_met(quorum, &self.nodes(&holders), QuorumIn::AllWrittenLayouts)
        {
            let what = format!(
                "{}: {} was acknowledged with {}, but only {} nodes have synced it",
                names::key(key),
                self.ledger().label(request),
                quorum.describe('w'),
                holders.len()
            );
            self.report_violation(Invariant::QuorumMet, what);
        }
        let rings = self.ring_log.rings_since(quorum.since);
        let copies = rings.filter_map(|ring| ring.primaries(key).written().iter().map(Vec::len).min());
        let fewest_copies = copies.min().unwrap_or_default();
        let Levels { replicas, primaries } = quorum.levels;
        let disks = QuorumSize::of(replicas, primaries, fewest_copies).replicas;
        self.acknowledged.entry(key.clone()).or_default().insert(request, disks);
        self.acknowledgements.push((time::now(), key.clone(), request));
    }

    fn check_clock(&mut self, key: &ObjectKey, clock: &Clock, at: &str) {
        if key.bucket().properties().uses_paxos() {
            return;
        }
        self.count_check(Invariant::ClocksWithinHistory);
        let too_far = self.ledger().counts_too_far(clock);
        if let Some(what) = too_far {
            self.report_violation(Invariant::ClocksWithinHistory, format!("{} on {at}: {what}", names::key(key)));
        }
    }

    /// Checks the context that a write returns. It may cover only this write and what the write superseded, because the
    /// writer has seen nothing else.
    fn check_write_context(&mut self, key: &ObjectKey, request: RequestId, reply: &PutReply, at: &str) {
        let Some(clock) = reply.context.as_ref().and_then(|context| self.decode_context(key, context)) else { return };
        self.check_clock(key, &clock, at);
        let unseen = (self.fixed_kind(key) == Some(ValueKind::Siblings))
            .then(|| self.ledger().unseen_sibling(key, request, &clock));
        if let Some(what) = unseen.flatten() {
            self.report_violation(Invariant::NoSiblingLost, format!("{} on {at}: {what}", names::key(key)));
        }
    }

    /// The clock in a context; none if the context belongs to another key.
    pub(super) fn decode_context(&self, key: &ObjectKey, context: &[u8]) -> Option<Clock> {
        let (context, origins) = (Context::decode(context).ok()?, self.ledger().origins.clone());
        let seen = origins.into_iter().find_map(|origin| context.clone().seen_of(origin, Token::of(key)).ok())?;
        Some(seen.clock)
    }

    fn check_read(&mut self, read: &PendingRead, reply: &GetReply) {
        self.count_check(Invariant::QuorumMet);
        let (quorum, key) = (&read.quorum, &read.quorum.key);
        let is_primary = |node: NodeId| {
            self.ring_log.rings_since(quorum.since).any(|ring| ring.primaries(key).read().contains(&node))
        };
        let counts = |report: &&ReplicaReport| match report.outcome {
            Outcome::Found { .. } => true,
            // A "not found" counts only from a primary, because a fallback does not know whether the key exists.
            Outcome::NotFound => is_primary(report.node),
            Outcome::Pending | Outcome::Stored | Outcome::Failed(_) => false,
        };
        let counted: BTreeSet<NodeId> = reply.replicas.iter().filter(counts).map(|report| report.node).collect();
        self.check_reported_quorum(quorum, &counted, 'r', QuorumIn::ReadLayout);
        self.check_fresh(read, &counted, &reply.clock);
        self.check_clock(key, &reply.clock, "the way to a client");
        self.check_shown(key, &reply.siblings, reply.context.as_deref());
    }

    /// Checks that a read, a scan or a range shows every live sibling that its context covers.
    fn check_shown(&mut self, key: &ObjectKey, shown: &[SiblingView], context: Option<&[u8]>) {
        let expired_by = time::wall().after(self.clock_errors.common_time_ahead);
        let seen = context.and_then(|context| self.decode_context(key, context)).unwrap_or_default();
        let hidden = (self.fixed_kind(key) == Some(ValueKind::Siblings))
            .then(|| self.ledger().hidden_sibling(key, shown, &seen, expired_by));
        if let Some(what) = hidden.flatten() {
            let what = format!("{}, answer to a client: {what}", names::key(key));
            self.report_violation(Invariant::NoSiblingLost, what);
        }
    }

    /// Whether the quorum needs a majority of the primaries in every ring that the coordinator may have used.
    pub(super) fn needs_majority(&self, QuorumRequest { key, levels, since }: &QuorumRequest) -> bool {
        self.ring_log.rings_since(*since).all(|ring| {
            let copies = ring.primaries(key).read().len();
            QuorumSize::of(levels.replicas, levels.primaries, copies).has_majority_of(copies)
        })
    }

    /// Checks a read that waited for its repair: it may return only what a quorum has stored. Disks that were lost
    /// after the read was `sent` still count towards that quorum, and so do copies that were handed off since then.
    fn check_repair(&mut self, quorum: &QuorumRequest, reply: &GetReply, sent: SimTime) {
        let key = &quorum.key;
        if reply.clock.is_empty() || self.is_removed_tombstone(key, &reply.clock) {
            return;
        }
        let has_handed_off = |index: usize| {
            let dropped = self.confirmed_drops.get(&(index, key.clone()));
            dropped.is_some_and(|dropped| dropped.covers_all(&reply.clock)) && self.has_removed_since(index, key, sent)
        };
        let holds =
            |index: &usize| self.disks[*index].has_covered_since(sent, key, &reply.clock) || has_handed_off(*index);
        let holders: Vec<usize> = (0..self.disks.len()).filter(holds).collect();
        // A fallback of the quorum may have delivered and dropped its copy. Then all primaries have it.
        let handed_off = self.primaries(key).iter().all(|primary| holders.contains(primary));
        if !self.is_met(quorum, &self.nodes(&holders), QuorumIn::AllWrittenLayouts) && !handed_off {
            let what = format!(
                "{}: a read had to wait until {} held its result {}, but only {} nodes hold it",
                names::key(key),
                quorum.describe('r'),
                self.names.clock(&reply.clock),
                holders.len()
            );
            self.report_violation(Invariant::QuorumMet, what);
        }
    }

    /// Checks that the nodes in a coordinator's report really form a quorum.
    fn check_reported_quorum(
        &mut self,
        quorum: &QuorumRequest,
        nodes: &BTreeSet<NodeId>,
        letter: char,
        layouts: QuorumIn,
    ) {
        if !self.is_met(quorum, nodes, layouts) {
            let nodes: Vec<String> = nodes.iter().map(|node| self.names.node(*node)).collect();
            let (key, levels, nodes) = (names::key(&quorum.key), quorum.describe(letter), nodes.join(" "));
            let what = format!("{key}: a request with {levels} succeeded, but only these nodes count: {nodes}");
            self.report_violation(Invariant::QuorumMet, what);
        }
    }

    /// Whether these nodes are a quorum in any ring that the coordinator may have used.
    pub(super) fn is_met(&self, quorum: &QuorumRequest, nodes: &BTreeSet<NodeId>, layouts: QuorumIn) -> bool {
        let is_met_by = |primaries: &[NodeId]| {
            let needed = QuorumSize::of(quorum.levels.replicas, quorum.levels.primaries, primaries.len());
            needed.is_met(nodes.len(), nodes.iter().filter(|node| primaries.contains(node)).count())
        };
        self.ring_log.rings_since(quorum.since).any(|ring| {
            let primaries = ring.primaries(&quorum.key);
            match layouts {
                QuorumIn::ReadLayout => is_met_by(primaries.read()),
                QuorumIn::AllWrittenLayouts => primaries.written().iter().all(|layout| is_met_by(layout)),
            }
        })
    }
}
