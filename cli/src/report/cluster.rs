//! The state of a cluster, node by node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use starling_core::ids::NodeId;
use starling_core::layout::{Layout, LayoutVersion};
use starling_proto::conditions::ChaosMode;
use starling_proto::control::{ClusterView, NodeMetrics, NodeStanding, PeerView};

use crate::analysis::availability::{Writes, unconnected, unreadable};
use crate::analysis::diagnosis::{
    NOTICED, SEPARATE_CLUSTERS, clock_finding, clock_ms, displaced, misplaced, mixed_builds, sees_cluster,
};
use crate::analysis::impact::share_of;
use crate::names::{Names, natural};
use crate::output::units::{age, count, millis, percent, plural, size};
use crate::output::{Cell, Page, Table, Tone};
use crate::probe::Answer;
use crate::report::Report;
use crate::report::node::hint_count;
use crate::report::state::State;

#[derive(Serialize)]
pub struct StatusReport {
    seen_by: String,
    /// None before `cluster init`. The same holds for the other facts about the layout.
    cluster: Option<String>,
    layout: Option<u64>,
    /// The layout that takes over, during a change of the ring.
    coming: Option<u64>,
    members: Option<usize>,
    partitions: Option<u32>,
    replicas: Option<usize>,
    unreadable: Option<f64>,
    #[serde(skip)]
    writes: Option<Writes>,
    nodes: Vec<Node>,
    kept: Vec<PendingHints>,
    /// Nodes that were started in another zone than the layout has, or beside another directory of the same member.
    #[serde(skip)]
    misplaced: Vec<String>,
    /// A node belongs to a cluster, or has peers or seeds that do.
    #[serde(skip)]
    sees_cluster: bool,
}

#[derive(Serialize)]
struct Node {
    node: String,
    id: String,
    zone: String,
    address: String,
    member: bool,
    /// Gossip considers it alive.
    alive: bool,
    /// How long other nodes have not heard from it, at least.
    away_ms: Option<u64>,
    state: State,
    reason: Option<String>,
    share: Option<f64>,
    partitions: Option<usize>,
    hints: Option<u64>,
    disk_used_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
    resident_bytes: Option<u64>,
    requests: Option<u64>,
    changes: Option<u64>,
    clock_ms: Option<i64>,
    uptime_ms: Option<u64>,
    build: Option<String>,
    layout: Option<u64>,
    /// Of a node that was started with `--chaos`: `troubled` while it injects faults, else `possible`.
    chaos: Option<&'static str>,
    /// Members that serve, and that its requests do not reach.
    unconnected: Option<Vec<String>>,
    /// The cluster that it belongs to, if it is another one.
    other_cluster: Option<String>,
}

/// The hints that all nodes together hold for one node.
#[derive(Default, Serialize)]
struct PendingHints {
    target: String,
    hints: u64,
    bytes: u64,
    /// The target can receive them now.
    alive: bool,
    /// How long there have been hints for it without a break.
    lasting_ms: u64,
    left_ms: Option<u64>,
}

/// Clocks that are further apart are mentioned.
const CLOCK_SKEW_MS: u64 = 1_000;

