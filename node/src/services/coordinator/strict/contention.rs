//! Keeps the proposers of different regions from competing.
//!
//! A proposer near the client saves one round trip of three. But a contest between distant proposers takes seconds. So a
//! key is *contended* for a while after another region has written it, or after a conflict. The commands for such a key
//! go to its first primary, where all regions share one queue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::ids::NodeId;
use starling_core::ring::Phase;
use starling_core::strict::Attempt;
use starling_core::token::Token;
use starling_core::write_routing::Event;
use starling_proto::data::RequestError;
use starling_proto::strict::{Decided, Decision, Propose};

use super::batch::{IfOvertaken, needs_output};
use super::majority;
use super::route::Route;
use crate::services::coordinator::route::outcome_unknown;
use crate::services::coordinator::{Coordinator, Request};

const CONTENDED_FOR: Duration = Duration::from_secs(10);
/// Keys share this many slots. A key that loses its slot may cause one more conflict.
const SLOTS: u64 = 4096;

/// The last contended key of each slot, and the time of its conflict.
#[derive(Default)]
pub(super) struct ContendedKeys(BTreeMap<u64, (Token, Instant)>);

impl Coordinator {
    /// Decides a command that was routed to this node.
    ///
    /// # Errors
    /// [`RequestError::WriteOutcomeUnknown`] if a write may have been accepted. After any other error, nothing was done.
    pub(crate) async fn propose(self: &Arc<Self>, request: Request, propose: Propose) -> Result<Decided, RequestError> {
        let first = request.ring.read().primaries_of(&propose.key)[0];
        // A large output exists only at the proposer that has applied the write.
        if !self.prefers_nearby(&request, first) || !self.is_responsive(first) || needs_output(&propose.command) {
            return self.propose_here(request, propose, IfOvertaken::Repeat).await;
        }
        Box::pin(self.propose_unless_contended(first, request, Route::new(propose.key, propose.command))).await
    }

    /// Never during a ring change, when two nodes could take each other for the first primary.
    pub(super) fn prefers_nearby(&self, request: &Request, first: NodeId) -> bool {
        request.ring.phase() == Phase::Settled && !self.cluster.distance_to(first).is_zero()
    }

    async fn propose_unless_contended(
        self: &Arc<Self>,
        first: NodeId,
        request: Request,
        mut route: Route,
    ) -> Result<Decided, RequestError> {
        if !self.proposer.is_contended(&route.propose.key) {
            match self.propose_here(request.clone(), route.propose.clone(), IfOvertaken::Fail).await {
                result if request.time_left().is_zero() => return result,
                Err(RequestError::WriteOutcomeUnknown { .. }) => route.note_doubt(Attempt::Proposed),
                Err(RequestError::ReadQuorumNotMet { .. }) => {}
                result => return result,
            }
        }
        let (event, mut result) =
            self.propose_at(first, request.time_left() / 2, &request, route.propose.clone()).await;
        if event == Event::Silent {
            route.note_doubt(Attempt::Retry);
        }
        if matches!(event, Event::Silent | Event::Refused) {
            result = self.propose_here(request.clone(), route.propose.clone(), IfOvertaken::Repeat).await;
        }
        match &mut result {
            _ if !route.is_in_doubt => {}
            Ok(Decided { decision: Decision::Blocked { was_proposed, .. }, .. }) if event != Event::Silent => {
                *was_proposed = true;
            }
            // The command may still be carried out, and neither a blocked answer nor an error would say so.
            Ok(Decided { decision: Decision::Blocked { .. }, .. }) | Err(_) => {
                return Err(outcome_unknown(majority(&request.ring, &route.propose.key)));
            }
            Ok(_) => {}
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
