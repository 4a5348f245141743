//! A full read: asks all primaries, merges their answers, and repairs the replicas that are behind.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use starling_core::get::{Action, Answer, Event, GetMachine, GetPlan, HintHolder, is_monotonic};
use starling_core::ids::NodeId;
use starling_core::object::Object;
use starling_core::preference::PreferenceList;
use starling_core::quorum::{InvalidQuorum, Level, Quorum};
use starling_core::report::{Failure, Refusal, Role};
use starling_proto::data::{GetRequest, RequestError};
use starling_proto::hello::Class;
use starling_proto::liveness::SILENCE;
use starling_proto::peer::Store;
use tokio::sync::oneshot;

use crate::local_store::store_failure;
use crate::services::coordinator::calls_in_flight::CallsInFlight;
use crate::services::coordinator::get::ReadFor;
use crate::services::coordinator::{Coordinator, Request, Task, invalid};
use crate::support::admission::Admitted;
use crate::support::telemetry::labels::LegCall;

/// The limit of [rereads](GetMachine::needs_reread). One reread is enough for the attempts that one node holds. If the
/// clocks of clients differ, every result of a hot key can ask for another reread.
const MAX_REREADS: usize = 2;

/// The result of one pass.
struct Merged {
    answer: Answer,
    needs_reread: bool,
}

impl Coordinator {
    pub(super) async fn full_read(
        self: &Arc<Self>,
        purpose: ReadFor,
        request: Request,
        get: GetRequest,
        quorum: Quorum,
        admitted: Admitted,
        fast_read_took: Duration,
    ) -> Result<Answer, RequestError> {
        let mut merged = self.read_once(purpose, &request, &get, quorum, admitted, fast_read_took).await?;
        for _ in 0..MAX_REREADS {
            if !merged.needs_reread {
                break;
            }
            merged = self.read_once(purpose, &request, &get, quorum, self.admission.admit(0)?, fast_read_took).await?;
        }
        Ok(merged.answer)
    }

    async fn read_once(
        self: &Arc<Self>,
        purpose: ReadFor,
        request: &Request,
        get: &GetRequest,
        quorum: Quorum,
        mut admitted: Admitted,
        fast_read_took: Duration,
    ) -> Result<Merged, RequestError> {
        let task = Task::begin(self, request.clone(), get.key.clone(), |link| &link.reads)?;
        let plan = task.read_plan(self, purpose, get, quorum, fast_read_took).map_err(invalid)?;
        self.counters.reads_coordinated.add(1);
        let ((reply, answer), coordinator) = (oneshot::channel(), Arc::clone(self));
        // The request holds its admission until the last repair has ended.
        let work = async move { task.read_and_repair(&coordinator, plan, &mut admitted, reply).await };
        let answer = self.cluster.tasks.run_until_answered(work.boxed(), answer).await;
        let merged = answer.unwrap_or_else(|| Err(RequestError::Internal("the read has ended early".to_owned())))?;
        let Answer { met, counted, .. } = &merged.answer;
        tracing::debug!(key = ?get.key, met, ?counted, "coordinated a read");
        Ok(merged)
    }

    /// The primaries for which other nodes hold hints.
    fn hinted(&self, list: &PreferenceList) -> Vec<HintHolder> {
        let hints_for = |primary: &NodeId| {
            let primary = *primary;
            self.cluster.holders_of_hints_for(primary).into_iter().map(move |holder| HintHolder { primary, holder })
        };
        list.primaries().iter().flat_map(hints_for).collect()
    }
}

impl Task {
    fn read_plan(
        &self,
        coordinator: &Coordinator,
        purpose: ReadFor,
        get: &GetRequest,
        quorum: Quorum,
        fast_read_took: Duration,
    ) -> Result<GetPlan, InvalidQuorum> {
        let preference = self.request.ring.preference(&self.key);
        let copies = self.request.ring.read().replicas_of(self.key.bucket());
        let holders = if get.wait_for_repair {
            Some((get.r, get.pr))
        } else {
            (purpose == ReadFor::Get && is_monotonic(quorum, copies)).then_some((Level::Quorum, Level::Quorum))
        };
        let repair_quorums = holders.map(|(r, pr)| preference.repair_quorums(r, pr)).transpose()?;
        let (reads, primaries) = (preference.reads(), preference.primaries());
        let fallbacks: Vec<NodeId> =
            reads.fallbacks().iter().copied().filter(|fallback| !primaries.contains(*fallback)).collect();
        let mut fallbacks = self.candidates(&coordinator.cluster, &fallbacks);
        // While primaries lack hinted writes, a read waits for its fallbacks. A frozen fallback is overdue already,
        // so the read waits for it only if the quorum needs it.
        for fallback in &mut fallbacks {
            let link = coordinator.cluster.links.get(fallback.node, Class::Peer);
            if link.is_some_and(|link| link.is_unanswered_for(SILENCE)) {
                fallback.slow_after = Duration::ZERO;
            }
        }
        // While primaries lack hinted writes, a read also waits for the other primaries. The time for which a primary has
        // owed the fast read an answer counts towards that wait.
        let hinted = coordinator.hinted(reads);
        let mut primaries = self.candidates(&coordinator.cluster, &primaries.all());
        for primary in primaries.iter_mut().filter(|_| !hinted.is_empty()) {
            if let Some(link) = coordinator.cluster.links.get(primary.node, Class::Peer) {
                let owed_for = link.reads.silence().waited(self.begun).min(fast_read_took);
                primary.slow_after = primary.slow_after.saturating_sub(owed_for);
            }
        }
        Ok(GetPlan {
            primaries,
            fallbacks,
            hinted,
            quorum,
            holders: holders.map(|(r, pr)| Quorum::of_read(r, pr, copies)).transpose()?,
            repair_quorums: repair_quorums.unwrap_or_default(),
            may_skip_repairs: !get.wait_for_repair,
            deadline: self.time_limit(),
            wall: coordinator.cluster.expiry_time().now,
            give_up_after: coordinator.cluster.config.replica_timeout,
        })
    }

