//! Refuses a restore that would write some keys of a transaction, and leave its other keys as they are.
//!
//! A whole point splits no transaction only if all its strict keys are restored. A backup does not say which keys a
//! transaction has written. So once a cluster has run a transaction, all its strict keys and items belong together.

use futures::TryStreamExt as _;
use starling_admin::units::plural;
use starling_client::ErrorKind;
use starling_client::proto::control::call;
use starling_core::name::BucketName;

use super::pass::{Pass, Purpose};
use super::slice::{KEYS_PER_SLICE, total_bytes};
use super::{Counts, Restore, is_marked};
use crate::error::utc;
use crate::retry::Outage;
use crate::{BackupError, CALL_TIMEOUT};

/// Why a restore could split a transaction although its point is whole, and how to avoid that.
#[derive(Debug, thiserror::Error)]
pub enum Split {
    #[error(
        "it would write {}, and keep {} that clients have created or changed since the backup. Pass `--replace` to \
         reset all strict keys to the backup",
        plural(*written, "strict key"),
        plural(*kept, "strict key")
    )]
    KeptKeys { written: u64, kept: u64 },
    #[error("`--prefix` leaves out other strict keys. Restore all keys, or restore a copy with `--into`")]
    Prefix,
    #[error(
        "`--bucket` leaves out {}. Restore all strict buckets and tables, or restore a copy with `--into`",
        .0.label()
    )]
    UnselectedBucket(BucketName),
    #[error("{} is not in the restore point, and would keep its keys. Empty that bucket first", .0.label())]
    OtherBucket(BucketName),
    #[error("{} has keys, and the other strict keys would stay as they are. Name an empty bucket with `--into`", .0.label())]
    UsedBucket(BucketName),
    #[error("the other workers may choose another point. Give all workers the same time, such as `--at {closed}`")]
    WorkerWithoutTime { closed: String },
    #[error("the other workers may keep keys that are newer than the backup. Give all workers `--replace`")]
    WorkerWithoutReplace,
}

impl Restore {
    /// Call this after [`Restore::plan_tables`], and before any change. This changes nothing in the cluster.
    ///
    /// # Errors
    /// [`BackupError::Split`], a file is missing or damaged, or the cluster has failed.
    pub async fn check_transactions(&self) -> Result<(), BackupError> {
        let strict = Vec::from_iter(self.buckets().into_iter().map(|(_, into)| into).filter(is_strict));
        if self.options.allows_partial || strict.is_empty() {
            return Ok(());
        }
        let has_run_transactions = self.has_run_transactions(&strict).await?;
        if !has_run_transactions && !self.plan.has_transactions {
            return Ok(());
        }
        self.check_worker(has_run_transactions)?;
        let in_use = self.buckets_in_use().await?;
        let is_other = |bucket: &&BucketName| {
            is_strict(bucket)
                && !bucket.is_internal()
                && !strict.contains(bucket)
                && !self.plan.elsewhere.contains(bucket)
        };
        let others = if has_run_transactions { in_use.iter().filter(is_other).collect() } else { Vec::new() };
        let left_out = self.left_out(&strict, others).await?;
        let may_keep_keys = !self.options.replaces && strict.iter().any(|bucket| in_use.contains(bucket));
        if left_out.is_none() && !may_keep_keys {
            return Ok(());
        }
        let Counts { created, changed, deleted, .. } = self.strict_differences().await?;
        let kept = if self.options.replaces { 0 } else { changed + deleted };
        let written = created + changed + deleted - kept;
        // The other workers write keys even if this worker does not.
        let writes_keys = written > 0 || self.options.partitions.is_some();
        let split = left_out.or((kept > 0).then_some(Split::KeptKeys { written, kept }));
        split.filter(|_| writes_keys).map_or(Ok(()), |split| Err(split.into()))
    }

