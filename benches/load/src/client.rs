//! The loop of a client.

use std::sync::Arc;

use rand::RngExt as _;
use rand::rngs::SmallRng;

use crate::keys::KeySpace;
use crate::measurements::Recorder;
use crate::schedule::Schedule;
use crate::store::{Store, StoreError};
use crate::workload::{Operation, Workload};

/// As in YCSB, the lengths of ranges are uniform from 1 to this number.
const MAX_RANGE_LENGTH: u64 = 100;

pub struct Client<S: Store> {
    pub number: u64,
    pub store: S,
    pub workload: Workload,
    pub keys: Arc<KeySpace>,
    pub schedule: Arc<Schedule>,
    pub recorder: Arc<Recorder<S::ErrorKind>>,
    pub rng: SmallRng,
}

impl<S: Store> Client<S> {
    pub async fn run(mut self) {
        while let Some(start) = self.schedule.next().await {
            let operation = self.workload.choose(&mut self.rng);
            let result = self.execute(operation).await;
            if start.is_measured {
                self.recorder.record(operation, start.latency_from.elapsed(), result);
            }
        }
    }

    async fn execute(&mut self, operation: Operation) -> Result<(), StoreError<S::ErrorKind>> {
        match operation {
            Operation::Get => self.store.get(self.keys.to_read(&mut self.rng)).await,
            Operation::Put => self.store.put(self.keys.to_write(self.number, &mut self.rng)).await,
            Operation::Insert => {
                let key = self.keys.to_insert(self.number);
                self.store.put(key).await?;
                self.keys.acknowledge(key);
                Ok(())
            }
            Operation::Range => {
                let length = self.rng.random_range(1..=MAX_RANGE_LENGTH);
                self.store.range(self.keys.to_read(&mut self.rng), length).await
            }
            Operation::Modify => {
                let key = self.keys.to_write(self.number, &mut self.rng);
                self.store.get(key).await?;
                self.store.put(key).await
            }
        }
    }
}
