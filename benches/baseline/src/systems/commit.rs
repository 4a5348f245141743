//! Writes to RocksDB in this process: the baseline for a durable write without a network.

use std::path::Path;
use std::sync::Arc;

use starling_load::{Store, StoreError, Values};

use crate::local_store::LocalStore;
use crate::systems::{Name, System, failed, found, key_name};

pub struct GroupCommit {
    store: Arc<LocalStore>,
    values: Values,
}

pub struct Client {
    store: Arc<LocalStore>,
    values: Values,
}

impl GroupCommit {
    pub fn open(dir: &Path, like: &Path, cache_bytes: usize, values: Values) -> anyhow::Result<GroupCommit> {
        Ok(GroupCommit { store: Arc::new(LocalStore::open(dir, like, cache_bytes)?), values })
    }
}

impl System for GroupCommit {
    const NAME: Name = Name::GroupCommit;
    type Client = Client;

    fn pids(&self) -> Vec<u32> {
        vec![std::process::id()]
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        let client = || Client { store: Arc::clone(&self.store), values: self.values.clone() };
        Ok((0..count).map(|_| client()).collect())
    }
}

impl Store for Client {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        // Yield now and then. A get never awaits anything, so one client would otherwise keep its thread for the whole
        // run.
        tokio::task::consume_budget().await;
        found(key, self.store.get(&key_name(key)).map_err(failed)?)
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.store.put(key_name(key), self.values.random()).await.map_err(failed)
    }
}
