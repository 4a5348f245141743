//! Puts and deletes, with their retries.

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use starling_client::{ClientError, Context, Delete, Put, Stored};
use starling_core::condition::Condition;
use starling_core::ids::{NodeId, RequestId};
use starling_core::metadata::{CONTENT_TYPE, Metadata};
use starling_core::object::Value;
use starling_core::report::{Outcome, ReplicaReport};
use starling_proto::data::{DataServiceClient, PutReply, PutRequest, RequestError, Ttl};

use super::direct::{DIRECT_TIMEOUT, NoReply, call_directly};
use super::{Levels, OperationKind, Parameters, RequestMode, WorkloadClient, WriteResult, tags};
use crate::kernel::network::HostId;
use crate::kernel::rng::SimRng;
use crate::kernel::time;

/// The refusal at the limit of siblings has no code, so only its text tells it from other invalid requests.
const TOO_MANY_SIBLINGS: &str = "read it and write a resolution";
const UNLINKED_CONTEXT: &str = "comes from another cluster";
/// In one of this many runs, direct writes get a late request for a receipt. In the other runs, most keys have no receipt.
const RUNS_PER_LATE_RECEIPTS: u64 = 9;

#[derive(Clone)]
pub(super) struct WriteRequest {
    request: RequestId,
    /// `None` for a delete.
    value: Option<Bytes>,
    ttl: Option<Duration>,
    context: Option<Bytes>,
    condition: Option<Condition>,
}

impl WriteRequest {
    pub(super) fn new(
        request: RequestId,
        parameters: &Parameters,
        value: Option<Bytes>,
        context: Option<Bytes>,
    ) -> WriteRequest {
        let condition = parameters.condition(value.as_ref(), context.as_ref());
        WriteRequest { request, value, ttl: parameters.ttl, context, condition }
    }

    pub(super) fn is_delete(&self) -> bool {
        self.value.is_none()
    }

    pub(super) fn into_request(self, parameters: &Parameters) -> PutRequest {
        let ttl = self.ttl.filter(|_| self.value.is_some()).map_or(Ttl::BucketDefault, Ttl::For);
        let value = self.value.map_or(Value::Tombstone, |bytes| Value::new(bytes, None, metadata_of(self.request)));
        PutRequest {
            context: self.context,
            w: parameters.levels.replicas,
            pw: parameters.levels.primaries,
            ttl,
            condition: self.condition,
            ..PutRequest::new(parameters.key.clone(), value, self.request)
        }
    }

    pub(super) fn with_result(self, result: WriteResult) -> OperationKind {
        let WriteRequest { request, value, context, condition, .. } = self;
        OperationKind::Write { request, value, context, condition, result }
    }

    pub(super) fn describe(&self, parameters: &Parameters) -> String {
        let target = parameters.describe("w");
        let ttl = self.ttl.map(|ttl| format!(" for {ttl:?}")).unwrap_or_default();
        let what = match self.value {
            Some(_) => format!("put {target} = {}{ttl}", parameters.label),
            None => format!("delete {target}"),
        };
        let condition = match (self.condition, &self.context) {
            (Some(Condition::Absent), _) => " if nothing is there",
            (Some(Condition::Unchanged), _) => " if nothing has changed",
            (None, Some(_)) => " with a context",
            (None, None) => "",
        };
        what + condition
    }
}

impl WorkloadClient {
    /// Writes, and repeats the write if its result is unknown. Sometimes repeats an acknowledged write, too.
    pub(super) async fn write(
        &mut self,
        parameters: &Parameters,
        value: Option<Bytes>,
        context: Option<Bytes>,
        rng: &mut SimRng,
    ) {
        let invoked = time::now().0;
        let request = RequestId(rng.random());
        let direct = rng.random_bool(0.25).then(|| HostId(rng.random_range(0..self.scenario.members)));
        let most = if direct.is_some() { 2 } else { 3 };
        let max_attempts = rng.random_range(1..=most);
        let repeats_acknowledged = rng.random_bool(0.05);
        let write = WriteRequest::new(request, parameters, value, context);
        let mut result = WriteResult::NotApplied;
        let (mut attempts, mut paused) = (0, Duration::ZERO);
        while attempts < max_attempts {
            if attempts > 0 {
                // Pause before the retry, so that other clients can write in between.
                let pause = Duration::from_millis(rng.random_range(0..2_000));
                tokio::time::sleep(pause).await;
                paused += pause;
            }
            attempts += 1;
            let latest = match direct.filter(|_| attempts == 1) {
                Some(node) => self.send_directly(node, parameters, write.clone()).await,
                None => self.send(parameters, write.clone()).await,
            };
            self.note(format!("{} → {latest}", write.describe(parameters)));
            result = combine(result, latest);
            match &result {
                WriteResult::Acknowledged { .. } if !(repeats_acknowledged && attempts == 1) => break,
                WriteResult::ConditionNotMet => break,
                WriteResult::Acknowledged { .. }
                | WriteResult::Unknown
                | WriteResult::TooManySiblings
                | WriteResult::UnlinkedContext
                | WriteResult::RetriesSpent
                | WriteResult::NotApplied => {}
            }
        }
        if let Some(node) = direct.filter(|_| self.scenario.seed.is_multiple_of(RUNS_PER_LATE_RECEIPTS)) {
            self.ask_for_receipt_later(node, write.clone().into_request(parameters), rng);
        }
        let time_limit = parameters.timeout.max(DIRECT_TIMEOUT) * attempts + paused;
        self.log_write(parameters, invoked, time_limit, direct, write, result);
    }

