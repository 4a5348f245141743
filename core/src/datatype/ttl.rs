//! What a write does to the expiry of a typed key.
//!
//! New entries get the key's expiry time. An update that extends the TTL also adds a [`TtlExtension`]. Both depend on the
//! coordinator's copy, which may be behind. Three rules keep a stale copy from doing harm (R37):
//!
//! - A coordinator whose copy has no value reads the key before an update. Otherwise it would treat the key as new.
//! - Entries may only seem to have expired, because their extension is on the other side of a partition or of a link. So
//!   an update drops only the entries that had expired when its copy was known to be [current](TypedWrite::current_at).
//! - A key keeps its expired entries, hidden, for at least one more TTL. An extension that no majority has acknowledged yet
//!   can arrive in that time.

use std::time::Duration;

use super::read::visible;
use super::{MAX_ENTRIES, MAX_ENTRY_BYTES, TypedWrite, UpdateRefused};
use crate::fault::{self, Fault};
use crate::object::{Object, Sibling, TtlExtension};
use crate::wall::WallTime;

/// Concurrent extensions can reach their coordinator in any order, and a retry asks for a later time than its first attempt. So
/// their TTL counts as applied if the key's expiry time is this close.
const TOLERANCE: Duration = Duration::from_secs(60);
/// Until their expiry is confirmed, a key keeps this many times its limits in expired entries. Beyond that, additions
/// are refused. A full key can expire at once, before any update has asked for the confirmation, so a factor of 1 is
/// too small.
const UNCONFIRMED_FACTOR: usize = 2;

/// The expiry times of one write.
pub(super) struct ExpiryPlan<'a> {
    object: &'a Object,
    now: WallTime,
    /// Entries with a later expiry time of their own live as long as the key. None if the key has no expiry time.
    last_expired: Option<WallTime>,
    extension: Option<TtlExtension>,
    /// The expiry time of new entries.
    pub until: Option<WallTime>,
    /// The write drops the entries that had expired by this time.
    pub drops_at: WallTime,
}

impl<'a> ExpiryPlan<'a> {
    pub fn new(
        object: &'a Object,
        typed: &TypedWrite,
        asked: Option<WallTime>,
    ) -> Result<ExpiryPlan<'a>, UpdateRefused> {
        let now = typed.time.now;
        let present = expiry_of(object, now).filter(|_| typed.is_update());
        let extension = asked.filter(|_| typed.extends_ttl).map(|asked| TtlExtension {
            from: object.expired_up_to(now),
            until: object.effective_expiry(present.flatten().map_or(asked, |present| present.max(asked))),
        });
        let until = present.unwrap_or(asked).map(|until| extension.map_or(until, |span| span.until));
        let drops_at = drop_time(object, typed, extension.map(|span| span.until).or(asked))?;
        let last_expired = present.flatten().map(|end| object.expired_up_to(end.before(Duration::from_millis(1))));
        Ok(ExpiryPlan { object, now, last_expired, extension, until, drops_at })
    }

    /// Whether the entry lives as long as the key did before the write.
    pub fn expires_with_key(&self, entry: &Sibling) -> bool {
        entry.value.until().is_none_or(|until| self.last_expired.is_some_and(|expired| until > expired))
    }

    /// The extension to add, and the earlier extensions that stay. `last` is the latest own expiry time of the entries that
    /// the write does not remove. An extension goes with its last entry, so that it cannot apply to the key's next value.
    pub fn extensions(&self, last: Option<WallTime>, has_additions: bool) -> (Option<TtlExtension>, Vec<&'a Sibling>) {
        let (last, dropped) =
            (last.map(|last| self.object.effective_expiry(last)), self.object.expired_up_to(self.drops_at));
        let new = self.extension.filter(|_| (has_additions && self.until.is_some()) || last > Some(self.now));
        let is_needed = |old: TtlExtension| {
            old.until > dropped && Some(old.from) < last && !new.is_some_and(|new| new.contains(old))
        };
        (new, self.object.siblings().iter().filter(|old| TtlExtension::of(old).is_some_and(is_needed)).collect())
    }
}

