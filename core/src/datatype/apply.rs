//! Applies a write to the coordinator's copy of a typed key: first the removals, then the additions.

use std::collections::{BTreeMap, BTreeSet};

use super::entry::{Content, Entry, EntryHash, SeenTotal, receipt_hash};
use super::read::{Visible, entries, resets, sums, visible};
use super::ttl::{ExpiryPlan, expiry_of};
use super::{FieldType, TypedWrite, UpdateAttempt, UpdateRefused};
use crate::clock::{Dot, History};
use crate::coordinate::{Coordinated, Mutation, ObjectLimits, WriteRefused, check_write, next_stamp};
use crate::dot_generator::{DotGenerator, OwnCounter};
use crate::fault::{self, Fault};
use crate::hlc::Hlc;
use crate::object::{CausalContext, Object, Sibling, Value};
use crate::request::{RequestTrace, ValueHash};
use crate::wall::WallTime;

/// The retry of a put adds a random number of logical ticks to its timestamp, below this limit.
const RETRY_TICKS: u64 = 1 << 14;

/// The siblings of a key while a write changes them.
struct Draft<'a> {
    typed: &'a TypedWrite,
    /// The history that the write continues or begins.
    own: History,
    /// The hash of the request's value.
    hash: ValueHash,
    expiry: ExpiryPlan<'a>,
    /// The entries, the resets and the extensions that stay.
    entries: Vec<Visible<'a>>,
    resets: BTreeMap<Dot, (SeenTotal, Dot)>,
    extensions: Vec<&'a Sibling>,
    added: Vec<(Value, EntryHash)>,
}

/// An addition replaces the entries in its place: a field, and for a set also the element.
type Place<'a> = (&'a str, FieldType, Option<&'a str>);

/// [`coordinate`](crate::coordinate::coordinate) for a typed key.
pub(crate) fn apply(
    object: &mut Object,
    own_counter: &mut Option<OwnCounter>,
    (write, typed): (&Mutation, &TypedWrite),
    minter: &DotGenerator,
    limits: &ObjectLimits,
) -> Result<Coordinated, WriteRefused> {
    let hash = write.value.hash();
    if object.traces_of(write.request).next().is_some() {
        let is_same = object.traces_of(write.request).any(|trace| EntryHash(trace.value_hash).is_of(hash));
        if !is_same {
            return Err(WriteRefused::RequestReused(write.request));
        }
        if write.is_retry && !typed.is_update() {
            add_late_receipt(object, own_counter, write, minter)?;
        }
        return Ok(Coordinated::Repeated);
    }
    if typed.attempt == Some(UpdateAttempt::Confirm) && !fault::is_on(Fault::RepeatIncrement) {
        return Err(UpdateRefused::Unconfirmed.into());
    }
    if write.remembered_since.is_some() && is_retry_only_confirmed(typed) {
        return Err(WriteRefused::Forgotten);
    }
    write.check_remembered(object)?;
    check_write(object, own_counter.as_ref(), write, minter)?;
    if typed.has_removals() && !object.clock().covers_all(&write.seen.clock) && !fault::is_on(Fault::RemoveOnlyHeld) {
        return Err(UpdateRefused::UnseenContext.into());
    }
    if typed.extends_ttl && expiry_of(object, typed.time.now) == Some(None) {
        return Err(UpdateRefused::NeverExpires.into());
    }

    let expiry = ExpiryPlan::new(object, typed, write.value.until())?;
    let (entries, own) =
        (needed_entries(object, expiry.drops_at), minter.mint(*own_counter, write.fresh_birth).0.history);
    let mut draft =
        Draft { typed, own, hash, expiry, entries, resets: resets(object), extensions: Vec::new(), added: Vec::new() };
    draft.remove(&write.seen);
    draft.extend();
    draft.drop_needless_resets();
    draft.add();
    let (after, counter) = draft.finish(object, *own_counter, write, minter);
    check_limits(object, &after, typed, limits)?;

    (*object, *own_counter) = (after, counter);
    Ok(Coordinated::Minted)
}

/// Adds a receipt for the earlier attempt that a retried put has found, because a cut-off replica may hold yet another
/// attempt (R38).
fn add_late_receipt(
    object: &mut Object,
    own_counter: &mut Option<OwnCounter>,
    write: &Mutation,
    minter: &DotGenerator,
) -> Result<(), WriteRefused> {
    minter.check(own_counter.as_ref(), object.clock())?;
    let (dot, next_counter) = minter.mint(*own_counter, write.fresh_birth);
    let found = object.traces_of(write.request).min();
    let receipt = found.map(|found| RequestTrace { value_hash: receipt_hash(found.value_hash), ..found });
    if let Some(after) = receipt.and_then(|receipt| object.with_receipt(receipt, dot)) {
        *object = after;
        *own_counter = Some(next_counter);
    }
    Ok(())
}

