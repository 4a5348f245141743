//! How a record is encoded on disk.
//!
//! The first byte names the format. There are several, so that a record takes no room for parts that it does not have.
//! A format never changes; a new one gets a new byte.
//!
//! Records of the formats [`PLAIN`] and [`HINTED`] have no leaf in a hash tree. A salvage writes them if the damaged
//! store had no layout any more, and they keep their format until the next write of the key.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Deserialize;
use starling_core::codec;
use starling_core::dot_generator::OwnCounter;
use starling_core::ids::NodeId;
use starling_core::object::{BorrowedObject, Object};
use starling_core::replica::Record;
use starling_core::ring::Epoch;
use starling_core::tombstone_gc::RoundId;
use starling_core::tree::ReplicationClass;

use crate::error::StoreError;

/// Far above the size that an object can reach: it only guards against a damaged length.
const MAX_RECORD_BYTES: usize = 1 << 30;
/// Only the record.
const PLAIN: u8 = 1;
/// The epoch of the hints, then the record.
const HINTED: u8 = 2;
/// The replication class of the leaf, the epoch of the hints if there are any, then the record.
const WITH_LEAF: u8 = 3;
/// The round that has marked the record for deletion, the epoch of the hints if there are any, then the record.
const MARKED: u8 = 4;
/// For every object with a value that expires: class, round and epoch, each if there is one, then the record.
const EXPIRING: u8 = 5;
/// For every object with metadata: like [`EXPIRING`].
const ANNOTATED: u8 = 6;

/// A record that this build cannot read.
#[derive(Debug, thiserror::Error)]
pub enum UnreadableRecord {
    #[error("it has format {0}, newer than this build")]
    NewerFormat(u8),
    #[error("it is empty")]
    Empty,
    #[error(transparent)]
    Damaged(#[from] codec::DecodeError),
}

pub(crate) fn encode(record: &Record) -> Bytes {
    let Record { class, marked_by, hinted_in, .. } = record;
    let expires = record.object.siblings().iter().any(|sibling| sibling.value.until().is_some());
    let bytes = match (marked_by, class, hinted_in) {
        _ if record.object.has_metadata() => codec::encode(&(ANNOTATED, class, marked_by, hinted_in, record)),
        _ if expires => codec::encode(&(EXPIRING, class, marked_by, hinted_in, record)),
        (Some(round), _, _) => codec::encode(&(MARKED, round, hinted_in, record)),
        (None, Some(class), _) => codec::encode(&(WITH_LEAF, class, hinted_in, record)),
        (None, None, Some(epoch)) => codec::encode(&(HINTED, epoch, record)),
        (None, None, None) => codec::encode(&(PLAIN, record)),
    };
    bytes.into()
}

/// A record that was read from the store. Its values share the memory of `bytes`.
pub(crate) fn read(bytes: &Bytes) -> Result<Record, StoreError> {
    decode_with(bytes, |value| bytes.slice_ref(value)).map_err(damaged)
}

/// Like [`read`], for the object's outline alone.
pub(crate) fn read_outline(bytes: &[u8]) -> Result<Object, StoreError> {
    Ok(decode_with(bytes, |_value| Bytes::new()).map_err(damaged)?.object)
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Record, UnreadableRecord> {
    decode_with(bytes, Bytes::copy_from_slice)
}

/// The encoded fields of a [`Record`].
type Fields<'a> = (BorrowedObject<'a>, Option<OwnCounter>, BTreeSet<NodeId>, BTreeSet<NodeId>);

fn decode_with(bytes: &[u8], own: impl Fn(&[u8]) -> Bytes) -> Result<Record, UnreadableRecord> {
    let (&format, body) = bytes.split_first().ok_or(UnreadableRecord::Empty)?;
    let (class, marked_by, hinted_in, fields): (Option<ReplicationClass>, Option<RoundId>, Option<Epoch>, Fields) =
        match format {
            PLAIN => (None, None, None, decode_body(body)?),
            HINTED => {
                let (epoch, fields) = decode_body(body)?;
                (None, None, Some(epoch), fields)
            }
            WITH_LEAF => {
                let (class, hinted_in, fields) = decode_body(body)?;
                (Some(class), None, hinted_in, fields)
            }
            MARKED => {
                let (round, hinted_in, fields) = decode_body(body)?;
                (None, Some(round), hinted_in, fields)
            }
            EXPIRING | ANNOTATED => decode_body(body)?,
            newer => return Err(UnreadableRecord::NewerFormat(newer)),
        };
    let (object, own_counter, hints_for, confirmed_by) = fields;
    let object = object.into_object(own).map_err(|invalid| codec::DecodeError::invalid("a record", invalid))?;
    Ok(Record { object, own_counter, hints_for, confirmed_by, hinted_in, class, marked_by })
}

fn decode_body<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, codec::DecodeError> {
    codec::decode(body, MAX_RECORD_BYTES, "a record")
}

fn damaged(error: UnreadableRecord) -> StoreError {
    StoreError::Damaged(format!("a record cannot be read: {error}"))
}

#[cfg(test)]
mod tests {
    use starling_core::coordinate::{ObjectLimits, Write, coordinate};
    use starling_core::dot_generator::{DotGenerator, TrustedCounters};
    use starling_core::hlc::Hlc;
    use starling_core::ids::{Birth, DirectoryId, RequestId};
    use starling_core::metadata::Metadata;
    use starling_core::object::{CausalContext, SiblingMode, Value};
    use starling_core::token::Partition;
    use starling_core::wall::WallTime;

