//! Finds the buckets of a point. A listing silently leaves out the buckets that the user may not list, and those that only
//! unreachable members hold. So a bucket leaves the backup only if the cluster says that its feed is off, and a table
//! only if the cluster says that the table does not exist.

use std::collections::{BTreeMap, BTreeSet};

use starling_client::ControlClient;
use starling_client::proto::access::LoginMethod;
use starling_client::proto::control::call;
use starling_client::proto::feed::FEED_OFF;
use starling_core::access::{BucketPattern, Need, Permission, Rights};
use starling_core::layout::Layout;
use starling_core::name::BucketName;
use starling_core::settings::{BucketSettings, Settings};

use super::Backup;
use super::setback::{Patience, Setback};
use crate::bucket_types::bucket_listing;
use crate::definitions::{SavedIndexes, SavedTable, layout_of, read_indexes};
use crate::{BackupError, CALL_TIMEOUT, with_each_type};

pub(super) struct Buckets {
    pub names: BTreeSet<BucketName>,
    /// Why there may be further buckets.
    pub unlisted: Option<Setback>,
    pub layout: Layout,
    pub settings: Settings,
    pub indexes: BTreeMap<BucketName, SavedIndexes>,
    /// [`Backup::read_tables`] fills this in.
    pub tables: BTreeMap<BucketName, SavedTable>,
}

impl Backup {
    /// A bucket without keys is included if it has settings, rules or indexes. So a bucket stays in the backup after its last key
    /// is gone, until its feed is turned off.
    pub(super) async fn buckets(
        &self,
        control: &ControlClient,
        patience: &mut Patience,
    ) -> Result<Buckets, BackupError> {
        let could_list = self.may_list(control).await?;
        let (listed, setback) = loop {
            let (listed, setback) = match bucket_listing(&self.client).await {
                Ok((listed, Some(setback @ Setback::Cluster(_)))) => (listed, setback),
                Ok(listing) => break listing,
                Err(error) => (BTreeSet::new(), Setback::from(error)),
            };
            // A listing needs all partitions. Those of this worker may still be readable.
            if !patience.retries(&setback).await {
                break (listed, Some(setback));
            }
        };
        patience.end_request();
        let (layout, settings) = (layout_of(control).await?, control.settings(CALL_TIMEOUT).await?);
        let indexes = read_indexes(control).await?.unwrap_or_default();
        let unlisted = if could_list && self.may_list(control).await? { setback } else { Some(Setback::MayNotList) };
        let has_settings =
            |bucket: &&BucketName| settings.has_feed(bucket) || settings.of(bucket) != BucketSettings::default();
        let with_settings = settings.buckets().map(|(bucket, _)| bucket).filter(has_settings);
        let existing = listed.iter().chain(with_settings).chain(layout.buckets().keys()).chain(indexes.keys());
        let mut names: BTreeSet<BucketName> = existing
            .filter(|bucket| bucket.properties().is_backed_up && !bucket.is_internal() && self.scope.includes(bucket))
            // Keep only the listed tables, because a deleted table leaves its settings behind.
            .filter(|bucket| !bucket.properties().holds_items() || listed.contains(*bucket))
            .cloned()
            .collect();
        for bucket in self.known_buckets.as_ref().map(|known| known - &names).unwrap_or_default() {
            if unlisted.is_some() || bucket.properties().holds_items() || !self.is_feed_off(&bucket).await {
                names.insert(bucket);
            }
        }
        for name in self.scope.buckets.iter().flatten() {
            // If an earlier point has found a bucket or table of this name, it was deleted on purpose.
            let is_unknown = !self.has_listed
                && !with_each_type(name).any(|bucket| names.contains(&bucket) || listed.contains(&bucket));
            match &unlisted {
                None if is_unknown => return Err(BackupError::UnknownBucket(name.clone())),
                // Reading the bucket tells which permission is missing.
                Some(Setback::MayNotList) if is_unknown => drop(names.insert(name.clone())),
                None | Some(_) => {}
            }
        }
        Ok(Buckets { names, unlisted, layout, settings, indexes, tables: BTreeMap::new() })
    }

    async fn may_list(&self, control: &ControlClient) -> Result<bool, BackupError> {
        let caller = control.ask(call::whoami(), CALL_TIMEOUT).await?;
        Ok(match &self.scope.buckets {
            _ if caller.method == LoginMethod::None => true,
            None => caller.grants.iter().any(|grant| grant.includes(&Permission::List(BucketPattern::ALL))),
            Some(names) => {
                let rights = Rights::of_user(caller.grants);
                names.iter().all(|name| rights.allows(&Need::List(name.clone())))
            }
        })
    }

    async fn is_feed_off(&self, bucket: &BucketName) -> bool {
        self.watch(bucket).page().await.is_err_and(|error| error.code() == Some(FEED_OFF))
    }
}
