//! Hinted handoff (Dynamo, section 4.6): delivers the copies that this node holds for primaries that were down.
//!
//! For each target, page by page: offer the keys with their clocks, send the objects that the target lacks in batches, and tell
//! this node's store what the target has made durable. The store drops a hint, and finally the copy, only if the
//! confirmed clock covers the copy's current clock (R9, R10). Handoff can stop at any point: hints are durable, and a
//! lost confirmation is asked for again.
//!
//! Targets are served in parallel, so that a slow target does not delay the others. An unreachable target is tried
//! again later. An object that the target refuses is skipped for a while, so that it does not block the objects after
//! it. Objects use the bulk connection and the shared budget ([`crate::local_store::pacer`]).
//!
//! `retarget.rs` assigns hints to new primaries after a ring change.

mod retarget;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt, stream};
use starling_core::backoff::Backoff;
use starling_core::fault::{self, Fault};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::pacing::Urgency;
use starling_core::plural::plural;
use starling_core::report::{Failure, Refusal, Role};
use starling_core::ring::{Epoch, Ring};
use starling_proto::hello::Class;
use starling_proto::peer::{Offer, PeerClient, Store};
use starling_proto::repairs::RepairJob;
use starling_proto::trace::Trace;
use starling_storage::Hint;

use crate::cluster::Cluster;
use crate::cluster::link::{Link, peer_failure};
use crate::local_store::store_failure;
use crate::runtime::counters::Counters;
use crate::runtime::jobs::Job;
use crate::runtime::lock;
use crate::support::fence_retry::retry_with_new_fence;

/// Hints in one offer. Both sides read the objects of an offer, so it grows only while pages are delivered quickly.
const MIN_PAGE: usize = 128;
const MAX_PAGE: usize = 1024;
const QUICK_PAGE: Duration = Duration::from_millis(250);
/// The most objects that are sent together. Several nodes may deliver at once, and the target's requests need room in its
/// write queue too.
const BATCH: usize = 256;
/// One batch is sent while another batch is confirmed.
const PARALLEL_BATCHES: usize = 2;
/// Pause between two deliveries to a target. It grows after each failure.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
const BACKOFF: Backoff = Backoff::new(MIN_INTERVAL, Duration::from_secs(4));
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A refused or unanswered object is sent again after this long.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// An object of this size that gets no answer has probably timed out while it was sent.
const LARGE: usize = 1 << 20;
/// The hints of a target that is down stay in the backlog for this long, so that a short pause does not hide the trend.
const SHORT_OUTAGE: Duration = Duration::from_secs(30);
/// Skipped objects that are remembered.
const MAX_SKIPPED: usize = 10_000;

pub struct HintedHandoff {
    cluster: Arc<Cluster>,
    counters: Arc<Counters>,
    skipped: Mutex<Skipped>,
    /// Deliveries in progress, by target.
    deliveries: Mutex<BTreeMap<NodeId, Delivery>>,
}

struct Delivery {
    began: Instant,
    confirmed: u32,
}

impl Delivery {
    fn time_left(&self, hints: u64, now: Instant) -> Option<Duration> {
        let each = now.saturating_duration_since(self.began).checked_div(self.confirmed)?;
        Some(each.saturating_mul(u32::try_from(hints).unwrap_or(u32::MAX)))
    }
}

/// When a delivery waits for the rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RateLimitWait {
    BeforeSending,
    /// At a low rate, tombstone GC can outdate the fence during every wait between reading and sending.
    AfterSending,
}

impl RateLimitWait {
    /// One refusal by a fence is common at any rate.
    fn for_attempt(attempt: usize) -> RateLimitWait {
        if attempt <= 2 { RateLimitWait::BeforeSending } else { RateLimitWait::AfterSending }
    }
}

/// Objects that a target refused or did not answer for, with the time and the failure.
#[derive(Default)]
struct Skipped(BTreeMap<(NodeId, ObjectKey), (Instant, Failure)>);

