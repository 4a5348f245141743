//! Explains text in an unexpected encoding. A wrong guess would store garbled text, so each message has to lead to the
//! right encoding.

use std::io::{self, BufRead as _, Read as _};

use encoding_rs::{Encoding, UTF_8};

use crate::error::ImportError;
use crate::input::Input;
use crate::text::Text;

const PART_BYTES: usize = 1 << 16;

/// Whether the whole input is UTF-8, and not only ASCII. Text in an 8-bit encoding is almost never valid UTF-8.
pub fn is_utf8(input: &Input) -> io::Result<bool> {
    let mut text = Text::new(input.read(), UTF_8);
    let mut is_ascii = true;
    loop {
        let length = match text.fill_buf() {
            Ok([]) => return Ok(!is_ascii),
            Ok(part) => {
                is_ascii &= part.is_ascii();
                part.len()
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(false),
            Err(error) => return Err(error),
        };
        text.consume(length);
    }
}

pub fn misnamed(input: &Input, named: &'static Encoding) -> ImportError {
    let (path, name) = (input.path.display(), named.name());
    ImportError::content(
        format!("{path} is UTF-8, and not {name}"),
        format!(
            "leave out --encoding. If the file really is {name}, `iconv -f {name} -t UTF-8 {path} | starling import BUCKET -` \
         imports it"
        ),
    )
}

/// Finds a C1 control character. Real text never contains these characters, so such a byte must be a letter in another
/// encoding.
pub fn unassigned(text: &[u8], encoding: &'static Encoding) -> Option<usize> {
    let is_control = |pair: &[u8]| pair[0] == 0xc2 && (0x80..0xa0).contains(&pair[1]);
    if encoding.is_single_byte() { text.windows(2).position(is_control) } else { None }
}

/// A last byte that begins a character may also be a letter of another encoding.
pub fn or_truncated(malformed: &ImportError) -> ImportError {
    ImportError::content(
        format!("{malformed}, or the file is truncated: it ends in the middle of a character"),
        format!("if the file is truncated, get the whole file. Otherwise: {}", malformed.hint().unwrap_or_default()),
    )
}

/// `line` is the first line that is not valid in this encoding.
pub fn malformed(input: &Input, encoding: &'static Encoding, line: u64) -> ImportError {
    let path = input.path.display();
    let message = format!("line {line} of {path} is not {}", encoding.name());
    let names = "windows-1252 for Western Europe, windows-1250 for Central Europe, windows-1251 for Cyrillic, macintosh for \
                 an old Mac";
    if encoding != UTF_8 {
        return ImportError::content(
            message,
            format!(
                "nothing was imported. Name another encoding: {names}; or `iconv -f CP850 -t UTF-8 {path} | starling import \
             BUCKET -` if it is from DOS"
            ),
        );
    }
    match is_mostly_utf8(input) {
        Ok(true) => ImportError::content(
            message,
            "nothing was imported. Other lines are UTF-8, so correct the letters of this one",
        ),
        Ok(false) | Err(_) => ImportError::content(
            message,
            format!("nothing was imported. Name the encoding of the file: --encoding {names}"),
        ),
    }
}

/// Whether most non-ASCII letters are valid UTF-8. Another encoding would garble them.
fn is_mostly_utf8(input: &Input) -> io::Result<bool> {
    let (mut text, mut part) = (input.read(), Vec::with_capacity(PART_BYTES));
    let (mut letters, mut others) = (0, 0);
    loop {
        part.clear();
        // A character that is split between two parts is miscounted, which hardly changes the result.
        if text.by_ref().take(PART_BYTES as u64).read_to_end(&mut part)? == 0 {
            return Ok(letters > others);
        }
        for chunk in part.utf8_chunks() {
            letters += chunk.valid().chars().filter(|c| !c.is_ascii()).count();
            others += usize::from(!chunk.invalid().is_empty());
        }
    }
}
