//! Decides when a request is sent to another node, and when it fails. `router.rs` carries the decisions out.
//!
//! [`Retry`] is a state machine without side effects: it gets the addresses of the nodes and the result of each
//! attempt, and returns the next [`Step`]. The time, a random jitter and the retry budget are arguments.
//!
//! - **Rounds.** A request tries each node once, pauses, and starts another round. The pauses double.
//! - **Silent nodes.** A paused process keeps its connections open and says nothing, so each attempt has a timeout,
//!   called the patience. The patience doubles with each silent node, so that a cluster that is only slow is not
//!   flooded with retries.
//! - **Silent connections.** A firewall that drops one connection often drops the others too. So after an unanswered
//!   attempt, the next attempt is also sent over a new connection if the existing connection stays silent for a moment.
//! - **Missed quorums.** Another node would most likely ask the same replicas. So only one other node is tried, after a pause that
//!   gives the replicas time to recover. That node is on the other side of a possible network partition.
//! - **Too few primaries.** A node that is cut off refuses a write at once, so all other nodes are tried, for free. If all
//!   nodes that can be reached refuse, the request ends.
//! - **Limits.** All attempts share one deadline. Retries draw on a [`RetryBudget`] that requests pay into, so that
//!   retries cannot keep an overloaded cluster down. A retry after a refused connection is free: the attempt put no
//!   load on any node, and with half of the nodes down most requests need such a retry.
//! - **Denials.** A denied login or request ends the request. If only the login of an open connection has ended, the node
//!   is dialled once more, because the certificate may have been renewed. A node without a good certificate is passed over.
//! - **Outcome.** Once an attempt of a write may have been carried out, a later refusal does not mean that nothing was
//!   written. The error then says that the outcome is unknown. Only the verdict of a strict key stays definite.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use starling_core::backoff::Backoff;
use starling_core::fault::{self, Fault};
use starling_proto::data::TOO_FEW_PRIMARIES;

use crate::attempt::AttemptError;
use crate::error::{Attempt, ClientError, Error};
use crate::failover::Health;

/// The pauses between rounds of attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// How many other nodes are tried after a missed quorum. The first node may be cut off from its peers.
const QUORUM_RETRIES: usize = 1;

/// Whether a request can change data. It decides what an unanswered attempt means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    /// A write of a strict key, whose verdict covers all attempts.
    StrictWrite,
}

#[derive(Debug)]
pub(crate) enum Step {
    /// Send the request to this node, and wait for the answer until the given time.
    Try {
        address: String,
        /// A connection that has received nothing since this instant may be dead.
        live_since: Option<Instant>,
        until: Instant,
    },
    /// Wait until the given time, and begin another round. `refresh` is set if no node of this round was useful: nodes
    /// may have moved, so look up their addresses meanwhile.
    Pause {
        until: Instant,
        refresh: bool,
    },
    GiveUp(Error),
}

/// Limits the retries of a client, over all its requests. Each request pays for a fifth of a retry.
#[derive(Debug, Clone)]
pub(crate) struct RetryBudget(f64);

impl RetryBudget {
    pub const ONE_RETRY: RetryBudget = RetryBudget(1.0);
    /// Retries available before the first request.
    const RESERVE: f64 = 20.0;
    const PER_REQUEST: f64 = 0.2;
    const MAX: f64 = 200.0;

    pub fn new() -> RetryBudget {
        RetryBudget(RetryBudget::RESERVE)
    }

    pub fn deposit(&mut self) {
        self.0 = (self.0 + RetryBudget::PER_REQUEST).min(RetryBudget::MAX);
    }

    /// Moves one retry into a budget of its own. That budget is empty if this one is used up.
    pub fn split_off_one(&mut self) -> RetryBudget {
        if self.withdraw() { RetryBudget::ONE_RETRY } else { RetryBudget(0.0) }
    }

    pub fn has_retry(&self) -> bool {
        self.0 >= 1.0
    }

    /// Pays for a retry. False if the budget is used up.
    fn withdraw(&mut self) -> bool {
        let is_enough = self.has_retry();
        if is_enough {
            self.0 -= 1.0;
        }
        is_enough
    }
}

/// Why no further attempt is made.
#[derive(Clone, Copy)]
enum Limit {
    Deadline,
    Budget,
    /// All nodes report faults of their own.
    Faults,
    /// All nodes that can be reached lack primaries.
    Primaries,
}

