//! The writer: the only code that changes the records of its shard, with group commit.
//!
//! It repeats three steps:
//!
//! 1. [`Writer::next`] waits for a job, and takes the jobs that are queued behind it.
//! 2. [`Writer::prepare`] loads the records, applies the jobs to them one after another (R4), and makes one engine
//!    batch of the result.
//! 3. [`Writer::commit`] commits the batch with one sync, and then answers the callers.
//!
//! So records need no locks, and a busy node needs one sync for many writes.
//!
//! A job is dropped if its caller has stopped waiting, and refused if its deadline has passed or if it was requested in
//! another epoch than the present one. When a new epoch begins, a batch of the old one may still be under way:
//! [`Store::adopted`](crate::Store::adopted) waits for its end.
//!
//! After a failed sync nobody knows what the disk has of the batch, and the store stops (R13).
//!
//! A store normally gives each writer a thread. A simulation has no threads: it calls the three steps itself and
//! decides how long a sync takes ([`Store::open_driven`](crate::Store::open_driven)).

use std::sync::Arc;
use std::thread;
use std::time::Instant;

use starling_core::clock::Clock;
use starling_core::coordinate::{ObjectLimits, Write, WriteRefused};
use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Object;
use starling_core::replica::{BatchContext, Confirmed, GcStep, HintQuota, Minted};
use starling_core::report::{Refusal, Role};
use starling_core::ring::{Epoch, Ring};
use starling_core::tombstone_gc::GcFence;
use tokio::sync::{mpsc, oneshot, watch};

use crate::engine::Batch;
use crate::error::StoreError;
use crate::keys::RecordKey;
use crate::record_batch::{Changes, RecordBatch};
use crate::shared::{Shared, lock};

/// A batch takes no further job once its values have this size.
const BATCH_BYTES: usize = 8 << 20;
const BATCH_JOBS: usize = 1024;

type Reply<T> = oneshot::Sender<Result<T, StoreError>>;

/// A change of one record, requested in an epoch.
pub(crate) struct Job {
    pub epoch: Epoch,
    pub key: ObjectKey,
    pub change: Change,
}

pub(crate) enum Change {
    Coordinate { write: Write, deadline: Option<Instant>, reply: Reply<Minted> },
    Merge { gc_fence: GcFence, object: Object, role: Role, reply: Reply<()> },
    Confirm { by: NodeId, clock: Clock, reply: Reply<Confirmed> },
    RetargetHints { reply: Reply<bool> },
    Copy { object: Object, reply: Reply<()> },
    Collect { step: GcStep, reply: Reply<bool> },
}

impl Job {
    fn is_abandoned(&self) -> bool {
        match &self.change {
            Change::Coordinate { reply, .. } => reply.is_closed(),
            Change::Merge { reply, .. } => reply.is_closed(),
            Change::Confirm { reply, .. } => reply.is_closed(),
            Change::RetargetHints { reply } => reply.is_closed(),
            Change::Copy { reply, .. } => reply.is_closed(),
            Change::Collect { reply, .. } => reply.is_closed(),
        }
    }

    fn bytes(&self) -> usize {
        match &self.change {
            Change::Coordinate { write, .. } => write.value.size(),
            Change::Merge { object, .. } | Change::Copy { object, .. } => object.value_bytes(),
            Change::Confirm { .. } | Change::RetargetHints { .. } | Change::Collect { .. } => 0,
        }
    }

    /// Past its deadline the caller has given up, and must not find the write applied later.
    fn is_late(&self, now: Instant) -> bool {
        matches!(&self.change, Change::Coordinate { deadline: Some(deadline), .. } if *deadline <= now)
    }

    fn refuse(self, refusal: Refusal) {
        let error = StoreError::Refused(refusal);
        match self.change {
            Change::Coordinate { reply, .. } => drop(reply.send(Err(error))),
            Change::Merge { reply, .. } => drop(reply.send(Err(error))),
            Change::Confirm { reply, .. } => drop(reply.send(Err(error))),
            Change::RetargetHints { reply } => drop(reply.send(Err(error))),
            Change::Copy { reply, .. } => drop(reply.send(Err(error))),
            Change::Collect { reply, .. } => drop(reply.send(Err(error))),
        }
    }

