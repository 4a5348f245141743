//! Riak's index queries: `/buckets/B/index/FIELD/VALUE` and `/buckets/B/index/FIELD/START/END`.
//!
//! `selection.rs` reads the path, `reader.rs` fetches the matches page by page, and `writer.rs` formats them. As in a list
//! of keys, each page has a deadline of its own, and is sent before the next page is read.

mod reader;
mod selection;
mod term_regex;
mod writer;

use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use hyper::http::request::Parts;
use starling_client::range::Cursor;

use self::reader::Reader;
use self::selection::IndexPath;
use self::term_regex::TermRegex;
use self::writer::Writer;
use crate::http::browsers::is_browser;
use crate::http::error::HttpError;
use crate::http::guard::Authorized;
use crate::http::parameters::allow_incomplete;
use crate::http::representation::add_sandbox;
use crate::http::target::{Query, bucket_of};
use crate::http::{Answer, Api, response};

const KNOWN: &str =
    "return_terms, max_results, continuation, stream, pagination_sort, term_regex, allow_incomplete and timeout";

struct Match {
    term: Bytes,
    key: Bytes,
    /// The query continues after this cursor or key.
    position: Bytes,
}

#[derive(Default)]
struct Page {
    matches: Vec<Match>,
    /// Where the next page of this answer begins. None if the answer ends.
    next: Option<Bytes>,
    /// Where the client can continue, if the answer has reached `max_results`.
    continuation: Option<Cursor>,
    may_be_incomplete: bool,
}

/// An answer that is being sent.
struct Output {
    reader: Reader,
    writer: Writer,
    has_more: bool,
}

pub async fn query(State(api): State<Arc<Api>>, Extension(who): Extension<Authorized>, request: Request) -> Answer {
    let (head, _body) = request.into_parts();
    let mut output = Output::of(api, who, &head).await?;
    // Read the first page before sending the headers, so that most failures get a proper error status.
    let first = output.write_page().boxed().await?;
    let content_type = output.writer.content_type();
    let body = if output.has_more {
        Body::from_stream(stream::iter([Ok(first)]).chain(stream::try_unfold(output, Output::next_chunk)))
    } else {
        Body::from(first)
    };
    let mut response = response(content_type, body);
    add_sandbox(response.headers_mut());
    Ok(response)
}

impl Output {
    async fn of(api: Arc<Api>, who: Authorized, head: &Parts) -> Result<Output, HttpError> {
        let (path, mut query) = (IndexPath::of(&head.uri)?, Query::of(&head.uri));
        // Riak's clients add the term of an exact query themselves.
        let has_terms = query.switch("return_terms")? == Some(true) && path.is_range();
        let is_stream = query.switch("stream")? == Some(true);
        // Accept and ignore `pagination_sort`, because the results are always sorted.
        query.switch("pagination_sort")?;
        let most =
            query.parsed("max_results", "a number from 1 to 4294967295", |text| text.parse::<NonZeroU32>().ok())?;
        let cursor =
            query.parsed("continuation", "the continuation of an answer", |text| text.parse::<Cursor>().ok())?;
        let millis =
            query.parsed("timeout", "a number of milliseconds up to 4294967295", |text| text.parse::<u32>().ok())?;
        let pattern = query.parsed("term_regex", "text in UTF-8", |text| Some(text.to_owned()))?;
        let allow_incomplete = allow_incomplete(&mut query)?;
        query.finish(KNOWN)?;
        let regex = match pattern {
            Some(_) if path.has_integers() => {
                return Err(HttpError::invalid("term_regex cannot be combined with a field that ends in _int"));
            }
            Some(pattern) => Some(TermRegex::compile(pattern).await?),
            None => None,
        };
        let (bucket, after) = (bucket_of(&head.uri)?, cursor.map(Cursor::into_key));
        let reader = Reader {
            selection: path.selection(&bucket, after.as_ref())?,
            bucket,
            after,
            regex,
            allow_incomplete,
            room: most.map_or(usize::MAX, |most| most.get() as usize),
            // Any site can make a browser send a GET, so such a request must change nothing.
            may_create: !is_browser(&head.headers),
            trace: api.trace(&head.headers),
            // Riak's clients send 0 for the longest timeout.
            timeout: millis.filter(|millis| *millis > 0).map(|millis| Duration::from_millis(millis.into())),
            api,
            who,
        };
        let writer = if is_stream { Writer::multipart(has_terms) } else { Writer::whole(has_terms) };
        Ok(Output { reader, writer, has_more: true })
    }

    async fn write_page(&mut self) -> Result<Bytes, HttpError> {
        let page = self.reader.next_page().await?;
        self.has_more = page.next.is_some();
        self.reader.api.outgoing.send(self.writer.write(&page)?.into())
    }

    /// An error ends the response without its final chunk, so no client mistakes the answer for complete.
    async fn next_chunk(mut self) -> io::Result<Option<(Bytes, Output)>> {
        if !self.has_more {
            return Ok(None);
        }
        let written = self.write_page().boxed().await;
        match written {
            Ok(chunk) => Ok(Some((chunk, self))),
            Err(error) => {
                let last =
                    self.writer.write_error(&error).ok_or_else(|| io::Error::other("a page of a query has failed"))?;
                Ok(Some((last.into(), Output { has_more: false, ..self })))
            }
        }
    }
}
