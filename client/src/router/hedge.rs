//! Sends a request for a strict key, and hedges it if its node is late.
//!
//! Any node may propose, and a key recognises a repeated write. So after a short delay, the request also goes to the next
//! node. The first attempt keeps running, so a hedge never makes a request to a slow cluster fail. A node is avoided only if
//! the hedge overtakes it. Each request gets one hedge, and one retry after an unanswered attempt, outside the retry budget.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::{Either, select};
use starling_core::silence::time_to_replicate;
use starling_proto::data::RequestError;
use starling_proto::{CallContext, RpcError};

use super::{Reply, RequestContext, Router};
use crate::attempt::AttemptError;
use crate::connection::{Connection, lock};
use crate::error::Error;
use crate::retry::{Retry, RetryBudget, Step};

/// An answer is late if it takes this many times as long as usual.
const LATENCY_FACTOR: u32 = 3;

/// A moving average of the latency of strict requests.
#[derive(Debug, Default)]
pub(super) struct Latency(Duration);

impl Latency {
    fn note(&mut self, took: Duration) {
        self.0 = (self.0 * 15 + took) / 16;
    }

    /// With the default patience, the delay is at least 100 ms.
    fn hedge_delay(&self, patience: Duration, bytes: usize) -> Duration {
        (patience / 15 * 2).max(self.0 * LATENCY_FACTOR) + time_to_replicate(bytes)
    }
}

/// What makes a request go to a second node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trigger {
    LateAnswer,
    /// See `waiting.rs`.
    SilentNode,
}

/// An attempt that has ended.
struct Ended<T> {
    address: String,
    /// Whether the attempt may have been the first copy of its request.
    may_be_first: bool,
    result: Result<T, AttemptError>,
}

impl<T> Ended<T> {
    fn is_verdict(&self) -> bool {
        matches!(&self.result, Err(AttemptError::Final(error)) if error.is_verdict())
    }

    /// A key keeps no receipt when it refuses a first attempt, so a hedge may still be applied after that verdict.
    fn needs_confirmation(&self) -> bool {
        self.is_verdict() && self.may_be_first
    }

    fn is_decided(&self) -> bool {
        self.result.is_ok() || self.is_verdict()
    }

    fn is_uncertain(&self) -> bool {
        self.result.as_ref().is_err_and(AttemptError::may_have_written)
    }

    /// The same node is asked to confirm its verdict, because it has just reached a majority.
    fn unconfirmed(self, retry: &mut Retry) -> Ended<T> {
        retry.ask_again(self.address.clone());
        Ended {
            result: Err(AttemptError::NotDone("refused the request while a copy was under way".to_owned())),
            ..self
        }
    }
}

impl Router {
    /// Like [`Router::call`], for a request with a value of this many bytes. `call` also learns whether it sends the first
    /// copy of the request.
    pub async fn call_hedged<T, F>(
        self: &Arc<Self>,
        request: &RequestContext,
        bytes: usize,
        call: impl Fn(Connection, CallContext, bool) -> F,
    ) -> Result<Reply<T>, Error>
    where
        F: Future<Output = Result<Result<T, RequestError>, RpcError>>,
    {
        self.call_with_trigger(request, bytes, Trigger::LateAnswer, call).await
    }

    /// Like [`Router::call_hedged`], for a request that may wait for other transactions.
    pub async fn call_waiting<T, F>(
        self: &Arc<Self>,
        request: &RequestContext,
        bytes: usize,
        call: impl Fn(Connection, CallContext, bool) -> F,
    ) -> Result<Reply<T>, Error>
    where
        F: Future<Output = Result<Result<T, RequestError>, RpcError>>,
    {
        self.call_with_trigger(request, bytes, Trigger::SilentNode, call).await
    }

