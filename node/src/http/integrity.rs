//! The header `X-Starling-Check`, by which a client and a node notice that a proxy has changed a message.
//!
//! If a proxy drops the condition of a write, or the metadata of an answer, the message still looks valid. So the
//! sender lists the headers and parameters that matter, with a checksum of their values: `ID CRC NAME NAME …`. The
//! answer repeats the id of the request, which exposes a cached or misdelivered answer. This detects accidents, not
//! attackers.

use std::borrow::Cow;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use crc32fast::Hasher;
use http_body::Body as _;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue, LAST_MODIFIED};
use hyper::{HeaderMap, Request, Uri};

use crate::http::error::HttpError;
use crate::http::headers::{single, value_of};
use crate::http::target::Query;

pub const CHECK: HeaderName = HeaderName::from_static("x-starling-check");
const BODY_CRC: HeaderName = HeaderName::from_static("x-starling-body-crc32");
const MAX_ID_BYTES: usize = 64;
/// Maximum number of names in a check. That is enough, because a request has at most 100 headers and only a few
/// parameters.
const MAX_NAMES: usize = 128;

/// What the response tells the client about the integrity check.
pub enum Receipt {
    /// The id of the request, and a checksum of the answer.
    Checksum(String),
    /// The request had no check header. If the client did send one, it learns that a proxy drops headers.
    NoCheckArrived,
    Nothing,
}

/// The parts of the header.
struct Check<'a> {
    id: &'a str,
    crc: u32,
    /// The names of the covered headers and parameters. Parameters begin with `?`.
    names: Vec<&'a str>,
}

/// The receipt for a request, and whether the request has arrived as it was sent.
pub fn verify<B>(request: &Request<B>) -> (Receipt, Result<(), HttpError>) {
    match Check::of(request.headers()) {
        Ok(Some(check)) => (Receipt::Checksum(check.id.to_owned()), check.verify(request.uri(), request.headers())),
        Ok(None) if request.uri().path().starts_with("/v1/") => (Receipt::NoCheckArrived, Ok(())),
        Ok(None) => (Receipt::Nothing, Ok(())),
        Err(malformed) => (Receipt::Nothing, Err(malformed)),
    }
}

impl Receipt {
    pub async fn add_to(self, mut response: Response) -> Response {
        let value = match self {
            Receipt::Checksum(id) => {
                response = Box::pin(with_body_crc(response)).await;
                check_of_answer(&id, response.headers())
            }
            Receipt::NoCheckArrived => HeaderValue::from_static("none"),
            Receipt::Nothing => return response,
        };
        response.headers_mut().insert(CHECK, value);
        response
    }
}

impl<'a> Check<'a> {
    fn of(headers: &'a HeaderMap) -> Result<Option<Check<'a>>, HttpError> {
        let malformed = || {
            HttpError::invalid(format!(
                "X-Starling-Check has an id of up to {MAX_ID_BYTES} letters, digits, `-` and `_`, a CRC-32 in hexadecimal, \
                 and up to {MAX_NAMES} names, separated by spaces"
            ))
        };
        single(headers, &CHECK)?.map(|text| Check::parse(text).ok_or_else(malformed)).transpose()
    }

    fn parse(text: &'a str) -> Option<Check<'a>> {
        let mut words = text.split_ascii_whitespace();
        let (id, crc) = (words.next()?, u32::from_str_radix(words.next()?, 16).ok()?);
        let is_id =
            id.len() <= MAX_ID_BYTES && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        let names: Vec<&str> = words.collect();
        (is_id && names.len() <= MAX_NAMES).then_some(Check { id, crc, names })
    }

    fn verify(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), HttpError> {
        let changed = |what: String| {
            HttpError::invalid(format!(
                "{what}\nNothing was done: let your proxy pass headers and parameters unchanged."
            ))
        };
        let (mut query, mut crc) = (Query::of(uri), Hasher::new());
        for name in &self.names {
            let (kind, value) = match name.strip_prefix('?') {
                Some(parameter) => ("parameter", query.bytes(parameter)?),
                None => ("header", headers.get(*name).map(|value| covered_part(name, value))),
            };
            let missing =
                || changed(format!("the {kind} {} was sent, and has not arrived", name.trim_start_matches('?')));
            add_line(&mut crc, &value.ok_or_else(missing)?);
        }
        if crc.finalize() == self.crc {
            return Ok(());
        }
        Err(changed(format!("one of these was changed on the way: {}", self.names.join(" "))))
    }
}

/// Adds a checksum of the body, unless the body is streamed. All other bodies are already in memory.
async fn with_body_crc(response: Response) -> Response {
    if response.body().size_hint().exact().is_none() {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let Ok(bytes) = axum::body::to_bytes(body, usize::MAX).await else { return HttpError::internal().into_response() };
    head.headers.insert(BODY_CRC, value_of(format!("{:08x}", crc32fast::hash(&bytes))));
    Response::from_parts(head, Body::from(bytes))
}

/// The check header of a response. It does not cover the ETag, which compressing proxies change.
fn check_of_answer(id: &str, headers: &HeaderMap) -> HeaderValue {
    let is_covered = |name: &HeaderName| {
        [CONTENT_TYPE, CONTENT_ENCODING, LAST_MODIFIED].contains(name)
            || ["x-riak-", "x-starling-"].iter().any(|prefix| name.as_str().starts_with(prefix))
    };
    let (mut crc, mut names) = (Hasher::new(), String::new());
    for (name, value) in headers.iter().filter(|(name, _)| is_covered(name)) {
        add_line(&mut crc, &covered_part(name.as_str(), value));
        names.extend([" ", name.as_str()]);
    }
    value_of(format!("{id} {:08x}{names}", crc.finalize()))
}

/// The part of a header value that the checksum covers. It excludes surrounding spaces, which HTTP ignores, and the
/// parameters of a content type, because proxies add a charset.
fn covered_part<'a>(name: &str, value: &'a HeaderValue) -> Cow<'a, [u8]> {
    if name != CONTENT_TYPE {
        return value.as_bytes().trim_ascii().into();
    }
    let essence = value.as_bytes().split(|byte| *byte == b';').next().unwrap_or_default();
    essence.trim_ascii().to_ascii_lowercase().into()
}

fn add_line(crc: &mut Hasher, value: &[u8]) {
    crc.update(value);
    crc.update(b"\n");
}
