//! Chooses the status of a bulk read or write in which some keys have failed.
//!
//! A caller that only checks the status must not take such an answer for a success. The status is 424, and not 503,
//! because a proxy may repeat a request after a 503, and the other keys have been written.

use hyper::header::HeaderValue;
use hyper::{HeaderMap, StatusCode};
use serde::Serialize;

use crate::http::bulk::output::{KeyResult, Results, respond};
use crate::http::error::{ERROR_KIND, HttpError};
use crate::http::integrity::CHECK;
use crate::http::target::Query;
use crate::http::{Answer, Api};

const KEYS_FAILED: &str = "keys_failed";

/// How the caller learns that keys have failed.
#[derive(Clone, Copy)]
pub enum Reporting {
    Status,
    /// The caller reads each result, so the status stays 200.
    ResultsOnly,
}

#[derive(Serialize)]
struct KeysFailed<'a, T> {
    kind: &'static str,
    message: String,
    results: &'a [KeyResult<T>],
}

impl Reporting {
    /// Takes the parameter `return_errors`. Starling's clients read each result, but cannot send that parameter, because
    /// nodes of 0.1.5 refuse it. So their checksum header has the same effect.
    pub fn of(query: &mut Query<'_>, headers: &HeaderMap) -> Result<Reporting, HttpError> {
        let returns_errors = query.switch("return_errors")?.unwrap_or_else(|| headers.contains_key(CHECK));
        Ok(if returns_errors { Reporting::ResultsOnly } else { Reporting::Status })
    }

    /// The answer to a request for `asked` keys. A key without a result counts as failed, and a failed condition does
    /// not.
    ///
    /// # Errors
    /// 503 if slow readers have used up the budget for responses.
    pub fn respond<T: Serialize>(self, api: &Api, results: &Results<T>, asked: usize) -> Answer {
        let failed = match self {
            Reporting::Status => asked - results.results.iter().filter(|result| result.is_answered()).count(),
            Reporting::ResultsOnly => 0,
        };
        if failed == 0 {
            return respond(api, results);
        }
        let message = format!(
            "an error or no result for {failed} of {asked} keys: check each result. With return_errors=true, the status \
             is 200"
        );
        let mut response = respond(api, &KeysFailed { kind: KEYS_FAILED, message, results: &results.results })?;
        *response.status_mut() = StatusCode::FAILED_DEPENDENCY;
        response.headers_mut().insert(ERROR_KIND, HeaderValue::from_static(KEYS_FAILED));
        Ok(response)
    }
}
