//! Receipts: a key remembers a retried write for longer than other writes (R38).
//!
//! A client retries a write when a node is silent. That node may wake much later, and then apply or replicate the first
//! attempt. A busy key has dropped the trace of the write by then, so the old value would return.
//!
//! The coordinator of a retry therefore adds a receipt. The write that supersedes the retry marks the receipt, which
//! from then on counts like a trace.
//!
//! A retry that finds an earlier attempt adds a receipt for that attempt, because a hedge may wait in a frozen node too.
//! A concurrent write can supersede the attempt without knowing of the receipt. So an unmarked receipt also counts as the
//! trace of a superseded write once its sibling is gone.
//!
//! Each change of the receipts takes a dot, and contexts carry the receipts, so equal clocks still mean equal objects.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::RequestTrace;
use crate::fault::{self, Fault};
use crate::hlc::Hlc;

/// The most receipts of a key. They travel in its context, which has to fit into an HTTP header.
pub const MAX_RECEIPTS: usize = 32;
/// A receipt stays until the key has a write that is this much younger.
pub const RECEIPT_AGE: Duration = Duration::from_hours(24);

/// The oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "Vec<Receipt>")]
pub(super) struct Receipts(Vec<Receipt>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Receipt {
    trace: RequestTrace,
    is_superseded: bool,
}

impl TryFrom<Vec<Receipt>> for Receipts {
    type Error = &'static str;

    fn try_from(list: Vec<Receipt>) -> Result<Receipts, &'static str> {
        let is_valid = list.len() <= MAX_RECEIPTS && list.is_sorted_by(|one, next| one.trace < next.trace);
        if is_valid { Ok(Receipts(list)) } else { Err("a key has too many receipts, or they are out of order") }
    }
}

impl Receipts {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn traces(&self) -> impl Iterator<Item = &RequestTrace> {
        self.0.iter().map(|receipt| &receipt.trace)
    }

    pub fn oldest_if_full(&self) -> Option<&RequestTrace> {
        self.traces().next().filter(|_| self.0.len() == MAX_RECEIPTS)
    }

    pub fn has_unmarked(&self, trace: RequestTrace) -> bool {
        self.0.contains(&Receipt { trace, is_superseded: false })
    }

    pub fn add(&mut self, trace: RequestTrace) {
        self.insert(Receipt { trace, is_superseded: false });
    }

    /// Marks the receipts of all attempts of this write.
    pub fn supersede(&mut self, write: &RequestTrace) {
        for Receipt { trace, is_superseded } in &mut self.0 {
            *is_superseded |= (trace.request, trace.value_hash) == (write.request, write.value_hash);
        }
    }

    pub fn merge(&mut self, other: &Receipts) {
        other.0.iter().for_each(|receipt| self.insert(*receipt));
    }

    /// Uses a timestamp of the key instead of a wall clock, so that all replicas drop the same receipts.
    pub fn expire(&mut self, newest: Hlc) {
        self.0.retain(|receipt| newest.ahead_of(receipt.trace.stamp) <= RECEIPT_AGE);
    }

    pub fn superseded(&self) -> impl Iterator<Item = &RequestTrace> {
        self.0
            .iter()
            .filter(|receipt| receipt.is_superseded && !fault::is_on(Fault::ForgetRetries))
            .map(|receipt| &receipt.trace)
    }

    fn insert(&mut self, receipt: Receipt) {
        match self.0.binary_search_by_key(&receipt.trace, |known| known.trace) {
            Ok(at) => self.0[at].is_superseded |= receipt.is_superseded,
            Err(at) => self.0.insert(at, receipt),
        }
        if self.0.len() > MAX_RECEIPTS {
            self.0.remove(0);
        }
    }
}
