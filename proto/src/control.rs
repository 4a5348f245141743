//! The control service: administration of a node, and of the cluster through it.

mod faults;

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Sum;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::access::Accounts;
use starling_core::change::Change;
use starling_core::ids::{ClusterId, DirectoryId, NodeId, Run};
use starling_core::layout::{BucketRules, Layout, LayoutChecksum, LayoutVersion, Member};
use starling_core::name::{BucketName, NodeName, ObjectKey, Zone};
use starling_core::quorum::ReplicaCount;
use starling_core::ring::{Entry, Epoch, Phase};
use starling_core::settings::{Changes, Registers, Settings};
use starling_core::token::{Partition, PartitionCount};
use starling_core::tombstone_gc::Stage;
use starling_core::transition::WaitReason;
use starling_core::wall::ClockSkew;

pub use self::faults::{InjectedFaults, LinkFault, LostTraffic, SilencedConnections};
use crate::access::{AccessError, AccessReply, AccessRequest, KeySummaries, OidcLogin, SecurityOffer, Whoami};
use crate::problems::NodeProblem;
use crate::trace::Span;

#[tarpc::service(derive = [Clone, serde::Serialize, serde::Deserialize])]
pub trait ControlService {
    async fn status() -> NodeStatus;
    /// The cluster as this node sees it.
    async fn cluster() -> ClusterView;
    /// Creates a cluster: makes the first layout, and has every member adopt it. Works once.
    async fn init(request: Init) -> Result<Layout, ControlError>;
    /// This node as a possible member of a new cluster. It accepts no other cluster for 10 s.
    async fn candidate(cluster: ClusterId) -> Result<Member, ControlError>;
    /// Adopts the first layout of a new cluster, which contains this node.
    async fn adopt(layout: Layout) -> Result<LayoutChecksum, ControlError>;
    async fn layout() -> Option<Layout>;
    /// A page of the layout log, after an epoch. The log ends where a page is empty.
    async fn log(after: Epoch) -> Result<Vec<Entry>, ControlError>;
    /// Stages changes of the ring on this node, after those already staged. Returns the plan for all of them.
    async fn stage(changes: Vec<Change>) -> Result<Plan, ControlError>;
    /// Discards the changes staged on this node, and returns them.
    async fn unstage() -> Result<Vec<Change>, ControlError>;
    /// The plan for the changes staged on this node; none if nothing is staged.
    async fn plan() -> Result<Option<Plan>, ControlError>;
    /// Proposes the staged plan with this checksum as the next layout.
    async fn commit(plan: LayoutChecksum) -> Result<Committed, ControlError>;
    /// The progress of the current layout change.
    async fn transition() -> Result<Transition, ControlError>;
    /// The data that this node moves because the ring changed.
    async fn transfers() -> Transfers;
    /// Starts anti-entropy with all peers now. Returns a number for [`ControlService::repairing`].
    async fn repair(scope: RepairScope) -> Result<u64, ControlError>;
    /// The progress of a repair; none if it ended long ago, or before this node's last start.
    async fn repairing(number: u64) -> Option<RepairProgress>;
    /// Checks the data on this node's disk, some partitions at a time, starting with this one.
    async fn verify(from: Partition) -> Result<VerifiedPage, ControlError>;
    /// Replaces a member's lost data directory by another one, and returns the member's id. Safe to repeat.
    async fn register(request: Registration) -> Result<NodeId, RegistrationError>;
    /// The progress of this node's rebuild (R8); empty if it lacks nothing.
    async fn filling() -> RebuildProgress;
    /// The tombstones of the partitions for which this node leads tombstone GC.
    async fn tombstones() -> Result<Tombstones, ControlError>;
    /// The plain settings of all buckets, as this node knows them.
    async fn settings() -> Settings;
    /// Changes plain settings of a bucket. They reach the other nodes within seconds. Returns all settings of the
    /// bucket.
    async fn set(request: SettingsChange) -> Result<Registers, ControlError>;
    /// The plan for removing these members by force. Changes nothing.
    async fn force_plan(dead: BTreeSet<NodeName>) -> Result<Plan, ControlError>;
    /// Removes members that are lost for good, although no majority is left without them. All remaining members have to
    /// agree; they continue as a cluster with a new id.
    async fn force(request: ForceRemove) -> Result<ForceRemoved, ControlError>;
    /// Starts or ends draining, and returns its progress. Safe to repeat.
    async fn drain(wanted: bool) -> DrainStatus;
    /// Metrics of this node. Reads memory only, so it answers even if the disk is stuck.
    async fn vitals() -> NodeMetrics;
    /// Opens a new connection to every other known node, and reports how that went.
    async fn reach() -> Vec<PeerProbe>;
    /// Replaces the faults that this node injects, if any are given, and returns the current ones. A node that was not
    /// started with `--chaos` refuses.
    async fn trouble(troubles: Option<InjectedFaults>) -> Result<InjectedFaults, ControlError>;
    /// Lets this node take the place of the member whose name it has, at an operator's word, and returns the directory
    /// with which it does. If another directory has replaced the node's own, the node brings back all its data.
    async fn take_place() -> Result<DirectoryId, ControlError>;
    /// Like [`ControlService::register`], at an operator's word: the member need not have been away for long. If
    /// `in_place_of` names its registered directory, that one is given up even if it is in use.
    async fn register_confirmed(request: Registration) -> Result<NodeId, RegistrationError>;
    /// The partitions in which tombstone GC may have deleted something in that epoch or later.
    async fn reaped_since(epoch: Epoch) -> Result<BTreeSet<Partition>, ControlError>;
    /// Lets the members continue as a new cluster, because their directories are copies.
    async fn restore_copies(request: RestoreCopies) -> Result<RestoredCopies, ControlError>;
    /// Notes the layout log with which this copy continues as soon as another copy does.
    async fn prepare_restored(log: Vec<Entry>) -> Result<(), ControlError>;
    /// Silences connections that this node has opened. A node that was not started with `--chaos` refuses.
    async fn silence(connections: SilencedConnections) -> Result<(), ControlError>;
    /// How well this node reaches each other member. Requires [`Features::PEER_HEALTH`].
    ///
    /// [`Features::PEER_HEALTH`]: crate::hello::Features::PEER_HEALTH
    async fn peer_health() -> BTreeMap<NodeId, PeerHealth>;
    /// The writes that this node has recently refused because of what their keys hold. One entry for each bucket.
    /// Requires [`Features::REFUSED_WRITES`].
    ///
    /// [`Features::REFUSED_WRITES`]: crate::hello::Features::REFUSED_WRITES
    async fn refused_writes() -> Vec<RefusedWrites>;
    /// What the node's process has used since its start. Requires [`Features::PROCESS_USAGE`].
    ///
    /// [`Features::PROCESS_USAGE`]: crate::hello::Features::PROCESS_USAGE
    async fn process_usage() -> ProcessUsage;
    /// Running nodes that have lost their place to another directory. A [`ClusterView`] shows only that other one,
    /// because both have the same id. Requires [`Features::DISPLACED_NODES`].
    ///
    /// [`Features::DISPLACED_NODES`]: crate::hello::Features::DISPLACED_NODES
    async fn displaced_nodes() -> Vec<PeerView>;
    /// Where this node listens for HTTP; none if it does not. Requires [`Features::TELEMETRY`].
    ///
    /// [`Features::TELEMETRY`]: crate::hello::Features::TELEMETRY
    async fn http_address() -> Option<SocketAddr>;
    /// The keys that clients have recently asked this node for most often. Requires [`Features::TELEMETRY`].
    ///
    /// [`Features::TELEMETRY`]: crate::hello::Features::TELEMETRY
    async fn busiest_keys() -> BusiestKeys;
    /// The spans of a recent trace that have ended on this node. Requires [`Features::TELEMETRY`].
    ///
    /// [`Features::TELEMETRY`]: crate::hello::Features::TELEMETRY
    async fn spans(trace: u128) -> Vec<Span>;
    /// Who the caller is, and what it may do. Requires [`Features::SECURITY`].
    ///
    /// [`Features::SECURITY`]: crate::hello::Features::SECURITY
    async fn whoami() -> Whoami;
    /// The users, roles and tokens that this node knows. Requires [`Features::SECURITY`].
    ///
    /// [`Features::SECURITY`]: crate::hello::Features::SECURITY
    async fn accounts() -> Result<Accounts, AccessError>;
    /// Changes users, roles, tokens or keys on a majority of the members. Requires [`Features::SECURITY`].
    ///
    /// [`Features::SECURITY`]: crate::hello::Features::SECURITY
    async fn change_access(request: AccessRequest) -> Result<AccessReply, AccessError>;
    /// The generations of the keys that this node has. Requires [`Features::SECURITY`].
    ///
    /// [`Features::SECURITY`]: crate::hello::Features::SECURITY
    async fn keyrings() -> Result<KeySummaries, AccessError>;
    /// Merges another node's users and keys, and returns this node's. Only nodes call it, and only over TLS.
    /// Requires [`Features::SECURITY`].
    ///
    /// [`Features::SECURITY`]: crate::hello::Features::SECURITY
    async fn exchange_security(offer: SecurityOffer) -> Result<SecurityOffer, AccessError>;
    /// Why this node cannot serve, will soon stop serving, or would not start again. It reads its files for that. Requires
    /// [`Features::PROBLEMS`].
    ///
    /// [`Features::PROBLEMS`]: crate::hello::Features::PROBLEMS
    async fn problems() -> Vec<NodeProblem>;
    /// How the node has read the caller's JWT; none for other logins. Requires [`Features::OIDC_LOGIN`].
    ///
    /// [`Features::OIDC_LOGIN`]: crate::hello::Features::OIDC_LOGIN
    async fn oidc_login() -> Option<OidcLogin>;
}