impl Skipped {
    fn note(&mut self, target: NodeId, key: ObjectKey, now: Instant, failure: Failure) {
        if self.0.len() >= MAX_SKIPPED {
            // Forgetting a skipped object is harmless: it is only tried again sooner.
            self.0.pop_first();
        }
        self.0.insert((target, key), (now, failure));
    }

    fn is_recent(&self, target: NodeId, key: &ObjectKey, now: Instant) -> bool {
        self.0.get(&(target, key.clone())).is_some_and(|(at, _)| now.saturating_duration_since(*at) < RETRY_AFTER)
    }

    /// Forgets the objects that last failed more than twice [`RETRY_AFTER`] ago. Returns the first target for which objects
    /// are too large or damaged, and the number of those objects.
    fn lasting(&mut self, now: Instant) -> Option<(NodeId, usize)> {
        self.0.retain(|_, (at, _)| now.saturating_duration_since(*at) < 2 * RETRY_AFTER);
        let is_lasting = |failure: &Failure| matches!(failure, Failure::Refused(Refusal::TooLarge | Refusal::Damaged));
        let mut targets = self.0.iter().filter(|(_, (_, failure))| is_lasting(failure)).map(|((target, _), _)| *target);
        let first = targets.next()?;
        Some((first, 1 + targets.take_while(|target| *target == first).count()))
    }
}

/// When each target of hints was last seen alive.
#[derive(Default)]
struct ReachableTargets(BTreeMap<NodeId, Instant>);

impl ReachableTargets {
    /// The number of hints for the targets that were alive within [`SHORT_OUTAGE`]. Handoff cannot deliver the other hints.
    fn backlog(&mut self, hints: &BTreeMap<NodeId, u64>, is_alive: impl Fn(NodeId) -> bool, now: Instant) -> u64 {
        self.0.extend(hints.keys().filter(|target| is_alive(**target)).map(|target| (*target, now)));
        self.0.retain(|_, seen| now.saturating_duration_since(*seen) < SHORT_OUTAGE);
        self.0.keys().filter_map(|target| hints.get(target)).sum()
    }
}

impl HintedHandoff {
    pub fn new(cluster: Arc<Cluster>, counters: Arc<Counters>) -> Arc<HintedHandoff> {
        Arc::new(HintedHandoff { cluster, counters, skipped: Mutex::default(), deliveries: Mutex::default() })
    }

    /// How long the delivery of this number of hints takes at the present speed. None if there is no delivery, or if
    /// new hints arrive at least as fast.
    pub fn time_left(&self, target: NodeId, hints: u64, now: Instant) -> Option<Duration> {
        let left = lock(&self.deliveries).get(&target)?.time_left(hints, now);
        left.filter(|_| self.cluster.jobs.is_falling(RepairJob::Handoff))
    }

    /// Delivers hints to all targets.
    pub async fn deliver_hints(self: Arc<Self>) {
        let (mut served, mut running) = (BTreeSet::new(), FuturesUnordered::new());
        let mut intervals: BTreeMap<NodeId, Backoff> = BTreeMap::new();
        let mut failures = BTreeMap::new();
        let mut reachable = ReachableTargets::default();
        loop {
            let hints = self.cluster.store.hints();
            failures.retain(|target, _| hints.contains_key(target));
            let view = self.cluster.view();
            self.report(reachable.backlog(&hints, |target| view.is_alive(target), Instant::now()), &failures);
            for target in hints.into_keys().filter(|target| served.insert(*target)) {
                let interval = intervals.remove(&target).unwrap_or(BACKOFF);
                running.push(self.serve_target(target, interval));
            }
            tokio::select! {
                Some((target, interval, failure)) = running.next() => {
                    failures.remove(&target);
                    failures.extend(failure.map(|failure| (target, failure)));
                    served.remove(&target);
                    intervals.insert(target, interval);
                }
                () = tokio::time::sleep(MIN_INTERVAL) => {}
            }
        }
    }

