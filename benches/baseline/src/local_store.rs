//! RocksDB with group commit: one thread takes all writes that are queued, and commits them with one sync.

use std::iter;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use anyhow::Context as _;
use bytes::Bytes;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DB, DBCompressionType, Options, WriteBatch, WriteOptions,
};
use starling_storage::RocksOptions;
use tokio::sync::{mpsc, oneshot};

/// The maximum size of a batch, and the capacity of the queue for the next batch. Further callers wait.
const BATCH_WRITES: usize = 1024;

/// The cache size of every node of every system. It is fixed, so that results do not depend on the machine's memory.
pub const CACHE_BYTES: usize = 512 << 20;

pub struct LocalStore {
    db: Arc<DB>,
    /// Must be dropped before `_writer`, because the writer thread ends only when this queue is closed.
    queue: mpsc::Sender<Write>,
    _writer: Writer,
}

struct Write {
    key: Bytes,
    value: Bytes,
    synced: oneshot::Sender<Result<(), String>>,
}

/// A thread that is joined on drop, so that no file is written after that.
struct Writer(Option<JoinHandle<()>>);

impl LocalStore {
    /// Creates the database if there is none.
    pub fn open(path: &Path, block_cache: usize) -> anyhow::Result<LocalStore> {
        let db = Arc::new(DB::open(&options(block_cache), path)?);
        let (queue, writes) = mpsc::channel(BATCH_WRITES);
        let writer = {
            let db = Arc::clone(&db);
            thread::Builder::new().name("writer".to_owned()).spawn(move || write_batches(&db, writes))
        };
        let writer = Writer(Some(writer.context("cannot start a thread")?));
        Ok(LocalStore { db, queue, _writer: writer })
    }

    /// Reads on the thread of the caller.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, String> {
        self.db.get(key).map(|value| value.map(Bytes::from)).map_err(|error| error.to_string())
    }

    /// Returns after the sync.
    pub async fn put(&self, key: Bytes, value: Bytes) -> Result<(), String> {
        let (synced, answer) = oneshot::channel();
        let has_ended = || "the writer has ended".to_owned();
        self.queue.send(Write { key, value, synced }).await.map_err(|_| has_ended())?;
        answer.await.map_err(|_| has_ended())?
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            // Ignore a panic of the thread: its callers have already received an error.
            let _ = thread.join();
        }
    }
}

fn write_batches(db: &DB, mut queue: mpsc::Receiver<Write>) {
    let mut options = WriteOptions::default();
    options.set_sync(true);
    while let Some(first) = queue.blocking_recv() {
        let queued = iter::from_fn(|| queue.try_recv().ok());
        let writes: Vec<Write> = iter::once(first).chain(queued).take(BATCH_WRITES).collect();
        let mut batch = WriteBatch::default();
        for Write { key, value, .. } in &writes {
            batch.put(key, value);
        }
        let committed = db.write_opt(batch, &options).map_err(|error| error.to_string());
        for Write { synced, .. } in writes {
            // The caller may have stopped waiting.
            let _ = synced.send(committed.clone());
        }
    }
}

/// The options of `storage/src/rocks/options.rs` that matter for speed.
fn options(block_cache: usize) -> Options {
    let write_buffer = RocksOptions::default().write_buffer;
    let mut table = BlockBasedOptions::default();
    table.set_block_cache(&Cache::new_lru_cache(block_cache));
    table.set_bloom_filter(10.0, false);
    table.set_format_version(5);
    table.set_cache_index_and_filter_blocks(true);
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table.set_partition_filters(true);
    table.set_pin_top_level_index_and_filter(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_block_based_table_factory(&table);
    options.set_write_buffer_size(write_buffer);
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(0.02);
    options.set_target_file_size_base(write_buffer as u64);
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_max_background_jobs(2);
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_write_is_there_after_the_store_was_opened_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let store = LocalStore::open(&path, CACHE_BYTES).unwrap();
        store.put("k".into(), "v".into()).await.unwrap();
        drop(store);
        let store = LocalStore::open(&path, CACHE_BYTES).unwrap();
        assert_eq!(store.get(b"k"), Ok(Some("v".into())));
        assert_eq!(store.get(b"other"), Ok(None));
    }
}