impl StatusReport {
    /// `answers`: one for each peer in the view, and for each member that the view lacks, by name.
    pub fn new(view: &ClusterView, coming: Option<LayoutVersion>, answers: &[(PeerView, Answer)]) -> StatusReport {
        let layout = view.layout.as_ref();
        // During a removal by force, the layout that is read still has the old id.
        let asked = answers.iter().find(|(peer, _)| peer.name == view.seen_by);
        let own = asked.and_then(|(_, answer)| answer.as_ref().ok()?.status.cluster);
        let mut nodes: Vec<Node> = answers.iter().map(|answer| Node::new(answer, answers, layout)).collect();
        // A node that came back with a new directory has a new id, and the same name.
        let present: BTreeSet<String> =
            nodes.iter().filter(|node| !node.is_gone()).map(|node| node.node.clone()).collect();
        nodes.retain(|node| !node.is_gone() || !present.contains(&node.node));
        StatusReport {
            seen_by: view.seen_by.to_string(),
            cluster: layout.map(|layout| own.unwrap_or(layout.cluster()).to_string()),
            layout: layout.map(|layout| layout.version().0),
            coming: coming.map(|version| version.0),
            members: layout.map(|layout| layout.members().len()),
            partitions: layout.map(|layout| layout.partitions().get()),
            replicas: layout.map(|layout| layout.replicas().get()),
            unreadable: layout.map(|layout| unreadable(layout, answers)),
            writes: layout.map(|layout| Writes::new(layout, answers)),
            nodes,
            kept: pending_hints(answers, &Names::of_view(view)),
            misplaced: answers
                .iter()
                .filter_map(|(peer, _)| misplaced(peer, layout?))
                .map(|(finding, advice)| format!("{finding}: {advice}"))
                .collect(),
            sees_cluster: answers.iter().any(|(peer, answer)| sees_cluster(peer, answer)),
        }
    }

    pub fn with_displaced(mut self, nodes: &[PeerView]) -> StatusReport {
        self.misplaced.extend(nodes.iter().map(displaced).map(|(finding, advice)| format!("{finding}: {advice}")));
        self
    }

    /// Adds nodes of other clusters. They count for nothing but the list of nodes.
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
            Err(reason) => (State::Silent, Some(reason.clone())),
        };
        let status = answer.as_ref().ok().map(|stats| &stats.status);
        let metrics = answer.as_ref().ok().and_then(|stats| stats.metrics.as_ref());
        let away = metrics_of(all).filter_map(|metrics| metrics.absent.get(&peer.node)).max();
        let share = layout.and_then(|layout| share_of(peer.node, layout));
        let chaos = match status.map(|status| status.conditions().chaos) {
            None | Some(ChaosMode::Disabled) => None,
            Some(ChaosMode::NoFaults) => Some("possible"),
            Some(ChaosMode::HasFaults) => Some("troubled"),
        };
        Node {
            node: peer.name.to_string(),
            id: peer.node.to_string(),
            zone: peer.zone.to_string(),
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
        }
    }

    /// It is no member, and does not run: usually because it has left.
    fn is_gone(&self) -> bool {
        self.state == State::Silent && !self.alive && !self.member
    }

    /// Whether gossip has had the time to find this node, and to tell it of others.
    fn is_settled(&self) -> bool {
        self.uptime_ms > Some(millis(NOTICED))
    }

    /// `is_observer_settled`: whether the node that was asked should know all others.
    fn state_cell(&self, is_observer_settled: bool) -> Cell {
        match self.state {
            _ if self.other_cluster.is_some() => Tone::Warn.cell("other cluster"),
            State::Silent if !self.alive => Tone::Bad.cell("down"),
            State::Serving if !self.alive && self.is_settled() && is_observer_settled => Tone::Warn.cell("up, unseen"),
            state => state.cell(),
        }
    }
}

fn pending_hints(answers: &[(PeerView, Answer)], names: &Names) -> Vec<PendingHints> {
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
        (pending.target, pending.alive) = (names.node(*node), answers.iter().any(is_up));
    }
    let mut hints: Vec<PendingHints> = hints.into_values().collect();
    hints.sort_by_key(|pending| natural(&pending.target));
    hints
}

fn takes_hints(answer: &Answer) -> bool {
    let standing = answer.as_ref().ok().map(|stats| &stats.status.standing);
    standing.is_some_and(|standing| !matches!(standing, NodeStanding::Excluded(_) | NodeStanding::Failed(_)))
}

fn metrics_of(answers: &[(PeerView, Answer)]) -> impl Iterator<Item = &NodeMetrics> {
    answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()?.metrics.as_ref())
}

