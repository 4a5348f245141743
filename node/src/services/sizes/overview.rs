//! Lists every bucket with its size, its indexes and its links, and keeps the largest buckets for the metrics.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use starling_core::access::{Need, Rights};
use starling_core::estimate::{Estimate, Size};
use starling_core::name::BucketName;
use starling_proto::control::{BucketFacts, BucketOverview, BucketSizes, ControlError};

use super::Sizes;
use crate::runtime::lock;

/// Only this many buckets have metrics, because each one adds series.
const BUCKETS_WITH_METRICS: usize = 20;
/// Scrapes cause a new estimate at most this often.
const METRICS_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Largest {
    buckets: Vec<(BucketName, Size)>,
    refreshed: Option<Instant>,
}

impl Sizes {
    /// The buckets that a user with these rights may see.
    ///
    /// # Errors
    /// [`ControlError::Invalid`] if this node does not serve, or there are too many buckets.
    pub async fn overview(&self, rights: &Rights) -> Result<BucketOverview, ControlError> {
        let sizes = self.of_cluster().await?;
        let ring = self.cluster.serving_ring().map_err(|not| ControlError::Invalid(not.reason))?;
        let (settings, catalog) = (self.cluster.store.settings(), self.cluster.store.catalog());
        let may_list = |bucket: &BucketName| rights.allows(&Need::List(bucket.clone()));
        let with_keys = sizes.buckets.iter().filter(|(bucket, size)| size.may_have_keys() && may_list(bucket));
        let tables = catalog.tables_after(None).filter(|(_, copy)| copy.live.is_some());
        let with_indexes = catalog.definitions().filter(|(bucket, _)| !bucket.properties().holds_items());
        let names: BTreeSet<&BucketName> = (with_keys.map(|(bucket, _)| bucket))
            .chain(tables.map(|(table, _)| table))
            .chain(with_indexes.map(|(bucket, _)| bucket))
            .chain(ring.read().buckets_with_other_rules())
            .chain(settings.configured_buckets())
            .filter(|bucket| rights.sees(bucket))
            .collect();
        let unsampled = if sizes.missing.is_empty() { Estimate::default() } else { Estimate::unknown() };
        let mesh = ring.mesh();
        let facts = |bucket: &BucketName| BucketFacts {
            size: may_list(bucket).then(|| sizes.buckets.get(bucket).unwrap_or(&unsampled).clone()),
            indexes: match self.sampler.coordinator.cached_table(bucket) {
                Some(table) => table.indexes.iter().map(|index| index.name.clone()).collect(),
                None => catalog.of(bucket).definitions.iter().map(|index| index.name.to_string()).collect(),
            },
            linked_to: mesh.links.keys().filter(|_| mesh.buckets.include(bucket)).cloned().collect(),
        };
        let buckets = names.into_iter().map(|bucket| (bucket.clone(), facts(bucket))).collect();
        Ok(BucketOverview { buckets, age: sizes.age, missing_partitions: sizes.missing.len() })
    }

    /// The largest buckets of the last estimate. A scrape must not wait for other nodes, so a new estimate runs in the
    /// background.
    pub fn largest(self: &Arc<Self>) -> Vec<(BucketName, Size)> {
        let mut largest = lock(&self.largest);
        if largest.refreshed.is_none_or(|at| at.elapsed() >= METRICS_INTERVAL) && self.cluster.serving_ring().is_ok() {
            largest.refreshed = Some(Instant::now());
            let this = Arc::clone(self);
            self.cluster.tasks.spawn_until_stopped(async move { drop(this.of_cluster().await) });
        }
        largest.buckets.clone()
    }

    async fn of_cluster(&self) -> Result<BucketSizes, ControlError> {
        let sizes = self.gather(None).await?.sizes;
        let mut buckets: Vec<_> = sizes.buckets.iter().map(|(bucket, size)| (bucket.clone(), size.shown().0)).collect();
        buckets.retain(|(_, size)| size.keys > 0);
        buckets.sort_by_key(|(_, size)| Reverse(size.bytes));
        buckets.truncate(BUCKETS_WITH_METRICS);
        // A partial estimate has no metrics, because they would drop although no key was deleted.
        // Without metrics, the next scrape tries again.
        *lock(&self.largest) = match sizes.missing.is_empty() && !buckets.is_empty() {
            true => Largest { buckets, refreshed: Some(Instant::now()) },
            false => Largest::default(),
        };
        Ok(sizes)
    }
}
