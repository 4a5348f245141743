//! Range reads in ordered buckets.
//!
//! The bytes before a key's first `/` are its *group*, and the bytes after that `/` are its *sort key*. Only the group
//! decides the partition, so each replica stores the keys of a group next to each other. A range is a
//! [paged read](crate::paging) with these steps:
//!
//! 1. The coordinator asks as many primaries as the quorum needs for their next records in the [`Span`]. One primary
//!    sends objects, and the others send only keys and fingerprints. All leave out most tombstones ([`Omit`]).
//! 2. [`compare`] merges these [`ReplicaPage`]s, up to the first point where a replica has stopped early (R39).
//! 3. A key on which all replies agree has its answer. Any other key is read like a get, which also repairs the key.
//! 4. Deleted and expired keys are left out, and the next step continues until the limit is reached ([`Progress`]).
//!
//! So each key has the guarantees of a get. A range is not a snapshot.

mod compare;
mod doubt;
mod omission;
mod progress;
mod span;
mod tombstone;

pub use self::compare::{Copies, Detail, NamedCopy, RangeRecord, ReplicaPage, Reply, Step, StepEnd, compare};
pub use self::doubt::{Doubt, Mistake, encoded_prefix};
pub use self::omission::{Omit, SparsePage, Stretch};
pub use self::progress::Progress;
pub use self::span::{Direction, GroupRange, InvalidRange, Span, after_prefix, next_after};
pub use self::tombstone::Tombstone;
use crate::bucket_type::KeyPlacement;
use crate::name::{BucketName, ObjectKey};

const END_OF_GROUP: u8 = b'/';

/// None if the bucket has no groups, or the key has no `/`.
pub(crate) fn group_of<'a>(bucket: &BucketName, key: &'a [u8]) -> Option<&'a [u8]> {
    match bucket.properties().placement {
        KeyPlacement::WholeKey => None,
        KeyPlacement::Group => key.iter().position(|byte| *byte == END_OF_GROUP).map(|end| &key[..end]),
    }
}

/// The lowest possible key of this key's group: the group and its `/`. It stands for the group in routing and statistics.
pub fn group_key(key: &ObjectKey) -> Option<ObjectKey> {
    let group = group_of(key.bucket(), key.key())?;
    ObjectKey::new(key.bucket().clone(), key.key().slice(..=group.len())).ok()
}
