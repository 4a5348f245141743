//! Lists of buckets and keys. Keys are sent page by page as they are found, and each page has a deadline of its own.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use starling_admin::blob::Blob;
use starling_core::access::Need;
use starling_core::name::BucketName;
use starling_core::quorum::Level;
use starling_proto::data::{KeysPage, KeysRequest, ListOptions, Listed, MAX_PAGE};
use starling_proto::trace::Trace;

use crate::http::call::Call;
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::parameters::{allow_incomplete, limit, timeout};
use crate::http::target::{Query, bucket_of, split_bucket_type};
use crate::http::{Answer, Api, JSON, json, json_line, response};
use crate::support::telemetry::labels::Verb;

/// Riak's two forms of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// The whole list in one JSON object.
    Whole,
    /// One object for each page, and an empty list at the end.
    Stream,
}

/// A request to list the keys of a bucket that begin with a prefix.
struct Listing {
    api: Arc<Api>,
    who: Authorized,
    bucket: BucketName,
    prefix: Bytes,
    allow_incomplete: bool,
    trace: Trace,
    timeout: Option<Duration>,
}

pub async fn buckets(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let (head, _body) = request.into_parts();
    let (bucket_type, _) = split_bucket_type(head.uri.path())?;
    let mut query = Query::of(&head.uri);
    let (form, timeout) = (Form::of(&mut query, "buckets")?, timeout(&mut query)?);
    // Accept and ignore `props`, because Riak's clients send `props=false`.
    query.switch("props")?;
    let allow_incomplete = allow_incomplete(&mut query)?;
    query.finish("buckets, allow_incomplete and timeout")?;
    let call =
        Call { verb: Verb::ListBuckets, level: Level::Default, key: None, trace: api.trace(&head.headers), timeout };
    let list = async |request| {
        let buckets = Arc::clone(&api.node.coordinator).bucket_listing(request, bucket_type, allow_incomplete).await;
        Ok((buckets.map_err(|error| api.error(error))?, Vec::new()))
    };
    let Listed { body: mut buckets, options } = api.call(call, list).await?;
    let rights = api.node.security.rights(&who.caller);
    buckets.retain(|bucket| rights.allows(&Need::List(bucket.clone())));
    let buckets: Vec<&str> = buckets.iter().map(BucketName::as_str).collect();
    if form == Form::Whole {
        return Ok(json(&flagged(json!({ "buckets": buckets }), options.may_be_incomplete)));
    }
    let last = flagged(json!({ "buckets": [] }), options.may_be_incomplete);
    let chunks = buckets.chunks(MAX_PAGE).map(|chunk| json!({ "buckets": chunk })).chain([last]);
    let chunks = chunks.map(|chunk| io::Result::Ok(chunk.to_string()));
    Ok(response(JSON, Body::from_stream(stream::iter(chunks.collect::<Vec<_>>()))))
}

pub async fn keys(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let (head, _body) = request.into_parts();
    let (bucket, mut query) = (bucket_of(&head.uri)?, Query::of(&head.uri));
    let form = Form::of(&mut query, "keys")?;
    let listing = Listing::of(Arc::clone(&api), who, bucket, &mut query, api.trace(&head.headers))?;
    // Accept and ignore `props`, because Riak's clients send `props=false`.
    query.switch("props")?;
    query.finish("keys, prefix, allow_incomplete and timeout")?;
    let mut writer = ListWriter::new(form);
    // Read the first page before sending the headers, so that most failures get a proper error status.
    let first = listing.write_page(None, &mut writer).await?;
    let rest = stream::try_unfold((listing, writer), async |(listing, mut writer)| {
        let Some(after) = writer.next.take() else { return Ok(None) };
        // If a later page fails, the response ends without its final chunk, so no client mistakes the list for
        // complete.
        let page = listing.write_page(after, &mut writer).await;
        io::Result::Ok(Some((page.map_err(|_| io::Error::other("a page of a list has failed"))?, (listing, writer))))
    });
    Ok(response(JSON, Body::from_stream(stream::iter([Ok(first)]).chain(rest))))
}

