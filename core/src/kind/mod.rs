//! Kinds of values: how a write applies to an object, and what a reader sees of it.
//!
//! All kinds share one merge ([`Object::merge`]). So replication, hinted handoff, read repair, anti-entropy and
//! tombstone GC work for every kind.
//!
//! To add a kind, implement `Behaviour` in a module beside `siblings.rs`, add a variant to [`ValueKind`], and select it in
//! `ValueKind::of_values`. Other code asks a [`ValueKind`] what to do, and does not match on it.

mod last_write_wins;
mod sibling_mode;
mod siblings;
mod strict;
mod typed;

pub use self::sibling_mode::SiblingMode;
use crate::bucket_type::Values;
use crate::datatype::DataType;
use crate::expiry::ExpiryTime;
use crate::layout::Layout;
use crate::name::{BucketName, ObjectKey};
use crate::object::{CausalContext, Object, Sibling};
use crate::wall::WallTime;

/// The kind of the values in a bucket. It follows from the bucket's type and rules, and is neither stored nor sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    /// Concurrent writes become siblings, and the application resolves them.
    Siblings,
    /// Readers see only the write with the greatest timestamp.
    LastWriteWins,
    /// Readers see one value, which Starling computes from all siblings.
    Typed(DataType),
    /// Readers see the one value that Paxos has chosen.
    Strict,
}

/// What each kind decides.
trait Behaviour {
    /// See [`ValueKind::name`].
    fn name(&self) -> &'static str;

    /// See [`ValueKind::orders_by_time`].
    fn orders_by_time(&self) -> bool;

    /// What a write replaces, if its coordinator holds `object` and its writer has read `seen`.
    fn superseded(&self, object: &Object, seen: CausalContext) -> CausalContext;

    /// The siblings that a reader sees at time `now`, ascending by dot.
    fn visible<'a>(&self, object: &'a Object, now: WallTime) -> Vec<&'a Sibling>;

    /// See [`ValueKind::combined`].
    fn combined(&self, _: &Object, _: WallTime) -> Option<Sibling> {
        None
    }

    /// The context of a read at this time.
    fn context(&self, object: &Object, time: &ExpiryTime) -> CausalContext {
        object.seen_at(time)
    }
}

impl ValueKind {
    pub fn of(layout: &Layout, key: &ObjectKey) -> ValueKind {
        ValueKind::of_bucket(layout, key.bucket())
    }

    pub fn of_bucket(layout: &Layout, bucket: &BucketName) -> ValueKind {
        ValueKind::of_values(bucket.properties().values, layout.rules(bucket).mode)
    }

    #[doc(hidden)]
    pub fn of_values(values: Values, mode: SiblingMode) -> ValueKind {
        match values {
            Values::Siblings => mode.into(),
            Values::Merged(data_type) => ValueKind::Typed(data_type),
            Values::Register | Values::Lock | Values::Item => ValueKind::Strict,
        }
    }

    /// The name of the kind in JSON reports.
    pub fn name(self) -> &'static str {
        self.behaviour().name()
    }

    /// Whether timestamps decide what readers see. If they do, a coordinator whose clock is ahead must refuse writes, and
    /// no timestamp may be used twice (R6).
    pub fn orders_by_time(self) -> bool {
        self.behaviour().orders_by_time()
    }

    /// The one sibling that clients get in place of the visible siblings. None if they get the visible siblings themselves.
    pub fn combined(self, object: &Object, now: WallTime) -> Option<Sibling> {
        self.behaviour().combined(object, now)
    }

    /// The context of a read at this time. A typed object needs its values for this, so an outline is not enough.
    pub fn context(self, object: &Object, time: &ExpiryTime) -> CausalContext {
        self.behaviour().context(object, time)
    }

    pub(crate) fn superseded(self, object: &Object, seen: CausalContext) -> CausalContext {
        self.behaviour().superseded(object, seen)
    }

    pub(crate) fn visible(self, object: &Object, now: WallTime) -> Vec<&Sibling> {
        self.behaviour().visible(object, now)
    }

    fn behaviour(&self) -> &dyn Behaviour {
        match self {
            ValueKind::Siblings => &siblings::Siblings,
            ValueKind::LastWriteWins => &last_write_wins::LastWriteWins,
            ValueKind::Typed(data_type) => data_type,
            ValueKind::Strict => &strict::Strict,
        }
    }
}
