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
//! Tombstone GC removes all this memory. So a request must be younger than the [`retry_window`], and a tombstone stays until
//! its requests are older than that window.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{Attempt, Change, Moment, Outcome, Write};
use crate::codec;
use crate::expiry::CLOCK_PRECISION;
use crate::fault::{self, Fault};
use crate::wall::WallTime;

/// The most receipts of a key. Those with the earliest dates are dropped first. The receipts of retries are passed over, as
/// long as they take at most half of the room.
pub const MAX_RECEIPTS: usize = 512;

/// The most receipts of a key that are dated more than [`CLOCK_PRECISION`] ahead. Further postdated writes are refused. This
/// limit plus the half that is kept for retries stays below [`MAX_RECEIPTS`].
const MAX_POSTDATED: usize = MAX_RECEIPTS / 4;

/// How far the date of a request may be from the cluster's time.
pub fn retry_window(reap_after: Duration) -> Duration {
    reap_after.clamp(Duration::from_secs(10), Duration::from_secs(600))
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Receipts {
    /// Ascending by date.
    kept: Vec<Receipt>,
    /// The latest date of a dropped receipt.
    dropped: Option<WallTime>,
    /// The latest date of a dropped receipt that a retry has left.
    dropped_retry: Option<WallTime>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Receipt {
    request_hash: u64,
    change_hash: u32,
    date: WallTime,
    is_retry: bool,
    outcome: Outcome,
}

impl Receipts {
    /// The outcome of a write that must not be applied now. None if the write is new.
    pub fn judge(&self, write: &Write, moment: &Moment) -> Option<Outcome> {
        if fault::is_on(Fault::ForgetReceipts) {
            return None;
        }
        let request_hash = request_hash(write);
        if let Some(receipt) = self.kept.iter().find(|receipt| receipt.request_hash == request_hash) {
            return Some(if receipt.change_hash == change_hash(write) { receipt.outcome } else { Outcome::Reused });
        }
        let (dropped, refusal) = match write.attempt {
            Attempt::First => (self.dropped_retry, Outcome::Misdated),
            Attempt::Proposed | Attempt::Retry => (self.dropped, Outcome::Forgotten),
        };
        let window = moment.now.before(moment.retry_window)..=moment.now.after(moment.retry_window);
        let is_new = Some(write.date) > dropped && window.contains(&write.date);
        (!is_new || !self.has_room_for(write.date, moment)).then_some(refusal)
    }

    pub fn add(&mut self, write: &Write, outcome: Outcome) {
        let (date, is_retry) = (write.date, write.attempt == Attempt::Retry);
        let receipt =
            Receipt { request_hash: request_hash(write), change_hash: change_hash(write), date, is_retry, outcome };
        self.kept.insert(self.kept.partition_point(|kept| kept.date <= date), receipt);
    }

    /// Drops the receipts that have left the retry window, and those above [`MAX_RECEIPTS`].
    pub fn trim(&mut self, moment: &Moment) {
        let earliest = moment.now.before(moment.retry_window);
        let (mut all, mut retries) = (self.kept.len(), self.kept.iter().filter(|receipt| receipt.is_retry).count());
        self.kept.retain(|receipt| {
            let has_room = all <= MAX_RECEIPTS || (receipt.is_retry && retries <= MAX_RECEIPTS / 2);
            if has_room && receipt.date >= earliest {
                return true;
            }
            (all, retries) = (all - 1, retries - usize::from(receipt.is_retry));
            self.dropped = self.dropped.max(Some(receipt.date));
            self.dropped_retry = self.dropped_retry.max(receipt.is_retry.then_some(receipt.date));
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
}

fn request_hash(write: &Write) -> u64 {
    xxh3_64(&write.request.0.to_le_bytes())
}

/// Leaves out the expiry time, because each attempt gets a different one.
fn change_hash(write: &Write) -> u32 {
    let hash = match &write.change {
        Change::Set(value) | Change::SetKeepingExpiry(value) => value.hash().0,
        Change::Apply { operation, .. } => xxh3_64(&codec::encode_short(operation)),
    };
    (hash >> 32) as u32
}
