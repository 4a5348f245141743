//! The sums of the hash trees in memory: 256 for each partition and replication class, in about 10 KiB.
//!
//! Keeping the sums on disk would add a second index write to each put, and a scan to each comparison.
//!
//! 1. A clean stop saves the sums, and the next start loads them.
//! 2. After a crash the sums are unknown. The first read of a branch adds up its leaves.
//! 3. A commit adds its changes to the sums that are known.
//! 4. A scan that overlaps a commit of the branch may or may not include that commit. The result of such a scan is used
//!    once, and is not cached.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;

use starling_core::name::ObjectKey;
use starling_core::region::Patterns;
use starling_core::token::Partition;
use starling_core::tree::{Branch, ReplicationClass, Sum};

use super::{
    CACHED_LEVEL, SUM, SumKey, TreeChanges, add, entries_start, first_position, leaves, saved_sums, sum_value,
};
use crate::engine::{Batch, Engine, EngineError, Space};
use crate::key_range::KeyRange;
use crate::meta;
use crate::shared::lock;

const BRANCHES: usize = 256;
const ALL_BRANCHES: RangeInclusive<u8> = 0..=u8::MAX;

pub(crate) struct SumCache {
    /// The sums were loaded at the start, so a partition without an entry is empty.
    is_complete: bool,
    /// None if the sums cover all buckets.
    pub only: Option<Patterns>,
    partitions: Mutex<BTreeMap<Partition, Box<PartitionSums>>>,
}

struct PartitionSums {
    branches: [BranchState; BRANCHES],
    /// The sums of each replication class. Unknown branches have the sum zero.
    classes: Vec<(ReplicationClass, Box<[Sum; BRANCHES]>)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct BranchState {
    is_known: bool,
    /// A partition has one writer, so commits of a branch never overlap.
    is_changing: bool,
    changes: u32,
}

/// The result of adding up leaves.
struct Scan {
    sums: BTreeMap<SumKey, Sum>,
    /// Branches whose cached sums differ.
    wrong: Vec<u8>,
}

impl SumCache {
    /// # Errors
    /// The engine cannot be read. Damaged sums are no error, because the leaves can replace them.
    pub fn open(engine: &dyn Engine) -> Result<SumCache, EngineError> {
        let unknown = SumCache { is_complete: false, only: None, partitions: Mutex::default() };
        // If the engine has lost changes, one of them may be the marker that says that the saved sums are outdated.
        if !meta::read_sums_saved(engine)? || engine.lost().is_some() {
            return Ok(unknown);
        }
        let cache = SumCache { is_complete: true, only: None, partitions: Mutex::default() };
        for saved in saved_sums(engine) {
            match saved {
                Ok((key, sum)) => cache.with(key.partition, |sums| sums.add(key, sum)),
                Err(error) if error.is_damage() => return Ok(unknown),
                Err(error) => return Err(error),
            }
        }
        Ok(cache)
    }

    /// The sums of only the linked buckets. They are never saved, so linking a bucket rewrites nothing on the disk.
    pub fn of_linked(buckets: Patterns) -> SumCache {
        SumCache { is_complete: false, only: Some(buckets), partitions: Mutex::default() }
    }

    pub fn covers(&self, key: &ObjectKey) -> bool {
        self.only.as_ref().is_none_or(|only| only.include(key.bucket()))
    }

    /// Keeps the sums in step with a batch, which `commit` makes durable.
    pub fn write_through<E>(&self, changes: &TreeChanges, commit: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        self.each_change(changes, |sums, key, _| sums.state(key.branch).is_changing = true);
        let committed = commit();
        self.each_change(changes, |sums, key, change| {
            let state = sums.state(key.branch);
            (state.is_changing, state.changes) = (false, state.changes.wrapping_add(1));
            if state.is_known && committed.is_ok() {
                sums.add(key, change);
            }
        });
        committed
    }