    /// Applies the job to its record.
    fn apply(self, at: &RecordKey, records: &mut RecordBatch, limits: impl Fn(&BucketName) -> ObjectLimits) -> Outcome {
        match self.change {
            Change::Coordinate { write, reply, .. } => {
                let limits = limits(self.key.bucket());
                Outcome::Minted(records.apply(at, |replica, batch| replica.coordinate(batch, write, &limits)), reply)
            }
            Change::Merge { gc_fence, object, role, reply } => Outcome::Merged(
                records.apply(at, |replica, batch| replica.merge(batch, gc_fence, &object, role)),
                reply,
            ),
            Change::Confirm { by, clock, reply } => {
                Outcome::Confirmed(records.apply(at, |replica, batch| Ok(replica.confirm(batch, by, &clock))), reply)
            }
            Change::RetargetHints { reply } => {
                Outcome::Done(records.apply(at, |replica, batch| Ok(replica.retarget_hints(batch))), reply)
            }
            Change::Copy { object, reply } => {
                Outcome::Merged(records.apply(at, |replica, batch| replica.copy(batch, &object)), reply)
            }
            Change::Collect { step, reply } => {
                Outcome::Done(records.apply(at, |replica, _batch| Ok(replica.collect(&step))), reply)
            }
        }
    }
}

/// The answer to a job, which is sent when the batch is durable.
enum Outcome {
    Minted(Result<Minted, StoreError>, Reply<Minted>),
    Merged(Result<(), StoreError>, Reply<()>),
    Confirmed(Result<Confirmed, StoreError>, Reply<Confirmed>),
    Done(Result<bool, StoreError>, Reply<bool>),
}

impl Outcome {
    /// The job has shown that another process uses a copy of this directory.
    fn directory_copied(&self) -> Option<&WriteRefused> {
        let error = match self {
            Outcome::Minted(result, _) => result.as_ref().err(),
            Outcome::Merged(result, _) => result.as_ref().err(),
            Outcome::Confirmed(result, _) => result.as_ref().err(),
            Outcome::Done(result, _) => result.as_ref().err(),
        };
        match error {
            Some(StoreError::Write(refused @ WriteRefused::DirectoryCopied(_))) => Some(refused),
            _ => None,
        }
    }

    /// Answers the caller, with `batch_error` if the whole batch has failed.
    fn send(self, batch_error: Option<&StoreError>) {
        fn send<T>(result: Result<T, StoreError>, reply: Reply<T>, batch_error: Option<&StoreError>) {
            let result = result.and_then(|done| batch_error.map_or(Ok(done), |error| Err(error.clone())));
            // The caller may have stopped waiting.
            drop(reply.send(result));
        }
        match self {
            Outcome::Minted(result, reply) => send(result, reply, batch_error),
            Outcome::Merged(result, reply) => send(result, reply, batch_error),
            Outcome::Confirmed(result, reply) => send(result, reply, batch_error),
            Outcome::Done(result, reply) => send(result, reply, batch_error),
        }
    }
}

/// The writer of one shard.
pub struct Writer {
    shared: Arc<Shared>,
    shard: usize,
    queue: mpsc::Receiver<Job>,
    /// The store waits until all writers have dropped theirs.
    _running: watch::Receiver<()>,
}

/// Jobs that were taken from the queue together.
pub struct Jobs(Vec<Job>);

/// A batch that is not durable yet, with the answers that depend on it.
pub struct Prepared {
    work: Work,
    outcomes: Vec<Outcome>,
}

/// What has to be done before the callers are answered.
enum Work {
    Commit(Changes),
    /// Another process uses a copy of this directory. Nothing of the batch may be stored.
    Retire(String),
}

impl Prepared {
    /// The batch that will be committed; none if nothing changes.
    pub fn batch(&self) -> Option<&Batch> {
        match &self.work {
            Work::Commit(changes) => Some(&changes.batch).filter(|batch| !batch.is_empty()),
            Work::Retire(_) => None,
        }
    }

