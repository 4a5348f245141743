//! The fourth step of a put, on the node that coordinates it: plans the write, starts its replication, and builds the reply.

use std::sync::Arc;

use futures::FutureExt as _;
use starling_core::coordinate::{Coordinated, Mutation};
use starling_core::datatype::DataType;
use starling_core::expiry::ExpiryTime;
use starling_core::fault::{self, Fault};
use starling_core::hlc::Hlc;
use starling_core::ids::{Birth, NodeId, RequestId};
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling};
use starling_core::put::{Answer, Candidate, PutPlan, Shortage, Verdict};
use starling_core::quorum::{Level, Quorum};
use starling_core::replica::Minted;
use starling_core::report::Refusal;
use starling_core::ring::Ring;
use starling_proto::data::{
    CONCURRENT_WRITE, Effect, Expiry, PutReply, PutReplyOptions, PutRequest, RequestError, TOO_FEW_PRIMARIES,
};
use tokio::sync::oneshot;

use crate::cluster::Cluster;
use crate::services::coordinator::put::PresentExpiry;
use crate::services::coordinator::replicate::Decided;
use crate::services::coordinator::response::{context_of, seen_by_writer};
use crate::services::coordinator::route::outcome_unknown;
use crate::services::coordinator::typed::{OwnCopy, PreparedCopy, typed_write};
use crate::services::coordinator::{Coordinator, Request, Task, invalid};

/// What the coordinator has settled about a write before it applies the write.
pub(super) struct WriteTerms {
    key: ObjectKey,
    kind: ValueKind,
    request_id: RequestId,
    time: ExpiryTime,
    /// The type of the value that the reply shows, if the write is an update.
    updates: Option<DataType>,
    /// Whether the reply needs the clock, because the write waits for other regions.
    returns_clock: bool,
    /// Whether a repetition fails if a restore may have undone the write. Imports and restores repeat their own writes
    /// on purpose, and read the key themselves.
    heeds_restores: bool,
    w: Level,
    pw: Level,
    quorum: Quorum,
    needs_verdicts: bool,
}

impl WriteTerms {
    /// The error if the replication ends without an answer.
    pub fn outcome_unknown(&self) -> RequestError {
        outcome_unknown(self.quorum)
    }
}

impl Coordinator {
    /// Coordinates a write on this node.
    ///
    /// # Errors
    /// [`RequestError::WriteOutcomeUnknown`] if the quorum was missed. After any other error, nothing was done.
    pub(super) async fn coordinate(
        self: &Arc<Self>,
        request: Request,
        put: PutRequest,
        own_copy: OwnCopy,
    ) -> Result<PutReply, RequestError> {
        let ring = Arc::clone(&request.ring);
        if own_copy == OwnCopy::Unchecked && self.must_look_for_attempts(&put) {
            Box::pin(self.look_for_attempts(&request, &put)).await?;
        }
        // However small a typed write is, it holds a copy of the whole key until the last replica has answered.
        let has_entries = put.key.bucket().properties().has_entries();
        let PreparedCopy { weight: held, current_at, failure } = if has_entries {
            Box::pin(self.prepare_own_copy(&request, &put, own_copy)).await?
        } else {
            PreparedCopy::default()
        };
        let (terms, mut write) = self.prepare_write(&request, put, self.cluster.expiry_time())?;
        write.typed = write.typed.map(|typed| Box::new(typed.current_at(current_at)));
        let task = Task::begin(self, request, terms.key.clone(), |link| &link.writes)?;
        let plan = task.write_plan(&self.cluster, &terms, |node| task.candidate(&self.cluster, node))?;
        // A plan that lacks primaries has the better error, so it comes first.
        failure.map_or(Ok(()), Err)?;
        let (mut admitted, began) = (self.admission.admit(write.value.size())?, task.begun);
        if let Some(typed) = &write.typed {
            self.admission.enlarge(&mut admitted, held + write.value.size() + typed.decoded_overhead())?;
        }
        self.counters.writes_coordinated.add(1);
        let (reply, answer) = oneshot::channel();
        let work = task.replicate(Arc::clone(self), admitted, plan, write, reply).boxed();
        let answer = self.cluster.tasks.run_until_answered(work, answer).await;
        let decided = answer.unwrap_or_else(|| Err(terms.outcome_unknown()))?;
        self.admission.note_answered(began);
        if let Some(minted) = decided.1.as_ref().filter(|_| !has_entries) {
            self.recent_writes.note(&terms.key, terms.request_id, &minted.object);
        }
        self.reply_to_put(&ring, terms, decided)
    }

