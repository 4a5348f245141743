//! Staged changes of the ring with their impact, and committed ones.

use std::fmt::Display;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::probe::PeerMoves;
use starling_admin::units::{age, count, percent, size};
use starling_core::name::NodeName;
use starling_proto::control::Plan;

use crate::output::{Page, Report, Table, Tone};
use crate::report::impact::{Fate, Impact};

/// The plan of all changes that are staged on a node.
#[derive(Serialize, JsonSchema)]
pub struct PlanReport {
    /// The only node that keeps the staged changes.
    staged_on: String,
    /// The checksum of the next layout, for `commit --plan`.
    plan: String,
    /// The version of the current layout.
    version_before: u64,
    /// The version of the next layout.
    version: u64,
    /// Descriptions of the staged changes, oldest first.
    changes: Vec<String>,
    #[serde(flatten)]
    pub impact: Impact,
}

#[derive(Serialize, JsonSchema)]
pub struct UnstageReport {
    /// The node on which the changes were staged.
    pub staged_on: String,
    /// The changes that are no longer staged.
    pub unstaged: Vec<String>,
}

/// If another change of the ring was chosen first, the command fails with the kind `refused`, and the plan stays
/// staged. If too few members answer, it fails with `incomplete`, and the plan may still be chosen.
#[derive(Serialize, JsonSchema)]
pub struct CommitReport {
    /// The version of the chosen layout.
    pub version: u64,
    /// Some members leave, and can be stopped afterwards.
    #[serde(skip)]
    pub has_leavers: bool,
    /// The changes that it contains.
    pub changes: Vec<String>,
    /// With `--wait`: the layout is in effect everywhere, and the members that left hold no data any more.
    pub settled: bool,
    /// With `--wait`: the time until the layout was in effect.
    pub took_ms: u64,
}

impl PlanReport {
    pub fn new(staged_on: &NodeName, plan: &Plan, peers: &[PeerMoves]) -> PlanReport {
        PlanReport {
            staged_on: staged_on.to_string(),
            plan: plan.after.checksum().to_string(),
            version_before: plan.before.version().0,
            version: plan.after.version().0,
            changes: plan.changes.iter().map(ToString::to_string).collect(),
            impact: Impact::of_commit(plan, peers),
        }
    }
}

impl Impact {
    pub fn show(&self, page: &mut Page) {
        let is_weighted =
            self.members.iter().flat_map(|member| member.weight_before.max(member.weight)).any(|weight| weight != 1);
        let number = |number: u32| (number > 0).then(|| count(number));
        Table::of(&self.members)
            .left("node", |member| Tone::Strong.cell(&member.node))
            .left("", |member| match member.change {
                Fate::Stays => Tone::Plain.cell(""),
                Fate::Joins => Tone::Good.cell("joins"),
                Fate::Leaves => Tone::Warn.cell("leaves"),
                Fate::Removed => Tone::Bad.cell("removed"),
            })
            .left("zone", |member| transition(member.zone_before.as_ref(), member.zone.as_ref()))
            .right("share", |member| Tone::Faint.cell(percent(member.share_before)))
            .left("", |member| format!("→ {:>6}", percent(member.share)))
            .right("gains", |member| number(member.gains))
            .right("gives", |member| number(member.gives))
            .right("receives", |member| member.bytes.filter(|_| member.gains > 0).map(size))
            .left("weight", |member| match is_weighted {
                true => transition(member.weight_before, member.weight),
                false => String::new(),
            })
            .show(page);
        page.blank();
        page.prose(self.summary());
    }

    fn summary(&self) -> String {
        if self.moves == 0 {
            return "No data moves.".to_owned();
        }
        let part = f64::from(self.moves) / f64::from(self.replicas.max(1)) * 100.0;
        let bytes = self.bytes.map(|bytes| format!(", about {}", size(bytes))).unwrap_or_default();
        let time = self.estimate_ms.filter(|ms| *ms >= 1_000).map(|ms| age(Duration::from_millis(ms)));
        let time =
            time.map(|time| format!("; this takes about {time} at the nodes' expected rate")).unwrap_or_default();
        let (moves, replicas) = (count(self.moves), count(self.replicas));
        format!("{moves} of {replicas} partition replicas move ({part:.0}%){bytes}{time}.")
    }
}