impl Limit {
    /// The reason to report when a write ends at this limit after an unanswered attempt.
    fn reason(self) -> String {
        let no_retry = match self {
            Limit::Deadline => "there was no time for another",
            Limit::Budget => "too many recent requests failed to allow another",
            Limit::Faults => "all nodes report faults",
            Limit::Primaries => "too few primaries are up for another",
        };
        format!("an attempt was not answered, and {no_retry}")
    }
}

/// The state of one request.
pub(crate) struct Retry {
    access: Access,
    deadline: Instant,
    patience: Duration,
    backoff: Backoff,
    round: Round,
    tried: Vec<Attempt>,
    /// Attempts that may have been carried out although they did not succeed.
    uncertain: u32,
    /// The error of a missed quorum. It says more than the errors of later attempts.
    missed_quorum: Option<ClientError>,
    /// Nodes that missed a quorum.
    missed_by: Vec<String>,
    /// Replicas that the last node in `missed_by` could not reach.
    unreached: Vec<String>,
    fault: Option<Error>,
    /// Nodes that were dialled again, because the login of their connection had ended.
    dialled_again: Vec<String>,
    /// Set if the last node was only overloaded: the time after which it accepts requests again.
    overloaded: Option<Duration>,
    refused: Option<Error>,
    /// What the answers so far have shown about the region.
    health: Option<Health>,
    /// Whether the last attempt put load on a node. If so, the next attempt is charged to the retry budget.
    is_costly: bool,
    /// When the last attempt began.
    attempted: Option<Instant>,
    /// When the last attempt without an answer began.
    unanswered_since: Option<Instant>,
}

pub(crate) fn halfway(began: Instant, now: Instant) -> Instant {
    began + now.saturating_duration_since(began) / 2
}

/// One pass over all nodes.
#[derive(Default)]
struct Round {
    waiting: VecDeque<String>,
    /// There is no other node to try, so an attempt may wait until the deadline.
    single_node: bool,
    /// Another round may succeed.
    can_recover: bool,
    /// A node could not be reached. Another round may succeed, unless the other nodes lack primaries.
    has_unreachable_node: bool,
    lacks_primaries: bool,
    missed_quorum: bool,
    /// The time after which the first overloaded node accepts requests again.
    free_after: Option<Duration>,
}

impl Retry {
    /// `patience` is how long the first attempt waits for an answer.
    pub fn new(access: Access, deadline: Instant, patience: Duration) -> Retry {
        Retry {
            access,
            deadline,
            patience,
            backoff: BACKOFF,
            round: Round::default(),
            tried: Vec::new(),
            uncertain: 0,
            missed_quorum: None,
            missed_by: Vec::new(),
            unreached: Vec::new(),
            fault: None,
            dialled_again: Vec::new(),
            overloaded: None,
            refused: None,
            health: None,
            is_costly: false,
            attempted: None,
            unanswered_since: None,
        }
    }

    /// Begins a round over these nodes, which are in order of preference. After a missed quorum, the replicas that the
    /// coordinator could not reach come first, and coordinators that missed the quorum come last. In a network
    /// partition, the other side may succeed.
    pub fn begin_round(&mut self, mut addresses: Vec<String>) {
        addresses.sort_by_key(|address| (self.missed_by.contains(address), !self.unreached.contains(address)));
        self.round = Round {
            single_node: addresses.len() == 1,
            // Without any node, wait for a layout that has one.
            can_recover: addresses.is_empty(),
            waiting: addresses.into(),
            ..Round::default()
        };
    }

    /// Begins the first round, whose first attempt was already sent to `first` at the time `began`.
    pub fn begin_round_with(&mut self, first: &str, began: Instant, addresses: Vec<String>) {
        self.begin_round(addresses);
        self.round.waiting.retain(|address| address != first);
        self.attempted = Some(began);
    }

    /// The next step. `jitter` is random, from 0.5 to 1.5.
    pub fn next(&mut self, now: Instant, jitter: f64, budget: &mut RetryBudget) -> Step {
        let mut step = if let Some(error) = self.refused.take() {
            Step::GiveUp(error)
        } else if let Some(address) = self.round.waiting.pop_front() {
            self.attempt(address, now, budget)
        } else {
            self.pause(now, jitter)
        };
        if let Step::GiveUp(error) = &mut step {
            error.health = self.health;
        }
        step
    }

    /// The number of attempts so far that may have been carried out although they did not succeed.
    pub fn uncertain(&self) -> u32 {
        self.uncertain
    }

