//! What the witness knows about the rounds of one strict key.

use std::collections::{BTreeMap, BTreeSet};

use starling_core::object::Object;
use starling_core::strict::Ballot;

#[derive(Default)]
pub struct Rounds {
    pub proposals: BTreeMap<Ballot, Proposal>,
    /// For each proposer and ballot: the acceptors that have sent a promise, each with the ballot that it held.
    pub promises: BTreeMap<(usize, Ballot), BTreeMap<usize, Ballot>>,
    /// The highest ballot that each node has promised to a peer, or has removed as a tombstone. It is lost with the disk.
    pub floors: BTreeMap<usize, Ballot>,
    /// The highest tombstone that any node has removed. A missing record stands for this ballot.
    pub collected: Ballot,
}

#[derive(Default)]
pub struct Proposal {
    pub object: Object,
    /// The primaries in each layout that is written in the ballot's epoch.
    pub layouts: Vec<Vec<usize>>,
    /// The proposer, and the highest earlier ballot that it can have seen.
    pub origin: Option<(usize, Ballot)>,
    /// The nodes that have synced the object, as acceptors or as a copy.
    pub holders: BTreeSet<usize>,
    pub acceptors: BTreeSet<usize>,
    /// The proposer, if it may have accepted the proposal unseen: in one batch with a higher proposal.
    pub hidden_acceptor: Option<usize>,
}

impl Rounds {
    /// The highest chosen ballot among some proposals.
    pub fn last_chosen(&self, counts: impl Fn(&Proposal) -> bool) -> Ballot {
        let last = self.proposals.iter().rfind(|(_, proposal)| counts(proposal) && proposal.is_chosen());
        last.map(|(ballot, _)| *ballot).unwrap_or_default()
    }

    pub fn may_be_chosen(&self, ballot: Ballot) -> bool {
        self.proposals.get(&ballot).is_some_and(|proposal| {
            proposal.is_majority(|node| proposal.acceptors.contains(&node) || proposal.hidden_acceptor == Some(node))
        })
    }

    /// Whether a state with the ballot `seen` is older than `required`.
    pub fn misses(&self, seen: Ballot, required: Ballot) -> bool {
        seen.max(self.collected) < required
    }

    /// A proposal above `chosen` whose proposer has only seen older states.
    pub fn proposal_ignoring(&self, chosen: Ballot) -> Option<Ballot> {
        let mut later = self.proposals.range(chosen.plus(1)..);
        let ignores = |proposal: &Proposal| proposal.origin.is_some_and(|(_, seen)| self.misses(seen, chosen));
        later.find(|(_, proposal)| ignores(proposal)).map(|(ballot, _)| *ballot)
    }

    /// The highest ballot below `limit` whose proposal meets a condition.
    pub fn last_below(&self, limit: Ballot, counts: impl Fn(&Proposal) -> bool) -> Ballot {
        let last = self.proposals.range(..limit).rfind(|(_, proposal)| counts(proposal));
        last.map(|(ballot, _)| *ballot).unwrap_or_default()
    }

    /// The highest ballot that a node has promised, proposed or stored.
    pub fn last_known_to(&self, node: usize) -> Ballot {
        let knows =
            |it: &Proposal| it.holders.contains(&node) || it.origin.is_some_and(|(proposer, _)| proposer == node);
        let last = self.proposals.iter().rfind(|(_, proposal)| knows(proposal));
        last.map(|(ballot, _)| *ballot).unwrap_or_default().max(self.floor(node))
    }

    pub fn floor(&self, node: usize) -> Ballot {
        self.floors.get(&node).copied().unwrap_or_default()
    }

    pub fn raise_floor(&mut self, node: usize, ballot: Ballot) {
        self.floors.insert(node, self.floor(node).max(ballot));
    }
}

impl Proposal {
    pub fn is_chosen(&self) -> bool {
        self.is_majority(|node| self.acceptors.contains(&node))
    }

    pub fn is_majority(&self, counts: impl Fn(usize) -> bool) -> bool {
        self.layouts.iter().all(|layout| layout.iter().filter(|node| counts(**node)).count() * 2 > layout.len())
    }
}
