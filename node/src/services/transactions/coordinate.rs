//! Drives a [`Coordination`] until it has an answer, and then cleans up in the background.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::OptionFuture;
use starling_core::codec;
use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::quorum::Tally;
use starling_core::report::Refusal;
use starling_core::strict::{Attempt, Register};
use starling_core::transaction::{Answer, AttemptId, Coordination, Ending, Reply, Transaction};
use starling_proto::control::NodeStanding;
use starling_proto::data::{Effect, RequestError};
use starling_proto::strict::REQUEST_FORGOTTEN;
use starling_proto::transaction::{TransactOutcome, TransactRequest};
use tokio::sync::oneshot;

use super::Transactions;
use crate::services::coordinator::{Absence, Request, is_refused_for, key_busy, majority, without_read_results};
use crate::support::admission::Admitted;

/// An attempt that prepares in order waits about 80 ms at each abandoned intent. So if more keys than this are blocked, the
/// coordinator first looks for abandoned intents on all of them at once.
const MAX_SERIAL_RECOVERIES: usize = 2;
/// The timeout for a read of the home that runs in parallel with the first prepares. It is short, because the transaction
/// holds its keys meanwhile.
const PARALLEL_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How a request has ended, if its home has a verdict.
pub(crate) enum Conclusion {
    Outcome(TransactOutcome),
    /// A repetition has found a commit that is older than the last restore of one of its buckets.
    CommittedBeforeRestore,
}

impl Transactions {
    /// Carries out a client's transaction. Each `user` has separate names. Call [`Transactions::authorize`] first.
    ///
    /// # Errors
    /// Unless the error says that the outcome is unknown, this call has changed nothing.
    pub async fn transact(
        self: &Arc<Self>,
        mut request: Request,
        user: Option<&str>,
        asked: TransactRequest,
    ) -> Result<TransactOutcome, RequestError> {
        self.coordinator.learn_settings(&mut request, || codec::encode(&asked).len()).await;
        let id = asked.request_id;
        let sent_as = if asked.first_attempt || id.date().is_none() { Attempt::First } else { Attempt::Retry };
        let is_named = asked.name.is_some();
        let dated = self.check_date(&asked);
        let transaction = self.validate(&request, user, asked)?;
        let Err(misdated) = dated else {
            return match self.run(request, transaction, id, sent_as).await? {
                Conclusion::Outcome(outcome) => Ok(outcome),
                Conclusion::CommittedBeforeRestore => Err(committed_before_restore()),
            };
        };
        // The verdict of a named transaction is valid even if the request is too old.
        let answer = if is_named { self.read_verdict(&request, &transaction).await? } else { None };
        match answer {
            Some(Answer::Committed { repeated }) => Ok(TransactOutcome::Committed { repeated }),
            Some(Answer::CommittedBeforeRestore) => Err(committed_before_restore()),
            Some(Answer::Failed(failure)) => Ok(TransactOutcome::Failed(failure)),
            Some(Answer::NameInUse { has_committed }) => Ok(TransactOutcome::NameInUse { has_committed }),
            Some(_) | None => Err(misdated),
        }
    }

