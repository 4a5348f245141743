//! Puts and deletes, with their retries.

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use starling_client::{ClientError, Context, Delete, Put, Stored};
use starling_core::condition::Condition;
use starling_core::ids::{NodeId, RequestId};
use starling_core::metadata::{CONTENT_TYPE, Metadata};
use starling_core::object::Value;
use starling_core::quorum::Level;
use starling_core::report::{Outcome, ReplicaReport};
use starling_proto::data::{
    CONCURRENT_WRITE, DataServiceClient, PutOptions, PutReply, PutRequest, RequestError, TOO_FEW_PRIMARIES, Ttl,
};
use starling_proto::strict::REQUEST_FORGOTTEN;

use super::direct::{DIRECT_TIMEOUT, NoReply, call_directly};
use super::{Levels, OperationKind, Parameters, RequestMode, WorkloadClient, WriteResult, tags};
use crate::kernel::network::HostId;
use crate::kernel::rng::SimRng;
use crate::kernel::time;
use crate::witness::QuorumSize;

/// The refusal at the limit of siblings has no code, so only its text tells it from other invalid requests.
const TOO_MANY_SIBLINGS: &str = "read it and write a resolution";
const UNLINKED_CONTEXT: &str = "comes from another cluster";
/// The results of a bulk request have no codes either.
const CONCURRENT: &str = "has not confirmed its condition";
const FORGOTTEN: &str = "cannot tell whether an earlier attempt";
/// In one of this many runs, direct writes get a late request for a receipt. In the other runs, most keys have no receipt.
const RUNS_PER_LATE_RECEIPTS: u64 = 9;
/// One in this many acknowledged puts is repeated in the background.
const PUTS_PER_LATE_REPETITION: u32 = 8;

/// Who chooses the id of a write.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IdKind {
    /// The client library, which dates its ids.
    Dated,
    /// A client of version 0.1.5.
    Undated,
    /// The user, so the key keeps a receipt.
    Own,
}

#[derive(Clone)]
pub(super) struct WriteRequest {
    /// The client library replaces a dated id before the first attempt.
    request: RequestId,
    id_kind: IdKind,
    is_first_attempt: bool,
    metadata: Metadata,
    /// `None` for a delete.
    value: Option<Bytes>,
    ttl: Option<Duration>,
    context: Option<Bytes>,
    condition: Option<Condition>,
    /// The level of the read before the write.
    pub r: Level,
}

/// How a write is sent.
pub(super) struct Attempts {
    /// The node that gets the first attempt. Without a node, the client library chooses.
    pub direct: Option<HostId>,
    pub most: u32,
    pub longest_pause: Duration,
}

/// Gives a builder of the client library the id of a write. A macro, because a put and a delete have different types.
macro_rules! with_id {
    ($builder:expr, $write:expr) => {{
        let builder = $builder;
        match $write.id_kind {
            IdKind::Dated if $write.is_first_attempt => {
                $write.request = builder.request_id();
                builder
            }
            IdKind::Dated | IdKind::Own => builder.request($write.request),
            IdKind::Undated => builder.request_without_receipt($write.request),
        }
    }};
}

impl WriteRequest {
    pub(super) fn draw(
        parameters: &Parameters,
        value: Option<Bytes>,
        context: Option<Bytes>,
        rng: &mut SimRng,
    ) -> WriteRequest {
        let random: u128 = rng.random();
        let (id_kind, request) = match (random >> 64) % 10 {
            0..7 => (IdKind::Dated, RequestId::dated(time::wall(), random as u64)),
            7..9 => (IdKind::Undated, RequestId(random)),
            _ => (IdKind::Own, RequestId(random)),
        };
        WriteRequest {
            request,
            id_kind,
            is_first_attempt: true,
            metadata: metadata_of(random),
            condition: parameters.condition(value.as_ref(), context.as_ref()),
            value,
            ttl: parameters.ttl,
            context,
            r: Level::Default,
        }
    }

    pub(super) fn is_delete(&self) -> bool {
        self.value.is_none()
    }

    /// While all attempts have been refused, the next attempt is a first attempt again.
    pub(super) fn note_result(&mut self, so_far: &WriteResult) {
        self.is_first_attempt = so_far.is_refused();
    }

