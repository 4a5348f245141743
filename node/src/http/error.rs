//! Failed requests.

use std::fmt::Display;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use hyper::StatusCode;
use hyper::header::{CONNECTION, HeaderName, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS};
use serde::Serialize;
use starling_core::coordinate::WriteRefused;
use starling_core::quorum::{Quorum, Tally};
use starling_core::report::ReplicaReport;
use starling_proto::data::{CONCURRENT_WRITE, Effect, RequestError, TOO_FEW_PRIMARIES, UPGRADE_NEEDED};
use starling_proto::feed::{CURSOR_EXPIRED, FEED_OFF};
use starling_proto::index::{INDEX_BUILDING, INDEX_EXISTS, NO_SUCH_INDEX};
use starling_proto::login::{Denied, DeniedKind};
use starling_proto::region::{BUCKET_FILLING, BUCKET_NOT_LINKED, REGIONS_NOT_MET};
use starling_proto::strict::{
    LOCK_HELD, LOCK_LOST, NOT_A_NUMBER, OUT_OF_BOUNDS, PARTITION_CLOSED, REQUEST_FORGOTTEN, REQUEST_MISDATED,
};
use starling_proto::table::NO_SUCH_TABLE;
use starling_proto::transaction::KEY_BUSY;

use crate::http::headers::IDEMPOTENCY_KEY;
use crate::http::transport::Channel;
use crate::http::{json, text};
use crate::node::Node;
use crate::support::telemetry::labels::Outcome;
use crate::support::telemetry::slow_requests::describe_legs;

