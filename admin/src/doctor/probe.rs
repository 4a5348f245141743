//! What `doctor` asks each node.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_core::ids::NodeId;
use starling_proto::control::{BucketRefusals, NodeStanding, NodeStatus, PeerHealth, PeerProbe, PeerView, call};
use starling_proto::problems::NodeProblem;
use starling_proto::region::RegionsStatus;

use crate::identity::ClusterIds;
use crate::network::connect;
use crate::probe::{Answer, NodeStats, STATUS_LIMIT, reason, stats_of};
use crate::regions::ask_regions;

/// A node connects to 32 others at once, and needs up to five seconds for each.
const REACH_LIMIT: Duration = Duration::from_secs(60);
/// A node needs up to five seconds to read its files.
const PROBLEMS_LIMIT: Duration = Duration::from_secs(10);

/// All answers of one node.
#[derive(Clone)]
pub struct NodeProbe {
    pub peer: PeerView,
    pub answer: Answer,
    /// The result of a test connection to each other node.
    pub reached: Result<Vec<PeerProbe>, String>,
    /// For each other member: whether gossip sees it, and how many requests it has answered.
    pub health: BTreeMap<NodeId, PeerHealth>,
    /// The lowest recent round trip to each other member. Empty for a node of an earlier release.
    pub round_trips: BTreeMap<NodeId, Duration>,
    pub refused_writes: Vec<BucketRefusals>,
    /// The problems that the node finds in itself.
    pub problems: Result<Vec<NodeProblem>, String>,
    pub regions: Result<RegionsStatus, String>,
    /// None unless the node belongs to `starling local`.
    pub process: Option<LocalProcess>,
    /// Another node answers at its address. `answer` says which one.
    pub is_other_node: bool,
}

/// The process of a node of `starling local`. The advice for a silent node depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalProcess {
    Running,
    Paused,
    Stopped,
}

impl NodeProbe {
    /// The calls share one connection, because each connection from a node that serves `/v1/doctor` uses up one of the
    /// slots for peers.
    pub async fn ask(peer: &PeerView, ids: &ClusterIds) -> NodeProbe {
        let control = match connect(&peer.address).await {
            Ok(control) => control,
            Err(error) => return NodeProbe::unanswered(peer, reason(error)),
        };
        let (answer, reached, health, round_trips, refused_writes, regions) = tokio::join!(
            stats_of(&control),
            control.probe_peers(REACH_LIMIT),
            control.peer_health(STATUS_LIMIT),
            control.ask(call::round_trips(), STATUS_LIMIT),
            control.ask(call::bucket_refusals(), STATUS_LIMIT),
            ask_regions(&control)
        );
        if let Some(other) = answer.as_ref().ok().and_then(|stats| ids.check(peer, &stats.status).err()) {
            // The other node has a probe of its own, so its answers are dropped here.
            return NodeProbe { is_other_node: true, ..NodeProbe::unanswered(peer, other) };
        }
        // Problems are asked for last. By then, a node that has just started has had time to connect to its peers.
        let reports_problems = answer.as_ref().is_ok_and(|stats| stats.status.problems().is_some());
        let problems = if reports_problems { control.problems(PROBLEMS_LIMIT).await } else { Ok(Vec::new()) };
        NodeProbe {
            peer: peer.clone(),
            answer,
            reached: reached.map_err(reason),
            health: health.unwrap_or_default(),
            round_trips: round_trips.unwrap_or_default(),
            refused_writes: refused_writes.unwrap_or_default(),
            problems: problems.map_err(reason),
            regions: regions.map_err(|error| reason(error.into_details())),
            process: None,
            is_other_node: false,
        }
    }

    pub fn unanswered(peer: &PeerView, reason: String) -> NodeProbe {
        NodeProbe {
            peer: peer.clone(),
            answer: Err(reason.clone()),
            reached: Err(reason),
            health: BTreeMap::new(),
            round_trips: BTreeMap::new(),
            refused_writes: Vec::new(),
            problems: Ok(Vec::new()),
            regions: Ok(RegionsStatus::default()),
            process: None,
            is_other_node: false,
        }
    }

    pub fn serves(&self) -> bool {
        self.answer.as_ref().is_ok_and(|stats| stats.status.standing == NodeStanding::Serving)
    }

    pub fn reports(&self, problem: &str) -> bool {
        self.problems.iter().flatten().any(|reported| reported.name == problem)
    }

    pub fn is_excluded(&self) -> bool {
        self.answer.as_ref().is_ok_and(|stats| matches!(stats.status.standing, NodeStanding::Excluded(_)))
    }

    /// Whether the node runs, but advertises the address of another node.
    pub fn has_no_address(&self) -> bool {
        self.is_other_node && self.peer.alive
    }
}

pub fn answers(probes: &[NodeProbe]) -> impl Iterator<Item = &NodeStats> {
    probes.iter().filter_map(|probe| probe.answer.as_ref().ok())
}

pub fn serving(probes: &[NodeProbe]) -> BTreeMap<NodeId, &NodeStatus> {
    let serving = probes.iter().filter(|probe| probe.serves());
    serving.filter_map(|probe| Some((probe.peer.node, &probe.answer.as_ref().ok()?.status))).collect()
}
