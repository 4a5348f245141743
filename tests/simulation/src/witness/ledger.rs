//! What the witness knows about each key: all dots that were ever written, and which of them a later write has
//! superseded. The witnesses of all regions share one ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use starling_checker::ValueId;
use starling_core::clock::{Clock, Dot, History};
use starling_core::dot_generator::OwnCounter;
use starling_core::hlc::Hlc;
use starling_core::ids::{ClusterId, DirectoryId, RequestId};
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::{Object, Sibling, Value};
use starling_core::request::{RequestTrace, ValueHash};
use starling_core::ring::Ring;
use starling_core::wall::WallTime;
use starling_proto::data::SiblingView;

use super::Invariant;
use super::receipts::Retries;
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};
use crate::names::{self, Names};
use crate::{run, workload};

const EXPIRED_ATTEMPT: Excuse = Excuse(
    "hidden value: another attempt of its write has a receipt, and has expired",
    Ceiling { percent: 5, times: 20 },
);

/// Which siblings a write may supersede.
#[derive(Debug, Clone)]
pub enum Supersedes {
    /// The siblings that the write's context covers.
    Context(Clock),
    /// All siblings that the coordinator holds. This applies to a delete without a context, and to any write of a
    /// last-write-wins or typed key.
    CoordinatorState,
    /// Tombstones and expired siblings. This applies to a write on the condition that the key has no value.
    WhatIsGone { clock_error: Duration },
}

struct Request {
    supersedes: Supersedes,
    /// The name of the request's value in the transcript.
    label: String,
    /// How often a client or a forwarding node has sent the request.
    attempts: usize,
}

pub struct Ledger {
    names: Arc<Names>,
    keys: BTreeMap<ObjectKey, KeyLedger>,
    requests: BTreeMap<RequestId, Request>,
    /// The highest counter of each history that its owner has synced.
    synced_counters: BTreeMap<History, u64>,
    /// The last dot of each history that its owner has sent before the sync.
    sent_counters: BTreeMap<History, u64>,
    /// Keys that may have been deleted without a context.
    blindly_deleted: BTreeSet<ObjectKey>,
    /// The clocks in old disk copies whose rollback the cluster may fail to detect. Deleted values in these copies are
    /// allowed to return.
    pub undetected_copies: BTreeMap<ObjectKey, Clock>,
    /// The clocks that an operator has sent as a tail. Their deleted values are allowed to return too.
    pub in_tails: BTreeMap<ObjectKey, Clock>,
    pub retries: Retries,
    pub item_expiries: BTreeMap<(ObjectKey, ValueId), BTreeSet<WallTime>>,
    /// The extensions of the typed key with a TTL, each with its start and its end.
    pub extensions: BTreeSet<(WallTime, WallTime)>,
    /// The origins of all clusters of the run.
    pub origins: BTreeSet<ClusterId>,
    /// The buckets whose sibling mode has changed in any cluster.
    pub changed_modes: BTreeSet<BucketName>,
}

/// Which dots were superseded and removed at some moment.
#[derive(Clone)]
pub struct CurrentDots(BTreeMap<ObjectKey, KeyLedger>);

#[derive(Default, Clone)]
struct KeyLedger {
    dots: BTreeMap<Dot, WrittenSibling>,
    /// The dots that no write has superseded.
    current: BTreeSet<Dot>,
    /// Writes that are on no disk yet, each with the dots that it will supersede once it is stored.
    unstored: BTreeMap<Dot, BTreeSet<Dot>>,
    /// A clock that covers all removed tombstones.
    removed: Clock,
    removed_by: BTreeSet<HostId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Tombstone,
    Value { expires: Option<WallTime> },
}

impl Content {
    fn of(value: &Value) -> Content {
        match value {
            Value::Tombstone => Content::Tombstone,
            Value::Live(_) => Content::Value { expires: value.until() },
        }
    }

    fn is_live(self, now: WallTime) -> bool {
        match self {
            Content::Tombstone => false,
            Content::Value { expires } => expires.is_none_or(|expires| now < expires),
        }
    }
}

