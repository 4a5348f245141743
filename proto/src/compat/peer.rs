//! The peer service of protocol 1, and the stub that translates today's calls for a node of 5c3b54d.
//!
//! Most calls have the same bodies in both protocols. Protocol 1 only lacks the options after them.
//!
//! A node of 5c3b54d closes the connection if it receives the name of a typed bucket. Nodes refuse typed requests while they know
//! of such a member, but that member may have been down or joined later. So no call here passes a typed name on.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use starling_core::clock::Clock;
use starling_core::get::ReplicaState;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::options::Options;
use starling_core::paxos::Ballot;
use starling_core::report::{Refusal, Role};
use starling_core::ring::{Epoch, LogDecree};
use starling_core::token::Partition;
use starling_core::tombstone_gc::GcFence;
use starling_core::transition::Progress;
use starling_core::tree::Answer;
use tarpc::client::stub::Stub;

use crate::calls::client::{self, Caller};
use crate::calls::refusal;
use crate::compat::PROTOCOL;
use crate::compat::data::{ConditionalPut, Put, PutReply};
use crate::data::{RequestError, WithOptions};
use crate::hello::Class;
use crate::network::ByteStream;
use crate::peer::{
    Accept, Compare, Content, Fetch, Fetched, GcStep, List, ListReply, Offer, OfferReply, PeerError,
    PeerServiceRequest as Request, PeerServiceResponse as Response, Prepare, PullPage, PulledPage, Read, ReadReply,
    Store, VoteRefused,
};
use crate::{CallContext, RpcError};

#[tarpc::service]
pub trait PeerService {
    async fn read(epoch: Epoch, key: ObjectKey) -> Result<(ReplicaState, Option<Object>), PeerError>;
    /// 5c3b54d never calls this method. It only keeps the following methods in their positions.
    async fn store(epoch: Epoch, key: ObjectKey, object: Object, role: Role) -> Result<(), PeerError>;
    async fn forward(request: Put) -> Result<PutReply, RequestError>;
    async fn offer(request: Offer) -> Result<OfferReply, PeerError>;
    async fn list(request: List) -> Result<ListReply, PeerError>;
    async fn buckets(epoch: Epoch) -> Result<Vec<BucketName>, PeerError>;
    async fn clock() -> u64;
    async fn prepare(request: Prepare) -> Result<Option<(Ballot, LogDecree)>, VoteRefused>;
    async fn accept(request: Accept) -> Result<(), VoteRefused>;
    async fn progress() -> Result<Progress, PeerError>;
    async fn pull(request: PullPage) -> Result<PulledPage, PeerError>;
    async fn compare(request: Compare) -> Result<Vec<Answer>, PeerError>;
    async fn fetch(request: Fetch) -> Result<Fetched, PeerError>;
    async fn store_read(request: Store) -> Result<(), PeerError>;
    async fn rounds_over(epoch: Epoch) -> Result<BTreeMap<Partition, GcFence>, PeerError>;
    async fn reap(request: GcStep) -> Result<BTreeSet<ObjectKey>, PeerError>;
    async fn forward_if(request: ConditionalPut) -> Result<PutReply, RequestError>;
    async fn read_digest(epoch: Epoch, key: ObjectKey) -> Result<(ReplicaState, Option<Clock>), PeerError>;
}

type OldClient = PeerServiceClient<Caller<PeerServiceRequest, PeerServiceResponse>>;

/// Carries today's calls to a peer, in the protocol that the peer speaks.
#[derive(Clone)]
pub enum PeerStub {
    Today(Caller<Request, Response>),
    Protocol1(OldClient),
}

impl PeerStub {
    pub fn spawn<S: ByteStream>(
        stream: S,
        class: Class,
        protocol: u16,
    ) -> (PeerStub, impl Future<Output = ()> + Send + use<S>) {
        if protocol == PROTOCOL {
            let (caller, calls) = client::spawn(stream, class);
            (PeerStub::Protocol1(caller.into()), calls.left_future())
        } else {
            let (caller, calls) = client::spawn(stream, class);
            (PeerStub::Today(caller), calls.right_future())
        }
    }
}

impl Stub for PeerStub {
    type Req = Request;
    type Resp = Response;

    async fn call(&self, context: CallContext, request: Request) -> Result<Response, RpcError> {
        match self {
            PeerStub::Today(caller) => caller.call(context, request).await,
            // Boxed, so that the futures of calls to today's nodes stay small.
            PeerStub::Protocol1(node) => Box::pin(call_translated(node, context, request)).await,
        }
    }
}

