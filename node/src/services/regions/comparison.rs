//! Compares the hash trees of the linked buckets with another region, and offers the keys that may differ. This fills a
//! new region, and repairs what the change logs have missed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_core::name::ObjectKey;
use starling_core::region::{Descent, Undelivered};
use starling_core::ring::Ring;
use starling_core::token::Partition;
use starling_core::tree::{Branch, Tree as _};
use starling_proto::bulk::MAX_BULK_KEYS;
use starling_proto::control::call;
use starling_storage::Store;

use super::sender::{Era, Sender};
use crate::support::region::{LinkFailure, Purpose, members};

/// Regions are compared this many times less often than the replicas within a region.
const SLOWDOWN: u32 = 6;
/// Partitions that share their calls. After a start, the first sum of a partition reads all its leaves.
const PARTITIONS_PER_GROUP: usize = 8;
const GROUPS_AT_ONCE: usize = 2;
const BRANCHES_PER_CALL: usize = 128;
/// With a longer backlog, a comparison would mostly find what the log is about to ship.
const TOLERATED_LAG: Duration = Duration::from_secs(2);

impl Sender {
    pub(super) async fn compare_regularly(&self) {
        let interval = self.cluster.config.anti_entropy_interval.saturating_mul(SLOWDOWN);
        let (mut last_full, mut last_without_backlog) = (Instant::now(), Instant::now());
        loop {
            self.remote.next_heartbeat().await;
            let ready = self.ready_to_compare();
            if ready.is_some() && self.progress().sends.age > TOLERATED_LAG && last_without_backlog.elapsed() < interval
            {
                continue;
            }
            last_without_backlog = Instant::now();
            let Some((ring, era)) = ready else { continue };
            let is_full = last_full.elapsed() >= interval;
            let partitions = self.uncompared(&ring, Some(era).filter(|_| !is_full));
            let groups: Vec<_> = partitions.chunks(PARTITIONS_PER_GROUP).map(<[_]>::to_vec).collect();
            let compared =
                stream::iter(groups).map(|group| self.compare(&ring, era, group)).buffer_unordered(GROUPS_AT_ONCE);
            match compared.try_collect::<()>().await {
                Ok(()) if is_full => last_full = Instant::now(),
                Ok(()) => {}
                Err(failure) => tracing::debug!(region = %self.remote.name, %failure, "a comparison has failed"),
            }
        }
    }

    /// Trees over different buckets would differ everywhere.
    fn ready_to_compare(&self) -> Option<(Arc<Ring>, Era)> {
        let (ring, session) = (self.cluster.serving_ring().ok()?, self.remote.session(Purpose::Replication).ok()?);
        let era = self.era(ring.mesh().links.get(&self.remote.name)?)?;
        (session.terms.profile.buckets == ring.mesh().buckets).then_some((ring, era))
    }

    async fn compare(&self, ring: &Arc<Ring>, era: Era, partitions: Vec<Partition>) -> Result<(), LinkFailure> {
        let mut open: Vec<Branch> = partitions.iter().copied().map(Branch::root).collect();
        // A partition is given up at its first failure, so that a region with a full disk does not get all of its values.
        let (mut intact, mut keys) = (BTreeSet::from_iter(partitions), Vec::new());
        while !open.is_empty() {
            let branches = open.split_off(open.len().saturating_sub(BRANCHES_PER_CALL));
            for (branch, descent) in self.descents(ring, branches).await? {
                match descent.filter(|_| intact.contains(&branch.partition)) {
                    Some(Descent::Done) => {}
                    Some(Descent::CompareChildren) => open.extend(branch.children()),
                    Some(Descent::OfferKeys) => keys.extend(self.keys_in(Arc::clone(ring), branch).await?),
                    None => drop(intact.remove(&branch.partition)),
                }
                while keys.len() >= MAX_BULK_KEYS {
                    self.offer_keys(ring, keys.split_off(keys.len() - MAX_BULK_KEYS), &mut intact).await?;
                }
            }
        }
        self.offer_keys(ring, keys, &mut intact).await?;
        let mut progress = self.progress();
        let earlier = progress.compared.take().filter(|(of, _)| *of == era);
        intact.extend(earlier.into_iter().flat_map(|(_, partitions)| partitions));
        progress.compared = Some((era, intact));
        Ok(())
    }

    /// None for a branch whose sum is unknown on either side.
    async fn descents(
        &self,
        ring: &Arc<Ring>,
        branches: Vec<Branch>,
    ) -> Result<Vec<(Branch, Option<Descent>)>, LinkFailure> {
        let session = self.remote.session(Purpose::Replication)?;
        let own = members::own_sums(&self.cluster, Arc::clone(ring), branches.clone()).await?;
        let theirs =
            self.remote.ask_each(&session, branches.len(), call::link_sums(session.own, branches.clone())).await?;
        let sums = own.into_iter().zip(theirs).map(|(own, theirs)| own.zip(theirs));
        Ok(branches
            .into_iter()
            .zip(sums)
            .map(|(at, sums)| (at, sums.map(|(own, theirs)| Descent::at(at, own, theirs))))
            .collect())
    }

    async fn keys_in(&self, ring: Arc<Ring>, branch: Branch) -> Result<Vec<ObjectKey>, LinkFailure> {
        let read = move |store: &Store| store.with_linked_tree(&ring, |tree| tree.keys(branch));
        Ok(self.cluster.store.read(read).await?.into_keys().collect())
    }

    async fn offer_keys(
        &self,
        ring: &Ring,
        keys: Vec<ObjectKey>,
        intact: &mut BTreeSet<Partition>,
    ) -> Result<(), LinkFailure> {
        let copies = members::read(&self.cluster, (self.cluster.id(), ring.epoch()), &keys, true).await;
        let mut versions = Vec::with_capacity(keys.len());
        for (key, copy) in keys.into_iter().zip(copies) {
            match copy {
                Ok(copy) => versions.extend(copy.content.map(|content| (key, content.into_clock()))),
                Err(_) => drop(intact.remove(&ring.read().partition_of(&key))),
            }
        }
        let outcomes = self.remote.offer(&versions).await?;
        for ((key, _), outcome) in versions.iter().zip(&outcomes) {
            if outcome.is_err_and(|reason| !reason.is_permanent() && reason != Undelivered::Mismatch) {
                intact.remove(&ring.read().partition_of(key));
            }
        }
        self.progress().note(versions, &outcomes, self.cluster.store.wall());
        Ok(())
    }
}
