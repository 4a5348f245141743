//! Restores secondary indexes. They are created before the keys are written, so that a refusal leaves the keys as they were.
//! The wait for their builds comes last, so that a slow build does not delay the keys. No index is ever dropped.

use starling_core::index::{MAX_BUCKET_INDEXES, Source};
use starling_core::name::BucketName;

use super::settings::may_change_settings;
use super::{Restore, Unfinished};
use crate::BackupError;
use crate::definitions::read_indexes;
use crate::retry::Outage;

/// An index of the backup that the cluster lacks.
pub struct MissingIndex {
    bucket: BucketName,
    name: String,
    source: Source,
}

impl MissingIndex {
    /// `by-email of users (strict)`
    pub fn label(&self) -> String {
        label(&self.bucket, &self.name)
    }
}

impl Restore {
    /// The indexes that the restore has to create. This changes nothing.
    ///
    /// # Errors
    /// One of these indexes cannot be created, or the cluster has failed.
    pub async fn missing_indexes(&self) -> Result<Vec<MissingIndex>, BackupError> {
        let (saved, mut missing) = (self.saved_indexes(), Vec::new());
        if saved.is_empty() {
            return Ok(missing);
        }
        let control = self.control().await?;
        let mut existing = read_indexes(&control).await?;
        for (bucket, name, fields) in saved {
            let refused = |reason: &'static str| BackupError::IndexRefused { index: label(&bucket, name), reason };
            let all = existing.as_mut().ok_or_else(|| refused("the nodes' release has no indexes: upgrade them"))?;
            let own = all.entry(bucket.clone()).or_default();
            match own.insert(name.to_owned(), fields.to_vec()) {
                Some(own_fields) if own_fields == fields => continue,
                Some(_) => return Err(refused("it exists with other fields: drop it with `starling index drop`")),
                None if own.len() > MAX_BUCKET_INDEXES => {
                    return Err(refused(
                        "the bucket would have too many indexes: drop some with `starling index drop`",
                    ));
                }
                None => {}
            }
            let source = if fields.is_empty() { Ok(Source::Riak) } else { Source::of_fields(fields) };
            let source = source.map_err(|_| refused("this build cannot read its fields: use a newer `starling`"))?;
            if !may_change_settings(&control, bucket.clone()).await? {
                return Err(BackupError::IndexDenied { index: label(&bucket, name) });
            }
            missing.push(MissingIndex { bucket, name: name.to_owned(), source });
        }
        Ok(missing)
    }

    /// Call this before [`Restore::write`]. Several workers may call this at once.
    ///
    /// # Errors
    /// [`Unfinished::IndexNotCreated`].
    pub async fn create_indexes(&self, missing: &[MissingIndex]) -> Result<(), BackupError> {
        for index in missing {
            let (bucket, mut outage) = (self.client.bucket_named(index.bucket.clone()), Outage::default());
            while let Err(error) = bucket.begin_index(&index.name, index.source.clone()).await {
                outage
                    .wait(error)
                    .await
                    .map_err(|error| Unfinished::IndexNotCreated(index.label(), Box::new(error)))?;
            }
        }
        Ok(())
    }

    /// Also waits for the indexes that an interrupted run or another worker has created.
    ///
    /// # Errors
    /// [`Unfinished::IndexNotBuilt`].
    pub async fn wait_for_indexes(&self) -> Result<(), BackupError> {
        let saved = self.saved_indexes();
        self.progress.begin("building indexes", saved.len() as u64);
        for (bucket, name, _) in saved {
            let built = self.client.bucket_named(bucket.clone()).wait_for_index(name, |_| ()).await;
            built.map_err(|error| Unfinished::IndexNotBuilt(label(&bucket, name), Box::new(error)))?;
            self.progress.advance(1);
        }
        Ok(())
    }

    /// The bucket in the cluster, the name and the fields of each index.
    fn saved_indexes(&self) -> Vec<(BucketName, &str, &[String])> {
        let mut all = Vec::new();
        for (bucket, into) in self.buckets() {
            let indexes = self.saved_bucket(bucket).into_iter().flat_map(|saved| &saved.indexes);
            all.extend(indexes.map(|(name, fields)| (into.clone(), name.as_str(), fields.as_slice())));
        }
        all
    }
}

pub(super) fn label(bucket: &BucketName, name: &str) -> String {
    format!("{} of {}", name.escape_debug(), bucket.label())
}
