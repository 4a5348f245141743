//! Ranges: neighbouring keys of one group in an ordered bucket.
//!
//! The bytes before a key's first `/` are its *group*, and the bytes after that `/` are its *sort key*. Each key of a
//! range has the guarantees of a get. A range is not a snapshot.
//!
//! ```no_run
//! # async fn example(client: starling_client::Client) -> Result<(), starling_client::Error> {
//! let readings = client.ordered("readings")?;
//! readings.put("device-7/2026-12-30T10:00:00Z", "21.5").await?;
//! for reading in readings.range("device-7").reverse().limit(20).await?.entries {
//!     println!("{:?}: {:?}", reading.key(), reading.values().next());
//! }
//! # Ok(())
//! # }
//! ```

mod cursor;
mod delete;

use std::future::{IntoFuture, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use starling_core::key_parts::Parts;
use starling_core::name::BucketType;
use starling_core::quorum::Level;
use starling_core::range::{Direction, GroupRange};
use starling_proto::data::{PAGE_TIME, SILENT_MEMBER_WAIT};
use starling_proto::range::{RangeContents, RangePage, RangeRequest};

pub use self::cursor::{Cursor, InvalidCursor};
pub use self::delete::{DeleteRange, Deleted};
use crate::connection::Connection;
use crate::error::invalid;
use crate::retry::Access;
use crate::router::{Hedging, Target};
pub use crate::scan::Entry;
use crate::tuple::{InvalidTuple, ToPart, ToParts};
use crate::{Bucket, Client, ClientError, Error, Listing};

/// A range or a query with a limit of up to this many keys is hedged as early as a get. A longer page can
/// keep a healthy node busy for [`PAGE_TIME`], so a hedge would double the most expensive reads.
pub(crate) const SHORT_RANGE: usize = 100;

impl Client {
    /// Opens an ordered bucket. It behaves like a plain bucket, and also has [ranges](Bucket::range).
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the name is not valid for a bucket.
    pub fn ordered(&self, bucket: &str) -> Result<Bucket, ClientError> {
        Ok(self.bucket_named(self.bucket(bucket)?.name.with_type(BucketType::Ordered)))
    }

    /// Opens a bucket that behaves like a [strict bucket](Client::strict), and also has [ranges](Bucket::range).
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the name is not valid for a bucket.
    pub fn ordered_strict(&self, bucket: &str) -> Result<Bucket, ClientError> {
        Ok(self.bucket_named(self.bucket(bucket)?.name.with_type(BucketType::OrderedStrict)))
    }
}

impl Bucket {
    /// The keys of an ordered bucket that begin with `group` and a `/`, in ascending order and with their values and
    /// contexts.
    pub fn range(&self, group: impl Into<Bytes>) -> Range {
        let range = GroupRange { group: group.into(), ..GroupRange::default() };
        let contents = RangeContents::Entries { values: true, contexts: true };
        let request = RangeRequest { contents, pr: self.primaries, ..RangeRequest::new(self.name.clone(), range) };
        Range {
            bucket: self.clone(),
            request,
            needs_contexts: false,
            has_parts: false,
            prefix_parts: None,
            invalid_parts: None,
            timeout: self.client.timeout,
        }
    }

    /// The keys that [`make_key`](crate::tuple::make_key) has made with this first part.
    pub fn range_of(&self, first_part: impl ToPart) -> Range {
        self.range("").with_parts((first_part,), |range, parts| range.request.range.group = parts.key().into())
    }
}

/// A range. Set its options, and read it with `.await`, which collects all entries up to the [limit](Range::limit). Read a
/// large range with [`Range::pages`].
///
/// Keys and counts need the permission `list`. Values and contexts also need the permission `read`.
#[derive(Clone)]
#[must_use = "a range reads nothing until it is awaited"]
pub struct Range {
    bucket: Bucket,
    request: RangeRequest,
    needs_contexts: bool,
    /// Whether the group, a bound or the prefix was given as parts.
    has_parts: bool,
    prefix_parts: Option<Parts>,
    /// Reported when the range is read.
    invalid_parts: Option<InvalidTuple>,
    timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Page {
    pub entries: Vec<Entry>,
    /// Pass this to [`Range::after`] to continue. None if the range is known to have ended.
    pub next: Option<Cursor>,
    /// Only for a [complete](Range::complete) range: like [`Listing::may_be_incomplete`]. It is also true if the node runs
    /// version 0.1.4, which cannot check.
    pub may_be_incomplete: bool,
}

impl Range {
    /// The lowest sort key, inclusive. It is the lower bound in a reverse range too.
    pub fn from(mut self, sort_key: impl Into<Bytes>) -> Range {
        self.request.range.from = sort_key.into();
        self
    }

    /// The upper bound of the sort keys, exclusive.
    pub fn to(mut self, sort_key: impl Into<Bytes>) -> Range {
        self.request.range.to = Some(sort_key.into());
        self
    }

    /// Only the sort keys with this prefix.
    pub fn prefix(mut self, prefix: impl Into<Bytes>) -> Range {
        self.request.range.prefix = prefix.into();
        self.prefix_parts = None;
        self
    }

    /// Like [`Range::from`], for the [parts](crate::tuple) that follow the group.
    pub fn from_parts(self, parts: impl ToParts) -> Range {
        self.with_parts(parts, |range, parts| range.request.range.from = parts.sort_key().into())
    }

    /// Like [`Range::to`], for the parts that follow the group.
    pub fn to_parts(self, parts: impl ToParts) -> Range {
        self.with_parts(parts, |range, parts| range.request.range.to = Some(parts.sort_key().into()))
    }

    /// Only the keys in which these whole parts follow the group.
    pub fn prefix_parts(self, parts: impl ToParts) -> Range {
        self.with_parts(parts, |range, parts| range.prefix_parts = Some(parts))
    }

    /// Begins with the highest key.
    pub fn reverse(mut self) -> Range {
        self.request.range.direction = Direction::Descending;
        self
    }

    /// The most keys of all pages together. A limit of 0 is refused.
    pub fn limit(mut self, limit: usize) -> Range {
        self.request.limit = limit;
        self
    }

    /// Continues after an earlier page. None begins at the start.
    pub fn after(mut self, cursor: impl Into<Option<Cursor>>) -> Range {
        self.request.range.after = cursor.into().map(Cursor::into_key);
        self
    }

    /// Leaves out the values and the contexts. [`Range::contexts`] keeps the contexts.
    pub fn keys_only(mut self) -> Range {
        self.request.contents = RangeContents::Entries { values: false, contexts: self.needs_contexts };
        self
    }

    /// Returns the context and the clock of each key, even with [`Range::keys_only`].
    pub fn contexts(mut self) -> Range {
        self.needs_contexts = true;
        self.request.contents = RangeContents::Entries { values: self.request.contents.has_values(), contexts: true };
        self
    }

    /// How many replicas have to answer. In a strict bucket, 1 makes a [stale read](crate::Get::stale).
    pub fn r(mut self, r: Level) -> Range {
        self.request.r = r;
        self
    }

    /// See [`Get::pr`](crate::Get::pr).
    pub fn pr(mut self, pr: Level) -> Range {
        self.request.pr = pr;
        self
    }

    /// See [`Get::sloppy`](crate::Get::sloppy).
    pub fn sloppy(self) -> Range {
        self.pr(Level::SLOPPY)
    }

    /// For a [complete](Range::complete) range: see [`Keys::allow_incomplete`](crate::Keys::allow_incomplete).
    pub fn allow_incomplete(mut self) -> Range {
        self.request.options.allow_incomplete = true;
        self
    }

    /// Also asks the fallbacks that may hold sloppy writes. The range then has every key that was acknowledged at the bucket's
    /// write quorum, or it fails, or it [may be incomplete](Page::may_be_incomplete). A [delete](Range::delete) always does this.
    pub fn complete(mut self) -> Range {
        self.request.options.complete = true;
        self
    }

    /// The time limit of each page, including retries.
    pub fn timeout(self, timeout: Duration) -> Range {
        Range { timeout, ..self }
    }

    /// Reads the range page by page. A page can be short, or even empty, and not be the last. The stream ends after an error.
    pub fn pages(self) -> BoxStream<'static, Result<Page, Error>> {
        let page = |RangePage { entries, next, options, .. }| Page {
            entries: entries.into_iter().map(Entry).collect(),
            next: next.map(Cursor::after_key),
            may_be_incomplete: options.may_be_incomplete == Some(true),
        };
        self.replies().map_ok(page).boxed()
    }

    /// Counts the keys, up to the limit. The replicas read every key for this.
    ///
    /// # Errors
    /// The errors of a get. A [complete](Range::complete) range is refused: use [`Range::complete_count`].
    pub async fn count(self) -> Result<u64, Error> {
        if self.request.options.complete {
            return Err(invalid("`count` cannot return the flag `may_be_incomplete`: use `complete_count`").into());
        }
        Ok(self.count_pages().await?.found)
    }

    /// Counts the keys as a [complete](Range::complete) range.
    ///
    /// # Errors
    /// The errors of a get.
    pub async fn complete_count(self) -> Result<Listing<u64>, Error> {
        self.complete().count_pages().await
    }

    async fn count_pages(mut self) -> Result<Listing<u64>, Error> {
        self.request.contents = RangeContents::Count;
        let mut pages = self.replies();
        let mut count = Listing { found: 0, may_be_incomplete: false };
        while let Some(page) = pages.try_next().await? {
            count.found += page.count as u64;
            count.may_be_incomplete |= page.options.may_be_incomplete == Some(true);
        }
        Ok(count)
    }

    fn with_parts(mut self, parts: impl ToParts, set: impl FnOnce(&mut Range, Parts)) -> Range {
        self.has_parts = true;
        match parts.to_parts() {
            Ok(parts) if parts.is_empty() => self.invalid_parts = Some(InvalidTuple::Length(0)),
            Ok(parts) => set(&mut self, Parts(parts)),
            Err(invalid) => self.invalid_parts = Some(invalid),
        }
        self
    }

    fn replies(mut self) -> BoxStream<'static, Result<RangePage, Error>> {
        if let Some(parts) = &self.prefix_parts {
            match self.request.range.within_parts(parts) {
                Ok(range) => self.request.range = range,
                Err(error) => return stream::iter([Err(invalid(error).into())]).boxed(),
            }
        }
        let replies = stream::try_unfold(Some(self), |rest| async move {
            let Some(mut range) = rest else { return Ok(None) };
            let page = range.send().await?;
            range.request.limit = range.request.limit.saturating_sub(page.count);
            range.request.range.after.clone_from(&page.next);
            let rest = (page.next.is_some() && range.request.limit > 0).then_some(range);
            Ok(Some((page, rest)))
        });
        replies.boxed()
    }

    async fn send(&self) -> Result<RangePage, Error> {
        self.bucket.read_with_failover(self.timeout, |client, timeout| self.send_with(client, timeout).boxed()).await
    }

    async fn send_with(&self, client: Client, timeout: Duration) -> Result<RangePage, Error> {
        let request = &self.request;
        if let Some(invalid) = self.invalid_parts {
            return Err(invalid.into());
        }
        if request.limit == 0 {
            return Err(invalid("the limit of a range is at least 1").into());
        }
        let (group, _) = request.range.resolve(&request.bucket).map_err(invalid)?;
        let mut context = client.request(Target::Key(group), Access::Read, timeout);
        context.patience = context.patience.max(PAGE_TIME * 3 / 2);
        if request.options.complete {
            // Another node would have to wait for the same silent members.
            context.patience = context.patience.saturating_add(SILENT_MEMBER_WAIT);
        }
        let asks_all = request.options.complete || [request.r, request.pr].contains(&Level::All);
        let is_movable = request.limit <= SHORT_RANGE && !asks_all;
        context.hedging = Hedging::movable_if(is_movable, 0);
        let call = |node: Connection, context| {
            let mut request = request.clone();
            request.options.is_failover = client.is_failover;
            async move { node.range(context, request).await }
        };
        let mut page: RangePage = client.router.call(&context, call).await?.answer;
        // An older node ignores the option. Its linearizable read of strict keys is complete anyway.
        let is_linearizable =
            request.bucket.properties().uses_paxos() && !matches!(request.r, Level::One | Level::Count(1));
        page.options.may_be_incomplete.get_or_insert(request.options.complete && !is_linearizable);
        Ok(page)
    }
}

impl IntoFuture for Range {
    type Output = Result<Page, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let append = |mut all: Page, page: Page| {
            all.entries.extend(page.entries);
            all.may_be_incomplete |= page.may_be_incomplete;
            ready(Ok(Page { next: page.next, ..all }))
        };
        self.pages().try_fold(Page::default(), append).boxed()
    }
}
