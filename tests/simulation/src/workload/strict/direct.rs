//! Strict requests to random members. A retry goes to another member, so several proposers compete for a key.

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use starling_checker::{Answer, Call, Expected, StrictOperation};
use starling_core::condition::Condition;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::strict::Operation;
use starling_proto::data::{DataServiceClient, Effect, GetRequest, PutReply, PutRequest, RequestError, Ttl};
use starling_proto::strict::{LOCK_HELD, LOCK_LOST, OUT_OF_BOUNDS};

use super::{BUSY_REGISTERS, LEASE, STRICT_TTL, StrictClient};
use crate::kernel::network::{HostId, NetworkHandle};
use crate::kernel::rng::SimRng;
use crate::kernel::time;
use crate::workload::direct::{DIRECT_TIMEOUT, NoReply, call_directly};
use crate::workload::{RequestMode, tags};

/// The checker's search is exponential in the adds with an unknown outcome.
const MAX_UNKNOWN_ADDS: usize = 2;

struct Route {
    network: NetworkHandle,
    node: HostId,
    in_bulk: bool,
}

impl StrictClient {
    pub(super) async fn use_busy_key_directly(&self, rng: &mut SimRng) {
        let workload = &self.log.workload;
        let (key, call) = match rng.random_range(0..6) {
            0 => (workload.lock(0), Call::Acquire { duration: LEASE }),
            1..3 if self.unknown_writes(&workload.counter(0)) < MAX_UNKNOWN_ADDS => {
                (workload.counter(0), Call::Add { by: rng.random_range(-99_999..99_999), min: Some(0), max: None })
            }
            _ => (workload.register(rng.random_range(0..BUSY_REGISTERS)), self.draw_register_call(rng)),
        };
        self.perform_directly(&key, call, rng).await;
    }

    pub(super) async fn perform_directly(&self, key: &ObjectKey, call: Call, rng: &mut SimRng) {
        let invoked = self.log.workload.now();
        let (node, answer) = match request_of(key, call, RequestId::dated(time::wall(), rng.random())) {
            Some(put) => self.write(put, call, rng).await,
            None => {
                let route = self.draw_route(rng);
                (route.node, route.get(GetRequest::new(key.clone())).await)
            }
        };
        self.record(key, invoked, call, answer, RequestMode::Direct(node), DIRECT_TIMEOUT);
    }

    /// Half of the writes ignore the answer to their first attempt. Their retry may overtake that attempt, or come much later.
    /// Returns the answer, and the node that was asked for it.
    async fn write(&self, retry: PutRequest, call: Call, rng: &mut SimRng) -> (HostId, Answer) {
        let mut first = retry.clone();
        first.options.first_attempt = true;
        let route = self.draw_route(rng);
        let (node, first) = (route.node, route.put(first, call));
        if rng.random_bool(0.5) {
            return (node, first.await);
        }
        tokio::spawn(first);
        let longest_pause = if rng.random_bool(0.9) { Duration::from_millis(20) } else { DIRECT_TIMEOUT };
        tokio::time::sleep(longest_pause.mul_f64(rng.random_range(0.0..1.0))).await;
        let route = self.draw_route(rng);
        match (route.node, route.put(retry, call).await) {
            (node, Answer::Failed) => (node, Answer::Unknown),
            answered => answered,
        }
    }

    fn draw_route(&self, rng: &mut SimRng) -> Route {
        let node = HostId(rng.random_range(0..self.scenario.members));
        Route { network: self.network.clone(), node, in_bulk: rng.random_bool(0.2) }
    }

    fn unknown_writes(&self, key: &ObjectKey) -> usize {
        let is_unknown = |operation: &&StrictOperation| operation.key == *key && operation.answer == Answer::Unknown;
        self.log.others().operations.iter().filter(is_unknown).count()
    }
}

