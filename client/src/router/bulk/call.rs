//! One attempt for a batch of requests, at one node.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use starling_core::name::ObjectKey;
use starling_proto::bulk::Results;
use starling_proto::calls::not_understood;
use starling_proto::data::{GetReply, GetRequest, PutReply, PutRequest, RequestError};
use starling_proto::trace::Trace;
use starling_proto::{CallContext, RpcError};

use super::entry::Entry;
use super::window::Signal;
use crate::attempt::AttemptError;
use crate::connection::Connection;
use crate::put::mark_retry;
use crate::retry::Access;
use crate::router::{Hedging, RequestContext, Target};

/// A bulk call waits this many times as long as a single call, because the node has more to do.
const PATIENCE_FACTOR: u32 = 3;

type Answer<T> = Result<Result<T, RequestError>, RpcError>;

/// A request that has a bulk call.
pub(super) trait BulkRequest: Clone + Send + Sync + 'static {
    type Reply: Send + 'static;
    const ACCESS: Access;

    fn key(&self) -> &ObjectKey;
    /// Whether this is a strict write with a dated id, whose refusal is final even after an unanswered attempt.
    fn is_dated_strict_write(&self) -> bool {
        false
    }
    fn waits_for_regions(&self) -> bool {
        false
    }
    /// Records that a node may get another copy of this request.
    fn mark_repeated(&mut self) {}
    /// Records that an earlier attempt may have been applied, or may still be under way.
    fn mark_retry(&mut self) {}
    /// The bytes of the key, the value and the context.
    fn bytes(&self) -> usize;
    /// Whether both requests need the same permissions, and wait for the same number of replicas and regions.
    fn has_same_needs(&self, other: &Self) -> bool;
    /// The bytes of the values in a reply.
    fn bytes_of(reply: &Self::Reply) -> usize;
    fn send_one(self, node: &Connection, context: CallContext) -> BoxFuture<'_, Answer<Self::Reply>>;
    fn send_many(
        all: Vec<Self>,
        node: &Connection,
        context: CallContext,
    ) -> BoxFuture<'_, Answer<Results<Self::Reply>>>;
}

impl BulkRequest for PutRequest {
    type Reply = PutReply;
    const ACCESS: Access = Access::Write;

    fn is_dated_strict_write(&self) -> bool {
        self.key.bucket().properties().dates_requests() && self.request_id.date().is_some()
    }

    fn key(&self) -> &ObjectKey {
        &self.key
    }

    fn waits_for_regions(&self) -> bool {
        self.options.regions.is_some()
    }

    fn mark_repeated(&mut self) {
        self.options.first_attempt = false;
    }

    fn mark_retry(&mut self) {
        mark_retry(&mut self.options);
    }

    fn bytes(&self) -> usize {
        self.key.key().len() + self.value.size() + self.context.as_ref().map_or(0, |context| context.len())
    }

    fn has_same_needs(&self, other: &PutRequest) -> bool {
        let needs = |put: &PutRequest| {
            (put.reveals_content(), put.w, put.pw, put.r, put.options.regions, put.options.exceeds_limits)
        };
        needs(self) == needs(other)
    }

    fn bytes_of(_: &PutReply) -> usize {
        0
    }

    fn send_one(self, node: &Connection, context: CallContext) -> BoxFuture<'_, Answer<PutReply>> {
        async move { node.put(context, self).await }.boxed()
    }

    fn send_many(all: Vec<Self>, node: &Connection, context: CallContext) -> BoxFuture<'_, Answer<Results<PutReply>>> {
        async move { Ok(node.put_many(context, all.into()).await?.map(|reply| reply.body)) }.boxed()
    }
}

impl BulkRequest for GetRequest {
    type Reply = GetReply;
    const ACCESS: Access = Access::Read;

    fn key(&self) -> &ObjectKey {
        &self.key
    }

    fn bytes(&self) -> usize {
        self.key.key().len()
    }

    fn has_same_needs(&self, other: &GetRequest) -> bool {
        (self.r, self.pr, self.wait_for_repair) == (other.r, other.pr, other.wait_for_repair)
    }

    fn bytes_of(reply: &GetReply) -> usize {
        reply.siblings.iter().map(|sibling| sibling.value.len() + sibling.metadata.as_bytes().len()).sum()
    }

    fn send_one(self, node: &Connection, context: CallContext) -> BoxFuture<'_, Answer<GetReply>> {
        async move { node.get(context, self).await }.boxed()
    }

    fn send_many(all: Vec<Self>, node: &Connection, context: CallContext) -> BoxFuture<'_, Answer<Results<GetReply>>> {
        async move { Ok(node.get_many(context, all.into()).await?.map(|reply| reply.body)) }.boxed()
    }
}

/// Requests that can share a call, ascending by deadline. There is at least one.
pub(super) struct Batch<Q: BulkRequest> {
    pub address: String,
    pub entries: Vec<Box<Entry<Q>>>,
    pub began: Instant,
    /// The requests of the `Many` that were in flight at `began`.
    pub load: usize,
}