/// Names of the first release.
#[doc(hidden)]
pub use self::{
    CopyProgress as Copying, DrainStatus as Drain, ForceRemove as Force, ForceRemoved as Forced, GcBlocker as HeldUp,
    GcRound as ReapingRound, HintBacklog as HeldNow, InjectedFaults as Troubles, LatencyHistogram as Timings,
    LinkFault as Way, NodeMetrics as Vitals, PeerProbe as Reached, RebuildProgress as FillingUp,
    RegistrationError as NotRegistered, RepairProgress as Repairing, SettingsChange as Set,
    UndeliveredHints as HeldFor, Usage as Fullness,
};

/// Metrics of a node. Counters start with the process, so the difference of two samples covers the time between them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeMetrics {
    pub uptime: Duration,
    /// Requests of clients to this node.
    pub reads: LatencyHistogram,
    pub writes: LatencyHistogram,
    /// Requests that it coordinates.
    pub requests: Usage,
    /// Changes in the queues of its writers.
    pub changes: Usage,
    /// Hints that it holds.
    pub held: Vec<HintBacklog>,
    /// Members that it considers dead, and for how long, at least.
    pub absent: BTreeMap<NodeId, Duration>,
    /// Its clock compared with its peers' clocks; none while too few were compared.
    pub clock: Option<ClockSkew>,
    /// Client connections that it accepts: `max_connections`, or fewer if the limit of open files is too low.
    pub accepted_connections: u64,
    /// The configured limit.
    pub max_connections: u64,
}

