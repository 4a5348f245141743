//! The state of a cluster, node by node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::ids::NodeId;
use starling_core::layout::Layout;
use starling_proto::conditions::ChaosMode;
use starling_proto::control::{ClusterView, NodeMetrics, NodeStanding, NodeStatus, PeerView};

use crate::availability::{Writes, unconnected, unreadable};
use crate::declaration::{Declaration, Declared, NoCluster, Surveyed, Viewer};
use crate::findings::{
    NOTICED, SEPARATE_CLUSTERS, clock_finding, clock_ms, displaced, misplaced, mixed_builds, sees_cluster, zone_of,
};
use crate::hints::hint_count;
use crate::identity::ClusterIds;
use crate::names::{Names, natural};
use crate::probe::{Answer, is_denial};
use crate::repairs::PendingRepair;
use crate::ring::share_of;
use crate::security::warnings;
use crate::state::State;
use crate::survey::{ComingLayout, NodeAddress, Survey, answers_of};
use crate::units::{age, millis, moment, plural, size, wall_time};

/// The fields about the layout are `null` before `cluster init`.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Cluster")]
pub struct ClusterReport {
    /// The CLI prints only this part as JSON.
    #[serde(flatten)]
    pub status: StatusReport,
    /// What needs attention, for people.
    remarks: Vec<String>,
}

/// The fields about the layout are `null` before `cluster init`.
#[derive(Clone, Serialize, JsonSchema)]
pub struct StatusReport {
    /// The node that reported the members.
    pub seen_by: String,
    /// The id of the cluster.
    pub cluster: Option<String>,
    /// The version of the layout.
    pub layout: Option<u64>,
    /// The version of the next layout, during a change of the ring.
    pub coming: Option<u64>,
    /// The number of members.
    pub members: Option<usize>,
    /// The number of partitions.
    pub partitions: Option<u32>,
    /// The number of copies of each object.
    pub replicas: Option<usize>,
    /// The share of all keys for which default reads fail, because no majority of their primaries serves.
    pub unreadable: Option<f64>,
    #[serde(skip)]
    pub writes: Option<Writes>,
    /// Members and other nodes, sorted by name. What only a node itself knows is `null` if it does not answer.
    pub nodes: Vec<Node>,
    /// For each target, the hints that all nodes hold for it.
    pub kept: Vec<PendingHints>,
    /// The background jobs that are restoring missing copies.
    pub repairs: Vec<PendingRepair>,
    /// Nodes whose configured zone differs from the layout, or that run while the member uses another data directory.
    #[serde(skip)]
    pub misplaced: Vec<String>,
    /// A node belongs to a cluster, or has peers or seeds that do.
    #[serde(skip)]
    pub sees_cluster: bool,
    /// Nodes that anybody can use, and certificates that expire.
    #[serde(skip)]
    pub security_warnings: Vec<String>,
}

#[derive(Clone, Serialize, JsonSchema)]
pub struct Node {
    pub node: String,
    pub id: String,
    pub zone: String,
    pub address: String,
    /// The node is a member.
    pub member: bool,
    /// Gossip considers the node alive.
    pub alive: bool,
    /// If the node is not alive: a lower bound of the time since other nodes last heard from it.
    pub away_ms: Option<u64>,
    pub state: State,
    /// Why the node is in this state, for example why it is excluded, failed, silent or denied.
    pub reason: Option<String>,
    /// Its share of all partition replicas.
    pub share: Option<f64>,
    /// The number of partitions of which it is a primary.
    pub partitions: Option<usize>,
    /// The number of hints that it holds for other nodes.
    pub hints: Option<u64>,
    /// The size of its data.
    pub disk_used_bytes: Option<u64>,
    /// The free space on the disk with its data.
    pub disk_free_bytes: Option<u64>,
    /// The memory of its process.
    pub resident_bytes: Option<u64>,
    /// Requests that it is coordinating.
    pub requests: Option<u64>,
    /// Changes that wait to be written to its disk.
    pub changes: Option<u64>,
    /// How far its clock is ahead of its peers' clocks; negative if it is behind.
    pub clock_ms: Option<i64>,
    /// The time since its start.
    pub uptime_ms: Option<u64>,
    /// The version of its binary.
    pub build: Option<String>,
    /// The version of the layout that it uses.
    pub layout: Option<u64>,
    /// Only for a node that was started with `--chaos`; `troubled` while faults are injected.
    #[schemars(extend("enum" = ["possible", "troubled", null]))]
    pub chaos: Option<&'static str>,
    /// Serving members that the requests of this node do not reach.
    pub unconnected: Option<Vec<String>>,
    /// The id of its cluster, if that is another cluster with the same `cluster_name`; otherwise `null`.
    pub other_cluster: Option<String>,
    /// Without TLS it is `loopback`, or `exposed` if the node listens beyond loopback. With TLS it is `require`, or
    /// `prefer` if the node also accepts plain text. `null` if the node does not report it.
    #[schemars(extend("enum" = ["loopback", "exposed", "prefer", "require", null]))]
    pub protection: Option<&'static str>,
    /// The earliest expiry of its certificate and its CAs; `null` without TLS.
    #[schemars(extend("format" = "date-time"))]
    pub certificate_expires: Option<String>,
    /// The names of the problems that the node finds in itself, as in docs/reference/monitoring.md; `null` if it does
    /// not report them.
    pub problems: Option<Vec<String>>,
}

