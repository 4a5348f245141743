//! Index builds and the removal of retained entries (R42), on one replica with two mock peers and a paused clock.

#[path = "../../../tests/paused_clock/mod.rs"]
mod paused_clock;

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::ids::{ClusterId, DirectoryId, NodeId, RequestId};
use starling_core::index::{BucketIndexes, Definition, IndexId, Source, Term};
use starling_core::layout::{FirstLayout, Layout, Member};
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::{Object, Value};
use starling_core::pacing::Urgency;
use starling_core::quorum::ReplicaCount;
use starling_core::ring::{Epoch, Ring};
use starling_core::strict::{Attempt, Ballot, Change, Held, Moment, Precondition, Register, Vote, Write};
use starling_core::token::PartitionCount;
use starling_core::wall::WallTime;
use starling_gossip::{Announcement, GossipRun, Peer, View};
use starling_proto::connection::{MAX_LARGE_BYTES, ReceiveBudget};
use starling_proto::hello::Class;
use starling_proto::liveness::{Liveness, WhenIdle};
use starling_proto::network::{BoxedStream, Network};
use starling_proto::peer::{PeerServiceRequest, PeerServiceResponse, spawn_client};
use starling_storage::{Identity, IndexWork, MemoryDisk, MemoryEngine, Store, Writer};
use tokio::sync::{RwLock, watch};
use tokio::time::{sleep, timeout};

use self::paused_clock::PausedClock;
use super::retained::BACKLOG_ENTRIES;
use crate::cluster::link::Link;
use crate::config::{Config, Settings};
use crate::lifecycle::gossip_parts;
use crate::node::Node;
use crate::runtime::environment::{Blocking, Environment, Unfinished, Work};

