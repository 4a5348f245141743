//! The load of a node: latencies, queues, its process, and its busiest keys.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::wall::ClockSkew;

/// Metrics of a node. Counters start with the process, so the difference of two samples covers the time between them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeMetrics {
    pub uptime: Duration,
    /// Requests of clients to this node.
    pub reads: LatencyHistogram,
    pub writes: LatencyHistogram,
    /// Requests that it coordinates.
    pub requests: Usage,
    /// Changes in the queues of its writers.
    pub changes: Usage,
    /// Hints that it holds.
    pub held: Vec<HintBacklog>,
    /// Members that it considers dead, and for how long, at least.
    pub absent: BTreeMap<NodeId, Duration>,
    /// Its clock compared with its peers' clocks; none while too few were compared.
    pub clock: Option<ClockSkew>,
    /// Client connections that it accepts: `max_connections`, or fewer if the limit of open files is too low.
    pub accepted_connections: u64,
    /// The configured limit.
    pub max_connections: u64,
}

/// Latencies in microseconds, rounded to two digits, and the number of requests with each. Ascending.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LatencyHistogram(pub Vec<(u64, u64)>);

/// The use of a limited resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Usage {
    pub now: u64,
    /// The limit.
    pub most: u64,
}

/// The hints that a node holds for another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintBacklog {
    pub target: NodeId,
    pub count: u64,
    /// Size of the values.
    pub bytes: u64,
    /// How long there have been hints for this node without interruption, since the start of the process. No hint is
    /// older.
    pub lasting: Duration,
    /// Time left at the current rate of delivery; none if nothing is delivered.
    pub left: Option<Duration>,
}

/// What a process, with all its threads, has used since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProcessUsage {
    /// CPU time in its own code.
    pub user_cpu: Duration,
    /// CPU time in the kernel.
    pub system_cpu: Duration,
    /// Context switches because a thread waited.
    pub voluntary_switches: u64,
    /// Context switches because a thread had used up its time slice, or another one went first.
    pub involuntary_switches: u64,
    /// Its present resident memory; none if the system does not report it.
    pub resident_bytes: Option<u64>,
}

impl ProcessUsage {
    pub fn cpu(&self) -> Duration {
        self.user_cpu + self.system_cpu
    }

    pub fn context_switches(&self) -> u64 {
        self.voluntary_switches + self.involuntary_switches
    }
}

/// The keys with the most requests of clients to one node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BusiestKeys {
    /// The time in which they were counted.
    pub window: Duration,
    pub keys: Vec<BusyKey>,
}

/// Lower bounds for the requests of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BusyKey {
    pub key: ObjectKey,
    pub reads: u64,
    pub writes: u64,
}

/// Writes of one bucket that a node has refused because their keys were at a limit (R14).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedWrites {
    /// The key of the latest one.
    pub key: ObjectKey,
    /// The limit that the latest one would have exceeded.
    pub limit: KeyLimit,
    /// Refusals since the last long pause.
    pub count: u64,
    /// Time since the first of them.
    pub first: Duration,
    /// Time since the latest one.
    pub latest: Duration,
}

/// How much one key may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyLimit {
    Siblings,
    Bytes,
}
