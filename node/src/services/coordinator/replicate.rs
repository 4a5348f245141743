//! The last step of a put: applies the write to this node's copy, and sends the result to the other replicas.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use starling_core::clock::Clock;
use starling_core::condition::ConditionClaim;
use starling_core::coordinate::{Coordinated, Mutation, WriteRefused};
use starling_core::datatype::UpdateRefused;
use starling_core::ids::{NodeId, RequestId};
use starling_core::name::ObjectKey;
use starling_core::put::{Action, Answer, Candidate, Event, PutMachine, PutPlan};
use starling_core::replica::Minted;
use starling_core::report::{Failure, Refusal, Role};
use starling_proto::control::KeyLimit;
use starling_proto::data::{Effect, RequestError, UNSEEN_CONTEXT};
use starling_proto::hello::Class;
use starling_proto::peer::Store;
use starling_storage::StoreError;
use tokio::sync::oneshot;

use crate::services::coordinator::calls_in_flight::CallsInFlight;
use crate::services::coordinator::refused_writes::exceeded_limit;
use crate::services::coordinator::retry::forgotten;
use crate::services::coordinator::{Coordinator, Task};
use crate::support::admission::Admitted;
use crate::support::telemetry::labels::LegCall;

/// The answer of the state machine, and this node's copy if the write was applied to it.
pub(super) type Decided = (Answer, Option<Minted>);
/// What the task of a write reports when the client can be answered.
pub(super) type Outcome = Result<Decided, RequestError>;

pub(super) enum StepResult {
    /// This node's copy, before it is synced.
    Unsynced(Minted),
    OwnCopy(Result<Minted, StoreError>),
    Replica(Event),
    /// A peer has stored a conditional write, and gives its verdict.
    Judged {
        by: NodeId,
        is_unopposed: bool,
    },
}

impl StepResult {
    pub fn of_replica(by: NodeId, stored: Result<(), Failure>) -> StepResult {
        StepResult::Replica(stored.map_or_else(|failure| Event::Failed { by, failure }, |()| Event::Stored { by }))
    }
}

/// The state of one key's replication. Single writes and bulk writes differ only in how they carry out its actions.
pub(super) struct Replication {
    pub task: Task,
    pub machine: PutMachine,
    minted: Option<Minted>,
    has_fallbacks: bool,
    /// The id and the context of a write that needs verdicts.
    conditional: Option<(RequestId, Clock)>,
    /// This node is rebuilding, so it gives no verdict.
    may_lack_rival: bool,
}

impl Replication {
    pub fn start(task: Task, plan: PutPlan) -> (Replication, Vec<Action>) {
        let (machine, actions) = PutMachine::start(plan);
        (
            Replication { task, machine, minted: None, has_fallbacks: false, conditional: None, may_lack_rival: false },
            actions,
        )
    }

    /// Passes a result to the state machine, and returns what has to be done.
    ///
    /// # Errors
    /// The write is invalid. Nothing was done, and the replication has ended.
    pub fn step(
        &mut self,
        coordinator: &Coordinator,
        now: Duration,
        result: StepResult,
        candidate: impl FnMut(&Task, NodeId) -> Candidate,
    ) -> Result<Vec<Action>, RequestError> {
        let event = match result {
            StepResult::Replica(event) => event,
            StepResult::Judged { by, is_unopposed } => {
                self.machine.note_verdict(by, is_unopposed);
                Event::Stored { by }
            }
            StepResult::Unsynced(own) => {
                self.minted.get_or_insert(own);
                Event::Minted
            }
            StepResult::OwnCopy(Ok(own)) => {
                self.minted.get_or_insert(own);
                self.judge_own_copy(coordinator);
                Event::Coordinated
            }
            StepResult::OwnCopy(Err(error)) => {
                if let StoreError::Write(refused) = &error {
                    coordinator.note_refused_write(&self.task.key, refused);
                }
                own_copy_failed(coordinator.cluster.id(), error)?
            }
        };
        if !self.has_fallbacks && self.machine.may_need_fallbacks(now, &event) {
            self.set_fallbacks(candidate);
        }
        Ok(self.machine.step(now, event))
    }

    /// The message for [`Action::Store`].
    pub fn copy_for(&self, role: Role) -> Store {
        let minted = self.minted.as_ref().expect("the machine sends only after it has coordinated");
        let (epoch, key, gc_fence) = (self.task.epoch(), self.task.key.clone(), self.task.gc_rounds_over());
        Store { epoch, key, object: minted.object.as_sent(), role, gc_fence }
    }

