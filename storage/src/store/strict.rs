//! This node as an acceptor of [strict keys](starling_core::strict).
//!
//! A proposal goes through the writer, like every change of a record. A promise does not: it changes only memory, and then
//! reads the record. If a writer has just let a proposal for the same key pass, the promise first waits for that batch.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::ring::{Epoch, Ring};
use starling_core::strict::{Ballot, Declined, Losses, Promises, Vote};
use starling_core::token::{Partition, Token};
use starling_core::tombstone_gc::Round;
use starling_core::transition::Pull;

use super::Store;
use crate::engine::{Engine, EngineError};
use crate::error::StoreError;
use crate::keys::RecordKey;
use crate::meta;
use crate::shared::lock;
use crate::unfinished_index;
use crate::writer::Change;

/// The ceiling is raised this far above a ballot, so that about one promise in a million needs a sync.
const CEILING_STEP: u64 = 1 << 20;

pub(crate) struct AcceptorState {
    /// One for each writer.
    pub shards: Vec<Mutex<AcceptorShard>>,
    /// The durable upper limit of all promises (R24).
    ceiling: AtomicU64,
    pub losses: Mutex<Losses>,
    /// Whether this run has declined a request because its partition is closed.
    has_declined: AtomicBool,
    /// See [`Store::has_seen_transactions`].
    pub has_seen_transactions: AtomicBool,
    /// See [`Store::has_table_catalog`].
    pub has_table_catalog: AtomicBool,
}

pub(crate) struct AcceptorShard {
    promises: Promises,
    /// The keys with a proposal in the writer's current batch.
    unsynced: Vec<Token>,
}

impl AcceptorState {
    pub fn read(engine: &dyn Engine, writers: usize) -> Result<AcceptorState, EngineError> {
        let ceiling = meta::read_ballot_ceiling(engine)?;
        let shard = |_| Mutex::new(AcceptorShard { promises: Promises::after_start(ceiling), unsynced: Vec::new() });
        Ok(AcceptorState {
            shards: (0..writers).map(shard).collect(),
            ceiling: AtomicU64::new(ceiling.0),
            losses: Mutex::new(meta::read_losses(engine)?),
            has_declined: AtomicBool::new(false),
            has_table_catalog: AtomicBool::new(meta::read_has_table_catalog(engine)?),
            // A salvaged store has only the index.
            has_seen_transactions: AtomicBool::new(
                meta::read_seen_transactions(engine)?
                    || !unfinished_index::keys(engine, None, 1).is_ok_and(|keys| keys.is_empty()),
            ),
        })
    }
}

impl AcceptorShard {
    /// The promise that a proposal has to meet. Later promises for the key wait until [`AcceptorShard::end_batch`].
    pub fn begin_accept(&mut self, key: Token) -> Ballot {
        self.unsynced.push(key);
        self.promises.promised(key)
    }

    pub fn end_batch(&mut self) {
        self.unsynced.clear();
    }
}

impl Store {
    /// Whether this node votes on a strict request. Ask before the record is read.
    ///
    /// # Errors
    /// Why this node abstains in the partition.
    pub fn check_vote(&self, partition: Partition) -> Result<(), Declined> {
        let abstention = self.abstention(partition);
        if abstention == Some(Declined::Closed) {
            self.shared.acceptor.has_declined.store(true, Ordering::Relaxed);
        }
        abstention.map_or(Ok(()), Err)
    }

    /// Why this node does not vote in a partition; none if it votes.
    pub fn abstention(&self, partition: Partition) -> Option<Declined> {
        let rebuild = lock(&self.shared.rebuild);
        lock(&self.shared.acceptor.losses).check_vote(&rebuild, partition).err()
    }

    /// No higher ballot was ever promised here.
    pub fn ballot_ceiling(&self) -> Ballot {
        Ballot(self.shared.acceptor.ceiling.load(Ordering::Acquire))
    }

