//! Late attempts whose receipts the key has dropped (R38).
//!
//! A node that is cut off can hold more first attempts of a hot key than the key has [receipts](crate::request). So each
//! replica logs the receipts that it drops, outside of the record. The log is local, and only its replica can act on it:
//!
//! 1. A sibling is *possibly late* if it is so old that its receipt may have been dropped.
//! 2. After a merge, a replica looks up its possibly late siblings. It supersedes those whose write has been replaced.
//! 3. A get that has found a possibly late sibling on too few replicas repairs them, and then reads again. A majority
//!    has stored the retry, so one of the repaired replicas has the receipt.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Object, Sibling};
use crate::clock::{Clock, Dot};
use crate::datatype::LateEntries;
use crate::fault::{self, Fault};
use crate::ids::RequestId;
use crate::request::{MAX_DATE_AHEAD, RECEIPT_AGE, RequestTrace, ValueHash};
use crate::wall::WallTime;

/// A first attempt that arrives after a write that is this much younger has probably been retried.
const OVERTAKEN_AFTER: Duration = Duration::from_millis(500);

/// An entry of a replica's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedReceipt {
    pub trace: RequestTrace,
    /// The clock of the object that has dropped the receipt. The entry says nothing about an older copy, or about another key.
    pub clock: Clock,
}

impl DroppedReceipt {
    /// A replica keeps an entry for at least this long, and for as long as a member is absent.
    pub const AGE: Duration = Duration::from_hours(7 * 24);

    /// Whether the object includes an attempt of this write, or its replacement.
    pub fn is_of(&self, request: RequestId, value_hash: ValueHash, object: &Object) -> bool {
        (self.trace.request, self.trace.value_hash) == (request, value_hash) && self.applies_to(object)
    }

    fn applies_to(&self, object: &Object) -> bool {
        object.clock().covers_all(&self.clock) && !fault::is_on(Fault::ForgetDroppedReceipts)
    }
}

impl Sibling {
    /// Whether the write has a dated id, and began no later than `horizon`. Either of two clocks may say so.
    pub fn began_by(&self, horizon: Option<WallTime>) -> bool {
        self.request.date().is_some_and(|date| Some(date.min(self.stamp.wall())) <= horizon)
    }

    /// Whether the write began after `request`. An id without a date is judged by the sibling's timestamp.
    pub(crate) fn began_after(&self, request: RequestId) -> bool {
        Some(self.date().unwrap_or(self.stamp.wall())) > request.date()
    }

    /// The date of the id. It is capped, so that a clock that is far ahead cannot make all later writes look late.
    fn date(&self) -> Option<WallTime> {
        Some(self.request.date()?.min(self.stamp.wall().after(MAX_DATE_AHEAD)))
    }
}

impl Object {
    /// The key may have dropped the receipts of writes that began up to this time.
    pub fn receipt_horizon(&self) -> Option<WallTime> {
        let expired = self.greatest_stamp().map(|newest| newest.wall().before(RECEIPT_AGE));
        expired.max(self.requests().crowded_out_until())
    }

    /// Whether newer retries may have taken the place of this request's receipt.
    pub fn may_have_crowded_out(&self, request: RequestId) -> bool {
        request.date().is_some_and(|date| Some(date) <= self.requests().crowded_out_until())
    }

    /// Whether a first attempt with this id may have been retried, although this copy has no receipt of that. The copy may have
    /// dropped the receipt, or missed it.
    pub fn may_be_late(&self, request: RequestId) -> bool {
        let youngest = self.siblings().iter().filter_map(Sibling::date).max();
        let is_overtaken = request.date().is_some_and(|date| Some(date.after(OVERTAKEN_AFTER)) < youngest);
        is_overtaken || self.may_have_crowded_out(request)
    }

    /// The siblings to look up in the log. An only sibling has replaced all other writes, so it has to stay.
    pub fn possibly_late_siblings(&self) -> impl Iterator<Item = &Sibling> {
        let horizon = (self.siblings().len() > 1).then(|| self.receipt_horizon()).flatten();
        self.siblings().iter().filter(move |sibling| sibling.began_by(horizon))
    }

    /// The object without the attempts of replaced writes. None if it has no such attempt, or nothing else. The change takes
    /// `dot`, because replicas compare only clocks.
    pub(crate) fn without_late_attempts(&self, logged: &[DroppedReceipt], dot: Dot) -> Option<Object> {
        let receipts = || logged.iter().filter(|receipt| receipt.applies_to(self)).map(|receipt| receipt.trace);
        let is_replaced = |receipt: &RequestTrace| self.siblings().iter().all(|live| live.trace() != *receipt);
        let replaced: Vec<_> = receipts().filter(is_replaced).map(|trace| (trace.request, trace.value_hash)).collect();
        let late_entries = LateEntries::new(self, receipts());
        let is_late = |sibling: &Sibling| {
            replaced.contains(&(sibling.request, sibling.value_hash)) || late_entries.contains(sibling)
        };
        if !self.siblings().iter().any(is_late) || self.siblings().iter().all(is_late) {
            return None;
        }
        let mut after = self.clone();
        after.replace(is_late, std::iter::empty());
        after.parts_mut().clock.advance(dot.history, dot.counter);
        Some(after)
    }
}
