//! The time by which a node decides whether a value has expired (R12).
//!
//! A value with a TTL carries its expiry time, and the node that serves a request compares it with the time of day. If
//! the node used its own clock, one wrong clock could lose data:
//!
//! 1. The clock of n3 is 400 days ahead. A client reads a key through n3, which considers the value expired, and
//!    returns "not found" and a context.
//! 2. The client writes with this context. The write replaces a value that all other nodes still show.
//!
//! Therefore no single clock decides.
//!
//! - **Common time.** Nodes compare their clocks. The common time is the median of the clocks. With three or more
//!   clocks, one wrong clock cannot move the median outside the range of the correct clocks. With an even number of
//!   clocks the lower median counts, because showing a value for too long loses no data. A node uses its own clock as
//!   long as it is within [`CLOCK_PRECISION`] of the common time, because the comparison is no more exact than that.
//! - **Contexts.** The reader's context covers the values that have expired by the common time, so a key that is
//!   written again after each expiry does not collect siblings. As a result, a write can replace a value slightly
//!   before its expiry time: by up to [`CLOCK_PRECISION`] plus the skew between the correct clocks.
//! - **Alone.** A node that has not reached any peer since its start has only its own clock, which may be wrong. The
//!   node hides values that have expired by this clock, but its contexts do not cover them ([`ExpiryTime::doubts`]):
//!   the next write adds a sibling, and other nodes still show the hidden value. Values that were written since the
//!   node started are an exception. The node has measured their whole TTL, so its contexts cover them once they have
//!   expired, and they do not pile up as siblings. They belong to new histories (R3), so a context can cover them
//!   without covering the older values. If a context cannot cover a live value without a hidden one, the node refuses
//!   the read, because a delete with that context would leave the live value.
//! - **New values.** A value can be lost if a wrong clock sets its expiry time. So a node sets an expiry time only if
//!   its own clock agrees with the common time ([`ExpiryTime::own_error`]). If only two clocks are known and they
//!   differ, neither node knows which one is right. A node that is alone sets expiry times by its own clock, because it
//!   would otherwise have to refuse all writes with a TTL.
//!
//! The deletion of expired values has stricter rules ([`crate::tombstone_gc`]).

use std::time::Duration;

use crate::fault::{self, Fault};
use crate::object::{Object, Sibling};
use crate::wall::WallTime;

/// Smaller differences between clocks are not corrected. A comparison over the network can be wrong by half a second.
pub const CLOCK_PRECISION: Duration = Duration::from_secs(1);

/// What a node knows about the clocks of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownClocks {
    /// This node's clock.
    pub own: WallTime,
    /// How many milliseconds each peer's clock is ahead of this node's clock. Clocks that were not compared yet are
    /// left out.
    pub offsets: Vec<i64>,
    /// Whether there are other members.
    pub has_peers: bool,
    /// The time since the start of this node.
    pub uptime: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiryTime {
    /// A value has expired if its expiry time is at or before this time.
    pub now: WallTime,
    /// How far this node's own clock may be from the common time.
    pub own_error: Duration,
    /// For values that were written before this time, only this node's clock says whether they have expired.
    doubted_before: WallTime,
}

impl From<KnownClocks> for ExpiryTime {
    fn from(KnownClocks { own, offsets, has_peers, uptime }: KnownClocks) -> ExpiryTime {
        if fault::is_on(Fault::HideByOwnClock) {
            return ExpiryTime::agreed(own);
        }
        if has_peers && offsets.is_empty() {
            return ExpiryTime { doubted_before: own.before(uptime), ..ExpiryTime::agreed(own) };
        }
        let (lower, upper) = medians(offsets);
        let own_error = Duration::from_millis(lower.unsigned_abs().max(upper.unsigned_abs()));
        let is_right = Duration::from_millis(lower.unsigned_abs()) <= CLOCK_PRECISION;
        let now = if is_right { own } else { WallTime(own.0.saturating_add_signed(lower)) };
        ExpiryTime { own_error, ..ExpiryTime::agreed(now) }
    }
}

