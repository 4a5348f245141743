//! Takes a restore point.
//!
//! 1. List the buckets, and turn their feeds on. A bucket that appears later is found by the next point.
//! 2. Scan each bucket that the parent does not have. The cursor of its feed is taken first, so the feed has every write that
//!    the scan misses.
//! 3. Read the feed of each bucket until it has caught up. If a feed has a gap, scan that bucket again.
//! 4. Write the definitions, and then the manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};
use starling_client::proto::control::SettingsChange;
use starling_client::scan::{self, Entry};
use starling_client::watch::{Event, Watch};
use starling_client::{Client, ControlClient, ErrorKind};
use starling_core::name::BucketName;
use starling_core::settings::{AnySetting, BucketSettings};
use starling_core::wall::WallTime;

use crate::bucket_types::is_backed_up;
use crate::catalog::Catalog;
use crate::checkpoint::{Checkpoint, MAX_CHECKPOINT_AGE};
use crate::data_file::{DataFile, Record};
use crate::error::utc;
use crate::manifest::{BucketPart, FORMAT, Generation, Manifest, Scope, partitions_in};
use crate::retry::{LONGEST_OUTAGE, Outage};
use crate::uploads::{Destination, Uploads, partition_of};
use crate::{BackupError, CALL_TIMEOUT, Definitions, Progress, Recipients, Target, list_buckets, now, with_each_type};

/// A new generation begins after this time. Otherwise a prune could never free anything.
const MAX_GENERATION_AGE: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// A new generation also begins when the later points together exceed both the first point and this size.
const MIN_OUTGROWN_BYTES: u64 = 64 << 20;
/// A point stops reading a feed after this time, even if it has not caught up. The next point continues there.
const MAX_CATCH_UP: Duration = Duration::from_secs(60);
/// The pause while a feed waits for a write to reach a majority.
const PAUSE: Duration = Duration::from_millis(20);
/// Settings and users are read again only after this time, because each reading of the users is a line in the audit log.
const DEFINITIONS_INTERVAL: Duration = Duration::from_secs(60);
/// A checkpoint names all files so far, so it is not written after each file.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

pub struct BackupOptions {
    /// Each name stands for its buckets of all types. None for all buckets, including those that appear later.
    pub buckets: Option<BTreeSet<BucketName>>,
    /// The part of one worker; none for all partitions.
    pub partitions: Option<RangeInclusive<u16>>,
    pub recipients: Recipients,
    /// Begins a new generation even if the last one could be continued.
    pub is_full: bool,
    /// A local file for the progress of scans.
    pub checkpoint: PathBuf,
}

/// Takes one restore point after another.
pub struct Backup {
    client: Client,
    target: Target,
    scope: Scope,
    recipients: Recipients,
    checkpoint: Checkpoint,
    progress: Progress,
    /// The last point, with the name of its manifest.
    last: Option<(String, Manifest)>,
    /// The definitions in the last point and when they were read, if this process has written that point.
    definitions: Option<(Definitions, Instant)>,
}

/// A restore point that was written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Point {
    pub generation: String,
    /// Whether the point begins its generation.
    pub is_full: bool,
    /// Whether the point continues the scans of an interrupted backup.
    pub is_resumed: bool,
    pub buckets: Vec<BucketName>,
    /// The buckets that had to be scanned again, because their feeds had a gap.
    pub rescanned: Vec<BucketName>,
    /// Every write that was acknowledged at the default quorums before this time is in the point.
    pub complete_through: WallTime,
    /// Nothing that was written after this time is in the point.
    pub closed: WallTime,
    /// The keys that were scanned.
    pub keys: u64,
    /// The events of the feeds. A key can count in both `keys` and `changes`.
    pub changes: u64,
    /// The size of the point's own files.
    pub bytes: u64,
}

/// A point without its manifest. It is also the checkpoint.
#[derive(Serialize, Deserialize)]
struct Draft {
    manifest: Manifest,
    saved_at: WallTime,
    /// The bucket whose scan is under way, and where the scan continues after the files in the manifest.
    scanning: Option<(BucketName, Option<String>)>,
}

impl Backup {
    /// Finds the point in the target that the next point continues.
    ///
    /// # Errors
    /// The target cannot be read, or the cluster lacks the partitions.
    pub async fn open(
        client: Client,
        target: Target,
        options: BackupOptions,
        progress: Progress,
    ) -> Result<Backup, BackupError> {
        let layout = client.layout();
        let partitions = partitions_in(options.partitions, layout.partitions())?;
        let scope = Scope {
            cluster: layout.cluster().to_string(),
            partition_count: layout.partitions(),
            first_partition: *partitions.start(),
            last_partition: *partitions.end(),
            buckets: options.buckets,
            recipients: options.recipients.names(),
        };
        let catalog = Catalog::read(&target).await?;
        if !scope.is_encrypted() && !options.is_full && catalog.is_encrypted().await? {
            let advice = "pass `--encrypt-to`, or `--full` to begin a generation without encryption";
            return Err(BackupError::Invalid(format!("the last backup in {target} is encrypted: {advice}")));
        }
        let last = if options.is_full { None } else { catalog.last_intact_point(&scope).await? };
        let (recipients, checkpoint) = (options.recipients, Checkpoint(options.checkpoint));
        Ok(Backup { client, target, scope, recipients, checkpoint, progress, last, definitions: None })
    }

