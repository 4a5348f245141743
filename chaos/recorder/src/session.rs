//! Records the requests of one client.

use std::sync::Arc;

use bytes::Bytes;
use starling_checker::{
    Acknowledgement, Change, ContextId, Found, Operation, OperationKind, Read, ReadOutcome, RequestedQuorum,
    Session as SessionNumber, ValueId, Write, WriteOutcome,
};
use starling_client::{Client, ClientError, Error, Fetched, Stored};
use starling_core::condition::Condition;
use starling_core::ids::{NodeId, RequestId};
use starling_core::layout::Layout;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::quorum::{Level, Quorum};
use starling_core::report::{Outcome, ReplicaReport, Role};
use starling_proto::bulk::Results;
use starling_proto::data::{PutReply, PutRequest, RequestError, TOO_FEW_PRIMARIES};

use crate::bucket::Bucket;
use crate::direct_client::DirectClient;
use crate::recorder::{Attempt, Recorder};
use crate::typed_request::SessionLog;

/// The number of attempts for a write that may have been applied any number of times.
pub(crate) const ANY_NUMBER: u32 = u32::MAX;

/// A client whose operations are recorded. Clones are the same session.
#[derive(Clone)]
pub struct Session {
    recorder: Recorder,
    number: SessionNumber,
    client: Client,
}

/// The quorum levels of a request: `r` and `pr`, or `w` and `pw`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Levels {
    pub all: Level,
    pub primaries: Level,
}

impl Session {
    pub(crate) fn new(recorder: Recorder, number: SessionNumber, client: Client) -> Session {
        Session { recorder, number, client }
    }

    /// # Panics
    /// If `name` is not a valid bucket name.
    pub fn bucket(&self, name: &str) -> Bucket {
        Bucket::new(self.clone(), self.client.bucket(name).expect("a valid bucket name"))
    }

    /// Like [`Session::bucket`], for a name with a type.
    pub fn bucket_named(&self, name: BucketName) -> Bucket {
        Bucket::new(self.clone(), self.client.bucket_named(name))
    }

    /// Sends a write to the node at this address only.
    ///
    /// # Panics
    /// If the node cannot be reached or does not answer.
    ///
    /// # Errors
    /// The error that the node returns.
    pub async fn put_at(&self, address: &str, put: PutRequest) -> Result<PutReply, RequestError> {
        self.put_if_at(address, put, None).await
    }

    /// Like [`Session::put_at`], with an optional condition.
    ///
    /// # Panics
    /// If the node cannot be reached or does not answer.
    ///
    /// # Errors
    /// The error that the node returns.
    pub async fn put_if_at(
        &self,
        address: &str,
        put: PutRequest,
        condition: Option<Condition>,
    ) -> Result<PutReply, RequestError> {
        let direct = DirectClient::dial_over(self.client.network(), address).await.expect("the node can be reached");
        let context = put.context.as_ref();
        let value = put.value.bytes();
        let levels = Levels { all: put.w, primaries: put.pw };
        let pending = self.begin_write(put.key.clone(), put.request_id, value, context, levels);
        let pending = pending.with_condition(condition.is_some());
        let outcome = match condition {
            Some(condition) => direct.put_if(put, condition).await,
            None => direct.put(put).await,
        };
        pending.end_direct(address, &outcome);
        outcome
    }

    /// Sends a bulk write to the node at this address only. Returns none if the node cannot be reached, does not answer,
    /// or refuses the whole request.
    pub async fn put_many_at(&self, address: &str, puts: Vec<PutRequest>) -> Option<Results<PutReply>> {
        let direct = DirectClient::dial_over(self.client.network(), address).await.ok()?;
        let begin = |put: &PutRequest| {
            let levels = Levels { all: put.w, primaries: put.pw };
            self.begin_write(put.key.clone(), put.request_id, put.value.bytes(), put.context.as_ref(), levels)
                .with_condition(put.condition.is_some())
        };
        let pending: Vec<PendingWrite> = puts.iter().map(begin).collect();
        let results = direct.try_put_many(puts).await.ok()?.ok()?;
        pending.into_iter().zip(&results).for_each(|(pending, outcome)| pending.end_direct(address, outcome));
        Some(results)
    }

