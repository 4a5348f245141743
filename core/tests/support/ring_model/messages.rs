//! The messages between the nodes, and how a node answers them.

use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::object::Object;
use starling_core::ring::{Epoch, LogEntry};
use starling_core::transition::{Progress, Pull};

use super::{Run, WriteNumber, object_of};

#[derive(Debug, Clone)]
pub(super) enum Message {
    LogDecree { to: NodeId, entry: LogEntry },
    Store { from: NodeId, to: NodeId, request: usize, epoch: Epoch, write: WriteNumber },
    Stored { to: NodeId, by: NodeId, request: usize },
    Read { from: NodeId, to: NodeId, request: usize, epoch: Epoch },
    Found { to: NodeId, by: NodeId, request: usize, held: Object, is_complete: bool },
    Compare { from: NodeId, to: NodeId, epoch: Epoch },
    Compared { to: NodeId, by: NodeId, epoch: Epoch, held: Object },
    Pull { from: NodeId, epoch: Epoch, pull: Pull },
    Pulled { to: NodeId, epoch: Epoch, pull: Pull, held: Object },
    AskProgress { from: NodeId, to: NodeId },
    Progress { to: NodeId, by: NodeId, progress: Progress },
    Offer { from: NodeId, to: NodeId, epoch: Epoch, held: Object },
    Confirm { to: NodeId, by: NodeId, epoch: Epoch, held: Object },
}

impl Run {
    pub(super) fn deliver(&mut self, message: Message) -> Result<(), String> {
        match message {
            Message::LogDecree { to, entry } => {
                let node = self.node(to);
                if let Ok(ring) = node.ring.after(&entry) {
                    node.ring = ring;
                    node.progress.clear();
                }
            }
            Message::Store { from, to, request, epoch, write } => {
                if self.answers(to, epoch) && self.merge(to, &object_of(write)) {
                    self.in_flight.push(Message::Stored { to: from, by: to, request });
                }
            }
            Message::Stored { to, by, request } => self.stored(to, by, request),
            Message::Read { from, to, request, epoch } => {
                if self.answers(to, epoch) {
                    let (held, is_complete) = (self.nodes[&to].record.object.clone(), self.is_complete(to));
                    self.in_flight.push(Message::Found { to: from, by: to, request, held, is_complete });
                }
            }
            Message::Found { to, by, request, held, is_complete } => {
                let counts = is_complete || fault::is_on(Fault::CountRebuilding);
                self.found(to, counts.then_some(by), request, held)?;
            }
            Message::Compare { from, to, epoch } => {
                if self.answers(to, epoch) {
                    let held = self.nodes[&to].record.object.clone();
                    self.in_flight.push(Message::Compared { to: from, by: to, epoch, held });
                }
            }
            Message::Compared { to, by, epoch, held } => {
                if !self.nodes[&to].disk_lost && self.nodes[&to].ring.epoch() == epoch && self.merge(to, &held) {
                    let partition = self.partition();
                    self.node(to).rebuild.note(partition, by);
                    self.end_finished_rebuilds(to);
                }
            }
            Message::Pull { from, epoch, pull } => {
                let source = &self.nodes[&pull.source];
                let concerns = source.ring.is_pulled(&self.key, from) || source.ring.epoch() < epoch;
                if !source.disk_lost && source.ring.may_be_copied_in(epoch) {
                    let held = if concerns { source.record.object.clone() } else { Object::default() };
                    self.in_flight.push(Message::Pulled { to: from, epoch, pull, held });
                }
            }
            Message::Pulled { to, epoch, pull, held } => self.pulled(to, epoch, pull, &held),
            Message::AskProgress { from, to } => {
                let node = &self.nodes[&to];
                if !node.disk_lost {
                    let progress =
                        Progress { directory: node.directory, adopted: node.ring.epoch(), copied: node.copied };
                    self.in_flight.push(Message::Progress { to: from, by: to, progress });
                }
            }
            Message::Progress { to, by, progress } => {
                self.node(to).progress.insert(by, progress);
            }
            Message::Offer { from, to, epoch, held } => {
                if self.answers(to, epoch) && self.merge(to, &held) {
                    self.in_flight.push(Message::Confirm { to: from, by: to, epoch, held });
                }
            }
            Message::Confirm { to, by, epoch, held } => {
                if self.nodes[&to].ring.epoch() == epoch {
                    self.apply(to, |replica, batch| replica.confirm(batch, by, held.clock()));
                }
            }
        }
        Ok(())
    }

    /// Whether a node answers requests of this epoch.
    fn answers(&self, id: NodeId, epoch: Epoch) -> bool {
        self.serves(id) && self.nodes[&id].ring.epoch() == epoch
    }

    pub(super) fn deliver_all(&mut self) -> Result<(), String> {
        while let Some(message) = self.in_flight.pop() {
            self.deliver(message)?;
            self.check()?;
        }
        Ok(())
    }
}
