//! The diagnosis of a cluster, for `starling doctor`, `/v1/doctor` and the dashboard.
//!
//! `probe.rs` asks each node. `diagnose` then runs the checks on the answers, without any connection. Each subject
//! has its own file.

mod backups;
mod distant_zones;
#[cfg(test)]
pub(crate) mod examples;
mod gossip;
mod hosts;
mod indexes;
mod network;
mod nodes;
mod probe;
mod quorums;
mod regions;
mod reported;
mod requests;
mod security;
mod siblings;
mod state;
mod tables;
mod transactions;
mod voters;
mod zones;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;
use starling_core::layout::Layout;
use starling_core::region::LinkGaps;
use starling_core::settings::Settings;
use starling_core::wall::WallTime;
use starling_proto::control::PeerView;

pub use self::probe::LocalProcess;
use self::probe::NodeProbe;
use crate::clock::ClusterClock;
use crate::declaration::{Declaration, Declared, NoCluster, Surveyed, Viewer};
use crate::names::Names;
use crate::probe::STATUS_LIMIT;
use crate::regions::ask_gaps;
use crate::survey::{ComingLayout, NodeAddress, Survey};
use crate::units::{plural, wall_time};

/// Each node connects to all others for this report, so it can take several seconds.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Doctor")]
pub struct DoctorReport {
    /// No finding has the verdict `failed`. Otherwise the exit code is 1.
    pub healthy: bool,
    /// At least one for each check.
    pub findings: Vec<Finding>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Finding {
    /// `nodes`, `state`, `network`, `requests`, `siblings`, `gossip`, `clocks`, `disks`, `background`, `limits`, `restart`,
    /// `versions`, `zones`, `backups` or `security`. A cluster with links also has `regions`, `indexes` appears during a build,
    /// `quorums` appears if keys have no majority or a bucket's quorum is fragile or weak, `tables` appears if their catalog
    /// has no majority, and `transactions` appears if many transactions conflict.
    pub check: &'static str,
    pub verdict: Verdict,
    /// What was found, for people. A key is named only to a user with the permission `list` on its bucket.
    pub finding: String,
    /// What to do, for people.
    pub advice: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Ok,
    Warning,
    Failed,
}

/// Everything that the checks look at.
#[derive(Clone)]
pub struct Examination {
    probes: Vec<NodeProbe>,
    /// The nodes of other clusters that gossip knows.
    strangers: Vec<PeerView>,
    /// Running nodes whose place as a member was taken by another data directory.
    displaced: Vec<PeerView>,
    layout: Option<Layout>,
    /// While the ring changes, `layout` may not be the newest layout.
    coming: Option<ComingLayout>,
    names: Names,
    /// The settings of all buckets, for the times of their backups. None if the node has not answered.
    settings: Option<Settings>,
    link_gaps: LinkGaps,
    now: WallTime,
}

/// A finding with advice.
struct Problem {
    verdict: Verdict,
    finding: String,
    advice: String,
}

impl Declared for DoctorReport {
    const DECLARATION: Declaration =
        Declaration::of_cluster("doctor", "Check the cluster, with advice for each problem").command("doctor");
}

impl Surveyed for DoctorReport {
    type Answers = Examination;

    /// Each node connects to all others. `MAX_AGE_MS` in the dashboard's `doctor.js` has the same value.
    const MAX_AGE: Duration = Duration::from_secs(3);

    async fn ask(survey: &Survey, _: Vec<NodeAddress>) -> Result<Examination, NoCluster> {
        let probes = join_all(survey.peers.iter().map(|peer| NodeProbe::ask(peer, &survey.ids)));
        let (probes, coming, settings, link_gaps, clock) = tokio::join!(
            probes,
            survey.coming_layout(),
            survey.control.settings(STATUS_LIMIT),
            ask_gaps(&survey.control),
            ClusterClock::read(&survey.control)
        );
        Ok(Examination {
            probes,
            strangers: survey.strangers.clone(),
            displaced: survey.displaced().await,
            layout: survey.view.layout.clone(),
            coming,
            names: survey.names(),
            settings: settings.ok(),
            link_gaps,
            now: clock.map_or_else(|_| wall_time(), |clock| clock.now()),
        })
    }

    fn combine(examination: Examination, viewer: Viewer<'_>) -> DoctorReport {
        let findings = diagnose(&examination, viewer);
        DoctorReport { healthy: findings.iter().all(|finding| finding.verdict != Verdict::Failed), findings }
    }
}

impl Verdict {
    /// The label of a finding in text for people.
    pub fn word(self) -> &'static str {
        match self {
            Verdict::Ok => "ok",
            Verdict::Warning => "warning",
            Verdict::Failed => "wrong",
        }
    }
}

