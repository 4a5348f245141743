//! A plain RocksDB with the options of a Starling node.
//!
//! The options are read from the OPTIONS file that RocksDB keeps in the node's store. So they cannot drift apart, even
//! where the node derives them from the machine.

use std::path::Path;

use anyhow::Context as _;
use rocksdb::{Cache, ColumnFamily, DB, Env, Options, WriteBatch, WriteOptions};
use starling_storage::Space;

pub struct Database {
    pub db: DB,
}

impl Database {
    /// Creates the database if there is none. `like` is the RocksDB directory of a node, which is only read.
    pub fn open(path: &Path, like: &Path, block_cache: usize) -> anyhow::Result<Database> {
        let loaded = Options::load_latest(like, Env::new()?, false, Cache::new_lru_cache(block_cache));
        let (mut options, families) =
            loaded.with_context(|| format!("cannot read the options in {}", like.display()))?;
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_error_if_exists(false);
        options.set_wal_dir(path);
        let db = DB::open_cf_descriptors(&options, path, families);
        Ok(Database { db: db.with_context(|| format!("cannot open {}", path.display()))? })
    }

    /// The column family in which a node keeps its records.
    pub fn family(&self) -> &ColumnFamily {
        self.db.cf_handle(Space::Objects.name()).expect("the store of every node has this column family")
    }

    /// Returns after the sync.
    pub fn commit(&self, batch: WriteBatch) -> Result<(), rocksdb::Error> {
        let mut options = WriteOptions::default();
        options.set_sync(true);
        self.db.write_opt(batch, &options)
    }
}
