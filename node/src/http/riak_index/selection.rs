//! What the path of a query selects.

use std::ops::Bound;

use bytes::Bytes;
use hyper::Uri;
use starling_core::index::{CursorCodec, IndexName, InvalidQuery, Scalar, Source, TermRange};
use starling_core::name::{BucketName, MAX_KEY_BYTES};

use crate::http::error::HttpError;
use crate::http::target::{decode, split_bucket_type};

pub struct IndexPath {
    /// In lower case, like the name of a header.
    field: String,
    start: Bytes,
    end: Option<Bytes>,
}

pub enum Selection {
    Terms(Box<TermRange>),
    /// `$key` and `$bucket` need no index.
    Keys(KeyRange),
    /// The start is above the end.
    Nothing,
}

/// The arguments of a key listing, and where to stop it.
#[derive(Default)]
pub struct KeyRange {
    pub prefix: Bytes,
    pub after: Option<Bytes>,
    /// Inclusive.
    pub last: Option<Bytes>,
}

impl IndexPath {
    pub fn of(uri: &Uri) -> Result<IndexPath, HttpError> {
        let mut segments = split_bucket_type(uri.path())?.1.split('/').skip(4);
        let field = text_of(&decode(segments.next().unwrap_or_default())?)?.to_ascii_lowercase();
        // Riak's clients store a term with its spaces, but query it with `+`. A key is decoded as in the path of an object.
        let plus = if field == "$key" { "+" } else { " " };
        let mut bounds =
            segments.map(|text| decode(&text.replace('+', plus)).map(|bytes| Bytes::from(bytes.into_owned())));
        Ok(IndexPath { field, start: bounds.next().transpose()?.unwrap_or_default(), end: bounds.next().transpose()? })
    }

    pub fn is_range(&self) -> bool {
        self.end.is_some() && self.field != "$bucket"
    }

    pub fn has_integers(&self) -> bool {
        self.field.ends_with("_int")
    }

    /// Checks the whole query, so that an invalid request creates no index.
    pub fn selection(&self, bucket: &BucketName, continuation: Option<&Bytes>) -> Result<Selection, HttpError> {
        let (start, end) = (&self.start, self.end.as_ref().unwrap_or(&self.start));
        let keys = match self.field.as_str() {
            "$bucket" => KeyRange::default(),
            "$key" if start > end => return Ok(Selection::Nothing),
            "$key" => KeyRange::between(start, end)?,
            _ => return self.terms(bucket, self.scalar(start)?, self.scalar(end)?, continuation),
        };
        // The continuation of a term query is also a valid key, so the listing would silently skip all lower keys.
        let is_of_terms = continuation.is_some_and(|cursor| codec_of(bucket).decode(cursor).is_ok());
        if is_of_terms || continuation.is_some_and(|key| key.len() > MAX_KEY_BYTES || !key.starts_with(&keys.prefix)) {
            return Err(HttpError::invalid(InvalidQuery::ForeignCursor));
        }
        Ok(Selection::Keys(keys))
    }

    fn scalar(&self, bound: &[u8]) -> Result<Scalar, HttpError> {
        if self.field.ends_with("_bin") {
            text_of(bound).map(Scalar::from)
        } else if self.has_integers() {
            let integer = text_of(bound)?.parse::<i128>();
            integer
                .map(Scalar::from)
                .map_err(|_| HttpError::invalid("a field that ends in _int takes integers of 128 bits"))
        } else {
            Err(HttpError::invalid(
                "the field ends in _bin or _int, or is $key or $bucket: query other indexes at /v1/query",
            ))
        }
    }

    fn terms(
        &self,
        bucket: &BucketName,
        start: Scalar,
        end: Scalar,
        continuation: Option<&Bytes>,
    ) -> Result<Selection, HttpError> {
        let codec = codec_of(bucket);
        let after = continuation.map(|cursor| codec.decode(cursor)).transpose().map_err(HttpError::invalid)?;
        let equal = vec![Scalar::from(self.field.as_str())];
        let range = TermRange { equal, from: Some(start), to: Bound::Included(end), after, ..TermRange::default() };
        match range.span(&Source::Riak) {
            Ok(_) => Ok(Selection::Terms(Box::new(range))),
            Err(InvalidQuery::SwappedBounds) => Ok(Selection::Nothing),
            Err(invalid) => Err(HttpError::invalid(invalid)),
        }
    }
}

impl KeyRange {
    fn between(first: &Bytes, last: &Bytes) -> Result<KeyRange, HttpError> {
        if first.len().max(last.len()) > MAX_KEY_BYTES {
            return Err(HttpError::invalid(format!("a bound of $key has 1 to {MAX_KEY_BYTES} bytes")));
        }
        let shared = first.iter().zip(last.iter()).take_while(|(one, other)| one == other).count();
        let after = key_before(first).filter(|_| shared < first.len());
        Ok(KeyRange { prefix: first.slice(..shared), after, last: Some(last.clone()) })
    }
}

fn codec_of(bucket: &BucketName) -> CursorCodec {
    CursorCodec::new(bucket, &IndexName::riak(), &Source::Riak)
}

/// The highest possible key below this key. A listing takes only an exclusive lower bound.
fn key_before(key: &[u8]) -> Option<Bytes> {
    let mut before = key.to_vec();
    if let Some(lower) = before.pop()?.checked_sub(1) {
        before.push(lower);
        before.resize(MAX_KEY_BYTES, u8::MAX);
    }
    if before.is_empty() { None } else { Some(before.into()) }
}

fn text_of(bytes: &[u8]) -> Result<&str, HttpError> {
    str::from_utf8(bytes).map_err(|_| HttpError::invalid("the field or the term is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_of_keys_refuses_the_continuation_of_a_term_query() {
        let bucket: BucketName = "b".parse().unwrap();
        for uri in ["/buckets/b/index/$bucket/b", "/buckets/b/index/$key/a/z"] {
            let path = IndexPath::of(&Uri::from_static(uri)).unwrap();
            assert!(path.selection(&bucket, Some(&codec_of(&bucket).encode(b"entry"))).is_err(), "{uri}");
            assert!(matches!(path.selection(&bucket, Some(&Bytes::from("entry"))), Ok(Selection::Keys(_))), "{uri}");
        }
    }
}
