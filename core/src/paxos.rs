//! Paxos: the members choose each entry of the layout log exactly once (R15).
//!
//! Each entry has its own instance of single-decree Paxos (Lamport, "Paxos Made Simple", 2001, section 2.2). There is
//! no leader: any node that wants to change the cluster proposes. The acceptors follow from the log so far
//! ([`crate::ring::Ring::acceptors`]).
//!
//! 1. **Prepare.** A [`Proposer`] sends a [`Ballot`] to all acceptors. An acceptor promises to take part in no earlier
//!    ballot, and returns the value that it accepted last ([`Vote::promise`]).
//! 2. **Accept.** With promises from a majority, the proposer continues with the value of the highest ballot among
//!    them, or with its own value if there is none. An acceptor accepts the value unless it has promised a later ballot
//!    ([`Vote::accept`]).
//! 3. **Chosen.** A value that a majority has accepted is chosen for good: every later proposer meets an acceptor that
//!    knows the value, and proposes that value. So one operator's commit can end up applying another operator's plan,
//!    and the commit then says so.
//!
//! An acceptor makes its [`Vote`] durable before it replies. An acceptor that has lost its vote must not reply again,
//! since a majority relies on its promises. The caller ensures this: only the registered directory of a member votes,
//! and a copied directory is retired (R3).
//!
//! Two proposers can overtake each other again and again. So a proposer that is overtaken waits for a random time,
//! longer each time ([`Action::BackOff`]).
//!
//! # Without a majority
//!
//! If a majority of the acceptors is lost for good, nothing can be chosen. Then the survivors can choose a value that
//! excludes the lost members ([`Exclusion`]). Such a *forced* ballot differs from a regular one:
//!
//! - It needs all survivors instead of a majority, and is higher than every regular ballot.
//! - An acceptor that has promised a forced ballot takes part in no regular ballot any more. An acceptor that has
//!   accepted a forced value adopts no other value ([`Vote::may_adopt`]). So once a forced value is chosen, no survivor
//!   follows a value that the excluded members choose among themselves.
//! - If two forced values can both be adopted, the later value excludes a member that agreed to the earlier value. A
//!   proposer may find an earlier forced value that was possibly chosen and that excludes more members than its own
//!   value. The proposer then gives up and reports the earlier value, whose ballot has to be completed first
//!   ([`Action::Bound`]).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::fault::{self, Fault};
use crate::ids::NodeId;

/// The number of a proposal. The proposer's id and a nonce make it unique. A node that proposes again draws a new
/// nonce.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    pub round: u64,
    pub proposer: NodeId,
    pub nonce: u64,
}

impl Ballot {
    /// Ballots from this round on are forced, and higher than all regular ones.
    const FORCED: u64 = 1 << 63;

    /// Whether the ballot needs all survivors instead of a majority.
    pub fn is_forced(&self) -> bool {
        self.round >= Ballot::FORCED
    }
}

/// A value that may exclude members.
pub trait Exclusion {
    /// The excluded members, whose data is lost; none for a regular value, which needs a majority.
    fn excluded(&self) -> Option<&BTreeSet<NodeId>>;
}

/// What one acceptor has promised and accepted for one entry. The default value describes an acceptor that was not
/// asked yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote<V> {
    promised: Option<Ballot>,
    accepted: Option<(Ballot, V)>,
}

/// The acceptor has promised a later ballot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("a later proposal, of round {}, has overtaken this one", promised.round)]
pub struct Overtaken {
    pub promised: Ballot,
}

impl<V> Default for Vote<V> {
    fn default() -> Vote<V> {
        Vote { promised: None, accepted: None }
    }
}

impl<V: Clone> Vote<V> {
    /// Promises to take part in no earlier ballot, and returns the value that was accepted last. The vote has to be
    /// durable before the reply is sent.
    ///
    /// # Errors
    /// [`Overtaken`], with nothing changed.
    pub fn promise(&mut self, ballot: Ballot) -> Result<Option<(Ballot, V)>, Overtaken> {
        self.check_not_overtaken(ballot)?;
        if !fault::is_on(Fault::ForgetfulAcceptor) {
            self.promised = Some(ballot);
        }
        Ok(self.accepted.clone())
    }

