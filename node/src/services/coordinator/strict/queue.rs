//! Runs one round at a time for each key. The commands that arrive meanwhile share the next round.
//!
//! Admission control limits the queues. It counts a step of a transaction at the transaction's coordinator, and every other
//! command here. So waiting commands cannot keep out the step that they wait for.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use starling_core::report::Refusal;
use starling_proto::data::RequestError;
use starling_proto::strict::{Command, Decided, Propose};
use tokio::sync::oneshot;

use super::acceptors::{HEAD_START, TIME_TO_MOVE};
use super::batch::{Batch, IfOvertaken, Waiter};
use super::majority;
use super::round::NotChosen;
use crate::services::coordinator::route::outcome_unknown;
use crate::services::coordinator::{Coordinator, Request, is_refused_for};
use crate::support::admission::Admitted;

/// The longest pause before an overtaken round is repeated, unless that round took even longer.
const MAX_BACKOFF: Duration = Duration::from_millis(32);
/// A longer pause is at most this many times as long as the overtaken round.
const MAX_PAUSE_IN_ROUNDS: u32 = 8;
/// After an acceptor has reported another epoch, the proposer waits up to this many trips for the new ring. A round in the
/// old epoch would be declined again. The wait is limited, because the acceptor may be the node that is behind.
const TRIPS_TO_FETCH_RING: u32 = 2;
/// A longer head start would make the acceptors sync their ceilings often.
const MAX_HEAD_START: u64 = 1 << 16;

impl Coordinator {
    /// Like [`Coordinator::propose`], with this node as the proposer.
    pub(super) async fn propose_here(
        self: &Arc<Self>,
        request: Request,
        Propose { key, command }: Propose,
        if_overtaken: IfOvertaken,
    ) -> Result<Decided, RequestError> {
        self.check_table_of(&key)?;
        let admitted = self.admit_command(&command)?;
        self.counters.writes_coordinated.add(u64::from(command.as_write().is_some()));
        let (quorum, (reply, answer)) = (majority(&request.ring, &key), oneshot::channel());
        let waiter = Waiter::new(request, command, if_overtaken, reply, admitted);
        let answer = match Batch::join(&self.proposer.queues, key, waiter) {
            Some(batch) => self.cluster.tasks.run_until_answered(Arc::clone(self).serve(batch).boxed(), answer).await,
            None => answer.await.ok(),
        };
        answer.unwrap_or_else(|| Err(outcome_unknown(quorum)))
    }

    pub(super) fn admit_command(&self, command: &Command) -> Result<Option<Admitted>, RequestError> {
        command.as_step().is_none().then(|| self.admission.admit(command.size())).transpose()
    }

    /// Runs rounds until the queue is empty. A round ends by the earliest deadline of its commands.
    async fn serve(self: Arc<Self>, mut batch: Batch) {
        let (key, mut backoff) = (batch.key.clone(), Duration::ZERO);
        let mut head_start = 0;
        let mut last_error = RequestError::Refused(Refusal::DeadlinePassed);
        while let Some(request) = batch.most_urgent(&last_error).await {
            let (ring, began) = (self.cluster.store.ring().unwrap_or(request.ring), Instant::now());
            let request = Request { ring, fences: self.cluster.store.fences(), ..request };
            match self.decide(&request, &key, &mut batch).await {
                Ok(chosen) => {
                    let trip = || self.trip_to_all(&request, &key);
                    self.counters.transaction_conflicts.add(batch.answer(chosen, trip));
                    backoff = Duration::ZERO;
                    head_start = 0;
                }
                Err(NotChosen { error, was_overtaken, .. }) if was_overtaken || self.is_overtaken(&request) => {
                    self.counters.strict_rounds_overtaken.add(1);
                    if !self.is_overtaken(&request) {
                        self.proposer.note_contended(&key);
                        batch.give_way(&error);
                    }
                    // A busy rival uses hundreds of ballots in a long round trip, and would otherwise win every time.
                    // The random part keeps two rivals from choosing the same ballot, with which both would lose.
                    self.proposer.skip_ballots(request.ring.epoch(), head_start + rand::random_range(0..HEAD_START));
                    head_start = (2 * head_start).clamp(HEAD_START, MAX_HEAD_START);
                    // The previous round may have been long only because it has waited for a silent acceptor.
                    let took = began.elapsed();
                    let mut pause = backoff.min(MAX_BACKOFF.max(MAX_PAUSE_IN_ROUNDS * took)).mul_f64(rand::random());
                    if is_refused_for(&error, Refusal::OtherLayout) {
                        pause += TRIPS_TO_FETCH_RING * self.trip_to_all(&request, &key);
                    }
                    // The pause lets a competing proposer finish. After a new epoch, the round is repeated at once.
                    if !self.is_overtaken(&request) {
                        self.cluster.wait_for_ring_after(request.ring.epoch(), pause.min(request.time_left())).await;
                    }
                    (backoff, last_error) =
                        ((2 * backoff + Duration::from_millis(1)).min(MAX_BACKOFF).max(2 * took), error);
                }
                Err(NotChosen { error, is_cut_off, .. }) => {
                    self.counters.quorums_missed.add(1);
                    if is_refused_for(&error, Refusal::DiskFull) && batch.full_disks.is_empty() {
                        batch.note_full_disks(&error);
                    } else {
                        // If the most urgent command has cut the round short, the other commands get another round.
                        batch.fail_if(&error, |waiter| {
                            !request.time_left().is_zero() && (!is_cut_off || waiter.request.time_left() < TIME_TO_MOVE)
                        });
                        batch.full_disks.clear();
                    }
                    last_error = error;
                }
            }
        }
    }
}
