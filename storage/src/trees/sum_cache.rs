//! The sums of the hash trees in memory: 256 for each partition and replication class, in about 10 KiB.
//!
//! Keeping the sums on disk would add a second index write to each put, and a scan to each comparison.
//!
//! 1. A clean stop saves the sums, and the next start loads them.
//! 2. After a crash the sums are unknown. The first read of a partition adds up its leaves (`recount.rs`).
//! 3. A commit adds its changes to the sums that are known.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use starling_core::name::ObjectKey;
use starling_core::region::Patterns;
use starling_core::token::Partition;
use starling_core::tree::{Branch, Position, ReplicationClass, Sum};

use super::recount::{Page, Recount};
use super::{
    Addend, CACHED_LEVEL, Leaf, LeafChange, SUM, SumKey, TreeChanges, add, entries_start, first_position, leaves,
    saved_sums, sum_value,
};
use crate::engine::{Batch, Engine, EngineError, Space};
use crate::key_range::KeyRange;
use crate::meta;
use crate::shared::lock;

const BRANCHES: usize = 256;
const ALL_BRANCHES: RangeInclusive<u8> = 0..=u8::MAX;
/// The leaves in a page of a recount. One scan of the engine returns these leaves and the first leaf after them.
const PAGE_LEAVES: usize = 500;

pub(crate) struct SumCache {
    /// The sums were loaded at the start, so a partition without an entry is empty.
    is_complete: bool,
    /// None if the sums cover all buckets.
    pub only: Option<Patterns>,
    partitions: Mutex<BTreeMap<Partition, Box<PartitionSums>>>,
    leaves_read: AtomicU64,
}

struct PartitionSums {
    branches: [BranchState; BRANCHES],
    /// The sums of each replication class, over the positions that are counted.
    classes: Vec<(ReplicationClass, Box<[Sum; BRANCHES]>)>,
    recount: Recount,
    /// The thread that counts holds this lock. Other readers of the partition wait for its result.
    counting: Arc<Mutex<()>>,
}

/// Tells a check whether a commit has overlapped its scan of the branch.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct BranchState {
    /// A partition has one writer, so commits of a branch never overlap.
    is_changing: bool,
    changes: u32,
}

impl SumCache {
    /// # Errors
    /// The engine cannot be read. Damaged sums are no error, because the leaves can replace them.
    pub fn open(engine: &dyn Engine) -> Result<SumCache, EngineError> {
        let unknown = SumCache::new(false, None);
        // If the engine has lost changes, one of them may be the marker that says that the saved sums are outdated.
        if !meta::read_sums_saved(engine)? || engine.lost().is_some() {
            return Ok(unknown);
        }
        let cache = SumCache::new(true, None);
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
        SumCache::new(false, Some(buckets))
    }

    fn new(is_complete: bool, only: Option<Patterns>) -> SumCache {
        SumCache { is_complete, only, partitions: Mutex::default(), leaves_read: AtomicU64::new(0) }
    }

    /// Scans leaves, and counts them.
    pub(super) fn leaves(
        &self,
        engine: &dyn Engine,
        partition: Partition,
        positions: RangeInclusive<Position>,
    ) -> impl Iterator<Item = Result<Leaf, EngineError>> {
        leaves(engine, partition, positions).inspect(|_| {
            self.leaves_read.fetch_add(1, Ordering::Relaxed);
        })
    }

    pub fn leaves_read(&self) -> u64 {
        self.leaves_read.load(Ordering::Relaxed)
    }

    pub fn covers(&self, key: &ObjectKey) -> bool {
        self.only.as_ref().is_none_or(|only| only.include(key.bucket()))
    }

    pub(super) fn is_changing(&self, partition: Partition) -> bool {
        self.with(partition, |sums| sums.branches.iter().any(|branch| branch.is_changing))
    }

