//! The result of `node verify`.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::SilentNode;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::{NamedBucket, describe_type_field};
use starling_admin::units::{count, size};
use starling_core::name::BucketType;
use starling_proto::control::{Flaw, FlawKind, FlawedIndex, VerifiedIndexes, VerifiedPage};

use crate::output::{Page, Report, Table, Tone};
use crate::report::show_silent;

const RECORD_CURE: &str = "see \"A flawed record\" in docs/guide/recovery.md";
const INDEX_CURE: &str = "drop each flawed index and create it again (`starling index drop`, `starling index create`)";

/// The sums of all pages of one node.
pub struct NodeCheck {
    pub records: VerifiedPage,
    pub indexes: Option<VerifiedIndexes>,
}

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
    /// The number of entries of secondary indexes that were checked. Null if the node's release has no indexes, or if damage
    /// has stopped the check.
    index_entries: Option<u64>,
    /// The secondary indexes that do not match the records. Drop them, and create them again.
    flawed_indexes: Vec<IndexFlaws>,
}

#[derive(Serialize, JsonSchema)]
struct IndexFlaws {
    #[serde(flatten)]
    bucket: NamedBucket,
    /// The name of the index.
    index: String,
    /// The number of records that lack an entry. Queries can miss their keys.
    missing: u64,
    /// The number of entries that match no record.
    stale: u64,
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
    /// leaves. `misplaced`: the record has an invalid key. The outline of an ordered record counts as a part of its leaf.
    flaw: &'static str,
    /// Why the record is unreadable.
    reason: Option<String>,
    #[serde(skip)]
    description: &'static str,
}

impl NodeVerifyReport {
    pub fn new(answers: Vec<(String, NodeCheck)>, silent: Vec<SilentNode>) -> NodeVerifyReport {
        let nodes: Vec<VerifiedNode> = answers.into_iter().map(VerifiedNode::new).collect();
        let flawless = silent.is_empty() && nodes.iter().all(|node| node.flaw_count() == 0);
        NodeVerifyReport { flawless, nodes, silent }
    }
}

impl VerifiedNode {
    fn new((node, NodeCheck { records, indexes }): (String, NodeCheck)) -> VerifiedNode {
        let VerifiedPage { partitions, records, bytes, flaws, .. } = records;
        VerifiedNode {
            node,
            partitions,
            records,
            bytes,
            flaws: flaws.into_iter().map(FoundFlaw::new).collect(),
            index_entries: indexes.as_ref().map(|indexes| indexes.entries),
            flawed_indexes: indexes.unwrap_or_default().flawed.into_iter().map(IndexFlaws::new).collect(),
        }
    }

    fn flaw_count(&self) -> usize {
        self.flaws.len() + self.flawed_indexes.len()
    }
}

impl IndexFlaws {
    fn new(FlawedIndex { bucket, name, missing, stale }: FlawedIndex) -> IndexFlaws {
        IndexFlaws { bucket: NamedBucket::of(&bucket), index: name.to_string(), missing, stale }
    }

    fn describe(&self) -> String {
        let (missing, stale) = (count(self.missing), count(self.stale));
        format!(
            "index {} of {}: records that lack an entry: {missing}; stale entries: {stale}",
            self.index, self.bucket
        )
    }
}

