//! The operator creates the cluster before the load starts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use starling_client::{ClientError, ControlClient, Error};
use starling_core::layout::{BucketRules, Layout};
use starling_core::name::BucketName;
use starling_core::object::SiblingMode;
use starling_core::quorum::ReplicaCount;
use starling_core::settings::Setting;
use starling_proto::control::{Init, SettingsChange, call};

use super::regions::link_all;
use super::{Simulation, lock};
use crate::kernel::host::Process;
use crate::kernel::network::{HostId, NetworkHandle};
use crate::kernel::time::{self, SimTime};
use crate::{names, workload};

impl Simulation {
    pub(super) fn start_creating_cluster(&mut self) {
        self.transcript.note("op", "creates the cluster as soon as its nodes have found each other");
        let network = self.network.attach_process(self.scenario.operator_host());
        let (shared, members, deadline) = (Arc::clone(&self.shared), self.scenario.members, self.scenario.load_start());
        let (process, region) =
            (Process::start("op"), self.scenario.region.clone().filter(|_| !self.scenario.links_late()));
        let keys = self.scenario.keys_without_paxos().iter().filter(|_| workload::has_sloppy_buckets());
        let sloppy: BTreeSet<BucketName> = keys.map(|key| key.bucket().clone()).collect();
        process.spawn(async move {
            let create = async {
                init_until(network.clone(), members, deadline).await?;
                try_join_all(sloppy.iter().map(|bucket| make_sloppy_until(&network, bucket, deadline))).await?;
                match region {
                    Some(region) => link_all(&network, &region, deadline).await,
                    None => Ok(()),
                }
            };
            let created = create.await;
            lock(&shared).cluster_created = Some(created);
        });
        self.operator = Some(process);
    }

    /// Runs the simulation until the load starts. By then the cluster must serve.
    pub(super) fn wait_for_cluster(&mut self) -> Result<(), String> {
        while self.now < self.scenario.load_start() {
            self.tick();
            self.note_creation()?;
        }
        // Another region may have run the simulation up to the load.
        self.note_creation()?;
        if !(0..self.scenario.members).all(|index| self.serves(index)) {
            return Err("the cluster was not created in time".to_owned());
        }
        self.ring_mismatch().or_else(|| self.missing_link().filter(|_| !self.scenario.links_late())).map_or(Ok(()), Err)
    }

    fn note_creation(&self) -> Result<(), String> {
        let Some(created) = lock(&self.shared).cluster_created.take() else { return Ok(()) };
        created.map_err(|error| format!("the cluster could not be created: {error}"))?;
        self.note_replicas();
        Ok(())
    }

    fn note_replicas(&self) {
        for key in &self.scenario.keys {
            let replicas = lock(&self.witness).primary_names(key);
            self.transcript.note("op", format!("{} is stored on {replicas}", names::key(key)));
        }
    }
}

/// Retries `init` until gossip has connected the nodes.
pub(super) async fn init_until(network: NetworkHandle, members: usize, deadline: SimTime) -> Result<Layout, String> {
    let mut last = String::new();
    while time::now() < deadline {
        tokio::time::sleep(Duration::from_millis(100)).await;
        match init(&network, members).await {
            Ok(layout) => return Ok(layout),
            Err(error) => last = error.to_string(),
        }
    }
    Err(last)
}

async fn init(network: &NetworkHandle, members: usize) -> Result<Layout, ClientError> {
    let control = ControlClient::connect_over(network, &HostId(0).address().to_string()).await?;
    let init = Init {
        members: (1..=members).map(|number| format!("n{number}").parse().expect("a valid name")).collect(),
        weights: BTreeMap::new(),
        partitions: workload::partitions(),
        replicas: ReplicaCount::DEFAULT,
        buckets: buckets(),
    };
    let layout = control.init(init, Duration::from_secs(5)).await?;
    let sessions = workload::bucket_name(workload::SESSIONS);
    // `init` makes only the plain bucket overwriting.
    if sessions.properties().has_ranges() {
        let accepted = control.try_ask(call::prepare_overwriting(sessions), Duration::from_secs(5)).await;
        accepted.map_err(Error::into_details)?;
    }
    Ok(layout)
}

async fn make_sloppy_until(network: &NetworkHandle, bucket: &BucketName, deadline: SimTime) -> Result<(), String> {
    loop {
        match make_sloppy(network, bucket).await {
            Err(_) if time::now() < deadline => tokio::time::sleep(Duration::from_millis(100)).await,
            result => return result.map_err(|error| error.to_string()),
        }
    }
}

async fn make_sloppy(network: &NetworkHandle, bucket: &BucketName) -> Result<(), ClientError> {
    let control = ControlClient::connect_over(network, &HostId(0).address().to_string()).await?;
    let changes = [Setting::Pr, Setting::Pw].map(|setting| (setting.name().to_owned(), Some("0".to_owned())));
    let change = SettingsChange { bucket: bucket.clone(), changes: changes.into() };
    control.change_settings_without_majority(change, Duration::from_secs(5)).await.map(drop)
}

/// The buckets with rules of their own.
pub fn buckets() -> BTreeMap<BucketName, BucketRules> {
    let name = |text: &str| text.parse::<BucketName>().expect("a valid name");
    let sessions = BucketRules { mode: SiblingMode::LastWriteWins, ..BucketRules::default() };
    let two = ReplicaCount::try_from(2).expect("from 1 to 7");
    let pairs = BucketRules { replicas: Some(two), ..BucketRules::default() };
    [(name(workload::SESSIONS), sessions), (name(workload::PAIRS), pairs)].into_iter().collect()
}
