//! Headers that stand for parts of an object or of a request: metadata, contexts, traces.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::{ACCEPT, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue, LINK};
use hyper::{HeaderMap, StatusCode};
use starling_admin::transaction_json::fields::{check_field, decode_context};
use starling_core::metadata::{self, INDEX_PREFIX, InvalidMetadata, Metadata, USER_PREFIX};
use starling_proto::trace::Trace;

use crate::http::error::HttpError;

pub const VCLOCK: HeaderName = HeaderName::from_static("x-riak-vclock");
pub const IF_NOT_MODIFIED: HeaderName = HeaderName::from_static("x-riak-if-not-modified");
pub const DELETED: HeaderName = HeaderName::from_static("x-riak-deleted");
pub const TTL_IGNORED: HeaderName = HeaderName::from_static("x-starling-ttl-ignored");
pub const EXPIRES_AT: HeaderName = HeaderName::from_static("x-starling-expires-at");
pub const SIBLINGS: HeaderName = HeaderName::from_static("x-starling-siblings");
pub const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
/// W3C Trace Context requires support for at least this length. A longer `tracestate` is dropped.
const MAX_TRACESTATE_BYTES: usize = 512;

/// User metadata and index entries travel in headers that consist of this prefix and the field's name.
const RIAK_PREFIX: &str = "x-riak-";
/// Native clients can store fields with any name, such as `set-cookie`. The prefix keeps those fields from acting as headers.
const OTHER_PREFIX: &str = "x-starling-field-";

/// The value of a header that may be given once.
pub fn single<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Option<&'a str>, HttpError> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => utf8(name, value).map(Some),
        (Some(_), Some(_)) => Err(HttpError::invalid(format!("the header {name} is given twice: leave one out"))),
    }
}

pub fn utf8<'a>(name: &HeaderName, value: &'a HeaderValue) -> Result<&'a str, HttpError> {
    std::str::from_utf8(value.as_bytes())
        .map_err(|_| HttpError::invalid(format!("the header {name} is not UTF-8: send it in UTF-8")))
}

/// Whether the client names this media type. Wildcards do not count.
pub fn accepts(headers: &HeaderMap, media_type: &str) -> bool {
    let ranges =
        headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(','));
    let is_refusal = |parameter: &str| parameter.strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0_f32));
    ranges.map(|range| range.split(';').map(str::trim)).any(|mut parts| {
        parts.next().is_some_and(|name| name.eq_ignore_ascii_case(media_type)) && !parts.any(is_refusal)
    })
}

/// The context in a header.
pub fn context(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Bytes>, HttpError> {
    let invalid =
        |_| HttpError::invalid(format!("the header {name} is not base64: copy it from the X-Riak-Vclock of a read"));
    decode_context(single(headers, name)?.unwrap_or_default()).map_err(invalid)
}

pub fn context_value(context: &[u8]) -> HeaderValue {
    value_of(STANDARD.encode(context))
}

/// Converts text to a header value. The text must not contain control characters.
pub fn value_of(text: String) -> HeaderValue {
    HeaderValue::try_from(text).expect("it has no control characters")
}

/// An invalid `traceparent` begins a new trace, as W3C Trace Context demands.
pub fn trace(headers: &HeaderMap) -> Trace {
    headers.get(TRACEPARENT).and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or_else(Trace::random)
}

/// The `tracestate` header, or `None` if it is missing or invalid. Repeated headers are joined into one list.
pub fn trace_state(headers: &HeaderMap) -> Option<String> {
    let lists: Vec<&str> =
        headers.get_all(TRACESTATE).iter().map(|value| value.to_str().ok()).collect::<Option<_>>()?;
    let members = lists.iter().flat_map(|list| list.split(',')).map(str::trim).filter(|member| !member.is_empty());
    let members: Vec<&str> = members.map(|member| member.contains('=').then_some(member)).collect::<Option<_>>()?;
    Some(members.join(",")).filter(|state| (1..=MAX_TRACESTATE_BYTES).contains(&state.len()))
}

/// Collects the metadata that a write stores with its value.
pub fn metadata(headers: &HeaderMap) -> Result<Metadata, HttpError> {
    let mut fields: BTreeMap<&str, String> = BTreeMap::new();
    for (header, value) in headers {
        if let Some(name) = header.as_str().strip_prefix(OTHER_PREFIX).filter(|name| has_own_header(name)) {
            let prefix = if is_riak_field(name) { RIAK_PREFIX } else { "" };
            return Err(HttpError::invalid(format!("send the header {header} as {prefix}{name}")));
        }
        let Some(name) = field_name(header) else { continue };
        let (field, value) = (fields.entry(name).or_default(), utf8(header, value)?);
        field.extend([if field.is_empty() { "" } else { ", " }, value]);
    }
    if let Some(links) = fields.get_mut(metadata::LINK) {
        *links = without_link_to_bucket(links);
    }
    fields.retain(|name, value| !value.is_empty() || name.starts_with(USER_PREFIX) || !has_own_header(name));
    fields.iter().try_for_each(|(name, value)| check_field(name, value).map_err(HttpError::invalid))?;
    Metadata::new(fields).map_err(|error| match error {
        InvalidMetadata::TooLong(_) | InvalidMetadata::TooManyFields(_) => {
            HttpError::refused(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, error)
        }
        InvalidMetadata::Name | InvalidMetadata::Value => HttpError::invalid(error),
    })
}

/// The headers for the metadata of a value, without its content type and its links.
pub fn of_metadata(metadata: &Metadata) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
    metadata.fields().filter_map(|(name, value)| {
        let header = match name {
            metadata::CONTENT_ENCODING => CONTENT_ENCODING,
            _ if is_riak_field(name) => HeaderName::try_from([RIAK_PREFIX, name].concat()).ok()?,
            metadata::CONTENT_TYPE | metadata::LINK => return None,
            _ => HeaderName::try_from([OTHER_PREFIX, name].concat()).ok()?,
        };
        Some((header, HeaderValue::from_bytes(value.as_bytes()).ok()?))
    })
}

fn field_name(header: &HeaderName) -> Option<&str> {
    if [CONTENT_TYPE, CONTENT_ENCODING, LINK].contains(header) {
        return Some(header.as_str());
    }
    let of_riak = header.as_str().strip_prefix(RIAK_PREFIX).filter(|name| is_riak_field(name));
    of_riak.or_else(|| header.as_str().strip_prefix(OTHER_PREFIX))
}

fn has_own_header(name: &str) -> bool {
    matches!(name, metadata::CONTENT_TYPE | metadata::CONTENT_ENCODING | metadata::LINK) || is_riak_field(name)
}

fn is_riak_field(name: &str) -> bool {
    name.starts_with(USER_PREFIX) || name.starts_with(INDEX_PREFIX)
}

/// Removes the link to the bucket. Every read adds that link, and clients send back the links that they have read, so
/// it must not be stored.
fn without_link_to_bucket(links: &str) -> String {
    let is_of_node = |link: &str| link.starts_with("</buckets/") || link.starts_with("</types/");
    let is_added = |link: &str| is_of_node(link) && link.ends_with("rel=\"up\"") && !link.contains("/keys/");
    let others: Vec<&str> = links.split(',').filter(|link| !is_added(link.trim())).collect();
    others.join(",").trim().to_owned()
}
