//! What a client may ask of a typed key, and the limits of such a request.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entry::Content;
use super::{
    DataType, FieldType, MAX_ENTRIES, MAX_ENTRY_BYTES, MAX_FIELD_BYTES, MAX_PUT_ENTRIES, MAX_REQUEST_BYTES, Map, decode,
};
use crate::codec;
use crate::coordinate::ObjectLimits;
use crate::expiry::ExpiryTime;
use crate::object::{SIBLING_OVERHEAD, Value};
use crate::wall::WallTime;

/// The largest JSON of a put, with each escape counted as one byte.
const MAX_JSON_BYTES: usize = 6 << 20;
/// Roughly what a stored entry takes besides its content.
const ENTRY_OVERHEAD: usize = 64;
/// Roughly what a change takes in memory, first in its update and then as a sibling.
const DECODED_OVERHEAD: usize = 2 * SIBLING_OVERHEAD;

/// Changes of one key, which are applied together. The removals come first, whatever the order of the calls.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Update {
    /// The sum of several increments may exceed 64 bits. The update is then refused.
    pub(super) increments: BTreeMap<String, i128>,
    pub(super) flags: BTreeSet<String>,
    pub(super) registers: BTreeMap<String, String>,
    pub(super) elements: BTreeMap<String, BTreeSet<String>>,
    pub(super) removed_elements: BTreeMap<String, BTreeSet<String>>,
    pub(super) removed_fields: BTreeMap<String, BTreeSet<FieldType>>,
}

/// What a coordinator may do with an [`Update`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateAttempt {
    Apply,
    /// An earlier attempt may have applied the update. This attempt succeeds only if the key remembers the request (R20).
    Confirm,
}

/// A valid update, put or delete of a typed key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypedWrite {
    pub(super) update: Update,
    /// None for a put or a delete, which removes everything that its context covers.
    pub(super) attempt: Option<UpdateAttempt>,
    pub(super) extends_ttl: bool,
    /// A retry may add elements, flags and registers, although an earlier attempt may have added them too.
    pub(super) may_add_twice: bool,
    pub(super) time: ExpiryTime,
    /// The coordinator's copy has all extensions of the TTL that a majority had acknowledged by this time.
    pub(super) current_at: WallTime,
}

/// Why a request for a typed key is invalid, whatever the key holds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidUpdate {
    #[error("the value of a {} is {}", .0.as_str(), match .0 {
        DataType::Counter => "an integer of 64 bits",
        DataType::Set => "a JSON list of strings",
        DataType::Map => "a JSON object whose names end with `_counter`, `_flag`, `_register` or `_set`",
    })]
    Json(DataType),
    #[error("the update cannot be decoded")]
    Malformed,
    #[error("the update is empty: name something to add or to remove")]
    Empty,
    #[error("the update does not fit a {}", .0.as_str())]
    OtherType(DataType),
    #[error("the name of a field has 1 to {MAX_FIELD_BYTES} bytes; this one has {0}")]
    FieldName(usize),
    #[error("an increment is an integer of 64 bits")]
    Increment,
    #[error("the request has {count} {unit}, over the limit of {limit}")]
    TooLarge { count: usize, unit: &'static str, limit: usize },
    #[error("the request has too many elements and fields, over the limit of {0}: divide it")]
    TooMany(usize),
}

/// Why a coordinator did not apply a [`TypedWrite`] to its copy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpdateRefused {
    #[error("the context covers writes that the reachable replicas lack: try again later, or read the key again")]
    UnseenContext,
    #[error("the key does not remember an earlier attempt of this update")]
    Unconfirmed,
    #[error("the counter would exceed 64 bits")]
    Overflow,
    #[error(
        "the key was created without a TTL, so it has none to extend: delete the key, and write it again with a TTL"
    )]
    NeverExpires,
    #[error(
        "the key is full of expired entries, whose TTL an unreachable replica or region may have extended: try again when \
         all nodes and links are up, or delete the key"
    )]
    UnconfirmedExpiry,
    #[error("the key would hold {count} {unit}, over the limit of {limit}: remove some, or use several keys")]
    Full { count: usize, unit: &'static str, limit: usize },
}

impl Update {
    pub fn increment(&mut self, field: impl Into<String>, by: i64) {
        *self.increments.entry(field.into()).or_default() += i128::from(by);
    }

