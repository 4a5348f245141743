//! What the clients of plain keys do only in runs with ordered buckets.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use starling_core::name::ObjectKey;
use tokio::task::JoinHandle;

use super::range::{RangeReader, keys_in_group_of};
use super::{Levels, MAJORITY, OperationKind, Parameters, RequestMode, WorkloadClient, draw_levels, scan};
use crate::kernel::rng::{SimRng, rng_for};
use crate::kernel::time;
use crate::server::{EXPIRY_MARGIN, REAP_AFTER};

/// This many ranges in a row usually last longer than a delete.
const RANGES_PER_DELETE: usize = 4;
/// The TTL of the expiring keys. A short TTL gives a run many GC rounds.
const SHORT_TTL: Duration = Duration::from_millis(100);

impl WorkloadClient {
    pub(super) async fn read_random_range(&mut self, rng: &mut SimRng) {
        let mut reader = RangeReader::draw(&self.client, self.scenario.bulk_keys(), rng);
        let levels = draw_levels(rng);
        if rng.random_bool(0.4) {
            reader = reader.complete();
        }
        if rng.random_bool(0.2) {
            reader = reader.allow_incomplete();
        }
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

    /// The first client writes the expiring keys, concurrently with its other operations.
    pub(super) fn start_rewrites(&self) -> Vec<JoinHandle<()>> {
        let keys = self.scenario.expiring_keys().iter().filter(|_| self.number == 0);
        keys.map(|key| tokio::spawn(self.clone().rewrite_during_gc(key.clone()))).collect()
    }

    /// Writes the key again whenever its expired value is due for GC. Some writes then arrive between a primary's
    /// agreement and the end of the round (R11). The other keys are written too often to become due during the load.
    async fn rewrite_during_gc(mut self, key: ObjectKey) {
        let gc_interval = REAP_AFTER / 4;
        for number in 0..self.scenario.active_operations {
            let name = format!("{}.{number}", key.key().escape_ascii());
            let mut rng = rng_for(self.scenario.seed, &format!("rewrite {name}"));
            let drawn = self.draw_parameters(&name, &mut rng);
            let put =
                Parameters { key: key.clone(), levels: MAJORITY, ttl: Some(SHORT_TTL), is_conditional: false, ..drawn };
            let (value, context) = (Bytes::from(put.label.clone()), self.known_context(&key));
            self.write_during_load(&put, Some(value), context, &mut rng).await;
            let jitter = Duration::from_millis(rng.random_range(0..gc_interval.as_millis() as u64));
            let pause = SHORT_TTL + EXPIRY_MARGIN + jitter;
            if time::now() + pause >= self.scenario.load_end() {
                return;
            }
            tokio::time::sleep(pause).await;
        }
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
