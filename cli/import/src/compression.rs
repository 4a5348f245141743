//! Decompresses gzip and zstd while the input is read, so a compressed file needs no temporary space.

use std::io::{self, Read};

use flate2::read::MultiGzDecoder;

#[derive(Debug, Clone, Copy)]
pub enum Compression {
    Gzip,
    Zstd,
}

impl Compression {
    /// Recognises the magic number in the first four bytes.
    pub fn of(start: &[u8]) -> Option<Compression> {
        match start {
            [0x1f, 0x8b, ..] => Some(Compression::Gzip),
            // `pzstd` begins with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Compression::Zstd),
            _ => None,
        }
    }

    /// Reads concatenated files to their end. zstd refuses a window of more than 128 MiB.
    pub fn decoder(self, from: impl Read + Send + 'static) -> Box<dyn Read + Send> {
        match self {
            Compression::Gzip => Box::new(Decoder(MultiGzDecoder::new(from))),
            Compression::Zstd => Box::new(Decoder(zstd::Decoder::new(from).expect("there is no dictionary to load"))),
        }
    }
}

/// Labels the errors of a decoder, which could otherwise be taken for a wrong text encoding.
struct Decoder<R>(R);

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| io::Error::other(format!("decompression failed: {error}")))
    }
}
