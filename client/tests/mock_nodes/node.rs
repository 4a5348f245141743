//! A mock node: it accepts connections, and answers as its test tells it to.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use futures::FutureExt as _;
use starling_core::clock::{Dot, History};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, ClusterId, DirectoryId, NodeId, Run};
use starling_core::layout::{FirstLayout, Layout, Member};
use starling_core::metadata::Metadata;
use starling_core::name::BucketName;
use starling_core::options::NoOptions;
use starling_core::quorum::{Level, Quorum, ReplicaCount, Tally};
use starling_core::token::PartitionCount;
use starling_proto::bulk::{Bulk, Results};
use starling_proto::connection::{MAX_MESSAGE_BYTES, ReceiveBudget, channel, drive};
use starling_proto::control::ClusterView;
use starling_proto::data::{
    BucketsRequest, DataService, Expiry, GetReply, GetRequest, KeysPage, KeysRequest, Listed, ListingOptions,
    LocateRequest, Location, PutReply, PutReplyOptions, PutRequest, RequestError, SiblingView, WithOptions,
};
use starling_proto::feed::{FeedPage, FeedRequest, FeedsPage, FeedsRequest};
use starling_proto::hello::{self, Class, Features, NodeIdentity, ServerHello};
use starling_proto::index::{IndexReply, IndexRequest, QueryPage, QueryRequest};
use starling_proto::login::Denied;
use starling_proto::range::{RangePage, RangePageOptions, RangeRequest};
use starling_proto::scan::{ScanEntry, ScanPage, ScanRequest};
use starling_proto::table::DynamodbRequest;
use starling_proto::transaction::{SnapshotRequest, TransactOutcome, TransactRequest};
use starling_proto::{CallContext, build_id, compat};
use tarpc::RequestName;
use tarpc::server::{Channel as _, Serve};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::bulk::{Call, Script};
use crate::ring::MockRing;
use crate::transactions::Received;

/// How a node treats requests for data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behaviour {
    Answers,
    /// It accepts connections, but does not answer the handshake.
    IsFrozen,
    /// It accepts requests, but does not answer them.
    IsSilent,
}

/// Denies a call, or lets it pass. It gets the number of the connection, from 0, and the name of the method.
pub type Guard = Arc<dyn Fn(usize, &str) -> Option<Denied> + Send + Sync>;

#[derive(Clone)]
pub struct MockNode {
    pub behaviour: Behaviour,
    pub protocol: u16,
    pub view: Arc<ClusterView>,
    pub ring: Arc<MockRing>,
    /// Notified when the network forgets the open connections: nothing arrives on them any more, and no reset comes.
    pub forgotten: Arc<Notify>,
    pub guard: Guard,
    /// Answers gets and puts, in place of `behaviour`.
    pub script: Option<Script>,
    /// Whether members that the node cannot reach may hold further keys.
    pub lacks_keys: bool,
    /// Passes transactions to the test, which answers them.
    pub transactions: Option<mpsc::Sender<Received>>,
    /// The version and the value of every key in a snapshot. At 0, the keys are missing.
    pub version: Arc<AtomicU64>,
    /// Connections that it has accepted.
    pub connections: Arc<AtomicUsize>,
}

/// A service behind a guard.
#[derive(Clone)]
struct Guarded<S> {
    service: S,
    guard: Guard,
    connection: usize,
}

impl<S: Serve> Serve for Guarded<S> {
    type Req = S::Req;
    type Resp = S::Resp;

    async fn serve(self, context: CallContext, request: S::Req) -> Result<S::Resp, tarpc::ServerError> {
        match (self.guard)(self.connection, request.name()) {
            Some(denied) => Err(denied.into()),
            None => self.service.serve(context, request).await,
        }
    }
}

impl MockNode {
    /// A node that answers, and sees this cluster.
    pub fn new(view: ClusterView) -> MockNode {
        let ring = MockRing::new(view.layout.clone().unwrap());
        MockNode {
            behaviour: Behaviour::Answers,
            protocol: hello::PROTOCOLS.newest,
            view: Arc::new(view),
            ring: Arc::new(ring),
            forgotten: Arc::default(),
            guard: Arc::new(|_, _| None),
            script: None,
            lacks_keys: false,
            transactions: None,
            version: Arc::default(),
            connections: Arc::default(),
        }
    }

    pub async fn serve(self, listener: impl Borrow<TcpListener>) {
        let listener: &TcpListener = listener.borrow();
        while let Ok((stream, _from)) = listener.accept().await {
            tokio::spawn(self.clone().serve_connection(stream));
        }
    }

