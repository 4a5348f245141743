//! What the storage tests share. Each test binary uses a part of it.
#![allow(dead_code, unused_macros, unused_imports, reason = "no test program uses all of it")]
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

pub mod gate;
pub mod machine;
pub mod small_disk;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use proptest::test_runner::{Config, RngSeed};
use starling_core::clock::{Clock, History};
use starling_core::codec;
use starling_core::coordinate::{Mutation, ObjectLimits, coordinate};
use starling_core::dot_generator::{DotGenerator, OwnCounter, TrustedCounters};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, ClusterId, DirectoryId, NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::layout::{FirstLayout, Layout, Member, NextLayout};
use starling_core::name::ObjectKey;
use starling_core::object::{CausalContext, Object, Sibling, Value};
use starling_core::quorum::ReplicaCount;
use starling_core::ring::{Epoch, Ring};
use starling_core::token::PartitionCount;
use starling_core::tombstone_gc::{GcFence, RoundId};
use starling_core::tree::{Fingerprint, Position, ReplicationClass, Sum};
use starling_core::wall::WallTime;
use starling_storage::{Batch, Engine, Identity, Space, Store, StoreLimits};

/// The node whose store is under test.
pub const US: NodeId = NodeId(1);
pub const CLUSTER: ClusterId = ClusterId(1);
pub const OUR_DIRECTORY: DirectoryId = DirectoryId(101);
/// The epoch of a cluster whose ring has never changed.
pub const EPOCH: Epoch = Epoch(1);
/// For partitions without any round of tombstone GC.
pub const NONE_OVER: GcFence = GcFence(0);
/// There are few partitions, so that many keys share a partition and therefore a writer.
const PARTITIONS: u32 = 8;

/// `count` cases, the same in each run. `PROPTEST_CASES` and `PROPTEST_RNG_SEED` override this for a longer search.
pub fn cases(count: u32) -> Config {
    const UNSET: u32 = 256;
    let environment = Config::default();
    Config {
        cases: if environment.cases == UNSET { count } else { environment.cases },
        rng_seed: match environment.rng_seed {
            RngSeed::Random => RngSeed::Fixed(0x57a2_11e6),
            fixed @ RngSeed::Fixed(_) => fixed,
        },
        failure_persistence: None,
        ..environment
    }
}

pub fn identity() -> Identity {
    Identity { name: "n1".parse().unwrap(), node: US, directory: OUR_DIRECTORY }
}

/// Makes the owner of a store the only member of its cluster.
pub fn adopt_alone(store: &Store) {
    let Identity { name, node, directory } = store.identity().clone();
    let member = Member { node, directory, name, zone: "z".parse().unwrap(), weight: 1, address: "n1:7400".to_owned() };
    let layout = Layout::first(FirstLayout {
        cluster: CLUSTER,
        partitions: PartitionCount::DEFAULT,
        replicas: ReplicaCount::DEFAULT,
        members: vec![member],
        buckets: BTreeMap::new(),
    });
    store.adopt(layout.unwrap()).unwrap();
}

/// Five nodes in five zones, three replicas.
pub fn layout() -> Layout {
    layout_of(CLUSTER.0, 5)
}

pub fn layout_of(cluster: u64, nodes: u64) -> Layout {
    Layout::first(FirstLayout {
        cluster: ClusterId(cluster),
        partitions: PartitionCount::try_from(PARTITIONS).unwrap(),
        replicas: ReplicaCount::DEFAULT,
        members: (1..=nodes).map(member).collect(),
        buckets: BTreeMap::new(),
    })
    .unwrap()
}

/// The layout after the newest one, with these members.
pub fn successor(ring: &Ring, nodes: impl IntoIterator<Item = u64>) -> Layout {
    let members = nodes.into_iter().map(member).collect();
    let next = NextLayout { replicas: ReplicaCount::DEFAULT, members, buckets: BTreeMap::new() };
    ring.newest().successor(next).unwrap()
}

fn member(node: u64) -> Member {
    Member {
        node: NodeId(node),
        directory: DirectoryId(100 + node),
        name: format!("n{node}").parse().unwrap(),
        zone: format!("z{node}").parse().unwrap(),
        weight: 1,
        address: format!("n{node}:7400"),
    }
}

