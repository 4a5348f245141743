//! The ring: the layouts that reads and writes use now, and how they change (R15, R16).
//!
//! The ring is a fold over a log of [`LogDecree`]s. The members choose each entry with Paxos ([`crate::paxos`]), so
//! every node that has the same log has the same [`Ring`]. The number of entries is the [`Epoch`]. Every request
//! between nodes carries the sender's epoch, and only a node with the same epoch serves the request.
//!
//! A new layout replaces the old one in three steps:
//!
//! 1. [`LogDecree::Begin`] starts phase **dual**. Writes need a quorum in both layouts, and reads use the old one. Each
//!    new primary copies its data from the old primaries. An old primary serves its data only after it has adopted the
//!    new epoch, because from then on it accepts no write that goes to the old layout alone.
//! 2. [`LogDecree::Switch`] starts phase **switch**, once all copies are complete. Writes still need a quorum in both
//!    layouts, and reads use the new one.
//! 3. [`LogDecree::End`] removes the old layout, once no old primary serves reads from that layout.
//!
//! [`crate::transition`] checks the conditions of steps 2 and 3.
//!
//! # A commit during a change
//!
//! If a member dies during a change, a further commit can remove it. In phase dual, the layout of this commit replaces
//! the layout that was being prepared. In phase switch, the commit's layout is added as the next layout, and writes
//! include the oldest layout until both changes have ended. The outcome thus depends on whether the commit or the
//! switch comes first. That is why phases are entries of the log, and not a decision of each node.
//!
//! The acceptors are the members of the oldest layout that still receives writes, except members declared dead. So if a
//! joining node dies, it cannot block the vote on its own removal.
//!
//! # Without a majority
//!
//! If a majority of the acceptors is lost for good, the survivors can only continue with [`LogDecree::Force`]: a `Begin`
//! that all survivors have agreed to. The lost members may be alive after all, and choose something else for the same
//! entry. So the survivors take a new cluster id, and the two clusters ignore each other from then on.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::codec;
pub use crate::compat::{Decree, Entry};
use crate::fault::{self, Fault};
use crate::ids::{ClusterId, DirectoryId, NodeId};
use crate::layout::{Layout, LayoutVersion, Member};
use crate::name::{BucketName, NodeName, ObjectKey};
use crate::paxos::{Ballot, Exclusion};
use crate::preference::{Preference, Primaries};
use crate::quorum::ReplicaCount;
use crate::region::Mesh;
use crate::token::Partition;

/// The length of the log, from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch(pub u64);

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// XXH3-64 of the encoded entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryChecksum(pub u64);

impl fmt::Display for EntryChecksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// What an entry of the layout log decides. The position of a variant is its tag, so add new variants at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LogDecree {
    /// Starts the change to a new layout. The members in `dead` are lost with their disks, and nobody waits for them.
    Begin { layout: Layout, dead: BTreeSet<NodeId> },
    /// The new primaries have copied all their data, and reads now use the new layout.
    Switch(LayoutVersion),
    /// The layouts before this one are gone.
    End(LayoutVersion),
    /// A member has lost its disk and has a new directory, which recovers its data (R8).
    Register { node: NodeId, directory: DirectoryId },
    /// A node that has left holds no copies any more (R11).
    Emptied(NodeId),
    /// Like [`LogDecree::Begin`], but agreed to by all survivors after a majority was lost. The layout has a new cluster
    /// id, so a lost member that comes back is not taken for a member.
    Force { layout: Layout, dead: BTreeSet<NodeId> },
    /// Replaces the links to other regions.
    Regions(Mesh),
}

impl LogDecree {
    /// The new layout, if the decree starts a change to one.
    pub fn layout(&self) -> Option<&Layout> {
        match self {
            LogDecree::Begin { layout, .. } | LogDecree::Force { layout, .. } => Some(layout),
            LogDecree::Switch(_)
            | LogDecree::End(_)
            | LogDecree::Register { .. }
            | LogDecree::Emptied(_)
            | LogDecree::Regions(_) => None,
        }
    }
}

impl Exclusion for LogDecree {
    fn excluded(&self) -> Option<&BTreeSet<NodeId>> {
        match self {
            LogDecree::Force { dead, .. } => Some(dead),
            LogDecree::Begin { .. }
            | LogDecree::Switch(_)
            | LogDecree::End(_)
            | LogDecree::Register { .. }
            | LogDecree::Emptied(_)
            | LogDecree::Regions(_) => None,
        }
    }
}

