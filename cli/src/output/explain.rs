//! What each replica did for one request.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::names::Names;
use starling_admin::units::{latency, plural};
use starling_core::quorum::Quorum;
use starling_core::report::{Failure as ReplicaFailure, Outcome, Repair, ReplicaReport, Role};

use crate::output::{Cell, Page, Table, Tone};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Explain {
    /// What the request waited for; `null` if a single replica was asked for its own copy.
    pub quorum: Option<RequiredAnswers>,
    /// What each replica did.
    pub replicas: Vec<ReplicaResult>,
}

/// A quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RequiredAnswers {
    /// How many replicas had to answer.
    pub replicas: usize,
    /// How many of them had to be primaries.
    pub primaries: usize,
}

/// What one replica did for a request. It is part of `explain`, and of the failures of quorums.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ReplicaResult {
    node: String,
    #[schemars(extend("enum" = ["primary", "fallback"]))]
    role: &'static str,
    /// For a fallback: the primary that it replaces.
    stands_in_for: Option<String>,
    /// It was asked because another replica was slow.
    hedge: bool,
    /// `pending` means that it had not answered yet.
    #[schemars(extend("enum" = ["stored", "found", "not_found", "failed", "pending"]))]
    outcome: &'static str,
    /// With `found`: the number of siblings; 0 for a deleted key.
    siblings: Option<usize>,
    /// With `failed`: why it failed.
    failure: Option<Cause>,
    /// The time until its answer.
    took_us: u64,
    /// The state of the read repair of an outdated replica.
    #[schemars(extend("enum" = ["not_needed", "sent", "done", "failed"]))]
    repair: &'static str,
    /// Why the repair failed.
    repair_failure: Option<Cause>,
    /// It keeps a hint for the primary that it replaces.
    hint_left: bool,
    #[serde(skip)]
    report: ReplicaReport,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
struct Cause {
    #[schemars(extend("enum" = ["unreachable", "no_answer", "disconnected", "refused", "sync_failed"]))]
    kind: &'static str,
    /// For people.
    message: String,
}

impl From<Quorum> for RequiredAnswers {
    fn from(quorum: Quorum) -> RequiredAnswers {
        RequiredAnswers { replicas: quorum.replicas(), primaries: quorum.primaries() }
    }
}

impl ReplicaResult {
    pub fn all(reports: &[ReplicaReport], names: &Names) -> Vec<ReplicaResult> {
        reports.iter().map(|report| ReplicaResult::new(report, names)).collect()
    }

    pub fn new(report: &ReplicaReport, names: &Names) -> ReplicaResult {
        let stands_in_for = match report.role {
            Role::Primary => None,
            Role::Fallback { stands_in_for } => Some(names.node(stands_in_for)),
        };
        let (outcome, siblings, failure) = match report.outcome {
            Outcome::Pending => ("pending", None, None),
            Outcome::Stored => ("stored", None, None),
            Outcome::Found { siblings } => ("found", Some(siblings), None),
            Outcome::NotFound => ("not_found", None, None),
            Outcome::Failed(failure) => ("failed", None, Some(cause(failure))),
        };
        let (repair, repair_failure) = match report.repair {
            Repair::NotNeeded => ("not_needed", None),
            Repair::Sent => ("sent", None),
            Repair::Done => ("done", None),
            Repair::Failed(failure) => ("failed", Some(cause(failure))),
        };
        ReplicaResult {
            node: names.node(report.node),
            role: if stands_in_for.is_none() { "primary" } else { "fallback" },
            hint_left: stands_in_for.is_some() && report.outcome == Outcome::Stored,
            stands_in_for,
            hedge: report.hedge,
            outcome,
            siblings,
            failure,
            took_us: u64::try_from(report.took.as_micros()).unwrap_or(u64::MAX),
            repair,
            repair_failure,
            report: *report,
        }
    }

    fn answer(&self) -> Cell {
        match self.report.outcome {
            Outcome::Pending => Tone::Faint.cell("had not answered yet"),
            Outcome::Stored => Tone::Good.cell("stored"),
            Outcome::Found { siblings: 0 } => Tone::Good.cell("found, deleted or expired"),
            Outcome::Found { siblings } => Tone::Good.cell(format!("found, {}", plural(siblings, "sibling"))),
            Outcome::NotFound => Tone::Plain.cell("not found"),
            Outcome::Failed(failure) => Tone::Bad.cell(failure),
        }
    }

