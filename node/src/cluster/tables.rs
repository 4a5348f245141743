//! Stores the [copies of the tables' entries](starling_core::table_fence), and records when this node has learned of a
//! deletion.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use starling_core::fault::{self, Fault};
use starling_core::name::BucketName;
use starling_core::table_fence::TableCopy;
use starling_storage::StoreError;

use crate::cluster::Cluster;
use crate::runtime::lock;

/// Longer than any call takes to open its tables.
const KEEP_DELETIONS: Duration = Duration::from_secs(120);

/// For each table name: when this node last learned of a deletion.
pub(super) type Deletions = BTreeMap<BucketName, Instant>;

impl Cluster {
    /// Stores the chosen entries that are new to this node.
    ///
    /// # Errors
    /// [`StoreError`] if they could not be made durable.
    pub(crate) async fn learn_tables(&self, mut chosen: Vec<(BucketName, TableCopy)>) -> Result<(), StoreError> {
        let catalog = self.store.catalog();
        chosen.retain(|(name, copy)| match catalog.table(name) {
            Some(known) => copy.revision > known.revision,
            None => !copy.is_obsolete(self.expiry_time().now),
        });
        if chosen.is_empty() {
            return Ok(());
        }
        for (name, copy) in &chosen {
            let is_known = |id| catalog.table(name).is_some_and(|known| known.fenced().any(|fenced| fenced == id));
            if !copy.fenced().all(is_known) {
                let mut deletions = lock(&self.table_deletions);
                deletions.retain(|_, learned| learned.elapsed() < KEEP_DELETIONS);
                deletions.insert(name.clone(), Instant::now());
            }
        }
        self.store.change(move |store| store.learn_tables(chosen)).await
    }

    /// Whether a call that this node has begun at `began` may have been meant for an earlier table of this name (R60).
    pub(crate) fn may_predate_table(&self, name: &BucketName, began: Instant) -> bool {
        let Some(learned) = lock(&self.table_deletions).get(name).copied() else { return false };
        let mut stalls = lock(&self.stalls);
        stalls.tick(Instant::now());
        learned > stalls.earliest_arrival(began) && !fault::is_on(Fault::IgnoreStall)
    }
}
