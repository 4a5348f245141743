//! Turns an object into a response: a single value, a list of siblings, or a 404.

use std::time::{Duration, SystemTime};

use axum::body::Body;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hyper::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderName, HeaderValue, LAST_MODIFIED, LINK,
    VARY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{HeaderMap, StatusCode};
use starling_admin::units::moment;
use starling_core::expiry::ExpiryTime;
use starling_core::kind::ValueKind;
use starling_core::metadata::{self, DEFAULT_CONTENT_TYPE};
use starling_core::name::ObjectKey;
use starling_core::object::{Object, Sibling};
use starling_core::report::ReplicaReport;
use starling_core::strict::Version;
use starling_core::wall::WallTime;
use starling_proto::data::PutRequest;
use xxhash_rust::xxh3::Xxh3Default;

use crate::http::Answer;
use crate::http::body::BodyBudget;
use crate::http::conditions::{Validators, tag_of_version};
use crate::http::error::HttpError;
use crate::http::headers::{self, DELETED, EXPIRES_AT, VCLOCK, context_value, value_of};
use crate::http::target::path_of;
use crate::services::coordinator::get::Found;
use crate::services::coordinator::response::has_context;

/// The end of the year 9999, which is the latest date that HTTP can express.
const LAST_SECOND: u64 = 253_402_300_799;
const TRUE: HeaderValue = HeaderValue::from_static("true");

/// The result of a read, at the time of its answer.
pub struct Snapshot {
    key: ObjectKey,
    found: Found,
    time: ExpiryTime,
    kind: ValueKind,
    /// The one value of a counter, a set, a map or a strict key.
    combined: Option<Sibling>,
}

/// How a client wants to see siblings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SiblingsAs {
    Tags,
    Multipart,
}

impl SiblingsAs {
    pub fn accepted_by(headers: &HeaderMap) -> SiblingsAs {
        if headers::accepts(headers, "multipart/mixed") { SiblingsAs::Multipart } else { SiblingsAs::Tags }
    }
}

impl Snapshot {
    pub fn new(key: &ObjectKey, found: Found, time: ExpiryTime) -> Snapshot {
        let kind = ValueKind::of(found.ring.read(), key);
        let combined = kind.combined(&found.answer.object, time.now);
        Snapshot { key: key.clone(), found, time, kind, combined }
    }

    pub fn object(&self) -> &Object {
        &self.found.answer.object
    }

    pub fn into_replicas(self) -> Vec<ReplicaReport> {
        self.found.answer.replicas
    }

    /// The values that a reader sees.
    pub fn values(&self) -> Vec<&Sibling> {
        match &self.combined {
            Some(combined) => vec![combined],
            None => self.object().present(self.kind, self.time.now),
        }
    }

    /// The entity tag and the modification time of the values. `None` if there are no values.
    pub fn validators(&self, values: &[&Sibling]) -> Option<Validators> {
        if self.key.bucket().properties().has_versions() {
            let value = values.first()?;
            return Some(Validators { tag: self.vtag_of(value), modified: date_of(value.stamp.wall()) });
        }
        if self.combined.is_none() || values.is_empty() {
            return validators(values);
        }
        // A combined value can change and keep its dot: a removal changes only other siblings, and an expiry hides some.
        let mut siblings = self.object().present(self.kind, self.time.now);
        siblings.extend(self.object().siblings());
        validators(&siblings)
    }

    /// The tag of one of the [`values`](Snapshot::values). The dot of a strict value shows its version.
    pub fn vtag_of(&self, value: &Sibling) -> String {
        if self.key.bucket().properties().has_versions() {
            tag_of_version(Version(value.dot.counter))
        } else {
            tag_of(&[value])
        }
    }

    /// Whether the key shows an earlier attempt of this write (R7).
    pub fn has_attempt_of(&self, put: &PutRequest) -> bool {
        put.identity().is_repeated_in(self.object(), self.kind)
    }

    /// Whether the key has no value, even allowing for clock skew that might make a value look expired.
    pub fn is_certainly_absent(&self) -> bool {
        self.values().is_empty() && !self.object().siblings().iter().any(|sibling| self.time.doubts(sibling))
    }

    /// The context that covers the values that a reader sees. `None` if the key was never written, unless it is strict.
    pub fn context(&self) -> Option<Bytes> {
        has_context(&self.key, self.object())
            .then(|| self.found.context(&self.key, self.kind.context(self.object(), &self.time)))
    }

    /// The context for a delete. It also covers values that may only look expired because of clock skew.
    pub fn whole_context(&self) -> Bytes {
        self.found.context(&self.key, self.kind.context(self.object(), &ExpiryTime::agreed(self.time.now)))
    }

    /// The 404 of a key without a value.
    pub fn not_found(&self) -> HttpError {
        let Some(context) = self.context() else { return HttpError::not_found() };
        let error = HttpError::not_found();
        let error = if self.object().is_unwritten() { error } else { error.with_header(DELETED, TRUE) };
        error.with_header(VCLOCK, context_value(&context))
    }

