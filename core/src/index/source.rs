//! The terms of a value. Stored entries depend on these functions and their limits, so a change of their results needs
//! a new [`TERMS_VERSION`].

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::term::encode;
use super::{Attributes, Field, InvalidIndex, MAX_TERM_BYTES, Scalar, Term, lenient};
use crate::fault::{self, Fault};
use crate::metadata::{INDEX_PREFIX, Metadata};
use crate::name::{BucketName, ObjectKey};
use crate::object::{Object, Sibling, Value};
use crate::range::group_of;
use crate::strict::Register;

/// A node renews the entries that it has stored under another version. Release c6244a5b has version 1.
pub const TERMS_VERSION: u32 = 2;
pub const MAX_FIELDS: usize = 8;
/// A JSON value with more terms is left out.
pub const MAX_TERMS: usize = 1000;
/// A value whose entries have more bytes together is left out. Each entry repeats the key.
pub const MAX_ENTRY_BYTES: usize = 128 << 10;

/// Where the terms of an index come from.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Source {
    /// Fields of a JSON value. With arrays, the value has a term for each combination of elements.
    Fields(Vec<Field>),
    /// The metadata `X-Riak-Index-*`. Each term is the name of a field in lower case, such as `age_int`, and one of
    /// its values.
    Riak,
    /// Attributes of items. Only the definition of a table creates such an index.
    #[doc(hidden)]
    Attributes(Box<Attributes>),
}

impl Source {
    /// # Errors
    /// [`InvalidIndex::Field`].
    pub fn of_fields(paths: impl IntoIterator<Item: AsRef<str>>) -> Result<Source, InvalidIndex> {
        paths.into_iter().map(|path| path.as_ref().parse()).collect::<Result<_, _>>().map(Source::Fields)
    }

    /// Empty for Riak's metadata.
    pub fn fields(&self) -> &[Field] {
        match self {
            Source::Fields(fields) => fields,
            Source::Riak | Source::Attributes(_) => &[],
        }
    }

    /// The terms of all siblings. They include expired values and the losers of last-write-wins, because a replica cannot
    /// know which siblings a reader will see.
    #[doc(hidden)]
    pub fn terms_of(&self, key: &ObjectKey, object: &Object) -> BTreeSet<Term> {
        // An intent may be committed before this node hears of the commit (R50).
        let pending = Register::pending_write(object).filter(|_| !fault::is_on(Fault::UnindexedIntent));
        let values = object.siblings().iter().chain(&pending).filter(|sibling| !sibling.is_removal());
        values.flat_map(|sibling| self.terms_of_value(key, &sibling.value)).collect()
    }

    /// Whether one of the siblings that a reader sees has the term (R41).
    #[doc(hidden)]
    pub fn matches(&self, key: &ObjectKey, visible: &[&Sibling], term: &Term) -> bool {
        let has_term = |sibling: &&Sibling| self.terms_of_value(key, &sibling.value).contains(term);
        visible.iter().any(|sibling| has_term(sibling) || fault::is_on(Fault::UncheckedCandidate))
    }

    #[doc(hidden)]
    pub fn terms_of_value(&self, key: &ObjectKey, value: &Value) -> Vec<Term> {
        let Some(bytes) = value.bytes() else { return Vec::new() };
        let terms = match self {
            Source::Fields(fields) => str::from_utf8(bytes).ok().and_then(|json| {
                json_terms(fields, key, json).or_else(|| json_terms(fields, key, &lenient::repaired(json)?))
            }),
            Source::Riak => Some(value.metadata().map(riak_terms).unwrap_or_default()),
            Source::Attributes(attributes) => Some(Vec::from_iter(attributes.term_of(key.key(), bytes))),
        };
        terms.filter(|terms| entry_bytes(key, terms) <= MAX_ENTRY_BYTES).unwrap_or_else(|| vec![Term::LEFT_OUT])
    }

