//! Where this node does not vote (R28).
//!
//! A node that rebuilds a lost disk has forgotten what it accepted, so it *abstains* until the rebuild has ended. If a
//! majority of a partition's primaries has lost its data at the same time, a chosen state may be on none of the others. Every
//! node that rebuilds or copies this partition then *closes* it, and abstains until an operator reopens it. The remaining
//! primaries are no majority, so the strict keys of the partition are refused.
//!
//! The layout log says which primaries are dead. It does not say when a rebuild ends, so a node asks each source of its data
//! whether that source abstains.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Declined;
use super::proposer::majority_of;
use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::rebuild::Rebuild;
use crate::report::{Failure, Refusal};
use crate::ring::Ring;
use crate::token::Partition;
use crate::transition::Pull;

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct Losses {
    /// The sources that abstained, in the partitions that this node still rebuilds or copies.
    abstained: BTreeSet<Pull>,
    closed: BTreeSet<Partition>,
}

impl Losses {
    /// # Errors
    /// Why this node abstains in the partition.
    pub fn check_vote(&self, rebuild: &Rebuild, partition: Partition) -> Result<(), Declined> {
        if self.closed.contains(&partition) {
            return Err(Declined::Closed);
        }
        if rebuild.is_rebuilding(partition) && !fault::is_on(Fault::VoteWhileRebuilding) {
            return Err(Failure::Refused(Refusal::Filling).into());
        }
        Ok(())
    }

    pub fn closed(&self) -> &BTreeSet<Partition> {
        &self.closed
    }

    /// Notes that a source abstained after this node had copied its data. Call [`Losses::review`] before that copy counts.
    pub fn note_abstained(&mut self, pull: Pull) {
        self.abstained.insert(pull);
    }

    /// Closes the partitions that `node` gets from too few intact primaries. Call it for each new ring, and after a rebuild.
    pub fn review(&mut self, ring: &Ring, node: NodeId, rebuild: &Rebuild) {
        let is_incoming =
            |partition: &Partition| rebuild.is_rebuilding(*partition) || ring.is_copied_by(node, *partition);
        self.abstained.retain(|pull| is_incoming(&pull.partition));
        self.closed.retain(|partition| {
            ring.written().any(|layout| layout.primaries(*partition, layout.replicas()).any(|primary| primary == node))
        });
        let layout = ring.read();
        for partition in layout.partitions().all().filter(is_incoming) {
            let has_lost = |source: &&NodeId| match **source {
                own if own == node => rebuild.is_rebuilding(partition),
                source => ring.is_dead(source) || self.abstained.contains(&Pull { partition, source }),
            };
            let primaries: Vec<NodeId> = layout.primaries(partition, layout.replicas()).collect();
            if primaries.iter().filter(has_lost).count() >= majority_of(&primaries) && !fault::is_on(Fault::NeverClose)
            {
                self.closed.insert(partition);
            }
        }
    }

    /// Accepts the loss in all closed partitions.
    pub fn reopen(&mut self) {
        self.closed.clear();
    }
}
