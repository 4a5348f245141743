//! What the clients of plain keys do only in runs with ordered buckets.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use starling_core::name::ObjectKey;

use super::range::{RangeReader, keys_in_group_of};
use super::{Levels, MAJORITY, OperationKind, Parameters, RequestMode, WorkloadClient, draw_levels, scan};
use crate::kernel::rng::SimRng;
use crate::kernel::time;

/// This many ranges in a row usually last longer than a delete.
const RANGES_PER_DELETE: usize = 4;

impl WorkloadClient {
    pub(super) async fn read_random_range(&mut self, rng: &mut SimRng) {
        let mut reader = RangeReader::draw(&self.client, self.scenario.bulk_keys(), rng);
        let levels = draw_levels(rng);
        while !reader.has_ended() && time::now() < self.scenario.load_end() {
            self.read_range_page(&mut reader, levels).await;
        }
    }

    /// Provokes a short read (R39). Writes two keys, and deletes the front key while ranges with a limit of 1 begin there.
    /// A replica that lacks the tombstone stops at the front key, so the range needs a second step to find a live key.
    pub(super) async fn delete_during_ranges(&mut self, number: usize, rng: &mut SimRng) {
        // The first key shares its group with its neighbours.
        let mut keys = keys_in_group_of(&self.scenario.keys[0], self.scenario.bulk_keys());
        keys.shuffle(rng);
        let back = self.put_at_majority(&keys[0], format!("{number}a"), rng).await;
        let front = self.put_at_majority(&keys[1], format!("{number}b"), rng).await;
        let reader = RangeReader::first_from(&self.client, &front.key, &back.key, &keys);
        let (mut deleter, pause) = (self.clone(), Duration::from_millis(rng.random_range(0..3)));
        let read = async {
            for _ in 0..RANGES_PER_DELETE {
                if time::now() < self.scenario.load_end() {
                    self.read_range_page(&mut reader.clone(), MAJORITY).await;
                    tokio::time::sleep(pause).await;
                }
            }
        };
        join(deleter.write_during_load(&front, None, None, rng), read).await;
    }

    async fn put_at_majority(&mut self, key: &ObjectKey, number: String, rng: &mut SimRng) -> Parameters {
        let drawn = self.draw_parameters(&number, rng);
        let put = Parameters { key: key.clone(), levels: MAJORITY, ttl: None, is_conditional: false, ..drawn };
        self.write_during_load(&put, Some(Bytes::from(put.label.clone())), self.known_context(key), rng).await;
        put
    }

    /// The retries of several writes in a row could keep the client busy for long after the load.
    async fn write_during_load(
        &mut self,
        parameters: &Parameters,
        value: Option<Bytes>,
        context: Option<Bytes>,
        rng: &mut SimRng,
    ) {
        if time::now() < self.scenario.load_end() {
            self.write(parameters, value, context, rng).await;
        }
    }

    async fn read_range_page(&mut self, reader: &mut RangeReader, levels: Levels) {
        let (invoked, timeout) = (time::now().0, reader.timeout);
        for (key, shown) in reader.next_page(levels).await {
            let result = shown.map(|entry| entry.as_ref().map(scan::found).unwrap_or_default());
            let read = Parameters { key, levels, timeout, ttl: None, is_conditional: false, label: String::new() };
            let found = self.note_read("range", &read, false, result);
            let kind = OperationKind::Read { waits_for_repair: false, found };
            self.log_operation(&read, invoked, timeout, RequestMode::Scan, kind);
        }
    }
}
