//! Opening a store: checks its owner, and decides whether it may serve.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;

use arc_swap::{ArcSwap, ArcSwapOption};
use starling_core::dot_generator::TrustedCounters;
use starling_core::ids::{DirectoryId, NodeId, Run};
use starling_core::ring::Ring;
use starling_core::rollback::Watermark;
use tokio::sync::watch;

use super::strict::AcceptorState;
use super::{CurrentSettings, GcState, Health, IndexState, Requests, Store, StoreLimits, read_ring};
use crate::change_log::{ChangeLog, Feeds};
use crate::commit_count::CommitCount;
use crate::damage_detector::DamageDetector;
use crate::directory::{DataDirectory, DirectoryError, Identity};
use crate::engine::{Batch, Engine, EngineError};
use crate::hint_index::HintBacklogs;
use crate::meta::{self, OwnRun};
use crate::metrics::StoreMetrics;
use crate::shared::{PeerRuns, Shared, lock};
use crate::trees::SumCache;
use crate::writer::{EndedHistories, Writer, job_queue};

/// Why a store could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("{0}")]
    Engine(EngineError),
    #[error(
        "the store belongs to node {}, directory {}, but its STARLING file names node {}, directory {}: parts of two \
         directories were mixed; put the right ones together, or start the node on an empty data directory",
        found.0, found.1, expected.0, expected.1
    )]
    MixedUp { found: (NodeId, DirectoryId), expected: (NodeId, DirectoryId) },
    #[error(
        "{0}; if a newer version of starling-node has used this directory, start that version again; otherwise this disk \
         counts as lost: start the node on an empty data directory, and it gets its data back from the other nodes"
    )]
    Lost(String),
    #[error("cannot start a thread of the store: {0}")]
    Thread(std::io::Error),
    #[error(
        "the new store cannot take over the data in {path}: {reason}; nothing is lost, and the next start tries again; first \
         remove the cause, for example another process that uses this directory, a full disk, or a low limit on open \
         files or memory"
    )]
    NotTakenOver { path: PathBuf, reason: EngineError },
}

impl From<EngineError> for OpenError {
    fn from(error: EngineError) -> OpenError {
        match error {
            EngineError::Damaged(_) | EngineError::Newer(_) => OpenError::Lost(error.to_string()),
            EngineError::Io(_)
            | EngineError::NotDurable(_)
            | EngineError::OutOfSpace(_)
            | EngineError::DiskFull
            | EngineError::Stalled
            | EngineError::Open { .. } => OpenError::Engine(error),
        }
    }
}

impl Store {
    /// Opens a store over any engine. An empty engine is claimed for `identity`.
    ///
    /// # Errors
    /// [`OpenError`] if the engine fails or belongs to another identity.
    pub fn open_engine(engine: Arc<dyn Engine>, identity: Identity, limits: StoreLimits) -> Result<Store, OpenError> {
        let (store, writers) = Store::open_driven(engine, identity, limits)?;
        store.with_threads(writers)
    }

    /// Like [`Store::open_engine`], but without threads: changes are applied only while the caller drives the writers.
    /// Each writer has its own part of the keys, so all of them have to be driven.
    ///
    /// # Errors
    /// As for [`Store::open_engine`].
    pub fn open_driven(
        engine: Arc<dyn Engine>,
        identity: Identity,
        limits: StoreLimits,
    ) -> Result<(Store, Vec<Writer>), OpenError> {
        if meta::read_identity(&*engine)?.is_none() {
            claim(&*engine, &identity)?;
        }
        Store::open(engine, identity, limits, None)
    }

