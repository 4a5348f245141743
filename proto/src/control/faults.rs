//! The faults that a node injects for an experiment.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A fault on the link between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LinkFault {
    /// Added to each message in each direction, except gossip.
    pub delay: Duration,
    /// Messages lost out of 1000. TCP sends them again.
    pub loss: u16,
}

/// Connections that die without a reset, as if a firewall had forgotten them: they stay open, and nothing arrives any
/// more. New connections work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SilencedConnections {
    /// Advertised addresses of the nodes to which the connections lead.
    pub to: BTreeSet<String>,
    pub lost: LostTraffic,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LostTraffic {
    /// Traffic is lost in both directions.
    All,
    /// Requests still arrive, and their answers are lost.
    Answers,
}

/// The faults that a node injects for an experiment. They end by themselves unless they are sent again every few
/// seconds.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct InjectedFaults {
    /// Advertised addresses of the nodes that this node is cut off from, both on connections that it opens and in
    /// gossip.
    pub cut_from: BTreeSet<String>,
    /// Faults on the links to other nodes, by advertised address.
    pub ways: BTreeMap<String, LinkFault>,
    /// The disk reports that it is full.
    pub disk_full: bool,
    /// A delay that is added to each commit.
    pub slow_disk: Duration,
    /// An offset for the node's clock, in milliseconds. A negative offset sets the clock back.
    pub clock_ms: i64,
}