    /// True if the cluster is too old to tell.
    async fn has_run_transactions(&self, buckets: &[BucketName]) -> Result<bool, BackupError> {
        let mut outage = Outage::default();
        loop {
            match self.control().await?.try_ask(call::has_run_transactions(buckets.to_vec()), CALL_TIMEOUT).await {
                Ok(answer) => return Ok(answer.unwrap_or(true)),
                Err(error) if error.kind() == ErrorKind::Unsupported => return Ok(true),
                Err(error) => outage.wait(error).await?,
            }
        }
    }

    /// A worker does not know when the other workers start, so it does not know which point and which keys they find.
    fn check_worker(&self, has_run_transactions: bool) -> Result<(), Split> {
        if self.options.partitions.is_none() {
            Ok(())
        } else if self.options.absolute_at().is_none() && self.plan.has_transactions {
            Err(Split::WorkerWithoutTime { closed: utc(self.closed()) })
        } else if has_run_transactions && !self.options.replaces {
            Err(Split::WorkerWithoutReplace)
        } else {
            Ok(())
        }
    }

    /// Like [`Restore::unrestored_keys`], but a new copy shares no transaction with any other bucket. `strict` are the
    /// restored buckets, by their names in the cluster.
    async fn left_out(&self, strict: &[BucketName], others: Vec<&BucketName>) -> Result<Option<Split>, BackupError> {
        if self.buckets().iter().all(|(bucket, into)| *bucket == into) {
            return self.unrestored_keys(others).await;
        }
        let mut used = Vec::new();
        for bucket in strict.iter().filter(|bucket| !self.is_missing_table(bucket)) {
            if self.has_keys(bucket).await? {
                used.push(bucket);
            }
        }
        let Some(&first) = used.first() else { return Ok(None) };
        if self.unrestored_keys(others).await?.is_none() || self.is_unfinished_copy(&used).await? {
            return Ok(None);
        }
        Ok(Some(Split::UsedBucket(first.clone())))
    }

    /// Whether the keys of these buckets come from an interrupted run or from another worker. Such a run marks a bucket
    /// before its first write, and writes only what the backup has.
    async fn is_unfinished_copy(&self, used: &[&BucketName]) -> Result<bool, BackupError> {
        if !self.is_resumed() && self.options.partitions.is_none() {
            return Ok(false);
        }
        let control = self.control().await?;
        for bucket in used {
            if !is_marked(&control, bucket).await? {
                return Ok(false);
            }
        }
        let Counts { changed, deleted, .. } = self.strict_differences().await?;
        Ok(changed + deleted == 0)
    }

    /// The strict keys that the restore does not look at. `others` are the strict buckets that only the cluster has.
    async fn unrestored_keys(&self, others: Vec<&BucketName>) -> Result<Option<Split>, BackupError> {
        if !self.options.prefix.is_empty() {
            return Ok(Some(Split::Prefix));
        }
        if let Some(bucket) = &self.plan.unselected {
            return Ok(Some(Split::UnselectedBucket(bucket.clone())));
        }
        for bucket in others {
            if self.has_keys(bucket).await? {
                return Ok(Some(Split::OtherBucket(bucket.clone())));
            }
        }
        Ok(None)
    }

    /// A listing also names empty tables, and buckets that have only tombstones.
    async fn has_keys(&self, bucket: &BucketName) -> Result<bool, BackupError> {
        let mut pages = self.client.bucket_named(bucket.clone()).scan().limit(1).pages();
        while let Some(page) = pages.try_next().await? {
            if !page.entries.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// What `--replace` would do to the strict keys and the items.
    async fn strict_differences(&self) -> Result<Counts, BackupError> {
        let slices = self.slices_of(is_strict, true, KEYS_PER_SLICE).await?;
        let mut pass = Pass::begin(self, Purpose::Differences).await?;
        self.progress.begin("comparing strict keys", total_bytes(&slices));
        for slice in &slices {
            pass.run(slice).await?;
        }
        Ok(pass.tally.counts)
    }
}

fn is_strict(bucket: &BucketName) -> bool {
    bucket.properties().uses_paxos()
}
