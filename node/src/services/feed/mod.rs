//! Serves the change feed. [`starling_core::feed`] explains the protocol, and makes its decisions.
//!
//! [`Feed::page`] begins a cursor, continues its scan, or follows the logs. Following repeats rounds until there is an event
//! or the consumer's wait is over. A round reads the logs (`member_logs.rs`), and then the keys that they name
//! (`key_states.rs`). `tables.rs` translates the keys and the cursors of a table. `many.rs` runs one round for
//! the cursors of many buckets.

mod key_states;
mod many;
mod member_logs;
mod metrics;
mod retention;
mod sessions;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use starling_core::backoff::Backoff;
use starling_core::feed::{Advanced, Cursor, Delivered, InvalidCursor, LogGap, Round, Selection};
use starling_core::ids::DirectoryId;
use starling_core::name::MAX_KEY_BYTES;
use starling_core::report::Refusal;
use starling_core::ring::Ring;
use starling_proto::data::{Effect, ListingOptions, RequestError};
use starling_proto::feed::{
    CURSOR_EXPIRED, FEED_OFF, FeedEvent, FeedPage, FeedRequest, FeedStart, MAX_FEED_KEYS, MAX_FEED_WAIT,
};
use starling_proto::scan::{ScanContents, ScanEntry, ScanOptions, ScanPosition, ScanRequest};
use starling_proto::trace::Trace;
use tokio::sync::Semaphore;

use self::member_logs::{Answers, Past};
use self::metrics::FeedMetrics;
use self::sessions::Sessions;
use crate::cluster::Cluster;
use crate::services::coordinator::table_items::KeyMapping;
use crate::services::coordinator::{Coordinator, Request};
use crate::support::admission::Admission;

/// The most pages that a node works on or waits for at once. Further consumers are refused as overload.
const MAX_CONSUMERS: usize = 256;
/// A waiting consumer begins a round at least this often. The round notices members that have come back.
const MAX_QUIET: Duration = Duration::from_secs(2);
/// The pauses between rounds that make no progress.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(250));
/// Rounds may fail for this long before the consumer gets the error. That covers the moment of a ring change.
const RETRY_ROUNDS_FOR: Duration = Duration::from_secs(1);
/// A wait ends this long before the caller's deadline, to leave time for the last round.
const LAST_ROUND: Duration = Duration::from_secs(1);
/// A round calls every member. So a consumer that has caught up pauses this long for each step of [`Cluster::size_factor`],
/// and its next round finds several changes. That bounds its calls per second in a cluster of any size.
const BATCHING_PAUSE: Duration = Duration::from_millis(8);

pub struct Feed {
    cluster: Arc<Cluster>,
    coordinator: Arc<Coordinator>,
    admission: Arc<Admission>,
    consumers: Semaphore,
    sessions: Sessions,
    pub metrics: FeedMetrics,
}

/// What a consumer has asked for, after validation.
struct Query {
    /// Selects stored keys, so for a table its prefix includes the table's id.
    selection: Selection,
    mapping: KeyMapping,
    limit: usize,
    trace: Trace,
    /// An empty page is returned only after this time.
    wait_until: Instant,
    deadline: Instant,
}

/// What a round has found.
struct Progress {
    changes: Vec<ScanEntry>,
    /// Whether another round would get further at once.
    has_more: bool,
    is_caught_up: bool,
    read_to_end: BTreeSet<DirectoryId>,
    /// Why some changes cannot be delivered now.
    failure: Option<RequestError>,
    completeness: ListingOptions,
}

impl Feed {
    pub fn new(cluster: Arc<Cluster>, coordinator: Arc<Coordinator>, admission: Arc<Admission>) -> Arc<Feed> {
        let (consumers, sessions, metrics) =
            (Semaphore::new(MAX_CONSUMERS), Sessions::default(), FeedMetrics::default());
        Arc::new(Feed { cluster, coordinator, admission, consumers, sessions, metrics })
    }

