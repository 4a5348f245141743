//! The check `requests`: whether the nodes answer each other's requests.

use std::collections::BTreeMap;

use starling_core::ids::NodeId;
use starling_proto::control::{NodeStatus, RecentRequests};

use crate::doctor::Problem;
use crate::doctor::probe::{NodeProbe, serving};
use crate::findings::NOTICED;
use crate::names::natural;
use crate::units::count;

/// Fewer unanswered requests than this are normal: a connection broke, or a node paused for a moment.
const LEAST_UNANSWERED: u64 = 10;

/// A node that answers too few of another node's requests.
struct Complaint<'a> {
    about: &'a NodeStatus,
    by: &'a NodeStatus,
    requests: RecentRequests,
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use starling_proto::control::{GossipContact, PeerHealth};

    use super::*;
    use crate::doctor::examples::{examine, healthy};

    fn health(answers: &[(u64, u64, u64)]) -> BTreeMap<NodeId, PeerHealth> {
        let health = |(node, answered, sent): &(u64, u64, u64)| {
            let requests = RecentRequests { sent: *sent, answered: *answered };
            (NodeId(*node), PeerHealth { gossip: GossipContact::Alive, requests })
        };
        answers.iter().map(health).collect()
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