    pub fn decided(&self, answer: Answer) -> Decided {
        (answer, self.minted.clone())
    }

    /// None unless the write needs verdicts, and has been applied to this node's copy.
    fn claim(&self) -> Option<ConditionClaim> {
        let (request, seen) = self.conditional.as_ref()?;
        let Minted { object, how } = self.minted.as_ref()?;
        Some(match how {
            Coordinated::Minted => ConditionClaim::of_checked(*request, object),
            Coordinated::Repeated => ConditionClaim::of_repeated(*request, seen.clone()),
        })
    }

    fn judge_own_copy(&mut self, coordinator: &Coordinator) {
        let Some((claim, own)) = self.claim().zip(self.minted.as_ref()).filter(|_| !self.may_lack_rival) else {
            return;
        };
        self.machine.note_verdict(coordinator.cluster.id(), claim.is_unopposed_in(&own.object));
    }

    fn set_fallbacks(&mut self, mut candidate: impl FnMut(&Task, NodeId) -> Candidate) {
        let preference = self.task.request.ring.preference(&self.task.key);
        self.machine.set_fallbacks(preference.fallbacks().iter().map(|node| candidate(&self.task, *node)).collect());
        self.has_fallbacks = true;
    }
}

impl Task {
    /// Runs the state machine to its end. Replies as soon as the outcome is decided. The write stays admitted, because its
    /// value stays in memory until the last replica has answered.
    pub(super) async fn replicate(
        self,
        coordinator: Arc<Coordinator>,
        _admitted: Admitted,
        plan: PutPlan,
        write: Mutation,
        reply: oneshot::Sender<Outcome>,
    ) {
        let (coordinator, begun) = (&*coordinator, self.begun);
        let conditional = plan.judges.as_ref().map(|_| (write.request, write.seen.clock.clone()));
        // The state is taken before the write. A rebuild that ends in between must not vouch for an older copy (R8).
        let may_lack_rival =
            conditional.is_some() && coordinator.cluster.store.may_lack_writes(&self.request.ring, &self.key);
        let (mut replication, mut actions) = Replication::start(self, plan);
        replication.conditional = conditional;
        replication.may_lack_rival = may_lack_rival;
        let (mut running, mut now) = (CallsInFlight::new(begun), Duration::ZERO);
        let (mut write, mut reply) = (Some(write), Some(reply));
        loop {
            for action in actions {
                match action {
                    Action::Coordinate => {
                        let write = write.take().expect("the machine coordinates once");
                        let (early, unsynced) = oneshot::channel();
                        running.push(replication.task.apply_to_own_copy(coordinator, write, early));
                        running.push(wait_for_unsynced(unsynced).boxed());
                    }
                    Action::Store { to, role } => {
                        let claim = replication.claim().filter(|_| role == Role::Primary).map(Box::new);
                        running.push(replication.task.send_to_replica(
                            coordinator,
                            to,
                            replication.copy_for(role),
                            claim,
                        ));
                    }
                    Action::Answer(answer) => {
                        coordinator.count_hedges(&answer.replicas);
                        send_reply(&mut reply, Ok(replication.decided(answer)));
                    }
                }
            }
            if replication.machine.is_done() {
                return;
            }
            let wake = replication.machine.next_wake(now).map(|at| begun + at);
            let result = running.next(wake).await.unwrap_or(StepResult::Replica(Event::Tick));
            now = begun.elapsed();
            let candidate = |task: &Task, node| task.candidate(&coordinator.cluster, node);
            actions = match replication.step(coordinator, now, result, candidate) {
                Ok(actions) => actions,
                Err(invalid) => return send_reply(&mut reply, Err(invalid)),
            };
        }
    }