impl ExpiryTime {
    /// A time on which the cluster agrees.
    pub fn agreed(now: WallTime) -> ExpiryTime {
        ExpiryTime { now, own_error: Duration::ZERO, doubted_before: WallTime(0) }
    }

    /// Whether the node has compared its clock with that of a peer, or has no peers.
    pub fn is_confirmed(&self) -> bool {
        self.doubted_before == WallTime(0)
    }

    /// The time to compare with each sibling's own expiry time. Extensions make the result earlier.
    pub(crate) fn for_siblings_of(&self, object: &Object) -> ExpiryTime {
        ExpiryTime { now: object.expired_up_to(self.now), ..*self }
    }

    /// Whether the sibling has expired by this node's clock only, which may be wrong.
    pub fn doubts(&self, sibling: &Sibling) -> bool {
        let has_expired = !sibling.is_removal() && !sibling.is_live(self.now);
        has_expired && sibling.stamp.wall() < self.doubted_before
    }
}

/// The peers' wall clocks around the median, at most three. They give the same [`ExpiryTime`] as all clocks, whatever the
/// node's own clock shows. So the cost of a request does not grow with the cluster.
pub fn middle_clocks(mut clocks: Vec<i64>) -> Vec<i64> {
    clocks.sort_unstable();
    let outer = clocks.len().saturating_sub(2) / 2;
    clocks[outer..clocks.len() - outer].to_vec()
}

/// The lower and the upper median of all clocks, relative to this node's clock. The two are equal for an odd number of
/// clocks.
fn medians(mut offsets: Vec<i64>) -> (i64, i64) {
    const OWN: i64 = 0;
    offsets.push(OWN);
    offsets.sort_unstable();
    (offsets[(offsets.len() - 1) / 2], offsets[offsets.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: WallTime = WallTime(1_800_000_000_000);
    const DAY: i64 = 24 * 60 * 60 * 1000;

    fn time_at(own: i64, peers: &[i64]) -> ExpiryTime {
        let offsets = peers.iter().map(|peer| peer - own).collect();
        let own = WallTime(NOON.0.saturating_add_signed(own));
        ExpiryTime::from(KnownClocks { own, offsets, has_peers: true, uptime: Duration::from_secs(60) })
    }

    #[test]
    fn of_two_clocks_the_one_that_is_behind_decides_what_has_expired_and_neither_sets_expiry_times() {
        for (own, peer) in [(0, 400 * DAY), (400 * DAY, 0)] {
            let time = time_at(own, &[peer]);
            assert_eq!(time.now, NOON);
            assert_eq!(time.own_error, Duration::from_millis(400 * DAY as u64));
        }
    }

    #[test]
    fn the_middle_clocks_give_the_same_time_as_all_clocks() {
        let clocks = [4, -2, 8, 0, -6, 2, 2, -8].map(|days| days * DAY);
        for peers in (0..=clocks.len()).map(|count| &clocks[..count]) {
            let middle = middle_clocks(peers.to_vec());
            assert!(middle.len() <= 3);
            (-9..=9).for_each(|days| assert_eq!(time_at(days * DAY, &middle), time_at(days * DAY, peers)));
        }
    }

    #[test]
    fn a_clock_that_agrees_with_the_others_is_used_as_it_is() {
        assert_eq!(
            time_at(0, &[600, 900]),
            ExpiryTime { own_error: Duration::from_millis(600), ..ExpiryTime::agreed(NOON) }
        );
        assert_eq!(time_at(-5_000, &[0, 0]).now, NOON);
        let only = KnownClocks { own: NOON, offsets: Vec::new(), has_peers: false, uptime: Duration::ZERO };
        assert_eq!(ExpiryTime::from(only), ExpiryTime::agreed(NOON));
    }
}
