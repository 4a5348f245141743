//! Queries of a secondary index.

use std::future::{IntoFuture, ready};
use std::ops::Bound;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use starling_core::index::{Scalar, TermRange};
use starling_core::range::Direction;
use starling_proto::data::PAGE_TIME;
use starling_proto::index::{QueryOptions, QueryPage, QueryRequest};
use starling_proto::range::RangeContents;

use crate::connection::Connection;
use crate::error::invalid;
use crate::range::{Cursor, Entry, SHORT_RANGE};
use crate::retry::Access;
use crate::router::{Hedging, Target};
use crate::{Bucket, Client, Error, Listing};

impl Bucket {
    /// The keys that an index finds, with their values and contexts. They are sorted by the index's fields, and then by key.
    pub fn query(&self, index: impl Into<String>) -> Query {
        Query {
            bucket: self.clone(),
            index: index.into(),
            range: TermRange::default(),
            limit: usize::MAX,
            contents: RangeContents::Entries { values: true, contexts: true },
            needs_contexts: false,
            options: QueryOptions::default(),
            timeout: self.client.timeout,
        }
    }
}

/// A query. Call [`Query::equal`] for each leading field, and set bounds for the next field. A bound matches only values of
/// its own JSON type. `.await` collects all matches up to the [limit](Query::limit). Read many matches with [`Query::pages`].
///
/// A query needs the permissions `list` and `read`. It is not a snapshot.
#[derive(Clone)]
#[must_use = "a query reads nothing until it is awaited"]
pub struct Query {
    bucket: Bucket,
    index: String,
    range: TermRange,
    limit: usize,
    contents: RangeContents,
    needs_contexts: bool,
    options: QueryOptions,
    timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Page {
    pub matches: Vec<Match>,
    /// Pass this to [`Query::after`] to continue. None if the query is known to have ended.
    pub next: Option<Cursor>,
    /// Like [`Listing::may_be_incomplete`].
    pub may_be_incomplete: bool,
}

/// A key matches once for each of its terms. Arrays and siblings can give a key several terms.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Match {
    /// The values of the index's fields.
    pub term: Vec<Scalar>,
    /// The key with all its siblings, of which at least one has the term.
    pub entry: Entry,
}

impl Query {
    /// The value of the next field.
    pub fn equal(mut self, value: impl Into<Scalar>) -> Query {
        self.range.equal.push(value.into());
        self
    }

    /// The inclusive lower bound. It is the lower bound in a reverse query too.
    pub fn from(mut self, value: impl Into<Scalar>) -> Query {
        self.range.from = Some(value.into());
        self
    }

    /// The exclusive upper bound.
    pub fn to(mut self, value: impl Into<Scalar>) -> Query {
        self.range.to = Bound::Excluded(value.into());
        self
    }

    /// An inclusive upper bound, in place of [`Query::to`].
    pub fn through(mut self, value: impl Into<Scalar>) -> Query {
        self.range.to = Bound::Included(value.into());
        self
    }