/// A decree and its position in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    /// The epoch that begins with this entry.
    pub epoch: Epoch,
    /// The checksum of the previous entry; none for the first.
    pub parent: Option<EntryChecksum>,
    pub decree: LogDecree,
}

impl LogEntry {
    pub fn checksum(&self) -> EntryChecksum {
        EntryChecksum(xxh3_64(&codec::encode(self)))
    }
}

/// The phases of a change of the layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// There is one layout.
    Settled,
    /// Writes use both layouts, reads the old one.
    Dual,
    /// Writes use both layouts, reads the new one.
    Switch,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Phase::Settled => "settled",
            Phase::Dual => "dual",
            Phase::Switch => "switch",
        })
    }
}

/// Why a node is no longer a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// The node has left. It may still hold copies, and hands them off.
    Left,
    /// The node was declared dead.
    Removed,
}

/// How a node with a given directory relates to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Membership {
    Member,
    /// The node has left.
    Left,
    /// The node was declared dead.
    Removed,
    /// The node is a member, but with another directory.
    OtherDirectory(DirectoryId),
    /// The node was never a member.
    Stranger,
}

/// Why an entry cannot be the next of the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDecree {
    #[error("the log ends with epoch {at}, and the entry has epoch {found}")]
    OutOfOrder { at: Epoch, found: Epoch },
    #[error("the entry of epoch {0} belongs to another log")]
    OtherLog(Epoch),
    #[error("a log begins with layout version 1")]
    NotTheFirst,
    #[error("the layout is of cluster {found}; this is {ours}")]
    OtherCluster { ours: ClusterId, found: ClusterId },
    #[error("cluster id {0} was used before: a cluster that continues without a majority needs a new one")]
    KnownCluster(ClusterId),
    #[error("no dead member is named")]
    NobodyDead,
    #[error("layout version {found} does not continue version {newest}, the newest")]
    NotASuccessor { newest: LayoutVersion, found: LayoutVersion },
    #[error("the change to layout {0} is in progress: until it ends, only dead members can be removed")]
    UnderWay(LayoutVersion),
    #[error("{0} is not a member")]
    NoMember(NodeId),
    #[error("{0} was declared dead")]
    DeclaredDead(NodeId),
    #[error("`{0}` was declared dead and cannot be a member")]
    DeadMember(NodeName),
    #[error("`{0}` has left or was removed: it can join again only with a new data directory")]
    Departed(NodeName),
    #[error("`{0}` is registered with another directory")]
    OtherDirectory(NodeName),
    #[error("directory {0} belongs or belonged to a member")]
    DirectoryTaken(DirectoryId),
    #[error("layout {0} is not the next one")]
    NotComing(LayoutVersion),
    #[error("layout {0} replaces no other layout at the moment")]
    NothingToEnd(LayoutVersion),
    #[error("{0} has not left, or holds no copies any more")]
    NothingToBringHome(NodeId),
}

/// The state after all entries of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ring {
    epoch: Epoch,
    /// The checksum of the last entry.
    tip: EntryChecksum,
    /// Earlier ids of the cluster, oldest first. The cluster gets a new id when it continues without a majority.
    former: Vec<ClusterId>,
    /// Layouts that serve no reads but still receive writes, because an old primary may not have adopted the switch.
    /// Oldest first.
    left: Vec<Arc<Layout>>,
    read: Arc<Layout>,
    read_since: Epoch,
    /// When reads last began to use another sibling mode, for each bucket whose mode has changed.
    mode_since: BTreeMap<BucketName, Epoch>,
    coming: Option<Arc<Layout>>,
    /// Members of the layouts in effect that were declared dead.
    dead: BTreeSet<NodeId>,
    /// The registered directories of the members of all layouts in effect.
    directories: BTreeMap<NodeId, DirectoryId>,
    departed: BTreeMap<NodeId, Departure>,
    /// Nodes that have left and may still hold copies.
    handing_off: BTreeMap<NodeId, NodeName>,
    /// Directories that belonged to a member and no longer do.
    retired: BTreeSet<DirectoryId>,
    /// When each node was declared dead, or last got a new directory.
    losses: BTreeMap<NodeId, Epoch>,
    /// The nodes that have had each name, the latest one last.
    name_holders: BTreeMap<NodeName, Vec<NodeId>>,
    mesh: Mesh,
}