#[derive(Clone)]
struct WrittenSibling {
    stamp: Hlc,
    value_hash: ValueHash,
    request: RequestId,
    content: Content,
    written: SimTime,
    /// The nodes that have lost a disk with this sibling.
    lost_by: BTreeSet<HostId>,
}

impl Ledger {
    pub fn new(names: Arc<Names>) -> Ledger {
        Ledger {
            names,
            keys: BTreeMap::new(),
            requests: BTreeMap::new(),
            synced_counters: BTreeMap::new(),
            sent_counters: BTreeMap::new(),
            blindly_deleted: BTreeSet::new(),
            undetected_copies: BTreeMap::new(),
            in_tails: BTreeMap::new(),
            retries: Retries::default(),
            item_expiries: BTreeMap::new(),
            extensions: BTreeSet::new(),
            origins: BTreeSet::new(),
            changed_modes: BTreeSet::new(),
        }
    }

    pub fn ring_synced(&mut self, ring: &Ring) {
        self.origins.insert(ring.origin());
        let initial = run::buckets();
        let has_changed = |bucket: &BucketName| {
            ring.newest().rules(bucket).mode != initial.get(&*bucket.rules_owner()).copied().unwrap_or_default().mode
        };
        self.changed_modes.extend(workload::BUCKETS.into_iter().map(workload::bucket_name).filter(has_changed));
    }

    pub fn current_dots(&self) -> CurrentDots {
        CurrentDots(self.keys.clone())
    }

    /// Undoes the effect of all later writes. Their dots stay known, so that no node can use them again.
    pub fn return_to(&mut self, CurrentDots(mut earlier): CurrentDots) {
        for (name, key) in &mut self.keys {
            *key = KeyLedger { dots: std::mem::take(&mut key.dots), ..earlier.remove(name).unwrap_or_default() };
        }
    }

    pub fn histories(&self) -> BTreeSet<History> {
        self.synced_counters.keys().copied().collect()
    }

    pub fn request_sent(&mut self, request: RequestId, supersedes: Supersedes, value: &Value) {
        let label = || match value {
            Value::Live(_) => names::value(value),
            Value::Tombstone => format!("a delete ({})", names::request(request)),
        };
        // Keep the `Supersedes` of the first attempt, because a delete without a context has gained one by the time it
        // is forwarded.
        let request =
            self.requests.entry(request).or_insert_with(|| Request { supersedes, label: label(), attempts: 0 });
        request.attempts += 1;
    }

    /// Whether the request was sent more than once, so that several nodes may have applied it.
    pub fn was_repeated(&self, request: RequestId) -> bool {
        self.requests.get(&request).is_some_and(|request| request.attempts > 1)
    }

    pub fn label(&self, request: RequestId) -> String {
        self.requests.get(&request).map_or_else(|| names::request(request), |request| request.label.clone())
    }

    pub fn note_blind_delete(&mut self, key: &ObjectKey) {
        self.blindly_deleted.insert(key.clone());
    }

    pub fn had_blind_delete(&self, key: &ObjectKey) -> bool {
        self.blindly_deleted.contains(key)
    }

    pub fn last_applied(&self, key: &ObjectKey, request: RequestId) -> Option<SimTime> {
        self.siblings_of(key, request).map(|(_, sibling)| sibling.written).max()
    }

    /// How many dots the request has. It has more than one if a late attempt was not recognised as a repetition.
    pub fn times_applied(&self, key: &ObjectKey, request: RequestId) -> usize {
        self.siblings_of(key, request).count()
    }

    /// The dots of a request, or `None` if it has created no dot.
    pub fn dots_of(&self, key: &ObjectKey, request: RequestId) -> Option<Vec<Dot>> {
        let dots: Vec<Dot> = self.siblings_of(key, request).map(|(dot, _)| *dot).collect();
        Some(dots).filter(|dots| !dots.is_empty())
    }