    /// Finds and corrects the cached sums of a partition that do not match their leaves. Skips branches that change
    /// meanwhile.
    ///
    /// # Errors
    /// The leaves cannot be read.
    pub fn wrong_branches(&self, engine: &dyn Engine, partition: Partition) -> Result<Vec<Branch>, EngineError> {
        let wrong = self.scan(engine, partition, ALL_BRANCHES)?.wrong;
        Ok(wrong.into_iter().map(|number| branch(partition, number)).collect())
    }

    /// Adds to a batch those sums of a partition that differ from the saved sums. No writer may be running.
    ///
    /// # Errors
    /// The saved sums or the leaves cannot be read.
    pub fn save(&self, engine: &dyn Engine, partition: Partition, batch: &mut Batch) -> Result<(), EngineError> {
        // The saved sums are compared without decoding, so that damaged sums are replaced too.
        let saved = KeyRange::with_prefix(entries_start(SUM, partition)).entries(engine, Space::Trees);
        let mut saved = saved.collect::<Result<BTreeMap<_, _>, _>>()?;
        for (key, sum) in self.get(engine, partition, ALL_BRANCHES)? {
            let (key, sum) = (key.encode(), sum_value(sum));
            if saved.remove(key.as_slice()).as_ref() != Some(&sum) {
                batch.put(Space::Trees, key, sum);
            }
        }
        saved.into_keys().for_each(|emptied| batch.delete(Space::Trees, emptied));
        Ok(())
    }

    /// The sums of these branches that are not zero.
    pub(super) fn get(
        &self,
        engine: &dyn Engine,
        partition: Partition,
        branches: RangeInclusive<u8>,
    ) -> Result<Vec<(SumKey, Sum)>, EngineError> {
        let (mut found, unknown): (Vec<_>, Vec<u8>) = self.with(partition, |sums| {
            let known = branches.clone().flat_map(|number| sums.of(partition, number)).collect();
            (known, branches.filter(|number| !sums.state(*number).is_known).collect())
        });
        for adjacent in unknown.chunk_by(|one, next| one + 1 == *next) {
            found.extend(self.scan(engine, partition, adjacent[0]..=adjacent[adjacent.len() - 1])?.sums);
        }
        Ok(found)
    }

    /// Adds up the leaves of these branches, and caches the result.
    fn scan(
        &self,
        engine: &dyn Engine,
        partition: Partition,
        branches: RangeInclusive<u8>,
    ) -> Result<Scan, EngineError> {
        let before = self.with(partition, |sums| sums.branches);
        let mut scan =
            Scan { sums: sums_of_leaves(engine, partition, &branches, |key| self.covers(key))?, wrong: Vec::new() };
        self.with(partition, |sums| {
            for number in branches {
                let state = *sums.state(number);
                if state.is_changing || state != before[usize::from(number)] {
                    continue;
                }
                let key = |class| SumKey { partition, branch: number, class };
                let scanned = scan.sums.range(key(ReplicationClass::ANY)..=key(ReplicationClass::ALL));
                if state.is_known && scanned.clone().ne(&sums.of(partition, number).collect::<BTreeMap<_, _>>()) {
                    scan.wrong.push(number);
                }
                sums.reset(number);
                scanned.for_each(|(key, sum)| sums.add(*key, *sum));
            }
        });
        Ok(scan)
    }

    fn each_change(&self, changes: &TreeChanges, visit: impl Fn(&mut PartitionSums, SumKey, Sum)) {
        // The old and the new leaf of a record change under one lock.
        for changes in changes.sums.chunk_by(|(one, _), (next, _)| one.partition == next.partition) {
            self.with(changes[0].0.partition, |sums| {
                changes.iter().for_each(|(key, change)| visit(sums, *key, *change))
            });
        }
    }

    fn with<T>(&self, partition: Partition, visit: impl FnOnce(&mut PartitionSums) -> T) -> T {
        let state = BranchState { is_known: self.is_complete, is_changing: false, changes: 0 };
        let new = || Box::new(PartitionSums { branches: [state; BRANCHES], classes: Vec::new() });
        visit(lock(&self.partitions).entry(partition).or_insert_with(new))
    }
}

impl PartitionSums {
    fn state(&mut self, branch: u8) -> &mut BranchState {
        &mut self.branches[usize::from(branch)]
    }

