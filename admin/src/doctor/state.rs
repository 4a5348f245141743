//! The check `state`: nodes that are excluded, failed, full, new or renamed, and nodes of other clusters.

use std::collections::BTreeMap;

use starling_core::ids::ClusterId;
use starling_core::layout::Layout;
use starling_core::name::NodeName;
use starling_proto::control::{NodeStanding, NodeStatus, PeerView};

use crate::doctor::probe::{NodeProbe, answers, serving};
use crate::doctor::{Examination, Problem};
use crate::findings::{SEPARATE_CLUSTERS, displaced, sees_cluster};
use crate::probe::NodeStats;
use crate::state::State;

pub fn state_problems(examination: &Examination) -> Vec<Problem> {
    let displaced = examination.displaced.iter().map(displaced);
    let displaced = displaced.map(|(finding, advice)| Problem::failed(finding, advice));
    let states = states(&examination.probes, examination.layout.as_ref());
    states
        .into_iter()
        .chain(old_names(examination))
        .chain(displaced)
        .chain(other_clusters(&examination.strangers))
        .collect()
}

fn states(probes: &[NodeProbe], layout: Option<&Layout>) -> Vec<Problem> {
    let is_member = |name: &NodeName| layout.is_some_and(|layout| layout.member_named(name).is_some());
    let serving = probes.iter().filter(|probe| probe.serves()).count();
    let is_majority_there = layout.is_none_or(|layout| serving * 2 > layout.members().len());
    let has_answered = |name: &NodeName| answers(probes).any(|stats| stats.status.name == *name);
    let members = layout.into_iter().flat_map(|layout| layout.members());
    let missing: Vec<&NodeName> = members.map(|member| &member.name).filter(|name| !has_answered(name)).collect();
    let all_answer = layout.is_some() && missing.is_empty();
    let is_any_cluster_seen = layout.is_some() || probes.iter().any(|probe| sees_cluster(&probe.peer, &probe.answer));
    let problem = |stats: &NodeStats| {
        let (name, (state, reason)) = (&stats.status.name, State::of(&stats.status));
        let finding = format!("{name} is {state}{}", reason.map(|why| format!(": {why}")).unwrap_or_default());
        match &stats.status.standing {
            NodeStanding::Failed(_) => {
                Some(Problem::failed(finding, "see its log, repair its disk, and start it again"))
            }
            // All members are up, but too few of them serve to register the excluded ones.
            NodeStanding::Excluded(_) if is_member(name) && !is_majority_there && all_answer => Some(Problem::failed(
                finding,
                "if all members were started from copies of their directories, `starling cluster restore-copies` continues \
                 with their data",
            )),
            // A member with a new disk has to be registered by a majority.
            NodeStanding::Excluded(_) if is_member(name) && !is_majority_there => Some(Problem::failed(
                finding,
                format!(
                    "start the members that are down: it goes on by itself once a majority serves. If the members were \
                     started from copies of their directories, `starling cluster restore-copies` continues with their \
                     data; {} leaves out those that have no copy",
                    without_option(&missing)
                ),
            )),
            NodeStanding::Excluded(_) if let Some(owner) = owner_of_name(&stats.status, probes, layout) => {
                Some(Problem::failed(
                    format!("another node named {name}, at {}, is excluded", stats.status.address),
                    format!(
                        "{name} itself serves at {}. If the other one is to join too, start it with a `name` of its own, on an \
                         empty data directory; if not, stop it",
                        owner.address
                    ),
                ))
            }
            // The node has a member's name but no cluster, so it was started on a new directory.
            NodeStanding::Excluded(_) if is_member(name) && stats.status.cluster.is_none() => Some(Problem::failed(
                finding,
                format!(
                    "if the disk of {name} is lost, `starling node replace-disk {name}` uses this one now; if not, stop this \
                     node, and start {name} with its data"
                ),
            )),
            NodeStanding::Excluded(_) => {
                Some(Problem::failed(finding, "do what this reason says; if it names nothing to do, stop the node"))
            }
            // A serving cluster does not need a node that has yet to join or has left, so these are warnings.
            NodeStanding::Uninitialised if serving > 0 => Some(Problem::warning(
                format!("{name} is new, and belongs to no cluster"),
                format!("`starling cluster join {name}` lets it join"),
            )),
            NodeStanding::Left => Some(Problem::warning(
                format!("{name} has left the cluster, and still runs"),
                "stop it once it has delivered its hints",
            )),
            NodeStanding::Uninitialised if is_any_cluster_seen => Some(Problem::failed(
                format!("{name} is new, and belongs to no cluster"),
                format!(
                    "other nodes do: start the members that are down, then `starling cluster join {name}` lets it join"
                ),
            )),
            NodeStanding::Uninitialised => Some(Problem::failed(
                format!("{name} is new, and belongs to no cluster"),
                "`starling cluster init` makes a cluster",
            )),
            NodeStanding::Serving if state == State::Full => {
                Some(Problem::failed(finding, "make room on its disk: it goes on by itself"))
            }
            NodeStanding::Serving if state == State::Drained => {
                Some(Problem::failed(finding, format!("`starling node drain {name} --undo` ends this")))
            }
            NodeStanding::Serving if state == State::Rebuilding => Some(Problem::warning(
                finding,
                "`starling cluster transfers` shows the progress, and names any node that it waits for",
            )),
            NodeStanding::Serving if stats.status.conditions().has_earlier_store => Some(Problem::warning(
                finding,
                "this is expected after a restore. Otherwise its log names the cause: if that is damage, check its disk",
            )),
            NodeStanding::Stopping => Some(Problem::failed(finding, "start it again when it has stopped")),
            NodeStanding::Serving => None,
        }
    };
    answers(probes).filter_map(problem).collect()
}

