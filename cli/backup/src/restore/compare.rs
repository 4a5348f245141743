//! Decides what a restore does to a key, from the key's siblings in the backup and in the cluster.

use std::time::Duration;

use starling_core::name::BucketType;
use starling_core::wall::WallTime;

use crate::data_file::Sibling;

/// A value is written with a TTL, so its expiry time moves by the time that the request takes, and by the skew of the clocks.
pub(super) const EXPIRY_TOLERANCE: Duration = Duration::from_secs(10);

/// What holds for all keys of a bucket.
#[derive(Debug, Clone, Copy)]
pub(super) struct Policy {
    pub replaces: bool,
    /// The bucket in the cluster is last-write-wins.
    pub overwrites: bool,
    pub bucket_type: BucketType,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The key is as in the backup.
    Nothing,
    /// The key has other values, and keeps them.
    Keep,
    /// Writes all saved siblings over whatever the key has.
    Write,
    /// Adds the saved siblings at these positions.
    Complete(Vec<usize>),
    Delete,
    /// The bucket holds only one of the saved siblings, and a backup has no timestamps that tell which one was written last.
    Ambiguous,
}

impl Policy {
    /// With `is_begun`, this restore may have written some of the saved siblings.
    pub fn action(self, saved: &[Sibling], live: &[Sibling], is_begun: bool) -> Action {
        let is_ambiguous = self.overwrites && saved.iter().skip(1).any(|sibling| !is_same(sibling, &saved[0]));
        match missing(saved, live, is_same) {
            Some(missing) if missing.is_empty() => Action::Nothing,
            // The cluster has chosen among the saved siblings.
            Some(_) if self.overwrites && !live.is_empty() => Action::Nothing,
            _ if is_ambiguous && (self.replaces || live.is_empty()) => Action::Ambiguous,
            Some(_) if live.is_empty() => Action::Write,
            Some(missing) if self.replaces || is_begun => Action::Complete(missing),
            None if self.replaces && saved.is_empty() => Action::Delete,
            None if self.replaces => Action::Write,
            Some(_) | None => Action::Keep,
        }
    }

    /// Whether a restored key may be wrong after the writes of the other regions have arrived.
    ///
    /// Without `replaces`, clients may go on writing, so a new value is no fault. But a counter with another value may
    /// contain the restored value twice.
    pub fn has_diverged(self, saved: &[Sibling], live: &[Sibling]) -> bool {
        let is_saved = |live: &Sibling| saved.iter().any(|saved| has_same_contents(saved, live));
        let adds_up = self.bucket_type.properties().has_counters();
        match missing(saved, live, has_same_contents) {
            Some(missing) => !missing.is_empty() && (live.is_empty() || !self.overwrites),
            None => self.replaces || adds_up || live.iter().all(is_saved),
        }
    }
}

/// Each run of a restore gives a revived value a later expiry time. So a live value comes from an earlier run if it
/// differs from its `revived` sibling only by an earlier expiry time. This function gives such values the later time,
/// so that they compare as equal.
pub(super) fn align_revived(live: &mut [Sibling], revived: &[Sibling]) {
    for live in live.iter_mut().filter(|live| live.expires.is_some()) {
        let is_later_copy = |saved: &&Sibling| has_same_contents(saved, live) && live.expires <= saved.expires;
        if let Some(saved) = revived.iter().find(is_later_copy) {
            live.expires = saved.expires;
        }
    }
}

/// The positions of the saved siblings that are not live. None if a live sibling is not saved.
fn missing(saved: &[Sibling], live: &[Sibling], is_equal: fn(&Sibling, &Sibling) -> bool) -> Option<Vec<usize>> {
    let mut missing: Vec<usize> = (0..saved.len()).collect();
    for live in live {
        missing.remove(missing.iter().position(|at| is_equal(&saved[*at], live))?);
    }
    Some(missing)
}

fn is_same(one: &Sibling, other: &Sibling) -> bool {
    expire_together(one.expires, other.expires) && has_same_contents(one, other)
}

/// Whether two expiry times are as close as a restored value is to its original. `None` means never.
pub fn expire_together(one: Option<WallTime>, other: Option<WallTime>) -> bool {
    match (one, other) {
        (Some(one), Some(other)) => one.until(other).max(other.until(one)) <= EXPIRY_TOLERANCE,
        (one, other) => one == other,
    }
}

fn has_same_contents(one: &Sibling, other: &Sibling) -> bool {
    one.value == other.value && one.metadata == other.metadata
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Policy = Policy { replaces: false, overwrites: false, bucket_type: BucketType::Default };

    /// One sibling for each letter.
    fn siblings(letters: &str) -> Vec<Sibling> {
        let sibling = |letter: u8| Sibling { value: vec![letter].into(), expires: None, metadata: Default::default() };
        letters.bytes().map(sibling).collect()
    }

    #[test]
    fn a_restore_never_chooses_among_siblings_for_an_overwriting_bucket() {
        let policy = Policy { replaces: true, overwrites: true, ..PLAIN };
        let action = |saved, live| policy.action(&siblings(saved), &siblings(live), true);
        assert_eq!([action("ab", "a"), action("ab", "b")], [Action::Nothing, Action::Nothing]);
        assert_eq!([action("ab", ""), action("ab", "c")], [Action::Ambiguous, Action::Ambiguous]);
        assert_eq!([action("aa", ""), action("a", "c")], [Action::Write, Action::Write]);
    }

    #[test]
    fn a_value_that_an_earlier_run_has_revived_is_unchanged_but_a_clients_value_is_kept() {
        let until =
            |letter, expires: Option<u64>| Sibling { expires: expires.map(WallTime), ..siblings(letter).remove(0) };
        let revived = [until("a", Some(500_000))];
        let action = |live| {
            let mut live = [live];
            align_revived(&mut live, &revived);
            PLAIN.action(&revived, &live, false)
        };
        assert_eq!(action(until("a", Some(100_000))), Action::Nothing);
        for live in [until("b", Some(100_000)), until("a", Some(900_000)), until("a", None)] {
            assert_eq!(action(live), Action::Keep);
        }
    }

    #[test]
    fn a_key_that_is_gone_or_restored_twice_has_diverged_but_a_clients_value_only_after_replace() {
        let diverged = |policy: Policy, live| policy.has_diverged(&siblings("a"), &siblings(live));
        assert_eq!(["a", "", "aa", "b", "ab"].map(|live| diverged(PLAIN, live)), [false, true, true, false, false]);
        assert!(diverged(Policy { replaces: true, ..PLAIN }, "b"));
        assert!(diverged(Policy { bucket_type: BucketType::Counters, ..PLAIN }, "b"));
    }
}
