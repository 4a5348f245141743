//! Keys that are made of parts, as the clients' `make_key` writes them. `docs/guide/keys.md` describes the format.

pub(crate) mod time;

use std::fmt::Write as _;
use std::str::FromStr;

use serde_json::Value;

/// Ends the first part.
pub const FIRST_SEPARATOR: char = '/';
/// Separates the later parts. It sorts before every character of an encoded part, so `a#` sorts before `ab#`.
pub const LATER_SEPARATOR: char = '#';
/// The length of every encoded integer.
const INTEGER_BYTES: usize = 20;
/// Added to a negative integer before it is written, so that -10 sorts before -9.
const NEGATIVE_OFFSET: i128 = 10_i128.pow(19);

/// Encoded parts. As text, they are a JSON array of strings and integers, a single integer, or else a single text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parts(pub Vec<String>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidParts {
    #[error(r#"several parts are a JSON array of strings and 64-bit integers, such as ["open",9]"#)]
    Syntax,
    #[error("a group is the first part of a key: give the other parts as a prefix")]
    Group,
    #[error(r#"a bound is a whole sort key, so it must begin with the parts of the prefix, as in ["open",9]"#)]
    BoundOutsidePrefix,
}

impl Parts {
    /// The whole key.
    pub fn key(&self) -> String {
        let mut key = self.key_prefix();
        key.pop();
        key
    }

    /// Each part of a whole key, followed by its separator.
    pub fn key_prefix(&self) -> String {
        let Some((first, later)) = self.0.split_first() else { return String::new() };
        format!("{}{FIRST_SEPARATOR}{}", encode_group(first), with_later_separators(later))
    }

    /// # Errors
    /// [`InvalidParts::Group`] unless there is exactly one part.
    pub fn group(&self) -> Result<String, InvalidParts> {
        if self.0.len() == 1 { Ok(self.key()) } else { Err(InvalidParts::Group) }
    }

    /// For parts that follow the group.
    pub fn sort_key(&self) -> String {
        self.0.join(&LATER_SEPARATOR.to_string())
    }

    /// Each part of a sort key, followed by its separator.
    pub fn sort_key_prefix(&self) -> String {
        with_later_separators(&self.0)
    }
}

impl FromStr for Parts {
    type Err = InvalidParts;

    fn from_str(text: &str) -> Result<Parts, InvalidParts> {
        if !text.starts_with('[') {
            return Ok(Parts(vec![plain_integer(text).map_or_else(|| encode_text(text), encode_integer)]));
        }
        let encode = |value: &Value| match value {
            Value::String(text) => Some(encode_text(text)),
            other => other.as_number()?.as_i128().map(encode_integer),
        };
        let values: Vec<Value> = serde_json::from_str(text).map_err(|_| InvalidParts::Syntax)?;
        let parts: Option<Vec<String>> = values.iter().map(encode).collect();
        parts.filter(|parts| !parts.is_empty()).map(Parts).ok_or(InvalidParts::Syntax)
    }
}

/// All characters up to `%` are escaped, so the escapes keep their place in the order.
pub fn is_escaped(character: char) -> bool {
    character <= '%'
}

pub fn encode_text(text: &str) -> String {
    let mut part = String::with_capacity(text.len());
    for character in text.chars() {
        if is_escaped(character) {
            let _infallible = write!(part, "%{:02X}", u32::from(character));
        } else {
            part.push(character);
        }
    }
    part
}

/// The first `/` ends the first part. Later parts keep `/` unescaped, because `%2F` would sort too early.
pub fn encode_group(part: &str) -> String {
    part.replace(FIRST_SEPARATOR, "%2F")
}

/// None unless `make_key` can have written this text as one part.
pub fn decode_text(part: &str) -> Option<String> {
    let mut pieces = part.split('%');
    let mut text = pieces.next()?.to_owned();
    for piece in pieces {
        let (code, rest) = piece.split_at_checked(2)?;
        text.push(u8::from_str_radix(code, 16).ok()?.into());
        text.push_str(rest);
    }
    let again = encode_text(&text);
    (again == part || encode_group(&again) == part).then_some(text)
}

/// The integer must fit into an `i64` or a `u64`.
pub fn encode_integer(integer: i128) -> String {
    if integer < 0 { format!("-{:019}", integer + NEGATIVE_OFFSET) } else { format!("{integer:020}") }
}

pub fn decode_integer(part: &str) -> Option<i128> {
    let (digits, offset) = part.strip_prefix('-').map_or((part, 0), |digits| (digits, NEGATIVE_OFFSET));
    let is_encoded = part.len() == INTEGER_BYTES && digits.bytes().all(|byte| byte.is_ascii_digit());
    Some(i128::from(digits.parse::<u64>().ok().filter(|_| is_encoded)?) - offset)
}

/// An integer that a key can hold, as people write it: without a plus and without leading zeros.
pub fn plain_integer(text: &str) -> Option<i128> {
    let integer: i128 = text.parse().ok()?;
    ((i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&integer) && integer.to_string() == text).then_some(integer)
}

fn with_later_separators(parts: &[String]) -> String {
    parts.iter().map(|part| format!("{part}{LATER_SEPARATOR}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_parts_are_an_array_an_integer_or_a_text() {
        let sort_key = |text: &str| text.parse().map(|parts: Parts| parts.sort_key());
        assert_eq!(sort_key("New York").unwrap(), "New%20York");
        assert_eq!(sort_key("9").unwrap(), "00000000000000000009");
        assert_eq!(sort_key("007").unwrap(), "007");
        assert_eq!(sort_key(r#"["9", -1]"#).unwrap(), "9#-9999999999999999999");
        for text in ["[]", "[1.5]", "[open]", "[null]", "[18446744073709551616]"] {
            assert_eq!(sort_key(text), Err(InvalidParts::Syntax), "{text}");
        }
        assert_eq!("AC/DC".parse::<Parts>().unwrap().group().unwrap(), "AC%2FDC");
        assert_eq!("[1,2]".parse::<Parts>().unwrap().group(), Err(InvalidParts::Group));
    }

    #[test]
    fn only_what_make_key_writes_is_decoded() {
        assert_eq!(decode_text("AC%2FDC%20%25").unwrap(), "AC/DC %");
        assert_eq!(["a b", "100%", "%41", "%2f", "%+1", "%é"].map(decode_text), [const { None }; 6]);
        assert_eq!(decode_integer("-9999999999999999999"), Some(-1));
        assert_eq!(["9", "+0000000000000000009"].map(decode_integer), [None; 2]);
    }
}
