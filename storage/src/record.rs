//! How a record is encoded on disk.
//!
//! | part | |
//! | --- | --- |
//! | format | one byte: 7 if the record or one of its values has options, and 6 otherwise |
//! | class, round, epoch | [`Record::class`], [`Record::marked_by`] and [`Record::hinted_in`], each optional |
//! | object, own counter, hints, confirmations | the other fields of [`Record`] |
//! | options | [`Record::options`], only in format 7 |
//!
//! A new field is an option, and needs no new format. `compat.rs` reads the formats 1 to 5.

use std::collections::BTreeSet;

use bincode::Options as _;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use starling_core::clock::Clock;
use starling_core::codec::{self, DecodeError};
use starling_core::dot_generator::OwnCounter;
use starling_core::ids::NodeId;
use starling_core::object::{BorrowedObject, InvalidObject, Object};
use starling_core::options::{EncodedOptions, InvalidOption};
use starling_core::replica::{Record, RecordOptions};
use starling_core::ring::Epoch;
use starling_core::tombstone_gc::RoundId;
use starling_core::tree::ReplicationClass;

use crate::compat;
use crate::error::StoreError;

/// Far above the size that an object can reach. The limit only guards against a damaged length.
const MAX_RECORD_BYTES: usize = 1 << 30;
const WITHOUT_OPTIONS: u8 = 6;
const WITH_OPTIONS: u8 = 7;

/// The parts of a record between its format and its options.
pub(crate) type Body<'a> = (Option<ReplicationClass>, Option<RoundId>, Option<Epoch>, Fields<'a>);
type Fields<'a> = (BorrowedObject<'a>, Option<OwnCounter>, BTreeSet<NodeId>, BTreeSet<NodeId>);
/// The start of a [`Body`]. An object begins with its clock.
type Head = (Option<ReplicationClass>, Option<RoundId>, Option<Epoch>, Clock);

/// A record whose values are still in the buffer. A reader that skips it saves building an [`Object`].
pub(crate) struct BorrowedRecord<'a> {
    body: Body<'a>,
    pub options: RecordOptions,
}

impl<'a> BorrowedRecord<'a> {
    pub fn read(bytes: &'a [u8]) -> Result<BorrowedRecord<'a>, StoreError> {
        BorrowedRecord::decode(bytes).map_err(damaged)
    }

    pub fn object(&self) -> &BorrowedObject<'a> {
        let (.., (object, ..)) = &self.body;
        object
    }

    /// Copies the values, or leaves them out.
    pub fn into_object(self, has_values: bool) -> Result<Object, StoreError> {
        let own = |value: &[u8]| if has_values { Bytes::copy_from_slice(value) } else { Bytes::new() };
        Ok(self.into_record(own).map_err(damaged)?.object)
    }

