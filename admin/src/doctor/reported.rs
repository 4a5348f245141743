//! The problems that nodes find in themselves, as findings of `starling doctor`.

use starling_proto::problems::{Impact, NodeProblem};

use crate::doctor::Problem;
use crate::doctor::probe::NodeProbe;
use crate::findings::NOTICED;

/// The check `state` also finds these problems, and has better advice because it knows the other nodes.
const FOUND_IN_STATUS: [&str; 7] =
    ["no_cluster", "left", "excluded", "rebuilding", "drained", "stopping", "store_failed"];

/// The problems of a node, each with the name of its check.
pub fn reported_problems(probe: &NodeProbe) -> Vec<(&str, Problem)> {
    let node = &probe.peer.name;
    let reported = match &probe.problems {
        Ok(reported) => reported,
        Err(why) => {
            let finding = format!("{node} did not report its problems: {why}");
            return vec![("nodes", Problem::failed(finding, "look at its load and its log, and try again"))];
        }
    };
    let has_just_started = probe.answer.as_ref().is_ok_and(|stats| stats.status.uptime <= NOTICED);
    let problem = |NodeProblem { impact, finding, advice, .. }: &NodeProblem| {
        let finding = format!("{node}: {finding}");
        match impact {
            Impact::Warning => Problem::warning(finding, advice),
            Impact::Paused if has_just_started => Problem::warning(finding, advice),
            Impact::Critical | Impact::Paused | Impact::Down => Problem::failed(finding, advice),
        }
    };
    let others = reported.iter().filter(|reported| !FOUND_IN_STATUS.contains(&reported.name.as_str()));
    others.map(|reported| (reported.check.as_str(), problem(reported))).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::doctor::examples::{examine, healthy};

    fn reporting(check: &str, impact: Impact) -> Vec<NodeProbe> {
        let [name, check, finding, advice] = ["new_problem", check, "it is hot", "cool it"].map(str::to_owned);
        let mut probes = healthy();
        probes[1].problems = Ok(vec![NodeProblem { name, check, impact, finding, advice }]);
        probes
    }

    #[test]
    fn every_impact_but_a_warning_fails_the_doctor() {
        let impacts = [Impact::Warning, Impact::Critical, Impact::Paused, Impact::Down];
        assert_eq!(impacts.map(|impact| examine(&reporting("disks", impact)).healthy), [true, false, false, false]);
        let text = examine(&reporting("disks", Impact::Critical)).text();
        assert!(text.contains("wrong: disks: n2: it is hot\nnext: cool it\n") && !text.contains("ok: disks"), "{text}");
    }

    #[test]
    fn a_problem_of_a_newer_build_is_not_lost() {
        assert!(examine(&reporting("weather", Impact::Down)).text().contains("wrong: nodes: n2: it is hot"));
    }

    #[test]
    fn a_node_may_pause_in_its_first_seconds() {
        let mut probes = reporting("network", Impact::Paused);
        probes[1].answer.as_mut().unwrap().status.uptime = Duration::from_secs(2);
        assert!(examine(&probes).healthy);
    }

    #[test]
    fn a_node_that_does_not_report_its_problems_is_not_healthy() {
        let mut probes = healthy();
        probes[1].problems = Err("timed out".to_owned());
        assert!(!examine(&probes).healthy);
    }
}
