//! The load of a node: latencies, queues, its process, and its busiest keys.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::wall::ClockSkew;

/// Metrics of a node. Counters start with the process, so the difference of two samples covers the time between them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeMetrics {
    pub uptime: Duration,
    /// The latencies of the clients' requests to this node.
    pub reads: LatencyHistogram,
    pub writes: LatencyHistogram,
    /// Requests that the node is coordinating.
    pub requests: Usage,
    /// Changes in the queues of the node's writers.
    pub changes: Usage,
    /// Hints that the node holds.
    pub held: Vec<HintBacklog>,
    /// Members that the node considers dead, each with a lower bound for how long.
    pub absent: BTreeMap<NodeId, Duration>,
    /// The node's clock compared with its peers' clocks. None until enough clocks were compared.
    pub clock: Option<ClockSkew>,
    /// The effective limit of client connections: `max_connections`, or less if the limit of open files is too low.
    pub accepted_connections: u64,
    /// The configured limit.
    pub max_connections: u64,
}

/// Pairs of a latency and the number of requests with that latency, in ascending order. Latencies are in microseconds,
/// rounded to two significant digits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LatencyHistogram(pub Vec<(u64, u64)>);

/// The use of a limited resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Usage {
    pub now: u64,
    /// The limit.
    pub most: u64,
}

/// The hints that a node holds for another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintBacklog {
    pub target: NodeId,
    pub count: u64,
    /// Size of the values.
    pub bytes: u64,
    /// How long the node has continuously held hints for the target, counted at most from the start of the process. No
    /// hint is older.
    pub lasting: Duration,
    /// Time left at the current rate of delivery; none if nothing is delivered.
    pub left: Option<Duration>,
}

/// What a process, with all its threads, has used since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProcessUsage {
    /// CPU time in user mode.
    pub user_cpu: Duration,
    /// CPU time in the kernel.
    pub system_cpu: Duration,
    /// Context switches because a thread waited.
    pub voluntary_switches: u64,
    /// Context switches because a thread had used up its time slice, or was preempted.
    pub involuntary_switches: u64,
    /// The current resident memory. None if the system does not report it.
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

/// The keys that clients have requested most often from one node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BusiestKeys {
    /// The period in which the requests were counted.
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
    /// The key of the latest refused write.
    pub key: ObjectKey,
    /// The limit that the latest refused write would have exceeded.
    pub limit: KeyLimit,
    /// Refusals since the last long pause.
    pub count: u64,
    /// Time since the first refusal.
    pub first: Duration,
    /// Time since the latest refusal.
    pub latest: Duration,
}

/// The writes to one bucket that a node has recently refused because their keys were at a limit (R14).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRefusals {
    pub bucket: BucketName,
    /// The key of the latest refused write; none if the caller may not list the bucket.
    pub key: Option<ObjectKey>,
    /// The limit that the latest refused write would have exceeded.
    pub limit: KeyLimit,
    /// Refusals since the last long pause.
    pub count: u64,
    /// Time since the first refusal.
    pub first: Duration,
    /// Time since the latest refusal.
    pub latest: Duration,
}

impl From<RefusedWrites> for BucketRefusals {
    fn from(RefusedWrites { key, limit, count, first, latest }: RefusedWrites) -> BucketRefusals {
        BucketRefusals { bucket: key.bucket().clone(), key: Some(key), limit, count, first, latest }
    }
}

/// A limit on what one key may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyLimit {
    Siblings,
    Bytes,
}
