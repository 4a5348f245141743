//! Sends a second attempt, the *hedge*, beside an attempt whose node is late or silent. `race.rs` decides which one counts.
//!
//! - **Gets and unconditional writes of plain keys** move away from a [silent](starling_core::silence) node, to a
//!   responsive one.
//! - **Requests for strict keys** also go to the next node after a short delay. Any node may propose, and a key recognises
//!   a repeated write. Close to its deadline, a write stays with a node that answers pings.
//! - **Transactions** stay with their node while it answers pings (`waiting.rs`).
//!
//! A request gets one hedge, outside the retry budget. A node is avoided only if the hedge overtakes it.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::{Either, FusedFuture as _, select};
use starling_core::silence::time_to_replicate;
use starling_proto::silence::confirmed;

use super::health::Nodes;
use super::race::{Next, Outcome, Race};
use super::{AttemptKind, RequestContext, Router};
use crate::attempt::AttemptError;
use crate::connection::lock;
use crate::retry::{Access, Retry, halfway};

/// The shortest silence is the patience divided by this number: 30 ms by default. A coordinator needs less time to get
/// past a silent replica, so it is not mistaken for the silent node.
const PATIENCE_DIVISOR: u32 = 25;

/// What makes a request go to a second node before its patience ends. `bytes` is the size of its values.
#[derive(Clone, Copy)]
pub(crate) enum Hedging {
    Never,
    /// A plain request whose node is silent.
    Movable {
        bytes: usize,
    },
    /// A strict request whose answer is late.
    Strict {
        bytes: usize,
    },
    /// A strict request that may wait for other transactions, and whose node answers no ping.
    Waiting {
        bytes: usize,
    },
}

/// An attempt that has ended.
pub(super) struct Ended<T> {
    pub address: String,
    pub result: Result<T, AttemptError>,
}

/// An attempt that is about to begin.
#[derive(Clone)]
pub(super) struct Plan {
    pub address: String,
    /// The attempt waits for its answer until this time.
    pub until: Instant,
    pub kind: AttemptKind,
    /// A connection that has received nothing since this instant may be dead.
    pub live_since: Option<Instant>,
}

impl Hedging {
    pub fn movable_if(is_movable: bool, bytes: usize) -> Hedging {
        if is_movable { Hedging::Movable { bytes } } else { Hedging::Never }
    }

    pub(super) fn is_strict(self) -> bool {
        matches!(self, Hedging::Strict { .. } | Hedging::Waiting { .. })
    }
}

impl Router {
    /// Makes the first attempt of a plain request, and hedges it if its node is silent.
    pub(super) async fn attempt_or_move<T, F: Future<Output = Ended<T>>>(
        &self,
        request: &RequestContext,
        bytes: usize,
        plan: Plan,
        retry: &mut Retry,
        attempt: &impl Fn(Plan) -> F,
    ) -> Ended<T> {
        let address = &plan.address;
        let least = request.patience / PATIENCE_DIVISOR;
        let attempt = |plan: Plan| async move {
            let sent = Instant::now();
            self.lead_timer.renew(sent, least.min(plan.until - sent));
            lock(&self.nodes).silence_mut(&plan.address, request.access, least).note_call(sent);
            let ended = attempt(plan).await;
            if !matches!(ended.result, Err(AttemptError::Unknown(_))) {
                lock(&self.nodes).silence_mut(&ended.address, request.access, least).note_answer(sent, Instant::now());
            }
            ended
        };
        let limit = {
            let mut nodes = lock(&self.nodes);
            let limit = nodes.silence_mut(address, request.access, least).limit();
            nodes.debt.begin_request(limit) + time_to_replicate(bytes)
        };
        let began = Instant::now();
        let mut first = pin!(attempt(plan.clone()));
        let other = tokio::select! {
            biased;
            ended = &mut first => return ended,
            other = confirmed(limit, |now| self.substitute_for(address, request.access, limit, retry, now)) => other,
        };
        lock(&self.nodes).debt.note_hedge();
        retry.try_last(&other);
        let end_of_patience = || request.deadline.min(Instant::now() + request.patience);
        let live_since = plan.live_since.or_else(|| self.doubt_after(address, began));
        let hedge = attempt(Plan { address: other, until: end_of_patience(), kind: AttemptKind::Retry, live_since });
        let hedge =
            Box::pin(hedge.map(|ended| Ended { result: ended.result.map_err(AttemptError::of_hedge), ..ended }));
        let receipt = Box::pin(async {
            lock(&self.nodes).debt.note_hedge();
            let receipt = Plan { until: end_of_patience(), kind: AttemptKind::ReceiptOnly, ..plan.clone() };
            attempt(receipt).await.result.is_ok()
        });
        // A node that has been silent for the whole patience has failed, although no request has waited that long. All
        // requests then avoid the node, and probes look for its new address.
        let has_failed = |nodes: &Nodes, now| {
            nodes.silence(address, request.access).is_some_and(|node| node.waited(now) >= request.patience)
        };
        let race = if request.access == Access::Read { Race::PlainRead } else { Race::PlainWrite };
        let overtaken = || self.note_overtaken(address, has_failed);
        Box::pin(run_race(race, (first, hedge), limit, receipt, overtaken, retry)).await
    }

