//! The operator's steps in a run with strict keys: reopening closed partitions, and checking that all keys work again.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use starling_checker::{Answer, Call, Expected, Session};
use starling_client::{Client, ClientOptions, ControlClient};
use starling_core::cut::Cut;
use starling_core::index::Catalog;
use starling_core::name::ObjectKey;
use starling_core::token::{Partition, Token};
use starling_proto::control::call;
use starling_recorder::StrictSession;

use super::{Simulation, lock};
use crate::kernel::network::{HostId, NetworkHandle};
use crate::names;
use crate::scenario::{Scenario, StrictRun};
use crate::workload::{self, LEASE, StrictLog};

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// The network of some runs loses packets even without a fault, and the last holder of a lock may still have its lease.
const ATTEMPTS: usize = 5;

impl Simulation {
    /// Adds the keys to which the counter has moved, so that the final checks cover them.
    pub(super) fn add_used_strict_keys(&mut self) {
        for key in self.strict_log.used_keys() {
            if !self.scenario.keys.contains(&key) {
                Arc::make_mut(&mut self.scenario).keys.push(key);
            }
        }
    }

    /// Until now, even the keys that have lost a majority had to be linearizable. In other runs nobody reopens a partition,
    /// so a partition that is closed without need fails the run.
    pub(super) fn accept_lost_disks(&mut self) -> Option<String> {
        if self.scenario.strict != Some(StrictRun::TwoLostDisks) {
            return None;
        }
        let closed = match self.wait_for_wiped_members() {
            Ok(closed) => closed,
            Err(failure) => return Some(failure),
        };
        let of_catalog: Vec<ObjectKey> = self.scenario.indexed_buckets().iter().map(Catalog::key_of).collect();
        let (homes, in_second_bucket) = (lock(&self.witness).named_homes(), self.scenario.key_in_second_bucket());
        let of_bank =
            if workload::has_backups() { [workload::bank_keys(), vec![Cut::key()]].concat() } else { Vec::new() };
        let keys = self
            .scenario
            .strict_keys()
            .iter()
            .chain(&of_catalog)
            .chain(&homes)
            .chain(&of_bank)
            .chain(&in_second_bucket)
            .filter(|key| closed.contains(&workload::partition_of(key)));
        keys.for_each(|key| lock(&self.witness).strict_key_reopened(key));
        self.injected.extend(closed.first().map(|_| "partitions closed after two lost disks"));
        self.reopen_partitions()
    }

    /// Waits until the wiped members have recovered. Returns the partitions that the nodes have closed.
    pub(super) fn wait_for_wiped_members(&mut self) -> Result<Vec<Partition>, String> {
        let unrecovered =
            |run: &Simulation| run.wrong_standing().or_else(|| run.missing_member()).or_else(|| run.rebuilding_node());
        self.wait_until_none(unrecovered).map_or(Ok(()), Err)?;
        Ok(self.servers.iter().filter_map(|server| Some(server.store()?.closed_partitions())).flatten().collect())
    }

    /// A wiped node closes its partitions only after its new directory is registered.
    fn missing_member(&self) -> Option<String> {
        let members = lock(&self.witness).ring()?.survivors(&[].into()).len();
        (self.serving_nodes().len() < members).then(|| "a wiped member does not serve".to_owned())
    }

    pub(super) fn reopen_partitions(&mut self) -> Option<String> {
        let members = self.serving_nodes();
        self.run_operator("reopens the closed partitions", |network| async move {
            for member in members {
                let control = control_of(&network, member).await?;
                control.try_ask(call::reopen_partitions(), TIMEOUT).await.map_err(|error| error.to_string())?;
            }
            Ok(())
        })
    }

    pub(super) fn check_strict_keys(&mut self) -> Option<String> {
        self.scenario.strict?;
        self.deliver_late_prepares();
        self.use_strict_keys()
    }

    /// A refusal is immediate, and changes nothing.
    fn deliver_late_prepares(&self) {
        for (host, store) in self.servers.iter().filter_map(|server| Some((server.host, server.store()?))) {
            lock(&self.witness).check_late_prepares(host, |key, ballot| {
                let promise = store.promise_ballot(workload::partition_of(key), Token::of(key), ballot);
                matches!(promise.now_or_never(), Some(Err(_)))
            });
        }
    }

    pub(super) fn use_strict_keys(&mut self) -> Option<String> {
        if workload::has_transactions() {
            return self.use_transaction_keys();
        }
        let (scenario, log) = (Arc::clone(&self.scenario), self.strict_log.clone());
        self.run_operator("reads and writes all strict keys", |network| use_all_keys(network, scenario, log))
    }

    pub(super) fn serving_nodes(&self) -> Vec<usize> {
        (0..self.servers.len()).filter(|index| self.serves(*index)).collect()
    }
}

pub(super) async fn control_of(network: &NetworkHandle, node: usize) -> Result<ControlClient, String> {
    let mut failure = String::new();
    for _ in 0..ATTEMPTS {
        match ControlClient::connect_over(network, &HostId(node).address().to_string()).await {
            Ok(control) => return Ok(control),
            Err(error) => failure = error.to_string(),
        }
    }
    Err(failure)
}

/// The requests are part of the history. The puts create the keys again that tombstone GC has removed.
async fn use_all_keys(network: NetworkHandle, scenario: Arc<Scenario>, log: StrictLog) -> Result<(), String> {
    let client = Client::connect_over(Arc::new(network), scenario.seed_addresses(), ClientOptions::default()).await;
    let (client, workload) = (&client.map_err(|error| error.to_string())?, &log.workload);
    let (session, lock) = (&mut workload.session(Session(0)), workload.lock(0));
    for key in scenario.strict_keys() {
        insist(session, client, key, || if *key == lock { Call::Acquire { duration: LEASE } } else { Call::Get })
            .await?;
    }
    for key in log.registers() {
        let put = || Call::Put { value: workload.next_value(), expected: Expected::Anything, has_ttl: false };
        insist(session, client, &key, put).await?;
        insist(session, client, &key, || Call::Get).await?;
    }
    Ok(())
}

async fn insist(
    session: &mut StrictSession,
    client: &Client,
    key: &ObjectKey,
    call: impl Fn() -> Call,
) -> Result<(), String> {
    let mut failure = String::new();
    for _ in 0..ATTEMPTS {
        let step = session.perform(client, key, call(), TIMEOUT).await;
        failure = match step.error {
            Some(error) => error.to_string(),
            None if step.operation.answer == Answer::Rejected => step.operation.to_string(),
            None => return Ok(()),
        };
        tokio::time::sleep(LEASE * 5 / 4).await;
    }
    Err(format!("{} is not available, although all faults are healed: {failure}", names::key(key)))
}
