//! One round for the cursors of many buckets. The cursors share the reads of the logs, and the checks of watermarks.
//!
//! This covers only the usual case. A cursor that meets a gap, an outage or a failed read gets no page. Its consumer then
//! asks for that feed alone, and learns the reason.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use futures::{FutureExt as _, StreamExt as _, stream};
use starling_core::fault::{self, Fault};
use starling_core::feed::{Advanced, Cursor, Delivered, LogPage, Round};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::BucketName;
use starling_core::paging::Coverage;
use starling_core::ring::Ring;
use starling_core::rollback::WatermarkCheck;
use starling_proto::bulk::MAX_BULK_BYTES;
use starling_proto::cut::LogEnds;
use starling_proto::data::RequestError;
use starling_proto::feed::{FeedRequest, FeedStart, FeedsPage, FeedsRequest, MAX_FEEDS};
use starling_proto::hello::Features;
use starling_proto::trace::Trace;

use super::key_states::KeyStates;
use super::member_logs::Answers;
use super::tables::{join_cursor, split_cursor};
use super::{Feed, Query, decode, encode};
use crate::services::coordinator::{Request, invalid};

/// The buckets whose keys are read at the same time, and the different watermarks that are checked at the same time.
const LANES_AT_ONCE: usize = 8;

/// One bucket's part of the round.
struct Lane {
    /// The position in the request.
    index: usize,
    query: Query,
    cursor: Cursor,
    delivered: Delivered,
    page: FeedsPage,
}

impl Feed {
    /// `may_read` is asked before and after the round.
    ///
    /// # Errors
    /// The request has too many feeds or names a bucket twice, or this node is overloaded or does not serve.
    pub async fn pages(
        &self,
        trace: Trace,
        deadline: Instant,
        FeedsRequest { feeds, until, .. }: FeedsRequest,
        may_read: impl Fn(&BucketName) -> bool,
    ) -> Result<Vec<Option<FeedsPage>>, RequestError> {
        if feeds.len() > MAX_FEEDS || BTreeSet::from_iter(feeds.iter().map(|feed| &feed.bucket)).len() < feeds.len() {
            return Err(invalid(format!("a request takes up to {MAX_FEEDS} feeds, each of another bucket")));
        }
        let _consumer = self.consumers.try_acquire().map_err(|_| self.admission.overloaded())?;
        let request = self.coordinator.request(trace, deadline)?;
        let is_supported = self.cluster.all_members_have(Features::BULK_BACKUPS);
        let mut lanes = Vec::new();
        for (index, feed) in feeds.iter().enumerate() {
            if is_supported && may_read(&feed.bucket) {
                lanes.extend(self.open_lane(&request, index, feed).await);
            }
        }
        let mut pages = vec![None; feeds.len()];
        let mut lanes = self.advance(&request, lanes, until.as_ref()).await;
        let delivered = lanes.iter_mut().map(|lane| std::mem::take(&mut lane.delivered)).collect();
        let first_session = self.sessions.keep(delivered, self.consumers());
        for (offset, mut lane) in (0..).zip(lanes) {
            lane.cursor.session = first_session.wrapping_add(offset);
            let is_current = lane.query.mapping.is_current(&self.coordinator, &request).await == Ok(true);
            if is_current && may_read(&lane.query.selection.bucket) {
                self.metrics.events.inc_by(lane.page.changes.len() as u64);
                let index = lane.index;
                pages[index] = Some(lane.into_page());
            }
        }
        Ok(pages)
    }

    async fn open_lane(&self, request: &Request, index: usize, feed: &FeedRequest) -> Option<Lane> {
        let FeedStart::After(text) = &feed.from else { return None };
        self.coordinator.check_served(&feed.bucket).ok()?;
        let mapping = self.coordinator.key_mapping(request, &feed.bucket).await.ok()?;
        // The cursor of an earlier table has another selection, and so is not decoded.
        let text = if mapping.table_id().is_some() { split_cursor(text)?.1 } else { text };
        let query = Query::of(feed, mapping, request, request.deadline).ok()?;
        let mut cursor = decode(text, &request.ring, &query.selection).ok()?;
        let is_usual = cursor.scan.is_none()
            && !cursor.predates_mode(&request.ring, &query.selection)
            && cursor.adopt(&request.ring)
            && !cursor.needs_rescan(&request.ring)
            && self.cluster.store.settings().has_feed(&feed.bucket);
        is_usual.then(|| {
            let delivered = self.sessions.take(cursor.session);
            Lane { index, query, cursor, delivered, page: FeedsPage::default() }
        })
    }

    /// Returns the lanes that get a page.
    async fn advance(&self, request: &Request, lanes: Vec<Lane>, until: Option<&LogEnds>) -> Vec<Lane> {
        if lanes.is_empty() {
            return lanes;
        }
        let cursors: Vec<_> = lanes.iter().map(|lane| (&lane.query.selection, &lane.cursor)).collect();
        let mut logs = self.read_logs_for_all(request, &cursors).await;
        // The keys get a quarter of the remaining time, so that an unreadable key leaves time for the other buckets' answers.
        let shorter = &Request { deadline: request.deadline - request.time_left() * 3 / 4, ..request.clone() };
        let bytes = &AtomicUsize::new(0);
        let mut reads = Vec::new();
        for (at, lane) in lanes.into_iter().enumerate() {
            if let Some(pages) = self.pages_of_lane(request, &lane, at, &mut logs) {
                reads.push(self.read_lane(shorter, lane, pages, bytes, until).boxed());
            }
        }
        let read: Vec<Option<Lane>> = stream::iter(reads).buffered(LANES_AT_ONCE).collect().await;
        self.renew_all_watermarks(request, read.into_iter().flatten().collect(), &logs.silent()).await
    }

