//! The cluster's time, by which the nodes decide what has expired. The clock of this machine may be wrong.

use std::time::{Duration, Instant};

use starling_admin::probe::STATUS_LIMIT;
use starling_admin::units::wall_time;
use starling_core::wall::WallTime;

use crate::args::Global;
use crate::connect::member::MemberConnection;
use crate::output::{Failure, Intent, Kind, Out};

/// Attempts to ask a node for the time.
const ATTEMPTS: u32 = 4;
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// The cluster's time at one moment. A monotonic clock measures the time since then, because the wall clock of this
/// machine may be adjusted during an import.
#[derive(Debug, Clone, Copy)]
pub struct ClusterClock {
    cluster: WallTime,
    read_at: Instant,
}

impl ClusterClock {
    /// Asks a node for the time. Falls back to this machine's clock if the node does not report the time, or if the
    /// user may not read metrics.
    ///
    /// # Errors
    /// No node has answered.
    pub async fn read(global: &Global, out: &Out) -> Result<ClusterClock, Failure> {
        let reported = repeat(PAUSE, || time_of_cluster(global)).await;
        if reported.as_ref().is_err_and(|failure| failure.kind == Kind::Denied) {
            out.warn(
                "using this machine's clock for expiry: reading the cluster's time needs the permission `metrics`",
            );
            return Ok(ClusterClock::local());
        }
        let reported = reported.map_err(|failure| {
            let message = format!("the expiry times of an export need the time of the cluster: {}", failure.message);
            Failure::new(failure.kind, message)
                .hint("`starling cluster status` shows which nodes are up; then run the same command again")
        })?;
        Ok(ClusterClock::starting_at(reported.unwrap_or_else(wall_time)))
    }

    /// For records without expiry times.
    pub fn local() -> ClusterClock {
        ClusterClock::starting_at(wall_time())
    }

    fn starting_at(cluster: WallTime) -> ClusterClock {
        ClusterClock { cluster, read_at: Instant::now() }
    }

    pub fn now(&self) -> WallTime {
        self.at(Instant::now())
    }

    fn at(&self, moment: Instant) -> WallTime {
        self.cluster.after(moment.saturating_duration_since(self.read_at))
    }
}

/// Retries transient failures, up to `ATTEMPTS` attempts in all.
async fn repeat<T>(pause: Duration, ask: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    for _ in 1..ATTEMPTS {
        match ask().await {
            Err(failure) if failure.kind.is_transient() => tokio::time::sleep(pause).await,
            answer => return answer,
        }
    }
    ask().await
}

/// None if the node does not report it.
async fn time_of_cluster(global: &Global) -> Result<Option<WallTime>, Failure> {
    let member = MemberConnection::open(global, STATUS_LIMIT).await?;
    let status = member.control.status(STATUS_LIMIT).await.map_err(|error| member.failure(error, Intent::Read))?;
    Ok(status.conditions().time)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn the_time_of_the_cluster_goes_on_by_a_monotonic_clock() {
        const DAY: Duration = Duration::from_secs(24 * 60 * 60);
        let clock = ClusterClock::starting_at(WallTime(5));
        assert_eq!(clock.at(clock.read_at), WallTime(5));
        assert_eq!(clock.at(clock.read_at + DAY), WallTime(5).after(DAY));
    }

    /// The answer to the last attempt, and the number of attempts, if the first ones fail.
    async fn attempts(failures: u32, kind: Kind) -> (Result<(), Kind>, u32) {
        let asked = Cell::new(0);
        let answer = repeat(Duration::ZERO, async || {
            asked.set(asked.get() + 1);
            if asked.get() > failures { Ok(()) } else { Err(Failure::new(kind, "no answer")) }
        });
        (answer.await.map_err(|failure| failure.kind), asked.get())
    }

    #[tokio::test]
    async fn a_node_without_an_answer_is_asked_again_a_few_times() {
        assert_eq!(attempts(2, Kind::Unreachable).await, (Ok(()), 3));
        assert_eq!(attempts(u32::MAX, Kind::Unreachable).await, (Err(Kind::Unreachable), ATTEMPTS));
        assert_eq!(attempts(1, Kind::Usage).await, (Err(Kind::Usage), 1));
    }
}
