//! The impact of a planned layout: which members gain and lose partitions, how much data moves, and warnings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::names::natural;
use starling_admin::primaries::majority_zones;
use starling_admin::probe::PeerMoves;
use starling_admin::ring::share_of;
use starling_admin::small_zones::{SmallZone, small_zones};
use starling_admin::units::{millis, plural, size};
use starling_core::change::Change;
use starling_core::ids::NodeId;
use starling_core::layout::{Layout, Member};
use starling_core::name::{NodeName, Zone};
use starling_core::quorum::ReplicaCount;
use starling_core::token::Partition;
use starling_proto::control::{NodeStanding, Plan};

use crate::report::as_text;

#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct Impact {
    /// The members of both layouts, by name.
    pub members: Vec<MemberImpact>,
    /// The number of partition replicas after the change.
    pub replicas: u32,
    /// How many of them have to be copied.
    pub moves: u32,
    /// The size of these copies, estimated from the disk space that the nodes use. That includes data that RocksDB has
    /// not compacted yet. `null` if no node reports it.
    pub bytes: Option<u64>,
    /// Roughly how long the copying takes, at the rate that each node has measured or assumes, within its `handoff_rate`.
    pub estimate_ms: Option<u64>,
    /// Warnings to read before the commit.
    pub warnings: Vec<String>,
    /// Zones that will get a copy of every key, although they have fewer members than other zones.
    pub small_zones: Vec<SmallZone>,
    /// The warnings about members that lack the disk space for their copies.
    #[serde(skip)]
    pub full_disks: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct MemberImpact {
    #[schemars(with = "String")]
    pub node: NodeName,
    #[schemars(with = "String")]
    #[serde(serialize_with = "as_text")]
    pub id: NodeId,
    /// What happens to the member.
    pub change: Fate,
    /// Its current zone; `null` if it joins.
    #[schemars(with = "Option<String>")]
    pub zone_before: Option<Zone>,
    /// Its next zone; `null` if it is not a member afterwards.
    #[schemars(with = "Option<String>")]
    pub zone: Option<Zone>,
    /// Its current weight; `null` if it joins.
    pub weight_before: Option<u32>,
    /// Its next weight; `null` if it is not a member afterwards.
    pub weight: Option<u32>,
    /// Its current share of all partition replicas.
    pub share_before: f64,
    /// Its next share of all partition replicas.
    pub share: f64,
    /// The partition replicas that it has to copy.
    pub gains: u32,
    /// The partition replicas that it no longer holds.
    pub gives: u32,
    /// The estimated size of what it copies.
    pub bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    Joins,
    Stays,
    Leaves,
    /// It was declared dead.
    Removed,
}

impl Impact {
    pub fn of(plan: &Plan, peers: &[PeerMoves]) -> Impact {
        let Plan { before, after, .. } = plan;
        let facts = Facts::new(before, peers);
        let (gained, given) = (gained(before, after), gained(after, before));
        let all: BTreeMap<NodeId, &NodeName> =
            before.members().iter().chain(after.members()).map(|member| (member.node, &member.name)).collect();
        let impact = |(id, name): (NodeId, &NodeName)| {
            let (old, new, gains) = (before.member(id), after.member(id), gained.get(&id).copied().unwrap_or(0));
            MemberImpact {
                node: name.clone(),
                id,
                change: Fate::of(id, plan),
                zone_before: old.map(|member| member.zone.clone()),
                zone: new.map(|member| member.zone.clone()),
                weight_before: old.map(|member| member.weight),
                weight: new.map(|member| member.weight),
                share_before: share_of(id, before).unwrap_or(0.0),
                share: share_of(id, after).unwrap_or(0.0),
                gains,
                gives: given.get(&id).copied().unwrap_or(0),
                bytes: facts.bytes_of(gains),
            }
        };
        let mut members: Vec<MemberImpact> = all.into_iter().map(impact).collect();
        members.sort_by_key(|member| natural(member.node.as_str()));
        let moves = members.iter().map(|member| member.gains).sum();
        Impact {
            replicas: after.shares().iter().sum(),
            moves,
            bytes: facts.bytes_of(moves),
            estimate_ms: facts.time_for(&members).map(millis),
            warnings: warnings(plan, &facts, &members),
            small_zones: small_zones(after),
            full_disks: full_disks(&facts, &members),
            members,
        }
    }

