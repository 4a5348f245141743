//! Reads the whole input once before an import begins, so that nothing is imported from a file with invalid text.

use std::io::{self, BufRead, Read};

use encoding_rs::Encoding;
use xxhash_rust::xxh3::Xxh3;

use crate::error::ImportError;
use crate::export;
use crate::input::Input;
use crate::lines::LineCounter;
use crate::text::{NotText, Text, encoding_of};
use crate::wrong_encoding;

/// Enough for the header of a CSV file with the lines above it.
const START_BYTES: usize = 1 << 20;
/// Enough to recognise a binary file.
const SAMPLE_BYTES: u64 = 4096;
const END_BYTES: usize = 4 * export::TAIL_BYTES;
/// The middle of a line is skipped in blocks of this size.
const BLOCK_BYTES: usize = 32;

#[derive(Debug)]
pub struct Scan {
    pub encoding: &'static Encoding,
    /// The hash of the input's bytes, after decompression and before decoding.
    pub hash: String,
    /// The number of those bytes.
    pub size: u64,
    pub has_backslash: bool,
    /// Lines that are not blank.
    pub filled_lines: u64,
    pub excerpt: Excerpt,
}

/// The start and the end of the input, in UTF-8.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Excerpt {
    pub start: String,
    /// Whether `start` holds the whole input.
    pub is_whole: bool,
    pub end: Vec<u8>,
}

impl Scan {
    /// # Errors
    /// The input cannot be read, or is not text in one encoding.
    pub fn of(input: &Input, named: Option<&'static Encoding>) -> Result<Scan, ImportError> {
        let mut first = Vec::new();
        input.read().take(SAMPLE_BYTES).read_to_end(&mut first).map_err(|error| input.read_error(error))?;
        let encoding = encoding_of(&first, named).map_err(|reason| not_text(input, reason))?;
        if encoding.is_single_byte() && wrong_encoding::is_utf8(input).map_err(|error| input.read_error(error))? {
            return Err(wrong_encoding::misnamed(input, encoding));
        }
        let mut text = Text::new(Hashed { from: input.read(), hash: Xxh3::new() }, encoding);
        let (mut start, mut end, mut lines, mut length) = (Vec::new(), Vec::new(), Lines::default(), 0);
        let mut has_backslash = false;
        loop {
            let part = match text.fill_buf() {
                Ok([]) => break,
                Ok(part) => part,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    let malformed = wrong_encoding::malformed(input, encoding, lines.counter.line);
                    return Err(if text.is_truncated() { wrong_encoding::or_truncated(&malformed) } else { malformed });
                }
                Err(error) => return Err(input.read_error(error)),
            };
            if let Some(at) = wrong_encoding::unassigned(part, encoding) {
                lines.read(&part[..at]);
                return Err(wrong_encoding::malformed(input, encoding, lines.counter.line));
            }
            if start.len() < START_BYTES {
                start.extend_from_slice(part);
            }
            end.extend_from_slice(&part[part.len().saturating_sub(END_BYTES)..]);
            end.drain(..end.len().saturating_sub(END_BYTES));
            lines.read(part);
            has_backslash |= memchr::memchr(b'\\', part).is_some();
            length += part.len();
            let consumed = part.len();
            text.consume(consumed);
        }
        let is_whole = start.len() == length;
        let start = String::from_utf8(start).expect("each part that the decoder writes is UTF-8");
        let size = text.position;
        let hash = format!("{:032x}", text.into_inner().hash.digest128());
        let filled_lines = lines.filled + u64::from(lines.is_filled);
        Ok(Scan { encoding, hash, size, has_backslash, filled_lines, excerpt: Excerpt { start, is_whole, end } })
    }
}

#[derive(Default)]
struct Lines {
    counter: LineCounter,
    /// Complete lines that are not blank.
    filled: u64,
    /// Whether the current line is not blank.
    is_filled: bool,
}