    /// Keeps the sums in step with a batch, which `commit` makes durable.
    pub fn write_through<E>(&self, changes: &TreeChanges, commit: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        self.each_change(changes, |sums, change| {
            sums.state(change.addend().key.branch).is_changing = true;
            sums.recount.begin_change(change);
        });
        let committed = commit();
        self.each_change(changes, |sums, change| {
            let key = change.addend().key;
            let state = sums.state(key.branch);
            state.is_changing = false;
            state.changes = state.changes.wrapping_add(1);
            if sums.recount.end_change(change, committed.is_ok()) {
                sums.add(key, change.difference());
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
        self.count(engine, partition, Position(u64::MAX))?;
        let before = self.with(partition, |sums| sums.branches);
        let scanned = self.sums_of_leaves(engine, partition)?;
        let mut wrong = Vec::new();
        self.with(partition, |sums| {
            for number in ALL_BRANCHES {
                let state = *sums.state(number);
                if state.is_changing || state != before[usize::from(number)] {
                    continue;
                }
                let key = |class| SumKey { partition, branch: number, class };
                let right = scanned.range(key(ReplicationClass::ANY)..=key(ReplicationClass::ALL));
                if right.clone().ne(&sums.of(partition, number).collect::<BTreeMap<_, _>>()) {
                    wrong.push(branch(partition, number));
                    sums.reset(number);
                    right.for_each(|(key, sum)| sums.add(*key, *sum));
                }
            }
        });
        Ok(wrong)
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
        self.count(engine, partition, *branch(partition, *branches.end()).positions().end())?;
        Ok(self.with(partition, |sums| branches.flat_map(|number| sums.of(partition, number)).collect()))
    }

    /// Adds up the leaves up to the position `last`, unless they are counted already.
    fn count(&self, engine: &dyn Engine, partition: Partition, last: Position) -> Result<(), EngineError> {
        let counting =
            self.with(partition, |sums| (!sums.recount.has_counted(last)).then(|| Arc::clone(&sums.counting)));
        let Some(counting) = counting else { return Ok(()) };
        let _counting = lock(&counting);
        while let Some(positions) = self.with(partition, |sums| sums.recount.begin_page(last)) {
            let page = self.read_page(engine, partition, positions);
            self.with(partition, |sums| {
                let counted = sums.recount.end_page(page);
                counted.map(|leaves| leaves.into_iter().for_each(|leaf| sums.add(leaf.key, leaf.sum())))
            })?;
        }
        Ok(())
    }

    /// A page never ends between two leaves with the same position.
    fn read_page(
        &self,
        engine: &dyn Engine,
        partition: Partition,
        positions: RangeInclusive<Position>,
    ) -> Result<Page, EngineError> {
        let mut page = Page { leaves: BTreeSet::new(), next: positions.end().0.checked_add(1).map(Position) };
        let mut previous = *positions.start();
        for (read, leaf) in self.leaves(engine, partition, positions).enumerate() {
            let leaf = leaf?;
            if read >= PAGE_LEAVES && leaf.position > previous {
                page.next = Some(leaf.position);
                break;
            }
            previous = leaf.position;
            if self.covers(&leaf.key) {
                page.leaves.insert(Addend::of(partition, &leaf));
            }
        }
        Ok(page)
    }

    fn sums_of_leaves(&self, engine: &dyn Engine, partition: Partition) -> Result<BTreeMap<SumKey, Sum>, EngineError> {
        let mut sums = BTreeMap::new();
        for leaf in leaves(engine, partition, Branch::root(partition).positions()) {
            let leaf = leaf?;
            if self.covers(&leaf.key) {
                add(&mut sums, SumKey::of(partition, &leaf), leaf.sum());
            }
        }
        Ok(sums)
    }

    fn each_change(&self, changes: &TreeChanges, visit: impl Fn(&mut PartitionSums, LeafChange)) {
        let partition = |change: &LeafChange| change.addend().key.partition;
        // The old and the new leaf of a record change under one lock.
        for changes in changes.leaves.chunk_by(|one, next| partition(one) == partition(next)) {
            self.with(partition(&changes[0]), |sums| changes.iter().for_each(|change| visit(sums, *change)));
        }
    }

    fn with<T>(&self, partition: Partition, visit: impl FnOnce(&mut PartitionSums) -> T) -> T {
        let new = || {
            Box::new(PartitionSums {
                branches: [BranchState::default(); BRANCHES],
                classes: Vec::new(),
                recount: Recount::new(self.is_complete),
                counting: Arc::default(),
            })
        };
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

    fn reset(&mut self, branch: u8) {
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

fn branch(partition: Partition, number: u8) -> Branch {
    Branch::around(partition, CACHED_LEVEL, first_position(number))
}

#[cfg(test)]
mod tests {
    use starling_core::tree::Fingerprint;

    use super::*;
    use crate::keys::RecordKey;
    use crate::memory::{MemoryDisk, MemoryEngine};

    const PARTITION: Partition = Partition(1);

    fn new_leaf(name: &str) -> (Batch, TreeChanges) {
        new_leaf_at(name, Position(u64::MAX))
    }

    fn new_leaf_at(name: &str, position: Position) -> (Batch, TreeChanges) {
        let mut batch = Batch::default();
        let mut changes = TreeChanges::default();
        let key = ObjectKey::new("carts".parse().unwrap(), name.to_owned()).unwrap();
        let record = RecordKey::new(PARTITION, &key);
        let leaf = Leaf { key, position, class: ReplicationClass::ALL, fingerprint: Fingerprint(1) };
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
    fn a_branch_that_is_written_while_it_is_counted_is_not_counted_again() {
        let engine = MemoryEngine::open(MemoryDisk::default());
        let cache = SumCache::open(&engine).unwrap();
        let (batch, changes) = new_leaf("a");
        cache.write_through(&changes, || engine.commit(batch).map(|()| keys(&cache, &engine)).map(drop)).unwrap();
        let without_leaves = MemoryEngine::open(MemoryDisk::default());
        assert_eq!(keys(&cache, &without_leaves), 1);
    }

    #[test]
    fn leaves_with_equal_positions_are_counted_once_across_pages() {
        let engine = MemoryEngine::open(MemoryDisk::default());
        let count = 3 * PAGE_LEAVES as u64;
        (0..count).for_each(|n| engine.commit(new_leaf_at(&n.to_string(), Position(n / 7)).0).unwrap());
        let cache = SumCache::open(&engine).unwrap();
        assert_eq!(keys(&cache, &engine), count);
        assert_eq!(cache.wrong_branches(&engine, PARTITION).unwrap(), []);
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
