//! Follows the expiry times in a typed key with a TTL. An item gets the expiry time of its coordinator's copy, which no
//! client can know. So the witness tells the checker when each item expires.

use std::collections::BTreeSet;
use std::time::Duration;

use starling_checker::ValueId;
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling, TtlExtension};
use starling_core::wall::WallTime;

use super::{Invariant, Witness};
use crate::kernel::time::{self, TICK};
use crate::names;

impl Witness {
    /// Checks a copy of a key whose updates all have this TTL. Copies in messages count too, because an item can expire
    /// and be replaced before its first sync.
    pub(super) fn check_typed_expiry(&mut self, key: &ObjectKey, object: &Object, ttl: Duration) {
        let latest = time::wall().after(ttl + self.clock_errors.max_skew + TICK * 2);
        let extensions = object.siblings().iter().filter_map(TtlExtension::of);
        self.ledger().extensions.extend(extensions.map(|span| (span.from, span.until)));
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

    /// An update that extends the TTL and removes nothing keeps each item that was alive one TTL ago (R37).
    pub(super) fn check_extension(&mut self, key: &ObjectKey, before: &Object, after: &Object, minted: &[Sibling]) {
        let Some((sibling, span)) = minted.iter().find_map(|sibling| Some((sibling, TtlExtension::of(sibling)?)))
        else {
            return;
        };
        // One sync can hold other writes too.
        let dots = |object: &Object| object.clock().entries().map(|(_, counter)| counter).sum::<u64>();
        let own_dots = minted.iter().filter(|other| other.request == sibling.request).count() as u64;
        if dots(after) != dots(before) + own_dots || !self.only_adds(sibling.request) {
            return;
        }
        let ttl_ago = sibling.stamp.wall().before(sibling.stamp.wall().until(span.until));
        self.count_check(Invariant::TypedWritesAllowed);
        if !self.items_at(key, before, ttl_ago).is_subset(&self.items_at(key, after, ttl_ago)) {
            let what = format!("{}: {} has dropped an item too early", names::key(key), self.names.dot(&sibling.dot));
            self.report_violation(Invariant::TypedWritesAllowed, what);
        }
    }

    /// The first and the last expiry time of each item. An item has several if it was added more than once, or was extended.
    /// A read can merge the item with an extension from any other copy.
    pub fn item_expiries(&self) -> Vec<(ObjectKey, ValueId, WallTime, WallTime)> {
        let ledger = self.ledger();
        let extend = |at: WallTime, (from, until): &(WallTime, WallTime)| if *from < at { at.max(*until) } else { at };
        let last = |times: &BTreeSet<WallTime>| Some(ledger.extensions.iter().fold(*times.last()?, extend));
        let each = ledger.item_expiries.iter();
        each.filter_map(|((key, item), times)| Some((key.clone(), *item, *times.first()?, last(times)?))).collect()
    }

    fn items_at(&self, key: &ObjectKey, object: &Object, at: WallTime) -> BTreeSet<ValueId> {
        self.shown_values(key, object, at).iter().flat_map(|value| ValueId::shown_in(key, value)).collect()
    }
}