const ID: IndexId = IndexId(7);
const EPOCH: Epoch = Epoch(1);
/// The clock is paused, so this time passes only while all tasks wait.
const TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::test(start_paused = true)]
async fn a_build_retains_the_chosen_term_that_an_undecided_write_has_replaced() {
    let replica = TestReplica::start().await;
    assert!(replica.retained().is_empty());
    replica.build().await;
    assert_eq!(replica.retained(), [term("red")]);
    replica.clean_up().await;
    assert_eq!(replica.retained(), [term("red")], "the replica still lacks the chosen state");
    replica.accept(3, "red").await;
    replica.clean_up().await;
    assert!(replica.retained().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_rejected_read_does_not_fail_the_step_of_a_build() {
    let replica = TestReplica::start().await;
    let all_permits: Vec<_> = std::iter::from_fn(|| replica.node.admission.admit(0).ok()).collect();
    let refused = || replica.node.counters.snapshot()["requests_refused"];
    let before = refused();
    tokio::join!(replica.build(), async {
        wait_until(|| refused() > before).await;
        assert_eq!(replica.node.indexes.stuck_build(), None);
        drop(all_permits);
    });
    assert_eq!(replica.retained(), [term("red")]);
}

#[tokio::test(start_paused = true)]
async fn only_a_backlog_is_removed_without_waiting_for_other_background_work() {
    let replica = TestReplica::start().await;
    replica.build().await;
    let store = &replica.node.cluster.store;
    let mut transfer =
        pin!(store.in_batches(Urgency::Routine, vec![(); store.room_for_pages()], |_| pending::<Vec<()>>()));
    assert!(timeout(TIMEOUT, &mut transfer).await.is_err());
    replica.retain_obsolete_terms(1).await;
    assert!(timeout(TIMEOUT, replica.clean_up()).await.is_err());
    replica.retain_obsolete_terms(BACKLOG_ENTRIES).await;
    timeout(TIMEOUT, replica.clean_up()).await.unwrap();
    assert_eq!(replica.retained(), [term("red")]);
}

#[tokio::test(start_paused = true)]
async fn a_full_writer_queue_does_not_end_a_pass() {
    let replica = TestReplica::start().await;
    replica.retain_obsolete_terms(BACKLOG_ENTRIES).await;
    let _paused = replica.writers.write().await;
    let enqueue = || replica.node.cluster.store.index_many(EPOCH, ID, vec![(replica.key.clone(), IndexWork::Build)]);
    // Fill the queue. While the writers are paused, only a refused job gets an answer.
    while enqueue().now_or_never().is_none() {
        tokio::task::yield_now().await;
    }
    let turn = timeout(TIMEOUT, replica.node.indexes.take_turn(bucket(), ID, None)).await;
    assert_eq!(turn.unwrap(), Ok((BACKLOG_ENTRIES, None)));
}

struct TestReplica {
    node: Arc<Node>,
    key: ObjectKey,
    /// The write lock pauses the storage writers.
    writers: Arc<RwLock<()>>,
    _clock: PausedClock,
}

impl TestReplica {
    /// `red` is chosen, then only this replica accepts `blue`, and then the index is defined.
    async fn start() -> TestReplica {
        let (_clock, writers) = (PausedClock::install(), Arc::default());
        let node = start_node(&writers).await;
        let key = ObjectKey::new(bucket(), "k").unwrap();
        let replica = TestReplica { node, key, writers, _clock };
        replica.accept(1, "red").await;
        replica.accept(2, "blue").await;
        let index = Definition { name: "i".parse().unwrap(), id: ID, source: Source::of_fields(["c"]).unwrap() };
        let indexes = BucketIndexes { revision: 1, definitions: vec![index] };
        replica.node.cluster.store.learn_indexes(&[(bucket(), indexes)]).unwrap();
        replica
    }

    async fn accept(&self, round: u64, colour: &str) {
        let store = &self.node.cluster.store;
        assert_eq!(store.accept_proposal(EPOCH, self.key.clone(), state(round, colour), vote(round)).await, Ok(Ok(())));
    }

    async fn build(&self) {
        tokio::select! {
            () = Box::pin(self.node.indexes.build_all()) => {}
            () = wait_until(|| self.node.indexes.running_builds() == 0) => {}
        }
    }

    async fn clean_up(&self) {
        self.node.indexes.take_turn(bucket(), ID, None).await.unwrap();
    }

    async fn retain_obsolete_terms(&self, count: usize) {
        let work = (0..count).map(|number| (self.key.clone(), IndexWork::Retain(term(&number.to_string()))));
        self.node.cluster.store.index_many(EPOCH, ID, work.collect()).await.into_iter().for_each(Result::unwrap);
    }

    fn retained(&self) -> Vec<Term> {
        let entries = self.node.cluster.store.retained_entries(&bucket(), ID, None).unwrap();
        entries.into_iter().map(|entry| entry.term).collect()
    }
}

/// Starts n1 of three members, without a server or background services.
async fn start_node(pause: &Arc<RwLock<()>>) -> Arc<Node> {
    let flags = std::iter::once(("name".to_owned(), "n1".to_owned()));
    let config = Config::from_settings(&Settings::collect(None, std::iter::empty(), flags)).unwrap();
    let environment =
        Environment { network: Arc::new(Machine), blocking: Arc::new(Machine), ..Environment::production() };
    let identity = Identity { name: config.name.clone(), node: NodeId(1), directory: DirectoryId(101) };
    let engine = Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let (store, writers) = Store::open_driven(engine, identity, config.store).unwrap();
    writers.into_iter().for_each(|writer| drop(tokio::spawn(drive(writer, Arc::clone(pause)))));
    let layout = Layout::first(FirstLayout {
        cluster: ClusterId(1),
        partitions: PartitionCount::try_from(32).unwrap(),
        replicas: ReplicaCount::DEFAULT,
        members: (1..=3).map(member).collect(),
        buckets: BTreeMap::new(),
    });
    store.adopt_log(&[Ring::first_entry(layout.unwrap())]).unwrap();
    let (_, own) = gossip_parts(&config, &store, &environment).await.unwrap();
    let (_, gossip) = watch::channel(Arc::new(all_alive(&own)));
    let node = Node::new(config, environment, Arc::new(store), gossip, None);
    node.cluster.clone().introduce().await;
    for peer in [2, 3].map(member) {
        for class in [Class::Bulk, Class::Peer] {
            connect(&node.cluster.links.add(&peer, class).unwrap(), own.run.nonce);
        }
    }
    node
}

async fn drive(mut writer: Writer, pause: Arc<RwLock<()>>) {
    while let Some(jobs) = writer.next().await {
        let _running = pause.read().await;
        let prepared = writer.prepare(jobs);
        writer.commit(prepared);
    }
}

fn member(number: u64) -> Member {
    let (name, zone) = (format!("n{number}").parse().unwrap(), "default".parse().unwrap());
    let (node, directory) = (NodeId(number), DirectoryId(100 + number));
    Member { node, directory, name, zone, weight: 1, address: format!("127.0.0.1:{number}") }
}

fn all_alive(own: &Announcement) -> View {
    let peer = |Member { node, name, directory, address, .. }| {
        let mut announcement = Announcement { name, ..own.clone() };
        announcement.run.directory = directory;
        let (run, since) = (GossipRun { generation: 1, gossip: address.parse().unwrap() }, Instant::now().into());
        (node, Peer { node, run, announcement: Arc::new(announcement), alive: true, was_alive: true, since })
    };
    View { peers: (1..=3).map(member).map(peer).collect(), ..View::default() }
}

fn connect(link: &Link, run: u64) {
    let ((near, far), class) = (tokio::io::duplex(1 << 20), link.class);
    let (client, calls) = spawn_client(near, class);
    tokio::spawn(calls);
    tokio::spawn(async move {
        let handle = |_context, request| Box::pin(answer(request));
        starling_proto::calls::server::serve(far, class, &ReceiveBudget::new(MAX_LARGE_BYTES), handle).await;
    });
    link.connect(client, &Liveness::new(WhenIdle::Sleep), run);
}

/// The peers have written `red` back in round 3, and the replica has missed that round.
async fn answer(request: PeerServiceRequest) -> Result<PeerServiceResponse, tarpc::ServerError> {
    let (red, ballot) = (state(3, "red"), vote(3).ballot);
    Ok(match request {
        PeerServiceRequest::StrictRead { .. } => {
            let held = Held { ballot, object: Some(red), vote: Some(vote(3)), prepared: ballot };
            PeerServiceResponse::StrictRead(Ok(Ok(held)).into())
        }
        other => panic!("a strict read does not call {other:?}"),
    })
}

fn bucket() -> BucketName {
    "b".parse::<BucketName>().unwrap().with_type(BucketType::Strict)
}

fn term(colour: &str) -> Term {
    Term::of(&[colour.into()])
}

fn vote(round: u64) -> Vote {
    Vote { ballot: Ballot::default().next_in(EPOCH).unwrap().plus(round), needed: 2 }
}

fn state(round: u64, colour: &str) -> Object {
    let (date, request) = (WallTime(1_000_000), RequestId(round.into()));
    let moment = Moment { now: date, retry_window: TIMEOUT, lapsed: None };
    let mut register = Register::open(BucketType::Strict, &Object::default(), moment).unwrap();
    let change = Change::Set(Value::live(format!(r#"{{"c":"{colour}"}}"#).into()));
    register.apply(&Write { request, date, attempt: Attempt::First, precondition: Precondition::default(), change });
    register.into_object(vote(round).ballot)
}

async fn wait_until(is_true: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed() < TIMEOUT, "the condition never became true");
        sleep(Duration::from_millis(1)).await;
    }
}

/// An environment without threads or a network.
struct Machine;

impl Blocking for Machine {
    fn run(&self, work: Work) -> BoxFuture<'_, Result<(), Unfinished>> {
        ready(()).map(|()| work()).map(Ok).boxed()
    }
}

impl Network for Machine {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        async { Err(io::ErrorKind::ConnectionRefused.into()) }.boxed()
    }
}
