//! Reads ranges with small pages, and checks their order, bounds, limits and cursors.
//!
//! A range promises for each key what a get promises. So a page counts as a read of every key up to its cursor, and a key
//! that the page has left out counts as not found. This file works out by itself which keys a range covers, so that it
//! notices a bug in the product's bounds.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use starling_client::Client;
use starling_client::range::{Cursor, Entry, Page, Range};
use starling_core::name::ObjectKey;

use super::Levels;
use crate::kernel::rng::SimRng;

/// Long enough to wait for a faulty node twice: in a step, and in the read of a key on which the replicas differ.
const LONG_TIMEOUT: Duration = Duration::from_secs(3);
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

/// What a page says about a key: its entry, that it has no value, or the error of the page.
pub(super) type KeyResult = (ObjectKey, Result<Option<Entry>, String>);

#[derive(Clone)]
pub(super) struct RangeReader {
    range: Range,
    /// The keys of the run that later pages have to cover, in the order of the range.
    rest: Vec<ObjectKey>,
    /// The limit of each page.
    limit: usize,
    pub timeout: Duration,
}

impl RangeReader {
    /// A random range that covers at least one of `keys`. The groups of `keys` must have no other keys.
    pub fn draw(client: &Client, keys: &[ObjectKey], rng: &mut SimRng) -> RangeReader {
        let included = keys.choose(rng).expect("not empty");
        let (mut reader, inside) = (RangeReader::of_group(client, included, keys), sort_key(included));
        let (from, to) = (draw_bound(&reader.rest, rng), draw_bound(&reader.rest, rng));
        if from <= inside && rng.random_bool(0.6) {
            reader = reader.at_least(from);
        }
        if inside < to {
            reader = reader.below(to);
        }
        if rng.random_bool(0.2) {
            reader = reader.with_prefix(inside.slice(..rng.random_range(1..=inside.len())));
        }
        reader.limit = *[1, 1, 2, 3, 100].choose(rng).expect("not empty");
        if rng.random_bool(0.3) {
            reader.timeout = SHORT_TIMEOUT;
        }
        if rng.random_bool(0.5) { reader.reversed() } else { reader }
    }

    /// A range with a limit of 1 that begins at `front`, in the direction of `back`.
    pub fn first_from(client: &Client, front: &ObjectKey, back: &ObjectKey, keys: &[ObjectKey]) -> RangeReader {
        let (reader, start) = (RangeReader::of_group(client, front, keys), sort_key(front));
        if start < sort_key(back) { reader.at_least(start) } else { reader.below(just_above(&start)).reversed() }
    }

    /// Reads as a range delete does.
    pub fn complete(self) -> RangeReader {
        RangeReader { range: self.range.complete(), timeout: LONG_TIMEOUT, ..self }
    }

    pub fn allow_incomplete(self) -> RangeReader {
        RangeReader { range: self.range.allow_incomplete(), ..self }
    }

    pub fn has_ended(&self) -> bool {
        self.rest.is_empty()
    }

    /// Returns a result for each key that the page covers. An error counts for the next key, and ends the range.
    ///
    /// # Panics
    /// If the page breaks its limit, its order or its bounds. The run reports the panic as a violation.
    pub async fn next_page(&mut self, levels: Levels) -> Vec<KeyResult> {
        let range = self.range.clone().r(levels.replicas).pr(levels.primaries);
        let mut pages = range.limit(self.limit).timeout(self.timeout).pages();
        match pages.next().await.expect("a range has at least one page") {
            Ok(page) => self.pass(page),
            Err(error) => self.rest.drain(..).take(1).map(|key| (key, Err(error.to_string()))).collect(),
        }
    }

    fn pass(&mut self, Page { entries, next, .. }: Page) -> Vec<KeyResult> {
        let shown: Vec<Bytes> = entries.iter().map(|entry| entry.key().clone()).collect();
        let rest: Vec<Bytes> = self.rest.iter().map(|key| key.key().clone()).collect();
        let (cursor, limit) = (next.clone().map(Cursor::into_key), self.limit);
        let Some(covered) = covered_by_page(&rest, limit, &shown, cursor.as_ref()) else {
            panic!("a range over {rest:?} with the limit {limit} shows {shown:?}, and has the cursor {cursor:?}");
        };
        self.range = self.range.clone().after(next);
        let result_of = |key: ObjectKey| -> KeyResult {
            let entry = entries.iter().find(|entry| entry.key() == key.key()).cloned();
            (key, Ok(entry))
        };
        self.rest.drain(..covered).map(result_of).collect()
    }

