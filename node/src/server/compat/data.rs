//! Serves the data service of protocol 1.
//!
//! Each call becomes one call of today's service, which also checks the caller's permissions.

use futures::TryFutureExt as _;
use starling_core::options::NoOptions;
use starling_proto::compat::data::{
    ConditionalPut, DataServiceRequest as OldRequest, DataServiceResponse as OldResponse, GetReplyWithMetadata, PutIf,
    PutLasting, PutReplyWithExpiry, PutWithTtl, expressible,
};
use starling_proto::data::{
    BucketsRequest, DataServiceRequest as Request, DataServiceResponse as Response, GetRequest, LocateRequest,
    RequestError, Ttl,
};
use starling_proto::{CallContext, ServerError};

use crate::server::data_service::Data;

/// Wraps the reply to a get, or to a put, as the response of the method that the client has called.
enum Wrap {
    Get(fn(Result<GetReplyWithMetadata, RequestError>) -> OldResponse),
    Put(fn(Result<PutReplyWithExpiry, RequestError>) -> OldResponse),
    /// The other methods have only one version in each protocol, so their replies need no wrapper.
    Unneeded,
}

pub fn answer(
    service: Data,
    context: CallContext,
    request: OldRequest,
) -> impl Future<Output = Result<OldResponse, ServerError>> + Unpin {
    let (request, wrap) = upgrade(request);
    service.answer(context, request).map_ok(move |response| downgrade(response, &wrap))
}

fn upgrade(request: OldRequest) -> (Request, Wrap) {
    let get = |request, wrap| (Request::Get { request }, Wrap::Get(wrap));
    let write = |request, wrap| (Request::Put { request }, Wrap::Put(wrap));
    match request {
        OldRequest::Get { request } => get(request.into(), |reply| OldResponse::Get(reply.map(|reply| reply.got.got))),
        OldRequest::GetLasting { request } => {
            get(request.into(), |reply| OldResponse::GetLasting(reply.map(|reply| reply.got)))
        }
        OldRequest::GetAnnotated { request } => get(request.into(), OldResponse::GetAnnotated),
        OldRequest::GetOwn { key } => {
            get(GetRequest::of_own_copy(key), |reply| OldResponse::GetOwn(reply.map(|reply| reply.got.got)))
        }
        OldRequest::GetOwnLasting { key } => {
            get(GetRequest::of_own_copy(key), |reply| OldResponse::GetOwnLasting(reply.map(|reply| reply.got)))
        }
        OldRequest::Put { request } => {
            write(request.upgrade(Ttl::BucketDefault, None), |reply| OldResponse::Put(reply.map(|reply| reply.written)))
        }
        OldRequest::PutFor { request: PutWithTtl { put, lifetime } } => {
            write(put.upgrade(Ttl::For(lifetime), None), |reply| OldResponse::PutFor(reply.map(|reply| reply.written)))
        }
        OldRequest::PutForGood { request } => {
            write(request.upgrade(Ttl::Never, None), |reply| OldResponse::PutForGood(reply.map(|reply| reply.written)))
        }
        OldRequest::PutIf { request: PutIf { write: ConditionalPut { put, condition }, lasts } } => {
            write(put.upgrade(lasts, Some(condition)), |reply| OldResponse::PutIf(reply.map(|reply| reply.written)))
        }
        OldRequest::PutLasting { request: PutLasting { put, ttl, condition } } => {
            write(put.upgrade(ttl, condition), OldResponse::PutLasting)
        }
        OldRequest::Keys { request } => (Request::Keys { request: request.into() }, Wrap::Unneeded),
        OldRequest::Buckets {} => (Request::Buckets { request: BucketsRequest::default() }, Wrap::Unneeded),
        OldRequest::Locate { key } => (Request::Locate { request: LocateRequest::new(key) }, Wrap::Unneeded),
        OldRequest::Layout {} => (Request::Layout { options: NoOptions {} }, Wrap::Unneeded),
    }
}

fn downgrade(response: Response, wrap: &Wrap) -> OldResponse {
    match (response, wrap) {
        (Response::Get(reply), Wrap::Get(wrap)) => wrap(expressible(reply).map(Into::into)),
        (Response::Put(reply), Wrap::Put(wrap)) => {
            let reply =
                expressible(reply).map(|reply| PutReplyWithExpiry { expiry: reply.expiry, written: reply.into() });
            wrap(reply)
        }
        (
            Response::Get(_)
            | Response::Put(_)
            | Response::GetMany(_)
            | Response::PutMany(_)
            | Response::Scan(_)
            | Response::Feed(_)
            | Response::Feeds(_)
            | Response::Range(_)
            | Response::Query(_)
            | Response::Indexes(_)
            | Response::Transact(_)
            | Response::Snapshot(_)
            | Response::Dynamodb(_),
            _,
        ) => {
            unreachable!("a response has the method of its request")
        }
        (Response::Keys(reply), _) => OldResponse::Keys(expressible(reply).map(|reply| reply.body)),
        (Response::Buckets(reply), _) => OldResponse::Buckets(expressible(reply).map(|reply| reply.body)),
        (Response::Locate(reply), _) => OldResponse::Locate(expressible(reply).map(|reply| reply.body)),
        (Response::Layout(reply), _) => OldResponse::Layout(expressible(reply).map(|reply| reply.body)),
    }
}
