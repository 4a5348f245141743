//! How copies reach the nodes that should have them.

use starling_core::ids::NodeId;
use starling_core::object::Object;
use starling_core::replica::{BatchContext, Ownership, Replica};
use starling_core::report::Role;
use starling_core::ring::{Epoch, Phase};
use starling_core::tombstone_gc::{GcFence, GcFences};
use starling_core::transition::Pull;

use super::messages::Message;
use super::{Run, minter, writes_in};
use crate::support::replica::{self, batch};

impl Run {
    pub(super) fn compare(&mut self, by: NodeId) {
        self.end_finished_rebuilds(by);
        let node = &self.nodes[&by];
        let epoch = node.ring.epoch();
        let left = node.rebuild.left(&node.ring, by).remove(&self.partition()).unwrap_or_default();
        self.in_flight.extend(left.into_iter().map(|to| Message::Compare { from: by, to, epoch }));
    }

    pub(super) fn end_finished_rebuilds(&mut self, id: NodeId) {
        let node = self.node(id);
        node.rebuild.take_complete(&node.ring, id);
    }

    pub(super) fn pull(&mut self, by: NodeId) {
        let node = &self.nodes[&by];
        let partition = node.ring.read().partition_of(&self.key);
        let pulls = node.ring.pulls_of(by).into_iter().filter(|pull| pull.partition == partition);
        let epoch = node.ring.epoch();
        self.in_flight.extend(pulls.map(|pull| Message::Pull { from: by, epoch, pull }));
        self.note_copied(by);
    }

    /// Stores an object that was copied from an old primary for the next layout.
    pub(super) fn pulled(&mut self, to: NodeId, epoch: Epoch, pull: Pull, held: &Object) {
        let node = &self.nodes[&to];
        if node.ring.epoch() != epoch || node.disk_lost {
            return;
        }
        let version = node.ring.newest().version();
        if !held.is_unwritten() {
            let copied = self.apply(to, |replica, batch| replica.copy(batch, held));
            if !self.note_stored(to, held, copied.is_ok()) {
                return;
            }
        }
        let node = self.node(to);
        if node.pulled_version != Some(version) {
            node.pulled.clear();
            node.pulled_version = Some(version);
        }
        node.pulled.insert(pull);
        self.note_copied(to);
    }

    pub(super) fn note_copied(&mut self, id: NodeId) {
        let partition = self.ring.read().partition_of(&self.key);
        let node = self.node(id);
        let version = node.ring.newest().version();
        let all = node.ring.pulls_of(id).into_iter().filter(|pull| pull.partition == partition);
        let done = all.into_iter().all(|pull| node.pulled_version == Some(version) && node.pulled.contains(&pull));
        if node.ring.phase() == Phase::Dual && done {
            node.copied = Some(version);
        }
    }

    pub(super) fn offer(&mut self, from: NodeId) {
        self.apply(from, |replica, batch| replica.retarget_hints(batch));
        let node = &self.nodes[&from];
        let (epoch, held) = (node.ring.epoch(), &node.record.object);
        let targets = node.record.hints_for.iter();
        self.in_flight.extend(targets.map(|to| Message::Offer { from, to: *to, epoch, held: held.clone() }));
    }

    /// Anti-entropy between the primaries.
    pub(super) fn run_anti_entropy(&mut self) {
        let primaries = self.ring.preference(&self.key).reads().primaries().to_vec();
        let alive: Vec<NodeId> = primaries.into_iter().filter(|node| self.serves(*node)).collect();
        let mut all = Object::default();
        alive.iter().for_each(|node| all.merge(&self.nodes[node].record.object));
        for node in alive {
            self.merge(node, &all);
        }
    }

    /// Merges an object that a write, a repair or a handoff has sent. False if the node refuses it.
    pub(super) fn merge(&mut self, id: NodeId, object: &Object) -> bool {
        let primaries = self.nodes[&id].ring.primaries(&self.key);
        let stands_in_for = primaries.read()[0];
        let role = if primaries.contains(id) { Role::Primary } else { Role::Fallback { stands_in_for } };
        let merged = self.apply(id, |replica, batch| replica.merge(batch, GcFence(0), object, role));
        self.note_stored(id, object, merged.is_ok())
    }

    pub(super) fn note_stored(&mut self, id: NodeId, object: &Object, is_stored: bool) -> bool {
        let directory = self.nodes[&id].directory;
        for write in writes_in(object).into_iter().filter(|_| is_stored) {
            self.holders_ever.entry(write).or_default().insert(directory);
        }
        is_stored
    }

    pub(super) fn apply<T>(&mut self, id: NodeId, request: impl FnOnce(&mut Replica, &mut BatchContext) -> T) -> T {
        let fences = GcFences::default();
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let owners = Ownership::of(&node.ring, &self.key, id);
        let batch = BatchContext { is_member: node.ring.is_member(id), ..batch(minter(node.directory), &fences) };
        replica::apply(&mut node.record, owners, None, batch, request)
    }
}