    /// Makes an attempt of a strict request, and hedges it unless the request has had its hedge.
    pub(super) async fn attempt_or_hedge<T, F: Future<Output = Ended<T>>>(
        &self,
        request: &RequestContext,
        Plan { address, until, kind, live_since }: Plan,
        may_hedge: &mut bool,
        retry: &mut Retry,
        attempt: &impl Fn(Plan) -> F,
    ) -> Ended<T> {
        let (race, began) = (Race::Strict { is_first_copy: kind == AttemptKind::First }, Instant::now());
        let may_wait = matches!(request.hedging, Hedging::Waiting { .. });
        let patience = until.saturating_duration_since(began);
        let least_patience =
            if may_wait { Duration::ZERO } else { lock(&self.nodes).strict_latency.least_patience(request.patience) };
        let until = until.max(request.deadline.min(began + least_patience));
        let attempt = |plan: Plan| async move {
            let sent = Instant::now();
            let ended = if until > began + patience {
                Box::pin(self.while_alive(plan.address.clone(), patience, attempt(plan))).await
            } else {
                attempt(plan).await
            };
            if !may_wait && race.is_decided_by(Outcome::of(&ended.result)) {
                lock(&self.nodes).strict_latency.note(request.access, sent.elapsed(), request.patience);
            }
            ended
        };
        let delay = self.hedge_delay(request, &address);
        let mut first = pin!(attempt(Plan { address: address.clone(), until, kind, live_since }));
        let early = if may_wait {
            Box::pin(self.answer_before_hedge(&address, delay, request.deadline, &mut first)).await
        } else {
            tokio::select! {
                biased;
                ended = &mut first => Some(ended),
                () = self.until_late(request, &address, delay) => None,
            }
        };
        if let Some(ended) = early {
            return ended;
        }
        let Some(other) = may_hedge.then(|| retry.take_next_node()).flatten() else { return first.await };
        *may_hedge = false;
        let hedge = Box::pin(attempt(Plan {
            address: other,
            until: request.deadline.min(until + began.elapsed()),
            kind: AttemptKind::Retry,
            live_since: live_since.or_else(|| self.doubt_after(&address, began)),
        }));
        let overtaken = || self.note_overtaken(&address, |_, _| true);
        Box::pin(run_race(race, (first, hedge), delay, std::future::ready(true), overtaken, retry)).await
    }

    /// The [`Plan::live_since`] of a hedge. If the first connection has died silently, the others have probably died too.
    fn doubt_after(&self, first: &str, began: Instant) -> Option<Instant> {
        let since = halfway(began, Instant::now());
        self.pool.established(first).filter(|open| !open.has_answered_since(since.into())).map(|_| since)
    }

