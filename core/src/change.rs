//! Ring changes as an operator states them, and the decree that results from them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterId, NodeId};
use crate::layout::{BucketRules, Layout, LayoutError, Member, NextLayout};
use crate::name::{BucketName, NodeName, Zone};
use crate::quorum::ReplicaCount;
use crate::ring::{InvalidDecree, LogDecree, LogEntry, Ring};

/// One change of the ring. An operator can stage several changes and commit them together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds a node as a member.
    Join {
        name: NodeName,
        weight: u32,
    },
    /// The member hands its data off and leaves.
    Leave(NodeName),
    /// The member is dead and its disk is lost. The cluster does not wait for the member, and the member cannot rejoin.
    Remove(NodeName),
    Weigh {
        name: NodeName,
        weight: u32,
    },
    Rezone {
        name: NodeName,
        zone: Zone,
    },
    /// The number of replicas in the cluster.
    Replicas(ReplicaCount),
    /// The number of replicas of a bucket, and its sibling mode (R1).
    Bucket {
        bucket: BucketName,
        rules: BucketRules,
    },
    /// Renames a member, which keeps its id and its data. The member then has to be restarted under its new name.
    Rename {
        name: NodeName,
        to: NodeName,
    },
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Join { name, weight: 1 } => write!(f, "{name} joins"),
            Change::Join { name, weight } => write!(f, "{name} joins with weight {weight}"),
            Change::Leave(name) => write!(f, "{name} leaves"),
            Change::Remove(name) => write!(f, "{name} is removed as dead"),
            Change::Weigh { name, weight } => write!(f, "{name} has weight {weight}"),
            Change::Rezone { name, zone } => write!(f, "{name} is in zone {zone}"),
            Change::Rename { name, to } => write!(f, "{name} is renamed to {to}"),
            Change::Replicas(replicas) => write!(f, "the cluster keeps {replicas} replicas"),
            Change::Bucket { bucket, rules: BucketRules { replicas, mode } } => {
                match replicas {
                    Some(replicas) if replicas.get() == 1 => write!(f, "bucket {bucket} has 1 replica")?,
                    Some(replicas) => write!(f, "bucket {bucket} has {replicas} replicas")?,
                    None => write!(f, "bucket {bucket} has as many replicas as the cluster keeps")?,
                }
                f.write_str(mode.clause())
            }
        }
    }
}

/// Why the changes were rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("nothing would change")]
    Nothing,
    #[error("no member is named `{0}`")]
    NoMember(NodeName),
    #[error("`{0}` is a member already, or staged to be one")]
    Member(NodeName),
    #[error(
        "a node named `{0}` has left and may still hold copies: wait until it has handed them off, or remove it if it is lost"
    )]
    BringsHome(NodeName),
    #[error(
        "no node named `{0}` is available to join: check that the node is running, and that its `seeds` and `cluster_name` are \
         correct"
    )]
    Unknown(NodeName),
    #[error(transparent)]
    Layout(#[from] LayoutError),
    #[error(transparent)]
    Decree(#[from] InvalidDecree),
}

impl Ring {
    /// The decree that applies these changes in order. `joining` describes the nodes that join.
    ///
    /// # Errors
    /// [`ChangeError`] if the changes contradict each other or the ring.
    pub fn decree_of(
        &self,
        changes: &[Change],
        joining: &BTreeMap<NodeName, Member>,
    ) -> Result<LogDecree, ChangeError> {
        let mut draft = Draft::of(self);
        for change in changes {
            draft.apply(change, joining, self)?;
        }
        let newest = self.newest();
        if draft.changes_nothing_in(newest) {
            return Err(ChangeError::Nothing);
        }
        let decree = LogDecree::Begin { layout: newest.successor(draft.layout)?, dead: draft.dead };
        self.after(&self.entry(decree.clone()))?;
        Ok(decree)
    }

    /// The forced decree that excludes these members after a majority was lost. The survivors continue as a cluster
    /// with the id `cluster`.
    ///
    /// # Errors
    /// [`ChangeError`] if the exclusion contradicts the ring.
    pub fn force_of(&self, dead: &BTreeSet<NodeName>, cluster: ClusterId) -> Result<LogDecree, ChangeError> {
        let changes: Vec<Change> = dead.iter().cloned().map(Change::Remove).collect();
        let decree = match self.decree_of(&changes, &BTreeMap::new())? {
            LogDecree::Begin { layout, dead } => LogDecree::Force { layout: layout.in_cluster(cluster), dead },
            other => other,
        };
        self.after(&self.entry(decree.clone()))?;
        Ok(decree)
    }

    /// The layout with which the survivors continue, if the entry `next` excludes exactly these members by force.
    pub fn layout_of_survivors<'a>(&self, dead: &BTreeSet<NodeName>, next: &'a LogEntry) -> Option<&'a Layout> {
        let LogDecree::Force { layout, .. } = &next.decree else { return None };
        let is_same = self.force_of(dead, layout.cluster()).is_ok_and(|decree| decree == next.decree);
        is_same.then_some(layout)
    }
}

