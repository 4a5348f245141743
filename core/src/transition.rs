//! When a change of the ring may proceed to its next phase (R16).
//!
//! 1. **Dual → switch.** Every new primary must have copied the data of the old primaries ([`Ring::pulls_of`]). A page
//!    of copied data counts only if the source read it in the new epoch. From this epoch on the source accepts only
//!    writes that are also sent to the new primary, so the new primary receives every write that the page lacks. The
//!    new primary copies from all old primaries except those declared dead, because an acknowledged write may be on any
//!    of them.
//! 2. **Switch → settled.** Every old primary, except those declared dead, must have adopted the switch. Then none of
//!    them serves reads of the old layout, and writes no longer need a quorum in that layout.
//!
//! [`Ring::next_decree`] checks these conditions. Each member reports what it has durably done ([`Progress`]), because
//! gossip is not reliable enough. A report stays valid for the rest of the epoch, so any node may use a report that it
//! got earlier. A report counts only if it comes from the registered directory of the member: a replacement for a lost
//! directory has copied nothing, and its registration begins another epoch.
//!
//! # Why a strict read quorum sees every acknowledged write
//!
//! Some primaries of the new layout were primaries before and still have their data. The new primaries have copied the
//! data of all old primaries that are not dead. So a read quorum that contains a new primary sees the write. Any other
//! read quorum lies within the old layout, where it overlaps with every write quorum, provided that the key has at
//! least as many replicas as before. If the key has fewer replicas, the remaining primaries copy from each other too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use crate::compat::Lack;
use crate::fault::{self, Fault};
use crate::ids::{DirectoryId, NodeId};
use crate::layout::{Layout, LayoutVersion};
use crate::name::{BucketName, ObjectKey};
use crate::quorum::ReplicaCount;
use crate::ring::{Epoch, LogDecree, Phase, Ring};
use crate::token::Partition;

/// Part of the data that a new primary has to copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pull {
    pub partition: Partition,
    pub source: NodeId,
}

/// What a member has durably done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub directory: DirectoryId,
    /// The member serves no request of an earlier epoch.
    pub adopted: Epoch,
    /// The newest layout for which the member has copied all its data.
    pub copied: Option<LayoutVersion>,
}

/// Why the ring waits for a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitReason {
    /// The member has not reported its progress.
    NoAnswer,
    /// The report comes from a directory that is not registered.
    OtherDirectory,
    /// The member has not adopted the switch.
    NotAdopted,
    /// The member is still copying data.
    NotCopied,
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            WaitReason::NoAnswer => "does not answer",
            WaitReason::OtherDirectory => "answers with another data directory",
            WaitReason::NotAdopted => "has not taken up the change",
            WaitReason::NotCopied => "is copying",
        })
    }
}

/// The members that the ring waits for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Waiting(pub BTreeMap<NodeId, WaitReason>);

impl Ring {
    /// What a node has to copy before reads can use the next layout; empty if there is no next layout.
    pub fn pulls_of(&self, node: NodeId) -> BTreeSet<Pull> {
        let Some(coming) = self.coming() else { return BTreeSet::new() };
        let placements = placements(self.read(), coming);
        let needed = coming.partitions().all().flat_map(|partition| {
            let needed = placements.iter().filter(move |(old, new)| has_to_copy(node, old, new, partition));
            needed.flat_map(move |(old, _)| self.sources(node, old, partition))
        });
        needed.collect()
    }

    /// Whether a node with this ring may serve pages of a data transfer that was requested in `epoch`.
    pub fn may_be_copied_in(&self, epoch: Epoch) -> bool {
        self.epoch() == epoch || fault::is_on(Fault::PullTooEarly)
    }

    /// Whether a node that copies the key's partition needs this key.
    pub fn is_pulled(&self, key: &ObjectKey, node: NodeId) -> bool {
        self.coming().is_some_and(|coming| {
            let (old, new) = Placement::pair_of(key.bucket(), self.read(), coming);
            has_to_copy(node, &old, &new, coming.partition_of(key))
        })
    }

    /// Whether a node has to copy a partition for the buckets without rules of their own, even if no source is left.
    pub fn is_copied_by(&self, node: NodeId, partition: Partition) -> bool {
        self.coming().is_some_and(|coming| {
            has_to_copy(node, &Placement::default_in(self.read()), &Placement::default_in(coming), partition)
        })
    }

    /// The members whose progress the current phase depends on.
    pub fn in_transition(&self) -> BTreeSet<NodeId> {
        match self.phase() {
            Phase::Settled => BTreeSet::new(),
            Phase::Dual => self.copying_members(),
            Phase::Switch => {
                let old = self.left().iter().flat_map(|layout| layout.members()).map(|member| member.node);
                old.filter(|node| !self.is_dead(*node)).collect()
            }
        }
    }

