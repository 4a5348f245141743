//! The results of `index create`, `index list` and `index drop`.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::plural;
use starling_client::index::{Index, Source};
use starling_core::name::BucketName;

use crate::output::{Page, Report, Table, Tone};

#[derive(Debug, Serialize, JsonSchema)]
pub struct CreatedIndexReport {
    #[serde(flatten)]
    pub index: IndexReport,
    /// `false` if the same index existed already.
    pub changed: bool,
    /// The values that are not JSON, lack a field, or exceed a limit. `null` with `--no-wait`, without the permissions for a
    /// query, or if the count has failed.
    pub left_out: Option<LeftOut>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct LeftOut {
    /// The number of keys with such a value, up to 10,000.
    pub keys: u64,
    /// The count has stopped at its limit, or unreachable members may have further keys.
    pub or_more: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct IndexesReport {
    /// Sorted by bucket type, bucket and name.
    pub indexes: Vec<IndexReport>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct DroppedIndexReport {
    #[serde(flatten)]
    pub bucket: NamedBucket,
    /// The name of the index.
    pub name: String,
    /// `false` if the index did not exist. The exit code is still 0.
    pub changed: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct IndexReport {
    #[serde(flatten)]
    bucket: NamedBucket,
    /// The name of the index.
    name: String,
    /// The paths of the fields. Empty for the index `riak`.
    fields: Vec<String>,
    /// Enough running nodes have built the index for a query.
    ready: bool,
    /// The index is ready, and no running node is still making progress with its build.
    built: bool,
    /// The mean progress of the running nodes, from 0 to 100.
    percent: u8,
    /// The build on each member.
    nodes: Vec<NodeBuild>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct NodeBuild {
    node: String,
    /// From 0 to 100; `null` if the node has not answered.
    percent: Option<u8>,
    /// The records that the build has read; `null` if the node has not answered.
    records: Option<u64>,
    /// Why the last step of the build has failed, or `null`. The node keeps trying.
    problem: Option<String>,
}

impl IndexReport {
    pub fn of(bucket: &BucketName, index: &Index) -> IndexReport {
        let nodes = index.status().builds.iter().map(|(node, build)| NodeBuild {
            node: node.to_string(),
            percent: build.as_ref().map(|build| build.percent),
            records: build.as_ref().map(|build| build.records),
            problem: build.as_ref().and_then(|build| build.problem.clone()),
        });
        IndexReport {
            bucket: NamedBucket::of(bucket),
            name: index.name().to_owned(),
            fields: index.source().fields().iter().map(ToString::to_string).collect(),
            ready: index.is_ready(),
            built: index.is_built(),
            percent: index.percent(),
            nodes: nodes.collect(),
        }
    }

    /// A sentence for each node that is down or has a problem.
    pub fn obstacles(&self) -> impl Iterator<Item = String> {
        self.nodes.iter().filter_map(NodeBuild::obstacle)
    }

    fn state(&self) -> String {
        match (self.ready, self.percent) {
            (true, _) => "ready".to_owned(),
            (false, 100) => "waiting for nodes".to_owned(),
            (false, percent) => format!("building ({percent} %)"),
        }
    }

    fn source(&self) -> String {
        if self.fields.is_empty() { Source::Riak.to_string() } else { Blob::of_text(&self.fields.join(", ")).line() }
    }

    fn left_out_command(&self) -> String {
        let of_type = self.bucket.bucket_type.map(|of| format!(" --type {of}")).unwrap_or_default();
        let bucket = Blob(self.bucket.name.clone().into()).shell_word();
        format!("starling query {bucket} {}{of_type} --left-out", self.name)
    }
}

impl NodeBuild {
    fn obstacle(&self) -> Option<String> {
        match self.percent {
            None => Some(format!("{} does not answer", self.node)),
            Some(percent) => Some(format!("{} is stuck at {percent} %: {}", self.node, self.problem.as_ref()?)),
        }
    }

    /// None if the node has built the index.
    fn remark(&self) -> Option<String> {
        let unfinished = self.percent.filter(|percent| *percent < 100);
        self.obstacle().or(unfinished.map(|percent| format!("{} is at {percent} %", self.node)))
    }
}

impl Report for CreatedIndexReport {
    fn show(&self, page: &mut Page) {
        let (index, done) = (&self.index, if self.changed { "was created" } else { "exists already" });
        page.line(format!("index {} of {} {done}, and is {}", index.name, index.bucket, index.state()));
        for obstacle in index.obstacles() {
            page.labelled("note:", Tone::Warn, format!("{obstacle}; the node builds the index as soon as it can"));
        }
        match self.left_out {
            None if !index.built => page.next("`starling index list` shows the progress"),
            None | Some(LeftOut { keys: 0, or_more: true }) => {}
            Some(LeftOut { keys: 0, or_more: false }) => page.line("no value is left out"),
            Some(LeftOut { keys, or_more }) => {
                let (values, more) = (plural(keys, "value"), if or_more { " or more" } else { "" });
                page.prose(format!(
                    "left out {values}{more}: such values are not JSON, lack a field, or exceed a limit"
                ));
                page.next(format!("`{}` lists them", index.left_out_command()));
            }
        }
    }
}

impl Report for IndexesReport {
    fn show(&self, page: &mut Page) {
        if self.indexes.is_empty() {
            return page.line("no indexes");
        }
        Table::of(&self.indexes)
            .left("bucket", |index| index.bucket.to_string())
            .left("index", |index| index.name.clone())
            .left("fields", IndexReport::source)
            .left("state", |index| Tone::Warn.when(!index.ready).cell(index.state()))
            .left("nodes", |index| Vec::from_iter(index.nodes.iter().filter_map(NodeBuild::remark)).join("; "))
            .show(page);
    }
}

impl Report for DroppedIndexReport {
    fn show(&self, page: &mut Page) {
        let done = if self.changed { "was dropped" } else { "does not exist" };
        page.line(format!("index {} of {} {done}", self.name, self.bucket));
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    fn build(node: &str, percent: Option<u8>, problem: Option<&str>) -> NodeBuild {
        NodeBuild {
            node: node.to_owned(),
            percent,
            records: percent.map(|_| 5000),
            problem: problem.map(str::to_owned),
        }
    }

    fn index() -> IndexReport {
        let (bucket, name, fields) = (NamedBucket::plain("users"), "by-email".to_owned(), vec!["email".to_owned()]);
        let nodes = vec![build("n1", Some(100), None)];
        IndexReport { bucket, name, fields, ready: true, built: true, percent: 100, nodes }
    }

    pub fn created() -> CreatedIndexReport {
        CreatedIndexReport { index: index(), changed: true, left_out: Some(LeftOut { keys: 2, or_more: false }) }
    }

    pub fn listed() -> IndexesReport {
        IndexesReport { indexes: vec![index()] }
    }

    pub fn dropped() -> DroppedIndexReport {
        DroppedIndexReport { bucket: index().bucket, name: index().name, changed: true }
    }

    #[test]
    fn nodes_that_are_down_or_have_a_problem_are_named() {
        let mut report = created();
        report.index.nodes.extend([build("n2", None, None), build("n3", Some(40), Some("the disk is full"))]);
        for text in [report.text(), IndexesReport { indexes: vec![report.index] }.text()] {
            assert!(text.contains("n2 does not answer") && !text.contains("n1"), "{text}");
            assert!(text.contains("n3 is stuck at 40 %: the disk is full"), "{text}");
        }
    }

    #[test]
    fn an_inexact_count_is_not_shown_as_exact() {
        let text = |keys| CreatedIndexReport { left_out: Some(LeftOut { keys, or_more: true }), ..created() }.text();
        assert!(text(10_000).contains("left out 10,000 values or more"));
        assert!(!text(0).contains("left out"));
    }
}
