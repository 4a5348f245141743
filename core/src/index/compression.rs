//! The text of a value that its writer has compressed. The stored value stays as it is.

use std::borrow::Cow;
use std::io::Read;

use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};

use super::Unreadable;
use crate::metadata::CONTENT_ENCODING;
use crate::object::Value;

const OTHER_COMPRESSIONS: [&str; 9] = ["br", "bzip2", "compress", "dcb", "dcz", "lz4", "snappy", "xz", "zstd"];

/// None if the value is not UTF-8, or does not decompress to a JSON object. A value that is text already counts as it is,
/// because some writers give a charset as the encoding. Adds the stored and the decompressed size to `read_bytes`.
///
/// # Errors
/// The value has another compression than gzip or deflate, or more than `max_bytes` after decompression.
pub(super) fn text_of<'a>(
    value: &'a Value,
    max_bytes: usize,
    read_bytes: &mut usize,
) -> Result<Option<Cow<'a, str>>, Unreadable> {
    let Some(bytes) = value.bytes().map(|bytes| &bytes[..]) else { return Ok(None) };
    *read_bytes += bytes.len();
    if let Ok(text) = str::from_utf8(bytes) {
        return Ok(Some(text.into()));
    }
    let plain = match encoding_of(value).unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        "gzip" | "x-gzip" => read(MultiGzDecoder::new(bytes), max_bytes),
        // Some programs leave out the zlib header.
        "deflate" => read(ZlibDecoder::new(bytes), max_bytes).or_else(|| read(DeflateDecoder::new(bytes), max_bytes)),
        other if OTHER_COMPRESSIONS.contains(&other) || other.contains(',') => return Err(Unreadable),
        _ => None,
    };
    *read_bytes += plain.as_ref().map_or(0, Vec::len);
    match plain.filter(|plain| may_be_object(plain)) {
        Some(plain) if plain.len() > max_bytes => Err(Unreadable),
        plain => Ok(plain.and_then(|plain| String::from_utf8(plain).ok()).map(Cow::Owned)),
    }
}

pub(super) fn encoding_of(value: &Value) -> Option<&str> {
    value.metadata()?.get(CONTENT_ENCODING)
}

/// Looks only at the start, so that a large log or archive does not count as unreadable.
fn may_be_object(start: &[u8]) -> bool {
    let start = start.strip_prefix("\u{feff}".as_bytes()).unwrap_or(start);
    start.trim_ascii_start().first().is_none_or(|first| *first == b'{')
}

/// Reads at most one byte beyond the limit.
fn read(decoder: impl Read, max_bytes: usize) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    decoder.take(max_bytes as u64 + 1).read_to_end(&mut plain).ok()?;
    Some(plain)
}
