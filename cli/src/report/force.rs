//! The removal of members by force.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::Serialize;
use starling_core::ids::ClusterId;
use starling_core::name::NodeName;
use starling_proto::control::Plan;

use crate::output::{Page, Report, Tone};
use crate::report::impact::{Fate, Impact, lost_partitions};
use crate::report::plan::show_effect;

/// Without `--cluster`, the command prints the consequences, and fails with the kind `refused`, because nothing was done.
#[derive(Serialize, JsonSchema)]
pub struct ForcePlanReport {
    /// The id to confirm with `--cluster`.
    cluster: String,
    /// The members that would be removed.
    gives_up: Vec<String>,
    /// The members that would remain.
    left: Vec<String>,
    /// The number of all partitions.
    partitions: u32,
    /// The partitions without a copy on a remaining member.
    lost_partitions: u32,
    /// The partition replicas that have to be copied.
    moves: u32,
    /// The estimated size of these replicas, as in a plan.
    bytes: Option<u64>,
    /// Warnings to read before confirming.
    warnings: Vec<String>,
    #[serde(skip)]
    impact: Impact,
}

/// With `--cluster`, the command prints the result. If not all remaining members agree in time, it fails with the kind
/// `incomplete`. The removal may still happen, and the same command continues it. After it has succeeded, the same
/// command, with `cluster_before` as `--cluster`, prints the same result again.
#[derive(Serialize, JsonSchema)]
pub struct ForceReport {
    /// The version of the layout without the removed members.
    pub version: u64,
    /// The new id of the cluster.
    pub cluster: String,
    /// Its previous id.
    pub cluster_before: String,
    /// The removed members.
    #[schemars(with = "Vec<String>")]
    pub gave_up: BTreeSet<NodeName>,
    /// With `--wait`: the layout is in effect everywhere, and the members that left hold no data any more.
    pub settled: bool,
    /// With `--wait`: the time until the layout was in effect.
    pub took_ms: u64,
}

impl ForcePlanReport {
    pub fn new(cluster: ClusterId, plan: Plan, mut impact: Impact) -> ForcePlanReport {
        impact.warnings.push(
            "if one of them comes back it is refused; if they go on somewhere out of reach, they are another cluster, and \
             what is written there does not come here"
                .to_owned(),
        );
        let members = |fate| {
            let members = impact.members.iter().filter(|member| member.change == fate);
            members.map(|member| member.node.to_string()).collect::<Vec<_>>()
        };
        ForcePlanReport {
            cluster: cluster.to_string(),
            gives_up: members(Fate::Removed),
            left: members(Fate::Stays),
            partitions: plan.before.partitions().get(),
            lost_partitions: lost_partitions(&plan.before, &plan.dead, plan.before.replicas()),
            moves: impact.moves,
            bytes: impact.bytes,
            warnings: impact.warnings.clone(),
            impact,
        }
    }
}

impl Report for ForcePlanReport {
    fn show(&self, page: &mut Page) {
        let (removed, stay) = (self.gives_up.join(", "), self.left.join(", "));
        page.prose(format!("cluster {} would lose {removed} for good, and continue with {stay}", self.cluster));
        page.blank();
        self.impact.show(page);
        self.warnings.iter().for_each(|warning| page.labelled("warning:", Tone::Bad, warning));
    }
}

impl Report for ForceReport {
    fn show(&self, page: &mut Page) {
        let ForceReport { cluster, cluster_before, version, .. } = self;
        let removed = self.gave_up.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ");
        page.prose(format!(
            "{removed} removed: cluster {cluster_before} continues as {cluster}, with layout {version}"
        ));
        show_effect(self.settled, self.took_ms, page);
    }
}

#[cfg(test)]
pub mod tests {
    use crate::examples::layout;
    use starling_core::ids::NodeId;

    use super::*;
    use crate::report::plan::tests::moves;
    use crate::report::tests::next_layout;

    /// The plan for removing n3 to n5 from five members.
    pub fn plan() -> ForcePlanReport {
        let after = next_layout(|members| members.truncate(2));
        let plan = Plan { changes: Vec::new(), before: layout(), after, dead: [3, 4, 5].map(NodeId).into() };
        let impact = Impact::of(&plan, &[1, 2, 3, 4, 5].map(|number| moves(number, number < 3)));
        ForcePlanReport::new(ClusterId(0xc1), plan, impact)
    }

    pub fn done() -> ForceReport {
        ForceReport {
            version: 2,
            cluster: ClusterId(0xc2).to_string(),
            cluster_before: ClusterId(0xc1).to_string(),
            gave_up: ["n3", "n4", "n5"].map(|name| name.parse().unwrap()).into(),
            settled: false,
            took_ms: 30,
        }
    }

    #[test]
    fn a_removal_by_force_warns_of_every_loss() {
        let expected = "\
cluster 00000000000000c1 would lose n3, n4, n5 for good, and continue with n1, n2

node           zone  share            gains  gives  receives
n1             z1    16.7%  →  50.0%      4      -   1.6 MiB
n2             z2    16.7%  →  50.0%      4      -   1.6 MiB
n3    removed  z3    33.3%  →   0.0%      -      8         -
n4    removed  z1    16.7%  →   0.0%      -      4         -
n5    removed  z2    16.7%  →   0.0%      -      4         -

8 of 16 partition replicas move (50%), about 3.2 MiB; this takes about 1s at the nodes' expected rate.
warning: no remaining member has a copy of 2 partitions: their data is lost
warning: n3 is declared dead: what only its disk has is lost, and it can never come back under its id
warning: n4 is declared dead: what only its disk has is lost, and it can never come back under its id
warning: n5 is declared dead: what only its disk has is lost, and it can never come back under its id
warning: 2 members are fewer than the 3 replicas that the cluster keeps: there are as many copies as members
warning: if one of them comes back it is refused; if they go on somewhere out of reach, they are another cluster, \
                        and what is written there does not come here
";
        assert_eq!(plan().text(), expected);
    }

    #[test]
    fn the_old_and_the_new_cluster_id_are_shown() {
        let expected = "\
n3, n4, n5 removed: cluster 00000000000000c1 continues as 00000000000000c2, with layout 2
next: data moves in the background: `starling cluster transfers --watch` shows the progress
";
        assert_eq!(done().text(), expected);
        let settled = ForceReport { settled: true, took_ms: 65_000, ..done() };
        assert!(settled.text().ends_with("it is in effect after 1m 5s\n"));
    }
}
