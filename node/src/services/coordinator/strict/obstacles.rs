//! Waits for the [transactions](starling_core::transaction) that block a command, and finishes abandoned ones.
//!
//! A proposer answers a blocked command after a short time, and this node sends the command again. If the same intent
//! still blocks it, this node asks the intent's coordinator whether the attempt is running. So a slow transaction is not
//! aborted, and a dead coordinator causes only a short wait. Across regions, this node also asks after the first
//! answer. At that point, it aborts the attempt only if its coordinator is silent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::name::ObjectKey;
use starling_core::strict::{Outcome, Write};
use starling_core::table_fence::Fence;
use starling_core::transaction::{AttemptId, Call, Cleanup, Fate, MAX_KEYS, Obstacle, Owner, Reply, Step};
use starling_proto::data::{Effect, RequestError};
use starling_proto::hello::Class;
use starling_proto::peer::PeerClient;
use starling_proto::strict::{Command, Decided, Decision, PARTITION_CLOSED};
use starling_proto::transaction::KEY_BUSY;

use super::batch::time_to_withdraw;
use super::route::{MIN_PATIENCE, Route};
use super::{majority, unexpected_decision};
use crate::runtime::lock;
use crate::services::coordinator::route::outcome_unknown;
use crate::services::coordinator::{Coordinator, Request};

/// The maximum number of concurrent steps of one transaction, within a region.
const STEPS_AT_ONCE: usize = 32;
/// A short step can rewrite an item of 400 KiB. So a transaction on items runs one concurrent step for each share of
/// this size in `max_request_bytes`. Otherwise a single transaction could overload a small node.
const BYTES_PER_ITEM_STEP: u64 = 2 << 20;

/// Asked each time a command is blocked. With false, the command stops waiting, as at its deadline.
type IsWanted<'a> = &'a (dyn Fn() -> bool + Sync);

/// What a coordinator says about one of its attempts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Activity {
    Running,
    Ended,
    /// The coordinator does not answer in time. Aborting a running attempt is safe.
    Unknown,
}

impl Activity {
    /// The activities for which an attempt is not aborted. `is_lasting` means that its intent has probably outlasted the
    /// attempt. Otherwise an attempt that has ended is spared too, because it has probably just resolved its intent.
    /// A needless abort would restart the older attempts with the same home.
    fn spared(is_lasting: bool) -> &'static [Activity] {
        if is_lasting { &[Activity::Running] } else { &[Activity::Running, Activity::Ended] }
    }
}

/// Keeps other requests from aborting an attempt of this node, until this guard is dropped.
pub struct Running<'a> {
    node: &'a Coordinator,
    pub attempt: AttemptId,
}

