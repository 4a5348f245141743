//! Groups requests by the node that they try next, sends them in batches, and passes each result to its request.
//!
//! The requests of a failed call get the same time and the same jitter. So they take the same steps, and their retries
//! are batches again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures::channel::mpsc::UnboundedReceiver;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use starling_core::layout::Layout;
use starling_core::name::BucketName;
use starling_core::token::Partition;
use starling_proto::bulk::{MAX_BULK_BYTES, MAX_BULK_KEYS};
use tokio::time::sleep_until;

use super::call::{Attempts, Batch, BulkRequest};
use super::entry::Entry;
use super::window::Window;
use crate::attempt::AttemptError;
use crate::connection::lock;
use crate::retry::{RetryBudget, Step};
use crate::router::Router;

/// Pausing requests refresh the map of the cluster at most this often.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

type Entries<Q> = Vec<Box<Entry<Q>>>;

pub(super) struct Queues<Q: BulkRequest> {
    submitted: UnboundedReceiver<Box<Entry<Q>>>,
    /// No lane is empty. Requests stay in a lane only while an overloaded cluster has no room for them.
    lanes: Vec<Lane<Q>>,
    /// The number of requests that wait for the answer of each node.
    sent: BTreeMap<String, usize>,
    events: FuturesUnordered<BoxFuture<'static, Event<Q>>>,
    /// When the next [`Event::Deadline`] is due.
    alarm: Option<Instant>,
    refreshed: Option<Instant>,
}

/// Unsent requests that can share a call to one node, ascending by deadline.
struct Lane<Q: BulkRequest> {
    address: String,
    entries: VecDeque<Box<Entry<Q>>>,
}

enum Event<Q: BulkRequest> {
    Attempted(Batch<Q>, Attempts<Q::Reply>),
    PauseOver(Entries<Q>),
    /// The deadline of an unsent request may have passed.
    Deadline,
}

/// The candidates for each partition of one bucket. Ranking them again for each key would cost more than sending the key.
struct Routes {
    router: Arc<Router>,
    bucket: BucketName,
    layout: Arc<Layout>,
    candidates: BTreeMap<Partition, Vec<String>>,
}

impl<Q: BulkRequest> Queues<Q> {
    pub fn new(submitted: UnboundedReceiver<Box<Entry<Q>>>) -> Queues<Q> {
        let (lanes, sent, events) = Default::default();
        Queues { submitted, lanes, sent, events, alarm: None, refreshed: None }
    }

    pub fn poll(&mut self, cx: &mut Context<'_>, window: &mut Window, in_flight: usize) {
        self.route_submitted(cx);
        loop {
            for lane in std::mem::take(&mut self.lanes) {
                self.send(lane, window, in_flight);
            }
            let Poll::Ready(Some(event)) = self.events.poll_next_unpin(cx) else { return };
            match event {
                Event::Attempted(batch, attempts) => self.finish(batch, attempts, window),
                Event::PauseOver(mut entries) => {
                    entries.iter_mut().for_each(|entry| entry.resume());
                    self.advance(entries);
                }
                Event::Deadline => self.alarm = None,
            }
        }
    }

    fn route_submitted(&mut self, cx: &mut Context<'_>) {
        let mut known: Option<Routes> = None;
        while let Poll::Ready(Some(mut entry)) = self.submitted.poll_next_unpin(cx) {
            let (router, key) = (&entry.client.router, entry.request.key());
            lock(&router.budget).deposit();
            known.take_if(|routes| !Arc::ptr_eq(&routes.router, router) || routes.bucket != *key.bucket());
            let routes = known.get_or_insert_with(|| Routes {
                router: Arc::clone(router),
                bucket: key.bucket().clone(),
                layout: router.layout(),
                candidates: BTreeMap::new(),
            });
            let nodes = routes.candidates.entry(routes.layout.partition_of(key)).or_insert_with(|| entry.candidates());
            if nodes.len() == 1 {
                // There is no other node to try.
                entry.patience = entry.timeout;
            }
            self.enqueue(nodes.first().expect("a layout has a member"), entry);
        }
    }

    fn enqueue(&mut self, address: &str, entry: Box<Entry<Q>>) {
        match self.lanes.iter_mut().find(|lane| lane.address == address && lane.entries[0].can_join(&entry)) {
            Some(Lane { entries, .. }) if entries[entries.len() - 1].deadline <= entry.deadline => {
                entries.push_back(entry);
            }
            Some(Lane { entries, .. }) => {
                entries.insert(entries.partition_point(|other| other.deadline <= entry.deadline), entry);
            }
            None => self.lanes.push(Lane { address: address.to_owned(), entries: VecDeque::from([entry]) }),
        }
    }

    /// Sends as much of a lane as its node may get, and keeps the rest.
    fn send(&mut self, mut lane: Lane<Q>, window: &mut Window, in_flight: usize) {
        let now = Instant::now();
        let connection = lane.entries[0].client.router.pool.established(&lane.address);
        let lacks_bulk = connection.is_some_and(|open| open.lacks_bulk.load(Ordering::Relaxed));
        if lacks_bulk {
            window.limit_to_single_calls();
        }
        self.expire(&mut lane, window, now);
        while let Some(deadline) = lane.entries.front().map(|first| first.deadline) {
            let sent = self.sent.entry(lane.address.clone()).or_default();
            let room = window.per_node().saturating_sub(*sent);
            if room == 0 {
                self.wake_at(deadline);
                self.lanes.push(lane);
                return;
            }
            let entries = lane.take_batch(if lacks_bulk { 1 } else { room }, now);
            *sent += entries.len();
            let load = in_flight.min(window.limit());
            let batch = Batch { address: lane.address.clone(), entries, began: now, load };
            self.events.push(Box::pin(async move {
                let attempts = batch.attempt().await;
                Event::Attempted(batch, attempts)
            }));
        }
    }

