//! A store on a disk without free space. It serves reads and never fails, and takes writes once there is space again.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]
#![cfg(feature = "rocksdb")]

mod support;

use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use starling_core::coordinate::Mutation;
use starling_core::object::Value;
use starling_core::report::Refusal;
use starling_storage::{Health, RocksOptions, Store, StoreError, StoreLimits};
use support::machine::SMALL;
use support::small_disk::SmallDisk;
use support::{EPOCH, adopt_alone, block_on, delete_after, key, put, set, stored};

const MIB: u64 = 1 << 20;
const RESERVE: u64 = 32 * MIB;
/// Only a hang exceeds this timeout. It is long because low-priority compactions are slow on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(300);

fn open(disk: &Path) -> Store {
    open_with_reserve(disk, RESERVE)
}

fn open_with_reserve(disk: &Path, disk_reserve: u64) -> Store {
    open_with(disk, disk_reserve, SMALL)
}

fn open_with(disk: &Path, disk_reserve: u64, options: RocksOptions) -> Store {
    let options = RocksOptions { min_free: disk_reserve / 4, ..options };
    let limits = StoreLimits { disk_reserve, ..StoreLimits::default() };
    let store = Store::open_directory(&disk.join("data"), &"n1".parse().unwrap(), options, limits).unwrap();
    adopt_alone(&store);
    store
}

fn write(store: &Store, name: &str, write: Mutation) -> Result<(), StoreError> {
    block_on(store.coordinate(EPOCH, key("b", name), write, None)).map(drop)
}

const FULL: Result<(), StoreError> = Err(StoreError::Refused(Refusal::DiskFull));

/// Compactions and flushes still need space after the last accepted write.
#[test]
fn clients_can_fill_a_disk_up_to_the_reserve_without_stopping_the_store() {
    let Some(disk) = SmallDisk::mount(224 * MIB) else { return };
    let store = open(disk.path());
    // An SST file compresses each value separately, so the values may all be equal.
    let incompressible: Vec<u8> = (0..8 << 10).flat_map(|_| rand::random::<u64>().to_le_bytes()).collect();
    let mut written = Vec::new();
    for n in 0..8_000 {
        let name = format!("k{:x}", rand::random::<u32>());
        match write(&store, &name, Mutation { value: Value::live(incompressible.clone().into()), ..put(n, "") }) {
            Ok(()) => written.push(name),
            refused => assert_eq!(refused, FULL, "after {} writes", written.len()),
        }
    }
    assert!(written.len() as u64 > 1_000, "{}", written.len());
    assert_eq!(*store.health().borrow(), Health::Serving);
    for name in written {
        assert!(store.get(&key("b", &name)).unwrap().is_some());
    }
}

/// A reserve of eight memtables is smaller than the compactions of level 0.
#[test]
fn a_store_with_a_small_reserve_keeps_room_for_compactions_and_deletes() {
    let Some(disk) = SmallDisk::mount(96 * MIB) else { return };
    let store = open_with_reserve(disk.path(), 8 * MIB);
    let (value, mut written) = (incompressible(), 0);
    wait_until("the disk is full of values", || {
        let refused = loop {
            match write(&store, &format!("k{written}"), Mutation { value: value.clone(), ..put(written, "") }) {
                Ok(()) => written += 1,
                refused => break refused,
            }
        };
        assert_eq!(refused, FULL, "after {written} writes");
        written > 1_000
    });
    // The reserve covers only what a running compaction has yet to write, so it dips just before a compaction ends.
    wait_until("the reserve exceeds the configured one", || store.disk_space().reserve() > 8 * MIB);
    for n in 0..written {
        // A compaction can use up the free space for a moment.
        wait_until("a delete is taken", || delete(&store, n) != FULL);
    }
    wait_until("the space is back", || store.used_bytes() < 8 * MIB && !store.disk_is_full());
    assert_eq!(*store.health().borrow(), Health::Serving);
}