/// What a process, with all its threads, has used since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProcessUsage {
    /// CPU time in its own code.
    pub user_cpu: Duration,
    /// CPU time in the kernel.
    pub system_cpu: Duration,
    /// Context switches because a thread waited.
    pub voluntary_switches: u64,
    /// Context switches because a thread had used up its time slice, or another one went first.
    pub involuntary_switches: u64,
    /// Its present resident memory; none if the system does not report it.
    pub resident_bytes: Option<u64>,
}

impl ProcessUsage {
    pub fn cpu(&self) -> Duration {
        self.user_cpu + self.system_cpu
    }

    pub fn context_switches(&self) -> u64 {
        self.voluntary_switches + self.involuntary_switches
    }
}

/// Latencies in microseconds, rounded to two digits, and the number of requests with each. Ascending.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LatencyHistogram(pub Vec<(u64, u64)>);

/// The keys with the most requests of clients to one node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BusiestKeys {
    /// The time in which they were counted.
    pub window: Duration,
    pub keys: Vec<BusyKey>,
}

/// Lower bounds for the requests of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BusyKey {
    pub key: ObjectKey,
    pub reads: u64,
    pub writes: u64,
}

/// The use of a limited resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Usage {
    pub now: u64,
    /// The limit.
    pub most: u64,
}

