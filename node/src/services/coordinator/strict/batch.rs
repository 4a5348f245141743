//! The commands that wait at a key's proposer.
//!
//! A command that a transaction blocks is *parked*, and joins the next rounds. So the round that resolves an intent also
//! serves the commands that have waited for it.
//!
//! A short program can return a copy of a large item. If a round has no room for more outputs, the remaining programs that
//! need an output are *deferred*: they return to the queue. Commands that need no output can overtake them.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::report::{Failure, Outcome, Refusal, ReplicaReport};
use starling_core::strict::{Attempt, Ballot, Change, MAX_RECEIPTS, ProposedOutput};
use starling_core::transaction::Obstacle;
use starling_proto::data::RequestError;
use starling_proto::strict::{Command, Decided, Decision};
use tokio::sync::oneshot;

use super::round::{Chosen, CommandResult};
use super::route::is_retry;
use super::{majority, tally};
use crate::runtime::lock;
use crate::runtime::memory::{ByteBudget, Share};
use crate::services::coordinator::Request;
use crate::support::admission::Admitted;

/// The receipts of a failed round have to survive a few rounds of other proposers.
const MAX_BATCH: usize = MAX_RECEIPTS / 4;
/// Once a round's outputs reach this size, the round defers further programs that need an output.
const MAX_OUTPUT_BYTES: usize = 4 << 20;
/// A round has room for outputs of this size even if the node's budget is used up, so that every key makes progress.
const UNCOUNTED_OUTPUT_BYTES: usize = 16 << 10;

/// After this time, a parked command is answered as blocked. Its sender would otherwise consider this node down, and
/// the intent may have been resolved through another proposer.
const MAX_PARKED: Duration = Duration::from_millis(40);

/// A key has a queue as long as a [`Batch`] serves that key.
pub(super) type Queues = Arc<Mutex<HashMap<ObjectKey, Queue>>>;

#[derive(Default)]
pub(super) struct Queue {
    waiters: VecDeque<Waiter>,
    /// Dropping this wakes a batch that has only parked commands.
    idle_batch: Option<oneshot::Sender<()>>,
}

/// What a command does after another proposer has overtaken its round.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfOvertaken {
    Repeat,
    Fail,
}

pub(super) struct Waiter {
    pub request: Request,
    pub command: Command,
    if_overtaken: IfOvertaken,
    /// Whether this is a write that some acceptor may have accepted.
    was_proposed: bool,
    output: ProposedOutput,
    /// Set when the command is first blocked.
    parked_until: Option<Instant>,
    reply: oneshot::Sender<Result<Decided, RequestError>>,
    _admitted: Option<Admitted>,
}

/// The commands of a key's current round.
pub(super) struct Batch {
    queues: Queues,
    pub key: ObjectKey,
    waiters: Vec<Waiter>,
    parked: Vec<(Waiter, Obstacle)>,
    /// Whether the last round has blocked a command. If so, the next round waits until a new command arrives.
    is_blocked: bool,
    pub memory: RoundMemory,
    /// The ballot of the last state that a round of this batch has chosen.
    pub last_chosen: Option<Ballot>,
    /// The acceptors that have refused the last round for lack of room. See [`Batch::note_full_disks`].
    pub full_disks: Vec<NodeId>,
}

/// What a round holds of the node's budgets. A repeated round keeps this memory. If the round reserved it again, the
/// node could refuse, and the writes that are already proposed would lose their outputs.
#[derive(Default)]
pub(super) struct RoundMemory {
    pub item: Option<Admitted>,
    outputs: Option<Share>,
}

impl Waiter {
    pub fn new(
        request: Request,
        command: Command,
        if_overtaken: IfOvertaken,
        reply: oneshot::Sender<Result<Decided, RequestError>>,
        admitted: Option<Admitted>,
    ) -> Waiter {
        let output = ProposedOutput::new(command.as_write().map_or(Attempt::First, |write| write.attempt));
        Waiter {
            request,
            command,
            if_overtaken,
            was_proposed: false,
            output,
            parked_until: None,
            reply,
            _admitted: admitted,
        }
    }
}

impl Batch {
    /// Queues a command. Returns a batch if the caller has to serve the key.
    pub fn join(queues: &Queues, key: ObjectKey, waiter: Waiter) -> Option<Batch> {
        let mut all = lock(queues);
        if let Some(queue) = all.get_mut(&key) {
            queue.waiters.push_back(waiter);
            queue.idle_batch = None;
            return None;
        }
        all.insert(key.clone(), Queue::default());
        Some(Batch {
            queues: Arc::clone(queues),
            key,
            waiters: vec![waiter],
            parked: Vec::new(),
            is_blocked: false,
            memory: RoundMemory::default(),
            last_chosen: None,
            full_disks: Vec::new(),
        })
    }