    /// The next page for a consumer. The deadline includes the consumer's wait.
    ///
    /// # Errors
    /// [`RequestError::Other`] if the feed is off, the cursor has expired, or too few members answer.
    pub async fn page(&self, trace: Trace, deadline: Instant, feed: FeedRequest) -> Result<FeedPage, RequestError> {
        let _consumer = self.consumers.try_acquire().map_err(|_| self.admission.overloaded())?;
        let request = self.coordinator.request(trace, deadline)?;
        self.coordinator.check_served(&feed.bucket)?;
        let page = if feed.bucket.properties().holds_items() {
            Box::pin(self.page_of_table(request, &feed, deadline)).await?
        } else {
            let query = Query::of(&feed, KeyMapping::default(), &request, deadline)?;
            self.page_from(request, &query, &feed.from).await?
        };
        self.metrics.events.inc_by(page.events.len() as u64);
        Ok(page)
    }

    /// The number of consumers whose page this node works on or waits for.
    pub fn consumers(&self) -> usize {
        MAX_CONSUMERS - self.consumers.available_permits()
    }

    async fn page_from(&self, request: Request, query: &Query, from: &FeedStart) -> Result<FeedPage, RequestError> {
        match from {
            FeedStart::Now => {
                let (cursor, completeness) = self.begin(&request, &query.selection).await?;
                Ok(page_of(Vec::new(), &cursor, true, completeness))
            }
            FeedStart::Start => self.begin_scan(&request, &query.selection).await,
            FeedStart::After(text) => {
                let mut cursor = decode(text, &request.ring, &query.selection)?;
                match cursor.scan.take() {
                    Some((partition, key)) => self.scan(request, query, cursor, ScanPosition { partition, key }).await,
                    None => self.follow(query, cursor).await,
                }
            }
        }
    }

    /// A cursor at the ends of all logs.
    async fn begin(&self, request: &Request, selection: &Selection) -> Result<(Cursor, ListingOptions), RequestError> {
        if !self.has_feed(request, selection).await? {
            let (bucket, arguments) = (selection.bucket.label(), selection.bucket.as_arguments());
            let message = format!(
                "the feed of bucket {bucket} is off: turn it on with `starling bucket set {arguments} --feed on`"
            );
            return Err(RequestError::other(FEED_OFF, Effect::NothingDone, message));
        }
        let ends = self.log_ends(request, selection).await;
        ends.check_coverage(&self.cluster, request, selection)?;
        let completeness = ends.completeness(&self.cluster, request, selection);
        let silent = ends.silent();
        let mut cursor = Cursor::at_ends(&request.ring, selection, &BTreeMap::from_iter(ends.replies));
        self.renew_watermarks(request, selection, &mut cursor, &silent).await?;
        Ok((cursor, completeness))
    }

    /// Another node may have turned the feed on a moment ago, or while this node was down. So if the feed seems to be
    /// off here, the other members are asked first.
    async fn has_feed(&self, request: &Request, selection: &Selection) -> Result<bool, RequestError> {
        let has_feed = || self.cluster.store.settings().has_feed(&selection.bucket);
        if !has_feed() {
            let ends = self.log_ends(request, selection).await;
            ends.check_coverage(&self.cluster, request, selection)?;
            // The member that has refused may be the only one that knows the setting.
            if let Some(refusal) = ends.brief_refusal().filter(|_| !has_feed()) {
                return Err(RequestError::Refused(refusal));
            }
        }
        Ok(has_feed())
    }

    /// The logs are read from before the scan, so they have every write that the scan misses.
    async fn begin_scan(&self, request: &Request, selection: &Selection) -> Result<FeedPage, RequestError> {
        let (mut cursor, completeness) = self.begin(request, selection).await?;
        cursor.scan = Some((selection.first, Bytes::new()));
        Ok(page_of(vec![FeedEvent::Reset], &cursor, false, completeness))
    }

    async fn rescan(&self, request: &Request, selection: &Selection) -> Result<FeedPage, RequestError> {
        self.metrics.rescans.inc();
        self.begin_scan(request, selection).await
    }

