//! Reads the matches of a query page by page, from the index `riak` or from the key listing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use starling_client::range::Cursor;
use starling_core::access::Need;
use starling_core::index::{CursorCodec, IndexName, Scalar, Source, Term, TermRange};
use starling_core::name::BucketName;
use starling_core::quorum::Level;
use starling_proto::data::{KeysRequest, ListOptions, Listed, MAX_PAGE, RequestError};
use starling_proto::index::{
    INDEX_BUILDING, IndexCommand, IndexRequest, NO_SUCH_INDEX, QueryOptions, QueryPage, QueryRequest,
};
use starling_proto::range::RangeContents;
use starling_proto::trace::Trace;

use super::selection::{KeyRange, Selection};
use super::term_regex::TermRegex;
use super::{Match, Page};
use crate::http::call::{Call, Done};
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::{Api, indexes};
use crate::services::coordinator::Request;
use crate::support::telemetry::labels::Verb;

/// The pause between attempts while the index is being built. It doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

pub(super) struct Reader {
    pub api: Arc<Api>,
    pub who: Authorized,
    pub bucket: BucketName,
    pub selection: Selection,
    pub after: Option<Bytes>,
    pub regex: Option<TermRegex>,
    /// How many more matches `max_results` allows.
    pub room: usize,
    pub allow_incomplete: bool,
    pub may_create: bool,
    pub trace: Trace,
    pub timeout: Option<Duration>,
}

impl Reader {
    pub async fn next_page(&mut self) -> Result<Page, HttpError> {
        let mut page = self.read().await?;
        page.matches.retain(|found| self.regex.as_ref().is_none_or(|regex| regex.is_match(&found.term)));
        page.matches.truncate(self.room);
        self.room -= page.matches.len();
        // Riak's clients expect a continuation after each full answer, even if no match is left.
        if self.room == 0 {
            page.continuation = page.matches.last().map(|last| Cursor::after_key(last.position.clone()));
            page.next = None;
        }
        self.after.clone_from(&page.next);
        // An answer in progress must not undo a drop of the index.
        self.may_create = false;
        Ok(page)
    }

    /// Authorizes each page, so that a revoked permission also stops an answer that is in progress.
    async fn read(&self) -> Result<Page, HttpError> {
        self.api.authorize(&self.who, &Need::List(self.bucket.clone()))?;
        match &self.selection {
            Selection::Terms(range) => {
                self.api.authorize(&self.who, &Need::Read(self.bucket.clone()))?;
                self.api.call(self.call(Verb::Query), |request| self.read_terms(request, range)).await
            }
            Selection::Keys(range) => {
                self.api.call(self.call(Verb::ListKeys), |request| self.read_keys(request, range)).await
            }
            Selection::Nothing => Ok(Page::default()),
        }
    }

    fn call(&self, verb: Verb) -> Call<'static> {
        Call { verb, level: Level::Default, key: None, trace: self.trace, timeout: self.timeout }
    }

    /// A regular expression may reject most matches, so it needs whole pages.
    fn limit(&self) -> usize {
        if self.regex.is_some() { MAX_PAGE } else { self.room.min(MAX_PAGE) }
    }

    async fn read_terms(&self, request: Request, range: &TermRange) -> Result<Done<Page>, HttpError> {
        let mut answer = self.query_when_built(&request, range).await;
        if self.may_create && has_failed_with(&answer, NO_SUCH_INDEX) {
            let create = IndexRequest::new(self.bucket.clone(), IndexCommand::Create(IndexName::riak(), Source::Riak));
            indexes::execute(&self.api, &self.who, request.clone(), create)
                .await
                .map_err(|error| self.advise(error))?;
            answer = self.query_when_built(&request, range).await;
        }
        let QueryPage { found, terms, codec, options } =
            answer.map_err(|error| self.advise(HttpError::of_strict(&self.api.node, error)))?;
        let matches =
            found.entries.into_iter().zip(terms).map(|(entry, term)| match_of(&term, entry.key, codec)).collect();
        Ok((
            Page { matches, next: found.next, continuation: None, may_be_incomplete: options.may_be_incomplete },
            Vec::new(),
        ))
    }

    async fn query_when_built(&self, request: &Request, range: &TermRange) -> Result<QueryPage, RequestError> {
        let range = TermRange { after: self.after.clone(), ..range.clone() };
        let query = QueryRequest {
            limit: self.limit(),
            contents: RangeContents::Entries { values: false, contexts: false },
            options: QueryOptions { allow_incomplete: self.allow_incomplete, ..QueryOptions::default() },
            ..QueryRequest::new(self.bucket.clone(), IndexName::riak(), range)
        };
        let mut pause = FIRST_PAUSE;
        loop {
            let answer = self.api.node.coordinator.client_query(request.clone(), query.clone()).boxed().await;
            // Stop before the deadline, so that the error names the build and not a timeout.
            if !has_failed_with(&answer, INDEX_BUILDING) || request.time_left() < pause * 2 {
                return answer;
            }
            tokio::time::sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    fn advise(&self, error: HttpError) -> HttpError {
        if !matches!(error.kind(), NO_SUCH_INDEX | "denied") {
            return error;
        }
        let command = format!("starling index create {} riak", self.bucket.as_arguments());
        error.with_advice(&format!("This query needs the index `riak`. An operator creates it with `{command}`."))
    }

    async fn read_keys(&self, request: Request, range: &KeyRange) -> Result<Done<Page>, HttpError> {
        let (prefix, after) = (range.prefix.clone(), self.after.clone().max(range.after.clone()));
        let options = ListOptions { allow_incomplete: self.allow_incomplete };
        let keys = KeysRequest { bucket: self.bucket.clone(), prefix, after, limit: self.limit(), options };
        let listed = Arc::clone(&self.api.node.coordinator).key_listing(request, keys).boxed().await;
        let Listed { body, options } = listed.map_err(|error| self.api.error(error))?;
        let is_inside = |key: &Bytes| range.last.as_ref().is_none_or(|last| key <= last);
        let keys = body.keys.into_iter().filter(is_inside);
        let matches = keys.map(|key| Match { term: key.clone(), position: key.clone(), key }).collect();
        let next = body.next.filter(is_inside);
        Ok((Page { matches, next, continuation: None, may_be_incomplete: options.may_be_incomplete }, Vec::new()))
    }
}

fn has_failed_with(answer: &Result<QueryPage, RequestError>, kind: &str) -> bool {
    matches!(answer, Err(RequestError::Other(other)) if other.kind == kind)
}

/// A term of the index is the name of a field and a value. Riak calls that value the term.
fn match_of(term: &[Scalar], key: Bytes, codec: CursorCodec) -> Match {
    let value = match term.last() {
        Some(Scalar::Text(text)) => text.clone(),
        integer => integer.map(Scalar::to_string).unwrap_or_default(),
    };
    Match { term: value.into(), position: codec.encode(&Term::of(term).cut().entry(&key)), key }
}
