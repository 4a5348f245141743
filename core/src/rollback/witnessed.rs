//! What a node remembers as a witness.
//!
//! A watermark is evidence. So a watermark of a later run replaces it only after the directory has shown that it has kept the
//! earlier watermark.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::Watermark;
use crate::ids::{ClusterId, DirectoryId, NodeId};
use crate::layout::MAX_MEMBERS;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Witnessed {
    /// A new directory of a member replaces the entry of the former directory.
    pub peers: BTreeMap<NodeId, Watermark>,
    /// By the origin of the region.
    pub regions: BTreeMap<ClusterId, RegionRecord>,
}

/// What a node remembers of a linked region.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RegionRecord {
    /// The most recent entries are first. Directories that have left stay, because a rollback can bring them back.
    pub watermarks: Vec<Watermark>,
    /// Stays true until the region is unlinked.
    pub is_rolled_back: bool,
}

impl Witnessed {
    pub fn of_peer(&self, directory: DirectoryId) -> Option<Watermark> {
        self.peers.values().find(|held| held.run.directory == directory).copied()
    }

    /// Notes a watermark that a peer has sent without being asked.
    pub fn advance(&mut self, peer: NodeId, watermark: Watermark) {
        let held = self.peers.entry(peer).or_insert(watermark);
        if held.run == watermark.run {
            held.commits = held.commits.max(watermark.commits);
        }
    }

    /// Notes the watermark of a peer that has shown that it has kept `checked`.
    pub fn renew(&mut self, peer: NodeId, checked: Option<Watermark>, watermark: Watermark) {
        if self.of_peer(watermark.run.directory) == checked {
            self.peers.remove(&peer);
        }
        self.advance(peer, watermark);
    }
}

impl RegionRecord {
    /// The record without the watermarks of other directories.
    #[must_use]
    pub fn only_of(mut self, directories: &BTreeSet<DirectoryId>) -> RegionRecord {
        self.watermarks.retain(|held| directories.contains(&held.run.directory));
        self
    }

    /// Notes the present watermarks of directories that have kept their remembered watermarks.
    pub fn renew(&mut self, present: Vec<Watermark>) {
        let earlier = std::mem::take(&mut self.watermarks);
        self.add_missing(present.into_iter().chain(earlier));
    }

    /// Takes the verdict and the later watermarks of another member's record. That member has audited its watermarks too.
    pub fn merge(&mut self, other: RegionRecord) {
        self.is_rolled_back |= other.is_rolled_back;
        let order = |of: &Watermark| (of.run.counter, of.commits);
        for held in &mut self.watermarks {
            let is_later = |new: &&Watermark| new.run.directory == held.run.directory && order(new) > order(held);
            *held = other.watermarks.iter().find(is_later).copied().unwrap_or(*held);
        }
        self.add_missing(other.watermarks.into_iter());
    }

    /// Whether all these directories have started again. The region may then have lost what came after the remembered watermarks.
    pub fn has_restarted(&self, present: &[Watermark]) -> bool {
        let has_same_run = |now: &Watermark| self.watermarks.iter().any(|held| held.run == now.run);
        !self.watermarks.is_empty() && !present.is_empty() && !present.iter().any(has_same_run)
    }

    fn add_missing(&mut self, watermarks: impl Iterator<Item = Watermark>) {
        let mut known: BTreeSet<DirectoryId> = self.watermarks.iter().map(|held| held.run.directory).collect();
        self.watermarks.extend(watermarks.filter(|new| known.insert(new.run.directory)));
        self.watermarks.truncate(MAX_MEMBERS);
    }
}