/// The hints that all nodes together hold for one node.
#[derive(Clone, Default, Serialize, JsonSchema)]
pub struct PendingHints {
    /// The node that the hints are for.
    pub target: String,
    /// The number of hints. One write can have several.
    pub hints: u64,
    /// The size of their values.
    pub bytes: u64,
    /// The target can receive hints now.
    pub alive: bool,
    /// A change of the ring is removing the target.
    #[serde(skip)]
    pub is_removed: bool,
    /// How long hints for the target have been pending without a break. It counts at most from the start of the nodes
    /// that hold them.
    pub lasting_ms: u64,
    /// The estimated time until all are delivered; `null` if unknown.
    pub left_ms: Option<u64>,
}

/// A clock that differs from its peers' clocks by more than this gets a remark.
const CLOCK_SKEW_MS: u64 = 1_000;

impl Declared for ClusterReport {
    const DECLARATION: Declaration =
        Declaration::of_cluster("cluster", "Show the state of each node").command("cluster status");
}

impl Surveyed for ClusterReport {
    type Answers = StatusReport;

    async fn ask(survey: &Survey, _: Vec<NodeAddress>) -> Result<StatusReport, NoCluster> {
        let displaced = survey.displaced().await;
        // Nodes of other clusters are asked without a check of their cluster id.
        let any = ClusterIds::default();
        let (own, others) = tokio::join!(answers_of(&survey.peers, &survey.ids), answers_of(&survey.strangers, &any));
        let coming = survey.coming_layout().await;
        Ok(StatusReport::new(&survey.view, coming.as_ref(), &own).with_strangers(&others).with_displaced(&displaced))
    }

    fn combine(status: StatusReport, _: Viewer<'_>) -> ClusterReport {
        ClusterReport { remarks: status.remarks(), status }
    }
}

impl StatusReport {
    /// `answers` has an entry for each peer in the view and for each member that the view lacks, sorted by name.
    pub fn new(view: &ClusterView, coming: Option<&ComingLayout>, answers: &[(PeerView, Answer)]) -> StatusReport {
        let layout = view.layout.as_ref();
        // During a removal by force, the layout for reads still has the old id.
        let asked = answers.iter().find(|(peer, _)| peer.name == view.seen_by);
        let own = asked.and_then(|(_, answer)| answer.as_ref().ok()?.status.cluster);
        let mut nodes: Vec<Node> = answers.iter().map(|answer| Node::new(answer, answers, layout)).collect();
        // A node that came back with a new directory has a new id, and the same name.
        let present: BTreeSet<String> =
            nodes.iter().filter(|node| !node.is_gone()).map(|node| node.node.clone()).collect();
        nodes.retain(|node| !node.is_gone() || !present.contains(&node.node));
        let statuses: Vec<&NodeStatus> =
            answers.iter().filter_map(|(_, answer)| Some(&answer.as_ref().ok()?.status)).collect();
        StatusReport {
            seen_by: view.seen_by.to_string(),
            cluster: layout.map(|layout| own.unwrap_or(layout.cluster()).to_string()),
            layout: layout.map(|layout| layout.version().0),
            coming: coming.map(|coming| coming.version.0),
            members: layout.map(|layout| layout.members().len()),
            partitions: layout.map(|layout| layout.partitions().get()),
            replicas: layout.map(|layout| layout.replicas().get()),
            unreadable: layout.map(|layout| unreadable(layout, answers)),
            writes: layout.map(|layout| Writes::new(layout, answers)),
            nodes,
            kept: pending_hints(answers, &Names::of_view(view), coming),
            repairs: PendingRepair::all(&statuses),
            misplaced: answers
                .iter()
                .filter_map(|(peer, _)| misplaced(peer, layout?))
                .map(|(finding, advice)| format!("{finding}: {advice}"))
                .collect(),
            sees_cluster: answers.iter().any(|(peer, answer)| sees_cluster(peer, answer)),
            security_warnings: warnings(&statuses, wall_time()),
        }
    }

