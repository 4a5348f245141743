//! The cluster's time, by which the nodes decide what has expired (R12). The clock of this machine may be wrong.

use std::time::{Duration, Instant};

use starling_client::{ControlClient, Error, ErrorKind};
use starling_core::wall::WallTime;
use starling_proto::control::call;

use crate::units::wall_time;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const NOT_REPORTED: &str = "using this machine's clock, because the node does not report the cluster's time: upgrade the \
                            nodes, or use the permission `metrics`";

/// The cluster's time at one moment. A monotonic clock measures the time since then, because the wall clock of this
/// machine may be adjusted during a command.
#[derive(Debug, Clone, Copy)]
pub struct ClusterClock {
    cluster: WallTime,
    read_at: Instant,
    round_trip: Duration,
    warning: Option<&'static str>,
}

impl ClusterClock {
    /// Asks a node for the time. An older node may not tell it: see [`ClusterClock::warning`].
    ///
    /// # Errors
    /// The node has not answered.
    pub async fn read(control: &ControlClient) -> Result<ClusterClock, Error> {
        let asked_at = Instant::now();
        let reported = match control.ask(call::time(), CALL_TIMEOUT).await {
            Err(error) if error.kind() == ErrorKind::Unsupported => time_in_status(control).await?,
            answer => Some(answer?),
        };
        Ok(match reported {
            Some(time) => ClusterClock { round_trip: asked_at.elapsed(), ..ClusterClock::starting_at(time) },
            None => ClusterClock { warning: Some(NOT_REPORTED), ..ClusterClock::local() },
        })
    }

    /// The clock of this machine, for work that has no cluster or no times.
    pub fn local() -> ClusterClock {
        ClusterClock::starting_at(wall_time())
    }

    pub fn starting_at(cluster: WallTime) -> ClusterClock {
        ClusterClock { cluster, read_at: Instant::now(), round_trip: Duration::ZERO, warning: None }
    }

    /// What to tell the user if [`ClusterClock::read`] had to take the clock of this machine.
    pub fn warning(&self) -> Option<&'static str> {
        self.warning
    }

    /// The earliest time that the node's clock can show now.
    pub fn now(&self) -> WallTime {
        self.at(Instant::now())
    }

    /// The latest time that the node's clock can show now. The added millisecond covers the rounding of the node's answer.
    pub fn latest(&self) -> WallTime {
        self.at(Instant::now() + self.round_trip + Duration::from_millis(1))
    }

    fn at(&self, moment: Instant) -> WallTime {
        self.cluster.after(moment.saturating_duration_since(self.read_at))
    }
}

async fn time_in_status(control: &ControlClient) -> Result<Option<WallTime>, Error> {
    match control.ask(call::status(), CALL_TIMEOUT).await {
        Err(error) if error.kind() == ErrorKind::Denied => Ok(None),
        status => Ok(status?.conditions().time),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_the_cluster_goes_on_by_a_monotonic_clock() {
        const DAY: Duration = Duration::from_secs(24 * 60 * 60);
        let clock = ClusterClock::starting_at(WallTime(5));
        assert_eq!(clock.at(clock.read_at), WallTime(5));
        assert_eq!(clock.at(clock.read_at + DAY), WallTime(5).after(DAY));
    }
}
