//! A multi-value register: a write replaces the values that its node has seen, and concurrent writes are all kept.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::ids::ChangeId;

/// The number of generations of writes that a register remembers. An older write counts as replaced, even if it was
/// concurrent.
pub const MAX_HISTORY: u64 = 64;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Register<T: Ord> {
    /// The writes that no other write has seen.
    current: BTreeSet<(Stamp, T)>,
    /// The writes that were replaced. They are remembered so that a merge with an old copy does not bring them back.
    replaced: BTreeSet<Stamp>,
}

/// Identifies a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Stamp {
    /// A Lamport clock: the greatest depth that the write has seen, plus one.
    depth: u64,
    change: ChangeId,
}

impl<T: Ord + Clone> Register<T> {
    pub(super) fn new(value: T, change: ChangeId) -> Register<T> {
        Register { current: BTreeSet::from([(Stamp { depth: 1, change }, value)]), replaced: BTreeSet::new() }
    }

    /// One value, or several concurrent ones.
    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.current.iter().map(|(_, value)| value)
    }

    pub(super) fn write(&mut self, value: T, change: ChangeId) {
        let stamp = Stamp { depth: self.depth().saturating_add(1), change };
        let seen = std::mem::replace(&mut self.current, BTreeSet::from([(stamp, value)]));
        self.replaced.extend(seen.into_iter().map(|(stamp, _)| stamp));
        self.trim();
    }

    pub(super) fn merge(&mut self, other: &Register<T>) {
        self.current.extend(other.current.iter().cloned());
        self.replaced.extend(&other.replaced);
        self.trim();
    }

    fn depth(&self) -> u64 {
        self.current.last().map_or(0, |(stamp, _)| stamp.depth)
    }

    fn trim(&mut self) {
        let forgotten = self.depth().saturating_sub(MAX_HISTORY);
        self.current.retain(|(stamp, _)| stamp.depth > forgotten && !self.replaced.contains(stamp));
        self.replaced.retain(|stamp| stamp.depth > forgotten);
    }
}
