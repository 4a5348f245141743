//! Hash trees and the index for tombstone GC match the records at every moment.

use std::sync::Arc;

use proptest::prelude::*;
use starling_core::coordinate::Mutation;
use starling_core::name::ObjectKey;
use starling_core::object::CausalContext;
use starling_core::report::Role;
use starling_core::ring::LogDecree;
use starling_core::tree::{Branch, Fingerprint, Position, ReplicationClass, Sum, Tree};
use starling_storage::{Batch, Engine, Flaw, MemoryDisk, MemoryEngine, Space, Store, inspect};

use crate::support::{
    EPOCH, NONE_OVER, Peer, assert_trees_agree, block_on, cases, delete_after, key, layout, open, our_keys, primaries,
    put, put_after, record_key,
};

#[derive(Debug, Clone)]
enum Step {
    Put,
    Delete,
    /// Another replica sends a write, to this node as a primary or as a fallback.
    Receive(u64),
    /// A primary confirms the copy.
    Confirm(usize),
    /// The sums of the partition are read.
    Compare,
    Crash,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => Just(Step::Put),
        1 => Just(Step::Delete),
        4 => (1_u64..4).prop_map(Step::Receive),
        3 => (0_usize..3).prop_map(Step::Confirm),
        2 => Just(Step::Compare),
        1 => Just(Step::Crash),
        1 => Just(Step::Restart),
    ]
}

fn write(store: &Store, key: &ObjectKey, write: Mutation) {
    block_on(store.coordinate(EPOCH, key.clone(), write, None)).unwrap();
}

fn take(store: &Store, key: &ObjectKey, step: &Step, n: u64) {
    let held = store.get(key).unwrap().unwrap_or_default();
    let primaries = primaries(key);
    match step {
        Step::Put if n.is_multiple_of(2) => write(store, key, put(n, "a")),
        Step::Put => write(store, key, put_after(&held.seen(), n, "b")),
        Step::Delete => write(store, key, delete_after(&held.seen(), n)),
        Step::Receive(from) => {
            let object = Peer::with(200 + from, n, "c").object;
            let role = if primaries.contains(&store.identity().node) {
                Role::Primary
            } else {
                Role::Fallback { stands_in_for: primaries[0] }
            };
            block_on(store.merge(EPOCH, NONE_OVER, key.clone(), object, role)).unwrap();
        }
        Step::Confirm(primary) => {
            block_on(store.confirm(EPOCH, key.clone(), primaries[*primary], held.clock().clone())).unwrap();
        }
        Step::Compare => assert_eq!(store.verify(layout().partition_of(key)).unwrap().flaws, []),
        Step::Crash => {}
        Step::Restart => store.close(),
    }
}

proptest! {
    #![proptest_config(cases(64))]

    #[test]
    fn trees_always_match_the_records(steps in prop::collection::vec((0_u32..24, step()), 1..80)) {
        let disk = MemoryDisk::default();
        let mut engine = Arc::new(MemoryEngine::open(disk.clone()));
        let mut store = open(engine.clone());
        for (n, (number, step)) in (1..).zip(&steps) {
            take(&store, &key("carts", number.to_string()), step, n);
            assert_trees_agree(&*engine, &layout());
            if matches!(step, Step::Crash | Step::Restart) {
                drop(store);
                disk.crash(0);
                engine = Arc::new(MemoryEngine::open(disk.clone()));
                store = open(engine.clone());
            }
        }
        // Reading the trees through the store gives the same result.
        let tree = store.tree(ReplicationClass::ANY).unwrap();
        for partition in layout().partitions().all() {
            prop_assert_eq!(store.verify(partition).unwrap().flaws, []);
            let root = Branch::root(partition);
            let keys = tree.keys(root).unwrap();
            let sums = keys.iter().map(|(key, fingerprint)| Sum::of(key, *fingerprint));
            prop_assert_eq!(tree.sum(root).unwrap(), sums.fold(Sum::default(), Sum::plus));
            for branch in root.children().into_iter().flat_map(|child| [vec![child], child.children()].concat()) {
                let below: Vec<Sum> = branch.children().into_iter().map(|child| tree.sum(child).unwrap()).collect();
                prop_assert_eq!(&below, &tree.sums_below(branch).unwrap());
                prop_assert_eq!(tree.sum(branch).unwrap(), below.into_iter().fold(Sum::default(), Sum::plus));
            }
        }
    }
}

#[test]
fn keys_of_a_bucket_with_fewer_replicas_have_another_replication_class() {
    let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let store = open(engine.clone());
    let [key] = our_keys();
    write(&store, &key, put(1, "a"));
    let root = Branch::root(layout().partition_of(&key));
    let fingerprint = Fingerprint::of(store.get(&key).unwrap().unwrap().clock());
    let seen = |least| store.tree(least).unwrap().sum(root).unwrap();
    assert_eq!(seen(ReplicationClass::ALL), Sum::of(&key, fingerprint));

    // With two replicas, only the first two primaries compare the keys of this bucket.
    let ring = store.ring().unwrap();
    let rules = starling_core::layout::BucketRules { replicas: Some(2.try_into().unwrap()), ..Default::default() };
    let change = starling_core::change::Change::Bucket { bucket: key.bucket().clone(), rules };
    let decree = ring.decree_of(&[change], &Default::default()).unwrap();
    let version = successor_of(&decree);
    for decree in [decree, LogDecree::Switch(version)] {
        store.append(&store.ring().unwrap().entry(decree), None).unwrap();
    }
    block_on(store.retarget_hints(store.ring().unwrap().epoch(), key.clone())).unwrap();
    assert_eq!((seen(ReplicationClass(3)), seen(ReplicationClass(2))), (Sum::default(), Sum::of(&key, fingerprint)));
    let lists = |least| store.tree(least).unwrap().keys(root).unwrap().contains_key(&key);
    assert!(!lists(ReplicationClass(3)) && lists(ReplicationClass(2)));
    assert_trees_agree(&*engine, store.ring().unwrap().read());
}

