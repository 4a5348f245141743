//! The checks of `starling doctor`, from what each node answers and which other nodes it reaches.

use std::collections::BTreeMap;
use std::time::Duration;

use starling_admin::findings::{
    SEPARATE_CLUSTERS, clock_finding, clock_ms, displaced, misplaced, mixed_builds, sees_cluster,
};
use starling_admin::names::{Names, natural};
use starling_admin::probe::{Answer, NodeStats, is_denial};
use starling_admin::state::State;
use starling_admin::units::{count, latency, plural, size};
use starling_core::ids::{ClusterId, NodeId};
use starling_core::layout::Layout;
use starling_core::name::NodeName;
use starling_core::wall::WallTime;
use starling_local::NodeState;
use starling_proto::control::{NodeStanding, NodeStatus, PeerHealth, PeerProbe, PeerView, RefusedWrites};
use starling_proto::problems::NodeProblem;

use crate::analysis::peer_checks::{unanswered_requests, unseen_nodes};
use crate::analysis::refused_writes::refused_writes;
use crate::analysis::reported::reported_problems;
use crate::analysis::security::{protection, security_problems};
use crate::report::doctor::{Finding, Verdict};

/// Expiry and last-write-wins depend on clocks: a larger skew gets a warning.
const CLOCK_WARNING_MS: u64 = 500;
/// With a larger skew a node refuses writes that depend on clocks (the default of `max_clock_drift`).
const CLOCK_FAILURE_MS: u64 = 10_000;

pub struct NodeProbe {
    pub peer: PeerView,
    pub answer: Answer,
    pub reached: Result<Vec<PeerProbe>, String>,
    /// How it fares with the other members. Earlier builds report nothing.
    pub health: BTreeMap<NodeId, PeerHealth>,
    pub refused_writes: Vec<RefusedWrites>,
    /// What it finds wrong with itself. Earlier builds report nothing.
    pub problems: Result<Vec<NodeProblem>, String>,
    /// Its process, if it belongs to `starling local`.
    pub process: Option<NodeState>,
    /// Another node answers at its address. `answer` says which one.
    pub is_other_node: bool,
}

/// A finding with advice.
pub struct Problem {
    verdict: Verdict,
    finding: String,
    advice: String,
}

impl NodeProbe {
    pub fn serves(&self) -> bool {
        self.answer.as_ref().is_ok_and(|stats| stats.status.standing == NodeStanding::Serving)
    }

    fn reports(&self, problem: &str) -> bool {
        self.problems.iter().flatten().any(|reported| reported.name == problem)
    }

    fn is_excluded(&self) -> bool {
        self.answer.as_ref().is_ok_and(|stats| matches!(stats.status.standing, NodeStanding::Excluded(_)))
    }

    /// It runs, and advertises the address of another node.
    fn has_no_address(&self) -> bool {
        self.is_other_node && self.peer.alive
    }
}

impl Problem {
    pub fn failed(finding: String, advice: impl Into<String>) -> Problem {
        Problem { verdict: Verdict::Failed, finding, advice: advice.into() }
    }

    pub fn warning(finding: String, advice: impl Into<String>) -> Problem {
        Problem { verdict: Verdict::Warning, finding, advice: advice.into() }
    }

    /// Nothing is wrong so far.
    pub fn remark(finding: String, advice: impl Into<String>) -> Problem {
        Problem { verdict: Verdict::Ok, finding, advice: advice.into() }
    }
}

/// At least one finding for each check. `strangers` are the nodes of other clusters that gossip knows.
pub fn diagnose(
    probes: &[NodeProbe],
    strangers: &[PeerView],
    displaced_nodes: &[PeerView],
    layout: Option<&Layout>,
    names: &Names,
    now: WallTime,
) -> Vec<Finding> {
    let nodes = plural(probes.len(), "node");
    let unanswered = taken_addresses(probes).into_iter().chain(silent_members(probes, layout)).collect();
    let displaced = displaced_nodes.iter().map(displaced).map(|(finding, advice)| Problem::failed(finding, advice));
    let states = states(probes, layout).into_iter().chain(displaced).chain(other_clusters(strangers)).collect();
    let mut checks = [
        ("nodes", unanswered, format!("{nodes}, and all members answer")),
        ("state", states, "no node is excluded, failed or full".to_owned()),
        ("network", broken_connections(probes, names), connections(probes)),
        ("requests", unanswered_requests(probes), "the nodes answer each other's requests".to_owned()),
        ("siblings", refused_writes(probes), "no key has recently refused a write for its siblings".to_owned()),
        ("gossip", unseen_nodes(probes), "every running node is seen by all others (UDP)".to_owned()),
        ("clocks", clocks(probes), "the clocks agree".to_owned()),
        ("disks", disks(probes), "every disk has free space".to_owned()),
        ("limits", limits(probes), "the limits for open files and connections are high enough".to_owned()),
        ("restart", Vec::new(), "no node reports that it would not start again".to_owned()),
        ("versions", versions(probes), "all nodes run the same build".to_owned()),
        ("zones", zones(probes, layout), "the copies of an object are in different zones".to_owned()),
        ("security", security_problems(probes, now), protection(probes)),
    ];
    for (check, problem) in probes.iter().flat_map(reported_problems) {
        // A newer node may name a check that this build lacks.
        let index = checks.iter().position(|(name, ..)| *name == check).unwrap_or(0);
        checks[index].1.push(problem);
    }
    checks.into_iter().flat_map(|(check, problems, fine)| findings(check, problems, fine)).collect()
}

