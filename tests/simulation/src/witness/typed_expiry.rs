//! Follows the expiry times in a typed key with a TTL. An item gets the expiry time of its coordinator's copy, which no
//! client can know. So the witness tells the checker when each item expires.

use std::collections::BTreeSet;
use std::time::Duration;

use starling_checker::ValueId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::wall::WallTime;

use super::{Invariant, Witness};
use crate::kernel::time::{self, TICK};
use crate::names;

impl Witness {
    /// Checks a synced copy of a key whose updates all have this TTL.
    pub(super) fn check_typed_expiry(&mut self, key: &ObjectKey, object: &Object, ttl: Duration) {
        let latest = time::wall().after(ttl + self.clock_errors.max_skew + TICK * 2);
        let entries = object.siblings().iter().filter(|sibling| !sibling.is_removal());
        for until in entries.map(|entry| entry.value.until()).collect::<BTreeSet<_>>() {
            self.count_check(Invariant::TypedWritesAllowed);
            let Some(until) = until.filter(|until| *until <= latest) else {
                let what = format!("{}: an entry outlives the TTL of {ttl:?}", names::key(key));
                return self.report_violation(Invariant::TypedWritesAllowed, what);
            };
            for item in &self.items_at(key, object, WallTime(until.0 - 1)) - &self.items_at(key, object, until) {
                self.ledger().item_expiries.entry((key.clone(), item)).or_default().insert(until);
            }
        }
    }

    /// The first and the last expiry time of each item. An item has several if it was added more than once.
    pub fn item_expiries(&self) -> Vec<(ObjectKey, ValueId, WallTime, WallTime)> {
        let ledger = self.ledger();
        let each = ledger.item_expiries.iter();
        each.filter_map(|((key, item), times)| Some((key.clone(), *item, *times.first()?, *times.last()?))).collect()
    }

    fn items_at(&self, key: &ObjectKey, object: &Object, at: WallTime) -> BTreeSet<ValueId> {
        self.shown_values(key, object, at).iter().flat_map(|value| ValueId::shown_in(key, value)).collect()
    }
}
