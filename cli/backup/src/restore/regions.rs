//! Restores into buckets that are linked to other regions.
//!
//! Restored values are new writes, and replace only what this region has seen. An original that is still on its way would
//! double a counter, and a delete on its way would remove a key that the restore has found intact. So the links are drained in
//! both directions before the first key is compared. They are drained again after the last write, and the keys are compared
//! once more. That finds what other regions have written meanwhile.
//!
//! No lock spans the regions. Of two restores that write a counter at once, the later writer finds the sum, and fails. The counter
//! shows that it adds up two puts, so each further restore fails too, until the counter is replaced or deleted.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use starling_client::proto::control::{SettingsChange, call};
use starling_client::proto::region::{DRAIN_TIMEOUT, Directions};
use starling_client::{ControlClient, Error, ErrorKind};
use starling_core::name::BucketName;
use starling_core::settings::AnySetting;

use super::{Restore, Unfinished};
use crate::{BackupError, CALL_TIMEOUT};

/// Before the first write, giving up costs little. Afterwards the links have to carry all restored values.
const WAIT_BEFORE: Duration = Duration::from_secs(30);
const WAIT_AFTER: Duration = Duration::from_secs(60 * 60);
const PAUSE: Duration = Duration::from_secs(1);

/// Whether a restore or an import has marked the bucket. Both set the mark before their first write.
///
/// # Errors
/// The node reaches no majority of the members, or has failed.
pub async fn is_marked(control: &ControlClient, bucket: &BucketName) -> Result<bool, Error> {
    match control.try_ask(call::has_mark(bucket.clone()), CALL_TIMEOUT).await {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            Ok(control.settings(CALL_TIMEOUT).await?.restored_at(bucket).is_some())
        }
        answer => answer,
    }
}

impl Restore {
    /// The buckets in the cluster that are known to be linked. A user without the permission `metrics` learns them only from
    /// [`Restore::mark_buckets`].
    pub fn linked(&self) -> impl Iterator<Item = &BucketName> {
        self.linked.iter().flatten()
    }

    /// Waits until all regions have the same writes, if a bucket is linked. Call this before [`Restore::count`].
    ///
    /// # Errors
    /// [`Unfinished::UndrainedBefore`], a node of either region needs an upgrade, or the cluster has failed.
    pub async fn drain_links(&self) -> Result<(), BackupError> {
        // A link drains for all its buckets at once.
        let buckets = match &self.linked {
            Some(linked) => Vec::from_iter(linked.first().cloned()),
            None => self.buckets().into_iter().map(|(_, into)| into).collect(),
        };
        for bucket in &buckets {
            match self.drain(bucket, WAIT_BEFORE, Unfinished::UndrainedBefore).await {
                // A node that cannot drain refuses to mark a linked bucket, so the restore fails there.
                Err(BackupError::Cluster(error)) if error.kind() == ErrorKind::Unsupported && self.linked.is_none() => {
                }
                drained => drained?,
            }
        }
        Ok(())
    }

    /// Marks the buckets as copies, so that they can be linked only to empty buckets. Call this before any other change
    /// of the buckets.
    ///
    /// # Errors
    /// A bucket is linked and the node needs an upgrade, the node reaches no majority, or the cluster has failed.
    pub async fn mark_buckets(&mut self) -> Result<(), BackupError> {
        let (control, mut linked) = (self.control().await?, BTreeSet::new());
        for (_, bucket) in self.buckets() {
            match control.try_ask(call::mark_copied(bucket.clone()), CALL_TIMEOUT).await {
                Err(error) if error.kind() == ErrorKind::Unsupported => self.mark_by_setting(&control, bucket).await?,
                is_linked => linked.extend(is_linked?.then_some(bucket)),
            }
        }
        self.linked = Some(linked);
        Ok(())
    }

    pub(super) async fn marked_counter_buckets(&self) -> Result<BTreeSet<BucketName>, BackupError> {
        let control = self.control().await?;
        let mut marked = BTreeSet::new();
        for (_, bucket) in self.buckets() {
            if bucket.properties().has_counters() && is_marked(&control, &bucket).await? {
                marked.insert(bucket);
            }
        }
        Ok(marked)
    }

    /// None if the user may not see the links.
    pub(super) async fn find_linked(
        &self,
        control: &ControlClient,
    ) -> Result<Option<BTreeSet<BucketName>>, BackupError> {
        let patterns = match control.ask(call::regions(), CALL_TIMEOUT).await {
            Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::Unsupported) => return Ok(None),
            status => status?.buckets,
        };
        Ok(Some(self.buckets().into_iter().map(|(_, into)| into).filter(|into| patterns.include(into)).collect()))
    }

    /// `bucket` has its name in the backup.
    pub(super) fn is_linked(&self, bucket: &BucketName) -> bool {
        self.linked.as_ref().is_some_and(|linked| linked.contains(&self.options.destination_of(bucket)))
    }

    pub(super) async fn drain_restored(&self) -> Result<(), BackupError> {
        let Some(bucket) = self.linked().next() else { return Ok(()) };
        self.drain(bucket, WAIT_AFTER, Unfinished::UndrainedAfter).await
    }

    async fn drain(
        &self,
        bucket: &BucketName,
        usual: Duration,
        failure: fn(String) -> Unfinished,
    ) -> Result<(), BackupError> {
        let began = Instant::now();
        self.progress.begin("draining the links", 0);
        loop {
            let call = call::drain_links(bucket.clone(), Directions::Both);
            let left = match self.control().await?.try_ask(call, DRAIN_TIMEOUT).await {
                Ok(None) => return Ok(()),
                Ok(Some(left)) => left,
                Err(error) if error.kind().is_temporary() => error.to_string(),
                Err(error) => return Err(error.into()),
            };
            if began.elapsed() >= self.options.link_timeout.unwrap_or(usual) {
                return Err(failure(left).into());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// For a node without the call `mark_copied`. Such a node refuses the setting for a linked bucket.
    async fn mark_by_setting(&self, control: &ControlClient, bucket: BucketName) -> Result<(), BackupError> {
        // A release without regions does not know the mark.
        if control.ask(call::regions(), CALL_TIMEOUT).await.is_err_and(|error| error.kind() == ErrorKind::Unsupported) {
            return Ok(());
        }
        let changes = [(AnySetting::RESTORED.to_owned(), Some(self.clock.now().0.to_string()))].into();
        control.change_settings(SettingsChange { bucket, changes }, CALL_TIMEOUT).await?;
        Ok(())
    }
}
