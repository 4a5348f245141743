//! Reads the feeds of all buckets that have a cursor.
//!
//! One request takes the cursors of up to 256 buckets, so that each node decodes its log once for all of them. A bucket
//! that this request cannot serve is read by itself, which also tells what is wrong with it.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use starling_client::ErrorKind;
use starling_client::proto::cut::LogEnds;
use starling_client::proto::feed::{FeedRequest, FeedStart, FeedsPage, FeedsRequest, MAX_FEED_KEYS, MAX_FEEDS};
use starling_client::watch::Event;
use starling_core::name::BucketName;
use starling_core::token::Partition;
use starling_core::wall::WallTime;
use tokio::sync::Notify;

use super::changes::Changes;
use super::marks::Marks;
use super::pace::Pace;
use super::reading::{Reading, State};
use super::setback::{PATIENCE, Patience, Setback};
use crate::BackupError;
use crate::data_file::Record;
use crate::manifest::NO_CLAIM;

/// A point stops reading a feed after this time, even if it has not caught up. The next point continues there.
const MAX_CATCH_UP: Duration = Duration::from_secs(60);
/// During the scans, the backup pauses for at least this long after the feeds have caught up. It reads the feeds for at
/// most this long before all buckets get a turn again.
const TURN: Duration = Duration::from_secs(2);
/// The pause while a feed waits for a write to reach a majority.
const PAUSE: Duration = Duration::from_millis(20);
/// If no bucket of a request has advanced for this long, each of them is read by itself.
const MAX_STANDSTILL: Duration = Duration::from_secs(1);

/// What a process remembers of the feeds from one point to the next.
#[derive(Default)]
pub(super) struct FeedMemory {
    pub marks: Marks,
    pace: Pace,
    /// Chooses the node that serves the feeds.
    route: Option<u64>,
    /// The mean size of the changes in the last page.
    change_bytes: Option<usize>,
}

pub(super) struct Follower<'a> {
    reading: &'a Reading<'a>,
    pub memory: &'a mut FeedMemory,
    changes: Changes<'a>,
}

/// Why the feeds are read.
#[derive(Clone, Copy)]
enum Goal<'a> {
    /// Scans are running. The reading makes no claim, and only a gap counts as a setback.
    KeepCursors,
    CatchUp,
    Drain(&'a LogEnds),
}

impl<'a> Follower<'a> {
    pub fn new(reading: &'a Reading<'a>, memory: &'a mut FeedMemory) -> Follower<'a> {
        Follower { reading, memory, changes: Changes::new(reading) }
    }

    pub async fn follow_until(&mut self, scans_ended: &Notify) -> Result<(), BackupError> {
        let mut patience = Patience::default();
        let mut pause = TURN;
        while tokio::time::timeout(pause, scans_ended.notified()).await.is_err() {
            let began = Instant::now();
            let (unfinished, unserved) = self.read_together(self.followed(), Goal::KeepCursors, began + TURN).await?;
            for name in unserved {
                self.read_alone(&name, Goal::KeepCursors, &mut patience).await?;
            }
            self.changes.upload_old().await?;
            self.reading.save_if_due()?;
            pause = if unfinished.is_empty() { began.elapsed().clamp(TURN, 5 * TURN) } else { Duration::ZERO };
        }
        Ok(())
    }

    /// Reads each feed until it has caught up. After [`Setback::FeedGap`], the bucket needs a new scan.
    pub async fn catch_up(&mut self) -> Result<(), BackupError> {
        let (unfinished, unserved) =
            self.read_together(self.followed(), Goal::CatchUp, Instant::now() + MAX_CATCH_UP).await?;
        let mut patience = self.reading.patience.fork();
        for name in unserved {
            if !self.reading.state().setbacks.contains_key(&name) {
                self.read_alone(&name, Goal::CatchUp, &mut patience).await?;
            }
        }
        for name in unfinished.iter().filter(|name| self.claim_of(name) == Some(NO_CLAIM)) {
            self.reading.state().setbacks.entry(name.clone()).or_insert(Setback::HiddenWrites);
        }
        Ok(())
    }

    /// Reads these feeds up to the ends of the logs after a cut's barrier. Returns whether all of them have got there.
    pub async fn drain(&mut self, names: &[BucketName], ends: &LogEnds, until: Instant) -> Result<bool, BackupError> {
        let (unfinished, unserved) = self.read_together(names.to_vec(), Goal::Drain(ends), until).await?;
        let state = self.reading.state();
        Ok(unfinished.is_empty() && unserved.is_empty() && !names.iter().any(|name| state.setbacks.contains_key(name)))
    }

    /// Call this when values of these buckets were saved without their marks.
    pub fn forget_marks<'n>(&mut self, names: impl IntoIterator<Item = &'n BucketName>) {
        if names.into_iter().any(|name| name.properties().uses_paxos()) {
            self.memory.marks.forget();
        }
    }

    /// Whether the point has a scan or changes of the bucket.
    pub fn has_data(&self, name: &BucketName) -> bool {
        self.changes.has_buffered(name) || self.reading.state().draft.part(name).is_some_and(|part| part.has_data())
    }