    fn report(&self, backlog: u64, failures: &BTreeMap<NodeId, Failure>) {
        self.cluster.jobs.report_backlog(RepairJob::Handoff, backlog);
        let cause = |(target, failure): (&NodeId, &Failure)| {
            format!("handoff keeps failing: {} {failure}", self.cluster.name_of(*target))
        };
        let skipped = lock(&self.skipped).lasting(Instant::now()).map(|(target, objects)| {
            let objects = plural(objects as u64, "object");
            format!("handoff cannot deliver {objects} to {}: too large, or damaged", self.cluster.name_of(target))
        });
        let obstacle = failures.first_key_value().map(cause).or(skipped);
        self.cluster.jobs.report_obstacle(Job::Repair(RepairJob::Handoff), obstacle);
    }

    /// Delivers to a target once and pauses. Returns the next pause, and the failure if there was one.
    async fn serve_target(&self, target: NodeId, mut interval: Backoff) -> (NodeId, Backoff, Option<Failure>) {
        let delivered = self.deliver_to(target).await;
        if let Err(failure) = &delivered {
            tracing::debug!(%target, %failure, "handoff failed and will be repeated");
        }
        tokio::time::sleep(interval.advance()).await;
        (target, if delivered.is_ok() { BACKOFF } else { interval }, delivered.err())
    }

    async fn deliver_to(&self, target: NodeId) -> Result<(), Failure> {
        let is_alive = self.cluster.view().is_alive(target);
        if fault::is_on(Fault::DropCopyForDeparted) && !is_alive {
            return self.drop_hints_unconfirmed(target).await;
        }
        if !is_alive || self.cluster.ring_for_handoff().is_err() {
            return Ok(());
        }
        let link = self.cluster.links.get(target, Class::Bulk).ok_or(Failure::Unreachable)?;
        lock(&self.deliveries).insert(target, Delivery { began: Instant::now(), confirmed: 0 });
        let delivered = self.deliver_all(&link).await;
        lock(&self.deliveries).remove(&target);
        delivered
    }

    async fn deliver_all(&self, link: &Link) -> Result<(), Failure> {
        let (target, mut after, mut limit) = (link.node, None::<ObjectKey>, MIN_PAGE);
        loop {
            let (from, began) = (after.clone(), Instant::now());
            let page = self.cluster.store.read(move |store| store.hints_for(target, from.as_ref(), limit)).await;
            let page = page.map_err(store_failure)?;
            let Some(last) = page.last() else { return Ok(()) };
            after = Some(last.key.clone());
            let mut attempt = 0;
            let deliver = || {
                attempt += 1;
                self.deliver_page(link, page.clone(), RateLimitWait::for_attempt(attempt))
            };
            let delivered = retry_with_new_fence(&self.cluster, target, deliver).await;
            delivered.inspect_err(|failure| self.cluster.note_failure(target, *failure))?;
            limit = if began.elapsed() < QUICK_PAGE { (limit * 2).min(MAX_PAGE) } else { MIN_PAGE };
        }
    }