    fn siblings_of(&self, key: &ObjectKey, request: RequestId) -> impl Iterator<Item = (&Dot, &WrittenSibling)> {
        let all = self.keys.get(key).into_iter().flat_map(|key| &key.dots);
        all.filter(move |(_, sibling)| sibling.request == request)
    }

    pub fn knows(&self, key: &ObjectKey, dot: &Dot) -> bool {
        self.keys.get(key).is_some_and(|key| key.dots.contains_key(dot))
    }

    /// Records a new sibling. `object` is what the coordinator has synced. Returns false if no
    /// request asked for this sibling.
    pub fn add(&mut self, key: &ObjectKey, sibling: &Sibling, object: &Object) -> bool {
        self.note_synced(sibling.dot.history, sibling.dot.counter);
        self.knows(key, &sibling.dot) || self.insert(key, sibling, object)
    }

    /// Records a sibling that its coordinator sends during its sync. Only the dot after the last synced one may be sent.
    pub fn add_unsynced(&mut self, key: &ObjectKey, sibling: &Sibling, object: &Object) {
        let Dot { history, counter } = sibling.dot;
        if counter == self.synced(&history) + 1 && !self.knows(key, &sibling.dot) && self.insert(key, sibling, object) {
            self.sent_counters.insert(history, counter);
        }
    }

    pub fn synced(&self, history: &History) -> u64 {
        self.synced_counters.get(history).copied().unwrap_or(0)
    }

    fn insert(&mut self, key: &ObjectKey, sibling: &Sibling, object: &Object) -> bool {
        let clock = object.clock();
        let Some(Request { supersedes, .. }) = self.requests.get(&sibling.request) else { return false };
        let may_overwrite = self.changed_modes.contains(key.bucket());
        let supersedes = if may_overwrite { &Supersedes::CoordinatorState } else { supersedes };
        self.keys.entry(key.clone()).or_default();
        let (name, key) = (key, &self.keys[key]);
        let is_superseded = |dot: &&Dot| match supersedes {
            Supersedes::Context(context) => context.covers(dot),
            Supersedes::CoordinatorState => clock.covers(dot) && !object.has(dot),
            Supersedes::WhatIsGone { clock_error } => {
                let now = time::wall().after(*clock_error);
                clock.covers(dot)
                    && (key.is_gone(dot, now) || self.has_expired_receipt(name, key.dots[dot].request, now))
            }
        };
        let superseded: BTreeSet<Dot> = key.current.iter().filter(is_superseded).copied().collect();
        let key = self.keys.get_mut(name).expect("inserted above");
        key.unstored.insert(sibling.dot, superseded);
        key.current.insert(sibling.dot);
        let written = WrittenSibling {
            stamp: sibling.stamp,
            value_hash: sibling.value_hash,
            request: sibling.request,
            content: Content::of(&sibling.value),
            written: time::now(),
            lost_by: BTreeSet::new(),
        };
        key.dots.insert(sibling.dot, written);
        true
    }

    /// Records that a disk has stored the key with this clock.
    pub fn stored(&mut self, key: &ObjectKey, clock: &Clock) {
        let Some(key) = self.keys.get_mut(key) else { return };
        for (_, superseded) in key.unstored.extract_if(.., |dot, _| clock.covers(dot)) {
            key.current.retain(|dot| !superseded.contains(dot));
        }
    }

    /// The dot counts as superseded only if a write has superseded another attempt of its request.
    pub fn retry_dropped(&mut self, key: &ObjectKey, dot: &Dot) {
        let Some(key) = self.keys.get_mut(key) else { return };
        if key.current.contains(dot) && key.has_other_dot(dot, &BTreeSet::new()) {
            key.current.remove(dot);
        }
    }

