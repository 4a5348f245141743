//! Last write wins: a write replaces everything that its coordinator holds (R6).
//!
//! Writes through different coordinators can still be concurrent. Replicas keep them as siblings, and readers see the
//! sibling with the greatest timestamp.

use super::Behaviour;
use crate::hlc::Hlc;
use crate::object::{CausalContext, Object, Sibling};
use crate::wall::WallTime;

pub(super) struct LastWriteWins;

impl Behaviour for LastWriteWins {
    fn name(&self) -> &'static str {
        "last_write_wins"
    }

    fn orders_by_time(&self) -> bool {
        true
    }

    fn superseded(&self, object: &Object, mut seen: CausalContext) -> CausalContext {
        seen.merge(&object.seen());
        seen
    }

    fn visible<'a>(&self, object: &'a Object, now: WallTime) -> Vec<&'a Sibling> {
        let winner = object.siblings().iter().max_by_key(|sibling| (first_stamp(object, sibling), sibling.dot));
        let winner = winner.map(|winner| object.longest_lived_attempt(winner));
        winner.filter(|winner| winner.is_live(now)).into_iter().collect()
    }
}

/// The earliest known timestamp of the write that made this sibling. If a late retry counted with its own timestamp, it
/// would win over a write that had superseded the first attempt.
fn first_stamp(object: &Object, sibling: &Sibling) -> Hlc {
    let attempts = object.traces_of(sibling.request).filter(|trace| trace.value_hash == sibling.value_hash);
    attempts.map(|trace| trace.stamp).min().unwrap_or(sibling.stamp)
}
