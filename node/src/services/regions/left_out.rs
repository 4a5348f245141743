//! Finds what the patterns of the links match, and the links do not copy: tables, strict buckets, locks and the definitions
//! of indexes. Without this list, a drained link would seem to protect them.

use std::collections::BTreeSet;

use starling_core::name::{BucketName, BucketType};
use starling_core::ring::Ring;
use starling_storage::{Store, StoreError};

/// The most buckets that a node names for each pattern and type, and the most tables and indexes.
const MAX_NAMED: usize = 20;

/// Describes these things, as far as this node knows of them. Blocks on the disk.
pub(super) fn left_out(store: &Store, ring: &Ring) -> Result<Vec<String>, StoreError> {
    let (patterns, catalog) = (&ring.mesh().buckets, store.catalog());
    let is_matched = |bucket: &BucketName| !bucket.is_internal() && patterns.0.iter().any(|it| it.matches(bucket));
    let tables = catalog.tables_after(None).filter(|(name, copy)| copy.live.is_some() && is_matched(name));
    let mut buckets: BTreeSet<BucketName> = tables.map(|(name, _)| name.clone()).take(MAX_NAMED).collect();
    for pattern in &patterns.0 {
        let text = pattern.to_string();
        for bucket_type in BucketType::ALL.iter().filter(|of| !of.properties().is_linked) {
            let mut found = BTreeSet::new();
            for partition in ring.read().partitions().all() {
                found.extend(store.buckets_named(partition, *bucket_type, text.trim_end_matches('*'), MAX_NAMED)?);
            }
            // The catalog knows better whether a table still exists.
            let unknown = found.into_iter().filter(|bucket| is_matched(bucket) && catalog.table(bucket).is_none());
            buckets.extend(unknown.take(MAX_NAMED));
        }
    }
    let indexes = catalog.definitions().filter(|(bucket, _)| patterns.include(bucket)).take(MAX_NAMED);
    let indexes =
        indexes.map(|(bucket, index)| format!("the definition of the index {} of {}", index.name, bucket.label()));
    Ok(buckets.iter().map(describe).chain(indexes).collect())
}

fn describe(bucket: &BucketName) -> String {
    if bucket.properties().holds_items() {
        return format!("the table {}", bucket.as_str());
    }
    format!("the {} bucket {}", bucket.bucket_type(), bucket.as_str())
}