    /// Turns a put into the change of this node's copy.
    pub(super) fn prepare_write(
        &self,
        request: &Request,
        put: PutRequest,
        time: ExpiryTime,
    ) -> Result<(WriteTerms, Mutation), RequestError> {
        let (kind, (w, pw)) = (ValueKind::of(request.ring.read(), &put.key), self.write_levels(request, &put));
        let quorum = Quorum::of_write(w, pw, request.ring.read().replicas_of(put.key.bucket())).map_err(invalid)?;
        self.check_clock(kind)?;
        self.check_date_of_retry(&put, time.now)?;
        let updates = put.options.update.and(put.key.bucket().properties().data_type());
        let returns_clock = put.options.regions.is_some_and(|regions| regions > 1);
        let heeds_restores = (put.request_id.date().is_some() || put.has_own_id()) && !put.options.receipt_only;
        let mut seen = if put.options.receipt_only {
            self.recent_writes.context_of(&put.key, put.request_id)
        } else {
            seen_by_writer(&request.ring, &put)?
        };
        // The context may come from a region that keeps receipts.
        if seen.requests.has_receipts() && !self.cluster.config.retry_receipts {
            seen.requests.drop_receipts();
        }
        let needs_verdicts = put.condition.is_some() && self.needs_verdicts(request, &put)?;
        let mut typed = typed_write(&put, time)?;
        if typed.is_some() && self.prefers_availability(request, &put)? {
            typed = typed.map(|typed| Box::new(typed.allowing_repeated_additions(true)));
        }
        let remembered_since = self.remembered_since(&put, time.now);
        // The retry of an update or a delete of a typed key adds no entry, so it needs no receipt.
        let may_add_twice = typed.is_none() || (put.options.update.is_none() && !put.is_delete());
        let is_retry = put.options.is_retry || put.options.receipt_only || remembered_since.is_some();
        let write = Mutation {
            typed,
            seen,
            is_retry: ((may_add_twice && is_retry) || put.options.keeps_receipt) && self.cluster.config.retry_receipts,
            remembered_since,
            receipt_only: put.options.receipt_only,
            value: put.value,
            request: put.request_id,
            condition: put.condition,
            exceeds_limits: put.options.exceeds_limits,
            kind,
            wall: Hlc::from_millis(time.now.0),
            fresh_birth: Birth(rand::random()),
        };
        Ok((
            WriteTerms {
                key: put.key,
                kind,
                request_id: put.request_id,
                time,
                updates,
                returns_clock,
                heeds_restores,
                w,
                pw,
                quorum,
                needs_verdicts,
            },
            write,
        ))
    }

    pub(super) fn reply_to_put(
        &self,
        ring: &Ring,
        WriteTerms { key, kind, request_id, time, updates, returns_clock, heeds_restores, .. }: WriteTerms,
        (answer, minted): Decided,
    ) -> Result<PutReply, RequestError> {
        if let Some(minted) = &minted {
            self.counters.longest_clock.raise_to(minted.object.clock().len() as u64);
        }
        let Answer { verdict, quorum, acknowledged, replicas } = answer;
        tracing::debug!(?key, ?verdict, ?acknowledged, "coordinated a write");
        match (verdict, &minted) {
            (Verdict::NothingDone(refusal), _) => {
                // Count a refusal by the store's full write queue here, because admission control counts only its own
                // refusals.
                self.counters.requests_refused.add(u64::from(refusal == Refusal::Overloaded));
                Err(RequestError::Refused(refusal))
            }
            (Verdict::Opposed, _) => {
                let message = "the write is stored, but another write of the key may have been concurrent with it, so its \
                               condition is not confirmed: read the key, and resolve its siblings if it has any";
                Err(RequestError::other(CONCURRENT_WRITE, Effect::OutcomeUnknown, message.to_owned()))
            }
            (Verdict::Unknown, _) | (Verdict::Acknowledged, None) => {
                self.counters.quorums_missed.add(1);
                Err(RequestError::WriteOutcomeUnknown { quorum, acknowledged, replicas })
            }
            (Verdict::Acknowledged, Some(Minted { object, how })) => {
                if *how == Coordinated::Repeated && heeds_restores {
                    self.check_not_undone(&key, object, request_id)?;
                }
                let live = object.present(kind, time.now);
                let (seen, expiry) = match updates {
                    Some(_) => (Some(kind.context(object, &time)), PresentExpiry::of(&live).extended_in(object).into()),
                    None => (stands_alone(object, request_id).then(|| object.seen()), Expiry::Unknown),
                };
                let updated = updates.map(|data_type| data_type.read(object, time.now).to_json().into());
                let clock = returns_clock.then(|| Box::new(object.clock().clone()));
                Ok(PutReply {
                    siblings: if key.bucket().properties().has_siblings() { live.len() } else { live.len().min(1) },
                    context: seen.map(|seen| context_of(ring, &key, seen)),
                    repeated: *how == Coordinated::Repeated,
                    expiry,
                    quorum,
                    acknowledged,
                    replicas,
                    options: PutReplyOptions { updated, clock, ..PutReplyOptions::default() },
                })
            }
        }
    }