    fn of_group(client: &Client, member: &ObjectKey, keys: &[ObjectKey]) -> RangeReader {
        let group = group_of(member.key()).expect("the key is in a group");
        let range = client.bucket_named(member.bucket().clone()).range(group).contexts();
        RangeReader { range, rest: keys_in_group_of(member, keys), limit: 1, timeout: LONG_TIMEOUT }
    }

    fn at_least(mut self, from: Bytes) -> RangeReader {
        self.rest.retain(|key| from <= sort_key(key));
        RangeReader { range: self.range.from(from), ..self }
    }

    fn below(mut self, to: Bytes) -> RangeReader {
        self.rest.retain(|key| sort_key(key) < to);
        RangeReader { range: self.range.to(to), ..self }
    }

    fn with_prefix(mut self, prefix: Bytes) -> RangeReader {
        self.rest.retain(|key| sort_key(key).starts_with(&prefix));
        RangeReader { range: self.range.prefix(prefix), ..self }
    }

    fn reversed(mut self) -> RangeReader {
        self.rest.reverse();
        RangeReader { range: self.range.reverse(), ..self }
    }
}

/// None if the key has no `/`.
pub fn group_of(key: &Bytes) -> Option<Bytes> {
    key.iter().position(|byte| *byte == b'/').map(|end| key.slice(..end))
}

/// In ascending order.
pub(super) fn keys_in_group_of(member: &ObjectKey, keys: &[ObjectKey]) -> Vec<ObjectKey> {
    let mut keys = keys.to_vec();
    keys.retain(|key| key.bucket() == member.bucket() && group_of(key.key()) == group_of(member.key()));
    keys.sort_by_key(sort_key);
    keys
}

fn sort_key(key: &ObjectKey) -> Bytes {
    key.key().slice(group_of(key.key()).expect("the key is in a group").len() + 1..)
}

/// A sort key that exists, or a bound between two keys.
fn draw_bound(keys: &[ObjectKey], rng: &mut SimRng) -> Bytes {
    let existing = sort_key(keys.choose(rng).expect("not empty"));
    match rng.random_range(0..4) {
        0 => existing.slice(..1),
        1 => just_above(&existing),
        _ => existing,
    }
}

fn just_above(sort_key: &[u8]) -> Bytes {
    [sort_key, &[0]].concat().into()
}

/// How many of the keys `rest` a page covers. None if the page is wrong, whichever keys have a value.
fn covered_by_page<K: PartialEq>(rest: &[K], limit: usize, shown: &[K], cursor: Option<&K>) -> Option<usize> {
    let covered = match cursor {
        Some(last) => rest.iter().position(|key| key == last)? + 1,
        None => rest.len(),
    };
    let expected = rest[..covered].iter().filter(|key| shown.contains(key));
    (shown.len() <= limit && expected.eq(shown)).then_some(covered)
}

#[cfg(test)]
mod tests {
    use super::covered_by_page;

    #[test]
    fn a_page_covers_the_keys_up_to_its_cursor() {
        assert_eq!(covered_by_page(b"abcd", 2, b"ac", Some(&b'c')), Some(3));
        assert_eq!(covered_by_page(b"dcba", 2, b"", Some(&b'c')), Some(2));
        assert_eq!(covered_by_page(b"abcd", 2, b"a", None), Some(4));
    }

    #[test]
    fn a_page_that_breaks_its_order_bounds_limit_or_cursor_is_wrong() {
        for shown in ["ba", "aa", "x", "abc", "d"] {
            assert_eq!(covered_by_page(b"abcd", 2, shown.as_bytes(), Some(&b'c')), None, "{shown}");
        }
        assert_eq!(covered_by_page(b"abcd", 2, b"a", Some(&b'x')), None);
    }
}
