//! Whom a step asks.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat;
use std::ops::RangeInclusive;

use super::{Coverage, PageState};
use crate::completeness::{WriteDefaults, WriteQuorums};
use crate::get::FALLBACKS_PER_PRIMARY;
use crate::ids::NodeId;
use crate::name::{BucketName, ObjectKey};
use crate::ring::{Epoch, Ring};
use crate::token::Partition;

/// For each primary, the nodes that may hold writes which it lacks. A primary without such nodes has no entry.
pub type HintHolders = BTreeMap<NodeId, BTreeSet<NodeId>>;

/// What the coordinator believes about the other nodes.
pub trait Peers {
    fn own(&self) -> NodeId;
    /// Whether gossip considers the node to be up.
    fn is_up(&self, node: NodeId) -> bool;
    /// Whether the node is up, and has not left recent calls unanswered.
    fn is_answering(&self, node: NodeId) -> bool;
    fn holders_of_hints_for(&self, primary: NodeId) -> Vec<NodeId>;
    /// Whether the node has started so recently that it has not announced its hints yet.
    fn may_hold_unknown_hints(&self, node: NodeId) -> bool;
    /// The last epoch that the node has announced, even if it is down now.
    fn last_epoch(&self, node: NodeId) -> Option<Epoch>;
    /// Puts the best node first.
    fn rank(&self, nodes: &mut [NodeId]);
}

/// Which nodes a step needs.
#[derive(Debug, Clone, Copy)]
pub enum Reach<'a> {
    /// A range: `needed` primaries, and the nearby holders of hints unless they are slow, as in a get. It never warns.
    Quorum { needed: usize, group: &'a ObjectKey },
    /// A complete range, such as that of a delete: all members, of which `needed` primaries must answer.
    AllMembers { needed: usize },
    /// A listing or a scan: all primaries, of which a majority must answer. The holders of hints are asked too
    /// ([`Plan::hints`]). Pings tell whether the other members are reachable.
    Listing,
    /// A query: like a listing, but it asks no more primaries than it needs, and sends no pings.
    Query,
}

/// What a step reads.
#[derive(Debug, Clone)]
pub struct Scope<'a> {
    ring: &'a Ring,
    pub coverage: Coverage<'a>,
    pub reach: Reach<'a>,
    /// Strict keys have no fallbacks.
    has_fallbacks: bool,
    /// None if the step never warns.
    pub(super) quorums: Option<WriteQuorums<'a>>,
}

/// Why a node is asked. A step over several partitions can ask one node both as a fallback and as a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Fallback,
    Primary,
    /// Gossip says that the node has no hints. That may be outdated if the node is cut off, so a ping checks that the
    /// node is reachable.
    Ping,
}

/// When a node is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    First,
    /// If its answer can improve the result.
    Spare,
    /// Only if the step would fail otherwise. The node seems to be down, and each step would wait for it.
    LastResort,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct PlannedCall {
    pub node: NodeId,
    pub purpose: Purpose,
    pub turn: Turn,
}

/// The calls of one step.
#[derive(Debug, Clone)]
pub struct Plan<'a> {
    pub scope: &'a Scope<'a>,
    /// The best primary comes before the others.
    pub(super) calls: Vec<PlannedCall>,
    hints: HintHolders,
    /// The other nodes that are down or have left. Gossip does not tell their hints.
    pub(super) unreachable: BTreeSet<NodeId>,
    /// Pairs (away, lost): `lost` has lost its disk or was declared dead after the last epoch that `away` has announced.
    unseen_losses: Vec<(NodeId, NodeId)>,
}

