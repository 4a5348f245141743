//! The last step of some runs: all members go back to snapshots that are seconds apart.
//!
//! Later snapshots prove that earlier snapshots are old copies, so the cluster may need `restore-copies`. The witness cannot
//! follow that. The operator checks instead that all members serve again, with every value from before the first snapshot.

use std::sync::Arc;
use std::time::Duration;

use starling_client::{Bucket, Client, ClientOptions};
use starling_core::quorum::Level;

use crate::kernel::network::NetworkHandle;
use crate::run::{Simulation, lock};
use crate::scenario::{OperatorAction, Scenario};
use crate::workload;

/// Enough keys that most pairs of members hold the only replicas of some key.
const KEYS: usize = 16;
/// The operator steps in after this time, in which a single old copy is replaced.
const PATIENCE: Duration = Duration::from_secs(15);

impl Simulation {
    pub(in crate::run) fn roll_back_to_staggered_snapshots(&mut self) -> Option<String> {
        let (name, gap, staggered) = self.scenario.operator_actions().find_map(|action| match action {
            OperatorAction::StaggeredRollback { gap, staggered } => Some((action.name(), gap, staggered)),
            _ => None,
        })?;
        self.injected.push(name);
        lock(&self.witness).stop_watching();
        let earlier_losses = self.disk_losses.clone();
        let failure = self
            .start_from_staggered_snapshots(gap, staggered)
            .or_else(|| self.restore_copies_if_needed())
            .or_else(|| self.wait_until_none(|run| run.idle_member().or_else(|| run.rebuilding_node())))
            .or_else(|| {
                let scenario = Arc::clone(&self.scenario);
                self.run_operator("reads the keys that all snapshots have", |network| {
                    read_first_round(network, scenario)
                })
            });
        // The directories that were replaced here excuse nothing in the history.
        self.disk_losses = earlier_losses;
        failure
    }

    fn start_from_staggered_snapshots(&mut self, gap: Duration, staggered: usize) -> Option<String> {
        let mut copies = Vec::new();
        for (round, index) in self.serving_nodes().into_iter().enumerate() {
            if round <= staggered {
                let scenario = Arc::clone(&self.scenario);
                let failure =
                    self.run_operator("writes before a snapshot", |network| write_round(network, scenario, round));
                if failure.is_some() {
                    return failure;
                }
                self.run_until(self.now + gap);
            }
            copies.push((index, self.servers[index].disk.memory.copy()));
        }
        self.start_from_copies(copies);
        None
    }

    fn restore_copies_if_needed(&mut self) -> Option<String> {
        self.run_until(self.now + PATIENCE);
        self.idle_member()?;
        self.injected.push("operator: restore-copies");
        self.confirm_restoration().or_else(|| self.wait_until_none(Simulation::unrestored_member))
    }

    fn idle_member(&self) -> Option<String> {
        let index = self.restored_members().find(|index| !self.serves(*index))?;
        Some(format!("n{} does not serve after the rollback", index + 1))
    }
}

async fn write_round(network: NetworkHandle, scenario: Arc<Scenario>, round: usize) -> Result<(), String> {
    let bucket = pairs(network, &scenario).await?;
    for key in keys_of(round) {
        let stored = bucket.put(key.clone(), key).w(Level::All).await;
        stored.map_err(|error| format!("a write before a snapshot fails: {error}"))?;
    }
    Ok(())
}

async fn read_first_round(network: NetworkHandle, scenario: Arc<Scenario>) -> Result<(), String> {
    let bucket = pairs(network, &scenario).await?;
    for key in keys_of(0) {
        let read = bucket.get(key.clone()).r(Level::All).await;
        let read = read.map_err(|error| format!("{key} cannot be read after the rollback: {error}"))?;
        if !read.values().any(|value| value[..] == *key.as_bytes()) {
            return Err(format!("{key} was written before the first snapshot, and is gone after the rollback"));
        }
    }
    Ok(())
}

async fn pairs(network: NetworkHandle, scenario: &Scenario) -> Result<Bucket, String> {
    let client = Client::connect_over(Arc::new(network), scenario.seed_addresses(), ClientOptions::default()).await;
    Ok(client.map_err(|error| error.to_string())?.bucket_named(workload::bucket_name(workload::PAIRS)))
}

fn keys_of(round: usize) -> Vec<String> {
    (0..KEYS).map(|number| format!("round{round}.{number}")).collect()
}
