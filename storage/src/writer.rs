//! The writer: the only code that changes the records of its shard, with group commit.
//!
//! A writer repeats three steps:
//!
//! 1. [`Writer::next`] waits for a job, and takes the jobs that are queued behind it (`writer/queue.rs`).
//! 2. [`Writer::prepare`] loads the records, applies the jobs to them one after another (R4), and makes one engine
//!    batch of the result. Coordinators can send their writes to other replicas from here on (`writer/early_sends.rs`).
//! 3. [`Writer::commit`] commits the batch with one sync, and then answers the callers.
//!
//! So records need no locks, and a busy node needs one sync for many writes.
//!
//! A job is dropped if its caller has stopped waiting, and refused if its deadline has passed or if it was requested in
//! a different epoch. When a new epoch begins, a batch of the old epoch may still be under way:
//! [`Store::adopted`](crate::Store::adopted) waits for its end.
//!
//! After a failed sync it is unknown how much of the batch is on the disk, so the store stops (R13).
//!
//! A store normally gives each writer a thread. A simulation has no threads: it calls the three steps itself and
//! decides how long a sync takes ([`Store::open_driven`](crate::Store::open_driven)).

mod early_sends;
mod job;
mod queue;

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Instant;

use starling_core::fault::{self, Fault};
use starling_core::ids::Birth;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::replica::{BatchContext, HintQuota};
use starling_core::report::Refusal;
use starling_core::request::DroppedRequests;
use starling_core::ring::Ring;
use tokio::sync::watch;

use self::early_sends::EarlySends;
pub(crate) use self::early_sends::EndedHistories;
pub use self::job::Arrival;
use self::job::Outcome;
pub(crate) use self::job::{Change, Job};
use self::queue::JobReceiver;
pub(crate) use self::queue::{BulkKind, JobSender, job_queue};
use crate::commit_count::{CommitCount, Slot};
use crate::engine::{Batch, Space};
use crate::error::StoreError;
use crate::keys::RecordKey;
use crate::record;
use crate::record_batch::{Changes, RecordBatch};
use crate::shared::{Shared, lock};

/// The writer of one shard.
pub struct Writer {
    shared: Arc<Shared>,
    shard: usize,
    queue: JobReceiver,
    dropped_requests: Mutex<DroppedRequests>,
    /// Dropping this tells the store that the writer has ended.
    _running: watch::Receiver<()>,
}

/// Jobs that were taken from the queue together.
pub struct Jobs(Vec<Job>);

/// A batch that is not durable yet, with the answers that depend on it.
pub struct Prepared {
    work: Work,
    outcomes: Vec<Outcome>,
    /// The histories of the writes that were sent before the sync.
    sent: Vec<Birth>,
}

/// What has to be done before the callers are answered.
enum Work {
    /// An empty batch has no slot, and is not committed.
    Commit(Changes, Option<Slot>),
    /// Another process uses a copy of this directory. Nothing of the batch may be stored.
    Retire(String),
}

impl Prepared {
    /// The batch that will be committed; none if nothing changes.
    pub fn batch(&self) -> Option<&Batch> {
        match &self.work {
            Work::Commit(changes, _) => Some(&changes.batch).filter(|batch| !batch.is_empty()),
            Work::Retire(_) => None,
        }
    }

    fn of(records: RecordBatch, outcomes: Vec<Outcome>, commits: &CommitCount) -> Prepared {
        let work = match outcomes.iter().find_map(Outcome::directory_copied) {
            Some(copied) => Work::Retire(copied.to_string()),
            None => {
                let mut changes = records.finish();
                let slot = (!changes.batch.is_empty()).then(|| commits.begin(&mut changes.batch));
                Work::Commit(changes, slot)
            }
        };
        if fault::is_on(Fault::AcknowledgeBeforeSync) {
            outcomes.into_iter().for_each(|outcome| outcome.send(None));
            return Prepared { work, outcomes: Vec::new(), sent: Vec::new() };
        }
        Prepared { work, outcomes, sent: Vec::new() }
    }