#[test]
fn the_space_of_deleted_values_returns_without_further_writes_also_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let (store, value) = (open(directory.path()), incompressible());
    for n in 0..200 {
        write(&store, &format!("k{n}"), Mutation { value: value.clone(), ..put(n, "") }).unwrap();
    }
    (10..200).for_each(|n| delete(&store, n).unwrap());
    drop(store);
    let store = open(directory.path());
    wait_until("the space is back", || store.used_bytes() < 3 * MIB);
    assert!((0..10).all(|n| store.get(&key("b", format!("k{n}"))).unwrap().unwrap().value_bytes() == 64 << 10));
}

/// Beside these memtables the disk is large. Each blob file keeps live values, so none can simply be deleted.
#[test]
fn a_disk_that_is_full_of_blob_files_frees_the_space_of_scattered_deletes() {
    let Some(disk) = SmallDisk::mount(136 * MIB) else { return };
    std::fs::write(disk.path().join("other"), vec![1; 96 << 20]).unwrap();
    let store = open_with(disk.path(), 8 * MIB, RocksOptions { write_buffer: 256 << 10, ..SMALL });
    let (value, mut written) = (incompressible(), 0);
    let mut fill_beyond = |count| {
        wait_until("the disk is full of values", || {
            while write(&store, &format!("k{written}"), Mutation { value: value.clone(), ..put(written, "") }).is_ok() {
                written += 1;
            }
            written > count
        });
        written
    };
    let full = fill_beyond(350);
    assert!(blob_bytes(disk.path()) > 16 * MIB);
    (0..full).step_by(3).for_each(|n| wait_until("a delete is taken", || delete(&store, n) != FULL));
    let all = fill_beyond(full + full / 5);
    assert_eq!(*store.health().borrow(), Health::Serving);
    for n in (0..all).filter(|n| *n >= full || n % 3 != 0) {
        assert_eq!(store.get(&key("b", format!("k{n}"))).unwrap().unwrap().value_bytes(), 64 << 10);
    }
}

#[test]
fn the_space_of_overwritten_values_in_blob_files_returns() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_with(directory.path(), RESERVE, RocksOptions { write_buffer: 256 << 10, ..SMALL });
    let value = incompressible();
    // Each blob file gets values that stay, and values that are overwritten.
    for n in 0..300 {
        let name = if n % 3 == 0 { format!("k{n}") } else { format!("hot{}", n % 30) };
        let seen = store.get(&key("b", &name)).unwrap().map(|object| object.seen()).unwrap_or_default();
        write(&store, &name, Mutation { value: value.clone(), seen, ..put(n, "") }).unwrap();
    }
    // Of 19 MiB, 7.5 MiB are live. The upper levels can hide 3 MiB of garbage, and a fifth of the rest stays.
    wait_until("the space is back", || (6 * MIB..14 * MIB).contains(&blob_bytes(directory.path())));
}

fn blob_bytes(disk: &Path) -> u64 {
    let files = std::fs::read_dir(disk.join("data/db")).unwrap().flatten();
    let blobs = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "blob"));
    blobs.flat_map(|file| file.metadata()).map(|file| file.len()).sum()
}

fn incompressible() -> Value {
    Value::live(rand::random_iter().take(64 << 10).collect::<Vec<u8>>().into())
}

fn delete(store: &Store, n: u64) -> Result<(), StoreError> {
    let name = format!("k{n}");
    let seen = store.get(&key("b", &name)).unwrap().unwrap().seen();
    write(store, &name, delete_after(&seen, 1_000_000 + n))
}

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < TIMEOUT, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn the_restart_of_a_peer_on_a_full_disk_is_stored_before_the_next_write() {
    let Some(disk) = SmallDisk::mount(64 * MIB) else { return };
    let store = open(disk.path());
    let run = starling_core::ids::Run { directory: support::OUR_DIRECTORY, counter: 1, nonce: 1 };
    disk.fill();
    for _ in 0..2 {
        assert_eq!(store.judge_run(&run).map(drop), FULL);
        assert!(store.has_unrecorded_run(run.directory));
    }
    disk.free();
    write(&store, "alice", put(1, "apples")).unwrap();
    assert!(!store.has_unrecorded_run(run.directory));
    drop(store);
    assert_eq!(open(disk.path()).last_run_of(run.directory), Some(run));
}