    /// An attempt outlasts its patience only if its node answers pings.
    async fn while_alive<T>(
        &self,
        address: String,
        patience: Duration,
        attempt: impl Future<Output = Ended<T>>,
    ) -> Ended<T> {
        let limit = patience + 2 * lock(&self.nodes).round_trip(&address);
        let result = self.fail_on_silence(&address, limit, attempt.map(|ended| ended.result)).await;
        Ended { address, result }
    }

    /// A dial takes several round trips, so the dial and the answer each get the whole delay.
    async fn until_late(&self, request: &RequestContext, address: &str, delay: Duration) {
        let began = Instant::now();
        if self.pool.established(address).is_none()
            && Box::pin(tokio::time::timeout(delay, self.pool.after_dial(address))).await.is_err()
        {
            return;
        }
        let time = request.deadline.saturating_duration_since(Instant::now() + delay);
        let is_worth_hedging = {
            let nodes = lock(&self.nodes);
            let two_trips = began.elapsed().max(2 * nodes.round_trip(address));
            nodes.strict_latency.is_worth_hedging(request.access, two_trips, time)
        };
        if is_worth_hedging {
            tokio::time::sleep(delay).await;
        } else {
            Box::pin(self.silence(address, delay)).await;
        }
    }

    fn hedge_delay(&self, request: &RequestContext, address: &str) -> Duration {
        let time_left = request.deadline.saturating_duration_since(Instant::now());
        let nodes = lock(&self.nodes);
        match request.hedging {
            Hedging::Strict { bytes } => {
                nodes.strict_latency.late_after(request.access, request.patience, time_left) + time_to_replicate(bytes)
            }
            // A ping gets half of the delay.
            Hedging::Waiting { bytes } => {
                nodes.strict_latency.silent_after(request.patience)
                    + 2 * nodes.round_trip(address)
                    + time_to_replicate(bytes)
            }
            Hedging::Never | Hedging::Movable { .. } => request.patience,
        }
    }

    /// The node for a hedge, if the node at `address` has been silent for `limit`.
    fn substitute_for(
        &self,
        address: &str,
        access: Access,
        limit: Duration,
        retry: &Retry,
        now: Instant,
    ) -> Option<String> {
        if self.pool.established(address).is_some_and(|open| open.has_transferred_within(limit)) {
            return None;
        }
        let nodes = lock(&self.nodes);
        nodes.silence(address, access).filter(|node| node.has_lasted(limit, now))?;
        let is_responsive =
            |other: &str| nodes.silence(other, access).is_none_or(|node| node.is_responsive(limit, now));
        retry.untried().find(|other| !nodes.avoids(other, now) && is_responsive(other)).cloned()
    }

    fn note_overtaken(&self, address: &str, has_failed: impl Fn(&Nodes, Instant) -> bool) {
        let (mut nodes, now) = (lock(&self.nodes), Instant::now());
        if has_failed(&nodes, now) {
            nodes.failed(address, now);
        }
    }
}