/// Members that were renamed, and still run under their old names.
///
/// Only a settled layout that the node also uses is compared. Otherwise the node's name may be the newer one.
fn old_names(examination: &Examination) -> Vec<Problem> {
    let Some(layout) = examination.layout.as_ref().filter(|_| examination.coming.is_none()) else { return Vec::new() };
    let problem = |status: &NodeStatus| {
        let (old, new) = (&status.name, &layout.member(status.node)?.name);
        (old != new && status.layout == Some(layout.version())).then(|| {
            Problem::warning(
                format!("{old} was renamed to {new}, and still runs under its old name"),
                format!("start it again with `name` = {new}, on the same data directory"),
            )
        })
    };
    serving(&examination.probes).into_values().filter_map(problem).collect()
}

/// The option of `cluster restore-copies` for members that have no copy.
fn without_option(members: &[&NodeName]) -> String {
    let options: Vec<String> = members.iter().map(|name| format!("--without {name}")).collect();
    format!("`{}`", options.join(" "))
}

/// If an excluded node belongs to no cluster: the serving member that has the same name.
fn owner_of_name<'a>(excluded: &NodeStatus, probes: &'a [NodeProbe], layout: Option<&Layout>) -> Option<&'a PeerView> {
    let member = layout?.member_named(&excluded.name).filter(|_| excluded.cluster.is_none())?.node;
    let owner = probes.iter().find(|probe| probe.peer.node == member && probe.serves());
    owner.map(|probe| &probe.peer).filter(|owner| owner.node != excluded.node)
}

/// One problem for each other cluster.
fn other_clusters(strangers: &[PeerView]) -> Vec<Problem> {
    let mut clusters: BTreeMap<ClusterId, Vec<String>> = BTreeMap::new();
    for PeerView { name, address, cluster, .. } in strangers.iter().filter(|stranger| stranger.alive) {
        if let Some(cluster) = cluster {
            clusters.entry(*cluster).or_default().push(format!("{name} at {address}"));
        }
    }
    let problem = |(cluster, nodes): (ClusterId, Vec<String>)| {
        let nodes = nodes.join(", ");
        Problem::failed(format!("another cluster, {cluster}, has the same `cluster_name`: {nodes}"), SEPARATE_CLUSTERS)
    };
    clusters.into_iter().map(problem).collect()
}

#[cfg(test)]
mod tests {
    use starling_core::ids::NodeId;
    use starling_proto::control::NodeMetrics;

    use super::*;
    use crate::doctor::examples::{diagnose, examination, examine, healthy, probe, removal_of};
    use crate::examples::{layout, metrics, peer, status};

    #[test]
    fn a_member_that_takes_no_requests_fails_and_a_spare_node_does_not() {
        let with = |status| {
            let mut probes = healthy();
            probes[1].answer = Ok(NodeStats { status, metrics: Err(String::new()) });
            examine(&probes).healthy
        };
        let drained = NodeStatus { counters: [("drained".to_owned(), 1)].into(), ..status(2, NodeStanding::Serving) };
        assert!(!with(drained) && !with(status(2, NodeStanding::Stopping)));
        assert!(with(status(7, NodeStanding::Uninitialised)) && with(status(7, NodeStanding::Left)));
        let new = NodeStats { status: status(1, NodeStanding::Uninitialised), metrics: Err(String::new()) };
        let alone = [NodeProbe { answer: Ok(new), ..probe(1, metrics()) }];
        assert!(!diagnose(Examination { layout: None, ..examination(&alone) }).healthy, "nothing serves");
    }

    #[test]
    fn a_member_that_waits_for_a_majority_needs_only_the_others() {
        let mut probes = healthy();
        let waits = status(2, NodeStanding::Excluded("it takes 3 of 5 members".to_owned()));
        probes[1].answer = Ok(NodeStats { status: waits, metrics: Err(String::new()) });
        probes[0].reached.as_mut().unwrap()[0].outcome = Err("another node".to_owned());
        let text = examine(&probes).text();
        assert!(
            text.contains("n2 is excluded: it takes 3 of 5 members\nnext: start the members that are down"),
            "{text}"
        );
        assert!(text.contains("ok: network:") && text.contains("ok: gossip:"), "{text}");
    }