impl Route {
    async fn get(self, get: GetRequest) -> Answer {
        let Route { network, node, in_bulk } = self;
        let send = |service: DataServiceClient, context| async move {
            if !in_bulk {
                return service.get(context, get).await;
            }
            Ok(service.get_many(context, vec![get].into()).await?.and_then(|mut replies| replies.body.remove(0)))
        };
        match call_directly(&network, node, send).await {
            Ok(Ok(reply)) => Answer::of_values(reply.siblings.iter().map(|sibling| &sibling.value)),
            Ok(Err(_)) | Err(_) => Answer::Failed,
        }
    }

    async fn put(self, put: PutRequest, call: Call) -> Answer {
        let Route { network, node, in_bulk } = self;
        let send = |service: DataServiceClient, context| async move {
            if !in_bulk {
                return service.put(context, put).await;
            }
            Ok(service.put_many(context, vec![put].into()).await?.and_then(|mut replies| replies.body.remove(0)))
        };
        match call_directly(&network, node, send).await {
            Ok(Ok(reply)) => answer_of_reply(call, &reply),
            Ok(Err(error)) => answer_of_error(&error),
            Err(NoReply::NotSent) => Answer::Failed,
            Err(NoReply::Sent) => Answer::Unknown,
        }
    }
}

/// None for a read.
fn request_of(key: &ObjectKey, call: Call, id: RequestId) -> Option<PutRequest> {
    let set = |value, expected| {
        assert!(!matches!(expected, Expected::Value(_)), "a direct request has no context");
        let condition = (expected == Expected::Absent).then_some(Condition::Absent);
        PutRequest { condition, ..PutRequest::new(key.clone(), value, id) }
    };
    let apply = |operation| {
        let mut put = set(Value::live(Bytes::new()), Expected::Anything);
        put.options.operation = Some(Box::new(operation));
        put
    };
    Some(match call {
        Call::Get => return None,
        Call::Put { value, expected, has_ttl } => {
            let ttl = if has_ttl { Ttl::For(STRICT_TTL) } else { Ttl::BucketDefault };
            PutRequest { ttl, ..set(Value::new(Bytes::from(value.to_string()), None, tags::metadata(value)), expected) }
        }
        Call::Delete { expected } => set(Value::Tombstone, expected),
        Call::Add { by, min, max } => apply(Operation::Add { by, min, max }),
        Call::Acquire { duration } => apply(Operation::Acquire { holder: "direct".to_owned(), duration }),
        Call::Renew { token } => apply(Operation::Renew { token }),
        Call::Release { token } => apply(Operation::Release { token }),
    })
}

fn answer_of_reply(call: Call, reply: &PutReply) -> Answer {
    match (call, reply.options.number) {
        (Call::Add { .. } | Call::Acquire { .. }, None) => Answer::Malformed,
        (Call::Add { .. }, sum) => Answer::Value(sum),
        (Call::Acquire { .. }, Some(token)) => Answer::Token(token.cast_unsigned()),
        _ => Answer::Done,
    }
}

/// Believes every error which says that nothing was done, so that the checker tests this claim.
fn answer_of_error(error: &RequestError) -> Answer {
    match error {
        RequestError::ConditionNotMet(_) => Answer::Rejected,
        RequestError::Other(other) if [OUT_OF_BOUNDS, LOCK_HELD, LOCK_LOST].contains(&other.kind.as_str()) => {
            Answer::Rejected
        }
        RequestError::Other(other) if other.effect == Effect::OutcomeUnknown => Answer::Unknown,
        RequestError::WriteOutcomeUnknown { .. } | RequestError::Incomplete(_) | RequestError::Internal(_) => {
            Answer::Unknown
        }
        RequestError::Other(_)
        | RequestError::Invalid(_)
        | RequestError::Refused(_)
        | RequestError::NotServing(_)
        | RequestError::ReadQuorumNotMet { .. }
        | RequestError::Overloaded { .. } => Answer::Failed,
    }
}