/// Returns the attempt that counts, and records the other attempt in `retry`.
///
/// An answer that needs confirmation waits `grace` for the hedge. Then `receipt` runs, and says whether the wait may end.
/// `overtaken` is called if the hedge wins while the first attempt still runs.
async fn run_race<T>(
    race: Race,
    (first, hedge): (impl Future<Output = Ended<T>> + Unpin, impl Future<Output = Ended<T>> + Unpin),
    grace: Duration,
    receipt: impl Future<Output = bool> + Unpin,
    overtaken: impl FnOnce(),
    retry: &mut Retry,
) -> Ended<T> {
    let mut receipt = receipt.fuse();
    let (first, hedge) = match select(first, hedge).await {
        Either::Right((hedge, _)) if race.is_decided_by(Outcome::of(&hedge.result)) => {
            overtaken();
            retry.abandon_attempt();
            return hedge;
        }
        Either::Right((hedge, first)) => (first.await, hedge),
        Either::Left((first, hedge)) => match race.after_first(Outcome::of(&first.result)) {
            Next::Return => {
                retry.abandon_attempt();
                return first;
            }
            Next::WaitForHedge => (first, hedge.await),
            Next::Confirm => tokio::select! {
                biased;
                hedge = hedge => (first, hedge),
                true = tokio::time::sleep(grace).then(|()| &mut receipt) => {
                    retry.abandon_attempt();
                    return first.with_repeated_verdict(retry);
                }
            },
        },
    };
    let finish = race.finish(Outcome::of(&first.result), Outcome::of(&hedge.result));
    if finish.needs_confirmation && !receipt.is_terminated() {
        // A plain write is acknowledged, even if it gets no receipt.
        receipt.await;
    }
    let (winner, other) = if finish.hedge_counts { (hedge, first) } else { (first, hedge) };
    match other.result {
        Err(error) if race.is_strict() => retry.failed(other.address, error),
        Err(error) if !error.may_have_written() => {}
        Ok(_) | Err(_) => retry.abandon_attempt(),
    }
    // A missed quorum clears the queue of nodes, so this must come after `failed`.
    if finish.needs_confirmation { winner.with_repeated_verdict(retry) } else { winner }
}

impl<T> Ended<T> {
    /// Asks the same node to confirm its verdict, because it has just reached a majority. A success stays as it is.
    fn with_repeated_verdict(self, retry: &mut Retry) -> Ended<T> {
        if self.result.is_ok() {
            return self;
        }
        retry.ask_again(self.address.clone());
        let result = Err(AttemptError::NotDone("refused the request while a copy was under way".to_owned()));
        Ended { result, ..self }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use starling_core::condition::{Condition, ConditionNotMet};
    use starling_core::quorum::{Level, Quorum, ReplicaCount, Tally};
    use starling_proto::data::RequestError;

    use super::*;
    use crate::attempt::classify;
    use crate::builder::DEFAULT_PATIENCE;
    use crate::error::ErrorKind;
    use crate::retry::{RetryBudget, Step};

    /// The next step after `a` has given a verdict, and the hedge at `b` has missed its majority.
    async fn after_verdict(is_first_copy: bool) -> Step {
        let quorum = Quorum::of_write(Level::Quorum, Level::Quorum, ReplicaCount::DEFAULT).unwrap();
        let missed = RequestError::WriteOutcomeUnknown { quorum, acknowledged: Tally::default(), replicas: Vec::new() };
        let verdict = RequestError::ConditionNotMet(ConditionNotMet { condition: Condition::Absent });
        let ended =
            |address: &str, error| Ended::<()> { address: address.to_owned(), result: Err(classify(error, address).0) };
        let now = Instant::now();
        let mut retry = Retry::new(Access::StrictWrite, now + Duration::from_secs(5), DEFAULT_PATIENCE);
        retry.begin_round(vec!["c".to_owned()]);
        let attempts = (ready(ended("a", verdict)), ready(ended("b", missed)));
        let winner =
            run_race(Race::Strict { is_first_copy }, attempts, Duration::ZERO, ready(true), || (), &mut retry).await;
        retry.failed(winner.address, winner.result.unwrap_err());
        retry.next(now, 1.0, &mut RetryBudget::new())
    }

    #[tokio::test]
    async fn the_verdict_of_a_first_attempt_is_confirmed_by_the_same_node() {
        assert!(matches!(after_verdict(true).await, Step::Try { address, .. } if address == "a"));
    }

    #[tokio::test]
    async fn the_verdict_of_a_retry_needs_no_confirmation() {
        assert!(
            matches!(after_verdict(false).await, Step::GiveUp(error) if error.kind() == ErrorKind::ConditionNotMet)
        );
    }
}
