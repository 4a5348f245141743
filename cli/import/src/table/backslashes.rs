//! CSV files that escape quotes with a backslash, as cqlsh's `COPY TO` does.
//!
//! The CSV reader knows escapes only in quoted values, but cqlsh also writes them in unquoted values. So escaped quotes are
//! masked before the CSV reader sees them, and each value is unescaped afterwards.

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
const MAY_BE_ESCAPED: &str = "backslashes are stored as they are: if the file is from cqlsh, use --escape backslash";
const MAY_BE_ESCAPED_TWICE: &str = r"some values keep backslashes: cqlsh escapes text twice, so a line break may be stored as \n, and a backslash as \\";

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

/// A backslash before any other character than a quote or a backslash is kept.
pub fn unescaped(masked: &str) -> String {
    let (mut text, mut characters) = (String::with_capacity(masked.len()), masked.chars().peekable());
    while let Some(character) = characters.next() {
        let escaped = characters.next_if(|next| character == '\\' && ['\\', char::from(MASK)].contains(next));
        text.push(if escaped == Some(char::from(MASK)) { '"' } else { character });
    }
    text
}

/// Reads the whole input if it has a backslash. Returns a warning if stored values may still have escapes.
///
/// # Errors
/// The file seems to escape its quotes, and `--escape` is not given.
pub fn check(
    input: &Input,
    scan: &Scan,
    separator: u8,
    escape: Option<Escape>,
) -> Result<Option<&'static str>, ImportError> {
    if !scan.has_backslash {
        return Ok(None);
    }
    let bytes = || BufReader::new(Text::new(input.read(), scan.encoding)).bytes();
    let (path, reading) = (input.path.display(), |error| input.read_error(error));
    match escape {
        Some(Escape::None) => Ok(None),
        Some(Escape::Backslash) => {
            let escaped = escaped_bytes(bytes()).map_err(reading)?;
            if escaped.contains(&MASK) {
                return Err(ImportError::content(
                    format!("{path} has a zero byte after a backslash"),
                    "remove that byte, or use --escape none",
                ));
            }
            Ok(escaped.iter().any(|byte| *byte != b'"').then_some(MAY_BE_ESCAPED_TWICE))
        }
        None => match line_with_escaped_quote(bytes(), separator).map_err(reading)? {
            // Files with tabs often have no quoting at all.
            Some(_) if separator == b'\t' => Ok(Some(MAY_BE_ESCAPED)),
            Some(line) => Err(ImportError::content(
                format!("line {line} of {path} seems to escape a quote with a backslash"),
                "nothing was imported. Use --escape backslash if the file is from cqlsh, or --escape none to keep the backslashes",
            )),
            None => Ok((escaped_bytes(bytes()).map_err(reading)? == b"\\").then_some(MAY_BE_ESCAPED)),
        },
    }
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
