//! Splits JSON into records: the elements of an array, or consecutive objects.
//!
//! Commas are skipped wherever a record may begin, so an extra or a missing comma does no harm.

use std::io::{self, BufRead};

use crate::json::{Line, MAX_LINE_BYTES, too_long};
use crate::lines::LineCounter;

pub struct Objects<R> {
    pub text: R,
    is_in_array: bool,
    /// Tracks the object around the array, if there is one.
    envelope: Option<Extent>,
    lines: LineCounter,
}

/// Tracks strings and nesting, to find the end of a JSON value.
#[derive(Default)]
struct Extent {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Within,
    Last,
    /// The byte comes after the end of the value.
    Behind,
}

impl Extent {
    fn step(&mut self, byte: u8) -> Place {
        if self.is_in_string {
            self.is_in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
            return Place::Within;
        }
        match (byte, self.depth) {
            (b'"', _) => self.is_in_string = true,
            (b'{' | b'[', _) => self.depth += 1,
            (b'}' | b']', 1) | (b'}', 0) => return Place::Last,
            (b']' | b',' | b' ' | b'\t' | b'\r' | b'\n', 0) => return Place::Behind,
            (b'}' | b']', _) => self.depth -= 1,
            _ => {}
        }
        Place::Within
    }
}

impl<R: BufRead> Objects<R> {
    pub fn new(text: R) -> Objects<R> {
        Objects { text, is_in_array: false, envelope: None, lines: LineCounter::default() }
    }

    /// Reads the elements of an array in an object, and skips the rest of that object.
    pub fn in_envelope(text: R) -> Objects<R> {
        Objects { envelope: Some(Extent::default()), ..Objects::new(text) }
    }

    /// The first line and the text of the next record, which may be malformed. A record that is too long is skipped.
    pub fn next(&mut self) -> io::Result<Option<Line>> {
        if !self.skip_to_value()? {
            return Ok(None);
        }
        let (line, mut extent, mut value) = (self.lines.line, Extent::default(), Vec::new());
        let mut place = Place::Within;
        while place == Place::Within {
            let part = self.text.fill_buf()?;
            if part.is_empty() {
                break;
            }
            let mut length = 0;
            while place == Place::Within && length < part.len() {
                place = extent.step(part[length]);
                length += usize::from(place != Place::Behind);
            }
            self.lines.read(&part[..length]);
            if value.len() <= MAX_LINE_BYTES {
                value.extend_from_slice(&part[..length]);
            }
            self.text.consume(length);
        }
        let is_too_long = value.len() > MAX_LINE_BYTES;
        Ok(Some((line, if is_too_long { Err(too_long()) } else { Ok(value) })))
    }

    /// Returns false at the end of the input.
    fn skip_to_value(&mut self) -> io::Result<bool> {
        loop {
            let Some(byte) = self.text.fill_buf()?.first().copied() else { return Ok(false) };
            match (byte, &mut self.envelope) {
                (_, Some(envelope)) if !self.is_in_array && (byte != b'[' || envelope.is_in_string) => {
                    envelope.step(byte);
                }
                (b'[', _) if !self.is_in_array => self.is_in_array = true,
                (b']', _) => self.is_in_array = false,
                (b' ' | b'\t' | b'\r' | b'\n' | b',', _) => {}
                _ => return Ok(true),
            }
            self.lines.step(byte);
            self.text.consume(1);
        }
    }
}

/// Removes the whitespace outside the strings of valid JSON.
pub fn compact(text: &[u8]) -> Vec<u8> {
    let mut extent = Extent::default();
    let mut compact = Vec::with_capacity(text.len());
    for byte in text {
        if extent.is_in_string || !byte.is_ascii_whitespace() {
            compact.push(*byte);
        }
        extent.step(*byte);
    }
    compact
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    /// The lines and texts of all records. The buffer is small, so that records span several refills.
    fn split(text: &str) -> Vec<(u64, String)> {
        let mut objects = Objects::new(BufReader::with_capacity(3, text.as_bytes()));
        let next = || objects.next().unwrap();
        std::iter::from_fn(next).map(|(line, text)| (line, String::from_utf8(text.unwrap()).unwrap())).collect()
    }

    fn texts(text: &str) -> Vec<String> {
        split(text).into_iter().map(|(_, text)| text).collect()
    }

    #[test]
    fn an_array_has_a_record_per_element() {
        let expected = [(1, r#"{"a":"],\"}"}"#.to_owned()), (3, "{\n\"b\":[[1],{}]}".to_owned()), (4, "7".to_owned())];
        assert_eq!(split("[{\"a\":\"],\\\"}\"},\n\n{\n\"b\":[[1],{}]}, 7]\n"), expected);
        assert_eq!(texts("[]"), [""; 0]);
        assert_eq!(texts("[[1]]"), ["[1]"]);
    }

    #[test]
    fn lines_may_end_with_cr_alone() {
        assert_eq!(
            split("{\"a\":1}\r\r{\"a\":\r2}\r{}").iter().map(|(line, _)| *line).collect::<Vec<u64>>(),
            [1, 3, 5]
        );
    }

    #[test]
    fn objects_may_stand_side_by_side() {
        assert_eq!(texts("{\"a\":1}{\"a\":2}\n{\"a\":3},"), ["{\"a\":1}", "{\"a\":2}", "{\"a\":3}"]);
        assert_eq!(texts("[{}]\n[{}, {},]"), ["{}"; 3]);
    }

    #[test]
    fn malformed_text_ends_too() {
        assert_eq!(texts("]}{\"a"), ["}", "{\"a"]);
        assert_eq!(texts("[true x,{}"), ["true", "x", "{}"]);
    }

    #[test]
    fn a_record_that_is_too_long_is_skipped() {
        let text = format!("[{{\"a\":\"{}\"}},{{}}]", "x".repeat(MAX_LINE_BYTES));
        let mut objects = Objects::new(text.as_bytes());
        assert!(objects.next().unwrap().unwrap().1.is_err());
        assert_eq!(objects.next().unwrap().unwrap().1.unwrap(), b"{}");
    }

    #[test]
    fn only_space_between_the_parts_is_removed() {
        assert_eq!(compact(b"{ \"a b\\\" c\" :\r\n [1, 2 ] }"), b"{\"a b\\\" c\":[1,2]}");
    }
}
