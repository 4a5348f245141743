//! The checks of `starling doctor` that use what nodes say about each other: whether gossip finds them, and whether they
//! answer requests.

use std::collections::BTreeMap;

use starling_admin::findings::NOTICED;
use starling_admin::names::natural;
use starling_admin::units::{age, count};
use starling_core::ids::NodeId;
use starling_proto::control::{GossipContact, NodeStatus, RecentRequests};

use crate::analysis::diagnosis::{NodeProbe, Problem};

/// Fewer unanswered requests are normal: a connection broke, or a node stood still for a moment.
const LEAST_UNANSWERED: u64 = 10;

/// A node that serves, and that another one does not see by gossip.
struct Unseen<'a> {
    node: &'a NodeStatus,
    by: &'a NodeStatus,
    why: WhyUnseen,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WhyUnseen {
    /// The node that looks has just started.
    ObserverStarted,
    /// The node that is looked for has just started.
    NodeStarted,
    NeverSeen,
    Lost,
}

/// A node that answers too few requests of another one.
struct Complaint<'a> {
    about: &'a NodeStatus,
    by: &'a NodeStatus,
    requests: RecentRequests,
}

impl WhyUnseen {
    /// Earlier builds do not report the contact.
    fn new(node: &NodeStatus, by: &NodeStatus, contact: Option<GossipContact>) -> Option<WhyUnseen> {
        match contact {
            // It was found a moment ago.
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

/// Nodes that have just started, and nodes that they have not found yet.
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

/// Nodes that answer too few of the requests of others.
pub fn unanswered_requests(probes: &[NodeProbe]) -> Vec<Problem> {
    let complaints = find_complaints(probes);
    let mut nodes: BTreeMap<_, Vec<&Complaint>> = BTreeMap::new();
    for complaint in &complaints {
        nodes.entry(natural(complaint.about.name.as_str())).or_default().push(complaint);
    }
    nodes.into_values().filter_map(|complaints| problem_of(&complaints)).collect()
}

/// The problem of the node that all these complaints are about.
fn problem_of(complaints: &[&Complaint]) -> Option<Problem> {
    let (first, others) = complaints.split_first()?;
    let node = &first.about.name;
    let answered = |complaint: &&Complaint| {
        let RecentRequests { sent, answered } = complaint.requests;
        format!("{} of {} requests from {}", count(answered), count(sent), complaint.by.name)
    };
    let answered: Vec<String> = complaints.iter().map(answered).collect();
    let cause = match others {
        [] => format!("look at the network between {node} and {}, then at its disk and its load", first.by.name),
        _ => "look at its disk, its load and its network".to_owned(),
    };
    Some(Problem::failed(
        format!("{node} answered {} in the last minute", answered.join(", ")),
        format!("{cause} (`starling node top`); if you stop {node} for a repair, other nodes take its place"),
    ))
}

/// A node with a bad network gets no answers from anybody. So if more nodes complain about A than about B, A's complaint about
/// B does not count.
fn find_complaints(probes: &[NodeProbe]) -> Vec<Complaint<'_>> {
    let mut settled = serving(probes);
    settled.retain(|_, status| status.uptime > NOTICED);
    let mut complaints = Vec::new();
    for probe in probes {
        let Some(by) = settled.get(&probe.peer.node).copied() else { continue };
        for (node, health) in probe.health.iter().filter(|(_, health)| answers_too_few(health.requests)) {
            let about = settled.get(node).copied();
            complaints.extend(about.map(|about| Complaint { about, by, requests: health.requests }));
        }
    }
    let mut numbers: BTreeMap<NodeId, usize> = BTreeMap::new();
    complaints.iter().for_each(|complaint: &Complaint| *numbers.entry(complaint.about.node).or_default() += 1);
    complaints.retain(|complaint| numbers.get(&complaint.by.node) <= numbers.get(&complaint.about.node));
    complaints
}

/// Whether so few answers mean that something is wrong with the node, or with the network in between.
fn answers_too_few(RecentRequests { sent, answered }: RecentRequests) -> bool {
    let unanswered = sent.saturating_sub(answered);
    unanswered >= LEAST_UNANSWERED && unanswered > answered
}

fn serving(probes: &[NodeProbe]) -> BTreeMap<NodeId, &NodeStatus> {
    let serving = probes.iter().filter(|probe| probe.serves());
    serving.filter_map(|probe| Some((probe.peer.node, &probe.answer.as_ref().ok()?.status))).collect()
}

/// Each node that is unseen for this reason, with the names of those that do not see it.
fn grouped_by_node<'a>(unseen: &[Unseen<'a>], why: WhyUnseen) -> Vec<(&'a NodeStatus, String)> {
    grouped(unseen.iter().filter(|unseen| unseen.why == why).map(|unseen| (unseen.node, unseen.by)))
}

