//! A late step of some runs: a first attempt turns up after its key has dropped the receipt of its retry (R38).
//!
//! The clients rarely retry so many writes of one key. So the operator cuts off one primary, retries a write at another
//! primary, and replaces that write with one retry after another. Only the logs of dropped receipts then remember the
//! write.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{OptionFuture, join};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use starling_core::ids::RequestId;
use starling_core::metadata::Metadata;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::request::{MAX_RECEIPTS, RING_SIZE};
use starling_proto::data::{DataServiceClient, GetRequest, PutRequest};

use super::final_checks::BUCKET;
use super::{Simulation, lock};
use crate::kernel::network::{HostId, Link, NetworkHandle};
use crate::kernel::rng::rng_for;
use crate::kernel::time;
use crate::witness::Invariant;
use crate::{names, workload};

/// The chance that a run has this step, if the run is suitable.
const CHANCE: f64 = 0.25;
const LATER_RETRIES: usize = MAX_RECEIPTS + RING_SIZE;
const REPLACED: &str = "replaced";
/// Within this time after the cut has ended, the primary may or may not have caught up.
const LONGEST_DELAY: Duration = Duration::from_secs(3);

impl Simulation {
    /// The first attempt is either stored by the primary that is cut off, or reaches any primary after the cut.
    pub(super) fn send_late_attempt(&mut self) -> Option<String> {
        let mut rng = rng_for(self.scenario.seed, "late attempt");
        if !self.suits_scripted_failure() || !rng.random_bool(CHANCE) {
            return None;
        }
        self.injected.push("first attempt after many retries");
        let mut primaries: Vec<HostId> = lock(&self.witness).primaries(&key()).into_iter().map(HostId).collect();
        primaries.shuffle(&mut rng);
        let is_delayed: bool = rng.random();
        let mut first = put_of(Bytes::from(REPLACED));
        first.options.first_attempt = true;
        if !self.retry_during_cut(primaries[0], primaries[1], first.clone(), is_delayed) {
            return self.wait_until_none(Simulation::divergence);
        }
        if is_delayed {
            self.run_until(self.now + LONGEST_DELAY.mul_f64(rng.random()));
            self.deliver(primaries[rng.random_range(0..primaries.len())], first);
        }
        self.check_get(primaries[rng.random_range(0..primaries.len())]);
        self.wait_until_none(|run| run.stored_attempt().or_else(|| run.divergence()))
    }

    /// A lost disk loses its log of receipts, and a wrong clock changes which siblings are looked up. Runs with strict
    /// keys or an operator have last steps of their own.
    pub(super) fn suits_scripted_failure(&self) -> bool {
        let scenario = &self.scenario;
        scenario.strict.is_none()
            && scenario.region.is_none()
            && scenario.operator_actions().next().is_none()
            && scenario.clock_errors().max_skew.is_zero()
            && !scenario.faults.iter().any(|scheduled| scheduled.fault.loses_data())
    }

    /// Returns whether all retries were acknowledged. A slow network can delay a retry until it is refused.
    fn retry_during_cut(&mut self, absent: HostId, coordinator: HostId, first: PutRequest, is_delayed: bool) -> bool {
        let others = (0..self.servers.len()).map(HostId).filter(|node| *node != absent);
        let links: Vec<Link> = others.flat_map(|node| [(absent, node), (node, absent)]).collect();
        self.transcript.note("fault", format!("{} is cut off", self.names.host(absent)));
        links.iter().for_each(|link| self.network.cut(*link));
        let failure = self.run_operator("retries a write, and replaces it with many retries", |network| async move {
            let attempt = OptionFuture::from((!is_delayed).then(|| send(&network, absent, first.clone())));
            join(attempt, retry_and_replace(&network, coordinator, first.clone())).await.1
        });
        links.iter().for_each(|link| self.network.repair(*link));
        self.transcript.note("fault", "the cut ends");
        failure.is_none()
    }

    /// The answer does not matter, because the client has long had the answer to its retry.
    fn deliver(&mut self, node: HostId, first: PutRequest) {
        self.run_operator("delivers the first attempt", |network| async move {
            send(&network, node, first).await.map(drop)
        });
    }

    /// The get may fail, because its node may still take its peers for down.
    fn check_get(&mut self, node: HostId) {
        let failure = self.run_operator("reads the key of the retries", |network| async move {
            let call =
                |service: DataServiceClient, context| async move { service.get(context, GetRequest::new(key())).await };
            match workload::call_directly(&network, node, call).await {
                Ok(Ok(reply)) if reply.siblings.iter().any(|sibling| sibling.value == REPLACED) => {
                    Err(format!("{}: a get shows a late attempt of a replaced write", names::key(&key())))
                }
                _ => Ok(()),
            }
        });
        let mut witness = lock(&self.witness);
        witness.count_check(Invariant::RetriesAppliedOnce);
        if let Some(failure) = failure {
            witness.report_violation(Invariant::RetriesAppliedOnce, failure);
        }
    }

    fn stored_attempt(&self) -> Option<String> {
        let key = key();
        let witness = lock(&self.witness);
        let node = (0..self.servers.len()).map(HostId).find(|node| {
            let record = witness.disk(*node).record(&key);
            record.is_some_and(|record| {
                witness.shown_values(&key, &record.object, time::wall()).contains(&REPLACED.into())
            })
        })?;
        Some(format!(
            "{} still holds a late attempt of a replaced write of {}",
            self.names.host(node),
            names::key(&key)
        ))
    }
}

fn key() -> ObjectKey {
    ObjectKey::new(workload::bucket_name(BUCKET), "retried").expect("a valid key")
}

/// A dated write counts as a retry, unless it says that it is a first attempt.
fn put_of(value: Bytes) -> PutRequest {
    let request = RequestId::dated(time::wall(), rand::random());
    PutRequest::new(key(), Value::new(value, None, Metadata::default()), request)
}

async fn retry_and_replace(network: &NetworkHandle, node: HostId, mut retry: PutRequest) -> Result<(), String> {
    retry.options.first_attempt = false;
    let mut context = send(network, node, retry).await?;
    for number in 0..LATER_RETRIES {
        let next = PutRequest { context: Some(context), ..put_of(Bytes::from(format!("later{number}"))) };
        context = send(network, node, next).await?;
    }
    Ok(())
}

/// Returns the context of the write.
async fn send(network: &NetworkHandle, node: HostId, put: PutRequest) -> Result<Bytes, String> {
    let call = |service: DataServiceClient, context| async move { service.put(context, put).await };
    let reply = workload::call_directly(network, node, call).await.map_err(|_| "a write gets no answer")?;
    let reply = reply.map_err(|error| error.to_string())?;
    reply.context.ok_or_else(|| "a write returns no context".to_owned())
}
