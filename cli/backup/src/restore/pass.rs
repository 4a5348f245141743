//! One reading of a restore's files.
//!
//! A pass reads the changes of a bucket from the newest to the oldest, and then its scan. The first record of a key is the key's
//! state, which goes to `keys.rs`. A restore that replaces finally scans the bucket in the cluster, for the keys that the backup
//! has not named.

use std::collections::{BTreeSet, HashSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_client::Bucket;
use starling_client::scan::{Cursor, Page, Scan};
use starling_core::layout::Layout;
use starling_core::name::BucketName;
use starling_core::object::SiblingMode;
use xxhash_rust::xxh3::xxh3_128;

use super::Restore;
use super::compare::Policy;
use super::keys::KeyWriter;
use super::slice::Slice;
use super::tally::Tally;
use crate::BackupError;
use crate::catalog::at_once;
use crate::data_file::{DataFile, Record};
use crate::definitions::layout_of;
use crate::retry::Outage;
use crate::uploads::partition_of;

/// Keys are written in batches of this size, so that a rate limit is smooth.
const BATCH_KEYS: usize = 4000;

#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    Count,
    /// Counts as if the restore replaced keys.
    Differences,
    Write,
    /// Compares these written keys again, or all keys if the restore replaces.
    Check(&'a HashSet<u128>),
}

pub(super) struct Pass<'a> {
    restore: &'a Restore,
    purpose: Purpose<'a>,
    layout: Layout,
    /// The buckets that have keys, if a count needs to know them.
    in_use: BTreeSet<BucketName>,
    pub tally: Tally,
    files_read: usize,
    /// Stops at the first file with a refused value, so that the next run completes that value's key.
    files_done: usize,
}

impl<'a> Pass<'a> {
    pub async fn begin(restore: &'a Restore, purpose: Purpose<'a>) -> Result<Pass<'a>, BackupError> {
        // The client's layout may lack the sibling modes that the restore has just set.
        let layout = layout_of(&restore.control().await?).await?;
        let needs_list = matches!(purpose, Purpose::Count) && !restore.replaces_settings();
        let in_use = if needs_list { restore.buckets_in_use().await? } else { BTreeSet::new() };
        Ok(Pass { restore, purpose, layout, in_use, tally: Tally::default(), files_read: 0, files_done: 0 })
    }

    pub async fn run(&mut self, slice: &Slice<'_>) -> Result<(), BackupError> {
        let writer = self.writer(slice);
        let seen = self.visit_files(slice, &writer).await?;
        let may_delete = writer.policy.replaces && !self.restore.is_missing_table(writer.bucket.name());
        if may_delete { self.visit_others(slice, &writer, &seen).await } else { Ok(()) }
    }

    fn writer(&self, slice: &Slice<'_>) -> KeyWriter<'a> {
        let (restore, writes) = (self.restore, matches!(self.purpose, Purpose::Write));
        let name = restore.options.destination_of(slice.bucket);
        let replaces = restore.options.replaces || matches!(self.purpose, Purpose::Differences);
        let overwrites = match restore.saved_bucket(slice.bucket) {
            Some(saved) if self.awaits_saved_mode(slice) => saved.overwrites(),
            Some(_) | None => self.layout.rules(&name).mode == SiblingMode::LastWriteWins,
        };
        let may_have_copies = name.properties().has_counters() && restore.marked_before.contains(&name);
        KeyWriter {
            bucket: restore.client.bucket_named(name.clone()),
            policy: Policy { replaces, overwrites, bucket_type: name.bucket_type() },
            is_dry_run: !writes,
            is_linked: restore.is_linked(slice.bucket),
            needs_all_primaries: may_have_copies && !restore.options.trusts_majority,
            revives_from: restore.options.revives_expired.then_some(slice.source.point.closed),
            clock: restore.clock,
            restore,
            saved_name: slice.bucket.clone(),
        }
    }

    /// A count comes before the bucket gets the sibling mode of the backup.
    fn awaits_saved_mode(&self, slice: &Slice<'_>) -> bool {
        let (restore, name) = (self.restore, self.restore.options.destination_of(slice.bucket));
        let is_known = |bucket: &BucketName| self.in_use.contains(bucket) || self.layout.buckets().contains_key(bucket);
        let is_new = !name.sharing_rules().iter().any(is_known);
        let gets_mode = !restore.is_linked(slice.bucket) && (restore.replaces_settings() || is_new);
        gets_mode && matches!(self.purpose, Purpose::Count)
    }

    /// Returns the hashes of the keys that it has tracked.
    async fn visit_files(&mut self, slice: &Slice<'_>, writer: &KeyWriter<'_>) -> Result<HashSet<u128>, BackupError> {
        let (restore, purpose) = (self.restore, self.purpose);
        let (reader, mut seen) = (restore.reader(slice.source), HashSet::new());
        let (at_once, first) = (at_once(&slice.owned_files()), self.files_read);
        let read = async |(number, (file, tracks_keys)): (usize, (&DataFile, bool))| {
            Ok::<_, BackupError>((first + number, reader.records(file.clone()).await?, tracks_keys, file.bytes))
        };
        let latest = |(number, records, tracks_keys, bytes): (usize, Vec<Record>, bool, u64)| {
            let selected = records.into_iter().rev().filter(|record| restore.selects(slice, record));
            let is_first = |record: &Record| {
                let hash = xxh3_128(&record.key);
                if tracks_keys { seen.insert(hash) } else { !seen.contains(&hash) }
            };
            let mut records: Vec<Record> = selected.filter(is_first).collect();
            // Return to the file's order. For a scan, that is the order in which the nodes store the keys.
            records.reverse();
            let is_begun = restore.interrupted_files().contains(&number);
            async move { restore.visit(purpose, writer, records, is_begun).await.map(|tally| (tally, bytes)) }
        };
        {
            let files = stream::iter(slice.files.iter().copied().enumerate()).map(read).buffered(at_once);
            let mut visited = std::pin::pin!(files.map_ok(latest).try_buffered(at_once));
            while let Some((tally, bytes)) = visited.try_next().await? {
                restore.progress.advance(bytes);
                self.tally += tally;
                self.files_read += 1;
                self.files_done += usize::from(self.tally.refused == 0);
                if !writer.is_dry_run {
                    restore.save(self.files_done, self.files_read)?;
                }
            }
        }
        Ok(seen)
    }

    /// Visits the keys of the slice that only the cluster has, as records without siblings.
    async fn visit_others(
        &mut self,
        slice: &Slice<'_>,
        writer: &KeyWriter<'_>,
        seen: &HashSet<u128>,
    ) -> Result<(), BackupError> {
        let (restore, mut cursor) = (self.restore, None);
        let is_other = |record: &Record| restore.selects(slice, record) && !seen.contains(&xxh3_128(&record.key));
        loop {
            let page = restore.live_keys(&writer.bucket, slice, cursor).await?;
            let others = page.entries.into_iter().map(Record::of).filter(is_other).collect();
            self.tally += restore.visit(self.purpose, writer, others, false).await?;
            self.tally.may_hide_keys |= page.may_be_incomplete;
            if page.next.is_none() {
                return Ok(());
            }
            cursor = page.next;
        }
    }
}

