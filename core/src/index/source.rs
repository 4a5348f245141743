//! The terms of a value. Stored entries depend on these functions and their limits, so a change of their results needs
//! a new [`TERMS_VERSION`].

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::combinations::Combinations;
use super::term::encode;
use super::{Attributes, Field, InvalidIndex, Scalar, Term, Unreadable, compression, lenient};
use crate::fault::{self, Fault};
use crate::metadata::INDEX_PREFIX;
use crate::name::{BucketName, ObjectKey};
use crate::object::{Object, Sibling, Value};
use crate::range::group_of;
use crate::strict::Register;

/// A node renews the entries that it has stored under another version. Release 0.1.5 has version 2.
pub const TERMS_VERSION: u32 = 3;
pub const MAX_FIELDS: usize = 8;
/// A JSON value with more terms is [unindexed](Term::UNINDEXED).
pub const MAX_TERMS: usize = 1000;
/// A value whose entries have more bytes together is unindexed. Each entry repeats the key.
pub const MAX_ENTRY_BYTES: usize = 128 << 10;

/// How much of a value is read.
#[derive(Clone, Copy)]
struct Limits {
    /// After decompression.
    bytes: usize,
    /// The different values of one field.
    scalars: usize,
}

/// A storage writer has other writes waiting, so it reads less than a query.
const OF_WRITES: Limits = Limits { bytes: 1 << 20, scalars: MAX_TERMS };
const OF_QUERIES: Limits = Limits { bytes: 16 << 20, scalars: 100_000 };
/// Parsing this many bytes takes about as long as handing them to another thread.
const QUICK_BYTES: usize = 16 << 10;
const UNINDEXED: [Term; 2] = [Term::LEFT_OUT, Term::UNINDEXED];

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

    /// Whether one of the siblings that a reader sees has the term (R41), even if that sibling is unindexed. The marker
    /// of such a sibling is no match.
    #[doc(hidden)]
    pub fn matches(&self, key: &ObjectKey, visible: &[&Sibling], term: &Term) -> bool {
        let has_term = |value: &Value| match self {
            Source::Fields(_) | Source::Riak if *term != Term::LEFT_OUT => self.find(key, value, term).is_some(),
            Source::Fields(_) | Source::Riak | Source::Attributes(_) => self.terms_of_value(key, value).contains(term),
        };
        visible.iter().any(|sibling| has_term(&sibling.value) || fault::is_on(Fault::UncheckedCandidate))
    }

    /// The term of a match, of which `term` may be only the [start](Term::cut).
    #[doc(hidden)]
    pub fn whole_term(&self, key: &ObjectKey, visible: &[&Sibling], term: Term) -> Term {
        let mut siblings = visible.iter().filter(|_| term.is_long());
        let whole = siblings.find_map(|sibling| self.find(key, &sibling.value, &term));
        whole.unwrap_or(term)
    }

    /// The terms of the value's entries.
    #[doc(hidden)]
    pub fn terms_of_value(&self, key: &ObjectKey, value: &Value) -> Vec<Term> {
        let Some(bytes) = value.bytes() else { return Vec::new() };
        let terms = match self {
            Source::Fields(fields) => match read_fields(fields, key, value, OF_WRITES, &mut 0) {
                Ok(Some(all)) => all.terms(MAX_TERMS),
                Ok(None) => Some(vec![Term::LEFT_OUT]),
                Err(Unreadable) => None,
            },
            Source::Riak => Some(riak_tuples(value).into_iter().flat_map(riak_terms).collect()),
            Source::Attributes(attributes) => Some(Vec::from_iter(attributes.term_of(key.key(), bytes))),
        };
        terms.filter(|terms| entry_bytes(key, terms) <= MAX_ENTRY_BYTES).unwrap_or_else(|| UNINDEXED.to_vec())
    }

    /// The terms of a value that may be unindexed. An item of a table is never unindexed. Adds the bytes that it parses
    /// to `read_bytes`.
    pub(super) fn all_terms(
        &self,
        key: &ObjectKey,
        value: &Value,
        read_bytes: &mut usize,
    ) -> Result<Vec<Combinations>, Unreadable> {
        Ok(match self {
            Source::Fields(fields) => Vec::from_iter(read_fields(fields, key, value, OF_QUERIES, read_bytes)?),
            Source::Riak => riak_tuples(value).iter().flatten().map(|tuple| Combinations::of_tuple(tuple)).collect(),
            Source::Attributes(_) => Vec::new(),
        })
    }

    fn find(&self, key: &ObjectKey, value: &Value, term: &Term) -> Option<Term> {
        self.all_terms(key, value, &mut 0).ok()?.iter().find_map(|terms| terms.find(term))
    }

    /// Estimates the bytes that the value's entries add to a batch. JSON without arrays has one entry, so it is not
    /// parsed.
    pub(super) fn weight_of(&self, key: &ObjectKey, value: &Value) -> usize {
        let may_have_many = match self {
            Source::Fields(_) => {
                value.bytes().is_some_and(|bytes| bytes.contains(&b'[')) || compression::encoding_of(value).is_some()
            }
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

/// Whether the terms of these siblings can be computed without holding up other requests.
pub fn is_quick_to_parse(siblings: &[&Sibling]) -> bool {
    let values = || siblings.iter().map(|sibling| &sibling.value);
    let bytes: usize = values().filter_map(Value::bytes).map(|bytes| bytes.len()).sum();
    bytes <= QUICK_BYTES && values().all(|value| compression::encoding_of(value).is_none())
}

/// None if the value is not JSON, or lacks a field.
fn read_fields(
    fields: &[Field],
    key: &ObjectKey,
    value: &Value,
    limits: Limits,
    read_bytes: &mut usize,
) -> Result<Option<Combinations>, Unreadable> {
    let Some(json) = compression::text_of(value, limits.bytes, read_bytes)? else { return Ok(None) };
    let read = |json: &str| -> Option<Vec<_>> {
        fields.iter().map(|field| scalars_of(field, key, json, limits.scalars)).collect()
    };
    match read(&json).or_else(|| read(&lenient::repaired(&json)?)) {
        Some(all) if all.iter().any(|scalars| scalars.len() > limits.scalars) => Err(Unreadable),
        all => Ok(all.map(Combinations)),
    }
}

/// The encoded values of a field, up to one more than `most`. None if it has no value.
fn scalars_of(field: &Field, key: &ObjectKey, json: &str, most: usize) -> Option<BTreeSet<Vec<u8>>> {
    let mut scalars = BTreeSet::new();
    let mut add = |scalar: Scalar| scalars.extend((scalars.len() <= most).then(|| encode(&scalar)));
    if field.is_group() {
        add(str::from_utf8(group_of(key.bucket(), key.key()).unwrap_or(key.key())).ok()?.into());
    } else {
        field.find_in(json, add);
    }
    (!scalars.is_empty()).then_some(scalars)
}

fn entry_bytes(key: &ObjectKey, terms: &[Term]) -> usize {
    terms.iter().map(|term| term.as_bytes().len() + key.key().len()).sum()
}

/// The name and the value of each term, or none for a malformed integer. The size of metadata limits their number.
fn riak_tuples(value: &Value) -> Vec<Option<[Scalar; 2]>> {
    let tuple = |name: &str, text: &str| {
        let scalar = if name.ends_with("_int") { text.parse::<i128>().ok()?.into() } else { Scalar::from(text) };
        Some([Scalar::from(name), scalar])
    };
    let Some(metadata) = value.metadata() else { return Vec::new() };
    let fields = metadata.fields().filter_map(|(name, list)| Some((name.strip_prefix(INDEX_PREFIX)?, list)));
    // As in Riak, a comma without a space belongs to the text, as in `47.37,8.54`. No integer contains a comma.
    let separator = |name: &str| if name.ends_with("_int") { "," } else { ", " };
    let values = fields.flat_map(|(name, list)| list.split(separator(name)).map(move |text| (name, text.trim())));
    values.map(|(name, text)| tuple(name, text)).collect()
}

fn riak_terms(tuple: Option<[Scalar; 2]>) -> Vec<Term> {
    match tuple.map(|tuple| Term::of(&tuple)) {
        Some(term) if term.is_long() => UNINDEXED.to_vec(),
        Some(term) => vec![term],
        None => vec![Term::LEFT_OUT],
    }
}
