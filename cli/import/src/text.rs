//! Decodes the input to UTF-8, so that all parsers read one encoding.
//!
//! A byte-order mark identifies the encoding, and UTF-16 is also recognised by its zero bytes. Other text is read as
//! UTF-8 unless `--encoding` says otherwise, because 8-bit encodings cannot be told apart reliably.

use std::io::{self, BufRead, Read};
use std::ops::Range;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

const BUFFER_BYTES: usize = 1 << 16;

/// Input that is not text in any supported encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("a workbook or another zip archive")]
    Zip,
    #[error("a workbook")]
    Workbook,
    #[error("compressed twice")]
    Gzip,
    #[error("a tar archive")]
    Tar,
    #[error("binary")]
    Binary,
    #[error("in UTF-32")]
    Utf32,
}

/// `start`: the first part of the input. Its byte-order mark takes precedence over the named encoding.
pub fn encoding_of(start: &[u8], named: Option<&'static Encoding>) -> Result<&'static Encoding, NotText> {
    match start {
        [b'P', b'K', 3, 4, ..] => return Err(NotText::Zip),
        [0xd0, 0xcf, 0x11, 0xe0, ..] => return Err(NotText::Workbook),
        [0x1f, 0x8b, ..] => return Err(NotText::Gzip),
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(NotText::Utf32),
        _ if matches!(start.get(257..265), Some(b"ustar\x0000" | b"ustar  \0")) => return Err(NotText::Tar),
        _ => {}
    }
    if let Some(encoding) = Encoding::for_bom(start).map(|(encoding, _)| encoding).or(named) {
        return Ok(encoding);
    }
    match start {
        [1..=255, 0, 1..=255, 0, ..] => Ok(UTF_16LE),
        [0, 1..=255, 0, 1..=255, ..] => Ok(UTF_16BE),
        // Text in UTF-8 may contain occasional zero bytes. Binary data is hardly ever valid UTF-8.
        _ if start.contains(&0) && !has_only_utf8(start) => Err(NotText::Binary),
        _ => Ok(UTF_8),
    }
}

/// Whether the bytes are valid UTF-8, except that the last character may be cut off.
fn has_only_utf8(start: &[u8]) -> bool {
    str::from_utf8(start).map_or_else(|error| error.error_len().is_none(), |_| true)
}

/// Parses the name of an encoding, for `--encoding`.
pub fn parse_encoding(name: &str) -> Result<&'static Encoding, String> {
    let name = name.trim().to_ascii_lowercase();
    // The WHATWG Encoding Standard lacks these two common spellings.
    let name = name.replace("latin-", "latin").replace("utf16", "utf-16");
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or_else(|| "known are utf-8, utf-16, windows-1252, iso-8859-15, macintosh, shift_jis and others".to_owned())
}

/// Yields UTF-8 without a byte-order mark. At malformed input, it yields the preceding text and then an `InvalidData`
/// error.
pub struct Text<R> {
    from: R,
    decoder: Decoder,
    raw: Box<[u8]>,
    /// The part of `raw` that is not decoded yet.
    rest: Range<usize>,
    decoded: Box<[u8]>,
    /// The part of `decoded` that is not consumed yet.
    ready: Range<usize>,
    state: State,
    /// The number of bytes that were read from the input.
    pub position: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Reading,
    /// The input has ended, but is not completely decoded yet.
    Read,
    Malformed,
    /// The input ends in the middle of a character.
    Truncated,
    Done,
}

impl<R: Read> Text<R> {
    pub fn new(from: R, encoding: &'static Encoding) -> Text<R> {
        let buffer = || vec![0; BUFFER_BYTES].into_boxed_slice();
        let (raw, decoded) = (buffer(), buffer());
        let decoder = encoding.new_decoder_with_bom_removal();
        Text { from, decoder, raw, rest: 0..0, decoded, ready: 0..0, state: State::Reading, position: 0 }
    }

    pub fn is_truncated(&self) -> bool {
        self.state == State::Truncated
    }

    pub fn into_inner(self) -> R {
        self.from
    }

