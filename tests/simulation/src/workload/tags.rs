//! The terms of the indexes. The checker identifies a value by its bytes, which are not JSON objects. So the terms are
//! small integers, the *tags*, in Riak's index metadata.

use std::collections::BTreeSet;
use std::ops::Range;

use starling_core::index::{Scalar, Term};
use starling_core::metadata::Metadata;
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling};
use starling_core::strict::Register;

use super::{group_of, has_indexes};

pub type Tag = i64;

/// There are few tags, so that the keys of one tag span several pages.
pub const ALL: Range<Tag> = -1..3;
/// The terms of the index on `$group`. The witness gives each group a tag outside [`ALL`].
pub const GROUPS: [(&str, Tag); 2] = [("g0", 100), ("g1", 101)];
/// The first scalar of each term.
pub const FIELD: &str = "tag_int";
const METADATA_FIELD: &str = "index-tag_int";

/// The metadata field with one or two tags, which `number` determines. None in a run without indexes.
pub fn field(number: i64) -> Option<(&'static str, String)> {
    let count = ALL.end - ALL.start;
    let (first, second) = (ALL.start + number % count, ALL.start + number / count % (2 * count));
    let list = if ALL.contains(&second) { format!("{first},{second}") } else { first.to_string() };
    has_indexes().then_some((METADATA_FIELD, list))
}

pub fn metadata(number: i64) -> Metadata {
    Metadata::new(field(number)).expect("the field is valid")
}

pub fn in_metadata(metadata: &Metadata) -> BTreeSet<Tag> {
    let tags = metadata.get(METADATA_FIELD).into_iter().flat_map(|list| list.split(','));
    tags.map(|tag| tag.parse().expect("clients write integers")).collect()
}

pub fn of<'a>(siblings: impl IntoIterator<Item = &'a Sibling>) -> BTreeSet<Tag> {
    siblings.into_iter().filter_map(|sibling| sibling.value.metadata()).flat_map(in_metadata).collect()
}

/// The tags for which a node needs index entries. They include the tags of an intent (R50).
pub fn indexed(object: &Object) -> BTreeSet<Tag> {
    let pending = Register::pending_write(object);
    of(object.siblings().iter().chain(&pending))
}

pub fn of_group(key: &ObjectKey) -> Option<Tag> {
    in_term(&[Scalar::from(str::from_utf8(&group_of(key.key())?).ok()?)])
}

pub fn term(tag: Tag) -> Term {
    Term::of(&[FIELD.into(), tag.into()])
}

/// None if no client writes this term.
pub fn in_term(term: &[Scalar]) -> Option<Tag> {
    let group = GROUPS.into_iter().find_map(|(group, tag)| (*term == [Scalar::from(group)]).then_some(tag));
    (ALL.start..ALL.end).find(|tag| *term == [Scalar::from(FIELD), Scalar::from(*tag)]).or(group)
}
