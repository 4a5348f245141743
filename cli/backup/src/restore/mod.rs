//! Restores buckets to a point in time.
//!
//! `plan.rs` chooses the files. A restore reads the changes of a bucket from the newest to the oldest, and then its scan. The
//! first record of a key is the key's state, and `keys.rs` writes it. A restore that replaces finally scans the bucket in the
//! cluster, and deletes the keys that the backup has not named.
//!
//! The keys that were seen have to fit into memory. So a large bucket is restored in *slices* of partitions.

mod keys;
mod plan;
mod regions;

use std::collections::{BTreeSet, HashSet};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use starling_client::scan::{Cursor, Scan};
use starling_client::{Bucket, Client};
use starling_core::codec;
use starling_core::name::BucketName;
use starling_core::token::PartitionCount;
use starling_core::wall::WallTime;
use xxhash_rust::xxh3::xxh3_128;

pub use self::keys::Counts;
use self::keys::{KeyWriter, Refusals};
use self::plan::{BucketFiles, Source};
use crate::catalog::{Catalog, MAX_FILES_AT_ONCE, at_once};
use crate::checkpoint::{Checkpoint, MAX_CHECKPOINT_AGE};
use crate::data_file::{DataFile, FileReader, Record, checksum};
use crate::retry::Outage;
use crate::uploads::partition_of;
use crate::{BackupError, Definitions, Identities, Progress, Target, now};

/// A slice has about this many keys to remember, which take 140 MB.
const KEYS_PER_SLICE: u64 = 4_000_000;
/// Keys are written in batches of this size, so that a rate limit is smooth.
const BATCH_KEYS: usize = 4000;

pub struct RestoreOptions {
    /// None for the latest point.
    pub at: Option<WallTime>,
    /// Each name stands for its buckets of all types. None for all buckets of the backup.
    pub buckets: Option<BTreeSet<BucketName>>,
    pub prefix: Bytes,
    /// The part of one worker, by the partitions of the cluster that was backed up.
    pub partitions: Option<RangeInclusive<u16>>,
    /// A new name for the restored buckets, which must all have the same name. Each bucket keeps its type.
    pub into: Option<BucketName>,
    /// Also changes and deletes keys that have a value.
    pub replaces: bool,
    /// Gives values that have expired in the backup the TTL that they had left.
    pub revives_expired: bool,
    pub identities: Identities,
    /// A local file for the progress.
    pub checkpoint: PathBuf,
}

/// A restore whose files are chosen. Nothing in the cluster changes before [`Restore::write`].
pub struct Restore {
    client: Client,
    catalog: Catalog,
    sources: Vec<Source>,
    options: RestoreOptions,
    progress: Progress,
    /// What an interrupted run of the same restore has done.
    resumed: Option<Saved>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Saved {
    /// See [`RestoreOptions::fingerprint`].
    restore: String,
    saved_at: WallTime,
    at: WallTime,
    points: Vec<String>,
    /// The files are restored in a fixed order. This many are done, and none of their values was refused.
    files_done: usize,
    /// No key of a later file was written.
    files_begun: usize,
}

/// One reading of all files.
#[derive(Default)]
struct Pass {
    is_dry_run: bool,
    counts: Counts,
    refusals: Refusals,
    files_read: usize,
    /// Stops at the first file with a refused value, so that the next run tries that value again.
    files_done: usize,
}

/// Some partitions of a bucket.
struct Slice<'a> {
    source: &'a Source,
    bucket: &'a BucketName,
    partitions: BTreeSet<u16>,
    /// The newest changes are first, and the scan is last. Each file says whether its keys are tracked, so that
    /// older records and the search for keys to delete skip them.
    files: Vec<(&'a DataFile, bool)>,
}

impl Restore {
    /// Chooses the points, and checks that their manifests are intact and their files present.
    ///
    /// # Errors
    /// The backup does not reach the time, lacks a bucket or a partition, or has a broken chain.
    pub async fn plan(
        client: Client,
        control: &starling_client::ControlClient,
        target: Target,
        options: RestoreOptions,
        progress: Progress,
    ) -> Result<Restore, BackupError> {
        let catalog = Catalog::read(&target).await?;
        // A backup may have added points since the interrupted run, which has to end with the time that it began with.
        let saved: Option<Saved> = Checkpoint(options.checkpoint.clone()).load();
        let is_same = |saved: &Saved| saved.restore == options.fingerprint(&client, &target);
        let saved = saved.filter(|saved| is_same(saved) && saved.saved_at.until(now()) < MAX_CHECKPOINT_AGE);
        let at = options.at.or(saved.as_ref().map(|saved| saved.at));
        let (own, buckets) = (&crate::lineage::Lineage::read(control).await?, options.buckets.as_ref());
        let (partitions, replaces) = (options.partitions.clone(), options.replaces);
        let wanted = plan::Wanted { at, buckets, partitions, cluster: None, own, now: now(), replaces };
        let sources = plan::choose(&catalog, &wanted).await?.sources;
        let resumed = saved.filter(|saved| saved.points.iter().eq(sources.iter().map(|source| &source.name)));
        let restore = Restore { client, catalog, sources, options, progress, resumed };
        let names = BTreeSet::from_iter(restore.buckets().into_iter().map(|(bucket, _)| bucket.to_string()));
        if restore.options.into.is_some() && names.len() != 1 {
            return Err(BackupError::Invalid(
                "`--into` takes the keys of one bucket: name it with `--bucket`".to_owned(),
            ));
        }
        Ok(restore)
    }

