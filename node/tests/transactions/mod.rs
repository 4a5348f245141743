//! Transactions in states that need exact timing. All tests run in paused time.

mod distant_proposers;
mod stretched;

use std::time::Duration;

use futures::future::join_all;
use starling_client::ControlClient;
use starling_core::ids::{NodeId, RequestId};
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Value;
use starling_core::options::NoOptions;
use starling_core::strict::Change;
use starling_core::transaction::{Action, AttemptId, Fate, Owner, Reply, Step};
use starling_proto::calls::client;
use starling_proto::data::{PutRequest, RequestError};
use starling_proto::hello::{Class, Hello, NodeIdentity};
use starling_proto::network::dial;
use starling_proto::peer::{PeerClient, PeerServiceRequest, PeerServiceResponse};
use starling_proto::strict::{Command, Decision, Propose};
use starling_proto::trace::Trace;
use starling_proto::transaction::{ActionKind, ActionRequest, KEY_BUSY, TransactOutcome, TransactRequest};
use starling_proto::{call_within, deadline_in};
use starling_storage::{MemoryDisk, StoreLimits};
use tokio::time::timeout;

use crate::paused_clock::PausedClock;
use crate::{NOON, Started, TIMEOUT, TestCluster, address, see_each_other, stop, wait_until};

const COMMITTED: TransactOutcome = TransactOutcome::Committed { repeated: false };
/// The wall clock stands still, so this attempt stays too young for the sweepers.
const ATTEMPT: AttemptId = AttemptId { date: NOON, nonce: 1 };

#[tokio::test(start_paused = true)]
async fn the_first_transaction_commits_although_a_member_has_been_down_since_the_start() {
    let (_clock, cluster) = (PausedClock::install(), TestCluster::default());
    let disks = [(); 3].map(|()| MemoryDisk::default());
    let keys = [key("figs"), key("tea")];
    let members = start(&cluster, &disks).await;
    let members = restart(&cluster, members, &disks[..2]).await;
    for member in &members {
        assert_eq!(add_one(member, &keys).await, Ok(COMMITTED));
    }
    assert_eq!(value_of(&cluster, &keys[0]).await, "2");
}

