//! The layout log on this node: the entries that the node has adopted, and its votes on the next entry.
//!
//! Each change is synced before the call returns, because other nodes rely on the answer.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::layout::{Layout, LayoutVersion};
use starling_core::paxos::{Ballot, Exclusion, Overtaken, Vote};
use starling_core::rebuild::Rebuild;
use starling_core::ring::{Epoch, InvalidDecree, LogDecree, LogEntry, Ring};
use starling_core::strict::Losses;

use super::Store;
use super::rebuild::rebuild_after;
use crate::engine::{Engine, EngineError};
use crate::error::StoreError;
use crate::meta;
use crate::shared::lock;

/// Why a layout or an entry of the log was not adopted.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error("this node belongs to cluster {ours}, the layout to {theirs}")]
    OtherCluster { ours: ClusterId, theirs: ClusterId },
    #[error("this node has adopted another layout of version {0}")]
    Forked(LayoutVersion),
    #[error("this node has adopted another decree in epoch {0}")]
    ForkedLog(Epoch),
    #[error(
        "this node has agreed to continue without members that are gone for good, and accepts nothing else in epoch {0}"
    )]
    BoundByForce(Epoch),
    #[error("this node belongs to no cluster yet")]
    NoCluster,
    #[error(transparent)]
    Invalid(#[from] InvalidDecree),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Why this node does not vote.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoVote {
    #[error(transparent)]
    Overtaken(#[from] Overtaken),
    /// The vote is not about the next entry of this node's log.
    #[error("this node is in epoch {0}")]
    OtherEpoch(Epoch),
    /// The node is not an acceptor, belongs to another cluster, or does not run on its registered directory.
    #[error("this node has no vote")]
    NoAcceptor,
    #[error(transparent)]
    Invalid(#[from] InvalidDecree),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Store {
    pub fn ring(&self) -> Option<Arc<Ring>> {
        self.shared.ring()
    }

    pub fn cluster(&self) -> Option<ClusterId> {
        self.ring().map(|ring| ring.cluster())
    }

    pub fn has_epoch(&self, epoch: Epoch) -> bool {
        self.shared.ring.load().as_ref().is_some_and(|ring| ring.epoch() == epoch)
    }

    /// The layout that reads use.
    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.shared.ring.load().as_ref().map(|ring| Arc::clone(ring.read()))
    }

    /// Adopts the first layout of a new cluster. Adopting it again changes nothing.
    ///
    /// # Errors
    /// [`AdoptError`] if the layout contradicts the present one, or if the store does not serve.
    pub fn adopt(&self, layout: Layout) -> Result<(), AdoptError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        if let Some(ours) = self.layout() {
            if ours.cluster() != layout.cluster() {
                return Err(AdoptError::OtherCluster { ours: ours.cluster(), theirs: layout.cluster() });
            }
            return if *ours == layout { Ok(()) } else { Err(AdoptError::Forked(layout.version())) };
        }
        let ring = Ring::first(layout.clone())?;
        self.write_meta(|batch| meta::write_first_layout(batch, &layout))?;
        self.use_ring(ring);
        Ok(())
    }

    /// Adopts the whole log of a cluster that this node joins.
    ///
    /// # Errors
    /// [`AdoptError`] if the log contradicts itself, if this node has a log already, or if the store does not serve.
    pub fn adopt_log(&self, log: &[LogEntry]) -> Result<(), AdoptError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        let (first, rest) = log.split_first().ok_or(AdoptError::NoCluster)?;
        let LogDecree::Begin { layout, .. } = &first.decree else { return Err(InvalidDecree::NotTheFirst.into()) };
        let beginning = Ring::first(layout.clone())?;
        if let Some(ours) = self.ring() {
            return Err(AdoptError::OtherCluster { ours: ours.cluster(), theirs: beginning.cluster() });
        }
        let (own, mut ring, mut losses) = (self.identity(), beginning, Losses::default());
        for entry in rest {
            ring = ring.after(entry)?;
            // A ring change does not wait for a new primary that has no source left, so the change may already have ended.
            if ring.directory_of(own.node) == Some(own.directory) {
                losses.review(&ring, own.node, &Rebuild::default());
            }
        }
        let rebuild = rebuild_after(own, rest, &ring);
        losses.review(&ring, own.node, &rebuild);
        self.write_meta(|batch| {
            meta::write_log(batch, layout, rest, &rebuild);
            meta::write_losses(batch, &losses);
        })?;
        *lock(&self.shared.acceptor.losses) = losses;
        *lock(&self.shared.rebuild) = rebuild;
        self.use_ring(ring);
        Ok(())
    }

    /// Adopts the next entry of the log. Adopting an entry again changes nothing. A batch of the epoch before may still
    /// be under way: see [`Store::adopted`].
    ///
    /// If the entry was learnt from a member that has adopted it, `of` is that member with its directory. This matters
    /// if this node has agreed to a forced removal. If the removal needs that member's agreement, and the member has
    /// adopted another entry, the removal has failed.
    ///
    /// # Errors
    /// [`AdoptError`] if the entry contradicts the log or that agreement, or if the store does not serve.
    pub fn append(&self, entry: &LogEntry, of: Option<(NodeId, DirectoryId)>) -> Result<(), AdoptError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        let ring = self.ring().ok_or(AdoptError::NoCluster)?;
        if entry.epoch <= ring.epoch() {
            let known = self.entries(Epoch(entry.epoch.0.saturating_sub(1)), 1)?;
            return if known.first() == Some(entry) { Ok(()) } else { Err(AdoptError::ForkedLog(entry.epoch)) };
        }
        let next = ring.after(entry)?;
        let vote = meta::read_vote(&*self.shared.engine, entry.epoch).map_err(StoreError::from)?;
        let adopted_by = of.filter(|(node, directory)| ring.directory_of(*node) == Some(*directory));
        if !vote.may_adopt(&entry.decree, adopted_by.map(|(node, _)| node)) {
            return Err(AdoptError::BoundByForce(entry.epoch));
        }
        let losses = self.reviewed_losses(&next, |_| {});
        self.write_meta(|batch| {
            meta::write_entry(batch, entry);
            self.begin_shipping(batch, &ring, &next);
            self.forget_unlinked(batch, &ring, &next);
            meta::delete_vote(batch, entry.epoch);
            if let Some(losses) = &losses {
                meta::write_losses(batch, losses);
            }
        })?;
        // The ring and the closed partitions change in one step, so that no vote sees only one of the two changes.
        let mut current = lock(&self.shared.acceptor.losses);
        if let Some(losses) = losses {
            *current = losses;
        }
        self.use_ring(next);
        Ok(())
    }

    fn use_ring(&self, ring: Ring) {
        if self.ring().is_none() {
            // Without a ring no batch was ever begun.
            self.shared.adopted.fetch_max(ring.epoch().0, Ordering::AcqRel);
        }
        self.select_linked_sums(&ring);
        self.shared.ring.store(Some(Arc::new(ring)));
    }

    /// Waits until no batch of an earlier epoch is under way, and returns the current epoch. From then on, no request
    /// of an earlier epoch reaches this disk.
    pub async fn adopted(&self) -> Option<Epoch> {
        let epoch = self.ring()?.epoch();
        self.shared.wait_for_batches_before(epoch).await;
        self.shared.adopted.fetch_max(epoch.0, Ordering::AcqRel);
        Some(epoch)
    }

    /// Up to `limit` entries of the log after an epoch. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn entries(&self, after: Epoch, limit: usize) -> Result<Vec<LogEntry>, StoreError> {
        let mut entries = Vec::new();
        if after < Epoch(1) && limit > 0 {
            entries.extend(meta::read_first_layout(&*self.shared.engine)?.map(Ring::first_entry));
        }
        let (after, left) = (after.max(Epoch(1)), limit - entries.len());
        entries.extend(meta::read_entries(&*self.shared.engine, after, left)?);
        Ok(entries)
    }

    /// Promises to take part in no earlier ballot about the entry of this epoch, and returns what was accepted before.
    /// The proposer names its cluster, because another cluster can have a log of the same length. Blocks on the disk.
    ///
    /// # Errors
    /// [`NoVote`]; nothing has changed, unless the store has failed.
    pub fn promise(
        &self,
        cluster: ClusterId,
        epoch: Epoch,
        ballot: Ballot,
    ) -> Result<Option<(Ballot, LogDecree)>, NoVote> {
        self.vote(cluster, epoch, ballot, |_, vote| Ok(vote.promise(ballot)?))
    }

    /// Accepts a decree for the entry of this epoch. Blocks on the disk.
    ///
    /// # Errors
    /// [`NoVote`]; nothing has changed, unless the store has failed.
    pub fn accept(&self, cluster: ClusterId, epoch: Epoch, ballot: Ballot, decree: LogDecree) -> Result<(), NoVote> {
        let excluded = decree.excluded();
        let excludes_this_node = excluded.is_some_and(|excluded| excluded.contains(&self.identity().node));
        if excludes_this_node || excluded.is_some() != ballot.is_forced() {
            return Err(NoVote::NoAcceptor);
        }
        self.vote(cluster, epoch, ballot, |ring, vote| {
            ring.after(&ring.entry(decree.clone()))?;
            Ok(vote.accept(ballot, decree)?)
        })
    }

    fn vote<T>(
        &self,
        cluster: ClusterId,
        epoch: Epoch,
        ballot: Ballot,
        change: impl FnOnce(&Ring, &mut Vote<LogDecree>) -> Result<T, NoVote>,
    ) -> Result<T, NoVote> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        let ring = self.ring().ok_or(NoVote::NoAcceptor)?;
        if epoch.0 != ring.epoch().0 + 1 {
            return Err(NoVote::OtherEpoch(ring.epoch()));
        }
        let identity = self.identity();
        let has_vote = ring.cluster() == cluster && ring.has_vote(identity.node, ballot);
        if !has_vote || ring.directory_of(identity.node) != Some(identity.directory) {
            return Err(NoVote::NoAcceptor);
        }
        let mut vote = meta::read_vote(&*self.shared.engine, epoch).map_err(StoreError::from)?;
        let answer = change(&ring, &mut vote)?;
        self.write_meta(|batch| meta::write_vote(batch, epoch, &vote))?;
        Ok(answer)
    }

    /// Whether this node has agreed to continue without lost members, and therefore adopts no other decree as the next
    /// entry. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn is_bound_by_force(&self) -> Result<bool, StoreError> {
        Ok(self.next_vote()?.is_bound_by_force())
    }

    /// The decree that this node has accepted as the next entry, if it does not know yet which one was chosen. Blocks
    /// on the disk.
    ///
    /// # Errors
    /// [`StoreError::Damaged`].
    pub fn accepted(&self) -> Result<Option<LogDecree>, StoreError> {
        Ok(self.next_vote()?.accepted().cloned())
    }

    /// This node's vote on the next entry of the log.
    fn next_vote(&self) -> Result<Vote<LogDecree>, StoreError> {
        let Some(ring) = self.ring() else { return Ok(Vote::default()) };
        Ok(meta::read_vote(&*self.shared.engine, Epoch(ring.epoch().0 + 1))?)
    }
}

/// The ring that follows from the log.
pub(crate) fn read_ring(engine: &dyn Engine) -> Result<Option<Ring>, EngineError> {
    let damaged = |error: InvalidDecree| EngineError::Damaged(format!("the layout log contradicts itself: {error}"));
    let Some(first) = meta::read_first_layout(engine)? else { return Ok(None) };
    let first = Ring::first(first).map_err(damaged)?;
    let entries = meta::read_entries(engine, first.epoch(), usize::MAX)?;
    entries.iter().try_fold(first, |ring, entry| ring.after(entry)).map(Some).map_err(damaged)
}