    fn with_displaced(mut self, nodes: &[PeerView]) -> StatusReport {
        self.misplaced.extend(nodes.iter().map(displaced).map(|(finding, advice)| format!("{finding}: {advice}")));
        self
    }

    /// Adds nodes of other clusters. They appear in the list of nodes, and affect no other field.
    pub fn with_strangers(mut self, answers: &[(PeerView, Answer)]) -> StatusReport {
        let stranger = |answer: &(PeerView, Answer)| Node {
            other_cluster: answer.0.cluster.map(|cluster| cluster.to_string()),
            ..Node::new(answer, &[], None)
        };
        let names: BTreeSet<String> = self.nodes.iter().map(|node| node.node.clone()).collect();
        let strangers = answers.iter().map(stranger).filter(|node| !node.is_gone() || !names.contains(&node.node));
        self.nodes.extend(strangers);
        self.nodes.sort_by_key(|node| (natural(&node.node), node.address.clone()));
        self
    }
}

impl Node {
    fn new((peer, answer): &(PeerView, Answer), all: &[(PeerView, Answer)], layout: Option<&Layout>) -> Node {
        let (state, reason) = match answer {
            Ok(stats) => State::of(&stats.status),
            Err(reason) if is_denial(reason) => (State::Denied, Some(reason.clone())),
            Err(reason) => (State::Silent, Some(reason.clone())),
        };
        let status = answer.as_ref().ok().map(|stats| &stats.status);
        let metrics = answer.as_ref().ok().and_then(|stats| stats.metrics.as_ref().ok());
        let away = metrics_of(all).filter_map(|metrics| metrics.absent.get(&peer.node)).max();
        let share = layout.and_then(|layout| share_of(peer.node, layout));
        let chaos = match status.map(|status| status.conditions().chaos) {
            None | Some(ChaosMode::Disabled) => None,
            Some(ChaosMode::NoFaults) => Some("possible"),
            Some(ChaosMode::HasFaults) => Some("troubled"),
        };
        let security = status.and_then(NodeStatus::security);
        Node {
            node: peer.name.to_string(),
            id: peer.node.to_string(),
            zone: zone_of(peer, layout).to_string(),
            address: peer.address.clone(),
            member: share.is_some(),
            alive: peer.alive,
            away_ms: away.filter(|_| !peer.alive).copied().map(millis),
            state,
            reason,
            share,
            partitions: status.map(|status| status.partitions),
            hints: status.map(hint_count),
            disk_used_bytes: status.map(|status| status.disk_used_bytes),
            disk_free_bytes: status.and_then(|status| status.disk_free_bytes),
            resident_bytes: status.and_then(|status| status.resident_bytes),
            requests: metrics.map(|metrics| metrics.requests.now),
            changes: metrics.map(|metrics| metrics.changes.now),
            clock_ms: metrics.and_then(clock_ms),
            uptime_ms: status.map(|status| millis(status.uptime)),
            build: status.map(|status| status.build.clone()),
            layout: status.map_or(peer.layout, |status| status.layout).map(|version| version.0),
            chaos,
            unconnected: status
                .map(|status| unconnected(status, all, layout).iter().map(|other| other.name.to_string()).collect()),
            other_cluster: None,
            protection: security.map(|security| security.protection.as_str()),
            certificate_expires: security.and_then(|security| security.certificate_expires).map(moment),
            problems: status.and_then(NodeStatus::problems).map(|names| names.into_iter().map(str::to_owned).collect()),
        }
    }

    /// Whether the node is neither a member nor running, usually because it has left.
    pub fn is_gone(&self) -> bool {
        self.state == State::Silent && !self.alive && !self.member
    }

    /// Whether gossip has had the time to announce this node, and to tell it about the other nodes.
    pub fn is_settled(&self) -> bool {
        self.uptime_ms > Some(millis(NOTICED))
    }
}

