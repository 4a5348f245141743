//! The in-memory engine: a model of a disk with a WAL, for simulations and tests.
//!
//! A commit appends its batch to the WAL and syncs it. A crash keeps every batch that was synced. As on a real disk,
//! the oldest unsynced batches may survive too, and the test chooses how many.
//!
//! To let a crash happen between the two steps, a test appends the batch first ([`MemoryDisk::append`]) and commits it
//! later. A sync covers all earlier batches in the WAL. So an appended batch can become durable through the sync of
//! another batch, but reads see the batch only after its own commit.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use starling_core::fault::{self, Fault};
use starling_core::range::{Direction, Span};

use crate::engine::{Batch, Change, Engine, EngineError, Entry, InMemory, Space, Visitor};

/// The disk below an engine. It outlives the engine, as a disk outlives a process.
#[derive(Clone, Default)]
pub struct MemoryDisk(Arc<Mutex<State>>);

/// Called with every batch that has become durable.
pub type Observer = Arc<dyn Fn(&Batch) + Send + Sync>;

type Contents = BTreeMap<(Space, Vec<u8>), Bytes>;

#[derive(Default)]
struct State {
    /// What reads see: all committed batches, in the order of the WAL.
    contents: Contents,
    /// The end of the WAL, starting with the first batch that is not committed.
    tail: Vec<Logged>,
    /// The number of synced batches at the beginning of the tail.
    synced: usize,
    /// How many of the next syncs will fail.
    failing_syncs: usize,
    /// After a failed sync, commits are refused.
    has_failed: bool,
    free_bytes: Option<u64>,
    refuses_writes: bool,
    is_stalled: bool,
    /// Entries that cannot be read.
    rotten: BTreeSet<(Space, Vec<u8>)>,
    /// Counts the crashes. An engine works only in the incarnation in which it was opened.
    incarnation: u64,
    observer: Option<Observer>,
}

struct Logged {
    batch: Arc<Batch>,
    committed: bool,
}

impl MemoryDisk {
    /// Appends a batch to the WAL without a sync. A later commit of an equal batch syncs this entry instead of
    /// appending another.
    pub fn append(&self, batch: Batch) {
        self.lock().append(batch);
    }

    /// The number of batches that a crash can lose.
    pub fn unsynced(&self) -> usize {
        let state = self.lock();
        state.tail.len() - state.synced
    }

    /// Whether a batch is durable through the sync of another batch, and still waits for its own commit.
    pub fn hides_a_synced_batch(&self) -> bool {
        let state = self.lock();
        state.tail[..state.synced].iter().any(|logged| !logged.committed)
    }

    /// Makes the next `count` syncs fail. Their batches stay in the WAL, and the engine refuses further commits.
    pub fn fail_syncs(&self, count: usize) {
        self.lock().failing_syncs = count;
    }

    /// Makes an entry unreadable for good, even if it is written again.
    pub fn rot(&self, space: Space, key: impl Into<Vec<u8>>) {
        self.lock().rotten.insert((space, key.into()));
    }

    /// Whether any entry is unreadable.
    pub fn is_damaged(&self) -> bool {
        !self.lock().rotten.is_empty()
    }

    pub fn set_free_bytes(&self, bytes: u64) {
        self.lock().free_bytes = Some(bytes);
    }

    /// Makes commits fail for lack of space, even if bytes are free, as when a disk quota is reached.
    pub fn refuse_writes(&self, refuses: bool) {
        self.lock().refuses_writes = refuses;
    }

    /// Makes the engine refuse commits for a while, as in a write stall.
    pub fn stall(&self, is_stalled: bool) {
        self.lock().is_stalled = is_stalled;
    }

    /// Calls `observer` with each batch that becomes durable, in the order of the WAL. A batch becomes durable through
    /// a sync or by surviving a crash. The observer may use the disk.
    pub fn observe(&self, observer: Observer) {
        self.lock().observer = Some(observer);
    }

