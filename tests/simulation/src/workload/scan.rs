//! Scans with small pages.
//!
//! A scan promises for each key what a read at a majority of primaries promises. So it is logged as such a read of every
//! key in its range, and a key that the scan has left out counts as not found.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use starling_client::Error;
use starling_client::scan::{Entry, Scan};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::quorum::Level;
use starling_core::token::Partition;

use super::{Found, Levels, OperationKind, Parameters, RequestMode, WorkloadClient, partition_of, partitions};
use crate::kernel::rng::SimRng;
use crate::kernel::time;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScanOrder {
    Storage,
    ByKey,
}

impl ScanOrder {
    fn position(self, key: &ObjectKey) -> (Option<Partition>, Bytes) {
        ((self == ScanOrder::Storage).then(|| partition_of(key)), key.key().clone())
    }

    /// Reads a scan until it ends or fails.
    ///
    /// # Panics
    /// If the scan shows a key twice, or out of order. The run reports the panic as a violation.
    pub async fn read(self, bucket: &BucketName, scan: Scan) -> (BTreeMap<ObjectKey, Entry>, Result<(), Error>) {
        let mut batches = match self {
            ScanOrder::Storage => scan.pages().map_ok(|page| page.entries).boxed(),
            ScanOrder::ByKey => scan.ordered(None),
        };
        let (mut shown, mut last) = (BTreeMap::new(), None);
        loop {
            let entries = match batches.try_next().await {
                Ok(Some(entries)) => entries,
                end => return (shown, end.map(drop)),
            };
            for entry in entries {
                let key = ObjectKey::new(bucket.clone(), entry.key().clone()).expect("nodes store valid keys");
                let position = Some(self.position(&key));
                assert!(last < position, "a scan of {bucket} shows {position:?} after {last:?}");
                last = position;
                shown.insert(key, entry);
            }
        }
    }
}

impl WorkloadClient {
    /// # Panics
    /// If the scan shows a key outside its range, or a key that nobody has written.
    pub(super) async fn scan(&mut self, rng: &mut SimRng) {
        let order = if rng.random_bool(0.3) { ScanOrder::ByKey } else { ScanOrder::Storage };
        let timeout = Duration::from_secs(rng.random_range(1..=3));
        let (scan, keys) = self.draw_scan(rng);
        let invoked = time::now().0;
        let (mut shown, end) = order.read(keys[0].bucket(), scan.timeout(timeout)).await;
        let reached = shown.keys().map(|key| order.position(key)).max();
        // A page ends after a partition or after a key, and each page has its own timeout.
        let time_limit = timeout * (partitions().get() + keys.len() as u32);
        for key in keys {
            let result = match (shown.remove(&key), &end) {
                (Some(entry), _) => Ok(found(&entry)),
                (None, Err(error)) if reached < Some(order.position(&key)) => Err(error.to_string()),
                (None, _) => Ok(Found::default()),
            };
            let levels = Levels { replicas: Level::Quorum, primaries: Level::Quorum };
            let read = Parameters { key, levels, timeout, ttl: None, is_conditional: false, label: String::new() };
            let found = self.note_read("scan", &read, false, result);
            let kind = OperationKind::Read { waits_for_repair: false, found };
            self.log_operation(&read, invoked, time_limit, RequestMode::Scan, kind);
        }
        assert!(shown.is_empty(), "a scan shows keys that are not in its range: {:?}", shown.keys());
    }

    /// Returns a scan, and the keys in its range. There is at least one such key. Most scans read only a few partitions,
    /// because empty partitions test little.
    fn draw_scan(&self, rng: &mut SimRng) -> (Scan, Vec<ObjectKey>) {
        let included = self.scenario.plain_keys().choose(rng).expect("not empty");
        let (Partition(middle), highest) = (partition_of(included), partitions().all().last().expect("not empty").0);
        let reach = *[0, 0, 0, 1, 1, 2, highest].choose(rng).expect("not empty");
        // The work of a full scan grows with the cluster, and would hide the growth of everything else.
        let reach = if self.scenario.is_large() { reach.min(2) } else { reach };
        let range = middle.saturating_sub(reach)..=highest.min(middle + reach);
        let prefix = included.key().slice(..usize::from(rng.random_bool(0.2)));
        let is_in_range = |key: &&ObjectKey| {
            key.bucket() == included.bucket() && key.key().starts_with(&prefix) && range.contains(&partition_of(key).0)
        };
        let keys = self.scenario.plain_keys().iter().filter(is_in_range).cloned().collect();
        let scan = self.bucket_of(included).scan().prefix(prefix).partitions(range).values().clocks();
        let scan = scan.limit(*[1, 2, 100].choose(rng).expect("not empty"));
        (if rng.random_bool(0.5) { scan.tombstones() } else { scan }, keys)
    }
}

pub(super) fn found(entry: &Entry) -> Found {
    Found {
        values: entry.values().cloned().collect(),
        context: entry.context().map(|context| context.as_bytes().clone()),
        clock: entry.clock().cloned().unwrap_or_default(),
        deleted: entry.is_deleted(),
    }
}
