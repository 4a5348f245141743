//! Damaged stores: the damage is noticed, and everything readable can be copied to a new directory.

use std::ops::Range;
use std::sync::Arc;

use starling_core::ids::{ClusterId, DirectoryId};
use starling_core::name::ObjectKey;
use starling_core::report::Role;
use starling_core::restoration::log_of_copies;
use starling_core::wall::WallTime;
use starling_storage::{
    DataDirectory, Engine, EngineError, Identity, Inheritance, MemoryDisk, MemoryEngine, OpenError, OpenMode,
    RocksEngine, Salvaged, Space, Store, StoreError, StoreLimits, begin_restored, salvage,
};

use crate::support::gate::Gate;
use crate::support::machine::{MemoryMachine, SMALL};
use crate::support::{
    EPOCH, NONE_OVER, Peer, adopt_alone, assert_hints_agree, assert_trees_agree, block_on, foreign_keys, identity, key,
    layout, open, our_keys, put, raw_record, record_key, set, stored,
};

fn new_identity() -> Identity {
    Identity { directory: DirectoryId(201), ..identity() }
}

#[test]
fn a_salvage_copies_readable_records_without_the_counters_of_the_old_directory() {
    let machine = MemoryMachine::default();
    let (ours, [foreign]) = (our_keys::<40>(), foreign_keys());
    let store = open(crate::support::machine::Machine::engine(&machine));
    for (n, key) in (1..).zip(&ours) {
        block_on(store.coordinate(EPOCH, key.clone(), put(n, "a value"), None)).unwrap();
    }
    let role = Role::Fallback { stands_in_for: crate::support::primaries(&foreign)[0] };
    block_on(store.merge(EPOCH, NONE_OVER, foreign.clone(), Peer::with(7, 99, "for others").object, role)).unwrap();
    assert_eq!(*store.damage().borrow(), None);
    machine.disk.rot(Space::Objects, record_key(&ours[20]));
    assert!(matches!(store.get(&ours[20]), Err(StoreError::Damaged(_))));
    assert!(store.damage().borrow().is_some(), "the damage is noticed");
    assert_eq!(stored(&store, &ours[19]), Some(set(["a value"])), "the others can be read");
    drop(store);

    let new = MemoryDisk::default();
    let (from, to) = (MemoryEngine::open(machine.disk.clone()), Arc::new(MemoryEngine::open(new.clone())));
    let salvaged = salvage(&from, &*to).unwrap();
    assert_eq!(salvaged, Salvaged { records: 40, invalid: 0, gaps: 1 });
    let store = Store::open_engine(Arc::clone(&to) as Arc<_>, new_identity(), StoreLimits::default()).unwrap();
    assert_eq!(store.ring(), None, "the new directory has to learn the log again");
    store.adopt(layout()).unwrap();
    assert_eq!(stored(&store, &ours[20]), None);
    assert_eq!(ours.iter().filter(|key| stored(&store, key).is_some()).count(), 39);
    assert!(ours.iter().filter_map(|key| raw_record(&*to, key)).all(|record| record.own_counter.is_none()));
    assert_eq!(
        raw_record(&*to, &foreign).unwrap().hints_for,
        crate::support::primaries(&foreign).into_iter().collect()
    );
    assert_hints_agree(&store, &*to);
    assert_trees_agree(&*to, &layout());
}

/// One damaged block of an SST file can contain keys of several partitions.
#[test]
fn a_salvage_continues_after_several_damaged_partitions() {
    let (old, new) = (MemoryDisk::default(), MemoryDisk::default());
    let store = open(Arc::new(MemoryEngine::open(old.clone())));
    let keys: Vec<ObjectKey> = (0..400).map(|n| key("b", format!("k{n}"))).collect();
    for (n, key) in (1..).zip(&keys) {
        block_on(store.coordinate(EPOCH, key.clone(), put(n, "a value"), None)).unwrap();
    }
    drop(store);
    let in_partition = |key: &&ObjectKey| (2..5).contains(&layout().partition_of(key).0);
    keys.iter().filter(in_partition).for_each(|key| old.rot(Space::Objects, record_key(key)));
    let to = MemoryEngine::open(new);
    let salvaged = salvage(&MemoryEngine::open(old), &to).unwrap();
    assert_eq!(salvaged.records, keys.iter().filter(|key| !in_partition(key)).count() as u64);
}

#[test]
fn a_flipped_byte_in_a_table_is_detected_and_damages_only_nearby_records() {
    flip_a_byte_and_salvage("sst", 2_000, 30, 1..200);
}

#[test]
fn a_flipped_byte_in_a_blob_file_is_detected_and_damages_only_one_record() {
    flip_a_byte_and_salvage("blob", 40, 4_200, 1..2);
}

