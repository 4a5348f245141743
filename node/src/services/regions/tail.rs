//! The *tail*: the changes that this node had not shipped when another region unlinked this region. That region may have
//! removed tombstones since, so an operator looks at the keys before they are sent.

use std::collections::BTreeSet;

use starling_core::ids::ClusterId;
use starling_core::name::BucketName;
use starling_core::object::Sibling;
use starling_core::region::{Holding, LinkError, LinkStanding, Undelivered};
use starling_proto::control::ControlError;
use starling_proto::region::{TailKey, TailPage, TailRequest};
use starling_storage::{Store, StoreError};

use super::Regions;
use super::log_shipping::versions_in;
use crate::services::{internal, invalid};
use crate::support::region::{Outcome, Purpose, Remote, Version};

/// Few enough keys that their values are sent within one call of the operator.
const KEYS_PER_PAGE: usize = 256;

impl Regions {
    pub(crate) async fn tail(&self, TailRequest { name, from, sends }: TailRequest) -> Result<TailPage, ControlError> {
        let remote = self.coordinator.remotes.all().iter().find(|remote| remote.name == name).cloned();
        let remote = remote.ok_or_else(|| invalid(LinkError::Unknown(name.clone())))?;
        if from.is_none() {
            // The region may have started, or been unlinked, only a moment ago.
            remote.next_heartbeat().await;
        }
        if remote.contact().map_err(invalid)?.terms.standing != LinkStanding::Unlinked {
            return Err(invalid(format!(
                "{name} has not unlinked this region, so the link ships all writes by itself unless it is paused"
            )));
        }
        let (region, end) = (remote.id.origin, self.cluster.store.log_end().await.map_err(internal)?);
        let read = move |store: &Store| {
            let span = (from.unwrap_or(store.shipped_to(region)?), end);
            let (page, is_trimmed) = store.linked_changes(span, KEYS_PER_PAGE, |_| true)?;
            Ok((page, is_trimmed || !are_logs_enough(store, region)?))
        };
        let (page, has_gap) = self.cluster.store.read(read).await.map_err(internal)?;
        let versions = versions_in(&page);
        let theirs = remote.holdings(Purpose::Tail, &versions).await.map_err(invalid)?;
        let outcomes = match sends {
            true => self.send_tail(&remote, &versions, &theirs).await?,
            false => vec![Ok(()); versions.len()],
        };
        let keys = versions.into_iter().zip(theirs).zip(outcomes);
        let lacking = keys.filter(|((_, theirs), _)| *theirs != Holding::Covers);
        // Tombstone GC has removed these versions. A fallback that still holds a version reports it from its own log.
        let lacking = lacking.filter(|(_, outcome)| *outcome != Err(Undelivered::NotHeld));
        let lacking: Vec<_> = lacking.map(|(((key, _), theirs), outcome)| (key, theirs, outcome.err())).collect();
        let describe = move |store: &Store| {
            let keys = lacking.into_iter().map(|(key, theirs, failure)| {
                // A damaged record must not stop the rescue of the other keys.
                let is_delete = store
                    .get(&key)
                    .ok()
                    .flatten()
                    .is_some_and(|object| object.siblings().iter().all(Sibling::is_removal));
                TailKey { key, is_delete, theirs, failure }
            });
            Ok(keys.collect::<Vec<_>>())
        };
        let keys = self.cluster.store.read(describe).await.map_err(internal)?;
        Ok(TailPage { keys, next: (!page.is_last).then_some(page.next), has_gap })
    }

    /// Holds back the counters that the other region may have got as copies, which the originals would double.
    async fn send_tail(
        &self,
        remote: &Remote,
        versions: &[Version],
        theirs: &[Holding],
    ) -> Result<Vec<Outcome>, ControlError> {
        let bucket = |at: usize| versions[at].0.bucket();
        let has_counters = |at: usize| bucket(at).properties().has_counters();
        let mut held_back: Vec<usize> =
            (0..versions.len()).filter(|at| theirs[*at] == Holding::Other && has_counters(*at)).collect();
        if !held_back.is_empty() {
            let copied = self.copied_in(remote).await?;
            held_back.retain(|at| copied.contains(bucket(*at)));
        }
        let mut theirs = theirs.to_vec();
        held_back.iter().for_each(|at| theirs[*at] = Holding::Covers);
        let mut outcomes = remote.send_missing(Purpose::Tail, versions, &theirs).await.map_err(invalid)?;
        held_back.iter().for_each(|at| outcomes[*at] = Err(Undelivered::Mismatch));
        Ok(outcomes)
    }

    /// A mark does not say when its bucket last got copies. So the marks from before the unlink count too.
    async fn copied_in(&self, remote: &Remote) -> Result<BTreeSet<BucketName>, ControlError> {
        let ring = self.cluster.serving_ring().map_err(|not| invalid(not.reason))?;
        let (mesh, name) = (ring.mesh(), &remote.name);
        let link = mesh.links.get(name).ok_or_else(|| invalid(LinkError::Unknown(name.clone())))?;
        Ok(self.ask_inventory(name, &link.addresses, &mesh.buckets).await?.restored)
    }
}

/// Only a comparison ships the writes from before the link, and the writes whose log has left with its member.
fn are_logs_enough(store: &Store, region: ClusterId) -> Result<bool, StoreError> {
    let Some((last, ring)) = store.last_comparison(region)?.zip(store.ring()) else { return Ok(false) };
    Ok(ring.mesh().link_to(region).is_some_and(|(_, link)| last.is_continued_by(&ring, link.revision)))
}
