//! Starts nodes, restarts those that have exited, and watches their disks.

use std::sync::Arc;
use std::time::Duration;

use starling_node::services::disk_recovery::RestartAs;
use starling_storage::{Identity, MemoryEngine, Space, inspect};

use super::{Simulation, lock};
use crate::describe;
use crate::kernel::network::HostId;
use crate::kernel::time::SimTime;

/// A node that exits on its own is restarted after this time.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Whether a node may run, and what happens when it exits.
#[derive(Clone)]
pub(super) struct Supervision {
    /// Number of active faults that keep the node down.
    pub(super) down: usize,
    /// Number of active faults that pause it.
    pub(super) paused: usize,
    pub(super) restart_at: Option<SimTime>,
    pub(super) copy_disk_on_exit: bool,
    /// Share of the unsynced WAL that survives when the node exits on its own, from 0 to 1.
    pub(super) unsynced_kept: f64,
}

impl Default for Supervision {
    fn default() -> Self {
        Supervision { down: 0, paused: 0, restart_at: None, copy_disk_on_exit: false, unsynced_kept: 1.0 }
    }
}

impl Simulation {
    pub(super) fn start_unless_down(&mut self, index: usize) {
        if self.supervision[index].down == 0 && !self.servers[index].is_up() {
            self.start(index);
        }
    }

    pub(super) fn start(&mut self, index: usize) {
        self.supervision[index].restart_at = None;
        self.load_identity(index);
        self.transcript.note(&self.names.host(HostId(index)), "starts");
        self.servers[index].start(&self.network, &self.transcript);
        lock(&self.witness).process_started(HostId(index));
        let paused = self.supervision[index].paused > 0;
        self.servers[index].pause(paused);
    }

    /// Reads the node's identity from its store. The simulator's own record may be stale, because a node can be killed
    /// just after it has stored a new identity.
    fn load_identity(&mut self, index: usize) {
        let server = &mut self.servers[index];
        let owner = inspect::owner(&MemoryEngine::open(server.disk.memory.clone())).ok().flatten();
        if let Some((node, directory)) = owner.filter(|(node, _)| *node != server.identity.node) {
            server.identity = Identity { node, directory, ..server.identity.clone() };
            lock(&self.witness).set_identity(HostId(index), &server.identity);
        }
    }

    /// Reports every synced batch to the witness and the transcript.
    pub(super) fn observe_disk(&mut self, index: usize) {
        let (witness, transcript) = (Arc::clone(&self.witness), self.transcript.clone());
        let names = Arc::clone(&self.names);
        let host = HostId(index);
        lock(&witness).follow_disk(host, self.servers[index].disk.memory.clone());
        self.servers[index].disk.memory.observe(Arc::new(move |batch| {
            for change in batch.changes() {
                transcript.add_to_fingerprint(&change.key);
                transcript.add_to_fingerprint(change.value.as_deref().unwrap_or_default());
            }
            for change in batch.changes().iter().filter(|change| change.space == Space::Objects) {
                transcript.print(|| names.host(host), || describe::synced(&names, change));
            }
            lock(&witness).batch_synced(host, batch);
        }));
    }

    /// Restarts a node some time after it has exited on its own.
    pub(super) fn supervise(&mut self, index: usize) {
        if self.servers[index].exit_reason().is_some() {
            self.clean_up_after_exit(index);
            self.supervision[index].restart_at = Some(self.now + RESTART_DELAY);
        }
        if self.supervision[index].restart_at.is_some_and(|at| at <= self.now) {
            self.supervision[index].restart_at = None;
            self.start_unless_down(index);
        }
    }

    fn clean_up_after_exit(&mut self, index: usize) {
        let restart = self.servers[index].restart_as();
        self.servers[index].kill(&self.network, true, self.supervision[index].unsynced_kept);
        match restart {
            Some(RestartAs::SameDirectory(identity)) => {
                lock(&self.witness).set_identity(HostId(index), &identity);
                self.servers[index].identity = identity;
            }
            Some(RestartAs::EmptyDirectory(identity) | RestartAs::NewNode(identity)) => {
                self.names.add_directory(&identity);
                self.replace_disk(index, identity);
            }
            Some(RestartAs::SalvagedDirectory(identity)) => {
                self.names.add_directory(&identity);
                self.salvage_disk(index, identity);
            }
            None => {}
        }
        if std::mem::take(&mut self.supervision[index].copy_disk_on_exit) {
            self.disk_copies.insert(index, (self.now, self.servers[index].disk.memory.copy()));
            self.supervision[index].down = self.supervision[index].down.saturating_sub(1);
        }
    }
}
