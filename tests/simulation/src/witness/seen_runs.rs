//! Tracks which nodes can tell that a directory was rolled back to an old copy (R3). A node counts its runs, and its
//! peers remember the latest run that they have seen in a handshake.

use std::collections::{BTreeMap, BTreeSet};

use starling_core::ids::{DirectoryId, Run};
use starling_proto::hello::{Class, Hello, ServerHello};

use crate::kernel::network::HostId;

/// Whether the cluster detects that a node has lost the contents of its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RollbackDetection {
    /// The disk is new, or every majority contains a node that has seen a later run.
    Certain,
    Possible,
    Impossible,
}

impl RollbackDetection {
    /// The name under which a campaign counts such losses.
    pub fn name(self) -> &'static str {
        match self {
            RollbackDetection::Certain => "lost disk that must be detected",
            RollbackDetection::Possible => "lost disk that may be detected",
            RollbackDetection::Impossible => "lost disk that cannot be detected",
        }
    }
}

#[derive(Default)]
pub struct SeenRuns {
    /// The latest run of each directory that any message has mentioned.
    latest: BTreeMap<DirectoryId, u64>,
    /// Runs in handshakes that the acceptor has not answered yet, by connection.
    unanswered: BTreeMap<u64, Run>,
    /// The hosts that have stored each run. A host stores the run before it answers the handshake.
    stored_by: BTreeMap<(DirectoryId, u64), BTreeSet<HostId>>,
}

impl SeenRuns {
    pub fn hello(&mut self, connection: u64, hello: &Hello) {
        let Some(from) = &hello.from else { return };
        self.note_latest(&from.run);
        // Acceptors store the run only for these classes.
        if matches!(hello.class, Class::Peer | Class::Bulk) {
            self.unanswered.insert(connection, from.run);
        }
    }

    pub fn accepted(&mut self, connection: u64, acceptor: HostId, reply: &ServerHello) {
        self.note_latest(&reply.node.run);
        if let Some(run) = self.unanswered.remove(&connection) {
            self.stored_by.entry((run.directory, run.counter)).or_default().insert(acceptor);
        }
    }

    /// Whether the cluster of `nodes` nodes detects that a directory was rolled back to its run `restored`. A peer can
    /// tell if it has stored a later run, because the directory will use that run's number again.
    pub fn detection(&self, directory: DirectoryId, restored: u64, nodes: usize) -> RollbackDetection {
        let later = self.stored_by.range((directory, restored + 1)..=(directory, u64::MAX));
        let can_tell: BTreeSet<&HostId> = later.flat_map(|(_, hosts)| hosts).collect();
        // This number includes the rolled-back node itself.
        let cannot_tell = nodes - can_tell.len();
        match self.latest.get(&directory) {
            _ if !can_tell.is_empty() && cannot_tell <= nodes / 2 => RollbackDetection::Certain,
            Some(latest) if *latest > restored => RollbackDetection::Possible,
            Some(_) | None => RollbackDetection::Impossible,
        }
    }

    fn note_latest(&mut self, run: &Run) {
        let latest = self.latest.entry(run.directory).or_default();
        *latest = run.counter.max(*latest);
    }
}
