//! Checks what acceptors tell proposers, and what nodes tell clients about strict keys.
//!
//! Replies can overtake each other. So a reply is compared with what was true when its request was sent.

use starling_core::clock::Clock;
use starling_core::ids::RequestId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::strict::{Ballot, Held, Prepare};
use starling_proto::data::{DataServiceRequest as Data, DataServiceResponse as DataResponse, WithOptions};
use starling_proto::feed::FeedEvent;
use starling_proto::peer::{PeerServiceRequest as Peer, PeerServiceResponse as PeerResponse};
use starling_proto::scan::ScanEntry;
use starling_proto::strict::{StrictAccept, StrictRead};
use starling_proto::transaction::TransactOutcome;

use crate::kernel::network::HostId;
use crate::message_decoder::{Body, Message};
use crate::names;
use crate::witness::{Invariant, Witness};
use crate::workload;

/// A request that has no reply yet.
pub enum StrictCall {
    Read(AcceptorRead),
    Accept(ObjectKey, Ballot),
    Get {
        key: ObjectKey,
        chosen: Ballot,
    },
    /// A page of a scan, a range, a query or the feed.
    Page(BucketName),
    /// A transaction or a single write, in a run with transactions.
    Write(RequestId, Vec<ObjectKey>),
}

pub struct AcceptorRead {
    key: ObjectKey,
    prepare: Option<Ballot>,
    floor: Ballot,
    /// The last chosen ballot that the acceptor has accepted, even on a disk that it has lost since.
    accepted: Ballot,
}

impl Witness {
    pub(in crate::witness) fn check_strict_message(&mut self, message: &Message) {
        let Some(id) = message.call else { return };
        self.excuse_undetected_copy(message);
        let call = match &message.body {
            Body::PeerRequest(Peer::StrictRead { request }) => self.read_sent(message.to, &request.body),
            Body::PeerRequest(Peer::StrictAccept { request }) => self.accept_sent(message.from, &request.body),
            Body::ClientRequest(Data::Get { request }) if request.key.bucket().properties().uses_paxos() => {
                StrictCall::Get { key: request.key.clone(), chosen: self.rounds(&request.key).last_chosen(|_| true) }
            }
            Body::ClientRequest(Data::Scan { request }) if request.bucket.properties().uses_paxos() => {
                StrictCall::Page(request.bucket.clone())
            }
            Body::ClientRequest(Data::Range { request }) if request.bucket.properties().uses_paxos() => {
                StrictCall::Page(request.bucket.clone())
            }
            Body::ClientRequest(Data::Query { request }) if request.bucket.properties().uses_paxos() => {
                StrictCall::Page(request.bucket.clone())
            }
            Body::ClientRequest(Data::Feed { request }) if request.bucket.properties().uses_paxos() => {
                StrictCall::Page(request.bucket.clone())
            }
            Body::ClientRequest(Data::Transact { request }) => {
                StrictCall::Write(request.request_id, request.actions.iter().map(|action| action.key.clone()).collect())
            }
            Body::ClientRequest(Data::Put { request }) if workload::has_transactions() => {
                StrictCall::Write(request.request_id, vec![request.key.clone()])
            }
            Body::PeerResponse(_) | Body::ClientResponse(_) => {
                if let Some(call) = self.strict.calls.remove(&id) {
                    self.check_reply(call, message);
                }
                return;
            }
            _ => return,
        };
        self.strict.calls.insert(id, call);
    }

    /// An old copy of a disk has forgotten its votes. A peer that works with such a node has not detected the copy.
    fn excuse_undetected_copy(&mut self, Message { from, to, body, .. }: &Message) {
        let is_vote = matches!(body, Body::PeerResponse(PeerResponse::StrictRead(WithOptions { body: Ok(Ok(_)), .. })))
            || matches!(body, Body::PeerResponse(PeerResponse::ReadRange(WithOptions { body: Ok(_), .. })))
            || matches!(body, Body::PeerResponse(PeerResponse::ScanVotes(WithOptions { body: Ok(_), .. })))
            || matches!(body, Body::PeerResponse(PeerResponse::ReadIndex(WithOptions { body: Ok(_), .. })));
        for host in [from, to].into_iter().filter(|host| is_vote && self.rolled_back.contains(&host.0)) {
            self.strict.excuse_forgotten_keys(*host);
        }
    }

    fn read_sent(&mut self, to: HostId, StrictRead { epoch, key, prepare, .. }: &StrictRead) -> StrictCall {
        // A node that is only a new primary may still lack its data. No node reads a batch before its writer has seen the sync.
        let node = self.names.identity(to).node;
        let must_know =
            self.ring_log.ring_at(Some(*epoch), to).is_some_and(|ring| ring.read().is_primary_of(key, node))
                && self.is_readable(to.0);
        let rounds = self.rounds(key);
        StrictCall::Read(AcceptorRead {
            key: key.clone(),
            prepare: prepare.and_then(Prepare::promise),
            floor: rounds.floor(to.0),
            accepted: rounds.last_chosen(|proposal| must_know && proposal.acceptors.contains(&to.0)),
        })
    }

