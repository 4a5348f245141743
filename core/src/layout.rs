//! The layout: the members of the cluster, and the primaries of each partition. It is an immutable, versioned value
//! that every node stores and serves.
//!
//! Only an operator's commit changes the layout. Failures never do. `cluster init` creates version 1. Each later
//! version contains the checksum of its parent, so the chain can be verified.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::ids::{ClusterId, DirectoryId, NodeId};
use crate::kind::SiblingMode;
use crate::name::{BucketName, NodeName, ObjectKey, Zone};
use crate::preference::PreferenceList;
use crate::quorum::ReplicaCount;
use crate::token::{Partition, PartitionCount};
use crate::{codec, placement};

/// Longest encoded layout that is decoded. There is room for 32768 partitions with 7 replicas, a thousand members and
/// their buckets.
pub const MAX_LAYOUT_BYTES: usize = 4 * 1024 * 1024;
/// Maximum number of members.
pub const MAX_MEMBERS: usize = 1024;
/// Up to this number of members, a call to each member costs little.
const SMALL_CLUSTER: usize = 8;

/// The size of a cluster in multiples of a small cluster, rounded up. Work that grows with the members is done less often
/// by this factor.
pub fn size_factor(members: usize) -> u32 {
    members.div_ceil(SMALL_CLUSTER) as u32
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LayoutVersion(pub u64);

impl fmt::Display for LayoutVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// XXH3-64 of a layout's encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutChecksum(pub u64);

impl fmt::Display for LayoutChecksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A node as the layout knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub node: NodeId,
    pub directory: DirectoryId,
    pub name: NodeName,
    pub zone: Zone,
    /// Share of the data relative to other members, at least 1.
    pub weight: u32,
    /// `host:port` for nodes and clients. Gossip may know a newer address.
    pub address: String,
}

/// The settings of a bucket that affect placement or the meaning of its data (R1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BucketRules {
    /// The number of replicas, which cannot exceed the cluster's. None means the cluster's number.
    pub replicas: Option<ReplicaCount>,
    pub mode: SiblingMode,
}

/// Why a layout is not possible.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LayoutError {
    #[error("a layout needs at least one member")]
    NoMembers,
    #[error("a layout holds at most {MAX_MEMBERS} members; {0} were named")]
    TooManyMembers(usize),
    #[error("two members are named `{0}`")]
    DuplicateName(NodeName),
    #[error("two members have the node id {0}: one data directory is a copy of the other's")]
    DuplicateNode(NodeId),
    #[error("two members have the directory id {0}: one data directory is a copy of the other's")]
    DuplicateDirectory(DirectoryId),
    #[error("member `{0}` has weight 0")]
    ZeroWeight(NodeName),
    #[error("bucket `{bucket}` asks for {asked} replicas; the cluster keeps {replicas}")]
    TooManyReplicas { bucket: BucketName, asked: ReplicaCount, replicas: ReplicaCount },
    #[error("the members are out of order")]
    MembersOutOfOrder,
    #[error("{found} of {} partitions have primaries", expected.get())]
    PartitionsMissing { found: usize, expected: PartitionCount },
    #[error("the primaries of partition {0} are not distinct members, or not as many as there are replicas")]
    Primaries(Partition),
}

/// The input of `cluster init`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstLayout {
    pub cluster: ClusterId,
    pub partitions: PartitionCount,
    pub replicas: ReplicaCount,
    pub members: Vec<Member>,
    pub buckets: BTreeMap<BucketName, BucketRules>,
}

/// The input of a commit. `members` are all members of the new layout, not only new ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextLayout {
    pub replicas: ReplicaCount,
    pub members: Vec<Member>,
    pub buckets: BTreeMap<BucketName, BucketRules>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "UncheckedLayout")]
pub struct Layout {
    version: LayoutVersion,
    cluster: ClusterId,
    /// The checksum of the previous version; none for version 1.
    parent: Option<LayoutChecksum>,
    partitions: PartitionCount,
    replicas: ReplicaCount,
    /// Ascending by node id.
    members: Vec<Member>,
    /// The primaries of each partition in order of preference, as indexes into `members`.
    primaries: Vec<Vec<u16>>,
    buckets: BTreeMap<BucketName, BucketRules>,
}

/// A layout that was decoded but not yet checked. An adopted layout is permanent, so a contradictory layout has to be
/// rejected during decoding.
#[derive(Deserialize)]
struct UncheckedLayout {
    version: LayoutVersion,
    cluster: ClusterId,
    parent: Option<LayoutChecksum>,
    partitions: PartitionCount,
    replicas: ReplicaCount,
    members: Vec<Member>,
    primaries: Vec<Vec<u16>>,
    buckets: BTreeMap<BucketName, BucketRules>,
}

impl TryFrom<UncheckedLayout> for Layout {
    type Error = LayoutError;

