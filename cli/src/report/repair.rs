//! The result of `repair`.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::SilentNode;
use starling_admin::names::Names;
use starling_admin::units::{count, plural};
use starling_proto::control::RepairProgress;

use crate::output::{Page, Report, Table, Tone};
use crate::report::show_silent;

#[derive(Serialize, JsonSchema)]
pub struct RepairReport {
    /// The repair has ended on all nodes. Without `--wait`, it may have only just begun.
    pub over: bool,
    /// All comparisons succeeded. If not, the exit code with `--wait` is 1.
    pub complete: bool,
    /// The comparisons that are done.
    compared: u64,
    /// All comparisons. Each compares one partition between two of its primaries.
    comparisons: u64,
    /// The keys that differed, and were repaired.
    differences: u64,
    /// The members that compare. Of two members that share a partition, only one compares it.
    nodes: Vec<NodeRepair>,
    /// The nodes that could not be asked.
    silent: Vec<SilentNode>,
}

#[derive(Default, Serialize, JsonSchema)]
struct NodeRepair {
    node: String,
    /// The comparisons that this node has done.
    compared: u64,
    /// All comparisons of this node.
    comparisons: u64,
    /// The keys that this node has repaired.
    differences: u64,
    /// The peers with which a comparison failed. The node itself is listed if its progress is not known any more.
    failed: Vec<SilentNode>,
}

impl RepairReport {
    /// `answers` has the progress of each node, or the reason why it is not known any more.
    pub fn new(
        answers: Vec<(String, Result<RepairProgress, String>)>,
        silent: Vec<SilentNode>,
        names: &Names,
    ) -> RepairReport {
        let over = answers.iter().flat_map(|(_, answer)| answer).all(|progress| progress.is_over);
        let nodes = answers.into_iter().map(|(node, answer)| NodeRepair::new(node, answer, names));
        let nodes: Vec<NodeRepair> = nodes.collect();
        let is_complete = |it: &NodeRepair| it.failed.is_empty() && it.compared == it.comparisons;
        let sum = |of: fn(&NodeRepair) -> u64| nodes.iter().map(of).sum();
        RepairReport {
            over,
            complete: silent.is_empty() && nodes.iter().all(is_complete),
            compared: sum(|it| it.compared),
            comparisons: sum(|it| it.comparisons),
            differences: sum(|it| it.differences),
            nodes,
            silent,
        }
    }

    pub fn progress(&self) -> String {
        let (done, all) = (count(self.compared), plural(self.comparisons, "comparison"));
        format!("{done} of {all} done, {} found", plural(self.differences, "difference"))
    }
}

impl NodeRepair {
    fn new(node: String, answer: Result<RepairProgress, String>, names: &Names) -> NodeRepair {
        match answer {
            Ok(RepairProgress { compared, all: comparisons, differences, failed, .. }) => {
                let failed = failed.into_iter().map(|(peer, reason)| SilentNode { node: names.node(peer), reason });
                NodeRepair { node, compared, comparisons, differences, failed: failed.collect() }
            }
            Err(reason) => {
                let failed = vec![SilentNode { node: node.clone(), reason }];
                NodeRepair { node, failed, ..NodeRepair::default() }
            }
        }
    }

    /// Whether the node has reported its progress.
    fn is_known(&self) -> bool {
        self.comparisons > 0 || self.failed.is_empty()
    }
}

impl Report for RepairReport {
    fn show(&self, page: &mut Page) {
        Table::of(&self.nodes)
            .left("node", |it| Tone::Strong.cell(&it.node))
            .right("comparisons", |it| {
                it.is_known().then(|| format!("{} of {}", count(it.compared), count(it.comparisons)))
            })
            .right("differences", |it| it.is_known().then(|| count(it.differences)))
            .show(page);
        for NodeRepair { node, failed, .. } in &self.nodes {
            for SilentNode { node: peer, reason } in failed {
                let text = format!("{node} could not compare everything with {peer}: {reason}");
                page.labelled("failed:", Tone::Bad, text);
            }
        }
        show_silent(&self.silent, page);
        match (self.over, self.complete, self.differences) {
            (true, true, 0) => page.line("the replicas are equal"),
            (true, true, _) => page.line("the replicas are equal now: all differences were repaired"),
            (true, false, _) => {}
            (false, ..) => page.next("it continues in the background; --wait waits for the end"),
        }
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::ids::NodeId;

    use super::*;
    use crate::output::explain::tests::names;

    pub fn repaired() -> RepairReport {
        let with = |failed: Option<u64>| RepairProgress {
            compared: if failed.is_some() { 3 } else { 8 },
            all: 8,
            differences: 2,
            failed: failed.map(|peer| (NodeId(peer), "could not be reached".to_owned())).into_iter().collect(),
            is_over: true,
        };
        let nodes = vec![("n1".to_owned(), Ok(with(None))), ("n2".to_owned(), Ok(with(Some(3))))];
        let silent = vec![SilentNode { node: "n3".to_owned(), reason: "did not answer".to_owned() }];
        RepairReport::new(nodes, silent, &names())
    }

    #[test]
    fn a_repair_shows_the_progress_and_the_failures_of_each_node() {
        let expected = "\
node  comparisons  differences
n1         8 of 8            2
n2         3 of 8            2
failed: n2 could not compare everything with n3: could not be reached
n3: did not answer
";
        assert_eq!(repaired().text(), expected);
        assert_eq!(repaired().progress(), "11 of 16 comparisons done, 4 differences found");
    }
}