/// No read can rule out that a cut-off replica has applied an earlier attempt (R20). An increment would then count
/// twice, and any other addition would come back after its removal.
fn is_retry_only_confirmed(typed: &TypedWrite) -> bool {
    if !typed.is_update() {
        return false;
    }
    if typed.update.has_increments() {
        return !fault::is_on(Fault::RepeatIncrement);
    }
    typed.has_additions() && !typed.may_add_twice && !fault::is_on(Fault::RepeatAddition)
}

impl<'a> Draft<'a> {
    fn remove(&mut self, seen: &CausalContext) {
        let seen_totals: BTreeMap<Dot, SeenTotal> = seen.totals.iter().map(|total| (total.first, *total)).collect();
        for entry in std::mem::take(&mut self.entries) {
            if !self.typed.removes(entry.field, entry.content) {
                self.entries.push(entry);
            } else if seen.clock.covers(&entry.sibling.dot) || fault::is_on(Fault::RemoveUnseen) {
                // Only this replica can increment a total of its own history, so that total cannot come back.
                self.reset(entry.total().filter(|total| total.first.history != self.own));
            } else {
                self.reset(entry.total().and_then(|total| seen_totals.get(&total.first).copied()));
                self.entries.push(entry);
            }
        }
    }

    fn reset(&mut self, removed: Option<SeenTotal>) {
        let Some(removed) = removed.filter(|_| !fault::is_on(Fault::ForgetReset)) else { return };
        if self.resets.get(&removed.first).is_none_or(|(earlier, _)| earlier.last < removed.last) {
            self.resets.remove(&removed.first);
            self.added.push((Entry::Reset(removed).into_value(None), EntryHash::new(self.hash, 0, false)));
        }
    }

    fn extend(&mut self) {
        let last = self.entries.iter().filter_map(|entry| entry.sibling.value.until()).max();
        let (new, kept) = self.expiry.extensions(last, self.typed.has_additions());
        self.extensions = kept;
        self.added.extend(new.map(|new| (new.into_value(), EntryHash::new(self.hash, 0, false))));
    }

    /// Only the replica that owns a history knows that a removed total has no later increment. While its wall clock is
    /// unconfirmed, it keeps all resets, because a total may only seem to have expired.
    fn drop_needless_resets(&mut self) {
        if self.typed.time.is_confirmed() {
            let totals: BTreeSet<Dot> =
                self.entries.iter().filter_map(Visible::total).map(|total| total.first).collect();
            self.resets.retain(|first, _| first.history != self.own || totals.contains(first));
        }
    }

    fn add(&mut self) {
        let (typed, replaced) = (self.typed, self.take_replaced());
        for (index, (field, content)) in typed.update.additions().enumerate() {
            let replaced = replaced.get(&place_of(field, content));
            let content = match content {
                Content::Amount(by) if typed.is_update() => incremented(replaced.and_then(Visible::total), by),
                other => other,
            };
            let holds_other_writes = replaced.is_some() || matches!(content, Content::Total { .. });
            let hash = EntryHash::new(self.hash, index + 1, holds_other_writes);
            self.added.push((Entry::Field(field, content).into_value(self.expiry.until), hash));
        }
        if self.added.is_empty() {
            // Replicas compare clocks, so even a pure removal needs a new dot.
            self.added.push((Value::Tombstone, EntryHash::new(self.hash, 0, false)));
        }
    }

