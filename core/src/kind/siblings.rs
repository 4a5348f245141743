//! Siblings: a write replaces only what its writer has read, and readers see all concurrent values (Dynamo, section 4.4).

use super::Behaviour;
use crate::fault::{self, Fault};
use crate::object::{CausalContext, Object, Sibling};
use crate::wall::WallTime;

pub(super) struct Siblings;

impl Behaviour for Siblings {
    fn name(&self) -> &'static str {
        "siblings"
    }

    fn orders_by_time(&self) -> bool {
        false
    }

    fn superseded(&self, _: &Object, seen: CausalContext) -> CausalContext {
        if fault::is_on(Fault::IgnoreContext) { CausalContext::default() } else { seen }
    }

    fn visible<'a>(&self, object: &'a Object, now: WallTime) -> Vec<&'a Sibling> {
        let live = object.siblings().iter().filter(|sibling| sibling.is_live(now));
        live.filter(|sibling| fault::is_on(Fault::ForgetRequests) || !is_duplicate(object, sibling)).collect()
    }
}

/// Whether the sibling repeats a write (R7). Either a later writer has already replaced that write, or readers see
/// another attempt of it.
///
/// Two attempts belong to the same write only if their values are equal too. Otherwise a client that reuses a request id
/// would hide an unrelated write.
fn is_duplicate(object: &Object, sibling: &Sibling) -> bool {
    let mut superseded = object.superseded_requests().traces_of(sibling.request);
    superseded.any(|trace| trace.value_hash == sibling.value_hash)
        || object.longest_lived_attempt(sibling).dot != sibling.dot
}
