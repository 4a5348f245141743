//! The state of a cluster, node by node.

use std::time::Duration;

use starling_admin::state::State;
use starling_admin::status::{Node, StatusReport, names};
use starling_admin::units::{age, count, percent, plural, size};

use crate::output::{Cell, Page, Report, Table, Tone};
use crate::report::protection;
use crate::report::state::state_cell;

fn show_heading(report: &StatusReport, page: &mut Page) {
    let Some((cluster, layout)) = report.cluster.as_ref().zip(report.layout) else {
        return page.line(format!("no cluster yet: {} seen by {}", plural(report.nodes.len(), "node"), report.seen_by));
    };
    page.line(format!("cluster {cluster}, layout {layout}, seen by {}", report.seen_by));
    page.line(format!(
        "{}, {}, {}",
        plural(report.members.unwrap_or(0), "member"),
        plural(report.partitions.unwrap_or(0), "partition"),
        plural(report.replicas.unwrap_or(0), "replica"),
    ));
}

fn show_table(report: &StatusReport, page: &mut Page) {
    let (gone, nodes): (Vec<&Node>, Vec<&Node>) = report.nodes.iter().partition(|node| node.is_gone());
    let is_observer_settled = report.nodes.iter().any(|node| node.node == report.seen_by && node.is_settled());
    let since = |node: &Node| node.uptime_ms.or(node.away_ms).map(|ms| age(Duration::from_millis(ms)));
    Table::of(&nodes)
        .left("node", |node| Tone::Strong.cell(&node.node))
        .left("zone", |node| node.zone.clone())
        .left("address", |node| node.address.clone())
        .left("state", |node| shown_state(node, is_observer_settled))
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

/// `is_observer_settled`: whether the reporting node has been up long enough to know all other nodes.
fn shown_state(node: &Node, is_observer_settled: bool) -> Cell {
    match node.state {
        _ if node.other_cluster.is_some() => Tone::Warn.cell("other cluster"),
        State::Silent if !node.alive => Tone::Bad.cell("down"),
        State::Serving if !node.alive && node.is_settled() && is_observer_settled => Tone::Warn.cell("up, unseen"),
        state => state_cell(state),
    }
}

impl Report for StatusReport {
    fn show(&self, page: &mut Page) {
        show_heading(self, page);
        let protections = self.nodes.iter().filter_map(|node| Some((node.node.as_str(), node.protection?)));
        protection::summary(protections).into_iter().for_each(|summary| page.prose(summary));
        page.blank();
        show_table(self, page);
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
    use crate::examples::{answer, layout, metrics, peer, status};
    use starling_admin::probe::{Answer, NodeStats};
    use starling_admin::status::PendingHints;
    use starling_core::ids::{ClusterId, NodeId};
    use starling_core::layout::Layout;
    use starling_core::wall::ClockSkew;
    use starling_proto::conditions::{ChaosMode, NodeConditions, Protection};
    use starling_proto::control::{ClusterView, NodeMetrics, NodeStanding, NodeStatus, PeerView};

    use super::*;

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
    fn only_sloppy_writes_succeed_without_a_majority_of_the_primaries() {
        let just_started = |number| {
            let status = NodeStatus { uptime: Duration::from_secs(1), ..status(number, NodeStanding::Serving) };
            (peer(number, true), Ok(NodeStats { status, metrics: Err(String::new()) }))
        };
        let text = seen(Some(layout()), &[just_started(1), just_started(4)]).text();
        let expected = "writes fail for 100% of the keys, because too few of their primaries can take them. `--sloppy`";
        assert!(text.contains(expected), "{text}");
    }

    #[test]
    fn nodes_that_serve_and_are_not_connected_are_named() {
        let connected_to = |number: u64, others: &[u64]| {
            let connected = others.iter().copied().map(NodeId).collect();
            let status = NodeStatus { connected, ..status(number, NodeStanding::Serving) };
            (peer(number, true), Ok(NodeStats { status, metrics: Err(String::new()) }))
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
            let asked = (peer(1, true), Ok(NodeStats { status: asked, metrics: Err(String::new()) }));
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
            (peer(3, true), Ok(NodeStats { status: older, metrics: Err(String::new()) })),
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
            (peer(number, true), Ok(NodeStats { status, metrics: Err(String::new()) }))
        };
        let (idle, faulty) = (ChaosMode::NoFaults, ChaosMode::HasFaults);
        let text = seen(Some(layout()), &[answer(1, idle), answer(2, faulty), answer(3, idle)]).text();
        assert!(text.contains("\nstarted with --chaos, so faults can be injected: n1, n3\n"), "{text}");
        assert!(text.contains("\nwith injected faults at the moment: n2\n"), "{text}");
    }

    #[test]
    fn an_open_node_beyond_loopback_is_flagged() {
        let status = protection::tests::status(1, Protection::Exposed, None);
        let text =
            seen(Some(layout()), &[(peer(1, true), Ok(NodeStats { status, metrics: Err(String::new()) }))]).text();
        assert!(text.contains("3 replicas\nprotection: exposed (no TLS, open to the network)\n"), "{text}");
        assert!(text.contains("\nlistening beyond loopback without TLS"), "{text}");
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
        let new = NodeStats { status: status(1, NodeStanding::Uninitialised), metrics: Err(String::new()) };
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
        let answers = [(peer(1, true), Ok(NodeStats { status, metrics: Err(String::new()) }))];
        let text = StatusReport::new(&view, None, &answers).text();
        assert!(!text.contains("cluster init") && text.contains("`starling cluster join NAME`"), "{text}");
    }
}
