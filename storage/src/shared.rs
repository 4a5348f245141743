//! The state that the store's handle shares with its writers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use arc_swap::{ArcSwap, ArcSwapOption};
use starling_core::dot_generator::{DotGenerator, TrustedCounters};
use starling_core::ids::{DirectoryId, NodeId, Run};
use starling_core::index::IndexId;
use starling_core::layout::LayoutVersion;
use starling_core::rebuild::Rebuild;
use starling_core::replica::DiskRoom;
use starling_core::report::Refusal;
use starling_core::ring::{Epoch, Ring};
use starling_core::rollback::{RunChain, Witnessed};
use starling_core::token::Partition;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::change_log::ChangeLog;
use crate::commit_count::{CommitCount, Slot};
use crate::compat::StoreFormat;
use crate::directory::Identity;
use crate::disk_space::DiskSpace;
use crate::engine::{Batch, Engine, EngineError};
use crate::error::StoreError;
use crate::hint_index::HintBacklogs;
use crate::meta::{self, OwnRun};
use crate::metrics::StoreMetrics;
use crate::stall_watch::{STALL, StallWatch};
use crate::store::strict::AcceptorState;
use crate::store::{CurrentSettings, GcState, Health, IndexState, Requests, StoreLimits};
use crate::trees::SumCache;
use crate::writer::EndedHistories;

/// What this node remembers about the starts of other directories (R3).
pub(crate) struct PeerRuns {
    /// The last known run of each directory.
    pub last: BTreeMap<DirectoryId, Run>,
    /// Directories that were copied, and whose original and copy have both been started. It is impossible to tell which
    /// of the two a later run belongs to.
    pub forked: BTreeSet<DirectoryId>,
    /// Directories whose last run is only in memory, because the disk was full.
    pub unrecorded: BTreeSet<DirectoryId>,
}

pub(crate) struct Shared {
    pub engine: Arc<dyn Engine>,
    pub identity: Identity,
    /// Held while a commit raises the format, so that a concurrent commit cannot lower it again.
    pub format: Mutex<StoreFormat>,
    pub limits: StoreLimits,
    pub run: OwnRun,
    pub chain: RunChain,
    pub commits: CommitCount,
    /// True if the disk had no room to record the start of a new run. The store then serves only reads until it is
    /// opened again, because a run that is indistinguishable from the previous run must mint no dots (R3).
    pub is_read_only: bool,
    pub trusted: Mutex<TrustedCounters>,
    pub ended_histories: EndedHistories,
    pub health: watch::Sender<Health>,
    /// Held during each change that depends on the contents of [`Space::Meta`](crate::Space::Meta). These are changes
    /// of the layout log, votes, GC promises, the rebuild, the copied layout, settings, the last addresses and the
    /// owner of the directory.
    pub meta_change: Mutex<()>,
    pub ring: ArcSwapOption<Ring>,
    /// The epoch of the batch that each writer is working on.
    pub batches: Vec<watch::Sender<Option<Epoch>>>,
    /// The newest epoch for which all batches of earlier epochs are known to have ended.
    pub adopted: AtomicU64,
    /// The newest layout for which this node has copied all its data.
    pub copied: Mutex<Option<LayoutVersion>>,
    /// What this directory still lacks, if it has replaced a lost directory (R8).
    pub rebuild: Mutex<Rebuild>,
    pub acceptor: AcceptorState,
    pub requests: Requests,
    /// See [`Store::recorded_features`](crate::Store::recorded_features).
    pub features: AtomicU64,
    pub cut: watch::Sender<starling_core::cut::Cut>,
    pub gc: ArcSwap<GcState>,
    /// Changes when this node learns that a round of tombstone GC is over.
    pub rounds_over: watch::Sender<()>,
    pub settings: ArcSwap<CurrentSettings>,
    pub indexes: IndexState,
    /// See [`Store::lacks_markers`](crate::Store::lacks_markers).
    pub unmarked_indexes: Mutex<BTreeSet<IndexId>>,
    pub change_log: ChangeLog,
    pub peer_runs: Mutex<PeerRuns>,
    /// Held while a peer's run is judged and made durable. It is a separate lock, so that handshakes do not wait for
    /// `meta_change`.
    pub judging_run: Mutex<()>,
    pub witnessed: Mutex<Witnessed>,
    /// Held during a save, so that `witnessed` never waits for the disk.
    pub saved_witnessed: Mutex<Witnessed>,
    /// Where the members were last reached.
    pub addresses: Mutex<BTreeMap<NodeId, SocketAddr>>,
    pub hints: Mutex<HintBacklogs>,
    pub sums: SumCache,
    /// Replaced when the linked buckets change. It is not read before the batches of earlier epochs have ended.
    pub linked_sums: ArcSwap<SumCache>,
    pub metrics: StoreMetrics,
    pub stalls: Mutex<StallWatch>,
    /// See [`Store::answer_on`](crate::Store::answer_on).
    pub runtime: OnceLock<Handle>,
}

