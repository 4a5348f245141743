//! Counts how many of the recent calls over one connection the peer has answered. With packet loss or an overloaded
//! disk or CPU, a peer answers only some calls. Gossip and the circuit breaker do not notice that.
//!
//! The counts belong to one run of the peer. A restart leaves calls unanswered, which says nothing about the new run.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_proto::control::RecentRequests;

use crate::runtime::lock;

/// The counts cover the last [`SLOTS`] periods of this length, so up to a minute.
const SLOT: Duration = Duration::from_secs(10);
const SLOTS: usize = 6;
/// An unanswered call counts only if it had at least this much time.
pub const LEAST_PATIENCE: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub struct RecentCalls {
    begun: Instant,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    /// The nonce of the peer's run.
    run: u64,
    slots: [Slot; SLOTS],
}

#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    /// Counted from [`RecentCalls::begun`].
    number: usize,
    requests: RecentRequests,
}

/// A call in flight. Dropping this counts the call, even if the caller has cancelled it.
pub struct CallInFlight<'a> {
    calls: &'a RecentCalls,
    run: u64,
    begun: Instant,
    /// Whether the peer did what it was asked; none if nothing came back.
    pub is_served: Option<bool>,
}

impl Default for RecentCalls {
    fn default() -> RecentCalls {
        RecentCalls { begun: Instant::now(), counts: Mutex::default() }
    }
}

impl RecentCalls {
    /// Forgets the calls to other runs of the peer.
    pub fn begin_run(&self, run: u64) {
        let mut counts = lock(&self.counts);
        if counts.run != run {
            *counts = Counts { run, ..Counts::default() };
        }
    }

    pub fn begin_call(&self, begun: Instant) -> CallInFlight<'_> {
        CallInFlight { calls: self, run: lock(&self.counts).run, begun, is_served: None }
    }

    pub fn count(&self, now: Instant) -> RecentRequests {
        let (newest, counts) = (self.slot_at(now), lock(&self.counts));
        let recent = counts.slots.iter().filter(|slot| slot.number + SLOTS > newest);
        recent.map(|slot| slot.requests).sum()
    }

    fn note(&self, run: u64, is_served: bool, now: Instant) {
        let (number, mut counts) = (self.slot_at(now), lock(&self.counts));
        if counts.run != run {
            return;
        }
        let slot = &mut counts.slots[number % SLOTS];
        if slot.number != number {
            *slot = Slot { number, ..Slot::default() };
        }
        slot.requests.sent += 1;
        slot.requests.answered += u64::from(is_served);
    }

    fn slot_at(&self, now: Instant) -> usize {
        let slots = now.saturating_duration_since(self.begun).as_secs() / SLOT.as_secs();
        usize::try_from(slots).unwrap_or(usize::MAX - SLOTS)
    }
}

impl Drop for CallInFlight<'_> {
    fn drop(&mut self) {
        let now = Instant::now();
        let was_patient = now.saturating_duration_since(self.begun) >= LEAST_PATIENCE;
        if let Some(is_served) = self.is_served.or(was_patient.then_some(false)) {
            self.calls.note(self.run, is_served, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(calls: &RecentCalls, now: Instant) -> (u64, u64) {
        let RecentRequests { sent, answered } = calls.count(now);
        (sent, answered)
    }

    #[test]
    fn calls_count_for_a_minute() {
        let calls = RecentCalls::default();
        let at = |seconds| calls.begun + Duration::from_secs(seconds);
        calls.note(0, true, at(5));
        calls.note(0, false, at(15));
        calls.note(0, false, at(55));
        assert_eq!(counted(&calls, at(59)), (3, 1));
        assert_eq!(counted(&calls, at(60)), (2, 0));
        calls.note(0, true, at(65));
        assert_eq!(counted(&calls, at(65)), (3, 1), "the slot of the first call is used again");
        assert_eq!(counted(&calls, at(1000)), (0, 0));
    }

    #[test]
    fn calls_to_an_earlier_run_of_the_peer_do_not_count() {
        let calls = RecentCalls::default();
        calls.begin_run(7);
        let mut call = calls.begin_call(Instant::now());
        call.is_served = Some(true);
        drop(call);
        let late = calls.begin_call(Instant::now());
        calls.begin_run(7);
        assert_eq!(counted(&calls, Instant::now()), (1, 1), "another connection to the same run");
        calls.begin_run(8);
        calls.note(late.run, false, Instant::now());
        assert_eq!(counted(&calls, Instant::now()), (0, 0));
    }

    #[test]
    fn a_call_that_is_given_up_counts_only_after_some_patience() {
        let calls = RecentCalls::default();
        drop(calls.begin_call(Instant::now()));
        assert_eq!(counted(&calls, Instant::now()), (0, 0));
        let mut call = calls.begin_call(Instant::now());
        call.begun -= LEAST_PATIENCE;
        drop(call);
        assert_eq!(counted(&calls, Instant::now()), (1, 0));
    }
}