    /// Like [`Impact::of`], but also warns if too few members serve to commit the plan.
    pub fn of_commit(plan: &Plan, peers: &[PeerMoves]) -> Impact {
        let mut impact = Impact::of(plan, peers);
        let members = plan.before.members();
        let standing = |member: &Member| {
            let moves = peers.iter().find(|(peer, _)| peer.node == member.node).and_then(|(_, moves)| moves.as_ref());
            moves.map(|moves| &moves.status.standing)
        };
        let is_excluded = |member: &Member| matches!(standing(member), Some(NodeStanding::Excluded(_)));
        let serves = |member: &&Member| standing(member) == Some(&NodeStanding::Serving);
        let (all, serving) = (members.len(), members.iter().filter(serves).count());
        if serving <= all / 2 {
            impact.warnings.push(format!(
                "{serving} of {all} members answer and serve: a change needs a majority of all members, and is not chosen \
                 before there is one"
            ));
            impact.warnings.extend(members.iter().any(is_excluded).then(|| {
                "some members are excluded: if they were started from copies of their directories, `starling cluster \
                 restore-copies` continues with their data, and its `--without` leaves out a member that has no copy"
                    .to_owned()
            }));
        }
        impact
    }
}

impl Fate {
    fn of(node: NodeId, plan: &Plan) -> Fate {
        match (plan.before.member(node), plan.after.member(node)) {
            (None, Some(_)) => Fate::Joins,
            (Some(_), Some(_)) => Fate::Stays,
            _ if plan.dead.contains(&node) => Fate::Removed,
            _ => Fate::Leaves,
        }
    }
}

/// For each node, the number of partitions of which it becomes a primary.
fn gained(before: &Layout, after: &Layout) -> BTreeMap<NodeId, u32> {
    let mut gained = BTreeMap::new();
    for partition in after.partitions().all() {
        let old: Vec<NodeId> = before.primaries(partition, before.replicas()).collect();
        for node in after.primaries(partition, after.replicas()).filter(|node| !old.contains(node)) {
            *gained.entry(node).or_default() += 1;
        }
    }
    gained
}

/// The answers of the nodes that estimates depend on.
struct Facts {
    /// The average of all members that answered.
    bytes_per_replica: Option<f64>,
    /// The rate at which each node expects to copy, in bytes per second.
    rates: BTreeMap<NodeId, u64>,
    /// The free bytes above each node's reserve.
    free: BTreeMap<NodeId, u64>,
    silent: BTreeSet<NodeId>,
}

impl Facts {
    fn new(before: &Layout, peers: &[PeerMoves]) -> Facts {
        let (mut used, mut replicas) = (0, 0);
        let (mut rates, mut free, mut silent) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        for (peer, moves) in peers {
            let Some(moves) = moves else {
                silent.insert(peer.node);
                continue;
            };
            if before.member(peer.node).is_some() {
                used += moves.status.disk_used_bytes;
                replicas += moves.status.partitions;
            }
            rates.insert(peer.node, moves.transfers.most_bytes_a_second);
            free.extend(moves.status.usable_disk_bytes().map(|bytes| (peer.node, bytes)));
        }
        Facts { bytes_per_replica: (replicas > 0).then(|| used as f64 / replicas as f64), rates, free, silent }
    }

    fn bytes_of(&self, replicas: u32) -> Option<u64> {
        self.bytes_per_replica.map(|bytes| (bytes * f64::from(replicas)) as u64)
    }

    /// All nodes copy at the same time, so the slowest decides.
    fn time_for(&self, members: &[MemberImpact]) -> Option<Duration> {
        let seconds = |member: &MemberImpact| {
            let rate = *self.rates.get(&member.id).filter(|_| member.zone.is_some())?;
            Some(member.bytes? as f64 / rate.max(1) as f64)
        };
        members.iter().filter_map(seconds).max_by(f64::total_cmp).map(Duration::from_secs_f64)
    }
}

