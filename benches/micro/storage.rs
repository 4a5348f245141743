//! The cost of durable writes and of reads, each beside its lower bound.
//!
//! The files are in cargo's target directory, because `/tmp` is often in memory.

use std::fs::File;
use std::sync::Arc;

use bytes::Bytes;
use divan::Bencher;
use starling_benches::{LIMITS, bytes, key, layout, write};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::ObjectKey;
use starling_core::ring::Epoch;
use starling_storage::{
    Engine, Identity, MemoryDisk, MemoryEngine, OpenMode, RocksEngine, RocksOptions, Store, StoreLimits,
};
use tempfile::TempDir;
use tokio::runtime::Runtime;

const VALUE_BYTES: usize = 1024;

fn main() {
    divan::main();
}

/// Concurrent writes of new keys, until all of them are durable. Lower bound: one append and one fdatasync of the same keys and
/// records. The store needs more syncs: its two writer threads sync separately, and each commits its first write without
/// waiting for others. The in-memory engine shows the cost of the store's own queues and threads.
mod group_commit {
    use super::*;
    use std::io::Write as _;
    use std::sync::atomic::{AtomicU64, Ordering};

    use divan::counter::ItemsCount;

    const WRITES: [u64; 3] = [1, 16, 64];
    const SAMPLES: u32 = 200;

    #[divan::bench(args = WRITES, sample_count = SAMPLES, sample_size = 1, max_time = 5)]
    fn rocks(bencher: Bencher, writes: u64) {
        let disk = Disk::new();
        commit_writes(bencher, &disk.open(), writes);
    }

    #[divan::bench(args = WRITES, sample_count = SAMPLES, sample_size = 1, max_time = 5)]
    fn memory(bencher: Bencher, writes: u64) {
        commit_writes(bencher, &in_memory(), writes);
    }

    #[divan::bench(args = WRITES, sample_count = SAMPLES, sample_size = 1, max_time = 5)]
    fn lower_bound(bencher: Bencher, writes: u64) {
        let disk = Disk::new();
        let mut log = File::create(disk.directory.path().join("log")).expect("a new file");
        let bytes = bytes(committed_bytes(writes));
        bencher.counter(ItemsCount::new(writes)).bench_local(|| {
            log.write_all(&bytes).expect("the disk has space");
            log.sync_data().expect("the disk works");
        });
    }

    fn commit_writes(bencher: Bencher, store: &Store, writes: u64) {
        let runtime = runtime();
        let value = bytes(VALUE_BYTES);
        let written = AtomicU64::new(0);
        bencher
            .counter(ItemsCount::new(writes))
            .with_inputs(|| written.fetch_add(writes, Ordering::Relaxed))
            .bench_local_values(|first| write_all(&runtime, store, first..first + writes, &value));
    }

    /// The size of the keys and records that the store commits for this number of writes.
    fn committed_bytes(writes: u64) -> usize {
        let store = in_memory();
        let before = store.used_bytes();
        write_all(&runtime(), &store, 0..writes, &bytes(VALUE_BYTES));
        usize::try_from(store.used_bytes() - before).expect("it is in memory")
    }
}

/// Reads one of [`KEYS`] keys from RocksDB's SST files. Lower bound: a read of the same size from a file in the page
/// cache.
mod read {
    use super::*;
    use std::os::unix::fs::FileExt as _;

    use divan::black_box;

    const KEYS: u64 = 10_000;

    #[divan::bench(min_time = 0.3)]
    fn rocks_present(bencher: Bencher) {
        let disk = filled_disk();
        read_keys(bencher, &disk.open(), 0);
    }

    #[divan::bench(min_time = 0.3)]
    fn rocks_absent(bencher: Bencher) {
        let disk = filled_disk();
        read_keys(bencher, &disk.open(), KEYS);
    }

    #[divan::bench(min_time = 0.3)]
    fn memory_present(bencher: Bencher) {
        let store = in_memory();
        fill(&store);
        read_keys(bencher, &store, 0);
    }

    #[divan::bench(min_time = 0.3)]
    fn memory_absent(bencher: Bencher) {
        let store = in_memory();
        fill(&store);
        read_keys(bencher, &store, KEYS);
    }

    #[divan::bench(min_time = 0.3)]
    fn lower_bound(bencher: Bencher) {
        let disk = Disk::new();
        let path = disk.directory.path().join("values");
        std::fs::write(&path, bytes(VALUE_BYTES * KEYS as usize)).expect("the disk has space");
        let file = File::open(&path).expect("it was just written");
        let mut numbers = scattered();
        bencher.bench_local(|| {
            let offset = numbers() as u64 * VALUE_BYTES as u64;
            let mut value = vec![0; VALUE_BYTES];
            file.read_exact_at(&mut value, offset).expect("the file has all values");
            value
        });
    }

    /// Reads [`KEYS`] keys in a scattered order. `first` is the lowest number among them.
    fn read_keys(bencher: Bencher, store: &Store, first: u64) {
        let keys: Vec<ObjectKey> = (first..first + KEYS).map(key).collect();
        let mut numbers = scattered();
        let present = first < KEYS;
        bencher.bench_local(|| {
            let found = store.get(black_box(&keys[numbers()])).expect("the store serves");
            assert_eq!(found.is_some(), present);
            found
        });
    }

    /// Returns all numbers below [`KEYS`] again and again, in a scattered order.
    fn scattered() -> impl FnMut() -> usize {
        const STRIDE: usize = 7919;
        let mut at = 0;
        move || {
            at = (at + STRIDE) % KEYS as usize;
            at
        }
    }

    /// A store with all keys. RocksDB flushes its WAL to SST files when it is reopened, so later reads find all keys in
    /// SST files.
    fn filled_disk() -> Disk {
        let disk = Disk::new();
        let store = disk.open();
        fill(&store);
        store.close();
        disk
    }

    fn fill(store: &Store) {
        let (runtime, value) = (runtime(), bytes(VALUE_BYTES));
        for first in (0..KEYS).step_by(1000) {
            write_all(&runtime, store, first..first + 1000, &value);
        }
    }
}

/// A directory for a RocksDB store. It is deleted on drop.
struct Disk {
    directory: TempDir,
}

impl Disk {
    fn new() -> Disk {
        Disk {
            directory: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("cargo creates the target directory"),
        }
    }

    fn open(&self) -> Store {
        let path = self.directory.path().join("db");
        let expect = if path.exists() { OpenMode::Existing } else { OpenMode::New };
        store(Arc::new(RocksEngine::open(&path, expect, RocksOptions::default()).expect("the store opens")))
    }
}

fn in_memory() -> Store {
    store(Arc::new(MemoryEngine::open(MemoryDisk::default())))
}

fn store(engine: Arc<dyn Engine>) -> Store {
    let identity =
        Identity { name: "n1".parse().expect("a valid name"), node: NodeId(1), directory: DirectoryId(1001) };
    let limits = StoreLimits { object: LIMITS, ..StoreLimits::default() };
    let store = Store::open_engine(engine, identity, limits).expect("the store opens");
    store.adopt(layout(5)).expect("the store has no other layout");
    store
}

fn write_all(runtime: &Runtime, store: &Store, numbers: std::ops::Range<u64>, value: &Bytes) {
    let writes = numbers.map(|n| store.coordinate(Epoch(1), key(n), write(n, value.clone()), None));
    for done in runtime.block_on(futures::future::join_all(writes)) {
        done.expect("the write is within all limits");
    }
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().build().expect("a runtime starts")
}
