//! Turns a typed value into a response.

use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::StatusCode;
use serde_json::json;
use starling_admin::units::moment;
use starling_core::datatype::DataType;
use starling_proto::data::Expiry;

use crate::http::error::{HttpError, json_error};
use crate::http::headers::{EXPIRES_AT, value_of};
use crate::http::representation::add_sandbox;
use crate::http::target::Query;
use crate::http::{Answer, Api, JSON, response, text};
use crate::support::telemetry::labels::Outcome;

/// How a resource shows a value.
#[derive(Debug, Clone, Copy)]
pub enum Format {
    /// `{"type":…,"value":…,"context":…}`.
    Document { data_type: DataType, has_context: bool },
    /// The bare number of `/buckets/B/counters/K`.
    Number,
}

impl Format {
    pub fn document(data_type: DataType, query: &mut Query<'_>) -> Result<Format, HttpError> {
        Ok(Format::Document { data_type, has_context: query.switch("include_context")?.unwrap_or(true) })
    }

    /// `value` is JSON already.
    ///
    /// # Errors
    /// 503 if slow readers have used up the budget for responses.
    pub fn respond(self, api: &Api, value: Bytes, context: Option<Bytes>) -> Answer {
        let mut answer = match self {
            Format::Number => text(value),
            Format::Document { data_type, has_context } => {
                let start = format!(r#"{{"type":"{}","value":"#, data_type.as_str());
                let context = context.filter(|_| has_context).map(|context| STANDARD.encode(context));
                let context = context.map(|context| format!(r#","context":"{context}""#)).unwrap_or_default();
                let body = [start.as_bytes(), &value, context.as_bytes(), b"}\n"].concat();
                response(JSON, api.outgoing.send(body.into())?)
            }
        };
        add_sandbox(answer.headers_mut());
        Ok(answer)
    }

    pub fn not_found(self) -> Answer {
        match self {
            Format::Number => Err(HttpError::not_found()),
            Format::Document { data_type, .. } => {
                let body = json!({ "type": data_type.as_str(), "error": "notfound" });
                Ok(json_error(StatusCode::NOT_FOUND, Outcome::NotFound, &body))
            }
        }
    }
}

pub fn with_expiry(mut answer: Response, expiry: Expiry) -> Response {
    if let Expiry::At(until) = expiry {
        answer.headers_mut().insert(EXPIRES_AT, value_of(moment(until)));
    }
    answer
}
