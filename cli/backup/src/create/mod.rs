//! Takes a restore point.
//!
//! 1. List the buckets (`buckets.rs`), and turn their feeds on. A bucket that appears later is found by the next point.
//! 2. Scan each bucket that the parent does not have (`scanning.rs`), and follow all feeds meanwhile (`reading.rs`).
//! 3. Read the feeds until they have caught up (`following.rs`). If a feed has a gap, scan that bucket again.
//! 4. If it is due, make the point whole (`cutting.rs`), and save the names of transactions (`names.rs`).
//! 5. Check that no table was deleted meanwhile (`tables.rs`).
//! 6. Write the definitions, and then the manifest.
//!
//! A bucket that cannot be read keeps its last state and its last claim. The point names such a bucket as *behind*.

mod buckets;
mod changes;
mod cutting;
mod draft;
mod following;
mod marks;
mod names;
mod pace;
mod reading;
mod record;
mod scanning;
mod setback;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use starling_admin::clock::ClusterClock;
use starling_client::proto::control::SettingsChange;
use starling_client::watch::Watch;
use starling_client::{Client, ControlClient, Error};
use starling_core::name::BucketName;
use starling_core::settings::AnySetting;
use starling_core::wall::WallTime;

use self::buckets::Buckets;
use self::cutting::Cutting;
pub use self::cutting::{NotWhole, WHOLE_INTERVAL};
use self::draft::{Draft, UnfinishedScans, first_point, point_after};
use self::following::{FeedMemory, Follower};
use self::reading::{Reading, State};
use self::setback::Patience;
pub use self::setback::Setback;
use crate::catalog::Catalog;
use crate::checkpoint::{Checkpoint, MAX_CHECKPOINT_AGE};
use crate::data_file::DataFile;
use crate::dating::CLOCK_TOLERANCE;
use crate::lineage::Lineage;
use crate::manifest::{BucketPart, Generation, Manifest, NO_CLAIM, Scope, Whole, format_for, partitions_in};
use crate::table_history::TableHistory;
use crate::{BackupError, CALL_TIMEOUT, Definitions, Progress, Recipients, Target};

/// A new generation begins after this time. Otherwise a prune could never free anything.
const MAX_GENERATION_AGE: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// A new generation also begins when the later points together exceed both the first point and this size.
const MIN_OUTGROWN_BYTES: u64 = 64 << 20;
/// The users are read again only after this time, because each reading is a line in the audit log.
const USERS_INTERVAL: Duration = Duration::from_secs(60);

/// The most stretches of a bucket that are scanned at once.
pub const MAX_PARALLEL: usize = 64;

pub struct BackupOptions {
    /// Each name stands for its buckets of all types. None for all buckets, including those that appear later.
    pub buckets: Option<BTreeSet<BucketName>>,
    /// The part of one worker; none for all partitions.
    pub partitions: Option<RangeInclusive<u16>>,
    pub recipients: Recipients,
    /// Begins a new generation even if the last one could be continued.
    pub is_full: bool,
    /// Whether a point that can read nothing fails, so that the caller waits for the cluster. Otherwise it names all buckets as behind.
    pub follows: bool,
    /// With `follows`: the time between two whole points.
    pub whole_interval: Duration,
    /// How many stretches of a strict bucket or a table are scanned at once, from 1 to [`MAX_PARALLEL`].
    pub parallel: usize,
    /// A local file for the progress of scans.
    pub checkpoint: PathBuf,
}

