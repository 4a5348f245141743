//! Text in another encoding than the expected one. A wrong guess stores rubbish, so each message has to lead to the right encoding.

use std::io::{self, BufRead as _, Read as _};

use encoding_rs::{Encoding, UTF_8};

use crate::commands::import::input::Input;
use crate::commands::import::text::Text;
use crate::output::Failure;

const PART_BYTES: usize = 1 << 16;

/// Whether all of the input is UTF-8, and not only ASCII. Text in an 8-bit encoding practically never is.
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

pub fn misnamed(input: &Input, named: &'static Encoding) -> Failure {
    let (path, name) = (input.path.display(), named.name());
    Failure::failed(format!("{path} is UTF-8, and not {name}")).hint(format!(
        "leave out --encoding. If the file really is {name}, `iconv -f {name} -t UTF-8 {path} | starling import BUCKET -` \
         imports it"
    ))
}

/// The position of a control character that text never contains. In the right encoding, its byte is a letter.
pub fn unassigned(text: &[u8], encoding: &'static Encoding) -> Option<usize> {
    let is_control = |pair: &[u8]| pair[0] == 0xc2 && (0x80..0xa0).contains(&pair[1]);
    if encoding.is_single_byte() { text.windows(2).position(is_control) } else { None }
}

/// `line`: the first one that is not in this encoding.
pub fn malformed(input: &Input, encoding: &'static Encoding, line: u64) -> Failure {
    let path = input.path.display();
    let failure = Failure::failed(format!("line {line} of {path} is not {}", encoding.name()));
    let names = "windows-1252 for Western Europe, windows-1250 for Central Europe, windows-1251 for Cyrillic, macintosh for \
                 an old Mac";
    if encoding != UTF_8 {
        return failure.hint(format!(
            "nothing was imported. Name another encoding: {names}; or `iconv -f CP850 -t UTF-8 {path} | starling import \
             BUCKET -` if it is from DOS"
        ));
    }
    match is_mostly_utf8(input) {
        Ok(true) => failure.hint("nothing was imported. Other lines are UTF-8, so correct the letters of this one"),
        Ok(false) | Err(_) => {
            failure.hint(format!("nothing was imported. Name the encoding of the file: --encoding {names}"))
        }
    }
}

/// Whether most letters outside ASCII are valid UTF-8. Another encoding would make rubbish of them.
fn is_mostly_utf8(input: &Input) -> io::Result<bool> {
    let (mut text, mut part) = (input.read(), Vec::with_capacity(PART_BYTES));
    let (mut letters, mut others) = (0, 0);
    loop {
        part.clear();
        // A character that is cut between two parts does not matter among the others.
        if text.by_ref().take(PART_BYTES as u64).read_to_end(&mut part)? == 0 {
            return Ok(letters > others);
        }
        for chunk in part.utf8_chunks() {
            letters += chunk.valid().chars().filter(|c| !c.is_ascii()).count();
            others += usize::from(!chunk.invalid().is_empty());
        }
    }
}

#[cfg(test)]
mod tests {
    use encoding_rs::WINDOWS_1252;

    use super::*;
    use crate::commands::import::scan::Scan;

    /// The message and the hint.
    fn refusal(bytes: &[u8], named: Option<&'static Encoding>) -> (String, String) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        std::fs::write(&path, bytes).unwrap();
        let failure = Scan::of(&Input::open(&path).unwrap(), named).unwrap_err();
        (failure.message, failure.hint.unwrap())
    }

    #[test]
    fn text_in_utf_8_is_never_read_as_another_encoding() {
        let (message, hint) = refusal("Zoë\r".as_bytes(), Some(WINDOWS_1252));
        assert!(message.ends_with("is UTF-8, and not windows-1252") && hint.contains("leave out --encoding"));
        let (message, hint) = refusal(&[&b"id\r"[..], "Zoë\rŁ\r".as_bytes(), b"Zo\xeb"].concat(), None);
        assert!(message.starts_with("line 4 of ") && hint.contains("correct the letters"), "{message} {hint}");
        assert!(refusal(b"id\nZo\xeb\n", None).1.contains("windows-1250"));
    }

    #[test]
    fn a_byte_without_a_letter_shows_that_the_encoding_is_wrong() {
        // `ü` in the encodings of DOS.
        let (message, hint) = refusal(b"id\nM\x81ller\n", Some(WINDOWS_1252));
        assert!(message.starts_with("line 2 of ") && hint.contains("CP850"), "{message} {hint}");
    }
}
