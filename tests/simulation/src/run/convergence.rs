//! Waits until the healed cluster has converged: all replicas are equal, no node holds copies of keys for which it is
//! not a primary, and every key can be read. A cluster that has not converged in time has failed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use starling_client::{Client, ClientOptions};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::GcReason;
use starling_core::quorum::Level;
use starling_proto::control::NodeStanding;

use super::{Simulation, lock};
use crate::excuse::{Ceiling, Excuse};
use crate::kernel::host::Process;
use crate::kernel::network::{HostId, NetworkHandle};
use crate::names;
use crate::scenario::Scenario;
use crate::witness::RollbackDetection;

/// A cluster that has not converged after this time counts as failed.
pub(super) const CONVERGENCE_LIMIT: Duration = Duration::from_secs(120);
/// No run and no TTL lasts this long.
const DISTANT: Duration = Duration::from_secs(3600);
/// Time between two checks, and between two rounds of reads.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const GC_WAITS: Excuse =
    Excuse("remaining tombstones: GC waits for a node that has lost its disk", Ceiling { percent: 5, times: 1 });
const DAMAGED_LEAVER: Excuse =
    Excuse("unfinished leave: the node has a lost or damaged disk", Ceiling { percent: 5, times: 1 });
const DISTANT_EXPIRY: Excuse =
    Excuse("remaining value: a clock that was days ahead has set its expiry time", Ceiling { percent: 5, times: 1 });

impl Simulation {
    /// Waits for convergence without reading, because read repair would hide bugs in handoff and anti-entropy.
    pub(super) fn wait_for_convergence(&mut self) -> Option<String> {
        self.run_until(self.last_late_shipment());
        self.wait_until_none(|run| {
            run.find_in_regions(Simulation::divergence)
                .or_else(|| run.region_mismatch())
                .or_else(|| run.remaining_garbage())
                .or_else(|| run.find_in_regions(Simulation::busy_link))
        })
    }

    /// Waits until all hints are delivered. The last reads may have created new hints.
    pub(super) fn wait_for_handoff(&mut self) -> Option<String> {
        self.wait_until_none(|run| run.find_in_regions(Simulation::pending_hint).or_else(|| run.region_mismatch()))
    }

    /// Runs the simulation until `find` reports no problem. Returns the problem if it persists until
    /// [`CONVERGENCE_LIMIT`].
    pub(super) fn wait_until_none(&mut self, find: fn(&Simulation) -> Option<String>) -> Option<String> {
        let limit = self.now + CONVERGENCE_LIMIT;
        while self.now < limit {
            self.run_until(self.now + CHECK_INTERVAL);
            // The `?` returns as soon as `find` reports no problem.
            find(self)?;
        }
        find(self).map(|found| format!("{found}, although all faults are healed"))
    }

    /// Reads all keys until every read succeeds and the replicas are still equal.
    pub(super) fn read_until_converged(&mut self) -> Option<String> {
        let limit = self.now + CONVERGENCE_LIMIT;
        let mut round = 0;
        while self.now < limit {
            round += 1;
            let next = self.now + CHECK_INTERVAL;
            lock(&self.shared).all_keys_read = false;
            self.transcript.note("op", format!("reads all keys, round {round}"));
            // Mute the transcript after two rounds, because further rounds only repeat the same lines.
            self.transcript.mute(round > 2);
            self.start_reading_all();
            while self.now < next || !lock(&self.shared).all_keys_read && self.now < next + CHECK_INTERVAL * 4 {
                self.tick();
            }
            if self.divergence().or_else(|| self.remaining_garbage()).is_none() && lock(&self.shared).all_keys_read {
                return None;
            }
        }
        let problem = self.divergence().or_else(|| self.remaining_garbage());
        Some(problem.unwrap_or_else(|| "not every key can be read from all of its replicas".to_owned()))
    }

    fn start_reading_all(&mut self) {
        let network = self.restart_operator();
        let (shared, scenario) = (Arc::clone(&self.shared), Arc::clone(&self.scenario));
        let complete: BTreeSet<ObjectKey> =
            self.scenario.keys.iter().filter(|key| self.has_all_primaries(key)).cloned().collect();
        let process = Process::start("op");
        process.spawn(async move {
            let succeeded = read_all(network, &scenario, &complete).await;
            lock(&shared).all_keys_read = succeeded;
        });
        self.operator = Some(process);
    }

