//! Siblings: a write replaces only what its writer has read, and readers see all concurrent values (Dynamo, section 4.4).

use std::cmp::Reverse;

use super::Behaviour;
use crate::fault::{self, Fault};
use crate::ids::RequestId;
use crate::object::{CausalContext, Object, Sibling};
use crate::request::ValueHash;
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
        if fault::is_on(Fault::ForgetRequests) {
            return live.collect();
        }
        let mut visible: Vec<&Sibling> =
            live.filter(|sibling| !object.has_replaced(sibling) && !object.restarts_ttl(sibling)).collect();
        // Of several attempts of one write, readers see the one that expires last (R7).
        let lifetime = |sibling: &Sibling| (sibling.value.until().is_none(), sibling.value.until(), sibling.dot);
        visible.sort_unstable_by_key(|sibling| (write_of(sibling), Reverse(lifetime(sibling))));
        visible.dedup_by_key(|sibling| write_of(sibling));
        visible.sort_unstable_by_key(|sibling| sibling.dot);
        visible
    }
}

/// Two attempts belong to the same write only if their values are equal too. Otherwise a client that reuses a request id
/// would hide an unrelated write.
fn write_of(sibling: &Sibling) -> (RequestId, ValueHash) {
    (sibling.request, sibling.value_hash)
}
