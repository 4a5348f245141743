//! The operator: changes the ring and the settings of a bucket while clients work and other faults are active.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use starling_client::{ClientError, ControlClient, ring_change};
use starling_core::change::Change;
use starling_core::layout::BucketRules;
use starling_core::name::{BucketName, NodeName};
use starling_core::quorum::ReplicaCount;
use starling_core::ring::Phase;
use starling_core::settings::{Register, Registers, Setting};
use starling_proto::control::{Committed, SettingsChange, call};

use super::convergence::CONVERGENCE_LIMIT;
use super::settings_sync::SyncCall;
use super::{SharedState, Simulation, buckets, lock};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::host::Process;
use crate::kernel::network::{HostId, NetworkHandle};
use crate::workload;

const SET_TIMEOUT: Duration = Duration::from_secs(5);
/// A node continues with a proposal for up to this long after the operator has given up.
const LATE_PROPOSAL: Duration = Duration::from_secs(12);
const OPERATOR_INTERVAL: Duration = Duration::from_millis(700);
/// The clients do not use this bucket, so its settings do not affect them.
const UNUSED_BUCKET: &str = "set";

const LOST_SETTING: Excuse =
    Excuse("lost setting: the node that acknowledged it has lost its disk", Ceiling { percent: 5, times: 10 });

impl Simulation {
    pub(super) fn start_operator(&mut self) {
        let network = self.restart_operator();
        let (shared, nodes) = (Arc::clone(&self.shared), self.scenario.nodes);
        let process = Process::start("op");
        process.spawn(self.pursue_goals(network.clone()));
        if self.scenario.region_number() == Some(0) {
            process.spawn(self.drain_links(network.clone()));
        }
        process.spawn(async move { carry_out_requests(&network, &shared, nodes).await });
        self.operator = Some(process);
    }

    pub(super) fn request_membership_change(&mut self, joins: &BTreeSet<HostId>, leaves: &BTreeSet<HostId>) {
        let joins = joins.iter().map(|node| Change::Join { name: self.node_name(*node), weight: 1 });
        let leaves = leaves.iter().map(|node| Change::Leave(self.node_name(*node)));
        lock(&self.shared).ring_changes.push_back(joins.chain(leaves).collect());
    }

    /// Queues the removal of a dead member ahead of all other ring changes, because those may be blocked by the dead
    /// member.
    pub(super) fn request_removal(&mut self, dead: HostId, replacement: Option<HostId>) {
        let join = replacement.map(|node| Change::Join { name: self.node_name(node), weight: 1 });
        let changes = join.into_iter().chain([Change::Remove(self.node_name(dead))]).collect();
        lock(&self.shared).ring_changes.push_front(changes);
    }

    pub(super) fn request_replica_count(&mut self, bucket: &str, replicas: u8) {
        let bucket = workload::bucket_name(bucket).rules_owner().into_owned();
        let rules = BucketRules {
            replicas: Some(ReplicaCount::try_from(replicas).expect("from 1 to 7")),
            ..buckets().get(&bucket).copied().unwrap_or_default()
        };
        lock(&self.shared).ring_changes.push_back(vec![Change::Bucket { bucket, rules }]);
    }

    pub(super) fn request_weight(&mut self, node: HostId, weight: u32) {
        let name = self.node_name(node);
        lock(&self.shared).ring_changes.push_back(vec![Change::Weigh { name, weight }]);
    }

    pub(super) fn request_setting(&mut self, node: HostId, setting: Setting, value: Option<&str>) {
        let changes = [(setting.name().to_owned(), value.map(str::to_owned))].into();
        // If the clients use a bucket that should ignore the setting, that bucket gets it. All checks must then still hold.
        let mut used = self.scenario.keys.iter().map(|key| key.bucket());
        let ignoring = used.find(|bucket| bucket.properties().why_ignored(setting).is_some()).cloned();
        let bucket = ignoring.unwrap_or_else(|| UNUSED_BUCKET.parse().expect("a valid name"));
        let change = SettingsChange { bucket, changes };
        lock(&self.shared).setting_changes.push_back((node, change));
    }

    fn node_name(&self, node: HostId) -> NodeName {
        self.names.identity(node).name.clone()
    }

    /// Checks that all serving nodes have the same settings, including every acknowledged change. See
    /// [`Simulation::may_have_lost_setting`] for the exception.
    pub(super) fn settings_mismatch(&self) -> Option<String> {
        let serving = (0..self.servers.len()).filter(|index| self.serves(*index));
        let settings = serving.filter_map(|index| Some((index, self.servers[index].node()?.cluster.store.settings())));
        let settings: Vec<_> = settings.collect();
        if let Some(pair) = settings.windows(2).find(|pair| pair[0].1 != pair[1].1) {
            return Some(format!("n{} and n{} have different settings", pair[0].0 + 1, pair[1].0 + 1));
        }
        let (_, stored) = settings.first()?;
        let is_stored = |bucket: &BucketName, name: &String, register: &Register| {
            stored.registers(bucket).and_then(|registers| registers.get(name)).is_some_and(|stored| stored >= register)
        };
        for (node, bucket, registers) in &lock(&self.shared).acknowledged_settings {
            for (name, _) in registers.iter().filter(|(name, register)| !is_stored(bucket, name, register)) {
                if self.may_have_lost_setting(*node) {
                    LOST_SETTING.count_once();
                } else {
                    return Some(format!("the setting {name} was acknowledged, but no node has it"));
                }
            }
        }
        None
    }

