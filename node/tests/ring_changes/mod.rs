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
    let bucket = "b".parse::<BucketName>().unwrap().with_type(BucketType::Strict);
    let index = Definition { name: "i".parse().unwrap(), id: INDEX, source: Source::of_fields(["c"]).unwrap() };
    let indexes = [(bucket.clone(), BucketIndexes { revision: 1, definitions: vec![index] })];
    for Started { node, .. } in &nodes {
        // A drained node makes no strict reads, so it neither decides a write nor removes a retained entry.
        node.coordinator.drain(true);
        node.cluster.store.learn_indexes(&indexes).unwrap();
    }
    // `red` is chosen. Only n1 has accepted `blue`, and n2 has a copy of it.
    let (first, second) = (&nodes[0].node.cluster.store, &nodes[1].node.cluster.store);
    let (red, blue) = (proposal(1, "red"), proposal(2, "blue"));
    for key in keys(&bucket) {
        for (store, (state, vote)) in [(first, &red), (second, &red), (first, &blue)] {
            store.accept_proposal(Epoch(1), key.clone(), state.clone(), *vote).await.unwrap().unwrap();
        }
        assert_eq!(second.copy_many(Epoch(1), vec![(key, blue.0.clone())]).await, [Ok(())]);
    }

    commit_join(&cluster).await;
    let joined = &nodes[2].node.cluster.store;
    let is_settled = || joined.ring().is_some_and(|ring| ring.phase() == Phase::Settled);
    tokio::time::timeout(TIMEOUT, wait_until(is_settled)).await.unwrap();
    let gained = keys(&bucket).filter(|key| joined.layout().unwrap().is_primary_of(key, NodeId(3)));
    let expected: BTreeSet<_> = gained.map(|key| (key, Term::of(&["red".into()]))).collect();
    let retained = joined.retained_entries(&bucket, INDEX, None).unwrap();
    assert!(!expected.is_empty());
    assert_eq!(retained.into_iter().map(|entry| (entry.key, entry.term)).collect::<BTreeSet<_>>(), expected);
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
