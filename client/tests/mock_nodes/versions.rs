//! The data service of nodes that are older or newer than the client.

use std::future::ready;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use starling_client::{Bucket, Client, ClientError, ErrorKind, Metadata};
use starling_core::clock::{Clock, Dot, History};
use starling_core::condition::Condition;
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, DirectoryId, NodeId, Run};
use starling_core::layout::Layout;
use starling_core::object::SiblingMode;
use starling_core::options::NoOptions;
use starling_core::quorum::{Level, Quorum, ReplicaCount, Tally};
use starling_core::token::Token;
use starling_core::wall::WallTime;
use starling_proto::calls::refusal;
use starling_proto::calls::server::serve;
use starling_proto::compat::data::{
    DataServiceRequest as OldRequest, DataServiceResponse as OldResponse, GetReply, GetReplyWithExpiry,
    GetReplyWithMetadata, PutReply, PutReplyWithExpiry,
};
use starling_proto::connection::{MAX_MESSAGE_BYTES, ReceiveBudget};
use starling_proto::data::{
    self, DataServiceRequest as Request, DataServiceResponse as Response, Effect, Expiry, KeysPage, LiveSibling,
    Location, OtherError, RequestError, Ttl, WithOptions,
};
use starling_proto::hello::{self, Class, Features, NodeIdentity, PROTOCOLS, ServerHello};
use starling_proto::{ServerError, compat};

use crate::node::{layout, listener, member};

const LATER: WallTime = WallTime(1_800_000_000_000);

/// A cluster whose members all answer with `answer`. Returns a client of the cluster.
async fn cluster<Req, Resp>(
    protocol: u16,
    answer: impl Fn(&Layout, Req) -> Result<Resp, ServerError> + Clone + Send + Sync + 'static,
) -> Client
where
    Req: DeserializeOwned + 'static,
    Resp: Serialize + Send + 'static,
{
    let nodes = [listener().await, listener().await, listener().await];
    let layout = layout((1..).zip(&nodes).map(|(number, (_, address))| member(number, address.clone())).collect());
    let seed = nodes[0].1.clone();
    for (listener, _) in nodes {
        let (layout, answer) = (layout.clone(), answer.clone());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (layout, answer) = (layout.clone(), answer.clone());
                tokio::spawn(async move {
                    hello::accept(&mut stream).await.unwrap();
                    hello::answer(&mut stream, &Ok(welcome(protocol))).await.unwrap();
                    let budget = ReceiveBudget::new(MAX_MESSAGE_BYTES);
                    serve(stream, Class::Data, &budget, |_, request| ready(answer(&layout, request))).await;
                });
            }
        });
    }
    Client::builder([seed]).timeout(Duration::from_secs(60)).patience(Duration::from_secs(30)).connect().await.unwrap()
}

fn welcome(protocol: u16) -> ServerHello {
    let run = Run { directory: DirectoryId(1), counter: 1, nonce: 1 };
    let node = NodeIdentity { node: NodeId(1), name: "n1".parse().unwrap(), run };
    ServerHello { protocol, cluster: None, node, features: Features::ALL, build: String::new() }
}

fn typed() -> Metadata {
    Metadata::new([("content-type", "text/plain")]).unwrap()
}

