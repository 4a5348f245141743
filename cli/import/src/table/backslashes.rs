//! CSV files that escape quotes with a backslash, as cqlsh's `COPY TO` does.
//!
//! The CSV reader knows escapes only in quoted values, but cqlsh also writes them in unquoted values. So escaped quotes are
//! masked before the CSV reader sees them, and each value is unescaped afterwards.
//!
//! cqlsh first escapes the backslashes and control characters of a text (`format_value_text`). From Python 3.10 on, its CSV
//! writer escapes those backslashes again. With an older Python, the writer puts the value in quotes instead.

use std::io::{self, BufReader, Read as _};

use crate::error::ImportError;
use crate::input::Input;
use crate::lines::LineCounter;
use crate::options::Escape;
use crate::scan::Scan;
use crate::table::quotes::Place;
use crate::text::Text;

/// Stands for a quote after a backslash. [`check`] refuses a file that has this pair already.
const MASK: u8 = 0;
const ESCAPED_ONCE: &str =
    "nothing was imported. Use --escape backslash to decode the escapes, or --escape none to keep the backslashes";
const ESCAPED_TWICE: &str = "nothing was imported. Use --escape cqlsh if the file is from cqlsh on Python 3.10 or later, \
                             --escape backslash if it is escaped once, or --escape none to keep the backslashes";
/// The bytes that follow a backslash in cqlsh's text.
const TEXT_ESCAPES: &[u8] = br"\nrtx";

#[derive(Default)]
pub struct Masker {
    is_escaped: bool,
}

impl Masker {
    pub fn mask(&mut self, text: &mut [u8]) {
        for byte in text {
            if self.is_escaped && *byte == b'"' {
                *byte = MASK;
            }
            self.is_escaped = !self.is_escaped && *byte == b'\\';
        }
    }
}

pub fn masked(text: &str) -> String {
    let mut text = text.as_bytes().to_vec();
    Masker::default().mask(&mut text);
    String::from_utf8(text).expect("only ASCII characters were exchanged")
}

pub fn unescaped(masked: &str, escape: Escape) -> String {
    match escape {
        Escape::None => masked.to_owned(),
        Escape::Backslash => unescaped_once(masked),
        Escape::Cqlsh => unescaped_once(&unescaped_once(masked)),
    }
}

/// A backslash that begins no known escape is kept.
fn unescaped_once(mut rest: &str) -> String {
    let mut text = String::with_capacity(rest.len());
    while let Some((before, after)) = rest.split_once('\\') {
        let (character, length) = escaped_character(after.as_bytes()).unwrap_or(('\\', 0));
        text.push_str(before);
        text.push(character);
        rest = &after[length..];
    }
    text + rest
}

/// Decodes the bytes after a backslash. Also returns how many of them belong to the escape.
fn escaped_character(after: &[u8]) -> Option<(char, usize)> {
    match *after {
        [MASK, ..] => Some(('"', 1)),
        [b'\\', ..] => Some(('\\', 1)),
        [b'n', ..] => Some(('\n', 1)),
        [b'r', ..] => Some(('\r', 1)),
        [b't', ..] => Some(('\t', 1)),
        [b'x', high, low, ..] => {
            let character = char::from_u32(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?)?;
            (character.is_control() || character == '\u{a0}').then_some((character, 3))
        }
        _ => None,
    }
}

