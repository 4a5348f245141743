//! Remembers the buckets with keys that accept no more writes, so that an operator can find the key. The usual cause is an
//! application that writes without a context, so that each write adds a sibling.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use starling_core::coordinate::WriteRefused;
use starling_core::datatype::UpdateRefused;
use starling_core::name::{BucketName, ObjectKey};
use starling_proto::control::{KeyLimit, RefusedWrites};

use crate::runtime::lock;

/// After this time without a refusal, a bucket is no longer reported, and its count starts again.
const PAUSE: Duration = Duration::from_secs(600);
/// Above this number, the bucket whose last refusal is oldest is forgotten.
const MAX_BUCKETS: usize = 100;

#[derive(Debug, Default)]
pub struct RecentRefusals(Mutex<Buckets>);

#[derive(Debug, Default)]
struct Buckets(BTreeMap<BucketName, Refused>);

#[derive(Debug)]
struct Refused {
    /// The key and the limit are those of the latest refusal.
    key: ObjectKey,
    limit: KeyLimit,
    count: u64,
    first: Instant,
    latest: Instant,
}

/// The limit of its key that a refused write would have exceeded.
pub fn exceeded_limit(refused: &WriteRefused) -> Option<KeyLimit> {
    match refused {
        WriteRefused::TooManySiblings { .. } => Some(KeyLimit::Siblings),
        WriteRefused::TooLarge { .. } | WriteRefused::Update(UpdateRefused::Full { .. }) => Some(KeyLimit::Bytes),
        WriteRefused::RequestReused(_)
        | WriteRefused::NoReceipt
        | WriteRefused::Forgotten
        | WriteRefused::ConditionNotMet(_)
        | WriteRefused::DirectoryCopied(_)
        | WriteRefused::Update(
            UpdateRefused::UnseenContext
            | UpdateRefused::Unconfirmed
            | UpdateRefused::Overflow
            | UpdateRefused::NeverExpires
            | UpdateRefused::UnconfirmedExpiry,
        ) => None,
    }
}

impl RecentRefusals {
    pub fn note(&self, key: &ObjectKey, limit: KeyLimit, now: Instant) {
        lock(&self.0).note(key, limit, now);
    }

    /// One entry for each bucket.
    pub fn recent(&self, now: Instant) -> Vec<RefusedWrites> {
        lock(&self.0).recent(now)
    }
}

impl Buckets {
    fn note(&mut self, key: &ObjectKey, limit: KeyLimit, now: Instant) {
        let before = self.0.remove(key.bucket()).filter(|refused| !refused.is_over(now));
        if self.0.len() >= MAX_BUCKETS {
            let oldest = self.0.iter().min_by_key(|(_, refused)| refused.latest).map(|(bucket, _)| bucket.clone());
            oldest.and_then(|oldest| self.0.remove(&oldest));
        }
        let (count, first) = before.map_or((0, now), |refused| (refused.count, refused.first));
        let refused = Refused { key: key.clone(), limit, count: count + 1, first, latest: now };
        self.0.insert(key.bucket().clone(), refused);
    }

    fn recent(&self, now: Instant) -> Vec<RefusedWrites> {
        let recent = self.0.values().filter(|refused| !refused.is_over(now));
        let report = |refused: &Refused| RefusedWrites {
            key: refused.key.clone(),
            limit: refused.limit,
            count: refused.count,
            first: now.saturating_duration_since(refused.first),
            latest: now.saturating_duration_since(refused.latest),
        };
        recent.map(report).collect()
    }
}

impl Refused {
    fn is_over(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.latest) >= PAUSE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(bucket: &str, key: &str) -> ObjectKey {
        ObjectKey::new(bucket.parse().unwrap(), key.to_owned()).unwrap()
    }

    #[test]
    fn refusals_are_counted_by_bucket_until_a_pause() {
        let (mut buckets, start) = (Buckets::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        buckets.note(&key("carts", "alice"), KeyLimit::Siblings, at(0));
        buckets.note(&key("carts", "bob"), KeyLimit::Bytes, at(20));
        buckets.note(&key("logs", "last"), KeyLimit::Siblings, at(20));
        let carts = RefusedWrites {
            key: key("carts", "bob"),
            limit: KeyLimit::Bytes,
            count: 2,
            first: Duration::from_secs(30),
            latest: Duration::from_secs(10),
        };
        let recent = buckets.recent(at(30));
        assert!(recent.len() == 2 && recent[0] == carts, "{recent:?}");

        let later = at(20) + PAUSE;
        assert!(buckets.recent(later).is_empty());
        buckets.note(&key("carts", "bob"), KeyLimit::Siblings, later);
        let recent = buckets.recent(later);
        assert!(recent.len() == 1 && recent[0].count == 1 && recent[0].first.is_zero(), "{recent:?}");
    }

    #[test]
    fn only_so_many_buckets_are_remembered() {
        let (mut buckets, start) = (Buckets::default(), Instant::now());
        for number in 0..=MAX_BUCKETS {
            let now = start + Duration::from_millis(number as u64);
            buckets.note(&key(&format!("b{number}"), "k"), KeyLimit::Siblings, now);
        }
        let recent = buckets.recent(start + Duration::from_secs(1));
        assert!(recent.len() == MAX_BUCKETS && recent.iter().all(|refused| refused.key.bucket().as_str() != "b0"));
    }
}
