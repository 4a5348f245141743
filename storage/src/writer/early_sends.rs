//! Writes that go to other replicas while their batch is synced, so that a put takes the time of one sync.
//!
//! If the batch never becomes durable, peers know dots that this node has lost, and the node must not mint those dots
//! again. A crash or a failed sync is safe, because the next run starts new histories. But the engine can also refuse a
//! commit, on a full disk or in a write stall, and the same run then continues. [`EndedHistories`] covers this case.

use std::collections::BTreeSet;

use arc_swap::ArcSwap;
use starling_core::ids::Birth;
use starling_core::replica::{Minted, Record};
use tokio::sync::oneshot;

/// Once this many histories have ended, every write is synced before it is sent. That lasts until the next start.
const MAX_ENDED_HISTORIES: usize = 1 << 16;

/// The writes of one batch that may be sent before the sync.
#[derive(Default)]
pub(super) struct EarlySends(Vec<(oneshot::Sender<Minted>, Minted, Birth)>);

impl EarlySends {
    pub fn push(&mut self, caller: oneshot::Sender<Minted>, minted: Minted, birth: Birth) {
        self.0.push((caller, minted, birth));
    }

    pub fn births(&self) -> Vec<Birth> {
        self.0.iter().map(|(_, _, birth)| *birth).collect()
    }

    pub fn release(self) {
        // A caller may have stopped waiting.
        self.0.into_iter().for_each(|(caller, minted, _)| drop(caller.send(minted)));
    }
}

/// Histories that have lost a dot in this run. The set is only in memory, so a stop does not count as clean unless the
/// set is empty.
#[derive(Default)]
pub(crate) struct EndedHistories(ArcSwap<BTreeSet<Birth>>);

impl EndedHistories {
    pub fn add(&self, births: &[Birth]) {
        if !births.is_empty() {
            self.0.rcu(|ended| ended.iter().chain(births).copied().collect::<BTreeSet<_>>());
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.load().is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.0.load().len() >= MAX_ENDED_HISTORIES
    }

    /// Removes the record's own counter if its history has ended. The next write of the record then begins a new
    /// history (R2).
    pub fn remove_counter(&self, record: &mut Record) {
        record.own_counter.take_if(|own| self.0.load().contains(&own.birth));
    }
}