/// `z1`, or `z1 → z2` if it changes.
fn transition<T: Display + PartialEq>(before: Option<T>, after: Option<T>) -> String {
    match (before, after) {
        (Some(before), Some(after)) if before != after => format!("{before} → {after}"),
        (before, after) => after.or(before).map(|same| same.to_string()).unwrap_or_default(),
    }
}

impl Report for PlanReport {
    fn show(&self, page: &mut Page) {
        page.line(format!("plan {}, layout {} → {}", self.plan, self.version_before, self.version));
        self.changes.iter().for_each(|change| page.line(format!("  {change}")));
        page.blank();
        self.impact.show(page);
        self.impact.warnings.iter().for_each(|warning| page.labelled("warning:", Tone::Warn, warning));
        self.impact.small_zones.iter().for_each(|zone| page.labelled("note:", Tone::Warn, zone.describe()));
        let next = "`starling cluster commit` applies the plan, `starling cluster unstage` discards it";
        page.next(format!("{next}; it is staged on {}", self.staged_on));
    }
}

impl Report for UnstageReport {
    fn show(&self, page: &mut Page) {
        self.unstaged.iter().for_each(|change| page.line(format!("discarded: {change}")));
    }
}

impl Report for CommitReport {
    fn show(&self, page: &mut Page) {
        page.prose(format!("layout {} is chosen: {}", self.version, self.changes.join(", ")));
        show_effect(self.settled, self.took_ms, page);
        if self.settled && self.has_leavers {
            page.line("the nodes that left can be stopped");
        }
    }
}

/// How long it took until the new layout was in effect, or where to see its progress.
pub fn show_effect(is_settled: bool, took_ms: u64, page: &mut Page) {
    if is_settled {
        page.line(format!("it is in effect after {}", age(Duration::from_millis(took_ms))));
    } else {
        page.next("data moves in the background: `starling cluster transfers --watch` shows the progress");
    }
}

#[cfg(test)]
pub mod tests {
    use crate::examples::layout;
    use crate::examples::{peer, status};
    use starling_admin::probe::NodeMoves;
    use starling_core::change::Change;
    use starling_core::ids::{DirectoryId, NodeId};
    use starling_core::layout::{Layout, Member};
    use starling_proto::control::{NodeStanding, RebuildProgress, Transfers};

    use super::*;
    use crate::report::tests::next_layout;

    fn planned(changes: Vec<Change>, after: Layout, dead: u64, peers: &[PeerMoves]) -> PlanReport {
        let plan = Plan { changes, before: layout(), after, dead: [NodeId(dead)].into() };
        PlanReport::new(&"n1".parse().unwrap(), &plan, peers)
    }

    /// n6 joins, n5 is dead, n1 gets twice its share, and n2 is down.
    pub fn report() -> PlanReport {
        let after = next_layout(|members| {
            members[0].weight = 2;
            let (node, directory, name) = (NodeId(6), DirectoryId(16), "n6".parse().unwrap());
            members[4] = Member { node, directory, name, ..members[4].clone() };
        });
        let changes = vec![
            Change::Join { name: "n6".parse().unwrap(), weight: 1 },
            Change::Remove("n5".parse().unwrap()),
            Change::Weigh { name: "n1".parse().unwrap(), weight: 2 },
        ];
        planned(changes, after, 5, &[1, 2, 3, 4, 6].map(|number| moves(number, number != 2)))
    }

    /// The answer of a node, if it is up.
    pub fn moves(number: u64, is_up: bool) -> PeerMoves {
        let transfers = Transfers { epoch: None, copying: None, held: 0, most_bytes_a_second: 1 << 20 };
        let status = status(number, NodeStanding::Serving);
        let answer = is_up.then_some(NodeMoves { status, transfers, rebuild: RebuildProgress::default() });
        (peer(number, is_up), answer)
    }

