//! The requests whose rates are compared, for Starling and for etcd.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use starling_load::{Operation, Store, StoreError};

use crate::args::LoadArgs;
use crate::systems::{EtcdClient, Name, StarlingClient, System, failed, key_name};

pub const HOT_KEY: &str = "hot";

#[derive(Clone, Copy)]
pub enum Request {
    /// Writes a key if it still has the version of its last write.
    Replace,
    Read,
    /// Adds 1 to one key. etcd has no addition, so it only overwrites the key with a short value.
    Hot,
}

/// A system, or one of its clients, that sends `request` in place of each put.
pub struct Requests<S> {
    pub system: S,
    pub request: Request,
    shared: Arc<Shared>,
}

struct Shared {
    /// The revision of the last write of each key in etcd. Starling's clients remember their contexts themselves.
    revisions: Vec<AtomicU64>,
    sent_adds: AtomicI64,
    acknowledged_adds: AtomicI64,
}

impl Request {
    pub fn operation(self) -> Operation {
        match self {
            Request::Read => Operation::Get,
            Request::Replace | Request::Hot => Operation::Put,
        }
    }
}

impl<S> Requests<S> {
    pub fn new(system: S, args: &LoadArgs) -> Requests<S> {
        let revisions = (0..args.few_keys()).map(|_| AtomicU64::new(0)).collect();
        let shared = Shared { revisions, sent_adds: 0.into(), acknowledged_adds: 0.into() };
        Requests { system, request: Request::Replace, shared: Arc::new(shared) }
    }

    /// How many adds were sent, and how many were acknowledged. Both include the warm-ups.
    pub fn adds(&self) -> (i64, i64) {
        (self.shared.sent_adds.load(Relaxed), self.shared.acknowledged_adds.load(Relaxed))
    }
}

impl<S: System> System for Requests<S>
where
    Requests<S::Client>: Store<ErrorKind = ()>,
{
    const NAME: Name = S::NAME;
    type Client = Requests<S::Client>;

    fn pids(&self) -> Vec<u32> {
        self.system.pids()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Self::Client>> {
        let wrap = |system| Requests { system, request: self.request, shared: Arc::clone(&self.shared) };
        Ok(self.system.clients(count).await?.into_iter().map(wrap).collect())
    }
}

impl Store for Requests<StarlingClient> {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.system.get(key).await
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        let (bucket, shared) = (&self.system.bucket, &self.shared);
        match self.request {
            // In a strict bucket, a put with a context is conditional.
            Request::Replace | Request::Read => self.system.put(key).await,
            Request::Hot => {
                shared.sent_adds.fetch_add(1, Relaxed);
                bucket.add(HOT_KEY, 1).await.map_err(failed)?;
                shared.acknowledged_adds.fetch_add(1, Relaxed);
                Ok(())
            }
        }
    }
}

impl Store for Requests<EtcdClient> {
    type ErrorKind = ();

    async fn get(&mut self, key: u64) -> Result<(), StoreError<()>> {
        self.system.get(key).await
    }

    async fn put(&mut self, key: u64) -> Result<(), StoreError<()>> {
        match self.request {
            Request::Replace | Request::Read => {
                let revision = &self.shared.revisions[key as usize];
                revision.store(self.system.compare_and_set(&key_name(key), revision.load(Relaxed)).await?, Relaxed);
                Ok(())
            }
            Request::Hot => self.system.overwrite(HOT_KEY.as_bytes(), b"1").await,
        }
    }
}