    pub(crate) fn begin_write(
        &self,
        key: ObjectKey,
        request: RequestId,
        value: Option<&Bytes>,
        context: Option<&Bytes>,
        levels: Levels,
    ) -> PendingWrite {
        let layout = self.client.layout();
        let copies = layout.replicas_of(key.bucket());
        // Nodes refuse an impossible quorum, so such a write promises nothing.
        let quorum = Quorum::of_write(levels.all, levels.primaries, copies)
            .map_or(RequestedQuorum { replicas: 0, primaries: 0, copies: 0 }, |quorum| {
                RequestedQuorum::new(quorum, copies)
            });
        let context = context.map(|context| ContextId::of(context));
        let change = match value {
            Some(value) => Change::Put { value: self.record_value(value), context },
            None => Change::Delete { context },
        };
        let write = Write {
            change,
            quorum,
            attempts: ANY_NUMBER,
            settled_by: None,
            strict_read: None,
            is_conditional: false,
            applies_once: request.date().is_some() && quorum.has_majority(),
            outcome: WriteOutcome::Unknown,
        };
        let (session, invoked) = (self.clone(), self.recorder.now());
        PendingWrite { session, layout, key, request, invoked, write }
    }

    pub(crate) async fn read(
        &self,
        key: ObjectKey,
        levels: Levels,
        waits_for_repair: bool,
        request: impl Future<Output = Result<Fetched, ClientError>>,
    ) -> Result<Fetched, ClientError> {
        let invoked = self.recorder.now();
        let fetched = request.await;
        let copies = self.client.layout().replicas_of(key.bucket());
        let Ok(quorum) = Quorum::of_read(levels.all, levels.primaries, copies) else { return fetched };
        let outcome = fetched.as_ref().map_or(ReadOutcome::Failed, |fetched| ReadOutcome::Found(found(&key, fetched)));
        let quorum = RequestedQuorum::new(quorum, copies);
        let read = Read { quorum, waits_for_repair: waits_for_repair || quorum.waits_by_default(), outcome };
        self.record(None, key, invoked, OperationKind::Read(read));
        fetched
    }

    fn record_value(&self, value: &Bytes) -> ValueId {
        let id = ValueId::of(value);
        self.recorder.update(|records| records.values.insert(id, value.clone()));
        id
    }

    fn record(&self, request: Option<RequestId>, key: ObjectKey, invoked: u64, kind: OperationKind) {
        let operation = Operation { session: self.number, key, invoked, ended: self.recorder.now(), kind };
        self.recorder.update(|records| records.attempts.push(Attempt { request, operation }));
    }
}

impl SessionLog for Session {
    fn now(&self) -> u64 {
        self.recorder.now()
    }

    fn append(&self, key: &ObjectKey, invoked: u64, kind: OperationKind) {
        self.record(None, key.clone(), invoked, kind);
    }
}

/// A write in progress. Dropping it records the write, with an unknown outcome unless an outcome was set.
pub(crate) struct PendingWrite {
    session: Session,
    /// The layout when the write was invoked.
    layout: Arc<Layout>,
    key: ObjectKey,
    request: RequestId,
    invoked: u64,
    write: Write,
}

impl PendingWrite {
    pub fn with_condition(mut self, has_condition: bool) -> PendingWrite {
        self.write.is_conditional = has_condition;
        self
    }

    pub fn end(mut self, outcome: &Result<Stored, Error>) {
        match outcome {
            Ok(stored) => {
                let context = stored.context();
                let context = context.as_ref().map(|context| context.as_bytes());
                self.acknowledge(context, stored.siblings(), stored.replicas());
                self.set_attempts(stored.attempts(), stored.via(), stored.replicas());
            }
            Err(error) if is_nothing_done(error.details()) => self.fail(),
            Err(_) => {}
        }
    }

