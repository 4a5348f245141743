//! Keeps the proposers of different regions from competing.
//!
//! A proposer near the client saves one round trip of three. But a contest between distant proposers takes seconds. So a
//! key is *contended* for a while after another region has begun a round for it, or after a conflict. The commands for
//! such a key go to its first primary, where all regions share one queue.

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
use crate::services::coordinator::route::outcome_unknown;
use crate::services::coordinator::{Coordinator, Request};

const CONTENDED_FOR: Duration = Duration::from_secs(10);
/// Keys share this many slots. A key that loses its slot may cause one more conflict.
const SLOTS: u64 = 4096;

/// The last contended key of each slot, and the time of its conflict.
#[derive(Default)]
pub(super) struct ContendedKeys(BTreeMap<u64, (Token, Instant)>);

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
    pub(crate) fn note_proposer(&self, peer: NodeId, key: &ObjectKey) {
        if !self.cluster.distance_to(peer).is_zero() {
            self.proposer.note_contended(key);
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
        self.0.insert(key.0 % SLOTS, (key, now));
    }

    pub fn contains(&self, key: Token, now: Instant) -> bool {
        self.0.get(&(key.0 % SLOTS)).is_some_and(|(last, since)| *last == key && now < *since + CONTENDED_FOR)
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
        assert!(!keys.contains(Token(7), now + CONTENDED_FOR));
    }
}