    /// The nodes that have missed a quorum.
    pub fn missed_by(&self) -> &[String] {
        &self.missed_by
    }

    /// The nodes that this round has not tried yet, the best one first.
    pub fn untried(&self) -> impl Iterator<Item = &String> {
        self.round.waiting.iter().filter(|_| !fault::is_on(Fault::NeverRetry))
    }

    /// Takes the next node of this round, for an attempt beside the current one.
    pub fn take_next_node(&mut self) -> Option<String> {
        self.round.waiting.pop_front().filter(|_| !fault::is_on(Fault::NeverRetry))
    }

    /// Moves these nodes to the start of this round.
    pub fn try_first(&mut self, is_preferred: impl Fn(&str) -> bool) {
        self.round.waiting.make_contiguous().sort_by_key(|waiting| !is_preferred(waiting));
    }

    /// Moves a node to the end of this round, because it has already got a hedge.
    pub fn try_last(&mut self, address: &str) {
        self.round.waiting.make_contiguous().sort_by_key(|waiting| waiting == address);
    }

    /// Sends the next attempt to this node, although the round has tried it already.
    pub fn ask_again(&mut self, address: String) {
        self.round.waiting.push_front(address);
    }

    /// Sends the next attempt to this seed, in place of the unreachable member that has just failed. This retry is free,
    /// unless a node may still be working on the request.
    pub fn fall_back_to(&mut self, seed: String) {
        if self.round.missed_quorum {
            return;
        }
        self.is_costly &= self.uncertain > 0;
        self.round.waiting.retain(|address| *address != seed);
        self.round.waiting.push_front(seed);
    }

    /// Records an attempt whose answer is no longer needed.
    pub fn abandon_attempt(&mut self) {
        self.uncertain += 1;
    }

    /// Records a failed attempt.
    pub fn failed(&mut self, address: String, error: AttemptError) {
        self.overloaded = None;
        self.is_costly = error.is_costly();
        match error {
            AttemptError::Unreachable(reason) => {
                self.round.has_unreachable_node = true;
                self.tried.push(Attempt { address, reason });
            }
            AttemptError::NotDone(reason) => self.can_retry(address, reason),
            AttemptError::TooFewPrimaries(reason) => self.lack_primaries(Attempt { address, reason }),
            AttemptError::NotServing(reason) => {
                // Only the next node of this round is free, so the budget still limits the rounds.
                self.is_costly = self.round.waiting.is_empty();
                self.can_retry(address, reason);
            }
            AttemptError::Overloaded { retry_after } => {
                self.health = Some(Health::Serving);
                self.overloaded = Some(retry_after);
                self.round.free_after = Some(self.round.free_after.map_or(retry_after, |other| other.min(retry_after)));
                self.can_retry(address, "is overloaded".to_owned());
            }
            AttemptError::Unknown(reason) => {
                self.uncertain += 1;
                self.unanswered_since = self.attempted;
                self.patience *= 2;
                self.can_retry(address, reason);
            }
            AttemptError::Fault(error) => self.note_fault(address, error),
            AttemptError::Insecure(error) => self.note_fault(address, error.into()),
            AttemptError::MissedQuorum { error, unreached } => {
                self.health = self.health.or(Some(Health::MissedQuorum));
                self.unreached = unreached;
                self.miss_quorum(address, error);
            }
            AttemptError::LoginEnded(_) if !self.dialled_again.contains(&address) => {
                self.dialled_again.push(address.clone());
                self.round.waiting.push_front(address);
            }
            AttemptError::LoginEnded(error) => self.refuse(error.into()),
            AttemptError::Final(error) => {
                self.uncertain += u32::from(error.may_have_written());
                self.refuse(error);
            }
        }
    }

    fn attempt(&mut self, address: String, now: Instant, budget: &mut RetryBudget) -> Step {
        if now >= self.deadline {
            return Step::GiveUp(self.give_up(Limit::Deadline));
        }
        let is_retry = !self.tried.is_empty();
        if is_retry && ((self.is_costly && !budget.withdraw()) || fault::is_on(Fault::NeverRetry)) {
            return Step::GiveUp(self.give_up(Limit::Budget));
        }
        let until = if self.round.single_node { self.deadline } else { self.deadline.min(now + self.patience) };
        self.attempted = Some(now);
        // The connections may have died soon after the unanswered attempt began.
        let live_since = self.unanswered_since.map(|began| halfway(began, now));
        Step::Try { address, live_since, until }
    }

