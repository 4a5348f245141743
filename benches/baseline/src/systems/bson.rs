//! BSON, as far as the commands of `mongodb/` need it.

use bytes::BufMut as _;

/// The types of elements.
const DOUBLE: u8 = 0x01;
const STRING: u8 = 0x02;
const DOCUMENT: u8 = 0x03;
const ARRAY: u8 = 0x04;
const BINARY: u8 = 0x05;
const OBJECT_ID: u8 = 0x07;
const BOOLEAN: u8 = 0x08;
const DATE: u8 = 0x09;
const NULL: u8 = 0x0a;
const INT32: u8 = 0x10;
const TIMESTAMP: u8 = 0x11;
const INT64: u8 = 0x12;
/// A subtype of [`BINARY`].
const UUID: u8 = 0x04;

/// Builds a document. The elements keep their order, because the first one names the command.
#[derive(Default)]
pub struct Document(Vec<u8>);

impl Document {
    pub fn new() -> Document {
        Document::default()
    }

    pub fn number(self, name: &str, number: i32) -> Document {
        self.element(INT32, name, &[&number.to_le_bytes()])
    }

    pub fn long(self, name: &str, number: i64) -> Document {
        self.element(INT64, name, &[&number.to_le_bytes()])
    }

    pub fn boolean(self, name: &str, value: bool) -> Document {
        self.element(BOOLEAN, name, &[&[u8::from(value)]])
    }

    /// Adds the value `true`.
    pub fn flag(self, name: &str) -> Document {
        self.boolean(name, true)
    }

    pub fn text(self, name: &str, text: impl AsRef<[u8]>) -> Document {
        let text = text.as_ref();
        self.element(STRING, name, &[&(text.len() as u32 + 1).to_le_bytes(), text, &[0]])
    }

    pub fn binary(self, name: &str, bytes: &[u8]) -> Document {
        self.element(BINARY, name, &[&(bytes.len() as u32).to_le_bytes(), &[0], bytes])
    }

    pub fn uuid(self, name: &str, bytes: [u8; 16]) -> Document {
        self.element(BINARY, name, &[&16_u32.to_le_bytes(), &[UUID], &bytes])
    }

    pub fn document(self, name: &str, inner: Document) -> Document {
        self.element(DOCUMENT, name, &[&inner.encode()])
    }

    pub fn array(self, name: &str, items: impl IntoIterator<Item = Document>) -> Document {
        let push = |array: Document, (index, item): (usize, Document)| array.document(&index.to_string(), item);
        self.element(ARRAY, name, &[&items.into_iter().enumerate().fold(Document::new(), push).encode()])
    }

    pub fn encode(&self) -> Vec<u8> {
        [&(self.0.len() as u32 + 5).to_le_bytes(), self.0.as_slice(), &[0]].concat()
    }

    fn element(mut self, kind: u8, name: &str, parts: &[&[u8]]) -> Document {
        self.0.put_u8(kind);
        self.0.put_slice(name.as_bytes());
        self.0.put_u8(0);
        parts.iter().for_each(|part| self.0.put_slice(part));
        self
    }
}

/// The encoded value at a path such as `cursor.firstBatch.0`. None if it is absent, or if the document is malformed.
pub fn value_at<'a>(document: &'a [u8], path: &str) -> Option<&'a [u8]> {
    path.split('.').try_fold(document, value_of)
}

/// Whether the value at a path is `true`, or a number other than zero.
pub fn is_set(document: &[u8], path: &str) -> bool {
    value_at(document, path).is_some_and(|value| value.iter().any(|byte| *byte != 0))
}

pub fn number_at(document: &[u8], path: &str) -> Option<i32> {
    value_at(document, path)?.try_into().ok().map(i32::from_le_bytes)
}

pub fn text_at<'a>(document: &'a [u8], path: &str) -> Option<&'a str> {
    std::str::from_utf8(text_bytes(value_at(document, path)?)?).ok()
}

/// The content of an encoded string.
pub fn text_bytes(value: &[u8]) -> Option<&[u8]> {
    value.get(4..)?.strip_suffix(&[0])
}

/// The names and encoded values of a document or an array, up to the first malformed element.
pub fn elements(document: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut unread = document.get(4..).unwrap_or_default();
    std::iter::from_fn(move || {
        let (kind, rest) = unread.split_first()?;
        let name_end = rest.iter().position(|byte| *byte == 0)?;
        let (name, rest) = (&rest[..name_end], &rest[name_end + 1..]);
        let (value, rest) = rest.split_at_checked(value_length(*kind, rest)?)?;
        unread = rest;
        Some((name, value))
    })
}

fn value_of<'a>(document: &'a [u8], wanted: &str) -> Option<&'a [u8]> {
    elements(document).find(|(name, _)| *name == wanted.as_bytes()).map(|(_, value)| value)
}

fn value_length(kind: u8, value: &[u8]) -> Option<usize> {
    let stated = || value.first_chunk().map(|bytes| u32::from_le_bytes(*bytes) as usize);
    match kind {
        NULL => Some(0),
        BOOLEAN => Some(1),
        INT32 => Some(4),
        DOUBLE | DATE | TIMESTAMP | INT64 => Some(8),
        OBJECT_ID => Some(12),
        DOCUMENT | ARRAY => stated(),
        STRING => Some(stated()? + 4),
        BINARY => Some(stated()? + 5),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_has_its_length_and_ends_with_a_zero() {
        assert_eq!(Document::new().text("hello", "world").encode(), b"\x16\0\0\0\x02hello\0\x06\0\0\0world\0\0");
    }

    #[test]
    fn a_nested_value_is_found_unless_the_document_is_cut_short() {
        let item = Document::new().flag("yes").text("name", "figs");
        let bytes = Document::new().number("no", 0).binary("value", b"\0\0").array("items", [item]).encode();
        assert_eq!(text_at(&bytes, "items.0.name"), Some("figs"));
        assert_eq!(["items.0.yes", "no", "items.1"].map(|path| is_set(&bytes, path)), [true, false, false]);
        assert!((0..bytes.len() - 1).all(|length| value_at(&bytes[..length], "items").is_none()));
    }
}