/// The results of the first requests of a batch. Empty if the node has no bulk calls.
pub(super) type Attempts<T> = Vec<Result<T, AttemptError>>;

impl<Q: BulkRequest> Batch<Q> {
    pub async fn attempt(&self) -> Attempts<Q::Reply> {
        let (first, address) = (&self.entries[0], self.address.as_str());
        let (client, deadline) = (&first.client, first.deadline);
        let trace = client.trace.unwrap_or_else(Trace::random);
        // With the target `Coordinator`, the time of this call would be compared with the times of single writes.
        let target = Target::AnyNode;
        let waits_for_regions = first.request.waits_for_regions();
        let request = RequestContext {
            target,
            access: Q::ACCESS,
            began: Instant::now(),
            deadline,
            patience: first.patience,
            waits_for_regions,
            hedging: Hedging::Never,
            trace,
        };
        let live_since = self.entries.iter().filter_map(|entry| entry.live_since).max();
        let until = self.began + patience(first.patience, self.time_left(), self.entries.len());
        let call = |node: Connection, context: CallContext| {
            let mut requests: Vec<Q> = self.entries.iter().map(|entry| entry.request.clone()).collect();
            if live_since.is_some() {
                // The call may be sent over two connections at once.
                requests.iter_mut().for_each(Q::mark_repeated);
            }
            send(requests, node, context)
        };
        let results = match client.router.attempt(&request, address, live_since, until, &call).await {
            Ok(None) => return Vec::new(),
            Ok(Some(results)) => self.check_count(results),
            Err(error) => Err(error),
        };
        let results = match results {
            Ok(results) => results,
            Err(error) => return self.entries.iter().map(|_| Err(error.clone())).collect(),
        };
        let mut attempts = Vec::with_capacity(results.len());
        for result in results {
            attempts.push(match result {
                Ok(reply) => Ok(reply),
                Err(error) => Err(client.router.request_failed(error, address, deadline).await),
            });
        }
        attempts
    }

    /// What the attempt says about the load, if it has ended at `now`.
    pub fn signal(&self, attempts: &Attempts<Q::Reply>, now: Instant) -> Option<Signal> {
        let errors = || attempts.iter().filter_map(|attempt| attempt.as_ref().err());
        let overloaded = errors().find_map(|error| match error {
            AttemptError::Overloaded { retry_after } => Some(Signal::Overloaded { retry_after: *retry_after }),
            _ => None,
        });
        let took = now.saturating_duration_since(self.began);
        let expected = self.entries[0].client.patience.min(self.entries[0].timeout / 4);
        let is_late = took > expected
            || errors().any(|error| matches!(error, AttemptError::Unknown(_) | AttemptError::MissedQuorum { .. }));
        let answered = attempts.len() - errors().count();
        overloaded.or(is_late.then_some(Signal::Late)).or((took < expected / 2).then_some(Signal::Prompt { answered }))
    }

    fn time_left(&self) -> Duration {
        self.entries[0].deadline.saturating_duration_since(self.began)
    }

    /// Only a read may leave requests unanswered.
    fn check_count(&self, results: Results<Q::Reply>) -> Result<Results<Q::Reply>, AttemptError> {
        let (answered, asked) = (results.len(), self.entries.len());
        let fewest = if Q::ACCESS == Access::Read { 1 } else { asked };
        if (fewest..=asked).contains(&answered) {
            return Ok(results);
        }
        Err(AttemptError::Unknown(format!("sent {answered} results for {asked} requests")))
    }
}

/// Returns `None` if the node has no bulk calls. One request goes as a single call, which every node understands.
fn send<Q: BulkRequest>(
    requests: Vec<Q>,
    node: Connection,
    context: CallContext,
) -> BoxFuture<'static, Answer<Option<Results<Q::Reply>>>> {
    async move {
        let answer = match <[Q; 1]>::try_from(requests) {
            Ok([one]) => return Ok(one.send_one(&node, context).await?.map(|reply| Some(vec![Ok(reply)]))),
            Err(several) => Q::send_many(several, &node, context).await,
        };
        if answer.as_ref().is_err_and(|error| not_understood(error).is_some()) {
            node.lacks_bulk.store(true, Ordering::Relaxed);
            return Ok(Ok(None));
        }
        Ok(answer?.map(Some))
    }
    .boxed()
}

/// How long a call waits for its answer. The additional patience of a bulk call leaves half of the time for another node.
fn patience(single: Duration, time_left: Duration, requests: usize) -> Duration {
    let bulk = if requests > 1 { single.saturating_mul(PATIENCE_FACTOR).min(time_left / 2) } else { single };
    bulk.max(single).min(time_left)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bulk_call_gets_more_patience_but_leaves_time_for_another_node() {
        let ms = Duration::from_millis;
        assert_eq!(patience(ms(750), ms(5000), 1), ms(750));
        assert_eq!([5000, 2000, 1000, 500].map(|left| patience(ms(750), ms(left), 2)), [2250, 1000, 750, 500].map(ms));
    }
}