/// Answers as a node of 5c3b54d that holds the key `k` with two siblings. The second sibling has a TTL and metadata.
fn answer_as_5c3b54d(layout: &Layout, request: OldRequest) -> OldResponse {
    let sibling = |value: &'static str, counter| {
        let history = History { directory: DirectoryId(1), birth: Birth(1) };
        LiveSibling { value: value.into(), dot: Dot { history, counter }, stamp: Hlc(counter) }
    };
    let (siblings, context) = (vec![sibling("figs", 1), sibling("nuts", 2)], Some("context".into()));
    let got =
        GetReply { siblings, context, deleted: false, clock: Clock::default(), quorum: None, replicas: Vec::new() };
    let got = GetReplyWithExpiry { got, until: vec![None, Some(LATER)] };
    match request {
        OldRequest::GetAnnotated { .. } => {
            OldResponse::GetAnnotated(Ok(GetReplyWithMetadata { got, metadata: vec![Metadata::default(), typed()] }))
        }
        OldRequest::GetOwnLasting { .. } => OldResponse::GetOwnLasting(Ok(got)),
        OldRequest::PutLasting { .. } => {
            let quorum = Quorum::of_write(Level::All, Level::Default, ReplicaCount::DEFAULT).unwrap();
            let (acknowledged, context) = (Tally::default(), Some("written".into()));
            let written =
                PutReply { siblings: 1, context, repeated: false, quorum, acknowledged, replicas: Vec::new() };
            OldResponse::PutLasting(Ok(PutReplyWithExpiry { written, expiry: Expiry::At(LATER) }))
        }
        OldRequest::Keys { request } => {
            OldResponse::Keys(Ok(KeysPage { keys: vec![request.prefix], next: request.after }))
        }
        OldRequest::Buckets {} => OldResponse::Buckets(Ok(vec!["b".parse().unwrap()])),
        OldRequest::Locate { key } => {
            let (token, preference) = (Token::of(&key), layout.preference_list(&key));
            OldResponse::Locate(Ok(Location { token, preference, mode: SiblingMode::Keep, replicas: Vec::new() }))
        }
        OldRequest::Layout {} => OldResponse::Layout(Ok(layout.clone())),
        other => panic!("today's client does not call {other:?}"),
    }
}

#[tokio::test]
async fn reads_from_a_node_of_protocol_1_have_the_expiry_and_metadata_of_each_sibling() {
    let client = cluster(compat::PROTOCOL, |layout, request| Ok(answer_as_5c3b54d(layout, request))).await;
    let bucket = client.bucket("b").unwrap();
    let fetched = bucket.get("k").await.unwrap();
    assert_eq!(fetched.values().collect::<Vec<_>>(), ["figs", "nuts"]);
    assert_eq!((fetched.expires(0), fetched.expires(1)), (None, Some(LATER)));
    assert_eq!((fetched.metadata(0), fetched.metadata(1)), (Metadata::default(), typed()));
    assert_eq!(client.get_replica("n2", "b", "k").await.unwrap().expires(1), Some(LATER));

    let page = bucket.keys().prefix("p").after("pa").await.unwrap();
    assert_eq!(page, KeysPage { keys: vec!["p".into()], next: Some("pa".into()) });
    assert_eq!(client.buckets().await.unwrap(), [bucket.name().clone()]);
    assert_eq!(client.locate("b", "k").await.unwrap().preference.primaries().len(), 3);
}

#[tokio::test]
async fn a_put_reaches_a_node_of_protocol_1_with_all_that_it_can_express() {
    let puts = Arc::new(Mutex::new(Vec::new()));
    let received = Arc::clone(&puts);
    let answer = move |layout: &Layout, request: OldRequest| {
        if let OldRequest::PutLasting { request } = &request {
            received.lock().unwrap().push(request.clone());
        }
        Ok(answer_as_5c3b54d(layout, request))
    };
    let bucket = cluster(compat::PROTOCOL, answer).await.bucket("b").unwrap();
    let stored = bucket.put("k", "figs").await.unwrap();
    assert_eq!(stored.expiry(), Expiry::At(LATER));
    let put = bucket.put("k", "nuts").metadata(typed()).keep_ttl().if_unchanged(stored.context()).w(Level::All);
    let request_id = put.await.unwrap().request();

    let sent = puts.lock().unwrap().pop().unwrap();
    assert_eq!((sent.ttl, sent.condition), (Ttl::Keep, Some(Condition::Unchanged)));
    assert_eq!((sent.put.request, sent.put.w, sent.put.context), (request_id, Level::All, Some("written".into())));
    assert_eq!(sent.put.value.metadata(), Some(&typed()));
    assert_eq!(sent.put.value.until(), None, "5c3b54d would refuse the expiry time that the writer has read");
}