    fn of(&self, partition: Partition, branch: u8) -> impl Iterator<Item = (SumKey, Sum)> {
        let all = self.classes.iter();
        let all =
            all.map(move |(class, sums)| (SumKey { partition, branch, class: *class }, sums[usize::from(branch)]));
        all.filter(|(_, sum)| *sum != Sum::default())
    }

    /// Notes that the branch is known to be empty.
    fn reset(&mut self, branch: u8) {
        self.state(branch).is_known = true;
        self.classes.iter_mut().for_each(|(_, sums)| sums[usize::from(branch)] = Sum::default());
    }

    fn add(&mut self, key: SumKey, change: Sum) {
        let at = self.classes.iter().position(|(class, _)| *class == key.class).unwrap_or_else(|| {
            self.classes.push((key.class, Box::new([Sum::default(); BRANCHES])));
            self.classes.len() - 1
        });
        let sum = &mut self.classes[at].1[usize::from(key.branch)];
        *sum = sum.plus(change);
    }
}

fn sums_of_leaves(
    engine: &dyn Engine,
    partition: Partition,
    branches: &RangeInclusive<u8>,
    counts: impl Fn(&ObjectKey) -> bool,
) -> Result<BTreeMap<SumKey, Sum>, EngineError> {
    let positions = first_position(*branches.start())..=*branch(partition, *branches.end()).positions().end();
    let mut sums = BTreeMap::new();
    for leaf in leaves(engine, partition, positions) {
        let leaf = leaf?;
        if counts(&leaf.key) {
            add(&mut sums, SumKey::of(partition, &leaf), leaf.sum());
        }
    }
    Ok(sums)
}

fn branch(partition: Partition, number: u8) -> Branch {
    Branch::around(partition, CACHED_LEVEL, first_position(number))
}

#[cfg(test)]
mod tests {
    use starling_core::name::ObjectKey;
    use starling_core::tree::{Fingerprint, Position};

    use super::*;
    use crate::keys::RecordKey;
    use crate::memory::{MemoryDisk, MemoryEngine};
    use crate::trees::Leaf;

    const PARTITION: Partition = Partition(1);

    fn new_leaf(name: &'static str) -> (Batch, TreeChanges) {
        let (mut batch, mut changes) = (Batch::default(), TreeChanges::default());
        let key = ObjectKey::new("carts".parse().unwrap(), name).unwrap();
        let record = RecordKey::new(PARTITION, &key);
        let leaf =
            Leaf { key, position: Position(u64::MAX), class: ReplicationClass::ALL, fingerprint: Fingerprint(1) };
        changes.replace(&mut batch, &record, None, Some(leaf));
        (batch, changes)
    }

    fn keys(cache: &SumCache, engine: &dyn Engine) -> u64 {
        cache.get(engine, PARTITION, ALL_BRANCHES).unwrap().iter().map(|(_, sum)| sum.keys).sum()
    }

    #[test]
    fn a_scan_during_a_commit_neither_counts_a_leaf_twice_nor_reports_a_flaw() {
        let engine = MemoryEngine::open(MemoryDisk::default());
        let cache = SumCache::open(&engine).unwrap();
        // The sums are unknown during the first commit, and known during the second.
        for (expected, (batch, changes)) in [(1, new_leaf("a")), (2, new_leaf("b"))] {
            let commit =
                || engine.commit(batch).map(|()| assert_eq!(cache.wrong_branches(&engine, PARTITION).unwrap(), []));
            cache.write_through(&changes, commit).unwrap();
            assert_eq!(keys(&cache, &engine), expected);
        }
    }

    #[test]
    fn a_refused_commit_changes_no_sum() {
        let engine = MemoryEngine::open(MemoryDisk::default());
        let cache = SumCache::open(&engine).unwrap();
        assert_eq!(keys(&cache, &engine), 0);
        assert_eq!(cache.write_through(&new_leaf("a").1, || Err(())), Err(()));
        assert_eq!(keys(&cache, &engine), 0);
    }
}