fn pending_hints(answers: &[(PeerView, Answer)], names: &Names, coming: Option<&ComingLayout>) -> Vec<PendingHints> {
    let mut hints: BTreeMap<NodeId, PendingHints> = BTreeMap::new();
    for held in metrics_of(answers).flat_map(|metrics| &metrics.held) {
        let target = hints.entry(held.target).or_default();
        target.hints += held.count;
        target.bytes += held.bytes;
        target.lasting_ms = target.lasting_ms.max(millis(held.lasting));
        target.left_ms = target.left_ms.max(held.left.map(millis));
    }
    for (node, pending) in &mut hints {
        let is_up = |(peer, answer): &(PeerView, Answer)| peer.node == *node && peer.alive && takes_hints(answer);
        pending.target = names.node(*node);
        pending.alive = answers.iter().any(is_up);
        pending.is_removed = coming.is_some_and(|coming| coming.dead.contains(node));
    }
    let mut hints: Vec<PendingHints> = hints.into_values().collect();
    hints.sort_by_key(|pending| natural(&pending.target));
    hints
}

fn takes_hints(answer: &Answer) -> bool {
    match answer {
        Ok(stats) => !matches!(stats.status.standing, NodeStanding::Excluded(_) | NodeStanding::Failed(_)),
        Err(reason) => is_denial(reason),
    }
}

fn metrics_of(answers: &[(PeerView, Answer)]) -> impl Iterator<Item = &NodeMetrics> {
    answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()?.metrics.as_ref().ok())
}

impl PendingHints {
    pub fn describe(&self) -> String {
        let delivery = match (self.left_ms, self.alive) {
            _ if self.is_removed => "delivered to the new primaries once it is removed".to_owned(),
            (Some(left), _) => format!("being delivered, about {} left", age(Duration::from_millis(left))),
            (None, true) => "being delivered".to_owned(),
            (None, false) => "delivered when it serves again".to_owned(),
        };
        let (hints, lasting) = (plural(self.hints, "hint"), age(Duration::from_millis(self.lasting_ms)));
        format!("{hints} for {} ({}, for {lasting}): {delivery}", self.target, size(self.bytes))
    }
}

impl StatusReport {
    /// What an operator should know, in sentences.
    pub fn remarks(&self) -> Vec<String> {
        let mut remarks: Vec<String> = self.failing_reads().into_iter().collect();
        remarks.extend(self.writes.as_ref().and_then(Writes::problem));
        if let Some(version) = self.coming {
            remarks.push(format!("layout {version} is coming: `starling cluster transfers` shows the progress"));
        }
        if !self.kept.is_empty() {
            remarks.push(self.kept.iter().map(PendingHints::describe).collect::<Vec<_>>().join("\n"));
        }
        remarks.extend(self.repairs.iter().map(PendingRepair::describe));
        remarks.extend(self.security_warnings.iter().cloned());
        remarks.extend(self.misplaced.iter().cloned());
        remarks.extend(self.other_clusters());
        let own = || self.nodes.iter().filter(|node| node.other_cluster.is_none());
        for Node { node, clock_ms, .. } in own() {
            let skew = clock_ms.filter(|ms| ms.unsigned_abs() > CLOCK_SKEW_MS);
            remarks.extend(skew.map(|ms| clock_finding(node, ms)));
        }
        for Node { node, unconnected, .. } in &self.nodes {
            let others = unconnected.as_ref().filter(|others| !others.is_empty());
            remarks.extend(others.map(|others| {
                format!("requests of {node} do not reach {}: `starling doctor` says why", others.join(", "))
            }));
        }
        // Only these states need a remark. Any other state is a problem in itself, which the table shows.
        for Node { node, problems, .. } in own().filter(|node| matches!(node.state, State::Serving | State::Rebuilding))
        {
            let problems = problems.as_ref().filter(|problems| !problems.is_empty());
            remarks
                .extend(problems.map(|all| format!("{node} reports {}: `starling doctor` says why", all.join(", "))));
        }
        let builds = own().filter_map(|node| Some((node.build.as_deref()?, node.node.as_str())));
        remarks.extend(mixed_builds(builds));
        for (chaos, what) in [
            ("possible", "started with --chaos, so faults can be injected"),
            ("troubled", "with injected faults at the moment"),
        ] {
            let nodes: Vec<&Node> = own().filter(|node| node.chaos == Some(chaos)).collect();
            remarks.extend((!nodes.is_empty()).then(|| format!("{what}: {}", names(nodes))));
        }
        for node in own().filter(|node| !node.is_gone()) {
            remarks.extend(node.reason.as_ref().map(|reason| format!("{}: {reason}", node.node)));
        }
        remarks
    }