#[test]
fn a_store_refuses_all_changes_while_something_else_fills_its_disk() {
    let Some(disk) = SmallDisk::mount(64 * MIB) else { return };
    let store = open(disk.path());
    write(&store, "alice", put(1, "apples")).unwrap();
    disk.fill();
    assert_eq!(write(&store, "alice", put(2, "pears")), FULL);
    let run = starling_core::ids::Run { directory: support::OUR_DIRECTORY, counter: 1, nonce: 1 };
    assert_eq!(store.judge_run(&run).map(drop), FULL, "nor does it write what it has to remember itself");
    assert_eq!(stored(&store, &key("b", "alice")), Some(set(["apples"])));
    disk.free();
    write(&store, "alice", put(3, "plums")).unwrap();
    store.judge_run(&run).unwrap();
}

/// The disk fills up in the middle of a commit, a flush or a compaction. What becomes of the store depends on the moment,
/// but every write gets an answer, and reads work in the end.
#[test]
fn writes_end_while_something_else_fills_the_disk() {
    let Some(disk) = SmallDisk::mount(96 * MIB) else { return };
    let store = open(disk.path());
    write(&store, "alice", put(0, "apples")).unwrap();
    let (sent, written) = mpsc::channel();
    thread::scope(|threads| {
        threads.spawn(|| {
            for n in 1.. {
                let value = Value::live(vec![7; 512 << 10].into());
                let outcome = write(&store, &format!("k{}", n % 8), Mutation { value, ..put(n, "") });
                let has_failed = outcome.is_err();
                sent.send(outcome).unwrap();
                if has_failed {
                    return;
                }
            }
        });
        for _ in 0..20 {
            written.recv_timeout(TIMEOUT).unwrap().unwrap();
        }
        disk.fill();
        while written.recv_timeout(TIMEOUT).expect("a write hangs").is_ok() {}
    });
    drop(store);
    assert_eq!(stored(&open(disk.path()), &key("b", "alice")), Some(set(["apples"])));
}

/// The last process was killed, so its writes are only in the WAL. A start would normally write them to SST files.
#[test]
fn a_store_on_a_full_disk_opens_for_reads_and_keeps_its_last_run() {
    let Some(disk) = SmallDisk::mount(64 * MIB) else { return };
    let store = open(disk.path());
    write(&store, "alice", put(1, "apples")).unwrap();
    let run = store.run();
    drop(store);

    disk.fill();
    for _ in 0..2 {
        let store = open(disk.path());
        assert!(store.is_read_only() && store.disk_is_full());
        assert_eq!(store.run(), run);
        assert_eq!(stored(&store, &key("b", "alice")), Some(set(["apples"])));
        assert_eq!(write(&store, "alice", put(2, "pears")), FULL);
        store.close();
    }
    let store = open(disk.path());
    disk.free();
    assert!(store.has_room());
    assert_eq!(write(&store, "alice", put(2, "pears")), FULL, "this run was never begun");
    drop(store);

    let store = open(disk.path());
    assert!(!store.is_read_only() && store.run().counter == run.counter + 1);
    write(&store, "alice", put(3, "plums")).unwrap();
    assert_eq!(stored(&store, &key("b", "alice")), Some(set(["apples", "plums"])));
}

#[test]
fn a_disk_without_free_inodes_counts_as_full() {
    let Some(disk) = SmallDisk::mount_for_files(64 * MIB, 400) else { return };
    let store = open(disk.path());
    write(&store, "alice", put(1, "apples")).unwrap();
    let taken = disk.take_inodes();
    assert_eq!(write(&store, "alice", put(2, "pears")), FULL);
    drop(store);

    let store = open(disk.path());
    assert!(store.is_read_only() && !store.has_room());
    assert_eq!(stored(&store, &key("b", "alice")), Some(set(["apples"])));
    taken.iter().for_each(|file| std::fs::remove_file(file).unwrap());
    assert!(store.has_room());
    drop(store);
    write(&open(disk.path()), "alice", put(3, "plums")).unwrap();
}
