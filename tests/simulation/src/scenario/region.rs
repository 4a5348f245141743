//! A run with regions has one scenario for each region. All these scenarios have the same keys and the same times.

use starling_core::name::ObjectKey;

use super::Scenario;
use crate::kernel::network::{HostId, LinkQuality};
use crate::kernel::time::SimTime;
use crate::witness::ClockErrors;

/// How many keys of a run have a [`ShortLife`].
pub const SHORT_LIVED_KEYS: usize = 8;

#[derive(Debug, Clone)]
pub struct Region {
    pub number: usize,
    /// The seed of the whole run. Each region's own seed is derived from it.
    pub run_seed: u64,
    /// The public ids of the nodes of each region.
    pub nodes: Vec<Vec<HostId>>,
    /// How many of these nodes are members at the start.
    pub members: Vec<usize>,
    pub wan: LinkQuality,
    /// The short-lived keys that this region writes.
    pub lives: Vec<ShortLife>,
    pub other_clocks: Vec<ClockErrors>,
}

/// A key that is written once and deleted once. Other keys are written too often for tombstone GC to finish during the load.
#[derive(Debug, Clone)]
pub struct ShortLife {
    pub key: ObjectKey,
    pub written: SimTime,
    pub deleted: SimTime,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WanCut {
    /// This region reaches no other region.
    Isolated,
    /// This region reaches one of two other regions only through the third.
    Bridge,
    /// Nothing that this region sends arrives.
    OneWay,
    /// One node of this region reaches no other region.
    OneNode,
}

impl Region {
    pub fn others(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|other| *other != self.number).collect()
    }

    /// Leaves out the nodes that may never join.
    pub fn foreign_members(&self) -> Vec<HostId> {
        self.others().into_iter().flat_map(|other| &self.nodes[other][..self.members[other]]).copied().collect()
    }

    pub fn foreign_nodes(&self) -> Vec<HostId> {
        self.nodes.iter().flatten().copied().filter(|node| node.region() != Some(self.number)).collect()
    }
}

impl Scenario {
    pub fn region_number(&self) -> Option<usize> {
        self.region.as_ref().map(|region| region.number)
    }

    pub fn region_count(&self) -> usize {
        self.region.as_ref().map_or(1, |region| region.nodes.len())
    }

    pub fn run_seed(&self) -> u64 {
        self.region.as_ref().map_or(self.seed, |region| region.run_seed)
    }

    /// The number of a client among the clients of all regions. Each region has the same number of clients.
    pub fn client_in_run(&self, client: usize) -> usize {
        self.region_number().unwrap_or(0) * self.clients + client
    }
}
