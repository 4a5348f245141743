//! Every call of the control service. Each declaration makes a function that returns the [`Call`], and a method
//! of [`ControlService`], which the node implements.
//!
//! ```text
//! NUMBER => fn NAME(ARGUMENTS) [options: OPTIONS] -> REPLY [REPLY_OPTIONS] { needs: PERMISSION, audit: TEXT, if CONDITION }
//! ```
//!
//! - `needs` says [who may make the call](super::Requirement).
//! - `audit` is the text for the audit log, for a call that changes something or returns secrets. With `if`, only some of the calls are recorded.
//! - The number, the arguments and the reply of a released call never change. To extend a call, add
//!   [options](mod@starling_core::options) in brackets. With `REPLY_OPTIONS`, the reply becomes a
//!   [`WithOptions`](crate::data::WithOptions).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use starling_core::access::Need::{Admin, Login, Metrics, Operate};
use starling_core::access::{Accounts, Need, Permission};
use starling_core::change::Change;
use starling_core::cut::{Cut, CutId};
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::index::Definition;
use starling_core::layout::{BucketRules, Layout, LayoutChecksum, LayoutVersion, Member};
use starling_core::name::{BucketName, NodeName, RegionName, UserName};
use starling_core::region::{
    Findings, Holding, Inventory, LinkChange, LinkGaps, LinkOptions, LinkRequest, Patterns, Question, RegionId,
    Undelivered, Unreplicated,
};
use starling_core::ring::{Epoch, LogEntry};
use starling_core::rollback::Watermark;
use starling_core::settings::{Registers, Settings};
use starling_core::token::Partition;
use starling_core::transaction::SavedName;
use starling_core::tree::{Branch, Sum};
use starling_core::wall::WallTime;

use super::Requirement::{CertifiedNode, Peer};
use super::dispatch::calls;
use super::*;
use crate::access::{
    AccessCommand, AccessError, AccessReply, ExportedAccounts, KeySummaries, OidcLogin, SecurityOffer, WhoamiReply,
};
use crate::cut::Opening;
use crate::problems::NodeProblem;
use crate::region::{
    Directions, Heartbeat, MarkOptions, Packed, RegionError, RegionsStatus, Shipment, TailPage, TailRequest, UploadId,
    UploadPart,
};
use crate::rollback::Audited;
use crate::trace::Span;