impl PendingHints {
    fn describe(&self) -> String {
        let delivery = match (self.left_ms, self.alive) {
            (Some(left), _) => format!("being delivered, about {} left", age(Duration::from_millis(left))),
            (None, true) => "being delivered".to_owned(),
            (None, false) => "delivered when it serves again".to_owned(),
        };
        let (hints, lasting) = (plural(self.hints, "hint"), age(Duration::from_millis(self.lasting_ms)));
        format!("{hints} for {} ({}, for {lasting}): {delivery}", self.target, size(self.bytes))
    }
}

impl StatusReport {
    fn show_heading(&self, page: &mut Page) {
        let Some((cluster, layout)) = self.cluster.as_ref().zip(self.layout) else {
            return page.line(format!("no cluster yet: {} seen by {}", plural(self.nodes.len(), "node"), self.seen_by));
        };
        page.line(format!("cluster {cluster}, layout {layout}, seen by {}", self.seen_by));
        page.line(format!(
            "{}, {}, {}",
            plural(self.members.unwrap_or(0), "member"),
            plural(self.partitions.unwrap_or(0), "partition"),
            plural(self.replicas.unwrap_or(0), "replica"),
        ));
    }

    fn show_table(&self, page: &mut Page) {
        let (gone, nodes): (Vec<&Node>, Vec<&Node>) = self.nodes.iter().partition(|node| node.is_gone());
        let is_observer_settled = self.nodes.iter().any(|node| node.node == self.seen_by && node.is_settled());
        let since = |node: &Node| node.uptime_ms.or(node.away_ms).map(|ms| age(Duration::from_millis(ms)));
        Table::of(&nodes)
            .left("node", |node| Tone::Strong.cell(&node.node))
            .left("zone", |node| node.zone.clone())
            .left("address", |node| node.address.clone())
            .left("state", |node| node.state_cell(is_observer_settled))
            .right("for", |node| since(node))
            .right("share", |node| node.share.map(percent))
            .right("hints", |node| node.hints.map(count))
            .right("disk", |node| node.disk_used_bytes.map(size))
            .right("free", |node| node.disk_free_bytes.map(size))
            .show(page);
        if !gone.is_empty() {
            page.blank();
            page.prose(format!("not members, and not running: {}", names(gone)));
        }
    }