    /// [`Transactions::transact`] for a transaction that is already validated.
    pub(crate) async fn run(
        self: &Arc<Self>,
        request: Request,
        transaction: Transaction,
        id: RequestId,
        sent_as: Attempt,
    ) -> Result<Conclusion, RequestError> {
        // If the home does not answer a commit, the intents block their keys until the home returns. A named transaction's
        // home is unrelated to its keys, so it is always read: a node that has just failed still looks alive.
        let home = transaction.home();
        if !self.coordinator.has_responsive_majority(&request, home)
            || (transaction.is_named() && self.coordinator.trip_to_majority(&request, home).is_zero())
        {
            self.read_home(&request, home).boxed().await?;
        }
        let (admitted, quorum) =
            (self.admission.admit(transaction.size())?, majority(&request.ring, transaction.home()));
        let last_restore = transaction.last_restore(&self.cluster.store.settings());
        let coordination = Coordination::write(transaction, id, sent_as, self.cluster.id(), self.first_attempt())
            .after_restore(last_restore);
        let question = coordination.question_for_home();
        let (mut answer, error) = self.coordinate(request.clone(), coordination, admitted).await;
        if let Some(question) = question.filter(|_| answer == Answer::NothingDone)
            && let Ok(reply) = self.coordinator.take_step(&request, question).await
        {
            answer = Answer::of_earlier_request(&reply, last_restore).unwrap_or(answer);
        }
        match (answer, error) {
            (Answer::Committed { repeated }, _) => {
                self.counters.transactions_committed.add(u64::from(!repeated));
                Ok(Conclusion::Outcome(TransactOutcome::Committed { repeated }))
            }
            (Answer::CommittedBeforeRestore, _) => Ok(Conclusion::CommittedBeforeRestore),
            (Answer::Failed(failure), _) => {
                self.counters.transactions_failed.add(1);
                Ok(Conclusion::Outcome(TransactOutcome::Failed(failure)))
            }
            (Answer::NameInUse { has_committed }, _) => {
                Ok(Conclusion::Outcome(TransactOutcome::NameInUse { has_committed }))
            }
            (Answer::Refused(refused), _) => Err(self.coordinator.claim_error(refused, id)),
            (Answer::NothingDone | Answer::Values(_), error) => Err(nothing_done(error)),
            (Answer::Unknown, unknown @ RequestError::WriteOutcomeUnknown { .. }) => Err(unknown),
            (Answer::Unknown, error) => Err(RequestError::WriteOutcomeUnknown {
                quorum,
                acknowledged: Tally::default(),
                replicas: without_read_results(error).replicas().to_vec(),
            }),
        }
    }

    /// The answer for a named transaction, if one of its homes has a verdict.
    async fn read_verdict(&self, request: &Request, transaction: &Transaction) -> Result<Option<Answer>, RequestError> {
        let last_restore = transaction.last_restore(&self.cluster.store.settings());
        for home in [transaction.home()].into_iter().chain(transaction.other_home()) {
            let home = self.read_home(request, home).await?;
            if let Some(verdict) = Register::named_verdict(&home, transaction.digest()) {
                return Ok(Answer::of_earlier_request(&verdict, last_restore));
            }
        }
        Ok(None)
    }

    /// The ending of a request whose name another member has decided in its other home.
    async fn read_other_home(
        &self,
        request: &Request,
        coordination: &Coordination,
    ) -> Result<Option<Ending>, RequestError> {
        let Some(home) = coordination.home_to_read() else { return Ok(None) };
        let home = self.read_home(request, home).boxed().await?;
        Ok(coordination.after_other_home(&home, self.cluster.expiry_time().now))
    }

    async fn read_home(&self, request: &Request, home: &ObjectKey) -> Result<Object, RequestError> {
        let read = self.coordinator.read_chosen(request, home, Absence::Unfenced).await;
        read.map(|(home, _)| home).map_err(|error| nothing_done(without_read_results(error)))
    }

    async fn read_home_briefly(&self, request: &Request, home: &ObjectKey) -> Result<Object, RequestError> {
        let deadline = request.deadline.min(Instant::now() + PARALLEL_READ_TIMEOUT);
        self.read_home(&Request { deadline, ..request.clone() }, home).await
    }

    pub(super) fn first_attempt(&self) -> AttemptId {
        AttemptId { date: self.cluster.expiry_time().now, nonce: rand::random() }
    }

    /// Returns the answer, and the error to report if the coordinator has given up. If the caller stops waiting, the
    /// work continues until it is blocked, and then releases its keys. Other requests would otherwise have to abort it.
    pub(super) async fn coordinate(
        self: &Arc<Self>,
        request: Request,
        coordination: Coordination,
        admitted: Admitted,
    ) -> (Answer, RequestError) {
        let (this, (reply, answered)) = (Arc::clone(self), oneshot::channel());
        let work = async move {
            let (Ending { answer, cleanup }, error) =
                this.run_attempts(&request, coordination, || reply.is_closed()).await;
            drop(reply.send((answer, error)));
            let request = Request { deadline: Instant::now() + this.cluster.config.request_timeout, ..request };
            if let Some(cleanup) = cleanup
                && let Err(error) = this.coordinator.clean_up(&request, cleanup).await
            {
                tracing::debug!(%error, "a sweeper has to finish a transaction");
            }
            drop(admitted);
        };
        let answer = self.cluster.tasks.run_until_answered(work.boxed(), answered).await;
        answer.unwrap_or((Answer::Unknown, RequestError::Refused(Refusal::Stopping)))
    }

