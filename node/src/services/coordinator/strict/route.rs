//! Chooses the proposer of a command, by the rules for conditional writes ([`starling_core::write_routing`]).
//!
//! A second proposer is safe, so a silent primary gets very little time. That is why a stopped node causes no long pause.
//! If a program needs its output, this node waits for a busy primary until the deadline.
//!
//! If the first primary is distant, the nearest primary proposes, unless the key is contended (`contention.rs`).

use std::sync::Arc;
use std::time::Duration;

use starling_core::distance::patience_for_live_node;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::report::Failure;
use starling_core::strict::Attempt;
use starling_core::write_routing::{Action, Coordinator as Target, Event, RoutingPlan, WriteRouting};
use starling_proto::data::RequestError;
use starling_proto::hello::Class;
use starling_proto::liveness::SILENCE;
use starling_proto::peer::PeerClient;
use starling_proto::silence::confirmed;
use starling_proto::strict::{Command, Decided, Propose};

use super::batch::{needs_output, time_parked};
use super::majority;
use crate::cluster::link::time_to_send;
use crate::services::coordinator::route::{Forwarded, attempt_of, attempt_of_primary, outcome_unknown};
use crate::services::coordinator::{Coordinator, Request};

pub(super) const MIN_PATIENCE: Duration = Duration::from_millis(100);

/// A forwarded command takes three round trips, and may wait for two more of an earlier round.
const ROUND_TRIPS: u32 = 5;
/// A distant proposer that answers pings gets this many trips to the farthest primary. That allows for a round that is
/// overtaken, and for the pause after that round.
const DISTANT_TRIPS: u32 = 16;
/// A distant proposer gets this many trips even before a short deadline, because a second proposer would only overtake it.
const LEAST_DISTANT_TRIPS: u32 = 10;

/// A retry gets only this many trips, because the proposer may be the reason for the retry. That is enough for a forward, a
/// read, and the [time that a retry is parked](time_parked).
const RETRY_TRIPS: u32 = 6;

/// The answer of a primary, or the reason why there is none.
type Answer = Result<Result<Decided, RequestError>, Failure>;

/// A command that may be sent several times.
pub(super) struct Route {
    pub propose: Propose,
    /// Whether a copy that this node has sent may have taken effect, or may still take effect.
    pub is_in_doubt: bool,
    /// Whether a copy that may write is still on its way, or at a silent primary.
    pub has_unanswered_copy: bool,
    /// True for a client's dated retry until this node has sent it once. That client has already waited, so the retry skips
    /// a nearby first primary. A distant first primary gets a short time, because the first copy is probably still running.
    is_unsent_retry: bool,
}

impl Route {
    pub fn new(key: ObjectKey, command: Command) -> Route {
        let is_unsent_retry = is_retry(&command);
        Route { propose: Propose { key, command }, is_in_doubt: false, has_unanswered_copy: false, is_unsent_retry }
    }

    pub fn note_blocked(&mut self, was_proposed: bool) {
        if was_proposed {
            self.note_doubt(Attempt::Proposed);
        }
    }

    pub fn note_doubt(&mut self, attempt: Attempt) {
        self.propose.command.note_attempt(attempt);
        self.is_in_doubt = self.propose.command.may_write();
        self.has_unanswered_copy |= self.is_in_doubt && attempt == Attempt::Retry;
    }
}

impl Coordinator {
    /// Has one proposer answer the command. The answer may be that the command is blocked.
    pub(super) async fn route_command(
        self: &Arc<Self>,
        request: &Request,
        route: &mut Route,
    ) -> Result<Decided, RequestError> {
        let mut routing = WriteRouting::default();
        let mut target = routing.begin(&self.proposer_plan(request, route), request.time_left());
        loop {
            let (event, result) = match target {
                Target::ThisNode => attempt_of(self.propose_own(request, route).await),
                Target::Primary { node, patience } => Box::pin(self.propose_at(node, patience, request, route)).await,
            };
            route.is_unsent_retry = false;
            let action = routing.step(event, request.time_left());
            if routing.may_be_done() {
                route.note_doubt(Attempt::Retry);
            }
            match action {
                Action::Try(next) => target = next,
                Action::Answer(_) if route.is_in_doubt && matches!(event, Event::NothingDone | Event::Overloaded) => {
                    return Err(outcome_unknown(majority(&request.ring, &route.propose.key)));
                }
                Action::Answer(_) => return result,
            }
        }
    }

    fn proposer_plan(&self, request: &Request, route: &Route) -> RoutingPlan {
        let mut nodes = request.ring.read().primaries_of(&route.propose.key);
        let skips_first_primary = route.is_unsent_retry && self.cluster.distance_at_most(nodes[0]).is_zero();
        if self.prefers_nearby(request, nodes[0])
            && !route.is_unsent_retry
            && !self.proposer.is_contended(&route.propose.key)
        {
            // The other primaries keep their order, so that the first primary is next if the nearest one fails.
            let cost = |place: &usize| (!self.is_responsive(nodes[*place]), self.cluster.distance_to(nodes[*place]));
            let nearest = (0..nodes.len()).min_by_key(cost).unwrap_or_default();
            nodes[..=nearest].rotate_right(1);
        }
        let own_place = nodes.iter().position(|node| *node == self.cluster.id());
        if own_place.is_some_and(|place| place == 0 || skips_first_primary) {
            return RoutingPlan::forwarded_here();
        }
        let mut primaries = self.other_primaries(&nodes);
        primaries.iter_mut().for_each(|primary| primary.is_available = self.is_responsive(primary.node));
        RoutingPlan { primaries, own_place, is_conditional: true, replica_timeout: self.cluster.config.replica_timeout }
    }

