//! The check `network`: whether each node can open a TCP connection to each other node.

use std::time::Duration;

use starling_proto::conditions::ChaosMode;
use starling_proto::control::PeerProbe;

use crate::doctor::Problem;
use crate::doctor::probe::{NodeProbe, answers};
use crate::names::Names;
use crate::probe::NodeStats;
use crate::units::{latency, plural};

pub fn broken_connections(probes: &[NodeProbe], names: &Names) -> Vec<Problem> {
    let serves = |reached: &PeerProbe| probes.iter().any(|probe| probe.peer.node == reached.node && probe.serves());
    let broken = |probe: &NodeProbe| {
        let from = probe.peer.name.to_string();
        let problem = |reached: &PeerProbe| {
            let reason = reached.outcome.as_ref().err().filter(|_| serves(reached))?;
            let other = probes.iter().find(|other| other.peer.node == reached.node);
            if other.is_some_and(|other| is_release_refused(probe, other)) {
                return None;
            }
            let (to, address) = (names.node(reached.node), &reached.address);
            let is_full =
                |stats: &NodeStats| stats.status.node == reached.node && stats.status.conditions().is_disk_full;
            let has_faults = |stats: &NodeStats| stats.status.conditions().chaos == ChaosMode::HasFaults;
            let advice = if answers(probes).any(has_faults) {
                "faults are injected: wait for the end of the experiment, or run `starling local heal`".to_owned()
            } else if answers(probes).any(is_full) {
                format!(
                    "make room on the disk of {to}: it accepts a restarted member only after it has recorded the restart"
                )
            } else {
                format!(
                    "open that TCP port between them, also for long-lived connections, or set `advertise` on {to} to an \
                     address that others can reach"
                )
            };
            Some(Problem::failed(format!("{from} cannot connect to {to} at {address}: {reason}"), advice))
        };
        match &probe.reached {
            // The check `state` reports a node that does not serve.
            _ if !probe.serves() => Vec::new(),
            Ok(reached) => reached.iter().filter_map(problem).collect::<Vec<_>>(),
            Err(why) => vec![Problem::warning(
                format!("{from} did not report its connections: {why}"),
                "upgrade it, or try again when it is less busy",
            )],
        }
    };
    probes.iter().flat_map(broken).collect()
}

/// The finding if no connection is broken.
pub fn connections(probes: &[NodeProbe]) -> String {
    let reached = probes.iter().flat_map(|probe| probe.reached.iter().flatten());
    let took: Vec<Duration> = reached.filter_map(|reached| reached.outcome.clone().ok()).collect();
    match took.iter().max() {
        Some(slowest) => {
            let pairs = plural(took.len(), "connection");
            format!("{pairs} made, each way between those that answer; the slowest took {}", latency(*slowest))
        }
        None => "there is no other node to connect to".to_owned(),
    }
}

/// Whether one of two nodes refuses the other as too old. The check `versions` already reports that.
fn is_release_refused(one: &NodeProbe, other: &NodeProbe) -> bool {
    let (Ok(first), Ok(second)) = (&one.answer, &other.answer) else { return false };
    first.status.build != second.status.build && (one.reports("peer_too_old") || other.reports("peer_too_old"))
}

#[cfg(test)]
mod tests {
    use starling_proto::problems::{Impact, NodeProblem};

    use super::*;
    use crate::doctor::examples::{examine, healthy, probe};
    use crate::examples::{layout, metrics};

    #[test]
    fn a_port_that_is_closed_one_way_or_for_udp_is_found() {
        let mut probes = healthy();
        probes[0].reached.as_mut().unwrap()[0].outcome = Err("timed out".to_owned());
        probes[2] = probe(3, metrics());
        let text = examine(&probes).text();
        assert!(text.contains("wrong: network: n1 cannot connect to n2 at 127.0.0.1:7402: timed out\n"), "{text}");
        assert!(text.contains("wrong: gossip: n2 is up, but considered dead by n3\n"), "{text}");
    }

    #[test]
    fn a_peer_that_is_too_old_gets_only_the_advice_of_the_node_that_refuses_it() {
        let [name, check, finding, advice] = ["peer_too_old", "versions", "it refuses n2", "stop"].map(str::to_owned);
        let mut probes = healthy();
        probes[0].problems = Ok(vec![NodeProblem { name, check, impact: Impact::Critical, finding, advice }]);
        probes[0].reached.as_mut().unwrap()[0].outcome = Err("its release is too old".to_owned());
        let outcome = Err("the connection was refused".to_owned());
        let to_n1 = PeerProbe { node: probes[0].peer.node, address: "127.0.0.1:7401".to_owned(), outcome };
        probes[1].reached = Ok(vec![to_n1]);
        probes[1].answer.as_mut().unwrap().status.build = "0.1.0".to_owned();
        let text = examine(&probes).text();
        assert!(text.contains("wrong: versions: n1: it refuses n2\nnext: stop\n"), "{text}");
        assert!(!text.contains("TCP port") && !text.contains("go on with the upgrade"), "{text}");
    }

    #[test]
    fn a_node_that_refuses_a_peer_because_its_disk_is_full_needs_room_and_no_open_port() {
        let mut probes = healthy();
        probes[0].reached.as_mut().unwrap()[0].outcome = Err("there is no connection for requests".to_owned());
        let advice = |probes: &[NodeProbe]| broken_connections(probes, &Names::of_layout(&layout())).remove(0).advice;
        assert!(advice(&probes).starts_with("open that TCP port"));
        probes[1].answer.as_mut().unwrap().status.counters.insert("disk_full".to_owned(), 1);
        assert!(advice(&probes).starts_with("make room on the disk of n2"));
    }
}
