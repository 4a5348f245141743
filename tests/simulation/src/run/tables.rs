//! The steps of a run with tables. `reap_after` is longer than the run, so the run does not wait for tombstone GC.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::RngExt as _;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::replica::DiskRoom;
use starling_proto::control::call;

use super::convergence::CONVERGENCE_LIMIT;
use super::strict::{TIMEOUT, control_of};
use super::{Simulation, lock};
use crate::kernel::host::Process;
use crate::kernel::network::{HostId, NetworkHandle};
use crate::kernel::rng::rng_for;
use crate::scenario::InjectedFault;
use crate::verdict::Verdict;
use crate::witness::Invariant;
use crate::workload::{self, TableClient};

impl Simulation {
    pub fn run_tables(mut self) -> Verdict {
        self.start_creating_cluster();
        let failure = self
            .wait_for_cluster()
            .err()
            .or_else(|| self.use_tables())
            .or_else(|| self.wait_for_ring_changes())
            .or_else(|| self.wait_until_none(Simulation::divergence))
            .or_else(|| self.replace_table_during_pause())
            .or_else(|| self.crash_between_attempts())
            .or_else(|| self.lose_entry_of_table())
            .or_else(|| self.wait_until_none(Simulation::divergence));
        self.finish(failure)
    }

    fn use_tables(&mut self) -> Option<String> {
        self.start_operator();
        let nodes = (0..self.scenario.nodes).collect();
        let client = self.table_client("tables", nodes)(self.network.attach_process(self.scenario.client_host(0)));
        let (process, witness) = (Process::start("c1"), Arc::clone(&self.witness));
        let task = process.spawn(async move {
            if let Err(failure) = client.run().await {
                lock(&witness).report_violation(Invariant::Liveness, failure);
            }
        });
        self.clients.push(process);
        self.run_until(self.scenario.load_end());
        self.heal();
        while !task.is_finished() && self.now < self.scenario.load_end() + CONVERGENCE_LIMIT {
            self.tick();
        }
        (!task.is_finished()).then(|| "a call to a table does not end".to_owned())
    }

    /// Pauses the coordinator of transfers between two tables, and replaces one of the tables meanwhile (R58 to R60). Some
    /// runs also drain a node or fill all disks.
    fn replace_table_during_pause(&mut self) -> Option<String> {
        let mut rng = rng_for(self.scenario.seed, "replaced table");
        let mut others = self.serving_nodes();
        let paused = others.remove(rng.random_range(0..others.len()));
        let client = self.table_client("accounts", others.clone());
        let failure = self.run_operator("creates two tables", |network| client(network).create_accounts());
        if failure.is_some() || self.scenario.allows_downgrade() {
            return failure;
        }
        let pause = self.now + Duration::from_millis(rng.random_range(500..900));
        self.clients.clear();
        self.network.end_process(self.scenario.client_host(0));
        let network = self.network.attach_process(self.scenario.client_host(0));
        let process = Process::start("c1");
        process.spawn(self.table_client("transfers", Vec::new())(network).transfer_through(HostId(paused), pause));
        self.clients.push(process);
        self.run_until(pause);
        self.transcript.note("fault", format!("pause during transfers: n{}", paused + 1));
        self.injected.push("pause during transfers");
        self.servers[paused].pause(true);
        if rng.random_bool(0.3) {
            self.injected.push("full disks during a deletion");
            self.servers.iter().for_each(|server| server.disk.set_room(DiskRoom::ForDeletes));
        }
        let drained = rng.random_bool(0.3).then(|| others[0]);
        let client = self.table_client("replacement", others.clone());
        let failure = self.run_operator("replaces a table", |network| async move {
            set_drained(&network, drained, true).await?;
            client(network.clone()).replace_credits().await?;
            set_drained(&network, drained, false).await
        });
        // If only the paused node and one other node have an intent, the third replica needs free space to finish it.
        self.servers.iter().for_each(|server| server.disk.set_room(DiskRoom::Enough));
        let balances = Arc::new(Mutex::new(Vec::new()));
        let (client, found) = (self.table_client("balances", others.clone()), Arc::clone(&balances));
        let failure = failure.or_else(|| {
            self.run_operator("reads the accounts", |network| async move {
                *lock(&found) = client(network).balances().await?;
                Ok(())
            })
        });
        self.apply_conditions();
        self.servers[paused].pause(false);
        self.run_until(self.now + Duration::from_secs(4));
        let (client, before) = (self.table_client("audit", others), lock(&balances).clone());
        failure.or_else(|| self.run_operator("checks the accounts", |network| client(network).check_accounts(before)))
    }