    fn decode(bytes: &'a [u8]) -> Result<BorrowedRecord<'a>, UnreadableRecord> {
        let (&format, rest) = bytes.split_first().ok_or(UnreadableRecord::Empty)?;
        let (body, options): (Body, EncodedOptions) = match format {
            WITHOUT_OPTIONS => (decode_body(rest)?, EncodedOptions::default()),
            WITH_OPTIONS => decode_body(rest)?,
            _ => {
                let body = compat::decode_old_record(format, rest).ok_or(UnreadableRecord::NewerFormat(format))?;
                (body?, EncodedOptions::default())
            }
        };
        Ok(BorrowedRecord { body, options: options.decode().map_err(InvalidObject::Option)? })
    }

    fn into_record(self, own: impl Fn(&[u8]) -> Bytes) -> Result<Record, UnreadableRecord> {
        let (class, marked_by, hinted_in, (object, own_counter, hints_for, confirmed_by)) = self.body;
        let (object, options) = (object.into_object(own)?, self.options);
        Ok(Record { object, own_counter, hints_for, confirmed_by, hinted_in, class, marked_by, options })
    }
}

/// A record that this build cannot read.
#[derive(Debug, thiserror::Error)]
pub enum UnreadableRecord {
    #[error("it has format {0}, newer than this build")]
    NewerFormat(u8),
    /// The record is intact, and a newer build can read it.
    #[error("{0}; start the newer version of starling-node that wrote it")]
    UnknownOption(InvalidOption),
    #[error("it is empty")]
    Empty,
    #[error(transparent)]
    Damaged(#[from] DecodeError),
}

impl From<InvalidObject> for UnreadableRecord {
    fn from(invalid: InvalidObject) -> UnreadableRecord {
        match invalid {
            InvalidObject::Option(unknown @ InvalidOption::Unknown { .. }) => UnreadableRecord::UnknownOption(unknown),
            damaged => DecodeError::invalid("a record", damaged).into(),
        }
    }
}

pub(crate) fn encode(record: &Record) -> Bytes {
    encode_with(record, record.has_options().then_some(&record.options))
}

fn encode_with(record: &Record, options: Option<&impl Serialize>) -> Bytes {
    let Record { object, own_counter, hints_for, confirmed_by, hinted_in, class, marked_by, options: _ } = record;
    let body = (class, marked_by, hinted_in, (object, own_counter, hints_for, confirmed_by));
    match options {
        Some(options) => codec::encode(&(WITH_OPTIONS, body, options)).into(),
        None => codec::encode(&(WITHOUT_OPTIONS, body)).into(),
    }
}

/// A record that was read from the store. Its values share the memory of `bytes`.
pub(crate) fn read(bytes: &Bytes) -> Result<Record, StoreError> {
    BorrowedRecord::read(bytes)?.into_record(|value| bytes.slice_ref(value)).map_err(damaged)
}

/// Like [`read`], for the object's outline alone.
pub(crate) fn read_outline(bytes: &[u8]) -> Result<Object, StoreError> {
    BorrowedRecord::read(bytes)?.into_object(false)
}

/// The clock, without decoding the rest. None if the record has another format or a damaged start; [`read`] handles those.
pub(crate) fn read_clock(bytes: &[u8]) -> Option<Clock> {
    let [WITHOUT_OPTIONS | WITH_OPTIONS, body @ ..] = bytes else { return None };
    let (.., clock): Head = codec::options().allow_trailing_bytes().deserialize(body).ok()?;
    Some(clock)
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Record, UnreadableRecord> {
    BorrowedRecord::decode(bytes)?.into_record(Bytes::copy_from_slice)
}

pub(crate) fn decode_body<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, DecodeError> {
    codec::decode(body, MAX_RECORD_BYTES, "a record")
}

fn damaged(error: UnreadableRecord) -> StoreError {
    StoreError::Damaged(format!("a record cannot be read: {error}"))
}

#[cfg(test)]
mod tests {
    use starling_core::coordinate::{Mutation, ObjectLimits, coordinate};
    use starling_core::dot_generator::{DotGenerator, TrustedCounters};
    use starling_core::hlc::Hlc;
    use starling_core::ids::{Birth, DirectoryId, RequestId};
    use starling_core::kind::ValueKind;
    use starling_core::metadata::Metadata;
    use starling_core::object::{CausalContext, Value};
    use starling_core::token::Partition;
    use starling_core::wall::WallTime;

    use super::*;

    fn record_of(value: Value) -> Record {
        let minter = DotGenerator { directory: DirectoryId(1), run: 1, trusted: TrustedCounters::OfThisRun };
        let write = Mutation {
            value,
            seen: CausalContext::default(),
            request: RequestId(7),
            condition: None,
            kind: ValueKind::Siblings,
            wall: Hlc::from_millis(1_000),
            typed: None,
            exceeds_limits: false,
            is_retry: false,
            receipt_only: false,
            fresh_birth: Birth(3),
        };
        let mut record = Record { hints_for: [NodeId(4)].into(), ..Record::default() };
        let limits = ObjectLimits { siblings: 9, bytes: 99 };
        coordinate(&mut record.object, &mut record.own_counter, write, &minter, &limits).unwrap();
        record
    }

    #[test]
    fn format_7_is_format_6_followed_by_the_options() {
        starling_core::options! {
            struct NewerOptions {
                optional 100 => cause: u8,
            }
        }
        let record = record_of(Value::live("apples".into()));
        let bytes = encode_with(&record, Some(&NewerOptions { cause: 7 }));
        assert_eq!(bytes, [&[7], &encode(&record)[1..], &[0x01, 0xc8, 0x01, 0x07]].concat());
        assert_eq!(read_clock(&bytes).as_ref(), Some(record.object.clock()));
        assert_eq!(read(&bytes), Ok(record));
    }

    #[test]
    fn reading_a_record_does_not_copy_its_value() {
        let bytes = encode(&record_of(Value::live("apples".into())));
        let record = read(&bytes).unwrap();
        assert!(bytes.as_ptr_range().contains(&record.object.siblings()[0].value.bytes().unwrap().as_ptr()));
    }

    #[test]
    fn a_record_and_its_outline_are_read_as_they_were_written() {
        let (class, epoch) = (Some(ReplicationClass(3)), Some(Epoch(5)));
        let round = Some(RoundId { epoch: Epoch(5), partition: Partition(6), number: 7 });
        let lives = || record_of(Value::live("apples".into()));
        let expires = record_of(Value::live("apples".into()).expiring_at(WallTime(9_000)));
        let typed = Metadata::new([("content-type", "text/plain")]).unwrap();
        let records = [
            lives(),
            Record { hinted_in: epoch, ..lives() },
            Record { hinted_in: epoch, class, ..lives() },
            Record { marked_by: round, ..record_of(Value::Tombstone) },
            Record { marked_by: round, hinted_in: epoch, ..expires },
            Record { class, ..record_of(Value::new("apples".into(), Some(WallTime(9_000)), typed)) },
        ];
        for record in records {
            assert_eq!(read_clock(&encode(&record)).as_ref(), Some(record.object.clock()));
            let bytes = encode(&record);
            assert_eq!(bytes[0], WITHOUT_OPTIONS);
            assert_eq!(read_outline(&bytes), Ok(record.object.outline()));
            assert_eq!(read(&bytes), Ok(record));
        }
        assert!(
            read_outline(&[]).is_err() && read_outline(&[WITHOUT_OPTIONS]).is_err() && read_outline(&[99, 0]).is_err()
        );
    }
}