/// Takes one restore point after another.
pub struct Backup {
    client: Client,
    target: Target,
    scope: Scope,
    recipients: Recipients,
    follows: bool,
    parallel: usize,
    feeds: FeedMemory,
    cutting: Cutting,
    checkpoint: Checkpoint,
    progress: Progress,
    /// The last point, with the name of its manifest.
    last: Option<(String, Manifest)>,
    /// The buckets of the last point with this scope, even if the next point begins a new generation. None before the
    /// first point.
    known_buckets: Option<BTreeSet<BucketName>>,
    /// Whether a point with this scope has listed the buckets completely, and so has checked the names in the scope.
    has_listed: bool,
    table_history: TableHistory,
    /// The latest closing time of the cluster's points. A later point has to sort later, even if a clock was set back.
    latest: WallTime,
    /// Whether the last reading of the clock came from the cluster. Older nodes do not tell each user their time.
    has_cluster_time: bool,
    /// The scans that the last point has left unfinished. None if only the checkpoint knows them.
    suspended: Option<UnfinishedScans>,
    read_definitions: Option<ReadDefinitions>,
    /// The definitions in the last point, if this process has written that point.
    written_definitions: Option<Definitions>,
    other_clusters: Vec<String>,
}

struct ReadDefinitions {
    without_users: Definitions,
    all: Definitions,
    at: Instant,
}

/// What to do with a point in which nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfIdle {
    Write,
    /// Sends no request to the target.
    Skip,
}

/// A restore point that was written.
#[derive(Debug, Clone)]
pub struct Point {
    pub generation: String,
    /// Whether the point begins its generation.
    pub is_full: bool,
    /// Whether the point continues the scans of an interrupted backup.
    pub is_resumed: bool,
    pub buckets: Vec<BucketName>,
    /// The buckets that had to be scanned again, because their feeds did not have all changes.
    pub rescanned: Vec<BucketName>,
    pub behind: Vec<Behind>,
    /// Why there may be buckets that the point does not name.
    pub unlisted: Option<Setback>,
    /// Why the point may hold a part of a transaction.
    pub not_whole: Option<NotWhole>,
    pub has_users: bool,
    /// Whether the point is whole, but lacks the names of its transactions.
    pub lacks_names: bool,
    pub began: WallTime,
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

/// A bucket that a point could not bring up to date.
#[derive(Debug, Clone)]
pub struct Behind {
    pub bucket: BucketName,
    pub setback: Setback,
    pub complete_through: WallTime,
}

impl Backup {
    /// Finds the point in the target that the next point continues.
    ///
    /// # Errors
    /// The target cannot be read, the cluster has failed, or the cluster lacks the partitions.
    pub async fn open(
        client: Client,
        control: &ControlClient,
        target: Target,
        options: BackupOptions,
        progress: Progress,
    ) -> Result<Backup, BackupError> {
        let (cluster, clock) = (Lineage::read(control).await?, ClusterClock::read(control).await?);
        let partition_count = client.layout().partitions();
        let partitions = partitions_in(options.partitions, partition_count)?;
        let scope = Scope {
            cluster: cluster.id.clone(),
            partition_count,
            first_partition: *partitions.start(),
            last_partition: *partitions.end(),
            buckets: options.buckets,
            recipients: options.recipients.names(),
        };
        let catalog = redated_catalog(&target, &cluster, &clock).await?;
        let heads = catalog.heads().await?;
        let (own, others): (Vec<_>, Vec<_>) = heads.iter().partition(|head| cluster.has(&head.scope.cluster));
        let was_encrypted = own.last().or(others.last()).is_some_and(|head| head.scope.is_encrypted());
        if was_encrypted && !scope.is_encrypted() && !options.is_full {
            let advice = "pass `--encrypt-to`, or `--full` to begin a generation without encryption";
            return Err(BackupError::Invalid(format!("the last backup in {target} is encrypted: {advice}")));
        }
        let previous = own.iter().rfind(|head| head.scope == scope);
        let last = match previous.filter(|_| !options.is_full) {
            Some(head) => catalog.point_to_continue(&head.generation.name).await?,
            None => None,
        };
        Ok(Backup {
            client,
            target,
            scope: scope.clone(),
            recipients: options.recipients,
            follows: options.follows,
            parallel: options.parallel.clamp(1, MAX_PARALLEL),
            feeds: FeedMemory::default(),
            cutting: Cutting::every(options.whole_interval),
            checkpoint: Checkpoint(options.checkpoint),
            progress,
            last,
            known_buckets: previous.map(|head| head.names().cloned().collect()),
            has_listed: own.iter().any(|head| head.scope == scope && head.listed != Some(NO_CLAIM)),
            table_history: TableHistory::of(own.iter().copied()),
            latest: own.last().map(|head| head.closed).unwrap_or_default(),
            has_cluster_time: clock.warning().is_none(),
            suspended: None,
            read_definitions: None,
            written_definitions: None,
            other_clusters: Lineage::of_points(others.into_iter(), None).into_iter().map(|other| other.id).collect(),
        })
    }

