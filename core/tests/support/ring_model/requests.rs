//! Reads and writes, and what their clients can rely on.

use std::collections::BTreeSet;

use starling_core::ids::NodeId;
use starling_core::object::Object;
use starling_core::preference::Preference;
use starling_core::quorum::Level;
use starling_core::ring::Epoch;

use super::messages::Message;
use super::{Run, WriteNumber, Writes, writes_in};
use crate::support::ensure;

pub(super) struct Request {
    epoch: Epoch,
    preference: Preference,
    answered: BTreeSet<NodeId>,
    what: What,
}

pub(super) enum What {
    Write(WriteNumber),
    /// The writes that the read has to return, and the writes that the replies have contained so far.
    Read {
        due: Writes,
        seen: Writes,
    },
}

/// What the client of an acknowledged write can rely on.
pub(super) struct Acknowledged {
    /// The number of copies in its quorum.
    pub(super) copies: usize,
    /// Whether a majority of the primaries of each layout has stored the write. Strict reads then have to return the
    /// write.
    pub(super) is_strict: bool,
}

impl Run {
    pub(super) fn write(&mut self, by: NodeId) {
        if !self.serves(by) {
            return;
        }
        let write = self.requests;
        let (request, epoch, preference) = self.begin(by, What::Write(write));
        let to = preference.primaries().all().into_iter().chain(preference.fallbacks().iter().copied().take(1));
        self.in_flight.extend(to.map(|to| Message::Store { from: by, to, request, epoch, write }));
    }

    pub(super) fn read(&mut self, by: NodeId) {
        if !self.serves(by) {
            return;
        }
        let strict = self.acknowledged.iter().filter(|(write, done)| done.is_strict && self.survives(**write));
        let due = strict.map(|(write, _)| *write).collect();
        let (request, epoch, preference) = self.begin(by, What::Read { due, seen: Writes::new() });
        let to = preference.reads().primaries().iter();
        self.in_flight.extend(to.map(|to| Message::Read { from: by, to: *to, request, epoch }));
    }

    fn begin(&mut self, by: NodeId, what: What) -> (usize, Epoch, Preference) {
        let (request, key) = (self.requests, self.key.clone());
        self.requests += 1;
        let node = self.node(by);
        let (epoch, preference) = (node.ring.epoch(), node.ring.preference(&key));
        let begun = Request { epoch, preference: preference.clone(), answered: BTreeSet::new(), what };
        node.requests.insert(request, begun);
        (request, epoch, preference)
    }

    pub(super) fn stored(&mut self, to: NodeId, by: NodeId, request: usize) {
        let Some(pending) = self.node(to).requests.get_mut(&request) else { return };
        let What::Write(write) = pending.what else { return };
        pending.answered.insert(by);
        let is_met = |pw| {
            let quorums =
                pending.preference.primaries().write_quorums(Level::Quorum, pw).expect("a majority is possible");
            quorums.iter().all(|layout| layout.is_met(pending.answered.iter().copied()))
        };
        let is_strict = is_met(Level::Quorum);
        if is_strict || is_met(Level::SLOPPY) {
            let copies = pending
                .preference
                .primaries()
                .written()
                .iter()
                .map(|primaries| primaries.len() / 2 + 1)
                .min()
                .unwrap_or(1);
            let known = self.acknowledged.entry(write).or_insert(Acknowledged { copies, is_strict });
            known.is_strict |= is_strict;
        }
    }

    /// A reply to a read; `by` is none if it does not count towards the quorum.
    pub(super) fn found(&mut self, to: NodeId, by: Option<NodeId>, request: usize, held: Object) -> Result<(), String> {
        let Some(pending) = self.node(to).requests.get_mut(&request) else { return Ok(()) };
        let What::Read { due, seen } = &mut pending.what else { return Ok(()) };
        let majority = pending.preference.reads().primaries().len() / 2 + 1;
        if pending.answered.len() == majority {
            return Ok(());
        }
        pending.answered.extend(by);
        seen.extend(writes_in(&held));
        if pending.answered.len() == majority {
            let missed: Vec<&WriteNumber> = due.difference(seen).collect();
            let (epoch, by) = (pending.epoch, &pending.answered);
            ensure!(missed.is_empty(), "a read of epoch {epoch} from {by:?} misses {missed:?}");
        }
        Ok(())
    }

    /// Whether the write has lost fewer copies than its quorum had.
    pub(super) fn survives(&self, write: WriteNumber) -> bool {
        self.lost_copies_of(write) < self.acknowledged[&write].copies
    }

    /// The number of lost directories that ever stored the write.
    pub(super) fn lost_copies_of(&self, write: WriteNumber) -> usize {
        self.holders_ever[&write].intersection(&self.lost).count()
    }
}
