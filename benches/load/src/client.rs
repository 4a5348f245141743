//! The loop of a client.

use std::sync::Arc;

use rand::rngs::SmallRng;

use crate::keys::KeySpace;
use crate::measurements::Recorder;
use crate::schedule::Schedule;
use crate::store::{Store, StoreError};
use crate::workload::{Operation, Workload};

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
            Operation::Modify => {
                let key = self.keys.to_write(self.number, &mut self.rng);
                self.store.get(key).await?;
                self.store.put(key).await
            }
        }
    }
}