    pub(super) async fn propose_at(
        &self,
        to: NodeId,
        longest: Duration,
        request: &Request,
        route: &Route,
    ) -> (Event, Result<Decided, RequestError>) {
        let propose = route.propose.clone();
        let _admitted = match self.admit_command(&propose.command) {
            Ok(admitted) => admitted,
            Err(overloaded) => return (Event::NothingDone, Err(overloaded)),
        };
        // The command may wait for a transaction of any region. A node that has just started has confirmed no distance yet.
        let primaries = request.ring.read().primaries_of(&propose.key);
        let trip = primaries.iter().map(|node| self.cluster.distance_at_most(*node)).max().unwrap_or_default();
        let answer = if needs_output(&propose.command) {
            self.propose_while_alive(to, longest, request, propose).await
        } else if !trip.is_zero() {
            let patience = self.distant_patience_for(to, route, trip).min(longest.max(LEAST_DISTANT_TRIPS * trip));
            let patience = patience_for_live_node(patience, trip, request.time_left());
            self.propose_across_regions(to, patience, request, propose).await
        } else {
            self.propose_within(to, self.patience_for(to, &propose.command).min(longest), request, propose).await
        };
        match attempt_of_primary(to, answer) {
            // A primary that cannot reach a majority is of no more use than a silent primary.
            (Event::Silent | Event::Unknown, failed) => {
                // A retry waits too briefly to show that a distant primary is late. Only an unanswered ping shows that.
                if !route.is_unsent_retry || trip.is_zero() {
                    self.note_late(to);
                }
                (Event::Silent, failed)
            }
            (_, failed @ Err(RequestError::ReadQuorumNotMet { .. })) => (Event::Refused, failed),
            attempt => attempt,
        }
    }

    fn patience_for(&self, primary: NodeId, command: &Command) -> Duration {
        let link = self.cluster.links.get(primary, Class::Peer);
        let usual = link.map_or(Duration::ZERO, |link| link.slow_after() + ROUND_TRIPS * link.writes.latency.mean());
        let parked = command.as_step().map_or(Duration::ZERO, |_| time_parked(command, Duration::ZERO));
        usual.max(MIN_PATIENCE) + parked + time_to_send(command.size())
    }

    fn distant_patience_for(&self, primary: NodeId, route: &Route, trip: Duration) -> Duration {
        let command = &route.propose.command;
        if route.is_unsent_retry {
            return MIN_PATIENCE + RETRY_TRIPS * trip + time_to_send(command.size());
        }
        self.patience_for(primary, command) + DISTANT_TRIPS * trip
    }

    /// Across regions, a healthy proposer needs from two trips to more than ten. So pings decide whether it is silent.
    async fn propose_across_regions(
        &self,
        to: NodeId,
        patience: Duration,
        request: &Request,
        propose: Propose,
    ) -> Answer {
        let link = self.cluster.links.get(to, Class::Peer).ok_or(Failure::Unreachable)?;
        tokio::select! {
            biased;
            answer = self.propose_within(to, patience, request, propose) => answer,
            () = link.until_silent(MIN_PATIENCE + link.distance_at_most()) => {
                self.proposer.note_late(to);
                Err(Failure::NoAnswer)
            }
        }
    }

    /// A large output exists only at the proposer that applied the write. So this node waits for a busy primary
    /// until the deadline.
    async fn propose_while_alive(&self, to: NodeId, longest: Duration, request: &Request, propose: Propose) -> Answer {
        let link = self.cluster.links.get(to, Class::Peer).ok_or(Failure::Unreachable)?;
        let limit = self.patience_for(to, &propose.command).max(SILENCE).min(longest);
        let answer = tokio::select! {
            biased;
            answer = self.propose_within(to, request.time_left(), request, propose) => answer,
            () = confirmed(limit, |_| link.is_unanswered_for(limit).then_some(())) => Err(Failure::NoAnswer),
        };
        // A primary that cannot reach a majority is marked as late, so that the next commands avoid it.
        if matches!(answer, Ok(Err(RequestError::ReadQuorumNotMet { .. }))) {
            self.note_late(to);
        }
        answer
    }

    async fn propose_within(&self, to: NodeId, patience: Duration, request: &Request, propose: Propose) -> Answer {
        let call =
            |client: Arc<PeerClient>, context| async move { client.strict_propose(context, propose.into()).await };
        self.call_primary(to, patience, request, Forwarded::One, call).await
    }
}

/// Whether an earlier copy of the command has been left without an answer.
pub(super) fn is_retry(command: &Command) -> bool {
    command.as_write().is_some_and(|write| write.attempt == Attempt::Retry)
}
