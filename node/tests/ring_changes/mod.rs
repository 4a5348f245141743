//! The first moments of a ring change. All tests run in paused time.

use starling_core::change::Change;
use starling_core::index::{BucketIndexes, Definition, IndexId, Source, Term};
use starling_core::name::{BucketName, BucketType};
use starling_core::object::Object;
use starling_core::quorum::Level;
use starling_core::ring::{Epoch, Phase};
use starling_core::strict::{self, Attempt, Ballot, Moment, Precondition, Register, Vote, Write};
use starling_proto::data::PutRequest;
use starling_proto::trace::Trace;
use starling_storage::store::Build;

use super::paused_clock::PausedClock;
use super::*;

const INDEX: IndexId = IndexId(7);

#[tokio::test(start_paused = true)]
async fn a_silent_peer_does_not_delay_the_layout_that_another_peer_has() {
    let (_clock, cluster) = (PausedClock::install(), TestCluster::default());
    let nodes = start_three(&cluster, 3).await;
    let (behind, ahead) = (&nodes[0].node.cluster, &nodes[2].node.cluster);
    let mut silent_port = cluster.network.listen(&address(2));
    behind.suspect(NodeId(2));
    let _unanswered = silent_port.accept().await.unwrap();

    let ring = ahead.store.ring().unwrap();
    let change = Change::Weigh { name: "n1".parse().unwrap(), weight: 2 };
    ahead.append(ring.entry(ring.decree_of(&[change], &BTreeMap::new()).unwrap()), None).await.unwrap();
    behind.suspect(NodeId(3));
    // A request waits this long for a newer ring. The dial of the silent peer takes twice as long.
    let adopted = tokio::time::timeout(Duration::from_secs(1), wait_until(|| behind.has_ring_after(ring.epoch())));
    assert!(adopted.await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_refuses_connections_does_not_hide_the_layout_of_another_peer() {
    let _clock = PausedClock::install();
    // The requests of anti-entropy would tell n1 of the layout too.
    let cluster = TestCluster { flags: vec![("anti_entropy_interval", "1day")], ..TestCluster::default() };
    let nodes = start_three(&cluster, 3).await;
    // Among equal logs, n1 prefers the peer with the highest id.
    drop(cluster.network.listen(&address(3)));
    let behind = &nodes[0].node.cluster;
    let ring = behind.store.ring().unwrap();
    let change = Change::Weigh { name: "n1".parse().unwrap(), weight: 2 };
    let entry = ring.entry(ring.decree_of(&[change], &BTreeMap::new()).unwrap());
    let announces = |peer| behind.view().peer(peer).unwrap().announcement.log.is_some_and(|log| log.0 > ring.epoch());
    nodes[2].node.cluster.store.append(&entry, None).unwrap();
    tokio::time::timeout(TIMEOUT, wait_until(|| announces(NodeId(3)))).await.unwrap();

    nodes[1].node.cluster.store.append(&entry, None).unwrap();
    tokio::time::timeout(TIMEOUT, wait_until(|| behind.has_ring_after(ring.epoch()))).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_joining_node_takes_the_first_writes_of_its_layout() {
    let (_clock, cluster) = (PausedClock::install(), TestCluster::default());
    let nodes = start_three(&cluster, 2).await;
    commit_join(&cluster).await;
    let Node { cluster: member, coordinator, .. } = &*nodes[0].node;
    let ring = member.store.ring().unwrap();
    let key = keys(&"carts".parse().unwrap()).find(|key| ring.newest().is_primary_of(key, NodeId(3))).unwrap();
    let put = PutRequest { pw: Level::All, ..PutRequest::new(key.clone(), Value::live("figs".into()), RequestId(1)) };
    let request = coordinator.request(Trace::random(), Instant::now() + TIMEOUT).unwrap();
    Arc::clone(coordinator).put(request, put, None).await.unwrap();
    assert!(nodes[2].node.cluster.store.get(&key).unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_new_primary_copies_the_index_entries_that_its_sources_retain() {
    let (_clock, cluster) = (PausedClock::install(), TestCluster::default());
    let nodes = start_three(&cluster, 2).await;
    let bucket = strict_bucket();
    nodes.iter().for_each(define_built_index);
    replace_by_undecided_states(&nodes).await;

    join_and_settle(&cluster, &nodes[2]).await;
    let joined = &nodes[2].node.cluster.store;
    assert!(joined.index_build(INDEX).unwrap().is_done());
    let gained = keys(&bucket).filter(|key| joined.layout().unwrap().is_primary_of(key, NodeId(3)));
    let expected: BTreeSet<_> = gained.map(|key| (key, Term::of(&["red".into()]))).collect();
    let retained = joined.retained_entries(&bucket, INDEX, None).unwrap();
    assert!(!expected.is_empty());
    assert_eq!(retained.into_iter().map(|entry| (entry.key, entry.term)).collect::<BTreeSet<_>>(), expected);
}

#[tokio::test(start_paused = true)]
async fn a_new_primary_reads_the_keys_of_an_index_that_its_sources_have_not_built() {
    let (_clock, cluster) = (PausedClock::install(), TestCluster::default());
    let nodes = start_three(&cluster, 2).await;
    replace_by_undecided_states(&nodes).await;
    nodes[..2].iter().for_each(define_index);
    define_built_index(&nodes[2]);
    // End the drain of n3, so that n3 can make strict reads.
    nodes[2].node.coordinator.drain(false);

    join_and_settle(&cluster, &nodes[2]).await;
    let joined = &nodes[2].node.cluster.store;
    assert_eq!(joined.index_build(INDEX), Some(Build::Done { records: 0 }), "n3 must keep answering queries");
    let layout = joined.layout().unwrap();
    for key in keys(&strict_bucket()).filter(|key| layout.is_primary_of(key, NodeId(3))) {
        let ballot = |Started { node, .. }: &Started| node.cluster.store.get(&key).unwrap().as_ref().map(Ballot::of);
        let newest = nodes.iter().map(ballot).max().unwrap();
        assert!(newest > Some(proposal(2, "blue").1.ballot), "no read has decided {key:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_primary_builds_the_index_again_if_it_cannot_read_the_copied_keys() {
    let (_clock, cluster) = (PausedClock::install(), TestCluster::default());
    let nodes = start_three(&cluster, 2).await;
    replace_by_undecided_states(&nodes).await;
    nodes[..2].iter().for_each(define_index);
    define_built_index(&nodes[2]);

    join_and_settle(&cluster, &nodes[2]).await;
    let Node { cluster: joined, coordinator, .. } = &*nodes[2].node;
    let is_built = || joined.store.index_build(INDEX).unwrap().is_done();
    assert!(!is_built(), "n3 would answer queries without the entries of the chosen states");
    coordinator.drain(false);
    tokio::time::timeout(TIMEOUT, wait_until(is_built)).await.unwrap();
}

/// Starts three nodes, of which the first `members` form a cluster and are connected.
async fn start_three(cluster: &TestCluster, members: u16) -> Vec<Started> {
    let mut nodes = Vec::new();
    for number in 1..=3 {
        nodes.push(cluster.start(number, &MemoryDisk::default()).await);
    }
    tokio::time::timeout(TIMEOUT, cluster.init(members, &nodes)).await.unwrap();
    let is_connected = |member: &Started| member.node.cluster.links.connected().len() == usize::from(members) - 1;
    let are_connected = || nodes[..usize::from(members)].iter().all(is_connected);
    tokio::time::timeout(TIMEOUT, wait_until(are_connected)).await.unwrap();
    nodes
}

async fn commit_join(cluster: &TestCluster) {
    let control = ControlClient::connect_over(&cluster.network, &address(1)).await.unwrap();
    let plan = control.stage(vec![Change::Join { name: "n3".parse().unwrap(), weight: 1 }], TIMEOUT).await.unwrap();
    control.commit(plan.after.checksum(), TIMEOUT).await.unwrap();
}

async fn join_and_settle(cluster: &TestCluster, joining: &Started) {
    commit_join(cluster).await;
    let is_settled = || joining.node.cluster.store.ring().is_some_and(|ring| ring.phase() == Phase::Settled);
    tokio::time::timeout(TIMEOUT, wait_until(is_settled)).await.unwrap();
}

fn strict_bucket() -> BucketName {
    "b".parse::<BucketName>().unwrap().with_type(BucketType::Strict)
}

fn define_index(Started { node, .. }: &Started) {
    // A drained node makes no strict reads, so it neither decides a write, builds the index, nor removes a retained entry.
    node.coordinator.drain(true);
    let index = Definition { name: "i".parse().unwrap(), id: INDEX, source: Source::of_fields(["c"]).unwrap() };
    let indexes = BucketIndexes { revision: 1, definitions: vec![index] };
    node.cluster.store.learn_indexes(&[(strict_bucket(), indexes)]).unwrap();
}

/// The node must have no keys yet.
fn define_built_index(started: &Started) {
    define_index(started);
    let store = &started.node.cluster.store;
    store.advance_build(INDEX, &store.index_build(INDEX).unwrap(), Build::Done { records: 0 }).unwrap();
}

/// Afterwards `red` is chosen. Only n1 has accepted `blue`, and n2 has a copy of it.
async fn replace_by_undecided_states(nodes: &[Started]) {
    let (first, second) = (&nodes[0].node.cluster.store, &nodes[1].node.cluster.store);
    let (red, blue) = (proposal(1, "red"), proposal(2, "blue"));
    for key in keys(&strict_bucket()) {
        for (store, (state, vote)) in [(first, &red), (second, &red), (first, &blue)] {
            store.accept_proposal(Epoch(1), key.clone(), state.clone(), *vote).await.unwrap().unwrap();
        }
        assert_eq!(second.copy_many(Epoch(1), vec![(key, blue.0.clone())]).await, [Ok(())]);
    }
}

/// Their retained entries need more than one page.
fn keys(bucket: &BucketName) -> impl Iterator<Item = ObjectKey> {
    (0..1100).map(|number| ObjectKey::new(bucket.clone(), number.to_string()).unwrap())
}

fn proposal(round: u64, colour: &str) -> (Object, Vote) {
    let moment = Moment { now: NOON, retry_window: TIMEOUT, lapsed: None };
    let mut register = Register::open(BucketType::Strict, &Object::default(), moment).unwrap();
    register.apply(&Write {
        request: RequestId(round.into()),
        date: NOON,
        attempt: Attempt::First,
        precondition: Precondition::default(),
        change: strict::Change::Set(Value::live(format!(r#"{{"c":"{colour}"}}"#).into())),
    });
    let ballot = Ballot::default().next_in(Epoch(1)).unwrap().plus(round);
    (register.into_object(ballot), Vote { ballot, needed: 2 })
}
