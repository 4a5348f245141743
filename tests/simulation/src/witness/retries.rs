//! Checks that no node applies a retry once it has to know of an earlier attempt (R66).
//!
//! Attempts that run at the same time may each get a dot, and a receipt then hides all but one. An attempt is *late* if a
//! majority of the primaries held an earlier attempt when it was sent, or if tombstone GC had removed that attempt.
//!
//! A node rarely lacks an attempt that a majority holds. So the witness also checks that a node asks a peer before it applies a
//! retry, or a first attempt that has waited for the node during a pause.

use std::time::Duration;

use starling_core::ids::RequestId;
use starling_core::name::ObjectKey;
use starling_core::object::Sibling;
use starling_proto::data::PutRequest;

use super::messages::QuorumRequest;
use super::{Invariant, QuorumSize, Witness};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::network::HostId;
use crate::kernel::time::{self, SimTime};
use crate::names;
use crate::workload::Levels;

const LOST_ATTEMPT: Excuse =
    Excuse("repeated write: a disk was lost or rolled back since its first attempt", Ceiling { percent: 5, times: 3 });
const SLOW_CLOCK: Excuse =
    Excuse("repeated write: GC has removed its first attempt, and a clock is wrong", Ceiling { percent: 5, times: 3 });

/// A node notices a pause of this length.
const NOTICED_PAUSE: Duration = Duration::from_millis(600);
/// For this long after a pause, a node treats first attempts from before the end of the pause as retries.
const CATCH_UP: Duration = Duration::from_millis(900);
/// Dates are whole milliseconds.
const DATE_ERROR: Duration = Duration::from_millis(2);

/// The attempts of one write that were sent to one node.
#[derive(Clone, Copy)]
pub struct SentAttempts {
    first_sent: SimTime,
    /// All of them are marked, dated and not sloppy.
    are_judged: bool,
    are_late: bool,
    /// All of them are dated and unconditional, write a plain key, and need a majority.
    are_judged_after_pause: bool,
}

impl Witness {
    /// Records an attempt that a client or a forwarding node has sent.
    pub(super) fn attempt_sent(&mut self, to: HostId, put: &PutRequest) {
        let is_judged = put.is_marked()
            && put.request_id.date().is_some()
            && !QuorumSize::of(put.w, put.pw, self.primaries(&put.key).len()).is_sloppy();
        let is_late = is_judged && (self.has_removed(&put.key, put.request_id) || self.is_on_majority(put));
        if is_late {
            self.count_check(Invariant::RetriesAppliedOnce);
        }
        let is_judged_after_pause = self.is_judged_after_pause(put);
        let first =
            SentAttempts { first_sent: time::now(), are_judged: true, are_late: true, are_judged_after_pause: true };
        let attempts = self.sent_attempts.entry((to, put.request_id)).or_insert(first);
        attempts.are_judged &= is_judged;
        attempts.are_late &= is_late;
        attempts.are_judged_after_pause &= is_judged_after_pause;
    }

    pub fn pause_began(&mut self, host: HostId) {
        self.paused_since.entry(host).or_insert_with(time::now);
    }

    pub fn pause_ended(&mut self, host: HostId) {
        if let Some(since) = self.paused_since.remove(&host) {
            self.last_pauses.insert(host, since..time::now());
        }
    }

    /// A new process knows nothing of earlier pauses.
    pub fn process_started(&mut self, host: HostId) {
        self.paused_since.remove(&host);
        self.last_pauses.remove(&host);
    }

    /// Checks a sibling that `host` has minted.
    pub(super) fn check_retry(&mut self, host: HostId, key: &ObjectKey, minted: &Sibling) {
        let Some(attempts) = self.sent_attempts.get(&(host, minted.request)).copied() else { return };
        let has_read = self.peer_reads.get(&(host, key.clone())).is_some_and(|at| *at >= attempts.first_sent);
        let has_waited = attempts.are_judged_after_pause && self.has_waited_for(host, attempts.first_sent);
        if (attempts.are_judged || has_waited) && !has_read {
            let attempt = if attempts.are_judged { "a retry" } else { "a write that has waited during its pause" };
            let what = format!("{}: {} has applied {attempt} without a read", names::key(key), self.names.host(host));
            self.report_violation(Invariant::RetriesAppliedOnce, what);
        }
        if !attempts.are_late {
            return;
        }
        let is_removed = self.has_removed(key, minted.request);
        // After tombstone GC, a disk without a record of the key still knows which retries it has to refuse.
        let last_loss = if is_removed { self.last_disk_loss } else { self.last_lost_copies.get(key).copied() };
        let has_lost_disk = last_loss.is_some_and(|at| Some(at.wall()) >= minted.request.date());
        let has_wrong_clock = !self.clock_errors.max_skew.is_zero() && is_removed;
        if LOST_ATTEMPT.count_if(has_lost_disk) || SLOW_CLOCK.count_if(has_wrong_clock) {
            return;
        }
        let label = self.ledger().label(minted.request);
        let dot = self.names.dot(&minted.dot);
        let what =
            format!("{}: {dot} repeats {label}, which a majority had before the retry was sent", names::key(key));
        self.report_violation(Invariant::RetriesAppliedOnce, what);
    }

    fn is_judged_after_pause(&self, put: &PutRequest) -> bool {
        let levels = Levels { replicas: put.w, primaries: put.pw };
        let quorum = QuorumRequest { key: put.key.clone(), levels, since: self.ring_log.lowest_epoch() };
        let is_plain = put.condition.is_none() && !put.key.bucket().properties().has_entries();
        put.request_id.date().is_some() && is_plain && self.needs_majority(&quorum)
    }

    /// Whether the node must know that a request has waited for it. The node compares the request's date with its own clock.
    fn has_waited_for(&self, host: HostId, sent: SimTime) -> bool {
        let Some(pause) = self.last_pauses.get(&host) else { return false };
        let is_noticed = pause.start + NOTICED_PAUSE <= pause.end && time::now() <= pause.end + CATCH_UP;
        let is_sent_during_pause = pause.start < sent && sent + DATE_ERROR < pause.end;
        is_noticed && is_sent_during_pause && self.clock_errors.max_skew.is_zero()
    }

    fn has_removed(&self, key: &ObjectKey, request: RequestId) -> bool {
        let dots = self.ledger().dots_of(key, request).unwrap_or_default();
        self.removed_here.get(key).is_some_and(|removed| dots.iter().any(|dot| removed.covers(dot)))
    }

    /// Whether a majority has an attempt in every layout that a coordinator may use.
    fn is_on_majority(&self, put: &PutRequest) -> bool {
        let dots = self.ledger().dots_of(&put.key, put.request_id).unwrap_or_default();
        let has_attempt = |index: &usize| {
            let record = self.disks[*index].record(&put.key).filter(|_| self.is_readable(*index));
            record.is_some_and(|record| dots.iter().any(|dot| record.object.clock().covers(dot)))
        };
        let mut rings = self.ring_log.rings_since(self.ring_log.lowest_epoch());
        !dots.is_empty()
            && rings.all(|ring| {
                let primaries = ring.primaries(&put.key);
                let mut layouts = primaries.written().iter();
                layouts.all(|layout| self.indexes(layout).into_iter().filter(has_attempt).count() > layout.len() / 2)
            })
    }
}
