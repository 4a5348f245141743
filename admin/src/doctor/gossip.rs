//! The check `gossip`: whether each node that serves is seen by all others.

use std::collections::BTreeMap;

use starling_proto::control::{GossipContact, NodeStatus};

use crate::doctor::Problem;
use crate::doctor::probe::{NodeProbe, serving};
use crate::findings::NOTICED;
use crate::names::natural;
use crate::units::age;

/// A serving node that another node does not see by gossip.
struct Unseen<'a> {
    node: &'a NodeStatus,
    by: &'a NodeStatus,
    why: WhyUnseen,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WhyUnseen {
    /// The observing node has just started.
    ObserverStarted,
    /// The unseen node has just started.
    NodeStarted,
    NeverSeen,
    Lost,
}

impl WhyUnseen {
    /// `contact` is None if the observer did not answer the question about its peers.
    fn new(node: &NodeStatus, by: &NodeStatus, contact: Option<GossipContact>) -> Option<WhyUnseen> {
        match contact {
            // Gossip has found the node since the observer sent its metrics.
            Some(GossipContact::Alive) => None,
            _ if by.uptime <= NOTICED => Some(WhyUnseen::ObserverStarted),
            _ if node.uptime <= NOTICED => Some(WhyUnseen::NodeStarted),
            Some(GossipContact::NeverSeen) => Some(WhyUnseen::NeverSeen),
            Some(GossipContact::Lost) | None => Some(WhyUnseen::Lost),
        }
    }
}

/// Nodes that serve, although others do not see them.
pub fn unseen_nodes(probes: &[NodeProbe]) -> Vec<Problem> {
    let unseen = find_unseen(probes);
    let never_seen = grouped_by_node(&unseen, WhyUnseen::NeverSeen).into_iter();
    let never_seen =
        never_seen.map(|(node, by)| format!("{} is up, but has not been seen since the start of {by}", node.name));
    let lost = grouped_by_node(&unseen, WhyUnseen::Lost).into_iter();
    let lost = lost.map(|(node, by)| format!("{} is up, but considered dead by {by}", node.name));
    let advice =
        "open its port for UDP as well as for TCP, in both directions; if its name does not resolve, the logs say so";
    let problems = never_seen.chain(lost).map(|finding| Problem::failed(finding, advice));
    not_seen_yet(&unseen).into_iter().chain(problems).collect()
}

/// The problem for nodes that have just started, and so do not see others or are not seen yet.
fn not_seen_yet(unseen: &[Unseen]) -> Option<Problem> {
    let by_new_nodes = unseen.iter().filter(|unseen| unseen.why == WhyUnseen::ObserverStarted);
    let by_new_nodes = grouped(by_new_nodes.map(|unseen| (unseen.by, unseen.node)))
        .into_iter()
        .map(|(by, nodes)| format!("{} has not seen {nodes} yet since its start {} ago", by.name, age(by.uptime)));
    let new_nodes = grouped_by_node(unseen, WhyUnseen::NodeStarted).into_iter();
    let new_nodes = new_nodes
        .map(|(node, by)| format!("{} started {} ago, and is not seen yet by {by}", node.name, age(node.uptime)));
    let findings: Vec<String> = by_new_nodes.chain(new_nodes).collect();
    let advice = format!("gossip needs up to {} after a start: run `starling doctor` again then", age(NOTICED));
    (!findings.is_empty()).then(|| Problem::remark(findings.join("; "), advice))
}

fn find_unseen(probes: &[NodeProbe]) -> Vec<Unseen<'_>> {
    let (serving, mut unseen) = (serving(probes), Vec::new());
    for probe in probes {
        let Ok(stats) = &probe.answer else { continue };
        for node in stats.metrics.iter().flat_map(|metrics| metrics.absent.keys()) {
            let (by, contact) = (&stats.status, probe.health.get(node).map(|health| health.gossip));
            let found = serving.get(node).copied();
            unseen.extend(found.and_then(|node| Some(Unseen { node, by, why: WhyUnseen::new(node, by, contact)? })));
        }
    }
    unseen
}

/// Each node that is unseen for this reason, with the names of those that do not see it.
fn grouped_by_node<'a>(unseen: &[Unseen<'a>], why: WhyUnseen) -> Vec<(&'a NodeStatus, String)> {
    grouped(unseen.iter().filter(|unseen| unseen.why == why).map(|unseen| (unseen.node, unseen.by)))
}

/// Groups pairs of nodes by the first node. Each group has the names of the second nodes.
fn grouped<'a>(pairs: impl Iterator<Item = (&'a NodeStatus, &'a NodeStatus)>) -> Vec<(&'a NodeStatus, String)> {
    let mut groups: BTreeMap<_, (&NodeStatus, Vec<&str>)> = BTreeMap::new();
    for (first, second) in pairs {
        let group = groups.entry(natural(first.name.as_str())).or_insert_with(|| (first, Vec::new()));
        group.1.push(second.name.as_str());
    }
    groups.into_values().map(|(first, seconds)| (first, seconds.join(", "))).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use starling_core::ids::NodeId;
    use starling_proto::control::{NodeMetrics, PeerHealth, RecentRequests};

    use super::*;
    use crate::doctor::examples::{examine, healthy};

    /// Sets how long a node of [`healthy`] is up, which nodes it does not see, and why.
    fn set(probe: &mut NodeProbe, uptime: u64, unseen: &[(u64, GossipContact)]) {
        let stats = probe.answer.as_mut().unwrap();
        stats.status.uptime = Duration::from_secs(uptime);
        let absent = unseen.iter().map(|(node, _)| (NodeId(*node), Duration::from_secs(1))).collect();
        stats.metrics = Ok(NodeMetrics { absent, ..NodeMetrics::default() });
        let health = |gossip| PeerHealth { gossip, requests: RecentRequests::default() };
        probe.health = unseen.iter().map(|(node, gossip)| (NodeId(*node), health(*gossip))).collect();
    }

    #[test]
    fn nodes_that_have_just_started_are_not_called_dead() {
        let mut probes = healthy();
        set(&mut probes[0], 3, &[(2, GossipContact::NeverSeen), (3, GossipContact::NeverSeen)]);
        let report = examine(&probes);
        let expected = "ok: gossip: n1 has not seen n2, n3 yet since its start 3s ago\nnext: gossip needs up to 10s after a \
                        start: run `starling doctor` again then\n";
        assert!(report.healthy && report.text().contains(expected), "{}", report.text());

        let mut probes = healthy();
        set(&mut probes[0], 3, &[]);
        set(&mut probes[1], 60, &[(1, GossipContact::Lost)]);
        let report = examine(&probes);
        let expected = "ok: gossip: n1 started 3s ago, and is not seen yet by n2\nnext: ";
        assert!(report.healthy && report.text().contains(expected), "{}", report.text());
    }

    #[test]
    fn a_node_that_was_never_seen_differs_from_one_that_has_fallen_silent() {
        let mut probes = healthy();
        set(&mut probes[0], 60, &[(2, GossipContact::NeverSeen), (3, GossipContact::Lost)]);
        set(&mut probes[1], 60, &[(3, GossipContact::Lost)]);
        let text = examine(&probes).text();
        assert!(
            text.contains("wrong: gossip: n2 is up, but has not been seen since the start of n1\nnext: open"),
            "{text}"
        );
        assert!(text.contains("wrong: gossip: n3 is up, but considered dead by n1, n2\nnext: open its port"), "{text}");
    }
}
