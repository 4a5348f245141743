//! What a URL names: a bucket or a key in its path, and parameters in its query.
//!
//! Each part is percent-decoded exactly once, to bytes. Nothing is normalised, so `.` and `..` are keys like any other.

use std::borrow::Cow;
use std::sync::LazyLock;

use bytes::Bytes;
use hyper::{StatusCode, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use starling_core::name::{BucketName, BucketType, InvalidName, ObjectKey};

use crate::http::error::HttpError;

/// The characters that are percent-encoded: all except the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The query parameters of a request. A handler takes out those that it knows, and `finish` refuses the rest.
pub struct Query<'a>(Vec<(&'a str, &'a str)>);

/// The bucket type that a path names, and the path without `/types/TYPE`.
///
/// # Errors
/// 404 for an unknown type.
pub fn split_bucket_type(path: &str) -> Result<(BucketType, &str), HttpError> {
    let Some(typed) = path.strip_prefix("/types/") else { return Ok((BucketType::Default, path)) };
    let (name, rest) = typed.split_at(typed.find('/').unwrap_or(typed.len()));
    let name = decode(name)?;
    if let Ok(bucket_type) = String::from_utf8_lossy(&name).parse() {
        return Ok((bucket_type, rest));
    }
    let message = format!("Unknown bucket type: {}", String::from_utf8_lossy(&name).escape_debug());
    Err(HttpError::refused(StatusCode::NOT_FOUND, message))
}

/// Rewrites a URL of Riak's Erlang client to the usual form. That client ends each path with `/`, and writes a space in a key
/// as `+` and a plus as `%2B`. None for any other URL.
pub fn without_trailing_slash(uri: &Uri) -> Option<Uri> {
    let is_riaks = |path: &&str| !path.is_empty() && !path.ends_with('/') && !path.starts_with("/v1/");
    let path = uri.path().strip_suffix('/').filter(is_riaks)?;
    let key_position = if path.starts_with("/types/") { 6 } else { 4 };
    let unplussed = |(position, segment): (usize, &str)| {
        if position == key_position { segment.replace('+', "%20") } else { segment.to_owned() }
    };
    let path = path.split('/').enumerate().map(unplussed).collect::<Vec<_>>().join("/");
    uri.query().map_or(path.clone(), |query| format!("{path}?{query}")).parse().ok()
}

/// The bucket in the path, or in the parameter `bucket` if the route has no bucket in its path. Permissions are checked
/// for this bucket, so handlers must get their bucket from this function too.
pub fn bucket_of(uri: &Uri) -> Result<BucketName, HttpError> {
    if is_named_by_query(uri) {
        return Query::of(uri).bucket();
    }
    let (bucket_type, path) = match uri.path().strip_prefix("/v1") {
        Some(path) => (Query::of(uri).bucket_type()?, path),
        None => split_bucket_type(uri.path())?,
    };
    Ok(bucket_named(&decode(path.split('/').nth(2).unwrap_or_default())?)?.with_type(bucket_type))
}

/// The key in the path, or under `/v1/` in the parameters `bucket` and `key`. Browsers and `fetch` remove `.` and `..`
/// from a path, even if they are encoded, so such keys need the parameter form.
pub fn key_of(uri: &Uri, query: &mut Query<'_>) -> Result<ObjectKey, HttpError> {
    let (bucket, key) = if is_named_by_query(uri) {
        (query.bucket()?, query.required("key")?)
    } else {
        (bucket_of(uri)?, decode(split_bucket_type(uri.path())?.1.split('/').nth(4).unwrap_or_default())?)
    };
    ObjectKey::new(bucket, Bytes::from(key.into_owned())).map_err(HttpError::invalid)
}

/// A segment of the path. The first one has the position 0.
pub fn segment(uri: &Uri, position: usize) -> Result<Cow<'_, [u8]>, HttpError> {
    decode(uri.path().split('/').nth(position + 1).unwrap_or_default())
}

