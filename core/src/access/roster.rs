//! Users or roles by name. A name can be added, removed, and added again.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Counts how often a name was added. A token or a role assignment refers to one incarnation, and does not apply to the
/// next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation(u64);

impl Incarnation {
    /// The incarnation of root and of the built-in roles, which are never added.
    pub(super) const BUILT_IN: Incarnation = Incarnation(0);
}

/// Merges two copies of one incarnation.
pub(super) trait Merge {
    fn merge(&mut self, other: &Self);
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roster<N: Ord, T>(BTreeMap<N, Entry<T>>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Entry<T> {
    incarnation: Incarnation,
    /// None after a removal. The entry is kept forever, because a merge could otherwise bring the removed state back.
    state: Option<T>,
}

impl<T> Entry<T> {
    /// A removal beats every change of its incarnation, and the next incarnation beats the removal.
    fn rank(&self) -> (Incarnation, bool) {
        (self.incarnation, self.state.is_none())
    }
}

impl<N: Ord, T> Default for Roster<N, T> {
    fn default() -> Self {
        Roster(BTreeMap::new())
    }
}

impl<N: Ord + Clone, T: Merge + Clone> Roster<N, T> {
    pub(super) fn get(&self, name: &N) -> Option<&T> {
        self.0.get(name)?.state.as_ref()
    }

    pub(super) fn get_mut(&mut self, name: &N) -> Option<&mut T> {
        self.0.get_mut(name)?.state.as_mut()
    }

    /// None if the name is not present.
    pub(super) fn incarnation(&self, name: &N) -> Option<Incarnation> {
        self.0.get(name).filter(|entry| entry.state.is_some()).map(|entry| entry.incarnation)
    }

    pub(super) fn was_removed(&self, name: &N) -> bool {
        self.0.get(name).is_some_and(|entry| entry.state.is_none())
    }

    pub(super) fn removed(&self) -> impl Iterator<Item = &N> {
        self.0.iter().filter(|(_, entry)| entry.state.is_none()).map(|(name, _)| name)
    }

    /// The names that are present.
    pub(super) fn names(&self) -> impl Iterator<Item = &N> {
        self.0.iter().filter(|(_, entry)| entry.state.is_some()).map(|(name, _)| name)
    }

    /// The number of names that are present or were removed.
    pub(super) fn remembered(&self) -> usize {
        self.0.len()
    }

    /// Starts the next incarnation of a name.
    pub(super) fn add(&mut self, name: N, state: T) {
        let earlier = self.0.get(&name).map_or(0, |entry| entry.incarnation.0);
        self.0.insert(name, Entry { incarnation: Incarnation(earlier.saturating_add(1)), state: Some(state) });
    }

    /// Returns whether the name was present.
    pub(super) fn remove(&mut self, name: &N) -> bool {
        self.0.get_mut(name).and_then(|entry| entry.state.take()).is_some()
    }

    pub(super) fn merge(&mut self, other: &Roster<N, T>) {
        for (name, theirs) in &other.0 {
            let own = self.0.entry(name.clone()).or_insert_with(|| theirs.clone());
            match (own.rank().cmp(&theirs.rank()), &mut own.state, &theirs.state) {
                (Ordering::Less, _, _) => *own = theirs.clone(),
                (Ordering::Equal, Some(own), Some(theirs)) => own.merge(theirs),
                (Ordering::Equal | Ordering::Greater, _, _) => {}
            }
        }
    }
}
