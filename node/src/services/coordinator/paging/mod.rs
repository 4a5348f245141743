//! Drives the steps of listings, scans, ranges and queries. [`starling_core::paging`] explains the protocol, and decides.
//!
//! `replica.rs` makes the calls, `peers.rs` tells the core who is up, and `named.rs` reads keys from the nodes that have
//! named them.

mod late_attempts;
mod named;
mod peers;
mod replica;

use std::ops::RangeInclusive;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use starling_core::completeness::WriteDefaults;
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::paging::{
    Action, Ask, Event, HintHolders, Outcome, PageClock, PageState, Patience, Plan, Purpose, Reach, Scope, StepMachine,
    Uncovered,
};
use starling_core::report::{Failure, Refusal};
use starling_core::ring::Ring;
use starling_core::token::Partition;
use starling_proto::data::{PAGE_TIME, RequestError, SILENT_MEMBER_WAIT};
use starling_proto::hello::Class;

use self::replica::ReplicaHandle;
use crate::runtime::latency::Latency;
use crate::services::coordinator::calls_in_flight::WakeTimer;
use crate::services::coordinator::{Coordinator, MAX_HEDGE_DELAY, Request};

/// A node is slow after this time, in a step that asks all primaries anyway. Such steps have no usual duration.
pub(super) const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(250);
/// The longest wait for a read of all available primaries, one of which may be frozen.
pub(super) const FROZEN_PRIMARY_WAIT: Duration = Duration::from_secs(1);

/// Makes the call of a step to one node.
type Read<'a, 'f, T> = &'f (dyn Fn(ReplicaHandle<'a>, Ask, &Plan<'_>) -> BoxFuture<'a, Result<T, Failure>> + Sync + 'f);

/// What a node sends for a step.
pub(super) trait StepReply: Send {
    fn outcome(&self) -> Outcome {
        Outcome::Complete
    }
}

/// The replies of a step, in the order of their arrival.
pub(super) struct Gathered<T> {
    pub replies: Vec<(Ask, T)>,
    pub hints: HintHolders,
    pub result: Result<(), Uncovered>,
}

/// Why a step has no result.
pub(super) enum StepError {
    Request(RequestError),
    Uncovered(Uncovered),
    /// A node has named a key, and then failed. Repeat the step without that node.
    Lost(NodeId, Failure),
}

impl From<RequestError> for StepError {
    fn from(error: RequestError) -> StepError {
        StepError::Request(error)
    }
}

impl<T> Gathered<T> {
    pub fn covered(self) -> Result<Vec<(Ask, T)>, StepError> {
        self.result.map(|()| self.replies).map_err(StepError::Uncovered)
    }
}

impl Coordinator {
    /// Runs one step. A failed step is repeated if it has not awaited a fallback that it needed, or if the holders of hints
    /// have changed, for example because a holder has died.
    pub(super) async fn gather<'a, T: StepReply + 'a>(
        &'a self,
        request: &'a Request,
        scope: &Scope<'_>,
        page: &mut PageState,
        read: Read<'a, '_, T>,
    ) -> Gathered<T> {
        loop {
            let plan = Plan::new(scope, &*self.cluster, page);
            let has_warned = page.may_be_incomplete();
            let gathered = self.run_step(request, &plan, page, read).await;
            self.counters.incomplete_pages.add(u64::from(page.may_be_incomplete() && !has_warned));
            let may_succeed = |uncovered: &Uncovered| {
                uncovered.is_worth_repeating || scope.hint_holders(&*self.cluster) != gathered.hints
            };
            if !gathered.result.as_ref().is_err_and(may_succeed) || request.time_left().is_zero() {
                return gathered;
            }
        }
    }