impl Restore {
    async fn visit(
        &self,
        purpose: Purpose<'_>,
        writer: &KeyWriter<'_>,
        mut records: Vec<Record>,
        is_begun: bool,
    ) -> Result<Tally, BackupError> {
        if let Purpose::Check(written) = purpose {
            records.retain(|record| self.options.replaces || written.contains(&writer.hash_of(record)));
        }
        let mut tally = Tally::default();
        while !records.is_empty() {
            let batch: Vec<Record> = records.drain(..records.len().min(BATCH_KEYS)).collect();
            self.progress.pass(batch.len(), batch.iter().map(Record::bytes).sum()).await;
            tally += match purpose {
                Purpose::Count | Purpose::Differences | Purpose::Write => writer.restore(batch, is_begun).await?,
                Purpose::Check(_) => writer.check(batch).await?,
            };
        }
        Ok(tally)
    }

    /// A page of the keys that have a value in the cluster. It can include keys of other slices.
    async fn live_keys(&self, bucket: &Bucket, slice: &Slice<'_>, after: Option<Cursor>) -> Result<Page, BackupError> {
        let mut scan = bucket.scan().allow_incomplete().prefix(self.options.prefix.clone());
        // In a table, or a bucket with another name, the keys of the slice lie in all partitions.
        if bucket.name() == slice.bucket && !slice.bucket.properties().holds_items() {
            scan = scan.partitions(slice.range_in(self.client.layout().partitions()));
        }
        let (scan, mut outage) = (after.into_iter().fold(scan, Scan::after), Outage::default());
        loop {
            match scan.clone().page().await {
                Ok(page) => return Ok(page),
                Err(error) => outage.wait(error).await?,
            }
        }
    }

    fn selects(&self, slice: &Slice<'_>, record: &Record) -> bool {
        let partition = || partition_of(slice.bucket, record, slice.source.point.scope.partition_count);
        record.key.starts_with(&self.options.prefix)
            && slice.shard.has(&record.key)
            && partition().is_some_and(|at| slice.partitions.contains(&at))
    }
}