    /// Simulates a power cut. Open engines fail from now on. The first `survivors` unsynced batches are kept.
    pub fn crash(&self, survivors: usize) {
        let mut state = self.lock();
        state.incarnation += 1;
        state.failing_syncs = 0;
        state.has_failed = false;
        let kept = state.synced.saturating_add(survivors);
        state.tail.truncate(kept);
        let left = state.tail.len();
        let durable = state.sync(left);
        state.contents = state.durable();
        state.tail.clear();
        state.synced = 0;
        observe(state, &durable);
    }

    /// A copy of everything that is synced. It becomes an old copy of the directory when the original is used again.
    pub fn copy(&self) -> MemoryDisk {
        let contents = self.lock().durable();
        MemoryDisk(Arc::new(Mutex::new(State { contents, ..State::default() })))
    }

    /// Replaces the contents by those of another disk, like an operator who restores a backup. Open engines fail from
    /// now on.
    pub fn restore(&self, from: &MemoryDisk) {
        let contents = from.lock().durable();
        let mut state = self.lock();
        let State { free_bytes, incarnation, observer, .. } = std::mem::take(&mut *state);
        *state = State { contents, free_bytes, incarnation: incarnation + 1, observer, ..State::default() };
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Calls the observer after the lock of the disk is released.
fn observe(state: MutexGuard<'_, State>, durable: &[Arc<Batch>]) {
    let observer = state.observer.clone();
    drop(state);
    if let Some(observer) = observer {
        durable.iter().for_each(|batch| observer(batch));
    }
}

impl State {
    /// Returns the batches that have become durable: this batch, and the unsynced batches before it in the WAL.
    fn commit(&mut self, batch: Batch) -> Result<Vec<Arc<Batch>>, EngineError> {
        if self.has_failed {
            return Err(EngineError::NotDurable("an earlier sync has failed".to_owned()));
        }
        if self.is_stalled {
            return Err(EngineError::Stalled);
        }
        if self.refuses_writes {
            self.has_failed = true;
            return Err(EngineError::OutOfSpace("the quota is used up".to_owned()));
        }
        let waiting = self.tail.iter().position(|logged| !logged.committed && *logged.batch == batch);
        let at = waiting.unwrap_or_else(|| self.append(batch));
        if self.failing_syncs > 0 {
            self.failing_syncs -= 1;
            self.has_failed = true;
            return Err(EngineError::NotDurable("the sync has failed".to_owned()));
        }
        let durable = self.sync(at + 1);
        self.show(at);
        Ok(durable)
    }

    /// Returns the position of the batch in the tail.
    fn append(&mut self, batch: Batch) -> usize {
        self.tail.push(Logged { batch: Arc::new(batch), committed: false });
        self.tail.len() - 1
    }

    /// Syncs the first `count` batches of the tail, and returns those that were not synced before.
    fn sync(&mut self, count: usize) -> Vec<Arc<Batch>> {
        let before = self.synced;
        self.synced = count.max(before);
        self.tail[before..self.synced].iter().map(|logged| Arc::clone(&logged.batch)).collect()
    }

    /// Makes a batch of the tail visible to reads. Later batches may have been committed first. Those batches are
    /// applied again, because the order of the WAL decides the result.
    fn show(&mut self, at: usize) {
        self.tail[at].committed = true;
        let committed = self.tail[at..].iter().filter(|logged| logged.committed);
        committed.for_each(|logged| apply(&mut self.contents, &logged.batch));
        let done = self.tail.iter().take_while(|logged| logged.committed).count();
        self.tail.drain(..done);
        self.synced -= done;
    }

    /// What a read would find if it ignored syncs.
    fn unsynced(&self, space: Space, key: &[u8]) -> Option<Bytes> {
        let changes = self.tail.iter().rev().flat_map(|logged| logged.batch.changes());
        let newest = changes.into_iter().find(|change| change.space == space && change.key == key);
        newest.map_or_else(|| self.contents.get(&(space, key.to_vec())).cloned(), |change| change.value.clone())
    }

    fn check(&self, space: Space, key: &[u8]) -> Result<(), EngineError> {
        if !self.rotten.is_empty() && self.rotten.contains(&(space, key.to_vec())) {
            return Err(EngineError::Damaged(format!("an entry of {} does not match its checksum", space.name())));
        }
        Ok(())
    }

    /// Everything that is certain to survive a crash.
    fn durable(&self) -> Contents {
        let mut contents = self.contents.clone();
        self.tail[..self.synced].iter().for_each(|logged| apply(&mut contents, &logged.batch));
        contents
    }
}

fn apply(contents: &mut Contents, batch: &Batch) {
    for Change { space, key, value } in batch.changes() {
        match value {
            Some(value) => contents.insert((*space, key.clone()), value.clone()),
            None => contents.remove(&(*space, key.clone())),
        };
    }
}

pub struct MemoryEngine {
    disk: MemoryDisk,
    incarnation: u64,
}

impl MemoryEngine {
    pub fn open(disk: MemoryDisk) -> MemoryEngine {
        let incarnation = disk.lock().incarnation;
        MemoryEngine { disk, incarnation }
    }

    fn state(&self) -> Result<MutexGuard<'_, State>, EngineError> {
        let state = self.disk.lock();
        if state.incarnation == self.incarnation {
            Ok(state)
        } else {
            Err(EngineError::Io("the machine has crashed".to_owned()))
        }
    }
}

impl Engine for MemoryEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let state = self.state()?;
        state.check(space, key)?;
        if fault::is_on(Fault::ReadBeforeSync) {
            return Ok(state.unsynced(space, key));
        }
        Ok(state.contents.get(&(space, key.to_vec())).cloned())
    }

    /// Pretends that half of the keys need a read from the disk.
    fn get_in_memory(&self, space: Space, key: &[u8]) -> Result<InMemory, EngineError> {
        if key.last().is_none_or(|last| last % 2 == 0) {
            return Ok(InMemory::Unknown);
        }
        Ok(self.get(space, key)?.map_or(InMemory::Absent, InMemory::Present))
    }

    fn get_many(&self, space: Space, keys: &[&[u8]]) -> Result<Vec<Option<Bytes>>, EngineError> {
        let state = self.state()?;
        let get = |key: &&[u8]| {
            state.check(space, key)?;
            Ok(state.contents.get(&(space, key.to_vec())).cloned())
        };
        keys.iter().map(get).collect()
    }

    fn scan(&self, space: Space, from: &[u8], until: Option<&[u8]>, limit: usize) -> Result<Vec<Entry>, EngineError> {
        if until.is_some_and(|until| until <= from) {
            return Ok(Vec::new());
        }
        let end = until.map_or(Bound::Unbounded, |until| Bound::Excluded((space, until.to_vec())));
        let state = self.state()?;
        let range = state.contents.range((Bound::Included((space, from.to_vec())), end));
        let in_space = range.take_while(|((found, _), _)| *found == space);
        let entry = |((_, key), value): (&(Space, Vec<u8>), &Bytes)| {
            state.check(space, key)?;
            Ok((Bytes::copy_from_slice(key), value.clone()))
        };
        in_space.take(limit).map(entry).collect()
    }

    fn visit(&self, space: Space, span: &Span, _expected: usize, visitor: Visitor<'_>) -> Result<(), EngineError> {
        if span.is_empty() {
            return Ok(());
        }
        let state = self.state()?;
        let mut entries = state.contents.range((space, span.from.to_vec())..(space, span.until.to_vec()));
        while let Some(((_, key), value)) = match span.direction {
            Direction::Ascending => entries.next(),
            Direction::Descending => entries.next_back(),
        } {
            state.check(space, key)?;
            if visitor(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        let mut state = self.state()?;
        let durable = state.commit(batch)?;
        observe(state, &durable);
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        self.disk.lock().free_bytes
    }

    fn can_write(&self) -> bool {
        !self.disk.lock().refuses_writes
    }

    fn used_bytes(&self) -> u64 {
        let size = |((_, key), value): (&(Space, Vec<u8>), &Bytes)| (key.len() + value.len()) as u64;
        self.disk.lock().contents.iter().map(size).sum()
    }
}
