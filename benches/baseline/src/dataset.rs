//! The numbered documents that ranges and queries read. A document's key and e-mail address follow from its number, so
//! every answer can be checked.

use std::ops::Range;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use starling_core::range::Direction;
use starling_load::{StoreError, Values};

use crate::systems::failed;

/// The name of the indexed field, and of its index.
pub const EMAIL: &str = "email";
const EMAIL_BYTES: usize = "0123456789abcdef@example.com".len();
/// The JSON text before, between and after the values of the two fields.
const HEAD: &str = r#"{"email":""#;
const MIDDLE: &str = r#"","payload":""#;
const TAIL: &str = r#""}"#;
/// The number of positions in the pool at which a payload can start. Few payloads overlap, so they hardly compress.
const PAYLOAD_STARTS: usize = 4 << 20;

#[derive(Clone)]
pub struct Dataset {
    pub keys: u64,
    /// The last group may be smaller.
    pub group_size: u64,
    pub values: Values,
    /// Random base64 text from which payloads are cut. Encoding each payload would take CPU time from the servers.
    pool: Arc<str>,
    payload_bytes: usize,
}

/// A range request, and the documents that it must return.
pub struct Span {
    pub group: String,
    /// The lowest sort key, inclusive.
    pub from: String,
    /// The upper bound of the sort keys, exclusive.
    pub to: Option<String>,
    pub direction: Direction,
    pub expected: Range<u64>,
}

/// A document in an answer.
pub struct Found<'a> {
    pub key: &'a [u8],
    pub email: &'a [u8],
    pub payload_bytes: usize,
}

impl Dataset {
    /// As JSON, a document has the size of the `values`, unless that size is too small for its fields.
    pub fn new(keys: u64, group_size: u64, values: Values) -> Dataset {
        let payload_bytes = values.random().len().saturating_sub(HEAD.len() + EMAIL_BYTES + MIDDLE.len() + TAIL.len());
        let pool = STANDARD.encode(Values::new(PAYLOAD_STARTS + payload_bytes).random()).into();
        Dataset { keys, group_size, values, pool, payload_bytes }
    }

    pub fn key(&self, number: u64) -> String {
        format!("g{:06}/{number:012}", number / self.group_size)
    }

    pub fn group(&self, number: u64) -> String {
        format!("g{:06}", number / self.group_size)
    }

    pub fn payload(&self) -> &str {
        let start: usize = rand::random_range(0..PAYLOAD_STARTS);
        &self.pool[start..start + self.payload_bytes]
    }

    pub fn json(&self, email: &str) -> String {
        [HEAD, email, MIDDLE, self.payload(), TAIL].concat()
    }

    /// `length` documents of one group, near the document `number`. The request has one bound and a limit.
    pub fn neighbours(&self, number: u64, length: u64, direction: Direction) -> Span {
        let start = number - number % self.group_size;
        let group_end = self.keys.min(start + self.group_size);
        let end = if group_end - start < length { start } else { group_end.min(number + length) };
        let (from, to) = match direction {
            Direction::Ascending => (sort_key(end - length), None),
            Direction::Descending => (String::new(), Some(sort_key(end))),
        };
        Span { group: self.group(end - 1), from, to, direction, expected: end - length..end }
    }

    /// The last `length` documents of the group that ends before the number `end`. The request has no bounds.
    pub fn last(&self, end: u64, length: u64) -> Span {
        let (group, direction) = (self.group(end - 1), Direction::Descending);
        Span { group, from: String::new(), to: None, direction, expected: end - length..end }
    }

    /// Fails unless the answer has exactly the expected documents, in order. `None` is a malformed document.
    pub fn check<'a>(
        &self,
        mut expected: Range<u64>,
        direction: Direction,
        answer: impl Iterator<Item = Option<Found<'a>>>,
    ) -> Result<(), StoreError<()>> {
        for found in answer {
            let next = if direction == Direction::Ascending { expected.next() } else { expected.next_back() };
            let number = next.ok_or_else(|| failed("the answer has too many documents"))?;
            if !found.is_some_and(|found| self.is_document(number, &found)) {
                return Err(failed(format_args!("the answer has a wrong key or value in place of document {number}")));
            }
        }
        if expected.is_empty() {
            Ok(())
        } else {
            Err(failed(format_args!("the answer lacks the documents {expected:?}")))
        }
    }

    fn is_document(&self, number: u64, found: &Found<'_>) -> bool {
        found.key == self.key(number).as_bytes()
            && found.email == email(number).as_bytes()
            && found.payload_bytes == self.payload_bytes
    }
}

impl Span {
    pub fn limit(&self) -> usize {
        (self.expected.end - self.expected.start) as usize
    }
}

impl<'a> Found<'a> {
    /// Reads the output of [`Dataset::json`]. A JSON parser would take CPU time from the servers.
    pub fn in_json(key: &'a [u8], json: &'a [u8]) -> Option<Found<'a>> {
        let (email, rest) = json.strip_prefix(HEAD.as_bytes())?.split_at_checked(EMAIL_BYTES)?;
        let payload = rest.strip_prefix(MIDDLE.as_bytes())?.strip_suffix(TAIL.as_bytes())?;
        Some(Found { key, email, payload_bytes: payload.len() })
    }
}

/// An odd factor gives each number its own address, and makes the order of the index differ from that of the keys.
pub fn email(number: u64) -> String {
    format!("{:016x}@example.com", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

fn sort_key(number: u64) -> String {
    format!("{number:012}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dataset() -> Dataset {
        Dataset::new(203, 100, Values::new(1024))
    }

    #[test]
    fn a_document_is_json_of_the_chosen_size() {
        let json = dataset().json(&email(7));
        assert_eq!(json.len(), 1024);
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()[EMAIL], email(7));
    }

    #[test]
    fn neighbours_exist_and_share_a_group() {
        let data = dataset();
        let expected = [0, 95, 100, 202].map(|number| data.neighbours(number, 10, Direction::Ascending).expected);
        assert_eq!(expected, [0..10, 90..100, 100..110, 190..200]);
        let span = data.neighbours(100, 10, Direction::Ascending);
        assert_eq!(data.key(100), format!("{}/{}", span.group, span.from));
    }

    #[test]
    fn only_the_expected_documents_in_their_order_pass_the_check() {
        let data = dataset();
        let passes = |answer: &[(u64, u64)]| {
            let stored: Vec<_> =
                answer.iter().map(|(key, owner)| (data.key(*key), data.json(&email(*owner)))).collect();
            let found = stored.iter().map(|(key, json)| Found::in_json(key.as_bytes(), json.as_bytes()));
            data.check(1..3, Direction::Descending, found).is_ok()
        };
        assert!(passes(&[(2, 2), (1, 1)]));
        assert!(!passes(&[]));
        assert!(!passes(&[(2, 2)]));
        assert!(!passes(&[(1, 1), (2, 2)]));
        assert!(!passes(&[(2, 2), (1, 9)]));
        assert!(!passes(&[(2, 2), (1, 1), (0, 0)]));
    }
}