    /// Refuses all these jobs, and returns an empty batch.
    fn refused(jobs: Vec<Job>, refusal: Refusal) -> Prepared {
        jobs.into_iter().for_each(|job| job.refuse(refusal));
        Prepared { work: Work::Commit(Changes::default(), None), outcomes: Vec::new(), sent: Vec::new() }
    }
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>, shard: usize, queue: JobReceiver, running: watch::Receiver<()>) -> Writer {
        Writer { shared, shard, queue, dropped_requests: Mutex::default(), _running: running }
    }

    /// Repeats the three steps until the queue is closed and empty. Blocks.
    pub(crate) fn run(mut self) {
        while let Some(jobs) = self.queue.blocking_next(|job| weight_of(&self.shared, job)) {
            self.commit(self.prepare(Jobs(jobs)));
        }
    }

    /// Waits for a job, and also takes the jobs that are queued behind it. Returns none when the queue is closed and
    /// empty.
    pub async fn next(&mut self) -> Option<Jobs> {
        self.queue.next(|job| weight_of(&self.shared, job)).await.map(Jobs)
    }

    /// Applies the jobs to the records. Each batch must be committed before the next batch is prepared, because the
    /// next batch reads its result.
    pub fn prepare(&self, Jobs(jobs): Jobs) -> Prepared {
        let now = Instant::now();
        let jobs = jobs.into_iter().filter(|job| !job.is_abandoned()).collect();
        let jobs = refuse_if(jobs, Refusal::DeadlinePassed, |job| job.is_late(now));
        let Some(ring) = self.shared.begin_batch(self.shard) else {
            return Prepared::refused(jobs, Refusal::NotAMember);
        };
        if let Err(refusal) = self.shared.check_health() {
            return Prepared::refused(jobs, refusal);
        }
        let is_outdated = |job: &Job| job.epoch != ring.epoch() && !fault::is_on(Fault::WriteOfOldEpoch);
        let jobs = refuse_if(jobs, Refusal::OtherLayout, is_outdated);
        self.apply(&ring, jobs)
    }

    fn apply(&self, ring: &Ring, jobs: Vec<Job>) -> Prepared {
        let (gc, settings) = (self.shared.gc.load_full(), self.shared.settings.load_full());
        let (node, limits) = (self.shared.identity.node, self.shared.limits);
        let space = self.shared.disk_space();
        let context = BatchContext {
            minter: self.shared.minter(),
            is_member: ring.is_member(node),
            room: self.shared.room_in(space),
            rewrite_budget: space.rewrite_budget(),
            hints: HintQuota { held: self.shared.accepted_hints(), limit: limits.hints_per_target },
            fences: &gc.fences,
        };
        let keys_of = |job: &Job| (RecordKey::new(ring.read().partition_of(&job.key), &job.key), job.key.clone());
        let keys: Vec<(RecordKey, ObjectKey)> = jobs.iter().map(keys_of).collect();
        let (mut records, slots) = RecordBatch::load(&self.shared, ring, &gc, context, &keys);
        let limits_of = |bucket: &BucketName| settings.settings.in_effect(bucket).limits_or(limits.object);
        let mut early_sends = EarlySends::default();
        let mut dropped = lock(&self.dropped_requests);
        let acceptor = &self.shared.acceptor.shards[self.shard];
        let jobs = jobs.into_iter().zip(slots);
        let outcomes = jobs
            .map(|(job, at)| job.apply(at, &mut records, &mut early_sends, &mut dropped, acceptor, limits_of))
            .collect();
        let mut prepared = Prepared::of(records, outcomes, &self.shared.commits);
        if prepared.batch().is_some() && !self.shared.ended_histories.is_full() {
            prepared.sent = early_sends.births();
            self.wake_callers(prepared.sent.len(), || early_sends.release());
        }
        prepared
    }

    /// Makes the batch durable and answers the callers. Blocks on the disk.
    pub fn commit(&self, Prepared { work, outcomes, sent }: Prepared) {
        let batch_error = self.make_durable(work, outcomes.len()).err();
        if batch_error.is_some() && !fault::is_on(Fault::ContinueAfterRefusal) {
            self.shared.ended_histories.add(&sent);
        }
        self.shared.end_batch(self.shard);
        let callers = outcomes.len();
        self.wake_callers(callers, move || outcomes.into_iter().for_each(|outcome| outcome.send(batch_error.as_ref())));
    }

    /// See [`Store::answer_on`](crate::Store::answer_on).
    fn wake_callers(&self, callers: usize, wake: impl FnOnce() + Send + 'static) {
        match self.shared.runtime.get().filter(|_| callers > 1) {
            Some(runtime) => drop(runtime.spawn(async { wake() })),
            None => wake(),
        }
    }

    fn make_durable(&self, work: Work, jobs: usize) -> Result<(), StoreError> {
        match work {
            Work::Commit(Changes { batch, trees, linked_trees, hints, logged }, slot) => {
                if let Some(slot) = slot {
                    let began = Instant::now();
                    let commit = || self.shared.sums.write_through(&trees, || self.shared.commit_counted(batch, slot));
                    self.shared.linked_sums.load().write_through(&linked_trees, commit)?;
                    self.shared.metrics.sync_seconds.observe(began.elapsed().as_secs_f64());
                    self.shared.metrics.batch_changes.observe(jobs as f64);
                }
                drop(logged);
                lock(&self.shared.hints).apply_all(&hints);
                Ok(())
            }
            Work::Retire(reason) => {
                self.shared.retire(&reason);
                Err(StoreError::Refused(Refusal::NotAMember))
            }
        }
    }
}

impl Drop for Writer {
    /// A writer that panics stops the whole store. Otherwise the writer's keys would be refused forever, on a node that
    /// looks healthy.
    fn drop(&mut self) {
        if thread::panicking() {
            self.shared.fail("a writer has panicked");
        }
    }
}

/// The bytes that a job adds to its batch. A record that cannot be read fails later, when the batch loads it.
fn weight_of(shared: &Shared, job: &Job) -> usize {
    let catalog = shared.indexes.catalog.load();
    let stored = || {
        let key = RecordKey::new(shared.ring()?.read().partition_of(&job.key), &job.key);
        let bytes = shared.engine.get(Space::Objects, key.as_bytes()).ok()??;
        // A delete of a few bytes can remove megabytes of index entries.
        let has_indexes = !catalog.of(job.key.bucket()).definitions.is_empty();
        let entries = if has_indexes { catalog.weight_of(&job.key, &record::read(&bytes).ok()?.object) } else { 0 };
        Some(bytes.len() + entries)
    };
    job.bytes(&catalog) + if shared.limits.weighs_records { stored().unwrap_or(0) } else { 0 }
}

/// Refuses some of the jobs and returns the others.
fn refuse_if(mut jobs: Vec<Job>, refusal: Refusal, is_refused: impl Fn(&Job) -> bool) -> Vec<Job> {
    jobs.extract_if(.., |job| is_refused(job)).for_each(|job| job.refuse(refusal));
    jobs
}