    fn accept_sent(&mut self, from: HostId, StrictAccept { epoch, key, object }: &StrictAccept) -> StrictCall {
        let ballot = Ballot::of(object);
        self.require(Invariant::OneStatePerBallot, key, ballot.epoch() == *epoch, || {
            format!("{} is proposed in epoch {epoch}", names::ballot(ballot))
        });
        self.check_strict_object(key, object);
        self.proposed(from, key, ballot);
        StrictCall::Accept(key.clone(), ballot)
    }

    fn check_reply(&mut self, call: StrictCall, &Message { from, to, ref body, .. }: &Message) {
        match (call, body) {
            (StrictCall::Read(read), Body::PeerResponse(PeerResponse::StrictRead(reply))) => {
                if let Ok(Ok(held)) = &reply.body {
                    self.check_held(from, to, &read, held);
                }
            }
            (StrictCall::Accept(key, ballot), Body::PeerResponse(PeerResponse::StrictAccept(reply)))
                if matches!(reply.body, Ok(Ok(()))) =>
            {
                self.check_acceptance(from, &key, ballot);
            }
            (StrictCall::Get { key, chosen }, Body::ClientResponse(DataResponse::Get(Ok(reply)))) => {
                let ballot = ballot_in(&reply.clock);
                self.check_chosen(from, "returns", &key, ballot);
                self.check_sees_chosen(&key, ballot, chosen);
            }
            (
                StrictCall::Write(request, keys),
                Body::ClientResponse(
                    DataResponse::Put(Ok(_))
                    | DataResponse::Transact(Ok(WithOptions { body: TransactOutcome::Committed { .. }, .. })),
                ),
            ) => keys.into_iter().for_each(|key| self.note_acknowledged(key, request)),
            (StrictCall::Page(bucket), Body::ClientResponse(DataResponse::Scan(Ok(page)))) => {
                page.entries.iter().for_each(|entry| self.check_entry(from, &bucket, entry));
            }
            (StrictCall::Page(bucket), Body::ClientResponse(DataResponse::Range(Ok(page)))) => {
                page.entries.iter().for_each(|entry| self.check_entry(from, &bucket, entry));
            }
            (StrictCall::Page(bucket), Body::ClientResponse(DataResponse::Query(Ok(page)))) => {
                page.found.entries.iter().for_each(|entry| self.check_entry(from, &bucket, entry));
            }
            (StrictCall::Page(bucket), Body::ClientResponse(DataResponse::Feed(Ok(page)))) => {
                for event in &page.events {
                    if let FeedEvent::Change(entry) = event {
                        self.check_entry(from, &bucket, entry);
                    }
                }
            }
            _ => {}
        }
    }

    fn check_held(&mut self, acceptor: HostId, proposer: HostId, read: &AcceptorRead, held: &Held) {
        let (key, name) = (&read.key, self.names.host(acceptor));
        let remembers = !self.rounds(key).misses(held.ballot, read.accepted);
        self.require(Invariant::PromisesKept, key, remembers, || {
            let (held, accepted) = (names::ballot(held.ballot), names::ballot(read.accepted));
            format!("{name} reports {held}, although it has helped to choose {accepted}")
        });
        let Some(ballot) = read.prepare else { return };
        self.require(Invariant::PromisesKept, key, ballot > read.floor, || {
            format!(
                "{name} promises {} after it has promised or removed {}",
                names::ballot(ballot),
                names::ballot(read.floor)
            )
        });
        let rounds = self.rounds(key);
        rounds.raise_floor(acceptor.0, ballot);
        rounds.promises.entry((proposer.0, ballot)).or_default().insert(acceptor.0, held.ballot);
    }

    fn check_acceptance(&mut self, acceptor: HostId, key: &ObjectKey, ballot: Ballot) {
        let is_synced =
            self.rounds(key).proposals.range(ballot..).any(|(_, proposal)| proposal.holders.contains(&acceptor.0));
        let name = self.names.host(acceptor);
        // The purge of a table can remove a vote before its reply is sent.
        self.require(Invariant::PromisesKept, key, is_synced || self.is_purged(key), || {
            format!("{name} accepts {} without a sync", names::ballot(ballot))
        });
        self.accepted(acceptor, key, ballot);
    }

    fn check_entry(&mut self, host: HostId, bucket: &BucketName, ScanEntry { key, clock, siblings, .. }: &ScanEntry) {
        let key = ObjectKey::new(bucket.clone(), key.clone()).expect("nodes store valid keys");
        let ballot = clock.as_ref().map(ballot_in).unwrap_or_default();
        self.check_chosen(host, "shows", &key, ballot);
        if let Some(shown) = siblings.first().filter(|_| workload::has_transactions()) {
            self.check_committed(host, &key, ballot, &shown.value);
        }
    }
}

fn ballot_in(clock: &Clock) -> Ballot {
    names::ballot_in(clock).unwrap_or_default()
}
