//! Cuts: restore points that never split a [transaction](crate::transaction).
//!
//! A backup opens a numbered [`Cut`]. Each transaction is before or after that cut, with all its writes.
//!
//! 1. **Open.** One strict key decides the number. Each member then stores the number, and waits until the intents that
//!    it holds are decided. After this *barrier*, every transaction before the cut has ended (R62).
//! 2. **Number.** A prepare is after the cut if an acceptor of its intent has the number, or if its key has a [`Mark`].
//!    A transaction is after the cut if one of its prepares is, or if its home has a mark (R63).
//! 3. **Mark.** The first transaction after the cut that writes a key moves the key's old value into a mark.
//! 4. **Drain.** The backup reads the change logs up to where they ended after the barrier. It saves the values as
//!    usual, and keeps the marks' values in [`Befores`].
//! 5. **Confirm.** If the cut is still open, no mark has been removed, and the point is *whole* (R64).
//! 6. **Close.** From now on, each round of a key drops the key's mark.
//!
//! No write waits for a cut. `docs/internals/backup.md` gives the reasons.

mod befores;

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::befores::Befores;
use crate::codec::{self, DecodeError};
use crate::fault::{self, Fault};
use crate::index::Catalog;
use crate::name::ObjectKey;
use crate::object::Sibling;
use crate::ring::Epoch;
use crate::wall::WallTime;

/// After this time, any node closes a cut.
pub const LIFETIME: Duration = Duration::from_secs(10);

const FORMAT: u8 = 1;

/// The number of a cut. It is at least the time of the opening, in milliseconds since the Unix epoch. So a number is not
/// repeated after a rollback or the loss of the cut's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct CutId(pub u64);

/// The last cut of a cluster. All earlier cuts are closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Cut {
    pub id: CutId,
    pub opened: WallTime,
    /// The cut is void in any other epoch, because a new primary or a new disk may vote without its number.
    pub epoch: Epoch,
    pub is_open: bool,
}

/// What a backup that asks for a cut has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// Replace the last cut with this one.
    Open(Cut),
    /// Use the last cut.
    Join,
    /// The last cut is open, and the backup may lack some of its marks.
    Wait,
}

/// A key's note that a transaction after a cut has written it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub cut: CutId,
    /// The key's value before the first such write. None if the key had no value.
    pub before: Option<Sibling>,
}

impl Default for Cut {
    fn default() -> Cut {
        Cut { id: CutId(0), opened: WallTime(0), epoch: Epoch(0), is_open: false }
    }
}

impl Cut {
    /// The strict key that decides the cuts.
    pub fn key() -> ObjectKey {
        ObjectKey::new(Catalog::group().bucket().clone(), "cuts/last").expect("the key is short")
    }

    /// `joins_after` comes from [`Befores::joins_after`].
    pub fn admit(self, joins_after: Option<CutId>, epoch: Epoch, now: WallTime) -> Admission {
        if !self.is_open || self.epoch < epoch || self.time_left(now).is_zero() {
            let id = CutId(now.0.max(self.id.0 + 1));
            return Admission::Open(Cut { id, opened: now, epoch, is_open: true });
        }
        let has_all_marks = joins_after.is_some_and(|earlier| earlier < self.id) || fault::is_on(Fault::JoinEarlierCut);
        if has_all_marks && self.epoch == epoch { Admission::Join } else { Admission::Wait }
    }

    /// The time until any node may close the cut. It is also zero if a wrong clock has dated the cut far in the future.
    pub fn time_left(self, now: WallTime) -> Duration {
        LIFETIME.saturating_sub(Duration::from_millis(now.0.abs_diff(self.opened.0)))
    }

    /// Whether this chosen state of the cut's key proves that no mark of `cut` is missing (R64). A majority of each
    /// partition must still be in `epoch`.
    pub fn confirms(self, cut: Cut, epoch: Epoch) -> bool {
        let is_open = (self == cut && self.is_open) || fault::is_on(Fault::TrustClosedCut);
        is_open && (epoch == cut.epoch || fault::is_on(Fault::CutAcrossEpochs))
    }

    pub fn closed(self) -> Cut {
        Cut { is_open: false, ..self }
    }

    pub fn open_id(self) -> Option<CutId> {
        self.is_open.then_some(self.id)
    }

    /// This cut and all earlier ones are closed.
    pub fn last_closed(self) -> CutId {
        CutId(self.id.0.saturating_sub(self.is_open.into()))
    }

    /// The later one of two chosen states.
    pub fn or_later(self, other: Cut) -> Cut {
        if (other.id, !other.is_open) > (self.id, !self.is_open) { other } else { self }
    }

    /// The value of the strict key.
    pub fn encode(self) -> Bytes {
        codec::encode(&(FORMAT, self)).into()
    }

    /// # Errors
    /// The value is damaged, or a newer build has written it.
    pub fn decode(value: &[u8]) -> Result<Cut, DecodeError> {
        match value.split_first() {
            Some((&FORMAT, body)) => codec::decode(body, body.len(), "the last cut"),
            Some(_) | None => Err(DecodeError::invalid("the last cut", "its format is unknown")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime(50_000);
    const OPEN: Cut = Cut { id: CutId(50_000), opened: NOW, epoch: Epoch(2), is_open: true };

    #[test]
    fn a_backup_joins_only_a_cut_of_its_epoch_that_is_later_than_its_scans() {
        let admit = |joins_after: Option<u64>, epoch| OPEN.admit(joins_after.map(CutId), Epoch(epoch), NOW);
        assert_eq!(admit(Some(49_999), 2), Admission::Join);
        assert_eq!([admit(None, 2), admit(Some(50_000), 2), admit(Some(49_999), 1)], [Admission::Wait; 3]);
        assert_eq!(admit(None, 3), Admission::Open(Cut { id: CutId(50_001), epoch: Epoch(3), ..OPEN }));
    }

    #[test]
    fn a_number_is_repeated_neither_after_a_fast_clock_nor_after_the_loss_of_the_key() {
        let next = |last: Cut, now| match last.admit(None, Epoch(2), now) {
            Admission::Open(cut) => cut.id,
            other => panic!("{other:?}"),
        };
        assert!(next(OPEN, NOW.before(LIFETIME)) > OPEN.id);
        assert!(next(Cut::default(), NOW.after(LIFETIME)) > OPEN.id);
    }

    #[test]
    fn a_late_message_does_not_open_a_closed_cut_again() {
        assert_eq!([OPEN.closed().or_later(OPEN), OPEN.or_later(OPEN.closed())], [OPEN.closed(); 2]);
        assert_eq!([OPEN.last_closed(), OPEN.closed().last_closed()], [CutId(49_999), OPEN.id]);
    }

    /// Stores keep these bytes. If the test fails, fix the code and not the test.
    #[test]
    fn the_key_and_its_value_are_frozen() {
        let cut = Cut { id: CutId(9), opened: WallTime(8), epoch: Epoch(2), is_open: true };
        assert_eq!((Cut::key().bucket().as_str(), &Cut::key().key()[..]), ("$catalog", &b"cuts/last"[..]));
        assert_eq!(cut.encode(), b"\x01\x09\x08\x02\x01"[..]);
        assert_eq!(Cut::decode(&cut.encode()).unwrap(), cut);
    }
}