    /// Estimates the bytes that the value's entries add to a batch. JSON without arrays has one entry, so it is not
    /// parsed.
    pub(super) fn weight_of(&self, key: &ObjectKey, value: &Value) -> usize {
        let may_have_many = match self {
            Source::Fields(_) => value.bytes().is_some_and(|bytes| bytes.contains(&b'[')),
            Source::Riak => true,
            Source::Attributes(_) => false,
        };
        if may_have_many { entry_bytes(key, &self.terms_of_value(key, value)) } else { key.key().len() }
    }

    /// The number of scalars in a term.
    pub(super) fn width(&self) -> usize {
        match self {
            Source::Fields(fields) => fields.len(),
            Source::Riak => 2,
            Source::Attributes(attributes) => 1 + attributes.ordered.len(),
        }
    }

    pub(super) fn begins_with_group(&self) -> bool {
        self.fields().first().is_some_and(Field::is_group)
    }

    pub(super) fn check(&self, bucket: &BucketName) -> Result<(), InvalidIndex> {
        let (fields, properties) = (self.fields(), bucket.properties());
        if !properties.has_indexes() || matches!(self, Source::Attributes(_)) {
            return Err(InvalidIndex::BucketType);
        }
        if !(1..=MAX_FIELDS).contains(&self.width()) || BTreeSet::from_iter(fields).len() < fields.len() {
            return Err(InvalidIndex::FieldCount);
        }
        let is_misplaced = fields.iter().skip(usize::from(properties.has_ranges())).any(Field::is_group);
        if is_misplaced { Err(InvalidIndex::Group) } else { Ok(()) }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Fields(fields) => f.write_str(&fields.iter().map(Field::as_str).collect::<Vec<_>>().join(", ")),
            Source::Riak => f.write_str("X-Riak-Index-*"),
            Source::Attributes(_) => f.write_str("attributes of items"),
        }
    }
}

/// None if the value is not JSON, lacks a field, or exceeds a limit.
fn json_terms(fields: &[Field], key: &ObjectKey, json: &str) -> Option<Vec<Term>> {
    let mut starts = vec![Vec::new()];
    for field in fields {
        let mut scalars = BTreeSet::new();
        let mut add = |scalar: Scalar| scalars.extend((scalars.len() <= MAX_TERMS).then(|| encode(&scalar)));
        if field.is_group() {
            add(str::from_utf8(group_of(key.bucket(), key.key()).unwrap_or(key.key())).ok()?.into());
        } else {
            field.find_in(json, add);
        }
        let longest = starts.iter().map(Vec::len).max()? + scalars.iter().map(Vec::len).max()?;
        if longest >= MAX_TERM_BYTES || starts.len() * scalars.len() > MAX_TERMS {
            return None;
        }
        starts = starts.iter().flat_map(|start| scalars.iter().map(|next| [&start[..], next].concat())).collect();
    }
    Some(starts.into_iter().map(Term::ending).collect())
}

fn entry_bytes(key: &ObjectKey, terms: &[Term]) -> usize {
    terms.iter().map(|term| term.as_bytes().len() + key.key().len()).sum()
}

/// The size of metadata already limits the number of terms.
fn riak_terms(metadata: &Metadata) -> Vec<Term> {
    let term = |name: &str, text: &str| {
        let scalar = if name.ends_with("_int") { text.parse::<i128>().ok()?.into() } else { Scalar::from(text) };
        Some(Term::of(&[name.into(), scalar])).filter(|term| term.as_bytes().len() <= MAX_TERM_BYTES)
    };
    let fields = metadata.fields().filter_map(|(name, list)| Some((name.strip_prefix(INDEX_PREFIX)?, list)));
    // As in Riak, a comma without a space belongs to the text, as in `47.37,8.54`. No integer contains a comma.
    let separator = |name: &str| if name.ends_with("_int") { "," } else { ", " };
    let values = fields.flat_map(|(name, list)| list.split(separator(name)).map(move |text| (name, text.trim())));
    values.map(|(name, text)| term(name, text).unwrap_or(Term::LEFT_OUT)).collect()
}
