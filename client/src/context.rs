//! The causal context.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use starling_core::wall::WallTime;

/// Identifies what a read returned. Pass it to the next write of the same key, so that the write replaces exactly that.
/// The content is opaque; as text it is URL-safe base64.
#[derive(Debug, Clone, Eq)]
pub struct Context {
    bytes: Bytes,
    /// When the values that this context covers expire, for [`Put::keep_ttl`](crate::Put::keep_ttl). This time is lost
    /// when the context is converted to text or bytes.
    pub(crate) expires: Option<WallTime>,
}

/// The text is not a context.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a context is the base64 text that a read printed; this is not base64")]
pub struct InvalidContextText;

impl Context {
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Context {
        Context::of_answer(bytes.into(), None)
    }

    pub(crate) fn of_answer(bytes: Bytes, expires: Option<WallTime>) -> Context {
        Context { bytes, expires }
    }

    pub fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl PartialEq for Context {
    fn eq(&self, other: &Context) -> bool {
        self.bytes == other.bytes
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&URL_SAFE_NO_PAD.encode(&self.bytes))
    }
}

impl FromStr for Context {
    type Err = InvalidContextText;

    fn from_str(text: &str) -> Result<Self, InvalidContextText> {
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).map_err(|_| InvalidContextText)?;
        Ok(Context::from_bytes(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_context_can_be_parsed() {
        let context = Context::from_bytes(vec![0xfb, 0xff, 1]);
        assert_eq!(context.to_string(), "-_8B");
        assert_eq!("-_8B".parse(), Ok(context));
        assert_eq!("a b".parse::<Context>(), Err(InvalidContextText));
    }
}