    fn try_from(unchecked: UncheckedLayout) -> Result<Self, LayoutError> {
        let UncheckedLayout { version, cluster, parent, partitions, replicas, members, primaries, buckets } = unchecked;
        check_members(&members)?;
        check_buckets(&buckets, replicas)?;
        if !members.is_sorted_by_key(|member| member.node) {
            return Err(LayoutError::MembersOutOfOrder);
        }
        if primaries.len() != partitions.get() as usize {
            return Err(LayoutError::PartitionsMissing { found: primaries.len(), expected: partitions });
        }
        let copies = replicas.at_most(members.len()).get();
        for (partition, primaries) in partitions.all().zip(&primaries) {
            let distinct: BTreeSet<&u16> =
                primaries.iter().filter(|index| usize::from(**index) < members.len()).collect();
            if distinct.len() != copies || primaries.len() != copies {
                return Err(LayoutError::Primaries(partition));
            }
        }
        Ok(Layout { version, cluster, parent, partitions, replicas, members, primaries, buckets })
    }
}

impl Layout {
    /// Version 1. The same input gives the same layout on every machine.
    ///
    /// # Errors
    /// [`LayoutError`] if the members or the buckets contradict each other.
    pub fn first(input: FirstLayout) -> Result<Layout, LayoutError> {
        let FirstLayout { cluster, partitions, replicas, mut members, buckets } = input;
        check_members(&members)?;
        check_buckets(&buckets, replicas)?;
        members.sort_by_key(|member| member.node);
        let primaries = placement::place(&members, partitions, replicas);
        Ok(Layout {
            version: LayoutVersion(1),
            cluster,
            parent: None,
            partitions,
            replicas,
            members,
            primaries,
            buckets,
        })
    }

    /// The next version. The same input gives the same layout on every machine. Replicas stay where they are as far as
    /// members, zones and weights allow.
    ///
    /// # Errors
    /// [`LayoutError`] if the members or the buckets contradict each other.
    pub fn successor(&self, input: NextLayout) -> Result<Layout, LayoutError> {
        let NextLayout { replicas, mut members, buckets } = input;
        check_members(&members)?;
        check_buckets(&buckets, replicas)?;
        members.sort_by_key(|member| member.node);
        let index_of = |node: NodeId| members.binary_search_by_key(&node, |member| member.node).ok();
        let stays: Vec<Option<u16>> = self
            .members
            .iter()
            .map(|member| index_of(member.node).and_then(|index| u16::try_from(index).ok()))
            .collect();
        let kept = |primaries: &Vec<u16>| primaries.iter().filter_map(|index| stays[usize::from(*index)]).collect();
        let previous: Vec<Vec<u16>> = self.primaries.iter().map(kept).collect();
        let primaries = placement::rebalance(&previous, &members, self.partitions, replicas);
        Ok(Layout {
            version: LayoutVersion(self.version.0 + 1),
            cluster: self.cluster,
            parent: Some(self.checksum()),
            partitions: self.partitions,
            replicas,
            members,
            primaries,
            buckets,
        })
    }

    /// The same layout for another cluster.
    #[must_use]
    pub fn in_cluster(self, cluster: ClusterId) -> Layout {
        Layout { cluster, ..self }
    }

    /// The first layout of another cluster, with the same members and primaries. `directory_of` returns the directory
    /// of a member, if that directory has changed.
    #[must_use]
    pub fn refounded(&self, cluster: ClusterId, directory_of: impl Fn(NodeId) -> Option<DirectoryId>) -> Layout {
        let member = |member: &Member| Member {
            directory: directory_of(member.node).unwrap_or(member.directory),
            ..member.clone()
        };
        let members = self.members.iter().map(member).collect();
        Layout { version: LayoutVersion(1), cluster, parent: None, members, ..self.clone() }
    }

    /// The layout with only the rules of the buckets that a client may see. Its checksum differs if a bucket is left
    /// out.
    #[must_use]
    pub fn with_rules_of(&self, keep: impl Fn(&BucketName) -> bool) -> Layout {
        let mut layout = self.clone();
        layout.buckets.retain(|bucket, _| keep(bucket));
        layout
    }