/// The hints that a node holds for another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintBacklog {
    pub target: NodeId,
    pub count: u64,
    /// Size of the values.
    pub bytes: u64,
    /// How long there have been hints for this node without interruption, since the start of the process. No hint is
    /// older.
    pub lasting: Duration,
    /// Time left at the current rate of delivery; none if nothing is delivered.
    pub left: Option<Duration>,
}

/// The result of connecting to a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerProbe {
    pub node: NodeId,
    pub address: String,
    /// The time it took, or the reason of the failure.
    pub outcome: Result<Duration, String>,
}

/// How well a node reaches another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHealth {
    pub gossip: GossipContact,
    /// Those of the last minute, in the member's present run.
    pub requests: RecentRequests,
}

/// What gossip says of a member, since the start of the node that reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GossipContact {
    Alive,
    /// Gossip has not found the member yet.
    NeverSeen,
    /// The member was alive, and has fallen silent.
    Lost,
}

/// Requests of a node to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RecentRequests {
    /// Without those that were given up too soon for an answer.
    pub sent: u64,
    /// Answered in time, and not refused because of overload.
    pub answered: u64,
}

impl Sum for RecentRequests {
    fn sum<I: Iterator<Item = RecentRequests>>(all: I) -> RecentRequests {
        all.fold(RecentRequests::default(), |sum, each| RecentRequests {
            sent: sum.sent + each.sent,
            answered: sum.answered + each.answered,
        })
    }
}

/// Writes of one bucket that a node has refused because their keys were at a limit (R14).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedWrites {
    /// The key of the latest one.
    pub key: ObjectKey,
    /// The limit that the latest one would have exceeded.
    pub limit: KeyLimit,
    /// Refusals since the last long pause.
    pub count: u64,
    /// Time since the first of them.
    pub first: Duration,
    /// Time since the latest one.
    pub latest: Duration,
}

/// How much one key may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyLimit {
    Siblings,
    Bytes,
}

/// The progress of draining a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainStatus {
    /// It accepts no new requests.
    pub drained: bool,
    /// Requests that it still coordinates.
    pub under_way: u64,
    pub hints: Vec<UndeliveredHints>,
}

/// Hints that a draining node still holds for another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndeliveredHints {
    pub target: NodeId,
    pub count: u64,
    /// The target is up, so they can be delivered.
    pub alive: bool,
}

/// Members to remove by force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceRemove {
    pub dead: BTreeSet<NodeName>,
    /// The current id of the cluster. A node of a cluster with another id refuses.
    pub cluster: ClusterId,
}

/// The layout on which the remaining members agreed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceRemoved {
    pub version: LayoutVersion,
    /// The new id of the cluster.
    pub cluster: ClusterId,
}

/// An operator's word that all members run on copies of their directories.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreCopies {
    /// The id of the copied cluster. A node of a cluster with another id refuses.
    pub cluster: ClusterId,
    /// Members of which there is no copy.
    pub without: BTreeSet<NodeName>,
}

/// The cluster in which the copies continue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredCopies {
    pub cluster: ClusterId,
    /// The members that bring a copy.
    pub members: Vec<NodeName>,
}

/// A change of a bucket's plain settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsChange {
    pub bucket: BucketName,
    pub changes: Changes,
}

/// Tombstone GC in the partitions that a node leads.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tombstones {
    /// Tombstones that exist. Counting stops at about 100,000.
    pub pending: u64,
    /// Counting stopped early.
    pub more: bool,
    /// Tombstones that are old enough for GC.
    pub due: u64,
    /// Age of the oldest one.
    pub oldest: Option<Duration>,
    /// Why GC is stopped, completely or in some partitions.
    pub held_up: Option<GcBlocker>,
    /// Current rounds, by partition.
    pub rounds: Vec<GcRound>,
    /// Tombstones that this node has removed since its start, in all partitions.
    pub reaped: u64,
}