    /// Takes out the entries that the additions of an update replace. A put replaces only what its context covers, so it
    /// takes out nothing here.
    fn take_replaced(&mut self) -> BTreeMap<Place<'a>, Visible<'a>> {
        let additions = self.typed.update.additions().filter(|_| self.typed.is_update());
        let places: BTreeSet<Place> = additions.map(|(field, content)| place_of(field, content)).collect();
        let (own, expiry, mut continued) = (self.own, &self.expiry, BTreeSet::new());
        let mut is_replaceable = |&Visible { sibling, field, content }: &Visible<'a>| match content {
            // Only an extension moves the expiry time of a total, so no other increment can bring an expired total back. An
            // extension can give two totals the same expiry time, but an increment continues only one.
            Content::Total { .. } => {
                sibling.dot.history == own && expiry.expires_with_key(sibling) && continued.insert(field)
            }
            Content::Amount(_) => false,
            Content::Flag | Content::Register(_) | Content::Element(_) => true,
        };
        let place = |entry: &Visible<'a>| place_of(entry.field, entry.content);
        let replaced = self.entries.extract_if(.., |entry| places.contains(&place(entry)) && is_replaceable(entry));
        replaced.map(|entry| (place(&entry), entry)).collect()
    }

    /// Gives each new sibling a dot. Earlier tombstones, repetitions and expired entries are dropped.
    fn finish(
        self,
        object: &Object,
        mut counter: Option<OwnCounter>,
        write: &Mutation,
        minter: &DotGenerator,
    ) -> (Object, Option<OwnCounter>) {
        let entries = self.entries.iter().map(|entry| entry.sibling).chain(self.extensions).map(|sibling| sibling.dot);
        let kept: BTreeSet<Dot> = entries.chain(self.resets.values().map(|(_, dot)| *dot)).collect();
        let mut stamp = next_stamp(object, write);
        if write.is_retry && !self.typed.is_update() {
            // A receipt identifies its attempt by the timestamp. Without the random ticks, two coordinators whose
            // clocks are behind the key's last write would both choose the next tick.
            stamp = Hlc(stamp.0.saturating_add(1 + write.fresh_birth.0 % RETRY_TICKS));
        }
        let mut after = object.clone();
        let added = self.added.into_iter().map(|(value, EntryHash(value_hash))| {
            let (dot, next) = minter.mint(counter, write.fresh_birth);
            counter = Some(next);
            Sibling { dot, stamp, request: write.request, value_hash, value }
        });
        let time = self.typed.time.for_siblings_of(object);
        after.replace(|old| !kept.contains(&old.dot) && !time.doubts(old), added);
        if write.is_retry {
            after.add_receipt(RequestTrace { stamp, request: write.request, value_hash: receipt_hash(self.hash) });
        }
        (after, counter)
    }
}

/// The entries that were live at `drops_at`, and the expired attempts of the same additions. A dropped attempt looks
/// like a removed attempt, and would hide the live attempt (R7).
fn needed_entries<'a>(object: &'a Object, drops_at: WallTime) -> Vec<Visible<'a>> {
    let (mut all, expired_up_to) = (entries(object, WallTime(0)), object.expired_up_to(drops_at));
    let is_alive = |entry: &Visible| entry.sibling.is_live(expired_up_to);
    if !all.iter().all(is_alive) {
        let addition = |entry: &Visible<'a>| (entry.sibling.request, place_of(entry.field, entry.content));
        let alive: BTreeSet<_> = all.iter().filter(|entry| is_alive(entry)).map(addition).collect();
        all.retain(|entry| alive.contains(&addition(entry)));
    }
    all
}

fn place_of<'a>(field: &'a str, content: Content<'a>) -> Place<'a> {
    (field, content.field_type(), if let Content::Element(element) = content { Some(element) } else { None })
}

fn incremented(total: Option<SeenTotal>, by: i128) -> Content<'static> {
    Content::Total { first: total.map(|total| total.first.counter), sum: total.map_or(0, |total| total.sum) + by }
}

/// Merges can take a key beyond a limit (R14). So a write is refused only if it takes the key further beyond that limit.
fn check_limits(
    before: &Object,
    after: &Object,
    typed: &TypedWrite,
    limits: &ObjectLimits,
) -> Result<(), UpdateRefused> {
    let (now, limits) = (typed.time.now, typed.limits_of_key(limits));
    let check = |size: fn(&Sibling) -> usize, unit, limit| {
        let total = |object| visible(object, now).map(size).sum::<usize>();
        let count = total(after);
        if count > limit && count > total(before) { Err(UpdateRefused::Full { count, unit, limit }) } else { Ok(()) }
    };
    check(|_| 1, "elements and fields", limits.siblings)?;
    check(|sibling| sibling.value.size(), "bytes", limits.bytes)?;
    if !typed.update.has_increments() {
        return Ok(());
    }
    let overflows = |(field, sum): (&str, i128)| {
        i64::try_from(sum).is_err() && typed.update.increments.get(field).is_some_and(|by| by.signum() == sum.signum())
    };
    if sums(after, &entries(after, now)).into_iter().any(overflows) { Err(UpdateRefused::Overflow) } else { Ok(()) }
}