    pub fn version(&self) -> LayoutVersion {
        self.version
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The checksum of the previous version; none for version 1.
    pub fn parent(&self) -> Option<LayoutChecksum> {
        self.parent
    }

    pub fn partitions(&self) -> PartitionCount {
        self.partitions
    }

    /// The configured number of replicas. A cluster with fewer members keeps fewer.
    pub fn replicas(&self) -> ReplicaCount {
        self.replicas
    }

    pub fn members(&self) -> &[Member] {
        &self.members
    }

    pub fn buckets(&self) -> &BTreeMap<BucketName, BucketRules> {
        &self.buckets
    }

    /// A layout keeps the entry of a bucket whose rules were set back to the default. This leaves out such buckets.
    pub fn buckets_with_other_rules(&self) -> impl Iterator<Item = &BucketName> {
        self.buckets.iter().filter(|(_, rules)| **rules != BucketRules::default()).map(|(bucket, _)| bucket)
    }

    pub fn member(&self, node: NodeId) -> Option<&Member> {
        let index = self.members.binary_search_by_key(&node, |member| member.node).ok()?;
        self.members.get(index)
    }

    pub fn member_named(&self, name: &NodeName) -> Option<&Member> {
        self.members.iter().find(|member| member.name == *name)
    }

    pub fn checksum(&self) -> LayoutChecksum {
        LayoutChecksum(xxh3_64(&codec::encode(self)))
    }

    pub fn rules(&self, bucket: &BucketName) -> BucketRules {
        self.buckets.get(&*bucket.rules_owner()).copied().unwrap_or_default()
    }

    /// The number of replicas of this bucket's objects, limited to the number of members.
    pub fn replicas_of(&self, bucket: &BucketName) -> ReplicaCount {
        let asked = self.rules(bucket).replicas.unwrap_or(self.replicas);
        asked.at_most(self.members.len())
    }

    pub fn partition_of(&self, key: &ObjectKey) -> Partition {
        self.partitions.place(key)
    }

    /// The primaries of a partition for objects with this many replicas, in order of preference.
    pub fn primaries(&self, partition: Partition, replicas: ReplicaCount) -> impl Iterator<Item = NodeId> {
        self.members_of(partition).take(replicas.get())
    }

    /// The primaries of the buckets with the fewest replicas.
    pub fn fewest_primaries(&self, partition: Partition) -> impl Iterator<Item = NodeId> {
        let fewest = self.buckets.keys().map(|bucket| self.replicas_of(bucket)).min();
        self.primaries(partition, fewest.unwrap_or(self.replicas))
    }

    /// The primaries of a key, in order of preference.
    pub fn primaries_of(&self, key: &ObjectKey) -> Vec<NodeId> {
        self.primaries(self.partition_of(key), self.replicas_of(key.bucket())).collect()
    }

    pub fn is_primary_of(&self, key: &ObjectKey, node: NodeId) -> bool {
        self.primaries(self.partition_of(key), self.replicas_of(key.bucket())).any(|primary| primary == node)
    }

    /// The primaries of a key, then all other members in ring order.
    pub fn preference_list(&self, key: &ObjectKey) -> PreferenceList {
        let (partition, primaries) = (self.partition_of(key), self.primaries_of(key));
        let fallbacks = self.walk_from(partition, &primaries);
        PreferenceList::new(partition, primaries, fallbacks)
    }

    /// The number of partition replicas of each member, in the order of [`Layout::members`].
    pub fn shares(&self) -> Vec<u32> {
        let mut shares = vec![0; self.members.len()];
        for index in self.primaries.iter().flatten() {
            shares[usize::from(*index)] += 1;
        }
        shares
    }

    fn members_of(&self, partition: Partition) -> impl Iterator<Item = NodeId> {
        self.primaries[usize::from(partition.0)].iter().map(|index| self.members[usize::from(*index)].node)
    }

    fn walk_from(&self, start: Partition, primaries: &[NodeId]) -> Vec<NodeId> {
        let mut met: Vec<bool> = self.members.iter().map(|member| primaries.contains(&member.node)).collect();
        let (before, after) = self.primaries.split_at(usize::from(start.0));
        let clockwise = after.iter().chain(before).flatten().map(|index| usize::from(*index));
        // A member whose weight is too low to get any partition can still be a fallback.
        let new = clockwise.chain(0..self.members.len()).filter(|index| !std::mem::replace(&mut met[*index], true));
        new.take(self.members.len() - primaries.len()).map(|index| self.members[index].node).collect()
    }
}

fn check_members(members: &[Member]) -> Result<(), LayoutError> {
    if members.is_empty() {
        return Err(LayoutError::NoMembers);
    }
    if members.len() > MAX_MEMBERS {
        return Err(LayoutError::TooManyMembers(members.len()));
    }
    let (mut names, mut nodes, mut directories) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for member in members {
        if !names.insert(&member.name) {
            return Err(LayoutError::DuplicateName(member.name.clone()));
        }
        if !nodes.insert(member.node) {
            return Err(LayoutError::DuplicateNode(member.node));
        }
        if !directories.insert(member.directory) {
            return Err(LayoutError::DuplicateDirectory(member.directory));
        }
        if member.weight == 0 {
            return Err(LayoutError::ZeroWeight(member.name.clone()));
        }
    }
    Ok(())
}

fn check_buckets(buckets: &BTreeMap<BucketName, BucketRules>, replicas: ReplicaCount) -> Result<(), LayoutError> {
    for (bucket, rules) in buckets {
        if let Some(asked) = rules.replicas.filter(|asked| *asked > replicas) {
            return Err(LayoutError::TooManyReplicas { bucket: bucket.clone(), asked, replicas });
        }
    }
    Ok(())
}
