//! The change feed: following the writes and deletes of a bucket.
//!
//! Each acknowledged write is followed by an event with that state of the key, or a later one. States in between may be
//! skipped, events may repeat, and there is no order between keys. To continue after a restart, store the [`Cursor`] of a page
//! once its events are processed.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use starling_core::backoff::Backoff;
use starling_core::name::ObjectKey;
use starling_core::token::Partition;
use starling_proto::data::RequestError;
use starling_proto::feed::{
    FeedEvent, FeedPage, FeedRequest, FeedStart, FeedsPage, FeedsRequest, MAX_FEED_KEYS, MAX_FEED_WAIT, NO_MAJORITY,
};

use crate::attempt::PENALTY;
use crate::bucket::Bucket;
use crate::client::Client;
use crate::connection::Connection;
use crate::error::{Attempt, ClientError, Error};
use crate::retry::Access;
use crate::router::Target;
use crate::scan::Entry;

const DEFAULT_WAIT: Duration = Duration::from_secs(10);
/// A healthy node may need this long for a page besides the wait, if another member is slow.
const ROUND_TIME: Duration = Duration::from_secs(2);
/// How long [`Watch::pages`] keeps trying, unless [`Watch::retry_for`] says otherwise.
const DEFAULT_RETRY_FOR: Duration = Duration::from_secs(5 * 60);
/// The pauses between failed requests.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

impl Bucket {
    /// Follows the changes of the bucket. Its feed has to be on.
    ///
    /// ```no_run
    /// # async fn example(carts: starling_client::Bucket) -> Result<(), starling_client::Error> {
    /// use futures::TryStreamExt as _;
    /// use starling_client::watch::Event;
    /// let mut pages = carts.watch().with_scan().pages();
    /// while let Some(page) = pages.try_next().await? {
    ///     for event in page.events {
    ///         if let Event::Change(cart) = event {
    ///             println!("{:?} has {} siblings", cart.key(), cart.siblings().len());
    ///         }
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self) -> Watch {
        let request = FeedRequest { wait: DEFAULT_WAIT, ..FeedRequest::new(self.name.clone()) };
        let route =
            ObjectKey::new(self.name.clone(), rand::random::<u64>().to_string()).expect("a number is a valid key");
        Watch { client: self.client.clone(), request, route, retry_for: DEFAULT_RETRY_FOR, fails_fast: false }
    }
}

impl Client {
    /// The next pages of many feeds, for backups. Requests with the same `route` go to the same node if possible, and
    /// only that node can leave out duplicates.
    ///
    /// # Errors
    /// [`Error`], of the kind [`Unsupported`](crate::ErrorKind::Unsupported) if the node is too old for this call.
    #[doc(hidden)]
    pub async fn feeds(&self, route: u64, request: FeedsRequest) -> Result<Vec<Option<FeedsPage>>, Error> {
        let bucket = "feeds".parse().expect("the name is valid");
        let route = ObjectKey::new(bucket, route.to_string()).expect("a number is a valid key");
        let mut context = self.request(Target::Key(route), Access::Read, self.timeout);
        context.patience = context.patience.saturating_add(ROUND_TIME);
        let call = move |node: Connection, context| {
            let request = request.clone();
            async move { node.feeds(context, request).await }
        };
        Ok(self.router.call(&context, call).await?.answer.body)
    }
}

/// The changes of a bucket, from the first page on. Set its options, and read it with [`Watch::pages`] or [`Watch::page`].
///
/// It needs the permissions `read` and `list`.
#[derive(Clone)]
#[must_use = "a watch reads nothing until its pages are requested"]
pub struct Watch {
    client: Client,
    request: FeedRequest,
    /// All pages come from a primary of this key if possible. Only the node of the last page can leave out duplicates.
    route: ObjectKey,
    retry_for: Duration,
    fails_fast: bool,
}

/// The next events. A page is empty if nothing has changed, and then still has a newer cursor.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    pub events: Vec<Event>,
    /// Pass this to [`Watch::after`] to continue after this page.
    pub cursor: Cursor,
    /// Whether the nodes that have answered knew of no further change.
    pub is_caught_up: bool,
    /// Whether unreachable members could have acknowledged writes at the default quorum. Their events come after these members
    /// have returned.
    pub may_be_incomplete: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A scan begins: after [`Watch::with_scan`], or because changes were lost with a node that has left the cluster. A key that
    /// gets no change until [`Event::Scanned`] does not exist.
    Reset,
    /// The state of a key, with its values, its context and its clock. A key without a value is [deleted](Entry::is_deleted).
    Change(Entry),
    /// The scan has ended.
    Scanned,
}

/// A position in the feed. It works at any node, and its text is the same as over HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor(String);

impl Watch {
    /// Follows only keys with this prefix.
    pub fn prefix(mut self, prefix: impl Into<Bytes>) -> Watch {
        self.request.prefix = prefix.into();
        self
    }

