//! Overwrites a key so quickly that it drops a write's id before the write's retry arrives (R66).

use std::time::Duration;

use bytes::Bytes;
use starling_core::quorum::Level;
use starling_core::request::RING_SIZE;

use super::write::{Attempts, WriteRequest};
use super::{Levels, Parameters, WorkloadClient, has_sloppy_buckets};
use crate::kernel::network::HostId;
use crate::kernel::rng::SimRng;

/// One in this many runs has bursts, because they double the operations of a run.
pub const RUNS_PER_BURSTS: u64 = 8;
const WRITES: usize = RING_SIZE + 4;
/// The retry after a burst takes this long to bring a primary up to date.
const CATCH_UP: Duration = Duration::from_millis(100);

impl WorkloadClient {
    pub(super) fn has_bursts(&self) -> bool {
        self.scenario.seed.is_multiple_of(RUNS_PER_BURSTS) && !has_sloppy_buckets()
    }

    /// The first burst makes the key busy, so its replicas keep the ids that the second burst drops.
    pub(super) async fn bursts(&mut self, number: usize, rng: &mut SimRng) {
        let drawn = self.draw_parameters(&number.to_string(), rng);
        for name in ["a", "b"] {
            self.burst(&Parameters { label: format!("{}{name}", drawn.label), ..drawn.clone() }, rng).await;
            tokio::time::sleep(CATCH_UP).await;
        }
    }

    /// Repeats the first write of the burst at every member. A primary that is cut off from the coordinator has missed the
    /// burst, and the other primaries have seen all of it.
    async fn burst(&mut self, drawn: &Parameters, rng: &mut SimRng) {
        let levels = Levels { replicas: Level::Default, primaries: Level::Default };
        let direct = Some(self.any_member(rng));
        let mut first = None;
        let mut used_context = self.known_context(&drawn.key);
        for step in 0..WRITES {
            let label = format!("{}s{step}", drawn.label);
            let parameters = Parameters { levels, ttl: None, is_conditional: false, label, ..drawn.clone() };
            // Read only if the last write gave no new context. A read could repair the primary that must miss the burst.
            if self.known_context(&drawn.key) == used_context {
                self.read(&parameters, false).await;
            }
            used_context = self.known_context(&drawn.key);
            let value = Some(Bytes::from(parameters.label.clone()));
            let write = WriteRequest::draw(&parameters, value, used_context.clone(), rng);
            first.get_or_insert_with(|| write.next_attempt(&parameters));
            let attempts = Attempts { direct, most: 1, longest_pause: Duration::ZERO };
            if !self.make_attempts(&parameters, write, attempts, rng).await {
                return;
            }
        }
        let Some(mut retry) = first.filter(|put| put.request_id.date().is_some()) else { return };
        retry.options.first_attempt = false;
        (0..self.scenario.members).for_each(|node| self.send_later(HostId(node), retry.clone(), Duration::ZERO));
    }
}
