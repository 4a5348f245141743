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
    is_signalled: bool,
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

    /// A late renewal does not save a job that is being stopped.
    pub fn lease_ends(&mut self, end: Duration) {
        self.lease_end = if self.is_lost { self.lease_end.min(end) } else { end };
    }

    pub fn command_exited(&mut self, now: Duration) {
        self.exited_at = Some(now);
    }

    /// The job has got a signal that asks it to end.
    pub fn signalled(&mut self) {
        self.is_signalled = true;
    }

    /// Whether the job is being stopped because of the lease.
    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    pub fn step(&mut self, now: Duration) -> Step {
        let [term_at, kill_at] =
            [TERM_MARGIN, KILL_MARGIN].map(|margin| self.lease_end.saturating_sub(self.duration.mul_f64(margin)));
        if now >= term_at {
            return self.stop(now, kill_at);
        }
        let after_exit = |delay| self.exited_at.map_or(Duration::MAX, |exited_at| exited_at.saturating_add(delay));
        let kill_rest_at = after_exit(self.grace);
        let term_rest_at = if self.is_signalled { Duration::MAX } else { after_exit(TERM_DELAY) };
        if now >= kill_rest_at {
            Step::Kill
        } else if now >= term_rest_at {
            self.signalled();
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
}
