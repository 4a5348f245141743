//! Decides when a job gets SIGTERM and SIGKILL. All times are on `CLOCK_BOOTTIME`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Fractions of the lease. The job gets SIGTERM when `TERM_MARGIN` remains, and SIGKILL when `KILL_MARGIN` remains.
const TERM_MARGIN: f64 = 0.25;
const KILL_MARGIN: f64 = 0.1;
/// The time from the command's exit to the SIGTERM for its children. Ctrl-C can end the command before the CLI has reported
/// that signal, and a second signal would interrupt the children's cleanup.
const TERM_DELAY: Duration = Duration::from_millis(250);

#[derive(Default, Serialize, Deserialize)]
pub struct Schedule {
    duration: Duration,
    grace: Duration,
    lease_end: Duration,
    exited_at: Option<Duration>,
    interrupted_at: Option<Duration>,
    is_terminated: bool,
    is_lost: bool,
}

#[derive(Debug, PartialEq)]
pub enum Step {
    WaitUntil(Duration),
    Terminate,
    Kill,
}

impl Schedule {
    pub fn new(duration: Duration, grace: Duration, lease_end: Duration) -> Schedule {
        Schedule { duration, grace, lease_end, ..Schedule::default() }
    }

    /// Sets the end of the lease. Once the lease counts as lost, a late renewal cannot extend it.
    pub fn lease_ends(&mut self, end: Duration) {
        self.lease_end = if self.is_lost { self.lease_end.min(end) } else { end };
    }

    pub fn command_exited(&mut self, now: Duration) {
        self.exited_at = Some(now);
    }

    /// Records that the job received SIGINT, SIGHUP or SIGQUIT. Some children are now cleaning up, so SIGTERM is
    /// delayed by half the grace period. Other children still need SIGTERM: a script's background processes ignore
    /// SIGINT, and many daemons reload on SIGHUP.
    pub fn interrupted(&mut self, now: Duration) {
        if !self.is_terminated {
            self.interrupted_at = Some(self.exited_at.unwrap_or(now));
        }
    }

    /// Records that the job received SIGTERM.
    pub fn terminated(&mut self) {
        self.is_terminated = true;
    }

    /// Whether the job is being stopped because the lease has ended or is about to end.
    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    pub fn step(&mut self, now: Duration) -> Step {
        let [term_at, kill_at] =
            [TERM_MARGIN, KILL_MARGIN].map(|margin| self.lease_end.saturating_sub(self.duration.mul_f64(margin)));
        if now >= term_at {
            return self.stop(now, kill_at);
        }
        let undisturbed_until = self.interrupted_at.map_or(Duration::ZERO, |at| at + self.grace / 2);
        let grace_from = self.exited_at.map_or(Duration::MAX, |at| at.max(undisturbed_until));
        let kill_rest_at = grace_from.saturating_add(self.grace);
        let term_rest_at = if self.is_terminated { Duration::MAX } else { grace_from.saturating_add(TERM_DELAY) };
        if now >= kill_rest_at {
            Step::Kill
        } else if now >= term_rest_at {
            self.terminated();
            Step::Terminate
        } else {
            Step::WaitUntil(term_at.min(term_rest_at).min(kill_rest_at))
        }
    }

    fn stop(&mut self, now: Duration, kill_at: Duration) -> Step {
        let was_lost = std::mem::replace(&mut self.is_lost, true);
        if now >= kill_at {
            Step::Kill
        } else if was_lost {
            Step::WaitUntil(kill_at)
        } else {
            Step::Terminate
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn schedule() -> Schedule {
        Schedule::new(at(100), at(5), at(100))
    }

    #[test]
    fn without_renewals_children_can_clean_up_from_75_to_90_percent_of_the_lease() {
        let mut schedule = schedule();
        assert_eq!([74, 75].map(|now| schedule.step(at(now))), [Step::WaitUntil(at(75)), Step::Terminate]);
        schedule.command_exited(at(75));
        schedule.lease_ends(at(170));
        assert_eq!([89, 90].map(|now| schedule.step(at(now))), [Step::WaitUntil(at(90)), Step::Kill]);
        assert!(schedule.is_lost());
    }

    #[test]
    fn a_job_that_wakes_after_its_lease_is_killed_at_once() {
        assert_eq!(schedule().step(at(500)), Step::Kill);
    }

    #[test]
    fn children_that_outlive_the_command_get_one_signal_and_the_grace_period() {
        let mut schedule = schedule();
        schedule.command_exited(at(10));
        let steps = [11, 12, 15].map(|now| schedule.step(at(now)));
        assert_eq!(steps, [Step::Terminate, Step::WaitUntil(at(15)), Step::Kill]);
        assert!(!schedule.is_lost());
    }

    #[test]
    fn a_recent_interrupt_delays_sigterm_once_and_does_not_shorten_the_grace_period() {
        let mut schedule = Schedule::new(at(100), at(10), at(100));
        schedule.interrupted(at(10));
        schedule.command_exited(at(10));
        schedule.interrupted(at(14));
        let steps = [14, 16, 17, 25].map(|now| schedule.step(at(now)));
        assert_eq!(steps, [Step::WaitUntil(at(15) + TERM_DELAY), Step::Terminate, Step::WaitUntil(at(25)), Step::Kill]);
    }
}