/// `/v1/keys`: one page, in the shape of `starling keys`.
pub async fn page(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let (head, _body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    let listing = Listing::of(Arc::clone(&api), who, query.bucket()?, &mut query, api.trace(&head.headers))?;
    let after = query.bytes("after")?.map(|after| after.into_owned().into());
    let limit = limit(&mut query, MAX_PAGE)?;
    query.finish("bucket, type, prefix, after, limit, allow_incomplete and timeout")?;
    let Listed { body: KeysPage { keys, next }, options } = listing.page(after, limit.unwrap_or(MAX_PAGE)).await?;
    let keys: Vec<Blob> = keys.into_iter().map(Blob).collect();
    let page = json!({ "bucket": listing.bucket.as_str(), "keys": keys, "next": next.map(Blob) });
    let page = json_line(&flagged(page, options.may_be_incomplete));
    Ok(response(JSON, api.outgoing.send(page)?))
}

/// A complete list has no such field, so that it has exactly Riak's shape.
fn flagged(mut list: Value, may_be_incomplete: bool) -> Value {
    if may_be_incomplete {
        list["may_be_incomplete"] = Value::Bool(true);
    }
    list
}

impl Form {
    fn of(query: &mut Query<'_>, name: &str) -> Result<Form, HttpError> {
        let form = query.parsed(name, "true or stream", |text| match text {
            "true" => Some(Form::Whole),
            "stream" => Some(Form::Stream),
            _ => None,
        });
        form?.ok_or_else(|| HttpError::invalid(format!("add ?{name}=true to list the {name}, or ?{name}=stream")))
    }
}

impl Listing {
    fn of(
        api: Arc<Api>,
        who: Authorized,
        bucket: BucketName,
        query: &mut Query<'_>,
        trace: Trace,
    ) -> Result<Listing, HttpError> {
        let prefix = query.bytes("prefix")?.unwrap_or_default().into_owned().into();
        Ok(Listing {
            api,
            who,
            bucket,
            prefix,
            allow_incomplete: allow_incomplete(query)?,
            trace,
            timeout: timeout(query)?,
        })
    }

    async fn write_page(&self, after: Option<Bytes>, writer: &mut ListWriter) -> Result<Bytes, HttpError> {
        let page = self.page(after, MAX_PAGE).await?;
        writer.may_be_incomplete |= page.options.may_be_incomplete;
        self.api.outgoing.send(writer.write(page.body).into())
    }

    async fn page(&self, after: Option<Bytes>, limit: usize) -> Result<Listed<KeysPage>, HttpError> {
        // Authorize each page, so that a revoked permission also stops a listing that is in progress.
        self.api.authorize(&self.who, &Need::List(self.bucket.clone()))?;
        let call =
            Call { verb: Verb::ListKeys, level: Level::Default, key: None, trace: self.trace, timeout: self.timeout };
        let options = ListOptions { allow_incomplete: self.allow_incomplete };
        let keys = KeysRequest { bucket: self.bucket.clone(), prefix: self.prefix.clone(), after, limit, options };
        let list = async |request| {
            let page = Arc::clone(&self.api.node.coordinator).key_listing(request, keys).await;
            Ok((page.map_err(|error| self.api.error(error))?, Vec::new()))
        };
        self.api.call(call, list).await
    }
}

/// Turns pages of keys into the text of a list.
///
/// JSON has no bytes, so keys that are not UTF-8 go into a field `keys_base64`. In `Form::Whole`, that field follows
/// all other keys. Collecting its keys would take unbounded memory, so the bucket is listed a second time instead.
struct ListWriter {
    form: Form,
    /// The key after which the next page begins. The outer `None` marks the end of the list, the inner `None` its
    /// start.
    next: Option<Option<Bytes>>,
    is_second_pass: bool,
    has_binary_keys: bool,
    /// Whether the current JSON array has an item already.
    has_items: bool,
    has_begun: bool,
    /// Whether any page so far may be incomplete.
    may_be_incomplete: bool,
}

impl ListWriter {
    fn new(form: Form) -> ListWriter {
        ListWriter {
            form,
            next: None,
            is_second_pass: false,
            has_binary_keys: false,
            has_items: false,
            has_begun: false,
            may_be_incomplete: false,
        }
    }

    fn write(&mut self, KeysPage { keys, next }: KeysPage) -> String {
        let texts: Vec<String> =
            keys.iter().filter_map(|key| std::str::from_utf8(key).ok()).map(str::to_owned).collect();
        let binary: Vec<String> =
            keys.iter().filter(|key| std::str::from_utf8(key).is_err()).map(|key| STANDARD.encode(key)).collect();
        self.next = next.map(Some);
        match self.form {
            Form::Stream => self.write_chunk(&texts, &binary),
            Form::Whole => {
                self.has_binary_keys |= !binary.is_empty();
                self.write_items(if self.is_second_pass { &binary } else { &texts })
            }
        }
    }

    fn write_chunk(&self, texts: &[String], binary: &[String]) -> String {
        let chunk = match (texts, binary) {
            ([], []) => String::new(),
            (_, []) => json!({ "keys": texts }).to_string(),
            (_, _) => json!({ "keys": texts, "keys_base64": binary }).to_string(),
        };
        if self.next.is_none() { chunk + r#"{"keys":["# + self.end() } else { chunk }
    }

    fn write_items(&mut self, items: &[String]) -> String {
        let mut text = String::from(if std::mem::replace(&mut self.has_begun, true) { "" } else { r#"{"keys":["# });
        for item in items {
            text.extend([
                if std::mem::replace(&mut self.has_items, true) { "," } else { "" },
                &json!(item).to_string(),
            ]);
        }
        if self.next.is_some() {
            text
        } else if self.has_binary_keys && !self.is_second_pass {
            (self.next, self.is_second_pass, self.has_items) = (Some(None), true, false);
            text + r#"],"keys_base64":["#
        } else {
            text + self.end() + "\n"
        }
    }

    /// Closes the last array and the last object.
    fn end(&self) -> &'static str {
        if self.may_be_incomplete { r#"],"may_be_incomplete":true}"# } else { "]}" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The list of a bucket whose second page is empty.
    fn list(form: Form, last: &'static [u8]) -> String {
        let page = |after: Option<Bytes>| match after.as_deref() {
            None => KeysPage { keys: vec!["a".into(), "b\"".into()], next: Some("c".into()) },
            Some(b"c") => KeysPage { keys: Vec::new(), next: Some("d".into()) },
            Some(_) => KeysPage { keys: vec![last.into()], next: None },
        };
        let mut writer = ListWriter::new(form);
        let mut text = writer.write(page(None));
        while let Some(after) = writer.next.take() {
            text += &writer.write(page(after));
        }
        text
    }

    #[test]
    fn only_the_last_chunk_of_a_stream_is_empty() {
        assert_eq!(list(Form::Stream, b"e"), r#"{"keys":["a","b\""]}{"keys":["e"]}{"keys":[]}"#);
    }

    #[test]
    fn keys_that_are_not_text_have_a_field_of_their_own() {
        assert_eq!(list(Form::Whole, b"e").trim_end(), r#"{"keys":["a","b\"","e"]}"#);
        assert_eq!(list(Form::Whole, b"\xff").trim_end(), r#"{"keys":["a","b\""],"keys_base64":["/w=="]}"#);
        assert!(list(Form::Stream, b"\xff").ends_with(r#"{"keys":[],"keys_base64":["/w=="]}{"keys":[]}"#));
    }
}