/// Stores `count` values of so many `words`, and damages the largest file with this extension.
fn flip_a_byte_and_salvage(extension: &str, count: usize, words: u64, expected_losses: Range<usize>) {
    let dir = tempfile::tempdir().unwrap();
    let name = identity().name;
    let open = || Store::open_directory(dir.path(), &name, SMALL, StoreLimits::default()).unwrap();
    let keys: Vec<ObjectKey> = (0..count).map(|n| key("b", format!("key number {n}"))).collect();
    let store = open();
    let member = |store: &Store| {
        let Identity { node, directory, name } = store.identity().clone();
        let mut members = layout().members().to_vec();
        (members[0].node, members[0].directory, members[0].name) = (node, directory, name);
        members
    };
    let first = starling_core::layout::FirstLayout {
        cluster: layout().cluster(),
        partitions: layout().partitions(),
        replicas: layout().replicas(),
        members: member(&store),
        buckets: layout().buckets().clone(),
    };
    store.adopt(starling_core::layout::Layout::first(first).unwrap()).unwrap();
    for (n, key) in (1..).zip(&keys) {
        block_on(store.coordinate(EPOCH, key.clone(), put(n, &incompressible(n, words)), None)).unwrap();
    }
    drop(store);
    // This start moves the data from the WAL to other files.
    drop(open());
    flip_a_byte_in_the_largest(extension, &dir.path().join("db"));

    let store = open();
    let is_damaged = |key: &&ObjectKey| store.verify(layout().partition_of(key)).is_err();
    let unreadable: Vec<&ObjectKey> = keys.iter().filter(|key| store.get(key).is_err()).collect();
    assert!(unreadable.first().is_some_and(is_damaged), "verify finds the damage");
    let unreadable = unreadable.len();
    assert!(expected_losses.contains(&unreadable), "{unreadable} of {} cannot be read", keys.len());
    assert!(store.damage().borrow().is_some());
    let new_identity = Identity { directory: DirectoryId(201), ..store.identity().clone() };
    drop(store);
    DataDirectory::request_reset(dir.path(), &new_identity, Inheritance::Objects).unwrap();
    let store = open();
    assert_eq!(*store.identity(), new_identity);
    assert_eq!(*store.damage().borrow(), None);
    store.adopt(layout()).unwrap();
    let kept = keys.iter().filter(|key| store.get(key).unwrap().is_some()).count();
    assert!(kept < keys.len() && kept > keys.len() / 2, "{kept} of {}", keys.len());
    assert_eq!(*store.damage().borrow(), None);
    println!("{unreadable} of {} could not be read; {kept} were salvaged", keys.len());
}

/// A directory with one object, which the next start will salvage.
fn to_be_salvaged() -> (tempfile::TempDir, ObjectKey) {
    let (dir, key) = (tempfile::tempdir().unwrap(), key("b", "alice"));
    let store = open_directory(dir.path()).unwrap();
    adopt_alone(&store);
    for n in 1..=10 {
        block_on(store.coordinate(EPOCH, key.clone(), put(n, "apples"), None)).unwrap();
    }
    let new_identity = Identity { directory: DirectoryId(201), ..store.identity().clone() };
    drop(store);
    DataDirectory::request_reset(dir.path(), &new_identity, Inheritance::Objects).unwrap();
    (dir, key)
}

fn open_directory(path: &std::path::Path) -> Result<Store, OpenError> {
    Store::open_directory(path, &identity().name, SMALL, StoreLimits::default())
}

#[test]
fn a_store_that_cannot_be_read_now_is_taken_over_by_a_later_start() {
    let (dir, key) = to_be_salvaged();
    let user = RocksEngine::open(&dir.path().join("db"), OpenMode::Existing, SMALL).unwrap();
    for _ in 0..2 {
        assert!(matches!(open_directory(dir.path()), Err(OpenError::NotTakenOver { .. })));
    }
    drop(user);
    let store = open_directory(dir.path()).unwrap();
    adopt_alone(&store);
    assert_eq!(stored(&store, &key), Some(set(["apples"])));
}

#[test]
fn a_store_with_a_damaged_log_is_replaced_by_an_empty_one() {
    let (dir, _) = to_be_salvaged();
    flip_a_byte_in_the_largest("log", &dir.path().join("db"));
    let store = open_directory(dir.path()).unwrap();
    assert_eq!(store.identity().directory, DirectoryId(201));
    assert_eq!(store.is_empty(), Ok(true));
}

/// If the salvage continued, a start with too few file descriptors would lose records that are intact.
#[test]
fn a_salvage_ends_at_an_error_that_can_pass() {
    let engine = || Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let from = Gate::before(engine());
    let [key] = our_keys();
    block_on(open(from.clone()).coordinate(EPOCH, key, put(1, "a"), None)).unwrap();
    from.fail_the_next_listing();
    assert!(matches!(salvage(&*from, &*engine()), Err(EngineError::Io(_))));
    assert_eq!(salvage(&*from, &*engine()).unwrap(), Salvaged { records: 1, invalid: 0, gaps: 0 });
}

