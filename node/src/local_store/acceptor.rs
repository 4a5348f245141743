//! Answers the proposers of [strict keys](starling_core::strict), on this node and on its peers.

use starling_core::cut::CutId;
use starling_core::fault::{self, Fault};
use starling_core::report::{Failure, Refusal};
use starling_core::ring::Ring;
use starling_core::strict::{Declined, Held, Prepare, Vote};
use starling_core::token::Token;
use starling_proto::strict::{StrictAccept, StrictRead};

use crate::local_store::{LocalStore, store_failure};

impl LocalStore {
    /// `ring` has the epoch of the request.
    ///
    /// # Errors
    /// [`Declined`]. A damaged record is an error too: it may have held the chosen state (R28).
    pub(crate) async fn strict_read(&self, ring: &Ring, read: StrictRead) -> Result<Held, Declined> {
        let StrictRead { epoch, key, prepare, known } = read;
        let (partition, token) = (ring.read().partition_of(&key), Token::of(&key));
        self.check_vote(partition)?;
        if let Some(ballot) = prepare.and_then(Prepare::promise) {
            if ballot > self.ballot_ceiling() {
                Box::pin(self.change(move |store| store.raise_ballot_ceiling(ballot))).await.map_err(store_failure)?;
            }
            self.promise_ballot(partition, token, ballot).await?;
        }
        let record = match self.read_record(&key).await.map_err(store_failure) {
            Err(Failure::Refused(Refusal::Damaged)) if fault::is_on(Fault::DamagedIsAbsent) => None,
            record => record?,
        };
        self.check_fence(key.bucket(), key.key()).map_err(store_failure)?;
        let held = Held::of(record.unwrap_or_default(), self.last_prepared(partition, token), known);
        let gc_fence = self.rounds_over(epoch, partition);
        self.check_epoch(epoch).map_err(store_failure)?;
        prepare.map_or(Ok(()), |prepare| prepare.check(&held, gc_fence)).map(|()| held)
    }

    /// `ring` has the epoch of the request. Waits until the proposal is durable, and returns the cut that is open then.
    /// If a cut reaches this node later, the barrier of that cut finds the proposal (R62).
    ///
    /// # Errors
    /// [`Declined`].
    pub(crate) async fn strict_accept(&self, ring: &Ring, accept: StrictAccept) -> Result<Option<CutId>, Declined> {
        let StrictAccept { epoch, key, object } = accept;
        self.check_vote(ring.read().partition_of(&key))?;
        let vote = Vote::new(&object, &ring.primaries(&key));
        self.accept_proposal(epoch, key, object, vote).await.map_err(store_failure)??;
        Ok(self.cut().open_id())
    }
}