fn successor_of(decree: &LogDecree) -> starling_core::layout::LayoutVersion {
    let LogDecree::Begin { layout, .. } = decree else { panic!("a change begins a new layout") };
    layout.version()
}

/// Without the cached sums, each comparison of a partition would read all its leaves.
#[test]
fn the_upper_levels_of_a_tree_are_computed_without_its_leaves() {
    let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let store = open(engine.clone());
    let [key] = our_keys();
    write(&store, &key, put(1, "a"));
    let sum = Sum::of(&key, Fingerprint::of(store.get(&key).unwrap().unwrap().clock()));
    store.close();
    let store = open(engine.clone());
    let mut without_leaves = Batch::default();
    for (leaf, _) in engine.scan(Space::Trees, b"\x01", None, 9).unwrap() {
        without_leaves.delete(Space::Trees, leaf.to_vec());
    }
    engine.commit(without_leaves).unwrap();

    let tree = store.tree(ReplicationClass::ANY).unwrap();
    let (partition, position) = (layout().partition_of(&key), Position::of(&key, layout().partitions()));
    let [root, child, grandchild] = [0, 1, 2].map(|level| Branch::around(partition, level, position));
    assert!(tree.keys(root).unwrap().is_empty());
    assert_eq!([root, child, grandchild].map(|branch| tree.sum(branch).unwrap()), [sum; 3]);
    for branch in [root, child] {
        assert_eq!(tree.sums_below(branch).unwrap().into_iter().fold(Sum::default(), Sum::plus), sum);
    }
}

#[test]
fn each_entry_of_a_tree_names_its_partition() {
    let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let store = open(engine.clone());
    let [key] = our_keys();
    write(&store, &key, delete_after(&CausalContext::default(), 1));
    store.close();
    let entries = engine.scan(Space::Trees, b"", None, 9).unwrap();
    assert_eq!(entries.len(), 3, "a sum, a leaf, and an entry of the index for tombstone GC");
    for (at, _) in entries {
        assert_eq!(inspect::tree_partition(&at).unwrap(), layout().partition_of(&key));
    }
}

/// The test creates each flaw directly in the engine.
#[test]
fn a_check_reports_each_kind_of_flaw() {
    let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let store = open(engine.clone());
    let [first, second, third] = our_keys();
    for (n, key) in (1..).zip([&first, &second, &third]) {
        write(&store, key, put(n, "a"));
    }
    let partition = layout().partition_of(&first);
    let verified = store.verify(partition).unwrap();
    assert_eq!((verified.records, verified.flaws.as_slice()), (3, [].as_slice()));
    assert!(verified.bytes > 0);

    let leaves = engine.scan(Space::Trees, b"\x01", None, 9).unwrap();
    let leaf_of = |key: &ObjectKey| {
        let name = record_key(key)[2..].to_vec();
        leaves.iter().find(|(at, _)| at.ends_with(&name)).map(|(at, _)| at.to_vec()).unwrap()
    };
    let mut flaws = Batch::default();
    flaws.delete(Space::Trees, leaf_of(&first));
    flaws.put(Space::Objects, record_key(&second), vec![9]);
    flaws.delete(Space::Objects, record_key(&third));
    engine.commit(flaws).unwrap();
    let found = store.verify(partition).unwrap().flaws;
    assert_eq!(found.len(), 4, "{found:?}");
    assert!(found.contains(&Flaw::WrongLeaf(first)) && found.contains(&Flaw::LeafWithoutRecord(third)), "{found:?}");
    let unreadable = |flaw: &Flaw| matches!(flaw, Flaw::Unreadable { key, .. } if *key == second);
    assert!(found.iter().any(unreadable), "{found:?}");
    assert!(found.iter().any(|flaw| matches!(flaw, Flaw::WrongSum(_))), "{found:?}");
}

#[test]
fn sums_that_are_computed_during_writes_are_exact() {
    let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let [key] = our_keys();
    let partition = layout().partition_of(&key);
    for run in 0..50 {
        // The last stop was not clean, so no sum is known.
        let store = open(engine.clone());
        std::thread::scope(|scope| {
            let writes = scope.spawn(|| (0..10).for_each(|n| take(&store, &key, &Step::Delete, run * 10 + n)));
            while !writes.is_finished() {
                assert_eq!(store.verify(partition).unwrap().flaws, []);
            }
        });
        let sum = Sum::of(&key, Fingerprint::of(store.get(&key).unwrap().unwrap().clock()));
        assert_eq!(store.tree(ReplicationClass::ANY).unwrap().sum(Branch::root(partition)), Ok(sum));
    }
}

#[test]
fn a_saved_sum_that_is_wrong_or_unreadable_is_replaced() {
    for damaged in [vec![1; 25], vec![9]] {
        let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::open(MemoryDisk::default()));
        let (store, [key]) = (open(engine.clone()), our_keys());
        write(&store, &key, put(1, "a"));
        store.close();
        let mut damage = Batch::default();
        damage.put(Space::Trees, engine.scan(Space::Trees, b"", None, 1).unwrap().remove(0).0, damaged);
        engine.commit(damage).unwrap();
        let store = open(engine.clone());
        store.verify(layout().partition_of(&key)).unwrap();
        store.close();
        assert_eq!(engine.get(Space::Meta, b"trees").unwrap().unwrap(), [1].as_slice());
        assert_trees_agree(&*engine, &layout());
    }
}
