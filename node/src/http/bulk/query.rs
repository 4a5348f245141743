//! `GET /v1/query`: one page of the keys that a secondary index finds.

use std::ops::Bound;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{self, State};
use futures::FutureExt as _;
use serde::Serialize;
use serde_json::value::RawValue;
use starling_core::access::Need;
use starling_core::index::{CursorCodec, Scalar, Term, TermRange};
use starling_core::quorum::Level;
use starling_proto::index::{QueryOptions, QueryPage, QueryRequest};
use starling_proto::scan::ScanEntry;

use crate::http::bulk::output::{Entry, EntryWithCursor, respond};
use crate::http::bulk::range::{contents_of, cursor_after, cursor_of, direction_of, limit_of};
use crate::http::call::Call;
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::parameters::{allow_incomplete, flag, index_name, timeout};
use crate::http::target::Query;
use crate::http::{Answer, Api};
use crate::services::coordinator::Request;
use crate::support::telemetry::labels::Verb;

const KNOWN: &str = "bucket, type, index, equal, from, to, through, prefix, left_out, reverse, limit, cursor, values, \
                     contexts, count, allow_incomplete and timeout";
const SCALAR: &str = r#"one JSON scalar, such as 7 or "Bern" with its quotes"#;
const SCALARS: &str = r#"a JSON array of scalars, such as ["Bern",7]"#;

#[derive(Serialize)]
struct Page {
    entries: Vec<Match>,
    count: usize,
    next: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_be_incomplete: bool,
}

#[derive(Serialize)]
struct Match {
    #[serde(flatten)]
    entry: EntryWithCursor,
    /// Raw JSON, because a `Value` would round long numbers.
    term: Vec<Box<RawValue>>,
}

pub async fn get_query(
    State(api): State<Arc<Api>>,
    Extension(who): Extension<Authorized>,
    request: extract::Request,
) -> Answer {
    let (head, _body) = request.into_parts();
    let mut query = Query::of(&head.uri);
    let (asked, timeout) = (request_of(&mut query)?, timeout(&mut query)?);
    query.finish(KNOWN)?;
    // Even a count reveals what the values contain.
    api.authorize(&who, &Need::Read(asked.bucket.clone()))?;
    let (node, has_values) = (&api.node, asked.contents.has_values());
    let call = Call { verb: Verb::Query, level: Level::Default, key: None, trace: api.trace(&head.headers), timeout };
    let work = |request: Request| async move {
        let page = node.coordinator.client_query(request, asked).boxed().await;
        page.map(|page| (page, Vec::new())).map_err(|error| HttpError::of_strict(node, error))
    };
    let page = api.call(call, work).await?;
    respond(&api, &Page::new(page, has_values))
}

fn request_of(query: &mut Query<'_>) -> Result<QueryRequest, HttpError> {
    let (bucket, index) = (query.bucket()?, index_name(query, "index")?);
    let range = TermRange {
        equal: query.parsed("equal", SCALARS, parse_scalars)?.unwrap_or_default(),
        prefix: query.parsed("prefix", "text in UTF-8", |text| Some(text.to_owned()))?,
        from: scalar(query, "from")?,
        to: upper_bound(query)?,
        left_out: flag(query, "left_out")?.unwrap_or(false),
        direction: direction_of(query)?,
        after: cursor_of(query)?,
    };
    let first = QueryRequest::new(bucket, index, range);
    let options = QueryOptions { allow_incomplete: allow_incomplete(query)?, ..QueryOptions::default() };
    Ok(QueryRequest { limit: limit_of(query)?, contents: contents_of(query)?, options, ..first })
}

fn parse_scalars(json: &str) -> Option<Vec<Scalar>> {
    let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    items.into_iter().map(|item| Scalar::from_json(item.get()).ok()).collect()
}

fn scalar(query: &mut Query<'_>, name: &str) -> Result<Option<Scalar>, HttpError> {
    query.parsed(name, SCALAR, |json| Scalar::from_json(json).ok())
}

fn upper_bound(query: &mut Query<'_>) -> Result<Bound<Scalar>, HttpError> {
    match (scalar(query, "to")?, scalar(query, "through")?) {
        (None, None) => Ok(Bound::Unbounded),
        (Some(to), None) => Ok(Bound::Excluded(to)),
        (None, Some(through)) => Ok(Bound::Included(through)),
        (Some(_), Some(_)) => Err(HttpError::invalid("`to` cannot be combined with `through`: leave one out")),
    }
}

impl Page {
    fn new(QueryPage { found, terms, codec, options }: QueryPage, has_values: bool) -> Page {
        Page {
            entries: found
                .entries
                .into_iter()
                .zip(terms)
                .map(|(entry, term)| Match::new(entry, &term, has_values, codec))
                .collect(),
            count: found.count,
            next: found.next.map(cursor_after),
            may_be_incomplete: options.may_be_incomplete,
        }
    }
}

impl Match {
    fn new(entry: ScanEntry, term: &[Scalar], has_values: bool, codec: CursorCodec) -> Match {
        let cursor = cursor_after(codec.encode(&Term::of(term).cut().entry(&entry.key)));
        let raw = |scalar: &Scalar| RawValue::from_string(scalar.to_string()).expect("a scalar is displayed as JSON");
        Match {
            entry: EntryWithCursor { entry: Entry::new(entry, has_values), cursor },
            term: term.iter().map(raw).collect(),
        }
    }
}
