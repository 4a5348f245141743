//! How a value from a backup or an export is written. Restores and imports follow the same rules.

use bytes::Bytes;
use starling_admin::clock::ClusterClock;
use starling_admin::units::wall_time;
use starling_client::{Bucket, Context, Metadata, Put};
use starling_core::expiry::CLOCK_PRECISION;
use starling_core::ids::RequestId;
use starling_core::wall::{Lifetime, WallTime};
use xxhash_rust::xxh3::Xxh3;

pub struct SavedValue<'a> {
    pub key: &'a Bytes,
    pub value: &'a Bytes,
    pub metadata: &'a Metadata,
}

impl SavedValue<'_> {
    /// A put with the bucket's default TTL.
    pub fn put(&self, bucket: &Bucket, clock: &ClusterClock) -> Put {
        let put = bucket.put(self.key.clone(), self.value.clone()).metadata(self.metadata.clone());
        redated_request(bucket, clock).into_iter().fold(put, Put::request)
    }

    /// A put of a value that expires at this time of the cluster, or never.
    pub fn put_until(&self, bucket: &Bucket, clock: &ClusterClock, expires: Option<WallTime>) -> Put {
        let put = self.put(bucket, clock);
        match expires {
            Some(expires) => put.ttl(clock.now().until(expires).clamp(Lifetime::LEAST, Lifetime::MOST)),
            // An item expires by an attribute of its value.
            None if bucket.name().properties().holds_items() => put,
            None => put.for_good(),
        }
    }

    /// The same value gets the same id, so writing it twice is one write, and adds to a counter once. If the write replaces
    /// something, its context is part of the id, which makes it a different write.
    pub fn request_id(&self, bucket: &str, context: Option<&Context>) -> RequestId {
        let mut hash = Xxh3::new();
        let context = context.map(|context| context.as_bytes().as_ref()).unwrap_or_default();
        for part in [b"starling import 1", bucket.as_bytes(), self.key, self.value, context] {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        hash.update(self.metadata.as_bytes());
        request_of_hash(hash.digest128())
    }
}

/// An undated id, which no key refuses as forgotten. Other hashes stay as they are, because keys remember earlier imports.
pub(crate) fn request_of_hash(hash: u128) -> RequestId {
    if RequestId(hash).date().is_some() { RequestId::undated(hash) } else { RequestId(hash) }
}

/// An id for a strict write if this machine's clock is wrong, because the nodes would refuse the date that the client gives
/// the write. Otherwise the client's id is better: it counts as a first attempt, which even a hot key accepts.
pub(crate) fn redated_request(bucket: &Bucket, clock: &ClusterClock) -> Option<RequestId> {
    let is_wrong = || clock.now().0.abs_diff(wall_time().0) > CLOCK_PRECISION.as_millis() as u64;
    (bucket.name().properties().dates_requests() && is_wrong()).then(|| RequestId::dated(clock.now(), rand::random()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_never_becomes_a_dated_id() {
        assert_eq!(request_of_hash(RequestId::dated(WallTime(1), 2).0).date(), None);
        assert_eq!(request_of_hash(7), RequestId(7));
    }

    fn id(key: &'static str, value: &'static str, context: Option<&Context>) -> RequestId {
        SavedValue { key: &key.into(), value: &value.into(), metadata: &Metadata::default() }.request_id("b", context)
    }

    #[test]
    fn the_same_value_is_the_same_write() {
        assert_eq!(id("k", "v", None), id("k", "v", None));
        assert_ne!(id("k", "v", None), id("k", "w", None));
        assert_ne!(id("kv", "", None), id("k", "v", None));
        assert_ne!(id("k", "v", Some(&Context::from_bytes(vec![1]))), id("k", "v", None));
    }

    #[test]
    fn ids_are_frozen_because_a_newer_build_may_repeat_an_import() {
        assert_eq!(id("k", "v", None).to_string(), "b392cd14c67dc49f5d86b8caa572849f");
    }
}