    fn failing_reads(&self) -> Option<String> {
        let part = self.unreadable.filter(|part| *part > 0.0)?;
        Some(format!(
            "reads fail for {:.0}% of the keys until more nodes are up; listings fail too. `--r one` reads \
             what one replica has, which may be old",
            (part * 100.0).max(1.0)
        ))
    }

    /// Names the nodes of other clusters.
    fn other_clusters(&self) -> Option<String> {
        let is_shown = |node: &&Node| !node.is_gone();
        let name = |node: &Node| Some(format!("{} at {} ({})", node.node, node.address, node.other_cluster.as_ref()?));
        let strangers: Vec<String> = self.nodes.iter().filter(is_shown).filter_map(name).collect();
        let found = || {
            let strangers = strangers.join(", ");
            format!(
                "of another cluster, with which no data is exchanged: {strangers}. To separate them, {SEPARATE_CLUSTERS}"
            )
        };
        (!strangers.is_empty()).then(found)
    }
}

pub fn names(nodes: Vec<&Node>) -> String {
    nodes.into_iter().map(|node| node.node.as_str()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use starling_core::wall::WallTime;
    use starling_proto::conditions::{Protection, SecurityConditions};

    use super::*;
    use crate::examples::{answer, layout, peer};

    fn report(answers: &[(PeerView, Answer)]) -> StatusReport {
        let view = ClusterView { seen_by: "n1".parse().unwrap(), layout: Some(layout()), peers: Vec::new() };
        StatusReport::new(&view, None, answers)
    }

    #[test]
    fn hints_do_not_wait_for_a_member_that_is_being_removed() {
        let view = ClusterView { seen_by: "n1".parse().unwrap(), layout: Some(layout()), peers: Vec::new() };
        let coming = ComingLayout { version: starling_core::layout::LayoutVersion(2), dead: [NodeId(2)].into() };
        let report = StatusReport::new(&view, Some(&coming), &[(peer(1, true), answer(1, crate::examples::metrics()))]);
        assert!(report.kept[0].describe().ends_with("delivered to the new primaries once it is removed"));
    }

    #[test]
    fn a_member_that_was_started_without_a_zone_has_the_zone_of_the_layout() {
        let unset = PeerView { zone: "default".parse().unwrap(), ..peer(1, true) };
        let report = report(&[(unset, answer(1, crate::examples::metrics()))]);
        assert_eq!((report.nodes[0].zone.as_str(), report.misplaced.len()), ("z1", 0));
    }

    #[test]
    fn a_node_that_denies_an_answer_is_not_reported_as_down() {
        let denial = "permission denied: alice may not see metrics";
        let mut of_n1 = answer(1, NodeMetrics::default());
        of_n1.as_mut().unwrap().status.connected = (2..=5).map(NodeId).collect();
        let mut answers = vec![(peer(1, true), of_n1)];
        answers.extend((2..=5).map(|number| (peer(number, true), Err(denial.to_owned()))));
        let report = report(&answers);
        assert_eq!(report.nodes[1].state, State::Denied);
        assert_eq!(report.remarks(), (2..=5).map(|number| format!("n{number}: {denial}")).collect::<Vec<_>>());
    }

    #[test]
    fn the_status_shows_the_protection_of_a_node_and_warns_of_it() {
        let conditions = SecurityConditions {
            protection: Protection::Prefer,
            certificate_expires: Some(WallTime(1_000)),
            ..SecurityConditions::default()
        };
        let mut stats = answer(1, NodeMetrics::default()).unwrap();
        stats.status.counters.extend(conditions.counters());
        let report = report(&[(peer(1, true), Ok(stats))]);
        let Node { protection, certificate_expires, .. } = &report.nodes[0];
        assert_eq!((*protection, certificate_expires.as_deref()), (Some("prefer"), Some("1970-01-01T00:00:01.000Z")));
        let remarks = report.remarks().join("\n");
        assert!(remarks.contains("plain text") && remarks.contains("has expired"), "{remarks}");
    }
}