    async fn call_with_trigger<T, F>(
        self: &Arc<Self>,
        request: &RequestContext,
        bytes: usize,
        trigger: Trigger,
        call: impl Fn(Connection, CallContext, bool) -> F,
    ) -> Result<Reply<T>, Error>
    where
        F: Future<Output = Result<Result<T, RequestError>, RpcError>>,
    {
        let is_first = &AtomicBool::new(true);
        let call =
            &|node: Connection, context: CallContext| call(node, context, is_first.swap(false, Ordering::Relaxed));
        let attempt = |address: String, live_since: Option<Instant>, until: Instant| async move {
            let (began, may_be_first) = (Instant::now(), is_first.load(Ordering::Relaxed));
            let result = match trigger {
                Trigger::LateAnswer => self.attempt(request, &address, live_since, until, call).await,
                Trigger::SilentNode => {
                    let attempt = Box::pin(self.attempt(request, &address, live_since, request.deadline, call));
                    Box::pin(self.fail_on_silence(&address, until.saturating_duration_since(began), attempt)).await
                }
            };
            let ended = Ended { address, may_be_first, result };
            if ended.is_decided() && trigger == Trigger::LateAnswer {
                lock(&self.strict_latency).note(began.elapsed());
            }
            ended
        };
        lock(&self.budget).deposit();
        let mut retry = Retry::new(request.access, request.deadline, request.patience);
        retry.begin_round(self.candidates(&request.target));
        let (mut free_retry, mut may_hedge) = (RetryBudget::ONE_RETRY, true);
        loop {
            let (now, jitter) = (Instant::now(), rand::random_range(0.5..1.5));
            let step = match retry.uncertain() > 0 && free_retry.has_retry() {
                true => retry.next(now, jitter, &mut free_retry),
                false => retry.next(now, jitter, &mut lock(&self.budget)),
            };
            let (address, live_since, until) = match step {
                Step::Try { address, live_since, until } => (address, live_since, until),
                Step::Pause { until, refresh } => {
                    self.pause(request, until, refresh).await;
                    retry.begin_round(self.candidates(&request.target));
                    continue;
                }
                Step::GiveUp(error) => return Err(error),
            };
            if live_since.is_some() {
                // The attempt may be sent over two connections at once.
                is_first.store(false, Ordering::Relaxed);
            }
            let delay = lock(&self.strict_latency).hedge_delay(request.patience, bytes);
            let mut first = pin!(attempt(address.clone(), live_since, until));
            let early = match trigger {
                Trigger::LateAnswer => tokio::time::timeout(delay, &mut first).await.ok(),
                Trigger::SilentNode => {
                    Box::pin(self.answer_before_hedge(&address, delay, request.deadline, &mut first)).await
                }
            };
            let other = if early.is_none() && may_hedge { retry.take_next_node() } else { None };
            let Ended { address, result, .. } = match (early, other) {
                (Some(ended), _) => ended,
                (None, None) => first.await,
                (None, Some(other)) => {
                    may_hedge = false;
                    is_first.store(false, Ordering::Relaxed);
                    let waited = if trigger == Trigger::LateAnswer { delay } else { now.elapsed() };
                    let hedge = Box::pin(attempt(other, live_since, request.deadline.min(until + waited)));
                    Box::pin(self.race(&address, first, hedge, delay, &mut retry)).await
                }
            };
            match result {
                Ok(answer) => return Ok(Reply { answer, via: address, uncertain: retry.uncertain() }),
                Err(error) => self.note_failure(&mut retry, &request.target, address, error),
            }
        }
    }