    async fn deliver_page(&self, link: &Link, page: Vec<Hint>, wait: RateLimitWait) -> Result<(), Failure> {
        let ring = self.cluster.ring_for_handoff()?;
        let hints = page.iter().map(|hint| (hint.key.clone(), hint.clock.clone())).collect();
        let offer = Offer { epoch: ring.epoch(), hints };
        let call = |client: Arc<PeerClient>, context| async move { client.offer(context, offer.into()).await };
        let offering = self.cluster.store.pacer.begin_step(Urgency::Repair).await;
        let reply = link.call(Trace::random(), CALL_TIMEOUT, call).await?.map_err(peer_failure)?;
        drop(offering);
        let (mut present, mut wanted, now) = (Vec::new(), Vec::new(), Instant::now());
        for (hint, is_wanted) in page.into_iter().zip(reply.wanted) {
            if !is_wanted {
                present.push(hint);
            } else if !lock(&self.skipped).is_recent(link.node, &hint.key, now) && !fault::is_on(Fault::NeverDeliver) {
                wanted.push(hint.key);
            }
        }
        self.confirm(ring.epoch(), link.node, present).await?;
        let batches = wanted.chunks(BATCH.min(self.cluster.store.room_for_pages()));
        let deliveries: Vec<_> = batches.map(|keys| self.deliver_batch(link, &ring, keys, wait)).collect();
        stream::iter(deliveries).buffer_unordered(PARALLEL_BATCHES).try_collect().await
    }

    /// Sends the current copies of the keys, and drops the hints of those that the target has made durable.
    async fn deliver_batch(
        &self,
        link: &Link,
        ring: &Ring,
        mut keys: &[ObjectKey],
        wait: RateLimitWait,
    ) -> Result<(), Failure> {
        let epoch = ring.epoch();
        while let Some(first) = keys.first() {
            // The fences have to be older than the read (R11).
            let fences = self.cluster.store.fences();
            let (page, share) = match self.cluster.store.read_page_to_send(keys).await {
                Ok(read) => read,
                Err(error) => {
                    self.skip_or_fail(link.node, first.clone(), store_failure(error))?;
                    keys = &keys[1..];
                    continue;
                }
            };
            keys = &keys[page.looked_at..];
            if wait == RateLimitWait::BeforeSending {
                self.cluster.store.pacer.wait_for(page.bytes).await;
            }
            let request = |(key, object)| {
                let gc_fence = fences.over(epoch, ring.read().partition_of(&key));
                Store { epoch, key, object, role: Role::Primary, gc_fence }
            };
            let sent = self.send(link, epoch, page.objects.into_iter().map(request).collect()).await;
            drop(share);
            if wait == RateLimitWait::AfterSending {
                self.cluster.store.pacer.wait_for(page.bytes).await;
            }
            sent?;
        }
        Ok(())
    }

    async fn send(&self, link: &Link, epoch: Epoch, requests: Vec<Store>) -> Result<(), Failure> {
        let describe = |Store { key, object, .. }: &Store| {
            (Hint { key: key.clone(), clock: object.clock().clone() }, object.weight())
        };
        let sent: Vec<(Hint, usize)> = requests.iter().map(describe).collect();
        let sending = self.cluster.store.pacer.begin_step(Urgency::Repair).await;
        let results = link.store_many(requests, Trace::random(), CALL_TIMEOUT).await;
        drop(sending);
        let (mut stored, mut outcome) = (Vec::new(), Ok(()));
        for ((hint, bytes), result) in sent.into_iter().zip(results) {
            match result {
                Ok(()) => stored.push(hint),
                Err(Failure::NoAnswer) if bytes >= LARGE => {
                    // Skip this object next time, so that the objects after it get through.
                    lock(&self.skipped).note(link.node, hint.key, Instant::now(), Failure::NoAnswer);
                    outcome = result;
                }
                Err(failure) => outcome = outcome.and(self.skip_or_fail(link.node, hint.key, failure)),
            }
        }
        self.counters.hints_delivered.add(stored.len() as u64);
        self.confirm(epoch, link.node, stored).await.and(outcome)
    }

    /// Skips an object for a while, if the failure concerns only this object. Returns any other failure.
    fn skip_or_fail(&self, target: NodeId, key: ObjectKey, failure: Failure) -> Result<(), Failure> {
        if !matches!(failure, Failure::Refused(refusal) if refusal.concerns_the_object()) {
            return Err(failure);
        }
        self.counters.hints_not_taken.add(1);
        tracing::debug!(%target, %failure, ?key, "a hinted object cannot be delivered");
        lock(&self.skipped).note(target, key, Instant::now(), failure);
        Ok(())
    }

