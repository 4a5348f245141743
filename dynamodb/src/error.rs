//! Errors, with the types and statuses by which SDKs decide whether to retry.

use std::fmt;

use crate::json::ObjectWriter;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The message may name attributes and placeholders, but never contains a value.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    /// A further member of the response, as JSON. It can contain items.
    detail: Option<(&'static str, Vec<u8>)>,
}

/// Each variant has the name of DynamoDB's error type, without the ending `Exception`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    AccessDenied,
    ConditionalCheckFailed,
    DuplicateItem,
    IdempotentParameterMismatch,
    IncompleteSignature,
    /// A write may have been applied.
    InternalServerError,
    InvalidSignature,
    LimitExceeded,
    MissingAuthenticationToken,
    PolicyNotFound,
    ResourceInUse,
    ResourceNotFound,
    Serialization,
    /// This attempt has written nothing.
    ServiceUnavailable,
    TableNotFound,
    /// This attempt has written nothing.
    Throttling,
    TransactionCanceled,
    UnknownOperation,
    UnrecognizedClient,
    Validation,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl fmt::Display) -> Error {
        Error { kind, message: message.to_string(), detail: None }
    }

    pub fn validation(message: impl fmt::Display) -> Error {
        Error::new(ErrorKind::Validation, message)
    }

    pub(crate) fn with_detail(self, name: &'static str, json: Vec<u8>) -> Error {
        Error { detail: Some((name, json)), ..self }
    }

    pub(crate) fn detail(&self) -> Option<&[u8]> {
        self.detail.as_ref().map(|(_, json)| json.as_slice())
    }

    /// Replaces the kind and the message, and keeps the detail.
    pub(crate) fn renamed(self, kind: ErrorKind, message: &str) -> Error {
        Error { kind, message: message.to_owned(), ..self }
    }

    /// The error of one statement in the response to a batch.
    pub(crate) fn to_json_with_code(&self, code: &str) -> Vec<u8> {
        let mut body = ObjectWriter::default();
        body.value("Code", &code);
        body.value("Message", &self.message);
        self.detail.iter().for_each(|(name, json)| body.raw(name, json));
        body.finish()
    }

    /// The body of the response.
    pub fn to_json(&self) -> Vec<u8> {
        let is_capital = matches!(self.kind, ErrorKind::TransactionCanceled | ErrorKind::IdempotentParameterMismatch);
        let mut body = ObjectWriter::default();
        body.value("__type", &format!("{}#{}", self.kind.namespace(), self.kind.name()));
        body.value(if is_capital { "Message" } else { "message" }, &self.message);
        if let Some((name, json)) = &self.detail {
            body.raw(name, json);
        }
        body.finish()
    }
}

/// Leaves out the detail, so that no item reaches a log.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.kind, self.message)
    }
}

impl ErrorKind {
    /// The name that SDKs show, such as `ValidationException`.
    pub fn name(self) -> String {
        format!("{self:?}{}", if self.status() == 400 { "Exception" } else { "" })
    }

    /// The HTTP status.
    pub fn status(self) -> u16 {
        match self {
            ErrorKind::InternalServerError => 500,
            ErrorKind::ServiceUnavailable => 503,
            _ => 400,
        }
    }

    fn namespace(self) -> &'static str {
        match self {
            ErrorKind::Validation => "com.amazon.coral.validate",
            ErrorKind::Throttling => "com.amazon.coral.availability",
            ErrorKind::AccessDenied
            | ErrorKind::IncompleteSignature
            | ErrorKind::InvalidSignature
            | ErrorKind::MissingAuthenticationToken
            | ErrorKind::Serialization
            | ErrorKind::UnknownOperation
            | ErrorKind::UnrecognizedClient => "com.amazon.coral.service",
            _ => "com.amazonaws.dynamodb.v20120810",
        }
    }
}
