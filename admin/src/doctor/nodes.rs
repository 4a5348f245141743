//! The check `nodes`: whether every member answers at its address.

use starling_core::layout::Layout;
use starling_proto::control::PeerView;

use crate::doctor::Problem;
use crate::doctor::probe::{LocalProcess, NodeProbe};
use crate::probe::is_denial;
use crate::survey::ComingLayout;

pub fn unanswering_nodes(probes: &[NodeProbe], layout: Option<&Layout>, coming: Option<&ComingLayout>) -> Vec<Problem> {
    taken_addresses(probes).into_iter().chain(silent_members(probes, layout, coming)).collect()
}

/// Running nodes whose advertised address leads to another node.
fn taken_addresses(probes: &[NodeProbe]) -> Vec<Problem> {
    let problem = |probe: &NodeProbe| {
        let (PeerView { name, address, .. }, other) = (&probe.peer, probe.answer.as_ref().err()?);
        Some(Problem::failed(
            format!("{name} runs, but cannot be reached at {address}: {other}"),
            format!(
                "was the configuration of {name} copied from another node? Set its `advertise` to an address of its own, and \
                 start it again"
            ),
        ))
    };
    probes.iter().filter(|probe| probe.has_no_address()).filter_map(problem).collect()
}

/// Only members count, because other nodes may have been stopped on purpose.
fn silent_members(probes: &[NodeProbe], layout: Option<&Layout>, coming: Option<&ComingLayout>) -> Vec<Problem> {
    let is_member = |peer: &PeerView| layout.is_none_or(|layout| layout.member(peer.node).is_some());
    let silent = probes.iter().filter(|probe| !probe.has_no_address());
    let silent = silent.filter_map(|probe| Some((probe, probe.answer.as_ref().err()?)));
    // The check `security` reports the nodes that deny an answer.
    let silent = silent.filter(|(_, reason)| !is_denial(reason));
    let silent: Vec<(&NodeProbe, &String)> = silent.filter(|(probe, _)| is_member(&probe.peer)).collect();
    let excluded = probes.iter().filter(|probe| is_member(&probe.peer) && probe.is_excluded()).count();
    let is_majority_there = layout.is_none_or(|layout| (silent.len() + excluded) * 2 < layout.members().len());
    let problem = |(probe, reason): &(&NodeProbe, &String)| {
        let PeerView { name, address, node, .. } = &probe.peer;
        if coming.is_some_and(|coming| coming.dead.contains(node)) {
            return Problem::failed(
                format!("{name} is being removed, and its keys have one replica fewer until the removal ends"),
                "`starling cluster transfers` shows the progress",
            );
        }
        let start = match (probe.process, address.rsplit_once(':')) {
            (Some(LocalProcess::Paused), _) => format!("`starling local resume {name}` lets it go on"),
            (Some(LocalProcess::Running), _) => format!("`starling local logs {name}` shows what it does"),
            (Some(LocalProcess::Stopped), _) => {
                format!("start it (`starling local start {name}`)")
            }
            (None, Some((_, port))) => format!("start it, or open TCP port {port} to it"),
            (None, None) => "start it".to_owned(),
        };
        let give_up = if is_majority_there {
            format!("`starling cluster remove {name}`, and a commit")
        } else if excluded > 0 {
            "no majority serves that could remove it, so see the advice for the excluded members".to_owned()
        } else {
            "see `starling cluster force-remove --help`, since no majority is up".to_owned()
        };
        Problem::failed(
            format!("{name} does not answer at {address}: {reason}"),
            format!("{start}; if it is gone for good: {give_up}"),
        )
    };
    silent.iter().map(problem).collect()
}

#[cfg(test)]
mod tests {
    use starling_core::ids::NodeId;
    use starling_proto::control::PeerProbe;

    use super::*;
    use crate::doctor::Examination;
    use crate::doctor::examples::{diagnose, examination, examine, healthy, probe, removal_of};
    use crate::examples::metrics;

    #[test]
    fn nobody_is_told_to_start_a_member_that_is_being_removed() {
        let mut probes = healthy();
        probes[1].answer = Err("connection refused".to_owned());
        let text = diagnose(Examination { coming: Some(removal_of(&[2])), ..examination(&probes) }).text();
        assert!(text.contains("n2 is being removed") && !text.contains("start it"), "{text}");
    }

    #[test]
    fn a_copied_address_is_one_finding() {
        let mut probes = healthy();
        let (answer, reached) = (Err("n1 answers at its address".to_owned()), Err(String::new()));
        let copied = NodeProbe { answer, reached, is_other_node: true, ..probe(6, metrics()) };
        let at_its_address = PeerProbe {
            node: NodeId(6),
            address: "127.0.0.1:7401".to_owned(),
            outcome: Err("another node, `n1`, answers there".to_owned()),
        };
        probes.iter_mut().for_each(|probe| probe.reached.as_mut().unwrap().push(at_its_address.clone()));
        probes.push(copied);
        let text = examine(&probes).text();
        let expected = "wrong: nodes: n6 runs, but cannot be reached at 127.0.0.1:7406: n1 answers at its address\nnext: was the \
                        configuration of n6 copied";
        assert!(text.contains(expected) && text.matches("wrong:").count() == 1, "{text}");
    }
}
