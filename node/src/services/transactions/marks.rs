//! Closes the [cuts](starling_core::cut) whose time is over, and removes their marks from the keys that no client writes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::cut::{Cut, CutId, LIFETIME};
use starling_core::name::ObjectKey;
use starling_core::table_fence::Fence;
use starling_proto::data::RequestError;
use starling_proto::trace::Trace;

use super::Transactions;
use crate::services::coordinator::Request;

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// One Paxos round removes a mark on all primaries. So only a key's first primary sweeps its mark until the cut is this old.
const OVERDUE: Duration = LIFETIME.saturating_mul(2);

impl Transactions {
    /// Never returns.
    pub(super) async fn close_cuts(&self) {
        let mut cuts = self.cluster.store.watch_cut();
        while let Ok(open) = cuts.wait_for(|cut| cut.is_open).await.map(|cut| *cut) {
            tokio::time::sleep(open.time_left(self.cluster.expiry_time().now)).await;
            if self.cluster.store.cut() == open {
                self.catch_up_with(open.id).await;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// Learns what has become of a cut, and closes the last cut if its time is over.
    pub(super) async fn catch_up_with(&self, id: CutId) {
        let close = |last: Cut| {
            let is_over = last.is_open && last.time_left(self.cluster.expiry_time().now).is_zero();
            // The cut's key lacks this cut if its partition has lost data.
            (is_over || last.id < id).then(|| Cut { id: id.max(last.id), ..last.closed() })
        };
        let closed = async { self.coordinator.close_cut(&self.request()?, close).await };
        if let Err(error) = Box::pin(closed).await {
            tracing::debug!(%error, "cannot close a cut");
        }
    }

    /// Does not retry after a failure. A leftover mark only takes space, and the sweeper's next pass tries again.
    pub(super) async fn sweep_mark(&self, key: &ObjectKey, cut: CutId) {
        if !self.is_due_to_sweep(key, cut) {
            return;
        }
        let swept = async { Arc::clone(&self.coordinator).write_back(self.request()?, key.clone()).await };
        match swept.await {
            Ok(_) => self.counters.cut_marks_swept.add(1),
            Err(error) => tracing::debug!(?key, %error, "cannot remove the mark of a cut"),
        }
    }

    pub(super) fn request(&self) -> Result<Request, RequestError> {
        Ok(self.coordinator.request(Trace::random(), Instant::now() + self.cluster.config.request_timeout)?)
    }

    fn is_due_to_sweep(&self, key: &ObjectKey, cut: CutId) -> bool {
        let store = &self.cluster.store;
        let Some(ring) = store.ring().filter(|_| cut <= store.cut().last_closed()) else { return false };
        let is_first = ring.read().primaries_of(key).first() == Some(&self.cluster.id());
        let is_overdue = Duration::from_millis(self.cluster.expiry_time().now.0.abs_diff(cut.0)) >= OVERDUE;
        (is_first || is_overdue)
            && ring.primaries(key).contains(self.cluster.id())
            && store.fence_of(key) == Fence::Open
    }
}
