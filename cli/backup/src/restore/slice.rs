//! Cuts a restore into *slices* of partitions, because the keys that it has seen have to fit into memory.
//! A table, or one group of an ordered bucket, can overfill a partition. Such a slice is cut further, into *shards* by the hash
//! of the key.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use starling_core::name::BucketName;
use starling_core::token::PartitionCount;
use xxhash_rust::xxh3::xxh3_64;

use super::Restore;
use super::plan::{BucketFiles, Source};
use crate::BackupError;
use crate::catalog::at_once;
use crate::data_file::{DataFile, Record};
use crate::uploads::partition_of;

/// A slice has about this many keys to remember, which take 140 MB.
pub(super) const KEYS_PER_SLICE: u64 = 4_000_000;

/// Some partitions of a bucket.
pub(super) struct Slice<'a> {
    pub source: &'a Source,
    pub bucket: &'a BucketName,
    pub partitions: BTreeSet<u16>,
    pub shard: Shard,
    /// The newest changes are first, and the scan is last. Each file says whether its keys are tracked, so that
    /// older records and the search for keys to delete skip them.
    pub files: Vec<(&'a DataFile, bool)>,
}

pub(super) struct Shard {
    number: u64,
    count: u64,
}

/// How many tracked records each partition of a bucket has.
#[derive(Default)]
struct RecordCounts {
    counted: BTreeMap<u16, u64>,
    /// The range of partitions and the number of records of each file that was not read.
    estimated: Vec<((u16, u16), u64)>,
}

impl Restore {
    pub(super) async fn slices(&self, keys_per_slice: u64) -> Result<Vec<Slice<'_>>, BackupError> {
        self.slices_of(|_| true, self.options.replaces, keys_per_slice).await
    }

    /// With `finds_others`, the slices track all keys, so that a pass can find the keys that only the cluster has.
    pub(super) async fn slices_of(
        &self,
        is_wanted: fn(&BucketName) -> bool,
        finds_others: bool,
        keys_per_slice: u64,
    ) -> Result<Vec<Slice<'_>>, BackupError> {
        let mut slices = Vec::new();
        for source in &self.plan.sources {
            for (bucket, BucketFiles { partitions, changes, scan }) in &source.buckets {
                if !is_wanted(bucket) {
                    continue;
                }
                let tracks_scan = finds_others || self.is_linked(bucket);
                let tracked_scan: &[DataFile] = if tracks_scan { scan.as_slice() } else { &[] };
                let keys: u64 = changes.iter().chain(tracked_scan).map(|file| file.records).sum();
                let count = keys.div_ceil(keys_per_slice).max(1) as usize;
                let mut records = RecordCounts::default();
                // A scan is in the order of the partitions, so only the files at the ends of a slice are misjudged.
                records.estimate(tracked_scan);
                if count > 1 && bucket.properties().has_ranges() && !bucket.properties().holds_items() {
                    self.count_changes(source, bucket, changes, &mut records).await?;
                } else {
                    records.estimate(changes);
                }
                let changes = changes.iter().map(|file| (file, true));
                let files: Vec<_> = changes.chain(scan.iter().map(|file| (file, tracks_scan))).collect();
                for partitions in Vec::from_iter(partitions.clone()).chunks(partitions.len().div_ceil(count)) {
                    let partitions = BTreeSet::from_iter(partitions.iter().copied());
                    let overlaps = |(file, _): &(&DataFile, bool)| {
                        partitions.range(file.partitions.0..).next().is_some_and(|at| *at <= file.partitions.1)
                    };
                    let files: Vec<_> = files.iter().copied().filter(overlaps).collect();
                    for shard in Shard::all(records.of(&partitions), keys_per_slice) {
                        slices.push(Slice {
                            source,
                            bucket,
                            partitions: partitions.clone(),
                            shard,
                            files: files.clone(),
                        });
                    }
                }
            }
        }
        Ok(slices)
    }

    /// Reads the files, because a file of changes can span all partitions and yet hold mostly one group.
    async fn count_changes(
        &self,
        source: &Source,
        bucket: &BucketName,
        changes: &[DataFile],
        counts: &mut RecordCounts,
    ) -> Result<(), BackupError> {
        let reader = self.reader(source);
        self.progress.begin("counting changes", changes.iter().map(|file| file.bytes).sum());
        let read = async |file: DataFile| {
            let bytes = file.bytes;
            self.progress.pass(file.records as usize, file.plain_bytes as usize).await;
            reader.records(file).await.inspect(|_| self.progress.advance(bytes))
        };
        let mut files = std::pin::pin!(stream::iter(changes.iter().cloned()).map(read).buffered(at_once(changes)));
        while let Some(records) = files.try_next().await? {
            counts.count(bucket, &records, source.point.scope.partition_count);
        }
        Ok(())
    }
}

