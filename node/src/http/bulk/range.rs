//! `GET` and `DELETE /v1/range`: read or delete one page of a range in an ordered bucket.

use std::num::{IntErrorKind, NonZeroUsize};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{self, State};
use bytes::Bytes;
use futures::FutureExt as _;
use hyper::StatusCode;
use serde::Serialize;
use starling_client::range::Cursor;
use starling_core::access::Need;
use starling_core::name::{BucketName, ObjectKey};
use starling_core::object::Value;
use starling_core::range::{Direction, GroupRange};
use starling_proto::data::{PutRequest, RequestError};
use starling_proto::range::{RangeContents, RangeOptions, RangePage, RangeRequest};
use starling_proto::scan::ScanEntry;
use starling_proto::trace::Trace;

use crate::http::attempt::Attempt;
use crate::http::bulk::any_key_of;
use crate::http::bulk::output::{Entry, EntryWithCursor, respond};
use crate::http::call::Call;
use crate::http::conditions::has_strict_condition;
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::parameters::{Parameters, allow_incomplete, flag};
use crate::http::target::Query;
use crate::http::{Answer, Api, json};
use crate::services::coordinator::Request;
use crate::support::telemetry::labels::{Outcome, Verb};

/// The parameters that both methods take.
const SHARED: &[&str] = &[
    "bucket",
    "type",
    "group",
    "from",
    "to",
    "prefix",
    "parts",
    "reverse",
    "cursor",
    "r",
    "pr",
    "sloppy",
    "allow_incomplete",
    "timeout",
];
const MAX_DELETES: usize = 250;
const PARTLY_DELETED: &str = "The range may be partly deleted. Repeating the request continues.";

#[derive(Serialize)]
struct Page {
    entries: Vec<EntryWithCursor>,
    count: usize,
    next: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_be_incomplete: bool,
}

#[derive(Serialize)]
struct Deleted {
    deleted: usize,
    /// The keys that another client has changed between the read and the delete. These changes stay.
    changed: usize,
    next: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_be_incomplete: bool,
}

/// The reads and the deletes are separate calls within one timeout, because only the deletes can have an unknown outcome.
struct RangeDelete<'a> {
    api: &'a Api,
    range: RangeRequest,
    parameters: Parameters,
    trace: Trace,
    deadline: Instant,
}

pub async fn get_range(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, _body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    query.allow_only(&[SHARED, &["limit", "values", "contexts", "count", "complete"]].concat())?;
    let contents = contents_of(&mut query)?;
    let mut range = request_of(&mut query, contents)?;
    range.options.complete = flag(&mut query, "complete")? == Some(true);
    let parameters = Parameters::of(query, &range.bucket)?;
    if contents.reveals_content() {
        api.authorize(&who, &Need::Read(range.bucket.clone()))?;
    }
    let trace = api.trace(&head.headers);
    let call = Call { verb: Verb::Range, level: parameters.r, key: None, trace, timeout: parameters.timeout };
    let work = async |request| {
        let range = with_quorum(&api, &request, range, &parameters)?;
        let page = api.node.coordinator.client_range(request, range.clone()).boxed().await;
        Ok((page.map_err(|error| error_of_page(&api, &range.bucket, error))?, Vec::new()))
    };
    let page = api.call(call, work).await?;
    let entry = |entry: ScanEntry| {
        let cursor = cursor_after(entry.key.clone());
        EntryWithCursor { entry: Entry::new(entry, contents.has_values()), cursor }
    };
    let entries = page.entries.into_iter().map(entry).collect();
    let may_be_incomplete = page.options.may_be_incomplete == Some(true);
    respond(&api, &Page { entries, count: page.count, next: page.next.map(cursor_after), may_be_incomplete })
}

pub async fn delete_range(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, _body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    if query.bytes("limit")?.is_some() {
        let message = "a range with a limit cannot be deleted, because a retry would delete further keys: use bounds";
        return Err(HttpError::invalid(message));
    }
    query.allow_only(&[SHARED, &["w", "pw"]].concat())?;
    let mut range = request_of(&mut query, RangeContents::Entries { values: false, contexts: true })?;
    let has_parts = flag(&mut Query::of(&head.uri), "parts")? == Some(true);
    let checked = if has_parts { range.range.check_deletable_parts() } else { range.range.check_deletable() };
    checked.map_err(HttpError::invalid)?;
    // An empty parameter often comes from an unset variable.
    for name in ["from", "prefix"] {
        if Query::of(&head.uri).bytes(name)?.is_some_and(|text| text.is_empty()) {
            return Err(HttpError::invalid(format!(
                "an empty {name} excludes no key: give it a value, or leave it out"
            )));
        }
    }
    let bucket = range.bucket.clone();
    let parameters = Parameters::of(query, &bucket)?;
    api.authorize(&who, &Need::List(bucket.clone()))?;
    api.authorize(&who, &Need::Read(bucket.clone()))?;
    if has_strict_condition(&head.headers)? {
        return Err(HttpError::invalid("this resource takes no condition and no context: leave the header out"));
    }
    range.limit = MAX_DELETES;
    range.options.complete = true;
    let deadline = Instant::now() + api.time_limit(parameters.timeout);
    let mut delete = RangeDelete { api: &api, range, parameters, trace: api.trace(&head.headers), deadline };
    match delete.read().await? {
        (page, Some(refusal)) if page.options.may_be_incomplete == Some(true) => {
            Err(delete.delete_reachable(page, refusal).boxed().await)
        }
        (page, _) => Ok(json(&delete.delete(page).await?)),
    }
}

