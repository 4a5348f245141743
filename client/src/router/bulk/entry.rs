//! One request on its way through bulk calls. It has the deadline and the retries of a single request.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::channel::oneshot;
use starling_proto::deadline_in;

use super::call::BulkRequest;
use crate::attempt::AttemptError;
use crate::client::Client;
use crate::error::Error;
use crate::retry::{Access, Retry, RetryBudget, Step};
use crate::router::{Reply, Target, long_patience};

type Answer<T> = Result<Reply<T>, Error>;

pub(super) struct Entry<Q: BulkRequest> {
    pub request: Q,
    pub client: Client,
    pub deadline: Instant,
    /// How long the next attempt would wait if it were a single call.
    pub patience: Duration,
    /// See [`Step::Try`].
    pub live_since: Option<Instant>,
    pub timeout: Duration,
    /// None until an attempt fails, because most requests never need this state.
    retrying: Option<Box<Retrying>>,
    answer: oneshot::Sender<Answer<Q::Reply>>,
}

struct Retrying {
    retry: Retry,
    /// What the failed call has paid for the next attempt of all its requests.
    allowance: RetryBudget,
}

impl<Q: BulkRequest> Entry<Q> {
    /// The deadline starts now.
    pub fn new(
        mut client: Client,
        request: Q,
        timeout: Duration,
    ) -> (Box<Entry<Q>>, oneshot::Receiver<Answer<Q::Reply>>) {
        if request.waits_for_regions() {
            client.patience = long_patience(client.patience, timeout);
        }
        let (answer, answered) = oneshot::channel();
        let (deadline, patience) = (deadline_in(timeout), client.patience);
        let entry = Entry { request, client, deadline, patience, live_since: None, timeout, retrying: None, answer };
        (Box::new(entry), answered)
    }

    /// Whether both requests fit into one call to a node. A node checks the permissions for a call as a whole. It
    /// also answers a call as a whole, so one request that waits for a silent replica would delay all the others.
    pub fn can_join(&self, other: &Entry<Q>) -> bool {
        Arc::ptr_eq(&self.client.router, &other.client.router)
            && self.request.key().bucket() == other.request.key().bucket()
            && self.client.trace == other.client.trace
            && self.request.has_same_needs(&other.request)
    }

    /// The nodes for a round, the best one first.
    pub fn candidates(&self) -> Vec<String> {
        self.client.router.candidates(&Target::FirstPrimary(self.request.key().clone()))
    }

    /// Restarts the deadline, because a node had no room in its reply for this request. That is no attempt, just as the
    /// wait for room in the window is none.
    pub fn defer(&mut self) {
        if self.retrying.is_none() {
            self.deadline = deadline_in(self.timeout);
        }
    }

    /// Whether `address` is the last node of the current round.
    pub fn ends_round_at(&self, address: &str) -> bool {
        match &self.retrying {
            Some(retrying) => retrying.retry.untried().next().is_none(),
            None => self.candidates().iter().all(|candidate| candidate == address),
        }
    }

    /// Records the failure of the attempt that began at `began`.
    pub fn failed(&mut self, address: &str, began: Instant, error: AttemptError, allowance: RetryBudget) {
        if self.request.is_dated_strict_write() && !matches!(error, AttemptError::Unreachable(_)) {
            self.request.mark_repeated();
        }
        if error.may_have_written() {
            self.request.mark_retry();
        }
        let mut retry = match self.retrying.take() {
            Some(retrying) => retrying.retry,
            None => {
                let access = if self.request.is_dated_strict_write() { Access::StrictWrite } else { Q::ACCESS };
                let mut retry = Retry::new(access, self.deadline, self.client.patience);
                retry.begin_round_with(address, began, self.candidates());
                retry
            }
        };
        self.client.router.note_failure(&mut retry, &Target::AnyNode, address.to_owned(), error);
        self.retrying = Some(Box::new(Retrying { retry, allowance }));
    }

    /// Begins another round, after a pause.
    pub fn resume(&mut self) {
        let candidates = self.candidates();
        self.retrying().retry.begin_round(candidates);
    }

    /// The step after a failure or a pause.
    pub fn next(&mut self, now: Instant, jitter: f64) -> Step {
        let Retrying { retry, allowance } = self.retrying();
        let step = retry.next(now, jitter, allowance);
        if let Step::Try { live_since, until, .. } = &step {
            (self.live_since, self.patience) = (*live_since, until.saturating_duration_since(now));
        }
        step
    }

    pub fn succeed(self, answer: Q::Reply, via: &str) {
        if let Some(retrying) = &self.retrying {
            self.client.router.avoid_cut_off_nodes(&retrying.retry, via);
        }
        let uncertain = self.retrying.map_or(0, |retrying| retrying.retry.uncertain());
        drop(self.answer.send(Ok(Reply { answer, via: via.to_owned(), uncertain })));
    }

    pub fn fail(self, error: Error) {
        drop(self.answer.send(Err(error)));
    }

    fn retrying(&mut self) -> &mut Retrying {
        self.retrying.as_mut().expect("an attempt has failed before")
    }
}