impl<'a> Scope<'a> {
    pub fn of_bucket(
        ring: &'a Ring,
        defaults: WriteDefaults,
        bucket: &BucketName,
        partitions: RangeInclusive<Partition>,
        reach: Reach<'a>,
    ) -> Scope<'a> {
        let layout = ring.read();
        let has_fallbacks = !bucket.properties().uses_paxos();
        let warns = has_fallbacks && !matches!(reach, Reach::Quorum { .. });
        let quorums = warns.then(|| WriteQuorums::of_bucket(layout, defaults, bucket, partitions.clone()));
        let coverage = Coverage::new(layout, layout.replicas_of(bucket), partitions);
        Scope { ring, coverage, reach, has_fallbacks, quorums }
    }

    /// For a listing of the buckets that have these write quorums.
    pub fn of_buckets(ring: &'a Ring, quorums: Option<WriteQuorums<'a>>) -> Scope<'a> {
        let layout = ring.read();
        let coverage = Coverage::of_ring(layout, layout.replicas().at_most(layout.members().len()));
        Scope { ring, coverage, reach: Reach::Listing, has_fallbacks: true, quorums }
    }

    /// The nodes that may hold hints for each primary. A holder is included only if the scope has a partition where it
    /// is a fallback for that primary.
    pub fn hint_holders(&self, peers: &impl Peers) -> HintHolders {
        if !self.has_fallbacks {
            return HintHolders::new();
        }
        let mut unknown = Vec::new();
        if !matches!(self.reach, Reach::Quorum { .. }) {
            unknown.extend(self.ring.members().into_keys().filter(|node| peers.may_hold_unknown_hints(*node)));
        }
        let holders_of = |primary: NodeId| {
            let is_fallback = |holder: &NodeId| {
                self.ring.is_member(*holder)
                    && self.coverage.partitions().any(|at| self.stands_in(*holder, primary, at))
            };
            let holders = peers.holders_of_hints_for(primary).into_iter().chain(unknown.iter().copied());
            let holders: BTreeSet<NodeId> = holders.filter(is_fallback).collect();
            (!holders.is_empty()).then_some((primary, holders))
        };
        self.coverage.primaries().into_iter().filter_map(holders_of).collect()
    }

    /// How many primaries of each partition must answer.
    pub(super) fn needed(&self) -> usize {
        match self.reach {
            Reach::Quorum { needed, .. } | Reach::AllMembers { needed } => needed,
            Reach::Listing | Reach::Query => usize::from(self.coverage.copies().majority()),
        }
    }

    /// How many of the first primaries send values. A complete range asks all primaries at once, so no spare primary
    /// can replace a failed source. It therefore gets values from two primaries.
    pub(super) fn sources(&self) -> usize {
        if matches!(self.reach, Reach::AllMembers { .. }) { 2 } else { 1 }
    }

    pub(super) fn warns(&self) -> bool {
        self.quorums.is_some()
    }

    fn stands_in(&self, holder: NodeId, primary: NodeId, partition: Partition) -> bool {
        self.coverage.is_primary(primary, partition) && !self.coverage.is_primary(holder, partition)
    }
}