    /// Responds with 200 for a single value, and with 300 for several.
    pub fn respond(&self, values: &[&Sibling], siblings_as: SiblingsAs, budget: &BodyBudget) -> Answer {
        let mut response = self.without_body(values, StatusCode::OK);
        let body = match values {
            [value] => {
                response.headers_mut().extend(self.headers_of(value));
                value.value.bytes().cloned().unwrap_or_default()
            }
            _ => {
                let (content_type, body) = match siblings_as {
                    SiblingsAs::Tags => (HeaderValue::from_static("text/plain"), tags(values)),
                    SiblingsAs::Multipart => self.multipart(values),
                };
                *response.status_mut() = StatusCode::MULTIPLE_CHOICES;
                response.headers_mut().insert(CONTENT_TYPE, content_type);
                body
            }
        };
        add_sandbox(response.headers_mut());
        *response.body_mut() = budget.send(body)?.into();
        Ok(response)
    }

    /// The headers that 200, 300 and 304 have in common.
    pub fn without_body(&self, values: &[&Sibling], status: StatusCode) -> Response {
        let mut headers = HeaderMap::with_capacity(12);
        headers.extend(self.context().map(|context| (VCLOCK, context_value(&context))));
        if let Some(Validators { tag, modified }) = self.validators(values) {
            headers.insert(ETAG, value_of(["\"", &tag, "\""].concat()));
            headers.insert(LAST_MODIFIED, value_of(httpdate::fmt_http_date(modified)));
        }
        if values.len() > 1 {
            headers.insert(VARY, ACCEPT.into());
        }
        // Without `no-cache`, a browser would guess from `Last-Modified` how long it may cache the value.
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        let mut response = Response::new(Body::empty());
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        response
    }

    fn headers_of<'a>(&self, sibling: &'a Sibling) -> impl Iterator<Item = (HeaderName, HeaderValue)> + use<'a> {
        let metadata = sibling.value.metadata();
        let content_type = match metadata {
            Some(metadata) => value_of(metadata.content_type().to_owned()),
            None if self.key.bucket().properties().holds_items() => HeaderValue::from_static(super::JSON),
            None => HeaderValue::from_static(DEFAULT_CONTENT_TYPE),
        };
        let stored = metadata.and_then(|metadata| metadata.get(metadata::LINK));
        let (bucket, comma) = (path_of(self.key.bucket()), if stored.is_some() { ", " } else { "" });
        let links = ["<", &bucket, ">; rel=\"up\"", comma, stored.unwrap_or_default()].concat();
        let expiry = sibling.value.until().map(|until| (EXPIRES_AT, value_of(moment(until))));
        let deleted = sibling.is_tombstone().then_some((DELETED, TRUE));
        let fixed = [(CONTENT_TYPE, content_type), (LINK, value_of(links))];
        fixed.into_iter().chain(expiry).chain(deleted).chain(metadata.into_iter().flat_map(headers::of_metadata))
    }

    /// A multipart body with the values, and with the tombstones that are concurrent with them.
    fn multipart(&self, values: &[&Sibling]) -> (HeaderValue, Bytes) {
        // The boundary is random, so that no value contains it.
        let boundary = format!("{:032x}", rand::random::<u128>());
        let tombstones = self.object().siblings().iter().filter(|sibling| sibling.is_tombstone());
        let mut body = Vec::new();
        for sibling in values.iter().copied().chain(tombstones) {
            let modified = httpdate::fmt_http_date(date_of(sibling.stamp.wall()));
            body.extend(format!("\r\n--{boundary}\r\n").as_bytes());
            let validators = [(ETAG, value_of(tag_of(&[sibling]))), (LAST_MODIFIED, value_of(modified))];
            for (name, value) in self.headers_of(sibling).chain(validators) {
                body.extend([title_case(&name).as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
            }
            body.extend(b"\r\n");
            body.extend(sibling.value.bytes().map_or(&[][..], |bytes| bytes));
        }
        body.extend(format!("\r\n--{boundary}--\r\n").as_bytes());
        (value_of(format!("multipart/mixed; boundary={boundary}")), body.into())
    }
}

/// A stored page or script must not run with the privileges of this origin.
pub fn add_sandbox(headers: &mut HeaderMap) {
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

fn validators(values: &[&Sibling]) -> Option<Validators> {
    let newest = values.iter().map(|sibling| sibling.stamp.wall()).max()?;
    Some(Validators { tag: tag_of(values), modified: date_of(newest) })
}

/// The entity tag of a set of values. For a single value, this is also its Riak vtag.
fn tag_of(values: &[&Sibling]) -> String {
    let mut hash = Xxh3Default::new();
    for Sibling { dot, .. } in values {
        for number in [dot.history.directory.0, dot.history.birth.0, dot.counter] {
            hash.update(&number.to_le_bytes());
        }
    }
    URL_SAFE_NO_PAD.encode(hash.digest128().to_le_bytes())
}

fn tags(values: &[&Sibling]) -> Bytes {
    let lines = values.iter().map(|sibling| tag_of(&[sibling]) + "\n");
    ["Siblings:\n".to_owned()].into_iter().chain(lines).collect::<String>().into()
}

/// Rounded down to seconds.
fn date_of(time: WallTime) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs((time.0 / 1000).min(LAST_SECOND))
}

/// Capitalises a header name, as in `X-Riak-Deleted`. Some Riak clients expect this form in multipart responses.
fn title_case(name: &HeaderName) -> String {
    let mut is_first = true;
    let letter = |letter: char| {
        if std::mem::replace(&mut is_first, letter == '-') { letter.to_ascii_uppercase() } else { letter }
    };
    name.as_str().chars().map(letter).collect()
}
