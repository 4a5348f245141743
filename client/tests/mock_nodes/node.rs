//! A mock node: it accepts connections, and answers as its test tells it to.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt as _;
use starling_core::access::Accounts;
use starling_core::change::Change;
use starling_core::clock::Clock;
use starling_core::ids::{ClusterId, DirectoryId, NodeId, Run};
use starling_core::layout::{FirstLayout, Layout, LayoutChecksum, Member};
use starling_core::name::{BucketName, NodeName, ObjectKey};
use starling_core::quorum::ReplicaCount;
use starling_core::ring::{Entry, Epoch};
use starling_core::settings::{Registers, Settings};
use starling_core::token::{Partition, PartitionCount};
use starling_proto::access::{AccessError, AccessReply, AccessRequest, KeySummaries, OidcLogin, SecurityOffer, Whoami};
use starling_proto::connection::{MAX_MESSAGE_BYTES, ReceiveBudget, channel, drive};
use starling_proto::control::{
    BusiestKeys, ClusterView, Committed, ControlError, ControlService, DrainStatus, ForceRemove, ForceRemoved, Init,
    InjectedFaults, NodeMetrics, NodeStatus, PeerHealth, PeerProbe, PeerView, Plan, ProcessUsage, RebuildProgress,
    RefusedWrites, Registration, RegistrationError, RepairProgress, RepairScope, RestoreCopies, RestoredCopies,
    SettingsChange, SilencedConnections, Tombstones, Transfers, Transition, VerifiedPage,
};
use starling_proto::data::{
    DataService, Get, GetReply, GetReplyWithExpiry, GetReplyWithMetadata, Keys, KeysPage, Location, Put, PutIf,
    PutLasting, PutReply, PutReplyWithExpiry, PutWithTtl, RequestError,
};
use starling_proto::hello::{self, Class, Features, NodeIdentity, ServerHello};
use starling_proto::login::Denied;
use starling_proto::problems::NodeProblem;
use starling_proto::trace::Span;
use starling_proto::{BUILD, CallContext};
use tarpc::RequestName;
use tarpc::server::{Channel as _, Serve};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::ring::MockRing;

/// How a node treats requests for data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Behaviour {
    Answers,
    /// It accepts connections, but does not answer the handshake.
    IsFrozen,
    /// It accepts requests, but does not answer them.
    IsSilent,
    /// It cannot read its own copy of the key.
    IsDamaged,
    /// It says that the request is not valid.
    Rejects,
}

/// Denies a call, or lets it pass. It gets the number of the connection, from 0, and the name of the method.
pub type Guard = Arc<dyn Fn(usize, &str) -> Option<Denied> + Send + Sync>;