impl Coordinator {
    pub fn note_running(&self, attempt: AttemptId) -> Running<'_> {
        lock(&self.proposer.running).insert(attempt);
        Running { node: self, attempt }
    }

    pub(crate) fn is_coordinating(&self, attempt: AttemptId) -> bool {
        lock(&self.proposer.running).contains(&attempt)
    }

    /// Decides a single read or write. The decision is never [`Decision::Blocked`].
    pub(super) async fn run_command(
        self: &Arc<Self>,
        request: &Request,
        key: ObjectKey,
        command: Command,
    ) -> Result<Decided, RequestError> {
        let mut route = Route::new(key, command);
        match self.route_and_wait(request, &mut route, &|| true).await? {
            Decided { decision: Decision::Blocked { .. }, .. } if route.is_in_doubt => {
                Err(outcome_unknown(majority(&request.ring, &route.propose.key)))
            }
            Decided { decision: Decision::Blocked { .. }, .. } => Err(key_busy()),
            decided => Ok(decided),
        }
    }

    /// Decides a write that needs no validation. Also returns the output of its program.
    pub(crate) async fn run_write(
        self: &Arc<Self>,
        request: &Request,
        key: ObjectKey,
        write: Write,
    ) -> Result<(Outcome, Bytes), RequestError> {
        match self.run_command(request, key, Command::Write(Box::new(write))).await?.decision {
            Decision::Write(applied) => Ok((applied.outcome, Bytes::new())),
            Decision::Output(applied, output) => Ok((applied.outcome, output)),
            Decision::Read(_) | Decision::Step(_) | Decision::Blocked { .. } => Err(unexpected_decision()),
        }
    }

    /// Sends steps in parallel. If the last step may wait, it is repeated until the time is nearly up, it is no longer
    /// wanted, or another step is blocked. The other steps are sent once. A step that fails with any error but
    /// [`RequestError::WriteOutcomeUnknown`] has done nothing.
    pub(crate) async fn take_steps(
        self: &Arc<Self>,
        request: &Request,
        calls: Vec<Call>,
        is_wanted: IsWanted<'_>,
    ) -> Vec<Result<Reply, RequestError>> {
        let at_once = self.steps_at_once(request, calls.iter().map(|call| &call.key));
        let is_any_blocked = AtomicBool::new(false);
        let is_wanted = || !is_any_blocked.load(Ordering::Relaxed) && is_wanted();
        let note = |result: &Result<Reply, RequestError>| {
            is_any_blocked.fetch_or(matches!(result, Ok(Reply::Blocked(_))), Ordering::Relaxed);
        };
        let count = calls.len();
        let take = |(call, number): (Call, usize)| {
            let is_wanted: IsWanted<'_> = if number == count { &is_wanted } else { &|| false };
            self.take_wanted_step(request, call, is_wanted).inspect(&note).boxed()
        };
        stream::iter(calls.into_iter().zip(1..)).map(take).buffered(at_once).collect().await
    }

    pub(crate) fn take_step<'a>(
        self: &'a Arc<Self>,
        request: &'a Request,
        call: Call,
    ) -> BoxFuture<'a, Result<Reply, RequestError>> {
        self.take_wanted_step(request, call, &|| true)
    }

    /// Boxed, because a step may wait for a cleanup, which takes steps. Those steps never wait.
    fn take_wanted_step<'a>(
        self: &'a Arc<Self>,
        request: &'a Request,
        Call { key, step, may_wait }: Call,
        is_wanted: IsWanted<'a>,
    ) -> BoxFuture<'a, Result<Reply, RequestError>> {
        async move {
            // The barrier has decided all attempts with an intent in a purged table. Only a read transaction has its
            // home in a table. That transaction cannot succeed once a majority of the home's primaries refuses the key.
            match (&step, self.cluster.store.fence_of(&key)) {
                (Step::Resolve { .. }, Fence::Purged) => return Ok(Reply::Done),
                (Step::Abort { .. }, Fence::Purged) => return Ok(Reply::Fate(Some(Fate::Discard))),
                (Step::Abort { .. }, Fence::Closed) if self.is_closed_at_majority(request, &key).boxed().await => {
                    return Ok(Reply::Fate(Some(Fate::Discard)));
                }
                _ => {}
            }
            let mut route = Route::new(key, Command::Step { step: Box::new(step), may_wait });
            match self.route_and_wait(request, &mut route, is_wanted).await?.decision {
                Decision::Step(reply) => Ok(reply),
                Decision::Blocked { obstacle, .. } => Ok(Reply::Blocked(*obstacle)),
                Decision::Read(_) | Decision::Write(_) | Decision::Output(..) => Err(unexpected_decision()),
            }
        }
        .boxed()
    }

    /// # Errors
    /// The first step that has failed. A waiting request or a sweeper does the remaining work.
    pub(crate) async fn clean_up(
        self: &Arc<Self>,
        request: &Request,
        mut cleanup: Cleanup,
    ) -> Result<(), RequestError> {
        loop {
            let results = self.take_steps(request, cleanup.calls(), &|| true).await;
            let replies: Vec<_> = results.iter().map(|result| result.as_ref().ok().cloned()).collect();
            match cleanup.advance(&replies) {
                Some(rest) => cleanup = rest,
                None => return results.into_iter().try_for_each(|result| result.map(drop)),
            }
        }
    }

    /// Removes an obstacle of a chosen state, unless it is the intent of a running attempt.
    ///
    /// # Errors
    /// As for [`Coordinator::clean_up`].
    pub(crate) async fn remove_if_abandoned(
        self: &Arc<Self>,
        request: &Request,
        key: &ObjectKey,
        obstacle: Obstacle,
    ) -> Result<(), RequestError> {
        self.remove_unless(request, key, obstacle, &[Activity::Running]).await
    }

    async fn remove_unless(
        self: &Arc<Self>,
        request: &Request,
        key: &ObjectKey,
        obstacle: Obstacle,
        spared: &[Activity],
    ) -> Result<(), RequestError> {
        if let Obstacle::Intent(owner) = &obstacle
            && spared.contains(&self.activity_of(request, owner).await)
        {
            return Ok(());
        }
        self.clean_up(request, Cleanup::of(key.clone(), obstacle)).await?;
        self.counters.transaction_recoveries.add(1);
        Ok(())
    }

    /// Like [`Coordinator::remove_if_abandoned`], in parallel, and in half of the remaining time. Failures are ignored,
    /// because the caller then waits at each key. `has_waited` is true if all steps were allowed to wait.
    pub(crate) async fn remove_all_abandoned(
        self: &Arc<Self>,
        request: &Request,
        obstacles: Vec<(ObjectKey, Obstacle)>,
        has_waited: bool,
    ) {
        let shorter = &Request { deadline: request.deadline - request.time_left() / 2, ..request.clone() };
        let remove = |(key, obstacle): (ObjectKey, Obstacle)| {
            let spared = Activity::spared(has_waited || self.trip_to_all(request, &key).is_zero());
            async move { drop(self.remove_unless(shorter, &key, obstacle, spared).await) }.boxed()
        };
        let at_once = self.steps_at_once(request, obstacles.iter().map(|(key, _)| key));
        stream::iter(obstacles).for_each_concurrent(at_once, remove).await;
    }

    fn steps_at_once<'a>(&self, request: &Request, mut keys: impl Iterator<Item = &'a ObjectKey> + Clone) -> usize {
        let is_distant =
            keys.clone().nth(STEPS_AT_ONCE).is_some_and(|key| !self.trip_to_majority(request, key).is_zero());
        let most = if is_distant { MAX_KEYS } else { STEPS_AT_ONCE };
        if keys.any(|key| key.bucket().properties().holds_items()) {
            ((self.cluster.config.max_request_bytes / BYTES_PER_ITEM_STEP) as usize).clamp(1, most)
        } else {
            most
        }
    }

    async fn route_and_wait(
        self: &Arc<Self>,
        request: &Request,
        route: &mut Route,
        is_wanted: IsWanted<'_>,
    ) -> Result<Decided, RequestError> {
        let mut last_blocker = None;
        loop {
            let decided = self.route_command(request, route).await?;
            let Decision::Blocked { obstacle, was_proposed } = &decided.decision else { return Ok(decided) };
            route.note_blocked(*was_proposed);
            self.proposer.note_contended(&route.propose.key);
            let reserve = time_to_withdraw(self.trip_to_majority(request, &route.propose.key));
            // Across regions, a command has already outlasted a usual intent when it is first answered as blocked.
            let is_stretched = !self.trip_to_all(request, &route.propose.key).is_zero();
            let is_lasting = last_blocker.replace(obstacle.attempt()) == Some(obstacle.attempt());
            if route.propose.command.may_wait() && (is_lasting || is_stretched) {
                let spared = Activity::spared(is_lasting);
                let shorter =
                    Request { deadline: request.deadline - reserve.min(request.time_left()), ..request.clone() };
                match Box::pin(self.remove_unless(&shorter, &route.propose.key, (**obstacle).clone(), spared)).await {
                    // Waiting would not help, because only an operator can reopen the partition of the intent's home.
                    Err(RequestError::Other(error)) if error.kind == PARTITION_CLOSED && !route.is_in_doubt => {
                        return Err(RequestError::Other(error));
                    }
                    Ok(()) | Err(_) => {}
                }
            }
            if !route.propose.command.may_wait() || request.time_left() < reserve || !is_wanted() {
                return Ok(decided);
            }
        }
    }

    async fn activity_of(&self, request: &Request, &Owner { attempt, coordinator, .. }: &Owner) -> Activity {
        let known = |is_running| if is_running { Activity::Running } else { Activity::Ended };
        if coordinator == self.cluster.id() {
            return known(self.is_coordinating(attempt));
        }
        let Some(link) = self.cluster.links.get(coordinator, Class::Peer) else { return Activity::Unknown };
        let patience = link.slow_after().max(MIN_PATIENCE);
        // A distant peer that works on a forwarded command sends nothing until its first ping has returned.
        if link.is_unanswered_for(patience + 3 * link.distance()) {
            return Activity::Unknown;
        }
        let ask =
            |client: Arc<PeerClient>, context| async move { client.is_coordinating(context, attempt.into()).await };
        match link.call(request.trace, patience.min(request.time_left()), ask).await {
            Ok(Ok(is_running)) => known(is_running),
            Ok(Err(_)) | Err(_) => Activity::Unknown,
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        lock(&self.node.proposer.running).remove(&self.attempt);
    }
}

pub(crate) fn key_busy() -> RequestError {
    let message =
        "transactions have blocked a key until the deadline: try again, and run `starling doctor` if that fails too";
    RequestError::other(KEY_BUSY, Effect::TryElsewhere, message.to_owned())
}