    fn end_direct(mut self, address: &str, outcome: &Result<PutReply, RequestError>) {
        match outcome {
            Ok(written) => {
                self.acknowledge(written.context.as_ref(), written.siblings, &written.replicas);
                self.set_attempts(1, address, &written.replicas);
            }
            Err(
                RequestError::Invalid(_)
                | RequestError::Refused(_)
                | RequestError::NotServing(_)
                | RequestError::ConditionNotMet(_),
            ) => self.fail(),
            Err(RequestError::Other(other)) if other.kind == TOO_FEW_PRIMARIES => self.fail(),
            Err(_) => {}
        }
    }

    fn fail(&mut self) {
        (self.write.outcome, self.write.attempts) = (WriteOutcome::Failed, 0);
    }

    fn acknowledge(&mut self, context: Option<&Bytes>, siblings: usize, replicas: &[ReplicaReport]) {
        self.write.outcome = WriteOutcome::Acknowledged(Acknowledgement {
            context: context.map(|context| ContextId::of(context)),
            siblings,
            stored_by: stored_by(replicas),
        });
    }

    /// Sets `attempts` to 1 only if the write was certainly applied once: the client made one attempt, and the node
    /// that it asked was the coordinator itself. A node that does not coordinate the write forwards it, and may try
    /// several primaries if they are silent. A primary also forwards the write if it is rebuilding, or if the write is
    /// conditional and it is not the first primary.
    ///
    /// The answer says whether the coordinator was a primary; the client's layout may be outdated.
    fn set_attempts(&mut self, attempts: u32, via: &str, replicas: &[ReplicaReport]) {
        let layout = self.session.client.layout();
        let lost_disks = self.session.recorder.lost_disks();
        let may_be_rebuilding = |node: NodeId| lost_disks.iter().any(|lost| lost.node == node);
        let was_asked = |node: NodeId| layout.member(node).is_some_and(|member| member.address == via);
        let is_first = |node: NodeId| self.layout.primaries_of(&self.key).first() == Some(&node);
        let coordinator = replicas.first().filter(|report| report.role == Role::Primary).map(|report| report.node);
        let was_not_forwarded = coordinator.is_some_and(|node| {
            was_asked(node) && !may_be_rebuilding(node) && (!self.write.is_conditional || is_first(node))
        });
        self.write.attempts = if attempts == 1 && was_not_forwarded { 1 } else { ANY_NUMBER };
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        let kind = OperationKind::Write(self.write.clone());
        self.session.record(Some(self.request), self.key.clone(), self.invoked, kind);
    }
}

/// Whether this error guarantees that the write was not applied.
pub(crate) fn is_nothing_done(error: &ClientError) -> bool {
    match error {
        ClientError::Invalid(_)
        | ClientError::ConditionNotMet(_)
        | ClientError::Unavailable { .. }
        | ClientError::Overloaded { .. }
        | ClientError::RetriesSpent { .. }
        // This error comes from the read that precedes a blind delete, so nothing was written.
        | ClientError::ReadQuorumNotMet { .. } => true,
        ClientError::WriteQuorumNotMet { .. }
        | ClientError::DeadlinePassed { .. }
        | ClientError::OutcomeUnknown { .. }
        | ClientError::Incomplete(_)
        | ClientError::Internal { .. } => false,
    }
}

pub(crate) fn stored_by(replicas: &[ReplicaReport]) -> Vec<NodeId> {
    replicas.iter().filter(|report| report.outcome == Outcome::Stored).map(|report| report.node).collect()
}

pub(crate) fn found(key: &ObjectKey, fetched: &Fetched) -> Found {
    Found {
        values: fetched.values().flat_map(|value| ValueId::shown_in(key, value)).collect(),
        context: fetched.context().map(|context| ContextId::of(context.as_bytes())),
        clock: fetched.clock().clone(),
        deleted: fetched.is_deleted(),
    }
}
