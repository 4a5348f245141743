//! Splits each bulk message into the single messages that it stands for. So the witness checks every invariant for each
//! key of a bulk call, and the transcript prints a line for each key.

use std::collections::BTreeMap;

use starling_proto::bulk::{Bulk, Results};
use starling_proto::data::{DataServiceRequest as Data, DataServiceResponse as DataResponse};
use starling_proto::peer::{PeerServiceRequest as Peer, PeerServiceResponse as PeerResponse};

use crate::message_decoder::{Body, CallId, Message};

#[derive(Default)]
pub struct BulkSplitter {
    /// The number of keys in each bulk call that has no response yet.
    unanswered: BTreeMap<CallId, usize>,
}

impl BulkSplitter {
    /// Returns a message for each key of a bulk message. Any other message is returned as it is.
    pub fn split(&mut self, message: Message) -> Vec<Message> {
        let Message { from, to, call: Some(call), trace, body } = message else { return vec![message] };
        let bodies = match body {
            Body::PeerRequest(Peer::ReadMany { request }) => {
                self.requests(call, request, |read| Body::PeerRequest(Peer::Read { request: read.into() }))
            }
            Body::PeerRequest(Peer::StoreMany { request }) => {
                self.requests(call, request, |store| Body::PeerRequest(Peer::Store { request: store.into() }))
            }
            Body::PeerRequest(Peer::ForwardMany { request }) => {
                self.requests(call, request, |put| Body::PeerRequest(Peer::Forward { request: put.into() }))
            }
            Body::ClientRequest(Data::GetMany { request }) => {
                self.requests(call, request, |request| Body::ClientRequest(Data::Get { request }))
            }
            Body::ClientRequest(Data::PutMany { request }) => {
                self.requests(call, request, |request| Body::ClientRequest(Data::Put { request }))
            }
            Body::PeerResponse(PeerResponse::ReadMany(reply)) => {
                self.responses(call, reply.body, |read| Body::PeerResponse(PeerResponse::Read(read.into())))
            }
            Body::PeerResponse(PeerResponse::StoreMany(reply)) => {
                self.responses(call, reply.body, |stored| Body::PeerResponse(PeerResponse::Store(stored.into())))
            }
            Body::PeerResponse(PeerResponse::ForwardMany(reply)) => {
                self.responses(call, reply.body, |put| Body::PeerResponse(PeerResponse::Forward(put.into())))
            }
            Body::ClientResponse(DataResponse::GetMany(reply)) => {
                self.responses(call, reply.map(|reply| reply.body), |get| Body::ClientResponse(DataResponse::Get(get)))
            }
            Body::ClientResponse(DataResponse::PutMany(reply)) => {
                self.responses(call, reply.map(|reply| reply.body), |put| Body::ClientResponse(DataResponse::Put(put)))
            }
            // A cancelled call stays unanswered, because a response may still follow.
            Body::Cancelled if self.unanswered.contains_key(&call) => {
                (0..self.unanswered[&call]).map(|_| Body::Cancelled).collect()
            }
            Body::Rejected(reason) if self.unanswered.contains_key(&call) => {
                (0..self.answered(call)).map(|_| Body::Rejected(reason.clone())).collect()
            }
            body => return vec![Message { from, to, call: Some(call), trace, body }],
        };
        let single = |(item, body)| Message { from, to, call: Some(CallId { item: Some(item), ..call }), trace, body };
        bodies.into_iter().enumerate().map(single).collect()
    }

    fn requests<T>(&mut self, call: CallId, requests: Bulk<T>, single: impl Fn(T) -> Body) -> Vec<Body> {
        self.unanswered.insert(call, requests.body.len());
        requests.body.into_iter().map(single).collect()
    }

    /// An error in place of all results counts for each key. A reply to reads may leave the last keys unanswered.
    fn responses<T, E: Clone>(
        &mut self,
        call: CallId,
        reply: Result<Results<T, E>, E>,
        single: impl Fn(Result<T, E>) -> Body,
    ) -> Vec<Body> {
        let keys = self.answered(call);
        let results = reply.unwrap_or_else(|error| (0..keys).map(|_| Err(error.clone())).collect());
        results.into_iter().map(single).collect()
    }

    /// Forgets a call, and returns the number of its keys.
    fn answered(&mut self, call: CallId) -> usize {
        self.unanswered.remove(&call).expect("a response follows its request")
    }
}