    /// A replica drops an attempt of a replaced write, if its key no longer has the write's receipt (R38).
    pub fn late_attempts_dropped(&mut self, name: &ObjectKey, object: &Object) {
        let Some(key) = self.keys.get(name) else { return };
        let is_dropped = |dot: &&Dot| object.clock().covers(dot) && !object.has(dot);
        let has_lost_receipt = |dot: &&Dot| self.retries.is_dropped(name, key.dots[dot].request, object);
        let dropped: Vec<Dot> = key.current.iter().filter(is_dropped).filter(has_lost_receipt).copied().collect();
        dropped.iter().for_each(|dot| self.retry_dropped(name, dot));
    }

    pub fn own_counter_synced(&mut self, directory: DirectoryId, own: &OwnCounter) {
        self.note_synced(History { directory, birth: own.birth }, own.counter);
    }

    fn note_synced(&mut self, history: History, counter: u64) {
        let highest = self.synced_counters.entry(history).or_insert(0);
        *highest = counter.max(*highest);
    }

    /// Whether other nodes may know a higher counter for this history than `own`.
    pub fn is_behind(&self, directory: DirectoryId, own: &OwnCounter) -> bool {
        self.published(&History { directory, birth: own.birth }) > own.counter
    }

    fn published(&self, history: &History) -> u64 {
        self.synced(history).max(self.sent_counters.get(history).copied().unwrap_or(0))
    }

    /// Records that a node has lost a disk that held the key with this clock.
    pub fn disk_lost(&mut self, node: HostId, key: &ObjectKey, clock: &Clock) {
        let dots = self.keys.get_mut(key).map(|key| key.dots.iter_mut());
        for (_, sibling) in dots.into_iter().flatten().filter(|(dot, _)| clock.covers(dot)) {
            sibling.lost_by.insert(node);
        }
    }

    /// The nodes that have lost a disk with one of these dots.
    pub fn lost_by(&self, key: &ObjectKey, dots: &[Dot]) -> BTreeSet<HostId> {
        let key = self.keys.get(key);
        let siblings = dots.iter().filter_map(|dot| key?.dots.get(dot));
        siblings.flat_map(|sibling| sibling.lost_by.iter().copied()).collect()
    }

    pub fn tombstone_removed(&mut self, node: HostId, key: &ObjectKey, clock: &Clock) {
        let key = self.keys.entry(key.clone()).or_default();
        key.removed.merge(clock);
        key.removed_by.insert(node);
    }

    pub fn has_removed_tombstone(&self, node: HostId, key: &ObjectKey) -> bool {
        self.keys.get(key).is_some_and(|key| key.removed_by.contains(&node))
    }

    /// A clock that covers all tombstones of the key that any region has removed.
    pub fn removed_tombstones(&self, key: &ObjectKey) -> Clock {
        self.keys.get(key).map(|key| key.removed.clone()).unwrap_or_default()
    }

    /// The invariants that an object violates, with explanations.
    pub fn violations(&self, key: &ObjectKey, object: &Object) -> Vec<(Invariant, String)> {
        let mut found = Vec::new();
        if let Some(what) = self.counts_too_far(object.clock()) {
            found.push((Invariant::ClocksWithinHistory, what));
        }
        // The entries of a typed key have the hash of their request. The checker judges which of them may be gone.
        let is_plain = key.bucket().properties().has_siblings();
        let Some(key) = self.keys.get(key) else { return found };
        for sibling in object.siblings() {
            let changed = key.dots.get(&sibling.dot).filter(|written| !written.is_same(sibling));
            if let Some(written) = changed {
                let (dot, now) = (self.names.dot(&sibling.dot), self.label(sibling.request));
                let what = format!("{dot} is {now} here, but was written as {}", self.label(written.request));
                found.push((Invariant::OneValuePerDot, what));
            }
            if is_plain && sibling.value.hash() != sibling.value_hash {
                let what = format!("the value of {} does not match its hash", self.names.dot(&sibling.dot));
                found.push((Invariant::OneValuePerDot, what));
            }
        }
        let has = |dot: &Dot| object.siblings().iter().any(|sibling| sibling.dot == *dot);
        let is_superseded =
            |dot: &Dot| key.unstored.iter().any(|(by, dots)| object.clock().covers(by) && dots.contains(dot));
        if is_plain
            && let Some(lost) =
                key.current.iter().find(|dot| object.clock().covers(dot) && !has(dot) && !is_superseded(dot))
        {
            let what = format!(
                "its clock covers {}, which is not there, and which no write has superseded",
                self.names.dot(lost)
            );
            found.push((Invariant::NoSiblingLost, what));
        }
        found
    }

