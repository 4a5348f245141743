//! Telling a region that was rolled back from a region with one old disk (R36).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Watermark, WatermarkCheck};
use crate::ids::NodeId;
use crate::name::NodeName;
use crate::region::is_current;
use crate::ring::Ring;

/// What the members of a region say about the watermarks that another region remembers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Audit {
    /// The region may ship. At most one member has lost its watermark, and that member retires.
    Passed,
    TooFewAnswers,
    /// These members have lost their watermarks. The link waits until their directories are replaced.
    OldCopies(Vec<NodeName>),
    /// Most members have lost their watermarks. New directories would copy the old values, so the link stops for good.
    RolledBack,
}

impl Audit {
    /// `checks` has the members that have answered about `seen`.
    pub fn of(ring: &Ring, seen: &[Watermark], checks: &BTreeMap<NodeId, WatermarkCheck>) -> Audit {
        let (lost, kept): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            checks.keys().partition(|node| checks[node] == WatermarkCheck::Lost);
        // A new directory has no watermark to lose, and may have copied old values. So it cannot speak for its region.
        let is_seen = |node: &NodeId| seen.iter().any(|seen| Some(seen.run.directory) == ring.directory_of(*node));
        let witnessed: BTreeSet<NodeId> = ring.survivors(&BTreeSet::new()).into_iter().filter(is_seen).collect();
        let is_majority = |nodes: &BTreeSet<NodeId>| 2 * nodes.intersection(&witnessed).count() > witnessed.len();
        match lost.len() {
            0 if is_current(ring, &kept) => Audit::Passed,
            0 => Audit::TooFewAnswers,
            1 if is_majority(&kept) => Audit::Passed,
            _ if is_majority(&lost) => Audit::RolledBack,
            _ => {
                let copies = ring.members().into_values().filter(|member| lost.contains(&member.node));
                Audit::OldCopies(copies.map(|member| member.name.clone()).collect())
            }
        }
    }
}
