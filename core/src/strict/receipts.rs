//! Receipts: a strict key remembers its recent writes and their outcomes, so that no write is applied twice (R26).
//!
//! The receipts are part of the state that the acceptors choose. Their number is limited, so the key also remembers the
//! latest date among the receipts that it has dropped. All attempts of a request have the same date. An attempt without a
//! receipt is therefore new if its date is later, whatever the clocks show.
//!
//! A hot key drops its receipts within milliseconds, and would refuse every client whose clock is slightly behind. But a
//! first attempt can only repeat a retry that has overtaken it. So first attempts are compared only with the dropped
//! receipts of retries, which are rare and are kept longer.
//!
//! If a key dropped a receipt with a future date, it would refuse the clients whose clocks are right. So a key takes only
//! `MAX_POSTDATED` receipts that are dated more than a second ahead, and never has to drop them for lack of room.
//!
//! If a request id has no date, its first attempt may have any date within the retry window. So its retry is new only if
//! the key has dropped no receipt within that window, or if [the acceptors](super::RequestMemory) have never seen it. The
//! first attempt may also arrive after the retry, and then gets a later date. So the receipt of such a retry stays for the
//! whole window (R53).
//!
//! Tombstone GC removes all this memory. So a request must be younger than the [`retry_window`], and a tombstone stays until
//! its requests are older than that window.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{Attempt, Moment, Recollection};
use crate::expiry::CLOCK_PRECISION;
use crate::fault::{self, Fault};
use crate::ids::RequestId;
use crate::wall::WallTime;

/// The most receipts of a key. Those with the earliest dates are dropped first. The receipts of retries are passed over, as
/// long as they take at most half of the room.
pub const MAX_RECEIPTS: usize = 512;

/// The room for the receipts of retries. If undated retries fill it, further undated retries are refused.
const MAX_RETRIES: usize = MAX_RECEIPTS / 2;

/// The most receipts of a key that are dated more than [`CLOCK_PRECISION`] ahead. Further postdated writes are refused. This
/// limit plus [`MAX_RETRIES`] stays below [`MAX_RECEIPTS`].
const MAX_POSTDATED: usize = MAX_RECEIPTS / 4;

pub(crate) const MIN_RETRY_WINDOW: Duration = Duration::from_secs(10);

/// How far the date of a request may be from the cluster's time.
pub fn retry_window(reap_after: Duration) -> Duration {
    reap_after.clamp(MIN_RETRY_WINDOW, Duration::from_secs(600))
}

/// How a write or a transaction identifies itself to the receipts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub request: RequestId,
    pub date: WallTime,
    pub attempt: Attempt,
    /// A hash of what the request does.
    pub digest: u64,
}

/// Why the receipts refuse a request. See the variants with the same names in [`super::Outcome`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimRefused {
    Reused,
    Misdated,
    Forgotten,
}

/// `O` is the outcome that a receipt stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receipts<O> {
    /// Ascending by date.
    kept: Vec<Receipt<O>>,
    /// The latest date of a dropped receipt.
    dropped: Option<WallTime>,
    /// The latest date of a dropped receipt that a retry has left.
    dropped_retry: Option<WallTime>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Receipt<O> {
    request_hash: u64,
    change_hash: u32,
    date: WallTime,
    left_by: LeftBy,
    outcome: O,
}

/// The kind of attempt that left a receipt. The variant's index is stored on disk, so keep the order. Only the items of
/// tables use `UndatedRetry`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum LeftBy {
    FirstAttempt,
    Retry,
    UndatedRetry,
}

impl<O: Copy> Receipts<O> {
    /// The outcome of a write that must not be applied now. None if the write is new.
    pub fn judge(&self, claim: &Claim, moment: &Moment) -> Option<Result<O, ClaimRefused>> {
        self.judge_with(claim, moment, Recollection::CannotTell)
    }

    /// Like [`Receipts::judge`], with what the acceptors remember of a request that the receipts [doubt](Receipts::doubts).
    pub fn judge_with(
        &self,
        claim: &Claim,
        moment: &Moment,
        recalled: Recollection,
    ) -> Option<Result<O, ClaimRefused>> {
        if fault::is_on(Fault::ForgetReceipts) {
            return None;
        }
        let request_hash = claim.request_hash();
        if let Some(receipt) = self.kept.iter().find(|receipt| receipt.request_hash == request_hash) {
            let is_same = receipt.change_hash == claim.change_hash();
            return Some(if is_same { Ok(receipt.outcome) } else { Err(ClaimRefused::Reused) });
        }
        let (dropped, refusal) = match claim.attempt {
            Attempt::First => (self.dropped_retry, ClaimRefused::Misdated),
            Attempt::Proposed | Attempt::Retry | Attempt::UndatedRetry | Attempt::Unnumbered => {
                (self.dropped, ClaimRefused::Forgotten)
            }
        };
        let window = moment.now.before(moment.retry_window)..=moment.now.after(moment.retry_window);
        let is_undated = claim.attempt == Attempt::UndatedRetry && !fault::is_on(Fault::DateRetryOnArrival);
        let earliest_attempt = if is_undated { *window.start() } else { claim.date };
        let is_unseen = match recalled {
            Recollection::NeverSeen => true,
            Recollection::Seen => false,
            Recollection::CannotTell => Some(earliest_attempt) > dropped,
        };
        let is_new = is_unseen && window.contains(&claim.date);
        let has_room =
            self.has_room_for(claim.date, moment) && (!is_undated || self.has_room_for_undated_retry(moment));
        (!is_new || !has_room).then_some(Err(refusal))
    }

