//! What one sibling of a typed key holds. The encoding is an on-disk format, so the order of the variants never changes.

use serde::{Deserialize, Serialize};

use super::FieldType;
use crate::clock::Dot;
use crate::codec;
use crate::object::{Sibling, Value};
use crate::request::ValueHash;
use crate::wall::WallTime;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Entry<'a> {
    Field(&'a str, #[serde(borrow)] Content<'a>),
    /// This much of a total was removed (R22).
    Reset(SeenTotal),
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Content<'a> {
    /// The sum of a history's increments. `first` is the counter of the first increment's dot; none for this entry's own dot.
    /// The sum includes what resets have removed, so it may exceed 64 bits.
    Total {
        first: Option<u64>,
        sum: i128,
    },
    /// The value that a put has given to a counter. No increment replaces it, so readers can recognise a repeated put.
    Amount(i128),
    Flag,
    Register(&'a str),
    Element(&'a str),
}

/// The state of a total at one of its increments. The context of a typed key has one for each total that was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenTotal {
    /// The dot of the first increment, which identifies the total.
    pub(super) first: Dot,
    /// The counter of the last increment's dot.
    pub(super) last: u64,
    pub(super) sum: i128,
}

/// The value hash of an entry's sibling. Outlines have it too, so listings can recognise a repeated addition (R7).
///
/// The highest 48 bits come from the hash of the request's value. The next 15 bits number the request's additions from 1. The
/// lowest bit is set if the entry has replaced other entries, or is a total. Readers never hide such an entry as a repetition,
/// because other writes would be lost with it.
#[derive(Debug, Clone, Copy)]
pub(super) struct EntryHash(pub ValueHash);

impl<'a> Entry<'a> {
    /// None for a tombstone.
    pub fn of(sibling: &'a Sibling) -> Option<Entry<'a>> {
        let bytes = sibling.value.bytes()?;
        codec::decode(bytes, bytes.len(), "an entry").ok()
    }

    pub fn into_value(self, until: Option<WallTime>) -> Value {
        let value = Value::live(codec::encode(&self).into());
        match self {
            Entry::Field(..) => until.into_iter().fold(value, Value::expiring_at),
            Entry::Reset(_) => value.expiring_at(Value::NEVER_LIVE),
        }
    }
}

impl Content<'_> {
    pub fn field_type(self) -> FieldType {
        match self {
            Content::Total { .. } | Content::Amount(_) => FieldType::Counter,
            Content::Flag => FieldType::Flag,
            Content::Register(_) => FieldType::Register,
            Content::Element(_) => FieldType::Set,
        }
    }

    /// None unless this is a total. `dot` is the dot of the entry.
    pub fn as_total(self, dot: Dot) -> Option<SeenTotal> {
        let Content::Total { first, sum } = self else { return None };
        Some(SeenTotal { first: Dot { counter: first.unwrap_or(dot.counter), ..dot }, last: dot.counter, sum })
    }
}

impl EntryHash {
    const REQUEST: u64 = !0xffff;
    const HOLDS_OTHER_WRITES: u64 = 1;

    pub fn new(request: ValueHash, addition: usize, holds_other_writes: bool) -> EntryHash {
        EntryHash(ValueHash((request.0 & Self::REQUEST) | ((addition as u64) << 1) | u64::from(holds_other_writes)))
    }

    /// A hash that is the same for all attempts of an addition, whatever each attempt has replaced.
    pub fn of_addition(self) -> ValueHash {
        ValueHash(self.0.0 & !Self::HOLDS_OTHER_WRITES)
    }

    pub fn is_of(self, request: ValueHash) -> bool {
        (self.0.0 ^ request.0) & Self::REQUEST == 0
    }

    /// Whether this entry is nothing but another attempt of the addition `other`.
    pub fn only_repeats(self, other: ValueHash) -> bool {
        self.0 == EntryHash(other).of_addition()
    }

    /// Whether this entry is nothing but an addition of the request with this receipt.
    pub fn may_be_hidden_by(self, receipt: ValueHash) -> bool {
        let is_addition = self.of_addition().0 & !Self::REQUEST != 0;
        is_addition && self.0 == self.of_addition() && receipt == receipt_hash(self.0)
    }
}

/// The hash in the receipt of a typed write. It differs from the hashes of the write's entries, so the receipt never
/// counts as the trace of a removed entry.
pub(crate) fn receipt_hash(request: ValueHash) -> ValueHash {
    ValueHash(request.0 | !EntryHash::REQUEST)
}
