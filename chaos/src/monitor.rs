//! Samples the state of all nodes each second, and forecasts which requests can succeed.

use starling_core::ids::NodeId;
use starling_core::name::{NodeName, ObjectKey};
use starling_core::ring::Ring;
use starling_proto::control::NodeStatus;

use crate::experiment::Levels;
use crate::forecast::{Forecast, LiveNode};
use crate::healing::Backlog;
use crate::node_timeline::{NodeState, NodeTimeline, Sample};
use crate::plan::NodeNumber;
use crate::test_cluster::{ProcessState, TestCluster};

pub struct Monitor<'a> {
    cluster: &'a TestCluster,
    ring: Ring,
    keys: Vec<ObjectKey>,
    levels: Levels,
    /// See [`LoadOptions::colocated_with`](crate::load::LoadOptions::colocated_with).
    colocated_with: Vec<NodeNumber>,
    pub timelines: Vec<NodeTimeline>,
    /// One forecast for each second.
    pub forecasts: Vec<Forecast>,
}

impl<'a> Monitor<'a> {
    pub fn new(
        cluster: &'a TestCluster,
        ring: Ring,
        keys: Vec<ObjectKey>,
        levels: Levels,
        colocated_with: Vec<NodeNumber>,
    ) -> Monitor<'a> {
        let timelines = cluster.numbers().map(|number| empty_timeline(number, cluster.name(number))).collect();
        Monitor { cluster, ring, keys, levels, colocated_with, timelines, forecasts: Vec::new() }
    }

    /// Samples every node. A silent node can delay the sampling, so the new sample is also used for all seconds since
    /// the previous sample. Returns the samples with their [`NodeTimeline::label`].
    pub async fn sample(&mut self, current_second: impl Fn() -> usize) -> Vec<(String, Sample)> {
        let (observations, ring) = tokio::join!(observe_all(self.cluster), self.cluster.ring());
        // A node that is cut off may return an outdated ring.
        if let Some(newer) = ring.ok().filter(|ring| ring.epoch() >= self.ring.epoch()) {
            self.ring = newer;
        }
        let now = current_second();
        self.forecasts.resize(now + 1, self.forecast(&observations));
        let samples: Vec<Sample> = observations.into_iter().map(|observation| observation.sample).collect();
        for (timeline, sample) in self.timelines.iter_mut().zip(&samples) {
            timeline.samples.resize(now + 1, *sample);
        }
        self.timelines.iter().map(NodeTimeline::label).zip(samples).collect()
    }

    fn forecast(&self, observations: &[Observation]) -> Forecast {
        let live_nodes = self.cluster.live_nodes(&self.ring, |number| {
            let Observation { sample, lacks_data } = *observations.get(number.0 - 1)?;
            match sample.state {
                NodeState::Absent | NodeState::Paused | NodeState::Down => None,
                NodeState::Up | NodeState::CatchingUp | NodeState::CutOff | NodeState::Faulty => {
                    let is_full = self.cluster.applied_faults(number).disk_full;
                    Some(LiveNode { lacks_data, is_full, ..LiveNode::default() })
                }
            }
        });
        let id = |number: NodeNumber| -> Option<NodeId> {
            let name = self.cluster.name(number);
            self.ring.members().values().find(|member| member.name == *name).map(|member| member.node)
        };
        let unreachable =
            |node: &NodeNumber| self.cluster.colocated_client_cut_off_from(*node).into_iter().filter_map(id).collect();
        let clients: Vec<_> = self.colocated_with.iter().map(unreachable).collect();
        Forecast::new(&self.ring, &live_nodes, &self.keys, self.levels, &clients)
    }
}

fn empty_timeline(number: NodeNumber, name: &NodeName) -> NodeTimeline {
    let (node, name) = (number.to_string(), name.to_string());
    NodeTimeline { name: (name != node).then_some(name), node, samples: Vec::new() }
}

#[derive(Clone, Copy)]
struct Observation {
    sample: Sample,
    /// Whether the node is still copying data. `sample` does not always say so, because it holds only one state at a
    /// time.
    lacks_data: bool,
}

/// Observes all nodes in parallel, and returns them in order of their numbers.
async fn observe_all(cluster: &TestCluster) -> Vec<Observation> {
    let present = cluster.numbers().filter(|number| cluster.process(*number) != ProcessState::Absent).count();
    let observe = |number: NodeNumber| async move {
        let silent = |state| Observation { sample: Sample { state, hints: 0 }, lacks_data: false };
        match cluster.process(number) {
            ProcessState::Absent => silent(NodeState::Absent),
            ProcessState::Killed => silent(NodeState::Down),
            ProcessState::Paused => silent(NodeState::Paused),
            ProcessState::Running => match cluster.status(number).await {
                Err(_) => silent(NodeState::Down),
                Ok(status) => {
                    let hints = status.hints.iter().map(|hints| hints.count).sum();
                    let sample = Sample { state: state_of_live_node(cluster, number, &status, present), hints };
                    Observation { sample, lacks_data: Backlog::of(&status) != Backlog::NONE }
                }
            },
        }
    };
    futures::future::join_all(cluster.numbers().map(observe)).await
}

fn state_of_live_node(
    cluster: &TestCluster,
    number: NodeNumber,
    status: &NodeStatus,
    present_nodes: usize,
) -> NodeState {
    let faults = cluster.applied_faults(number);
    // A node with only one degraded link counts as healthy, because the fault belongs to the node at the other end.
    let has_bad_links = cluster.degraded_links(number).len() > 1;
    match () {
        // In a partition, only the smaller part is shown as cut off.
        () if cluster.cut_off_from(number).len() * 2 > present_nodes => NodeState::CutOff,
        () if Backlog::of(status) != Backlog::NONE => NodeState::CatchingUp,
        () if has_bad_links || faults.disk_full || !faults.slow_disk.is_zero() || faults.clock_ms != 0 => {
            NodeState::Faulty
        }
        () => NodeState::Up,
    }
}