    /// Fails the unsent requests whose deadline has passed.
    fn expire(&mut self, lane: &mut Lane<Q>, window: &Window, now: Instant) {
        let late = lane.entries.partition_point(|entry| entry.deadline <= now);
        if late == 0 {
            return;
        }
        let mut entries: Entries<Q> = lane.entries.drain(..late).collect();
        for entry in &mut entries {
            let error = match window.overloaded() {
                Some(retry_after) => AttemptError::Overloaded { retry_after },
                None => AttemptError::NotDone("was not tried before the deadline".to_owned()),
            };
            entry.failed(&lane.address, now, error, RetryBudget::ONE_RETRY);
        }
        self.advance(entries);
    }

    fn wake_at(&mut self, deadline: Instant) {
        if self.alarm.is_none_or(|alarm| deadline < alarm) {
            self.alarm = Some(deadline);
            self.events.push(sleep_until(deadline.into()).map(|()| Event::Deadline).boxed());
        }
    }

    fn finish(&mut self, batch: Batch<Q>, attempts: Attempts<Q::Reply>, window: &mut Window) {
        if let Some(signal) = batch.signal(&attempts, Instant::now()) {
            window.note(signal, batch.load);
        }
        let reply_bytes: usize = attempts.iter().flatten().map(Q::bytes_of).sum();
        if reply_bytes > 0 {
            window.note_reply_bytes(reply_bytes / attempts.len());
        }
        let Batch { address, entries, began, .. } = batch;
        *self.sent.get_mut(&address).expect("the batch was counted when it was sent") -= entries.len();
        let allowance = allowance(&address, &entries, &attempts);
        let (is_partial, mut entries, mut failed) = (!attempts.is_empty(), entries.into_iter(), Vec::new());
        for (attempt, mut entry) in attempts.into_iter().zip(&mut entries) {
            match attempt {
                Ok(reply) => entry.succeed(reply, &address),
                Err(error) => {
                    entry.failed(&address, began, error, allowance.clone());
                    failed.push(entry);
                }
            }
        }
        for mut unanswered in entries {
            if is_partial {
                unanswered.defer();
            }
            self.enqueue(&address, unanswered);
        }
        self.advance(failed);
    }

    /// Takes the next step of requests that have failed or paused.
    fn advance(&mut self, entries: Entries<Q>) {
        let (now, jitter) = (Instant::now(), rand::random_range(0.5..1.5));
        let mut pauses: BTreeMap<(Instant, bool), Entries<Q>> = BTreeMap::new();
        for mut entry in entries {
            match entry.next(now, jitter) {
                Step::Try { address, .. } => self.enqueue(&address, entry),
                Step::Pause { until, refresh } => pauses.entry((until, refresh)).or_default().push(entry),
                Step::GiveUp(error) => entry.fail(error),
            }
        }
        for ((until, refresh), entries) in pauses {
            let refresh = refresh && self.refreshed.is_none_or(|then| now >= then + REFRESH_INTERVAL);
            if refresh {
                self.refreshed = Some(now);
            }
            self.events.push(Box::pin(async move {
                if refresh {
                    entries[0].client.router.refresh_map(entries[0].deadline).await;
                }
                sleep_until(until.into()).await;
                Event::PauseOver(entries)
            }));
        }
    }
}

impl<Q: BulkRequest> Lane<Q> {
    /// Takes at least one request, and at most `most`. A long lane is split evenly.
    fn take_batch(&mut self, most: usize, now: Instant) -> Entries<Q> {
        let calls = self.entries.len().div_ceil(MAX_BULK_KEYS);
        let most = most.min(self.entries.len().div_ceil(calls));
        // A call ends at its earliest deadline, so a request with much more time goes into another call.
        let earliest = self.entries[0].deadline;
        let latest = earliest + earliest.saturating_duration_since(now) / 4;
        let mut bytes = 0;
        let fitting = self.entries.iter().take(most).take_while(|entry| {
            bytes += entry.request.bytes();
            bytes <= MAX_BULK_BYTES && entry.deadline <= latest
        });
        let count = fitting.count().max(1);
        self.entries.drain(..count).collect()
    }
}

/// Pays for the retries after a call. The call costs one retry, however many requests it had. A retry after overload is
/// free, because the window shrinks instead.
fn allowance<Q: BulkRequest>(address: &str, entries: &[Box<Entry<Q>>], attempts: &Attempts<Q::Reply>) -> RetryBudget {
    let is_charged = |entry: &Entry<Q>, error: &AttemptError| match error {
        AttemptError::Overloaded { .. } | AttemptError::Final(_) => false,
        AttemptError::NotServing(_) => entry.ends_round_at(address),
        error => error.is_costly(),
    };
    let mut outcomes = entries.iter().zip(attempts);
    match outcomes.any(|(entry, attempt)| attempt.as_ref().is_err_and(|error| is_charged(entry, error))) {
        true => lock(&entries[0].client.router.budget).split_off_one(),
        false => RetryBudget::ONE_RETRY,
    }
}
