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

/// The slot of a batch that is under way.
#[must_use]
pub(crate) struct Slot {
    index: usize,
    before: u64,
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

    /// Adds the count to a batch.
    pub fn begin(&self, batch: &mut Batch) -> Slot {
        let (index, before) = self.take_slot();
        meta::write_commit_slot(batch, index, before + 1);
        Slot { index, before }
    }

    pub fn end(&self, Slot { index, before }: Slot, is_synced: bool) {
        lock(&self.slots)[index] = Some(before + u64::from(is_synced));
        if is_synced {
            self.synced.send_modify(|synced| *synced += 1);
        }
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