    /// Each bucket of the backup that is restored, with its name in the cluster.
    pub fn buckets(&self) -> BTreeSet<(&BucketName, BucketName)> {
        let names = self.sources.iter().flat_map(|source| source.buckets.keys());
        names.map(|name| (name, self.options.destination_of(name))).collect()
    }

    /// Every write that was acknowledged at the default quorums before this time is restored.
    pub fn complete_through(&self) -> WallTime {
        let of_buckets = self.sources.iter().flat_map(|Source { point, buckets, .. }| {
            buckets
                .keys()
                .map(|name| point.buckets.get(name).map_or(point.complete_through(), |part| part.complete_through))
        });
        // A restore also lacks any bucket that appeared after a point had listed the buckets.
        let listed = self.sources.iter().filter_map(|source| source.point.listed);
        of_buckets.chain(listed).min().unwrap_or(self.closed())
    }

    /// Nothing that was written after this time is restored.
    pub fn closed(&self) -> WallTime {
        self.sources.first().map(|source| source.point.closed).unwrap_or_default()
    }

    pub fn is_resumed(&self) -> bool {
        self.resumed.is_some()
    }

    /// The definitions in each of the points, the newest first.
    ///
    /// # Errors
    /// A file is missing or damaged, or no identity fits.
    pub async fn definitions(&self) -> Result<Vec<Definitions>, BackupError> {
        let mut all = Vec::new();
        for (source, file) in
            self.sources.iter().filter_map(|source| Some((source, source.point.definitions.as_ref()?)))
        {
            let contents = self.reader(source).contents(file.clone()).await?;
            all.push(
                serde_json::from_slice(&contents)
                    .map_err(|_| BackupError::damaged(&file.name, "it is not valid JSON"))?,
            );
        }
        Ok(all)
    }

    /// Compares the checksum of every file that the restore needs, without asking the cluster. It does not decrypt, so call
    /// [`Restore::definitions`] first, which fails if no identity fits.
    ///
    /// # Errors
    /// A file is missing or damaged.
    pub async fn verify(&self) -> Result<(), BackupError> {
        let slices = self.slices(u64::MAX);
        self.progress.begin("checking files", total_bytes(&slices));
        for slice in slices {
            let (reader, files) = (self.reader(slice.source), slice.owned_files());
            let at_once = at_once(&files);
            let read = async |file: DataFile| {
                let bytes = file.bytes;
                self.progress.pass(file.records as usize, file.plain_bytes as usize).await;
                reader.check(file).await.map(|()| self.progress.advance(bytes))
            };
            stream::iter(files).map(read).buffered(at_once).try_collect::<()>().await?;
        }
        Ok(())
    }

    /// What [`Restore::write`] would do now. This reads every file, so it also does the work of [`Restore::verify`].
    ///
    /// # Errors
    /// A file is missing or damaged, or the cluster has failed.
    pub async fn count(&self) -> Result<Counts, BackupError> {
        Ok(self.pass("comparing", true).await?.counts)
    }

    /// Restores the keys. The counts leave out what an interrupted run has done.
    ///
    /// # Errors
    /// As for [`Restore::count`]. Some keys are restored then, and the same restore continues from its checkpoint.
    pub async fn write(&self) -> Result<Counts, BackupError> {
        self.save(&Pass::default())?;
        let Pass { counts, refusals: Refusals { values, example }, .. } = self.pass("restoring", false).await?;
        if let Some(example) = example {
            return Err(BackupError::Refused { values, example });
        }
        Checkpoint(self.options.checkpoint.clone()).remove().map(|()| counts)
    }

