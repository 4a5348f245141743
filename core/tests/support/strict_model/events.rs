//! What happens to the cluster of the model. Nodes are given by their numbers.

use std::rc::Rc;

use starling_core::fault::{self, Fault};
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::rebuild::Rebuild;
use starling_core::replica::GcStep;
use starling_core::restoration::log_of_copies;
use starling_core::ring::{LogDecree, Ring};
use starling_core::strict::{Ballot, Promises, Register};
use starling_core::token::Token;
use starling_core::tombstone_gc::{ExpiryCutoff, RoundId};
use starling_core::transition::Pull;

use super::{Acceptor, View, World};
use crate::support::NOW;
use crate::support::rings::successor;

#[derive(Debug, Clone, Copy)]
pub enum Event {
    Restart(u64),
    LoseDisk(u64),
    /// The first node copies the partition from the second, for a rebuild or a new layout.
    Transfer(u64, u64),
    /// Begins the ring change in which n4 replaces n1.
    Begin,
    Switch,
    End,
    /// n1 has handed off its copy, which tombstone GC waits for.
    HandOff,
    /// n2 begins a GC round with its tombstone.
    Collect,
    Mark(u64),
    Remove(u64),
    /// All members continue as a new cluster, and an operator reopens the partition.
    RestoreCopies,
}

impl World {
    /// Returns false if the event is not possible yet.
    pub(super) fn happen(&mut self, event: Event) -> bool {
        let view = Rc::clone(&self.view);
        let (token, version) = (Token::of(&view.key), view.ring.newest().version());
        let id = RoundId { epoch: view.ring.epoch(), partition: view.partition, number: 1 };
        match event {
            Event::Restart(node) => {
                let node = self.node(NodeId(node));
                node.promises = Promises::after_start(node.promises.promised(token));
            }
            Event::LoseDisk(node) => self.lose_disk(NodeId(node)),
            Event::Transfer(to, from) => self.transfer(NodeId(from), NodeId(to)),
            Event::Begin => self.decide(LogDecree::Begin { layout: successor(&view.ring, 2..=4), dead: [].into() }),
            Event::Switch => self.decide(LogDecree::Switch(version)),
            Event::End => {
                (1..=3).for_each(|node| self.node(NodeId(node)).adopt(&view).unwrap());
                self.decide(LogDecree::End(version));
            }
            Event::HandOff => {
                (2..=4).for_each(|to| self.copy(NodeId(1), NodeId(to)));
                *self.node(NodeId(1)) = Acceptor::new(NodeId(1), &view);
            }
            Event::Collect => return self.collect(),
            Event::Mark(node) => {
                let (tombstone, mut marking) = (self.collecting.clone(), Acceptor::clone(&self.nodes[&NodeId(node)]));
                marking.promises.retire(token, &tombstone);
                let step = GcStep::Mark { id, tombstone, expired: ExpiryCutoff::By(NOW) };
                if !marking.change(&view, |replica, batch| replica.collect(batch, &step)) {
                    return false;
                }
                *self.node(NodeId(node)) = marking;
            }
            Event::Remove(node) => {
                self.node(NodeId(node)).fences.learn(id.epoch, id.partition, id.over());
                self.node(NodeId(node)).change(&view, |replica, batch| replica.collect(batch, &GcStep::Delete { id }));
                // From now on, a missing record stands for the tombstone.
                let lineage = self.lineages[&Ballot::of(&self.collecting)].clone();
                Rc::make_mut(&mut self.lineages).insert(Ballot::default(), lineage);
            }
            Event::RestoreCopies => self.restore_copies(),
        }
        true
    }

    fn decide(&mut self, decree: LogDecree) {
        self.view = View::of(self.view.ring.after(&self.view.ring.entry(decree)).unwrap());
    }

    fn lose_disk(&mut self, node: NodeId) {
        self.decide(LogDecree::Register { node, directory: DirectoryId(200 + node.0) });
        *self.node(node) = Acceptor::new(node, &self.view);
        self.node(node).rebuild = Rebuild::from_parts([(self.view.partition, [].into())].into());
    }

    fn transfer(&mut self, source: NodeId, to: NodeId) {
        self.copy(source, to);
        let (view, abstains) = (Rc::clone(&self.view), self.nodes[&source].held(&self.view).is_err());
        let node = self.node(to);
        if abstains {
            node.losses.note_abstained(Pull { partition: view.partition, source });
            node.losses.review(&view.ring, to, &node.rebuild);
        }
        node.rebuild.note(view.partition, source);
        node.rebuild.take_complete(&view.ring, to);
    }

    fn collect(&mut self) -> bool {
        let own = self.nodes[&NodeId(2)].record.object.clone();
        let is_chosen = || self.check_majorities().unwrap().contains(&Ballot::of(&own));
        let is_due = Register::value_of(&own).is_none() && (fault::is_on(Fault::CollectUnchosen) || is_chosen());
        if is_due {
            self.collecting = own;
        }
        is_due
    }

    fn restore_copies(&mut self) {
        let directories = self.view.ring.members().into_keys().map(|node| (node, DirectoryId(300 + node.0))).collect();
        self.view =
            View::of(Ring::of_log(&log_of_copies(&self.view.ring, ClusterId(8), &directories).unwrap()).unwrap());
        for (id, node) in &mut self.nodes {
            let mut restored = Acceptor::new(*id, &self.view);
            restored.record = node.record.clone();
            *node = Rc::new(restored);
        }
    }
}