    /// Follows only these partitions, so that several consumers can share a bucket. Partitions are numbered from 0, and
    /// [`Client::layout`] has their count.
    pub fn partitions(mut self, partitions: RangeInclusive<u16>) -> Watch {
        (self.request.first, self.request.last) = (Partition(*partitions.start()), Some(Partition(*partitions.end())));
        self
    }

    /// Begins with a scan of the present keys, and then follows their changes without a gap.
    pub fn with_scan(mut self) -> Watch {
        self.request.from = FeedStart::Start;
        self
    }

    /// Continues after the page that had this cursor. Set the same prefix and partitions as for that page.
    pub fn after(mut self, cursor: Cursor) -> Watch {
        self.request.from = FeedStart::After(cursor.0);
        self
    }

    /// The maximum number of changes in a page, from 1 to [`MAX_FEED_KEYS`].
    pub fn limit(mut self, limit: usize) -> Watch {
        self.request.limit = limit.clamp(1, MAX_FEED_KEYS);
        self
    }

    /// How long a node waits for a change before it returns an empty page: 10 s by default, and [`MAX_FEED_WAIT`] at most.
    /// Each request may take this time in addition to the client's timeout.
    pub fn wait(mut self, wait: Duration) -> Watch {
        self.request.wait = wait.min(MAX_FEED_WAIT);
        self
    }

    /// How long [`Watch::pages`] keeps trying while the cluster cannot serve the feed; 5 minutes by default.
    pub fn retry_for(self, retry_for: Duration) -> Watch {
        Watch { retry_for, ..self }
    }

    /// Makes [`Watch::page`] fail at once, with the [code](Error::code) [`NO_MAJORITY`], if its node lacks a majority of some
    /// partition's primaries. This suits a consumer that has other buckets to read. That node may only be cut off, so try
    /// again at once: the client then prefers other nodes.
    pub fn fail_fast(self) -> Watch {
        Watch { fails_fast: true, ..self }
    }

    /// Reads the next page, and continues after that page in the next call. After an error, the next call reads the same page.
    /// Without a cursor, the first page comes at once and has no changes.
    ///
    /// # Errors
    /// [`Error`], of the kind [`CursorExpired`](crate::ErrorKind::CursorExpired) if the watch has to begin again [with a scan](Watch::with_scan).
    pub async fn page(&mut self) -> Result<Page, Error> {
        let Watch { client, request, route, fails_fast, .. } = self.clone();
        let wait = if matches!(request.from, FeedStart::After(_)) { request.wait } else { Duration::ZERO };
        let mut context = client.request(Target::Key(route), Access::Read, client.timeout.saturating_add(wait));
        context.patience = context.patience.saturating_add(wait + ROUND_TIME);
        let call = move |node: Connection, context| {
            let request = request.clone();
            async move {
                node.feed(context, request).await.map(|answer| match answer {
                    // The router takes this error for an answer, and so does not repeat the request.
                    Err(RequestError::Other(other)) if fails_fast && other.kind == NO_MAJORITY => Ok(Err(other)),
                    answer => answer.map(Ok),
                })
            }
        };
        let reply = client.router.call(&context, call).await?;
        let FeedPage { events, cursor, is_caught_up, options } = reply.answer.map_err(|other| {
            client.router.avoid(&reply.via, PENALTY);
            let tried = vec![Attempt { address: reply.via, reason: other.message }];
            Error::with_code(ClientError::Unavailable { tried }, other.kind)
        })?;
        self.request.from = FeedStart::After(cursor.clone());
        Ok(Page {
            events: events.into_iter().map(Event::of).collect(),
            cursor: Cursor(cursor),
            is_caught_up,
            may_be_incomplete: options.may_be_incomplete,
        })
    }

    /// Reads one page after another, and reconnects by itself. The stream ends only after an error: one that a retry cannot
    /// fix, or the last one of [`Watch::retry_for`].
    pub fn pages(self) -> BoxStream<'static, Result<Page, Error>> {
        stream::try_unfold(self, |mut watch| async move { Ok(Some((watch.page_with_retries().await?, watch))) }).boxed()
    }

    async fn page_with_retries(&mut self) -> Result<Page, Error> {
        let (mut backoff, mut first_failure) = (BACKOFF, None);
        loop {
            match self.page().await {
                Err(error) if error.kind().is_temporary() => {
                    if first_failure.get_or_insert_with(tokio::time::Instant::now).elapsed() >= self.retry_for {
                        return Err(error);
                    }
                    tokio::time::sleep(backoff.advance().mul_f64(rand::random_range(0.5..1.5))).await;
                }
                page => return page,
            }
        }
    }
}

impl Event {
    fn of(event: FeedEvent) -> Event {
        match event {
            FeedEvent::Reset => Event::Reset,
            FeedEvent::Change(entry) => Event::Change(Entry(entry)),
            FeedEvent::Scanned => Event::Scanned,
        }
    }
}

impl Cursor {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The node checks the text when the cursor is used.
impl From<String> for Cursor {
    fn from(text: String) -> Cursor {
        Cursor(text)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