    /// Accepts the value. The vote has to be durable before the reply is sent.
    ///
    /// # Errors
    /// [`Overtaken`], with nothing changed.
    pub fn accept(&mut self, ballot: Ballot, value: V) -> Result<(), Overtaken> {
        self.check_not_overtaken(ballot)?;
        self.promised = Some(ballot);
        self.accepted = Some((ballot, value));
        Ok(())
    }

    fn check_not_overtaken(&self, ballot: Ballot) -> Result<(), Overtaken> {
        match self.promised.filter(|promised| *promised > ballot) {
            Some(promised) => Err(Overtaken { promised }),
            None => Ok(()),
        }
    }

    /// The value that was accepted last. It may have been chosen.
    pub fn accepted(&self) -> Option<&V> {
        self.accepted.as_ref().map(|(_, value)| value)
    }

    /// Whether this acceptor may adopt a value that is reported as chosen. `adopted_by` is a member that has already
    /// adopted the value, if one is known. An acceptor that has accepted a forced value adopts no other value, with one
    /// exception: if the forced value needs the agreement of `adopted_by`, the forced value was not chosen and never
    /// will be.
    pub fn may_adopt(&self, value: &V, adopted_by: Option<NodeId>) -> bool
    where
        V: PartialEq + Exclusion,
    {
        let Some((_, forced)) = self.accepted.as_ref().filter(|(ballot, _)| ballot.is_forced()) else { return true };
        let needs = |node: NodeId| forced.excluded().is_some_and(|out| !out.contains(&node));
        forced == value || adopted_by.is_some_and(needs)
    }

