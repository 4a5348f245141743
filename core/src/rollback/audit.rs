//! Telling a region that was rolled back from a region with one old disk (R36).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::WatermarkCheck;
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
    /// `checks` has the members that have answered.
    pub fn of(ring: &Ring, checks: &BTreeMap<NodeId, WatermarkCheck>) -> Audit {
        let (lost, kept): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
            checks.keys().partition(|node| checks[node] == WatermarkCheck::Lost);
        match lost.len() {
            0 if is_current(ring, &kept) => Audit::Passed,
            0 => Audit::TooFewAnswers,
            1 if ring.has_majority_in(&kept) => Audit::Passed,
            _ if ring.has_majority_in(&lost) => Audit::RolledBack,
            _ => {
                let copies = ring.members().into_values().filter(|member| lost.contains(&member.node));
                Audit::OldCopies(copies.map(|member| member.name.clone()).collect())
            }
        }
    }
}
