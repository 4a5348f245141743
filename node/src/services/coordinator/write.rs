//! Coordinates a write: applies it to this node's copy, and sends the result to the other replicas.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use starling_core::coordinate::{Coordinated, Write as StoreWrite, WriteRefused};
use starling_core::fault::{self, Fault};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, NodeId, RequestId};
use starling_core::name::ObjectKey;
use starling_core::object::{Object, SiblingMode};
use starling_core::pacing::LocalWork;
use starling_core::put::{Action, Answer, Event, Plan, Put as Machine, Verdict};
use starling_core::quorum::{InvalidQuorum, Level, Quorum};
use starling_core::replica::Minted;
use starling_core::report::{Failure, Refusal, Role};
use starling_proto::control::KeyLimit;
use starling_proto::data::{Put, PutReply, RequestError};
use starling_proto::hello::Class;
use starling_proto::peer::Store;
use starling_storage::StoreError;
use tokio::sync::oneshot;

use crate::cluster::Cluster;
use crate::services::coordinator::calls_in_flight::CallsInFlight;
use crate::services::coordinator::put::Write;
use crate::services::coordinator::refused_writes::exceeded_limit;
use crate::services::coordinator::response::{context_of, seen_by_writer};
use crate::services::coordinator::route::outcome_unknown;
use crate::services::coordinator::{Coordinator, Request, Task, invalid};
use crate::support::admission::Admitted;
use crate::support::telemetry::labels::LegCall;

/// What the task of a write reports when the client can be answered.
type Outcome = Result<(Answer, Option<Arc<Minted>>), RequestError>;

enum StepResult {
    /// The own copy before its sync.
    Unsynced(Minted),
    OwnCopy(Result<Minted, StoreError>),
    Replica(Event),
}

impl Coordinator {
    /// Coordinates a write on this node.
    ///
    /// # Errors
    /// [`RequestError::WriteOutcomeUnknown`] below the quorum. Otherwise nothing was done.
    pub(super) async fn coordinate(self: Arc<Self>, request: Request, write: Write) -> Result<PutReply, RequestError> {
        let Write { put, condition } = write;
        let ring = Arc::clone(&request.ring);
        let (key, mode) = (put.key.clone(), ring.read().rules(put.key.bucket()).mode);
        let ((w, pw), quorum) = (self.write_levels(&request, &put), self.write_quorum(&request, &put)?);
        self.check_clock(mode)?;
        let now = self.cluster.expiry_time().now;
        let write = StoreWrite {
            seen: seen_by_writer(&ring, &put)?,
            value: put.value,
            request: put.request,
            condition,
            mode,
            wall: Hlc::from_millis(now.0),
            fresh_birth: Birth(rand::random()),
        };
        let task = Task::begin(&self, request, key.clone(), |link| &link.writes)?;
        let plan = task.write_plan(&self.cluster, w, pw).map_err(invalid)?;
        let (admitted, began) = (self.admission.admit(write.value.size())?, task.begun);
        self.counters.writes_coordinated.add(1);
        let (reply, answer) = oneshot::channel();
        let work = task.write(Arc::clone(&self), admitted, plan, write, reply).boxed();
        let answer = self.cluster.tasks.run_until_answered(work, answer).await;
        let (answer, minted) = answer.unwrap_or_else(|| Err(outcome_unknown(quorum)))?;
        self.admission.note_answered(began);
        if let Some(minted) = &minted {
            self.counters.longest_clock.raise_to(minted.object.clock().len() as u64);
        }
        let Answer { verdict, quorum, acknowledged, replicas } = answer;
        tracing::debug!(?key, ?verdict, ?acknowledged, "coordinated a write");
        match (verdict, minted.as_deref()) {
            (Verdict::NothingDone(refusal), _) => {
                // The queue of the writer was full. Admission counts only its own refusals.
                self.counters.requests_refused.add(u64::from(refusal == Refusal::Overloaded));
                Err(RequestError::Refused(refusal))
            }
            (Verdict::Unknown, _) | (Verdict::Acknowledged, None) => {
                self.counters.quorums_missed.add(1);
                Err(RequestError::WriteOutcomeUnknown { quorum, acknowledged, replicas })
            }
            (Verdict::Acknowledged, Some(Minted { object, how })) => Ok(PutReply {
                siblings: object.present(mode, now).len(),
                context: stands_alone(object, put.request).then(|| context_of(&ring, &key, object.seen())),
                repeated: *how == Coordinated::Repeated,
                quorum,
                acknowledged,
                replicas,
            }),
        }
    }