    async fn run_attempts(
        &self,
        request: &Request,
        mut coordination: Coordination,
        has_caller_left: impl Fn() -> bool + Sync,
    ) -> (Ending, RequestError) {
        let mut reads_home = false;
        if !self.coordinator.trip_to_majority(request, coordination.home()).is_zero() {
            coordination = coordination.in_stretches();
            // Across regions, the home is read in parallel with the first prepares, because an earlier read costs a trip.
            reads_home = coordination.is_named();
        }
        let mut running = self.coordinator.note_running(coordination.attempt());
        let (mut error, mut failures, mut is_out_of_time) = (RequestError::Refused(Refusal::DeadlinePassed), 0, false);
        while !request.time_left().is_zero() && (!is_out_of_time || coordination.is_in_doubt()) {
            // The members cannot ask a node that has left whether its attempt is running, so they abort each attempt that
            // is in their way. The client still has time to try a member.
            if !coordination.is_in_doubt()
                && self.cluster.standing() == NodeStanding::Left
                && let Err(has_left) = self.cluster.serving_ring()
            {
                return (coordination.give_up_unsent(), has_left.into());
            }
            match self.read_other_home(request, &coordination).await {
                Ok(None) => {}
                Ok(Some(ending)) => return (ending, error),
                Err(unread) => return (coordination.give_up_unsent(), unread),
            }
            let calls = coordination.calls();
            let may_wait = calls.last().is_some_and(|call| call.may_wait);
            let all_wait = calls.iter().all(|call| call.may_wait);
            // The copy of a hedged request would keep its place in the key's queue, and delay all requests behind it.
            let is_wanted = || coordination.is_in_doubt() || !has_caller_left();
            let read =
                std::mem::take(&mut reads_home).then(|| self.read_home_briefly(request, coordination.home()).boxed());
            let (results, home) =
                tokio::join!(self.coordinator.take_steps(request, calls, &is_wanted), OptionFuture::from(read));
            if let Some(Err(error)) = home {
                return (coordination.give_up(), error);
            }
            let blocked = results.iter().filter(|result| matches!(result, Ok(Reply::Blocked(_)))).count();
            if let Some(failure) = results.iter().find_map(|result| result.as_ref().err()) {
                (error, failures) = (failure.clone(), failures + 1);
                let is_unknown = matches!(error, RequestError::WriteOutcomeUnknown { .. });
                if let Some(ending) = coordination.after_failure(failures, is_unknown) {
                    return (ending, error);
                }
            } else if may_wait && blocked == 1 && matches!(results[..], [.., Ok(Reply::Blocked(_))]) {
                (error, is_out_of_time) = (key_busy(), true);
            }
            let replies: Vec<_> = results.into_iter().map(Result::ok).collect();
            if blocked > MAX_SERIAL_RECOVERIES {
                let obstacles = coordination.obstacles_in(&replies);
                self.coordinator.remove_all_abandoned(request, obstacles, all_wait).boxed().await;
            }
            if let Some(ending) = coordination.advance(replies, self.cluster.expiry_time().now) {
                return (ending, error);
            }
            if coordination.attempt() != running.attempt {
                self.counters.transaction_restarts.add(1);
                running = self.coordinator.note_running(coordination.attempt());
            }
        }
        (coordination.give_up_unsent(), error)
    }
}

/// The error for a transaction that has not committed, although the outcome of one of its steps may be unknown.
pub(super) fn nothing_done(error: RequestError) -> RequestError {
    match error {
        error if is_refused_for(&error, Refusal::DiskFull) => RequestError::Refused(Refusal::DiskFull),
        RequestError::WriteOutcomeUnknown { quorum, acknowledged, replicas } => {
            RequestError::ReadQuorumNotMet { quorum, counted: acknowledged, replicas }
        }
        error => error,
    }
}

/// Like a forgotten request, the commit may be in effect or not, and no retry can tell.
fn committed_before_restore() -> RequestError {
    let message = "this transaction committed before a restore, which may have undone its writes, and this repetition has \
                   written nothing: read the keys, and send a new transaction under a new name or id if the writes are gone";
    RequestError::other(REQUEST_FORGOTTEN, Effect::OutcomeUnknown, message.to_owned())
}
