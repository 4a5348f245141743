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
use starling_core::range::Tombstone;
use starling_core::replica::Record;
use starling_core::ring::Epoch;
use starling_core::skim::Skimmer;
use starling_core::strict::{Ballot, Vote};
use starling_core::tombstone_gc::RoundId;
use starling_core::tree::ReplicationClass;

use crate::compat;
use crate::error::StoreError;

/// Far above the size that an object can reach. The limit only guards against a damaged length.
const MAX_RECORD_BYTES: usize = 1 << 30;
const WITHOUT_OPTIONS: u8 = 6;
const WITH_OPTIONS: u8 = 7;
/// The [tag](mod@starling_core::options) of the option with the vote.
const VOTE_TAG: u8 = 2;

/// The parts of a record between its format and its options.
pub(crate) type Body<'a> = (Option<ReplicationClass>, Option<RoundId>, Option<Epoch>, Fields<'a>);
type Fields<'a> = (BorrowedObject<'a>, Option<OwnCounter>, BTreeSet<NodeId>, BTreeSet<NodeId>);
/// The start of a [`Body`]. An object begins with its clock.
type Head = (Option<ReplicationClass>, Option<RoundId>, Option<Epoch>, Clock);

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
    decode_with(bytes, |value| bytes.slice_ref(value)).map_err(damaged)
}

/// Like [`read`], for the object's outline alone.
pub(crate) fn read_outline(bytes: &[u8]) -> Result<Object, StoreError> {
    Ok(read_without_values(bytes)?.object)
}

pub(crate) fn read_without_values(bytes: &[u8]) -> Result<Record, StoreError> {
    decode_with(bytes, |_value| Bytes::new()).map_err(damaged)
}

/// The clock, without decoding the rest. None if the record has another format or a damaged start; [`read`] handles those.
pub(crate) fn read_clock(bytes: &[u8]) -> Option<Clock> {
    let [WITHOUT_OPTIONS | WITH_OPTIONS, body @ ..] = bytes else { return None };
    let (.., clock): Head = codec::options().allow_trailing_bytes().deserialize(body).ok()?;
    Some(clock)
}

/// What a range needs of a deleted key, at a fraction of the cost of [`read`]. None if the record has a value, another format or
/// an unknown option, or ends early.
pub(crate) fn skim_tombstone(bytes: &[u8]) -> Option<(Tombstone, Option<Vote>)> {
    let mut record = Skimmer(bytes);
    let format = record.byte().filter(|format| [WITHOUT_OPTIONS, WITH_OPTIONS].contains(format))?;
    let has_class = record.byte()? != 0;
    if has_class {
        record.byte()?;
    }
    // The round and the epoch.
    [3, 1].into_iter().try_for_each(|fields| record.skip_list(fields))?;
    let tombstone = Tombstone::skim(&mut record)?;
    // The own counter, the hints and the confirmations.
    [3, 1, 1].into_iter().try_for_each(|fields| record.skip_list(fields))?;
    let vote = match (format, record.0) {
        (WITHOUT_OPTIONS, []) => None,
        // One option, with its tag and its length, whose value is `Some`.
        (WITH_OPTIONS, [1, VOTE_TAG, _length, 1, vote @ ..]) => {
            let mut vote = Skimmer(vote);
            Some(Vote { ballot: Ballot(vote.number()?), needed: usize::try_from(vote.number()?).ok()? })
        }
        _ => return None,
    };
    Some((tombstone, vote))
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Record, UnreadableRecord> {
    decode_with(bytes, Bytes::copy_from_slice)
}

fn decode_with(bytes: &[u8], own: impl Fn(&[u8]) -> Bytes) -> Result<Record, UnreadableRecord> {
    let (&format, rest) = bytes.split_first().ok_or(UnreadableRecord::Empty)?;
    let (body, options): (Body, EncodedOptions) = match format {
        WITHOUT_OPTIONS => (decode_body(rest)?, EncodedOptions::default()),
        WITH_OPTIONS => decode_body(rest)?,
        _ => {
            let body = compat::decode_old_record(format, rest).ok_or(UnreadableRecord::NewerFormat(format))?;
            (body?, EncodedOptions::default())
        }
    };
    let (class, marked_by, hinted_in, (object, own_counter, hints_for, confirmed_by)) = body;
    let options = options.decode().map_err(InvalidObject::Option)?;
    let object = object.into_object(own)?;
    Ok(Record { object, own_counter, hints_for, confirmed_by, hinted_in, class, marked_by, options })
}

pub(crate) fn decode_body<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, DecodeError> {
    codec::decode(body, MAX_RECORD_BYTES, "a record")
}

fn damaged(error: UnreadableRecord) -> StoreError {
    StoreError::Damaged(format!("a record cannot be read: {error}"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use starling_core::coordinate::{Mutation, ObjectLimits, coordinate};
    use starling_core::dot_generator::{DotGenerator, TrustedCounters};
    use starling_core::hlc::Hlc;
    use starling_core::ids::{Birth, DirectoryId, RequestId};
    use starling_core::kind::ValueKind;
    use starling_core::metadata::Metadata;
    use starling_core::name::BucketType;
    use starling_core::object::{CausalContext, Value};
    use starling_core::strict::{Moment, Register};
    use starling_core::token::Partition;
    use starling_core::wall::WallTime;

    use super::*;

    fn record_of(value: Value) -> Record {
        record_of_attempt(value, false)
    }

    fn record_of_attempt(value: Value, is_retry: bool) -> Record {
        let minter = DotGenerator { directory: DirectoryId(1), run: 1, trusted: TrustedCounters::OfThisRun };
        let write = Mutation {
            value,
            seen: CausalContext::default(),
            request: RequestId::undated(7),
            condition: None,
            kind: ValueKind::Siblings,
            wall: Hlc::from_millis(1_000),
            typed: None,
            exceeds_limits: false,
            is_retry,
            remembered_since: None,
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
    fn skimming_finds_a_tombstone_and_its_vote_among_all_other_fields_but_no_value() {
        let ballot = Ballot(1 << 50);
        let moment = Moment { now: WallTime(1 << 40), retry_window: Duration::from_secs(10), lapsed: None };
        let strict = Register::open(BucketType::OrderedStrict, &Object::default(), moment).unwrap().into_object(ballot);
        let retried = record_of_attempt(Value::Tombstone, true);
        assert!(retried.object.has_receipts());
        let marked_by = Some(RoundId { epoch: Epoch(70_000), partition: Partition(300), number: u64::MAX });
        let (class, hinted_in) = (Some(ReplicationClass(253)), Some(Epoch(251)));
        let full =
            Record { class, marked_by, hinted_in, confirmed_by: [NodeId(1), NodeId(u64::MAX)].into(), ..retried };
        let mut voted = Record { object: strict, ..full.clone() };
        voted.options.vote = Some(Vote { ballot, needed: 2 });
        for record in [record_of(Value::Tombstone), full, voted] {
            let bytes = encode(&record);
            let tombstone = Tombstone { ballot: Ballot::of(&record.object), has_intent: false };
            assert_eq!(skim_tombstone(&bytes), Some((tombstone, record.options.vote)));
            assert!((0..bytes.len()).all(|length| skim_tombstone(&bytes[..length]).is_none()));
        }
        for value in [Value::live("".into()), Value::live("v".into()).expiring_at(WallTime(1))] {
            assert_eq!(skim_tombstone(&encode(&record_of(value))), None);
        }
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
