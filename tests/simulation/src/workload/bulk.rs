//! Bulk gets, puts and deletes. Each key has its own quorum, and is logged as an operation of its own.

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use starling_client::Many;
use starling_proto::bulk::{Bulk, Results};
use starling_proto::data::{DataServiceClient, GetReply, GetRequest, RequestError, WithOptions};

use super::direct::{DIRECT_TIMEOUT, NoReply, call_directly};
use super::write::{WriteRequest, combine, result_of, result_of_reply};
use super::{Found, Levels, OperationKind, Parameters, RequestMode, WorkloadClient, WriteResult, found};
use crate::kernel::network::HostId;
use crate::kernel::rng::SimRng;
use crate::kernel::time;

/// The most keys in a bulk operation.
const MAX_KEYS: usize = 4;

impl WorkloadClient {
    pub(super) async fn run_bulk_operation(&mut self, number: usize, rng: &mut SimRng) {
        let batch = self.draw_batch(number, rng);
        // The client library groups the keys by their primaries. A direct call makes one node handle all keys.
        let direct = rng.random_bool(0.4).then(|| HostId(rng.random_range(0..self.scenario.members)));
        match rng.random_range(0..10) {
            0..3 => self.read_many(&batch, direct, rng).await,
            3..6 => {
                self.read_many(&batch, direct, rng).await;
                self.write_many(&batch, false, direct, rng).await;
            }
            6..9 => self.write_many(&batch, false, direct, rng).await,
            _ => self.write_many(&batch, true, direct, rng).await,
        }
    }

    /// Distinct keys, with a common timeout.
    fn draw_batch(&self, number: usize, rng: &mut SimRng) -> Vec<Parameters> {
        let count = rng.random_range(2..=MAX_KEYS);
        let timeout = Duration::from_secs(rng.random_range(1..=3));
        let keys = self.scenario.bulk_keys().sample(rng, count);
        let parameters = keys.zip('a'..).map(|(key, letter)| Parameters {
            key: key.clone(),
            timeout,
            ..self.draw_parameters(&format!("{number}{letter}"), rng)
        });
        parameters.collect()
    }

    async fn read_many(&mut self, batch: &[Parameters], direct: Option<HostId>, rng: &mut SimRng) {
        let (invoked, waits_for_repair) = (time::now().0, rng.random_bool(0.2));
        let results = match direct {
            Some(node) => self.get_many_directly(node, batch, waits_for_repair).await,
            None => {
                let gets: Vec<_> = batch.iter().map(|parameters| self.get(parameters, waits_for_repair)).collect();
                let fetched = Many::from(gets).await.into_iter();
                fetched.map(|fetched| fetched.as_ref().map(found).map_err(ToString::to_string)).collect()
            }
        };
        let mode = direct.map_or(RequestMode::Routed, RequestMode::Direct);
        for (parameters, result) in batch.iter().zip(results) {
            let time_limit = if direct.is_some() { DIRECT_TIMEOUT } else { parameters.timeout };
            let found = self.note_read("bulk read", parameters, waits_for_repair, result);
            self.log_operation(parameters, invoked, time_limit, mode, OperationKind::Read { waits_for_repair, found });
        }
    }

    /// Returns the results of the keys that the node has answered.
    async fn get_many_directly(
        &self,
        node: HostId,
        batch: &[Parameters],
        wait_for_repair: bool,
    ) -> Vec<Result<Found, String>> {
        let get = |Parameters { key, levels: Levels { replicas, primaries }, .. }: &Parameters| GetRequest {
            r: *replicas,
            pr: *primaries,
            wait_for_repair,
            ..GetRequest::new(key.clone())
        };
        let gets = Bulk::from(batch.iter().map(get).collect::<Vec<_>>());
        let call = |service: DataServiceClient, context| async move { service.get_many(context, gets).await };
        let result = |reply: Result<Result<GetReply, RequestError>, NoReply>| match reply {
            Ok(Ok(GetReply { siblings, context, clock, deleted, .. })) => Ok(Found {
                values: siblings.into_iter().map(|sibling| sibling.value).collect(),
                context,
                clock,
                deleted,
            }),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("no reply".to_owned()),
        };
        reply_of_each(call_directly(&self.network, node, call).await, batch.len()).into_iter().map(result).collect()
    }

    /// Sometimes repeats all writes if one of them is not acknowledged.
    async fn write_many(&mut self, batch: &[Parameters], deletes: bool, direct: Option<HostId>, rng: &mut SimRng) {
        let invoked = time::now().0;
        let draw = |parameters: &Parameters| {
            let value = (!deletes).then(|| Bytes::from(parameters.label.clone()));
            let context = self.known_context(&parameters.key).filter(|_| rng.random_bool(0.8));
            WriteRequest::draw(parameters, value, context, rng)
        };
        let mut writes: Vec<WriteRequest> = batch.iter().map(draw).collect();
        let mut results = self.attempt_many(batch, &mut writes, direct).await;
        let mut attempts = 1;
        if results.iter().any(|result| matches!(result, WriteResult::Unknown)) && rng.random_bool(0.5) {
            writes.iter_mut().zip(&results).for_each(|(write, result)| write.note_result(result));
            let latest = self.attempt_many(batch, &mut writes, None).await;
            results = results.into_iter().zip(latest).map(|(earlier, latest)| combine(earlier, latest)).collect();
            attempts += 1;
        }
        for ((parameters, write), result) in batch.iter().zip(writes).zip(results) {
            let time_limit = parameters.timeout.max(DIRECT_TIMEOUT) * attempts;
            self.log_write(parameters, invoked, time_limit, direct, write, result);
        }
    }

    /// Sends writes that are all puts or all deletes.
    async fn attempt_many(
        &self,
        batch: &[Parameters],
        writes: &mut [WriteRequest],
        direct: Option<HostId>,
    ) -> Vec<WriteResult> {
        let deletes = writes.iter().all(WriteRequest::is_delete);
        let pairs = batch.iter().zip(writes.iter_mut());
        let results: Vec<WriteResult> = match direct {
            Some(node) => {
                let puts =
                    Bulk::from(pairs.map(|(parameters, write)| write.next_attempt(parameters)).collect::<Vec<_>>());
                let call = |service: DataServiceClient, context| async move { service.put_many(context, puts).await };
                let replies = reply_of_each(call_directly(&self.network, node, call).await, batch.len());
                replies.into_iter().map(result_of_reply).collect()
            }
            None if deletes => {
                let deletes: Vec<_> = pairs.map(|(parameters, write)| self.delete(parameters, write)).collect();
                Many::from(deletes).await.into_iter().map(result_of).collect()
            }
            None => {
                let puts: Vec<_> = pairs.map(|(parameters, write)| self.put(parameters, write)).collect();
                Many::from(puts).await.into_iter().map(result_of).collect()
            }
        };
        assert_eq!(results.len(), writes.len(), "each write has a result");
        for ((parameters, write), result) in batch.iter().zip(&*writes).zip(&results) {
            self.note(format!("bulk {} → {result}", write.describe(parameters)));
        }
        results
    }
}

/// A failure of the whole call counts for each of its keys.
fn reply_of_each<T>(
    reply: Result<Result<WithOptions<Results<T>>, RequestError>, NoReply>,
    keys: usize,
) -> Vec<Result<Result<T, RequestError>, NoReply>> {
    match reply {
        Ok(Ok(results)) => results.body.into_iter().map(Ok).collect(),
        Ok(Err(error)) => (0..keys).map(|_| Ok(Err(error.clone()))).collect(),
        Err(no_reply) => (0..keys).map(|_| Err(no_reply)).collect(),
    }
}