/// The path of a bucket: `/buckets/NAME`, or `/types/TYPE/buckets/NAME`.
pub fn path_of(bucket: &BucketName) -> String {
    let path = format!("/buckets/{}", percent_encode(bucket.as_str().as_bytes(), ENCODED));
    match bucket.explicit_type() {
        Some(bucket_type) => format!("/types/{bucket_type}{path}"),
        None => path,
    }
}

impl<'a> Query<'a> {
    pub fn of(uri: &'a Uri) -> Query<'a> {
        let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        Query(pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect())
    }

    /// Takes a parameter and decodes it. As in HTML forms, `+` is a space.
    pub fn bytes(&mut self, name: &str) -> Result<Option<Cow<'a, [u8]>>, HttpError> {
        let mut values = self.0.extract_if(.., |(other, _)| *other == name);
        match (values.next(), values.next()) {
            (None, _) => Ok(None),
            (Some((_, value)), None) if value.contains('+') => {
                Ok(Some(decode(&value.replace('+', " "))?.into_owned().into()))
            }
            (Some((_, value)), None) => decode(value).map(Some),
            (Some(_), Some(_)) => {
                Err(HttpError::invalid(format!("the parameter {name} is given twice: leave one out")))
            }
        }
    }

    /// `expected` completes the sentence "the parameter is …".
    pub fn parsed<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, HttpError> {
        let Some(value) = self.bytes(name)? else { return Ok(None) };
        let parsed = std::str::from_utf8(&value).ok().and_then(parse);
        parsed.map(Some).ok_or_else(|| HttpError::invalid(format!("the parameter {name} is {expected}")))
    }

    /// Takes a boolean parameter. Riak's value `default` counts as not given.
    pub fn switch(&mut self, name: &str) -> Result<Option<bool>, HttpError> {
        // Ignore case, because Python clients send `True`.
        let parse =
            |text: &str| if text == "default" { Some(None) } else { text.to_ascii_lowercase().parse().ok().map(Some) };
        self.parsed(name, "true or false", parse).map(Option::flatten)
    }

    /// Takes the parameters `bucket` and `type`.
    pub fn bucket(&mut self) -> Result<BucketName, HttpError> {
        Ok(bucket_named(&self.required("bucket")?)?.with_type(self.bucket_type()?))
    }

    fn bucket_type(&mut self) -> Result<BucketType, HttpError> {
        static CHOICES: LazyLock<String> = LazyLock::new(|| BucketType::choices(|_| true));
        self.parsed("type", &CHOICES, |text| text.parse().ok()).map(Option::unwrap_or_default)
    }

    pub fn required(&mut self, name: &str) -> Result<Cow<'a, [u8]>, HttpError> {
        self.bytes(name)?
            .ok_or_else(|| HttpError::invalid(format!("the parameter {name} is missing: add it to the URL")))
    }

    /// Refuses all other parameters, before any is taken.
    pub fn allow_only(&self, known: &[&str]) -> Result<(), HttpError> {
        Query(self.0.iter().copied().filter(|(name, _)| !known.contains(name)).collect()).finish(&known.join(", "))
    }

    /// Refuses any parameter that is left. If a misspelt parameter were ignored, the request would not do what the
    /// client meant.
    pub fn finish(self, known: &str) -> Result<(), HttpError> {
        let Some((name, _)) = self.0.first() else { return Ok(()) };
        Err(HttpError::invalid(format!("there is no parameter {name}: this resource takes {known}")))
    }
}

fn is_named_by_query(uri: &Uri) -> bool {
    uri.path().strip_prefix("/v1/").is_some_and(|rest| !rest.starts_with("buckets/"))
}

fn bucket_named(name: &[u8]) -> Result<BucketName, HttpError> {
    std::str::from_utf8(name).map_err(|_| InvalidName::Bucket).and_then(str::parse).map_err(HttpError::invalid)
}

/// A lone `%` is refused. Otherwise `%zz` and `%25zz` would be the same key.
pub fn decode(text: &str) -> Result<Cow<'_, [u8]>, HttpError> {
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    if !text.split('%').skip(1).all(is_escape) {
        return Err(HttpError::invalid("a % in a URL is followed by two hexadecimal digits: write % itself as %25"));
    }
    Ok(percent_decode_str(text).into())
}
