//! Chooses the proposer of a command, by the rules for conditional writes ([`starling_core::write_routing`]).
//!
//! A second proposer is safe, so a silent primary gets very little time. That is why a stopped node causes no long pause.

use std::sync::Arc;
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_core::strict::Attempt;
use starling_core::write_routing::{Action, Answer, Coordinator as Target, Event, RoutingPlan, WriteRouting};
use starling_proto::data::RequestError;
use starling_proto::hello::Class;
use starling_proto::peer::PeerClient;
use starling_proto::strict::{Command, Decided, Propose};

use super::majority;
use crate::cluster::link::time_to_send;
use crate::services::coordinator::route::{Forwarded, attempt_of, attempt_of_primary, outcome_unknown};
use crate::services::coordinator::{Coordinator, Request};

const MIN_PATIENCE: Duration = Duration::from_millis(100);

/// A forwarded command takes three round trips, and may wait for two more of an earlier round.
const ROUND_TRIPS: u32 = 5;

impl Coordinator {
    pub(super) async fn route_command(
        self: &Arc<Self>,
        request: &Request,
        mut propose: Propose,
    ) -> Result<Decided, RequestError> {
        let mut routing = WriteRouting::default();
        let mut target = routing.begin(&self.proposer_plan(request, &propose), request.time_left());
        loop {
            let (event, result) = match target {
                Target::ThisNode => attempt_of(self.propose(request.clone(), propose.clone()).await),
                Target::Primary { node, patience } => {
                    Box::pin(self.propose_at(node, patience, request, propose.clone())).await
                }
            };
            match (routing.step(event, request.time_left()), &mut propose.command) {
                (Action::Try(next), Command::Write(write)) if routing.may_be_done() => {
                    (target, write.attempt) = (next, Attempt::Retry);
                }
                (Action::Try(next), _) => target = next,
                (Action::Answer(Answer::Unknown), Command::Write(_)) => {
                    return Err(outcome_unknown(majority(&request.ring, &propose.key)));
                }
                (Action::Answer(_), _) => return result,
            }
        }
    }

    fn proposer_plan(&self, request: &Request, Propose { key, command }: &Propose) -> RoutingPlan {
        let nodes = request.ring.read().primaries_of(key);
        let own_place = nodes.iter().position(|node| *node == self.cluster.id());
        // The sender of a retry has already waited for another primary.
        let is_retry = command.as_write().is_some_and(|write| write.attempt == Attempt::Retry);
        if own_place.is_some_and(|place| place == 0 || is_retry) {
            return RoutingPlan::forwarded_here();
        }
        let mut primaries = self.other_primaries(&nodes);
        primaries.iter_mut().for_each(|primary| primary.is_available = self.is_responsive(primary.node));
        RoutingPlan { primaries, own_place, is_conditional: true, replica_timeout: self.cluster.config.replica_timeout }
    }

    async fn propose_at(
        &self,
        to: NodeId,
        longest: Duration,
        request: &Request,
        propose: Propose,
    ) -> (Event, Result<Decided, RequestError>) {
        let bytes = propose.command.as_write().map_or(0, |write| write.size());
        let _admitted = match self.admission.admit(bytes) {
            Ok(admitted) => admitted,
            Err(overloaded) => return (Event::NothingDone, Err(overloaded)),
        };
        let link = self.cluster.links.get(to, Class::Peer);
        let usual = link.map_or(Duration::ZERO, |link| link.slow_after() + ROUND_TRIPS * link.writes.latency.mean());
        let patience = (usual.max(MIN_PATIENCE) + time_to_send(bytes)).min(longest);
        let call =
            |client: Arc<PeerClient>, context| async move { client.strict_propose(context, propose.into()).await };
        match attempt_of_primary(to, self.call_primary(to, patience, request, Forwarded::One, call).await) {
            // A primary that cannot reach a majority is of no more use than a silent primary.
            (Event::Silent | Event::Unknown, failed) => {
                self.proposer.note_late(to);
                (Event::Silent, failed)
            }
            (_, failed @ Err(RequestError::ReadQuorumNotMet { .. })) => (Event::Refused, failed),
            attempt => attempt,
        }
    }
}