    /// Whether all copies of a change that this node has acknowledged may be gone. The change was stored on a majority,
    /// so a second copy exists, unless another node has lost data too, or the members have changed.
    fn may_have_lost_setting(&self, node: HostId) -> bool {
        let has_other_loss = (0..self.servers.len()).any(|index| index != node.0 && self.has_lost_data(index));
        let has_second_copy =
            asks_majority(node) && self.scenario.members > 1 && !self.scenario.changes_ring() && !has_other_loss;
        self.disk_losses.contains_key(&node.0) && !has_second_copy
    }

    /// Waits until the ring has been settled for [`LATE_PROPOSAL`], then starts new nodes on the machines of dead members.
    pub(super) fn wait_for_ring_changes(&mut self) -> Option<String> {
        if !self.scenario.changes_ring() {
            return None;
        }
        let (limit, mut settled_since) = (self.now + CONVERGENCE_LIMIT, self.now);
        while self.now < limit {
            self.tick();
            self.drop_optional_ring_changes();
            if !self.is_ring_settled() {
                settled_since = self.now;
            } else if self.now >= settled_since + LATE_PROPOSAL {
                self.start_machines_of_dead_members();
                return None;
            }
        }
        Some(self.ring_mismatch().unwrap_or_else(|| "a change of the ring does not finish".to_owned()))
    }

    /// Drops all queued ring changes except removals of dead members, without which the ring cannot settle. Membership
    /// is read from the ring, because a removal may have been committed although the operator got no answer.
    fn drop_optional_ring_changes(&self) {
        let ring = lock(&self.witness).ring().cloned();
        let is_member = |name: &NodeName| ring.as_ref().is_some_and(|ring| ring.newest().member_named(name).is_some());
        let removes_member = |change: &Change| matches!(change, Change::Remove(name) if is_member(name));
        lock(&self.shared).ring_changes.retain(|changes| changes.iter().any(removes_member));
    }

    fn is_ring_settled(&self) -> bool {
        let phase = lock(&self.witness).ring().map(|ring| ring.phase());
        lock(&self.shared).ring_changes.is_empty() && phase == Some(Phase::Settled) && self.ring_mismatch().is_none()
    }

    fn start_machines_of_dead_members(&mut self) {
        for index in self.dead_members.clone() {
            self.supervision[index].down = 0;
            self.start_unless_down(index);
        }
    }
}

impl SharedState {
    /// Keeps only this many of the acknowledged changes.
    pub(super) fn undo_settings_after(&mut self, kept: usize) {
        self.acknowledged_settings.truncate(kept);
        self.are_settings_undone = true;
    }
}

/// Proposes each ring change until it is chosen, trying one node after another. Sends each change of a setting once.
async fn carry_out_requests(network: &NetworkHandle, shared: &Mutex<SharedState>, nodes: usize) {
    let mut proposer = 0;
    loop {
        tokio::time::sleep(OPERATOR_INTERVAL).await;
        let setting_change = lock(shared).setting_changes.pop_front();
        if let Some((node, change)) = setting_change {
            let bucket = change.bucket.clone();
            lock(shared).are_settings_undone = false;
            let acknowledged = change_setting(network, shared, node, change).await.ok();
            let acknowledged = acknowledged.filter(|_| !lock(shared).are_settings_undone);
            lock(shared).acknowledged_settings.extend(acknowledged.map(|registers| (node, bucket, registers)));
        }
        let Some(changes) = lock(shared).ring_changes.front().cloned() else { continue };
        proposer = (proposer + 1) % nodes;
        if let Ok(Committed::Chosen(_)) = propose(network, HostId(proposer), &changes).await {
            let mut shared = lock(shared);
            let position = shared.ring_changes.iter().position(|requested| *requested == changes);
            position.and_then(|position| shared.ring_changes.remove(position));
        }
    }
}

async fn change_setting(
    network: &NetworkHandle,
    shared: &Mutex<SharedState>,
    node: HostId,
    change: SettingsChange,
) -> Result<Registers, ClientError> {
    let control = ControlClient::connect_over(network, &node.address().to_string()).await?;
    let bucket = change.bucket.clone();
    if !asks_majority(node) {
        return control.change_settings_without_majority(change, SET_TIMEOUT).await;
    }
    let registers = control.change_settings(change, SET_TIMEOUT).await?;
    let ask = call::sync_bucket(bucket.clone());
    lock(shared).settings_sync =
        Some(SyncCall { node, bucket, registers: registers.clone(), available: None, unconfirmed: None });
    let answer = control.try_ask(ask, SET_TIMEOUT).await.ok();
    let sync = &mut lock(shared).settings_sync;
    *sync = sync.take().zip(answer).map(|(call, names)| SyncCall { unconfirmed: Some(names), ..call });
    Ok(registers)
}

/// A change through any other node allows a minority and relies on gossip, so that both sides of a partition get
/// changes.
fn asks_majority(node: HostId) -> bool {
    node.0.is_multiple_of(2)
}

async fn propose(network: &NetworkHandle, node: HostId, changes: &[Change]) -> Result<Committed, ClientError> {
    let control = ControlClient::connect_over(network, &node.address().to_string()).await?;
    ring_change::propose(&control, changes).await
}
