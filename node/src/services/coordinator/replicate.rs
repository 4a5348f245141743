//! The last step of a put: applies the write to this node's copy, and sends the result to the other replicas.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use starling_core::coordinate::{Coordinated, Mutation, WriteRefused};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::pacing::LocalWork;
use starling_core::put::{Action, Answer, Event, PutMachine, PutPlan};
use starling_core::replica::Minted;
use starling_core::report::{Failure, Refusal, Role};
use starling_proto::control::KeyLimit;
use starling_proto::data::RequestError;
use starling_proto::hello::Class;
use starling_proto::peer::Store;
use starling_storage::StoreError;
use tokio::sync::oneshot;

use crate::services::coordinator::calls_in_flight::CallsInFlight;
use crate::services::coordinator::refused_writes::exceeded_limit;
use crate::services::coordinator::{Coordinator, Task};
use crate::support::admission::Admitted;
use crate::support::telemetry::labels::LegCall;

/// What the task of a write reports when the client can be answered.
type Outcome = Result<(Answer, Option<Arc<Minted>>), RequestError>;

enum StepResult {
    /// This node's copy, before it is synced.
    Unsynced(Minted),
    OwnCopy(Result<Minted, StoreError>),
    Replica(Event),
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
        let coordinator = &*coordinator;
        let (mut machine, mut actions) = PutMachine::start(plan);
        let (mut running, mut now, mut has_fallbacks) = (CallsInFlight::new(self.begun), Duration::ZERO, false);
        let (mut write, mut reply, mut minted) = (Some(write), Some(reply), None::<Arc<Minted>>);
        loop {
            for action in std::mem::take(&mut actions) {
                match action {
                    Action::Coordinate => {
                        let write = write.take().expect("the machine coordinates once");
                        let (early, unsynced) = oneshot::channel();
                        running.push(self.apply_to_own_copy(coordinator, write, early));
                        running.push(wait_for_unsynced(unsynced).boxed());
                    }
                    Action::Store { to, role } => {
                        let minted = minted.as_ref().expect("the machine sends only after it has coordinated");
                        running.push(self.send_to_replica(coordinator, to, role, &minted.object));
                    }
                    Action::Answer(answer) => {
                        coordinator.count_hedges(&answer.replicas);
                        send_reply(&mut reply, Ok((answer, minted.clone())));
                    }
                }
            }
            if machine.is_done() {
                return;
            }
            let wake = machine.next_wake(now).map(|at| self.begun + at);
            let event = match running.next(wake).await.unwrap_or(StepResult::Replica(Event::Tick)) {
                StepResult::Replica(event) => event,
                StepResult::Unsynced(own) => {
                    minted.get_or_insert_with(|| Arc::new(own));
                    Event::Minted
                }
                StepResult::OwnCopy(Ok(own)) => {
                    minted.get_or_insert_with(|| Arc::new(own));
                    Event::Coordinated
                }
                StepResult::OwnCopy(Err(error)) => {
                    if let StoreError::Write(refused) = &error {
                        coordinator.note_refused_write(&self.key, refused);
                    }
                    match own_copy_failed(coordinator.cluster.id(), error) {
                        Ok(event) => event,
                        Err(invalid) => return send_reply(&mut reply, Err(invalid)),
                    }
                }
            };
            now = self.begun.elapsed();
            if machine.may_need_fallbacks(now, &event) && !std::mem::replace(&mut has_fallbacks, true) {
                let preference = self.request.ring.preference(&self.key);
                machine.set_fallbacks(self.candidates(&coordinator.cluster, preference.fallbacks()));
            }
            actions = machine.step(now, event);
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
                store.pace.note_request(LocalWork::Write, began);
            }
            StepResult::OwnCopy(minted)
        }
        .boxed()
    }

    fn send_to_replica<'a>(
        &self,
        coordinator: &'a Coordinator,
        to: NodeId,
        role: Role,
        object: &Object,
    ) -> BoxFuture<'a, StepResult> {
        let gc_fence = self.gc_rounds_over();
        let store = Store { epoch: self.epoch(), key: self.key.clone(), object: object.as_sent(), role, gc_fence };
        let leg = coordinator.telemetry.leg(self.request.trace, LegCall::Store, to);
        async move {
            let cluster = &coordinator.cluster;
            let stored = match cluster.links.get(to, Class::Peer) {
                Some(link) => link.store(store, leg.trace(), cluster.config.replica_timeout).await,
                None => Err(Failure::Unreachable),
            };
            leg.end(stored.err());
            StepResult::Replica(match stored {
                Ok(()) => Event::Stored { by: to },
                Err(failure) => {
                    cluster.note_failure(to, failure);
                    Event::Failed { by: to, failure }
                }
            })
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
        let bucket = key.bucket().as_str();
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
/// The write is invalid, and any other coordinator would refuse it too.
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
        StoreError::Write(refused) => Err(RequestError::Invalid(refused.to_string())),
    }
}

/// `None` if the write itself is invalid, and the store has not failed.
fn failure_of_store(error: &StoreError) -> Option<Failure> {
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