/// Reads the whole input if it has a backslash.
///
/// # Errors
/// The file seems to have escapes, and `--escape` is not given. Or `--escape` does not fit the file.
pub fn check(input: &Input, scan: &Scan, separator: u8, escape: Option<Escape>) -> Result<(), ImportError> {
    if !scan.has_backslash || escape == Some(Escape::None) {
        return Ok(());
    }
    let bytes = || BufReader::new(Text::new(input.read(), scan.encoding)).bytes();
    let path = input.path.display();
    let reading = |error| input.read_error(error);
    let escaped = escaped_bytes(bytes()).map_err(reading)?;
    let escaped_once = line_escaped_once(bytes(), separator).map_err(reading)?;
    match (escape, escaped_once) {
        (Some(_), _) if escaped.contains(&MASK) => Err(ImportError::content(
            format!("{path} has a zero byte after a backslash"),
            "remove that byte, or use --escape none",
        )),
        (Some(Escape::Cqlsh), Some(line)) => Err(ImportError::content(
            format!("line {line} of {path} is escaped only once, as by a cqlsh on Python 3.9 or older"),
            "nothing was imported. Use --escape backslash",
        )),
        (Some(_), _) => Ok(()),
        (None, _) => {
            let message = match line_with_escaped_quote(bytes(), separator).map_err(reading)? {
                Some(line) => format!("line {line} of {path} seems to escape a quote with a backslash"),
                None if !escaped.is_empty() && escaped.iter().all(|byte| TEXT_ESCAPES.contains(byte)) => {
                    format!("each backslash in {path} may begin an escape, such as that of a line break")
                }
                None => return Ok(()),
            };
            Err(ImportError::content(message, if escaped_once.is_some() { ESCAPED_ONCE } else { ESCAPED_TWICE }))
        }
    }
}

/// The first line that cannot come from a cqlsh that escapes twice. That cqlsh doubles the backslash of each escape in a text,
/// and quotes only the values that have a separator.
fn line_escaped_once(bytes: impl Iterator<Item = io::Result<u8>>, separator: u8) -> io::Result<Option<u64>> {
    let (mut lines, mut run) = (LineCounter::default(), 0_u64);
    let (mut is_quoted, mut has_separator, mut has_escape) = (false, false, false);
    for byte in bytes.chain([Ok(b'\n')]) {
        let byte = byte?;
        has_separator |= byte == separator;
        has_escape |= run > 1;
        match (run % 4, byte) {
            (0, b'"') if is_quoted && has_escape && !has_separator => return Ok(Some(lines.line)),
            (0, b'"') => (is_quoted, has_separator, has_escape) = (!is_quoted, false, false),
            (_, b'\\') | (0, _) | (1, b'"') => {}
            (2, _) if TEXT_ESCAPES.contains(&byte) => {}
            _ => return Ok(Some(lines.line)),
        }
        run = if byte == b'\\' { run + 1 } else { 0 };
        lines.step(byte);
    }
    Ok(None)
}

/// The distinct bytes that follow an escaping backslash.
fn escaped_bytes(mut bytes: impl Iterator<Item = io::Result<u8>>) -> io::Result<Vec<u8>> {
    let mut escaped = Vec::new();
    while let Some(byte) = bytes.next() {
        if byte? == b'\\'
            && let Some(next) = bytes.next().transpose()?
            && !escaped.contains(&next)
        {
            escaped.push(next);
        }
    }
    Ok(escaped)
}

/// Standard CSV has `\"` too, as in `"C:\"`. So that pair counts only if it leads to the first violation of the standard's
/// quoting rules.
fn line_with_escaped_quote(bytes: impl Iterator<Item = io::Result<u8>>, separator: u8) -> io::Result<Option<u64>> {
    let (mut place, mut previous, mut lines, mut suspect) = (Place::Start, 0, LineCounter::default(), None);
    for byte in bytes {
        let byte = byte?;
        if (previous, byte) == (b'\\', b'"') {
            suspect.get_or_insert(lines.line);
        }
        let is_line_end = matches!(byte, b'\r' | b'\n');
        let was_quoted = matches!(place, Place::AfterQuote | Place::SpacesAfterQuote);
        place = place.after(byte, is_line_end || byte == separator);
        if place == Place::Unquoted && (was_quoted || byte == b'"') {
            return Ok(suspect);
        }
        suspect.take_if(|_| is_line_end && place == Place::Start);
        lines.step(byte);
        previous = byte;
    }
    Ok(suspect.filter(|_| place == Place::Quoted))
}