fn warnings(plan: &Plan, facts: &Facts, members: &[MemberImpact]) -> Vec<String> {
    let after = &plan.after;
    let mut warnings = losses(plan);
    let dead = |name: &NodeName| {
        format!("{name} is declared dead: what only its disk has is lost, and it can never come back under its id")
    };
    warnings.extend(members.iter().filter(|member| member.change == Fate::Removed).map(|member| dead(&member.node)));
    for change in &plan.changes {
        // A node that had left already is in neither layout.
        if let Change::Remove(name) = change
            && !members.iter().any(|member| member.node == *name)
        {
            warnings.push(dead(name));
        }
    }
    let waited_for = plan.before.members().iter().filter(|member| !plan.dead.contains(&member.node));
    for Member { name, .. } in waited_for.filter(|member| facts.silent.contains(&member.node)) {
        warnings.push(format!(
            "{name} does not answer: once the change is chosen it waits for {name}, until it is back or \
             `starling cluster remove {name}` is committed"
        ));
    }
    let count = after.members().len();
    if count < after.replicas().get() {
        warnings.push(format!(
            "{} {} fewer than the {} replicas that the cluster keeps: there are as many copies as members",
            plural(count, "member"),
            if count == 1 { "is" } else { "are" },
            after.replicas()
        ));
    }
    warnings.extend(crowded_zones(after));
    // A cluster that stays in one zone has no zone to spare, and its operator knows that.
    if has_several_zones(&plan.before) || has_several_zones(after) {
        warnings.extend(majority_zones(after));
    }
    warnings.extend(full_disks(facts, members));
    for change in &plan.changes {
        if let Change::Bucket { bucket, .. } = change {
            warnings.push(format!("copies that bucket {bucket} gains or loses by its rules are not counted here"));
        }
        if let Change::Rename { name, to } = change {
            warnings
                .push(format!("after the commit, start {name} again with `name` = {to}, on the same data directory"));
        }
    }
    warnings
}

/// The partitions that a member gives away make no room, because it keeps them until the change has ended.
fn full_disks(facts: &Facts, members: &[MemberImpact]) -> Vec<String> {
    let shortage = |member: &MemberImpact| {
        let free = *facts.free.get(&member.id)?;
        let bytes = member.bytes.filter(|bytes| *bytes > free)?;
        Some(format!("{} would receive about {}, but has room for only {}", member.node, size(bytes), size(free)))
    };
    members.iter().filter_map(shortage).collect()
}

/// Warns of partitions without any copy on a living member.
pub fn losses(plan: &Plan) -> Vec<String> {
    let before = &plan.before;
    let all = lost_partitions(before, &plan.dead, before.replicas());
    let lost = |of: &str, count: u32| {
        format!("no remaining member has a copy of {}{of}: their data is lost", plural(count, "partition"))
    };
    let mut losses: Vec<String> = (all > 0).then(|| lost("", all)).into_iter().collect();
    for bucket in before.buckets().keys() {
        let count = lost_partitions(before, &plan.dead, before.replicas_of(bucket));
        if count > all {
            losses.push(lost(&format!(" of bucket {bucket}"), count));
        }
    }
    losses
}

/// Partitions without a living primary.
pub fn lost_partitions(layout: &Layout, dead: &BTreeSet<NodeId>, replicas: ReplicaCount) -> u32 {
    let is_lost = |partition: &Partition| layout.primaries(*partition, replicas).all(|node| dead.contains(&node));
    layout.partitions().all().filter(is_lost).count() as u32
}

fn has_several_zones(layout: &Layout) -> bool {
    layout.members().array_windows().any(|[one, next]| one.zone != next.zone)
}

/// Warns if two replicas of a partition share a zone, unless the whole cluster is in one zone.
fn crowded_zones(layout: &Layout) -> Option<String> {
    let zones: BTreeSet<&Zone> = layout.members().iter().map(|member| &member.zone).collect();
    let copies = layout.replicas().at_most(layout.members().len()).get();
    let is_crowded = |partition: &Partition| {
        let primaries = layout.primaries(*partition, layout.replicas());
        let zones: BTreeSet<&Zone> = primaries.filter_map(|node| Some(&layout.member(node)?.zone)).collect();
        zones.len() < copies
    };
    let crowded = layout.partitions().all().filter(is_crowded).count();
    (zones.len() > 1 && crowded > 0).then(|| {
        let (crowded, zones) = (plural(crowded, "partition"), plural(zones.len(), "zone"));
        format!("{crowded} will have two of {copies} replicas in one zone: there are {zones}")
    })
}
