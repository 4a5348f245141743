//! Keeps the proposers of different regions from competing.
//!
//! A proposer near the client saves one round trip of three. But a contest between distant proposers takes seconds. So a
//! key is *contended* for a while after another region has begun a round for it, or after a conflict. The commands for
//! such a key go to its first primary, where all regions share one queue.
//!
//! The first primary's round for this node's own command is no sign of contention. Otherwise a key would never return to
//! the region of its only writer. Overlapping commands do count, because a nearby round would overtake the earlier command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::ring::Phase;
use starling_core::strict::Attempt;
use starling_core::token::Token;
use starling_core::write_routing::Event;
use starling_proto::data::RequestError;
use starling_proto::strict::{Decided, Decision, Propose};

use super::batch::{IfOvertaken, needs_output};
use super::majority;
use super::route::{Route, is_retry};
use crate::runtime::lock;
use crate::services::coordinator::route::outcome_unknown;
use crate::services::coordinator::{Coordinator, Request};

const CONTENDED_FOR: Duration = Duration::from_secs(10);
/// Keys share this many slots. A key that loses its slot may cause one more conflict.
const SLOTS: u64 = 4096;

/// The last contended key of each slot.
#[derive(Default)]
pub(super) struct ContendedKeys(BTreeMap<u64, Contention>);

struct Contention {
    key: Token,
    contended_at: Instant,
    /// Whether this node has forwarded a command, and has seen neither the proposer's accept nor its answer.
    expects_round: bool,
}

/// A message from which an acceptor learns that a peer works on a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProposerMessage {
    /// A transaction blocks a command of the peer.
    Blocked,
    Prepare,
    Accept,
}

impl Coordinator {
    /// Decides a command that a peer has routed to this node.
    ///
    /// # Errors
    /// [`RequestError::WriteOutcomeUnknown`] if a write may have been accepted. After any other error, nothing was done.
    pub(crate) async fn propose(self: &Arc<Self>, request: Request, propose: Propose) -> Result<Decided, RequestError> {
        let Some(first) = self.distant_first_primary(&request, &propose) else {
            return self.propose_here(request, propose, IfOvertaken::Repeat).await;
        };
        let mut route = Route::new(propose.key, propose.command);
        let mut decided = Box::pin(self.propose_unless_contended(first, &request, &mut route)).await?;
        if let Decision::Blocked { was_proposed, .. } = &mut decided.decision {
            // A blocked answer cannot tell the peer that the command may still be carried out.
            if route.has_unanswered_copy {
                return Err(outcome_unknown(majority(&request.ring, &route.propose.key)));
            }
            *was_proposed |= route.is_in_doubt;
        }
        Ok(decided)
    }

    /// Like [`Coordinator::propose`], for a command that this node routes itself. Records in `route` whether the
    /// command may still take effect.
    pub(super) async fn propose_own(
        self: &Arc<Self>,
        request: &Request,
        route: &mut Route,
    ) -> Result<Decided, RequestError> {
        match self.distant_first_primary(request, &route.propose) {
            Some(first) => Box::pin(self.propose_unless_contended(first, request, route)).await,
            None => self.propose_here(request.clone(), route.propose.clone(), IfOvertaken::Repeat).await,
        }
    }

    /// Notes that a peer runs a round for the key, or waits for its turn.
    pub(crate) fn note_proposer(&self, peer: NodeId, key: &ObjectKey, message: ProposerMessage) {
        if !self.cluster.distance_to(peer).is_zero() {
            lock(&self.proposer.contended).note_message(Token::of(key), message, Instant::now());
        }
    }

    /// Whether the key's acceptors are distant, and likely to disagree.
    pub(super) fn needs_all_acceptors(&self, request: &Request, key: &ObjectKey) -> bool {
        (self.proposer.is_contended(key) || request.ring.phase() != Phase::Settled)
            && !self.trip_to_majority(request, key).is_zero()
    }

    /// Never during a ring change, when two nodes could take each other for the first primary.
    pub(super) fn prefers_nearby(&self, request: &Request, first: NodeId) -> bool {
        request.ring.phase() == Phase::Settled && !self.cluster.distance_to(first).is_zero()
    }

    /// The node that gets the command if its key is contended. None if this node proposes the command in any case.
    fn distant_first_primary(&self, request: &Request, propose: &Propose) -> Option<NodeId> {
        let first = request.ring.read().primaries_of(&propose.key)[0];
        // A large output exists only at the proposer that has applied the write. The route of a retry has already passed
        // the first primary.
        let may_move = !needs_output(&propose.command) && !is_retry(&propose.command);
        (may_move && self.prefers_nearby(request, first) && self.is_responsive(first)).then_some(first)
    }

