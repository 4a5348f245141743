//! Runs one round at a time for each key. The commands that arrive meanwhile share the next round.
//!
//! Each waiting command counts in admission control, which therefore limits the queues.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use starling_core::name::ObjectKey;
use starling_core::report::Refusal;
use starling_core::strict::MAX_RECEIPTS;
use starling_proto::data::RequestError;
use starling_proto::strict::{Command, Decided, Decision, Propose};
use tokio::sync::oneshot;

use super::round::{Chosen, NotChosen};
use super::{majority, tally};
use crate::runtime::lock;
use crate::services::coordinator::route::outcome_unknown;
use crate::services::coordinator::{Coordinator, Request};
use crate::support::admission::Admitted;

/// The receipts of a failed round have to survive a few rounds of other proposers.
const MAX_BATCH: usize = MAX_RECEIPTS / 4;

/// The longest pause before an overtaken round is repeated, unless that round took even longer.
const MAX_BACKOFF: Duration = Duration::from_millis(32);
/// A longer pause is at most this many times as long as the overtaken round.
const MAX_PAUSE_IN_ROUNDS: u32 = 8;

/// A key has a queue as long as a [`Batch`] serves that key.
pub(super) type Queues = Arc<Mutex<HashMap<ObjectKey, VecDeque<Waiter>>>>;

pub(super) struct Waiter {
    request: Request,
    command: Command,
    /// Whether this is a write that some acceptor may have accepted.
    was_proposed: bool,
    reply: oneshot::Sender<Result<Decided, RequestError>>,
    _admitted: Admitted,
}

/// The commands of a key's current round.
pub(super) struct Batch {
    queues: Queues,
    key: ObjectKey,
    waiters: Vec<Waiter>,
}

impl Coordinator {
    /// Decides a command, with this node as the proposer.
    ///
    /// # Errors
    /// [`RequestError::WriteOutcomeUnknown`] if a write may have been accepted. After any other error, nothing was done.
    pub(crate) async fn propose(
        self: &Arc<Self>,
        request: Request,
        Propose { key, command }: Propose,
    ) -> Result<Decided, RequestError> {
        let _admitted = self.admission.admit(command.as_write().map_or(0, |write| write.size()))?;
        self.counters.writes_coordinated.add(u64::from(command.as_write().is_some()));
        let (quorum, (reply, answer)) = (majority(&request.ring, &key), oneshot::channel());
        let waiter = Waiter { request, command, was_proposed: false, reply, _admitted };
        let answer = match Batch::join(&self.proposer.queues, key, waiter) {
            Some(batch) => self.cluster.tasks.run_until_answered(Arc::clone(self).serve(batch).boxed(), answer).await,
            None => answer.await.ok(),
        };
        answer.unwrap_or_else(|| Err(outcome_unknown(quorum)))
    }

    /// Runs rounds until the queue is empty. A round ends by the earliest deadline of its commands.
    async fn serve(self: Arc<Self>, mut batch: Batch) {
        let (key, mut backoff) = (batch.key.clone(), Duration::ZERO);
        let mut last_error = RequestError::Refused(Refusal::DeadlinePassed);
        while let Some(request) = batch.most_urgent(&last_error) {
            let (ring, began) = (self.cluster.store.ring().unwrap_or(request.ring), Instant::now());
            let request = Request { ring, fences: self.cluster.store.fences(), ..request };
            match self.decide(&request, &key, &mut batch).await {
                Ok(chosen) => {
                    batch.answer(chosen);
                    backoff = Duration::ZERO;
                }
                Err(NotChosen { error, was_overtaken }) if was_overtaken || self.is_overtaken(&request) => {
                    self.counters.strict_rounds_overtaken.add(1);
                    // The previous round may have been long only because it has waited for a silent acceptor.
                    let took = began.elapsed();
                    let pause = backoff.min(MAX_BACKOFF.max(MAX_PAUSE_IN_ROUNDS * took)).mul_f64(rand::random());
                    // The pause lets a competing proposer finish. After a new epoch, the round is repeated at once.
                    if !self.is_overtaken(&request) {
                        tokio::time::sleep(pause.min(request.time_left())).await;
                    }
                    (backoff, last_error) =
                        ((2 * backoff + Duration::from_millis(1)).min(MAX_BACKOFF).max(2 * took), error);
                }
                Err(NotChosen { error, .. }) => {
                    self.counters.quorums_missed.add(1);
                    // If the most urgent command has cut the round short, the other commands get another round.
                    batch.fail_if(&error, |_| !request.time_left().is_zero());
                    last_error = error;
                }
            }
        }
    }
}

impl Batch {
    /// Queues a command. Returns a batch if the caller has to serve the key.
    fn join(queues: &Queues, key: ObjectKey, waiter: Waiter) -> Option<Batch> {
        let mut all = lock(queues);
        if let Some(queue) = all.get_mut(&key) {
            queue.push_back(waiter);
            return None;
        }
        all.insert(key.clone(), VecDeque::new());
        Some(Batch { queues: Arc::clone(queues), key, waiters: vec![waiter] })
    }

    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        self.waiters.iter().map(|waiter| &waiter.command)
    }

    /// Takes commands from the queue. If the batch stays empty, the queue is removed, and the batch has ended.
    pub fn fill(&mut self) {
        let mut queues = lock(&self.queues);
        if let Some(queue) = queues.get_mut(&self.key) {
            let awaited = std::iter::from_fn(|| queue.pop_front()).filter(|waiter| !waiter.reply.is_closed());
            self.waiters.extend(awaited.take(MAX_BATCH - self.waiters.len()));
        }
        if self.waiters.is_empty() {
            queues.remove(&self.key);
        }
    }

    pub fn note_proposed(&mut self) {
        for waiter in &mut self.waiters {
            if let Command::Write(write) = &mut waiter.command {
                write.note_proposed();
                waiter.was_proposed = true;
            }
        }
    }

    /// Fills the batch, and fails the commands that have no time left. Returns the request with the earliest deadline.
    fn most_urgent(&mut self, error: &RequestError) -> Option<Request> {
        loop {
            self.fill();
            self.waiters.first()?;
            self.fail_if(error, |waiter| waiter.request.time_left().is_zero() || waiter.reply.is_closed());
            if let Some(urgent) = self.waiters.iter().min_by_key(|waiter| waiter.request.deadline) {
                return Some(urgent.request.clone());
            }
        }
    }

    fn answer(&mut self, Chosen { object, applied, replicas }: Chosen) {
        for (waiter, applied) in self.waiters.drain(..).zip(applied) {
            let decision = applied.map_or_else(|| Decision::Read(object.clone()), Decision::Write);
            drop(waiter.reply.send(Ok(Decided { decision, replicas: replicas.clone() })));
        }
    }

    fn fail_if(&mut self, error: &RequestError, fails: impl Fn(&Waiter) -> bool) {
        for Waiter { request, was_proposed, reply, .. } in self.waiters.extract_if(.., |waiter| fails(waiter)) {
            let (quorum, replicas) = (majority(&request.ring, &self.key), error.replicas().to_vec());
            let unknown = RequestError::WriteOutcomeUnknown { quorum, acknowledged: tally(&replicas), replicas };
            drop(reply.send(Err(if was_proposed { unknown } else { error.clone() })));
        }
    }
}

impl Drop for Batch {
    /// A round that panics must not leave a queue that nobody serves.
    fn drop(&mut self) {
        if !self.waiters.is_empty() {
            lock(&self.queues).remove(&self.key);
        }
    }
}
