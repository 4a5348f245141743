//! The last step of some runs with strict keys: a cold backup of one member after another, and `cluster restore-copies`.
//!
//! No client writes during the backup, so the copies lack nothing, and the history has to stay linearizable. The witness follows
//! a single layout log, and does not watch the new cluster.

use std::time::Duration;

use starling_proto::control::RestoreCopies;
use starling_storage::MemoryDisk;

use super::strict::{TIMEOUT, control_of};
use super::{Simulation, lock};
use crate::scenario::StrictRun;

/// After this time, a node that has started has met its peers.
const RECONNECT: Duration = Duration::from_secs(2);

impl Simulation {
    pub(super) fn restore_from_copies(&mut self) -> Option<String> {
        if self.scenario.strict != Some(StrictRun::RestoredCopies) {
            return None;
        }
        self.injected.push("all members restored from copies");
        lock(&self.witness).stop_watching();
        let earlier_losses = self.disk_losses.clone();
        let copies = self.serving_nodes().into_iter().map(|index| (index, self.copy_directory(index))).collect();
        self.start_from_copies(copies);
        let failure = self
            .confirm_restoration()
            .or_else(|| self.wait_until_none(|run| run.unrestored_member().or_else(|| run.rebuilding_node())))
            .or_else(|| self.reopen_partitions())
            .or_else(|| self.use_strict_keys());
        // The directories that were replaced here excuse nothing in the history.
        self.disk_losses = earlier_losses;
        failure
    }

    pub(super) fn start_from_copies(&mut self, copies: Vec<(usize, MemoryDisk)>) {
        self.transcript.note("fault", "all members start from copies of their directories");
        for (server, supervision) in self.servers.iter_mut().zip(&mut self.supervision) {
            server.kill(&self.network, true, 1.0);
            supervision.down = 1;
        }
        for (index, copy) in copies {
            self.servers[index].disk.memory.restore(&copy);
            self.supervision[index].down = 0;
            self.start(index);
        }
    }

    fn copy_directory(&mut self, index: usize) -> MemoryDisk {
        self.servers[index].kill(&self.network, true, 1.0);
        let copy = self.servers[index].disk.memory.copy();
        self.start(index);
        self.run_until(self.now + RECONNECT);
        copy
    }

    /// The command is refused until the copies have rejected each other.
    pub(super) fn confirm_restoration(&mut self) -> Option<String> {
        let cluster = lock(&self.witness).ring().expect("the cluster exists").cluster();
        let member = self.restored_members().next().expect("the cluster has members");
        self.run_operator("restores the copies as a new cluster", |network| async move {
            let mut result = Ok(());
            for _ in 0..5 {
                tokio::time::sleep(RECONNECT).await;
                let (control, request) =
                    (control_of(&network, member).await?, RestoreCopies { cluster, without: [].into() });
                result = control.restore_copies(request, TIMEOUT).await.map(drop).map_err(|error| error.to_string());
                if result.is_ok() {
                    break;
                }
            }
            result
        })
    }

    pub(super) fn unrestored_member(&self) -> Option<String> {
        let old = lock(&self.witness).ring().map(|ring| ring.cluster());
        let has_moved =
            |index: usize| self.servers[index].node().is_some_and(|node| node.cluster.store.cluster() != old);
        let index = self.restored_members().find(|index| !(has_moved(*index) && self.serves(*index)))?;
        Some(format!("n{} does not serve in the restored cluster", index + 1))
    }

    pub(super) fn restored_members(&self) -> impl Iterator<Item = usize> {
        (0..self.servers.len()).filter(|index| self.supervision[*index].down == 0)
    }
}