#[tokio::test(start_paused = true)]
async fn a_resolve_succeeds_although_a_full_disk_refuses_a_write_of_the_same_round() {
    let (_clock, cluster) = (PausedClock::install(), TestCluster::default());
    let disks = [(); 2].map(|()| MemoryDisk::default());
    let members = start(&cluster, &disks).await;
    let (node, peer) = (&members[0].node, connect_as_n2(&cluster).await);
    let held = find_key(&members[0], "a", |primaries| primaries[0] == NodeId(1));
    let action = Action { change: Some(Change::Set(Value::live("committed".into()))), ..Action::default() };
    let prepare = Step::Prepare { owner: owner(key("home")), request: new_id(), action };
    let Reply::Prepared(ballot) = take_step(&peer, &held, prepare).await else { panic!("the key is not prepared") };

    let mut put = PutRequest::new(held.clone(), Value::live("refused".into()), new_id());
    put.options.first_attempt = true;
    let request = node.coordinator.request(Trace::random(), deadline_in(TIMEOUT)).unwrap();
    let resolve = async {
        // The put now waits at the proposer, and joins the next round.
        wait_for_all(&members[..1], |member| member.node.counters.snapshot()["transaction_conflicts"] == 1).await;
        for disk in &disks {
            disk.set_free_bytes(StoreLimits::default().disk_reserve - 1);
        }
        take_step(&peer, &held, Step::Resolve { attempt: ATTEMPT, fate: Fate::Apply(ballot) }).await
    };
    let coordinator = node.coordinator.clone();
    let (written, resolved) = tokio::join!(coordinator.put(request, put, None), resolve);
    assert!(written.is_err());
    assert_eq!(resolved, Reply::Done);
    assert_eq!(value_of(&cluster, &held).await, "committed");
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_is_blocked_at_its_home_until_the_deadline_is_withdrawn_and_ends_as_key_busy() {
    let (_clock, cluster) = (PausedClock::install(), TestCluster::default());
    let mut members = start(&cluster, &[(); 4].map(|()| MemoryDisk::default())).await;
    let keeps_majority = |primaries: &[NodeId]| primaries.contains(&NodeId(1)) && primaries.contains(&NodeId(2));
    let keys = ["a", "b"].map(|prefix| find_key(&members[0], prefix, keeps_majority));
    // No request can abort an intent whose home has no majority.
    let lost = find_key(&members[0], "c", |primaries| !keeps_majority(primaries));
    take_step(&connect_as_n2(&cluster).await, &keys[1], Step::Hold(owner(lost))).await;
    join_all(members.drain(2..).map(stop)).await;

    // One of these coordinators forwards the commit to the other.
    for member in &members {
        assert_eq!(kind_of(add_one(member, &keys).await), KEY_BUSY);
    }
    wait_for_all(&members, |member| member.node.cluster.store.unfinished_keys(None, 2).unwrap()[..] == keys[1..]).await;
    assert_eq!(add_one(&members[0], &keys[..1]).await, Ok(COMMITTED));
    assert_eq!(value_of(&cluster, &keys[0]).await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_transaction_removes_a_hundred_abandoned_intents_within_its_timeout() {
    let (_clock, cluster) = (PausedClock::install(), TestCluster::default());
    let members = start(&cluster, &[(); 2].map(|()| MemoryDisk::default())).await;
    let (keys, peer) = (Vec::from_iter((0..100).map(|number| key(&number.to_string()))), connect_as_n2(&cluster).await);
    for held in &keys {
        take_step(&peer, held, Step::Hold(owner(key("home")))).await;
    }
    assert_eq!(add_one(&members[0], &keys).await, Ok(COMMITTED));
}

#[tokio::test(start_paused = true)]
async fn the_sweeper_removes_an_intent_that_a_full_disk_has_refused() {
    let (_clock, cluster) = (PausedClock::install(), TestCluster::default());
    let disks = [(); 2].map(|()| MemoryDisk::default());
    let members = start(&cluster, &disks).await;
    disks[1].set_free_bytes(StoreLimits::default().disk_reserve - 1);
    let attempt = AttemptId { date: NOON.before(Duration::from_secs(5)), ..ATTEMPT };
    let action = Action { change: Some(Change::Set(Value::live("refused".into()))), ..Action::default() };
    let step = Box::new(Step::Prepare { owner: Owner { attempt, ..owner(key("home")) }, request: new_id(), action });
    let propose = Propose { key: key("held"), command: Command::Step { step, may_wait: false } };
    connect_as_n2(&cluster).await.strict_propose(call_within(TIMEOUT), propose.into()).await.unwrap().body.unwrap_err();
    for intents in [1, 0] {
        let has_them = |member: &Started| member.node.cluster.store.unfinished_keys(None, 1).unwrap().len() == intents;
        wait_for_all(&members[..1], has_them).await;
    }
}

pub async fn start(cluster: &TestCluster, disks: &[MemoryDisk]) -> Vec<Started> {
    let members = join_all((1..).zip(disks).map(|(number, disk)| cluster.start(number, disk))).await;
    timeout(TIMEOUT, cluster.init(disks.len().try_into().unwrap(), &members)).await.unwrap();
    wait_until_serving(&members).await;
    members
}

/// Stops all members, and starts a node on each of these disks.
async fn restart(cluster: &TestCluster, members: Vec<Started>, disks: &[MemoryDisk]) -> Vec<Started> {
    join_all(members.into_iter().map(stop)).await;
    let members = join_all((1..).zip(disks).map(|(number, disk)| cluster.start(number, disk))).await;
    timeout(TIMEOUT, see_each_other(&members)).await.unwrap();
    wait_until_serving(&members).await;
    members
}

async fn wait_until_serving(members: &[Started]) {
    wait_for_all(members, |member| member.node.cluster.serving_ring().is_ok()).await;
    wait_for_all(members, |member| member.node.cluster.links.connected().len() == members.len() - 1).await;
}

async fn wait_for_all(members: &[Started], is_so: impl Fn(&Started) -> bool) {
    timeout(TIMEOUT, wait_until(|| members.iter().all(&is_so))).await.unwrap();
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("stock".parse::<BucketName>().unwrap().with_type(BucketType::Strict), name.to_owned()).unwrap()
}

/// A key whose primaries are as wanted.
fn find_key(member: &Started, prefix: &str, is_wanted: impl Fn(&[NodeId]) -> bool) -> ObjectKey {
    let ring = member.node.cluster.store.ring().unwrap();
    let mut keys = (0..1000).map(|number| key(&format!("{prefix}{number}")));
    keys.find(|key| is_wanted(&ring.read().primaries_of(key))).unwrap()
}

async fn add_one(member: &Started, keys: &[ObjectKey]) -> Result<TransactOutcome, RequestError> {
    add_one_within(member, keys, Duration::from_secs(2)).await
}

async fn add_one_within(
    member: &Started,
    keys: &[ObjectKey],
    limit: Duration,
) -> Result<TransactOutcome, RequestError> {
    add_one_named(member, keys, None, limit).await
}

/// Calls the node directly, because a client would date its request by the real clock.
async fn add_one_named(
    Started { node, .. }: &Started,
    keys: &[ObjectKey],
    name: Option<String>,
    limit: Duration,
) -> Result<TransactOutcome, RequestError> {
    let add = |key: &ObjectKey| ActionRequest::new(key.clone(), ActionKind::Add { by: 1, min: None, max: None });
    let actions = keys.iter().map(add).collect();
    let asked = TransactRequest { actions, request_id: new_id(), first_attempt: true, name, options: NoOptions {} };
    let request = node.coordinator.request(Trace::random(), deadline_in(limit)).unwrap();
    node.transactions.transact(request, None, asked).await
}

fn new_id() -> RequestId {
    RequestId::dated(NOON, rand::random())
}

#[track_caller]
fn kind_of(result: Result<TransactOutcome, RequestError>) -> String {
    match result {
        Err(RequestError::Other(error)) => error.kind,
        other => panic!("{other:?}"),
    }
}

async fn value_of(cluster: &TestCluster, key: &ObjectKey) -> String {
    let read = cluster.client().await.strict("stock").unwrap().get(key.key().clone()).await.unwrap();
    String::from_utf8(read.siblings()[0].value.to_vec()).unwrap()
}

/// A connection to n1, over which the test sends the steps of [`ATTEMPT`].
async fn connect_as_n2(cluster: &TestCluster) -> PeerClient {
    let control = ControlClient::connect_over(&cluster.network, &address(2)).await.unwrap();
    let status = control.status(TIMEOUT).await.unwrap();
    let from = Some(NodeIdentity { node: status.node, name: status.name, run: status.run });
    let hello = Hello { from, ..Hello::of_client(Class::Peer, status.cluster) };
    let (stream, _) = dial(&cluster.network, &address(1), &hello, TIMEOUT).await.unwrap();
    let (caller, calls) = client::open::<PeerServiceRequest, PeerServiceResponse>(stream, Class::Peer);
    tokio::spawn(calls);
    PeerClient::from(caller)
}

fn owner(home: ObjectKey) -> Owner {
    Owner { attempt: ATTEMPT, home, coordinator: NodeId(2), adds_values: true }
}

/// Sends the step once, so that no retry hides a failure.
async fn take_step(peer: &PeerClient, key: &ObjectKey, step: Step) -> Reply {
    let propose = Propose { key: key.clone(), command: Command::Step { step: Box::new(step), may_wait: false } };
    match peer.strict_propose(call_within(TIMEOUT), propose.into()).await.unwrap().body.unwrap().decision {
        Decision::Step(reply) => reply,
        other => panic!("{other:?}"),
    }
}