    /// The ids of the other clusters that have backups in the target.
    pub fn other_clusters(&self) -> &[String] {
        &self.other_clusters
    }

    /// Takes the next point. None if the point was skipped. After an error, the next call tries again.
    ///
    /// # Errors
    /// The cluster as a whole or the target has failed, or the point would have none of its buckets.
    pub async fn take_point(&mut self, control: &ControlClient, if_idle: IfIdle) -> Result<Option<Point>, BackupError> {
        let (cluster, clock) = (Lineage::read(control).await?, ClusterClock::read(control).await?);
        let began = clock.now();
        self.end_generation_if_due(&cluster, began)?;
        self.adopt_clock(&cluster, &clock).await?;
        let mut patience = Patience::default();
        let mut buckets = self.buckets(control, &mut patience).await?;
        let mut setbacks = self.read_tables(&mut buckets).await;
        let format = format_for(&buckets.names);
        self.end_generation_below(format);
        let (mut draft, is_resumed) = self.draft(began).await?;
        draft.manifest.format = draft.manifest.format.max(format);
        setbacks.extend(turn_feeds_on(control, &buckets).await?);
        // Read before the keys: if the user can still read a bucket's keys, the user could see its settings too.
        let mut definitions = self.definitions(control, &buckets).await?;
        draft.manifest.buckets.retain(|name, _| buckets.names.contains(name) && !setbacks.contains_key(name));
        draft.scans.retain(|name, _| buckets.names.contains(name));
        self.target.prepare(&draft.manifest.generation.name)?;
        // If the point fails, the next point lacks the marks of its pages, and so must not join an open cut.
        let mut feeds = std::mem::take(&mut self.feeds);
        let mut cutting = self.cutting.clone();
        let reading = Reading::new(self, &buckets, clock, patience, draft, setbacks);
        let mut follower = Follower::new(&reading, &mut feeds);
        let mut rescanned = tokio::select! {
            biased;
            never = cutting.relay_invitation(control, &reading) => match never {},
            rescanned = reading.read_all(&mut follower) => rescanned?,
        };
        let mut whole = cutting.make_whole(control, &reading, &mut follower).await?;
        follower.finish().await?;
        drop(follower);
        let State { mut draft, mut setbacks, .. } = reading.into_state();
        self.feeds = feeds;
        self.cutting = cutting;
        if !self.confirm_tables(&mut buckets, &mut draft, &mut setbacks).await
            && matches!(whole, Ok(Some(Whole::Cut(_))))
        {
            whole = Err(NotWhole::OtherBuckets);
        }
        rescanned.retain(|name| draft.manifest.buckets.contains_key(name));
        // A point that knows no bucket would look like the backup of an empty cluster.
        if let Some(Setback::Cluster(error)) = &buckets.unlisted
            && (self.follows || buckets.names.is_empty())
            && draft.manifest.files().next().is_none()
            && buckets.names.iter().all(|name| matches!(setbacks.get(name), Some(Setback::Cluster(_))))
        {
            return Err(error.clone().into());
        }

        let Draft { mut manifest, scans, .. } = draft;
        manifest.whole = whole.as_ref().ok().copied().flatten();
        let behind = self.keep_last_states(&mut manifest, setbacks)?;
        definitions.retain_buckets(|name| manifest.buckets.get(name).is_some_and(|part| part.saved_in.is_none()));
        (manifest.former_clusters, manifest.is_list_partial) = (cluster.former, buckets.unlisted.is_some());
        if !manifest.is_list_partial {
            manifest.listed = Some(began);
            self.has_listed = true;
        }
        let not_whole = whole.err().filter(|_| !manifest.is_whole());
        let point = if if_idle == IfIdle::Skip && self.is_idle(&manifest, &definitions) {
            self.keep_cursors(manifest);
            None
        } else {
            let point = self.close(control, clock, manifest, definitions).await?;
            Some(Point { is_resumed, rescanned, behind, unlisted: buckets.unlisted, not_whole, began, ..point })
        };
        self.known_buckets = Some(buckets.names);
        self.keep_scans(scans, clock.now()).map(|()| point)
    }