    /// Takes the next point. After an error, the next call tries again.
    ///
    /// # Errors
    /// The cluster or the target has failed.
    pub async fn take_point(&mut self, control: &ControlClient) -> Result<Point, BackupError> {
        let (mut draft, is_resumed) = self.draft().await?;
        draft.manifest.listed = Some(now());
        let buckets = self.buckets(control).await?;
        draft.manifest.buckets.retain(|name, _| buckets.contains(name));
        draft.scanning.take_if(|(name, _)| !buckets.contains(name));
        self.target.prepare(&draft.manifest.generation.name)?;
        turn_feeds_on(control, &buckets).await?;
        let is_unscanned = |name: &&BucketName| !draft.manifest.buckets.contains_key(*name);
        let interrupted = draft.scanning.iter().map(|(name, _)| name);
        let unscanned: Vec<BucketName> = interrupted.chain(buckets.iter().filter(is_unscanned)).cloned().collect();
        self.scan_all(&mut draft, &unscanned).await?;
        let mut gaps = Vec::new();
        self.progress.begin("reading changes", 0);
        for (name, part) in &mut draft.manifest.buckets {
            let to = self.destination(&draft.manifest.generation);
            if !self.catch_up(name, part, to).await? {
                gaps.push(name.clone());
            }
        }
        draft.manifest.buckets.retain(|name, _| !gaps.contains(name));
        self.scan_all(&mut draft, &gaps).await?;
        let definitions = self.definitions(control, &buckets).await?;
        let point = self.close(draft.manifest, definitions).await?;
        Ok(Point { is_resumed, rescanned: gaps, ..point })
    }

    /// The next point as far as it is known, and whether it comes from the checkpoint.
    async fn draft(&mut self) -> Result<(Draft, bool), BackupError> {
        // A prune may have deleted the generation since the last point.
        if let Some((name, last)) = &self.last
            && (last.generation.is_due() || !self.target.exists(name).await?)
        {
            self.last = None;
        }
        let manifest =
            self.last.as_ref().map_or_else(|| first_point(&self.scope), |(name, last)| point_after(name, last));
        let fits = |draft: &Draft| {
            let is_recent = draft.saved_at.until(now()) < MAX_CHECKPOINT_AGE;
            is_recent && draft.manifest.scope == self.scope && draft.manifest.parent == manifest.parent
        };
        if let Some(draft) = self.checkpoint.load().filter(fits)
            && Catalog::read(&self.target).await?.has_all(draft.manifest.files())
        {
            return Ok((draft, true));
        }
        Ok((Draft { manifest, saved_at: now(), scanning: None }, false))
    }

    /// A bucket without keys is included if it has settings or rules. So a bucket stays in the backup after its last key is gone,
    /// until its feed is turned off.
    async fn buckets(&self, control: &ControlClient) -> Result<BTreeSet<BucketName>, BackupError> {
        let mut outage = Outage::default();
        let listed = loop {
            match list_buckets(&self.client).await {
                Ok(listed) => break listed,
                Err(error) => outage.wait(error).await?,
            }
        };
        let settings = control.settings(CALL_TIMEOUT).await?;
        let has_settings =
            |bucket: &&BucketName| settings.has_feed(bucket) || settings.of(bucket) != BucketSettings::default();
        let with_settings = settings.buckets().map(|(bucket, _)| bucket).filter(has_settings);
        let layout = self.client.layout();
        let existing = listed.iter().chain(with_settings).chain(layout.buckets().keys());
        let mut buckets: BTreeSet<BucketName> = existing
            .filter(|bucket| is_backed_up(bucket.bucket_type()) && self.scope.includes(bucket))
            .cloned()
            .collect();
        // A name without any bucket is backed up as an empty plain bucket, so that a restore finds the name.
        for name in self.scope.buckets.iter().flatten() {
            if !with_each_type(name).any(|bucket| buckets.contains(&bucket)) {
                buckets.insert(name.clone());
            }
        }
        Ok(buckets)
    }