    fn has_all_primaries(&self, key: &ObjectKey) -> bool {
        lock(&self.witness).primaries(key).iter().all(|primary| !self.is_away(*primary))
    }

    /// Whether the node is *away*: it has lost data and does not serve. The run does not wait for such a node, and the
    /// other nodes keep their hints for it.
    pub(super) fn is_away(&self, index: usize) -> bool {
        // The new node on the machine of a dead member has lost nothing.
        let is_new_node = self.dead_members.contains(&index) && self.servers[index].is_up();
        self.has_lost_data(index) && !is_new_node && !self.serves(index)
    }

    pub(super) fn has_lost_data(&self, index: usize) -> bool {
        self.disk_losses.contains_key(&index) || self.servers[index].disk.memory.is_damaged()
    }

    pub(super) fn serves(&self, index: usize) -> bool {
        self.servers[index].node().is_some_and(|node| node.cluster.standing() == NodeStanding::Serving)
    }

    /// Finds a node that serves from a lost disk, although enough peers know about the loss to stop it.
    pub(super) fn serves_from_lost_disk(&self) -> Option<String> {
        self.disk_losses.iter().find_map(|(index, losses)| {
            let is_known = losses.iter().any(|loss| loss.detection == RollbackDetection::Certain);
            let has_old_identity = self.servers[*index].identity == *self.names.identity(HostId(*index));
            let name = self.names.host(HostId(*index));
            (is_known && has_old_identity && self.serves(*index)).then(|| {
                format!("{name} serves with its old identity, although other nodes know that it has lost its disk")
            })
        })
    }

    /// The first reason why the cluster has not converged, if there is one.
    pub(super) fn divergence(&self) -> Option<String> {
        self.wrong_standing()
            .or_else(|| self.ring_mismatch())
            .or_else(|| self.settings_mismatch())
            .or_else(|| self.foreign_copy())
            .or_else(|| self.replica_mismatch())
            .or_else(|| self.rebuilding_node())
            .or_else(|| self.pending_hint())
            .or_else(|| self.unfinished_leave())
            .or_else(|| self.unfinished_transaction())
    }

    pub(super) fn wrong_standing(&self) -> Option<String> {
        (0..self.servers.len()).find_map(|index| {
            let standing = self.servers[index].node().map(|node| node.cluster.standing());
            let expected = lock(&self.witness).expected_standing(HostId(index));
            // A node that has left gets no new directory. So it stays excluded if it returns with an old disk.
            let may_be_excluded = expected == NodeStanding::Left && self.disk_losses.contains_key(&index);
            let is_excluded = may_be_excluded && matches!(standing, Some(NodeStanding::Excluded(_)));
            (standing.as_ref() != Some(&expected) && !is_excluded)
                .then(|| format!("n{} should be {expected:?} and is {standing:?}", index + 1))
        })
    }

    /// Finds a serving node that lacks the newest ring.
    pub(super) fn ring_mismatch(&self) -> Option<String> {
        let newest = lock(&self.witness).ring().cloned();
        let other = (0..self.servers.len()).filter(|index| self.serves(*index)).find(|index| {
            let ring = self.servers[*index].node().and_then(|node| node.cluster.store.ring());
            ring.as_deref() != newest.as_deref()
        });
        other.map(|index| format!("n{} does not have the newest ring", index + 1))
    }

    /// Finds a copy on a node that is neither a primary of the key nor holds a hint for it.
    fn foreign_copy(&self) -> Option<String> {
        let witness = lock(&self.witness);
        self.present_nodes().find_map(|index| {
            let mut keys = witness.disk(HostId(index)).records().map(|record| &record.place.key);
            let has_hint = |key: &ObjectKey| !witness.disk(HostId(index)).hints_of(key).is_empty();
            let key = keys.find(|key| !witness.primaries(key).contains(&index) && !has_hint(key))?;
            Some(format!("n{} still holds {}, but is not a primary of it", index + 1, names::key(key)))
        })
    }

    fn replica_mismatch(&self) -> Option<String> {
        let witness = lock(&self.witness);
        let differ = |key: &&ObjectKey| {
            let mut primaries = witness.primaries(key);
            primaries.retain(|primary| !self.is_away(*primary));
            let object = |index: usize| witness.disk(HostId(index)).record(key).map(|record| &record.object);
            primaries.windows(2).any(|pair| object(pair[0]) != object(pair[1]))
        };
        let key = self.scenario.keys.iter().find(differ)?;
        Some(format!("the replicas of {} differ", names::key(key)))
    }