    pub fn chosen() -> CommitReport {
        let changes = vec!["n6 joins".to_owned(), "n5 leaves".to_owned()];
        CommitReport { version: 2, has_leavers: true, changes, settled: false, took_ms: 20 }
    }

    pub fn forgotten() -> UnstageReport {
        UnstageReport { staged_on: "n1".to_owned(), unstaged: vec!["n6 joins".to_owned()] }
    }

    #[test]
    fn a_plan_shows_each_member_before_and_after() {
        let expected = "\
plan 7995ab9b21462a70, layout 1 → 2
  n6 joins
  n5 is removed as dead
  n1 has weight 2

node           zone  share            gains  gives   receives  weight
n1             z1    16.7%  →  20.8%      1      -  409.6 KiB  1 → 2
n2             z2    16.7%  →  16.7%      -      -          -  1
n3             z3    33.3%  →  33.3%      -      -          -  1
n4             z1    16.7%  →  12.5%      -      1          -  1
n5    removed  z2    16.7%  →   0.0%      -      4          -  1
n6    joins    z2     0.0%  →  16.7%      4      -    1.6 MiB  1

5 of 24 partition replicas move (21%), about 2.0 MiB; this takes about 1s at the nodes' expected rate.
warning: n5 is declared dead: what only its disk has is lost, and it can never come back under its id
warning: n2 does not answer: once the change is chosen it waits for n2, until it is back or `starling cluster remove n2` is committed
note: n3 is the only member in zone z3 and gets a copy of every key
next: `starling cluster commit` applies the plan, `starling cluster unstage` discards it; it is staged on n1
";
        assert_eq!(report().text(), expected);
    }

    #[test]
    fn a_plan_that_leaves_fewer_than_three_zones_names_the_zone_with_a_majority() {
        let after = next_layout(|members| members[2].zone = members[0].zone.clone());
        let changes = vec![Change::Weigh { name: "n3".parse().unwrap(), weight: 1 }];
        let text = planned(changes, after, 9, &[1, 2, 3, 4, 5].map(|number| moves(number, true))).text();
        assert!(text.contains("warning: zone z1 holds a majority of the primaries of "), "{text}");
    }

    #[test]
    fn removing_a_node_that_has_left_warns_as_well() {
        let changes = vec![Change::Remove("n9".parse().unwrap())];
        let text = planned(changes, next_layout(|_| {}), 9, &[1, 2, 3, 4, 5].map(|number| moves(number, false))).text();
        assert!(text.contains("warning: n9 is declared dead: what only its disk has is lost"), "{text}");
    }

    #[test]
    fn a_plan_that_no_majority_can_choose_names_the_way_out_for_copies() {
        let excluded = |number| {
            let (peer, answer) = moves(number, true);
            let status = status(number, NodeStanding::Excluded("this directory is an old copy".to_owned()));
            (peer, answer.map(|moves| NodeMoves { status, ..moves }))
        };
        let changes = vec![Change::Remove("n5".parse().unwrap())];
        let peers = [moves(1, true), moves(2, true), excluded(3), excluded(4), moves(5, false)];
        let text = planned(changes, next_layout(|members| drop(members.pop())), 5, &peers).text();
        let warning = "warning: 2 of 5 members answer and serve: a change needs a majority of all members";
        assert!(text.contains(warning), "{text}");
        assert!(text.contains("`starling cluster restore-copies`") && text.contains("`--without`"), "{text}");
    }

    #[test]
    fn a_commit_names_the_next_step() {
        let report = chosen();
        let expected = "\
layout 2 is chosen: n6 joins, n5 leaves
next: data moves in the background: `starling cluster transfers --watch` shows the progress
";
        assert_eq!(report.text(), expected);
        let report = CommitReport { settled: true, took_ms: 65_000, ..report };
        let text = report.text();
        assert!(text.ends_with("\nit is in effect after 1m 5s\nthe nodes that left can be stopped\n"), "{text}");
    }
}