    async fn scan_all(&self, draft: &mut Draft, buckets: &[BucketName]) -> Result<(), BackupError> {
        if !buckets.is_empty() {
            self.progress.begin("scanning", (buckets.len() * self.scope.partitions().len()) as u64);
        }
        for name in buckets {
            if !draft.manifest.buckets.contains_key(name) {
                // Any write that is acknowledged by now is on a majority when the scan comes.
                let (complete_through, mut pages) = (now(), self.watch(name).pages());
                let cursor = pages.try_next().await?.expect("a watch ends only with an error").cursor.to_string();
                let part = BucketPart { cursor, complete_through, scan: Some(Vec::new()), changes: Vec::new() };
                draft.manifest.buckets.insert(name.clone(), part);
                draft.scanning = Some((name.clone(), None));
            }
            self.scan(draft, name).await?;
        }
        Ok(())
    }

    /// Continues the scan of `draft.scanning`.
    async fn scan(&self, draft: &mut Draft, name: &BucketName) -> Result<(), BackupError> {
        let scan = self.client.bucket_named(name.clone()).scan().partitions(self.scope.partitions()).values();
        let pages_after =
            |cursor: &Option<scan::Cursor>| cursor.iter().cloned().fold(scan.clone(), scan::Scan::after).pages();
        let mut cursor = draft.scanning.as_ref().and_then(|(_, cursor)| cursor.as_ref()?.parse().ok());
        let mut uploads = Uploads::new(self.destination(&draft.manifest.generation), name.clone());
        let (mut pages, mut outage, mut partition) =
            (pages_after(&cursor), Outage::default(), self.scope.first_partition);
        let mut saved = None::<Instant>;
        while let Some(page) = pages.next().await {
            let page = match page {
                Ok(page) => page,
                Err(error) => {
                    outage.wait(error).await?;
                    pages = pages_after(&cursor);
                    continue;
                }
            };
            outage.end();
            let records = self.records_of(page.entries).await;
            let reached = records.last().and_then(|last| partition_of(name, last, self.scope.partition_count));
            let reached = reached.unwrap_or(partition).max(partition);
            self.progress.advance((reached - std::mem::replace(&mut partition, reached)).into());
            cursor = page.next;
            if let Some((file, next)) = uploads.add(records, cursor.clone()).await? {
                draft.add_scanned(name, [file], next.map(|next| (name.clone(), Some(next.to_string()))));
                if saved.is_none_or(|at| at.elapsed() >= CHECKPOINT_INTERVAL) {
                    self.checkpoint.save(draft)?;
                    saved = Some(Instant::now());
                }
            }
        }
        self.progress.advance(u64::from(self.scope.last_partition - partition) + 1);
        draft.add_scanned(name, uploads.finish(None).await?, None);
        self.checkpoint.save(draft)
    }

    /// Adds the changes since the cursor. Returns false if the feed has a gap.
    async fn catch_up(&self, name: &BucketName, part: &mut BucketPart, to: Destination) -> Result<bool, BackupError> {
        let mut pages = self.watch(name).after(part.cursor.clone().into()).pages();
        let (mut uploads, began) = (Uploads::new(to, name.clone()), Instant::now());
        while began.elapsed() < MAX_CATCH_UP {
            let asked_at = now();
            let page = match pages.next().await.expect("a watch ends only with an error") {
                Err(error) if error.kind() == ErrorKind::CursorExpired => return Ok(false),
                page => page?,
            };
            let change = |event| if let Event::Change(entry) = event { Some(entry) } else { None };
            let Some(entries) = page.events.into_iter().map(change).collect::<Option<Vec<Entry>>>() else {
                return Ok(false);
            };
            let is_empty = entries.is_empty();
            part.changes.extend(uploads.add(self.records_of(entries).await, ()).await?.map(|(file, ())| file));
            part.cursor = page.cursor.to_string();
            if page.is_caught_up {
                part.complete_through = asked_at;
                break;
            }
            if is_empty {
                tokio::time::sleep(PAUSE).await;
            }
        }
        part.changes.extend(uploads.finish(()).await?);
        Ok(true)
    }

    async fn records_of(&self, entries: Vec<Entry>) -> Vec<Record> {
        let records: Vec<Record> = entries.into_iter().map(Record::of).collect();
        self.progress.pass(records.len(), records.iter().map(Record::bytes).sum()).await;
        records
    }

    async fn definitions(
        &self,
        control: &ControlClient,
        buckets: &BTreeSet<BucketName>,
    ) -> Result<(Definitions, Instant), BackupError> {
        let is_current = |(known, read_at): &(Definitions, Instant)| {
            read_at.elapsed() < DEFINITIONS_INTERVAL && buckets.iter().all(|bucket| known.has_bucket(bucket))
        };
        match self.definitions.clone().filter(is_current) {
            Some(known) => Ok(known),
            None => Ok((Definitions::read(control, buckets, self.scope.buckets.is_none()).await?, Instant::now())),
        }
    }

