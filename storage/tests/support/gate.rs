//! An engine wrapper at which a test can stop a writer, make a sync fail, or cause a panic. By stopping the writer, a
//! test decides which jobs share a batch, without sleeping.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use starling_core::clock::Clock;
use starling_core::name::ObjectKey;
use starling_core::range::Span;
use starling_core::replica::Confirmed;
use starling_storage::engine::{Entry, Visitor};
use starling_storage::{Batch, Engine, EngineError, Space, Store, StoreError};

use super::{EPOCH, Queued, US, queue};

/// Where a writer is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Point {
    /// After it has taken its jobs, before it reads the records.
    Read,
    /// After it has applied the jobs, before it commits the batch.
    Commit,
}

/// What becomes of a batch whose sync fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Lost,
    Kept,
}

pub struct Gate {
    inner: Arc<dyn Engine>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    held: Option<Point>,
    waiting: usize,
    /// Counts how often the gate was opened. A stopped writer waits for the next opening.
    openings: usize,
    commits: usize,
    next_fails: Option<Fate>,
    has_failed: bool,
    next_read_panics: bool,
    next_listing_fails: bool,
    gets_before_interruption: usize,
    interruption: Option<Box<dyn FnOnce() + Send>>,
}

impl Gate {
    pub fn before(inner: Arc<dyn Engine>) -> Arc<Gate> {
        Arc::new(Gate { inner, state: Mutex::default(), changed: Condvar::new() })
    }

    pub fn close(&self, at: Point) {
        self.state().held = Some(at);
    }

    pub fn open(&self) {
        let mut state = self.state();
        state.held = None;
        state.openings += 1;
        self.changed.notify_all();
    }

    /// Lets later writers pass, while a writer that is already waiting stays stopped.
    pub fn let_others_pass(&self) {
        self.state().held = None;
    }

    /// Returns when a writer is waiting.
    pub fn wait_for_a_writer(&self) {
        let state = self.state();
        drop(self.changed.wait_while(state, |state| state.waiting == 0).unwrap());
    }

    /// Calls `read` while the commit of `write` is stopped. None if `read` waits for that commit.
    pub fn during_commit<T: Send>(&self, write: impl FnOnce() + Send, read: impl FnOnce() -> T + Send) -> Option<T> {
        let (answer, answered) = mpsc::channel();
        self.close(Point::Commit);
        thread::scope(|threads| {
            threads.spawn(write);
            self.wait_for_a_writer();
            threads.spawn(|| answer.send(read()).is_ok());
            let during = answered.recv_timeout(Duration::from_secs(10)).ok();
            self.open();
            during
        })
    }

    pub fn commits(&self) -> usize {
        self.state().commits
    }

    /// Makes the next commit fail, and all later commits too, as [`Engine::commit`] demands.
    pub fn fail_the_next_sync(&self, fate: Fate) {
        self.state().next_fails = Some(fate);
    }

    /// Makes the next scan of records fail with a temporary error.
    pub fn fail_the_next_listing(&self) {
        self.state().next_listing_fails = true;
    }

    /// Lets so many calls of [`Engine::get`] pass, and runs `action` at the start of the next call.
    pub fn interrupt_get(&self, after: usize, action: impl FnOnce() + Send + 'static) {
        let mut state = self.state();
        state.gets_before_interruption = after;
        state.interruption = Some(Box::new(action));
    }

    /// Returns whether the action of [`Gate::interrupt_get`] was still waiting.
    pub fn cancel_interruption(&self) -> bool {
        self.state().interruption.take().is_some()
    }

    pub fn panic_at_the_next_read(&self) {
        self.state().next_read_panics = true;
    }

    /// Stops the writer of a key's partition with a job that changes nothing. All jobs that are queued for the
    /// partition until the writer is released share one batch.
    pub fn hold_writer_of<'a>(&'a self, store: &'a Store, key: &ObjectKey) -> HeldWriter<'a> {
        self.close(Point::Read);
        // A node has no hints for itself, so this changes nothing.
        let job = queue(store.confirm(EPOCH, key.clone(), US, Clock::default()));
        self.wait_for_a_writer();
        HeldWriter { gate: self, job }
    }

    fn pass(&self, point: Point) -> MutexGuard<'_, State> {
        let mut state = self.state();
        if state.held == Some(point) {
            state.waiting += 1;
            self.changed.notify_all();
            let before = state.openings;
            state = self.changed.wait_while(state, |state| state.openings == before).unwrap();
            state.waiting -= 1;
        }
        state
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A writer that is waiting at the gate.
pub struct HeldWriter<'a> {
    gate: &'a Gate,
    job: Queued<'a, Result<Confirmed, StoreError>>,
}

impl HeldWriter<'_> {
    pub fn release(self) {
        self.gate.open();
        assert_eq!(self.job.wait(), Ok(Confirmed::NoHint));
    }
}

impl Engine for Gate {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let mut state = self.state();
        let due = if state.gets_before_interruption == 0 { state.interruption.take() } else { None };
        state.gets_before_interruption = state.gets_before_interruption.saturating_sub(1);
        drop(state);
        if let Some(action) = due {
            action();
        }
        self.inner.get(space, key)
    }

    fn get_many(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        let mut state = self.pass(Point::Read);
        if std::mem::take(&mut state.next_read_panics) {
            drop(state);
            panic!("a test asked for this panic");
        }
        drop(state);
        self.inner.get_many(space, keys)
    }

    fn scan(&self, space: Space, from: &[u8], until: Option<&[u8]>, limit: usize) -> Result<Vec<Entry>, EngineError> {
        if space == Space::Objects && std::mem::take(&mut self.state().next_listing_fails) {
            return Err(EngineError::Io("too many open files".to_owned()));
        }
        self.inner.scan(space, from, until, limit)
    }

    fn visit(&self, space: Space, span: &Span, expected: usize, visitor: Visitor<'_>) -> Result<(), EngineError> {
        self.inner.visit(space, span, expected, visitor)
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        let mut state = self.pass(Point::Commit);
        if let Some(fate) = state.next_fails.take() {
            state.has_failed = true;
            if fate == Fate::Kept {
                self.inner.commit(batch)?;
            }
            return Err(EngineError::NotDurable("the sync has failed".to_owned()));
        }
        if state.has_failed {
            return Err(EngineError::NotDurable("an earlier sync has failed".to_owned()));
        }
        state.commits += 1;
        drop(state);
        self.inner.commit(batch)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.inner.free_bytes()
    }

    fn can_write(&self) -> bool {
        self.inner.can_write()
    }

    fn used_bytes(&self) -> u64 {
        self.inner.used_bytes()
    }
}