    /// In a quarter of the runs, all nodes lose the hash of a request whose receipt is gone (R61).
    fn crash_between_attempts(&mut self) -> Option<String> {
        if !rng_for(self.scenario.seed, "crash between attempts").random_bool(0.25) {
            return None;
        }
        let nodes = self.serving_nodes();
        let client = self.table_client("busy item", nodes.clone());
        let failure = self.run_operator("makes an item busy", |network| client(network).bury_receipt());
        self.transcript.note("fault", "kill -9 between two attempts: all nodes");
        self.injected.push("kill -9 between two attempts");
        for node in &nodes {
            self.take_down(*node, true, 1.0);
            self.bring_up(*node);
        }
        let client = self.table_client("retry", nodes);
        failure.or_else(|| self.run_operator("retries a write", |network| client(network).retry_buried_write()))
    }

    /// Creates a table while one primary of its entry is down, and destroys the disks of the other two. So only the
    /// members' copies have the table. A majority of the members has to remain, to register the new disks.
    fn lose_entry_of_table(&mut self) -> Option<String> {
        let entry = ObjectKey::new(BucketName::table_catalog(), "tables/ledger").expect("the key is valid");
        let (mut nodes, primaries) = (self.serving_nodes(), lock(&self.witness).primaries(&entry));
        let members = lock(&self.witness).ring()?.survivors(&[].into()).len();
        let [absent, first, second] = primaries[..] else { return None };
        if members < 5
            || self.scenario.allows_downgrade()
            || !rng_for(self.scenario.seed, "lost entry").random_bool(0.3)
        {
            return None;
        }
        // A node with an empty disk knows no addresses, so it needs the name service.
        let mut faults = self.scenario.faults.iter();
        if faults.any(|it| matches!(it.fault, InjectedFault::NameOutage { is_permanent: true, .. })) {
            return None;
        }
        self.take_down(absent, true, 1.0);
        nodes.retain(|node| *node != absent);
        let client = self.table_client("lost table", nodes);
        if let Some(failure) = self.run_operator("creates a table", |network| client(network).create_ledger()) {
            return Some(failure);
        }
        self.transcript.note("fault", format!("lost majority of the catalog: n{} n{}", first + 1, second + 1));
        self.injected.push("lost majority of the catalog");
        for node in [first, second] {
            self.take_down(node, false, 0.0);
            self.wipe_disk(node);
        }
        primaries.iter().for_each(|node| self.bring_up(*node));
        let closed = match self.wait_for_wiped_members() {
            Ok(closed) => closed,
            Err(failure) => return Some(failure),
        };
        let keys = lock(&self.witness).strict_keys();
        for key in keys.iter().filter(|key| closed.contains(&workload::partition_of(key))) {
            lock(&self.witness).strict_key_reopened(key);
        }
        let client = self.table_client("reopened table", self.serving_nodes());
        self.reopen_partitions()
            .or_else(|| self.run_operator("uses the table", |network| client(network).use_reopened_ledger()))
    }

    /// Returns a function that takes a network, and makes a client that calls these nodes.
    fn table_client(&self, purpose: &str, nodes: Vec<usize>) -> impl FnOnce(NetworkHandle) -> TableClient + use<> {
        let (scenario, witness, transcript) =
            (Arc::clone(&self.scenario), Arc::clone(&self.witness), self.transcript.clone());
        let rng = rng_for(scenario.seed, purpose);
        move |network| TableClient { scenario, network, witness, transcript, rng, nodes, has_failed: false }
    }
}

async fn set_drained(network: &NetworkHandle, node: Option<usize>, wanted: bool) -> Result<(), String> {
    let Some(node) = node else { return Ok(()) };
    control_of(network, node)
        .await?
        .ask(call::drain(wanted), TIMEOUT)
        .await
        .map(drop)
        .map_err(|error| error.to_string())
}
