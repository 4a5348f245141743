//! Detects pauses of this process. A call that the node reads right after a pause may have been sent before the pause.

use std::time::{Duration, Instant};

use starling_core::table_fence::BARRIER_WAIT;

/// A longer time between two ticks is a stall. A shorter stall cannot span the deletion of a table (R60).
const STALL: Duration = BARRIER_WAIT.checked_div(2).expect("2 is not 0");
/// The node reads all waiting calls within this time after a stall.
const CATCH_UP: Duration = Duration::from_secs(1);

pub struct Stalls {
    last_tick: Instant,
    /// The start and the end of the last stall.
    last: Option<(Instant, Instant)>,
}

impl Stalls {
    pub fn new(now: Instant) -> Stalls {
        Stalls { last_tick: now, last: None }
    }

    /// Call this several times within [`STALL`].
    pub fn tick(&mut self, now: Instant) {
        if now > self.last_tick + STALL {
            self.last = Some((self.earliest_arrival(self.last_tick), now));
        }
        self.last_tick = self.last_tick.max(now);
    }

    /// The earliest time at which a call may have reached this machine, if the node has begun the call at `began`.
    pub fn earliest_arrival(&self, began: Instant) -> Instant {
        self.just_before(began).map_or(began, |(start, _)| start.min(began))
    }

    /// The time since the last stall ended. `None` if there was no stall within [`CATCH_UP`].
    pub fn catching_up_for(&self, now: Instant) -> Option<Duration> {
        self.just_before(now).map(|(_, ended)| now.saturating_duration_since(ended))
    }

    fn just_before(&self, now: Instant) -> Option<(Instant, Instant)> {
        self.last.filter(|(_, ended)| now <= *ended + CATCH_UP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_right_after_a_stall_may_be_older_than_it_seems() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut stalls = Stalls::new(start);
        stalls.tick(at(400));
        assert_eq!(stalls.earliest_arrival(at(450)), at(450));
        stalls.tick(at(5000));
        assert_eq!([5000, 6000, 6001].map(|began| stalls.earliest_arrival(at(began))), [at(400), at(400), at(6001)]);
        stalls.tick(at(9000));
        assert_eq!(stalls.earliest_arrival(at(9000)), at(400), "the node had no time to catch up in between");
    }
}
