//! The form in which people read and type an [item key](crate::key): `ann/11`, `50%/x` or `'AC/DC'/11`.
//!
//! Programs pass item keys to the same commands, so an item key keeps its meaning when it is read as this form. The
//! exception is an item key that looks quoted, such as `'a/b'/c`. The CLI first checks whether that item exists.

use bytes::Bytes;
use starling_core::index::ScalarKind;

use crate::key::{escape, unescape};
use crate::table::KeySchema;
use crate::value::Number;

impl KeySchema {
    /// The item key with its real values. A partition key that contains a `/` is quoted, as in PartiQL.
    pub fn readable(&self, item_key: &Bytes) -> Bytes {
        let Some((partition, sort)) = split(item_key) else { return item_key.clone() };
        let number = Number::from_sort_key(sort).filter(|_| self.has_numeric_sort_key());
        let sort = number.map_or_else(|| sort.to_vec(), |number| number.to_string().into_bytes());
        join(&readable_partition(partition), &sort)
    }

    /// The inverse of [`KeySchema::readable`].
    pub fn of_readable(&self, key: &Bytes) -> Bytes {
        let key = with_stored_partition(key);
        let Some((partition, sort)) = split(&key).filter(|_| self.has_numeric_sort_key()) else { return key };
        // The sort key of a number begins with a letter, so it is never taken for a decimal number.
        match str::from_utf8(sort).ok().and_then(|text| text.parse::<Number>().ok()) {
            Some(number) => join(partition, &number.sort_key()),
            None => key,
        }
    }

    fn has_numeric_sort_key(&self) -> bool {
        self.sort.first().is_some_and(|attribute| attribute.kind == ScalarKind::Number)
    }
}

/// Converts the partition key of a readable key, or of a prefix that includes the `/` after the partition key.
pub fn with_stored_partition(key: &Bytes) -> Bytes {
    if let Some((partition, sort)) = split_quoted(key) {
        return join(&escape(partition), sort);
    }
    match split(key) {
        Some((partition, sort)) if !is_escaped(partition) => join(&escape(partition.to_vec()), sort),
        Some(_) | None => key.clone(),
    }
}

fn readable_partition(escaped: &[u8]) -> Vec<u8> {
    match unescape(escaped) {
        Some(plain) if needs_quotes(&plain) => {
            let pieces = Vec::from_iter(plain.split(|byte| *byte == b'\''));
            [b"'", &pieces.join(&b"''"[..])[..], b"'"].concat()
        }
        Some(plain) if !is_escaped(&plain) => plain,
        // The value is hashed, needs no escapes, or would be taken for the escaped form of another value.
        Some(_) | None => escaped.to_vec(),
    }
}

fn needs_quotes(plain: &[u8]) -> bool {
    plain.contains(&b'/') || plain.starts_with(b"'")
}

fn is_escaped(partition: &[u8]) -> bool {
    partition.starts_with(b"%#") || unescape(partition).is_some_and(|plain| escape(plain) == partition)
}

/// The partition key without its quotes, and the sort key. None unless the partition key has quotes and needs them.
fn split_quoted(key: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut rest = key.strip_prefix(b"'")?;
    let mut plain = Vec::new();
    loop {
        match rest {
            [b'\'', b'/', sort @ ..] => return needs_quotes(&plain).then_some((plain, sort)),
            [b'\'', b'\'', after @ ..] => {
                plain.push(b'\'');
                rest = after;
            }
            [b'\'', ..] | [] => return None,
            [byte, after @ ..] => {
                plain.push(*byte);
                rest = after;
            }
        }
    }
}

fn split(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let slash = key.iter().position(|byte| *byte == b'/')?;
    Some((&key[..slash], &key[slash + 1..]))
}

fn join(partition: &[u8], sort: &[u8]) -> Bytes {
    [partition, b"/", sort].concat().into()
}