    pub fn enable(&mut self, field: impl Into<String>) {
        self.flags.insert(field.into());
    }

    pub fn assign(&mut self, field: impl Into<String>, text: impl Into<String>) {
        self.registers.insert(field.into(), text.into());
    }

    pub fn add_element(&mut self, field: impl Into<String>, element: impl Into<String>) {
        self.elements.entry(field.into()).or_default().insert(element.into());
    }

    pub fn remove_element(&mut self, field: impl Into<String>, element: impl Into<String>) {
        self.removed_elements.entry(field.into()).or_default().insert(element.into());
    }

    /// Removing a flag disables it.
    pub fn remove_field(&mut self, field: impl Into<String>, field_type: FieldType) {
        self.removed_fields.entry(field.into()).or_default().insert(field_type);
    }

    /// Whether applying the update twice would count twice.
    pub fn has_increments(&self) -> bool {
        !self.increments.is_empty()
    }

    /// Whether the update has an increment, or adds an element, a flag or a register.
    pub fn has_additions(&self) -> bool {
        self.additions().next().is_some()
    }

    /// Whether the update needs a context.
    pub fn has_removals(&self) -> bool {
        !self.removed_elements.is_empty() || !self.removed_fields.is_empty()
    }

    /// The update as the value of a put.
    pub fn encode(&self) -> Bytes {
        codec::encode(self).into()
    }

    /// # Errors
    /// [`InvalidUpdate::Malformed`] or [`InvalidUpdate::TooMany`].
    pub fn decode(bytes: &[u8]) -> Result<Update, InvalidUpdate> {
        decode::update(bytes)
    }

    /// What the update adds to each field, in a fixed order.
    pub(super) fn additions(&self) -> impl Iterator<Item = (&str, Content<'_>)> {
        let amounts = self.increments.iter().map(|(field, by)| (field, Content::Amount(*by)));
        let flags = self.flags.iter().map(|field| (field, Content::Flag));
        let registers = self.registers.iter().map(|(field, text)| (field, Content::Register(text)));
        let elements = self.elements.iter();
        let elements = elements.flat_map(|(field, all)| all.iter().map(move |one| (field, Content::Element(one))));
        amounts.chain(flags).chain(registers).chain(elements).map(|(field, content)| (field.as_str(), content))
    }

    fn adding(Map { counters, flags, registers, sets }: Map) -> Update {
        let increments = counters.into_iter().map(|(field, sum)| (field, sum.into())).collect();
        Update { increments, flags, registers, elements: sets, ..Update::default() }
    }

    /// The field of each addition and of each removal.
    fn fields(&self) -> impl Iterator<Item = (&str, FieldType)> {
        let elements = self.removed_elements.keys().map(|field| (field.as_str(), FieldType::Set));
        let fields = self.removed_fields.iter().flat_map(|(field, types)| types.iter().map(|of| (field.as_str(), *of)));
        self.additions().map(|(field, content)| (field, content.field_type())).chain(elements).chain(fields)
    }
}

impl TypedWrite {
    /// `value` is an encoded [`Update`] if there is an `attempt`. Otherwise it is a tombstone, or the JSON of a
    /// [`TypedValue`](super::TypedValue).
    ///
    /// # Errors
    /// [`InvalidUpdate`].
    pub fn new(
        data_type: DataType,
        value: &Value,
        attempt: Option<UpdateAttempt>,
        time: ExpiryTime,
    ) -> Result<TypedWrite, InvalidUpdate> {
        match (value.bytes(), attempt) {
            (Some(json), None) => check_size(unescaped_length(json), "bytes", MAX_JSON_BYTES)?,
            _ => check_size(value.size(), "bytes", MAX_REQUEST_BYTES)?,
        }
        let mut update = match (value.bytes(), attempt) {
            (None, _) => Update::default(),
            (Some(json), None) => Update::adding(decode::value(data_type, json, MAX_PUT_ENTRIES)?.into_fields()),
            (Some(encoded), Some(_)) => Update::decode(encoded)?,
        };
        // An empty list changes nothing, so its memory would not be counted.
        update.elements.retain(|_, elements| !elements.is_empty());
        update.removed_fields.retain(|_, types| !types.is_empty());
        if attempt.is_some() && update.fields().next().is_none() {
            return Err(InvalidUpdate::Empty);
        }
        if update.increments.values().any(|by| i64::try_from(*by).is_err()) {
            return Err(InvalidUpdate::Increment);
        }
        update.fields().try_for_each(|(field, field_type)| check_field(data_type, field, field_type))?;
        if attempt.is_some() {
            check_size(update.additions().count(), "elements and fields", MAX_ENTRIES)?;
        }
        Ok(TypedWrite { update, attempt, extends_ttl: false, may_add_twice: false, time, current_at: WallTime(0) })
    }