    /// Opens an engine that has an owner. Each successful call begins a new run, unless the disk is full. The store is
    /// then read-only and keeps the run of the last start, so peers do not see a new start.
    pub(super) fn open(
        engine: Arc<dyn Engine>,
        identity: Identity,
        limits: StoreLimits,
        directory: Option<DataDirectory>,
    ) -> Result<(Store, Vec<Writer>), OpenError> {
        let detector = DamageDetector::new(engine);
        let damage = detector.damage();
        let engine: Arc<dyn Engine> = Arc::new(detector);
        check_owner(&*engine, &identity)?;
        let ring = read_ring(&*engine)?;
        let retired = why_retired(&*engine, &identity, ring.as_ref())?;
        let sums = SumCache::open(&*engine)?;
        let linked_sums =
            SumCache::of_linked(ring.as_ref().map(|ring| ring.mesh().buckets.clone()).unwrap_or_default());
        let last_run = meta::read_run(&*engine)?;
        let (commits, witnessed) = (CommitCount::read(&*engine)?, meta::read_witnessed(&*engine)?);
        let begun = begin_run(&*engine, &identity, last_run, commits.synced(), retired.as_deref());
        let (run, is_read_only) = match (begun, last_run) {
            // When a quota is reached, the disk refuses the commit although it has free bytes.
            (Err(EngineError::DiskFull | EngineError::OutOfSpace(_)), Some(last)) => (last, true),
            (run, _) => (run?, false),
        };
        let change_log = ChangeLog::open(&*engine, run.counter, is_read_only)?;
        let writers = limits.writers.max(1);
        let shared = Arc::new(Shared {
            trusted: Mutex::new(TrustedCounters::OfThisRun),
            ended_histories: EndedHistories::default(),
            health: watch::Sender::new(retired.map_or(Health::Serving, |reason| Health::Retired { reason })),
            format: Mutex::new(meta::read_store_format(&*engine)?),
            meta_change: Mutex::new(()),
            gc: ArcSwap::from_pointee(GcState::read(&*engine, ring.as_ref().map(Ring::epoch))?),
            rounds_over: watch::Sender::new(()),
            requests: Requests::open(&*engine, &identity, ring.as_ref(), run.counter, limits.request_hashes)?,
            features: AtomicU64::new(meta::read_features(&*engine)?),
            cut: super::cut::read(&*engine)?,
            // At a start no batch is under way.
            adopted: AtomicU64::new(ring.as_ref().map_or(0, |ring| ring.epoch().0)),
            ring: ArcSwapOption::from_pointee(ring),
            batches: (0..writers).map(|_| watch::Sender::new(None)).collect(),
            copied: Mutex::new(meta::read_copied(&*engine)?),
            rebuild: Mutex::new(meta::read_rebuild(&*engine)?),
            acceptor: AcceptorState::read(&*engine, writers)?,
            settings: ArcSwap::from_pointee(CurrentSettings::new(meta::read_settings(&*engine)?)),
            indexes: IndexState::read(&*engine)?,
            unmarked_indexes: Mutex::new(super::renewal::read_outdated(&*engine, run.counter)?),
            change_log,
            peer_runs: Mutex::new(PeerRuns {
                last: meta::read_peer_runs(&*engine)?,
                forked: meta::read_forked(&*engine)?,
                unrecorded: BTreeSet::new(),
            }),
            judging_run: Mutex::new(()),
            saved_witnessed: Mutex::new(witnessed.clone()),
            witnessed: Mutex::new(witnessed),
            chain: meta::read_run_chain(&*engine)?,
            commits,
            addresses: Mutex::new(meta::read_addresses(&*engine)?),
            hints: Mutex::new(HintBacklogs::read(&*engine)?),
            runtime: OnceLock::new(),
            metrics: StoreMetrics::default(),
            stalls: Mutex::default(),
            sums,
            linked_sums: ArcSwap::from_pointee(linked_sums),
            engine,
            identity,
            limits,
            run,
            is_read_only,
        });
        let running = watch::Sender::new(());
        let shards = (0..writers).map(|shard| {
            let (sender, queue) = job_queue(limits.queue);
            (sender, Writer::new(Arc::clone(&shared), shard, queue, running.subscribe()))
        });
        let (queues, shards) = shards.unzip();
        let (queues, threads) = (Mutex::new(queues), Mutex::default());
        let store = Store {
            shared,
            queues,
            running,
            damage,
            threads,
            #[cfg(feature = "rocksdb")]
            _reclaimer: None,
            directory,
        };
        Ok((store, shards))
    }

    pub(super) fn with_threads(self, writers: Vec<Writer>) -> Result<Store, OpenError> {
        for (shard, writer) in writers.into_iter().enumerate() {
            let thread = thread::Builder::new().name(format!("writer-{shard}")).spawn(move || writer.run());
            lock(&self.threads).push(thread.map_err(OpenError::Thread)?);
        }
        Ok(self)
    }
}

/// Makes an empty engine the store of this directory.
pub(super) fn claim(engine: &dyn Engine, identity: &Identity) -> Result<(), EngineError> {
    let mut batch = Batch::default();
    // A salvage may have raised the format already.
    meta::write_identity(&mut batch, meta::read_store_format(engine)?, identity);
    meta::write_sums_saved(&mut batch);
    engine.commit(batch)
}

fn check_owner(engine: &dyn Engine, identity: &Identity) -> Result<(), OpenError> {
    let expected = (identity.node, identity.directory);
    let found = meta::read_identity(engine)?.unwrap_or((NodeId(0), DirectoryId(0)));
    if found == expected { Ok(()) } else { Err(OpenError::MixedUp { found, expected }) }
}

/// The reason why this directory must not serve; none if it may serve.
fn why_retired(engine: &dyn Engine, identity: &Identity, ring: Option<&Ring>) -> Result<Option<String>, OpenError> {
    let lost = match (engine.lost(), ring) {
        (None, _) => None,
        // The layout may be among the lost changes. Without it the node would join again as if it had never held
        // anything.
        (Some(reason), None) => return Err(OpenError::Lost(reason)),
        (Some(reason), Some(ring)) => {
            tracing::error!(reason, directory = %identity.directory, "synced changes are missing");
            // Votes may be missing too, so the directory is as dangerous as an old copy (R3). A single node continues
            // with what it has, because no other node has the rest.
            (ring.members().len() > 1).then_some(reason)
        }
    };
    Ok(meta::read_retired(engine)?.or(lost))
}

fn begin_run(
    engine: &dyn Engine,
    identity: &Identity,
    last: Option<OwnRun>,
    commits: u64,
    retired: Option<&str>,
) -> Result<OwnRun, EngineError> {
    let run = OwnRun::next(last, rand::random());
    let mut batch = Batch::default();
    meta::write_identity(&mut batch, meta::read_store_format(engine)?, identity);
    meta::write_run(&mut batch, &run);
    super::renewal::begin_run(engine, &mut batch, last.map(|last| last.counter), run.counter)?;
    let start =
        Watermark { run: Run { directory: identity.directory, counter: run.counter, nonce: run.nonce }, commits };
    meta::write_run_chain(&mut batch, &meta::read_run_chain(engine)?.with_run(start));
    meta::write_sums_outdated(&mut batch);
    Feeds::begin_run(engine, &mut batch, run.counter)?;
    if let Some(reason) = retired {
        meta::write_retired(&mut batch, reason);
    }
    engine.commit(batch)?;
    Ok(run)
}