impl Examination {
    /// Adds the processes of `starling local`, by the addresses of their nodes.
    pub fn add_processes(&mut self, processes: &BTreeMap<String, LocalProcess>) {
        for probe in &mut self.probes {
            probe.process = processes.get(&probe.peer.address).copied();
        }
    }
}

impl Problem {
    fn failed(finding: String, advice: impl Into<String>) -> Problem {
        Problem { verdict: Verdict::Failed, finding, advice: advice.into() }
    }

    fn warning(finding: String, advice: impl Into<String>) -> Problem {
        Problem { verdict: Verdict::Warning, finding, advice: advice.into() }
    }

    /// A finding that has advice although nothing is wrong yet.
    fn remark(finding: String, advice: impl Into<String>) -> Problem {
        Problem { verdict: Verdict::Ok, finding, advice: advice.into() }
    }

    fn of(self, check: &'static str) -> Finding {
        Finding { check, verdict: self.verdict, finding: self.finding, advice: Some(self.advice) }
    }
}

/// Runs the checks. Each check has a name, a list of problems, and a finding to show if that list is empty.
fn diagnose(examination: &Examination, viewer: Viewer<'_>) -> Vec<Finding> {
    let (Examination { probes, names, now, .. }, layout) = (examination, examination.layout.as_ref());
    let settings = examination.settings.as_ref();
    let all_answer = format!("{}, and all members answer", plural(probes.len(), "node"));
    let mut checks = [
        ("nodes", nodes::unanswering_nodes(probes, layout, examination.coming.as_ref()), all_answer),
        ("state", state::state_problems(examination), "no node is excluded, failed or full".into()),
        ("network", network::broken_connections(probes, names), network::connections(probes)),
        ("requests", requests::unanswered_requests(probes), "the nodes answer each other's requests".into()),
        (
            "siblings",
            siblings::refused_writes(probes, viewer),
            "no key has recently refused a write for its siblings".into(),
        ),
        ("gossip", gossip::unseen_nodes(probes), "every running node is seen by all others (UDP)".into()),
        ("clocks", hosts::clocks(probes), "the clocks agree".into()),
        ("disks", hosts::disks(probes), "every disk has free space".into()),
        ("background", Vec::new(), "no node reports that its background work falls behind".into()),
        ("limits", hosts::limits(probes), "the limits for open files and connections are high enough".into()),
        ("restart", Vec::new(), "no node reports that it would not start again".into()),
        ("versions", hosts::versions(probes), "all nodes run the same build".into()),
        ("zones", zones::zones(probes, layout), "the copies of each object are spread over the zones".into()),
        ("backups", backups::overdue_backups(settings, *now), backups::last_backup(settings, *now)),
        ("security", security::security_problems(probes, *now), security::protection(probes)),
    ];
    for (check, problem) in probes.iter().flat_map(reported::reported_problems) {
        // A newer node may name a check that this build lacks. Its problem is then listed under `nodes`.
        let index = checks.iter().position(|(name, ..)| *name == check).unwrap_or(0);
        checks[index].1.push(problem);
    }
    let found = checks.into_iter().flat_map(|(check, problems, fine)| findings(check, problems, fine));
    let remarks = indexes::running_builds(probes).into_iter().chain(transactions::frequent_conflicts(probes));
    let outage = tables::unavailable_catalog(probes, layout, names);
    let quorums = quorums::quorum_problems(probes, layout, settings).into_iter().map(|problem| problem.of("quorums"));
    let links = regions::link_findings(probes, layout, &examination.link_gaps, *now);
    found.chain(quorums).chain(outage).chain(remarks).chain(links).collect()
}

fn findings(check: &'static str, problems: Vec<Problem>, fine: String) -> Vec<Finding> {
    if problems.is_empty() {
        return vec![Finding { check, verdict: Verdict::Ok, finding: fine, advice: None }];
    }
    problems.into_iter().map(|problem| problem.of(check)).collect()
}

#[cfg(test)]
mod tests {
    use starling_core::wall::ClockSkew;
    use starling_proto::control::NodeMetrics;

    use super::examples::{examine, healthy, probe};
    use super::*;
    use crate::examples::metrics;

    fn report() -> DoctorReport {
        let mut probes = healthy();
        let (answer, reached) = (Err("connection refused".to_owned()), Err(String::new()));
        probes[1] = NodeProbe { answer, reached, process: Some(LocalProcess::Stopped), ..probe(2, metrics()) };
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
}