pub fn key(bucket: &str, key: impl AsRef<[u8]>) -> ObjectKey {
    ObjectKey::new(bucket.parse().unwrap(), key.as_ref().to_vec()).unwrap()
}

pub fn primaries(key: &ObjectKey) -> Vec<NodeId> {
    layout().preference_list(key).primaries().to_vec()
}

/// Keys of one partition of which the node under test is a primary.
pub fn our_keys<const N: usize>() -> [ObjectKey; N] {
    keys_of_one_partition(|primaries| primaries.contains(&US))
}

/// Keys of one partition for which the node under test is only a fallback.
pub fn foreign_keys<const N: usize>() -> [ObjectKey; N] {
    keys_of_one_partition(|primaries| !primaries.contains(&US))
}

/// Keys that share a partition, and so a writer, so that their jobs can share a batch.
fn keys_of_one_partition<const N: usize>(wanted: impl Fn(&[NodeId]) -> bool) -> [ObjectKey; N] {
    let layout = layout();
    let chosen = layout
        .partitions()
        .all()
        .find(|partition| wanted(&layout.primaries(*partition, ReplicaCount::DEFAULT).collect::<Vec<_>>()))
        .expect("there is such a partition");
    let mut names = (0..).map(|n| key("b", format!("k{n}"))).filter(|key| layout.partition_of(key) == chosen);
    std::array::from_fn(|_| names.next().expect("the names never end"))
}

/// Opens the store of a machine without adopting a layout.
pub fn open_as_it_is(machine: &dyn machine::Machine) -> Store {
    Store::open_engine(machine.engine(), identity(), StoreLimits::default()).unwrap()
}

/// Opens a store on an engine and makes it a member of [`layout`].
pub fn open(engine: Arc<dyn Engine>) -> Store {
    open_with(engine, StoreLimits::default())
}

pub fn open_with(engine: Arc<dyn Engine>, limits: StoreLimits) -> Store {
    let store = Store::open_engine(engine, identity(), limits).unwrap();
    store.adopt(layout()).unwrap();
    store
}

/// The time at which tests read.
pub const NOW: WallTime = WallTime(10_000);

/// Write number `n`: request id, birth and wall clock follow from the number.
pub fn put(n: u64, value: &str) -> Mutation {
    Mutation {
        value: Value::live(value.to_owned().into()),
        seen: CausalContext::default(),
        request: RequestId(u128::from(n)),
        condition: None,
        kind: ValueKind::Siblings,
        wall: Hlc::from_millis(1_000 + n),
        typed: None,
        exceeds_limits: false,
        is_retry: false,
        remembered_since: None,
        receipt_only: false,
        fresh_birth: Birth(n),
    }
}

pub fn put_after(seen: &CausalContext, n: u64, value: &str) -> Mutation {
    Mutation { seen: seen.clone(), ..put(n, value) }
}

pub fn delete_after(seen: &CausalContext, n: u64) -> Mutation {
    Mutation { value: Value::Tombstone, ..put_after(seen, n, "") }
}

pub fn put_until(n: u64, value: &str, until: WallTime) -> Mutation {
    Mutation { value: Value::live(value.to_owned().into()).expiring_at(until), ..put(n, value) }
}

/// The values that a read returns.
pub fn values(object: &Object) -> BTreeSet<String> {
    let text = |value: &Value| String::from_utf8(value.bytes().expect("a reader sees no tombstones").to_vec()).unwrap();
    object.present(ValueKind::Siblings, NOW).into_iter().map(|sibling| text(&sibling.value)).collect()
}

/// The values of a key in the store; none if it has no record.
pub fn stored(store: &Store, key: &ObjectKey) -> Option<BTreeSet<String>> {
    store.get(key).unwrap().map(|object| values(&object))
}

pub fn set<const N: usize>(values: [&str; N]) -> BTreeSet<String> {
    values.into_iter().map(str::to_owned).collect()
}

/// The births of this node's histories in a clock, with their counters.
pub fn own_histories(clock: &Clock) -> Vec<(Birth, u64)> {
    let ours = clock.entries().filter(|(history, _)| history.directory == OUR_DIRECTORY);
    ours.map(|(history, counter)| (history.birth, counter)).collect()
}

