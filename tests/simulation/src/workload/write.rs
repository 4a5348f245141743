//! Puts and deletes, with their retries.

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use starling_client::{ClientError, Context};
use starling_core::condition::Condition;
use starling_core::ids::{NodeId, RequestId};
use starling_core::metadata::{CONTENT_TYPE, Metadata};
use starling_core::object::Value;
use starling_core::report::{Outcome, ReplicaReport};
use starling_proto::call_within;
use starling_proto::connection::{client_limits, client_transport};
use starling_proto::data::{DataServiceClient, PutRequest, RequestError, Ttl};
use starling_proto::hello::{Class, Hello};
use starling_proto::network::dial;

use super::{Levels, OperationKind, Parameters, RequestMode, WorkloadClient, WriteResult};
use crate::kernel::network::HostId;
use crate::kernel::rng::SimRng;
use crate::kernel::time;

/// Time limit for a write that is sent directly to one node, including the connection. The node may have to try several
/// silent coordinators.
const DIRECT_TIMEOUT: Duration = Duration::from_secs(4);
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone)]
struct WriteRequest {
    request: RequestId,
    /// `None` for a delete.
    value: Option<Bytes>,
    ttl: Option<Duration>,
    context: Option<Bytes>,
    condition: Option<Condition>,
}

impl WriteRequest {
    fn with_result(self, result: WriteResult) -> OperationKind {
        let WriteRequest { request, value, context, condition, .. } = self;
        OperationKind::Write { request, value, context, condition, result }
    }

    fn describe(&self, parameters: &Parameters) -> String {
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
        let condition = parameters.condition(value.as_ref(), context.as_ref());
        let write = WriteRequest { request, value, ttl: parameters.ttl, context, condition };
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
            self.note(format!("{} → {}", write.describe(parameters), describe_result(&latest)));
            result = combine(result, latest);
            match &result {
                WriteResult::Acknowledged { .. } if !(repeats_acknowledged && attempts == 1) => break,
                WriteResult::ConditionNotMet => break,
                WriteResult::Acknowledged { .. } | WriteResult::Unknown | WriteResult::NotApplied => {}
            }
        }
        if let WriteResult::Acknowledged { context: Some(context), .. } = &result {
            self.contexts.insert(parameters.key.clone(), context.clone());
        }
        let time_limit = parameters.timeout.max(DIRECT_TIMEOUT) * attempts + paused;
        let mode = direct.map_or(RequestMode::Routed, RequestMode::Direct);
        self.log_operation(parameters, invoked, time_limit, mode, write.with_result(result));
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
        let described = describe_result(&result);
        self.note(format!("put {target} = {label} with the context of another key → {described}"));
        // Without an acknowledgement, the write must never become visible, whatever the error was.
        let result = if matches!(result, WriteResult::Acknowledged { .. }) { result } else { WriteResult::NotApplied };
        let kind = WriteRequest { context: None, ..write }.with_result(result);
        self.log_operation(parameters, invoked, parameters.timeout, RequestMode::ForeignContext, kind);
    }

    /// Sends a write through the client library.
    async fn send(&self, parameters: &Parameters, write: WriteRequest) -> WriteResult {
        let Parameters { key, levels: Levels { replicas, primaries }, timeout, .. } = parameters;
        let bucket = self.client.bucket(key.bucket().as_str()).expect("a valid name");
        let context = write.context.map(Context::from_bytes);
        let stored = match write.value {
            Some(value) => {
                let put = bucket.put(key.key().clone(), value).metadata(metadata_of(write.request));
                let put = put.request(write.request).w(*replicas).pw(*primaries);
                let put = match write.condition {
                    None => put.context(context),
                    Some(Condition::Absent) => put.if_absent(),
                    Some(Condition::Unchanged) => put.if_unchanged(context),
                };
                let put = if let Some(ttl) = write.ttl { put.ttl(ttl) } else { put };
                put.timeout(*timeout).await
            }
            None => {
                let delete = bucket.delete(key.key().clone()).context(context).request(write.request);
                delete.w(*replicas).pw(*primaries).timeout(*timeout).await
            }
        };
        match stored {
            Ok(stored) => WriteResult::Acknowledged {
                context: stored.context().map(|context| context.as_bytes().clone()),
                siblings: stored.siblings(),
                stored_by: stored_by(stored.replicas()),
            },
            Err(error) => result_of_error(&error),
        }
    }

    /// Sends a write to one node, without the routing and retries of the client library.
    async fn send_directly(&self, node: HostId, parameters: &Parameters, write: WriteRequest) -> WriteResult {
        let hello = Hello::of_client(Class::Data, None);
        let Ok((stream, _)) = dial(&self.network, &node.address().to_string(), &hello, DIAL_TIMEOUT).await else {
            return WriteResult::NotApplied;
        };
        let service = DataServiceClient::new(client_limits(Class::Data), client_transport(stream, Class::Data)).spawn();
        let ttl = write.ttl.filter(|_| write.value.is_some()).map_or(Ttl::BucketDefault, Ttl::For);
        let value = write.value.map_or(Value::Tombstone, |bytes| Value::new(bytes, None, metadata_of(write.request)));
        let put = PutRequest {
            context: write.context,
            w: parameters.levels.replicas,
            pw: parameters.levels.primaries,
            ttl,
            condition: write.condition,
            ..PutRequest::new(parameters.key.clone(), value, write.request)
        };
        let timeout = DIRECT_TIMEOUT - DIAL_TIMEOUT;
        let call = service.put(call_within(timeout), put);
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(Ok(written))) => WriteResult::Acknowledged {
                context: written.context,
                siblings: written.siblings,
                stored_by: stored_by(&written.replicas),
            },
            Ok(Ok(Err(RequestError::ConditionNotMet(_)))) => WriteResult::ConditionNotMet,
            Ok(Ok(Err(RequestError::Invalid(_) | RequestError::Refused(_) | RequestError::NotServing(_)))) => {
                WriteResult::NotApplied
            }
            Ok(Ok(Err(_)) | Err(_)) | Err(_) => WriteResult::Unknown,
        }
    }
}