impl Ring {
    /// The ring of a new cluster.
    ///
    /// # Errors
    /// [`InvalidDecree::NotTheFirst`] unless the layout has version 1.
    pub fn first(layout: Layout) -> Result<Ring, InvalidDecree> {
        if layout.version() != LayoutVersion(1) {
            return Err(InvalidDecree::NotTheFirst);
        }
        let entry = Ring::first_entry(layout.clone());
        let layout = Arc::new(layout);
        Ok(Ring {
            epoch: entry.epoch,
            tip: entry.checksum(),
            former: Vec::new(),
            left: Vec::new(),
            directories: directories_of(&layout),
            name_holders: layout.members().iter().map(|member| (member.name.clone(), vec![member.node])).collect(),
            read: layout,
            read_since: entry.epoch,
            mode_since: BTreeMap::new(),
            coming: None,
            dead: BTreeSet::new(),
            departed: BTreeMap::new(),
            handing_off: BTreeMap::new(),
            retired: BTreeSet::new(),
            losses: BTreeMap::new(),
            mesh: Mesh::default(),
        })
    }

    /// The ring after all entries of a log.
    ///
    /// # Errors
    /// [`InvalidDecree`] if the log does not begin with the first layout of a cluster, or contradicts itself.
    pub fn of_log(log: &[LogEntry]) -> Result<Ring, InvalidDecree> {
        let Some((LogEntry { decree: LogDecree::Begin { layout, .. }, .. }, rest)) = log.split_first() else {
            return Err(InvalidDecree::NotTheFirst);
        };
        rest.iter().try_fold(Ring::first(layout.clone())?, |ring, entry| ring.after(entry))
    }

    /// The first entry of the log of a cluster with this layout.
    pub fn first_entry(layout: Layout) -> LogEntry {
        LogEntry { epoch: Epoch(1), parent: None, decree: LogDecree::Begin { layout, dead: BTreeSet::new() } }
    }

    /// The next entry of the log, with this decree.
    pub fn entry(&self, decree: LogDecree) -> LogEntry {
        LogEntry { epoch: Epoch(self.epoch.0 + 1), parent: Some(self.tip), decree }
    }