    use super::*;

    fn record_of(value: Value) -> Record {
        let minter = DotGenerator { directory: DirectoryId(1), run: 1, trusted: TrustedCounters::OfThisRun };
        let write = Write {
            value,
            seen: CausalContext::default(),
            request: RequestId(7),
            condition: None,
            mode: SiblingMode::Keep,
            wall: Hlc::from_millis(1_000),
            fresh_birth: Birth(3),
        };
        let mut record = Record { hints_for: [NodeId(4)].into(), ..Record::default() };
        let limits = ObjectLimits { siblings: 9, bytes: 99 };
        coordinate(&mut record.object, &mut record.own_counter, write, &minter, &limits).unwrap();
        record
    }

    #[test]
    fn reading_a_record_does_not_copy_its_value() {
        let bytes = encode(&record_of(Value::Live("apples".into())));
        let record = read(&bytes).unwrap();
        assert!(bytes.as_ptr_range().contains(&record.object.siblings()[0].value.bytes().unwrap().as_ptr()));
    }

    #[test]
    fn a_record_and_its_outline_are_read_from_every_format() {
        let (class, epoch) = (Some(ReplicationClass(3)), Some(Epoch(5)));
        let round = Some(RoundId { epoch: Epoch(5), partition: Partition(6), number: 7 });
        let lives = || record_of(Value::Live("apples".into()));
        let expires = record_of(Value::Expiring { bytes: "apples".into(), until: WallTime(9_000) });
        let typed = Metadata::new([("content-type", "text/plain")]).unwrap();
        let records = [
            (PLAIN, lives()),
            (HINTED, Record { hinted_in: epoch, ..lives() }),
            (WITH_LEAF, Record { hinted_in: epoch, class, ..lives() }),
            (MARKED, Record { marked_by: round, ..record_of(Value::Tombstone) }),
            (EXPIRING, Record { marked_by: round, hinted_in: epoch, ..expires }),
            (ANNOTATED, Record { class, ..record_of(Value::new("apples".into(), Some(WallTime(9_000)), typed)) }),
        ];
        for (format, record) in records {
            let bytes = encode(&record);
            assert_eq!(bytes[0], format);
            assert_eq!(read_outline(&bytes), Ok(record.object.outline()), "format {format}");
            assert_eq!(read(&bytes), Ok(record), "format {format}");
        }
        assert!(read_outline(&[]).is_err() && read_outline(&[PLAIN]).is_err() && read_outline(&[99, 0]).is_err());
    }
}
