//! Throttles background transfers with one rate limit, in bytes per second, that handoff, streaming, rebuild and
//! anti-entropy share.
//!
//! The rate drops while requests wait for this node's disk ([`starling_core::pacing`]).

use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_core::pacing::{LocalWork, Pacing};
use tokio::sync::Mutex as AsyncMutex;

use crate::runtime::lock;

/// The longest delay of a peer's page request while client requests have priority.
const MAX_PAGE_DELAY: Duration = Duration::from_secs(1);

pub struct TransferPace {
    pacing: Mutex<Pacing>,
    began: Instant,
    /// When the next object may be sent.
    next: AsyncMutex<Instant>,
}

impl TransferPace {
    pub fn new(bytes_a_second: u64) -> TransferPace {
        let now = Instant::now();
        TransferPace { pacing: Mutex::new(Pacing::new(bytes_a_second as f64)), began: now, next: AsyncMutex::new(now) }
    }

    /// Waits until an object of that many bytes may be sent.
    pub async fn wait_for(&self, bytes: usize) {
        let mut next = self.next.lock().await;
        tokio::time::sleep_until((*next).into()).await;
        let rate = lock(&self.pacing).rate(self.began.elapsed());
        *next = Instant::now().max(*next) + Duration::from_secs_f64(bytes as f64 / rate);
    }

    /// Delays reading a page for a peer while client requests are waiting for this node's disk. The page does not count
    /// against this node's rate limit, because the peer applies its own.
    pub async fn yield_to_requests(&self, bytes: usize) {
        if let Some(rate) = self.reduced_rate() {
            tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / rate).min(MAX_PAGE_DELAY)).await;
        }
    }

    /// Records how long the disk took for a request.
    pub fn note_request(&self, part: LocalWork, began: Instant) {
        lock(&self.pacing).note(part, began.elapsed());
    }

    fn reduced_rate(&self) -> Option<f64> {
        let mut pacing = lock(&self.pacing);
        let rate = pacing.rate(self.began.elapsed());
        pacing.gives_way().then_some(rate)
    }
}