    async fn pass(&self, step: &'static str, is_dry_run: bool) -> Result<Pass, BackupError> {
        let (slices, mut pass) = (self.slices(KEYS_PER_SLICE), Pass { is_dry_run, ..Pass::default() });
        self.progress.begin(step, total_bytes(&slices));
        for slice in &slices {
            let bucket = self.client.bucket_named(self.options.destination_of(slice.bucket));
            let writer = KeyWriter {
                bucket,
                replaces: self.options.replaces,
                is_dry_run,
                revives_from: self.options.revives_expired.then_some(slice.source.point.closed),
                run: rand::random(),
            };
            let seen = self.restore_files(slice, &writer, &mut pass).await?;
            if self.options.replaces {
                pass.counts += self.delete_others(slice, &writer, &seen).await?;
            }
        }
        Ok(pass)
    }

    /// Returns the hashes of the keys that it has tracked.
    async fn restore_files(
        &self,
        slice: &Slice<'_>,
        writer: &KeyWriter,
        pass: &mut Pass,
    ) -> Result<HashSet<u128>, BackupError> {
        let (reader, mut seen) = (self.reader(slice.source), HashSet::new());
        let (at_once, first) = (at_once(&slice.owned_files()), pass.files_read);
        let (files_done, files_begun) = self.progress_before();
        let read = async |(number, (file, tracks_keys)): (usize, (&DataFile, bool))| {
            let is_needed = first + number >= files_done || tracks_keys;
            let records = if is_needed { reader.records(file.clone()).await? } else { Vec::new() };
            Ok::<_, BackupError>((first + number, records, tracks_keys, file.bytes))
        };
        let latest = |(number, records, tracks_keys, bytes): (usize, Vec<Record>, bool, u64)| {
            let selected = records.into_iter().rev().filter(|record| self.selects(slice, record));
            let mut is_first = |record: &Record| {
                let hash = xxh3_128(&record.key);
                if tracks_keys { seen.insert(hash) } else { !seen.contains(&hash) }
            };
            let mut records: Vec<Record> = selected.filter(|record| is_first(record) && number >= files_done).collect();
            // Return to the file's order. For a scan, that is the order in which the nodes store the keys.
            records.reverse();
            async move { self.restore_records(writer, records, number < files_begun).await.map(|done| (done, bytes)) }
        };
        {
            let files = stream::iter(slice.files.iter().copied().enumerate()).map(read).buffered(at_once);
            let mut restored = std::pin::pin!(files.map_ok(latest).try_buffered(at_once));
            while let Some(((counts, refusals), bytes)) = restored.try_next().await? {
                self.progress.advance(bytes);
                pass.counts += counts;
                pass.refusals += refusals;
                pass.files_read += 1;
                pass.files_done += usize::from(pass.refusals.values == 0);
                if !pass.is_dry_run {
                    self.save(pass)?;
                }
            }
        }
        Ok(seen)
    }

    async fn restore_records(
        &self,
        writer: &KeyWriter,
        mut records: Vec<Record>,
        is_begun: bool,
    ) -> Result<(Counts, Refusals), BackupError> {
        let (mut counts, mut refusals) = (Counts::default(), Refusals::default());
        while !records.is_empty() {
            let batch: Vec<Record> = records.drain(..records.len().min(BATCH_KEYS)).collect();
            self.progress.pass(batch.len(), batch.iter().map(Record::bytes).sum()).await;
            let (restored, refused) = writer.restore(batch, is_begun).await?;
            counts += restored;
            refusals += refused;
        }
        Ok((counts, refusals))
    }

    /// Deletes the keys of the slice that the backup has not named.
    async fn delete_others(
        &self,
        slice: &Slice<'_>,
        writer: &KeyWriter,
        seen: &HashSet<u128>,
    ) -> Result<Counts, BackupError> {
        let (mut counts, mut cursor) = (Counts::default(), None);
        loop {
            let (records, next) = self.live_keys(&writer.bucket, slice, cursor).await?;
            let others = records.into_iter().filter(|record| !seen.contains(&xxh3_128(&record.key))).collect();
            counts += self.restore_records(writer, others, false).await?.0;
            if next.is_none() {
                return Ok(counts);
            }
            cursor = next;
        }
    }