    /// The bucket's defaults are applied again for each ring, because the number of replicas may have changed.
    pub(super) fn write_levels(&self, request: &Request, put: &PutRequest) -> (Level, Level) {
        let copies = request.ring.read().replicas_of(put.key.bucket());
        let settings = self.cluster.bucket_settings(&put.key);
        (settings.w_for(put.w, copies), settings.pw_for(put.pw, copies))
    }

    pub(super) fn write_quorum(&self, request: &Request, put: &PutRequest) -> Result<Quorum, RequestError> {
        let copies = request.ring.read().replicas_of(put.key.bucket());
        let (w, pw) = self.write_levels(request, put);
        Quorum::of_write(w, pw, copies).map_err(invalid)
    }

    /// Whether a majority of the primaries has to confirm the condition of this write (R65).
    pub(super) fn needs_verdicts(&self, request: &Request, put: &PutRequest) -> Result<bool, RequestError> {
        let copies = request.ring.read().replicas_of(put.key.bucket());
        Ok(self.write_quorum(request, put)?.has_majority_of(copies) && self.cluster.has_primary_quorums())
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

/// Whether the writer has seen the whole object: each sibling is an attempt of this write, or of a replaced write.
fn stands_alone(object: &Object, request: RequestId) -> bool {
    let own = object.siblings().iter().find(|sibling| sibling.request == request);
    let is_attempt = |sibling: &Sibling| {
        own.is_some_and(|own| (own.request, own.value_hash) == (sibling.request, sibling.value_hash))
    };
    let is_known = |sibling| is_attempt(sibling) || object.has_replaced(sibling);
    (own.is_some() && object.siblings().iter().all(is_known)) || fault::is_on(Fault::ContextOfTheUnseen)
}

impl Task {
    /// The plan has no fallbacks yet. `replicate` adds them when they may be needed.
    ///
    /// # Errors
    /// [`TOO_FEW_PRIMARIES`] if the write is known to miss its quorum.
    pub(super) fn write_plan(
        &self,
        cluster: &Cluster,
        terms: &WriteTerms,
        candidate: impl FnMut(NodeId) -> Candidate,
    ) -> Result<PutPlan, RequestError> {
        let primaries = self.request.ring.primaries(&self.key);
        let plan = PutPlan {
            coordinator: cluster.id(),
            primaries: primaries.all().into_iter().map(candidate).collect(),
            fallbacks: Vec::new(),
            quorums: primaries.write_quorums(terms.w, terms.pw).map_err(invalid)?,
            judges: terms.needs_verdicts.then(|| primaries.read_majority()),
            deadline: self.time_limit(),
            give_up_after: cluster.config.replica_timeout,
        };
        match plan.shortage(|node| cluster.is_known_down(node) || self.request.distrusts(node)) {
            Some(shortage) => Err(self.too_few_primaries(cluster, &shortage)),
            None => Ok(plan),
        }
    }

    /// This node may be the one that is cut off, so the client tries other nodes.
    fn too_few_primaries(&self, cluster: &Cluster, Shortage { needed, up, down }: &Shortage) -> RequestError {
        let down = cluster.names_in(&self.request.ring, down).join(", ");
        let layout = self.request.ring.read();
        let has_fallbacks = layout.members().len() > layout.primaries_of(&self.key).len();
        let choice = if has_fallbacks {
            "With a sloppy quorum, fallbacks can take the write"
        } else {
            "The key has no fallbacks"
        };
        let message = format!(
            "too few primaries are up: {up} of the {needed} that the write needs; {} cannot reach {down}. Nothing was \
             written. {choice}",
            cluster.config.name
        );
        RequestError::other(TOO_FEW_PRIMARIES, Effect::TryElsewhere, message)
    }
}