    /// Whether an earlier attempt of an undated request may be among the dropped receipts.
    pub fn doubts(&self, claim: &Claim, moment: &Moment) -> bool {
        claim.attempt >= Attempt::UndatedRetry
            && self.dropped >= Some(moment.now.before(moment.retry_window))
            && !self.has(claim.request_hash())
            && !fault::is_on(Fault::DateRetryOnArrival)
    }

    pub fn add(&mut self, claim: &Claim, outcome: O) {
        let left_by = match claim.attempt {
            Attempt::First | Attempt::Proposed | Attempt::Unnumbered => LeftBy::FirstAttempt,
            Attempt::UndatedRetry if !fault::is_on(Fault::DropUndatedReceipt) => LeftBy::UndatedRetry,
            Attempt::Retry | Attempt::UndatedRetry => LeftBy::Retry,
        };
        let date = claim.date;
        let receipt =
            Receipt { request_hash: claim.request_hash(), change_hash: claim.change_hash(), date, left_by, outcome };
        self.kept.insert(self.kept.partition_point(|kept| kept.date <= date), receipt);
    }

    pub fn has(&self, request_hash: u64) -> bool {
        self.kept.iter().any(|receipt| receipt.request_hash == request_hash)
    }

    pub fn date_of(&self, request: RequestId) -> Option<WallTime> {
        let request_hash = hash_of(request);
        self.kept.iter().find(|receipt| receipt.request_hash == request_hash).map(|receipt| receipt.date)
    }

    pub fn len(&self) -> usize {
        self.kept.len()
    }

    /// The hashes of the requests whose receipts may be dropped within the retry window.
    pub fn droppable_hashes(&self) -> impl Iterator<Item = u64> {
        self.kept.iter().filter(|receipt| receipt.left_by != LeftBy::UndatedRetry).map(|receipt| receipt.request_hash)
    }

    /// Drops the receipts that have left the retry window. Also drops receipts in excess of [`MAX_RECEIPTS`], but only
    /// if `may_drop` returns true for their request hash.
    pub fn trim(&mut self, moment: &Moment, may_drop: impl Fn(u64) -> bool) {
        let earliest = moment.now.before(moment.retry_window);
        let (mut all, mut retries) = (self.kept.len(), self.kept.iter().filter(|receipt| receipt.is_retry()).count());
        self.kept.retain(|receipt| {
            let is_protected = match receipt.left_by {
                LeftBy::FirstAttempt => false,
                LeftBy::Retry => retries <= MAX_RETRIES,
                LeftBy::UndatedRetry => true,
            };
            if (all <= MAX_RECEIPTS || is_protected || !may_drop(receipt.request_hash)) && receipt.date >= earliest {
                return true;
            }
            (all, retries) = (all - 1, retries - usize::from(receipt.is_retry()));
            self.dropped = self.dropped.max(Some(receipt.date));
            self.dropped_retry = self.dropped_retry.max(receipt.is_retry().then_some(receipt.date));
            false
        });
    }

    /// Whether every node refuses all these requests because of their age. The clocks of two nodes can err in opposite
    /// directions.
    pub fn are_obsolete(&self, moment: &Moment) -> bool {
        let latest = self.dropped.max(self.kept.last().map(|receipt| receipt.date));
        latest < Some(moment.now.before(moment.retry_window + 2 * CLOCK_PRECISION))
    }

    fn has_room_for(&self, date: WallTime, moment: &Moment) -> bool {
        let postdated_after = moment.now.after(CLOCK_PRECISION);
        date <= postdated_after
            || self.kept.iter().filter(|receipt| receipt.date > postdated_after).count() < MAX_POSTDATED
    }

    /// Ignores receipts older than the retry window. A refused retry does not trim them, so they would block all retries.
    fn has_room_for_undated_retry(&self, moment: &Moment) -> bool {
        let earliest = moment.now.before(moment.retry_window);
        let recent = self.kept.iter().filter(|receipt| receipt.date >= earliest);
        recent.filter(|receipt| receipt.left_by == LeftBy::UndatedRetry).count() < MAX_RETRIES
    }
}

impl<O> Receipt<O> {
    fn is_retry(&self) -> bool {
        self.left_by != LeftBy::FirstAttempt
    }
}

impl<O> Default for Receipts<O> {
    fn default() -> Self {
        Receipts { kept: Vec::new(), dropped: None, dropped_retry: None }
    }
}

impl Claim {
    pub(super) fn request_hash(&self) -> u64 {
        hash_of(self.request)
    }

    fn change_hash(&self) -> u32 {
        (self.digest >> 32) as u32
    }
}

fn hash_of(request: RequestId) -> u64 {
    xxh3_64(&request.0.to_le_bytes())
}
