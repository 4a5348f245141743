//! Data types: counters, sets and maps, whose concurrent updates merge without the application.
//!
//! [`Object::merge`](crate::object::Object::merge) is already the merge of an add-wins set: each sibling has a dot, and
//! the clock says which dots were removed. So a data type only decides how an [`Update`] becomes siblings (`apply.rs`),
//! and how siblings are read as a value (`read.rs`). Each sibling holds one *entry* (`entry.rs`). A counter and a set are
//! maps with one field, whose name is empty.
//!
//! - **Elements, flags and registers** have one entry each. Of two concurrent registers, readers see the later one. A
//!   removal cannot cover an attempt that only a cut-off replica has, so a retry only confirms an addition (R20).
//! - **A counter** has a *total* for each history. An increment replaces only the total of its own history, and readers
//!   add up all totals. Two totals cannot tell that they contain the same increment, so a retry never applies an
//!   increment: it only confirms an earlier attempt (R20).
//! - **A removal** drops exactly the entries that its context covers. A clock has no gaps, so merging the context's clock
//!   would also drop all other entries that the coordinator lacks. Instead, the coordinator must first hold everything
//!   that the context covers (R21).
//! - **A reset** is what the removal of a total leaves behind. A concurrent increment brings the whole total back, so the
//!   reset records the sum that was removed, and readers subtract that sum (R22).
//! - **An extension** postpones the expiry of the entries, and leaves their dots alone (`ttl.rs`).
//!
//! Gets, scans and the feed show a typed key as one sibling with the JSON of its [`TypedValue`]. A put of that JSON
//! replaces what its context covers. So exports, imports and backups treat typed keys like all others. The retry of such
//! a put is applied, and leaves a receipt (`late.rs`).

mod apply;
mod decode;
mod entry;
mod late;
mod read;
mod ttl;
mod update;
mod value;

pub(crate) use self::apply::apply;
pub use self::entry::SeenTotal;
pub(crate) use self::entry::receipt_hash;
pub(crate) use self::late::LateEntries;
pub use self::late::possibly_late_requests;
pub(crate) use self::read::{seen_totals, visible};
pub(crate) use self::ttl::expiry_of;
pub use self::ttl::{drops_entries, is_ttl_applied, lacks_value, must_read_first};
pub use self::update::{InvalidUpdate, TypedWrite, Update, UpdateAttempt, UpdateRefused};
pub use self::value::{FieldType, Map, TypedValue};
use crate::name::BucketType;

/// The most entries that updates may put into one key. Each write moves the whole key.
pub const MAX_ENTRIES: usize = 5000;
/// The most bytes that updates may put into the entries of one key.
pub const MAX_ENTRY_BYTES: usize = 1 << 20;
/// The most entries in one put. A larger value takes several puts with the same context.
pub const MAX_PUT_ENTRIES: usize = 25_000;
/// The most names and elements in an encoded [`Update`], including those of its removals.
pub const MAX_CHANGES: usize = 100_000;
/// The longest name of a map's field, in bytes.
pub const MAX_FIELD_BYTES: usize = 255;
/// The largest encoded [`Update`].
pub const MAX_REQUEST_BYTES: usize = 4 << 20;
/// The name of the only field of a counter or a set.
pub const ONLY_FIELD: &str = "";

/// What the keys of a typed bucket hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataType {
    Counter,
    Set,
    Map,
}

impl DataType {
    /// None if the values of the type do not merge.
    pub fn of(bucket_type: BucketType) -> Option<DataType> {
        bucket_type.properties().data_type()
    }

    pub fn as_str(self) -> &'static str {
        match self {
            DataType::Counter => "counter",
            DataType::Set => "set",
            DataType::Map => "map",
        }
    }
}
