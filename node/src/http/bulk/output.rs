//! The JSON of bulk answers. Siblings have the fields that `starling get -o json` prints.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Serialize, Serializer};
use starling_admin::blob::Blob;
use starling_admin::units::moment;
use starling_core::clock::{Clock, Dot};
use starling_proto::data::{GetReply, SiblingView};
use starling_proto::scan::ScanEntry;

use crate::http::error::{ErrorFields, HttpError};
use crate::http::representation::add_sandbox;
use crate::http::{Answer, Api, JSON, json_line, response};
use crate::support::telemetry::labels::Outcome;

#[derive(Serialize)]
pub struct Results<T> {
    pub results: Vec<KeyResult<T>>,
}

#[derive(Serialize)]
pub struct KeyResult<T> {
    key: Blob,
    #[serde(flatten)]
    success: Option<T>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<ErrorFields>,
    #[serde(skip)]
    outcome: Outcome,
}

/// The state of a key in a bulk read or a snapshot.
#[derive(Serialize)]
pub struct Fetched {
    siblings: Vec<Sibling>,
    context: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
}

/// The state of a key in a scan, a range or the feed.
#[derive(Serialize)]
pub struct Entry {
    key: Blob,
    #[serde(skip_serializing_if = "Option::is_none")]
    siblings: Option<Vec<Sibling>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    /// The latest dot of each history.
    #[serde(skip_serializing_if = "Option::is_none")]
    clock: Option<Vec<String>>,
    deleted: bool,
}

#[derive(Serialize)]
pub struct EntryWithCursor {
    #[serde(flatten)]
    pub entry: Entry,
    /// Resumes the scan, the range or the query after this entry.
    pub cursor: String,
}

#[derive(Serialize)]
pub struct Sibling {
    value: Value,
    dot: String,
    written_at: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
}

/// Like a [`Blob`], but text with unusual control characters is base64 too. JSON needs six bytes for each of them.
struct Value(Bytes);

impl<T> Results<T> {
    /// The request has the outcome of its first key that fails.
    pub fn outcome(&self) -> Outcome {
        self.results.iter().find(|result| result.error.is_some()).map_or(Outcome::Ok, |failed| failed.outcome)
    }
}

impl<T> KeyResult<T> {
    pub fn new(key: Bytes, result: Result<T, HttpError>) -> KeyResult<T> {
        let key = Blob(key);
        match result {
            Ok(success) => KeyResult { key, success: Some(success), error: None, outcome: Outcome::Ok },
            Err(error) => KeyResult { key, success: None, outcome: error.outcome(), error: Some(error.into_fields()) },
        }
    }

    /// Whether the key has no error other than a failed condition.
    pub fn is_answered(&self) -> bool {
        self.error.is_none() || self.outcome == Outcome::ConditionNotMet
    }
}

impl Entry {
    pub fn new(entry: ScanEntry, has_values: bool) -> Entry {
        Entry {
            key: Blob(entry.key),
            siblings: has_values.then(|| entry.siblings.into_iter().map(Sibling::from).collect()),
            context: entry.context.map(context_text),
            clock: entry.clock.as_ref().map(dots_of),
            deleted: entry.deleted,
        }
    }
}

impl Fetched {
    /// A snapshot cannot tell a deleted key from a key that was never written.
    pub fn of_snapshot(reply: GetReply) -> Fetched {
        Fetched { deleted: None, ..Fetched::from(reply) }
    }
}

impl From<GetReply> for Fetched {
    fn from(reply: GetReply) -> Fetched {
        Fetched {
            siblings: reply.siblings.into_iter().map(Sibling::from).collect(),
            context: reply.context.map(context_text),
            deleted: Some(reply.deleted),
        }
    }
}

impl From<SiblingView> for Sibling {
    fn from(sibling: SiblingView) -> Sibling {
        Sibling {
            value: Value(sibling.value),
            dot: sibling.dot.to_string(),
            written_at: moment(sibling.stamp.wall()),
            expires_at: sibling.expires.map(moment),
            metadata: sibling.metadata.fields().map(|(name, text)| (name.to_owned(), text.to_owned())).collect(),
        }
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.iter().any(|byte| *byte < b' ' && !matches!(byte, b'\n' | b'\r' | b'\t')) {
            return serializer.collect_map([("base64", STANDARD.encode(&self.0))]);
        }
        Blob(self.0.clone()).serialize(serializer)
    }
}

pub fn context_text(context: Bytes) -> String {
    STANDARD.encode(context)
}

/// The answer to a bulk request.
///
/// # Errors
/// 503 if slow readers have used up the budget for responses.
pub fn respond(api: &Api, answer: &impl Serialize) -> Answer {
    let mut response = response(JSON, api.outgoing.send(json_line(answer))?);
    add_sandbox(response.headers_mut());
    Ok(response)
}

fn dots_of(clock: &Clock) -> Vec<String> {
    clock.entries().map(|(history, counter)| Dot { history: *history, counter }.to_string()).collect()
}