    /// Tells the store that the target has these keys on disk, each up to the given clock.
    async fn confirm(&self, epoch: Epoch, target: NodeId, hints: Vec<Hint>) -> Result<(), Failure> {
        let store = &self.cluster.store;
        let confirm = |Hint { key, clock }| store.confirm(epoch, key, target, clock);
        let results = store.in_batches(Urgency::Repair, hints, |batch| join_all(batch.into_iter().map(confirm))).await;
        if let Some(delivery) = lock(&self.deliveries).get_mut(&target) {
            let confirmed = results.iter().filter(|result| result.is_ok()).count();
            delivery.confirmed = delivery.confirmed.saturating_add(confirmed as u32);
        }
        results.into_iter().find_map(Result::err).map_or(Ok(()), |error| Err(store_failure(error)))
    }

    /// The deliberate fault [`Fault::DropCopyForDeparted`]: treats a silent target as if it had left the cluster.
    async fn drop_hints_unconfirmed(&self, target: NodeId) -> Result<(), Failure> {
        let page = self.cluster.store.read(move |store| store.hints_for(target, None, MIN_PAGE)).await;
        for hint in page.map_err(store_failure)? {
            let epoch = self.cluster.ring_for_handoff()?.epoch();
            self.cluster.store.confirm(epoch, hint.key, target, hint.clock).await.map_err(store_failure)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_hints_delivered_so_far() {
        let delivery = Delivery { began: Instant::now(), confirmed: 100 };
        let now = delivery.began + Duration::from_secs(2);
        assert_eq!(delivery.time_left(300, now), Some(Duration::from_secs(6)));
        assert_eq!(Delivery { confirmed: 0, ..delivery }.time_left(300, now), None, "there is no speed yet");
    }

    #[test]
    fn after_two_refusals_by_a_fence_a_page_is_sent_before_it_waits_for_the_rate_limit() {
        assert_eq!([1, 2].map(RateLimitWait::for_attempt), [RateLimitWait::BeforeSending; 2]);
        assert_eq!([3, 4].map(RateLimitWait::for_attempt), [RateLimitWait::AfterSending; 2]);
    }

    #[test]
    fn the_hints_of_a_target_leave_the_backlog_only_after_a_long_outage() {
        let hints = BTreeMap::from([(NodeId(1), 5), (NodeId(2), 70)]);
        let mut targets = ReachableTargets::default();
        let now = Instant::now();
        assert_eq!(targets.backlog(&hints, |target| target == NodeId(1), now), 5);
        assert_eq!(targets.backlog(&hints, |_| false, now + SHORT_OUTAGE / 2), 5);
        assert_eq!(targets.backlog(&hints, |_| false, now + SHORT_OUTAGE), 0);
    }

    #[test]
    fn a_refused_object_is_skipped_for_a_while() {
        let key = |text: &'static str| ObjectKey::new("b".parse().unwrap(), text).unwrap();
        let (mut skipped, now) = (Skipped::default(), Instant::now());
        skipped.note(NodeId(1), key("a"), now, Failure::Refused(Refusal::Damaged));
        skipped.note(NodeId(1), key("c"), now, Failure::Refused(Refusal::BeingReaped));
        assert!(skipped.is_recent(NodeId(1), &key("a"), now));
        assert!(!skipped.is_recent(NodeId(2), &key("a"), now) && !skipped.is_recent(NodeId(1), &key("b"), now));
        assert!(!skipped.is_recent(NodeId(1), &key("a"), now + RETRY_AFTER));
        assert_eq!(skipped.lasting(now + RETRY_AFTER), Some((NodeId(1), 1)), "the next attempt is still to come");
        assert_eq!(skipped.lasting(now + 2 * RETRY_AFTER), None);
        assert!(skipped.0.is_empty(), "old entries are removed");
    }
}