    /// Makes the ceiling cover a ballot. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the ceiling could not be made durable.
    pub fn raise_ballot_ceiling(&self, ballot: Ballot) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        self.cover(ballot)
    }

    /// Promises a ballot that the ceiling covers. Afterwards the key's record shows every lower ballot that this node will
    /// ever accept.
    ///
    /// # Errors
    /// [`Declined::Overtaken`].
    pub async fn promise_ballot(&self, partition: Partition, key: Token, ballot: Ballot) -> Result<(), Declined> {
        let is_unsynced = {
            let mut shard = self.acceptor_of(partition);
            shard.promises.promise(key, ballot)?;
            shard.unsynced.contains(&key)
        };
        if is_unsynced {
            self.shared.wait_for_current_batches().await;
        }
        Ok(())
    }

    /// See [`Promises::last_prepared`].
    pub fn last_prepared(&self, partition: Partition, key: Token) -> Ballot {
        self.acceptor_of(partition).promises.last_prepared(key)
    }

    /// Stores a proposal with this node's vote, unless a higher ballot has overtaken it.
    ///
    /// # Errors
    /// [`StoreError`]; after [`StoreError::Unknown`] the proposal may have survived.
    pub async fn accept_proposal(
        &self,
        epoch: Epoch,
        key: ObjectKey,
        object: Object,
        vote: Vote,
    ) -> Result<Result<(), Declined>, StoreError> {
        self.submit(epoch, key, |reply| Change::Accept { object, vote, reply }).await
    }

    /// Whether a record has ever had the state of a transaction. If not, [`Store::unfinished_keys`] finds nothing.
    pub fn has_seen_transactions(&self) -> bool {
        self.shared.acceptor.has_seen_transactions.load(Ordering::Relaxed)
    }

    /// Whether this store has ever had a record of the table catalog. Does not read the disk.
    pub fn has_table_catalog(&self) -> bool {
        self.shared.acceptor.has_table_catalog.load(Ordering::Relaxed)
    }

    /// Up to `limit` keys whose records have an intent, an open commit or a mark, in storage order. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or is damaged.
    pub fn unfinished_keys(&self, after: Option<&ObjectKey>, limit: usize) -> Result<Vec<ObjectKey>, StoreError> {
        let layout = self.serving_layout()?;
        let last = after.map(|key| RecordKey::new(layout.partition_of(key), key));
        Ok(unfinished_index::keys(&*self.shared.engine, last.as_ref(), limit)?)
    }

    pub fn closed_partitions(&self) -> BTreeSet<Partition> {
        lock(&self.shared.acceptor.losses).closed().clone()
    }

    /// Whether this node knows that the cluster has strict keys. Closed partitions matter only then.
    pub fn has_seen_strict_keys(&self) -> bool {
        self.ballot_ceiling() > Ballot::default() || self.shared.acceptor.has_declined.load(Ordering::Relaxed)
    }

    /// See [`Losses::note_abstained`]. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn note_abstained(&self, pull: Pull) -> Result<(), StoreError> {
        self.change_losses(|losses| losses.note_abstained(pull))
    }

    /// Lets this node vote in its closed partitions again. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if that could not be made durable.
    pub fn reopen_partitions(&self) -> Result<(), StoreError> {
        self.change_losses(Losses::reopen)
    }

    /// Refuses the ballots of a GC round's strict tombstones for good (R27). The caller holds `meta_change`.
    pub(super) fn retire_ballots(&self, round: &Round) -> Result<(), StoreError> {
        let mut strict = round.tombstones.iter().filter(|(key, _)| key.bucket().properties().uses_paxos());
        strict.try_for_each(|(key, tombstone)| {
            let promised = self.acceptor_of(round.id.partition).promises.retire(Token::of(key), tombstone);
            self.cover(promised)
        })
    }

    /// The losses after a change and a [review](Losses::review). None if they stay the same.
    pub(super) fn reviewed_losses(&self, ring: &Ring, change: impl FnOnce(&mut Losses)) -> Option<Losses> {
        let mut losses = lock(&self.shared.acceptor.losses).clone();
        change(&mut losses);
        let rebuild = lock(&self.shared.rebuild).clone();
        losses.review(ring, self.identity().node, &rebuild);
        (losses != *lock(&self.shared.acceptor.losses)).then_some(losses)
    }

    /// Stores the [reviewed losses](Store::reviewed_losses). The caller holds `meta_change`.
    pub(super) fn review_losses(&self, ring: &Ring, change: impl FnOnce(&mut Losses)) -> Result<(), StoreError> {
        if let Some(losses) = self.reviewed_losses(ring, change) {
            self.write_meta(|batch| meta::write_losses(batch, &losses))?;
            *lock(&self.shared.acceptor.losses) = losses;
        }
        Ok(())
    }

    fn change_losses(&self, change: impl FnOnce(&mut Losses)) -> Result<(), StoreError> {
        let _one_at_a_time = lock(&self.shared.meta_change);
        self.check_health()?;
        self.ring().map_or(Ok(()), |ring| self.review_losses(&ring, change))
    }

    fn cover(&self, ballot: Ballot) -> Result<(), StoreError> {
        if ballot > self.ballot_ceiling() {
            let ceiling = ballot.plus(CEILING_STEP);
            self.write_meta(|batch| meta::write_ballot_ceiling(batch, ceiling))?;
            self.shared.acceptor.ceiling.store(ceiling.0, Ordering::Release);
        }
        Ok(())
    }

    fn acceptor_of(&self, partition: Partition) -> MutexGuard<'_, AcceptorShard> {
        lock(&self.shared.acceptor.shards[self.shared.shard_of(partition)])
    }
}