    /// The client library asks for a receipt within milliseconds. After this longer pause, the key may have forgotten the
    /// write, or the node may have handed its copy off. The request must change no value, so it is not logged.
    fn ask_for_receipt_later(&self, node: HostId, mut put: PutRequest, rng: &mut SimRng) {
        let (pause, network) = (Duration::from_millis(rng.random_range(0..8_000)), self.network.clone());
        if !put.is_movable() || time::now() + pause >= self.scenario.load_end() {
            return;
        }
        put.options.receipt_only = true;
        tokio::spawn(async move {
            tokio::time::sleep(pause).await;
            let call = |service: DataServiceClient, context| async move { service.put(context, put).await };
            drop(call_directly(&network, node, call).await);
        });
    }

    /// Does nothing if the client has no context of another key yet.
    pub(super) async fn write_with_foreign_context(&self, parameters: &Parameters, rng: &mut SimRng) {
        let foreign = self.contexts.iter().find(|(key, _)| **key != parameters.key);
        let Some(context) = foreign.map(|(_, context)| context.clone()) else { return };
        let (invoked, request) = (time::now().0, RequestId(rng.random()));
        let value = Some(Bytes::from(parameters.label.clone()));
        let write = WriteRequest { request, value, ttl: None, context: Some(context), condition: None };
        let result = self.send(parameters, write.clone()).await;
        let (target, label) = (parameters.describe("w"), &parameters.label);
        self.note(format!("put {target} = {label} with the context of another key → {result}"));
        // Without an acknowledgement, the write must never become visible, whatever the error was.
        let result = if matches!(result, WriteResult::Acknowledged { .. }) { result } else { WriteResult::NotApplied };
        let kind = WriteRequest { context: None, ..write }.with_result(result);
        self.log_operation(parameters, invoked, parameters.timeout, RequestMode::ForeignContext, kind);
    }

    pub(super) fn log_write(
        &mut self,
        parameters: &Parameters,
        invoked: u64,
        time_limit: Duration,
        direct: Option<HostId>,
        write: WriteRequest,
        result: WriteResult,
    ) {
        if let WriteResult::Acknowledged { context: Some(context), .. } = &result {
            self.contexts.insert(parameters.key.clone(), context.clone());
        }
        let mode = direct.map_or(RequestMode::Routed, RequestMode::Direct);
        self.log_operation(parameters, invoked, time_limit, mode, write.with_result(result));
    }

    /// Sends a write through the client library.
    async fn send(&self, parameters: &Parameters, write: WriteRequest) -> WriteResult {
        result_of(if write.is_delete() {
            self.delete(parameters, write).await
        } else {
            self.put(parameters, write).await
        })
    }

    pub(super) fn put(&self, parameters: &Parameters, write: WriteRequest) -> Put {
        let Parameters { key, levels: Levels { replicas, primaries }, timeout, .. } = parameters;
        let (value, context) = (write.value.expect("a put has a value"), write.context.map(Context::from_bytes));
        let put = self.bucket_of(key).put(key.key().clone(), value).metadata(metadata_of(write.request));
        let put = put.request(write.request).w(*replicas).pw(*primaries).timeout(*timeout);
        let put = match write.condition {
            None => put.context(context),
            Some(Condition::Absent) => put.if_absent(),
            Some(Condition::Unchanged) => put.if_unchanged(context),
        };
        if let Some(ttl) = write.ttl { put.ttl(ttl) } else { put }
    }

    pub(super) fn delete(&self, parameters: &Parameters, write: WriteRequest) -> Delete {
        let Parameters { key, levels: Levels { replicas, primaries }, timeout, .. } = parameters;
        let delete = self.bucket_of(key).delete(key.key().clone()).context(write.context.map(Context::from_bytes));
        delete.request(write.request).w(*replicas).pw(*primaries).timeout(*timeout)
    }

