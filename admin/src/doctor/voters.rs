//! Which members can form a majority, now or after the loss of a zone.

use std::collections::BTreeSet;

use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_core::name::Zone;
use starling_core::quorum::ReplicaCount;

use crate::doctor::probe::NodeProbe;
use crate::doctor::zones::zones_of;
use crate::names::natural;
use crate::units::percent;

#[derive(Clone)]
pub struct Voters<'a> {
    layout: &'a Layout,
    able: BTreeSet<NodeId>,
    /// The members that do not answer, are full, or rebuild any partition.
    unable: BTreeSet<NodeId>,
    /// The first node of each pair has failed to connect to the second.
    cuts: BTreeSet<(NodeId, NodeId)>,
}

impl<'a> Voters<'a> {
    /// The voters if all members work.
    pub fn all(layout: &'a Layout) -> Voters<'a> {
        let able = layout.members().iter().map(|member| member.node).collect();
        Voters { layout, able, unable: BTreeSet::new(), cuts: BTreeSet::new() }
    }

    pub fn now(probes: &[NodeProbe], layout: &'a Layout) -> Voters<'a> {
        let is_able = |node: &NodeId| probes.iter().find(|probe| probe.peer.node == *node).is_none_or(can_vote);
        let (able, unable) = layout.members().iter().map(|member| member.node).partition(is_able);
        let cuts = probes.iter().flat_map(|probe| {
            let missed = probe.reached.iter().flatten().filter(|peer| peer.outcome.is_err());
            missed.map(|peer| (probe.peer.node, peer.node))
        });
        Voters { layout, able, unable, cuts: cuts.collect() }
    }

    pub fn without(mut self, zone: &Zone) -> Voters<'a> {
        for member in self.layout.members().iter().filter(|member| member.zone == *zone) {
            self.able.remove(&member.node);
            self.unable.remove(&member.node);
        }
        self
    }

    pub fn is_in(&self, zone: &Zone, node: NodeId) -> bool {
        self.layout.member(node).is_some_and(|member| member.zone == *zone)
    }

    /// Whether a member of the zone has no connection to any voter in the other zones.
    pub fn is_cut_off(&self, zone: &Zone, node: NodeId) -> bool {
        let mut others = self.able.iter().filter(|other| !self.is_in(zone, **other)).peekable();
        others.peek().is_some() && others.all(|other| !self.are_connected(node, *other))
    }

    /// What stops with only these voters. None if nothing stops.
    pub fn what_stops(&self) -> Option<String> {
        if let Some(share) = self.share_without_majority(self.layout.replicas()) {
            return Some(format!("{} of strict keys and of keys with default quorums", percent(share)));
        }
        let mut checked = BTreeSet::from([self.layout.replicas().get()]);
        for bucket in self.layout.buckets().keys() {
            let replicas = self.layout.replicas_of(bucket);
            // A bucket that cannot survive the loss of a zone even in a healthy cluster has its own finding.
            if checked.insert(replicas.get())
                && !self.is_fragile(replicas)
                && let Some(share) = self.share_without_majority(replicas)
            {
                return Some(format!("{} of the keys of bucket {}", percent(share), bucket.label()));
            }
        }
        let members: Vec<NodeId> = self.layout.members().iter().map(|member| member.node).collect();
        (!self.has_majority(&members)).then(|| "changes of the ring".to_owned())
    }

    /// The share of the partitions in which this many replicas have no majority. None if there is no such partition.
    pub fn share_without_majority(&self, replicas: ReplicaCount) -> Option<f64> {
        let partitions = self.layout.partitions();
        let is_stopped = |at: &_| !self.has_majority(&Vec::from_iter(self.layout.primaries(*at, replicas)));
        let stopped = partitions.all().filter(is_stopped).count();
        (stopped > 0).then(|| stopped as f64 / f64::from(partitions.get()))
    }

    /// Why there are fewer voters than there could be.
    pub fn cause(&self) -> String {
        let members = self.unable.iter().filter_map(|node| self.layout.member(*node));
        let mut names: Vec<&str> = members.map(|member| member.name.as_str()).collect();
        names.sort_by_key(|name| natural(name));
        let unable = match names.len() {
            0 => None,
            1 => Some(format!("{} is unreachable, full or rebuilding", names[0])),
            _ => Some(format!("{} are unreachable, full or rebuilding", names.join(", "))),
        };
        let has_cut = self.cuts.iter().any(|(one, other)| self.able.contains(one) && self.able.contains(other));
        let cut = has_cut.then(|| "some members cannot reach each other".to_owned());
        Vec::from_iter(unable.into_iter().chain(cut)).join(", and ")
    }

    fn is_fragile(&self, replicas: ReplicaCount) -> bool {
        let without = |zone| Voters::all(self.layout).without(zone);
        zones_of(self.layout).into_iter().any(|zone| without(zone).share_without_majority(replicas).is_some())
    }

    /// Whether some voter among `nodes` reaches a majority of `nodes`, counting itself.
    fn has_majority(&self, nodes: &[NodeId]) -> bool {
        let able = || nodes.iter().filter(|node| self.able.contains(*node));
        able().any(|node| 2 * able().filter(|other| self.are_connected(*node, **other)).count() > nodes.len())
    }

    fn are_connected(&self, one: NodeId, other: NodeId) -> bool {
        !self.cuts.contains(&(one, other)) && !self.cuts.contains(&(other, one))
    }
}

fn can_vote(probe: &NodeProbe) -> bool {
    let mut conditions = probe.answer.iter().map(|stats| stats.status.conditions());
    probe.serves() && conditions.all(|node| !node.is_disk_full && node.rebuilding_partitions == 0)
}
