//! Counts the synced commits of a directory, for its [watermark](starling_core::rollback).
//!
//! Each commit carries its count, so counting needs no sync of its own. Concurrent commits reach the disk in any order, and a
//! single counter could go back. So each commit takes a free *slot* and increments that slot. The count is the sum of all slots.

use std::sync::Mutex;

use tokio::sync::watch;

use crate::engine::{Batch, Engine, EngineError};
use crate::meta;
use crate::shared::lock;

pub(crate) struct CommitCount {
    /// The count in each slot; none while a commit uses the slot. There is one slot for each concurrent commit.
    slots: Mutex<Vec<Option<u64>>>,
    synced: watch::Sender<u64>,
}

impl CommitCount {
    pub fn read(engine: &dyn Engine) -> Result<CommitCount, EngineError> {
        let stored = meta::read_commit_slots(engine)?;
        let used = stored.last_key_value().map_or(0, |(last, _)| last + 1);
        let slots = (0..used).map(|slot| Some(stored.get(&slot).copied().unwrap_or(0))).collect();
        Ok(CommitCount { slots: Mutex::new(slots), synced: watch::Sender::new(stored.values().sum()) })
    }

    pub fn synced(&self) -> u64 {
        *self.synced.borrow()
    }

    pub fn watch(&self) -> watch::Receiver<u64> {
        self.synced.subscribe()
    }

    /// Commits the batch together with its count.
    pub fn count<E>(&self, mut batch: Batch, commit: impl FnOnce(Batch) -> Result<(), E>) -> Result<(), E> {
        let (slot, before) = self.take_slot();
        meta::write_commit_slot(&mut batch, slot, before + 1);
        let committed = commit(batch);
        lock(&self.slots)[slot] = Some(before + u64::from(committed.is_ok()));
        committed.inspect(|()| self.synced.send_modify(|synced| *synced += 1))
    }

    fn take_slot(&self) -> (usize, u64) {
        let mut slots = lock(&self.slots);
        let free = slots.iter_mut().enumerate().find_map(|(slot, count)| Some((slot, count.take()?)));
        free.unwrap_or_else(|| {
            slots.push(None);
            (slots.len() - 1, 0)
        })
    }
}