    async fn propose_unless_contended(
        self: &Arc<Self>,
        first: NodeId,
        request: &Request,
        route: &mut Route,
    ) -> Result<Decided, RequestError> {
        if !self.proposer.is_contended(&route.propose.key) {
            match self.propose_here(request.clone(), route.propose.clone(), IfOvertaken::Fail).await {
                result if request.time_left().is_zero() => return result,
                Err(RequestError::WriteOutcomeUnknown { .. }) => route.note_doubt(Attempt::Proposed),
                Err(RequestError::ReadQuorumNotMet { .. }) => {}
                result => return result,
            }
        }
        let (event, mut result) = self.propose_at(first, request.time_left() / 2, request, route).await;
        if event == Event::Silent {
            route.note_doubt(Attempt::Retry);
        }
        if matches!(event, Event::Silent | Event::Refused) {
            result = self.propose_here(request.clone(), route.propose.clone(), IfOvertaken::Repeat).await;
        }
        if route.is_in_doubt && result.is_err() {
            return Err(outcome_unknown(majority(&request.ring, &route.propose.key)));
        }
        result
    }
}

impl ContendedKeys {
    pub fn note(&mut self, key: Token, now: Instant) {
        let expects_round = self.get_mut(key).is_some_and(|known| known.expects_round);
        self.0.insert(key.0 % SLOTS, Contention { key, contended_at: now, expects_round });
    }

    pub fn contains(&self, key: Token, now: Instant) -> bool {
        self.0.get(&(key.0 % SLOTS)).is_some_and(|known| known.key == key && now < known.contended_at + CONTENDED_FOR)
    }

    /// Notes that this node sends a command to a distant proposer.
    pub fn begin_forward(&mut self, key: Token, now: Instant) {
        if self.contains(key, now)
            && let Some(known) = self.get_mut(key)
            && std::mem::replace(&mut known.expects_round, true)
        {
            known.contended_at = now;
        }
    }

    /// Stops expecting a round. A read or a failed condition may be answered without one.
    pub fn end_forward(&mut self, key: Token) {
        if let Some(known) = self.get_mut(key) {
            known.expects_round = false;
        }
    }

    fn note_message(&mut self, key: Token, message: ProposerMessage, now: Instant) {
        match (message, self.get_mut(key).filter(|known| known.expects_round)) {
            (ProposerMessage::Prepare, Some(_)) => {}
            (ProposerMessage::Accept, Some(known)) => known.expects_round = false,
            (ProposerMessage::Blocked, _) | (ProposerMessage::Prepare | ProposerMessage::Accept, None) => {
                self.note(key, now);
            }
        }
    }

    fn get_mut(&mut self, key: Token) -> Option<&mut Contention> {
        self.0.get_mut(&(key.0 % SLOTS)).filter(|known| known.key == key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_key_with_a_conflict_is_contended_and_only_for_a_while() {
        let (mut keys, now) = (ContendedKeys::default(), Instant::now());
        keys.note(Token(7), now);
        assert!(keys.contains(Token(7), now) && !keys.contains(Token(7 + SLOTS), now));
        (0..2).for_each(|_| keys.begin_forward(Token(7), now + CONTENDED_FOR));
        assert!(!keys.contains(Token(7), now + CONTENDED_FOR));
    }

    #[test]
    fn only_the_round_of_a_single_forwarded_command_is_no_sign_of_contention() {
        let stays_contended = |forwards, messages: &[ProposerMessage]| {
            let (mut keys, began) = (ContendedKeys::default(), Instant::now());
            keys.note(Token(7), began);
            let later = began + CONTENDED_FOR / 2;
            (0..forwards).for_each(|_| keys.begin_forward(Token(7), later));
            messages.iter().for_each(|message| keys.note_message(Token(7), *message, later));
            keys.contains(Token(7), began + CONTENDED_FOR)
        };
        let round = [ProposerMessage::Prepare, ProposerMessage::Accept];
        assert!(!stays_contended(1, &round));
        assert!(stays_contended(0, &round) && stays_contended(2, &round));
        assert!(stays_contended(1, &round.repeat(2)) && stays_contended(1, &[ProposerMessage::Blocked]));
    }
}
