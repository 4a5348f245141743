//! One client of a benchmark.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use starling_client::{ClientError, Context};
use starling_load::{Store, StoreError};

use crate::commands::bench::filling::Filled;
use crate::commands::bench::keys::KeySet;
use crate::commands::bench::requests::Requests;
use crate::failure::{Failure, Intent, Kind};

pub struct Client {
    requests: Arc<Requests>,
    keys: Arc<KeySet>,
    /// The number of all clients. This one writes the keys whose indices have the same remainder.
    clients: u64,
    /// For the next put of each of these keys. None if the last put failed or left siblings.
    contexts: Vec<Option<Context>>,
    /// The key that this client has tried to insert last. If that failed, it tries again.
    last_insert: Option<u64>,
}

impl Client {
    /// A client for each list of contexts.
    pub fn all(requests: &Arc<Requests>, Filled { keys, contexts, .. }: Filled) -> Vec<Client> {
        let (keys, clients) = (Arc::new(keys), contexts.len() as u64);
        let client = |contexts| Client {
            requests: Arc::clone(requests),
            keys: Arc::clone(&keys),
            clients,
            contexts,
            last_insert: None,
        };
        contexts.into_iter().map(client).collect()
    }

    /// Replaces the value, so that no siblings arise.
    async fn replace(&mut self, key: u64) -> Result<(), ClientError> {
        let (name, index) = (self.keys.name(key), (key / self.clients) as usize);
        let is_new = key >= self.keys.count() && self.last_insert.replace(key) != Some(key);
        let context = match self.contexts.get_mut(index).and_then(Option::take) {
            None if !is_new => self.requests.get(name.clone()).await?.context(),
            known => known,
        };
        let stored = self.requests.put(name, self.requests.value()).context(context).await?;
        if let Some(known) = self.contexts.get_mut(index) {
            *known = stored.context();
        }
        Ok(())
    }

    fn error(&self, error: ClientError, intent: Intent) -> StoreError<Kind> {
        let Failure { kind, message, .. } = self.requests.failure(error, intent);
        StoreError { kind, message }
    }
}

impl Store for Client {
    type ErrorKind = Kind;

    async fn get(&mut self, key: u64) -> Result<(), StoreError<Kind>> {
        let read = self.requests.get(self.keys.name(key)).await.map_err(|error| self.error(error, Intent::Read))?;
        // The insert of a later key may still be in flight.
        if !read.is_found() && key < self.keys.count() {
            self.requests.not_found.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<Kind>> {
        self.replace(key).await.map_err(|error| self.error(error, Intent::Write(None)))
    }
}
