//! A second copy of each record of an ordered bucket, without its values.
//!
//! In a range, only one replica needs the values. The other replicas read these *outlines*, which are usually cached. The
//! leaves of the hash tree cannot serve a range, because they are sorted by hash.
//!
//! An outline changes in the same batch as its record, and is in [`Space::Trees`]:
//!
//! ```text
//! key               value
//! 5 | record key    a record (`record.rs`) that has only the object's outline and the record's options
//! ```

use bytes::Bytes;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::replica::Record;
use starling_core::token::Partition;

use crate::engine::{Batch, Space};
use crate::key_range::KeyRange;
use crate::keys::{self, RecordKey};
use crate::{record, trees};

const OUTLINE: u8 = 5;

/// `record` is none if the batch removes the record.
pub(crate) fn replace(batch: &mut Batch, bucket: &BucketName, at: &RecordKey, record: Option<&Record>) {
    if !bucket.properties().has_ranges() {
        return;
    }
    match record {
        Some(record) => batch.put(Space::Trees, key_of(at.as_bytes()), encode(record)),
        None => batch.delete(Space::Trees, key_of(at.as_bytes())),
    }
}

pub(crate) fn encode(record: &Record) -> Bytes {
    record::encode(&Record { object: record.object.outline(), options: record.options.clone(), ..Record::default() })
}

/// Also converts a prefix of record keys.
pub(crate) fn key_of(record_key: &[u8]) -> Vec<u8> {
    [&[OUTLINE], record_key].concat()
}

pub(crate) fn object_of(key: &[u8]) -> Option<ObjectKey> {
    keys::object_of(key.strip_prefix(&[OUTLINE])?)
}

pub(crate) fn of_partition(partition: Partition) -> KeyRange {
    KeyRange::with_prefix(trees::entries_start(OUTLINE, partition))
}