    /// A page of the slice's keys that have a value in the cluster, as records without siblings.
    async fn live_keys(
        &self,
        bucket: &Bucket,
        slice: &Slice<'_>,
        after: Option<Cursor>,
    ) -> Result<(Vec<Record>, Option<Cursor>), BackupError> {
        let mut scan = bucket.scan().prefix(self.options.prefix.clone());
        // In a bucket with another name, the keys of the slice lie in all partitions.
        if bucket.name() == slice.bucket {
            scan = scan.partitions(slice.range_in(self.client.layout().partitions()));
        }
        let (scan, mut outage) = (after.into_iter().fold(scan, Scan::after), Outage::default());
        let page = loop {
            match scan.clone().page().await {
                Ok(page) => break page,
                Err(error) => outage.wait(error).await?,
            }
        };
        Ok((page.entries.into_iter().map(Record::of).filter(|record| self.selects(slice, record)).collect(), page.next))
    }

    fn selects(&self, slice: &Slice<'_>, record: &Record) -> bool {
        let partition = || partition_of(slice.bucket, record, slice.source.point.scope.partition_count);
        record.key.starts_with(&self.options.prefix) && partition().is_some_and(|at| slice.partitions.contains(&at))
    }

    fn slices(&self, keys_per_slice: u64) -> Vec<Slice<'_>> {
        let mut slices = Vec::new();
        for source in &self.sources {
            for (bucket, BucketFiles { partitions, changes, scan }) in &source.buckets {
                let changes = changes.iter().map(|file| (file, true));
                let files: Vec<_> = changes.chain(scan.iter().map(|file| (file, self.options.replaces))).collect();
                let keys: u64 =
                    files.iter().filter(|(_, tracks_keys)| *tracks_keys).map(|(file, _)| file.records).sum();
                let count = keys.div_ceil(keys_per_slice).max(1) as usize;
                for partitions in Vec::from_iter(partitions.clone()).chunks(partitions.len().div_ceil(count)) {
                    let partitions = BTreeSet::from_iter(partitions.iter().copied());
                    let overlaps = |(file, _): &(&DataFile, bool)| {
                        partitions.range(file.partitions.0..).next().is_some_and(|at| *at <= file.partitions.1)
                    };
                    let files = files.iter().copied().filter(overlaps).collect();
                    slices.push(Slice { source, bucket, partitions, files });
                }
            }
        }
        slices
    }

    fn reader(&self, source: &Source) -> FileReader {
        self.catalog.reader(&source.point.scope, &self.options.identities)
    }

    /// The files that an interrupted run has done, and those that it may have begun.
    fn progress_before(&self) -> (usize, usize) {
        self.resumed.as_ref().map_or((0, 0), |saved| (saved.files_done, saved.files_begun))
    }

    fn save(&self, pass: &Pass) -> Result<(), BackupError> {
        let (files_done, files_begun) = self.progress_before();
        Checkpoint(self.options.checkpoint.clone()).save(&Saved {
            restore: self.options.fingerprint(&self.client, &self.catalog.target),
            saved_at: now(),
            at: self.closed(),
            points: self.sources.iter().map(|source| source.name.clone()).collect(),
            files_done: files_done.max(pass.files_done),
            files_begun: files_begun.max(pass.files_read + MAX_FILES_AT_ONCE),
        })
    }
}

impl RestoreOptions {
    fn destination_of(&self, bucket: &BucketName) -> BucketName {
        self.into.as_ref().unwrap_or(bucket).clone().with_type(bucket.bucket_type())
    }

    /// A hash of the cluster, the target, and the options that decide what is written.
    fn fingerprint(&self, client: &Client, target: &Target) -> String {
        let RestoreOptions { at, buckets, prefix, partitions, into, replaces, revives_expired, .. } = self;
        let options = (at, buckets, prefix, partitions, into, replaces, revives_expired);
        checksum(&codec::encode(&(client.layout().cluster(), target.to_string(), options)))
    }
}

impl Slice<'_> {
    fn owned_files(&self) -> Vec<DataFile> {
        self.files.iter().map(|(file, _)| (*file).clone()).collect()
    }

    /// The partitions of another ring that hold the keys of the slice. A partition is the highest bits of a token.
    fn range_in(&self, other: PartitionCount) -> RangeInclusive<u16> {
        let own = self.source.point.scope.partition_count.get();
        let (first, last) =
            (self.partitions.first().copied().unwrap_or(0), self.partitions.last().copied().unwrap_or(0));
        let (start, end) = (u32::from(first) * other.get() / own, ((u32::from(last) + 1) * other.get()).div_ceil(own));
        start as u16..=(end - 1) as u16
    }
}

fn total_bytes(slices: &[Slice<'_>]) -> u64 {
    slices.iter().flat_map(|slice| &slice.files).map(|(file, _)| file.bytes).sum()
}
