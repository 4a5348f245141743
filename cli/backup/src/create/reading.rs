//! Reads the buckets of one point, by scans and from their feeds. A bucket that fails does not stop the others.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use starling_admin::clock::ClusterClock;
use starling_client::ErrorKind;
use starling_client::scan::{self, Entry};
use starling_client::watch::{Event, Page, Watch};
use starling_core::name::BucketName;
use starling_core::object::SiblingMode;

use super::Backup;
use super::buckets::Buckets;
use super::draft::Draft;
use super::setback::{PATIENCE, Patience, Setback};
use crate::BackupError;
use crate::data_file::Record;
use crate::manifest::{BucketPart, NO_CLAIM};
use crate::uploads::{Destination, Uploads, partition_of};

/// A point stops reading a feed after this time, even if it has not caught up. The next point continues there.
const MAX_CATCH_UP: Duration = Duration::from_secs(60);
/// The pause while a feed waits for a write to reach a majority.
const PAUSE: Duration = Duration::from_millis(20);
/// A checkpoint names all files so far, so it is not written after each file.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

/// The errors of its methods are those of the target and of the checkpoint. Errors of the cluster are setbacks.
pub(super) struct Reading<'a> {
    pub backup: &'a Backup,
    pub buckets: &'a Buckets,
    pub clock: ClusterClock,
    pub draft: &'a mut Draft,
    pub setbacks: &'a mut BTreeMap<BucketName, Setback>,
    pub patience: Patience,
}

