//! Clients for which each key of a load is a group. A put appends a document, and a get reads the last documents.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use starling_client::Bucket;
use starling_core::range::Direction;
use starling_load::Store;

use super::LAST;
use crate::args::LoadArgs;
use crate::dataset::{Dataset, email};
use crate::systems::{Name, Outcome, StarlingCluster, System, failed, found_in};

pub const GROUPS: u64 = 256;
/// The document numbers that are reserved for a group. The first such block is left to preloaded documents.
const GROUP_CAPACITY: u64 = 1_000_000_000;

#[derive(Clone)]
pub struct Appender {
    pids: Vec<u32>,
    bucket: Bucket,
    data: Dataset,
    ttl: Option<Duration>,
    /// The next number of each group. A group has one writer, so all its lower numbers are acknowledged.
    next: Arc<[AtomicU64]>,
}

impl Appender {
    pub fn new(cluster: &StarlingCluster, bucket: Bucket, args: &LoadArgs, ttl: Option<Duration>) -> Appender {
        let next = (1..=GROUPS).map(|group| AtomicU64::new(group * GROUP_CAPACITY)).collect();
        Appender { pids: cluster.pids(), bucket, data: Dataset::new(0, GROUP_CAPACITY, args.values()), ttl, next }
    }
}

impl System for Appender {
    const NAME: Name = Name::Starling;
    type Client = Appender;

    fn pids(&self) -> Vec<u32> {
        self.pids.clone()
    }

    async fn clients(&self, count: usize) -> anyhow::Result<Vec<Appender>> {
        Ok(vec![self.clone(); count])
    }
}

impl Store for Appender {
    type ErrorKind = ();

    async fn get(&mut self, group: u64) -> Outcome {
        let next = &self.next[group as usize];
        let end = next.load(Ordering::Relaxed);
        let page = self.bucket.range(self.data.group(end)).reverse().limit(LAST as usize).await.map_err(failed)?;
        // The answer may begin with documents that were not acknowledged before the read.
        let (first_new, last_new) = (self.data.key(end), self.data.key(next.load(Ordering::Relaxed)));
        let new_keys = first_new.as_bytes()..=last_new.as_bytes();
        let new = page.entries.iter().take_while(|entry| new_keys.contains(&&entry.key()[..])).count();
        let expected = end - LAST + new as u64..end;
        self.data.check(expected, Direction::Descending, page.entries[new..].iter().map(found_in))
    }

    async fn put(&mut self, group: u64) -> Outcome {
        let next = &self.next[group as usize];
        let number = next.load(Ordering::Relaxed);
        let mut put = self.bucket.put(self.data.key(number), self.data.json(&email(number)));
        if let Some(ttl) = self.ttl {
            put = put.ttl(ttl);
        }
        put.await.map_err(failed)?;
        next.store(number + 1, Ordering::Relaxed);
        Ok(())
    }
}