    /// The next attempt, for a direct call.
    pub(super) fn next_attempt(&self, parameters: &Parameters) -> PutRequest {
        let ttl = self.ttl.filter(|_| self.value.is_some()).map_or(Ttl::BucketDefault, Ttl::For);
        let value = self.value.clone().map_or(Value::Tombstone, |bytes| Value::new(bytes, None, self.metadata.clone()));
        let options = PutOptions {
            first_attempt: self.is_first_attempt && self.id_kind == IdKind::Dated,
            keeps_receipt: self.id_kind == IdKind::Own,
            ..PutOptions::default()
        };
        PutRequest {
            context: self.context.clone(),
            w: parameters.levels.replicas,
            pw: parameters.levels.primaries,
            r: self.r,
            ttl,
            condition: self.condition,
            options,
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
        let write = WriteRequest::draw(parameters, value, context, rng);
        let direct = rng.random_bool(0.25).then(|| self.any_member(rng));
        let most = rng.random_range(1..=if direct.is_some() { 2 } else { 3 });
        self.make_attempts(parameters, write, Attempts { direct, most, longest_pause: Duration::from_secs(2) }, rng)
            .await;
    }

    /// Returns whether the write was acknowledged.
    pub(super) async fn make_attempts(
        &mut self,
        parameters: &Parameters,
        mut write: WriteRequest,
        Attempts { direct, most, longest_pause }: Attempts,
        rng: &mut SimRng,
    ) -> bool {
        let invoked = time::now().0;
        let repeats_acknowledged = rng.random_bool(0.05);
        let mut result = WriteResult::NotApplied;
        let mut attempts = 0;
        let mut paused = Duration::ZERO;
        while attempts < most {
            if attempts > 0 {
                // Pause before the retry, so that other clients can write in between.
                let pause = Duration::from_millis(rng.random_range(0..longest_pause.as_millis() as u64));
                tokio::time::sleep(pause).await;
                paused += pause;
            }
            attempts += 1;
            let latest = match direct.filter(|_| attempts == 1) {
                Some(node) => self.send_directly(node, write.next_attempt(parameters)).await,
                None => self.send(parameters, &mut write).await,
            };
            self.note(format!("{} → {latest}", write.describe(parameters)));
            result = combine(result, latest);
            write.note_result(&result);
            match &result {
                WriteResult::Acknowledged { .. } if !(repeats_acknowledged && attempts == 1) => break,
                WriteResult::ConditionNotMet => break,
                // A key may refuse a retry only because the earlier attempt has not reached a majority yet. And the loser
                // of a condition must not win by asking again.
                WriteResult::Forgotten
                | WriteResult::Concurrent
                | WriteResult::Acknowledged { .. }
                | WriteResult::Unknown
                | WriteResult::TooManySiblings
                | WriteResult::UnlinkedContext
                | WriteResult::RetriesSpent
                | WriteResult::NotApplied => {}
            }
        }
        if let Some(node) = direct.filter(|_| self.scenario.seed.is_multiple_of(RUNS_PER_LATE_RECEIPTS)) {
            self.ask_for_receipt_later(node, write.next_attempt(parameters), rng);
        }
        if write.id_kind == IdKind::Dated && matches!(result, WriteResult::Acknowledged { .. }) {
            self.repeat_later(write.next_attempt(parameters), rng);
        }
        let time_limit = parameters.timeout.max(DIRECT_TIMEOUT) * attempts + paused;
        let is_acknowledged = matches!(result, WriteResult::Acknowledged { .. });
        self.log_write(parameters, invoked, time_limit, direct, write, result);
        is_acknowledged
    }

    pub(super) fn any_member(&self, rng: &mut SimRng) -> HostId {
        HostId(rng.random_range(0..self.scenario.members))
    }

    /// The client library asks for a receipt within milliseconds. After this longer pause, the key may have forgotten the
    /// write, or the node may have handed its copy off.
    fn ask_for_receipt_later(&self, node: HostId, mut put: PutRequest, rng: &mut SimRng) {
        let pause = Duration::from_millis(rng.random_range(0..8_000));
        if put.is_movable() {
            put.options.receipt_only = true;
            self.send_later(node, put, pause);
        }
    }

    /// Repeats some of the puts that a majority has acknowledged (R66). After a short pause, some node may still lack the put.
    /// After a long pause, the key may have forgotten the put.
    fn repeat_later(&self, put: PutRequest, rng: &mut SimRng) {
        let copies = *self.scenario.replica_counts(&put.key).end();
        let has_majority = QuorumSize::of(put.w, put.pw, copies).has_majority_of(copies);
        if has_majority && !put.is_delete() && rng.random_ratio(1, PUTS_PER_LATE_REPETITION) {
            if rng.random() {
                let pause = Duration::from_millis(rng.random_range(0..500));
                (0..self.scenario.members).for_each(|node| self.send_later(HostId(node), put.clone(), pause));
            } else {
                let pause = Duration::from_millis(rng.random_range(0..8_000));
                self.send_later(self.any_member(rng), put, pause);
            }
        }
    }

    /// The request must change no value, so it is not logged.
    pub(super) fn send_later(&self, node: HostId, put: PutRequest, pause: Duration) {
        if time::now() + pause >= self.scenario.load_end() {
            return;
        }
        let client = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(pause).await;
            client.send_directly(node, put).await;
        });
    }

    /// Does nothing if the client has no context of another key yet.
    pub(super) async fn write_with_foreign_context(&self, parameters: &Parameters, rng: &mut SimRng) {
        let foreign = self.contexts.iter().find(|(key, _)| **key != parameters.key);
        let Some(context) = foreign.map(|(_, context)| context.clone()) else { return };
        let invoked = time::now().0;
        let value = Some(Bytes::from(parameters.label.clone()));
        let mut write =
            WriteRequest { ttl: None, condition: None, ..WriteRequest::draw(parameters, value, Some(context), rng) };
        let result = self.send(parameters, &mut write).await;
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
    async fn send(&self, parameters: &Parameters, write: &mut WriteRequest) -> WriteResult {
        result_of(if write.is_delete() {
            self.delete(parameters, write).await
        } else {
            self.put(parameters, write).await
        })
    }

    pub(super) fn put(&self, parameters: &Parameters, write: &mut WriteRequest) -> Put {
        let Parameters { key, levels: Levels { replicas, primaries }, timeout, .. } = parameters;
        let value = write.value.clone().expect("a put has a value");
        let context = write.context.clone().map(Context::from_bytes);
        let put = self.bucket_of(key).put(key.key().clone(), value).metadata(write.metadata.clone());
        let put = with_id!(put, write).r(write.r).w(*replicas).pw(*primaries).timeout(*timeout);
        let put = match write.condition {
            None => put.context(context),
            Some(Condition::Absent) => put.if_absent(),
            Some(Condition::Unchanged) => put.if_unchanged(context),
        };
        if let Some(ttl) = write.ttl { put.ttl(ttl) } else { put }
    }

    pub(super) fn delete(&self, parameters: &Parameters, write: &mut WriteRequest) -> Delete {
        let Parameters { key, levels: Levels { replicas, primaries }, timeout, .. } = parameters;
        let context = write.context.clone().map(Context::from_bytes);
        let delete = self.bucket_of(key).delete(key.key().clone()).context(context);
        with_id!(delete, write).w(*replicas).pw(*primaries).timeout(*timeout)
    }

    pub(super) async fn send_directly(&self, node: HostId, put: PutRequest) -> WriteResult {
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
        Ok(Err(RequestError::Other(other))) if other.kind == TOO_FEW_PRIMARIES => WriteResult::NotApplied,
        Ok(Err(RequestError::Other(other))) if other.kind == REQUEST_FORGOTTEN => WriteResult::Forgotten,
        Ok(Err(RequestError::Other(other))) if other.kind == CONCURRENT_WRITE => WriteResult::Concurrent,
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
        ClientError::OutcomeUnknown { .. } if error.to_string().contains(CONCURRENT) => WriteResult::Concurrent,
        ClientError::OutcomeUnknown { .. } if error.to_string().contains(FORGOTTEN) => WriteResult::Forgotten,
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
        // Real clients do not repeat a write that has lost a race, so the first answer is the one that needs an excuse.
        (WriteResult::Concurrent, WriteResult::Forgotten) => WriteResult::Concurrent,
        (_, uncertain @ (WriteResult::Unknown | WriteResult::Forgotten | WriteResult::Concurrent))
        | (uncertain @ (WriteResult::Unknown | WriteResult::Forgotten | WriteResult::Concurrent), _) => uncertain,
        (WriteResult::ConditionNotMet, _) | (_, WriteResult::ConditionNotMet) => WriteResult::ConditionNotMet,
        (WriteResult::TooManySiblings, _) | (_, WriteResult::TooManySiblings) => WriteResult::TooManySiblings,
        (WriteResult::UnlinkedContext, _) | (_, WriteResult::UnlinkedContext) => WriteResult::UnlinkedContext,
        (WriteResult::NotApplied | WriteResult::RetriesSpent, latest) => latest,
    }
}

fn stored_by(replicas: &[ReplicaReport]) -> Vec<NodeId> {
    replicas.iter().filter(|report| report.outcome == Outcome::Stored).map(|report| report.node).collect()
}

/// The metadata of a write. One write in four has a content type.
fn metadata_of(random: u128) -> Metadata {
    let content_type = random.is_multiple_of(4).then(|| (CONTENT_TYPE, "text/plain".to_owned()));
    let tags = tags::field((random / 4 % 1024) as i64);
    Metadata::new(content_type.into_iter().chain(tags)).expect("the fields are valid")
}