calls! {
    // The state of the node and of the cluster.

    /// The status of this node.
    0 => fn status() -> NodeStatus { needs: Metrics }
    /// The cluster as this node sees it.
    1 => fn cluster() -> ClusterView { needs: Metrics }
    /// The metrics of this node. They come from memory, so the node answers even if its disk hangs.
    24 => fn metrics() -> NodeMetrics { needs: Metrics }
    /// Opens a new connection to every other known node, and reports the results.
    25 => fn probe_peers() -> Vec<PeerProbe> { needs: Metrics }
    /// How well this node reaches each other member.
    33 => fn peer_health() -> BTreeMap<NodeId, PeerHealth> { needs: Metrics }
    /// The lowest recent round trip to each other member that has answered.
    98 => fn round_trips() -> BTreeMap<NodeId, Duration> { needs: Metrics }
    /// The writes that this node has recently refused because their keys were at a limit. One entry for each bucket
    /// that the caller may list.
    34 => fn refused_writes() -> Vec<RefusedWrites> { needs: Metrics }
    /// Like [`refused_writes`], with an entry for every bucket. An entry has its key only if the caller may list the bucket.
    47 => fn bucket_refusals() -> Vec<BucketRefusals> { needs: Metrics }
    /// The resources that the node's process has used since its start.
    35 => fn process_usage() -> ProcessUsage { needs: Metrics }
    /// Running nodes whose directory was replaced. A [`ClusterView`] shows only the replacement, because the old and
    /// the new node have the same node id.
    36 => fn displaced_nodes() -> Vec<PeerView> { needs: Metrics }
    /// The address of this node's HTTP listener, if it has one.
    37 => fn http_address() -> Option<SocketAddr> { needs: Metrics }
    /// The keys that clients have recently asked this node for most often.
    38 => fn busiest_keys() -> BusiestKeys { needs: Metrics }
    /// The spans of a recent trace that have ended on this node.
    39 => fn spans(trace: u128) -> Vec<Span> { needs: Metrics }
    /// Why this node cannot serve, will soon stop serving, or would not start again. The node checks its files when it
    /// is asked.
    45 => fn problems() -> Vec<NodeProblem> { needs: Metrics }
    /// The common time of the cluster, by which this node decides what has expired (R12).
    66 => fn time() -> WallTime { needs: Login }
    /// The ids that the cluster had before members were removed by force.
    70 => fn former_cluster_ids() -> Vec<ClusterId> { needs: Login }
    /// Whether this node does not serve, or cannot reach a majority of the primaries of some partition.
    71 => fn lacks_majority() -> bool { needs: Login }

    // The ring and the settings.

    /// Creates a cluster: makes the first layout, and has every member adopt it.
    2 => fn init(init: Init) -> Result<Layout, ControlError> { needs: Operate, audit: "create the cluster" }
    /// Describes this node as a possible member of a cluster. The node then accepts no other cluster for 10 s.
    3 => fn candidate(cluster: ClusterId) -> Result<Member, ControlError> { needs: Peer }
    /// Adopts the first layout of a new cluster, which contains this node.
    4 => fn adopt(layout: Layout) -> Result<LayoutChecksum, ControlError> {
        needs: Peer, audit: format!("adopt the first layout of cluster {}", layout.cluster())
    }
    /// The layout, with the rules of only those buckets that the caller may see.
    5 => fn layout() -> Option<Layout> { needs: Login }
    /// A page of the layout log, after an epoch. An empty page marks the end of the log.
    6 => fn log(after: Epoch) -> Result<Vec<LogEntry>, ControlError> { needs: Metrics }
    /// Stages changes of the ring on this node, after those already staged. Returns the plan for all of them.
    7 => fn stage(changes: Vec<Change>) -> Result<Plan, ControlError> {
        needs: Operate, audit: format!("stage: {}", list(&changes))
    }
    /// Discards the changes staged on this node, and returns them.
    8 => fn unstage() -> Result<Vec<Change>, ControlError> { needs: Operate, audit: "discard the staged changes" }
    /// The plan for the changes staged on this node. None if nothing is staged.
    9 => fn plan() -> Result<Option<Plan>, ControlError> { needs: Metrics }
    /// Proposes the staged plan with this checksum as the next layout.
    10 => fn commit(plan: LayoutChecksum) -> Result<Committed, ControlError> {
        needs: Operate, audit: "commit the staged changes"
    }
    /// Proposes a layout with these rules for a bucket, and leaves the staged changes as they are. Returns the layout's
    /// version, or none if another entry of the layout log came first.
    49 => fn change_rules(bucket: BucketName, rules: BucketRules) -> Result<Option<LayoutVersion>, ControlError> {
        needs: Operate, audit: format!("change the replicas or the sibling mode of `{bucket}`")
    }
    /// Restarts a node that has left and handed off all its data, as a new node that can join.
    51 => fn start_as_new_node() -> Result<(), ControlError> { needs: Operate, audit: "restart as a new node" }
    /// The progress of the current layout change.
    11 => fn transition() -> Result<Transition, ControlError> { needs: Metrics }
    /// The data that this node moves because the ring changed.
    12 => fn transfers() -> Transfers { needs: Metrics }
    /// The settings (other than the replica count and the sibling mode) of the buckets that the caller may see.
    19 => fn settings() -> Settings { needs: Login }
    /// Like [`settings`], but fails if the node may have missed a change, because it reaches no majority of the members.
    143 => fn current_settings() -> Result<Settings, ControlError> { needs: Login }
    /// Changes settings of a bucket, except the replica count and the sibling mode, and returns all its settings once
    /// a majority of the members has stored them. The change reaches the other nodes within seconds.
    20 => fn change_settings(change: SettingsChange) [options: SettingsOptions] -> Result<Registers, ControlError> {
        needs: Need::Settings(change.bucket.clone()),
        audit: format!("change {} of bucket {}", list(change.changes.keys()), change.bucket.label())
    }
    /// Waits until the running members have this node's rules and settings of a bucket, and returns the members that
    /// have not confirmed them. Any user may call it: gossip spreads the same data anyway, and the reply reveals
    /// nothing about the bucket.
    87 => fn sync_bucket(bucket: BucketName) -> Result<Vec<NodeName>, ControlError> { needs: Login }
    /// Makes a bucket last-write-wins, sets its TTL if one is given, and returns whether anything has changed. Safe to repeat.
    /// The handler checks the permissions for what changes, and writes the audit records.
    50 => fn ensure_overwriting(bucket: BucketName, ttl: Option<Duration>) -> Result<bool, OverwriteError> { needs: Login }
    /// Call this before a plain or an ordered bucket gets last-write-wins. Refuses if the other bucket of that name has
    /// keys. Otherwise the other bucket refuses values in that mode, until it is made overwriting too.
    120 => fn prepare_overwriting(bucket: BucketName) -> Result<(), ControlError> { needs: Operate }
    /// The secondary indexes of all buckets that the caller may see. The node first catches up with its peers.
    88 => fn index_definitions() -> Result<Vec<(BucketName, Definition)>, ControlError> { needs: Login }
    /// The buckets that the caller may see.
    92 => fn bucket_overview() -> Result<BucketOverview, ControlError> { needs: Login }
    /// Whether this node stores no record of the bucket. Asks no other node. False if the caller may not list the bucket,
    /// or if the node cannot tell.
    99 => fn lacks_bucket(bucket: BucketName) -> bool { needs: Login }
    /// This node's part of the sizes in [`bucket_overview`]. None until its first sample of this scope has ended.
    93 => fn sample_sizes(scope: SampleScope) -> Option<BucketSizes> { needs: Peer }

    // Cuts. `buckets` are the strict buckets and tables of a backup, or any one of its buckets if it has none.

    /// Whether the cluster has ever run a transaction. None if some member is too old to tell.
    94 => fn has_run_transactions(buckets: Vec<BucketName>) -> Result<Option<bool>, ControlError> {
        needs: buckets.first().cloned().map_or(Admin, Need::List)
    }
    /// Whether the scans and feeds of all members show the names of transactions, so that a backup can save them.
    142 => fn shows_names() -> bool { needs: Login }
    /// Gives these names of transactions their verdicts from a backup.
    125 => fn restore_names(names: Vec<SavedName>) -> Result<(), ControlError> {
        needs: Operate, audit: format!("restore {} names of transactions", names.len())
    }
    /// Opens a cut, or joins the open cut if it is later than `joins_after`. Then runs the barrier.
    95 => fn open_cut(buckets: Vec<BucketName>, joins_after: Option<CutId>) -> Result<Opening, ControlError> {
        needs: need_to_cut(&buckets), audit: "open a cut for a backup"
    }
    /// Whether the cut is still open, and the ring is unchanged. With `closes`, the cut is closed afterwards.
    96 => fn confirm_cut(buckets: Vec<BucketName>, cut: Cut, closes: bool) -> Result<bool, ControlError> {
        needs: need_to_cut(&buckets)
    }
    /// The last cut, as far as this node knows.
    97 => fn last_cut() -> Cut { needs: Login }

    // Maintenance.

    /// Starts anti-entropy with all peers now. Returns a number for [`repair_progress`].
    13 => fn repair(scope: RepairScope) -> Result<u64, ControlError> {
        needs: Operate,
        audit: scope.bucket.as_ref().map_or("repair".to_owned(), |bucket| format!("repair bucket {}", bucket.label()))
    }
    /// The progress of a repair. None if the repair ended long ago, or before this node's last start.
    14 => fn repair_progress(number: u64) -> Option<RepairProgress> { needs: Metrics }
    /// Checks the data on this node's disk: some partitions, starting with `from`.
    15 => fn verify(from: Partition) -> Result<VerifiedPage, ControlError> { needs: Operate }
    /// Checks a part of the secondary indexes that this node has built. `cursor` comes from the previous page, and works once.
    89 => fn verify_indexes(cursor: Option<u64>) -> Result<VerifiedIndexes, ControlError> { needs: Operate }
    /// The tombstones of the partitions for which this node leads tombstone GC.
    18 => fn tombstones() -> Result<Tombstones, ControlError> { needs: Metrics }
    /// Starts or ends draining, and returns the progress. Safe to repeat.
    23 => fn drain(wanted: bool) -> DrainStatus {
        needs: Operate, audit: if wanted { "drain the node" } else { "end the drain of the node" }
    }

    // Recovery.

    /// Replaces a member's lost data directory by another one, and returns the member's id. Safe to repeat.
    16 => fn register(registration: Registration) -> Result<NodeId, RegistrationError> {
        needs: Peer, audit: describe(&registration)
    }
    /// Like [`register`], but confirmed by an operator, so the member need not have been away for long. If `in_place_of` names
    /// the member's registered directory, that directory is given up even if it is in use.
    28 => fn register_confirmed(registration: Registration) -> Result<NodeId, RegistrationError> {
        needs: Peer, audit: describe(&registration)
    }
    /// Registers this node's directory for the member of the same name, and returns the directory's id. If another
    /// directory had replaced this node's directory, the node returns with its data.
    27 => fn take_place() -> Result<DirectoryId, ControlError> { needs: Operate, audit: "replace the member's disk" }
    /// The partitions in which tombstone GC may have deleted something in this epoch or later.
    29 => fn collected_since(epoch: Epoch) -> Result<BTreeSet<Partition>, ControlError> { needs: Peer }
    /// The progress of this node's rebuild (R8). Empty if the node lacks nothing.
    17 => fn rebuild_progress() -> RebuildProgress { needs: Metrics }
    /// The partitions in which this node does not vote on strict keys, because they may have lost writes (R28).
    52 => fn closed_partitions() -> Vec<Partition> { needs: Metrics }
    /// This node's intents and open commits that involve one of these partitions.
    90 => fn unfinished_transactions(closed: BTreeSet<Partition>) -> Result<UnfinishedTransactions, ControlError> {
        needs: Operate
    }
    /// Reopens the closed partitions of this node, and returns them. Refused during a rebuild or a ring change.
    53 => fn reopen_partitions() -> Result<Vec<Partition>, ControlError> {
        needs: Operate, audit: "reopen partitions for strict keys"
    }
    /// The plan for removing these members by force. Changes nothing.
    21 => fn force_plan(dead: BTreeSet<NodeName>) -> Result<Plan, ControlError> { needs: Operate }
    /// Removes members that are permanently lost, although no majority is left without them. All remaining members have to
    /// agree. They continue as a cluster with a new id.
    22 => fn force(removal: ForceRemove) -> Result<ForceRemoved, ControlError> {
        needs: Operate, audit: format!("remove {} by force", list(&removal.dead))
    }
    /// Lets members that all run on copies of their directories continue as a new cluster.
    30 => fn restore_copies(copies: RestoreCopies) -> Result<RestoredCopies, ControlError> {
        needs: Operate, audit: "restore the cluster from copies"
    }
    /// Stores the layout log of the restored cluster. This node switches to that log as soon as another member has
    /// switched.
    31 => fn prepare_restored(log: Vec<LogEntry>) -> Result<(), ControlError> {
        needs: Peer, audit: "restore the cluster from copies"
    }

    // The links to other regions. A link copies data out of the cluster, so only an administrator may create one.

    /// This node's part of each link.
    54 => fn regions() -> RegionsStatus { needs: Metrics }
    /// What the links do not copy, in this region and in the linked regions.
    110 => fn link_gaps() -> Result<LinkGaps, ControlError> { needs: Metrics }
    /// Links another region, or updates the link. Data flows once that region has linked this region too. Safe to repeat.
    55 => fn link_region(request: LinkRequest) [options: LinkOptions] -> Result<(), ControlError> {
        needs: Admin,
        audit: format!("link region {} at {:?} for {}", request.name, request.addresses, list(&request.buckets.0))
    }
    /// Pauses or resumes a link, or changes its bandwidth limit.
    56 => fn change_link(name: RegionName, change: LinkChange) -> Result<(), ControlError> {
        needs: Operate, audit: format!("change the link to {name}: {change:?}")
    }
    /// Removes a link for good.
    57 => fn unlink_region(name: RegionName) -> Result<(), ControlError> {
        needs: Admin, audit: format!("unlink region {name}")
    }
    /// Lists or sends what this node has not shipped to a region that has unlinked this region.
    58 => fn region_tail(tail: TailRequest) -> Result<TailPage, ControlError> {
        needs: Admin, audit: format!("send the unshipped writes to {}", tail.name), if tail.sends
    }
    /// Notes that a bucket gets copies of values, so that no later link joins the bucket with the originals. Returns whether
    /// the bucket is linked already. The call returns once a majority of the members has stored the mark.
    80 => fn mark_copied(bucket: BucketName) -> Result<bool, ControlError> { needs: Need::Write(bucket.clone()) }
    /// Whether [`mark_copied`] has marked the bucket. Asks a majority of the members. False if the caller may not see the
    /// bucket.
    141 => fn has_mark(bucket: BucketName) -> Result<bool, ControlError> { needs: Login }
    /// Waits briefly until all writes that were acknowledged before the call have crossed all links. Returns none if they
    /// have, or if the bucket is not linked. Otherwise returns what is left to do, for people.
    81 => fn drain_links(bucket: BucketName, directions: Directions) -> Result<Option<String>, ControlError> {
        needs: Need::Write(bucket.clone())
    }
    /// This node's part of [`drain_links`], for one link.
    82 => fn drain_member(to: RegionId, epoch: Epoch) -> Option<String> { needs: Peer }

    // Calls from other regions. The handlers check the permission `replicate` for the linked buckets.

    /// What this region holds of these buckets.
    59 => fn link_inventory(buckets: Patterns) -> Result<Inventory, RegionError> { needs: Login }
    /// What this region has under these names, and links do not copy.
    111 => fn link_unreplicated(buckets: Patterns) -> Result<Unreplicated, RegionError> { needs: Login }
    /// `known` is the checksum of the terms that the caller has.
    60 => fn link_heartbeat(from: RegionId, known: Option<u64>) -> Result<Heartbeat, RegionError> { needs: Login }
    /// Stores each object on a majority of its primaries.
    61 => fn link_ship(from: RegionId, shipment: Shipment) -> Result<Vec<Result<(), Undelivered>>, RegionError> {
        needs: Login
    }
    /// What this region holds of each `(ObjectKey, Clock)`.
    62 => fn link_offer(from: RegionId, versions: Packed) -> Result<Vec<Holding>, RegionError> { needs: Login }
    /// The sum of the linked buckets in each branch. None if no primary of the branch has answered.
    63 => fn link_sums(from: RegionId, branches: Vec<Branch>) -> Result<Vec<Option<Sum>>, RegionError> { needs: Login }
    /// Asks all members about some tombstones (R32).
    64 => fn link_survey(from: RegionId, question: Question) -> Result<Findings, RegionError> { needs: Login }
    /// How many partitions this region has sent in full, for this revision of the caller's link. 0 while this region
    /// itself is being filled with one of the buckets.
    65 => fn link_filled(from: RegionId, revision: Epoch, buckets: BTreeSet<BucketName>) -> Result<u32, RegionError> {
        needs: Login
    }
    /// This region's part of [`drain_links`].
    83 => fn link_drain(from: RegionId) -> Result<Option<String>, RegionError> { needs: Login }
    /// Passes on the marks of [`mark_copied`].
    84 => fn link_copied(from: RegionId, buckets: Vec<BucketName>) [options: MarkOptions]
        -> Result<(), RegionError> { needs: Login }
    /// Returns how many bytes of the upload the gateway holds now: 0 if it has no room.
    85 => fn link_upload(from: RegionId, part: UploadPart) -> Result<usize, RegionError> { needs: Login }
    /// Like [`link_ship`], for the object of a complete upload.
    86 => fn link_ship_upload(from: RegionId, shipment: Shipment, upload: UploadId)
        -> Result<Vec<Result<(), Undelivered>>, RegionError> { needs: Login }
    /// Whether the members have kept the watermarks `seen`, and what this node remembers of the caller's `directories` (R36).
    75 => fn link_audit(from: RegionId, seen: Vec<Watermark>, directories: BTreeSet<DirectoryId>) -> Result<Audited, RegionError> {
        needs: Login
    }

    // Injected faults. A node that was not started with `--chaos` refuses these calls.

    /// Replaces the faults that this node injects, if any are given, and returns the current faults.
    26 => fn inject_faults(faults: Option<InjectedFaults>) -> Result<InjectedFaults, ControlError> {
        needs: Operate, audit: "inject faults", if faults.is_some()
    }
    /// Silences connections that this node has opened.
    32 => fn silence_connections(connections: SilencedConnections) -> Result<(), ControlError> {
        needs: Operate, audit: "inject faults"
    }

    // Users and keys.

    /// Who the caller is, and which permissions the caller has.
    40 => fn whoami() -> WhoamiReply { needs: Login }
    /// How the node interpreted the caller's JWT. None for other kinds of authentication.
    46 => fn oidc_login() -> Option<OidcLogin> { needs: Login }
    /// The users, roles and tokens that this node knows.
    41 => fn accounts() -> Result<Accounts<Permission>, AccessError> { needs: Admin }
    /// Like [`accounts`], with the password hashes, for a backup.
    48 => fn export_accounts() -> Result<ExportedAccounts, AccessError> { needs: Admin, audit: "read the password hashes" }
    /// The users that were removed, and not added again.
    140 => fn removed_users() -> Result<Vec<UserName>, AccessError> { needs: Admin }
    /// Changes users, roles, tokens or keys on a majority of the members. The handler writes the audit record.
    42 => fn change_access(change: AccessCommand) -> Result<AccessReply, AccessError> { needs: Admin }
    /// Like [`change_access`] for a new token, but the reply has the id and the secret of an access key.
    91 => fn create_access_key(user: UserName, lifetime: Duration, label: String) -> Result<AccessReply, AccessError> {
        needs: Admin
    }
    /// The generations of the keys that this node has.
    43 => fn keyrings() -> Result<KeySummaries, AccessError> { needs: Metrics }
    /// Merges another node's users and keys into those of this node, and returns the result.
    44 => fn exchange_security(offer: SecurityOffer) -> Result<SecurityOffer, AccessError> { needs: CertifiedNode }
}

/// A cut reveals nothing of any bucket, so a permission on one bucket is enough. But a cut makes other backups wait, so
/// opening a cut needs `settings`, and not only `read`.
fn need_to_cut(buckets: &[BucketName]) -> Need {
    buckets.first().cloned().map_or(Admin, Need::Settings)
}

fn describe(registration: &Registration) -> String {
    format!("register directory {} for {}", registration.directory, registration.name)
}

fn list(items: impl IntoIterator<Item: Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