    fn end_generation_if_due(&mut self, cluster: &Lineage, now: WallTime) -> Result<(), BackupError> {
        if !cluster.has(&self.scope.cluster) {
            return Err(BackupError::Invalid(format!(
                "the backup is of cluster {}, but a node of cluster {} has answered: check `--node`, and start it again",
                self.scope.cluster, cluster.id
            )));
        }
        self.scope.cluster.clone_from(&cluster.id);
        if self.last.take_if(|(_, last)| last.generation.is_due(now) || last.scope != self.scope).is_some() {
            self.suspended = None;
        }
        Ok(())
    }

    /// All points of a generation have the same format. The prune of an older build judges a generation by the manifests
    /// that it can read, and keeps the generation if it can read none.
    fn end_generation_below(&mut self, format: u32) {
        if self.last.take_if(|(_, last)| last.format < format).is_some() {
            self.suspended = None;
        }
    }

    /// When the cluster begins to tell its time, the points so far may turn out to lie in its future. The next point must
    /// inherit neither their closing time nor their claims.
    async fn adopt_clock(&mut self, cluster: &Lineage, clock: &ClusterClock) -> Result<(), BackupError> {
        let has_cluster_time = clock.warning().is_none();
        if has_cluster_time && !self.has_cluster_time && self.latest > clock.latest() {
            let heads = redated_catalog(&self.target, cluster, clock).await?.heads().await?;
            let newest = heads.iter().rfind(|head| cluster.has(&head.scope.cluster));
            self.latest = newest.map(|head| head.closed).unwrap_or_default();
            (self.last, self.suspended) = (None, Some(UnfinishedScans::new()));
        }
        self.has_cluster_time = has_cluster_time;
        Ok(())
    }

    /// The next point as far as it is known, and whether it comes from the checkpoint.
    async fn draft(&mut self, now: WallTime) -> Result<(Draft, bool), BackupError> {
        if let Some(suspended) = self.suspended.take() {
            return Ok((self.new_draft(suspended, now), false));
        }
        let new = self.new_draft(UnfinishedScans::new(), now);
        let fits = |draft: &Draft| {
            let is_recent = (now.before(MAX_CHECKPOINT_AGE)..now.after(CLOCK_TOLERANCE)).contains(&draft.saved_at);
            is_recent && draft.manifest.scope == self.scope && draft.manifest.parent == new.manifest.parent
        };
        if let Some(draft) = self.checkpoint.load().filter(fits)
            && Catalog::list_once(&self.target).await?.has_all(draft.files())
        {
            return Ok((draft, true));
        }
        Ok((new, false))
    }

    fn new_draft(&self, scans: UnfinishedScans, now: WallTime) -> Draft {
        let manifest = self.unread_point().unwrap_or_else(|| first_point(&self.scope, now));
        Draft { manifest, saved_at: now, scans }
    }

    fn unread_point(&self) -> Option<Manifest> {
        self.last.as_ref().map(|(name, last)| point_after(name, last))
    }

