//! The fourth step of a put, on the node that coordinates it: plans the write, starts its replication, and builds the reply.

use std::sync::Arc;

use futures::FutureExt as _;
use starling_core::coordinate::{Coordinated, Mutation};
use starling_core::fault::{self, Fault};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, RequestId};
use starling_core::kind::ValueKind;
use starling_core::object::Object;
use starling_core::options::NoOptions;
use starling_core::put::{Answer, PutPlan, Verdict};
use starling_core::quorum::{InvalidQuorum, Level, Quorum};
use starling_core::replica::Minted;
use starling_core::report::Refusal;
use starling_proto::data::{Expiry, PutReply, PutRequest, RequestError};
use tokio::sync::oneshot;

use crate::cluster::Cluster;
use crate::services::coordinator::response::{context_of, seen_by_writer};
use crate::services::coordinator::route::outcome_unknown;
use crate::services::coordinator::{Coordinator, Request, Task, invalid};

impl Coordinator {
    /// Coordinates a write on this node.
    ///
    /// # Errors
    /// [`RequestError::WriteOutcomeUnknown`] if the quorum was missed. After any other error, nothing was done.
    pub(super) async fn coordinate(
        self: &Arc<Self>,
        request: Request,
        put: PutRequest,
    ) -> Result<PutReply, RequestError> {
        let ring = Arc::clone(&request.ring);
        let (key, kind) = (put.key.clone(), ValueKind::of(ring.read(), &put.key));
        let ((w, pw), quorum) = (self.write_levels(&request, &put), self.write_quorum(&request, &put)?);
        self.check_clock(kind)?;
        let now = self.cluster.expiry_time().now;
        let write = Mutation {
            seen: seen_by_writer(&ring, &put)?,
            value: put.value,
            request: put.request_id,
            condition: put.condition,
            kind,
            wall: Hlc::from_millis(now.0),
            fresh_birth: Birth(rand::random()),
        };
        let task = Task::begin(self, request, key.clone(), |link| &link.writes)?;
        let plan = task.write_plan(&self.cluster, w, pw).map_err(invalid)?;
        let (admitted, began) = (self.admission.admit(write.value.size())?, task.begun);
        self.counters.writes_coordinated.add(1);
        let (reply, answer) = oneshot::channel();
        let work = task.replicate(Arc::clone(self), admitted, plan, write, reply).boxed();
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
                // Count a refusal by the store's full write queue here, because admission control counts only its own
                // refusals.
                self.counters.requests_refused.add(u64::from(refusal == Refusal::Overloaded));
                Err(RequestError::Refused(refusal))
            }
            (Verdict::Unknown, _) | (Verdict::Acknowledged, None) => {
                self.counters.quorums_missed.add(1);
                Err(RequestError::WriteOutcomeUnknown { quorum, acknowledged, replicas })
            }
            (Verdict::Acknowledged, Some(Minted { object, how })) => Ok(PutReply {
                siblings: object.present(kind, now).len(),
                context: stands_alone(object, put.request_id).then(|| context_of(&ring, &key, object.seen())),
                repeated: *how == Coordinated::Repeated,
                expiry: Expiry::Unknown,
                quorum,
                acknowledged,
                replicas,
                options: NoOptions {},
            }),
        }
    }

    /// The bucket's defaults are applied again for each ring, because the number of replicas may have changed.
    fn write_levels(&self, request: &Request, put: &PutRequest) -> (Level, Level) {
        let copies = request.ring.read().replicas_of(put.key.bucket());
        let settings = self.cluster.store.bucket_settings(&put.key);
        (settings.w_for(put.w, copies), settings.pw_for(put.pw, copies))
    }

    pub(super) fn write_quorum(&self, request: &Request, put: &PutRequest) -> Result<Quorum, RequestError> {
        let copies = request.ring.read().replicas_of(put.key.bucket());
        let (w, pw) = self.write_levels(request, put);
        Quorum::of_write(w, pw, copies).map_err(invalid)
    }

    /// Refuses a write that is ordered by time if this node's clock is too far ahead, because the write would win over
    /// later writes (R6).
    fn check_clock(&self, kind: ValueKind) -> Result<(), RequestError> {
        let ahead = || self.cluster.clock_skew().unwrap_or_default().ahead;
        if kind.orders_by_time() && ahead() > self.cluster.config.max_clock_drift {
            return Err(RequestError::Refused(Refusal::ClockDrift));
        }
        Ok(())
    }
}

/// Whether the write is the only sibling, so that its writer has seen the whole object.
fn stands_alone(object: &Object, request: RequestId) -> bool {
    matches!(object.siblings(), [only] if only.request == request) || fault::is_on(Fault::ContextOfTheUnseen)
}

impl Task {
    /// The plan has no fallbacks yet. `replicate` adds them when they may be needed.
    fn write_plan(&self, cluster: &Cluster, w: Level, pw: Level) -> Result<PutPlan, InvalidQuorum> {
        let primaries = self.request.ring.primaries(&self.key);
        Ok(PutPlan {
            coordinator: cluster.id(),
            primaries: self.candidates(cluster, &primaries.all()),
            fallbacks: Vec::new(),
            quorums: primaries.write_quorums(w, pw)?,
            deadline: self.time_limit(),
            give_up_after: cluster.config.replica_timeout,
        })
    }
}
