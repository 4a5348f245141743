//! One client of a benchmark.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use starling_client::{ClientError, Context};
use starling_load::{Store, StoreError};

use crate::commands::bench::http::{HttpClient, HttpCluster};
use crate::commands::bench::keys::KeySet;
use crate::commands::bench::preload::Preloaded;
use crate::commands::bench::requests::Requests;
use crate::output::{Failure, Intent, Kind};

pub struct Client {
    requests: Arc<Requests>,
    keys: Arc<KeySet>,
    /// The number of clients. Client `i` writes the keys with `index % clients == i`.
    clients: u64,
    /// The context for the next put of each key of this client. None if the last put failed or left siblings.
    contexts: Vec<Option<Context>>,
    /// The last key that this client has tried to insert. A failed insert is retried.
    last_insert: Option<u64>,
    /// None for the native protocol.
    http: Option<HttpClient>,
}

impl Client {
    /// Creates one client for each list of contexts.
    pub fn all(
        requests: &Arc<Requests>,
        Preloaded { keys, contexts, .. }: Preloaded,
        http: Option<&Arc<HttpCluster>>,
    ) -> Vec<Client> {
        let (keys, clients) = (Arc::new(keys), contexts.len() as u64);
        let client = |contexts| Client {
            requests: Arc::clone(requests),
            keys: Arc::clone(&keys),
            clients,
            contexts,
            last_insert: None,
            http: http.map(HttpClient::new),
        };
        contexts.into_iter().map(client).collect()
    }

    /// The context of a key.
    async fn read_context(&mut self, name: Bytes) -> Result<Option<Context>, StoreError<Kind>> {
        Ok(match &mut self.http {
            Some(http) => http.get(name).await?.context(),
            None => self.requests.get(name).await.map_err(|error| self.error(error, Intent::Write(None)))?.context(),
        })
    }

    /// Returns the context for the next write.
    async fn write(&mut self, name: Bytes, context: Option<Context>) -> Result<Option<Context>, StoreError<Kind>> {
        let value = self.requests.value();
        Ok(match &mut self.http {
            Some(http) => http.put(name, value, context).await?.context(),
            None => {
                let stored = self.requests.put(name, value).context(context).await;
                stored.map_err(|error| self.error(error, Intent::Write(None)))?.context()
            }
        })
    }

    fn error(&self, error: ClientError, intent: Intent) -> StoreError<Kind> {
        let Failure { kind, message, .. } = self.requests.failure(error, intent);
        StoreError { kind, message }
    }
}

impl Store for Client {
    type ErrorKind = Kind;

    async fn get(&mut self, key: u64) -> Result<(), StoreError<Kind>> {
        let name = self.keys.name(key);
        let is_found = match &mut self.http {
            Some(http) => http.get(name).await?.is_found(),
            None => self.requests.get(name).await.map_err(|error| self.error(error, Intent::Read))?.is_found(),
        };
        // A key beyond the preloaded keys may be missing because its insert is still in flight.
        if !is_found && key < self.keys.count() {
            self.requests.not_found.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn range(&mut self, first: u64, length: u64) -> Result<(), StoreError<Kind>> {
        let range = self.requests.range(&self.keys.name(first), length as usize);
        let page = range.await.map_err(|error| self.error(error.into_details(), Intent::Read))?;
        if page.entries.is_empty() && first < self.keys.count() {
            self.requests.not_found.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Replaces the value, so that no siblings arise.
    async fn put(&mut self, key: u64) -> Result<(), StoreError<Kind>> {
        let (name, index) = (self.keys.name(key), (key / self.clients) as usize);
        let is_new = key >= self.keys.count() && self.last_insert.replace(key) != Some(key);
        let context = match self.contexts.get_mut(index).and_then(Option::take) {
            None if !is_new => self.read_context(name.clone()).await?,
            known => known,
        };
        let context = self.write(name, context).await?;
        if let Some(known) = self.contexts.get_mut(index) {
            *known = context;
        }
        Ok(())
    }
}