    /// Uploads all changes, and puts the cursors and the claims into the draft.
    pub async fn finish(&mut self) -> Result<(), BackupError> {
        self.changes.finish().await
    }

    /// The buckets with a cursor. A scan that has failed keeps its cursor for the next point.
    fn followed(&self) -> Vec<BucketName> {
        let State { draft, setbacks, .. } = &*self.reading.state();
        let scanned = draft.manifest.buckets.keys().filter(|name| !setbacks.contains_key(*name));
        scanned.chain(draft.scans.keys()).cloned().collect()
    }

    /// Returns the buckets that have not reached the goal in time, and those that have to be read by themselves.
    async fn read_together(
        &mut self,
        names: Vec<BucketName>,
        goal: Goal<'_>,
        until: Instant,
    ) -> Result<(Vec<BucketName>, Vec<BucketName>), BackupError> {
        let mut unasked = names.len();
        let mut waiting = VecDeque::from(names);
        let mut unserved = Vec::new();
        let mut advanced = Instant::now();
        while !waiting.is_empty() && (unasked > 0 || (Instant::now() < until && !self.is_awaited_by_cut())) {
            let asked = Vec::from_iter(waiting.drain(..waiting.len().min(MAX_FEEDS)));
            unasked = unasked.saturating_sub(asked.len());
            let asked_at = self.reading.clock.now();
            let Some(pages) = self.request(&asked, goal).await else {
                unserved.extend(asked.into_iter().chain(waiting.drain(..)));
                break;
            };
            let is_still = pages.iter().all(|(_, page)| page.as_ref().is_none_or(|page| page.changes.is_empty()));
            let has_more = pages.iter().any(|(_, page)| page.as_ref().is_some_and(|page| !page.is_caught_up));
            let mut unfinished = Vec::new();
            let mut lag = Duration::ZERO;
            for (name, page) in pages {
                let Some(page) = page else {
                    unserved.push(name);
                    continue;
                };
                if !goal.is_reached_by(&page) {
                    lag = lag.max(page.lag);
                    unfinished.push(name.clone());
                }
                self.add(&name, page, asked_at, goal).await?;
            }
            // The first buckets of a request can fill its answer, so they go last in the next one.
            unfinished.reverse();
            if !is_still || unfinished.len() < asked.len() {
                advanced = Instant::now();
            } else if has_more && lag.is_zero() {
                // The logs have only changes of other buckets so far.
            } else if advanced.elapsed() > MAX_STANDSTILL {
                unserved.append(&mut unfinished);
            } else {
                tokio::time::sleep(PAUSE).await;
            }
            waiting.extend(unfinished);
            if !lag.is_zero() || waiting.is_empty() {
                self.memory.pace.note(Instant::now(), lag, self.reading.backup);
            }
        }
        Ok((waiting.into(), unserved))
    }

    /// Whether another worker has opened a cut that this process can join.
    fn is_awaited_by_cut(&self) -> bool {
        self.reading.is_invited.load(Ordering::Relaxed) && self.memory.marks.befores.joins_after().is_some()
    }

    /// None if the request has failed, for example at a node of release 4. Leaves out the buckets that have lost their cursor.
    async fn request(&mut self, names: &[BucketName], goal: Goal<'_>) -> Option<Vec<(BucketName, Option<FeedsPage>)>> {
        let backup = self.reading.backup;
        let limit = self.page_limit();
        let feed = |name: &BucketName| {
            let partitions = backup.scope.partitions_to_read(name);
            Some(FeedRequest {
                first: Partition(*partitions.start()),
                last: Some(Partition(*partitions.end())),
                from: FeedStart::After(self.changes.cursor_of(name)?),
                limit,
                ..FeedRequest::new(name.clone())
            })
        };
        let feeds = Vec::from_iter(names.iter().filter_map(feed));
        let names = Vec::from_iter(feeds.iter().map(|feed| feed.bucket.clone()));
        let until = if let Goal::Drain(ends) = goal { Some(ends.clone()) } else { None };
        let route = *self.memory.route.get_or_insert_with(rand::random);
        let request = FeedsRequest { feeds, until, options: Default::default() };
        let pages = backup.client.feeds(route, request).boxed().await.ok().filter(|pages| pages.len() == names.len());
        // A node that returns no page may be cut off, so the next request takes a new route.
        if pages.iter().flatten().all(Option::is_none) {
            self.memory.route = None;
        }
        Some(names.into_iter().zip(pages?).collect())
    }

    /// A page should take about a second of the rate. Longer pages would delay the other buckets, cuts and warnings.
    fn page_limit(&self) -> usize {
        let Some(rate) = self.reading.backup.progress.rate() else { return MAX_FEED_KEYS };
        self.memory.change_bytes.map_or(1, |bytes| (rate.get() as usize / bytes.max(1)).clamp(1, MAX_FEED_KEYS))
    }

