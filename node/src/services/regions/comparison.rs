//! Compares the hash trees of the linked buckets with another region, and offers the keys that may differ. This fills a
//! new region, and repairs what the change logs have missed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use starling_core::backoff::Backoff;
use starling_core::name::ObjectKey;
use starling_core::region::{Descent, LastComparison, OfferKind, Undelivered};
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
/// The pauses after failed passes.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(16));

/// The partitions of a group whose comparison has not succeeded.
#[derive(Default)]
struct Failed {
    /// The comparison stops here, so that a region with a full disk does not get all values in vain.
    given_up: BTreeSet<Partition>,
    /// Some buckets cannot be replicated, or keys cannot be set aside. The comparison continues for the other keys.
    incomplete: BTreeSet<Partition>,
}

impl Sender {
    pub(super) async fn compare_regularly(&self) {
        let interval = self.cluster.config.anti_entropy_interval.saturating_mul(SLOWDOWN);
        let (mut last_full, mut pause, mut backoff, mut recorded) = (Instant::now(), Duration::ZERO, BACKOFF, None);
        loop {
            tokio::time::sleep(pause).await;
            self.remote.next_heartbeat().await;
            if self.ready_to_compare().is_some() {
                drop(tokio::time::timeout(interval, self.wait_for_log()).await);
            }
            let Some((ring, era)) = self.ready_to_compare() else { continue };
            let is_full = last_full.elapsed() >= interval;
            let partitions = self.due_partitions(&ring, era, is_full);
            let groups: Vec<_> = partitions.chunks(PARTITIONS_PER_GROUP).map(<[_]>::to_vec).collect();
            stream::iter(groups)
                .for_each_concurrent(GROUPS_AT_ONCE, |group| self.compare_and_note(&ring, era, group))
                .await;
            if is_full {
                last_full = Instant::now();
            }
            let are_offered = !self.has_unoffered_hints(Some(era)) || self.offer_hints(&ring).await.unwrap_or(false);
            self.progress().hints_offered = are_offered.then_some(era);
            let is_complete = are_offered && self.uncompared(&ring, Some(era)).is_empty();
            let comparison = LastComparison::new(&ring, era.own_revision);
            if is_complete && recorded.as_ref() != Some(&comparison) {
                recorded = self.record(comparison).await;
            }
            (pause, backoff) = if is_complete { (Duration::ZERO, BACKOFF) } else { (backoff.advance(), backoff) };
        }
    }

    /// Stores that a tail needs only the change logs. Keys that are set aside may be older than these logs.
    async fn record(&self, comparison: LastComparison) -> Option<LastComparison> {
        if self.progress().set_aside.count() > 0 {
            return None;
        }
        let region = self.remote.id.origin;
        self.cluster
            .store
            .change(move |store| store.note_comparison(region, &comparison).map(|()| comparison))
            .await
            .ok()
    }

    /// Only one primary of each partition repeats a comparison.
    fn due_partitions(&self, ring: &Ring, era: Era, repeats: bool) -> Vec<Partition> {
        let mut due = self.uncompared(ring, Some(era));
        if repeats {
            let uncompared: BTreeSet<_> = due.iter().copied().collect();
            let is_own = |partition| members::comparer_of(&self.cluster, ring, partition) == Some(self.cluster.id());
            due.extend(ring.read().partitions().all().filter(|it| !uncompared.contains(it) && is_own(*it)));
        }
        due
    }

    async fn wait_for_log(&self) {
        while self.progress().sends.age > TOLERATED_LAG {
            self.remote.next_heartbeat().await;
        }
    }

    /// None unless the link is up and both regions link the same buckets. Trees over different buckets would differ
    /// everywhere.
    fn ready_to_compare(&self) -> Option<(Arc<Ring>, Era)> {
        let ring = self.cluster.serving_ring().ok()?;
        // Read the era before the session. Otherwise a comparison of the old buckets could count for a new revision.
        let (era, session) = (self.era(&ring)?, self.remote.session(Purpose::Replication).ok()?);
        (session.terms.profile.buckets == ring.mesh().buckets).then_some((ring, era))
    }