    /// Finds a sibling that a read wrongly hides: the read's context (`seen`) covers the sibling, but the read does not
    /// show it, although it is neither superseded nor expired at `now`.
    pub fn hidden_sibling(
        &self,
        key: &ObjectKey,
        shown: &[SiblingView],
        seen: &Clock,
        now: WallTime,
    ) -> Option<String> {
        let (name, key) = (key, self.keys.get(key)?);
        let shown: BTreeSet<Dot> = shown.iter().map(|sibling| sibling.dot).collect();
        let is_hidden = |dot: &&Dot| seen.covers(dot) && !shown.contains(dot) && key.dots[dot].content.is_live(now);
        let is_excused = |dot: &Dot| {
            key.has_other_dot(dot, &shown)
                || EXPIRED_ATTEMPT.count_if(self.has_expired_receipt(name, key.dots[dot].request, now))
        };
        let hidden = key.current.iter().filter(is_hidden).find(|dot| !is_excused(dot))?;
        Some(format!("its context covers {}, which it does not show", self.names.dot(hidden)))
    }

    /// A write expires with an attempt that has a receipt (R38).
    fn has_expired_receipt(&self, key: &ObjectKey, request: RequestId, now: WallTime) -> bool {
        self.siblings_of(key, request).any(|(_, attempt)| {
            let trace = RequestTrace { stamp: attempt.stamp, request, value_hash: attempt.value_hash };
            !attempt.content.is_live(now) && self.retries.contains(key, &trace)
        })
    }

    /// Finds a sibling that a write's returned context wrongly covers: it belongs to another write, and no write has
    /// superseded any attempt of that write.
    pub fn unseen_sibling(&self, key: &ObjectKey, request: RequestId, context: &Clock) -> Option<String> {
        let key = self.keys.get(key)?;
        let is_unseen = |dot: &&Dot| {
            context.covers(dot) && key.dots[dot].request != request && !key.has_other_dot(dot, &BTreeSet::new())
        };
        let unseen = key.current.iter().find(is_unseen)?;
        let dot = self.names.dot(unseen);
        Some(format!("the context that a write returns covers {dot}, which its writer has not seen"))
    }

    /// Finds a history whose counter in `clock` is higher than any counter that its owner has synced or sent.
    pub fn counts_too_far(&self, clock: &Clock) -> Option<String> {
        let (history, counter) = clock.entries().find(|(history, counter)| *counter > self.published(history))?;
        let (name, synced) = (self.names.history(history), self.synced(history));
        Some(format!("its clock counts {name} to {counter}, but the owner has synced only {synced}"))
    }
}

impl WrittenSibling {
    fn is_same(&self, sibling: &Sibling) -> bool {
        (self.value_hash, self.request, self.content)
            == (sibling.value_hash, sibling.request, Content::of(&sibling.value))
    }
}

impl KeyLedger {
    /// Whether no reader sees the sibling at `now`.
    fn is_gone(&self, dot: &Dot, now: WallTime) -> bool {
        !self.dots[dot].content.is_live(now) || self.has_other_dot(dot, &BTreeSet::new())
    }

    /// Whether the request of this dot has another dot that is shown or superseded. A request that was applied twice
    /// has two dots (R7). A read needs to show only one of them, and superseding one supersedes both.
    fn has_other_dot(&self, dot: &Dot, shown: &BTreeSet<Dot>) -> bool {
        let request = self.dots[dot].request;
        let mut others = self.dots.iter().filter(|(other, sibling)| *other != dot && sibling.request == request);
        others.any(|(other, _)| shown.contains(other) || !self.current.contains(other))
    }
}
