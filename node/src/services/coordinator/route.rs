//! The third step of a put: chooses its coordinator, which is this node or a primary. [`starling_core::write_routing`] decides which one.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use starling_core::datatype::UpdateAttempt;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::quorum::{Quorum, Tally};
use starling_core::report::{Failure, Refusal};
use starling_core::write_routing::{Action, Answer, Coordinator as Target, Event, Primary, RoutingPlan, WriteRouting};
use starling_proto::data::{Effect, PutReply, PutRequest, RequestError, WithOptions};
use starling_proto::hello::Class;
use starling_proto::peer::PeerClient;
use starling_proto::{CallContext, RpcError};

use crate::services::coordinator::typed::OwnCopy;
use crate::services::coordinator::{Coordinator, Request};
use crate::support::telemetry::labels::LegCall;

/// Where a write comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Client,
    /// Another node forwarded it.
    Peer,
}

/// A write on its way to a coordinator.
pub(super) struct Route {
    pub origin: Origin,
    pub request: Request,
    pub put: PutRequest,
    /// The coordinator of the next attempt.
    pub target: Target,
    quorum: Quorum,
    routing: WriteRouting,
}

/// What a call to a primary carries.
#[derive(Clone, Copy)]
pub(super) enum Forwarded {
    One,
    Many { writes: usize, bytes: usize },
}

/// How an attempt has ended: the event for the routing, and what the coordinator said.
pub(super) type Attempt<T = PutReply> = (Event, Result<T, RequestError>);

impl Coordinator {
    /// Chooses the first coordinator of a write.
    pub(super) fn begin_route(&self, origin: Origin, request: Request, put: PutRequest) -> Result<Route, RequestError> {
        let (quorum, mut routing) = (self.write_quorum(&request, &put)?, WriteRouting::default());
        let target = routing.begin(&self.routing_plan(origin, &request, &put), request.time_left());
        Ok(Route { origin, request, put, target, quorum, routing })
    }

    /// Has the write coordinated, and returns the outcome. The write is tried again, under the same request id, if a
    /// coordinator does not accept it or a newer ring is in effect. `first` is the first attempt, if the caller has made it.
    pub(super) async fn route(
        self: &Arc<Self>,
        Route { origin, request, put, target, quorum, routing }: &mut Route,
        mut first: Option<Attempt>,
    ) -> Result<PutReply, RequestError> {
        loop {
            if routing.may_be_done() {
                put.options.update = put.options.update.and(Some(UpdateAttempt::Confirm));
                put.options.is_retry = true;
            }
            let mut attempt = match (first.take(), *target) {
                (Some(attempt), _) => attempt,
                (None, Target::ThisNode) => {
                    attempt_of(self.coordinate(request.clone(), put.clone(), OwnCopy::Unchecked).await)
                }
                (None, Target::Primary { node, patience }) => {
                    Box::pin(self.forward(node, patience, routing.substitute(), request, put)).await
                }
            };
            if *target == Target::ThisNode && attempt.1.is_err() {
                attempt = Box::pin(self.retry_if_behind(request, put, attempt)).await;
            }
            let (event, result) = attempt;
            let answer = match routing.step(event, request.time_left()) {
                Action::Try(next) => {
                    *target = next;
                    continue;
                }
                Action::Answer(answer) => answer,
            };
            // A primary retries a forwarded write itself. The forwarding node may already have had the newer ring, and would
            // then wait in vain for another one.
            let may_coordinate =
                |newer: &Request| *origin == Origin::Client || self.check_forwarded(newer, put).is_ok();
            let Some(newer) = self.retry_by_newer_ring(request, result.as_ref().err()).await.filter(may_coordinate)
            else {
                return match answer {
                    Answer::AsSaid => result,
                    Answer::AcknowledgedAfterRetry => result.map(|written| PutReply { repeated: false, ..written }),
                    Answer::Unknown => Err(outcome_unknown(*quorum)),
                };
            };
            *request = newer;
            *target = routing.begin(&self.routing_plan(*origin, request, put), request.time_left());
        }
    }

    fn routing_plan(&self, origin: Origin, request: &Request, put: &PutRequest) -> RoutingPlan {
        if origin == Origin::Peer {
            return RoutingPlan::forwarded_here();
        }
        let primaries = request.ring.read().primaries_of(&put.key);
        let own_place = self.own_place(request, &put.key, &primaries);
        // A forwarded delete of a typed key waits for its primary like an update, because other nodes may lack what its
        // context covers (R21).
        let forwards_typed = own_place.is_none() && put.key.bucket().properties().has_entries();
        let plan = RoutingPlan {
            primaries: Vec::new(),
            own_place,
            is_conditional: put.condition.is_some() || put.options.update.is_some() || forwards_typed,
            replica_timeout: self.cluster.config.replica_timeout,
        };
        if !plan.may_forward() {
            return plan;
        }
        let mut primaries = self.other_primaries(&primaries);
        // Conditional writes keep the ring's order. Otherwise each region would check its own replica.
        if !plan.is_conditional {
            primaries.sort_by_key(|primary| self.cluster.distance_to(primary.node));
        }
        for primary in primaries.iter_mut().filter(|_| put.is_movable()) {
            primary.is_available &= !self.passes_over(primary.node);
        }
        RoutingPlan { primaries, ..plan }
    }

