//! Prepares the cluster for repetitions of requests from before the restore. A repetition must neither report success
//! for a write that the restore has undone, nor apply a restored transaction again.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use starling_client::ErrorKind;
use starling_client::proto::control::call;
use starling_core::transaction::SavedName;

use super::Restore;
use super::plan::Source;
use crate::data_file::{DataFile, Record};
use crate::manifest::Whole;
use crate::retry::Outage;
use crate::{BackupError, CALL_TIMEOUT};

impl Restore {
    /// Call this after the last write, because a client can write during the restore, and the restore can undo that
    /// write. The nodes assume that any write from before the last mark of its bucket may have been undone.
    ///
    /// # Errors
    /// The cluster has failed.
    pub async fn renew_marks(&self) -> Result<(), BackupError> {
        let control = self.control().await?;
        for (_, bucket) in self.buckets() {
            match control.try_ask(call::mark_copied(bucket), CALL_TIMEOUT).await {
                Err(error) if error.kind() != ErrorKind::Unsupported => return Err(error.into()),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Refuses a restore that cannot give another cluster the names that may still be in use. This changes nothing.
    ///
    /// # Errors
    /// [`BackupError::NamesNotSaved`], or as for [`Restore::restore_names`].
    pub async fn check_names(&self) -> Result<(), BackupError> {
        if !self.needs_names() {
            return Ok(());
        }
        let newest = self.plan.sources.iter().find(|source| self.plan.has_transactions && lacks_names(source));
        if let Some(until) = newest.map(|source| source.point.closed.after(SavedName::MAX_AGE))
            && self.clock.now() < until
            && !self.options.allows_missing_names
        {
            return Err(BackupError::NamesNotSaved { until });
        }
        let mut has_names = false;
        for (source, file) in self.all_files_of_names().await? {
            has_names |= !self.names_in_use(source, file).await?.is_empty();
        }
        if has_names { self.send_names(&[]).await } else { Ok(()) }
    }

    /// Gives another cluster the names of transactions that are still in use. Call this before the first write.
    ///
    /// # Errors
    /// [`BackupError::NamesUnsupported`], a file is missing or damaged, the user lacks the permission `operate`, or the
    /// cluster has failed.
    pub async fn restore_names(&self) -> Result<(), BackupError> {
        if !self.needs_names() {
            return Ok(());
        }
        for (source, file) in self.all_files_of_names().await? {
            for names in self.names_in_use(source, file).await?.chunks(SavedName::MAX_PER_CALL) {
                self.send_names(names).await?;
            }
        }
        Ok(())
    }

    /// Includes the buckets of other workers, because this worker's partitions can hold the names of transactions on
    /// their tables.
    fn needs_names(&self) -> bool {
        let mut buckets = self.buckets().into_iter().map(|(bucket, _)| bucket).chain(&self.plan.elsewhere);
        !self.plan.is_own_cluster
            && buckets.any(|bucket| bucket.properties().uses_paxos() && self.options.destination_of(bucket) == *bucket)
    }

    async fn all_files_of_names(&self) -> Result<Vec<(&Source, DataFile)>, BackupError> {
        let mut files = BTreeMap::new();
        for source in self.plan.sources.iter().filter(|source| source.point.transaction_names.is_some()) {
            files
                .extend(self.files_of_names(source).await?.into_iter().map(|file| (file.name.clone(), (source, file))));
        }
        Ok(files.into_values().collect())
    }

    /// The files of the point and of its recent predecessors.
    async fn files_of_names(&self, source: &Source) -> Result<Vec<DataFile>, BackupError> {
        let Some(generation) = self.catalog.generations.get(&source.point.generation.name) else {
            return Err(BackupError::Missing { file: source.name.clone() });
        };
        let oldest = self.clock.now().before(SavedName::MAX_AGE);
        let recent = generation.points.iter().rev().filter(|point| point.closed >= oldest);
        let mut manifests =
            std::pin::pin!(self.catalog.manifests(recent.filter(|point| point.closed <= source.point.closed)));
        let mut wanted = Some(source.name.clone());
        let mut files = Vec::new();
        while let Some((name, manifest)) = manifests.next().await {
            if wanted.as_deref() == Some(name) {
                let manifest = manifest?;
                files.extend(manifest.transaction_names.into_iter().flat_map(|part| part.files));
                wanted = manifest.parent;
            }
        }
        Ok(files)
    }

    async fn names_in_use(&self, source: &Source, file: DataFile) -> Result<Vec<SavedName>, BackupError> {
        let records = self.reader(source).records(file).await?;
        let now = self.clock.now();
        Ok(records.into_iter().filter_map(saved_name).filter(|name| now < name.until).collect())
    }

    async fn send_names(&self, names: &[SavedName]) -> Result<(), BackupError> {
        let mut outage = Outage::default();
        loop {
            match self.control().await?.try_ask(call::restore_names(names.to_vec()), CALL_TIMEOUT).await {
                Err(error) if error.kind() != ErrorKind::Unsupported => outage.wait(error).await?,
                Err(_) if !self.options.allows_missing_names => return Err(BackupError::NamesUnsupported),
                Ok(()) | Err(_) => return Ok(()),
            }
        }
    }
}

/// The whole point of a backup worker should have the names in its partitions, even if the point has no strict bucket.
fn lacks_names(Source { point, buckets, .. }: &Source) -> bool {
    let has_strict_keys = buckets.keys().any(|bucket| bucket.properties().uses_paxos());
    let should_have_names = match point.whole {
        Some(Whole::Cut(_)) => has_strict_keys || point.scope.is_of_worker(),
        Some(Whole::NoTransactions) => false,
        None => has_strict_keys,
    };
    should_have_names && point.transaction_names.is_none()
}

fn saved_name(Record { key, mut siblings }: Record) -> Option<SavedName> {
    let sibling = siblings.pop()?;
    Some(SavedName { home: key, verdict: sibling.value, until: sibling.expires? })
}