    async fn close(
        &mut self,
        mut manifest: Manifest,
        (definitions, read_at): (Definitions, Instant),
    ) -> Result<Point, BackupError> {
        // The name of a later point has to sort later, even if this machine's clock was set back.
        manifest.closed = now().max(manifest.closed.after(Duration::from_millis(1)));
        manifest.has_users = definitions.user_count().is_some();
        if manifest.definitions.is_none() || self.definitions.as_ref().is_none_or(|(known, _)| *known != definitions) {
            let contents = serde_json::to_vec(&definitions).expect("definitions have only text as keys");
            let file = DataFile::write(&self.target, &manifest.generation.name, self.recipients.clone(), contents);
            manifest.definitions = Some(file.await?);
        }
        let (is_full, plain_bytes) =
            (manifest.parent.is_none(), manifest.files().map(|file| file.plain_bytes).sum::<u64>());
        *(if is_full { &mut manifest.generation.base_bytes } else { &mut manifest.generation.later_bytes }) +=
            plain_bytes;
        let (name, contents) = manifest.encode();
        self.target.put(&name, contents.into()).await?;
        // A prune may have deleted the generation meanwhile. The next point then begins a new one.
        if let Some(parent) = &manifest.parent
            && !self.target.exists(parent).await?
        {
            self.last = None;
            self.target.delete(vec![name]).await?;
            return Err(BackupError::Missing { file: parent.clone() });
        }
        let parts = || manifest.buckets.values();
        let point = Point {
            generation: manifest.generation.name.clone(),
            is_full,
            is_resumed: false,
            buckets: manifest.buckets.keys().cloned().collect(),
            rescanned: Vec::new(),
            complete_through: manifest.complete_through(),
            closed: manifest.closed,
            keys: parts().flat_map(|part| part.scan.iter().flatten()).map(|file| file.records).sum(),
            changes: parts().flat_map(|part| &part.changes).map(|file| file.records).sum(),
            bytes: manifest.files().map(|file| file.bytes).sum(),
        };
        (self.last, self.definitions) = (Some((name, manifest)), Some((definitions, read_at)));
        self.checkpoint.remove().map(|()| point)
    }

    fn watch(&self, name: &BucketName) -> Watch {
        let watch = self.client.bucket_named(name.clone()).watch();
        watch.partitions(self.scope.partitions()).wait(Duration::ZERO).retry_for(LONGEST_OUTAGE)
    }

    fn destination(&self, generation: &Generation) -> Destination {
        Destination {
            target: self.target.clone(),
            generation: generation.name.clone(),
            recipients: self.recipients.clone(),
            partitions: self.scope.partition_count,
        }
    }
}

impl Draft {
    fn add_scanned(
        &mut self,
        bucket: &BucketName,
        files: impl IntoIterator<Item = DataFile>,
        scanning: Option<(BucketName, Option<String>)>,
    ) {
        let scan = self.manifest.buckets.get_mut(bucket).and_then(|part| part.scan.as_mut());
        scan.expect("the scan has begun").extend(files);
        (self.scanning, self.saved_at) = (scanning, now());
    }
}

impl Generation {
    /// Whether the next point should begin a new generation.
    fn is_due(&self) -> bool {
        self.began.until(now()) > MAX_GENERATION_AGE || self.later_bytes > self.base_bytes.max(MIN_OUTGROWN_BYTES)
    }
}

fn first_point(scope: &Scope) -> Manifest {
    let began = now();
    let time: String =
        utc(began).chars().take_while(|letter| *letter != '.').filter(char::is_ascii_alphanumeric).collect();
    let name = format!("{time}Z-{:08x}", rand::random::<u32>());
    Manifest {
        format: FORMAT,
        scope: scope.clone(),
        generation: Generation { name, began, base_bytes: 0, later_bytes: 0 },
        sequence: 0,
        parent: None,
        closed: WallTime(0),
        listed: None,
        definitions: None,
        has_users: false,
        buckets: BTreeMap::new(),
    }
}

fn point_after(name: &str, parent: &Manifest) -> Manifest {
    let mut next = Manifest { sequence: parent.sequence + 1, parent: Some(name.to_owned()), ..parent.clone() };
    next.buckets.values_mut().for_each(|part| (part.scan, part.changes) = (None, Vec::new()));
    next
}

async fn turn_feeds_on(control: &ControlClient, buckets: &BTreeSet<BucketName>) -> Result<(), BackupError> {
    let settings = control.settings(CALL_TIMEOUT).await?;
    for bucket in buckets.iter().filter(|bucket| !settings.has_feed(bucket)) {
        let changes = [(AnySetting::FEED.to_owned(), Some("on".to_owned()))].into();
        control.change_settings(SettingsChange { bucket: bucket.clone(), changes }, CALL_TIMEOUT).await?;
    }
    Ok(())
}