/// The header with the machine-readable kind of an error: an [`Outcome`], `denied`, or a specific kind such as `feed_off`.
pub const ERROR_KIND: HeaderName = HeaderName::from_static("x-starling-error");
/// The authentication schemes that a 401 offers. A browser prompts its user for the first scheme.
const CHALLENGES: [&str; 2] = [r#"Basic realm="Starling", charset="UTF-8""#, r#"Bearer realm="Starling""#];
/// The kinds of [`RequestError::Other`] that clients see in `X-Starling-Error`, with their statuses.
const NAMED_KINDS: [(&str, StatusCode); 19] = [
    (CURSOR_EXPIRED, StatusCode::GONE),
    (FEED_OFF, StatusCode::CONFLICT),
    (UPGRADE_NEEDED, StatusCode::CONFLICT),
    (OUT_OF_BOUNDS, StatusCode::CONFLICT),
    (NOT_A_NUMBER, StatusCode::CONFLICT),
    (LOCK_HELD, StatusCode::CONFLICT),
    (LOCK_LOST, StatusCode::CONFLICT),
    (NO_SUCH_INDEX, StatusCode::NOT_FOUND),
    (NO_SUCH_TABLE, StatusCode::NOT_FOUND),
    (INDEX_EXISTS, StatusCode::CONFLICT),
    (INDEX_BUILDING, StatusCode::SERVICE_UNAVAILABLE),
    (KEY_BUSY, StatusCode::SERVICE_UNAVAILABLE),
    (PARTITION_CLOSED, StatusCode::SERVICE_UNAVAILABLE),
    (BUCKET_FILLING, StatusCode::SERVICE_UNAVAILABLE),
    (BUCKET_NOT_LINKED, StatusCode::SERVICE_UNAVAILABLE),
    (REGIONS_NOT_MET, StatusCode::SERVICE_UNAVAILABLE),
    (REQUEST_MISDATED, StatusCode::BAD_REQUEST),
    // For these two, a 503 would invite a retry, which would get the same answer.
    (REQUEST_FORGOTTEN, StatusCode::CONFLICT),
    (CONCURRENT_WRITE, StatusCode::CONFLICT),
];
const SLOPPY_ADVICE: &str = "With sloppy=true, other nodes stand in for the primaries, but reads can then miss writes.";

/// A failed request. The content is boxed, so that a `Result` stays small.
#[derive(Debug)]
pub struct HttpError(Box<Parts>);

#[derive(Debug)]
struct Parts {
    status: StatusCode,
    outcome: Outcome,
    /// A kind that says more than the outcome.
    kind: Option<&'static str>,
    /// What is wrong, and what to do.
    message: String,
    headers: Vec<(HeaderName, HeaderValue)>,
    replicas: Vec<ReplicaReport>,
}

/// The error of one key in a bulk answer: the status, the headers and the text that a single request would get.
#[derive(Serialize)]
pub struct ErrorFields {
    status: u16,
    kind: &'static str,
    message: String,
    /// In seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    idempotency_key: Option<String>,
}

impl HttpError {
    pub fn new(status: StatusCode, outcome: Outcome, message: impl Display) -> HttpError {
        HttpError(Box::new(Parts {
            status,
            outcome,
            kind: None,
            message: message.to_string(),
            headers: Vec::new(),
            replicas: Vec::new(),
        }))
    }

    pub fn invalid(message: impl Display) -> HttpError {
        HttpError::refused(StatusCode::BAD_REQUEST, message)
    }

    /// An error for an invalid request, which would fail again if it were retried unchanged.
    pub fn refused(status: StatusCode, message: impl Display) -> HttpError {
        HttpError::new(status, Outcome::Invalid, message)
    }

    pub fn not_found() -> HttpError {
        HttpError::new(StatusCode::NOT_FOUND, Outcome::NotFound, "not found")
    }

    /// A 503 for a request that had no effect. The connection is closed, so that a load balancer chooses a node again.
    pub fn unavailable(reason: impl Display) -> HttpError {
        let message = format!("{reason}\nNothing was done: try another node, or try again later.");
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, Outcome::Unavailable, message).closing()
    }

    pub fn overloaded(retry_after: Duration) -> HttpError {
        let message = "this node is overloaded\nNothing was done: try another node, or try again later.";
        let seconds = retry_after.as_secs_f64().ceil().max(1.0) as u64;
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, Outcome::Overloaded, message)
            .with_header(RETRY_AFTER, seconds.into())
    }

    /// A 500, for when a task of this node has panicked.
    pub fn internal() -> HttpError {
        let message = "this node has a fault: its log has the details";
        HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, Outcome::Internal, message)
    }

    /// The response to failed authentication, or to a missing permission.
    pub fn denied(Denied { kind, message }: Denied, channel: &Channel) -> HttpError {
        let in_a_second = |error: HttpError| error.with_header(RETRY_AFTER, HeaderValue::from_static("1"));
        match kind {
            // Send a challenge only over TLS. Otherwise a browser would send the password in plain text.
            DeniedKind::Unauthenticated if channel.is_tls() => CHALLENGES
                .into_iter()
                .fold(HttpError::refused(StatusCode::UNAUTHORIZED, message), |error, challenge| {
                    error.with_header(WWW_AUTHENTICATE, HeaderValue::from_static(challenge))
                }),
            DeniedKind::Unauthenticated | DeniedKind::Forbidden => HttpError::refused(StatusCode::FORBIDDEN, message),
            DeniedKind::Throttled => {
                in_a_second(HttpError::new(StatusCode::TOO_MANY_REQUESTS, Outcome::Overloaded, message))
            }
            DeniedKind::NotReady => in_a_second(HttpError::unavailable(message)),
        }
    }

    /// The answer to plain text on a node that requires TLS.
    pub fn needs_tls() -> HttpError {
        HttpError::invalid("this port takes only TLS: use https:// in the URL")
    }

    /// The answer to an error of the coordinator.
    pub fn of(node: &Node, error: RequestError) -> HttpError {
        node.counters.note_error(&error);
        let (outcome, replicas) = (Outcome::of(&error), error.replicas().to_vec());
        if let RequestError::Other(other) = &error
            && let Some((kind, status)) = NAMED_KINDS.into_iter().find(|(kind, _)| *kind == other.kind)
        {
            return HttpError::new(status, outcome, &other.message).with_kind(kind);
        }
        let legs = describe_legs(&node.cluster, &replicas);
        let (status, message) = match &error {
            RequestError::Invalid(_) => (StatusCode::BAD_REQUEST, error.to_string()),
            RequestError::ConditionNotMet(_) => return HttpError::condition_not_met(error),
            _ if outcome == Outcome::Overloaded => return HttpError::overloaded(node.admission.retry_after()),
            RequestError::Refused(_) | RequestError::NotServing(_) | RequestError::Overloaded { .. } => {
                return HttpError::unavailable(error);
            }
            RequestError::ReadQuorumNotMet { quorum, counted, .. } => {
                let missed = missed("r", quorum, *counted);
                (
                    StatusCode::SERVICE_UNAVAILABLE,
                    format!("{missed}\n{legs}\nNothing was done: try again, or ask for fewer replicas."),
                )
            }
            RequestError::WriteOutcomeUnknown { quorum, acknowledged, .. } => {
                (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n{legs}", missed("w", quorum, *acknowledged)))
            }
            RequestError::Incomplete(_) => (
                StatusCode::SERVICE_UNAVAILABLE,
                format!(
                    "{error}\nTry again when more nodes are up, or with a longer timeout. \
                     If each partition has a majority of its primaries, allow_incomplete=true returns what they have."
                ),
            ),
            RequestError::Internal(_) => {
                (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\nThe log of this node has the details."))
            }
            RequestError::Other(other) => match other.effect {
                Effect::NothingDone => (StatusCode::BAD_REQUEST, error.to_string()),
                Effect::TryElsewhere if other.kind == TOO_FEW_PRIMARIES => {
                    // This node may be the one that is cut off, so a load balancer should choose a node again.
                    let refusal = HttpError::new(StatusCode::SERVICE_UNAVAILABLE, outcome, &error).closing();
                    let advice =
                        "Try another node, try again later, use w=one, or add sloppy=true if there are fallbacks.";
                    return refusal.with_kind(TOO_FEW_PRIMARIES).with_advice(advice);
                }
                Effect::TryElsewhere => return HttpError::unavailable(error),
                Effect::OutcomeUnknown => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
            },
        };
        let mut error = HttpError::new(status, outcome, message.trim_end());
        error.0.replicas = replicas;
        error
    }

    /// Like [`HttpError::of`], for a request that could have asked for a sloppy quorum.
    pub fn of_quorum(node: &Node, error: RequestError) -> HttpError {
        let lacks_primaries = match &error {
            RequestError::ReadQuorumNotMet { quorum, counted: tally, .. }
            | RequestError::WriteOutcomeUnknown { quorum, acknowledged: tally, .. } => {
                tally.primaries < quorum.primaries()
            }
            RequestError::Invalid(_)
            | RequestError::Refused(_)
            | RequestError::NotServing(_)
            | RequestError::Incomplete(_)
            | RequestError::Internal(_)
            | RequestError::Overloaded { .. }
            | RequestError::ConditionNotMet(_)
            | RequestError::Other(_) => false,
        };
        let error = HttpError::of(node, error);
        if lacks_primaries { error.with_advice(SLOPPY_ADVICE) } else { error }
    }

    /// Like [`HttpError::of`], for a strict key, a lock or an index. A missed read quorum is reported as "no majority",
    /// because strict writes get that error too, and the caller cannot lower the quorum.
    pub fn of_strict(node: &Node, error: RequestError) -> HttpError {
        let RequestError::ReadQuorumNotMet { quorum, counted, replicas } = &error else {
            return HttpError::of(node, error);
        };
        let message = format!(
            "no majority of the key's primaries: got {}, wanted {}\n{}\n\
             Nothing was done: try again. `starling cluster status` shows which nodes are down.",
            counted.primaries,
            quorum.replicas(),
            describe_legs(&node.cluster, replicas)
        );
        let mut error = HttpError::of(node, error);
        error.0.message = message;
        error
    }

    /// A strict write refuses an empty context. Otherwise an unset variable would make it overwrite any value.
    pub fn empty_strict_context() -> HttpError {
        HttpError::invalid("the context is empty: send the context of a read, or leave it out to overwrite any value")
    }

    pub fn condition_not_met(reason: impl Display) -> HttpError {
        let message = format!("{reason}\nNothing was written: read the key again, and decide again.");
        HttpError::new(StatusCode::PRECONDITION_FAILED, Outcome::ConditionNotMet, message)
    }

    /// The answer to a retry whose earlier attempt the key may have forgotten (R66).
    pub fn request_forgotten() -> HttpError {
        HttpError::new(StatusCode::CONFLICT, Outcome::Unknown, WriteRefused::Forgotten).with_kind(REQUEST_FORGOTTEN)
    }

    /// Whether the write may have been applied, and a repetition with its id can tell more.
    pub fn invites_repetition(&self) -> bool {
        self.outcome() == Outcome::Unknown && ![REQUEST_FORGOTTEN, CONCURRENT_WRITE].contains(&self.kind())
    }

    pub fn with_status(mut self, status: StatusCode) -> HttpError {
        self.0.status = status;
        self
    }

    pub fn with_kind(mut self, kind: &'static str) -> HttpError {
        self.0.kind = Some(kind);
        self
    }

    pub fn with_header(mut self, name: HeaderName, value: HeaderValue) -> HttpError {
        self.0.headers.push((name, value));
        self
    }

    /// Adds a line to the message.
    pub fn with_advice(mut self, advice: &str) -> HttpError {
        self.0.message.extend(["\n", advice]);
        self
    }

    pub fn closing(self) -> HttpError {
        self.with_header(CONNECTION, HeaderValue::from_static("close"))
    }

    pub fn status(&self) -> StatusCode {
        self.0.status
    }

    /// In seconds.
    pub fn retry_after(&self) -> Option<u64> {
        self.header(RETRY_AFTER)?.parse().ok()
    }

    pub fn outcome(&self) -> Outcome {
        self.0.outcome
    }

    pub fn message(&self) -> &str {
        &self.0.message
    }

    pub fn replicas(&self) -> &[ReplicaReport] {
        &self.0.replicas
    }

    pub fn into_fields(self) -> ErrorFields {
        ErrorFields {
            status: self.0.status.as_u16(),
            kind: self.kind(),
            retry_after: self.retry_after(),
            idempotency_key: self.header(IDEMPOTENCY_KEY).map(str::to_owned),
            message: self.0.message,
        }
    }

    /// The error as a raw HTTP/1.1 response, for a connection on which no request was parsed.
    pub fn into_http1(self) -> String {
        let kind = self.kind();
        let Parts { status, message, .. } = *self.0;
        format!(
            "HTTP/1.1 {status}\r\ncontent-type: text/plain; charset=utf-8\r\n{ERROR_KIND}: {kind}\r\nconnection: close\r\n\
             content-length: {}\r\n\r\n{message}\n",
            message.len() + 1
        )
    }

    pub fn kind(&self) -> &'static str {
        let is_denied = matches!(self.0.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        self.0.kind.unwrap_or(if is_denied { "denied" } else { self.0.outcome.as_str() })
    }

    fn header(&self, name: HeaderName) -> Option<&str> {
        self.0.headers.iter().find(|header| header.0 == name)?.1.to_str().ok()
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let kind = self.kind();
        let Parts { status, message, headers, .. } = *self.0;
        let mut response = text(message + "\n");
        *response.status_mut() = status;
        response.headers_mut().insert(ERROR_KIND, HeaderValue::from_static(kind));
        // The message can quote parts of the request, so browsers must not interpret it as HTML.
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        response.headers_mut().extend(headers);
        response
    }
}

/// A failure for which Riak's contract has a body of JSON.
pub fn json_error(status: StatusCode, outcome: Outcome, body: &serde_json::Value) -> Response {
    let mut response = json(body);
    *response.status_mut() = status;
    response.headers_mut().insert(ERROR_KIND, HeaderValue::from_static(outcome.as_str()));
    response
}

/// Describes a missed quorum, as in `w unsatisfied: got 1, wanted 2`.
fn missed(name: &str, quorum: &Quorum, tally: Tally) -> String {
    let all = tally.primaries + tally.fallbacks;
    if all >= quorum.replicas() && tally.primaries < quorum.primaries() {
        format!("p{name} unsatisfied: got {}, wanted {}", tally.primaries, quorum.primaries())
    } else {
        format!("{name} unsatisfied: got {all}, wanted {}", quorum.replicas())
    }
}
