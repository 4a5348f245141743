//! The result of `node verify`.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::SilentNode;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::{NamedBucket, describe_type_field};
use starling_admin::units::{count, size};
use starling_core::name::BucketType;
use starling_proto::control::{Flaw, FlawKind, VerifiedPage};

use crate::output::{Page, Report, Table, Tone};
use crate::report::show_silent;

#[derive(Serialize, JsonSchema)]
pub struct NodeVerifyReport {
    /// Every node could be checked, and no flaw was found. Otherwise the exit code is 1.
    pub flawless: bool,
    /// The nodes that answered.
    nodes: Vec<VerifiedNode>,
    /// The nodes that could not be checked.
    silent: Vec<SilentNode>,
}

#[derive(Serialize, JsonSchema)]
struct VerifiedNode {
    node: String,
    /// The number of partitions that were checked.
    partitions: usize,
    /// The number of records that were checked.
    records: u64,
    /// Their size.
    bytes: u64,
    /// What is wrong with the data.
    flaws: Vec<FoundFlaw>,
}

#[derive(Serialize, JsonSchema)]
struct FoundFlaw {
    /// The partition with the flaw.
    partition: u16,
    /// The bucket, if it is known.
    bucket: Option<String>,
    #[schemars(with = "Option<String>", description = describe_type_field())]
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket_type: Option<BucketType>,
    /// The key, if it is known.
    key: Option<Blob>,
    /// `unreadable`: the record cannot be read. `wrong_leaf`: the hash tree has another hash for the record.
    /// `leaf_without_record`: the hash tree has a hash without a record. `wrong_sum`: a sum in the hash tree does not match its
    /// leaves. `misplaced`: the record has an invalid key.
    flaw: &'static str,
    /// Why the record is unreadable.
    reason: Option<String>,
    #[serde(skip)]
    description: &'static str,
}

impl NodeVerifyReport {
    pub fn new(answers: Vec<(String, VerifiedPage)>, silent: Vec<SilentNode>) -> NodeVerifyReport {
        let nodes = answers.into_iter().map(|(node, VerifiedPage { partitions, records, bytes, flaws, .. })| {
            VerifiedNode { node, partitions, records, bytes, flaws: flaws.into_iter().map(FoundFlaw::new).collect() }
        });
        let nodes: Vec<VerifiedNode> = nodes.collect();
        let flawless = silent.is_empty() && nodes.iter().all(|node| node.flaws.is_empty());
        NodeVerifyReport { flawless, nodes, silent }
    }
}

impl FoundFlaw {
    fn new(Flaw { partition, key, kind }: Flaw) -> FoundFlaw {
        let (flaw, description, reason) = match kind {
            FlawKind::Unreadable(reason) => ("unreadable", "the record cannot be read", Some(reason)),
            FlawKind::WrongLeaf => ("wrong_leaf", "the hash tree has another hash for this record", None),
            FlawKind::LeafWithoutRecord => ("leaf_without_record", "the hash tree has a hash without a record", None),
            FlawKind::WrongSum => ("wrong_sum", "a sum in the hash tree does not match its leaves", None),
            FlawKind::Misplaced => ("misplaced", "a record has an invalid key", None),
        };
        let bucket_type = key.as_ref().and_then(|key| key.bucket().explicit_type());
        let (bucket, key) = key.map(|key| (key.bucket().to_string(), Blob(key.key().clone()))).unzip();
        FoundFlaw { partition: partition.0, bucket, bucket_type, key, flaw, reason, description }
    }

    fn describe(&self) -> String {
        let bucket = self.bucket.clone().map(|name| NamedBucket { name, bucket_type: self.bucket_type });
        let key = bucket.zip(self.key.as_ref());
        let key = key.map(|(bucket, key)| format!("{bucket} {}: ", key.shell_word())).unwrap_or_default();
        let reason = self.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
        format!("partition {}: {key}{}{reason}", self.partition, self.description)
    }
}

impl Report for NodeVerifyReport {
    fn show(&self, page: &mut Page) {
        Table::of(&self.nodes)
            .left("node", |node| Tone::Strong.cell(&node.node))
            .right("partitions", |node| count(node.partitions))
            .right("records", |node| count(node.records))
            .right("bytes", |node| size(node.bytes))
            .right("flaws", |node| match node.flaws.len() {
                0 => Tone::Good.cell(0),
                flaws => Tone::Bad.cell(count(flaws)),
            })
            .show(page);
        for VerifiedNode { node, flaws, .. } in &self.nodes {
            for flaw in flaws {
                page.labelled("flaw:", Tone::Bad, format!("{node}, {}", flaw.describe()));
            }
        }
        show_silent(&self.silent, page);
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::name::ObjectKey;
    use starling_core::token::Partition;

    use super::*;

    pub fn verified() -> NodeVerifyReport {
        let key = ObjectKey::new("carts".parse().unwrap(), "alice").unwrap();
        let flaw = |key: Option<&ObjectKey>, kind| Flaw { partition: Partition(4), key: key.cloned(), kind };
        let flaws = vec![flaw(Some(&key), FlawKind::WrongLeaf), flaw(None, FlawKind::WrongSum)];
        let page = VerifiedPage { next: None, partitions: 8, records: 1234, bytes: 3 << 20, flaws };
        NodeVerifyReport::new(vec![("n1".to_owned(), page)], Vec::new())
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
