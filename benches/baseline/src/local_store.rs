//! RocksDB with group commit: one thread takes all writes that are queued, and commits them with one sync.

use std::iter;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use anyhow::Context as _;
use bytes::Bytes;
use rocksdb::WriteBatch;
use tokio::sync::{mpsc, oneshot};

use crate::database::Database;

/// The maximum size of a batch, and the capacity of the queue for the next batch. Further callers wait.
const BATCH_WRITES: usize = 1024;

/// The cache size of every node of every system. It is fixed, so that results do not depend on the machine's memory.
pub const CACHE_BYTES: usize = 512 << 20;

pub struct LocalStore {
    database: Arc<Database>,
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
    /// See [`Database::open`].
    pub fn open(path: &Path, like: &Path, block_cache: usize) -> anyhow::Result<LocalStore> {
        let database = Arc::new(Database::open(path, like, block_cache)?);
        let (queue, writes) = mpsc::channel(BATCH_WRITES);
        let writer = {
            let database = Arc::clone(&database);
            thread::Builder::new().name("writer".to_owned()).spawn(move || write_batches(&database, writes))
        };
        let writer = Writer(Some(writer.context("cannot start a thread")?));
        Ok(LocalStore { database, queue, _writer: writer })
    }

    /// Reads on the thread of the caller.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, String> {
        self.database
            .db
            .get_cf(self.database.family(), key)
            .map(|value| value.map(Bytes::from))
            .map_err(|error| error.to_string())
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

fn write_batches(database: &Database, mut queue: mpsc::Receiver<Write>) {
    let family = database.family();
    while let Some(first) = queue.blocking_recv() {
        let queued = iter::from_fn(|| queue.try_recv().ok());
        let writes: Vec<Write> = iter::once(first).chain(queued).take(BATCH_WRITES).collect();
        let mut batch = WriteBatch::default();
        for Write { key, value, .. } in &writes {
            batch.put_cf(family, key, value);
        }
        let committed = database.commit(batch).map_err(|error| error.to_string());
        for Write { synced, .. } in writes {
            // The caller may have stopped waiting.
            let _ = synced.send(committed.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use starling_storage::{OpenMode, RocksEngine, RocksOptions};

    use super::*;

    #[tokio::test]
    async fn a_write_is_there_after_the_store_was_opened_again() {
        let dir = tempfile::tempdir().unwrap();
        let (path, like) = (dir.path().join("db"), dir.path().join("node"));
        let _node = RocksEngine::open(&like, OpenMode::New, RocksOptions::default()).unwrap();
        let store = LocalStore::open(&path, &like, CACHE_BYTES).unwrap();
        store.put("k".into(), "v".into()).await.unwrap();
        drop(store);
        let store = LocalStore::open(&path, &like, CACHE_BYTES).unwrap();
        assert_eq!(store.get(b"k"), Ok(Some("v".into())));
        assert_eq!(store.get(b"other"), Ok(None));
    }
}