async fn call_translated(node: &OldClient, context: CallContext, request: Request) -> Result<Response, RpcError> {
    Ok(match request {
        // After this refusal, handoff and anti-entropy keep the object and continue with the next one.
        Request::Store { request } if is_typed(&request.body.key) => {
            Response::Store(Err(PeerError::Refused(Refusal::TooLarge)).into())
        }
        request if asks_for_typed_keys(&request) => {
            return Err(refusal("release 5c3b54d", "it has no counters, sets and maps").into());
        }
        Request::Read { request } => {
            let Read { epoch, key, digest_only } = body(request)?;
            let reply = if digest_only {
                node.read_digest(context, epoch, key).await?.map(|(state, clock)| (state, clock.map(Content::Digest)))
            } else {
                node.read(context, epoch, key).await?.map(|(state, object)| (state, object.map(Content::Object)))
            };
            Response::Read(reply.map(|(state, content)| ReadReply { state, content }).into())
        }
        Request::Store { request } => Response::Store(node.store_read(context, body(request)?).await?.into()),
        Request::Forward { request } => {
            let request = body(request)?;
            let reply = match (request.condition, Put::try_from(request)?) {
                (None, put) => node.forward(context, put).await?,
                (Some(condition), put) => node.forward_if(context, ConditionalPut { put, condition }).await?,
            };
            Response::Forward(reply.map(Into::into).into())
        }
        Request::Offer { request } => Response::Offer(offer(node, context, body(request)?).await?.into()),
        Request::List { request } => Response::List(node.list(context, body(request)?).await?.into()),
        Request::Buckets { request } => Response::Buckets(node.buckets(context, body(request)?).await?.into()),
        Request::Clock { request } => Response::Clock(body(request).map(|()| node.clock(context))?.await?.into()),
        Request::Prepare { request } => Response::Prepare(node.prepare(context, body(request)?).await?.into()),
        Request::Accept { request } => Response::Accept(node.accept(context, body(request)?).await?.into()),
        Request::Progress { request } => {
            Response::Progress(body(request).map(|()| node.progress(context))?.await?.into())
        }
        Request::Pull { request } => Response::Pull(node.pull(context, body(request)?).await?.into()),
        Request::Compare { request } => Response::Compare(node.compare(context, body(request)?).await?.into()),
        Request::Fetch { request } => Response::Fetch(node.fetch(context, body(request)?).await?.into()),
        Request::GcFences { request } => Response::GcFences(node.rounds_over(context, body(request)?).await?.into()),
        Request::GcStep { request } => Response::GcStep(node.reap(context, body(request)?).await?.into()),
        Request::LogEnd { .. } | Request::ReadLog { .. } | Request::AwaitLog { .. } => {
            return Err(refusal("release 5c3b54d", "it has no change feed").into());
        }
        Request::StrictRead { .. } | Request::StrictAccept { .. } | Request::StrictPropose { .. } => {
            return Err(refusal("release 5c3b54d", "it has no strict buckets").into());
        }
        Request::LinkedSums { .. }
        | Request::RaiseFence { .. }
        | Request::Inspect { .. }
        | Request::IsNewest { .. } => {
            return Err(refusal("release 5c3b54d", "it has no regions").into());
        }
        Request::ExchangeWatermarks { .. } | Request::CheckWatermark { .. } => {
            return Err(refusal("release 5c3b54d", "it has no watermarks").into());
        }
        // Such a node has no strict keys that it could have lost.
        Request::Abstains { .. } => Response::Abstains(Ok(false).into()),
        // The member keeps its promise until the partition's next round, or until the leader is upgraded.
        Request::AbandonRound { .. } => Response::AbandonRound(Ok(false).into()),
        Request::ReadMany { .. } | Request::StoreMany { .. } | Request::ForwardMany { .. } => {
            return Err(refusal("release 5c3b54d", "it has no bulk calls").into());
        }
    })
}

fn asks_for_typed_keys(request: &Request) -> bool {
    match request {
        Request::Read { request } => is_typed(&request.body.key),
        Request::List { request } => request.body.bucket.is_typed(),
        Request::Pull { request } => request.body.after.as_ref().is_some_and(is_typed),
        Request::Fetch { request } => request.body.keys.iter().any(is_typed),
        Request::GcStep { request } => match &request.body {
            GcStep::Ask(round) => round.tombstones.keys().any(is_typed),
            GcStep::Mark { keys, .. } | GcStep::End { keys, .. } => keys.iter().any(is_typed),
        },
        _ => false,
    }
}

/// Offers only the plain keys. The node lacks all typed keys, so their hints have to stay.
async fn offer(
    node: &OldClient,
    context: CallContext,
    mut offer: Offer,
) -> Result<Result<OfferReply, PeerError>, RpcError> {
    let typed: Vec<bool> = offer.hints.iter().map(|(key, _)| is_typed(key)).collect();
    if !typed.contains(&true) {
        return node.offer(context, offer).await;
    }
    offer.hints.retain(|(key, _)| !is_typed(key));
    Ok(node.offer(context, offer).await?.map(|reply| {
        let mut plain = reply.wanted.into_iter();
        OfferReply { wanted: typed.into_iter().map(|typed| typed || plain.next().unwrap_or(true)).collect() }
    }))
}

fn is_typed(key: &ObjectKey) -> bool {
    key.bucket().is_typed()
}

/// Drops the options of a request, unless one of them is required.
fn body<T>(request: WithOptions<T, impl Options>) -> Result<T, RpcError> {
    if request.options.has_required() {
        return Err(refusal("release 5c3b54d", "it has a required option").into());
    }
    Ok(request.body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::calls::not_understood;

    starling_core::options! {
        struct LaterOptions {
            optional 1 => is_urgent: bool,
            required 2 => is_secret: bool,
        }
    }

    #[test]
    fn an_optional_option_is_dropped_and_a_required_one_is_refused_in_words() {
        let with = |is_secret| body(WithOptions { body: 7, options: LaterOptions { is_urgent: true, is_secret } });
        assert_eq!(with(false).unwrap(), 7);
        assert!(not_understood(&with(true).unwrap_err()).unwrap().contains("5c3b54d"));
    }
}
