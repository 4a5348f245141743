//! Detects commits that do not end, whether the engine holds them back or the disk hangs.

use std::time::{Duration, Instant};

/// A commit that takes this long counts as a stall.
pub(crate) const STALL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct StallWatch {
    waiting: usize,
    /// Since when commits have been waiting without any commit getting through.
    since: Option<Instant>,
    /// When the engine last gave up on a commit.
    given_up: Option<Instant>,
}

impl StallWatch {
    pub fn begin(&mut self, now: Instant) {
        let is_same_stall = self.given_up.is_some_and(|at| now.saturating_duration_since(at) < STALL);
        if self.waiting == 0 && !is_same_stall {
            self.since = Some(now);
        }
        self.waiting += 1;
    }

    /// `is_given_up` says that the engine has refused the commit because it was stalled for too long.
    pub fn end(&mut self, now: Instant, is_given_up: bool) {
        self.waiting -= 1;
        self.given_up = is_given_up.then_some(now);
        if !is_given_up {
            self.since = Some(now);
        }
    }

    pub fn stalled_for(&self, now: Instant) -> Duration {
        self.since.filter(|_| self.waiting > 0).map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_lasts_across_refused_commits_until_one_gets_through_or_none_waits() {
        let (mut watch, start) = (StallWatch::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        watch.begin(at(0));
        watch.end(at(30), true);
        watch.begin(at(30));
        watch.begin(at(31));
        assert_eq!(watch.stalled_for(at(32)).as_secs(), 32);
        watch.end(at(33), false);
        assert_eq!(watch.stalled_for(at(34)).as_secs(), 1);
        watch.end(at(63), true);
        assert_eq!(watch.stalled_for(at(64)).as_secs(), 0);
        watch.begin(at(100));
        assert_eq!(watch.stalled_for(at(102)).as_secs(), 2);
    }
}
