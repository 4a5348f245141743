//! Reads several keys at one instant.

use std::sync::Arc;
use std::time::Instant;

use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling};
use starling_core::strict::Register;
use starling_core::transaction::{Answer, Coordination, MAX_BYTES, Observation, Snapshot, SnapshotProgress};
use starling_proto::data::RequestError;

use super::Transactions;
use super::coordinate::nothing_done;
use super::request::check_keys;
use crate::services::coordinator::get::Found;
use crate::services::coordinator::{Request, invalid};
use crate::support::admission::Admitted;

const READS_AT_ONCE: usize = 16;

impl Transactions {
    /// The results are in the order of the keys. The caller needs the permission to read each key.
    ///
    /// # Errors
    /// As for a get, and [`RequestError::Invalid`] beyond the limits of a transaction.
    pub async fn snapshot(self: &Arc<Self>, request: Request, keys: &[ObjectKey]) -> Result<Vec<Found>, RequestError> {
        check_keys(keys.iter()).map_err(|why| invalid(why.for_snapshot()))?;
        let values = self.values_at_one_instant(&request, keys, MAX_BYTES).await?;
        let found = |(key, value): (&ObjectKey, Option<Sibling>)| {
            let object = value.map(|value| Register::with_value(&Object::default(), Some(value)));
            self.coordinator.found_chosen(&request, key, (object.unwrap_or_default(), Vec::new()))
        };
        keys.iter().zip(values).map(found).collect()
    }

    /// The keys must be distinct, and their values may have `max_bytes` together.
    pub(crate) async fn values_at_one_instant(
        self: &Arc<Self>,
        request: &Request,
        keys: &[ObjectKey],
        max_bytes: usize,
    ) -> Result<Vec<Option<Sibling>>, RequestError> {
        keys.iter().for_each(|key| self.telemetry.keys.note(key, false, Instant::now()));
        let (mut snapshot, mut admitted) = (Snapshot::default(), self.admission.admit(0)?);
        loop {
            match snapshot.after_pass(self.read_pass(request, keys, max_bytes, &mut admitted).await?) {
                SnapshotProgress::ReadAgain => {}
                SnapshotProgress::Done(values) => return Ok(values),
                SnapshotProgress::Contended => {
                    return self.read_with_intents(request, keys, max_bytes, admitted).boxed().await;
                }
            }
        }
    }

    async fn read_pass(
        &self,
        request: &Request,
        keys: &[ObjectKey],
        max_bytes: usize,
        admitted: &mut Admitted,
    ) -> Result<Vec<Observation>, RequestError> {
        let read = |key: ObjectKey| {
            async move {
                let _turn = self.admission.wait_for_turn(request.deadline).await;
                self.coordinator.observe(request, &key).await
            }
            .boxed()
        };
        let mut reads = stream::iter(keys.to_vec()).map(read).buffered(READS_AT_ONCE);
        let (mut pass, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        while let Some(observation) = reads.next().await.transpose()? {
            bytes += observation.value.as_ref().map_or(0, |sibling| sibling.value.size());
            check_size(bytes, max_bytes)?;
            self.admission.enlarge(admitted, bytes)?;
            pass.push(observation);
        }
        Ok(pass)
    }

    async fn read_with_intents(
        self: &Arc<Self>,
        request: &Request,
        keys: &[ObjectKey],
        max_bytes: usize,
        admitted: Admitted,
    ) -> Result<Vec<Option<Sibling>>, RequestError> {
        self.counters.snapshots_contended.add(1);
        let coordination =
            Coordination::read(keys.to_vec(), self.cluster.id(), self.first_attempt()).map_err(invalid)?;
        let (answer, error) = self.coordinate(request.clone(), coordination, admitted).await;
        let Answer::Values(values) = answer else { return Err(nothing_done(error)) };
        check_size(values.iter().flatten().map(|sibling| sibling.value.size()).sum(), max_bytes).map(|()| values)
    }
}

fn check_size(bytes: usize, max_bytes: usize) -> Result<(), RequestError> {
    if bytes > max_bytes {
        return Err(invalid(format!("the values have more than {max_bytes} bytes together: read fewer keys at once")));
    }
    Ok(())
}