    async fn compare_and_note(&self, ring: &Arc<Ring>, era: Era, group: Vec<Partition>) {
        let is_repeated = self.compared_in(Some(era)).is_some_and(|(_, done)| group.iter().all(|it| done.contains(it)));
        let kind = if is_repeated { OfferKind::Later } else { OfferKind::First };
        let failed = self.compare(ring, kind, &group).await.unwrap_or_else(|failure| {
            tracing::debug!(region = %self.remote.name, %failure, "a comparison has failed");
            group.iter().copied().collect()
        });
        let mut progress = self.progress();
        let earlier = progress.compared.take().filter(|(of, _)| *of == era).map(|(_, done)| done).unwrap_or_default();
        let done = earlier.into_iter().chain(group).filter(|partition| !failed.contains(partition));
        progress.compared = Some((era, done.collect()));
    }

    /// Returns the partitions of which the other region may still lack something.
    async fn compare(
        &self,
        ring: &Arc<Ring>,
        kind: OfferKind,
        partitions: &[Partition],
    ) -> Result<BTreeSet<Partition>, LinkFailure> {
        let mut open: Vec<Branch> = partitions.iter().copied().map(Branch::root).collect();
        let (mut failed, mut keys) = (Failed::default(), Vec::new());
        while !open.is_empty() {
            let branches = open.split_off(open.len().saturating_sub(BRANCHES_PER_CALL));
            for (branch, descent) in self.descents(ring, branches).await? {
                match descent.filter(|_| !failed.given_up.contains(&branch.partition)) {
                    Some(Descent::Done) => {}
                    Some(Descent::CompareChildren) => open.extend(branch.children()),
                    Some(Descent::OfferKeys) => keys.extend(self.keys_in(Arc::clone(ring), branch).await?),
                    None => drop(failed.given_up.insert(branch.partition)),
                }
                while keys.len() >= MAX_BULK_KEYS {
                    self.offer_keys(ring, kind, keys.split_off(keys.len() - MAX_BULK_KEYS), &mut failed).await?;
                }
            }
        }
        self.offer_keys(ring, kind, keys, &mut failed).await?;
        Ok(&failed.given_up | &failed.incomplete)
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
        kind: OfferKind,
        keys: Vec<ObjectKey>,
        failed: &mut Failed,
    ) -> Result<(), LinkFailure> {
        let copies = members::read(&self.cluster, (self.cluster.id(), ring.epoch()), &keys, true).await;
        let mut versions = Vec::with_capacity(keys.len());
        for (key, copy) in keys.into_iter().zip(copies) {
            match copy {
                Ok(copy) => versions.extend(copy.content.and_then(|content| Some((key, content.into_clock()?)))),
                Err(_) => drop(failed.given_up.insert(ring.read().partition_of(&key))),
            }
        }
        let outcomes = self.remote.offer(kind, &versions).await?;
        for ((key, _), outcome) in versions.iter().zip(&outcomes) {
            match outcome {
                Err(Undelivered::Mismatch) => drop(failed.incomplete.insert(ring.read().partition_of(key))),
                Err(reason) if !reason.is_permanent() => drop(failed.given_up.insert(ring.read().partition_of(key))),
                Ok(()) | Err(_) => {}
            }
        }
        let partitions: Vec<_> = versions.iter().map(|(key, _)| ring.read().partition_of(key)).collect();
        if !self.progress().note(versions, &outcomes, self.cluster.store.wall()) {
            let undelivered = partitions.into_iter().zip(outcomes).filter(|(_, outcome)| outcome.is_err());
            failed.incomplete.extend(undelivered.map(|(partition, _)| partition));
        }
        Ok(())
    }

    /// A copy that no primary has yet is set aside. Returns false if there was no room for that.
    async fn offer_hints(&self, ring: &Ring) -> Result<bool, LinkFailure> {
        for target in self.cluster.store.hints().into_keys() {
            let mut after: Option<ObjectKey> = None;
            loop {
                let read = move |store: &Store| store.hints_for(target, after.as_ref(), MAX_BULK_KEYS);
                let mut hints = self.cluster.store.read(read).await?;
                let Some(last) = hints.last() else { break };
                after = Some(last.key.clone());
                hints.retain(|hint| ring.mesh().buckets.include(hint.key.bucket()));
                hints.retain(|hint| !ring.read().is_primary_of(&hint.key, self.cluster.id()));
                let versions: Vec<_> = hints.into_iter().map(|hint| (hint.key, hint.clock)).collect();
                let outcomes = self.remote.offer(OfferKind::First, &versions).await?;
                if !self.progress().note(versions, &outcomes, self.cluster.store.wall()) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
