//! Checks the answer of `sync_bucket`: each member that seemed to run has the settings, unless the answer names that member.

use std::collections::BTreeMap;

use starling_core::ids::Run;
use starling_core::name::{BucketName, NodeName};
use starling_core::settings::Registers;

use super::{Simulation, lock};
use crate::kernel::network::HostId;
use crate::witness::Invariant;

/// A call of `sync_bucket` that is under way, or has just been answered.
pub(super) struct SyncCall {
    pub node: HostId,
    pub bucket: BucketName,
    pub registers: Registers,
    /// The members that `node` has considered available, without a restart, since the call began. None before the first tick.
    pub available: Option<BTreeMap<usize, Run>>,
    /// The answer.
    pub unconfirmed: Option<Vec<NodeName>>,
}

impl Simulation {
    pub(super) fn check_settings_sync(&mut self) {
        let Some(mut call) = lock(&self.shared).settings_sync.take() else { return };
        let now = self.available_members(call.node).unwrap_or_default();
        let available = call.available.get_or_insert_with(|| now.clone());
        available.retain(|index, run| now.get(index) == Some(run));
        let Some(unconfirmed) = &call.unconfirmed else {
            lock(&self.shared).settings_sync = Some(call);
            return;
        };
        for member in available.keys().filter_map(|index| self.servers[*index].node()) {
            let name = &member.cluster.config.name;
            let stored = member.cluster.store.settings().registers(&call.bucket).cloned().unwrap_or_default();
            let has_all = call.registers.iter().all(|(setting, register)| stored.get(setting) >= Some(register));
            if !has_all && !unconfirmed.contains(name) {
                let what = format!("sync_bucket has succeeded, but {name} lacks the settings");
                lock(&self.witness).report_violation(Invariant::QuorumMet, what);
            }
        }
    }

    /// The run of each server that this node considers an available member.
    fn available_members(&self, node: HostId) -> Option<BTreeMap<usize, Run>> {
        let node = self.servers[node.0].node()?;
        let ring = node.cluster.store.ring()?;
        let members = self.servers.iter().enumerate().filter_map(|(index, server)| {
            let other = server.node()?;
            let id = other.cluster.id();
            (ring.members().contains_key(&id) && node.cluster.is_available(id))
                .then(|| (index, other.cluster.store.run()))
        });
        Some(members.collect())
    }
}
