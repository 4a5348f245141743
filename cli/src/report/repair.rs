//! The results of `repair` and of `node verify`.

use serde::{Serialize, Serializer};
use serde_json::json;
use starling_admin::blob::Blob;
use starling_admin::names::Names;
use starling_admin::units::{count, plural, size};
use starling_admin::{SilentNode, list};
use starling_proto::control::{Flaw, FlawKind, RepairProgress, VerifiedPage};

use crate::output::{Page, Table, Tone};
use crate::report::{Report, show_silent};

#[derive(Serialize)]
pub struct RepairReport {
    /// No node compares any more.
    pub over: bool,
    /// Every partition was compared with every peer.
    pub complete: bool,
    compared: u64,
    comparisons: u64,
    differences: u64,
    nodes: Vec<NodeRepair>,
    silent: Vec<SilentNode>,
}

#[derive(Default, Serialize)]
struct NodeRepair {
    node: String,
    compared: u64,
    comparisons: u64,
    differences: u64,
    /// Peers with which it could not compare everything; the node itself if its progress is not known any more.
    failed: Vec<SilentNode>,
}

impl RepairReport {
    /// `answers`: the progress of each node, or why it is not known any more.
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

pub struct VerifyReport {
    pub nodes: Vec<(String, VerifiedPage)>,
    pub silent: Vec<SilentNode>,
}

impl VerifyReport {
    pub fn is_flawless(&self) -> bool {
        self.silent.is_empty() && self.nodes.iter().all(|(_, verified)| verified.flaws.is_empty())
    }
}

impl Serialize for VerifyReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let flaw = |flaw: &Flaw| {
            let (name, _, reason) = explained(&flaw.kind);
            json!({
                "partition": flaw.partition.0,
                "bucket": flaw.key.as_ref().map(|key| key.bucket()),
                "key": flaw.key.as_ref().map(|key| Blob(key.key().clone())),
                "flaw": name,
                "reason": reason,
            })
        };
        let node = |(node, verified): &(String, VerifiedPage)| {
            json!({
                "node": node,
                "partitions": verified.partitions,
                "records": verified.records,
                "bytes": verified.bytes,
                "flaws": list(&verified.flaws, flaw),
            })
        };
        json!({ "flawless": self.is_flawless(), "nodes": list(&self.nodes, node), "silent": self.silent })
            .serialize(serializer)
    }
}

impl Report for VerifyReport {
    fn show(&self, page: &mut Page) {
        Table::of(&self.nodes)
            .left("node", |(node, _)| Tone::Strong.cell(node))
            .right("partitions", |(_, verified)| count(verified.partitions))
            .right("records", |(_, verified)| count(verified.records))
            .right("bytes", |(_, verified)| size(verified.bytes))
            .right("flaws", |(_, verified)| match verified.flaws.len() {
                0 => Tone::Good.cell(0),
                flaws => Tone::Bad.cell(count(flaws)),
            })
            .show(page);
        for (node, verified) in &self.nodes {
            for flaw in &verified.flaws {
                page.labelled("flaw:", Tone::Bad, format!("{node}, {}", describe(flaw)));
            }
        }
        show_silent(&self.silent, page);
    }
}

fn describe(flaw: &Flaw) -> String {
    let (_, what, reason) = explained(&flaw.kind);
    let key = flaw.key.as_ref().map(|key| format!("{} {}: ", key.bucket(), Blob(key.key().clone()).shell_word()));
    let reason = reason.map(|reason| format!(" ({reason})")).unwrap_or_default();
    format!("partition {}: {}{what}{reason}", flaw.partition.0, key.unwrap_or_default())
}

/// The name in JSON, the description, and the reason if there is one.
fn explained(kind: &FlawKind) -> (&'static str, &'static str, Option<&String>) {
    match kind {
        FlawKind::Unreadable(reason) => ("unreadable", "the record cannot be read", Some(reason)),
        FlawKind::WrongLeaf => ("wrong_leaf", "the hash tree has another hash for this record", None),
        FlawKind::LeafWithoutRecord => ("leaf_without_record", "the hash tree has a hash without a record", None),
        FlawKind::WrongSum => ("wrong_sum", "a sum in the hash tree does not match its leaves", None),
        FlawKind::Misplaced => ("misplaced", "a record has an invalid key", None),
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::ids::NodeId;
    use starling_core::name::ObjectKey;
    use starling_core::token::Partition;

    use super::*;
    use crate::report::explain::tests::names;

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

    pub fn verified() -> VerifyReport {
        let key = ObjectKey::new("carts".parse().unwrap(), "alice").unwrap();
        let flaw = |key: Option<&ObjectKey>, kind| Flaw { partition: Partition(4), key: key.cloned(), kind };
        let flaws = vec![flaw(Some(&key), FlawKind::WrongLeaf), flaw(None, FlawKind::WrongSum)];
        let page = VerifiedPage { next: None, partitions: 8, records: 1234, bytes: 3 << 20, flaws };
        VerifyReport { nodes: vec![("n1".to_owned(), page)], silent: Vec::new() }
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

    #[test]
    fn every_flaw_is_listed() {
        let expected = "\
node  partitions  records    bytes  flaws
n1             8    1,234  3.0 MiB      2
flaw: n1, partition 4: carts alice: the hash tree has another hash for this record
flaw: n1, partition 4: a sum in the hash tree does not match its leaves
";
        assert_eq!(verified().text(), expected);
    }
}