impl Reading<'_> {
    /// Returns the buckets that needed another scan. A bucket whose scan has failed is then missing from the draft.
    pub async fn read_all(mut self) -> Result<Vec<BucketName>, BackupError> {
        let all = Vec::from_iter(self.buckets.names.iter().filter(|name| !self.setbacks.contains_key(*name)).cloned());
        self.read(&all).await?;
        let has_gap = |_: &BucketName, setback: &mut Setback| matches!(setback, Setback::FeedGap);
        let gaps = Vec::from_iter(self.setbacks.extract_if(.., has_gap).map(|(name, _)| name));
        if !gaps.is_empty() {
            self.read(&gaps).await?;
        }
        Ok(gaps)
    }

    /// The feeds come after all scans, so that the point is complete through a time close to its end.
    async fn read(&mut self, names: &[BucketName]) -> Result<(), BackupError> {
        let Backup { progress, scope, .. } = self.backup;
        let unscanned = Vec::from_iter(names.iter().filter(|name| !self.draft.manifest.buckets.contains_key(*name)));
        if !unscanned.is_empty() {
            progress.begin("scanning", (unscanned.len() * scope.partitions().len()) as u64);
        }
        for name in unscanned {
            let setback = match self.begin_scan(name).await {
                Ok(()) => self.scan(name).await?,
                Err(setback) => Some(setback),
            };
            self.setbacks.extend(setback.map(|setback| (name.clone(), setback)));
        }
        progress.begin("reading changes", 0);
        for name in names {
            let Some(mut part) = self.draft.manifest.buckets.remove(name) else { continue };
            let setback = self.catch_up(name, &mut part).await?;
            // After a denial, the definitions of this point may lack the bucket's rules and settings.
            if !setback.as_ref().is_some_and(|setback| matches!(setback, Setback::FeedGap) || setback.is_denial()) {
                self.draft.manifest.buckets.insert(name.clone(), part);
            }
            self.setbacks.extend(setback.map(|setback| (name.clone(), setback)));
        }
        Ok(())
    }

    /// The cursor of the feed is taken first, so the feed has every write that the scan misses.
    async fn begin_scan(&mut self, name: &BucketName) -> Result<(), Setback> {
        let table_id = self.table_id(name);
        let (part, next) = match self.draft.suspended.remove(name).filter(|(part, _)| part.table_id == table_id) {
            Some(suspended) => suspended,
            None => {
                let began = self.clock.now();
                let page = self.page(&mut self.backup.watch(name), name, None).await?;
                let part = BucketPart {
                    cursor: page.cursor.to_string(),
                    complete_through: if page.may_be_incomplete { NO_CLAIM } else { began },
                    scan: Some(Vec::new()),
                    changes: Vec::new(),
                    saved_in: None,
                    overwrites: self.overwrites(name),
                    table_id,
                };
                (part, None)
            }
        };
        self.draft.manifest.buckets.insert(name.clone(), part);
        self.draft.scanning = Some((name.clone(), next));
        Ok(())
    }

    /// Continues the scan of `draft.scanning`.
    async fn scan(&mut self, name: &BucketName) -> Result<Option<Setback>, BackupError> {
        let Backup { client, scope, progress, .. } = self.backup;
        let scan = client.bucket_named(name.clone()).scan().partitions(scope.partitions_to_read(name)).values();
        let pages_after =
            |cursor: &Option<scan::Cursor>| cursor.iter().cloned().fold(scan.clone(), scan::Scan::after).pages();
        let mut cursor = self.draft.scanning.as_ref().and_then(|(_, cursor)| cursor.as_ref()?.parse().ok());
        let (mut pages, mut uploads) = (pages_after(&cursor), self.uploads(name));
        let (mut partition, mut saved, mut failure) = (scope.first_partition, None::<Instant>, None);
        while let Some(page) = pages.next().await {
            let has_claim = self.draft.scanned_part().complete_through != NO_CLAIM;
            let setback = match &page {
                Ok(page) => (page.may_be_incomplete && has_claim).then_some(Setback::HiddenWrites),
                Err(error) => Some(error.clone().into()),
            };
            if self.retries(setback.as_ref()).await {
                pages = pages_after(&cursor);
                continue;
            }
            let Ok(page) = page else {
                failure = setback;
                break;
            };
            if page.may_be_incomplete {
                self.draft.scanned_part().complete_through = NO_CLAIM;
            }
            let records = self.records_of(page.entries).await;
            let reached = records.last().and_then(|last| partition_of(name, last, scope.partition_count));
            let reached = reached.unwrap_or(partition).max(partition);
            progress.advance((reached - std::mem::replace(&mut partition, reached)).into());
            cursor = page.next;
            if let Some((file, next)) = uploads.add(records, cursor.as_ref().map(ToString::to_string)).await? {
                self.draft.scanned_part().scan.get_or_insert_default().push(file);
                self.draft.scanning = Some((name.clone(), next));
                if saved.is_none_or(|at| at.elapsed() >= CHECKPOINT_INTERVAL) {
                    self.save()?;
                    saved = Some(Instant::now());
                }
            }
        }
        progress.advance(u64::from(scope.last_partition - partition) + 1);
        let files = uploads.finish(None).await?;
        self.draft.scanned_part().scan.get_or_insert_default().extend(files);
        self.draft.scanning = failure.is_some().then(|| (name.clone(), cursor.map(|next| next.to_string())));
        self.draft.suspend_scan();
        self.save().map(|()| failure)
    }

    /// Adds the changes since the cursor. After [`Setback::FeedGap`], the bucket needs a new scan.
    async fn catch_up(&mut self, name: &BucketName, part: &mut BucketPart) -> Result<Option<Setback>, BackupError> {
        // A new sibling mode changes what reads return, without any event in the feed. A new table has none of the old items.
        if part.overwrites != self.overwrites(name) || part.table_id != self.table_id(name) {
            return Ok(Some(Setback::FeedGap));
        }
        let (mut watch, mut uploads) = (self.backup.watch(name), self.uploads(name));
        let (began, mut advanced, mut empty_pages) = (Instant::now(), Instant::now(), 0_u32);
        let setback = loop {
            let asked_at = self.clock.now();
            let page = match self.page(&mut watch, name, Some(&part.cursor)).await {
                Ok(page) => page,
                // After a downgrade, the nodes refuse the cursor as invalid.
                Err(Setback::Cluster(error))
                    if matches!(error.kind(), ErrorKind::CursorExpired | ErrorKind::Invalid) =>
                {
                    return Ok(Some(Setback::FeedGap));
                }
                Err(setback) => break Some(setback),
            };
            // The feed does not make up for what a scan without a claim has missed.
            let needs_rescan = part.complete_through == NO_CLAIM && page.is_caught_up && !page.may_be_incomplete;
            let change = |event| if let Event::Change(entry) = event { Some(entry) } else { None };
            let entries: Option<Vec<Entry>> = page.events.into_iter().map(change).collect();
            let Some(entries) = entries.filter(|_| !needs_rescan) else { return Ok(Some(Setback::FeedGap)) };
            let is_empty = entries.is_empty();
            empty_pages = if is_empty { empty_pages + 1 } else { 0 };
            part.changes.extend(uploads.add(self.records_of(entries).await, ()).await?.map(|(file, ())| file));
            part.cursor = page.cursor.to_string();
            if page.is_caught_up || !is_empty {
                (part.saved_in, advanced) = (None, Instant::now());
            }
            if page.is_caught_up && !page.may_be_incomplete {
                part.complete_through = asked_at;
                break None;
            } else if page.is_caught_up || began.elapsed() > MAX_CATCH_UP {
                break (page.may_be_incomplete || part.complete_through == NO_CLAIM).then_some(Setback::HiddenWrites);
            } else if empty_pages > 1 && advanced.elapsed() > self.longest_wait() {
                break Some(Setback::FeedWaits);
            } else if is_empty {
                tokio::time::sleep(PAUSE).await;
            }
        };
        part.changes.extend(uploads.finish(()).await?);
        Ok(setback)
    }

    /// How long a feed may wait for a write to reach a majority. While other feeds have waited in vain, that write has had time
    /// too. So the waits shrink, and add up to less than twice the first wait.
    fn longest_wait(&self) -> Duration {
        let in_vain = self.setbacks.values().filter(|setback| matches!(setback, Setback::FeedWaits)).count() as u32;
        3 * PATIENCE / (in_vain + 1).saturating_pow(2)
    }

    /// The page of the feed after this cursor.
    async fn page(&mut self, watch: &mut Watch, name: &BucketName, after: Option<&str>) -> Result<Page, Setback> {
        loop {
            let mut request =
                after.map(|cursor| cursor.to_owned().into()).into_iter().fold(watch.clone().fail_fast(), Watch::after);
            let page = request.page().await.map_err(Setback::from);
            let setback = match &page {
                Ok(page) => (page.may_be_incomplete && page.is_caught_up).then_some(Setback::HiddenWrites),
                Err(setback) => Some(setback.clone()),
            };
            if !self.retries(setback.as_ref()).await {
                return page;
            }
            // Each watch prefers one node, which may be cut off.
            *watch = self.backup.watch(name);
        }
    }

    async fn retries(&mut self, setback: Option<&Setback>) -> bool {
        let Some(setback) = setback else {
            self.patience.end_request();
            return false;
        };
        self.patience.retries(setback).await
    }

    fn overwrites(&self, name: &BucketName) -> bool {
        self.buckets.layout.rules(name).mode == SiblingMode::LastWriteWins
    }

    fn table_id(&self, name: &BucketName) -> Option<String> {
        self.buckets.tables.get(name).map(|table| table.id.clone())
    }

    async fn records_of(&self, entries: Vec<Entry>) -> Vec<Record> {
        let records: Vec<Record> = entries.into_iter().map(Record::of).collect();
        self.backup.progress.pass(records.len(), records.iter().map(Record::bytes).sum()).await;
        records
    }

    fn uploads<P>(&self, name: &BucketName) -> Uploads<P> {
        let to = Destination {
            target: self.backup.target.clone(),
            generation: self.draft.manifest.generation.name.clone(),
            recipients: self.backup.recipients.clone(),
            partitions: self.backup.scope.partition_count,
        };
        Uploads::new(to, name.clone())
    }

    fn save(&mut self) -> Result<(), BackupError> {
        self.draft.saved_at = self.clock.now();
        self.backup.checkpoint.save(&*self.draft)
    }
}
