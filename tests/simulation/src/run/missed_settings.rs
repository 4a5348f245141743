//! The last step of some runs: a node is frozen while a bucket loses its TTL, and gets a write as soon as it resumes
//! (R67). No bucket's TTL applies to the writes of the clients, so only this step can show a stale setting.

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use starling_client::ControlClient;
use starling_core::ids::RequestId;
use starling_core::metadata::Metadata;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::quorum::Level;
use starling_core::settings::Setting;
use starling_proto::control::{SETTINGS_TIMEOUT, SettingsChange};
use starling_proto::data::{DataServiceClient, Expiry, PutRequest};

use super::final_checks::BUCKET;
use super::{Simulation, lock};
use crate::kernel::network::{HostId, NetworkHandle};
use crate::kernel::rng::rng_for;
use crate::kernel::time;
use crate::witness::Invariant;
use crate::{names, workload};

/// The chance that a run has this step, if the run is suitable.
const CHANCE: f64 = 0.25;
/// Each change gets this time to spread. It also lets the peers of the frozen node close their connections.
const WAIT: Duration = Duration::from_secs(3);
const AN_HOUR_IN_MILLIS: &str = "3600000";
const ATTEMPTS: usize = 5;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(50);

impl Simulation {
    pub(super) fn write_after_missed_setting(&mut self) -> Option<String> {
        if !self.suits_scripted_failure() || !rng_for(self.scenario.seed, "missed setting").random_bool(CHANCE) {
            return None;
        }
        let primaries: Vec<HostId> = lock(&self.witness).primaries(&key()).into_iter().map(HostId).collect();
        // With a single primary, a write needs no peer, so no newer setting can reach it.
        let [frozen, other, ..] = primaries[..] else { return None };
        self.injected.push("change of a setting during a pause");
        self.change_ttl(other, Some(AN_HOUR_IN_MILLIS));
        self.servers[frozen.0].pause(true);
        lock(&self.witness).pause_began(frozen);
        self.run_until(self.now + WAIT);
        self.change_ttl(other, None);
        let peers_know = (0..self.servers.len()).all(|index| index == frozen.0 || !self.has_ttl(index));
        self.servers[frozen.0].pause(false);
        lock(&self.witness).pause_ended(frozen);
        if peers_know {
            self.check_write(frozen);
        }
        self.wait_until_none(Simulation::divergence)
    }

    /// The change may fail on a slow network.
    fn change_ttl(&mut self, node: HostId, millis: Option<&'static str>) {
        self.run_operator("changes the TTL of a bucket", |network| async move {
            let control = ControlClient::connect_over(&network, &node.address().to_string()).await;
            let control = control.map_err(|error| error.to_string())?;
            let changes = [(Setting::Ttl.name().to_owned(), millis.map(str::to_owned))].into();
            let change = SettingsChange { bucket: key().bucket().clone(), changes };
            control.change_settings(change, SETTINGS_TIMEOUT).await.map(drop).map_err(|error| error.to_string())
        });
        self.run_until(self.now + WAIT);
    }

    /// Whether the node serves, and has a TTL for the bucket.
    fn has_ttl(&self, index: usize) -> bool {
        let node = self.servers[index].node().filter(|_| self.serves(index));
        node.is_some_and(|node| node.cluster.store.bucket_settings(&key()).ttl.is_some())
    }

    fn check_write(&mut self, node: HostId) {
        let failure = self.run_operator("writes at the node that was frozen", |network| async move {
            match first_acknowledged(&network, node).await {
                Some(Expiry::At(_)) => Err(format!("{}: a write has got a TTL that was cleared", names::key(&key()))),
                Some(Expiry::Never | Expiry::Unknown) | None => Ok(()),
            }
        });
        let mut witness = lock(&self.witness);
        witness.count_check(Invariant::QuorumMet);
        if let Some(failure) = failure {
            witness.report_violation(Invariant::QuorumMet, failure);
        }
    }
}

fn key() -> ObjectKey {
    ObjectKey::new(workload::bucket_name(BUCKET), "resumed").expect("a valid key")
}

/// The expiry of the first write that is acknowledged. The node may refuse writes until it has reconnected.
async fn first_acknowledged(network: &NetworkHandle, node: HostId) -> Option<Expiry> {
    for attempt in 0..ATTEMPTS {
        let value = Value::new(Bytes::from(format!("resumed{attempt}")), None, Metadata::default());
        let mut put = PutRequest::new(key(), value, RequestId::dated(time::wall(), rand::random()));
        put.options.first_attempt = true;
        put.pw = Level::Quorum;
        let call = |service: DataServiceClient, context| async move { service.put(context, put).await };
        if let Ok(Ok(reply)) = workload::call_directly(network, node, call).await {
            return Some(reply.expiry);
        }
        tokio::time::sleep(ATTEMPT_PAUSE).await;
    }
    None
}
