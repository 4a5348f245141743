//! Checks this node's own data: a scrub in the background, and a check that an operator starts.
//!
//! A scrub regularly reads all data, so that damage is found before a request needs the data. If the disk cannot return
//! some data, the store reports damage and the directory is replaced ([`crate::services::disk_recovery`]). Inconsistent
//! records are only logged.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use starling_core::pacing::Urgency;
use starling_core::ring::Ring;
use starling_core::token::Partition;
use starling_proto::control::{ControlError, Flaw, FlawKind, FlawedIndex, VerifiedIndexes, VerifiedPage};
use starling_storage::store::{EntryCounts, IndexPosition, VerifiedIndex};
use starling_storage::{Flaw as StoreFlaw, StoreError, Verified};

use crate::cluster::Cluster;
use crate::runtime::counters::Counters;
use crate::runtime::lock;

/// A check returns a page of results after this long, or once it has found this many flaws.
const PAGE_TIME: Duration = Duration::from_secs(1);
const PAGE_FLAWS: usize = 1000;
/// The most checks of indexes that wait for their next call. A further check displaces the oldest.
const MAX_CURSORS: usize = 64;

pub struct DiskCheck {
    cluster: Arc<Cluster>,
    counters: Arc<Counters>,
    /// Where each check of indexes continues. The caller gets only the number, because the permission `operate` does not
    /// allow reading keys and terms.
    cursors: Mutex<VecDeque<(u64, IndexPosition)>>,
}

impl DiskCheck {
    pub fn new(cluster: Arc<Cluster>, counters: Arc<Counters>) -> Arc<DiskCheck> {
        Arc::new(DiskCheck { cluster, counters, cursors: Mutex::default() })
    }

    /// Checks each partition once in `scrub_interval`. It starts with a random one, so that a node that restarts often
    /// still checks all of them.
    pub async fn scrub(self: Arc<Self>) {
        let mut rings = self.cluster.watch_ring();
        // The wait cannot fail, because this task holds the cluster, which holds the sender.
        let ring = rings.wait_for(Option::is_some).await.ok().and_then(|ring| ring.clone());
        let Some(partitions) = ring.map(|ring| ring.read().partitions()) else { return };
        let first: usize = rand::random_range(0..partitions.get() as usize);
        let pause = self.cluster.config.scrub_interval / partitions.get();
        for partition in partitions.all().cycle().skip(first) {
            tokio::time::sleep(pause).await;
            if self.cluster.serving_ring().is_ok() {
                let _step = self.cluster.store.pacer.begin_step(Urgency::Routine).await;
                self.scrub_partition(partition).await;
            }
        }
    }

    async fn scrub_partition(&self, partition: Partition) {
        match self.cluster.store.read(move |store| store.verify(partition)).await {
            Ok(Verified { records, flaws, .. }) => {
                self.counters.records_scrubbed.add(records);
                if !flaws.is_empty() {
                    let count = flaws.len();
                    tracing::error!(%partition, count, "found inconsistent records; see `starling node verify`");
                    tracing::debug!(?flaws, "the inconsistent records");
                }
            }
            Err(error) => tracing::error!(%partition, %error, "a partition cannot be checked"),
        }
    }

    /// Checks this node's data, beginning with a partition, for as long as a page may take.
    ///
    /// # Errors
    /// [`ControlError`] if the node has no ring, or its store does not serve.
    pub async fn verify_from(&self, from: Partition) -> Result<VerifiedPage, ControlError> {
        let no_ring = || ControlError::Invalid("this node does not belong to a cluster yet".to_owned());
        let ring = self.cluster.store.ring().ok_or_else(no_ring)?;
        check_partition(&ring, from)?;
        let (began, mut page) = (Instant::now(), VerifiedPage::default());
        for partition in ring.read().partitions().all().skip(usize::from(from.0)) {
            if began.elapsed() >= PAGE_TIME || page.flaws.len() >= PAGE_FLAWS {
                page.next = Some(partition);
                break;
            }
            let verified = self.cluster.store.read(move |store| store.verify(partition)).await;
            page.partitions += 1;
            let verified = match verified {
                Ok(verified) => verified,
                // The other partitions are still checked.
                Err(StoreError::Damaged(reason)) => {
                    page.flaws.push(Flaw { partition, key: None, kind: FlawKind::Unreadable(reason) });
                    continue;
                }
                Err(error) => return Err(ControlError::Internal(error.to_string())),
            };
            page.records += verified.records;
            page.bytes += verified.bytes;
            page.flaws.extend(verified.flaws.into_iter().map(|flaw| flaw_in(partition, flaw)));
        }
        Ok(page)
    }

    /// Checks the secondary indexes that this node has built, for as long as a page may take.
    ///
    /// # Errors
    /// [`ControlError`] if the cursor is unknown, or the store does not serve or cannot be read.
    pub async fn verify_indexes(&self, cursor: Option<u64>) -> Result<VerifiedIndexes, ControlError> {
        let (began, mut page) = (Instant::now(), VerifiedIndexes::default());
        let mut position = Some(cursor.map_or(Ok(IndexPosition::first()), |cursor| self.take_position(cursor))?);
        while let Some(from) = position {
            if began.elapsed() >= PAGE_TIME || page.flawed.len() >= PAGE_FLAWS {
                page.next = Some(self.keep_position(from));
                break;
            }
            let step = self.cluster.store.read(move |store| store.verify_indexes(from)).await;
            let step = step.map_err(|error| ControlError::Internal(error.to_string()))?;
            let Some(VerifiedIndex { bucket, name, counts, next }) = step else { break };
            let EntryCounts { checked, missing, stale } = counts;
            page.entries += checked;
            if missing + stale > 0 {
                page.add_flaws(FlawedIndex { bucket, name, missing, stale });
            }
            position = next;
        }
        Ok(page)
    }

    fn take_position(&self, cursor: u64) -> Result<IndexPosition, ControlError> {
        let mut cursors = lock(&self.cursors);
        let at = cursors.iter().position(|(number, _)| *number == cursor);
        let unknown = || ControlError::Invalid("the node no longer knows this check: start it again".to_owned());
        at.and_then(|at| cursors.remove(at)).map(|(_, position)| position).ok_or_else(unknown)
    }

    fn keep_position(&self, position: IndexPosition) -> u64 {
        let (cursor, mut cursors) = (rand::random::<u64>(), lock(&self.cursors));
        cursors.push_front((cursor, position));
        cursors.truncate(MAX_CURSORS);
        cursor
    }
}

/// # Errors
/// [`ControlError::Invalid`] if the ring has no such partition.
pub fn check_partition(ring: &Ring, partition: Partition) -> Result<(), ControlError> {
    let count = ring.read().partitions().get();
    if u32::from(partition.0) < count {
        return Ok(());
    }
    Err(ControlError::Invalid(format!("there is no partition {partition}: they are numbered from 0 to {}", count - 1)))
}

fn flaw_in(partition: Partition, flaw: StoreFlaw) -> Flaw {
    let (key, kind) = match flaw {
        StoreFlaw::Unreadable { key, reason } => (Some(key), FlawKind::Unreadable(reason)),
        StoreFlaw::WrongLeaf(key) => (Some(key), FlawKind::WrongLeaf),
        StoreFlaw::LeafWithoutRecord(key) => (Some(key), FlawKind::LeafWithoutRecord),
        StoreFlaw::WrongSum(_) => (None, FlawKind::WrongSum),
        StoreFlaw::Misplaced => (None, FlawKind::Misplaced),
    };
    Flaw { partition, key, kind }
}