/// A value that cannot be compressed, so that the SST file with the objects is the largest file.
fn incompressible(seed: u64, words: u64) -> String {
    let word = |n: u64| format!("{:016x}", (seed * 10_000 + n).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    (0..words).map(word).collect()
}

/// Damages the largest file with this extension.
fn flip_a_byte_in_the_largest(extension: &str, db: &std::path::Path) {
    let files = std::fs::read_dir(db).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|found| found == extension));
    let largest = files.max_by_key(|path| std::fs::metadata(path).unwrap().len()).unwrap();
    let mut bytes = std::fs::read(&largest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x10;
    std::fs::write(&largest, bytes).unwrap();
}

/// The second salvage finds a store that has not learnt the layout log since the first salvage.
#[test]
fn records_salvaged_without_a_layout_get_their_leaf_with_the_next_write() {
    let engine = || Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let (original, first, second) = (engine(), engine(), engine());
    let [key] = our_keys();
    block_on(open(original.clone()).coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap();
    salvage(&*original, &*first).unwrap();
    salvage(&*first, &*second).unwrap();
    assert_eq!(second.scan(Space::Trees, b"", None, 9).unwrap(), []);

    let store = open(second.clone());
    assert_eq!(stored(&store, &key), Some(set(["a"])));
    block_on(store.coordinate(EPOCH, key.clone(), put(2, "b"), None)).unwrap();
    assert_eq!(stored(&store, &key), Some(set(["a", "b"])));
    assert_trees_agree(&*second, &layout());
}

/// Tombstone GC went on without this directory, so its objects there may be older than deleted tombstones.
#[test]
fn partitions_that_are_left_out_are_not_copied() {
    let engine = || Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let (from, to) = (engine(), engine());
    let store = open(from.clone());
    let keys = our_keys::<40>();
    for (n, key) in (1..).zip(&keys) {
        block_on(store.coordinate(EPOCH, key.clone(), put(n, "a value"), None)).unwrap();
    }
    let left_out = layout().partition_of(&keys[0]);
    store.leave_out(&[left_out].into()).unwrap();
    let kept = keys.iter().filter(|key| layout().partition_of(key) != left_out).count() as u64;
    assert_eq!(salvage(&*from, &*to).unwrap(), Salvaged { records: kept, invalid: 0, gaps: 0 });
}

#[test]
fn a_copy_begins_with_the_log_of_the_new_cluster_and_rebuilds_its_partitions() {
    let engine = || Arc::new(MemoryEngine::open(MemoryDisk::default()));
    let (from, to) = (engine(), engine());
    let store = open(from.clone());
    let [key] = our_keys();
    block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap();
    store.set(&"b".parse().unwrap(), &[("r".to_owned(), Some("one".to_owned()))].into(), WallTime(7)).unwrap();
    let directories = layout().members().iter().map(|member| (member.node, DirectoryId(200 + member.node.0))).collect();
    let log = log_of_copies(&store.ring().unwrap(), ClusterId(99), &directories).unwrap();
    // This entry is left from an earlier attempt to register the directory again.
    store.leave_out(&[layout().partition_of(&key)].into()).unwrap();
    store.note_restored_log(&log).unwrap();

    salvage(&*from, &*to).unwrap();
    assert!(!begin_restored(&*from, &*to, &identity()).unwrap(), "the log does not register the old directory");
    assert!(begin_restored(&*from, &*to, &new_identity()).unwrap());
    let restored = Store::open_engine(to, new_identity(), StoreLimits::default()).unwrap();
    assert_eq!(restored.cluster(), Some(ClusterId(99)));
    assert_eq!(stored(&restored, &key), Some(set(["a"])));
    assert!(restored.is_rebuilding(layout().partition_of(&key)), "other copies may be newer");
    assert_eq!(restored.settings_checksum(), store.settings_checksum());
    assert_eq!(restored.restored_log().unwrap(), None);
}

#[test]
fn empty_and_undamaged_stores_are_copied_completely() {
    let (from, to) = (MemoryDisk::default(), MemoryDisk::default());
    let engine = |disk: &MemoryDisk| MemoryEngine::open(disk.clone());
    assert_eq!(salvage(&engine(&from), &engine(&to)).unwrap(), Salvaged::default());
    let store = open(Arc::new(engine(&from)));
    let keys = our_keys::<200>();
    for (n, key) in (1..).zip(&keys) {
        block_on(store.coordinate(EPOCH, key.clone(), put(n, "a value"), None)).unwrap();
    }
    let salvaged = salvage(&engine(&from), &engine(&to)).unwrap();
    assert_eq!(salvaged, Salvaged { records: 200, invalid: 0, gaps: 0 });
}