    async fn scan(
        &self,
        request: Request,
        Query { selection, limit, .. }: &Query,
        mut cursor: Cursor,
        from: ScanPosition,
    ) -> Result<FeedPage, RequestError> {
        let scan = ScanRequest {
            prefix: selection.prefix.clone(),
            from,
            last: Some(selection.last),
            limit: *limit,
            contents: ScanContents { values: true, clocks: true, tombstones: false },
            // A write that the scan misses gets its event when it reaches the primaries.
            options: ScanOptions { allow_incomplete: true, wait_for_repair: true, ..ScanOptions::default() },
            ..ScanRequest::new(selection.bucket.clone())
        };
        let page = Arc::clone(&self.coordinator).scan(request.clone(), scan).await?;
        if self.renew_watermarks(&request, selection, &mut cursor, &BTreeSet::new()).await? == Past::Undone {
            return self.rescan(&request, selection).await;
        }
        cursor.scan = page.next.map(|next| (next.partition, next.key));
        let end = cursor.scan.is_none().then_some(FeedEvent::Scanned);
        Ok(page_of(page.entries.into_iter().map(FeedEvent::Change).chain(end).collect(), &cursor, false, page.options))
    }

    async fn follow(&self, query: &Query, mut cursor: Cursor) -> Result<FeedPage, RequestError> {
        let mut delivered = self.sessions.take(cursor.session);
        let (mut backoff, mut last_success) = (BACKOFF, Instant::now());
        loop {
            let request = self.coordinator.request(query.trace, query.deadline)?;
            if !query.mapping.is_current(&self.coordinator, &request).await? {
                return Ok(page_of(Vec::new(), &cursor, false, ListingOptions::default()));
            }
            let predates_mode = cursor.predates_mode(&request.ring, &query.selection);
            if !cursor.adopt(&request.ring) {
                // Either this node is behind, or a rollback has undone the cursor's ring.
                if self.renew_watermarks(&request, &query.selection, &mut cursor, &BTreeSet::new()).await
                    == Ok(Past::Undone)
                {
                    return self.rescan(&request, &query.selection).await;
                }
                return Err(RequestError::Refused(Refusal::OtherLayout));
            }
            if !self.has_feed(&request, &query.selection).await? {
                return Err(self.expired(LogGap::NotLogged));
            }
            if predates_mode || cursor.needs_rescan(&request.ring) {
                return self.rescan(&request, &query.selection).await;
            }
            let Some(progress) = self.round(&request, query, &mut cursor, &mut delivered).await? else {
                return self.rescan(&request, &query.selection).await;
            };
            let Progress { changes, has_more, is_caught_up, read_to_end, failure, completeness } = progress;
            if self.cluster.is_large() && !has_more && failure.is_none() {
                let pause = BATCHING_PAUSE * (self.cluster.size_factor() - 1);
                tokio::time::sleep_until(query.wait_until.min(Instant::now() + pause).into()).await;
            }
            let time_left = query.wait_until.saturating_duration_since(Instant::now());
            match failure.filter(|_| changes.is_empty() && !has_more) {
                Some(failure) if time_left.is_zero() || last_success.elapsed() > RETRY_ROUNDS_FOR => {
                    return Err(failure);
                }
                Some(_) => {}
                None if time_left.is_zero() || !changes.is_empty() => {
                    cursor.session = self.sessions.keep(vec![delivered], self.consumers());
                    return Ok(page_of(
                        changes.into_iter().map(FeedEvent::Change).collect(),
                        &cursor,
                        is_caught_up,
                        completeness,
                    ));
                }
                None => last_success = Instant::now(),
            }
            if is_caught_up {
                let ends =
                    read_to_end.into_iter().filter_map(|directory| Some((directory, cursor.position(directory)?)));
                self.await_change(&request, &query.selection, &ends.collect(), time_left.min(MAX_QUIET)).await;
                (backoff, last_success) = (BACKOFF, Instant::now());
            } else if !has_more {
                tokio::time::sleep(backoff.advance().min(time_left)).await;
            }
        }
    }

