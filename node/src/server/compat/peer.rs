//! Serves the peer service of protocol 1, for nodes of 5c3b54d. These nodes cannot decode the name of a typed bucket.

use starling_core::tree::Answer;
use starling_proto::calls::refusal;
use starling_proto::compat::data::{ConditionalPut, expressible};
use starling_proto::compat::peer::{PeerServiceRequest as Request, PeerServiceResponse as Response};
use starling_proto::data::Ttl;
use starling_proto::peer::{Content, PeerError, PulledPage, Read};
use starling_proto::{BUILD, CallContext, ServerError};

use crate::server::peer_service::Peer;
use crate::support::tree_sync::decode_page;

pub async fn answer(service: Peer, context: CallContext, request: Request) -> Result<Response, ServerError> {
    Ok(match request {
        Request::Read { epoch, key } => {
            let reply = service.read(context, Read { epoch, key, digest_only: false }).await;
            Response::Read(reply.map(|reply| (reply.state, reply.content.and_then(Content::into_object))))
        }
        Request::ReadDigest { epoch, key } => {
            let reply = service.read(context, Read { epoch, key, digest_only: true }).await;
            Response::ReadDigest(reply.map(|reply| (reply.state, reply.content.map(Content::into_clock))))
        }
        Request::Store { .. } => return Err(refusal(BUILD, "only nodes of 227e1fb store without a GC fence")),
        Request::StoreRead { request } => Response::StoreRead(service.store(context, request).await),
        // The value of a forwarded write already has its expiry time, so the TTL is not used.
        Request::Forward { request } => {
            let reply = service.forward(context, request.upgrade(Ttl::Never, None)).await;
            Response::Forward(expressible(reply).map(Into::into))
        }
        Request::ForwardIf { request: ConditionalPut { put, condition } } => {
            let reply = service.forward(context, put.upgrade(Ttl::Never, Some(condition))).await;
            Response::ForwardIf(expressible(reply).map(Into::into))
        }
        Request::Offer { request } => Response::Offer(service.offer(context, request).await),
        Request::List { request } => Response::List(service.list(context, request).await),
        Request::Buckets { epoch } => {
            let buckets = service.buckets(context, epoch).await;
            Response::Buckets(buckets.map(|all| all.into_iter().filter(|bucket| !bucket.is_typed()).collect()))
        }
        Request::Clock {} => Response::Clock(service.clock()),
        Request::Prepare { request } => Response::Prepare(service.prepare(request).await),
        Request::Accept { request } => Response::Accept(service.accept(request).await),
        Request::Progress {} => Response::Progress(service.progress()),
        Request::Pull { request } => Response::Pull(service.pull(context, request).await.and_then(check_plain)),
        Request::Compare { request } => {
            Response::Compare(service.compare(context, request).await.map(without_typed_keys))
        }
        Request::Fetch { request } => Response::Fetch(service.fetch(context, request).await),
        Request::RoundsOver { epoch } => Response::RoundsOver(service.gc_fences(epoch).await),
        Request::Reap { request } => Response::Reap(service.gc_step(context, request).await),
    })
}

/// Refuses a page with typed keys. If they were left out, the peer would become their primary without having them (R16).
fn check_plain(page: PulledPage) -> Result<PulledPage, PeerError> {
    let objects = decode_page(&page.objects, page.checksum).unwrap_or_default();
    if objects.iter().map(|(key, _)| key).chain(&page.next).any(|key| key.bucket().is_typed()) {
        return Err(PeerError::Internal(
            "the partition has counters, sets or maps: upgrade the node that copies it".to_owned(),
        ));
    }
    Ok(page)
}

fn without_typed_keys(mut answers: Vec<Answer>) -> Vec<Answer> {
    for answer in &mut answers {
        if let Answer::Keys(keys) = answer {
            keys.retain(|key, _| !key.bucket().is_typed());
        }
    }
    answers
}
