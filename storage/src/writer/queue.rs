//! The queue of a writer, and how its jobs are divided into batches.
//!
//! A *bulk* is the jobs of one bulk request or transfer. It enters the queue as a whole, and wakes the writer once.
//! Single jobs overtake the bulks that wait, so an import delays a single write by one batch, and not by the whole queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::vec;

use starling_core::report::Refusal;
use tokio::sync::mpsc::{self, error::TrySendError};

use super::Job;

/// A batch takes no further job once its values have this size.
const BATCH_BYTES: usize = 8 << 20;
/// Bulks get this many bytes of each batch even if single jobs have filled it, so that bulks always make progress.
const LEAST_BULK_BYTES: usize = 1 << 20;
/// The most single jobs in a batch. A batch also begins no further bulk once it has this many jobs of bulks.
const BATCH_JOBS: usize = 1024;
/// A longer bulk is divided among several batches.
const MAX_BULK_JOBS: usize = 2 * BATCH_JOBS;

/// What a bulk contains. New writes are refused first, because no node has done any work for them yet.
#[derive(Clone, Copy)]
pub(crate) enum BulkKind {
    NewWrites,
    Copies,
}

impl BulkKind {
    /// A bulk is refused while this many jobs of other bulks wait, given the limit for single jobs.
    fn limit(self, single_jobs: usize) -> usize {
        match self {
            BulkKind::NewWrites => single_jobs.saturating_mul(4),
            BulkKind::Copies => single_jobs.saturating_mul(8),
        }
    }
}

#[allow(clippy::large_enum_variant, reason = "a box would cost an allocation for each single job")]
enum Entry {
    Single(Job),
    Bulk(Vec<Job>),
}

#[derive(Clone)]
pub(crate) struct JobSender {
    entries: mpsc::Sender<Entry>,
    /// The jobs of bulks that are in no batch yet.
    bulk_jobs: Arc<AtomicUsize>,
}

pub(crate) struct JobReceiver {
    entries: mpsc::Receiver<Entry>,
    bulk_jobs: Arc<AtomicUsize>,
    /// The bulks that were taken from `entries`, oldest first. None is empty.
    bulks: VecDeque<vec::IntoIter<Job>>,
}

/// A queue for at most `limit` single jobs and bulks.
pub(crate) fn job_queue(limit: usize) -> (JobSender, JobReceiver) {
    let ((sender, receiver), bulk_jobs) = (mpsc::channel(limit), Arc::default());
    let sender = JobSender { entries: sender, bulk_jobs: Arc::clone(&bulk_jobs) };
    (sender, JobReceiver { entries: receiver, bulk_jobs, bulks: VecDeque::new() })
}

impl JobSender {
    /// # Errors
    /// The queue is full or closed.
    pub fn send(&self, job: Job) -> Result<(), Refusal> {
        self.entries.try_send(Entry::Single(job)).map_err(refusal_of)
    }

    /// Enqueues all jobs, or refuses all jobs.
    pub fn send_bulk(&self, jobs: Vec<Job>, kind: BulkKind) {
        let is_full = self.bulk_jobs.load(Ordering::Relaxed) >= kind.limit(self.entries.max_capacity());
        match if is_full { Err(Refusal::Overloaded) } else { self.entries.try_reserve().map_err(refusal_of) } {
            Ok(_) if jobs.is_empty() => {}
            Ok(place) => {
                self.bulk_jobs.fetch_add(jobs.len(), Ordering::Relaxed);
                place.send(Entry::Bulk(jobs));
            }
            Err(refusal) => jobs.into_iter().for_each(|job| job.refuse(refusal)),
        }
    }

    /// The single jobs and bulks that the writer has not looked at yet.
    pub fn waiting(&self) -> usize {
        self.entries.max_capacity() - self.entries.capacity()
    }
}

impl JobReceiver {
    /// Waits for a job, and returns the next batch. Returns none when the queue is closed and empty.
    pub async fn next(&mut self, weight_of: impl Fn(&Job) -> usize) -> Option<Vec<Job>> {
        let first = if self.bulks.is_empty() { Some(self.entries.recv().await?) } else { None };
        Some(self.fill_batch(first, weight_of))
    }

    /// As [`JobReceiver::next`], and blocks.
    pub fn blocking_next(&mut self, weight_of: impl Fn(&Job) -> usize) -> Option<Vec<Job>> {
        let first = if self.bulks.is_empty() { Some(self.entries.blocking_recv()?) } else { None };
        Some(self.fill_batch(first, weight_of))
    }

    fn fill_batch(&mut self, mut first: Option<Entry>, weight_of: impl Fn(&Job) -> usize) -> Vec<Job> {
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        while jobs.len() < BATCH_JOBS && bytes < BATCH_BYTES {
            match first.take().or_else(|| self.entries.try_recv().ok()) {
                Some(Entry::Single(job)) => {
                    bytes += weight_of(&job);
                    jobs.push(job);
                }
                Some(Entry::Bulk(bulk)) => self.bulks.push_back(bulk.into_iter()),
                None => break,
            }
        }
        self.add_bulks(&mut jobs, BATCH_BYTES.saturating_sub(bytes).max(LEAST_BULK_BYTES), weight_of);
        jobs
    }

    /// Adds whole bulks where possible, because the caller of a divided bulk waits for two syncs.
    fn add_bulks(&mut self, jobs: &mut Vec<Job>, mut bytes_left: usize, weight_of: impl Fn(&Job) -> usize) {
        let mut added = 0;
        while added < BATCH_JOBS
            && bytes_left > 0
            && let Some(bulk) = self.bulks.front_mut()
        {
            jobs.reserve(bulk.len().min(MAX_BULK_JOBS));
            while added < MAX_BULK_JOBS
                && bytes_left > 0
                && let Some(job) = bulk.next()
            {
                (added, bytes_left) = (added + 1, bytes_left.saturating_sub(weight_of(&job)));
                jobs.push(job);
            }
            if bulk.as_slice().is_empty() {
                self.bulks.pop_front();
            }
        }
        self.bulk_jobs.fetch_sub(added, Ordering::Relaxed);
    }
}

fn refusal_of<T>(error: TrySendError<T>) -> Refusal {
    match error {
        TrySendError::Full(_) => Refusal::Overloaded,
        TrySendError::Closed(_) => Refusal::Stopping,
    }
}