impl Shared {
    pub fn ring(&self) -> Option<Arc<Ring>> {
        self.ring.load_full()
    }

    /// The writer of a partition.
    pub fn shard_of(&self, partition: Partition) -> usize {
        usize::from(partition.0) % self.batches.len()
    }

    /// Announces a batch of this writer, and returns the ring that applies to it until [`Shared::end_batch`].
    pub fn begin_batch(&self, shard: usize) -> Option<Arc<Ring>> {
        loop {
            let ring = self.ring()?;
            self.batches[shard].send_replace(Some(ring.epoch()));
            // Check again: if the ring changed just before the batch was announced, the ring change has not waited for
            // this batch.
            if self.ring().is_some_and(|now| now.epoch() == ring.epoch()) {
                return Some(ring);
            }
        }
    }

    pub fn end_batch(&self, shard: usize) {
        lock(&self.acceptor.shards[shard]).end_batch();
        self.batches[shard].send_replace(None);
    }

    /// Waits until no batch of an earlier epoch is under way.
    pub async fn wait_for_batches_before(&self, epoch: Epoch) {
        for batch in &self.batches {
            let is_over = |under_way: &Option<Epoch>| under_way.is_none_or(|of| of >= epoch);
            // An error would mean that the sender is gone, but `self` owns it.
            drop(batch.subscribe().wait_for(is_over).await);
        }
    }

    /// Waits until the batches that are under way now have ended.
    pub async fn wait_for_current_batches(&self) {
        for mut batch in self.batches.iter().map(watch::Sender::subscribe).collect::<Vec<_>>() {
            if batch.borrow().is_some() {
                // An error would mean that the sender is gone, but `self` owns it.
                drop(batch.changed().await);
            }
        }
    }

    /// How many hints were accepted for each target. Moved hints do not count.
    pub fn accepted_hints(&self) -> BTreeMap<NodeId, u64> {
        lock(&self.hints).0.iter().map(|(target, backlog)| (*target, backlog.count - backlog.moved)).collect()
    }

    pub fn minter(&self) -> DotGenerator {
        let trusted = *lock(&self.trusted);
        DotGenerator { directory: self.identity.directory, run: self.run.counter, trusted }
    }

    pub fn disk_space(&self) -> DiskSpace {
        DiskSpace::of(&*self.engine, self.limits.disk_reserve)
    }

    pub fn room_in(&self, space: DiskSpace) -> DiskRoom {
        if self.is_read_only { DiskRoom::None } else { space.room() }
    }

    pub fn check_health(&self) -> Result<(), Refusal> {
        match *self.health.borrow() {
            Health::Serving => Ok(()),
            Health::Failed { .. } | Health::OutOfSpace { .. } => Err(Refusal::StorageFailed),
            Health::Retired { .. } => Err(Refusal::NotAMember),
        }
    }

    /// Commits a batch. If that fails, the store stops. A batch for which the disk has no room is refused.
    pub fn commit(&self, mut batch: Batch) -> Result<(), StoreError> {
        let slot = self.commits.begin(&mut batch);
        self.commit_counted(batch, slot)
    }