impl<'a> Plan<'a> {
    pub fn new(scope: &'a Scope<'a>, peers: &impl Peers, page: &PageState) -> Plan<'a> {
        let hints = scope.hint_holders(peers);
        let mut plan =
            Plan { scope, calls: Vec::new(), hints, unreachable: BTreeSet::new(), unseen_losses: Vec::new() };
        let primaries = scope.coverage.primaries();
        let mut others = Vec::new();
        if scope.warns() {
            let ring = scope.ring;
            let (up, down): (Vec<NodeId>, Vec<NodeId>) =
                ring.members().into_keys().partition(|node| peers.is_up(*node));
            plan.unreachable.extend(down.into_iter().chain(ring.handing_off().keys().copied()));
            if ring.lost_after(None).next().is_some() {
                let losses = |node: &NodeId| repeat(*node).zip(ring.lost_after(peers.last_epoch(*node)));
                plan.unseen_losses.extend(up.iter().chain(&plan.unreachable).flat_map(losses));
            }
            others.extend(up.into_iter().filter(|node| !primaries.contains(node)));
        }
        let fallbacks = plan.fallbacks(peers, &others);
        plan.add(Purpose::Fallback, Turn::First, fallbacks.iter().copied());
        plan.add_primaries(primaries, peers, page);
        if matches!(scope.reach, Reach::Listing) {
            let needs_ping =
                |node: &NodeId| *node != peers.own() && !fallbacks.contains(node) && !page.reachable.contains(node);
            plan.add(Purpose::Ping, Turn::Spare, others.into_iter().filter(needs_ping));
        }
        plan
    }

    /// The nodes that the step asks in any case.
    pub fn first_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.calls.iter().filter(|call| call.turn == Turn::First).map(|call| call.node)
    }

    pub fn hints(&self) -> &HintHolders {
        &self.hints
    }

    /// The partitions that a node is asked for.
    pub fn partitions_of(&self, node: NodeId, purpose: Purpose) -> Vec<Partition> {
        let lacking = self.hints.iter().filter(|(_, holders)| holders.contains(&node));
        let lacking: Vec<NodeId> = lacking.map(|(primary, _)| *primary).collect();
        let is_wanted = |partition: &Partition| match purpose {
            Purpose::Fallback => lacking.iter().any(|primary| self.scope.stands_in(node, *primary, *partition)),
            Purpose::Primary => self.scope.coverage.is_primary(node, *partition),
            Purpose::Ping => false,
        };
        self.scope.coverage.partitions().filter(is_wanted).collect()
    }

    /// The holders of hints that must answer before this primary counts. A holder that is joining or leaving is not
    /// required, and affects only the warning. With the default quorums no holder is required, so a holder that has just
    /// died fails no page.
    pub(super) fn required_holders(&self, primary: NodeId) -> impl Iterator<Item = NodeId> {
        let are_required = matches!(self.scope.reach, Reach::Listing | Reach::Query)
            && !self.scope.quorums.as_ref().is_some_and(WriteQuorums::primaries_suffice);
        let holders = self.hints.get(&primary).filter(|_| are_required).into_iter().flatten().copied();
        holders.filter(|holder| self.scope.ring.read().member(*holder).is_some())
    }

    /// Whether a step may have missed an acknowledged write, if these `primaries` count and the `silent` nodes have not
    /// answered (R56).
    ///
    /// A lost disk or a dead member hides nothing by itself, because its writes never arrive. But it may have formed a write
    /// quorum with a node that has been away since before the loss, and that node can still bring the write back.
    pub(super) fn may_miss_writes(
        &self,
        quorums: &WriteQuorums,
        primaries: &BTreeSet<NodeId>,
        silent: impl Iterator<Item = NodeId>,
    ) -> bool {
        let Scope { ring, coverage, .. } = self.scope;
        let unheard = silent.chain(self.unreachable.iter().copied());
        let mut unheard: BTreeSet<NodeId> = unheard.filter(|node| !ring.is_dead(*node)).collect();
        let lost = self.unseen_losses.iter().filter(|(away, _)| unheard.contains(away)).map(|(_, lost)| *lost);
        unheard.extend(lost.collect::<Vec<NodeId>>());
        !coverage.has_majority(primaries) || quorums.may_hide_writes(&unheard)
    }

    /// `others` are the members that are up, and are no primaries.
    fn fallbacks(&self, peers: &impl Peers, others: &[NodeId]) -> BTreeSet<NodeId> {
        let holders: BTreeSet<NodeId> = self.hints.values().flatten().copied().collect();
        match self.scope.reach {
            Reach::Quorum { group, .. } if !holders.is_empty() => {
                let preference = self.scope.ring.preference(group);
                let nearby = preference.reads().fallbacks().iter().copied().filter(|node| peers.is_answering(*node));
                let nearby = nearby.take(FALLBACKS_PER_PRIMARY * self.scope.coverage.copies().get());
                nearby.filter(|node| holders.contains(node)).collect()
            }
            Reach::AllMembers { .. } => others.iter().copied().collect(),
            // These other members are joining or leaving.
            Reach::Query if self.scope.coverage.is_whole_ring() => holders.iter().chain(others).copied().collect(),
            Reach::Quorum { .. } | Reach::Listing | Reach::Query => holders,
        }
    }

    fn add_primaries(&mut self, primaries: BTreeSet<NodeId>, peers: &impl Peers, page: &PageState) {
        let spares = match self.scope.reach {
            Reach::Quorum { .. } | Reach::Query => {
                self.scope.coverage.copies().get().saturating_sub(self.scope.needed())
            }
            Reach::AllMembers { .. } | Reach::Listing => 0,
        };
        let at_once = primaries.len().saturating_sub(spares);
        let is_usable = |node: &NodeId| peers.is_up(*node) && !page.excluded.contains_key(node);
        let (mut usable, unusable): (Vec<NodeId>, Vec<NodeId>) = primaries.into_iter().partition(is_usable);
        peers.rank(&mut usable);
        let (first, spare) = usable.split_at(at_once.min(usable.len()));
        self.add(Purpose::Primary, Turn::First, first.iter().copied());
        self.add(Purpose::Primary, Turn::Spare, spare.iter().copied());
        self.add(Purpose::Primary, Turn::LastResort, unusable.into_iter());
    }

    fn add(&mut self, purpose: Purpose, turn: Turn, nodes: impl Iterator<Item = NodeId>) {
        self.calls.extend(nodes.map(|node| PlannedCall { node, purpose, turn }));
    }
}