#[derive(Clone)]
pub struct MockNode {
    pub behaviour: Behaviour,
    pub view: Arc<ClusterView>,
    pub ring: Arc<MockRing>,
    /// Notified when the network forgets the open connections: nothing arrives on them any more, and no reset comes.
    pub forgotten: Arc<Notify>,
    pub guard: Guard,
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
            view: Arc::new(view),
            ring: Arc::new(ring),
            forgotten: Arc::default(),
            guard: Arc::new(|_, _| None),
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
        let (features, build) = (Features::ALL, BUILD.to_owned());
        let accepted = ServerHello { protocol: 1, cluster: None, node, features, build };
        hello::answer(&mut stream, &Ok(accepted)).await.unwrap();
        let (budget, forgotten) = (ReceiveBudget::new(MAX_MESSAGE_BYTES), Arc::clone(&self.forgotten));
        let (guard, connection) = (Arc::clone(&self.guard), self.connections.fetch_add(1, Ordering::Relaxed));
        let mut served = match class {
            Class::Control => {
                let guarded = Guarded { service: ControlService::serve(self), guard, connection };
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

    async fn respond<T>(&self, answer: T) -> Result<T, RequestError> {
        match self.behaviour {
            Behaviour::Answers => Ok(answer),
            Behaviour::IsFrozen | Behaviour::IsSilent => std::future::pending().await,
            Behaviour::IsDamaged => Err(RequestError::Internal("a record is damaged".to_owned())),
            Behaviour::Rejects => Err(RequestError::Invalid("too many siblings".to_owned())),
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
    async fn get_lasting(self, _: CallContext, _: Get) -> Result<GetReplyWithExpiry, RequestError> {
        let (siblings, context, clock, replicas) = (Vec::new(), None, Clock::default(), Vec::new());
        let got = GetReply { siblings, context, deleted: false, clock, quorum: None, replicas };
        self.respond(GetReplyWithExpiry { got, until: Vec::new() }).await
    }

    async fn get_annotated(self, context: CallContext, get: Get) -> Result<GetReplyWithMetadata, RequestError> {
        self.get_lasting(context, get).await.map(GetReplyWithMetadata::from)
    }

    async fn put_lasting(self, _: CallContext, _: PutLasting) -> Result<PutReplyWithExpiry, RequestError> {
        self.respond(()).await?;
        Err(RequestError::NotServing("a mock stores nothing".to_owned()))
    }

    async fn layout(self, _: CallContext) -> Result<Layout, RequestError> {
        Ok(self.view.layout.clone().unwrap())
    }

    async fn get(self, _: CallContext, _: Get) -> Result<GetReply, RequestError> {
        unreachable!("no test calls this")
    }

    async fn get_own(self, _: CallContext, _: ObjectKey) -> Result<GetReply, RequestError> {
        unreachable!("no test calls this")
    }

    async fn keys(self, _: CallContext, _: Keys) -> Result<KeysPage, RequestError> {
        unreachable!("no test calls this")
    }

    async fn buckets(self, _: CallContext) -> Result<Vec<BucketName>, RequestError> {
        unreachable!("no test calls this")
    }

    async fn locate(self, _: CallContext, _: ObjectKey) -> Result<Location, RequestError> {
        unreachable!("no test calls this")
    }

    async fn put(self, _: CallContext, _: Put) -> Result<PutReply, RequestError> {
        unreachable!("no test calls this")
    }

    async fn put_for(self, _: CallContext, _: PutWithTtl) -> Result<PutReply, RequestError> {
        unreachable!("no test calls this")
    }

    async fn get_own_lasting(self, _: CallContext, _: ObjectKey) -> Result<GetReplyWithExpiry, RequestError> {
        unreachable!("no test calls this")
    }

    async fn put_for_good(self, _: CallContext, _: Put) -> Result<PutReply, RequestError> {
        unreachable!("no test calls this")
    }

    async fn put_if(self, _: CallContext, _: PutIf) -> Result<PutReply, RequestError> {
        unreachable!("no test calls this")
    }
}

impl ControlService for MockNode {
    async fn cluster(self, _: CallContext) -> ClusterView {
        ClusterView::clone(&self.view)
    }

    async fn log(self, _: CallContext, after: Epoch) -> Result<Vec<Entry>, ControlError> {
        Ok(self.ring.log(after))
    }

    async fn stage(self, _: CallContext, changes: Vec<Change>) -> Result<Plan, ControlError> {
        self.ring.stage(changes)
    }

    async fn unstage(self, _: CallContext) -> Result<Vec<Change>, ControlError> {
        Ok(self.ring.unstage())
    }

    async fn commit(self, _: CallContext, plan: LayoutChecksum) -> Result<Committed, ControlError> {
        self.ring.commit(plan)
    }

    async fn transition(self, _: CallContext) -> Result<Transition, ControlError> {
        Ok(self.ring.transition())
    }

    async fn status(self, _: CallContext) -> NodeStatus {
        unreachable!("no test calls this")
    }

    async fn init(self, _: CallContext, _: Init) -> Result<Layout, ControlError> {
        unreachable!("no test calls this")
    }

    async fn candidate(self, _: CallContext, _: ClusterId) -> Result<Member, ControlError> {
        unreachable!("no test calls this")
    }

    async fn adopt(self, _: CallContext, _: Layout) -> Result<LayoutChecksum, ControlError> {
        unreachable!("no test calls this")
    }

    async fn layout(self, _: CallContext) -> Option<Layout> {
        unreachable!("no test calls this")
    }

    async fn plan(self, _: CallContext) -> Result<Option<Plan>, ControlError> {
        unreachable!("no test calls this")
    }

    async fn transfers(self, _: CallContext) -> Transfers {
        unreachable!("no test calls this")
    }

    async fn repair(self, _: CallContext, _: RepairScope) -> Result<u64, ControlError> {
        unreachable!("no test calls this")
    }

    async fn repairing(self, _: CallContext, _: u64) -> Option<RepairProgress> {
        unreachable!("no test calls this")
    }

    async fn verify(self, _: CallContext, _: Partition) -> Result<VerifiedPage, ControlError> {
        unreachable!("no test calls this")
    }

    async fn register(self, _: CallContext, _: Registration) -> Result<NodeId, RegistrationError> {
        unreachable!("no test calls this")
    }

    async fn filling(self, _: CallContext) -> RebuildProgress {
        unreachable!("no test calls this")
    }

    async fn tombstones(self, _: CallContext) -> Result<Tombstones, ControlError> {
        unreachable!("no test calls this")
    }

    async fn settings(self, _: CallContext) -> Settings {
        unreachable!("no test calls this")
    }

    async fn set(self, _: CallContext, _: SettingsChange) -> Result<Registers, ControlError> {
        unreachable!("no test calls this")
    }

    async fn force_plan(self, _: CallContext, _: BTreeSet<NodeName>) -> Result<Plan, ControlError> {
        unreachable!("no test calls this")
    }

    async fn force(self, _: CallContext, _: ForceRemove) -> Result<ForceRemoved, ControlError> {
        unreachable!("no test calls this")
    }

    async fn drain(self, _: CallContext, _: bool) -> DrainStatus {
        unreachable!("no test calls this")
    }

    async fn vitals(self, _: CallContext) -> NodeMetrics {
        unreachable!("no test calls this")
    }

    async fn reach(self, _: CallContext) -> Vec<PeerProbe> {
        unreachable!("no test calls this")
    }

    async fn silence(self, _: CallContext, _: SilencedConnections) -> Result<(), ControlError> {
        unreachable!("no test calls this")
    }

    async fn peer_health(self, _: CallContext) -> BTreeMap<NodeId, PeerHealth> {
        unreachable!("no test calls this")
    }

    async fn refused_writes(self, _: CallContext) -> Vec<RefusedWrites> {
        unreachable!("no test calls this")
    }

    async fn process_usage(self, _: CallContext) -> ProcessUsage {
        unreachable!("no test calls this")
    }

    async fn displaced_nodes(self, _: CallContext) -> Vec<PeerView> {
        unreachable!("no test calls this")
    }

    async fn http_address(self, _: CallContext) -> Option<SocketAddr> {
        unreachable!("no test calls this")
    }

    async fn busiest_keys(self, _: CallContext) -> BusiestKeys {
        unreachable!("no test calls this")
    }

    async fn spans(self, _: CallContext, _: u128) -> Vec<Span> {
        unreachable!("no test calls this")
    }

    async fn trouble(self, _: CallContext, _: Option<InjectedFaults>) -> Result<InjectedFaults, ControlError> {
        unreachable!("no test calls this")
    }

    async fn take_place(self, _: CallContext) -> Result<DirectoryId, ControlError> {
        unreachable!("no test calls this")
    }

    async fn register_confirmed(self, _: CallContext, _: Registration) -> Result<NodeId, RegistrationError> {
        unreachable!("no test calls this")
    }

    async fn reaped_since(self, _: CallContext, _: Epoch) -> Result<BTreeSet<Partition>, ControlError> {
        unreachable!("no test calls this")
    }

    async fn restore_copies(self, _: CallContext, _: RestoreCopies) -> Result<RestoredCopies, ControlError> {
        unreachable!("no test calls this")
    }

    async fn whoami(self, _: CallContext) -> Whoami {
        unreachable!("no test calls this")
    }

    async fn oidc_login(self, _: CallContext) -> Option<OidcLogin> {
        unreachable!("no test calls this")
    }

    async fn accounts(self, _: CallContext) -> Result<Accounts, AccessError> {
        unreachable!("no test calls this")
    }

    async fn change_access(self, _: CallContext, _: AccessRequest) -> Result<AccessReply, AccessError> {
        unreachable!("no test calls this")
    }

    async fn keyrings(self, _: CallContext) -> Result<KeySummaries, AccessError> {
        unreachable!("no test calls this")
    }

    async fn exchange_security(self, _: CallContext, _: SecurityOffer) -> Result<SecurityOffer, AccessError> {
        unreachable!("no test calls this")
    }

    async fn problems(self, _: CallContext) -> Vec<NodeProblem> {
        unreachable!("no test calls this")
    }

    async fn prepare_restored(self, _: CallContext, _: Vec<Entry>) -> Result<(), ControlError> {
        unreachable!("no test calls this")
    }
}
