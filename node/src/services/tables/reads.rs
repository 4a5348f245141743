//! `GetItem`, `BatchGetItem` and `TransactGetItems`.

use std::future::ready;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::name::ObjectKey;
use starling_core::object::Sibling;
use starling_core::strict::Register;
use starling_dynamodb::request::{Envelope, MAX_BATCH_BYTES, Reads};
use starling_dynamodb::{ReadOperation, Result};
use starling_proto::data::GetRequest;

use super::patience::Patience;
use super::{TableCall, Tables};
use crate::support::admission::AdmittedBulk;

pub(super) const READS_AT_ONCE: usize = 16;

impl Tables {
    pub(super) async fn read(
        &self,
        call: &TableCall<'_>,
        operation: ReadOperation,
        time: &Patience,
    ) -> Result<Vec<u8>> {
        let envelope = Envelope::of_reads(operation, call.body)?;
        let tables = self.open_tables(call, &envelope, time).await?;
        let reads = Reads::new(operation, envelope, &tables)?;
        let mut admitted = None;
        let items = match operation {
            ReadOperation::GetItem => vec![item_of(self.read_key(&reads.keys()[0], time).await?)],
            ReadOperation::BatchGetItem => {
                let admitted = admitted.insert(time.retry(|_| ready(self.admission.admit_bulk(0))).await?);
                self.read_batch(reads.keys(), admitted, time).boxed().await?
            }
            ReadOperation::TransactGetItems => self.read_snapshot(reads.keys(), time).boxed().await?,
        };
        self.confirm_tables(&tables, time).await?;
        reads.respond(items)
    }

    pub(super) async fn read_key(&self, key: &ObjectKey, time: &Patience) -> Result<Option<Sibling>> {
        let began = Instant::now();
        self.telemetry.keys.note(key, false, began);
        let get = |request| Arc::clone(&self.coordinator).strict_get(request, GetRequest::new(key.clone()));
        let found = time.retry(get).await?;
        self.coordinator.reads.note(began.elapsed());
        Ok(Register::value_of(&found.answer.object).cloned())
    }

    pub(super) async fn read_snapshot(&self, keys: &[ObjectKey], time: &Patience) -> Result<Vec<Option<Bytes>>> {
        // The JSON of items is larger than their size, which the caller checks.
        let read =
            |request| async move { self.transactions.values_at_one_instant(&request, keys, MAX_BATCH_BYTES).await };
        Ok(time.retry(read).await?.into_iter().map(item_of).collect())
    }

    /// Reads at least the first key. Stops at a failure, and when the response or the node's memory is full.
    async fn read_batch(
        &self,
        keys: &[ObjectKey],
        admitted: &mut AdmittedBulk,
        time: &Patience,
    ) -> Result<Vec<Option<Bytes>>> {
        let read = |key: ObjectKey| {
            async move {
                let _turn = self.admission.wait_for_turn(time.deadline).await;
                self.read_key(&key, time).await.map(item_of)
            }
            .boxed()
        };
        let (mut reads, mut items, mut bytes) =
            (stream::iter(keys.to_vec()).map(read).buffered(READS_AT_ONCE), Vec::new(), 0);
        while let Some(item) = reads.next().await {
            bytes += item.iter().flatten().map(Bytes::len).sum::<usize>();
            let fits = bytes <= MAX_BATCH_BYTES && self.admission.enlarge_bulk(admitted, bytes).is_ok();
            if !items.is_empty() && (item.is_err() || !fits) {
                break;
            }
            items.push(item?);
        }
        Ok(items)
    }
}

pub(super) fn item_of(sibling: Option<Sibling>) -> Option<Bytes> {
    sibling?.value.bytes().cloned()
}
