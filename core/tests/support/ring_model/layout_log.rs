//! Changes of the layout, and how the nodes learn of them.

use std::collections::BTreeSet;

use proptest::sample::Index;
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::layout::{BucketRules, Member, NextLayout};
use starling_core::object::SiblingMode;
use starling_core::rebuild::Rebuild;
use starling_core::ring::LogDecree;

use super::messages::Message;
use super::scenarios::Change;
use super::{Node, Run, member};
use crate::support::copies;

impl Run {
    pub(super) fn change(&mut self, by: NodeId, change: &Change, by_force: bool) {
        let newest = self.ring.newest();
        let mut next = NextLayout {
            replicas: newest.replicas(),
            members: newest.members().to_vec(),
            buckets: newest.buckets().clone(),
        };
        let lost: BTreeSet<NodeId> = self.nodes.iter().filter(|(_, node)| node.disk_lost).map(|(id, _)| *id).collect();
        let dead: BTreeSet<NodeId> = lost.into_iter().filter(|node| self.ring.is_member(*node)).collect();
        next.members.retain(|member| !dead.contains(&member.node));
        for member in &mut next.members {
            member.directory = self.ring.directory_of(member.node).unwrap_or(member.directory);
        }
        match change {
            Change::Join(which) => next.members.extend(self.joiner(which).map(|node| member(node.0))),
            Change::Leave(which) if !next.members.is_empty() => {
                next.members.remove(which.index(next.members.len()));
            }
            Change::Replace(old, new) if !next.members.is_empty() => {
                next.members.remove(old.index(next.members.len()));
                next.members.extend(self.joiner(new).map(|node| member(node.0)));
            }
            Change::Leave(_) | Change::Replace(..) => {}
            Change::Replicas(count) => next.replicas = copies(*count),
            Change::BucketReplicas(count) => {
                let rules = BucketRules { replicas: Some(copies(*count)), mode: SiblingMode::Keep };
                next.buckets.insert(self.key.bucket().clone(), rules);
            }
            Change::RemoveDead => {}
        }
        if next.members.is_empty() {
            // A layout needs members, so the members that were to leave stay.
            let may_stay = |member: &&Member| !dead.contains(&member.node) && !self.ring.is_dead(member.node);
            let registered = |member: &Member| Member {
                directory: self.ring.directory_of(member.node).unwrap_or(member.directory),
                ..member.clone()
            };
            next.members = self.ring.members().into_values().filter(may_stay).map(registered).collect();
        }
        for rules in next.buckets.values_mut() {
            rules.replicas = rules.replicas.map(|asked| asked.min(next.replicas));
        }
        if let Ok(layout) = newest.successor(next) {
            let decree = if by_force && !dead.is_empty() {
                LogDecree::Force { layout: layout.in_cluster(ClusterId(1000 + self.log.len() as u64)), dead }
            } else {
                LogDecree::Begin { layout, dead }
            };
            self.append(by, decree);
        }
    }

    /// A node that can join: it was never a member, and its disk works.
    fn joiner(&self, which: &Index) -> Option<NodeId> {
        let is_free = |node: &NodeId| {
            !self.ring.is_member(*node) && self.ring.departure_of(*node).is_none() && !self.nodes[node].disk_lost
        };
        let free: Vec<NodeId> = self.nodes.keys().copied().filter(is_free).collect();
        (!free.is_empty()).then(|| free[which.index(free.len())])
    }

    pub(super) fn advance(&mut self, by: NodeId) {
        let node = &self.nodes[&by];
        if let Ok(Some(decree)) = node.ring.next_decree(&node.progress) {
            self.append(by, decree);
        }
    }

    /// Only a node that knows the whole log can propose the next entry.
    pub(super) fn append(&mut self, by: NodeId, decree: LogDecree) {
        if self.nodes[&by].ring.epoch() != self.ring.epoch() {
            return;
        }
        let entry = self.ring.entry(decree);
        if let Ok(ring) = self.ring.after(&entry) {
            self.ring = ring;
            self.log.push(entry);
            let fewest = self.ring.primaries(&self.key).written().iter().map(Vec::len).min().unwrap_or(1);
            // With fewer replicas, fewer copies are kept.
            self.acknowledged
                .values_mut()
                .for_each(|acknowledged| acknowledged.copies = acknowledged.copies.min(fewest));
        }
    }

    /// Registers a new directory for a member with a lost disk. The member starts again with the whole log.
    pub(super) fn register(&mut self, by: NodeId) {
        let lost = self.nodes.iter().find(|(node, state)| state.disk_lost && self.ring.is_member(**node));
        let Some((node, state)) = lost.map(|(node, state)| (*node, state)) else { return };
        let directory = DirectoryId(state.directory.0 + 100);
        self.append(by, LogDecree::Register { node, directory });
        if self.ring.directory_of(node) == Some(directory) {
            // All other partitions are empty in this model.
            let (all, partition) = (Rebuild::begin(&self.ring, node), self.partition());
            let rebuilding =
                all.compared(partition).map(|compared| (partition, compared.clone())).into_iter().collect();
            let begun = Node::with(directory, self.ring.clone());
            *self.node(node) = Node { rebuild: Rebuild::from_parts(rebuilding), ..begun };
            self.end_finished_rebuilds(node);
        }
    }

    /// The receiver gets the next entry even if this sender does not know it, as if a third node had sent it.
    pub(super) fn send_next_decree(&mut self, from: NodeId, to: NodeId) {
        let known = self.nodes[&from].ring.epoch().0.max(self.nodes[&to].ring.epoch().0 + 1);
        let next = self.log.get(self.nodes[&to].ring.epoch().0 as usize).filter(|entry| entry.epoch.0 <= known);
        self.in_flight.extend(next.cloned().map(|entry| Message::LogDecree { to, entry }));
    }

    pub(super) fn ask_progress(&mut self, from: NodeId) {
        let whom = self.nodes[&from].ring.in_transition();
        self.in_flight.extend(whom.into_iter().map(|to| Message::AskProgress { from, to }));
    }
}
