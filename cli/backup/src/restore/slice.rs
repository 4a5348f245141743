//! Cuts a restore into *slices* of partitions, because the keys that it has seen have to fit into memory.
//! One group of an ordered bucket can overfill a partition. Such a slice is cut further, into *shards* by the hash of the key.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use starling_core::name::BucketName;
use starling_core::token::PartitionCount;
use xxhash_rust::xxh3::xxh3_64;

use super::Restore;
use super::plan::{BucketFiles, Source};
use crate::data_file::DataFile;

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

impl Restore {
    pub(super) fn slices(&self, keys_per_slice: u64) -> Vec<Slice<'_>> {
        let mut slices = Vec::new();
        for source in &self.plan.sources {
            for (bucket, BucketFiles { partitions, changes, scan }) in &source.buckets {
                let tracks_scan = self.options.replaces || self.is_linked(bucket);
                let changes = changes.iter().map(|file| (file, true));
                let files: Vec<_> = changes.chain(scan.iter().map(|file| (file, tracks_scan))).collect();
                let keys: u64 =
                    files.iter().filter(|(_, tracks_keys)| *tracks_keys).map(|(file, _)| file.records).sum();
                let count = keys.div_ceil(keys_per_slice).max(1) as usize;
                for partitions in Vec::from_iter(partitions.clone()).chunks(partitions.len().div_ceil(count)) {
                    let partitions = BTreeSet::from_iter(partitions.iter().copied());
                    let overlaps = |(file, _): &(&DataFile, bool)| {
                        partitions.range(file.partitions.0..).next().is_some_and(|at| *at <= file.partitions.1)
                    };
                    let files: Vec<_> = files.iter().copied().filter(overlaps).collect();
                    let tracked = files.iter().filter(|(_, tracks_keys)| *tracks_keys);
                    let keys = tracked.map(|(file, _)| records_in(&partitions, file.partitions, file.records)).sum();
                    for shard in Shard::all(keys, keys_per_slice) {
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
        slices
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
    records.saturating_mul(partitions.range(first..=last).count() as u64) / (u64::from(last - first) + 1)
}

pub(super) fn total_bytes<'a>(slices: impl IntoIterator<Item = &'a Slice<'a>>) -> u64 {
    slices.into_iter().flat_map(|slice| &slice.files).map(|(file, _)| file.bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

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