/// A clock with this node's dots of one birth.
pub fn own_clock(birth: u64, counter: u64) -> Clock {
    [(History { directory: OUR_DIRECTORY, birth: Birth(birth) }, counter)].into_iter().collect()
}

/// Another node's replica of one key.
pub struct Peer {
    minter: DotGenerator,
    own_counter: Option<OwnCounter>,
    pub object: Object,
}

impl Peer {
    pub fn new(directory: u64) -> Peer {
        let minter = DotGenerator { directory: DirectoryId(directory), run: 1, trusted: TrustedCounters::OfThisRun };
        Peer { minter, own_counter: None, object: Object::default() }
    }

    /// A peer that has written only this value.
    pub fn with(directory: u64, n: u64, value: &str) -> Peer {
        let mut peer = Peer::new(directory);
        peer.write(put(n, value));
        peer
    }

    pub fn write(&mut self, write: Mutation) -> &Object {
        self.write_within(usize::MAX, write)
    }

    pub fn write_within(&mut self, siblings: usize, write: Mutation) -> &Object {
        let limits = ObjectLimits { siblings, bytes: usize::MAX };
        coordinate(&mut self.object, &mut self.own_counter, write, &self.minter, &limits).unwrap();
        &self.object
    }
}

/// A record on disk, read by a second implementation of the format.
pub struct RawRecord {
    pub object: Object,
    pub own_counter: Option<OwnCounter>,
    pub hints_for: BTreeSet<NodeId>,
    pub confirmed_by: BTreeSet<NodeId>,
    pub hinted_in: Option<Epoch>,
    pub marked_by: Option<RoundId>,
}

pub fn raw_records(engine: &dyn Engine) -> BTreeMap<Vec<u8>, RawRecord> {
    let entries = engine.scan(Space::Objects, b"", None, usize::MAX).unwrap();
    let record = |bytes: &[u8]| {
        let (format, _class, marked_by, hinted_in, (object, own_counter, hints_for, confirmed_by)) =
            codec::decode::<(u8, Option<ReplicationClass>, _, _, _)>(bytes, usize::MAX >> 1, "a record").unwrap();
        assert_eq!(format, 6);
        RawRecord { object, own_counter, hints_for, confirmed_by, hinted_in, marked_by }
    };
    entries.iter().map(|(key, value)| (key.to_vec(), record(value))).collect()
}

/// All entries of [`Space::Trees`] for these records, by a second implementation of the format.
pub fn trees_of(records: &BTreeMap<Vec<u8>, RawRecord>, layout: &Layout) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut trees = BTreeMap::new();
    let mut sums: BTreeMap<Vec<u8>, Sum> = BTreeMap::new();
    for (at, record) in records.iter().filter(|(_, record)| !record.object.is_unwritten()) {
        let name: Vec<&[u8]> = at[2..].splitn(3, |byte| *byte == 0).collect();
        let key = key(std::str::from_utf8(name[1]).unwrap(), name[2]);
        let stays = |sibling: &Sibling| sibling.value.is_permanent();
        let expires = record.object.siblings().iter().filter_map(|sibling| sibling.value.until()).max();
        if let Some(expires) = expires.filter(|_| !record.object.siblings().iter().any(stays)) {
            trees.insert([&[3], &at[..2], &expires.0.to_be_bytes(), &at[2..]].concat(), vec![1]);
        } else if record.object.siblings().iter().all(Sibling::is_tombstone) {
            let since = record.object.greatest_stamp().unwrap().0.to_be_bytes();
            trees.insert([&[2], &at[..]].concat(), [&[1][..], &since].concat());
        }
        if record.marked_by.is_some() {
            continue;
        }
        let position = Position::of(&key, layout.partitions()).0.to_be_bytes();
        let class = layout.rules(key.bucket()).replicas.map_or(255, |replicas| u8::try_from(replicas.get()).unwrap());
        let fingerprint = Fingerprint::of(record.object.clock());
        let leaf = [&[1], &at[..2], &position, &at[2..]].concat();
        trees.insert(leaf, [&[1, class][..], &fingerprint.0.to_be_bytes()].concat());
        let sum = sums.entry([&[0], &at[..2], &position[..1], &[class]].concat()).or_default();
        *sum = sum.plus(Sum::of(&key, fingerprint));
    }
    trees.extend(
        sums.into_iter()
            .map(|(at, Sum { keys, hash })| (at, [&[1][..], &keys.to_be_bytes(), &hash.to_be_bytes()].concat())),
    );
    trees
}

