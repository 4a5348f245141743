//! The report of the data that moves after a change of the ring, or in a rebuild.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::ids::NodeId;
use starling_core::ring::Phase;
use starling_proto::control::{CopyProgress, RebuildProgress};

use crate::declaration::{Declaration, Declared, NoCluster, Surveyed, Viewer};
use crate::names::Names;
use crate::ring_change::{MovingNode, RingChange, bytes_a_second, ring_change, time_left};
use crate::state::State;
use crate::survey::{NodeAddress, Survey};
use crate::units::millis;

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Transfers")]
pub struct TransfersReport {
    /// In `dual`, writes go to both layouts while data is copied. In `switch`, reads use the new layout, and writes still go to
    /// both. In `settled`, only one layout is in use.
    #[schemars(extend("enum" = ["settled", "dual", "switch"]))]
    phase: &'static str,
    /// The newest entry of the layout log.
    epoch: u64,
    /// The version of the layout that reads use.
    read: u64,
    /// The version of the newest layout.
    newest: u64,
    /// The nodes that move data, delay the next phase, or have left.
    nodes: Vec<NodeTransfers>,
    /// The source of the other fields. The text output shows more of it than JSON does.
    #[serde(skip)]
    pub change: RingChange,
}

#[derive(Serialize, JsonSchema)]
struct NodeTransfers {
    node: String,
    state: State,
    /// The newest entry of the layout log that this node knows.
    epoch: Option<u64>,
    /// Why this node delays the next phase; `null` if it does not.
    waited_for: Option<String>,
    /// `null` if the node has nothing to copy.
    copying: Option<Copying>,
    /// `null` unless the node rebuilds lost data.
    #[serde(rename = "filling")]
    rebuild: Option<Rebuild>,
    /// A lower bound of the copies that the node holds for others. They are delivered and then deleted. For a node that has
    /// left, 0 means that it is empty.
    held: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
struct Copying {
    /// The pulls that are done.
    pulls_done: usize,
    /// All pulls. Each pull copies one partition from one of its old primaries.
    pulls: usize,
    /// The keys that were copied since the node began, or since its restart.
    keys: u64,
    /// The size of these keys and their values.
    bytes: u64,
    /// The average speed.
    bytes_a_second: u64,
    /// The estimated time for the rest; `null` before the first pull is done.
    left_ms: Option<u64>,
    /// The sources that do not deliver.
    stalled: Vec<StalledSource>,
}

#[derive(Serialize, JsonSchema)]
struct Rebuild {
    /// The number of partitions in which the node does not count in reads yet.
    partitions: usize,
    /// The remaining work, by source.
    left: Vec<RemainingPartitions>,
    /// The sources that do not deliver.
    stalled: Vec<StalledSource>,
}

#[derive(Serialize, JsonSchema)]
struct RemainingPartitions {
    /// The node that the data comes from.
    source: String,
    /// The number of partitions that still have to be compared with the source.
    partitions: usize,
}

#[derive(Serialize, JsonSchema)]
struct StalledSource {
    /// The node that the data comes from.
    source: String,
    /// Why it does not deliver.
    reason: String,
}

impl Declared for TransfersReport {
    const DECLARATION: Declaration =
        Declaration::of_cluster("transfers", "Show the data that is moving").command("cluster transfers");
}

impl Surveyed for TransfersReport {
    type Answers = RingChange;

    async fn ask(survey: &Survey, _: Vec<NodeAddress>) -> Result<RingChange, NoCluster> {
        ring_change(&survey.peers, survey.names()).await.ok_or(NoCluster)
    }

    fn combine(change: RingChange, _: Viewer<'_>) -> TransfersReport {
        TransfersReport {
            phase: match change.transition.phase {
                Phase::Settled => "settled",
                Phase::Dual => "dual",
                Phase::Switch => "switch",
            },
            epoch: change.transition.epoch.0,
            read: change.transition.read.0,
            newest: change.transition.newest.0,
            nodes: change.nodes.iter().map(|node| NodeTransfers::new(node, &change.names)).collect(),
            change,
        }
    }
}

impl NodeTransfers {
    fn new(node: &MovingNode, names: &Names) -> NodeTransfers {
        let moves = node.moves.as_ref();
        NodeTransfers {
            node: node.name.clone(),
            state: node.state(),
            epoch: moves.and_then(|moves| moves.transfers.epoch).map(|epoch| epoch.0),
            waited_for: node.waited_for.map(|reason| reason.to_string()),
            copying: node.copying().map(|progress| copying(progress, names)),
            rebuild: moves.filter(|_| node.is_rebuilding()).map(|moves| rebuild(&moves.rebuild, names)),
            held: node.held(),
        }
    }
}

fn copying(progress: &CopyProgress, names: &Names) -> Copying {
    Copying {
        pulls_done: progress.done,
        pulls: progress.all,
        keys: progress.keys,
        bytes: progress.bytes,
        bytes_a_second: bytes_a_second(progress),
        left_ms: time_left(progress).map(millis),
        stalled: stalled(&progress.stalled, names),
    }
}

fn rebuild(progress: &RebuildProgress, names: &Names) -> Rebuild {
    let left = progress.left.iter();
    let left = left.map(|(source, &partitions)| RemainingPartitions { source: names.node(*source), partitions });
    Rebuild { partitions: progress.partitions, left: left.collect(), stalled: stalled(&progress.stalled, names) }
}

fn stalled(sources: &BTreeMap<NodeId, String>, names: &Names) -> Vec<StalledSource> {
    sources.iter().map(|(source, why)| StalledSource { source: names.node(*source), reason: why.clone() }).collect()
}
