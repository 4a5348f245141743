//! Marks the buckets that hold copies from a restore or an import, for [`LinkCheck`](starling_core::region::LinkCheck). A mark
//! is a hidden setting of the bucket. It follows the copies into other regions, and is never removed. Each restore
//! renews the mark of a strict bucket or a table, because repetitions of transactions compare their commits with its time.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use starling_core::ids::NodeId;
use starling_core::name::BucketName;
use starling_core::region::{Patterns, RegionId};
use starling_core::settings::{AnySetting, Changes, Settings};
use starling_proto::call_within;
use starling_proto::control::{ControlError, call};
use starling_proto::region::RegionError;
use starling_storage::SetError;

use super::Regions;
use super::gateway::unavailable;
use crate::services::{internal, invalid};
use crate::support::region::{Purpose, Remote};

const SETTINGS_TIMEOUT: Duration = Duration::from_secs(2);
/// Each new mark costs the receiver a sync.
const MARKS_PER_CALL: usize = 64;

impl Regions {
    /// Returns whether the bucket is linked.
    pub(crate) async fn mark_copied(&self, bucket: BucketName) -> Result<bool, ControlError> {
        let ring = self.cluster.serving_ring().map_err(|not| internal(not.reason))?;
        let is_linked = ring.mesh().buckets.include(&bucket);
        let is_marked = self.cluster.store.settings().restored_buckets().any(|marked| *marked == bucket);
        if is_marked && !bucket.properties().uses_paxos() {
            return Ok(is_linked);
        }
        let now = self.cluster.expiry_time().now;
        let changes = Changes::from([(AnySetting::RESTORED.to_owned(), Some(now.0.to_string()))]);
        match self.cluster.store.change(move |store| store.set(&bucket, &changes, now)).await {
            Ok(_) => Ok(is_linked),
            Err(SetError::Invalid(error)) => Err(invalid(error)),
            Err(SetError::Store(error)) => Err(internal(error)),
        }
    }

    pub(crate) async fn adopt_marks(&self, from: RegionId, buckets: Vec<BucketName>) -> Result<(), RegionError> {
        let ring = self.cluster.serving_ring().map_err(|not| unavailable(not.reason))?;
        let shared = ring.mesh().shared_with(from.origin).ok_or(RegionError::NotLinked)?;
        if buckets.len() > MARKS_PER_CALL || !buckets.iter().all(|bucket| shared.include(bucket)) {
            return Err(RegionError::Invalid(format!(
                "a call marks at most {MARKS_PER_CALL} buckets, which are linked"
            )));
        }
        for bucket in buckets {
            self.mark_copied(bucket).await.map_err(unavailable)?;
        }
        Ok(())
    }

    /// Tells another region of each mark once.
    pub(super) async fn send_marks(&self, remote: &Remote) {
        let mut sent = BTreeSet::new();
        loop {
            remote.next_heartbeat().await;
            let session = remote.session(Purpose::Awaited).ok();
            let Some((session, ring)) = session.zip(self.cluster.store.ring()) else { continue };
            let mut marks = marks_in(&self.cluster.store.settings(), &ring.mesh().buckets);
            marks.retain(|bucket| session.terms.profile.buckets.include(bucket) && !sent.contains(bucket));
            marks.truncate(MARKS_PER_CALL);
            if !marks.is_empty() && remote.ask(&session, call::link_copied(session.own, marks.clone())).await.is_ok() {
                sent.extend(marks);
            }
        }
    }

    /// Asks all live members, because a new mark takes seconds to reach this node.
    pub(super) async fn marked(&self, among: &Patterns) -> BTreeSet<BucketName> {
        let ask = |node| tokio::time::timeout(SETTINGS_TIMEOUT, self.marks_of(node, among));
        let answers = join_all(self.live_members().into_iter().map(ask)).await;
        answers.into_iter().flat_map(|answer| answer.ok().flatten().unwrap_or_default()).collect()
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