impl Lines {
    fn read(&mut self, text: &[u8]) {
        let (blocks, rest) = text.as_chunks::<BLOCK_BYTES>();
        for block in blocks {
            // Without an early exit, this compiles to a few vector instructions.
            let has_line_end = block.iter().fold(false, |found, byte| found | (*byte == b'\n') | (*byte == b'\r'));
            if has_line_end || !self.is_filled {
                self.read_each(block);
            }
        }
        self.read_each(rest);
    }

    fn read_each(&mut self, text: &[u8]) {
        for byte in text {
            self.counter.step(*byte);
            match byte {
                b'\r' | b'\n' => self.filled += u64::from(std::mem::take(&mut self.is_filled)),
                _ => self.is_filled |= !byte.is_ascii_whitespace(),
            }
        }
    }
}

fn not_text(input: &Input, reason: NotText) -> ImportError {
    let path = input.path.display();
    ImportError::content(
        format!("{path} is {reason}, not text"),
        match reason {
            NotText::Workbook | NotText::Zip => {
                "save the sheet as CSV, or unpack the archive, and import that".to_owned()
            }
            NotText::Gzip | NotText::Tar => "unpack it, and import its content".to_owned(),
            NotText::Binary => "have its program write csv or JSON, and import that; for xz or bzip2, pipe `xzcat` or `bzcat` into `starling import BUCKET -`".to_owned(),
            NotText::Utf32 => format!("`iconv -f UTF-32 -t UTF-8 {path} | starling import BUCKET -` imports it"),
        },
    )
}

/// Hashes what is read.
struct Hashed<R> {
    from: R,
    hash: Xxh3,
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(buffer)?;
        self.hash.update(&buffer[..read]);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use encoding_rs::WINDOWS_1252;

    use super::*;

    fn scan(bytes: &[u8], named: Option<&'static Encoding>) -> Result<Scan, ImportError> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("records");
        std::fs::write(&path, bytes).unwrap();
        Scan::of(&Input::open(&path)?, named)
    }

    #[test]
    fn a_file_of_an_unnamed_encoding_is_refused_whole() {
        let text = [&b"id,name\n".repeat(1 << 18)[..], b"1,Zo\xeb\n"].concat();
        let refused = scan(&text, None).unwrap_err();
        assert!(refused.to_string().starts_with("line 262145 of ") && refused.to_string().ends_with(" is not UTF-8"));
        assert!(refused.hint().unwrap().contains("--encoding windows-1252"));
        assert!(scan(&text, Some(WINDOWS_1252)).unwrap().excerpt.end.ends_with("Zoë\n".as_bytes()));
    }

    #[test]
    fn lines_that_are_not_blank_are_counted() {
        let filled = |text: &[u8]| scan(text, None).unwrap().filled_lines;
        assert_eq!([&b"a\nb\n"[..], b"a\r\n \r\n\r\nb", b"", b"\n"].map(filled), [2, 2, 0, 0]);
        for length in BLOCK_BYTES - 2..3 * BLOCK_BYTES {
            let (blank, full) = (" ".repeat(length), "x".repeat(length));
            let mut lines = Lines::default();
            lines.read(format!("{full}\r\n{blank}\r{blank}x{blank}\n{full}\r{full}\n").as_bytes());
            assert_eq!((lines.filled, lines.counter.line), (4, 6), "{length}");
        }
    }

    #[test]
    fn the_excerpt_has_the_start_and_the_end() {
        let whole = scan(b"\xef\xbb\xbfid\n1\n", None).unwrap().excerpt;
        assert_eq!(whole, Excerpt { start: "id\n1\n".to_owned(), is_whole: true, end: b"id\n1\n".to_vec() });
        let long = scan(&b"ab\n".repeat(START_BYTES), None).unwrap().excerpt;
        assert!(!long.is_whole && long.start.len() < 2 * START_BYTES && long.end.len() == END_BYTES);
    }

    /// The message and the hint.
    fn refusal(bytes: &[u8], named: Option<&'static Encoding>) -> (String, String) {
        let failure = scan(bytes, named).unwrap_err();
        (failure.to_string(), failure.hint().unwrap().to_owned())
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
