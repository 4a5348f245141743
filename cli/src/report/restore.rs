//! The restoration of a cluster from copies of its directories.

use schemars::JsonSchema;
use serde::Serialize;

use crate::output::{Page, Report, Tone};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RestoreReport {
    /// The id of the new cluster.
    pub cluster: String,
    /// The id of the copied cluster.
    pub cluster_before: String,
    /// The members that continue with the data of their copies.
    pub members: Vec<String>,
    /// The members that have no copy.
    pub without: Vec<String>,
}

impl Report for RestoreReport {
    fn show(&self, page: &mut Page) {
        let RestoreReport { cluster, cluster_before, members, without } = self;
        page.prose(format!("the copies of cluster {cluster_before} continue as {cluster}: {}", members.join(", ")));
        let next = "they restart, and compare their data with each other before they answer reads: `starling cluster status` \
                    shows them as filling until then";
        page.next(next);
        for name in without {
            page.labelled("note:", Tone::Warn, format!("{name} is removed, and the others take over its partitions"));
        }
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::output::Terminal;

    pub fn report() -> RestoreReport {
        RestoreReport {
            cluster: "00000000000000c2".to_owned(),
            cluster_before: "00000000000000c1".to_owned(),
            members: vec!["n1".to_owned(), "n2".to_owned()],
            without: vec!["n3".to_owned()],
        }
    }

    #[test]
    fn a_member_without_a_copy_is_reported_as_removed() {
        let text = report().human(Terminal::plain());
        assert!(
            text.starts_with("the copies of cluster 00000000000000c1 continue as 00000000000000c2: n1, n2\n"),
            "{text}"
        );
        assert!(text.contains("n3 is removed"), "{text}");
    }
}