/// Compares the sums too, unless the store has noted that they are outdated.
pub fn assert_trees_agree(engine: &dyn Engine, layout: &Layout) {
    let has_sums = engine.get(Space::Meta, b"trees").unwrap().as_deref() != Some(&[2]);
    let is_compared = |(at, _): &(Vec<u8>, Vec<u8>)| has_sums || at[0] != 0;
    let found = engine.scan(Space::Trees, b"", None, usize::MAX).unwrap();
    let found: Vec<_> = found.into_iter().map(|(at, is)| (at.to_vec(), is.to_vec())).filter(is_compared).collect();
    assert_eq!(found, trees_of(&raw_records(engine), layout).into_iter().filter(is_compared).collect::<Vec<_>>());
}

pub fn raw_record(engine: &dyn Engine, wanted: &ObjectKey) -> Option<RawRecord> {
    raw_records(engine).remove(&record_key(wanted))
}

/// The key of a record in [`Space::Objects`].
pub fn record_key(key: &ObjectKey) -> Vec<u8> {
    let partition = layout().partition_of(key).0.to_be_bytes();
    [&partition[..], format!("default\0{}\0", key.bucket()).as_bytes(), key.key()].concat()
}

/// Replaces a record and its hints directly in the engine. The hints are those of the first epoch.
pub fn replace_record(engine: &dyn Engine, key: &ObjectKey, record: &RawRecord) {
    let at = record_key(key);
    let mut batch = Batch::default();
    for target in primaries(key) {
        let hint = [&target.0.to_be_bytes()[..], &at].concat();
        if record.hints_for.contains(&target) {
            batch.put(Space::Hints, hint, [2, 0, 0, 0, 0, 0, 0, 0, 0, 0].to_vec());
        } else {
            batch.delete(Space::Hints, hint);
        }
    }
    let fields = (&record.object, &record.own_counter, &record.hints_for, &record.confirmed_by);
    batch.put(
        Space::Objects,
        at,
        codec::encode(&(6_u8, None::<ReplicationClass>, None::<RoundId>, Some(EPOCH), fields)),
    );
    engine.commit(batch).unwrap();
}

pub fn assert_hints_agree(store: &Store, engine: &dyn Engine) {
    let mut index = BTreeSet::new();
    let mut counters: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (key, record) in raw_records(engine) {
        for target in record.hints_for {
            index.insert([target.0.to_be_bytes().as_slice(), &key].concat());
            *counters.entry(target).or_default() += 1;
        }
    }
    let found = engine.scan(Space::Hints, b"", None, usize::MAX).unwrap();
    assert_eq!(found.into_iter().map(|(key, _)| key.to_vec()).collect::<BTreeSet<_>>(), index);
    assert_eq!(store.hints(), counters);
}

/// A request that was sent. Its answer can be awaited later.
pub enum Queued<'a, T> {
    Waiting(Pin<Box<dyn Future<Output = T> + 'a>>),
    Answered(T),
}

/// Sends a request. Polling it once puts it into the queue of the writer.
pub fn queue<'a, T>(request: impl Future<Output = T> + 'a) -> Queued<'a, T> {
    let mut request = Box::pin(request);
    match poll(request.as_mut()) {
        Poll::Ready(answer) => Queued::Answered(answer),
        Poll::Pending => Queued::Waiting(request),
    }
}

impl<T> Queued<'_, T> {
    pub fn wait(self) -> T {
        match self {
            Queued::Waiting(request) => block_on(request),
            Queued::Answered(answer) => answer,
        }
    }

    pub fn is_answered(&mut self) -> bool {
        if let Queued::Waiting(request) = self
            && let Poll::Ready(answer) = poll(request.as_mut())
        {
            *self = Queued::Answered(answer);
        }
        matches!(self, Queued::Answered(_))
    }
}

pub fn poll<T>(future: Pin<&mut (impl Future<Output = T> + ?Sized)>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
}

/// Fails the test if the event does not come.
pub async fn within_seconds<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(std::time::Duration::from_secs(20), event).await.expect("the event does not come")
}
