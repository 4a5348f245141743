//! Secondary indexes.
//!
//! An index has a [`Source`], which turns a value into *terms*: tuples of JSON [`Scalar`]s, in an encoding that keeps their
//! order. An *entry* is a [`Term`] followed by a key. Indexes are local: each node has the entries of its own records, and
//! changes them in the same batch as the record ([`EntryChanges`]). The definitions are in the [`Catalog`].
//!
//! A query is a [paged read](crate::paging) with these steps:
//!
//! 1. The nodes send their next entries in the [`TermRange`]. The nodes that have built the index must include a majority
//!    of each partition's primaries (R40).
//! 2. [`EntryPage::merge`] combines these *candidates*, up to the first point where a node has stopped early (R39).
//! 3. Each candidate's key is read like a get, and must still have the term ([`Source::matches`], R41). Comparing entries
//!    would not be enough, because a newer replica has no entry with which to contradict an older replica. Before a
//!    plain key is rejected, it is also read from the nodes that have sent its entry (R55).
//!
//! A value whose terms exceed the limits has only a marker, and each step checks the marked keys too
//! ([`UnindexedEntries`]). A query is refused if its types or formats differ from the indexed terms ([`Mismatch`]).
//!
//! `docs/internals/indexes.md` gives the reasons.

mod attributes;
mod catalog;
mod combinations;
mod compression;
mod cursor;
mod entries;
mod field;
mod lenient;
mod mismatch;
mod number;
mod query;
mod scalar;
mod source;
mod term;
mod times;
mod unindexed;

pub use self::attributes::{Attribute, Attributes, ScalarKind};
pub use self::catalog::{
    BucketIndexes, Catalog, Definition, IndexId, IndexName, MAX_BUCKET_INDEXES, MAX_INDEXED_BUCKETS, MAX_INDEXES,
    MAX_NAME_BYTES,
};
pub use self::cursor::CursorCodec;
pub use self::entries::{EntryChanges, EntryPage, Release, terms_of_older_copy};
pub use self::field::{Field, MAX_FIELD_BYTES};
pub use self::mismatch::{Mismatch, MismatchCheck, Probe};
pub use self::number::Number;
pub use self::query::{InvalidQuery, TermRange};
pub use self::scalar::{InvalidScalar, Scalar};
pub use self::source::{MAX_ENTRY_BYTES, MAX_FIELDS, MAX_TERMS, Source, TERMS_VERSION, is_quick_to_parse};
pub use self::term::{MAX_TERM_BYTES, Term};
use self::unindexed::Unreadable;
pub use self::unindexed::{MAX_UNINDEXED, MAX_UNINDEXED_BYTES, Unchecked, UnindexedEntries};
use crate::name::BucketType;

/// Why an index cannot be created.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidIndex {
    #[error("an index needs a bucket of the type {}", BucketType::choices(|row| row.has_indexes()))]
    BucketType,
    #[error("the name of an index has 1 to {MAX_NAME_BYTES} letters, digits, `-` and `_`")]
    Name,
    #[error("the index of Riak's metadata has the name `riak`, and no other index may have that name")]
    RiakName,
    #[error(
        "a field is a path such as `email` or `address.city`, of at most {MAX_FIELD_BYTES} bytes; arrays need no \
         brackets; within a name, write a backslash before `.`, `[`, a backslash or a leading `$`"
    )]
    Field,
    #[error("an index has 1 to {MAX_FIELDS} different fields")]
    FieldCount,
    #[error("`$group` can only be the first field, and needs an ordered bucket")]
    Group,
    #[error("the index `{}` exists with other fields ({}): drop it first, or choose another name", .0.name, .0.source)]
    Exists(Definition),
    #[error("the bucket already has the maximum of {MAX_BUCKET_INDEXES} indexes")]
    TooManyInBucket,
    #[error("a cluster has at most {MAX_INDEXES} indexes, and at most {MAX_INDEXED_BUCKETS} buckets that ever had one")]
    TooMany,
}