    async fn send_directly(&self, node: HostId, parameters: &Parameters, write: WriteRequest) -> WriteResult {
        let put = write.into_request(parameters);
        let call = |service: DataServiceClient, context| async move { service.put(context, put).await };
        result_of_reply(call_directly(&self.network, node, call).await)
    }
}

pub fn result_of(stored: Result<Stored, ClientError>) -> WriteResult {
    match stored {
        Ok(stored) => WriteResult::Acknowledged {
            context: stored.context().map(|context| context.as_bytes().clone()),
            siblings: stored.siblings(),
            stored_by: stored_by(stored.replicas()),
        },
        Err(error) => result_of_error(&error),
    }
}

pub fn result_of_reply(reply: Result<Result<PutReply, RequestError>, NoReply>) -> WriteResult {
    match reply {
        Ok(Ok(written)) => WriteResult::Acknowledged {
            context: written.context,
            siblings: written.siblings,
            stored_by: stored_by(&written.replicas),
        },
        Ok(Err(RequestError::ConditionNotMet(_))) => WriteResult::ConditionNotMet,
        Ok(Err(RequestError::Invalid(reason))) if reason.contains(TOO_MANY_SIBLINGS) => WriteResult::TooManySiblings,
        Ok(Err(RequestError::Invalid(reason))) if reason.contains(UNLINKED_CONTEXT) => WriteResult::UnlinkedContext,
        Ok(Err(RequestError::Invalid(_) | RequestError::Refused(_) | RequestError::NotServing(_)))
        | Err(NoReply::NotSent) => WriteResult::NotApplied,
        Ok(Err(_)) | Err(NoReply::Sent) => WriteResult::Unknown,
    }
}

pub fn result_of_error(error: &ClientError) -> WriteResult {
    match error {
        ClientError::Invalid(reason) if reason.contains(TOO_MANY_SIBLINGS) => WriteResult::TooManySiblings,
        ClientError::Invalid(reason) if reason.contains(UNLINKED_CONTEXT) => WriteResult::UnlinkedContext,
        ClientError::Invalid(_)
        | ClientError::Unavailable { .. }
        | ClientError::Overloaded { .. }
        | ClientError::ReadQuorumNotMet { .. } => WriteResult::NotApplied,
        ClientError::RetriesSpent { .. } => WriteResult::RetriesSpent,
        ClientError::ConditionNotMet(_) => WriteResult::ConditionNotMet,
        ClientError::WriteQuorumNotMet { .. }
        | ClientError::DeadlinePassed { .. }
        | ClientError::OutcomeUnknown { .. }
        | ClientError::Incomplete(_)
        | ClientError::Internal { .. } => WriteResult::Unknown,
    }
}

/// The result of several attempts of one write. One acknowledgement is enough. Otherwise, one unknown result makes the whole
/// result unknown.
pub fn combine(earlier: WriteResult, latest: WriteResult) -> WriteResult {
    match (earlier, latest) {
        (WriteResult::Acknowledged { .. }, latest @ WriteResult::Acknowledged { .. }) => latest,
        (acknowledged @ WriteResult::Acknowledged { .. }, _) | (_, acknowledged @ WriteResult::Acknowledged { .. }) => {
            acknowledged
        }
        (WriteResult::Unknown, _) | (_, WriteResult::Unknown) => WriteResult::Unknown,
        (WriteResult::ConditionNotMet, _) | (_, WriteResult::ConditionNotMet) => WriteResult::ConditionNotMet,
        (WriteResult::TooManySiblings, _) | (_, WriteResult::TooManySiblings) => WriteResult::TooManySiblings,
        (WriteResult::UnlinkedContext, _) | (_, WriteResult::UnlinkedContext) => WriteResult::UnlinkedContext,
        (WriteResult::NotApplied | WriteResult::RetriesSpent, latest) => latest,
    }
}

fn stored_by(replicas: &[ReplicaReport]) -> Vec<NodeId> {
    replicas.iter().filter(|report| report.outcome == Outcome::Stored).map(|report| report.node).collect()
}

/// The metadata of a write. One write in four has a content type. The metadata is derived from the request id, so all
/// attempts send the same.
fn metadata_of(request: RequestId) -> Metadata {
    let content_type = request.0.is_multiple_of(4).then(|| (CONTENT_TYPE, "text/plain".to_owned()));
    let tags = tags::field((request.0 / 4 % 1024) as i64);
    Metadata::new(content_type.into_iter().chain(tags)).expect("the fields are valid")
}
