//! The text of a value that its writer has compressed. The stored value stays as it is.

use std::borrow::Cow;
use std::io::Read;

use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};

use super::Unreadable;
use crate::metadata::CONTENT_ENCODING;
use crate::object::Value;

/// None if the value is not UTF-8, or does not match its encoding. A value that is text already counts as it is, because
/// some writers give a charset as the encoding.
///
/// # Errors
/// The value has another compression than gzip or deflate, or more than `max_bytes` after decompression.
pub(super) fn text_of(value: &Value, max_bytes: usize) -> Result<Option<Cow<'_, str>>, Unreadable> {
    let Some(bytes) = value.bytes().map(|bytes| &bytes[..]) else { return Ok(None) };
    if let Ok(text) = str::from_utf8(bytes) {
        return Ok(Some(text.into()));
    }
    let plain = match encoding_of(value).unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        "" | "identity" => None,
        "gzip" | "x-gzip" => read(MultiGzDecoder::new(bytes), max_bytes),
        // Some programs leave out the zlib header.
        "deflate" => read(ZlibDecoder::new(bytes), max_bytes).or_else(|| read(DeflateDecoder::new(bytes), max_bytes)),
        _ => return Err(Unreadable),
    };
    match plain {
        Some(plain) if plain.len() > max_bytes => Err(Unreadable),
        plain => Ok(plain.and_then(|plain| String::from_utf8(plain).ok()).map(Cow::Owned)),
    }
}

pub(super) fn encoding_of(value: &Value) -> Option<&str> {
    value.metadata()?.get(CONTENT_ENCODING)
}

/// Reads at most one byte beyond the limit.
fn read(decoder: impl Read, max_bytes: usize) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    decoder.take(max_bytes as u64 + 1).read_to_end(&mut plain).ok()?;
    Some(plain)
}
