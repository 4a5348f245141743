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

    /// Gives another cluster the names of transactions that are still in use. Call this before the first write.
    ///
    /// # Errors
    /// A file is missing or damaged, the user lacks the permission `operate`, or the cluster has failed.
    pub async fn restore_names(&self) -> Result<(), BackupError> {
        let has_strict_keys =
            self.buckets().iter().any(|(bucket, into)| *bucket == into && into.properties().uses_paxos());
        if self.plan.is_own_cluster || !has_strict_keys {
            return Ok(());
        }
        let mut files = BTreeMap::new();
        for source in self.plan.sources.iter().filter(|source| source.point.transaction_names.is_some()) {
            files
                .extend(self.files_of_names(source).await?.into_iter().map(|file| (file.name.clone(), (source, file))));
        }
        for (source, file) in files.into_values() {
            let records = self.reader(source).records(file).await?;
            let mut names = Vec::from_iter(records.into_iter().filter_map(saved_name));
            let now = self.clock.now();
            names.retain(|name| now < name.until);
            for names in names.chunks(SavedName::MAX_PER_CALL) {
                self.send_names(names).await?;
            }
        }
        Ok(())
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

    /// A node of an earlier release cannot restore names.
    async fn send_names(&self, names: &[SavedName]) -> Result<(), BackupError> {
        let mut outage = Outage::default();
        loop {
            match self.control().await?.try_ask(call::restore_names(names.to_vec()), CALL_TIMEOUT).await {
                Err(error) if error.kind() != ErrorKind::Unsupported => outage.wait(error).await?,
                Ok(()) | Err(_) => return Ok(()),
            }
        }
    }
}

fn saved_name(Record { key, mut siblings }: Record) -> Option<SavedName> {
    let sibling = siblings.pop()?;
    Some(SavedName { home: key, verdict: sibling.value, until: sibling.expires? })
}