impl RangeDelete<'_> {
    /// If the page is refused as incomplete, returns the keys that can be reached, and the refusal.
    async fn read(&self) -> Result<(RangePage, Option<RequestError>), HttpError> {
        let RangeDelete { api, parameters, trace, .. } = self;
        let call = Call { verb: Verb::Range, level: parameters.r, key: None, trace: *trace, timeout: self.time_left() };
        let work = async |request: Request| {
            let mut range = with_quorum(api, &request, self.range.clone(), parameters)?;
            let mut page = api.node.coordinator.client_range(request.clone(), range.clone()).boxed().await;
            let mut refusal = None;
            if matches!(page, Err(RequestError::Incomplete(_))) && !range.options.allow_incomplete {
                refusal = page.err();
                range.options.allow_incomplete = true;
                page = api.node.coordinator.client_range(request, range).boxed().await;
            }
            let page = page.map_err(|error| error_of_page(api, &self.range.bucket, error))?;
            Ok(((page, refusal), Vec::new()))
        };
        api.call(call, work).await
    }

    async fn delete(&self, page: RangePage) -> Result<Deleted, HttpError> {
        let RangeDelete { api, range, parameters, trace, .. } = self;
        let call =
            Call { verb: Verb::PutMany, level: parameters.w, key: None, trace: *trace, timeout: self.time_left() };
        let work = async |request| Ok((delete_page(api, request, &range.bucket, page, parameters).await?, Vec::new()));
        let advise = |error: HttpError| match error.outcome() {
            Outcome::Unknown => error.with_advice(PARTLY_DELETED),
            _ => error,
        };
        api.call(call, work).await.map_err(advise)
    }

    /// Deletes an incomplete page and all later pages, because an error has no cursor with which the client could go on.
    async fn delete_reachable(&mut self, first: RangePage, refusal: RequestError) -> HttpError {
        self.range.options.allow_incomplete = true;
        let mut deleted = 0;
        let ended = self.delete_from(first, &mut deleted).await;
        match ended {
            Ok(()) if deleted == 0 => self.api.error(refusal),
            Err(error) if deleted == 0 => error,
            Ok(()) => outcome_unknown(&self.api.error(refusal)).with_advice(&format!(
                "Deleted the keys that could be reached ({deleted}), but other keys may remain. \
                 Repeat the request when more nodes are up, or add allow_incomplete=true."
            )),
            Err(error) => outcome_unknown(&error).with_advice(PARTLY_DELETED),
        }
    }

    async fn delete_from(&mut self, mut page: RangePage, deleted: &mut usize) -> Result<(), HttpError> {
        loop {
            self.range.range.after.clone_from(&page.next);
            let counts = self.delete(page).await?;
            *deleted += counts.deleted + counts.changed;
            if counts.next.is_none() {
                return Ok(());
            }
            (page, _) = self.read().await?;
        }
    }

    fn time_left(&self) -> Option<Duration> {
        Some(self.deadline.saturating_duration_since(Instant::now()))
    }
}

pub(super) fn contents_of(query: &mut Query<'_>) -> Result<RangeContents, HttpError> {
    let (values, contexts) = (flag(query, "values")?, flag(query, "contexts")?.unwrap_or(false));
    if flag(query, "count")? != Some(true) {
        return Ok(RangeContents::Entries { values: values.unwrap_or(true), contexts });
    }
    if values == Some(true) || contexts {
        return Err(HttpError::invalid("count=true cannot be combined with values or contexts: leave one out"));
    }
    Ok(RangeContents::Count)
}