    /// Only the texts with this prefix.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Query {
        self.range.prefix = Some(prefix.into());
        self
    }

    /// Finds the values that have no entry in the index, because they are not JSON, lack a field, or exceed a limit.
    pub fn left_out(mut self) -> Query {
        self.range.left_out = true;
        self
    }

    /// Begins with the highest term.
    pub fn reverse(mut self) -> Query {
        self.range.direction = Direction::Descending;
        self
    }

    /// The most matches of all pages together. A limit of 0 is refused. With a limit of up to 100, the query is hedged if
    /// its node is silent.
    pub fn limit(self, limit: usize) -> Query {
        Query { limit, ..self }
    }

    /// Continues after an earlier page. None begins at the start. The cursor of another index is refused.
    pub fn after(mut self, cursor: impl Into<Option<Cursor>>) -> Query {
        self.range.after = cursor.into().map(Cursor::into_key);
        self
    }

    /// Leaves out the values and the contexts. [`Query::contexts`] keeps the contexts.
    pub fn keys_only(self) -> Query {
        Query { contents: RangeContents::Entries { values: false, contexts: self.needs_contexts }, ..self }
    }

    /// Returns the context and the clock of each key, even with [`Query::keys_only`].
    pub fn contexts(self) -> Query {
        Query {
            contents: RangeContents::Entries { values: self.contents.has_values(), contexts: true },
            needs_contexts: true,
            ..self
        }
    }

    /// See [`Keys::allow_incomplete`](crate::Keys::allow_incomplete). The query then also skips the values that exceed the
    /// limits of the index, if it cannot check them.
    pub fn allow_incomplete(mut self) -> Query {
        self.options.allow_incomplete = true;
        self
    }

    /// The time limit of each page, including retries.
    pub fn timeout(self, timeout: Duration) -> Query {
        Query { timeout, ..self }
    }

    /// Reads page by page. A page can be short, or even empty, and not be the last. The stream ends after an error.
    pub fn pages(self) -> BoxStream<'static, Result<Page, Error>> {
        let page = |QueryPage { found, terms, options, .. }| Page {
            matches: terms
                .into_iter()
                .zip(found.entries)
                .map(|(term, entry)| Match { term, entry: Entry(entry) })
                .collect(),
            next: found.next.map(Cursor::after_key),
            may_be_incomplete: options.may_be_incomplete,
        };
        self.replies().map_ok(page).boxed()
    }

    /// Counts the matches, up to the limit. The nodes read every value for this.
    ///
    /// # Errors
    /// The errors of a listing, and the [codes](Error::code) `no_such_index` and `index_building`.
    pub async fn count(self) -> Result<Listing<u64>, Error> {
        let mut pages = Query { contents: RangeContents::Count, ..self }.replies();
        let mut count = Listing { found: 0, may_be_incomplete: false };
        while let Some(page) = pages.try_next().await? {
            count.found += page.found.count as u64;
            count.may_be_incomplete |= page.options.may_be_incomplete;
        }
        Ok(count)
    }

    fn replies(self) -> BoxStream<'static, Result<QueryPage, Error>> {
        let replies = stream::try_unfold(Some(self), |rest| async move {
            let Some(mut query) = rest else { return Ok(None) };
            let page = query.send().await?;
            query.limit = query.limit.saturating_sub(page.found.count);
            query.range.after.clone_from(&page.found.next);
            let rest = (page.found.next.is_some() && query.limit > 0).then_some(query);
            Ok(Some((page, rest)))
        });
        replies.boxed()
    }

    async fn send(&self) -> Result<QueryPage, Error> {
        self.bucket.read_with_failover(self.timeout, |client, timeout| self.send_with(client, timeout).boxed()).await
    }

    async fn send_with(&self, client: Client, timeout: Duration) -> Result<QueryPage, Error> {
        if self.limit == 0 {
            return Err(invalid("the limit of a query is at least 1").into());
        }
        let first =
            QueryRequest::new(self.bucket.name.clone(), self.index.parse().map_err(invalid)?, self.range.clone());
        let options = QueryOptions { is_failover: client.is_failover, ..self.options.clone() };
        let request = &QueryRequest { limit: self.limit, contents: self.contents, options, ..first };
        let mut context = client.request(Target::AnyNode, Access::Read, timeout);
        context.patience = context.patience.max(PAGE_TIME * 3 / 2);
        context.hedging = Hedging::movable_if(self.limit <= SHORT_RANGE, 0);
        let call = |node: Connection, context| async move { node.query(context, request.clone()).await };
        Ok(client.router.call(&context, call).await?.answer)
    }
}

impl IntoFuture for Query {
    type Output = Result<Page, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let append = |mut all: Page, page: Page| {
            all.matches.extend(page.matches);
            all.may_be_incomplete |= page.may_be_incomplete;
            ready(Ok(Page { next: page.next, ..all }))
        };
        self.pages().try_fold(Page::default(), append).boxed()
    }
}