    #[test]
    fn copies_of_all_members_are_told_to_continue_as_a_new_cluster() {
        let mut probes: Vec<NodeProbe> = (1..=5).map(|number| probe(number, metrics())).collect();
        for (number, probe) in (1..).zip(&mut probes).take(4) {
            let copy = status(number, NodeStanding::Excluded("this directory is an old copy".to_owned()));
            probe.answer = Ok(NodeStats { status: copy, metrics: Err(String::new()) });
        }
        let text = examine(&probes).text();
        assert!(text.contains("`starling cluster restore-copies`") && !text.contains("that are down"), "{text}");
    }

    #[test]
    fn with_a_copy_missing_the_others_are_told_how_to_leave_it_out() {
        let mut probes: Vec<NodeProbe> = (1..=5).map(|number| probe(number, metrics())).collect();
        for (number, probe) in (1..).zip(&mut probes).take(3) {
            let copy = status(number, NodeStanding::Excluded("this directory is an old copy".to_owned()));
            probe.answer = Ok(NodeStats { status: copy, metrics: Err(String::new()) });
        }
        probes[4].answer = Err("connection refused".to_owned());
        let text = examine(&probes).text();
        let advice = "`starling cluster restore-copies` continues with their data; `--without n5` leaves out";
        assert!(text.contains(advice), "{text}");
        assert!(!text.contains("`starling cluster remove n5`"), "no majority could commit that: {text}");
    }

    #[test]
    fn no_second_cluster_is_suggested_while_the_members_of_the_first_are_down() {
        let new = NodeStats { status: status(1, NodeStanding::Uninitialised), metrics: Err(String::new()) };
        let peer = PeerView { cluster: Some(ClusterId(0xc1)), ..peer(2, false) };
        let member = NodeProbe { peer, answer: Err("connection refused".to_owned()), ..probe(2, metrics()) };
        let probes = [NodeProbe { answer: Ok(new), ..probe(1, metrics()) }, member];
        let text = diagnose(Examination { layout: None, ..examination(&probes) }).text();
        assert!(!text.contains("cluster init") && text.contains("`starling cluster join n1`"), "{text}");
    }

    #[test]
    fn a_new_directory_under_a_known_name_needs_an_operator_or_time() {
        let mut probes = healthy();
        let waits = NodeStanding::Excluded("`n2` may come back".to_owned());
        probes[1].answer = Ok(NodeStats { status: status(2, waits), metrics: Err(String::new()) });
        probes.extend([4, 5].map(|number| probe(number, NodeMetrics { absent: BTreeMap::new(), ..metrics() })));
        let text = examine(&probes).text();
        assert!(text.contains("if the disk of n2 is lost, `starling node replace-disk n2`"), "{text}");
    }

    #[test]
    fn nodes_of_another_cluster_are_told_to_keep_their_data() {
        let stranger = |number| PeerView { cluster: Some(ClusterId(0xff)), ..peer(number, true) };
        let report = diagnose(Examination { strangers: vec![stranger(2), stranger(9)], ..examination(&healthy()) });
        let expected = "wrong: state: another cluster, 00000000000000ff, has the same `cluster_name`: n2 at \
                        127.0.0.1:7402, n9 at 127.0.0.1:7409\nnext: ";
        let text = report.text();
        assert!(!report.healthy && text.contains(expected) && text.contains("`cluster_name` of its own"), "{text}");
        assert!(!text.contains("empty data directory"), "{text}");
    }

    #[test]
    fn a_node_with_the_name_of_a_member_that_serves_needs_another_name() {
        let mut probes = healthy();
        let mut namesake = probe(2, metrics());
        let excluded = NodeStanding::Excluded("another node named `n2` is alive".to_owned());
        let status = NodeStatus { node: NodeId(91), address: "10.0.0.1:7401".to_owned(), ..status(2, excluded) };
        (namesake.peer.node, namesake.answer) = (NodeId(91), Ok(NodeStats { status, metrics: Err(String::new()) }));
        probes.push(namesake);
        let text = examine(&probes).text();
        assert!(
            text.contains("another node named n2, at 10.0.0.1:7401, is excluded\nnext: n2 itself serves at"),
            "{text}"
        );
        assert!(!text.contains("replace-disk"), "{text}");
    }

    #[test]
    fn a_node_that_has_recovered_from_damage_gets_a_warning() {
        let mut probes = healthy();
        probes[1].answer.as_mut().unwrap().status.counters.insert("earlier_store".to_owned(), 1);
        let problem = states(&probes, Some(&layout())).remove(0);
        assert!(problem.finding.contains("damaged") && problem.advice.contains("check its disk"));
        assert!(problem.finding.contains("restored") && problem.advice.contains("expected after a restore"));
    }

    #[test]
    fn a_renamed_node_gets_a_warning_until_it_runs_under_its_new_name() {
        let mut probes = healthy();
        probes[1].answer.as_mut().unwrap().status.name = "old".parse().unwrap();
        let report = examine(&probes);
        let expected = "warning: state: old was renamed to n2, and still runs under its old name\nnext: start it again with \
                        `name` = n2";
        assert!(report.healthy && report.text().contains(expected), "{}", report.text());
        let changing = Examination { coming: Some(removal_of(&[])), ..examination(&probes) };
        assert!(old_names(&changing).is_empty(), "the layout may still have the old name");
    }
}
