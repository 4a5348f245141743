//! Reads and writes gzip and zstd as streams.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;

use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;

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

    /// The compression that the extension of a file promises.
    pub fn of_name(path: &Path) -> Option<Compression> {
        match path.extension()?.to_str()? {
            "gz" => Some(Compression::Gzip),
            "zst" => Some(Compression::Zstd),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Compression::Gzip => "gzip",
            Compression::Zstd => "zstd",
        }
    }

    /// # Errors
    /// zstd cannot set up its encoder.
    pub fn compressor<W: Write>(self, to: W) -> io::Result<Compressor<W>> {
        let encoder = match self {
            Compression::Gzip => Encoder::Gzip(GzEncoder::new(Vec::new(), flate2::Compression::default())),
            Compression::Zstd => {
                let mut zstd = zstd::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL)?;
                zstd.include_checksum(true)?;
                Encoder::Zstd(zstd)
            }
        };
        Ok(Compressor { encoder, to })
    }

    /// Reads concatenated files to their end. zstd refuses a window of more than 128 MiB.
    pub fn decoder(self, from: impl Read + Send + 'static) -> Box<dyn Read + Send> {
        match self {
            Compression::Gzip => {
                Box::new(Decoder(GzipMembers(Some(GzDecoder::new(BufReader::with_capacity(32 << 10, from))))))
            }
            Compression::Zstd => Box::new(Decoder(zstd::Decoder::new(from).expect("there is no dictionary to load"))),
        }
    }
}

/// Writes one frame with a checksum. Without [`Compressor::finish`], decompressors report the output as truncated.
pub struct Compressor<W> {
    encoder: Encoder,
    to: W,
}

/// The encoders write into a buffer, because dropping a `GzEncoder` would give a failed export a valid end.
enum Encoder {
    Gzip(GzEncoder<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl<W: Write> Compressor<W> {
    /// # Errors
    /// The output cannot be written.
    pub fn finish(mut self) -> io::Result<()> {
        let end = match self.encoder {
            Encoder::Gzip(gzip) => gzip.finish()?,
            Encoder::Zstd(zstd) => zstd.finish()?,
        };
        self.to.write_all(&end)?;
        self.to.flush()
    }

    fn encode<T>(&mut self, step: impl FnOnce(&mut dyn Write) -> io::Result<T>) -> io::Result<T> {
        let (result, buffer) = match &mut self.encoder {
            Encoder::Gzip(gzip) => (step(gzip)?, gzip.get_mut()),
            Encoder::Zstd(zstd) => (step(zstd)?, zstd.get_mut()),
        };
        self.to.write_all(buffer)?;
        buffer.clear();
        Ok(result)
    }
}

impl<W: Write> Write for Compressor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.encode(|encoder| encoder.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.encode(|encoder| encoder.flush())?;
        self.to.flush()
    }
}

/// Reads one gzip member after another. Like `gzip`, it accepts zeros after the last member, with which tapes and `dd` pad a file.
struct GzipMembers<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Read for GzipMembers<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let read = member.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            let Some(mut rest) = self.0.take().map(GzDecoder::into_inner) else { break };
            if rest.fill_buf()?.first().is_some_and(|byte| *byte != 0) {
                self.0 = Some(GzDecoder::new(rest));
            } else if let Some(other) = rest.bytes().find(|byte| !matches!(byte, Ok(0))) {
                return Err(other
                    .err()
                    .unwrap_or_else(|| io::Error::other("other data follows the end of the gzip stream")));
            }
        }
        Ok(0)
    }
}

/// Labels the errors of a decoder, which could otherwise be taken for a wrong text encoding.
struct Decoder<R>(R);

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other("decompression failed: the file is truncated"),
            _ => io::Error::other(format!("decompression failed: {error}")),
        })
    }
}