    /// In the order in which they have to be applied.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        self.waiters.iter().map(|waiter| &waiter.command)
    }

    /// Fills the batch, and fails the commands that have no time left. Returns the request with the earliest deadline.
    pub async fn most_urgent(&mut self, error: &RequestError) -> Option<Request> {
        loop {
            if self.waiters.is_empty() && !self.parked.is_empty() {
                Box::pin(self.unpark()).await;
            }
            self.fill();
            self.waiters.first()?;
            self.fail_if(error, |waiter| waiter.request.time_left().is_zero() || waiter.reply.is_closed());
            if let Some(urgent) = self.waiters.iter().min_by_key(|waiter| waiter.request.deadline) {
                return Some(urgent.request.clone());
            }
        }
    }

    /// Takes commands from the queue. If the batch stays empty, the queue is removed, and the batch has ended.
    pub fn fill(&mut self) {
        let mut queues = lock(&self.queues);
        if let Some(queue) = queues.get_mut(&self.key) {
            let awaited = std::iter::from_fn(|| queue.waiters.pop_front()).filter(|waiter| !waiter.reply.is_closed());
            self.waiters.extend(awaited.take(MAX_BATCH - self.waiters.len()));
        }
        if self.waiters.is_empty() {
            queues.remove(&self.key);
        }
        drop(queues);
        self.waiters.sort_by_key(|waiter| waiter.command.turn());
    }

    /// Applies or defers each command, and counts the outputs against the node's budget. Stops at the first error.
    pub fn apply_or_defer<E>(
        &mut self,
        budget: &ByteBudget,
        mut apply: impl FnMut(&Command) -> Result<CommandResult, E>,
    ) -> Result<Vec<CommandResult>, E> {
        let (mut bytes, mut has_room) = (0, true);
        let result_of = |waiter: &Waiter| {
            if !has_room && needs_output(&waiter.command) {
                return Ok(CommandResult::Deferred);
            }
            let result = apply(&waiter.command)?;
            bytes += match &result {
                CommandResult::Decided(Decision::Output(_, output)) => output.len(),
                CommandResult::Decided(_) => waiter.output.size(),
                CommandResult::Read | CommandResult::Blocked(_) | CommandResult::Deferred => 0,
            };
            if bytes > UNCOUNTED_OUTPUT_BYTES {
                self.memory.outputs = self.memory.outputs.take().or_else(|| budget.try_take(0));
                let fits_budget = self.memory.outputs.as_mut().is_some_and(|share| budget.try_grow(share, bytes));
                has_room &= fits_budget && bytes < MAX_OUTPUT_BYTES;
            }
            Ok(result)
        };
        self.waiters.iter().map(result_of).collect()
    }

    /// Notes that the state with these results is sent to the acceptors.
    pub fn note_proposed(&mut self, results: &[CommandResult]) {
        for (waiter, result) in self.waiters.iter_mut().zip(results) {
            if waiter.command.may_write() && matches!(result, CommandResult::Decided(_)) {
                waiter.command.note_attempt(Attempt::Proposed);
                waiter.was_proposed = true;
            }
            if let CommandResult::Decided(Decision::Output(_, output)) = result {
                waiter.output.note(output.clone());
            } else if matches!(result, CommandResult::Decided(Decision::Write(applied)) if !applied.repeated) {
                waiter.output.note(Bytes::new());
            }
        }
    }

    /// Returns how many commands are blocked for the first time. `trip` is the distance of the farthest primary.
    pub fn answer(&mut self, Chosen { object, results, replicas }: Chosen, trip: impl Fn() -> Duration) -> u64 {
        let (mut newly_blocked, mut deferred) = (0, Vec::new());
        self.is_blocked = false;
        self.memory = RoundMemory::default();
        self.last_chosen = Some(Ballot::of(&object));
        self.full_disks.clear();
        for (mut waiter, result) in self.waiters.drain(..).zip(results) {
            let decision = match result {
                CommandResult::Read => Decision::Read(object.clone()),
                CommandResult::Decided(Decision::Write(applied)) if applied.repeated => waiter
                    .output
                    .of_receipt()
                    .map_or(Decision::Write(applied), |output| Decision::Output(applied, output)),
                CommandResult::Decided(decision) => decision,
                CommandResult::Deferred => {
                    deferred.push(waiter);
                    continue;
                }
                CommandResult::Blocked(obstacle) => {
                    let wait =
                        if waiter.command.may_wait() { time_parked(&waiter.command, trip()) } else { Duration::ZERO };
                    newly_blocked += u64::from(waiter.parked_until.is_none());
                    // The answer has to arrive before the sender gives up, after half of the remaining time.
                    waiter.parked_until.get_or_insert(Instant::now() + wait.min(waiter.request.time_left() / 4));
                    self.parked.push((waiter, obstacle));
                    self.is_blocked = true;
                    continue;
                }
            };
            drop(waiter.reply.send(Ok(Decided { decision, replicas: replicas.clone() })));
        }
        self.requeue(deferred);
        newly_blocked
    }

    /// Fails the commands that need disk space, and gives the other commands a round of their own (R51). That round
    /// first asks the acceptors with full disks for their promises. So it does not build on a refused value that only
    /// an acceptor with free space has stored.
    pub fn note_full_disks(&mut self, error: &RequestError) {
        let is_full =
            |replica: &&ReplicaReport| replica.outcome == Outcome::Failed(Failure::Refused(Refusal::DiskFull));
        self.full_disks = error.replicas().iter().filter(is_full).map(|replica| replica.node).collect();
        self.fail_if(error, |waiter| waiter.command.needs_room());
    }

    /// Fails the commands that give way to another proposer ([`IfOvertaken::Fail`]). That includes the queued ones, so that
    /// they start no further contest.
    pub fn give_way(&mut self, error: &RequestError) {
        self.fill();
        self.fail_if(error, |waiter| waiter.if_overtaken == IfOvertaken::Fail);
    }

    pub fn fail_if(&mut self, error: &RequestError, fails: impl Fn(&Waiter) -> bool) {
        for Waiter { request, was_proposed, reply, .. } in self.waiters.extract_if(.., |waiter| fails(waiter)) {
            let (quorum, replicas) = (majority(&request.ring, &self.key), error.replicas().to_vec());
            let unknown = RequestError::WriteOutcomeUnknown { quorum, acknowledged: tally(&replicas), replicas };
            drop(reply.send(Err(if was_proposed { unknown } else { error.clone() })));
        }
    }

    /// Returns deferred programs to the queue. Commands that need no output go first, because their senders would
    /// otherwise time out and try a second proposer.
    fn requeue(&self, deferred: Vec<Waiter>) {
        if !deferred.is_empty()
            && let Some(queue) = lock(&self.queues).get_mut(&self.key)
        {
            deferred.into_iter().rev().for_each(|waiter| queue.waiters.push_front(waiter));
            queue.waiters.make_contiguous().sort_by_key(|waiter| needs_output(&waiter.command));
        }
    }

    /// Waits until a round is worth trying, and moves the first parked commands into it. Half of the batch stays free for
    /// new commands, which may remove the obstacle.
    async fn unpark(&mut self) {
        while let Some(until) = self.answer_overdue()
            && let Some(arrival) = self.next_arrival()
        {
            drop(tokio::time::timeout_at(until.into(), arrival).await);
        }
        self.parked.sort_by_key(|(waiter, _)| (waiter.command.turn(), waiter.parked_until));
        let first = self.parked.drain(..self.parked.len().min(MAX_BATCH / 2));
        self.waiters.extend(first.map(|(waiter, _)| waiter));
    }

    /// Answers the parked commands whose wait has expired. Returns the time at which the next wait expires.
    fn answer_overdue(&mut self) -> Option<Instant> {
        let now = Some(Instant::now());
        for (waiter, obstacle) in self.parked.extract_if(.., |(waiter, _)| waiter.parked_until <= now) {
            let decision = Decision::Blocked { obstacle: Box::new(obstacle), was_proposed: waiter.was_proposed };
            drop(waiter.reply.send(Ok(Decided { decision, replicas: Vec::new() })));
        }
        self.parked.iter().filter_map(|(waiter, _)| waiter.parked_until).min()
    }

    /// None if there is no need to wait.
    fn next_arrival(&self) -> Option<oneshot::Receiver<()>> {
        let mut queues = lock(&self.queues);
        let queue = queues.get_mut(&self.key).filter(|queue| self.is_blocked && queue.waiters.is_empty())?;
        let (wake, arrival) = oneshot::channel();
        queue.idle_batch = Some(wake);
        Some(arrival)
    }
}

impl Drop for Batch {
    /// A round that panics must not leave a queue that nobody serves.
    fn drop(&mut self) {
        if !self.waiters.is_empty() || !self.parked.is_empty() {
            lock(&self.queues).remove(&self.key);
        }
    }
}

/// How long a command stays parked, if the farthest region is this far away. An intent lasts up to six such trips,
/// because any region may decide its transaction. A command loses its turn unless it is still parked when the intent ends.
/// A retry is parked for only three trips, because its sender would otherwise give up and start a second proposer.
pub(super) fn time_parked(command: &Command, trip: Duration) -> Duration {
    MAX_PARKED + trip * if is_retry(command) { 3 } else { 6 }
}

/// A command stops waiting this long before its deadline, so that a transaction can still withdraw its commit.
pub(super) fn time_to_withdraw(trip: Duration) -> Duration {
    2 * MAX_PARKED + 4 * trip
}

pub(super) fn needs_output(command: &Command) -> bool {
    matches!(command.as_write().map(|write| &write.change), Some(Change::Run(program)) if program.needs_output)
}
