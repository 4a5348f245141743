//! Measures a peer's [distance](starling_core::distance).

use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::distance::{PING_INTERVAL, RoundTrips};
use starling_core::report::Failure;
use starling_proto::liveness::SILENCE;
use starling_proto::peer::PeerClient;
use starling_proto::trace::Trace;
use tokio::time::sleep;

use super::Link;
use crate::runtime::lock;

/// How often a link checks whether it needs pings.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Link {
    /// Zero within a region.
    pub fn distance(&self) -> Duration {
        lock(&self.round_trips).distance()
    }

    /// See [`RoundTrips::distance_at_most`].
    pub fn distance_at_most(&self) -> Duration {
        lock(&self.round_trips).distance_at_most()
    }

    /// None before the first answer.
    pub fn round_trip(&self) -> Option<Duration> {
        lock(&self.round_trips).lowest()
    }

    /// Returns when the peer has sent nothing for `interval`, and has then left a ping unanswered. The interval may have
    /// begun before this call.
    pub async fn until_silent(&self, interval: Duration) {
        loop {
            let now = tokio::time::Instant::now();
            let since = now.checked_sub(interval).unwrap_or(now);
            let has_heard = || self.liveness.load().as_ref().is_some_and(|liveness| liveness.heard_since(since));
            if !has_heard() && self.ping(self.slow_after() + interval / 2).await.is_err() && !has_heard() {
                return;
            }
            sleep(interval / 2).await;
        }
    }

    /// Pings the peer while its distance is unknown. Never returns.
    pub(in crate::cluster) async fn measure_distance(&self) {
        loop {
            while lock(&self.round_trips).needs_ping() {
                sleep(PING_INTERVAL).await;
                _ = self.ping(SILENCE).await;
            }
            sleep(if self.round_trip().is_some() { CHECK_INTERVAL } else { PING_INTERVAL }).await;
        }
    }

    /// Returns the peer's wall clock.
    pub(super) async fn ping(&self, timeout: Duration) -> Result<u64, Failure> {
        let sent = Instant::now();
        let call = |client: Arc<PeerClient>, context| async move { client.clock(context, ().into()).await };
        let clock = self.call(Trace::random(), timeout, call).await?;
        self.update_round_trips(|round_trips| round_trips.note_ping(sent.elapsed(), Instant::now()));
        Ok(clock)
    }

    pub(super) fn update_round_trips(&self, update: impl FnOnce(&mut RoundTrips)) {
        let mut round_trips = lock(&self.round_trips);
        let before = round_trips.distance_at_most();
        update(&mut round_trips);
        let distance = round_trips.distance_at_most();
        if distance != before {
            [&self.reads, &self.writes, &self.ranges].iter().for_each(|times| times.latency.set_distance(distance));
        }
    }
}