    /// Whether this acceptor has promised a forced ballot.
    pub fn is_bound_by_force(&self) -> bool {
        self.promised.is_some_and(|promised| promised.is_forced())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<V> {
    Promised {
        by: NodeId,
        ballot: Ballot,
        accepted: Option<(Ballot, V)>,
    },
    Accepted {
        by: NodeId,
        ballot: Ballot,
    },
    Overtaken {
        ballot: Ballot,
        promised: Ballot,
    },
    /// The caller has waited long enough, for replies or after [`Action::BackOff`].
    Tick,
}

/// Messages go to all acceptors. They may be lost or repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action<V> {
    Prepare {
        ballot: Ballot,
    },
    Accept {
        ballot: Ballot,
        value: V,
    },
    /// Another proposer is active. Wait for a random time, then send [`Event::Tick`].
    BackOff,
    /// This value is chosen. A proposer ends with either this action or [`Action::Bound`], exactly once.
    Chosen(V),
    /// The proposer has given up in favour of this forced value, which may have been chosen and excludes more members
    /// than the proposer's value.
    Bound(V),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase<V> {
    Preparing(BTreeMap<NodeId, Option<(Ballot, V)>>),
    Accepting(V, BTreeSet<NodeId>),
    BackedOff,
    Done,
}

/// Drives one proposal until some value is chosen.
#[derive(Debug, Clone)]
pub struct Proposer<V> {
    acceptors: BTreeSet<NodeId>,
    /// How many acceptors have to agree.
    needed: usize,
    own: V,
    ballot: Ballot,
    phase: Phase<V>,
}

impl<V: Clone + Exclusion> Proposer<V> {
    /// Needs a majority of the acceptors, or all of them if the value excludes members. `nonce` is random.
    pub fn start(node: NodeId, nonce: u64, acceptors: BTreeSet<NodeId>, value: V) -> (Proposer<V>, Vec<Action<V>>) {
        let (needed, round) = match value.excluded() {
            None => (acceptors.len() / 2 + 1, 1),
            Some(_) => (acceptors.len(), Ballot::FORCED),
        };
        let ballot = Ballot { round, proposer: node, nonce };
        let phase = Phase::Preparing(BTreeMap::new());
        (Proposer { acceptors, needed, own: value, ballot, phase }, vec![Action::Prepare { ballot }])
    }

    pub fn step(&mut self, event: Event<V>) -> Vec<Action<V>> {
        match event {
            Event::Promised { by, ballot, accepted } if ballot == self.ballot => self.promised(by, accepted),
            Event::Accepted { by, ballot } if ballot == self.ballot => self.accepted(by),
            Event::Overtaken { ballot, promised } if ballot == self.ballot => self.overtaken(promised),
            Event::Tick => self.next_round(),
            // These are replies to an earlier ballot.
            Event::Promised { .. } | Event::Accepted { .. } | Event::Overtaken { .. } => Vec::new(),
        }
    }

    pub fn is_done(&self) -> bool {
        matches!(self.phase, Phase::Done)
    }

    /// How many acceptors have replied in this phase, and how many are needed.
    pub fn progress(&self) -> (usize, usize) {
        let answered = match &self.phase {
            Phase::Preparing(promises) => promises.len(),
            Phase::Accepting(_, accepted) => accepted.len(),
            Phase::BackedOff => 0,
            Phase::Done => self.needed,
        };
        (answered, self.needed)
    }

    fn promised(&mut self, by: NodeId, accepted: Option<(Ballot, V)>) -> Vec<Action<V>> {
        let Phase::Preparing(promises) = &mut self.phase else { return Vec::new() };
        if self.acceptors.contains(&by) {
            promises.insert(by, accepted);
        }
        if promises.len() < self.needed {
            return Vec::new();
        }
        let value = match self.own.excluded() {
            None => promises.values().flatten().max_by_key(|(ballot, _)| *ballot).map(|(_, value)| value.clone()),
            Some(excluded) => match latest_forced_without(excluded, promises) {
                Some(found) if found.excluded() != Some(excluded) => {
                    let bound = Action::Bound(found.clone());
                    self.phase = Phase::Done;
                    return vec![bound];
                }
                found => found.cloned(),
            },
        };
        let value = value.unwrap_or_else(|| self.own.clone());
        self.phase = Phase::Accepting(value.clone(), BTreeSet::new());
        vec![Action::Accept { ballot: self.ballot, value }]
    }

    fn accepted(&mut self, by: NodeId) -> Vec<Action<V>> {
        let Phase::Accepting(value, accepted) = &mut self.phase else { return Vec::new() };
        if self.acceptors.contains(&by) {
            accepted.insert(by);
        }
        if accepted.len() < self.needed {
            return Vec::new();
        }
        let chosen = Action::Chosen(value.clone());
        self.phase = Phase::Done;
        vec![chosen]
    }

    fn overtaken(&mut self, promised: Ballot) -> Vec<Action<V>> {
        if promised.is_forced() && !self.ballot.is_forced() {
            // This acceptor no longer takes part. The others may still be a majority.
            return Vec::new();
        }
        match self.phase {
            Phase::Preparing(_) | Phase::Accepting(..) => {
                // The next round has to be higher than the ballot that overtook this one.
                self.ballot.round = promised.round.max(self.ballot.round);
                self.phase = Phase::BackedOff;
                vec![Action::BackOff]
            }
            Phase::BackedOff | Phase::Done => Vec::new(),
        }
    }

    fn next_round(&mut self) -> Vec<Action<V>> {
        if self.is_done() {
            return Vec::new();
        }
        self.ballot.round += 1;
        self.phase = Phase::Preparing(BTreeMap::new());
        vec![Action::Prepare { ballot: self.ballot }]
    }
}

/// The latest forced value among the promises that excludes at least the members in `excluded` and may have been
/// chosen. That is possible only if every member that it needs was asked and has accepted this value or a later value.
/// Any other forced value needs a member that is now excluded.
fn latest_forced_without<'a, V: Exclusion>(
    excluded: &BTreeSet<NodeId>,
    promises: &'a BTreeMap<NodeId, Option<(Ballot, V)>>,
) -> Option<&'a V> {
    let may_be_chosen = |ballot: &Ballot, out: &BTreeSet<NodeId>| {
        let mut needed = promises.iter().filter(|(node, _)| !out.contains(node));
        needed.all(|(_, accepted)| accepted.as_ref().is_some_and(|(later, _)| later >= ballot))
    };
    let found = promises.values().flatten().filter(|(ballot, value)| {
        value.excluded().is_some_and(|out| out.is_superset(excluded) && may_be_chosen(ballot, out))
    });
    found.max_by_key(|(ballot, _)| *ballot).map(|(_, value)| value)
}