    async fn add(
        &mut self,
        name: &BucketName,
        page: FeedsPage,
        asked_at: WallTime,
        goal: Goal<'_>,
    ) -> Result<(), BackupError> {
        self.memory.marks.note(name, page.befores);
        if page.is_caught_up && !self.claim(name, asked_at, goal) {
            return Ok(());
        }
        let records = Vec::from_iter(page.changes.into_iter().map(|entry| Record::new(entry.key, &entry.siblings)));
        let mean = records.iter().map(Record::bytes).sum::<usize>().checked_div(records.len());
        self.memory.change_bytes = mean.or(self.memory.change_bytes);
        self.changes.add(name, records, page.cursor).await
    }

    /// Notes that a bucket's feed has caught up, and lacks no writes. Returns false if the bucket needs a new scan
    /// instead. That is so if its scan had no claim, because the feed does not deliver the keys that the scan has missed.
    fn claim(&mut self, name: &BucketName, asked_at: WallTime, goal: Goal<'_>) -> bool {
        match self.claim_of(name).filter(|_| !matches!(goal, Goal::KeepCursors)) {
            Some(NO_CLAIM) => {
                self.give_up(name, Setback::FeedGap);
                return false;
            }
            Some(_) => self.changes.note_caught_up(name, Some(asked_at)),
            None => {}
        }
        true
    }

    /// None until the bucket's scan has ended.
    fn claim_of(&self, name: &BucketName) -> Option<WallTime> {
        self.reading.state().draft.manifest.buckets.get(name).map(|part| part.complete_through)
    }

    async fn read_alone(
        &mut self,
        name: &BucketName,
        goal: Goal<'_>,
        patience: &mut Patience,
    ) -> Result<(), BackupError> {
        match self.follow_one(name, goal, patience).await? {
            Some(gap @ Setback::FeedGap) => self.give_up(name, gap),
            Some(_) if matches!(goal, Goal::KeepCursors) => {}
            // After a denial, the definitions of this point may lack the bucket's rules and settings.
            Some(denial) if denial.is_denial() => self.give_up(name, denial),
            Some(setback) => drop(self.reading.state().setbacks.insert(name.clone(), setback)),
            None => {}
        }
        Ok(())
    }

    async fn follow_one(
        &mut self,
        name: &BucketName,
        goal: Goal<'_>,
        patience: &mut Patience,
    ) -> Result<Option<Setback>, BackupError> {
        let is_last_reading = matches!(goal, Goal::CatchUp);
        let until = Instant::now() + if is_last_reading { MAX_CATCH_UP } else { TURN };
        let mut watch = self.reading.backup.watch(name);
        let mut advanced = Instant::now();
        let mut empty_pages = 0_u32;
        while let Some(cursor) = self.changes.cursor_of(name) {
            let asked_at = self.reading.clock.now();
            let page = match self.reading.page(&mut watch, name, Some(&cursor), patience).await {
                Ok(page) => page,
                // After a downgrade, the nodes refuse the cursor as invalid.
                Err(Setback::Cluster(error))
                    if matches!(error.kind(), ErrorKind::CursorExpired | ErrorKind::Invalid) =>
                {
                    return Ok(Some(Setback::FeedGap));
                }
                Err(setback) => return Ok(Some(setback)),
            };
            let change = |event| if let Event::Change(entry) = event { Some(Record::of(entry)) } else { None };
            let Some(records) = page.events.into_iter().map(change).collect::<Option<Vec<Record>>>() else {
                return Ok(Some(Setback::FeedGap));
            };
            if records.is_empty() {
                empty_pages += 1;
            } else {
                empty_pages = 0;
                advanced = Instant::now();
                self.forget_marks([name]);
            }
            self.changes.add(name, records, page.cursor.to_string()).await?;
            if page.is_caught_up && !page.may_be_incomplete {
                self.claim(name, asked_at, goal);
                break;
            } else if page.is_caught_up {
                self.changes.note_caught_up(name, None);
                return Ok(Some(Setback::HiddenWrites));
            } else if Instant::now() > until {
                let may_lack_writes = page.may_be_incomplete || self.claim_of(name) == Some(NO_CLAIM);
                return Ok(may_lack_writes.then_some(Setback::HiddenWrites));
            } else if empty_pages > 1 && advanced.elapsed() > self.longest_wait() {
                return Ok(Some(Setback::FeedWaits));
            } else if empty_pages > 0 {
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(None)
    }

    /// How long a feed may wait for a write to reach a majority. The write has already had the time that other feeds have
    /// waited in vain. So the waits shrink, and add up to less than twice the first wait.
    fn longest_wait(&self) -> Duration {
        let state = self.reading.state();
        let in_vain = state.setbacks.values().filter(|setback| matches!(setback, Setback::FeedWaits)).count() as u32;
        3 * PATIENCE / (in_vain + 1).saturating_pow(2)
    }

    /// Drops all that the point has of a bucket.
    fn give_up(&mut self, name: &BucketName, setback: Setback) {
        self.changes.forget(name);
        let mut state = self.reading.state();
        state.draft.forget(name);
        state.setbacks.entry(name.clone()).or_insert(setback);
    }
}

impl Goal<'_> {
    fn is_reached_by(self, page: &FeedsPage) -> bool {
        match self {
            Goal::KeepCursors | Goal::CatchUp => page.is_caught_up,
            Goal::Drain(_) => page.is_drained,
        }
    }
}