/// Why tombstone GC is stopped, completely or in some partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GcBlocker {
    /// The ring is changing.
    RingChanges,
    /// These nodes have left the ring and may still hold copies.
    Leavers(Vec<NodeName>),
    /// The node is rebuilding this many partitions. GC is stopped in these.
    Filling(usize),
    /// The node's clock is ahead of its peers, or was set or started recently and is not yet compared with enough of
    /// them. Expired values stay.
    Clock,
}

/// A current round of tombstone GC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GcRound {
    pub partition: Partition,
    pub number: u64,
    pub stage: Stage,
    /// Tombstones to which no member has objected.
    pub keys: usize,
    /// Age of the round, counted from when this node started or became its leader.
    pub since: Duration,
    /// Members that have not answered, and the reason if it is known.
    pub waits_for: BTreeMap<NodeId, Option<String>>,
}

/// Asks for a new data directory to represent a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The member's name.
    pub name: NodeName,
    pub directory: DirectoryId,
    /// The member's current directory, if the member itself asks because this directory may not serve any more.
    pub in_place_of: Option<DirectoryId>,
}

/// Why a directory is not registered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RegistrationError {
    #[error("no member is named `{0}`")]
    NoMember(NodeName),
    /// Two nodes with one identity would lose each other's writes.
    #[error("another node named `{0}` is alive: stop one of the two")]
    Alive(NodeName),
    /// It represented a member until another directory replaced it.
    #[error("directory {0} has belonged to a member before")]
    Retired(DirectoryId),
    #[error("{0}")]
    Unavailable(String),
}

/// The progress of a node that rebuilds its data from other replicas (R8).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RebuildProgress {
    /// Partitions in which the node does not count for reads yet.
    pub partitions: usize,
    /// For each peer, the number of partitions still to be compared with it.
    pub left: BTreeMap<NodeId, usize>,
    /// Peers that do not deliver their data, and why.
    pub stalled: BTreeMap<NodeId, String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Init {
    /// The members' names. If empty, every node that gossip knows becomes a member.
    pub members: Vec<NodeName>,
    /// Relative weights of members; 1 where none is given.
    pub weights: BTreeMap<NodeName, u32>,
    pub partitions: PartitionCount,
    pub replicas: ReplicaCount,
    pub buckets: BTreeMap<BucketName, BucketRules>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ControlError {
    #[error("{0}")]
    Invalid(String),
    #[error("this node belongs to cluster {0} already")]
    AlreadyMember(ClusterId),
    #[error("not every member has adopted the layout yet: {0}; run the same command again")]
    Incomplete(String),
    #[error("{0}")]
    Internal(String),
    /// Too few members answered. The change may still be chosen.
    #[error("not chosen yet: {0}; once enough of them are back, run the same command again")]
    Waiting(String),
}

/// The layout that staged changes lead to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub changes: Vec<Change>,
    pub before: Layout,
    pub after: Layout,
    /// Members that the changes declare dead.
    pub dead: BTreeSet<NodeId>,
}

/// The result of proposing a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Committed {
    /// The plan was chosen as this layout, and is no longer staged.
    Chosen(LayoutVersion),
    /// Another entry of the layout log was chosen for this epoch. The plan is still staged.
    Other { epoch: Epoch },
}

/// The progress of a layout change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    pub epoch: Epoch,
    pub phase: Phase,
    /// The layout that reads use.
    pub read: LayoutVersion,
    /// The layout that the change leads to.
    pub newest: LayoutVersion,
    /// Members that delay the next phase, and what they still have to do.
    pub waiting: BTreeMap<NodeId, WaitReason>,
    /// Partition copies that this node has completed, and all that it has to make.
    pub pulled: (usize, usize),
    /// A lower bound for the keys that this node holds for others: the number for the node with the most.
    pub held: u64,
}

