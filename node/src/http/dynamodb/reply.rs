//! Responses and errors in DynamoDB's form.

use axum::response::Response;
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{CONNECTION, HeaderName, HeaderValue};
use starling_dynamodb::{Error, ErrorKind, Operation};

use crate::http::body::BodyBudget;
use crate::http::dynamodb::AMZ_JSON;
use crate::http::error::HttpError;
use crate::http::response;
use crate::support::telemetry::labels::Outcome;

const CRC32: HeaderName = HeaderName::from_static("x-amz-crc32");
const RETRY_AFTER: HeaderName = HeaderName::from_static("x-amz-retry-after");
/// Without this pause, boto3 uses up all its attempts within 0.2 s.
const RETRY_AFTER_MILLIS: &str = "500";

/// The response to a request that was executed. Errors count against the budget too, because they can contain items.
pub fn executed(budget: &BodyBudget, operation: Operation, result: Result<Vec<u8>, Error>) -> Response {
    let (failure, json) = match result {
        Ok(json) => (None, json),
        Err(error) => (Some(error.kind), error.to_json()),
    };
    // Free the spare capacity, which the budget does not count.
    let error = match budget.send(json.into_boxed_slice().into()) {
        Ok(json) => return reply(failure, json),
        Err(overloaded) if matches!(operation, Operation::Read(_) | Operation::Page(_)) => translate(&overloaded),
        // Report an internal error, because a throttling error would promise that nothing was written.
        Err(_) => Error::new(
            ErrorKind::InternalServerError,
            "the request may have been applied, but this node has no memory left for the response",
        ),
    };
    reply(Some(error.kind), error.to_json().into())
}

/// The response to a request that was not executed. Its body may be unread, so the connection cannot be reused.
pub fn refusal(error: &Error) -> Response {
    closing(reply(Some(error.kind), error.to_json().into()))
}

pub fn translate(error: &HttpError) -> Error {
    let kind = match error.status() {
        _ if error.outcome() == Outcome::Overloaded => ErrorKind::Throttling,
        StatusCode::UNAUTHORIZED => ErrorKind::UnrecognizedClient,
        StatusCode::FORBIDDEN => ErrorKind::AccessDenied,
        StatusCode::REQUEST_TIMEOUT | StatusCode::SERVICE_UNAVAILABLE => ErrorKind::ServiceUnavailable,
        StatusCode::INTERNAL_SERVER_ERROR => ErrorKind::InternalServerError,
        _ => ErrorKind::Validation,
    };
    Error::new(kind, error.message())
}

fn reply(failure: Option<ErrorKind>, json: Bytes) -> Response {
    let checksum = crc32fast::hash(&json);
    let mut response = response(AMZ_JSON, json);
    response.headers_mut().insert(CRC32, checksum.into());
    let Some(kind) = failure else { return response };
    *response.status_mut() = StatusCode::from_u16(kind.status()).expect("each kind has a valid status");
    if kind == ErrorKind::Throttling || response.status().is_server_error() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static(RETRY_AFTER_MILLIS));
    }
    // If this node is unavailable, close the connection, so that a load balancer can choose another node.
    if kind == ErrorKind::ServiceUnavailable { closing(response) } else { response }
}

fn closing(mut response: Response) -> Response {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_without_memory_throttles_a_read_but_never_a_write() {
        let (budget, large) = (BodyBudget::new(1 << 20), vec![0_u8; 1 << 20]);
        let _waiting = budget.send(large.clone().into()).unwrap();
        for (name, status) in [("GetItem", 400), ("Scan", 400), ("UpdateItem", 500), ("CreateTable", 500)] {
            let response = executed(&budget, Operation::named(name).unwrap(), Ok(large.clone()));
            assert_eq!(response.status().as_u16(), status, "{name}");
            assert!(response.headers().contains_key(RETRY_AFTER));
        }
    }

    #[test]
    fn an_unavailable_node_closes_the_connection_and_a_failed_condition_keeps_it() {
        let closes = |kind| reply(Some(kind), Bytes::new()).headers().contains_key(CONNECTION);
        assert!(closes(ErrorKind::ServiceUnavailable) && !closes(ErrorKind::ConditionalCheckFailed));
    }
}