    async fn definitions(&mut self, control: &ControlClient, buckets: &Buckets) -> Result<Definitions, BackupError> {
        let without_users =
            Definitions::read(control, &buckets.names, &buckets.indexes, &buckets.tables, false).await?;
        match &self.read_definitions {
            _ if self.scope.buckets.is_some() => Ok(without_users),
            Some(read) if read.without_users == without_users && read.at.elapsed() < USERS_INTERVAL => {
                Ok(read.all.clone())
            }
            _ => {
                let all = Definitions::read(control, &buckets.names, &buckets.indexes, &buckets.tables, true).await?;
                self.read_definitions = Some(ReadDefinitions { without_users, all: all.clone(), at: Instant::now() });
                Ok(all)
            }
        }
    }

    /// Names the buckets that are behind. A bucket of which nothing could be read keeps its state in the parent.
    fn keep_last_states(
        &self,
        manifest: &mut Manifest,
        setbacks: BTreeMap<BucketName, Setback>,
    ) -> Result<Vec<Behind>, BackupError> {
        manifest.behind = setbacks.keys().cloned().collect();
        let last_states = self.unread_point().into_iter().flat_map(|point| point.buckets);
        for (bucket, part) in last_states.filter(|(bucket, _)| setbacks.contains_key(bucket)) {
            manifest.buckets.entry(bucket).or_insert(part);
        }
        if let Some(Setback::Cluster(error)) = setbacks.values().next().filter(|_| manifest.buckets.is_empty())
            && !error.kind().is_temporary()
            && !setbacks.values().any(Setback::is_temporary)
        {
            return Err(error.clone().into());
        }
        let behind = |(bucket, setback): (BucketName, Setback)| {
            let complete_through = manifest.buckets.get(&bucket).map_or(NO_CLAIM, |part| part.complete_through);
            Behind { bucket, setback, complete_through }
        };
        Ok(setbacks.into_iter().map(behind).collect())
    }

    /// Whether the point says nothing new, except for later times. A point with data may hold writes that are later than its
    /// claim, so its successor is not idle.
    fn is_idle(&self, point: &Manifest, definitions: &Definitions) -> bool {
        let Some((_, last)) = &self.last else { return false };
        !point.buckets.values().chain(last.buckets.values()).any(BucketPart::has_data)
            && point.whole == last.whole
            && point.names().eq(last.names())
            && point.is_list_partial == last.is_list_partial
            && self.written_definitions.as_ref() == Some(definitions)
    }

    /// The next point need not read the same part of the change logs again.
    fn keep_cursors(&mut self, skipped: Manifest) {
        let parts = self.last.iter_mut().flat_map(|(_, last)| last.buckets.values_mut());
        parts.zip(skipped.buckets.into_values()).for_each(|(part, later)| part.cursor = later.cursor);
    }

    fn keep_scans(&mut self, suspended: UnfinishedScans, now: WallTime) -> Result<(), BackupError> {
        let next = self.new_draft(suspended, now);
        let saved = if next.scans.is_empty() { self.checkpoint.remove() } else { self.checkpoint.save(&next) };
        self.suspended = Some(next.scans);
        saved
    }