    /// Returns the attempt that counts, and records the other attempt in `retry`.
    async fn race<T>(
        &self,
        late_node: &str,
        first: impl Future<Output = Ended<T>> + Unpin,
        hedge: impl Future<Output = Ended<T>> + Unpin,
        delay: Duration,
        retry: &mut Retry,
    ) -> Ended<T> {
        let (first, hedge) = match select(first, hedge).await {
            Either::Left((first, _)) if first.is_decided() && !first.needs_confirmation() => {
                retry.abandon_attempt();
                return first;
            }
            Either::Right((hedge, _)) if hedge.is_decided() => {
                lock(&self.avoided).failed(late_node, Instant::now());
                retry.abandon_attempt();
                return hedge;
            }
            // The node of the hedge may be silent, and a retry confirms the verdict too.
            Either::Left((first, hedge)) if first.is_verdict() => match tokio::time::timeout(delay, hedge).await {
                Ok(hedge) => (first, hedge),
                Err(_elapsed) => {
                    retry.abandon_attempt();
                    return first.unconfirmed(retry);
                }
            },
            Either::Left((first, hedge)) => (first, hedge.await),
            Either::Right((hedge, first)) => (first.await, hedge),
        };
        settle(first, hedge, retry)
    }
}

/// Of two attempts that have both ended, returns the one that counts, and records the other one in `retry`.
fn settle<T>(first: Ended<T>, hedge: Ended<T>, retry: &mut Retry) -> Ended<T> {
    let is_unconfirmed = first.needs_confirmation() && hedge.is_uncertain();
    // An uncertain attempt is recorded first, because it changes the meaning of a later refusal.
    let rank = |ended: &Ended<T>| (ended.result.is_ok(), ended.is_verdict(), !ended.is_uncertain());
    let (winner, other) = if rank(&first) > rank(&hedge) { (first, hedge) } else { (hedge, first) };
    if let Err(error) = other.result {
        retry.failed(other.address, error);
    }
    // A missed quorum clears the queue of nodes, so `ask_again` must come after `failed`.
    if is_unconfirmed { winner.unconfirmed(retry) } else { winner }
}

#[cfg(test)]
mod tests {
    use starling_core::condition::{Condition, ConditionNotMet};
    use starling_core::quorum::{Level, Quorum, ReplicaCount, Tally};

    use super::*;
    use crate::attempt::classify;
    use crate::builder::DEFAULT_PATIENCE;
    use crate::error::ErrorKind;
    use crate::retry::Access;

    /// The next step after `a` has given a verdict, and the hedge at `b` has missed its majority.
    fn after_verdict(may_be_first: bool) -> Step {
        let quorum = Quorum::of_write(Level::Quorum, Level::Quorum, ReplicaCount::DEFAULT).unwrap();
        let missed = RequestError::WriteOutcomeUnknown { quorum, acknowledged: Tally::default(), replicas: Vec::new() };
        let verdict = RequestError::ConditionNotMet(ConditionNotMet { condition: Condition::Absent });
        let ended = |address: &str, may_be_first, error| Ended::<()> {
            address: address.to_owned(),
            may_be_first,
            result: Err(classify(error, address).0),
        };
        let now = Instant::now();
        let mut retry = Retry::new(Access::StrictWrite, now + Duration::from_secs(5), DEFAULT_PATIENCE);
        retry.begin_round(vec!["c".to_owned()]);
        let winner = settle(ended("a", may_be_first, verdict), ended("b", false, missed), &mut retry);
        retry.failed(winner.address, winner.result.unwrap_err());
        retry.next(now, 1.0, &mut RetryBudget::new())
    }

    #[test]
    fn the_verdict_of_a_first_attempt_is_confirmed_by_the_same_node() {
        assert!(matches!(after_verdict(true), Step::Try { address, .. } if address == "a"));
    }

    #[test]
    fn the_verdict_of_a_retry_needs_no_confirmation() {
        assert!(matches!(after_verdict(false), Step::GiveUp(error) if error.kind() == ErrorKind::ConditionNotMet));
    }

    #[test]
    fn the_delay_grows_with_the_latency_and_the_value() {
        let mut latency = Latency::default();
        assert_eq!([0, 1_000_000].map(|bytes| latency.hedge_delay(DEFAULT_PATIENCE, bytes).as_millis()), [100, 200]);
        (0..20).for_each(|_| latency.note(Duration::from_millis(300)));
        assert!(latency.hedge_delay(DEFAULT_PATIENCE, 0) > Duration::from_millis(600));
    }
}
