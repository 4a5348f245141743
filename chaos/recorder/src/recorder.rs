//! The recorded history, which several sessions write at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use starling_checker::{DiskFate, LostDisk, Operation, OperationKind, Recovery, Session as SessionNumber, ValueId};
use starling_client::Client;
use starling_core::ids::{NodeId, RequestId};
use starling_core::name::{BucketType, ObjectKey};

use crate::attempts::merge_attempts;
use crate::session::Session;
use crate::strict::{StrictOptions, StrictSession, StrictWorkload};

/// Records one history. Clones share it.
#[derive(Clone)]
pub struct Recorder(Arc<Shared>);

struct Shared {
    /// Time 0 of the history.
    started: Instant,
    sessions: AtomicU32,
    records: Mutex<Records>,
}

#[derive(Clone, Default)]
pub(crate) struct Records {
    pub attempts: Vec<Attempt>,
    /// The bytes of written values, for the timelines of a verdict.
    pub values: BTreeMap<ValueId, Bytes>,
    pub lost_disks: Vec<LostDisk>,
    pub recoveries: Vec<Recovery>,
    pub has_tombstone_gc: bool,
    pub has_sloppy_quorums: bool,
    pub strict: Option<StrictWorkload>,
}

/// A call of the client, with all its internal retries. Several attempts with one request id are one operation.
#[derive(Clone)]
pub(crate) struct Attempt {
    /// `None` for a read, and for a change of a typed key.
    pub request: Option<RequestId>,
    pub operation: Operation,
}

impl Records {
    /// All operations, with only the promises that hold in this history.
    pub fn operations(&self) -> Vec<Operation> {
        let mut operations = merge_attempts(&self.attempts);
        for Operation { kind, .. } in &mut operations {
            if self.has_sloppy_quorums {
                kind.make_sloppy();
            }
            // A first attempt is never refused, and tombstone GC removes the receipt that would hide a late one.
            if let OperationKind::Write(write) = kind {
                write.applies_once &= !self.has_tombstone_gc;
            }
        }
        operations
    }
}

impl Default for Recorder {
    fn default() -> Recorder {
        Recorder(Arc::new(Shared { started: Instant::now(), sessions: AtomicU32::new(0), records: Mutex::default() }))
    }
}

impl Recorder {
    /// Starts a session that records all operations of this client.
    pub fn session(&self, client: &Client) -> Session {
        Session::new(self.clone(), self.next_session(), client.clone())
    }

    /// Makes a workload on strict keys and locks a part of this history. Call this at most once.
    pub fn add_strict_workload(&self, options: StrictOptions) {
        let started = self.0.started;
        self.update(|records| records.strict = Some(StrictWorkload::new(options, move || nanos_since(started))));
    }

    /// Like [`Recorder::add_strict_workload`], for the items of a table. The caller sends all calls, including the final
    /// reads: see [`StrictSession::begin`].
    pub fn add_table_workload(&self, options: StrictOptions) {
        let started = self.0.started;
        let workload = StrictWorkload::of_type(BucketType::Tables, options, Box::new(move || nanos_since(started)));
        self.update(|records| records.strict = Some(workload));
    }

    pub fn strict_workload(&self) -> Option<StrictWorkload> {
        self.update(|records| records.strict.clone())
    }

    /// Starts a session of the strict workload, if the history has such a workload.
    pub fn strict_session(&self) -> Option<StrictSession> {
        Some(self.strict_workload()?.session(self.next_session()))
    }

    fn next_session(&self) -> SessionNumber {
        SessionNumber(self.0.sessions.fetch_add(1, Ordering::Relaxed))
    }

    /// Tells the checker that nodes may remove tombstones during the test.
    pub fn allow_tombstone_gc(&self) {
        self.update(|records| records.has_tombstone_gc = true);
    }

    /// Tells the checker that no two quorums have to overlap, whatever the requests ask for. That is so in sloppy buckets, and
    /// across linked regions.
    pub fn assume_sloppy_quorums(&self) {
        self.update(|records| records.has_sloppy_quorums = true);
    }

    /// Records that the disk of this node was lost or rolled back, and that the node does not return.
    pub fn lost_disk(&self, node: NodeId) {
        self.note_lost_disk(node, DiskFate::NodeGone);
    }

    /// Records that the disk of this node was lost or rolled back, and that the node will be rebuilt from its peers.
    pub fn replaced_disk(&self, node: NodeId) {
        self.note_lost_disk(node, DiskFate::Rebuilt);
    }

    fn note_lost_disk(&self, node: NodeId, fate: DiskFate) {
        let lost = LostDisk { node, at: self.now(), fate };
        self.update(|records| records.lost_disks.push(lost));
    }

    /// Nodes whose disks were lost and that do not return.
    pub fn gone_nodes(&self) -> BTreeSet<NodeId> {
        self.lost_disks().iter().filter(|lost| lost.fate == DiskFate::NodeGone).map(|lost| lost.node).collect()
    }

    pub(crate) fn lost_disks(&self) -> Vec<LostDisk> {
        self.update(|records| records.lost_disks.clone())
    }

    pub(crate) fn note_recovery(&self, covers_until: u64) {
        let recovery = Recovery { covers_until, at: self.now() };
        self.update(|records| records.recoveries.push(recovery));
    }

    /// Every key that was read or written, except by the strict workload.
    pub fn keys(&self) -> BTreeSet<ObjectKey> {
        self.update(|records| records.attempts.iter().map(|attempt| attempt.operation.key.clone()).collect())
    }

    pub(crate) fn records(&self) -> Records {
        self.update(|records| records.clone())
    }

    /// Nanoseconds since the start of the history.
    pub(crate) fn now(&self) -> u64 {
        nanos_since(self.0.started)
    }

    pub(crate) fn update<T>(&self, update: impl FnOnce(&mut Records) -> T) -> T {
        update(&mut self.0.records.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn nanos_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_nanos()).expect("a test takes less than five centuries")
}