    fn of(records: RecordBatch, outcomes: Vec<Outcome>) -> Prepared {
        let work = match outcomes.iter().find_map(Outcome::directory_copied) {
            Some(copied) => Work::Retire(copied.to_string()),
            None => Work::Commit(records.finish()),
        };
        if fault::is_on(Fault::AcknowledgeBeforeSync) {
            outcomes.into_iter().for_each(|outcome| outcome.send(None));
            return Prepared { work, outcomes: Vec::new() };
        }
        Prepared { work, outcomes }
    }

    /// An empty batch, after all its jobs were refused.
    fn refused(jobs: Vec<Job>, refusal: Refusal) -> Prepared {
        jobs.into_iter().for_each(|job| job.refuse(refusal));
        Prepared { work: Work::Commit(Changes::default()), outcomes: Vec::new() }
    }
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        shard: usize,
        queue: mpsc::Receiver<Job>,
        running: watch::Receiver<()>,
    ) -> Writer {
        Writer { shared, shard, queue, _running: running }
    }

    /// Repeats the three steps until the queue is closed and empty. Blocks.
    pub(crate) fn run(mut self) {
        while let Some(first) = self.queue.blocking_recv() {
            let jobs = self.fill_batch(first);
            self.commit(self.prepare(jobs));
        }
    }

    /// Waits for a job and takes those that are queued behind it; none when the queue is closed and empty.
    pub async fn next(&mut self) -> Option<Jobs> {
        let first = self.queue.recv().await?;
        Some(self.fill_batch(first))
    }

    fn fill_batch(&mut self, first: Job) -> Jobs {
        let mut bytes = first.bytes();
        let mut jobs = vec![first];
        while jobs.len() < BATCH_JOBS && bytes < BATCH_BYTES {
            let Ok(job) = self.queue.try_recv() else { break };
            bytes += job.bytes();
            jobs.push(job);
        }
        Jobs(jobs)
    }

    /// Applies the jobs to the records. A batch must be committed before the next one is prepared, which is based on
    /// it.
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
        let context = BatchContext {
            minter: self.shared.minter(),
            is_member: ring.is_member(node),
            disk_is_full: self.shared.disk_is_full(),
            hints: HintQuota { held: self.shared.accepted_hints(), limit: limits.hints_per_target },
            fences: &gc.fences,
        };
        let keys_of = |job: &Job| (RecordKey::new(ring.read().partition_of(&job.key), &job.key), job.key.clone());
        let keys: Vec<(RecordKey, ObjectKey)> = jobs.iter().map(keys_of).collect();
        let mut records = RecordBatch::load(&*self.shared.engine, node, ring, &gc, context, &keys);
        let limits_of = |bucket: &BucketName| settings.settings.of(bucket).limits_or(limits.object);
        let outcomes =
            jobs.into_iter().zip(&keys).map(|(job, (at, _))| job.apply(at, &mut records, limits_of)).collect();
        Prepared::of(records, outcomes)
    }

    /// Makes the batch durable and answers the callers. Blocks on the disk.
    pub fn commit(&self, Prepared { work, outcomes }: Prepared) {
        let batch_error = self.make_durable(work).err();
        self.shared.end_batch(self.shard);
        let runtime = self.shared.runtime.get().filter(|_| outcomes.len() > 1);
        let answer = move || outcomes.into_iter().for_each(|outcome| outcome.send(batch_error.as_ref()));
        match runtime {
            Some(runtime) => drop(runtime.spawn(async { answer() })),
            None => answer(),
        }
    }

    fn make_durable(&self, work: Work) -> Result<(), StoreError> {
        match work {
            Work::Commit(Changes { batch, trees, hints }) => {
                if !batch.is_empty() {
                    self.shared.sums.write_through(&trees, || self.shared.commit(batch))?;
                }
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
    /// A writer that panics stops the whole store. Otherwise its keys would be refused for ever, on a node that
    /// looks healthy.
    fn drop(&mut self) {
        if thread::panicking() {
            self.shared.fail("a writer has panicked");
        }
    }
}

/// Refuses some of the jobs and returns the others.
fn refuse_if(mut jobs: Vec<Job>, refusal: Refusal, is_refused: impl Fn(&Job) -> bool) -> Vec<Job> {
    jobs.extract_if(.., |job| is_refused(job)).for_each(|job| job.refuse(refusal));
    jobs
}