    /// None if a rollback has undone what the consumer has seen.
    ///
    /// # Errors
    /// The cursor has expired.
    async fn round(
        &self,
        request: &Request,
        Query { selection, limit, .. }: &Query,
        cursor: &mut Cursor,
        delivered: &mut Delivered,
    ) -> Result<Option<Progress>, RequestError> {
        let logs = self.read_logs(request, selection, cursor, *limit).await;
        let completeness = logs.completeness(&self.cluster, request, selection);
        let uncovered = logs.check_coverage(&self.cluster, request, selection).err();
        let (silent, Answers { replies, .. }) = (logs.silent(), logs);
        let (answered, mut pages) =
            (replies.iter().map(|(directory, _)| *directory).collect::<BTreeSet<_>>(), Vec::new());
        for (directory, page) in replies {
            match page {
                Ok(page) => pages.push((directory, page)),
                Err(LogGap::RolledBack) => return Ok(None),
                // A rollback can also undo the start of a feed.
                Err(_) if self.renew_watermarks(request, selection, cursor, &silent).await == Ok(Past::Undone) => {
                    return Ok(None);
                }
                Err(gap) => cursor.note_gap(directory, gap).map_err(|gap| self.expired(gap))?,
            }
        }
        let mut round = Round::new(pages, delivered);
        let mut states = self.read_states(request, &mut round, *limit).await;
        let uncovered = match self.renew_watermarks(request, selection, cursor, &silent).await {
            Ok(Past::Undone) => return Ok(None),
            checked => uncovered.or(checked.err()),
        };
        let Advanced { events, read_to_end, has_more, lag } = round.finish(cursor, &request.ring);
        let changes: Vec<ScanEntry> = events.iter().filter_map(|key| states.entries.remove(key)).collect();
        if !changes.is_empty() {
            self.metrics.lag.observe(lag.as_secs_f64());
        }
        let has_more = has_more || cursor.needs_rescan(&request.ring);
        let is_caught_up = !has_more && uncovered.is_none() && read_to_end == answered;
        let failure = uncovered.or(states.failure).filter(|_| !is_caught_up);
        Ok(Some(Progress { changes, has_more, is_caught_up, read_to_end, failure, completeness }))
    }

    fn expired(&self, gap: LogGap) -> RequestError {
        self.metrics.expired.inc();
        let message = format!("the cursor is too old, because {gap}: scan again by watching from `start`");
        RequestError::other(CURSOR_EXPIRED, Effect::NothingDone, message)
    }
}

impl Query {
    fn of(
        feed: &FeedRequest,
        mapping: KeyMapping,
        request: &Request,
        deadline: Instant,
    ) -> Result<Query, RequestError> {
        let of_ring = request.ring.read().partitions().all().last().expect("a ring has partitions");
        let (first, last) = (feed.first, feed.last.unwrap_or(of_ring));
        if first > last || last > of_ring {
            let message = format!("cannot watch the partitions {first} to {last}: the ring has 0 to {of_ring}");
            return Err(RequestError::Invalid(message));
        }
        if feed.prefix.len() > MAX_KEY_BYTES {
            let message = format!("the prefix is longer than a key, which has {MAX_KEY_BYTES} bytes at most");
            return Err(RequestError::Invalid(message));
        }
        let now = Instant::now();
        let longest_wait = deadline.saturating_duration_since(now).saturating_sub(LAST_ROUND).min(MAX_FEED_WAIT);
        let mut prefix = feed.prefix.clone();
        mapping.add_id([&mut prefix]);
        Ok(Query {
            selection: Selection { bucket: feed.bucket.clone(), prefix, first, last },
            mapping,
            limit: feed.limit.clamp(1, MAX_FEED_KEYS),
            trace: request.trace,
            wait_until: now + feed.wait.min(longest_wait),
            deadline,
        })
    }
}

fn page_of(events: Vec<FeedEvent>, cursor: &Cursor, is_caught_up: bool, options: ListingOptions) -> FeedPage {
    FeedPage { events, cursor: encode(cursor), is_caught_up, options }
}

fn encode(cursor: &Cursor) -> String {
    URL_SAFE_NO_PAD.encode(cursor.encode())
}

fn decode(text: &str, ring: &Ring, selection: &Selection) -> Result<Cursor, RequestError> {
    let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| InvalidCursor::Damaged);
    let cursor = bytes.and_then(|bytes| Cursor::decode(&bytes, ring, selection));
    cursor.map_err(|error| RequestError::Invalid(error.to_string()))
}