    async fn serve_connection(self, mut stream: TcpStream) {
        if self.behaviour == Behaviour::IsFrozen {
            std::future::pending::<()>().await;
        }
        let class = hello::accept(&mut stream).await.unwrap().class;
        let run = Run { directory: DirectoryId(1), counter: 1, nonce: 1 };
        let node = NodeIdentity { node: NodeId(1), name: self.view.seen_by.clone(), run };
        let (features, build) = (Features::ALL, build_id().to_owned());
        let accepted = ServerHello { protocol: self.protocol, cluster: None, node, features, build };
        hello::answer(&mut stream, &Ok(accepted)).await.unwrap();
        let (budget, forgotten) = (ReceiveBudget::new(MAX_MESSAGE_BYTES), Arc::clone(&self.forgotten));
        let (guard, connection) = (Arc::clone(&self.guard), self.connections.fetch_add(1, Ordering::Relaxed));
        let mut served = match class {
            Class::Control if self.protocol == compat::PROTOCOL => {
                let service =
                    tarpc::server::serve(move |_, request| async move { Ok(self.answer_as_5c3b54d(&request)) });
                drive(channel(stream, class, &budget).execute(service)).boxed()
            }
            Class::Control => {
                let service = tarpc::server::serve(move |_, request| async move { Ok(self.answer_control(&request)) });
                let guarded = Guarded { service, guard, connection };
                drive(channel(stream, class, &budget).execute(guarded)).boxed()
            }
            _ => {
                let guarded = Guarded { service: DataService::serve(self), guard, connection };
                drive(channel(stream, class, &budget).execute(guarded)).boxed()
            }
        };
        tokio::select! {
            () = &mut served => {}
            () = forgotten.notified() => std::future::pending().await,
        }
    }

    async fn follow_script(&self, call: Call) -> Result<Results<()>, RequestError> {
        match self.script.as_ref().expect("a test of bulk calls has a script")(call) {
            Some(answer) => answer,
            None => std::future::pending().await,
        }
    }

    /// Refuses a page that may be incomplete, unless the request allows it.
    async fn check_page(&self, allow_incomplete: bool) -> Result<ListingOptions, RequestError> {
        if self.lacks_keys && !allow_incomplete {
            return Err(RequestError::Incomplete("members are unreachable".to_owned()));
        }
        self.respond(ListingOptions { may_be_incomplete: self.lacks_keys }).await
    }

    async fn respond<T>(&self, answer: T) -> Result<T, RequestError> {
        match self.behaviour {
            Behaviour::Answers => Ok(answer),
            Behaviour::IsFrozen | Behaviour::IsSilent => std::future::pending().await,
        }
    }
}

pub fn member(number: u64, address: String) -> Member {
    Member {
        node: NodeId(number),
        directory: DirectoryId(number),
        name: format!("n{number}").parse().unwrap(),
        zone: "z".parse().unwrap(),
        weight: 1,
        address,
    }
}

pub fn layout(members: Vec<Member>) -> Layout {
    Layout::first(FirstLayout {
        cluster: ClusterId(1),
        partitions: PartitionCount::try_from(8).unwrap(),
        replicas: ReplicaCount::DEFAULT,
        members,
        buckets: BTreeMap::new(),
    })
    .unwrap()
}

pub fn view(layout: Layout) -> ClusterView {
    ClusterView { seen_by: "n1".parse().unwrap(), layout: Some(layout), peers: Vec::new() }
}

pub async fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

impl DataService for MockNode {
    async fn get(self, context: CallContext, get: GetRequest) -> Result<GetReply, RequestError> {
        if self.script.is_some() {
            return self.get_many(context, vec![get].into()).await?.body.remove(0);
        }
        self.respond(GetReply::default()).await
    }

    async fn put(self, context: CallContext, put: PutRequest) -> Result<PutReply, RequestError> {
        if self.script.is_some() {
            return self.put_many(context, vec![put].into()).await?.body.remove(0);
        }
        self.respond(()).await?;
        Err(RequestError::NotServing("a mock stores nothing".to_owned()))
    }

    async fn layout(self, _: CallContext, _: NoOptions) -> Result<WithOptions<Layout>, RequestError> {
        Ok(WithOptions::from(self.view.layout.clone().unwrap()))
    }

    async fn keys(self, _: CallContext, request: KeysRequest) -> Result<Listed<KeysPage>, RequestError> {
        let options = self.check_page(request.options.allow_incomplete).await?;
        Ok(Listed { body: KeysPage { keys: Vec::new(), next: None }, options })
    }

    async fn buckets(self, _: CallContext, request: BucketsRequest) -> Result<Listed<Vec<BucketName>>, RequestError> {
        Ok(Listed { body: Vec::new(), options: self.check_page(request.options.allow_incomplete).await? })
    }

    async fn get_many(
        self,
        _: CallContext,
        gets: Bulk<GetRequest>,
    ) -> Result<WithOptions<Results<GetReply>>, RequestError> {
        let keys = gets.body.iter().map(|get| get.key.clone()).collect();
        let results = self
            .follow_script(Call {
                keys,
                ids: Vec::new(),
                bytes: 0,
                has_first_attempt: false,
                has_retry: false,
                has_receipt_only: false,
                keeps_receipt: false,
                primaries: gets.body.iter().map(|get| get.pr).collect(),
            })
            .await?;
        let reply = |get: GetRequest| GetReply { context: Some(get.key.key().clone()), ..GetReply::default() };
        let replies = results.into_iter().zip(gets.body).map(|(result, get)| result.map(|()| reply(get)));
        Ok(replies.collect::<Vec<_>>().into())
    }