    /// Runs the state machine to its end. Replies as soon as the answer is decided.
    async fn read_and_repair(
        self,
        coordinator: &Coordinator,
        plan: GetPlan,
        admitted: &mut Admitted,
        reply: oneshot::Sender<Result<Merged, RequestError>>,
    ) {
        let (mut machine, mut actions) = GetMachine::start(plan);
        let mut running = CallsInFlight::new(self.begun);
        let mut reply = Some(reply);
        let mut is_size_known = false;
        let mut has_met_other_ring = false;
        loop {
            for action in std::mem::take(&mut actions) {
                match action {
                    Action::Ask { node } => running.push(self.ask(coordinator, node)),
                    Action::Repair { node, role, object } => {
                        coordinator.counters.read_repairs.add(1);
                        running.push(self.repair(coordinator, node, role, object));
                    }
                    Action::Answer(answer) => {
                        coordinator.count_hedges(&answer.replicas);
                        let needs_reread =
                            !self.key.bucket().properties().uses_paxos() && machine.needs_reread(&answer);
                        drop(reply.take().map(|reply| reply.send(Ok(Merged { answer, needs_reread }))));
                    }
                }
            }
            if machine.is_done() {
                return;
            }
            let wake = machine.next_wake(self.begun.elapsed()).map(|at| self.begun + at);
            // The read could still meet its quorum in the old ring, but it might wait for a silent fallback.
            let is_outdated = has_met_other_ring && reply.is_some();
            let event = tokio::select! {
                biased;
                event = running.next(wake) => event.unwrap_or(Event::Tick),
                () = async { self.newer_ring(coordinator).boxed().await }, if is_outdated => {
                    return drop(reply.take().map(|reply| reply.send(Err(RequestError::Refused(Refusal::OtherLayout)))));
                }
            };
            has_met_other_ring |=
                matches!(event, Event::Failed { failure: Failure::Refused(Refusal::OtherLayout), .. });
            if let Event::Reply { object: Some(object), .. } = &event
                && !std::mem::replace(&mut is_size_known, true)
                && let Err(overloaded) = coordinator.admission.enlarge(admitted, object.weight())
            {
                return drop(reply.take().map(|reply| reply.send(Err(overloaded))));
            }
            actions = machine.step(self.begun.elapsed(), event);
        }
    }

    /// Returns once this node has adopted a newer ring than that of the read.
    async fn newer_ring(&self, coordinator: &Coordinator) {
        let mut rings = coordinator.cluster.watch_ring();
        drop(rings.wait_for(|ring| ring.as_ref().is_some_and(|ring| ring.epoch() > self.epoch())).await);
    }

    fn ask<'a>(&self, coordinator: &'a Coordinator, node: NodeId) -> BoxFuture<'a, Event> {
        let (key, epoch, trace) = (self.key.clone(), self.epoch(), self.request.trace);
        async move {
            let cluster = &coordinator.cluster;
            let leg = coordinator.telemetry.leg(trace, LegCall::Read, node);
            let reply = if node == cluster.id() {
                cluster.store.read_copy(epoch, key).await.map_err(store_failure)
            } else {
                match cluster.links.get(node, Class::Peer) {
                    Some(link) => link.read(epoch, key, leg.trace(), cluster.config.replica_timeout).await,
                    None => Err(Failure::Unreachable),
                }
            };
            leg.end(reply.as_ref().err().copied());
            match reply {
                Ok((standing, object)) => Event::Reply { from: node, standing, object },
                Err(failure) => {
                    cluster.note_failure(node, failure);
                    Event::Failed { by: node, failure }
                }
            }
        }
        .boxed()
    }

    fn repair<'a>(
        &self,
        coordinator: &'a Coordinator,
        node: NodeId,
        role: Role,
        object: Object,
    ) -> BoxFuture<'a, Event> {
        let (key, epoch, gc_fence, trace) = (self.key.clone(), self.epoch(), self.gc_rounds_over(), self.request.trace);
        async move {
            let cluster = &coordinator.cluster;
            let leg = coordinator.telemetry.leg(trace, LegCall::Repair, node);
            let repaired = if node == cluster.id() {
                cluster.store.merge(epoch, gc_fence, key, object, role).await.map_err(store_failure)
            } else {
                match cluster.links.get(node, Class::Peer) {
                    Some(link) => {
                        let store = Store { epoch, key, object, role, gc_fence };
                        link.store(store, leg.trace(), cluster.config.replica_timeout).await
                    }
                    None => Err(Failure::Unreachable),
                }
            };
            leg.end(repaired.err());
            match repaired {
                Ok(()) => Event::Repaired { node },
                Err(failure) => {
                    cluster.note_failure(node, failure);
                    Event::RepairFailed { node, failure }
                }
            }
        }
        .boxed()
    }
}