    /// Each coordinator applies the bucket's setting for each ring, because the number of replicas may have changed.
    fn write_levels(&self, request: &Request, put: &Put) -> (Level, Level) {
        let copies = request.ring.read().replicas_of(put.key.bucket());
        let settings = self.cluster.store.bucket_settings(&put.key);
        (settings.w_for(put.w, copies), settings.pw_for(put.pw, copies))
    }

    pub(super) fn write_quorum(&self, request: &Request, put: &Put) -> Result<Quorum, RequestError> {
        let copies = request.ring.read().replicas_of(put.key.bucket());
        let (w, pw) = self.write_levels(request, put);
        Quorum::of_write(w, pw, copies).map_err(invalid)
    }

    /// Tells the operator of a key that takes no more writes. Only debug lines contain keys.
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

    /// R6: with a clock that is ahead, this write would win over later ones.
    fn check_clock(&self, mode: SiblingMode) -> Result<(), RequestError> {
        let ahead = || self.cluster.clock_skew().unwrap_or_default().ahead;
        match mode {
            SiblingMode::LastWriteWins if ahead() > self.cluster.config.max_clock_drift => {
                Err(RequestError::Refused(Refusal::ClockDrift))
            }
            SiblingMode::LastWriteWins | SiblingMode::Keep => Ok(()),
        }
    }
}

/// Whether the write is the only sibling, so that its writer knows all of the object.
fn stands_alone(object: &Object, request: RequestId) -> bool {
    matches!(object.siblings(), [only] if only.request == request) || fault::is_on(Fault::ContextOfTheUnseen)
}

impl Task {
    /// Without the fallbacks: see [`Machine::may_need_fallbacks`].
    fn write_plan(&self, cluster: &Cluster, w: Level, pw: Level) -> Result<Plan, InvalidQuorum> {
        let primaries = self.request.ring.primaries(&self.key);
        Ok(Plan {
            coordinator: cluster.id(),
            primaries: self.candidates(cluster, &primaries.all()),
            fallbacks: Vec::new(),
            quorums: primaries.write_quorums(w, pw)?,
            deadline: self.time_limit(),
            give_up_after: cluster.config.replica_timeout,
        })
    }

    /// Runs the state machine to its end. Replies as soon as the outcome is decided. The write stays admitted, because its
    /// value stays in memory until the last replica has answered.
    async fn write(
        self,
        coordinator: Arc<Coordinator>,
        _admitted: Admitted,
        plan: Plan,
        write: StoreWrite,
        reply: oneshot::Sender<Outcome>,
    ) {
        let coordinator = &*coordinator;
        let (mut machine, mut actions) = Machine::start(plan);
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
        write: StoreWrite,
        early: oneshot::Sender<Minted>,
    ) -> BoxFuture<'a, StepResult> {
        let (key, epoch, deadline) = (self.key.clone(), self.epoch(), self.request.deadline);
        let leg = coordinator.telemetry.leg(self.request.trace, LegCall::Store, coordinator.cluster.id());
        async move {
            let (store, began) = (&coordinator.cluster.store, Instant::now());
            let minted = store.coordinate_early(epoch, key, write, Some(deadline), early).await;
            leg.end(minted.as_ref().err().and_then(failure_of_store));
            // A refused or repeated write waits for no sync, and would make the disk look fast.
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
        let store = Store { epoch: self.epoch(), key: self.key.clone(), object: object.as_sent(), role };
        let (leg, gc_fence) =
            (coordinator.telemetry.leg(self.request.trace, LegCall::Store, to), self.gc_rounds_over());
        async move {
            let cluster = &coordinator.cluster;
            let stored = match cluster.links.get(to, Class::Peer) {
                Some(link) => link.store(store, gc_fence, leg.trace(), cluster.config.replica_timeout).await,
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

/// None if the store has done its part, and the write is to blame.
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