    async fn put_many(
        self,
        _: CallContext,
        puts: Bulk<PutRequest>,
    ) -> Result<WithOptions<Results<PutReply>>, RequestError> {
        let (keys, ids) = puts.body.iter().map(|put| (put.key.clone(), put.request_id)).unzip();
        let bytes = puts.body.iter().map(|put| put.value.size()).sum();
        let has_first_attempt = puts.body.iter().any(|put| put.options.first_attempt);
        let has_retry = puts.body.iter().any(|put| put.options.is_retry);
        let has_receipt_only = puts.body.iter().any(|put| put.options.receipt_only);
        let keeps_receipt = puts.body.iter().any(|put| put.options.keeps_receipt);
        let primaries = puts.body.iter().map(|put| put.pw).collect();
        let call = Call { keys, ids, bytes, has_first_attempt, has_retry, has_receipt_only, keeps_receipt, primaries };
        let results = self.follow_script(call).await?;
        let reply = |()| PutReply {
            siblings: 1,
            context: None,
            repeated: false,
            expiry: Expiry::Never,
            quorum: Quorum::of_write(Level::All, Level::All, ReplicaCount::DEFAULT).unwrap(),
            acknowledged: Tally { primaries: 3, fallbacks: 0 },
            replicas: Vec::new(),
            options: PutReplyOptions { number: Some(1), ..PutReplyOptions::default() },
        };
        Ok(results.into_iter().map(|result| result.map(reply)).collect::<Vec<_>>().into())
    }

    async fn transact(
        self,
        _: CallContext,
        request: TransactRequest,
    ) -> Result<WithOptions<TransactOutcome>, RequestError> {
        let (reply, answered) = oneshot::channel();
        self.transactions.unwrap().send(Received { request, reply, forgotten: self.forgotten }).await.unwrap();
        let Ok(answer) = answered.await else { return std::future::pending().await };
        answer.map(WithOptions::from)
    }

    async fn dynamodb(self, _: CallContext, request: DynamodbRequest) -> Result<WithOptions<Bytes>, RequestError> {
        Ok(request.body.into())
    }

    async fn snapshot(
        self,
        _: CallContext,
        request: SnapshotRequest,
    ) -> Result<WithOptions<Vec<GetReply>>, RequestError> {
        let counter = self.version.load(Ordering::Relaxed);
        let sibling = SiblingView {
            value: counter.to_string().into(),
            dot: Dot { history: History { directory: DirectoryId(1), birth: Birth(1) }, counter },
            stamp: Hlc::default(),
            expires: None,
            metadata: Metadata::default(),
            options: NoOptions {},
        };
        let siblings = if counter == 0 { Vec::new() } else { vec![sibling] };
        self.respond(vec![GetReply { siblings, ..GetReply::default() }; request.keys.len()].into()).await
    }

    async fn scan(self, _: CallContext, request: ScanRequest) -> Result<ScanPage, RequestError> {
        Ok(ScanPage { options: self.check_page(request.options.allow_incomplete).await?, ..ScanPage::default() })
    }

    /// A node that lacks keys has a complete page with the key `g/1`, and then an incomplete page with `g/2`.
    async fn range(self, _: CallContext, request: RangeRequest) -> Result<RangePage, RequestError> {
        if !self.lacks_keys {
            return self.respond(RangePage::default()).await;
        }
        let page = |key: &'static str, may_be_incomplete: bool| RangePage {
            entries: vec![ScanEntry { key: key.into(), ..ScanEntry::default() }],
            count: 1,
            next: (!may_be_incomplete).then(|| key.into()),
            options: RangePageOptions { may_be_incomplete: Some(may_be_incomplete) },
        };
        if request.range.after.is_none() {
            return Ok(page("g/1", false));
        }
        self.check_page(request.options.allow_incomplete).await?;
        Ok(page("g/2", true))
    }

    async fn query(self, _: CallContext, request: QueryRequest) -> Result<QueryPage, RequestError> {
        Ok(QueryPage { options: self.check_page(request.options.allow_incomplete).await?, ..QueryPage::default() })
    }

    async fn indexes(self, _: CallContext, _: IndexRequest) -> Result<IndexReply, RequestError> {
        unreachable!("no test calls this")
    }

    async fn feed(self, _: CallContext, _: FeedRequest) -> Result<FeedPage, RequestError> {
        unreachable!("no test calls this")
    }

    async fn feeds(self, _: CallContext, _: FeedsRequest) -> Result<WithOptions<Vec<Option<FeedsPage>>>, RequestError> {
        unreachable!("no test calls this")
    }

    async fn locate(self, _: CallContext, _: LocateRequest) -> Result<WithOptions<Location>, RequestError> {
        unreachable!("no test calls this")
    }
}