/// Starts a cluster whose nodes fail the first `failures` reads and writes with `failure`. Returns a bucket, and a
/// counter of the attempts.
async fn failing(failures: usize, failure: Result<RequestError, ServerError>) -> (Bucket, Arc<Mutex<usize>>) {
    let attempts = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&attempts);
    let answer = move |layout: &Layout, request: Request| {
        if let Request::Layout { .. } = request {
            return Ok(Response::Layout(Ok(WithOptions::from(layout.clone()))));
        }
        let mut attempts = counted.lock().unwrap();
        *attempts += 1;
        Ok(match request {
            Request::Get { .. } if *attempts > failures => Response::Get(Ok(data::GetReply::default())),
            Request::Get { .. } => Response::Get(Err(failure.clone()?)),
            _ => Response::Put(Err(failure.clone()?)),
        })
    };
    (cluster(PROTOCOLS.newest, answer).await.bucket("b").unwrap(), attempts)
}

fn later_error(effect: Effect) -> RequestError {
    let (kind, message) = ("queue_full".to_owned(), "the queue is full".to_owned());
    RequestError::Other(Box::new(OtherError { kind, message, effect, options: NoOptions {} }))
}

#[tokio::test]
async fn an_error_of_an_unknown_kind_arrives_in_words_and_says_whether_the_write_may_have_happened() {
    for (effect, kind) in
        [(Effect::NothingDone, ErrorKind::Invalid), (Effect::OutcomeUnknown, ErrorKind::OutcomeUnknown)]
    {
        let (bucket, attempts) = failing(usize::MAX, Ok(later_error(effect))).await;
        let error = bucket.put("k", "v").send().await.unwrap_err();
        assert_eq!((error.kind(), error.code(), *attempts.lock().unwrap()), (kind, Some("queue_full"), 1));
        assert!(error.to_string().contains("the queue is full"), "{error}");
        let view = bucket.put("k", "v").await.unwrap_err();
        assert_eq!(matches!(view, ClientError::OutcomeUnknown { .. }), effect == Effect::OutcomeUnknown);
    }
}

#[tokio::test]
async fn another_node_is_tried_if_an_unknown_error_says_so_or_a_node_does_not_understand_the_request() {
    for failure in [Ok(later_error(Effect::TryElsewhere)), Err(refusal("0.1.0", "it requires option 9"))] {
        let (bucket, attempts) = failing(1, failure).await;
        bucket.get("k").await.unwrap();
        assert_eq!(*attempts.lock().unwrap(), 2);
    }
}

#[tokio::test]
async fn a_request_that_no_node_understands_is_unsupported_after_each_node_was_asked_once() {
    let (bucket, attempts) = failing(usize::MAX, Err(refusal("0.1.0", "it requires option 9"))).await;
    let error = bucket.put("k", "v").send().await.unwrap_err();
    assert_eq!((error.kind(), *attempts.lock().unwrap()), (ErrorKind::Unsupported, 3));
    assert!(
        matches!(error.details(), ClientError::Invalid(words) if words.contains("it requires option 9")),
        "{error}"
    );
}

#[tokio::test]
async fn a_write_whose_answer_cannot_be_decoded_may_have_happened() {
    #[derive(Serialize)]
    #[serde(untagged)]
    enum Answer {
        Known(Box<Response>),
        OfUnknownMethod(u8),
    }
    let is_first = Arc::new(AtomicBool::new(true));
    let answer = move |layout: &Layout, request: Request| {
        Ok(match request {
            Request::Layout { .. } => Answer::Known(Response::Layout(Ok(layout.clone().into())).into()),
            _ if is_first.swap(false, Ordering::Relaxed) => Answer::OfUnknownMethod(200),
            _ => Answer::Known(Response::Put(Err(RequestError::Invalid("it is too large".to_owned()))).into()),
        })
    };
    let bucket = cluster(PROTOCOLS.newest, answer).await.bucket("b").unwrap();
    let error = bucket.put("k", "v").send().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
    assert!(error.to_string().contains("cannot decode the answer"), "{error}");
}
