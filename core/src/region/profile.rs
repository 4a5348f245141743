//! What regions tell each other about themselves, and whether two regions fit together.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Patterns, RegionId};
use crate::ids::{ClusterId, DirectoryId};
use crate::kind::SiblingMode;
use crate::name::BucketName;
use crate::ring::Ring;
use crate::token::PartitionCount;

/// The parts of a region's ring that concern other regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    pub id: RegionId,
    pub partitions: PartitionCount,
    /// The buckets that the region has linked.
    pub buckets: Patterns,
    pub last_write_wins: BTreeSet<BucketName>,
    /// The origins of the region and of all regions that it has linked.
    pub regions: BTreeSet<ClusterId>,
    /// The origins of the regions that it has unlinked.
    pub former: BTreeSet<ClusterId>,
    /// The directories of its members. Writes that these members have coordinated are not offered back to them.
    pub directories: BTreeSet<DirectoryId>,
}

/// What a region holds of the buckets that are about to be linked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    pub profile: Profile,
    /// The buckets that have keys or tombstones.
    pub used: BTreeSet<BucketName>,
    /// The buckets that hold copies from a restore or an import.
    pub restored: BTreeSet<BucketName>,
}

/// A difference between two regions that an operator has to fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    #[error(
        "this region has {own} partitions, and the other has {theirs}: create the new cluster with the same number"
    )]
    Partitions { own: u32, theirs: u32 },
    #[error(
        "the bucket {} is last-write-wins in only one of the regions, and cannot be replicated: give it the same sibling \
         mode with `starling bucket set --siblings` and `starling cluster commit`", .0.label()
    )]
    SiblingMode(BucketName),
    #[error(
        "the regions link different buckets, so their trees are not compared: run `starling region link` with the same \
         --bucket in each region"
    )]
    Buckets,
    #[error(
        "the regions are not linked to the same other regions, so tombstone GC waits: link or unlink them everywhere"
    )]
    Regions,
}

impl Profile {
    /// The profile names the sibling modes of only the `shown` buckets.
    pub fn of(ring: &Ring, shown: &Patterns) -> Profile {
        let (mesh, rules) = (ring.mesh(), ring.newest().buckets().iter());
        let last_write_wins = rules.filter(|(bucket, rules)| rules.mode != SiblingMode::Keep && shown.include(bucket));
        Profile {
            id: RegionId::of(ring),
            partitions: ring.read().partitions(),
            buckets: mesh.buckets.clone(),
            last_write_wins: last_write_wins.map(|(bucket, _)| bucket.clone()).collect(),
            regions: ring.regions(),
            former: mesh.former.keys().copied().collect(),
            directories: ring.members().into_keys().filter_map(|node| ring.directory_of(node)).collect(),
        }
    }

    /// Whether the bucket has the same sibling mode in the region of this profile as in `ring`.
    pub fn has_mode_of(&self, ring: &Ring, bucket: &BucketName) -> bool {
        let bucket = &*bucket.rules_owner();
        let is_last_write_wins =
            ring.newest().buckets().get(bucket).is_some_and(|rules| rules.mode != SiblingMode::Keep);
        is_last_write_wins == self.last_write_wins.contains(bucket)
    }

    /// How two linked regions differ.
    pub fn mismatches(&self, theirs: &Profile) -> Vec<Mismatch> {
        let buckets = if self.buckets == theirs.buckets { self.conflict_with(theirs) } else { Some(Mismatch::Buckets) };
        buckets.into_iter().chain((self.regions != theirs.regions).then_some(Mismatch::Regions)).collect()
    }

    pub(super) fn conflict_with(&self, theirs: &Profile) -> Option<Mismatch> {
        if self.partitions != theirs.partitions {
            return Some(Mismatch::Partitions { own: self.partitions.get(), theirs: theirs.partitions.get() });
        }
        self.last_write_wins.symmetric_difference(&theirs.last_write_wins).next().cloned().map(Mismatch::SiblingMode)
    }
}
