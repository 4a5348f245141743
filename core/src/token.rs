//! The position of a key on the ring.
//!
//! The token is XXH3-64 (seed 0) over bucket type, bucket and key, each preceded by its length as a 32-bit
//! little-endian number. It identifies the key in contexts and hash trees. The key's [`RingPosition`] determines the
//! partition under which its record is stored. Both are on-disk formats and never change.

use std::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

use crate::name::{BucketName, ObjectKey};

/// The 64-bit hash of a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token(pub u64);

impl Token {
    pub fn of(key: &ObjectKey) -> Token {
        key.token()
    }

    /// The same token, without an [`ObjectKey`].
    pub fn of_parts(bucket: &BucketName, key: &[u8]) -> Token {
        let mut hash = Xxh3Default::new();
        for part in [bucket.bucket_type().as_str().as_bytes(), bucket.as_str().as_bytes(), key] {
            let length = u32::try_from(part.len()).expect("names are limited to 1 KiB");
            hash.update(&length.to_le_bytes());
            hash.update(part);
        }
        Token(hash.digest())
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({self})")
    }
}

/// Where a key lies on the ring: its own token, or the token of its group. Keys can share a position, so a position never
/// identifies a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RingPosition(pub Token);

impl RingPosition {
    pub fn of(key: &ObjectKey) -> RingPosition {
        key.position()
    }
}

/// One of the Q equal slices of the ring. Partitions are placed, moved and compared as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Partition(pub u16);

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A number of partitions that is not possible.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} partitions are not possible: choose a power of two from 8 to 32768")]
pub struct InvalidPartitionCount(u32);

/// Q, the number of partitions: a power of two, fixed when the cluster is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct PartitionCount(u32);

impl PartitionCount {
    pub const DEFAULT: PartitionCount = PartitionCount(256);

    pub fn get(self) -> u32 {
        self.0
    }

    /// The partition of a key, by the placement of its bucket type.
    pub fn place(self, key: &ObjectKey) -> Partition {
        self.partition_of(RingPosition::of(key).0)
    }

    /// The partition of a token: its highest log2(Q) bits.
    pub fn partition_of(self, token: Token) -> Partition {
        let index = token.0 >> (64 - self.0.trailing_zeros());
        Partition(u16::try_from(index).expect("Q is at most 32768"))
    }

    pub fn all(self) -> impl Iterator<Item = Partition> + Clone {
        (0..self.0).map(|index| Partition(u16::try_from(index).expect("Q is at most 32768")))
    }
}

impl TryFrom<u32> for PartitionCount {
    type Error = InvalidPartitionCount;

    fn try_from(count: u32) -> Result<Self, InvalidPartitionCount> {
        let possible = count.is_power_of_two() && (8..=32768).contains(&count);
        if possible { Ok(PartitionCount(count)) } else { Err(InvalidPartitionCount(count)) }
    }
}

impl From<PartitionCount> for u32 {
    fn from(count: PartitionCount) -> u32 {
        count.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(bucket: &str, key: &'static str) -> ObjectKey {
        ObjectKey::new(bucket.parse().unwrap(), key).unwrap()
    }

    /// Tokens are part of the on-disk format. If this test fails, fix the code and not the test.
    #[test]
    fn tokens_are_frozen() {
        assert_eq!(Token::of(&key("carts", "alice")).to_string(), "78f0c2fdf9d1b2d8");
        assert_eq!(Token::of(&key("b", "k")).to_string(), "458e20e66672eb04");
    }

    /// Positions are part of the on-disk format too.
    #[test]
    fn only_ordered_keys_are_placed_by_the_token_of_their_group() {
        for &bucket_type in crate::name::BucketType::ALL {
            let key = |key| ObjectKey::new("b".parse::<BucketName>().unwrap().with_type(bucket_type), key).unwrap();
            for name in ["g", "g/", "g/1", "g/1/2"] {
                let has_groups = ["ordered", "ordered-strict", "tables"].contains(&bucket_type.as_str());
                let placed_like = if has_groups { "g" } else { name };
                assert_eq!(RingPosition::of(&key(name)).0, Token::of(&key(placed_like)));
            }
            assert_ne!(Token::of(&key("g/1")), Token::of(&key("g/2")));
        }
    }

    #[test]
    fn the_boundary_between_bucket_and_key_matters() {
        assert_ne!(Token::of(&key("ab", "c")), Token::of(&key("a", "bc")));
    }

    #[test]
    fn the_ring_is_cut_into_equal_slices() {
        let q = PartitionCount::try_from(256).unwrap();
        assert_eq!(q.partition_of(Token(0)), Partition(0));
        assert_eq!(q.partition_of(Token(u64::MAX)), Partition(255));
        assert_eq!(q.partition_of(Token(1 << 56)), Partition(1));
        assert_eq!(q.partition_of(Token((1 << 56) - 1)), Partition(0));
        assert!(PartitionCount::try_from(100).is_err());
    }
}