    pub(super) fn scope_of<'a>(
        &self,
        ring: &'a Ring,
        bucket: &BucketName,
        partitions: RangeInclusive<Partition>,
        reach: Reach<'a>,
    ) -> Scope<'a> {
        let defaults =
            WriteDefaults { settings: &self.cluster.store.settings(), upgrade: self.cluster.quorum_upgrade() };
        Scope::of_bucket(ring, defaults, bucket, partitions, reach)
    }

    pub(super) fn available_primaries(&self, request: &Request, key: &ObjectKey) -> u8 {
        let primaries = request.ring.read().primaries_of(key);
        primaries.iter().map(|node| u8::from(self.cluster.is_available(*node))).sum()
    }

    /// Prepares another attempt at a step of a listing, a scan or a query.
    ///
    /// # Errors
    /// The step cannot succeed, because there is no newer ring.
    pub(super) async fn retry_step(
        &self,
        request: &Request,
        bucket: Option<&BucketName>,
        page: &mut PageState,
        error: StepError,
    ) -> Result<Request, RequestError> {
        let uncovered = match error {
            StepError::Request(error) => return Err(error),
            StepError::Lost(node, failure) => {
                page.exclude(node, failure);
                return Ok(request.clone());
            }
            StepError::Uncovered(uncovered) => uncovered,
        };
        let is_outdated = self.is_overtaken(request)
            || uncovered.failed.values().any(|why| *why == Failure::Refused(Refusal::OtherLayout));
        let outdated = is_outdated.then_some(RequestError::Refused(Refusal::OtherLayout));
        page.forget_failures();
        let newer = self.retry_by_newer_ring(request, outdated.as_ref()).boxed().await;
        newer.ok_or_else(|| self.error_of_read(incomplete(request, bucket, &uncovered)))
    }

    async fn run_step<'a, T: StepReply + 'a>(
        &'a self,
        request: &'a Request,
        plan: &Plan<'_>,
        page: &mut PageState,
        read: Read<'a, '_, T>,
    ) -> Gathered<T> {
        let call = |ask: Ask| {
            let replica = self.replica(request, ask.node).asked_as(ask.purpose);
            let reply = match ask.purpose {
                Purpose::Ping => replica.ping().map(|answer| answer.map(|()| None)).boxed().left_future(),
                Purpose::Fallback | Purpose::Primary => {
                    read(replica, ask, plan).map(|reply| reply.map(Some)).right_future()
                }
            };
            reply.map(move |reply| (ask, reply))
        };
        let began = Instant::now();
        let (mut machine, mut actions) = StepMachine::start(plan, page, self.patience(request, plan));
        // A step may ask all members, so only the calls that are ready are polled.
        let mut running = FuturesUnordered::new();
        let mut timer = WakeTimer::new(began);
        let mut replies = Vec::new();
        loop {
            for action in actions {
                match action {
                    Action::Ask(ask) => {
                        if ask.is_hedge {
                            self.note_hedges(1);
                        }
                        running.push(call(ask));
                    }
                    Action::End(result) => return Gathered { replies, hints: plan.hints().clone(), result },
                }
            }
            let wake = machine.next_wake(began.elapsed()).map(|at| began + at);
            let poll_calls = |cx: &mut Context<'_>| match running.poll_next_unpin(cx) {
                Poll::Ready(Some(ended)) => Poll::Ready(ended),
                Poll::Ready(None) | Poll::Pending => Poll::Pending,
            };
            let event = match timer.race(wake, poll_calls).await {
                Some((ask, Ok(reply))) => {
                    let outcome = reply.as_ref().map_or(Outcome::Complete, T::outcome);
                    replies.extend(reply.map(|reply| (ask, reply)));
                    Event::Ended(ask, outcome)
                }
                Some((ask, Err(failure))) => Event::Ended(ask, Outcome::Failed(failure)),
                None => Event::Tick,
            };
            actions = machine.step(began.elapsed(), event);
        }
    }

    fn patience(&self, request: &Request, plan: &Plan<'_>) -> Patience {
        let half = request.time_left() / 2;
        let slow_after = match plan.scope.reach {
            Reach::AllMembers { .. } | Reach::Listing => STRAGGLER_TIMEOUT,
            Reach::Quorum { .. } | Reach::Query if self.hedges.earn() => self.usual_delay(plan).min(MAX_HEDGE_DELAY),
            Reach::Quorum { .. } | Reach::Query => MAX_HEDGE_DELAY,
        };
        Patience { slow_after: slow_after.min(half), warn_after: SILENT_MEMBER_WAIT.min(half) }
    }

    fn usual_delay(&self, plan: &Plan<'_>) -> Duration {
        let links = plan.first_nodes().filter_map(|node| self.cluster.links.get(node, Class::Peer));
        links.map(|link| link.ranges.latency.slow_after()).max().unwrap_or(Latency::LEAST)
    }
}

pub(super) fn page_clock(request: &Request) -> PageClock {
    PageClock::begin(Instant::now(), PAGE_TIME, request.deadline)
}

/// Gives the work up at the [limit](PageClock::limit) of its page.
pub(super) async fn in_time<T, E: From<RequestError>>(
    limit: Option<Instant>,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let Some(limit) = limit else { return work.await };
    tokio::select! {
        biased;
        () = tokio::time::sleep_until(limit.into()) => Err(RequestError::Refused(Refusal::DeadlinePassed).into()),
        result = work => result,
    }
}

pub(super) fn incomplete(request: &Request, bucket: Option<&BucketName>, uncovered: &Uncovered) -> RequestError {
    let failed = &uncovered.failed;
    let members = request.ring.members();
    let name = |node: &NodeId| members.get(node).map_or_else(|| node.to_string(), |member| member.name.to_string());
    let mut reasons: Vec<String> = failed.iter().map(|(node, failure)| format!("{} {failure}", name(node))).collect();
    // A closed partition has no refusal of its own, because released clients could not decode that refusal.
    if bucket.is_some_and(|bucket| bucket.properties().uses_paxos())
        && failed.values().any(|why| *why == Failure::Refused(Refusal::Filling))
    {
        reasons.push("a partition may be closed for strict keys: run `starling doctor`".to_owned());
    }
    if uncovered.may_be_incomplete {
        reasons
            .push("the result could lack acknowledged writes; to get it anyway, allow an incomplete result".to_owned());
    }
    RequestError::Incomplete(reasons.join("; "))
}