    async fn close(
        &mut self,
        control: &ControlClient,
        clock: ClusterClock,
        mut manifest: Manifest,
        definitions: Definitions,
    ) -> Result<Point, BackupError> {
        // All times of a point come from the same source.
        let later = ClusterClock::read(control).await?;
        let clock = if later.warning() == clock.warning() { later } else { clock };
        let now = clock.latest();
        manifest.closed = now.max(self.latest.after(Duration::from_millis(1)));
        (manifest.has_users, manifest.has_cluster_time) =
            (definitions.user_count().is_some(), clock.warning().is_none());
        if manifest.definitions.is_none() || self.written_definitions.as_ref() != Some(&definitions) {
            let contents = serde_json::to_vec(&definitions).expect("definitions have only text as keys");
            let file = DataFile::write(&self.target, &manifest.generation.name, self.recipients.clone(), contents);
            manifest.definitions = Some(file.await?);
        }
        let (is_full, plain_bytes) =
            (manifest.parent.is_none(), manifest.files().map(|file| file.plain_bytes).sum::<u64>());
        // A scan that the first point could not finish belongs to the base too.
        let is_base = self.last.as_ref().is_none_or(|(_, last)| {
            last.behind.iter().any(|name| !last.buckets.contains_key(name) && manifest.buckets.contains_key(name))
        });
        *(if is_base { &mut manifest.generation.base_bytes } else { &mut manifest.generation.later_bytes }) +=
            plain_bytes;
        manifest.earlier_tables = self.table_history.missing_from(&manifest);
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
        // Waits out the uncertainty of the clock, so that a restore to any later moment finds this point.
        tokio::time::sleep(clock.now().until(now)).await;
        let parts = || manifest.buckets.values();
        let point = Point {
            generation: manifest.generation.name.clone(),
            is_full,
            is_resumed: false,
            buckets: manifest.buckets.keys().cloned().collect(),
            rescanned: Vec::new(),
            behind: Vec::new(),
            unlisted: None,
            not_whole: None,
            has_users: manifest.has_users,
            lacks_names: matches!(manifest.whole, Some(Whole::Cut(_))) && manifest.transaction_names.is_none(),
            began: manifest.closed,
            complete_through: manifest.complete_through(),
            closed: manifest.closed,
            keys: parts().flat_map(|part| part.scan.iter().flatten()).map(|file| file.records).sum(),
            changes: parts().flat_map(|part| &part.changes).map(|file| file.records).sum(),
            bytes: manifest.files().map(|file| file.bytes).sum(),
        };
        self.table_history = TableHistory::of([&manifest]);
        (self.latest, self.last, self.written_definitions) = (point.closed, Some((name, manifest)), Some(definitions));
        Ok(point)
    }

    fn watch(&self, name: &BucketName) -> Watch {
        self.client
            .bucket_named(name.clone())
            .watch()
            .partitions(self.scope.partitions_to_read(name))
            .wait(Duration::ZERO)
    }
}

impl Point {
    /// Why the point is incomplete.
    pub fn setbacks(&self) -> impl Iterator<Item = &Setback> {
        self.behind.iter().map(|behind| &behind.setback).chain(&self.unlisted)
    }
}

impl Generation {
    /// Whether the next point should begin a new generation.
    fn is_due(&self, now: WallTime) -> bool {
        self.began.until(now) > MAX_GENERATION_AGE || self.later_bytes > self.base_bytes.max(MIN_OUTGROWN_BYTES)
    }
}

/// Reads the target, after correcting the points that lie in the cluster's future.
async fn redated_catalog(target: &Target, cluster: &Lineage, clock: &ClusterClock) -> Result<Catalog, BackupError> {
    let catalog = Catalog::read(target).await?;
    let has_corrected = clock.warning().is_none() && catalog.redate(cluster, clock.latest()).await?;
    if has_corrected { Catalog::read(target).await } else { Ok(catalog) }
}

/// Returns the buckets for which the node has refused.
///
/// This needs no majority, so that a backup can begin during an outage. If the setting is lost, the cursors expire, and
/// the next point scans the bucket again.
async fn turn_feeds_on(control: &ControlClient, buckets: &Buckets) -> Result<BTreeMap<BucketName, Setback>, Error> {
    let mut refused = BTreeMap::new();
    for bucket in buckets.names.iter().filter(|bucket| !buckets.settings.has_feed(bucket)) {
        let changes = [(AnySetting::FEED.to_owned(), Some("on".to_owned()))].into();
        let changed =
            control.change_settings_without_majority(SettingsChange { bucket: bucket.clone(), changes }, CALL_TIMEOUT);
        match changed.await.map_err(Error::from) {
            Ok(_) => {}
            Err(error) if error.kind().is_temporary() => return Err(error),
            Err(error) => drop(refused.insert(bucket.clone(), error.into())),
        }
    }
    Ok(refused)
}