    fn pages_of_lane(
        &self,
        request: &Request,
        Lane { query, .. }: &Lane,
        at: usize,
        logs: &mut Answers<Vec<Option<LogPage>>>,
    ) -> Option<Vec<(DirectoryId, LogPage)>> {
        let may_be_incomplete = logs.completeness(&self.cluster, request, &query.selection).may_be_incomplete;
        if may_be_incomplete || !logs.has_majorities(request, &query.selection) {
            return None;
        }
        logs.replies.iter_mut().map(|(directory, pages)| Some((*directory, pages[at].take()?))).collect()
    }

    /// Reads no keys once the lanes together have read a full reply.
    async fn read_lane(
        &self,
        request: &Request,
        mut lane: Lane,
        pages: Vec<(DirectoryId, LogPage)>,
        bytes: &AtomicUsize,
        until: Option<&LogEnds>,
    ) -> Option<Lane> {
        let answered: BTreeSet<DirectoryId> = pages.iter().map(|(directory, _)| *directory).collect();
        let mut round = Round::new(pages, &mut lane.delivered);
        let mut states = KeyStates::default();
        if bytes.load(Ordering::Relaxed) < MAX_BULK_BYTES && !request.time_left().is_zero() {
            states = self.read_states(request, &mut round, lane.query.limit).await;
        }
        let Advanced { events, read_to_end, has_more, lag } = round.finish(&mut lane.cursor, &request.ring);
        let is_caught_up = !has_more && read_to_end == answered;
        if lane.cursor.needs_rescan(&request.ring) || (states.failure.is_some() && events.is_empty() && !is_caught_up) {
            return None;
        }
        lane.page = FeedsPage {
            changes: events.iter().filter_map(|key| states.entries.remove(key)).collect(),
            befores: states.befores.into_values().collect(),
            cursor: String::new(),
            is_caught_up,
            is_drained: until.is_some_and(|ends| lane.has_passed(ends, &request.ring, &answered)),
            lag,
        };
        bytes.fetch_add(lane.page.value_bytes(), Ordering::Relaxed);
        if !lane.page.changes.is_empty() {
            self.metrics.lag.observe(lag.as_secs_f64());
        }
        Some(lane)
    }

    /// Checks each different set of watermarks once (R35). All cursors then take the watermarks of the first check, so that
    /// the next round needs only one check.
    async fn renew_all_watermarks(&self, request: &Request, lanes: Vec<Lane>, silent: &BTreeSet<NodeId>) -> Vec<Lane> {
        let mut groups: Vec<Vec<Lane>> = Vec::new();
        for lane in lanes {
            match groups.iter_mut().find(|group| group[0].cursor.shares_watermarks_with(&lane.cursor)) {
                Some(group) => group.push(lane),
                None => groups.push(vec![lane]),
            }
        }
        let mut checks = Vec::new();
        for Lane { query, cursor, .. } in groups.iter().map(|group| &group[0]) {
            checks.push(self.check_watermarks(request, &query.selection, cursor, silent).boxed());
        }
        let mut checks = checks.into_iter();
        let Some(first) = checks.next() else { return Vec::new() };
        // The first check ends before the others begin, so no rollback can hide between a cursor's check and its new watermarks.
        let mut answers = vec![first.await];
        answers.extend(stream::iter(checks).buffered(LANES_AT_ONCE).collect::<Vec<_>>().await);
        let common: BTreeMap<DirectoryId, WatermarkCheck> = answers[0].replies.iter().copied().collect();
        let renewed = |(directory, own): &(DirectoryId, WatermarkCheck)| match (own, common.get(directory)) {
            (WatermarkCheck::Kept(_), Some(first @ WatermarkCheck::Kept(Some(_)))) => *first,
            _ => *own,
        };
        let mut intact = Vec::new();
        for (mut group, answers) in groups.into_iter().zip(&answers) {
            let checks: Vec<WatermarkCheck> = answers.replies.iter().map(renewed).collect();
            group.retain_mut(|lane| {
                answers.has_majorities(request, &lane.query.selection)
                    && lane.cursor.renew_watermarks(&request.ring, &checks).is_ok()
            });
            intact.extend(group);
        }
        intact
    }
}

impl Lane {
    /// Whether the cursor has passed the ends of a majority of each partition's logs, and of all logs that have `answered`.
    fn has_passed(&self, ends: &LogEnds, ring: &Ring, answered: &BTreeSet<DirectoryId>) -> bool {
        let is_passed = |directory: &DirectoryId| {
            ends.positions.get(directory).is_some_and(|end| self.cursor.position(*directory) >= Some(*end))
        };
        let layout = ring.read();
        let passed = layout.members().iter().map(|member| member.node);
        let passed = passed.filter(|node| ring.directory_of(*node).as_ref().is_some_and(is_passed)).collect();
        let selection = &self.query.selection;
        let coverage = Coverage::new(layout, layout.replicas_of(&selection.bucket), selection.first..=selection.last);
        let is_drained = coverage.has_majority(&passed)
            && answered.iter().filter(|directory| ends.positions.contains_key(directory)).all(is_passed);
        (ring.epoch() == ends.epoch || fault::is_on(Fault::CutAcrossEpochs))
            && (is_drained || fault::is_on(Fault::CutWithoutDrain))
    }

    fn into_page(self) -> FeedsPage {
        let Lane { query, cursor, mut page, .. } = self;
        query.mapping.remove_id(page.changes.iter_mut().map(|entry| &mut entry.key));
        query.mapping.remove_id(page.befores.iter_mut().map(|before| &mut before.key));
        let cursor = encode(&cursor);
        FeedsPage { cursor: query.mapping.table_id().map_or(cursor.clone(), |id| join_cursor(id, &cursor)), ..page }
    }
}
