//! Ballots, and how an object's clock holds one.

use serde::{Deserialize, Serialize};

use crate::clock::{Dot, History};
use crate::fault::{self, Fault};
use crate::ids::{Birth, DirectoryId};
use crate::object::Object;
use crate::ring::Epoch;

/// The history of the sibling with the value. Its counter is the ballot.
pub(super) const VALUE: History = History { directory: DirectoryId(0), birth: Birth(1) };
/// The history of the sibling with the receipts. Its counter is the ballot too.
pub(super) const RECEIPTS: History = History { directory: DirectoryId(0), birth: Birth(2) };

/// Strict writes are refused once the counter or the epoch no longer fits into its bits.
const COUNTER_BITS: u32 = 44;

/// The number of a round: the epoch in the high 20 bits, and a counter in the others. The default is below all rounds.
///
/// Every ballot of an epoch is above all ballots of earlier epochs, so promises need not move with the data (R23). A ballot
/// does not name its proposer. An acceptor promises each ballot only once, so only one proposer can get a majority for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Ballot(pub u64);

impl Ballot {
    /// The ballot under which a strict object was proposed.
    pub fn of(object: &Object) -> Ballot {
        Ballot(object.clock().counter(&VALUE))
    }

    /// The ballot, if this clock entry belongs to the value of a strict key.
    pub(crate) fn in_dot(dot: Dot) -> Option<Ballot> {
        (dot.history == VALUE).then_some(Ballot(dot.counter))
    }

    pub fn epoch(self) -> Epoch {
        Epoch(self.0 >> COUNTER_BITS)
    }

    /// The lowest ballot of `epoch` above this ballot. None if this ballot is of a later epoch.
    pub fn next_in(self, epoch: Epoch) -> Option<Ballot> {
        if fault::is_on(Fault::BallotWithoutEpoch) {
            return Some(self.plus(1));
        }
        Some(self.max(Ballot(epoch.0 << COUNTER_BITS)).plus(1)).filter(|next| next.epoch() == epoch)
    }

    #[must_use]
    pub fn plus(self, rounds: u64) -> Ballot {
        Ballot(self.0.saturating_add(rounds))
    }
}
