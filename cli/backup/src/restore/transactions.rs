//! Warns that a restore does not free the names of the transactions that it undoes, and that a restore of some keys can
//! split a transaction.

use std::time::Duration;

use futures::TryStreamExt as _;
use starling_core::name::BucketName;
use starling_core::transaction::NAMES_BUCKET;

use super::{Counts, Restore};
use crate::manifest::{Manifest, Whole};

/// After this time, the cluster is assumed to have names.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

const NOTE: &str = "the names of transactions that a restore undoes stay used, for 10 minutes by default: a replay \
                    under the old name answers `repeated` and writes nothing, so replay under a new name";
const TABLES_NOTE: &str = ". For tables, the name is the ClientRequestToken, and a replay succeeds without writing";

impl Restore {
    /// A note for the user if the restore takes only some of the strict keys of a point with transactions.
    pub fn note_on_selection(&self, counts: Counts) -> Option<String> {
        let restored = self.buckets();
        let is_restored = |name: &BucketName| restored.iter().any(|(bucket, _)| *bucket == name);
        let points = self.plan.sources.iter().map(|source| &source.point);
        let with_cut = points.filter(|point| matches!(point.whole, Some(Whole::Cut(_))));
        let strict = Vec::from_iter(with_cut.flat_map(Manifest::names).filter(|name| name.properties().uses_paxos()));
        let has_other_buckets = self.options.buckets.is_some() && !strict.iter().copied().all(is_restored);
        let is_partial = has_other_buckets || !self.options.prefix.is_empty() || counts.kept > 0;
        (is_partial && strict.iter().copied().any(is_restored)).then(|| {
            "a transaction that has also written keys which this restore leaves out is restored only in part".to_owned()
        })
    }

    /// A note for the user if the restore changes or deletes strict keys or items. There is no note if the cluster is
    /// known to store no transaction names.
    pub async fn note_on_transactions(&self, counts: Counts) -> Option<String> {
        // The counts lack the keys that an interrupted run has replaced.
        let may_have_replaced = self.is_resumed()
            && self.options.replaces
            && self.buckets().iter().any(|(bucket, _)| bucket.properties().has_versions());
        if counts.replaced_strict == 0 && !may_have_replaced {
            return None;
        }
        let has_no_transaction_names =
            tokio::time::timeout(SEARCH_TIMEOUT, self.has_no_transaction_names()).await.unwrap_or(false);
        let has_tables = self.buckets().iter().any(|(bucket, _)| bucket.properties().holds_items());
        (!has_no_transaction_names).then(|| [NOTE, if has_tables { TABLES_NOTE } else { "" }].concat())
    }

    /// False after any error. A name is a key without a value, so only a scan with tombstones shows it.
    async fn has_no_transaction_names(&self) -> bool {
        let Ok(names) = self.client.ordered_strict(NAMES_BUCKET) else { return false };
        let mut pages = names.scan().tombstones().limit(1).pages();
        loop {
            match pages.try_next().await {
                Ok(None) => return true,
                Ok(Some(page)) if page.entries.is_empty() && !page.may_be_incomplete => {}
                Ok(Some(_)) | Err(_) => return false,
            }
        }
    }
}