    pub(super) fn rebuilding_node(&self) -> Option<String> {
        let is_rebuilding =
            |index: &usize| self.servers[*index].node().is_some_and(|node| node.cluster.store.rebuilding_count() > 0);
        let index = (0..self.servers.len()).filter(|index| self.serves(*index)).find(is_rebuilding)?;
        Some(format!("n{} is still rebuilding its data", index + 1))
    }

    /// Finds a hint that should have been delivered, because its target is not away.
    fn pending_hint(&self) -> Option<String> {
        let is_away = |index: &usize| self.is_away(*index);
        let unreachable: BTreeSet<NodeId> =
            (0..self.servers.len()).filter(is_away).map(|index| self.names.identity(HostId(index)).node).collect();
        let witness = lock(&self.witness);
        self.present_nodes().find_map(|index| {
            let (key, target) =
                witness.disk(HostId(index)).hints().find(|(_, target)| !unreachable.contains(target))?;
            Some(format!("n{} still holds {} for {}", index + 1, names::key(key), self.names.node(target)))
        })
    }

    fn unfinished_leave(&self) -> Option<String> {
        if self.lacks_member() {
            return None;
        }
        let witness = lock(&self.witness);
        let ring = witness.ring()?;
        // A node that has left gets no new directory. So with a lost or damaged disk, it never reports that it is empty.
        let has_lost_data = |node: &NodeId| {
            (0..self.servers.len())
                .any(|index| self.has_lost_data(index) && self.names.identity(HostId(index)).node == *node)
        };
        if ring.handing_off().keys().any(has_lost_data) {
            DAMAGED_LEAVER.count_once();
        }
        let node = ring.handing_off().keys().find(|node| !has_lost_data(node))?;
        Some(format!("{} has left, but has not reported that it is empty", self.names.node(*node)))
    }

    /// Finds a tombstone or an expired value that should have been removed. They may remain only while tombstone GC
    /// waits for a node that is away, in any region.
    fn remaining_garbage(&self) -> Option<String> {
        let garbage = self.find_in_regions(Simulation::own_garbage)?;
        if self.regions().all(Simulation::allows_gc) {
            return Some(garbage);
        }
        GC_WAITS.count_once();
        None
    }

    fn allows_gc(&self) -> bool {
        !self.lacks_member() && lock(&self.witness).ring().is_some_and(|ring| ring.allows_tombstone_gc())
    }

    fn own_garbage(&self) -> Option<String> {
        let witness = lock(&self.witness);
        self.present_nodes().find_map(|index| {
            let key = witness
                .disk(HostId(index))
                .records()
                .find_map(|record| self.must_be_removed(record.object.gc_reason()?).then_some(&record.place.key))?;
            Some(format!("n{} still holds a tombstone or an expired value of {}", index + 1, names::key(key)))
        })
    }

    /// An expiry time comes from the clock of the coordinator, which cannot always know that its clock is wrong.
    fn must_be_removed(&self, reason: GcReason) -> bool {
        let is_distant = matches!(reason, GcReason::Expires { at } if at > (self.now + DISTANT).wall());
        if is_distant && self.scenario.clock_errors().max_skew > DISTANT {
            DISTANT_EXPIRY.count_once();
            return false;
        }
        true
    }

    pub(super) fn present_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.servers.len()).filter(|index| !self.is_away(*index))
    }
}

/// Returns whether every read succeeded. The keys in `complete` have no missing primary, so they are read with `r=all`.
async fn read_all(network: NetworkHandle, scenario: &Scenario, complete: &BTreeSet<ObjectKey>) -> bool {
    let options = ClientOptions { timeout: Duration::from_secs(2), ..ClientOptions::default() };
    let Ok(client) = Client::connect_over(Arc::new(network), scenario.seed_addresses(), options).await else {
        return false;
    };
    let mut succeeded = true;
    for key in &scenario.keys {
        let bucket = client.bucket_named(key.bucket().clone());
        let r = if complete.contains(key) || key.bucket().properties().uses_paxos() { Level::All } else { Level::One };
        succeeded &= bucket.get(key.key().clone()).r(r).await.is_ok();
    }
    succeeded
}
