//! The keys of records and hints. They are part of the on-disk format, so changing them needs a new format of the data
//! directory.
//!
//! ```text
//! record  partition (u16, big-endian) | bucket type | 0 | bucket | 0 | key
//! hint    target's node id (u64, big-endian) | key of the record
//! ```
//!
//! Names of bucket types and buckets contain no zero byte. So a partition is one range of keys, and so are the keys of
//! a bucket in it that share a prefix.

use bytes::Bytes;
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::token::Partition;

use crate::key_range::KeyRange;

const END_OF_NAME: u8 = 0;

/// The key under which a record is stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RecordKey(Vec<u8>);

impl RecordKey {
    pub fn new(partition: Partition, key: &ObjectKey) -> RecordKey {
        RecordKey(encode(partition, key.bucket(), key.key()))
    }

    /// None if the bytes are not the key of a record.
    pub fn parse(bytes: &[u8]) -> Option<RecordKey> {
        object_of(bytes).map(|_name| RecordKey(bytes.to_vec()))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn partition(&self) -> Partition {
        partition_of(&self.0).expect("a record key begins with its partition")
    }

    pub fn object(&self) -> ObjectKey {
        object_of(&self.0).expect("a record key is made from an object's name")
    }

    pub fn without_partition(&self) -> &[u8] {
        &self.0[2..]
    }

    pub fn hint_for(&self, target: NodeId) -> Vec<u8> {
        [&hints_start(target), self.as_bytes()].concat()
    }
}

/// The records of a partition that come after `last`.
pub(crate) fn records_of(partition: Partition, last: Option<&ObjectKey>) -> KeyRange {
    let last = last.map(|last| RecordKey::new(partition, last).0);
    KeyRange::with_prefix(partition.0.to_be_bytes()).after(last)
}

/// The records of a partition that belong to buckets of this type.
pub(crate) fn records_of_type(partition: Partition, bucket_type: BucketType) -> KeyRange {
    let bucket_type = bucket_type.as_str().as_bytes();
    KeyRange::with_prefix([&partition.0.to_be_bytes(), bucket_type, &[END_OF_NAME]].concat())
}

/// The prefix of all records of a bucket in a partition.
pub(crate) fn bucket_start(partition: Partition, bucket: &BucketName) -> Vec<u8> {
    encode(partition, bucket, &[])
}

fn encode(partition: Partition, bucket: &BucketName, key: &[u8]) -> Vec<u8> {
    let (bucket_type, bucket, end) =
        (bucket.bucket_type().as_str().as_bytes(), bucket.as_str().as_bytes(), &[END_OF_NAME]);
    [&partition.0.to_be_bytes(), bucket_type, end, bucket, end, key].concat()
}

pub(crate) fn hints_start(target: NodeId) -> [u8; 8] {
    target.0.to_be_bytes()
}

/// Splits the key of a hint into its target and the key of the record.
pub(crate) fn split_hint(bytes: &[u8]) -> Option<(NodeId, RecordKey)> {
    let (target, record) = bytes.split_first_chunk::<8>()?;
    Some((NodeId(u64::from_be_bytes(*target)), RecordKey(record.to_vec())))
}

pub(crate) fn partition_of(record_key: &[u8]) -> Option<Partition> {
    record_key.first_chunk::<2>().map(|partition| Partition(u16::from_be_bytes(*partition)))
}

/// The object whose record has this key. None if the bucket type is unknown, because the same name means a different
/// object in another type.
pub(crate) fn object_of(record_key: &[u8]) -> Option<ObjectKey> {
    let (_partition, rest) = record_key.split_first_chunk::<2>()?;
    let (bucket_type, rest) = split_name(rest)?;
    let bucket_type = std::str::from_utf8(bucket_type).ok()?.parse().ok()?;
    let (bucket, key) = split_name(rest)?;
    let bucket: BucketName = std::str::from_utf8(bucket).ok()?.parse().ok()?;
    ObjectKey::new(bucket.with_type(bucket_type), Bytes::copy_from_slice(key)).ok()
}

fn split_name(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|byte| *byte == END_OF_NAME)?;
    Some((&bytes[..end], &bytes[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(bucket: &str, key: &'static [u8]) -> ObjectKey {
        ObjectKey::new(bucket.parse().unwrap(), key).unwrap()
    }

    /// Keys are part of the on-disk format. If this test fails, fix the code and not the test.
    #[test]
    fn record_and_hint_keys_are_frozen() {
        let record = RecordKey::new(Partition(0x0102), &key("b", b"\0k"));
        assert_eq!(record.as_bytes(), b"\x01\x02default\0b\0\0k");
        assert_eq!(record.hint_for(NodeId(3)), b"\0\0\0\0\0\0\0\x03\x01\x02default\0b\0\0k");
    }

    #[test]
    fn a_key_can_be_parsed_back_into_its_names() {
        let object = key("carts", b"a\0b\xff");
        let record = RecordKey::new(Partition(7), &object);
        assert_eq!((object_of(record.as_bytes()), partition_of(record.as_bytes())), (Some(object), Some(Partition(7))));
        assert_eq!(split_hint(&record.hint_for(NodeId(9))), Some((NodeId(9), record)));
        assert_eq!(split_hint(b"short"), None);
    }

    #[test]
    fn a_key_of_an_unknown_bucket_type_has_no_object() {
        assert_eq!(object_of(b"\x01\x02default\0b\0k"), Some(key("b", b"k")));
        assert_eq!(object_of(b"\x01\x02other\0b\0k"), None);
        assert_eq!(object_of(b"\x01\x02\0b\0k"), None);
    }

    #[test]
    fn all_keys_of_a_bucket_sort_before_a_bucket_with_a_longer_name() {
        let of_short = RecordKey::new(Partition(1), &key("a", b"\xff\xff"));
        assert!(of_short.as_bytes() < bucket_start(Partition(1), &"ab".parse().unwrap()).as_slice());
    }
}