    pub(super) fn other_primaries(&self, primaries: &[NodeId]) -> Vec<Primary> {
        let others = primaries.iter().copied().filter(|node| *node != self.cluster.id());
        let seen = |node: NodeId| {
            let link = self.cluster.links.get(node, Class::Peer);
            Primary {
                node,
                is_available: self.cluster.is_available(node),
                slow_after: link.as_ref().map(|link| link.slow_after()).unwrap_or_default(),
                slow_write_after: link.map(|link| link.writes.latency.slow_after()).unwrap_or_default(),
            }
        };
        others.map(seen).collect()
    }

    /// This node's position among the primaries, if it has all data of the partition.
    fn own_place(&self, request: &Request, key: &ObjectKey, primaries: &[NodeId]) -> Option<usize> {
        let place = primaries.iter().position(|node| *node == self.cluster.id());
        place.filter(|_| !self.cluster.store.may_lack_writes(&request.ring, key))
    }

    pub(super) async fn call_primary<T, F>(
        &self,
        to: NodeId,
        patience: Duration,
        request: &Request,
        forwarded: Forwarded,
        call: impl FnOnce(Arc<PeerClient>, CallContext) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<WithOptions<T>, RpcError>>,
    {
        let link = self.cluster.links.get(to, Class::Peer).filter(|_| !request.distrusts(to));
        let link = link.ok_or(Failure::Unreachable)?;
        let call = |client: Arc<PeerClient>, mut context: CallContext| {
            // This node stops waiting after `patience`, but the primary may continue until the deadline.
            context.deadline = request.deadline;
            let answer = tokio::time::timeout(patience, call(client, context));
            answer.map(|answer| answer.unwrap_or(Err(RpcError::DeadlineExceeded)))
        };
        let (link, writes) = match forwarded {
            Forwarded::One => (&*link, 1),
            Forwarded::Many { writes, bytes } => (link.link_for(bytes), writes as u64),
        };
        self.counters.writes_forwarded.add(writes);
        let leg = self.telemetry.leg(request.trace, LegCall::Forward, to);
        let answer = link.call(leg.trace(), patience, call).await;
        leg.end(answer.as_ref().err().copied());
        answer
    }
}

/// What the answer to a forwarded write means.
pub(super) fn attempt_of_primary<T>(node: NodeId, answer: Result<Result<T, RequestError>, Failure>) -> Attempt<T> {
    let no_answer = |failure: Failure| Err(RequestError::Internal(format!("node {node} {failure}")));
    match answer {
        Ok(Err(RequestError::Refused(Refusal::Overloaded))) | Err(Failure::Refused(Refusal::Overloaded)) => {
            (Event::Overloaded, Err(RequestError::Refused(Refusal::Overloaded)))
        }
        Ok(Err(refused @ (RequestError::Refused(_) | RequestError::NotServing(_)))) => (Event::Refused, Err(refused)),
        Ok(Err(RequestError::Other(other))) if other.effect == Effect::TryElsewhere => {
            (Event::Refused, Err(RequestError::Other(other)))
        }
        Ok(answer) => attempt_of(answer),
        Err(failure) if failure.is_definite() => (Event::Refused, no_answer(failure)),
        Err(failure) => (Event::Silent, no_answer(failure)),
    }
}

pub(super) fn attempt_of<T>(written: Result<T, RequestError>) -> Attempt<T> {
    (event_of(&written), written)
}

fn event_of<T>(written: &Result<T, RequestError>) -> Event {
    match written {
        Ok(_) => Event::Acknowledged,
        Err(RequestError::WriteOutcomeUnknown { .. }) => Event::Unknown,
        Err(RequestError::Other(other)) => match other.effect {
            Effect::NothingDone | Effect::TryElsewhere => Event::NothingDone,
            Effect::OutcomeUnknown => Event::Unknown,
        },
        Err(_) => Event::NothingDone,
    }
}

pub(super) fn outcome_unknown(quorum: Quorum) -> RequestError {
    RequestError::WriteOutcomeUnknown { quorum, acknowledged: Tally::default(), replicas: Vec::new() }
}