fn findings(check: &'static str, problems: Vec<Problem>, fine: String) -> Vec<Finding> {
    if problems.is_empty() {
        return vec![Finding { check, verdict: Verdict::Ok, finding: fine, advice: None }];
    }
    let finding = |Problem { verdict, finding, advice }| Finding { check, verdict, finding, advice: Some(advice) };
    problems.into_iter().map(finding).collect()
}

fn answers(probes: &[NodeProbe]) -> impl Iterator<Item = &NodeStats> {
    probes.iter().filter_map(|probe| probe.answer.as_ref().ok())
}

/// Nodes that run, but another node answers at the address that they advertise.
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

/// Other nodes may have been stopped on purpose.
fn silent_members(probes: &[NodeProbe], layout: Option<&Layout>) -> Vec<Problem> {
    let is_member = |peer: &PeerView| layout.is_none_or(|layout| layout.member(peer.node).is_some());
    let silent = probes.iter().filter(|probe| !probe.has_no_address());
    let silent = silent.filter_map(|probe| Some((probe, probe.answer.as_ref().err()?)));
    // The check of security has a finding for these.
    let silent = silent.filter(|(_, reason)| !is_denial(reason));
    let silent: Vec<(&NodeProbe, &String)> = silent.filter(|(probe, _)| is_member(&probe.peer)).collect();
    let excluded = probes.iter().filter(|probe| is_member(&probe.peer) && probe.is_excluded()).count();
    let is_majority_there = layout.is_none_or(|layout| (silent.len() + excluded) * 2 < layout.members().len());
    let problem = |(probe, reason): &(&NodeProbe, &String)| {
        let PeerView { name, address, .. } = &probe.peer;
        let start = match (probe.process, address.rsplit_once(':')) {
            (Some(NodeState::Paused { .. }), _) => format!("`starling local resume {name}` lets it go on"),
            (Some(NodeState::Running { .. }), _) => format!("`starling local logs {name}` shows what it does"),
            (Some(NodeState::Stopped | NodeState::Died { .. }), _) => {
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
            // All members are up, and none can help another.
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
            // It belongs to no cluster yet, so it waits with a new directory.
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
            // A cluster that serves does not miss a node that has yet to join, or has left.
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
            NodeStanding::Serving if state == State::Filling => Some(Problem::warning(
                finding,
                "there is nothing to do: `starling cluster transfers` shows the progress",
            )),
            NodeStanding::Serving if stats.status.conditions().has_earlier_store => {
                Some(Problem::warning(finding, "its log names the cause: if that is damage, check its disk"))
            }
            NodeStanding::Stopping => Some(Problem::failed(finding, "start it again when it has stopped")),
            NodeStanding::Serving => None,
        }
    };
    answers(probes).filter_map(problem).collect()
}

/// The option of `cluster restore-copies` for members that have no copy.
fn without_option(members: &[&NodeName]) -> String {
    let options: Vec<String> = members.iter().map(|name| format!("--without {name}")).collect();
    format!("`{}`", options.join(" "))
}

/// The member that has the name of an excluded node without a cluster, if that member serves.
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

fn broken_connections(probes: &[NodeProbe], names: &Names) -> Vec<Problem> {
    let serves = |reached: &PeerProbe| probes.iter().any(|probe| probe.peer.node == reached.node && probe.serves());
    let broken = |probe: &NodeProbe| {
        let from = probe.peer.name.to_string();
        let problem = |reached: &PeerProbe| {
            let reason = reached.outcome.as_ref().err().filter(|_| serves(reached))?;
            let (to, address) = (names.node(reached.node), &reached.address);
            let is_full =
                |stats: &NodeStats| stats.status.node == reached.node && stats.status.conditions().is_disk_full;
            let advice = if answers(probes).any(is_full) {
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
            // The check of states has a finding for it.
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

fn connections(probes: &[NodeProbe]) -> String {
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

fn clocks(probes: &[NodeProbe]) -> Vec<Problem> {
    let problem = |NodeStats { status, metrics }: &NodeStats| {
        let ms = clock_ms(metrics.as_ref()?)?;
        let finding = clock_finding(status.name.as_str(), ms);
        let advice = "synchronise it (chrony, or systemd-timesyncd)";
        match ms.unsigned_abs() {
            0..=CLOCK_WARNING_MS => None,
            ms if ms <= CLOCK_FAILURE_MS => Some(Problem::warning(finding, advice)),
            _ => Some(Problem::failed(
                finding,
                format!("{advice}: until then it refuses writes that expire, and those of last-write-wins buckets"),
            )),
        }
    };
    // Only the node knows its `max_clock_drift`, so its own finding replaces this one.
    let others = probes.iter().filter(|probe| !probe.reports("clock_skew"));
    others.filter_map(|probe| problem(probe.answer.as_ref().ok()?)).collect()
}

fn disks(probes: &[NodeProbe]) -> Vec<Problem> {
    let problem = |stats: &NodeStats| {
        let (name, used, free) = (&stats.status.name, stats.status.disk_used_bytes, stats.status.disk_free_bytes?);
        (free < used).then(|| {
            Problem::warning(
                format!("{name} holds {}, and {} are free", size(used), size(free)),
                "add nodes or disk space: compactions, and the recovery of a damaged store, can need as much again as the \
                 node holds",
            )
        })
    };
    answers(probes).filter_map(problem).collect()
}

fn limits(probes: &[NodeProbe]) -> Vec<Problem> {
    let problem = |NodeStats { status, metrics }: &NodeStats| {
        let metrics = metrics.as_ref()?;
        let (accepted, wanted) = (metrics.accepted_connections, metrics.max_connections);
        (accepted < wanted).then(|| {
            Problem::warning(
                format!(
                    "{} accepts {} clients instead of {}, because its limit of open files is too low",
                    status.name,
                    count(accepted),
                    count(wanted)
                ),
                "raise the limit (`ulimit -n`, or LimitNOFILE= of its systemd unit), and start it again",
            )
        })
    };
    answers(probes).filter_map(problem).collect()
}

fn versions(probes: &[NodeProbe]) -> Vec<Problem> {
    let advice = "adjacent versions run together: go on with the upgrade, one node after another";
    let mixed =
        mixed_builds(answers(probes).map(|NodeStats { status, .. }| (status.build.as_str(), status.name.as_str())));
    mixed.map(|finding| Problem::warning(finding, advice)).into_iter().collect()
}

fn zones(probes: &[NodeProbe], layout: Option<&Layout>) -> Vec<Problem> {
    let Some(layout) = layout else { return Vec::new() };
    let misplaced = probes.iter().filter_map(|probe| misplaced(&probe.peer, layout));
    misplaced.map(|(finding, advice)| Problem::warning(finding, advice)).chain(single_zone(layout)).collect()
}

/// One zone for all copies is a risk.
fn single_zone(layout: &Layout) -> Option<Problem> {
    let mut zones: Vec<&str> = layout.members().iter().map(|member| member.zone.as_str()).collect();
    zones.sort_by_key(|zone| natural(zone));
    zones.dedup();
    let copies = layout.replicas().get().min(layout.members().len());
    if copies < 2 || zones.len() > 1 {
        return None;
    }
    let finding = format!("all copies are in one zone, {}", zones.join(", "));
    let advice = "if some nodes can fail together, put them into one zone: `starling cluster zone n1=rack-1 …`";
    Some(Problem::warning(finding, advice))
}

#[cfg(test)]
pub mod tests {
    use crate::examples::{answer, layout, metrics, peer, status};
    use starling_core::wall::ClockSkew;
    use starling_proto::control::NodeMetrics;

    use super::*;
    use crate::report::Report;
    use crate::report::doctor::DoctorReport;

    pub const NOW: WallTime = WallTime(1_793_614_272_000);

    fn probe(number: u64, metrics: NodeMetrics) -> NodeProbe {
        let of = |node| PeerProbe {
            node: NodeId(node),
            address: format!("127.0.0.1:740{node}"),
            outcome: Ok(Duration::from_millis(2)),
        };
        NodeProbe {
            peer: peer(number, true),
            answer: answer(number, metrics),
            reached: Ok(vec![of(number % 3 + 1)]),
            health: BTreeMap::new(),
            refused_writes: Vec::new(),
            problems: Ok(Vec::new()),
            process: None,
            is_other_node: false,
        }
    }

    pub fn healthy() -> Vec<NodeProbe> {
        (1..=3).map(|number| probe(number, NodeMetrics { absent: BTreeMap::new(), ..metrics() })).collect()
    }

    pub fn examine(probes: &[NodeProbe]) -> DoctorReport {
        examine_with(probes, &[])
    }

    fn examine_with(probes: &[NodeProbe], strangers: &[PeerView]) -> DoctorReport {
        DoctorReport::new(diagnose(probes, strangers, &[], Some(&layout()), &Names::of_layout(&layout()), NOW))
    }

    pub fn report() -> DoctorReport {
        let mut probes = healthy();
        let (answer, reached) = (Err("connection refused".to_owned()), Err(String::new()));
        probes[1] = NodeProbe { answer, reached, process: Some(NodeState::Stopped), ..probe(2, metrics()) };
        let ahead = ClockSkew { ahead: Duration::from_secs(2), behind: Duration::ZERO };
        probes[2] = probe(3, NodeMetrics { clock: Some(ahead), ..metrics() });
        examine(&probes)
    }

    #[test]
    fn a_healthy_cluster_has_no_advice() {
        let report = examine(&healthy());
        assert!(report.healthy && report.findings.iter().all(|finding| finding.advice.is_none()), "{report:?}");
        assert!(report.text().starts_with("ok: nodes: 3 nodes, and all members answer\nok: state: "));
    }

    #[test]
    fn each_problem_comes_with_advice() {
        let text = report().text();
        assert!(!report().healthy);
        let silent = "wrong: nodes: n2 does not answer at 127.0.0.1:7402: connection refused\nnext: start it (`starling \
                      local start n2`); if it is gone for good: `starling cluster remove n2`, and a commit\n";
        assert!(text.starts_with(silent), "{text}");
        assert!(text.contains("warning: clocks: the clock of n3 is 2.00 s ahead\nnext: synchronise it"), "{text}");
        assert!(text.contains("ok: gossip:"), "a node that is down is rightly considered dead: {text}");
    }

    #[test]
    fn a_member_that_takes_no_requests_fails_and_a_spare_node_does_not() {
        let with = |status| {
            let mut probes = healthy();
            probes[1].answer = Ok(NodeStats { status, metrics: None });
            examine(&probes).healthy
        };
        let drained = NodeStatus { counters: [("drained".to_owned(), 1)].into(), ..status(2, NodeStanding::Serving) };
        assert!(!with(drained) && !with(status(2, NodeStanding::Stopping)));
        assert!(with(status(7, NodeStanding::Uninitialised)) && with(status(7, NodeStanding::Left)));
        let new = NodeStats { status: status(1, NodeStanding::Uninitialised), metrics: None };
        let alone = [NodeProbe { answer: Ok(new), ..probe(1, metrics()) }];
        assert!(!DoctorReport::new(diagnose(&alone, &[], &[], None, &Names::default(), NOW)).healthy, "nothing serves");
    }

    #[test]
    fn a_changed_zone_comes_with_the_command_that_moves_the_data() {
        let mut probes = healthy();
        probes[0].peer.zone = "rack-7".parse().unwrap();
        let text = examine(&probes).text();
        assert!(
            text.contains("warning: zones: n1 was started in zone rack-7, but its copies are placed for zone z1\n"),
            "{text}"
        );
        assert!(text.contains("`starling cluster zone n1=rack-7`"), "{text}");
    }

    #[test]
    fn a_member_that_waits_for_a_majority_needs_only_the_others() {
        let mut probes = healthy();
        let waits = status(2, NodeStanding::Excluded("it takes 3 of 5 members".to_owned()));
        probes[1].answer = Ok(NodeStats { status: waits, metrics: None });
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
            probe.answer = Ok(NodeStats { status: copy, metrics: None });
        }
        let text = examine(&probes).text();
        assert!(text.contains("`starling cluster restore-copies`") && !text.contains("that are down"), "{text}");
    }

    #[test]
    fn with_a_copy_missing_the_others_are_told_how_to_leave_it_out() {
        let mut probes: Vec<NodeProbe> = (1..=5).map(|number| probe(number, metrics())).collect();
        for (number, probe) in (1..).zip(&mut probes).take(3) {
            let copy = status(number, NodeStanding::Excluded("this directory is an old copy".to_owned()));
            probe.answer = Ok(NodeStats { status: copy, metrics: None });
        }
        probes[4].answer = Err("connection refused".to_owned());
        let text = examine(&probes).text();
        let advice = "`starling cluster restore-copies` continues with their data; `--without n5` leaves out";
        assert!(text.contains(advice), "{text}");
        assert!(!text.contains("`starling cluster remove n5`"), "no majority could commit that: {text}");
    }

    #[test]
    fn no_second_cluster_is_suggested_while_the_members_of_the_first_are_down() {
        let new = NodeStats { status: status(1, NodeStanding::Uninitialised), metrics: None };
        let peer = PeerView { cluster: Some(ClusterId(0xc1)), ..peer(2, false) };
        let member = NodeProbe { peer, answer: Err("connection refused".to_owned()), ..probe(2, metrics()) };
        let probes = [NodeProbe { answer: Ok(new), ..probe(1, metrics()) }, member];
        let text = DoctorReport::new(diagnose(&probes, &[], &[], None, &Names::default(), NOW)).text();
        assert!(!text.contains("cluster init") && text.contains("`starling cluster join n1`"), "{text}");
    }

    #[test]
    fn a_new_directory_under_a_known_name_needs_an_operator_or_time() {
        let mut probes = healthy();
        let waits = NodeStanding::Excluded("`n2` may come back".to_owned());
        probes[1].answer = Ok(NodeStats { status: status(2, waits), metrics: None });
        probes.extend([4, 5].map(|number| probe(number, NodeMetrics { absent: BTreeMap::new(), ..metrics() })));
        let text = examine(&probes).text();
        assert!(text.contains("if the disk of n2 is lost, `starling node replace-disk n2`"), "{text}");
    }

    #[test]
    fn nodes_of_another_cluster_are_told_to_keep_their_data() {
        let stranger = |number| PeerView { cluster: Some(ClusterId(0xff)), ..peer(number, true) };
        let report = examine_with(&healthy(), &[stranger(2), stranger(9)]);
        let expected = "wrong: state: another cluster, 00000000000000ff, has the same `cluster_name`: n2 at \
                        127.0.0.1:7402, n9 at 127.0.0.1:7409\nnext: ";
        let text = report.text();
        assert!(!report.healthy && text.contains(expected) && text.contains("`cluster_name` of its own"), "{text}");
        assert!(!text.contains("empty data directory"), "{text}");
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

    #[test]
    fn a_node_with_the_name_of_a_member_that_serves_needs_another_name() {
        let mut probes = healthy();
        let mut namesake = probe(2, metrics());
        let excluded = NodeStanding::Excluded("another node named `n2` is alive".to_owned());
        let status = NodeStatus { node: NodeId(91), address: "10.0.0.1:7401".to_owned(), ..status(2, excluded) };
        (namesake.peer.node, namesake.answer) = (NodeId(91), Ok(NodeStats { status, metrics: None }));
        probes.push(namesake);
        let text = examine(&probes).text();
        assert!(
            text.contains("another node named n2, at 10.0.0.1:7401, is excluded\nnext: n2 itself serves at"),
            "{text}"
        );
        assert!(!text.contains("replace-disk"), "{text}");
    }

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
    fn a_node_that_refuses_a_peer_because_its_disk_is_full_needs_room_and_no_open_port() {
        let mut probes = healthy();
        probes[0].reached.as_mut().unwrap()[0].outcome = Err("there is no connection for requests".to_owned());
        let advice = |probes: &[NodeProbe]| broken_connections(probes, &Names::of_layout(&layout())).remove(0).advice;
        assert!(advice(&probes).starts_with("open that TCP port"));
        probes[1].answer.as_mut().unwrap().status.counters.insert("disk_full".to_owned(), 1);
        assert!(advice(&probes).starts_with("make room on the disk of n2"));
    }

    #[test]
    fn a_node_that_has_recovered_from_damage_gets_a_warning() {
        let mut probes = healthy();
        probes[1].answer.as_mut().unwrap().status.counters.insert("earlier_store".to_owned(), 1);
        let problem = states(&probes, Some(&layout())).remove(0);
        assert!(problem.finding.contains("damaged") && problem.advice.contains("check its disk"));
    }
}