    /// With `true`, the key lives at least until the expiry time of the update's value.
    pub fn extending_ttl(self, extends_ttl: bool) -> TypedWrite {
        TypedWrite { extends_ttl, ..self }
    }

    /// With `true`, a retry applies the additions of an update without increments, instead of only confirming them
    /// (R20).
    pub fn allowing_repeated_additions(self, may_add_twice: bool) -> TypedWrite {
        TypedWrite { may_add_twice, ..self }
    }

    /// Says that the coordinator's copy has the extensions of the TTL that any region had acknowledged by this time. With
    /// `None`, the write keeps the expired entries (R37).
    pub fn current_at(self, time: Option<WallTime>) -> TypedWrite {
        TypedWrite { current_at: time.unwrap_or_default(), ..self }
    }

    /// The memory that the write takes besides the bytes of its request: each change is decoded, and most become siblings.
    pub fn decoded_overhead(&self) -> usize {
        let removed: usize = self.update.removed_elements.values().map(BTreeSet::len).sum();
        self.update.fields().map(|(field, _)| field.len() + DECODED_OVERHEAD).sum::<usize>() + removed * ENTRY_OVERHEAD
    }

    /// Whether the write is certain to mint only one dot.
    pub(crate) fn mints_one_dot(&self) -> bool {
        !self.has_removals() && !self.extends_ttl && self.update.additions().count() == 1
    }

    pub(crate) fn has_additions(&self) -> bool {
        self.update.has_additions()
    }

    pub(super) fn is_update(&self) -> bool {
        self.attempt.is_some()
    }

    pub(super) fn has_removals(&self) -> bool {
        !self.is_update() || self.update.has_removals()
    }

    /// Whether the write removes this entry, if its context covers the entry.
    pub(super) fn removes(&self, field: &str, content: Content<'_>) -> bool {
        let Update { removed_elements, removed_fields, .. } = &self.update;
        let is_removed = |element| removed_elements.get(field).is_some_and(|removed| removed.contains::<str>(element));
        !self.is_update()
            || removed_fields.get(field).is_some_and(|types| types.contains(&content.field_type()))
            || matches!(content, Content::Element(element) if is_removed(element))
    }

    /// How far this write may fill a key. Merges have no limits, and the puts of a restore have to bring their results back.
    pub(super) fn limits_of_key(&self, of_bucket: &ObjectLimits) -> ObjectLimits {
        if self.is_update() {
            ObjectLimits { siblings: MAX_ENTRIES, bytes: MAX_ENTRY_BYTES.min(of_bucket.bytes) }
        } else {
            ObjectLimits { siblings: MAX_PUT_ENTRIES.max(of_bucket.bytes / ENTRY_OVERHEAD), bytes: of_bucket.bytes }
        }
    }
}

/// JSON takes six bytes for a control character, but the memory for parsing it follows this length.
fn unescaped_length(json: &[u8]) -> usize {
    let (mut rest, mut length) = (json, 0);
    while let [b'\\', b'u', _, _, _, _, after @ ..] | [b'\\', _, after @ ..] | [_, after @ ..] = rest {
        (rest, length) = (after, length + 1);
    }
    length
}

fn check_size(count: usize, unit: &'static str, limit: usize) -> Result<(), InvalidUpdate> {
    if count <= limit { Ok(()) } else { Err(InvalidUpdate::TooLarge { count, unit, limit }) }
}

fn check_field(data_type: DataType, field: &str, field_type: FieldType) -> Result<(), InvalidUpdate> {
    match (data_type, field_type, field.len()) {
        (DataType::Counter, FieldType::Counter, 0)
        | (DataType::Set, FieldType::Set, 0)
        | (DataType::Map, _, 1..=MAX_FIELD_BYTES) => Ok(()),
        (DataType::Map, _, bytes) => Err(InvalidUpdate::FieldName(bytes)),
        (DataType::Counter | DataType::Set, ..) => Err(InvalidUpdate::OtherType(data_type)),
    }
}
