//! The results of `transact` and `snapshot`.

use schemars::JsonSchema;
use serde::Serialize;
use starling_admin::blob::Blob;
use starling_admin::bucket_names::NamedBucket;
use starling_admin::units::plural;

use crate::output::{Page, Report, Tone};
use crate::report::get::{GetReport, Sibling};

/// The transaction has committed. Any other outcome is a failure.
#[derive(Serialize, JsonSchema)]
pub struct CommitReport {
    /// The number of actions.
    pub actions: usize,
    /// An earlier attempt with this request id or name had already committed.
    pub repeated: bool,
    /// The id of the request, for `--request`.
    pub request: String,
}

/// The exit code is 0 even if keys are missing.
#[derive(Serialize, JsonSchema)]
pub struct SnapshotReport {
    /// In the order of the arguments. A missing key has a context too.
    pub results: Vec<SnapshotEntry>,
}

#[derive(Serialize, JsonSchema)]
pub struct SnapshotEntry {
    #[serde(flatten)]
    bucket: NamedBucket,
    key: Blob,
    /// The key has a value. A snapshot cannot tell a deleted key from a key that was never written.
    found: bool,
    /// The value, if the key has one.
    siblings: Vec<Sibling>,
    /// For `transact --if-context`.
    context: Option<String>,
    /// The `host:port` of the node that served the request.
    via: String,
}

impl From<GetReport> for SnapshotEntry {
    fn from(GetReport { bucket, key, found, siblings, context, via, .. }: GetReport) -> SnapshotEntry {
        SnapshotEntry { bucket, key, found, siblings, context, via }
    }
}

impl Report for CommitReport {
    fn show(&self, page: &mut Page) {
        let when = if self.repeated { " in an earlier attempt" } else { "" };
        page.line(format!("committed {}{when}", plural(self.actions, "action")));
    }
}

/// Tabs separate the fields, as in a range. A script could mistake the placeholder of a missing key for a value, so the
/// placeholder has a field of its own.
impl Report for SnapshotReport {
    fn show(&self, page: &mut Page) {
        for SnapshotEntry { bucket, key, siblings, .. } in &self.results {
            let mut fields = vec![Blob::of_text(&bucket.name).line(), key.line()];
            fields.extend(siblings.iter().map(|sibling| sibling.value.line()));
            if siblings.is_empty() {
                fields.extend([String::new(), page.paint("(not found)", Tone::Faint)]);
            }
            page.line(fields.join("\t"));
        }
    }
}

#[cfg(test)]
pub mod tests {
    use starling_core::ids::RequestId;
    use starling_core::name::BucketType;

    use super::*;
    use crate::output::Terminal;
    use crate::report::get::tests::report;

    pub fn committed() -> CommitReport {
        CommitReport { actions: 3, repeated: false, request: RequestId(7).to_string() }
    }

    pub fn snapshot() -> SnapshotReport {
        let missing = GetReport { key: Blob("bob".into()), ..report(&[]) };
        let mut results = vec![SnapshotEntry::from(report(&["figs\ntea"])), missing.into()];
        results.iter_mut().for_each(|result| result.bucket.bucket_type = Some(BucketType::Strict));
        SnapshotReport { results }
    }

    #[test]
    fn a_snapshot_has_one_line_for_each_key() {
        assert_eq!(snapshot().text(), "carts\talice\tfigs\\ntea\ncarts\tbob\t\t(not found)\n");
        assert!(snapshot().human(Terminal::coloured(80)).contains("(not found)"));
    }
}