impl FoundFlaw {
    fn new(Flaw { partition, key, kind }: Flaw) -> FoundFlaw {
        let has_outline = key.as_ref().is_some_and(|key| key.bucket().properties().has_ranges());
        let (flaw, description, reason) = match kind {
            FlawKind::Unreadable(reason) => ("unreadable", "the record cannot be read", Some(reason)),
            FlawKind::WrongLeaf if has_outline => {
                ("wrong_leaf", "the record's outline or its hash in the hash tree is wrong or missing", None)
            }
            FlawKind::WrongLeaf => ("wrong_leaf", "the hash tree has another hash for this record", None),
            FlawKind::LeafWithoutRecord if has_outline => {
                ("leaf_without_record", "an outline or a hash in the hash tree has no record", None)
            }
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
        let has_entries = self.nodes.iter().any(|node| node.index_entries.is_some_and(|entries| entries > 0));
        Table::of(&self.nodes)
            .left("node", |node| Tone::Strong.cell(&node.node))
            .right("partitions", |node| count(node.partitions))
            .right("records", |node| count(node.records))
            .right("bytes", |node| size(node.bytes))
            .right(
                "index entries",
                |node| if has_entries { node.index_entries.map(count) } else { Some(String::new()) },
            )
            .right("flaws", |node| match node.flaw_count() {
                0 => Tone::Good.cell(0),
                flaws => Tone::Bad.cell(count(flaws)),
            })
            .show(page);
        for VerifiedNode { node, flaws, flawed_indexes, .. } in &self.nodes {
            for flaw in flaws.iter().map(FoundFlaw::describe).chain(flawed_indexes.iter().map(IndexFlaws::describe)) {
                page.labelled("flaw:", Tone::Bad, format!("{node}, {flaw}"));
            }
        }
        if self.nodes.iter().any(|node| !node.flaws.is_empty()) {
            page.next(RECORD_CURE);
        }
        if self.nodes.iter().any(|node| !node.flawed_indexes.is_empty()) {
            page.next(INDEX_CURE);
        }
        show_silent(&self.silent, page);
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::name::{BucketName, ObjectKey};
    use starling_core::token::Partition;

    use super::*;

    pub fn verified() -> NodeVerifyReport {
        let key = ObjectKey::new("carts".parse().unwrap(), "alice").unwrap();
        let flaw = |key: Option<&ObjectKey>, kind| Flaw { partition: Partition(4), key: key.cloned(), kind };
        let flaws = vec![flaw(Some(&key), FlawKind::WrongLeaf), flaw(None, FlawKind::WrongSum)];
        let page = VerifiedPage { next: None, partitions: 8, records: 1234, bytes: 3 << 20, flaws };
        with_flawed_index(page)
    }

    fn with_flawed_index(records: VerifiedPage) -> NodeVerifyReport {
        let (bucket, name) = ("carts".parse().unwrap(), "by-owner".parse().unwrap());
        let found = FlawedIndex { bucket, name, missing: 1, stale: 2 };
        let mut indexes = VerifiedIndexes { next: None, entries: 900, flawed: vec![found.clone()] };
        indexes.add_flaws(found);
        NodeVerifyReport::new(vec![("n1".to_owned(), NodeCheck { records, indexes: Some(indexes) })], Vec::new())
    }

    #[test]
    fn a_flawed_index_alone_fails_the_check() {
        assert!(!with_flawed_index(VerifiedPage::default()).flawless);
    }

    #[test]
    fn a_flaw_of_an_ordered_key_mentions_the_outline() {
        for bucket_type in [BucketType::Ordered, BucketType::OrderedStrict] {
            let key = ObjectKey::new("b".parse::<BucketName>().unwrap().with_type(bucket_type), "g/1").unwrap();
            for kind in [FlawKind::WrongLeaf, FlawKind::LeafWithoutRecord] {
                let text = FoundFlaw::new(Flaw { partition: Partition(4), key: Some(key.clone()), kind }).describe();
                assert!(text.contains("outline"), "{text}");
            }
        }
    }

    #[test]
    fn every_flaw_is_listed() {
        let expected = "\
node  partitions  records    bytes  index entries  flaws
n1             8    1,234  3.0 MiB            900      3
flaw: n1, partition 4: carts alice: the hash tree has another hash for this record
flaw: n1, partition 4: a sum in the hash tree does not match its leaves
flaw: n1, index by-owner of carts: records that lack an entry: 2; stale entries: 4
next: see \"A flawed record\" in docs/guide/recovery.md
next: drop each flawed index and create it again (`starling index drop`, `starling index create`)
";
        assert_eq!(verified().text(), expected);
    }
}
