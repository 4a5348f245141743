//! Marks the buckets that hold copies from a restore or an import, for [`LinkCheck`](starling_core::region::LinkCheck). A mark
//! is a hidden setting of the bucket. It follows the copies into other regions, and is never removed. Each restore
//! renews the mark, because a repetition compares the time of its write with the time of the mark.
//!
//! A mark is acknowledged once a majority of the members has stored it, and a search for marks asks a majority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use starling_core::ids::NodeId;
use starling_core::name::BucketName;
use starling_core::region::{LinkError, Patterns, RegionId};
use starling_core::settings::{AnySetting, Changes, Settings};
use starling_core::wall::WallTime;
use starling_proto::call_within;
use starling_proto::control::{ControlError, call};
use starling_proto::region::{MarkOptions, RegionError};
use starling_storage::SetError;

use super::Regions;
use super::gateway::unavailable;
use crate::services::{internal, invalid};
use crate::support::region::{Purpose, Remote};

const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);
/// Each new mark costs the receiver a sync.
const MARKS_PER_CALL: usize = 64;

impl Regions {
    /// Marks a bucket that has no mark yet. Returns whether the bucket is linked.
    pub(crate) async fn mark_copied(&self, bucket: BucketName) -> Result<bool, ControlError> {
        self.mark_restored(bucket, None).await
    }

    /// Like [`Regions::mark_copied`], but also renews a mark that is older than `at`.
    pub(crate) async fn mark_restored(&self, bucket: BucketName, at: Option<WallTime>) -> Result<bool, ControlError> {
        let ring = self.cluster.serving_ring().map_err(|not| internal(not.reason))?;
        // A mark is never removed, so a node that is cut off must not store one.
        self.sync_mark(&bucket).await?;
        self.store_mark(bucket.clone(), at).await?;
        self.sync_mark(&bucket).await?;
        Ok(ring.mesh().buckets.include(&bucket))
    }

    pub(crate) async fn is_marked(&self, bucket: &BucketName) -> Result<bool, ControlError> {
        self.sync_mark(bucket).await?;
        Ok(self.cluster.store.settings().restored_at(bucket).is_some())
    }

    pub(crate) async fn adopt_marks(
        &self,
        from: RegionId,
        buckets: Vec<BucketName>,
        times: &[WallTime],
    ) -> Result<(), RegionError> {
        let ring = self.cluster.serving_ring().map_err(|not| unavailable(not.reason))?;
        let shared = ring.mesh().shared_with(from.origin).ok_or(RegionError::NotLinked)?;
        if buckets.len() > MARKS_PER_CALL || !buckets.iter().all(|bucket| shared.include(bucket)) {
            return Err(RegionError::Invalid(format!(
                "a call marks at most {MARKS_PER_CALL} buckets, which are linked"
            )));
        }
        for (index, bucket) in buckets.iter().enumerate() {
            self.store_mark(bucket.clone(), times.get(index).copied()).await.map_err(unavailable)?;
        }
        try_join_all(buckets.iter().map(|bucket| self.sync_mark(bucket))).await.map(drop).map_err(unavailable)
    }

    /// Tells another region of each mark and each renewal once.
    pub(super) async fn send_marks(&self, remote: &Remote) {
        let mut sent = BTreeMap::new();
        loop {
            remote.next_heartbeat().await;
            let session = remote.session(Purpose::Awaited).ok();
            let Some((session, ring)) = session.zip(self.cluster.store.ring()) else { continue };
            let mut marks = self.dated_marks(&ring.mesh().buckets);
            marks.retain(|(bucket, at)| session.terms.profile.buckets.include(bucket) && sent.get(bucket) != Some(at));
            marks.truncate(MARKS_PER_CALL);
            if marks.is_empty() {
                continue;
            }
            let (buckets, times) = marks.iter().cloned().unzip();
            if remote.ask(&session, call::link_copied(session.own, buckets, MarkOptions { times })).await.is_ok() {
                sent.extend(marks);
            }
        }
    }

    /// Asks all live members, because a new mark takes seconds to reach this node. Fails unless a majority answers.
    pub(super) async fn marked(&self, among: &Patterns) -> Result<BTreeSet<BucketName>, ControlError> {
        let ring = self.cluster.serving_ring().map_err(|not| invalid(not.reason))?;
        let ask = |node| async move {
            let marks = tokio::time::timeout(SETTINGS_TIMEOUT, self.marks_of(node, among)).await.ok()??;
            Some((node, marks))
        };
        let answers = join_all(self.live_members().into_iter().map(ask)).await;
        let answers = BTreeMap::from_iter(answers.into_iter().flatten());
        if !ring.has_majority_in(&answers.keys().copied().collect()) {
            return Err(invalid(LinkError::UnreachableMembers));
        }
        Ok(answers.into_values().flatten().collect())
    }

    /// Afterwards this node and a majority of the members have the same mark.
    async fn sync_mark(&self, bucket: &BucketName) -> Result<(), ControlError> {
        self.bucket_config.confirm_majority(bucket).await.map_err(|error| match error {
            ControlError::Waiting(_) => ControlError::Waiting(format!(
                "{} reaches no majority of the members, which a restore or an import needs to mark {}",
                self.cluster.config.name,
                bucket.label()
            )),
            other => other,
        })
    }

    async fn store_mark(&self, bucket: BucketName, at: Option<WallTime>) -> Result<(), ControlError> {
        let marked = self.cluster.store.settings().restored_at(&bucket);
        if marked.is_some() && marked >= at {
            return Ok(());
        }
        let now = self.cluster.expiry_time().now;
        // A mark in the future would make every repetition fail.
        let at = at.map_or(now, |at| at.min(now));
        let changes = Changes::from([(AnySetting::RESTORED.to_owned(), Some(at.0.to_string()))]);
        match self.cluster.store.change(move |store| store.set(&bucket, &changes, now)).await {
            Ok(_) => Ok(()),
            Err(SetError::Invalid(error)) => Err(invalid(error)),
            Err(SetError::Store(error)) => Err(internal(error)),
        }
    }

    fn dated_marks(&self, among: &Patterns) -> Vec<(BucketName, WallTime)> {
        let settings = self.cluster.store.settings();
        let dated = |bucket: BucketName| settings.restored_at(&bucket).map(|at| (bucket, at));
        marks_in(&settings, among).into_iter().filter_map(dated).collect()
    }

    async fn marks_of(&self, node: NodeId, among: &Patterns) -> Option<Vec<BucketName>> {
        if node == self.cluster.id() {
            return Some(marks_in(&self.cluster.store.settings(), among));
        }
        let (control, _) = self.cluster.control_of(node).await?;
        Some(marks_in(&control.ask(call_within(SETTINGS_TIMEOUT), &call::settings()).await.ok()?, among))
    }
}

fn marks_in(settings: &Settings, among: &Patterns) -> Vec<BucketName> {
    settings.restored_buckets().filter(|bucket| among.include(bucket)).cloned().collect()
}