/// Returns the time up to which a write drops expired entries. `asked` is the expiry time that the write asks for.
fn drop_time(object: &Object, typed: &TypedWrite, asked: Option<WallTime>) -> Result<WallTime, UpdateRefused> {
    let now = typed.time.now;
    let current_at = if fault::is_on(Fault::DropExpiredUnread) { now } else { typed.current_at.min(now) };
    let safe = end_of_grace(object, now, asked).min(current_at);
    if !has_expired_siblings(object, now) || !typed.has_additions() || has_room_for_expired(object, safe, now, 1) {
        return Ok(safe);
    }
    if has_room_for_expired(object, current_at, now, UNCONFIRMED_FACTOR) {
        return Ok(current_at);
    }
    // A copy that shows no extension of the TTL may still have missed an extension.
    Err(UpdateRefused::UnconfirmedExpiry)
}

/// One TTL before `now`. The longest TTL of the write and of the entries counts.
fn end_of_grace(object: &Object, now: WallTime, asked: Option<WallTime>) -> WallTime {
    let ttl_of = |sibling: &Sibling| Some(sibling.stamp.wall().until(sibling.value.until()?));
    let ttls = object.siblings().iter().filter_map(ttl_of).chain(asked.map(|until| now.until(until)));
    now.before(ttls.max().filter(|_| !fault::is_on(Fault::DropExpiredAtOnce)).unwrap_or_default())
}

fn has_expired_siblings(object: &Object, at: WallTime) -> bool {
    let expired_up_to = object.expired_up_to(at);
    object.siblings().iter().any(|sibling| !sibling.is_removal() && !sibling.is_live(expired_up_to))
}

/// Whether the entries that have expired between these times are within `factor` times the limits of a key.
fn has_room_for_expired(object: &Object, since: WallTime, now: WallTime, factor: usize) -> bool {
    let expired_up_to = object.expired_up_to(now);
    let expired = visible(object, since).filter(|entry| !entry.is_live(expired_up_to));
    let (count, bytes) = expired.fold((0, 0), |(count, bytes), entry| (count + 1, bytes + entry.value.size()));
    count <= factor * MAX_ENTRIES && bytes <= factor * MAX_ENTRY_BYTES
}

/// When the last entry expires. `None` if the key has no value, and `Some(None)` if an entry never expires.
pub(crate) fn expiry_of(object: &Object, now: WallTime) -> Option<Option<WallTime>> {
    let last = visible(object, now).map(|entry| entry.value.until()).max_by_key(|until| (until.is_none(), *until))?;
    Some(last.map(|until| object.effective_expiry(until)))
}

/// Whether a coordinator with this copy has to read the key before it applies an update.
pub fn must_read_first(own: &Object, now: WallTime, awaits_hints: bool) -> bool {
    (awaits_hints || lacks_value(own, now)) && !fault::is_on(Fault::UpdateWithoutRead)
}

/// Whether an update of this copy would treat the key as new.
pub fn lacks_value(own: &Object, now: WallTime) -> bool {
    visible(own, now).next().is_none()
}

/// Whether an update would drop expired entries if this copy were known to be current at `current_at`.
pub fn drops_entries(own: &Object, now: WallTime, asked: Option<WallTime>, current_at: WallTime) -> bool {
    if !has_expired_siblings(own, now.min(current_at)) {
        return false;
    }
    let safe = end_of_grace(own, now, asked).min(current_at);
    has_expired_siblings(own, safe) || !has_room_for_expired(own, safe, now, 1)
}

/// Whether a key that `expires` at this time has the expiry time that an update has `asked` for. `None` means never.
pub fn is_ttl_applied(asked: Option<WallTime>, expires: Option<WallTime>, extends_or_repeats: bool) -> bool {
    match (asked, expires) {
        (Some(asked), Some(expires)) if extends_or_repeats => {
            asked.until(expires).max(expires.until(asked)) <= TOLERANCE
        }
        _ => asked == expires,
    }
}