impl RecordCounts {
    fn estimate(&mut self, files: &[DataFile]) {
        self.estimated.extend(files.iter().map(|file| (file.partitions, file.records)));
    }

    fn count(&mut self, bucket: &BucketName, records: &[Record], partitions: PartitionCount) {
        for partition in records.iter().filter_map(|record| partition_of(bucket, record, partitions)) {
            *self.counted.entry(partition).or_default() += 1;
        }
    }

    fn of(&self, partitions: &BTreeSet<u16>) -> u64 {
        let estimated = self.estimated.iter().map(|(range, records)| records_in(partitions, *range, *records));
        partitions.iter().filter_map(|partition| self.counted.get(partition).copied()).chain(estimated).sum()
    }
}

impl Slice<'_> {
    pub fn owned_files(&self) -> Vec<DataFile> {
        self.files.iter().map(|(file, _)| (*file).clone()).collect()
    }

    /// The partitions of another ring that hold the keys of the slice. A partition is the highest bits of a token.
    pub fn range_in(&self, other: PartitionCount) -> RangeInclusive<u16> {
        let own = self.source.point.scope.partition_count.get();
        let (first, last) =
            (self.partitions.first().copied().unwrap_or(0), self.partitions.last().copied().unwrap_or(0));
        let (start, end) = (u32::from(first) * other.get() / own, ((u32::from(last) + 1) * other.get()).div_ceil(own));
        start as u16..=(end - 1) as u16
    }
}

impl Shard {
    /// Rounds to the nearest count, because each shard reads all files of its partitions.
    fn all(keys: u64, keys_per_slice: u64) -> impl Iterator<Item = Shard> {
        let count = (keys.saturating_add(keys_per_slice / 2) / keys_per_slice).max(1);
        (0..count).map(move |number| Shard { number, count })
    }

    pub fn has(&self, key: &[u8]) -> bool {
        self.count == 1 || xxh3_64(key) % self.count == self.number
    }
}

/// Estimates how many records of a file are in these partitions. A manifest has only the file's first and last partition.
fn records_in(partitions: &BTreeSet<u16>, (first, last): (u16, u16), records: u64) -> u64 {
    let shared = partitions.range(first..).take_while(|partition| **partition <= last).count() as u64;
    records.saturating_mul(shared) / (u64::from(last.saturating_sub(first)) + 1)
}

pub(super) fn total_bytes<'a>(slices: impl IntoIterator<Item = &'a Slice<'a>>) -> u64 {
    slices.into_iter().flat_map(|slice| &slice.files).map(|(file, _)| file.bytes).sum()
}

#[cfg(test)]
mod tests {
    use starling_core::name::BucketType;

    use super::*;

    #[test]
    fn a_huge_group_among_the_changes_of_all_partitions_is_cut_into_shards() {
        let bucket = "events".parse::<BucketName>().unwrap().with_type(BucketType::Ordered);
        let ring = PartitionCount::try_from(8_u32).unwrap();
        let keys = (0..10_000).map(|at| format!("huge/{at}")).chain((0..100).map(|at| format!("{at}/small")));
        let records: Vec<Record> = keys.map(|key| Record { key: key.into(), siblings: Vec::new() }).collect();
        let mut counts = RecordCounts::default();
        counts.count(&bucket, &records, ring);

        let shards = |partition: u16| Shard::all(counts.of(&BTreeSet::from([partition])), 1_000);
        assert_eq!((0..8).flat_map(shards).count(), 10 + 7);
        for shard in shards(partition_of(&bucket, &records[0], ring).unwrap()) {
            assert!(records.iter().filter(|record| shard.has(&record.key)).count() < 1_500);
        }
    }

    #[test]
    fn only_an_overfull_slice_has_several_shards() {
        let partitions = BTreeSet::from_iter(0..86);
        let shards = |spread| Shard::all(records_in(&partitions, spread, 12_000_000), KEYS_PER_SLICE).count();
        assert_eq!((shards((0, 255)), shards((7, 7))), (1, 3));
        assert_eq!(Shard::all(12_000_000, u64::MAX).count(), 1);
    }

    #[test]
    fn each_key_is_in_exactly_one_shard() {
        assert!((0..=u8::MAX).all(|key| Shard::all(30, 10).filter(|shard| shard.has(&[key])).count() == 1));
    }
}