    fn remarks(&self) -> String {
        let hint =
            self.stands_in_for.as_ref().filter(|_| self.hint_left).map(|primary| format!("keeps a hint for {primary}"));
        let hedge = self.report.hedge.then(|| "asked because another was slow".to_owned());
        let repair = match self.report.repair {
            Repair::NotNeeded => None,
            Repair::Sent => Some("was behind, repair sent".to_owned()),
            Repair::Done => Some("was behind, repaired".to_owned()),
            Repair::Failed(failure) => Some(format!("repair failed: it {failure}")),
        };
        hint.into_iter().chain(hedge).chain(repair).collect::<Vec<_>>().join("; ")
    }
}

fn cause(failure: ReplicaFailure) -> Cause {
    let kind = match failure {
        ReplicaFailure::Unreachable => "unreachable",
        ReplicaFailure::NoAnswer => "no_answer",
        ReplicaFailure::Disconnected => "disconnected",
        ReplicaFailure::Refused(_) => "refused",
        ReplicaFailure::SyncFailed => "sync_failed",
    };
    Cause { kind, message: failure.to_string() }
}

pub fn show_replicas(replicas: &[ReplicaResult], page: &mut Page) {
    let role = |replica: &ReplicaResult| match &replica.stands_in_for {
        Some(primary) => format!("fallback for {primary}"),
        None => "primary".to_owned(),
    };
    Table::of(replicas)
        .left("node", |replica| Tone::Strong.cell(&replica.node))
        .left("as", role)
        .left("answer", ReplicaResult::answer)
        .right("after", |replica| latency(replica.report.took))
        .left("remarks", ReplicaResult::remarks)
        .show(page);
}

impl Explain {
    pub fn show(&self, via: &str, page: &mut Page) {
        let needed = match self.quorum.map(|quorum| (plural(quorum.replicas, "replica"), quorum.primaries)) {
            None => String::new(),
            Some((replicas, 0)) => format!(", which needed {replicas}"),
            Some((replicas, primaries)) => format!(", which needed {replicas}, {primaries} of them primary"),
        };
        page.blank();
        page.line(page.paint(&format!("asked {via}{needed}"), Tone::Faint));
        show_replicas(&self.replicas, page);
    }
}

#[cfg(test)]
pub mod tests {
    use std::time::Duration;

    use starling_core::ids::NodeId;

    use super::*;
    use crate::output::Terminal;

    pub fn report(node: u64, role: Role, outcome: Outcome) -> ReplicaReport {
        ReplicaReport {
            node: NodeId(node),
            role,
            hedge: false,
            outcome,
            took: Duration::from_micros(1_200 * node),
            repair: Repair::NotNeeded,
        }
    }

    pub fn names() -> Names {
        Names::of_layout(&crate::examples::layout())
    }

    pub fn a_write() -> Vec<ReplicaResult> {
        let silent = Outcome::Failed(ReplicaFailure::NoAnswer);
        ReplicaResult::all(
            &[
                report(1, Role::Primary, Outcome::Stored),
                report(2, Role::Primary, silent),
                ReplicaReport {
                    hedge: true,
                    ..report(3, Role::Fallback { stands_in_for: NodeId(2) }, Outcome::Stored)
                },
            ],
            &names(),
        )
    }

    #[test]
    fn a_table_shows_what_each_replica_did() {
        let expected = "\
node  as               answer           after  remarks
n1    primary          stored          1.2 ms
n2    primary          did not answer  2.4 ms
n3    fallback for n2  stored          3.6 ms  keeps a hint for n2; asked because another was slow
";
        let mut page = Page::new(Terminal::plain());
        show_replicas(&a_write(), &mut page);
        assert_eq!(page.into_text(), expected);
    }

    #[test]
    fn a_read_shows_its_quorum_and_repairs() {
        let behind = ReplicaReport { repair: Repair::Done, ..report(2, Role::Primary, Outcome::NotFound) };
        let replicas =
            ReplicaResult::all(&[report(1, Role::Primary, Outcome::Found { siblings: 2 }), behind], &names());
        let quorum = Some(RequiredAnswers { replicas: 2, primaries: 1 });
        let expected = "
asked 127.0.0.1:1, which needed 2 replicas, 1 of them primary
node  as       answer              after  remarks
n1    primary  found, 2 siblings  1.2 ms
n2    primary  not found          2.4 ms  was behind, repaired
";
        let mut page = Page::new(Terminal::plain());
        Explain { quorum, replicas }.show("127.0.0.1:1", &mut page);
        assert_eq!(page.into_text(), expected);
    }
}