    /// The decree that begins the next phase; none if no change is in progress.
    ///
    /// # Errors
    /// [`Waiting`] names the members that are not ready.
    pub fn next_decree(&self, progress: &BTreeMap<NodeId, Progress>) -> Result<Option<LogDecree>, Waiting> {
        let version = self.newest().version();
        match self.phase() {
            Phase::Settled => Ok(None),
            Phase::Dual => self.may_switch(progress).map(|()| Some(LogDecree::Switch(version))),
            Phase::Switch => self.may_end(progress).map(|()| Some(LogDecree::End(version))),
        }
    }

    /// Whether reads may use the next layout.
    fn may_switch(&self, progress: &BTreeMap<NodeId, Progress>) -> Result<(), Waiting> {
        let version = self.newest().version();
        self.wait_for(progress, |done| {
            let copied = done.copied == Some(version) || fault::is_on(Fault::SwitchBeforeCopied);
            (!copied).then_some(WaitReason::NotCopied)
        })
    }

    /// Whether the old layouts are no longer needed.
    fn may_end(&self, progress: &BTreeMap<NodeId, Progress>) -> Result<(), Waiting> {
        let since = self.read_since();
        self.wait_for(progress, |done| (done.adopted < since).then_some(WaitReason::NotAdopted))
    }

    fn wait_for(
        &self,
        progress: &BTreeMap<NodeId, Progress>,
        missing: impl Fn(&Progress) -> Option<WaitReason>,
    ) -> Result<(), Waiting> {
        let reason_for = |node: &NodeId| match progress.get(node) {
            None => Some(WaitReason::NoAnswer),
            Some(done) if Some(done.directory) != self.directory_of(*node) => Some(WaitReason::OtherDirectory),
            Some(done) => missing(done),
        };
        let waiting: BTreeMap<NodeId, WaitReason> =
            self.in_transition().into_iter().filter_map(|node| Some((node, reason_for(&node)?))).collect();
        if waiting.is_empty() { Ok(()) } else { Err(Waiting(waiting)) }
    }

    /// The members that have something to copy. They are found in one pass over the partitions, because in a large
    /// cluster only few members copy anything.
    fn copying_members(&self) -> BTreeSet<NodeId> {
        let coming = self.newest();
        let placements = placements(self.read(), coming);
        let mut nodes = BTreeSet::new();
        for partition in coming.partitions().all() {
            for (old, new) in &placements {
                let needed = new.primaries(partition).filter(|node| has_to_copy(*node, old, new, partition));
                nodes.extend(needed.filter(|node| self.sources(*node, old, partition).next().is_some()));
            }
        }
        nodes
    }

    /// The old primaries from which a node copies a partition.
    fn sources<'a>(
        &'a self,
        node: NodeId,
        old: &Placement<'a>,
        partition: Partition,
    ) -> impl Iterator<Item = Pull> + use<'a> {
        let living = old.primaries(partition).filter(move |source| *source != node && !self.is_dead(*source));
        living.map(move |source| Pull { partition, source })
    }
}

/// The primaries of buckets with a certain number of replicas, in one layout.
#[derive(Clone, Copy)]
struct Placement<'a> {
    layout: &'a Layout,
    replicas: ReplicaCount,
}

impl<'a> Placement<'a> {
    fn default_in(layout: &'a Layout) -> Placement<'a> {
        Placement { layout, replicas: layout.replicas().at_most(layout.members().len()) }
    }

    fn pair_of(bucket: &BucketName, old: &'a Layout, new: &'a Layout) -> (Placement<'a>, Placement<'a>) {
        let of = |layout: &'a Layout| Placement { layout, replicas: layout.replicas_of(bucket) };
        (of(old), of(new))
    }

    fn primaries(&self, partition: Partition) -> impl Iterator<Item = NodeId> + use<'a> {
        self.layout.primaries(partition, self.replicas)
    }
}

/// The placements in the old and in the new layout. There is one pair for each combination of old and new replica count
/// that some bucket has.
fn placements<'a>(old: &'a Layout, new: &'a Layout) -> Vec<(Placement<'a>, Placement<'a>)> {
    let named: BTreeSet<&BucketName> = old.buckets().keys().chain(new.buckets().keys()).collect();
    let mut placements: BTreeMap<_, _> = named
        .into_iter()
        .map(|bucket| Placement::pair_of(bucket, old, new))
        .map(|pair| (replicas_of(&pair), pair))
        .collect();
    let rest = (Placement::default_in(old), Placement::default_in(new));
    placements.insert(replicas_of(&rest), rest);
    placements.into_values().collect()
}

fn replicas_of((old, new): &(Placement, Placement)) -> (usize, usize) {
    (old.replicas.get(), new.replicas.get())
}

/// Whether a node has to copy the partition: it becomes a primary, or the number of replicas falls.
fn has_to_copy(node: NodeId, old: &Placement, new: &Placement, partition: Partition) -> bool {
    let is_primary = new.primaries(partition).any(|primary| primary == node);
    let was_primary = old.primaries(partition).any(|primary| primary == node);
    is_primary && (!was_primary || new.replicas < old.replicas)
}