    fn decode(&mut self) -> io::Result<()> {
        if self.rest.is_empty() && self.state == State::Reading {
            let read = self.from.read(&mut self.raw)?;
            self.rest = 0..read;
            self.position += read as u64;
            self.state = if read == 0 { State::Read } else { State::Reading };
        }
        let (raw, is_last) = (&self.raw[self.rest.clone()], self.state == State::Read);
        let (result, read, written) = self.decoder.decode_to_utf8_without_replacement(raw, &mut self.decoded, is_last);
        self.rest.start += read;
        self.ready = 0..written;
        match result {
            DecoderResult::InputEmpty if is_last => self.state = State::Done,
            DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
            DecoderResult::Malformed(..) if is_last => self.state = State::Truncated,
            DecoderResult::Malformed(..) => self.state = State::Malformed,
        }
        Ok(())
    }
}

impl<R: Read> BufRead for Text<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.ready.is_empty() {
            match self.state {
                State::Reading | State::Read => self.decode()?,
                State::Malformed | State::Truncated => {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, "malformed text"));
                }
                State::Done => break,
            }
        }
        Ok(&self.decoded[self.ready.clone()])
    }

    fn consume(&mut self, amount: usize) {
        self.ready.start += amount;
    }
}

impl<R: Read> Read for Text<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use encoding_rs::WINDOWS_1252;

    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    fn decode(bytes: &[u8], named: Option<&'static Encoding>) -> String {
        let encoding = encoding_of(bytes, named).unwrap();
        io::read_to_string(Text::new(bytes, encoding)).unwrap()
    }

    #[test]
    fn marks_and_zeros_tell_the_encoding() {
        let text = "id,name\n1,Zoë 🦜\n";
        for mark in ["", "\u{feff}"] {
            let marked = format!("{mark}{text}");
            assert_eq!(decode(marked.as_bytes(), None), text);
            assert_eq!(decode(&utf16(&marked, u16::to_le_bytes), None), text);
            assert_eq!(decode(&utf16(&marked, u16::to_be_bytes), None), text);
        }
        assert_eq!(decode("\u{feff}Zoë".as_bytes(), Some(WINDOWS_1252)), "Zoë", "the mark is certain");
    }

    #[test]
    fn a_named_encoding_is_decoded() {
        for name in ["windows-1252", "Latin-1", "cp1252", "latin1", "ISO-8859-1"] {
            assert_eq!(decode(b"Zo\xeb", Some(parse_encoding(name).unwrap())), "Zoë", "{name}");
        }
        assert_eq!(parse_encoding("UTF16").unwrap(), UTF_16LE);
        assert!(parse_encoding("klingon").is_err());
    }

    #[test]
    fn malformed_text_is_an_error_after_the_text_before_it() {
        for (bytes, encoding) in [(&b"ab\xeb,c"[..], UTF_8), (b"ab\xe2\x82", UTF_8), (b"a\0b\0c", UTF_16LE)] {
            let mut text = Text::new(bytes, encoding);
            let mut read = Vec::new();
            assert_eq!(text.read_to_end(&mut read).unwrap_err().kind(), io::ErrorKind::InvalidData);
            assert_eq!(read, b"ab");
        }
    }

    #[test]
    fn characters_may_cross_the_buffer() {
        let text = "aë🦜".repeat(BUFFER_BYTES / 3);
        assert_eq!(decode(text.as_bytes(), None), text);
        assert_eq!(decode(&utf16(&text, u16::to_le_bytes), None), text);
    }

    #[test]
    fn archives_are_no_text() {
        assert_eq!(encoding_of(b"PK\x03\x04\x14", None), Err(NotText::Zip));
        assert_eq!(encoding_of(&[0x1f, 0x8b, 8], None), Err(NotText::Gzip));
        assert_eq!(encoding_of(&[0xd0, 0xcf, 0x11, 0xe0, 0xa1], None), Err(NotText::Workbook));
        assert_eq!(encoding_of(b"PAR1\x15\0\xff\x10", None), Err(NotText::Binary));
        assert_eq!(encoding_of(b"id\n1\0\n\xc3", None), Ok(UTF_8));
        assert_eq!(encoding_of(&[0xff, 0xfe, 0, 0, b'i', 0, 0, 0], None), Err(NotText::Utf32));
    }
}