    fn apply_to_own_copy<'a>(
        &self,
        coordinator: &'a Coordinator,
        write: Mutation,
        early: oneshot::Sender<Minted>,
    ) -> BoxFuture<'a, StepResult> {
        let (key, epoch, deadline) = (self.key.clone(), self.epoch(), self.request.deadline);
        let leg = coordinator.telemetry.leg(self.request.trace, LegCall::Store, coordinator.cluster.id());
        async move {
            let (store, began) = (&coordinator.cluster.store, Instant::now());
            let minted = store.coordinate_early(epoch, key, write, Some(deadline), early).await;
            leg.end(minted.as_ref().err().and_then(failure_of_store));
            // Measure only new writes. A refused or repeated write waits for no sync, and would make the disk look
            // fast.
            if minted.as_ref().is_ok_and(|minted| minted.how == Coordinated::Minted) {
                store.pacer.note_request(began);
            }
            StepResult::OwnCopy(minted)
        }
        .boxed()
    }

    fn send_to_replica<'a>(
        &self,
        coordinator: &'a Coordinator,
        to: NodeId,
        store: Store,
        claim: Option<Box<ConditionClaim>>,
    ) -> BoxFuture<'a, StepResult> {
        let leg = coordinator.telemetry.leg(self.request.trace, LegCall::Store, to);
        async move {
            let cluster = &coordinator.cluster;
            let stored = match cluster.links.get(to, Class::Peer) {
                Some(link) => link.store_and_judge(store, claim, leg.trace(), cluster.config.replica_timeout).await,
                None => Err(Failure::Unreachable),
            };
            leg.end(stored.err());
            if let Err(failure) = stored {
                cluster.note_failure(to, failure);
            }
            match stored {
                Ok(Some(is_unopposed)) => StepResult::Judged { by: to, is_unopposed },
                Ok(None) | Err(_) => StepResult::of_replica(to, stored.map(drop)),
            }
        }
        .boxed()
    }
}

impl Coordinator {
    /// Tells the operator that a key accepts no more writes. The key itself is logged only at debug level.
    fn note_refused_write(&self, key: &ObjectKey, refused: &WriteRefused) {
        tracing::debug!(?key, %refused, "refused a write");
        let Some(limit) = exceeded_limit(refused) else { return };
        match limit {
            KeyLimit::Siblings => self.counters.refused_siblings.add(1),
            KeyLimit::Bytes => self.counters.refused_object_size.add(1),
        }
        self.refused_writes.note(key, limit, Instant::now());
        let bucket = key.bucket().label();
        tracing::warn!(bucket, %refused, "refused a write; `starling doctor` names the key");
    }
}

/// Never ends if the write has to be synced before it is sent.
async fn wait_for_unsynced(unsynced: oneshot::Receiver<Minted>) -> StepResult {
    match unsynced.await {
        Ok(minted) => StepResult::Unsynced(minted),
        Err(_closed) => std::future::pending().await,
    }
}

/// The event for the state machine.
///
/// # Errors
/// The store works, but the write cannot be applied to this copy.
fn own_copy_failed(node: NodeId, error: StoreError) -> Result<Event, RequestError> {
    match error {
        StoreError::Refused(refusal) => Ok(Event::NotCoordinated(refusal)),
        StoreError::Unknown => Ok(Event::Failed { by: node, failure: Failure::SyncFailed }),
        StoreError::Damaged(reason) => {
            tracing::error!(reason, "cannot apply a write to the damaged local copy");
            Ok(Event::NotCoordinated(Refusal::Damaged))
        }
        StoreError::Write(WriteRefused::DirectoryCopied(_)) => Ok(Event::NotCoordinated(Refusal::NotAMember)),
        StoreError::Write(WriteRefused::ConditionNotMet(not_met)) => Err(RequestError::ConditionNotMet(not_met)),
        StoreError::Write(WriteRefused::Update(behind @ UpdateRefused::UnseenContext)) => {
            Err(RequestError::other(UNSEEN_CONTEXT, Effect::TryElsewhere, behind.to_string()))
        }
        StoreError::Write(WriteRefused::Forgotten) => Err(forgotten()),
        StoreError::Write(refused) => Err(RequestError::Invalid(refused.to_string())),
    }
}

/// `None` if the write itself is invalid, and the store has not failed.
pub(super) fn failure_of_store(error: &StoreError) -> Option<Failure> {
    match error {
        StoreError::Refused(refusal) => Some(Failure::Refused(*refusal)),
        StoreError::Unknown => Some(Failure::SyncFailed),
        StoreError::Damaged(_) => Some(Failure::Refused(Refusal::Damaged)),
        StoreError::Write(_) => None,
    }
}

/// Replies once. The write continues if the caller has gone.
fn send_reply(reply: &mut Option<oneshot::Sender<Outcome>>, outcome: Outcome) {
    if let Some(reply) = reply.take() {
        drop(reply.send(outcome));
    }
}
