//! Tells a distant node from a slow one.
//!
//! Load and slow disks only ever add to the time of a call. So a node's *distance* is its lowest recent round trip. It is
//! rounded down to a multiple of 5 ms, so that all nodes of one region are equally near, at a distance of zero.

use std::time::{Duration, Instant};

const STEP: Duration = Duration::from_millis(5);
/// A round trip counts for one to two windows. An overload that lasts a few minutes must not look like distance.
const WINDOW: Duration = Duration::from_secs(300);
/// A node is distant only after this many pings, because one answer can be slow for any reason.
const PINGS: u8 = 8;
/// The pause before each ping that [`RoundTrips::needs_ping`] asks for, so that one stall cannot delay them all.
pub const PING_INTERVAL: Duration = Duration::from_millis(100);
/// A node that takes over a write needs a forward, a read and two more trips.
const TRIPS_OF_SECOND_NODE: u32 = 4;

/// The recent round trips to one node.
#[derive(Debug, Clone, Default)]
pub struct RoundTrips {
    /// None before the first answer.
    current: Option<Window>,
    /// The lowest round trip of the window before.
    previous: Option<Duration>,
}

#[derive(Debug, Clone, Copy)]
struct Window {
    began: Instant,
    lowest: Duration,
    pings: u8,
}

impl RoundTrips {
    /// Records the time of any call. The node may have spent most of that time on work.
    pub fn note_call(&mut self, took: Duration, now: Instant) {
        if let Some(window) = self.current.take_if(|window| window.is_over(now)) {
            self.previous = Some(window.lowest);
        }
        let window = self.current.get_or_insert(Window { began: now, lowest: took, pings: 0 });
        window.lowest = window.lowest.min(took);
    }

    /// Records the time of a call that the node answers at once.
    pub fn note_ping(&mut self, took: Duration, now: Instant) {
        self.note_call(took, now);
        if let Some(window) = &mut self.current {
            window.pings = window.pings.saturating_add(1);
        }
    }

    /// Whether all recent calls were slow, and only pings can tell why.
    pub fn needs_ping(&self) -> bool {
        self.current.is_some_and(|window| !window.is_settled())
    }

    /// Whether the node has had no call since its window has ended.
    pub fn is_outdated(&self, now: Instant) -> bool {
        self.current.is_some_and(|window| window.is_over(now))
    }

    /// The round trip is at most this long. None before the first answer.
    pub fn lowest(&self) -> Option<Duration> {
        let current = self.current?.lowest;
        Some(self.previous.map_or(current, |previous| previous.min(current)))
    }

    /// An upper bound on the distance. Timeouts use it, because it is known before pings have confirmed the distance.
    pub fn distance_at_most(&self) -> Duration {
        self.lowest().map_or(Duration::ZERO, rounded)
    }

    /// Zero until the node is known to be distant.
    pub fn distance(&self) -> Duration {
        if self.previous.is_some() || !self.needs_ping() { self.distance_at_most() } else { Duration::ZERO }
    }
}

impl Window {
    fn is_over(&self, now: Instant) -> bool {
        self.is_settled() && now.saturating_duration_since(self.began) > WINDOW
    }

    fn is_settled(&self) -> bool {
        self.lowest < STEP || self.pings >= PINGS
    }
}

/// How long to wait for a node that answers pings, if a step of the write takes one `trip`. A wait that would leave a
/// second node too little time to finish lasts until the deadline instead.
pub fn patience_for_live_node(patience: Duration, trip: Duration, time_left: Duration) -> Duration {
    if time_left < patience + TRIPS_OF_SECOND_NODE * trip { time_left } else { patience }
}

/// The distance of a node with this round trip.
pub fn rounded(round_trip: Duration) -> Duration {
    STEP * u32::try_from(round_trip.as_millis() / STEP.as_millis()).unwrap_or(u32::MAX)
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "an `Instant` has no other constructor")]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn ping(node: &mut RoundTrips, took: Duration, now: Instant) {
        while node.needs_ping() {
            node.note_ping(took, now);
        }
    }

    #[test]
    fn only_pings_make_a_node_distant() {
        let (mut node, now) = (RoundTrips::default(), Instant::now());
        (0..100).for_each(|_| node.note_call(MS * 160, now));
        assert_eq!([node.distance(), node.distance_at_most()], [Duration::ZERO, MS * 160]);
        ping(&mut node, MS * 83, now);
        assert_eq!(node.distance(), MS * 80);
    }

    #[test]
    fn one_fast_answer_shows_that_a_node_is_near_and_needs_no_ping() {
        let (mut node, now) = (RoundTrips::default(), Instant::now());
        [900, 4, 900].into_iter().for_each(|took| node.note_call(MS * took, now));
        assert!(node.distance().is_zero() && !node.needs_ping());
    }

    #[test]
    fn a_live_node_is_left_only_if_a_second_node_has_time_to_finish() {
        let wait = |trip, time_left| patience_for_live_node(MS * 600, MS * trip, MS * time_left).as_millis();
        assert_eq!([wait(80, 2000), wait(80, 900), wait(80, 500), wait(0, 900)], [600, 900, 500, 600]);
    }

    #[test]
    fn a_longer_route_counts_after_two_windows() {
        let (mut node, start) = (RoundTrips::default(), Instant::now());
        node.note_call(MS, start);
        let distances = [1, 2].map(|windows| {
            let now = start + (WINDOW + MS) * windows;
            node.note_call(MS * 70, now);
            ping(&mut node, MS * 70, now);
            node.distance()
        });
        assert_eq!(distances, [Duration::ZERO, MS * 70]);
    }
}
