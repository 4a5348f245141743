//! The proposer: what the replies of the acceptors prove. All replies of a round or a read come from one epoch (R23).

use super::{Ballot, Declined, Held};
use crate::fault::{self, Fault};
use crate::ids::NodeId;
use crate::object::Object;
use crate::preference::Primaries;

/// The replies to one message. Each acceptor is asked at most once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Poll<T> {
    /// The poll needs a majority of each of these lists.
    layouts: Vec<Vec<NodeId>>,
    replies: Vec<(NodeId, Result<T, Declined>)>,
}

/// The replies to a prepare or a read.
pub type Survey = Poll<Held>;

impl<T> Poll<T> {
    /// A phase of a round. It needs a majority of the primaries in each layout that is written.
    pub fn of_round(primaries: &Primaries) -> Poll<T> {
        let written = primaries.written();
        let skipped = if fault::is_on(Fault::MajorityInOneLayout) { written.len() - 1 } else { 0 };
        Poll { layouts: written[skipped..].to_vec(), replies: Vec::new() }
    }

    pub fn note(&mut self, by: NodeId, reply: Result<T, Declined>) {
        self.replies.push((by, reply));
    }

    pub fn replies(&self) -> &[(NodeId, Result<T, Declined>)] {
        &self.replies
    }

    pub fn declined(&self) -> impl Iterator<Item = Declined> {
        self.replies.iter().filter_map(|(_, reply)| reply.as_ref().err().copied())
    }

    pub fn is_won(&self) -> bool {
        self.would_be_won_with(&[])
    }

    /// Whether the poll is won if these acceptors agree too.
    pub fn would_be_won_with(&self, pending: &[NodeId]) -> bool {
        self.is_majority(|node| self.reply_of(node).map_or(pending.contains(&node), Result::is_ok))
    }

    /// Whether further replies are not worth waiting for. A round that was overtaken could still win, but it might wait for
    /// a dead node, while a new round needs no such wait.
    pub fn is_lost(&self) -> bool {
        let is_outdated = |declined| matches!(declined, Declined::Overtaken(_) | Declined::Collected(_));
        self.declined().any(is_outdated) || !self.is_majority(|node| self.reply_of(node).is_none_or(Result::is_ok))
    }

    fn reply_of(&self, node: NodeId) -> Option<&Result<T, Declined>> {
        self.replies.iter().find(|(by, _)| *by == node).map(|(_, reply)| reply)
    }

    fn is_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.layouts.iter().all(|layout| layout.iter().filter(|node| counts(**node)).count() >= majority_of(layout))
    }
}

impl Survey {
    /// A read. Every chosen state is on a majority of the layout that reads use.
    pub fn of_read(primaries: &Primaries) -> Survey {
        Survey::of_read_from(primaries.read().to_vec())
    }

    /// A read from these primaries of the layout that reads use.
    pub fn of_read_from(primaries: Vec<NodeId>) -> Survey {
        Poll { layouts: vec![primaries], replies: Vec::new() }
    }

    /// The state with the highest ballot, once a majority has replied. `known` is the object that the replies leave out.
    pub fn highest<'a>(&'a self, known: &'a Object) -> Option<&'a Object> {
        let highest = self.held().max_by_key(|held| held.ballot).filter(|_| self.is_won())?;
        Some(highest.object.as_ref().unwrap_or(known))
    }

    /// The answer of a read that needs no write-back: the highest state, if enough votes prove that it is chosen (R25).
    ///
    /// A higher prepare shows that a write may be half done. Linearizability would let that write take effect at any later
    /// time. But its client may be reading to learn the outcome, so a write-back decides the write now.
    pub fn chosen<'a>(&'a self, known: &'a Object) -> Option<&'a Object> {
        let highest = self.highest(known)?;
        let ballot = Ballot::of(highest);
        if fault::is_on(Fault::CountCopyAsVote) && self.held().all(|held| held.ballot == ballot) {
            return Some(highest);
        }
        (self.proves(highest) && !self.shows_half_done_write()).then_some(highest)
    }

    /// Whether an acceptor has promised a ballot above all states in the replies. Once a majority has replied, only a round
    /// can answer such a read, because the other acceptors are too few to prove a higher state.
    pub fn shows_half_done_write(&self) -> bool {
        self.held().map(|held| held.prepared).max() > self.held().map(|held| held.ballot).max()
    }

    /// Whether the votes in the replies prove that a state is chosen.
    pub fn proves(&self, state: &Object) -> bool {
        let ballot = Ballot::of(state);
        let votes = || self.held().filter_map(|held| held.vote).filter(|vote| vote.ballot == ballot);
        state.is_unwritten() || votes().any(|vote| votes().count() >= vote.needed)
    }

    fn held(&self) -> impl Iterator<Item = &Held> {
        self.replies.iter().filter_map(|(_, reply)| reply.as_ref().ok())
    }
}

pub(super) fn majority_of(primaries: &[NodeId]) -> usize {
    primaries.len() / 2 + 1
}