fn request_of(query: &mut Query<'_>, contents: RangeContents) -> Result<RangeRequest, HttpError> {
    let range = GroupRange {
        group: query.required("group")?.into_owned().into(),
        prefix: query.bytes("prefix")?.unwrap_or_default().into_owned().into(),
        from: query.bytes("from")?.unwrap_or_default().into_owned().into(),
        to: query.bytes("to")?.map(|to| to.into_owned().into()),
        direction: direction_of(query)?,
        after: cursor_of(query)?,
    };
    let has_parts = flag(query, "parts")? == Some(true);
    let range = if has_parts { range.of_typed_parts().map_err(HttpError::invalid)? } else { range };
    let options = RangeOptions { allow_incomplete: allow_incomplete(query)?, ..RangeOptions::default() };
    Ok(RangeRequest { limit: limit_of(query)?, contents, options, ..RangeRequest::new(query.bucket()?, range) })
}

pub(super) fn direction_of(query: &mut Query<'_>) -> Result<Direction, HttpError> {
    Ok(if flag(query, "reverse")? == Some(true) { Direction::Descending } else { Direction::Ascending })
}

pub(super) fn cursor_of(query: &mut Query<'_>) -> Result<Option<Bytes>, HttpError> {
    let expected = "the `next` of a page, or the `cursor` of an entry";
    query.parsed("cursor", expected, |text| text.parse().ok().map(Cursor::into_key))
}

pub(super) fn limit_of(query: &mut Query<'_>) -> Result<usize, HttpError> {
    Ok(query.parsed("limit", "a number from 1", parse_limit)?.unwrap_or(usize::MAX))
}

fn parse_limit(text: &str) -> Option<usize> {
    match text.parse::<NonZeroUsize>() {
        Ok(limit) => Some(limit.get()),
        Err(error) => (*error.kind() == IntErrorKind::PosOverflow).then_some(usize::MAX),
    }
}

fn with_quorum(
    api: &Api,
    request: &Request,
    range: RangeRequest,
    parameters: &Parameters,
) -> Result<RangeRequest, HttpError> {
    let r = parameters.read_level(api.defaults(request, &any_key_of(&range.bucket)))?;
    Ok(RangeRequest { r, pr: parameters.pr, ..range })
}

/// The error names no sloppy quorum, because only primaries count towards the `r` of a range.
fn error_of_page(api: &Api, bucket: &BucketName, error: RequestError) -> HttpError {
    if bucket.properties().uses_paxos() { api.error_in(bucket, error) } else { api.error(error) }
}

async fn delete_page(
    api: &Api,
    request: Request,
    bucket: &BucketName,
    page: RangePage,
    parameters: &Parameters,
) -> Result<Deleted, HttpError> {
    let defaults = api.defaults(&request, &any_key_of(bucket));
    let (r, w) = parameters.clone().of_delete(defaults).levels_of_write(defaults)?;
    // A repeated request reads new contexts, so its deletes are new writes, and must not reuse an `Idempotency-Key`.
    let attempt = Attempt::new(api);
    let delete = |entry: ScanEntry| -> Result<PutRequest, HttpError> {
        let key = ObjectKey::new(bucket.clone(), entry.key).map_err(|_| HttpError::internal())?;
        Ok(PutRequest { context: entry.context, r, w, pw: parameters.pw, ..attempt.put(key, Value::Tombstone) })
    };
    let deletes = page.entries.into_iter().map(delete).collect::<Result<Vec<_>, _>>()?;
    let may_be_incomplete = page.options.may_be_incomplete == Some(true);
    let mut counts = Deleted { deleted: 0, changed: 0, next: page.next.map(cursor_after), may_be_incomplete };
    if deletes.is_empty() {
        return Ok(counts);
    }
    let replies = Arc::clone(&api.node.coordinator).put_many(request, deletes).boxed().await;
    let replies = replies.map_err(|error| api.error(error))?;
    let is_refusal = |error: &RequestError| !matches!(Outcome::of(error), Outcome::Unknown | Outcome::Internal);
    let all_refused = replies.iter().all(|reply| reply.as_ref().is_err_and(is_refusal));
    for reply in replies {
        match reply {
            Ok(stored) if stored.siblings == 0 => counts.deleted += 1,
            Ok(_) | Err(RequestError::ConditionNotMet(_)) => counts.changed += 1,
            Err(error) if all_refused => return Err(api.error_in(bucket, error)),
            Err(error) => return Err(outcome_unknown(&api.error_in(bucket, error))),
        }
    }
    Ok(counts)
}

/// Keeps only the first line of the cause, because the advice after that line applies to a single key.
fn outcome_unknown(cause: &HttpError) -> HttpError {
    HttpError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        Outcome::Unknown,
        cause.message().lines().next().unwrap_or_default(),
    )
}

pub(super) fn cursor_after(key: Bytes) -> String {
    Cursor::after_key(key).to_string()
}