fn result_of_error(error: &ClientError) -> WriteResult {
    match error {
        ClientError::Invalid(_)
        | ClientError::Unavailable { .. }
        | ClientError::Overloaded { .. }
        | ClientError::RetriesSpent { .. }
        | ClientError::ReadQuorumNotMet { .. } => WriteResult::NotApplied,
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
fn combine(earlier: WriteResult, latest: WriteResult) -> WriteResult {
    match (earlier, latest) {
        (WriteResult::Acknowledged { .. }, latest @ WriteResult::Acknowledged { .. }) => latest,
        (acknowledged @ WriteResult::Acknowledged { .. }, _) | (_, acknowledged @ WriteResult::Acknowledged { .. }) => {
            acknowledged
        }
        (WriteResult::Unknown, _) | (_, WriteResult::Unknown) => WriteResult::Unknown,
        (WriteResult::ConditionNotMet, _) | (_, WriteResult::ConditionNotMet) => WriteResult::ConditionNotMet,
        (WriteResult::NotApplied, WriteResult::NotApplied) => WriteResult::NotApplied,
    }
}

fn stored_by(replicas: &[ReplicaReport]) -> Vec<NodeId> {
    replicas.iter().filter(|report| report.outcome == Outcome::Stored).map(|report| report.node).collect()
}

fn describe_result(result: &WriteResult) -> String {
    match result {
        WriteResult::Acknowledged { siblings, .. } => format!("acknowledged, {siblings} live"),
        WriteResult::Unknown => "unknown".to_owned(),
        WriteResult::ConditionNotMet => "condition not met".to_owned(),
        WriteResult::NotApplied => "not applied".to_owned(),
    }
}

/// The metadata of a write. One write in four has some. It is derived from the request id, so all attempts send the
/// same.
fn metadata_of(request: RequestId) -> Metadata {
    let fields = request.0.is_multiple_of(4).then_some((CONTENT_TYPE, "text/plain"));
    Metadata::new(fields).expect("the field is valid")
}