/// The data that a node moves because the ring changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfers {
    /// The epoch of the ring; none if the node belongs to no cluster.
    pub epoch: Option<Epoch>,
    /// Copying for the next layout; none if the node has nothing to copy.
    pub copying: Option<CopyProgress>,
    /// A lower bound for the keys that the node holds for others: the number for the node with the most.
    pub held: u64,
    /// The node's bandwidth limit for transfers.
    pub most_bytes_a_second: u64,
}

/// The progress of a node that copies partitions for the next layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProgress {
    /// Copies that are complete. A copy covers one partition from one source.
    pub done: usize,
    /// All copies that the node has to make.
    pub all: usize,
    /// How long this process has been copying. The next three fields count from its start.
    pub lasting: Duration,
    /// Copies completed.
    pub finished: usize,
    /// Keys received.
    pub keys: u64,
    /// Bytes received.
    pub bytes: u64,
    /// Sources that do not deliver their data, and why.
    pub stalled: BTreeMap<NodeId, String>,
}

/// What a repair covers; everything by default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RepairScope {
    pub bucket: Option<BucketName>,
    pub partition: Option<Partition>,
}

/// The progress of a repair on one node. For each partition that two nodes share, one of them does the comparison.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RepairProgress {
    /// Completed comparisons. Each covers one partition and one peer.
    pub compared: u64,
    /// All comparisons.
    pub all: u64,
    /// Keys that differed. All of them were sent or fetched.
    pub differences: u64,
    /// Peers with which the repair failed, and why.
    pub failed: BTreeMap<NodeId, String>,
    pub is_over: bool,
}

/// The result of checking some partitions on disk.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VerifiedPage {
    /// The first partition of the next page; none after the last page.
    pub next: Option<Partition>,
    pub partitions: usize,
    pub records: u64,
    pub bytes: u64,
    pub flaws: Vec<Flaw>,
}

/// Damage on a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flaw {
    pub partition: Partition,
    /// The damaged object; none if it is unknown.
    pub key: Option<ObjectKey>,
    pub kind: FlawKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlawKind {
    Unreadable(String),
    /// The hash tree has no leaf for the record, or a different hash.
    WrongLeaf,
    LeafWithoutRecord,
    /// An inner node of the hash tree does not match its leaves.
    WrongSum,
    /// An entry is stored under an invalid key.
    Misplaced,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeStanding {
    /// It belongs to no cluster yet.
    Uninitialised,
    Serving,
    /// It serves nothing: another node has its name in the layout, or it runs on an old copy of its directory.
    Excluded(String),
    /// A sync failed. It serves nothing until it is restarted.
    Failed(String),
    Stopping,
    /// It has left the cluster, and delivers the copies that it still holds.
    Left,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub name: NodeName,
    pub node: NodeId,
    pub run: Run,
    pub zone: Zone,
    pub address: String,
    pub standing: NodeStanding,
    pub cluster: Option<ClusterId>,
    pub layout: Option<LayoutVersion>,
    pub build: String,
    pub uptime: Duration,
    /// Partitions of which this node is a primary.
    pub partitions: usize,
    pub disk_used_bytes: u64,
    pub disk_free_bytes: Option<u64>,
    pub resident_bytes: Option<u64>,
    pub hints: Vec<HintsFor>,
    /// Members to which this node has an open connection.
    pub connected: Vec<NodeId>,
    /// Counters since the start, by name.
    pub counters: BTreeMap<String, u64>,
}

/// The number of hints that a node holds for another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintsFor {
    pub target: NodeId,
    pub count: u64,
}

/// The cluster as one node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    /// The node that answers.
    pub seen_by: NodeName,
    pub layout: Option<Layout>,
    pub peers: Vec<PeerView>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerView {
    pub name: NodeName,
    pub node: NodeId,
    pub zone: Zone,
    pub address: String,
    pub alive: bool,
    pub standing: String,
    pub cluster: Option<ClusterId>,
    pub layout: Option<LayoutVersion>,
    pub build: String,
    /// Nodes for which it holds hints.
    pub hints_for: Vec<NodeId>,
}