    fn remarks(&self) -> Vec<String> {
        let mut remarks: Vec<String> = self.failing_reads().into_iter().collect();
        remarks.extend(self.writes.as_ref().and_then(Writes::problem));
        if let Some(version) = self.coming {
            remarks.push(format!("layout {version} is coming: `starling cluster transfers` shows the progress"));
        }
        if !self.kept.is_empty() {
            remarks.push(self.kept.iter().map(PendingHints::describe).collect::<Vec<_>>().join("\n"));
        }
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
        let (except, writes) = match self.writes.as_ref()? {
            Writes::Succeed => (", except those written during the outage", ", writes succeed"),
            Writes::FailThrough(_) => (", except those written during the outage", ""),
            Writes::Fail { .. } => ("", ""),
        };
        Some(format!(
            "reads fail for {:.0}% of the keys until more nodes are up{except}; listings fail too{writes}. `--r one` reads \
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

fn names(nodes: Vec<&Node>) -> String {
    nodes.into_iter().map(|node| node.node.as_str()).collect::<Vec<_>>().join(", ")
}

impl Report for StatusReport {
    fn show(&self, page: &mut Page) {
        self.show_heading(page);
        page.blank();
        self.show_table(page);
        if self.layout.is_none() {
            page.blank();
            page.next(if self.sees_cluster {
                "other nodes belong to a cluster: `starling cluster status --node HOST:PORT` with the address of one of them \
                 shows it, and `starling cluster join NAME` there lets a new node join"
            } else {
                "if these nodes are new, `starling cluster init` makes them a cluster. A member that has lost its disk \
                 recovers by itself when the other members are up: start those"
            });
        }
        for remark in self.remarks() {
            page.blank();
            page.prose(remark);
        }
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::ids::{ClusterId, DirectoryId, Run};
    use starling_core::wall::ClockSkew;
    use starling_proto::conditions::NodeConditions;
    use starling_proto::control::{HintBacklog, HintsFor, NodeStatus, Usage};

    use super::*;
    use crate::probe::NodeStats;
    use crate::report::tests::layout;

    pub fn peer(number: u64, alive: bool) -> PeerView {
        PeerView {
            name: format!("n{number}").parse().unwrap(),
            node: NodeId(number),
            zone: format!("z{}", (number - 1) % 3 + 1).parse().unwrap(),
            address: format!("127.0.0.1:740{number}"),
            alive,
            standing: "serving".to_owned(),
            cluster: None,
            layout: Some(LayoutVersion(1)),
            build: "0.1.0".to_owned(),
            hints_for: Vec::new(),
        }
    }

    pub fn status(number: u64, standing: NodeStanding) -> NodeStatus {
        NodeStatus {
            name: format!("n{number}").parse().unwrap(),
            node: NodeId(number),
            run: Run { directory: DirectoryId(10 + number), counter: 2, nonce: 3 },
            zone: "z1".parse().unwrap(),
            address: format!("127.0.0.1:740{number}"),
            standing,
            cluster: None,
            layout: Some(LayoutVersion(1)),
            build: "0.1.0 (abc)".to_owned(),
            uptime: Duration::from_secs(75),
            partitions: 5,
            disk_used_bytes: 2 << 20,
            disk_free_bytes: Some(5 << 30),
            resident_bytes: Some(45 << 20),
            hints: vec![HintsFor { target: NodeId(2), count: 1_234 }],
            connected: vec![NodeId(3)],
            counters: [("reads".to_owned(), 7)].into(),
        }
    }

    pub fn metrics() -> NodeMetrics {
        let held = HintBacklog {
            target: NodeId(2),
            count: 1_234,
            bytes: 3 << 20,
            lasting: Duration::from_secs(250),
            left: None,
        };
        NodeMetrics {
            requests: Usage { now: 3, most: 1024 },
            changes: Usage { now: 4, most: 8192 },
            held: vec![held],
            absent: [(NodeId(2), Duration::from_secs(300))].into(),
            clock: Some(ClockSkew { ahead: Duration::ZERO, behind: Duration::from_millis(20) }),
            accepted_connections: 1024,
            max_connections: 1024,
            ..NodeMetrics::default()
        }
    }

    pub fn answer(number: u64, metrics: NodeMetrics) -> Answer {
        Ok(NodeStats { status: status(number, NodeStanding::Serving), metrics: Some(metrics) })
    }

    fn seen(layout: Option<Layout>, answers: &[(PeerView, Answer)]) -> StatusReport {
        let view = ClusterView { seen_by: "n1".parse().unwrap(), layout, peers: Vec::new() };
        StatusReport::new(&view, None, answers)
    }

    fn down(peer: PeerView) -> (PeerView, Answer) {
        (peer, Err("could not be reached".to_owned()))
    }

    pub fn report() -> StatusReport {
        seen(Some(layout()), &[(peer(1, true), answer(1, metrics())), down(peer(2, false))])
    }

    #[test]
    fn a_node_that_is_down_is_shown_with_the_reason() {
        let expected = "\
cluster 00000000000000c1, layout 1, seen by n1
5 members, 8 partitions, 3 replicas

node  zone  address         state       for  share  hints     disk     free
n1    z1    127.0.0.1:7401  serving  1m 15s  16.7%  1,234  2.0 MiB  5.0 GiB
n2    z2    127.0.0.1:7402  down      5m 0s  16.7%      -        -        -

reads fail for 100% of the keys until more nodes are up; listings fail too. `--r one` reads what one replica has, which \
may be old

writes fail: each needs 2 nodes by default, and 1 can take it

1,234 hints for n2 (3.0 MiB, for 4m 10s): delivered when it serves again

n2: could not be reached
";
        assert_eq!(report().text(), expected);
        let coming = StatusReport { coming: Some(2), ..report() }.text();
        assert!(coming.contains("\nlayout 2 is coming: `starling cluster transfers` shows"), "{coming}");
    }

    #[test]
    fn writes_succeed_while_a_quorum_of_nodes_serves() {
        let just_started = |number| {
            let status = NodeStatus { uptime: Duration::from_secs(1), ..status(number, NodeStanding::Serving) };
            (peer(number, true), Ok(NodeStats { status, metrics: None }))
        };
        let text = seen(Some(layout()), &[just_started(1), just_started(4)]).text();
        let expected = "except those written during the outage; listings fail too, writes succeed. `--r one`";
        assert!(text.contains(expected) && !text.contains("writes fail"), "{text}");
    }

    #[test]
    fn nodes_that_serve_and_are_not_connected_are_named() {
        let connected_to = |number: u64, others: &[u64]| {
            let connected = others.iter().copied().map(NodeId).collect();
            let status = NodeStatus { connected, ..status(number, NodeStanding::Serving) };
            (peer(number, true), Ok(NodeStats { status, metrics: None }))
        };
        let text =
            seen(Some(layout()), &[connected_to(1, &[2, 3]), connected_to(2, &[1]), connected_to(3, &[])]).text();
        assert!(!text.contains("requests of n1"), "{text}");
        assert!(text.contains("\nrequests of n2 do not reach n3: `starling doctor` says why\n"), "{text}");
        assert!(text.contains("\nrequests of n3 do not reach n1, n2: `starling doctor` says why\n"), "{text}");
    }

    #[test]
    fn a_node_that_has_just_started_calls_nobody_unseen() {
        let text = |uptime| {
            let uptime = Duration::from_secs(uptime);
            let asked = NodeStatus { uptime, ..status(1, NodeStanding::Serving) };
            let asked = (peer(1, true), Ok(NodeStats { status: asked, metrics: None }));
            seen(Some(layout()), &[asked, (peer(2, false), answer(2, metrics()))]).text()
        };
        assert!(text(60).contains("127.0.0.1:7402  up, unseen "), "{}", text(60));
        assert!(text(3).contains("127.0.0.1:7402  serving "), "{}", text(3));
    }

    #[test]
    fn nodes_of_another_cluster_are_shown_as_such() {
        let other = Some(ClusterId(0xff));
        let stranger = |number, alive| PeerView {
            cluster: other,
            address: format!("10.0.0.{number}:7401"),
            ..peer(number, alive)
        };
        let clock = Some(ClockSkew { ahead: Duration::from_secs(12), behind: Duration::ZERO });
        let answer = answer(2, NodeMetrics { clock, ..metrics() });
        let status = report().with_strangers(&[(stranger(2, true), answer), down(stranger(1, false))]);
        assert_eq!(status.nodes.len(), 3, "n1 of the other cluster is down");
        let text = status.text();
        assert!(text.contains("10.0.0.2:7401   other cluster "), "{text}");
        assert!(
            text.contains(
                "\nof another cluster, with which no data is exchanged: n2 at 10.0.0.2:7401 (00000000000000ff). "
            ),
            "{text}"
        );
        assert!(!text.contains("the clock of n2"), "{text}");
        assert_eq!(status.kept.len(), report().kept.len(), "hints are those of this cluster");
    }

    #[test]
    fn different_clocks_and_builds_are_mentioned() {
        let clock = Some(ClockSkew { ahead: Duration::from_secs(12), behind: Duration::ZERO });
        let older = NodeStatus { build: "0.0.9".to_owned(), ..status(3, NodeStanding::Serving) };
        let answers = [
            (peer(1, true), answer(1, NodeMetrics { clock, ..NodeMetrics::default() })),
            (peer(2, true), answer(2, metrics())),
            (peer(3, true), Ok(NodeStats { status: older, metrics: None })),
        ];
        let text = seen(Some(layout()), &answers).text();
        assert_eq!(text.matches("\nthe clock of n1 is 12.00 s ahead\n").count(), 1, "{text}");
        assert!(text.contains("\nbuilds are mixed: 0.0.9 on n3; 0.1.0 (abc) on n1, n2\n"), "{text}");
        assert!(!text.contains("the clock of n2"), "{text}");
    }

    #[test]
    fn a_zone_that_the_layout_does_not_have_is_mentioned() {
        let moved = PeerView { zone: "rack-7".parse().unwrap(), ..peer(1, true) };
        let answers = [(moved, answer(1, metrics())), (peer(2, true), answer(2, metrics()))];
        let text = seen(Some(layout()), &answers).text().replace('\n', " ");
        let expected = "n1 was started in zone rack-7, but its copies are placed for zone z1: if it has moved, `starling \
                        cluster zone n1=rack-7` and a commit move the data; otherwise correct its setting `zone`";
        assert!(text.contains(expected), "{text}");
        assert!(!text.contains("n2 was started"), "{text}");
    }

    #[test]
    fn nodes_with_injected_faults_are_named() {
        let answer = |number, chaos| {
            let counters = NodeConditions { chaos, ..NodeConditions::default() }.counters();
            let status = NodeStatus { counters, ..status(number, NodeStanding::Serving) };
            (peer(number, true), Ok(NodeStats { status, metrics: None }))
        };
        let (idle, faulty) = (ChaosMode::NoFaults, ChaosMode::HasFaults);
        let text = seen(Some(layout()), &[answer(1, idle), answer(2, faulty), answer(3, idle)]).text();
        assert!(text.contains("\nstarted with --chaos, so faults can be injected: n1, n3\n"), "{text}");
        assert!(text.contains("\nwith injected faults at the moment: n2\n"), "{text}");
    }

    #[test]
    fn a_node_that_came_back_with_a_new_id_is_shown_once() {
        let gone = down(PeerView { node: NodeId(99), ..peer(1, false) });
        assert_eq!(seen(Some(layout()), &[(peer(1, true), answer(1, metrics())), gone]).nodes.len(), 1);
    }

    #[test]
    fn a_stopped_node_that_has_left_is_not_shown_as_down() {
        let text = seen(Some(layout()), &[(peer(1, true), answer(1, metrics())), down(peer(9, false))]).text();
        assert!(text.contains("\nnot members, and not running: n9\n"), "{text}");
        assert!(!text.contains("down") && !text.contains("could not be reached"), "{text}");
    }

    #[test]
    fn hints_show_the_time_left_during_delivery() {
        let pending = PendingHints { left_ms: Some(90_000), ..report().kept.remove(0) };
        let expected = "1,234 hints for n2 (3.0 MiB, for 4m 10s): being delivered, about 1m 30s left";
        assert_eq!(pending.describe(), expected);
    }

    #[test]
    fn without_a_cluster_the_next_step_is_named() {
        let new = NodeStats { status: status(1, NodeStanding::Uninitialised), metrics: None };
        let text = seen(None, &[(peer(1, true), Ok(new))]).text();
        assert!(text.starts_with("no cluster yet: 1 node seen by n1\n"), "{text}");
        let next = "\nnext: if these nodes are new, `starling cluster init` makes them a cluster.";
        assert!(text.contains(next), "{text}");
    }

    #[test]
    fn no_second_cluster_is_suggested_to_a_node_whose_seeds_belong_to_one() {
        let mut status = status(1, NodeStanding::Uninitialised);
        status.counters.insert("sees_cluster".to_owned(), 1);
        let view = ClusterView { seen_by: "n1".parse().unwrap(), layout: None, peers: Vec::new() };
        let answers = [(peer(1, true), Ok(NodeStats { status, metrics: None }))];
        let text = StatusReport::new(&view, None, &answers).text();
        assert!(!text.contains("cluster init") && text.contains("`starling cluster join NAME`"), "{text}");
    }
}