    /// The ring after one more entry.
    ///
    /// # Errors
    /// [`InvalidDecree`] if the entry cannot be the next.
    pub fn after(&self, entry: &LogEntry) -> Result<Ring, InvalidDecree> {
        if entry.epoch.0 != self.epoch.0 + 1 {
            return Err(InvalidDecree::OutOfOrder { at: self.epoch, found: entry.epoch });
        }
        if entry.parent != Some(self.tip) {
            return Err(InvalidDecree::OtherLog(entry.epoch));
        }
        let mut next = Ring { epoch: entry.epoch, tip: entry.checksum(), ..self.clone() };
        match &entry.decree {
            LogDecree::Begin { layout, dead } => {
                next.check_cluster(layout)?;
                next.begin(layout, dead)?;
            }
            LogDecree::Force { layout, dead } => next.force(layout, dead)?,
            LogDecree::Switch(version) => next.switch(*version)?,
            LogDecree::End(version) => next.end(*version)?,
            LogDecree::Register { node, directory } => next.register(*node, *directory)?,
            LogDecree::Emptied(node) => next.emptied(*node)?,
            LogDecree::Regions(mesh) => next.mesh = mesh.clone(),
        }
        Ok(next)
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn tip(&self) -> EntryChecksum {
        self.tip
    }

    pub fn cluster(&self) -> ClusterId {
        self.newest().cluster()
    }

    /// The first id of the cluster. Contexts contain this id, so they stay valid when the cluster gets another id.
    pub fn origin(&self) -> ClusterId {
        self.former.first().copied().unwrap_or_else(|| self.cluster())
    }

    /// The ids that the cluster had before it continued without a majority, the oldest first.
    pub fn former_clusters(&self) -> &[ClusterId] {
        &self.former
    }

    /// Whether this is the cluster's id, or one that it had before it continued without a majority.
    pub fn is_or_was_cluster(&self, cluster: ClusterId) -> bool {
        cluster == self.cluster() || self.former.contains(&cluster)
    }

    /// The links to other regions.
    pub fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// The numbers of replicas that linked buckets can have, in ascending order.
    pub fn linked_replicas(&self) -> BTreeSet<ReplicaCount> {
        let layout = self.read();
        let linked = layout.buckets().keys().filter(|bucket| self.mesh.buckets.include(bucket));
        linked.map(|bucket| layout.replicas_of(bucket)).chain([layout.replicas()]).collect()
    }

    /// The origins of this cluster and of the regions that it has linked.
    pub fn regions(&self) -> BTreeSet<ClusterId> {
        self.mesh.links.values().map(|link| link.id.origin).chain([self.origin()]).collect()
    }

    /// Like [`Ring::regions`], with the ids that a forced removal changes.
    pub fn linked_clusters(&self) -> BTreeSet<ClusterId> {
        self.mesh.links.values().map(|link| link.id.cluster).chain([self.cluster()]).collect()
    }

    pub fn phase(&self) -> Phase {
        match (&self.coming, self.left.is_empty()) {
            (Some(_), _) => Phase::Dual,
            (None, false) => Phase::Switch,
            (None, true) => Phase::Settled,
        }
    }

    /// The layout that reads use.
    pub fn read(&self) -> &Arc<Layout> {
        &self.read
    }

    /// The epoch since which reads use [`Ring::read`].
    pub fn read_since(&self) -> Epoch {
        self.read_since
    }

    /// The epoch since which reads use the present sibling mode of a bucket. None if the mode has never changed.
    pub fn mode_since(&self, bucket: &BucketName) -> Option<Epoch> {
        self.mode_since.get(&*bucket.rules_owner()).copied()
    }

    /// The layout to which the new primaries copy data, in phase dual.
    pub fn coming(&self) -> Option<&Arc<Layout>> {
        self.coming.as_ref()
    }

    /// Layouts that still receive writes but no longer serve reads, oldest first.
    pub fn left(&self) -> &[Arc<Layout>] {
        &self.left
    }

    /// The layout that will be in effect when no change is in progress.
    pub fn newest(&self) -> &Arc<Layout> {
        self.coming.as_ref().unwrap_or(&self.read)
    }

    /// All layouts in which a write needs a quorum, oldest first.
    pub fn written(&self) -> impl Iterator<Item = &Arc<Layout>> {
        self.left.iter().chain([&self.read]).chain(&self.coming)
    }

    /// The members of all layouts in effect, as the newest of these layouts describes them.
    pub fn members(&self) -> BTreeMap<NodeId, &Member> {
        self.written().flat_map(|layout| layout.members()).map(|member| (member.node, member)).collect()
    }

    pub fn is_member(&self, node: NodeId) -> bool {
        self.directories.contains_key(&node)
    }

    pub fn is_dead(&self, node: NodeId) -> bool {
        self.dead.contains(&node)
    }

    /// The nodes that got a new directory or were declared dead after `epoch`. Returns all of them if `epoch` is none.
    pub fn lost_after(&self, epoch: Option<Epoch>) -> impl Iterator<Item = NodeId> {
        self.losses.iter().filter(move |(_, lost_in)| Some(**lost_in) > epoch).map(|(node, _)| *node)
    }

    /// The registered directory of a member.
    pub fn directory_of(&self, node: NodeId) -> Option<DirectoryId> {
        self.directories.get(&node).copied()
    }

    /// The registered directories of all members.
    pub fn directories(&self) -> impl Iterator<Item = DirectoryId> {
        self.members().into_keys().filter_map(|node| self.directory_of(node))
    }

    pub fn membership_of(&self, node: NodeId, directory: DirectoryId) -> Membership {
        match (self.departed.get(&node), self.directories.get(&node)) {
            (Some(Departure::Removed), _) => Membership::Removed,
            (Some(Departure::Left), _) => Membership::Left,
            (None, Some(registered)) if *registered == directory => Membership::Member,
            (None, Some(registered)) => Membership::OtherDirectory(*registered),
            (None, None) => Membership::Stranger,
        }
    }

    /// Whether the node with this id may run under this name.
    ///
    /// A renamed member keeps its former name until its restart, so the former name is allowed until another member
    /// takes it. A node that has departed may have any name that it had. A node that was never a member may have any
    /// name.
    pub fn allows_name(&self, node: NodeId, name: &NodeName) -> bool {
        let holders = self.name_holders.get(name).map_or(&[][..], Vec::as_slice);
        match self.members().get(&node) {
            Some(member) => member.name == *name || holders.last() == Some(&node),
            None => !self.departed.contains_key(&node) || holders.contains(&node),
        }
    }

    /// Why a node is no longer a member; none if it is still a member or never was.
    pub fn departure_of(&self, node: NodeId) -> Option<Departure> {
        self.departed.get(&node).copied()
    }

    /// Nodes that have left and may still hold copies. Only they know when they are empty.
    pub fn handing_off(&self) -> &BTreeMap<NodeId, NodeName> {
        &self.handing_off
    }

    /// Whether tombstones may be deleted: every node that may hold a copy is a member, so a round can ask it.
    pub fn allows_tombstone_gc(&self) -> bool {
        let is_settled = self.phase() == Phase::Settled;
        is_settled && (self.handing_off.is_empty() || fault::is_on(Fault::ReviveDeparted))
    }

    /// The member that leads the partition's rounds of tombstone GC: its first primary.
    pub fn gc_leader(&self, partition: Partition) -> NodeId {
        self.read.primaries(partition, self.read.replicas()).next().expect("each partition has a primary")
    }

    /// Whether the directory belonged to a member and no longer does.
    pub fn is_retired(&self, directory: DirectoryId) -> bool {
        self.retired.contains(&directory)
    }

    /// The members that choose the next entry.
    pub fn acceptors(&self) -> BTreeSet<NodeId> {
        let oldest = self.left.first().unwrap_or(&self.read);
        oldest.members().iter().map(|member| member.node).filter(|node| !self.is_dead(*node)).collect()
    }

    /// The members that have to agree to a forced decree that excludes `dead`. Includes members that have no vote in
    /// regular ballots.
    pub fn survivors(&self, dead: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let is_left = |node: &NodeId| !dead.contains(node) && !self.is_dead(*node);
        self.directories.keys().copied().filter(is_left).collect()
    }

    /// Whether a node votes in this ballot, regular or forced.
    pub fn has_vote(&self, node: NodeId, ballot: Ballot) -> bool {
        if ballot.is_forced() {
            self.survivors(&BTreeSet::new()).contains(&node)
        } else {
            self.acceptors().contains(&node)
        }
    }

    /// Whether a majority of the acceptors is among these nodes.
    pub fn has_majority_in(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let acceptors = self.acceptors();
        acceptors.intersection(nodes).count() > acceptors.len() / 2
    }

    /// Whether a node is a primary of every key in a partition, in each layout in effect.
    pub fn is_primary_of_all(&self, node: NodeId, partition: Partition) -> bool {
        self.written().all(|layout| layout.fewest_primaries(partition).any(|primary| primary == node))
    }

    /// A key's primaries in each layout in effect.
    pub fn primaries(&self, key: &ObjectKey) -> Primaries {
        Primaries::new(self.written().map(|layout| layout.primaries_of(key)).collect(), self.left.len())
    }

    /// The primaries of a key in each layout in effect, and its fallbacks.
    pub fn preference(&self, key: &ObjectKey) -> Preference {
        Preference::new(self.primaries(key), self.read.preference_list(key), self.newest().preference_list(key))
    }

    fn begin(&mut self, layout: &Layout, dead: &BTreeSet<NodeId>) -> Result<(), InvalidDecree> {
        self.check_successor(layout)?;
        for node in dead.iter().filter(|node| !self.handing_off.contains_key(node)) {
            self.check_member(*node)?;
        }
        if self.phase() != Phase::Settled && dead.iter().all(|node| self.is_dead(*node)) {
            return Err(InvalidDecree::UnderWay(self.newest().version()));
        }
        for member in layout.members() {
            self.check_may_be_member(member, dead)?;
        }
        let mut known = self.names();
        known.extend(self.handing_off.clone());
        self.dead.extend(dead);
        self.losses.extend(dead.iter().map(|node| (*node, self.epoch)));
        self.coming = Some(Arc::new(layout.clone()));
        self.directories.extend(directories_of(layout));
        for member in layout.members() {
            let holders = self.name_holders.entry(member.name.clone()).or_default();
            holders.retain(|holder| *holder != member.node);
            holders.push(member.node);
        }
        self.record_departures(known);
        Ok(())
    }

    fn force(&mut self, layout: &Layout, dead: &BTreeSet<NodeId>) -> Result<(), InvalidDecree> {
        if self.is_or_was_cluster(layout.cluster()) {
            return Err(InvalidDecree::KnownCluster(layout.cluster()));
        }
        if dead.is_empty() {
            return Err(InvalidDecree::NobodyDead);
        }
        self.former.push(self.cluster());
        self.begin(layout, dead)
    }

    fn names(&self) -> BTreeMap<NodeId, NodeName> {
        self.members().into_values().map(|member| (member.node, member.name.clone())).collect()
    }

    fn switch(&mut self, version: LayoutVersion) -> Result<(), InvalidDecree> {
        let coming = self.coming.take_if(|coming| coming.version() == version);
        let coming = coming.ok_or(InvalidDecree::NotComing(version))?;
        for bucket in coming.buckets().keys().chain(self.read.buckets().keys()) {
            if coming.rules(bucket).mode != self.read.rules(bucket).mode {
                self.mode_since.insert(bucket.clone(), self.epoch);
            }
        }
        self.left.push(std::mem::replace(&mut self.read, coming));
        self.read_since = self.epoch;
        Ok(())
    }

    fn end(&mut self, version: LayoutVersion) -> Result<(), InvalidDecree> {
        if self.phase() != Phase::Switch || self.read.version() != version {
            return Err(InvalidDecree::NothingToEnd(version));
        }
        let known = self.names();
        self.left.clear();
        self.record_departures(known);
        self.dead.clear();
        Ok(())
    }

    fn register(&mut self, node: NodeId, directory: DirectoryId) -> Result<(), InvalidDecree> {
        self.check_member(node)?;
        if self.is_dead(node) {
            return Err(InvalidDecree::DeclaredDead(node));
        }
        self.check_new(directory)?;
        self.retired.extend(self.directories.insert(node, directory));
        self.losses.insert(node, self.epoch);
        Ok(())
    }

    fn emptied(&mut self, node: NodeId) -> Result<(), InvalidDecree> {
        self.handing_off.remove(&node).map(drop).ok_or(InvalidDecree::NothingToBringHome(node))
    }

    /// Records which of the nodes in `known` are members of no layout any more.
    fn record_departures(&mut self, known: BTreeMap<NodeId, NodeName>) {
        let members: BTreeSet<NodeId> = self.members().into_keys().collect();
        for (node, name) in known {
            if self.dead.contains(&node) {
                self.departed.insert(node, Departure::Removed);
                self.handing_off.remove(&node);
            } else if !members.contains(&node) {
                self.departed.insert(node, Departure::Left);
                self.handing_off.insert(node, name);
            }
            if !members.contains(&node) {
                self.retired.extend(self.directories.remove(&node));
            }
        }
    }

    fn check_cluster(&self, layout: &Layout) -> Result<(), InvalidDecree> {
        let (ours, found) = (self.cluster(), layout.cluster());
        if found == ours { Ok(()) } else { Err(InvalidDecree::OtherCluster { ours, found }) }
    }

    fn check_successor(&self, layout: &Layout) -> Result<(), InvalidDecree> {
        let newest = self.newest();
        let follows = layout.version().0 == newest.version().0 + 1
            && layout.parent() == Some(newest.checksum())
            && layout.partitions() == newest.partitions();
        if !follows {
            return Err(InvalidDecree::NotASuccessor { newest: newest.version(), found: layout.version() });
        }
        Ok(())
    }

    fn check_member(&self, node: NodeId) -> Result<(), InvalidDecree> {
        if self.is_member(node) { Ok(()) } else { Err(InvalidDecree::NoMember(node)) }
    }

    fn check_may_be_member(&self, member: &Member, dead: &BTreeSet<NodeId>) -> Result<(), InvalidDecree> {
        let name = || member.name.clone();
        if dead.contains(&member.node) || self.is_dead(member.node) {
            return Err(InvalidDecree::DeadMember(name()));
        }
        if self.departed.contains_key(&member.node) {
            return Err(InvalidDecree::Departed(name()));
        }
        match self.directory_of(member.node) {
            Some(known) if known == member.directory => Ok(()),
            Some(_) => Err(InvalidDecree::OtherDirectory(name())),
            None => self.check_new(member.directory),
        }
    }

    fn check_new(&self, directory: DirectoryId) -> Result<(), InvalidDecree> {
        let is_known = self.is_retired(directory) || self.directories.values().any(|known| *known == directory);
        if is_known { Err(InvalidDecree::DirectoryTaken(directory)) } else { Ok(()) }
    }
}

fn directories_of(layout: &Layout) -> BTreeMap<NodeId, DirectoryId> {
    layout.members().iter().map(|member| (member.node, member.directory)).collect()
}