    /// [`Shared::commit`] for a batch that has its count already.
    pub fn commit_counted(&self, batch: Batch, slot: Slot) -> Result<(), StoreError> {
        let committed = self.record_runs().and_then(|()| self.commit_with_format(batch));
        self.commits.end(slot, committed.is_ok());
        committed
    }

    fn commit_with_format(&self, mut batch: Batch) -> Result<(), StoreError> {
        let (needed, mut format) = (batch.format, lock(&self.format));
        if needed <= *format {
            drop(format);
            return self.commit_alone(batch);
        }
        meta::write_identity(&mut batch, needed, &self.identity);
        self.commit_alone(batch).inspect(|()| *format = needed)
    }

    /// Stores the runs that peers have begun while the disk was full. This happens before any other commit. A node that
    /// holds a write or a vote from a peer's run can therefore always recognize older copies of that peer's directory
    /// (R3).
    fn record_runs(&self) -> Result<(), StoreError> {
        if lock(&self.peer_runs).unrecorded.is_empty() {
            return Ok(());
        }
        let _one_at_a_time = lock(&self.judging_run);
        let (mut batch, runs) = (Batch::default(), lock(&self.peer_runs));
        runs.unrecorded.iter().filter_map(|of| runs.last.get(of)).for_each(|run| meta::write_peer_run(&mut batch, run));
        drop(runs);
        if !batch.is_empty() {
            self.commit_alone(batch)?;
        }
        lock(&self.peer_runs).unrecorded.clear();
        Ok(())
    }

    /// [`Shared::commit`] for what this node knows of other directories. It is not counted, and does not take `judging_run`.
    pub fn commit_alone(&self, batch: Batch) -> Result<(), StoreError> {
        if self.is_read_only {
            return Err(StoreError::Refused(Refusal::DiskFull));
        }
        self.commit_watched(batch).map_err(|error| match error {
            EngineError::DiskFull => StoreError::Refused(Refusal::DiskFull),
            EngineError::Stalled => StoreError::Refused(Refusal::Overloaded),
            EngineError::OutOfSpace(_) => {
                self.stop_serving(Health::OutOfSpace { reason: error.to_string() });
                StoreError::Unknown
            }
            EngineError::Io(_)
            | EngineError::Damaged(_)
            | EngineError::Newer(_)
            | EngineError::NotDurable(_)
            | EngineError::Open { .. } => {
                self.fail(&error.to_string());
                StoreError::Unknown
            }
        })
    }

    fn commit_watched(&self, batch: Batch) -> Result<(), EngineError> {
        let began = Instant::now();
        lock(&self.stalls).begin(began);
        let committed = self.engine.commit(batch);
        let (ended, is_given_up) = (Instant::now(), matches!(committed, Err(EngineError::Stalled)));
        lock(&self.stalls).end(ended, is_given_up);
        if is_given_up || ended - began >= STALL {
            self.metrics.write_stalls.inc();
        }
        committed
    }

    pub fn retire(&self, reason: &str) {
        // Peers report repeatedly that this directory is an old copy. Keep only the first reason.
        if matches!(*self.health.borrow(), Health::Retired { .. }) {
            return;
        }
        tracing::error!(reason, directory = %self.identity.directory, "this directory is retired; the node stops serving");
        let mut batch = Batch::default();
        meta::write_retired(&mut batch, reason);
        // This process stops serving even if the reason cannot be stored.
        drop(self.engine.commit(batch));
        self.health.send_if_modified(|health| {
            // A failed store stays failed, so that the node stops (R13).
            let was_serving = *health == Health::Serving;
            if was_serving {
                *health = Health::Retired { reason: reason.to_owned() };
            }
            was_serving
        });
    }

    pub fn fail(&self, reason: &str) {
        self.stop_serving(Health::Failed { reason: reason.to_owned() });
    }

    fn stop_serving(&self, why: Health) {
        tracing::error!(?why, "the store has failed; the node stops serving until it is restarted");
        self.health.send_if_modified(|health| {
            // A retired directory needs the restart too, because it has to store the id of its replacement.
            let is_first_failure = matches!(health, Health::Serving | Health::Retired { .. });
            if is_first_failure {
                *health = why;
            }
            is_first_failure
        });
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No code panics while one of these values is half changed.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
