//! Lists the tables, strict buckets, locks and index definitions that match the patterns of the links. The links do not
//! copy them. Without this list, a drained link would seem to protect them.

use std::collections::BTreeSet;

use starling_core::name::{BucketName, BucketType};
use starling_core::ring::Ring;
use starling_storage::{Store, StoreError};

/// The most buckets and indexes that a node lists by name.
const MAX_NAMED: usize = 50;

/// Describes the matching buckets and indexes that the links do not copy, as far as this node knows. Blocks on the
/// disk.
pub(super) fn left_out(store: &Store, ring: &Ring) -> Result<Vec<String>, StoreError> {
    let patterns = &ring.mesh().buckets;
    let catalog = store.catalog();
    let mut buckets = stored_buckets(store, ring)?;
    // A deleted table may still have records, so the catalog decides whether a table exists.
    buckets.retain(|bucket| catalog.table(bucket).is_none());
    buckets.extend(catalog.tables_after(None).filter(|(_, copy)| copy.live.is_some()).map(|(name, _)| name.clone()));
    buckets.retain(|bucket| !bucket.is_internal() && patterns.0.iter().any(|pattern| pattern.matches(bucket)));
    let indexes = catalog.definitions().filter(|(bucket, _)| patterns.include(bucket));
    let indexes =
        indexes.map(|(bucket, index)| format!("the definition of the index {} of {}", index.name, bucket.label()));
    let mut named: Vec<String> = buckets.iter().map(describe).chain(indexes).take(MAX_NAMED + 1).collect();
    if let Some(last) = named.get_mut(MAX_NAMED) {
        "further buckets or indexes".clone_into(last);
    }
    Ok(named)
}

/// The first stored buckets whose names begin with a pattern's prefix, for each bucket type that links do not copy.
fn stored_buckets(store: &Store, ring: &Ring) -> Result<BTreeSet<BucketName>, StoreError> {
    let mut found = BTreeSet::new();
    for pattern in ring.mesh().buckets.0.iter().map(ToString::to_string) {
        for bucket_type in BucketType::ALL.iter().filter(|of| !of.properties().is_linked) {
            for partition in ring.read().partitions().all() {
                // The limit leaves room for internal buckets, which the caller removes.
                found.extend(store.buckets_named(
                    partition,
                    *bucket_type,
                    pattern.trim_end_matches('*'),
                    2 * MAX_NAMED,
                )?);
            }
        }
    }
    Ok(found)
}

fn describe(bucket: &BucketName) -> String {
    if bucket.properties().holds_items() {
        return format!("the table {}", bucket.as_str());
    }
    format!("the {} bucket {}", bucket.bucket_type(), bucket.as_str())
}