/// Groups pairs by their first node, with the names of the second ones.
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

    use starling_proto::control::{NodeMetrics, PeerHealth};

    use super::*;
    use crate::analysis::diagnosis::tests::{examine, healthy};
    use crate::report::Report;

    /// Sets how long a node of [`healthy`] is up, which nodes it does not see, and why.
    fn set(probe: &mut NodeProbe, uptime: u64, unseen: &[(u64, GossipContact)]) {
        let stats = probe.answer.as_mut().unwrap();
        stats.status.uptime = Duration::from_secs(uptime);
        let absent = unseen.iter().map(|(node, _)| (NodeId(*node), Duration::from_secs(1))).collect();
        stats.metrics = Some(NodeMetrics { absent, ..NodeMetrics::default() });
        let health = |gossip| PeerHealth { gossip, requests: RecentRequests::default() };
        probe.health = unseen.iter().map(|(node, gossip)| (NodeId(*node), health(*gossip))).collect();
    }

    fn health(answers: &[(u64, u64, u64)]) -> BTreeMap<NodeId, PeerHealth> {
        let health = |(node, answered, sent): &(u64, u64, u64)| {
            let requests = RecentRequests { sent: *sent, answered: *answered };
            (NodeId(*node), PeerHealth { gossip: GossipContact::Alive, requests })
        };
        answers.iter().map(health).collect()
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

    #[test]
    fn a_node_answers_too_few_requests_if_most_of_more_than_a_few_stay_unanswered() {
        let too_few = |answered, sent| answers_too_few(RecentRequests { sent, answered });
        assert!(too_few(12, 118) && too_few(0, 10) && too_few(499, 1000));
        assert!(!too_few(0, 0) && !too_few(0, 2) && !too_few(1, 10), "two lost requests are normal");
        assert!(!too_few(500, 1000) && !too_few(10_000, 10_100), "so is a moment without answers");
    }

    #[test]
    fn a_node_that_answers_few_requests_is_reported_as_the_others_see_it() {
        let mut probes = healthy();
        probes[0].health = health(&[(2, 500, 500), (3, 12, 118)]);
        let report = examine(&probes);
        let expected = "wrong: requests: n3 answered 12 of 118 requests from n1 in the last minute\nnext: look at the network \
                        between n3 and n1, ";
        assert!(!report.healthy && report.text().contains(expected), "{}", report.text());

        probes[1].health = health(&[(1, 500, 500), (3, 9, 1090)]);
        // Its network is bad in both directions.
        probes[2].health = health(&[(1, 5, 50), (2, 6, 60)]);
        let text = examine(&probes).text();
        let expected = "wrong: requests: n3 answered 12 of 118 requests from n1, 9 of 1,090 requests from n2 in the last \
                        minute\nnext: look at its disk, its load and its network (";
        assert!(text.contains(expected) && text.matches("wrong:").count() == 1, "{text}");
    }

    #[test]
    fn unanswered_requests_of_a_node_that_has_just_started_or_is_down_are_no_finding() {
        let mut probes = healthy();
        probes[0].health = health(&[(2, 0, 100), (3, 0, 100)]);
        probes[1].answer.as_mut().unwrap().status.uptime = Duration::from_secs(2);
        probes[2].answer = Err("connection refused".to_owned());
        let text = examine(&probes).text();
        assert!(text.contains("ok: requests: the nodes answer each other's requests\n"), "{text}");
    }
}
