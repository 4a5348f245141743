//! The identity, state, resources and counters of each node.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use starling_proto::conditions::SecurityConditions;
use starling_proto::control::{NodeStatus, call};

use crate::SilentNode;
use crate::declaration::{Declaration, Declared, NoCluster, Surveyed, Viewer};
use crate::hints::hint_count;
use crate::names::{Names, natural};
use crate::probe::STATUS_LIMIT;
use crate::security::warnings;
use crate::state::State;
use crate::survey::{NodeAddress, Replies, Survey};
use crate::units::{millis, moment, wall_time};

/// Everything that nodes report about themselves.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Nodes")]
pub struct InfoReport {
    /// The nodes that answered.
    pub nodes: Vec<NodeInfo>,
    /// The nodes that did not answer.
    pub silent: Vec<SilentNode>,
    /// Nodes that anybody can use, and certificates that expire.
    #[serde(skip)]
    pub security_warnings: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct NodeInfo {
    pub node: String,
    pub id: String,
    pub zone: String,
    pub address: String,
    pub state: State,
    /// Why the node is in this state.
    pub reason: Option<String>,
    /// The id of the cluster that it belongs to.
    pub cluster: Option<String>,
    /// The version of the layout that it uses.
    pub layout: Option<u64>,
    /// The id of its data directory.
    pub directory: String,
    /// The number of starts on this directory.
    pub start: u64,
    /// The version of its binary.
    pub build: String,
    /// The time since its start.
    pub uptime_ms: u64,
    /// The number of partitions of which it is a primary.
    pub partitions: usize,
    /// The size of its data.
    pub disk_used_bytes: u64,
    /// The free space on the disk with its data.
    pub disk_free_bytes: Option<u64>,
    /// The memory of its process.
    pub resident_bytes: Option<u64>,
    /// The number of hints that it holds for other nodes.
    pub hints: u64,
    /// The members to which it has an open connection.
    pub connected: Vec<String>,
    /// Counters since the node started, by name, such as `reads`. The names depend on the version.
    pub counters: BTreeMap<String, u64>,
    /// As in `cluster status`.
    pub protection: Option<&'static str>,
    /// As in `cluster status`.
    pub certificate_expires: Option<String>,
    #[serde(skip)]
    pub security: Option<SecurityConditions>,
}

impl Declared for InfoReport {
    const DECLARATION: Declaration =
        Declaration::of_cluster("nodes", "Show what each node reports about itself").command("node info");
}

impl Surveyed for InfoReport {
    type Answers = Replies<NodeStatus>;

    async fn ask(survey: &Survey, nodes: Vec<NodeAddress>) -> Result<Self::Answers, NoCluster> {
        Ok(survey.call_each(nodes, |node| async move { node.ask(call::status(), STATUS_LIMIT).await }).await)
    }

    fn combine(Replies { answers, silent, names }: Self::Answers, _: Viewer<'_>) -> InfoReport {
        let statuses: Vec<&NodeStatus> = answers.iter().map(|(_, status)| status).collect();
        let nodes = statuses.iter().map(|status| NodeInfo::new(status, &names)).collect();
        InfoReport { nodes, silent, security_warnings: warnings(&statuses, wall_time()) }
    }
}

impl NodeInfo {
    fn new(status: &NodeStatus, names: &Names) -> NodeInfo {
        let (state, reason) = State::of(status);
        let mut connected: Vec<String> = status.connected.iter().map(|node| names.node(*node)).collect();
        connected.sort_by_key(|name| natural(name));
        NodeInfo {
            node: status.name.to_string(),
            id: status.node.to_string(),
            zone: status.zone.to_string(),
            address: status.address.clone(),
            state,
            reason,
            cluster: status.cluster.map(|cluster| cluster.to_string()),
            layout: status.layout.map(|version| version.0),
            directory: status.run.directory.to_string(),
            start: status.run.counter,
            build: status.build.clone(),
            uptime_ms: millis(status.uptime),
            partitions: status.partitions,
            disk_used_bytes: status.disk_used_bytes,
            disk_free_bytes: status.disk_free_bytes,
            resident_bytes: status.resident_bytes,
            hints: hint_count(status),
            connected,
            counters: status.counters.clone(),
            protection: status.security().map(|security| security.protection.as_str()),
            certificate_expires: status.security().and_then(|security| security.certificate_expires).map(moment),
            security: status.security(),
        }
    }
}