    fn pause(&mut self, now: Instant, jitter: f64) -> Step {
        if !self.round.can_recover && self.round.lacks_primaries {
            return Step::GiveUp(self.give_up(Limit::Primaries));
        }
        if !self.round.can_recover && !self.round.has_unreachable_node {
            return Step::GiveUp(self.give_up(Limit::Faults));
        }
        // Wait 1 to 2 times as long as the node asked, so that no client retries too early, and not all retry at once.
        let free = self.round.free_after.map(|after| after.mul_f64(jitter + 0.5));
        let until = now + self.backoff.pause().mul_f64(jitter).max(free.unwrap_or_default());
        if until >= self.deadline {
            return Step::GiveUp(self.give_up(Limit::Deadline));
        }
        self.backoff.advance();
        Step::Pause { until, refresh: !self.round.missed_quorum }
    }

    fn can_retry(&mut self, address: String, reason: String) {
        self.round.can_recover = true;
        self.tried.push(Attempt { address, reason });
    }

    fn note_fault(&mut self, address: String, error: Error) {
        self.tried.push(Attempt { address, reason: reason_of(error.details()) });
        self.fault = Some(error);
    }

    fn lack_primaries(&mut self, attempt: Attempt) {
        self.health = self.health.or(Some(Health::MissedQuorum));
        self.round.lacks_primaries = true;
        let details = ClientError::Unavailable { tried: vec![attempt.clone()] };
        self.fault = Some(Error::with_code(details, TOO_FEW_PRIMARIES.to_owned()));
        self.tried.push(attempt);
    }

    fn refuse(&mut self, error: Error) {
        self.health = Some(Health::Serving);
        self.refused = Some(self.outcome_of(error));
    }

    fn miss_quorum(&mut self, address: String, error: ClientError) {
        self.uncertain += u32::from(may_have_written(&error));
        self.missed_by.push(address.clone());
        self.can_retry(address, error.to_string());
        if self.missed_by.len() > QUORUM_RETRIES {
            self.refused = Some(self.outcome_of(error.into()));
            return;
        }
        self.missed_quorum = self.missed_quorum.take().filter(may_have_written).or(Some(error));
        self.round.missed_quorum = true;
        self.round.waiting.clear();
    }

    /// The final error after a refusal. If an earlier attempt of a write may have been carried out, the outcome is
    /// unknown despite the refusal.
    fn outcome_of(&mut self, error: Error) -> Error {
        match self.access {
            Access::StrictWrite if error.is_verdict() => error,
            Access::Write | Access::StrictWrite if self.uncertain > 0 && !error.may_have_written() => {
                let tried = std::mem::take(&mut self.tried);
                let reason = format!("an attempt was not answered, and its repetition was refused ({error})");
                let missed_quorum = self.missed_quorum.take().filter(may_have_written);
                missed_quorum.unwrap_or(ClientError::OutcomeUnknown { reason, tried }).into()
            }
            Access::Write | Access::StrictWrite | Access::Read => error,
        }
    }

    fn give_up(&mut self, limit: Limit) -> Error {
        if let Some(error) = self.missed_quorum.take() {
            return self.outcome_of(error.into());
        }
        let tried = std::mem::take(&mut self.tried);
        let error = match (self.uncertain > 0, limit, self.access, self.fault.take()) {
            (true, Limit::Deadline, ..) => ClientError::DeadlinePassed { tried },
            (true, _, Access::Write | Access::StrictWrite, _) => {
                ClientError::OutcomeUnknown { reason: limit.reason(), tried }
            }
            (_, _, _, Some(fault)) => return fault,
            (_, _, _, None) if let Some(retry_after) = self.overloaded => {
                ClientError::Overloaded { retry_after, tried }
            }
            (_, Limit::Budget, _, None) => ClientError::RetriesSpent { tried },
            (_, Limit::Deadline | Limit::Faults | Limit::Primaries, _, None) => ClientError::Unavailable { tried },
        };
        error.into()
    }
}

/// A missed write quorum may leave the write on some replicas. A missed read quorum leaves nothing, not even for a
/// delete without context, which reads first.
fn may_have_written(missed: &ClientError) -> bool {
    matches!(missed, ClientError::WriteQuorumNotMet { .. })
}

/// The error text without the address, which [`Attempt`] already has.
fn reason_of(error: &ClientError) -> String {
    match error {
        ClientError::Internal { reason, .. } => reason.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests;
