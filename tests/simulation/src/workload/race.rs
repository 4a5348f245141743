//! Two conditional writes on one state of a key, of which at most one may be acknowledged (R65).

use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use rand::RngExt as _;
use starling_core::quorum::Level;

use super::write::{Attempts, WriteRequest};
use super::{MAJORITY, Parameters, WorkloadClient};
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time::TICK;

/// A loser often repeats its write after the fault that has let both writes through.
const LONGEST_PAUSE: Duration = Duration::from_secs(3);

impl WorkloadClient {
    /// Reads a key, and sends both writes at once, each to a random node. In a third of the races, the second write has no
    /// condition. Any primary can coordinate that write, so it meets the first write even in a healthy cluster.
    pub(super) async fn race(&mut self, number: usize, rng: &mut SimRng) {
        let drawn = self.draw_parameters(&number.to_string(), rng);
        let parameters = Parameters { levels: MAJORITY, ttl: None, is_conditional: true, ..drawn };
        self.read(&parameters, false).await;
        let context = self.known_context(&parameters.key);
        let mut rival = self.clone();
        let of_rival = Parameters { is_conditional: rng.random_ratio(2, 3), ..parameters.clone() };
        // A conditional write reads first, which takes a round trip.
        let link = self.scenario.link_quality;
        let longest_delay =
            if of_rival.is_conditional { Duration::ZERO } else { (link.delay + link.jitter + TICK) * 3 };
        let delay = longest_delay.mul_f64(rng.random());
        let first = self.compete(&parameters, 'a', context.clone());
        let second = async {
            tokio::time::sleep(delay).await;
            rival.compete(&of_rival, 'b', context).await;
        };
        join(first, second).await;
    }

    async fn compete(&mut self, shared: &Parameters, letter: char, context: Option<Bytes>) {
        let parameters = Parameters { label: format!("{}{letter}", shared.label), ..shared.clone() };
        let rng = &mut rng_for(self.scenario.seed, &format!("race of {}", parameters.label));
        let mut write = WriteRequest::draw(&parameters, Some(parameters.label.clone().into()), context, rng);
        // With this read, even a node that is cut off lets the write through. Only the verdicts then stop the write.
        if rng.random() {
            write.r = Level::One;
        }
        let attempts = Attempts { direct: Some(self.any_member(rng)), most: 2, longest_pause: LONGEST_PAUSE };
        self.make_attempts(&parameters, write, attempts, rng).await;
    }
}