/// The next layout while changes are applied to it.
struct Draft {
    layout: NextLayout,
    dead: BTreeSet<NodeId>,
}

impl Draft {
    /// The newest layout, with the directories that are registered now.
    fn of(ring: &Ring) -> Draft {
        let newest = ring.newest();
        let registered = |member: &Member| ring.directory_of(member.node).unwrap_or(member.directory);
        let members = newest.members().iter().map(|member| Member { directory: registered(member), ..member.clone() });
        let members = members.collect();
        let layout = NextLayout { replicas: newest.replicas(), members, buckets: newest.buckets().clone() };
        Draft { layout, dead: BTreeSet::new() }
    }

    fn changes_nothing_in(&self, newest: &Layout) -> bool {
        let NextLayout { replicas, members, buckets } = &self.layout;
        let is_same = *replicas == newest.replicas() && *members == newest.members() && buckets == newest.buckets();
        is_same && self.dead.is_empty()
    }

    fn apply(&mut self, change: &Change, joining: &BTreeMap<NodeName, Member>, ring: &Ring) -> Result<(), ChangeError> {
        match change {
            Change::Join { name, weight } => {
                if self.layout.members.iter().any(|member| member.name == *name) {
                    return Err(ChangeError::Member(name.clone()));
                }
                check_not_handing_off(ring, name)?;
                let joining = joining.get(name).ok_or_else(|| ChangeError::Unknown(name.clone()))?;
                self.layout.members.push(Member { weight: *weight, ..joining.clone() });
            }
            Change::Leave(name) => {
                self.remove(name)?;
            }
            Change::Remove(name) => {
                // A node that is leaving, or has left and not handed off all copies, can still be declared dead.
                let leaving = ring.members().into_values().find(|member| member.name == *name).map(|m| m.node);
                let has_left = || ring.handing_off().iter().find(|(_, known)| *known == name).map(|(node, _)| *node);
                let dead = self.remove(name).or_else(|error| leaving.or_else(has_left).ok_or(error))?;
                self.dead.insert(dead);
            }
            Change::Weigh { name, weight } => self.member(name)?.weight = *weight,
            Change::Rezone { name, zone } => self.member(name)?.zone = zone.clone(),
            Change::Rename { name, to } => {
                if self.layout.members.iter().any(|member| member.name == *to) {
                    return Err(ChangeError::Member(to.clone()));
                }
                check_not_handing_off(ring, to)?;
                self.member(name)?.name = to.clone();
            }
            Change::Replicas(replicas) => self.layout.replicas = *replicas,
            Change::Bucket { bucket, rules } => {
                self.layout.buckets.insert(bucket.clone(), *rules);
            }
        }
        Ok(())
    }

    fn member(&mut self, name: &NodeName) -> Result<&mut Member, ChangeError> {
        let member = self.layout.members.iter_mut().find(|member| member.name == *name);
        member.ok_or_else(|| ChangeError::NoMember(name.clone()))
    }

    fn remove(&mut self, name: &NodeName) -> Result<NodeId, ChangeError> {
        let node = self.member(name)?.node;
        self.layout.members.retain(|member| member.node != node);
        Ok(node)
    }
}

/// Refuses the name of a node that is still handing off its data. With two nodes of one name, a removal would be
/// ambiguous.
fn check_not_handing_off(ring: &Ring, name: &NodeName) -> Result<(), ChangeError> {
    let is_handing_off = ring.handing_off().values().any(|left| left == name);
    if is_handing_off { Err(ChangeError::BringsHome(name.clone())) } else { Ok(()) }
}
