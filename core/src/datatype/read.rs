//! Reads the siblings of a typed key as one value.

use std::collections::{BTreeMap, BTreeSet};

use super::entry::{Content, Entry, EntryHash, SeenTotal};
use super::late::LateEntries;
use super::{DataType, MAX_ENTRIES, Map, TypedValue};
use crate::clock::Dot;
use crate::object::{Object, Sibling, TtlExtension};
use crate::wall::WallTime;

/// An entry that readers see.
#[derive(Clone, Copy)]
pub(super) struct Visible<'a> {
    pub sibling: &'a Sibling,
    pub field: &'a str,
    pub content: Content<'a>,
}

impl DataType {
    /// The value at time `now`. A key without entries reads as 0, or as empty. Concurrent increments can take a counter beyond 64
    /// bits; it then reads as the nearest value that fits.
    pub fn read(self, object: &Object, now: WallTime) -> TypedValue {
        let (mut entries, mut fields) = (entries(object, now), Map::default());
        let clamped = |sum: i128| sum.clamp(i64::MIN.into(), i64::MAX.into()) as i64;
        fields.counters = sums(object, &entries).into_iter().map(|(field, sum)| (field.into(), clamped(sum))).collect();
        // The latest register of a field is inserted last.
        entries.sort_by_key(|entry| entry.sibling.stamp);
        for Visible { field, content, .. } in entries {
            match content {
                Content::Total { .. } | Content::Amount(_) => {}
                Content::Flag => fields.flags.extend([field.to_owned()]),
                Content::Register(text) => fields.registers.extend([(field.to_owned(), text.to_owned())]),
                Content::Element(element) => fields.sets.entry(field.into()).or_default().extend([element.to_owned()]),
            }
        }
        TypedValue::of_fields(self, fields)
    }

    /// Whether a counter adds up the values of different puts, which have not seen each other.
    pub fn adds_up_puts(self, object: &Object, now: WallTime) -> bool {
        let mut first_puts = BTreeMap::new();
        let is_further_put = |Visible { sibling, field, content }| {
            matches!(content, Content::Amount(amount) if amount != 0)
                && *first_puts.entry(field).or_insert(sibling.request) != sibling.request
        };
        self != DataType::Set && entries(object, now).into_iter().any(is_further_put)
    }
}

impl Visible<'_> {
    pub fn total(&self) -> Option<SeenTotal> {
        self.content.as_total(self.sibling.dot)
    }
}

/// The siblings that make up the value. This works on outlines too.
pub(crate) fn visible(object: &Object, now: WallTime) -> impl Iterator<Item = &Sibling> {
    // Another attempt of the same addition was already removed or replaced (R7).
    let is_repetition = |sibling: &Sibling| {
        let mut superseded = object.superseded_requests().traces_of(sibling.request);
        superseded.any(|trace| EntryHash(sibling.value_hash).only_repeats(trace.value_hash))
    };
    let late = LateEntries::new(object, object.receipts());
    let expired = object.expired_up_to(now);
    let entries = object.siblings().iter().filter(|sibling| TtlExtension::of(sibling).is_none());
    entries.filter(move |sibling| sibling.is_live(expired) && !is_repetition(sibling) && !late.contains(sibling))
}

/// The totals for the context of a read. If merges have made more totals than fit into a context, the rest are left out. A
/// removal then keeps such a total whole if it was incremented since the read.
pub(crate) fn seen_totals(object: &Object, now: WallTime) -> Vec<SeenTotal> {
    entries(object, now).iter().filter_map(Visible::total).take(MAX_ENTRIES).collect()
}

pub(super) fn entries(object: &Object, now: WallTime) -> Vec<Visible<'_>> {
    let decode = |sibling| match Entry::of(sibling)? {
        Entry::Field(field, content) => Some(Visible { sibling, field, content }),
        Entry::Reset(_) => None,
    };
    visible(object, now).filter_map(decode).collect()
}

/// For each total, the reset that has removed the most increments, with the dot of that reset. The other resets have removed
/// some of the same increments, so they do not count.
pub(super) fn resets(object: &Object) -> BTreeMap<Dot, (SeenTotal, Dot)> {
    let mut resets = BTreeMap::new();
    for sibling in object.siblings().iter().filter(|sibling| sibling.is_removal()) {
        let Some(Entry::Reset(removed)) = Entry::of(sibling) else { continue };
        let greatest = resets.entry(removed.first).or_insert((removed, sibling.dot));
        if removed.last > greatest.0.last {
            *greatest = (removed, sibling.dot);
        }
    }
    resets
}

/// The value of each counter.
pub(super) fn sums<'a>(object: &Object, entries: &[Visible<'a>]) -> BTreeMap<&'a str, i128> {
    let (resets, mut counted_puts, mut sums) = (resets(object), BTreeSet::new(), BTreeMap::new());
    for entry in entries {
        let part = match (entry.total(), entry.content) {
            (Some(total), _) => {
                total.sum.saturating_sub(resets.get(&total.first).map_or(0, |(removed, _)| removed.sum))
            }
            (None, Content::Amount(amount))
                if counted_puts.insert((entry.sibling.request, entry.sibling.value_hash)) =>
            {
                amount
            }
            (None, _) => continue,
        };
        let sum: &mut i128 = sums.entry(entry.field).or_default();
        *sum = sum.saturating_add(part);
    }
    sums
}
