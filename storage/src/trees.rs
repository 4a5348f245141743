//! Hash trees on disk ([`starling_core::tree`]).
//!
//! Each record has a *leaf* in [`Space::Trees`]. The leaf changes in the same batch as the record, so the trees are
//! exact after any crash. A copy that this node keeps for others has a leaf too, so that the tree is complete if the
//! node becomes a primary of the key.
//!
//! The *sums* of one level ([`CACHED_LEVEL`]) are in memory, and are saved at a clean stop (`trees/sum_cache.rs`). The
//! levels above are computed from these sums, and the levels below are computed from the leaves.
//!
//! ```text
//!       key                                                                    value
//! sum   0 | partition (u16) | branch (u8) | class (u8)                         1 | keys (u64) | hash (u128)
//! leaf  1 | partition (u16) | position (u64) | record key without partition    1 | class (u8) | fingerprint (u64)
//! ```
//!
//! Numbers are big-endian, and the values begin with a format byte. The other kinds of entries are in `gc_index.rs`,
//! `index_entries.rs`, `outlines.rs` and `unfinished_index.rs`.

mod recount;
mod sum_cache;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use starling_core::fault::{self, Fault};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::token::{Partition, PartitionCount};
use starling_core::tree::{Branch, CACHED_LEVEL, CHILDREN, Fingerprint, Position, ReplicationClass, Sum, Tree};

pub(crate) use self::sum_cache::SumCache;
use crate::engine::{Batch, Engine, EngineError, Space};
use crate::error::StoreError;
use crate::key_range::KeyRange;
use crate::keys::{self, RecordKey};

const FORMAT: u8 = 1;
const SUM: u8 = 0;
const LEAF: u8 = 1;

/// Names one sum of [`CACHED_LEVEL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SumKey {
    partition: Partition,
    branch: u8,
    class: ReplicationClass,
}

impl SumKey {
    fn of(partition: Partition, leaf: &Leaf) -> SumKey {
        SumKey { partition, branch: branch_of(leaf.position), class: leaf.class }
    }

    fn encode(self) -> [u8; 5] {
        let [high, low] = self.partition.0.to_be_bytes();
        [SUM, high, low, self.branch, self.class.0]
    }

    fn decode(key: &[u8]) -> Result<SumKey, EngineError> {
        let &[SUM, high, low, branch, class] = key else { return Err(unreadable("the key of a sum")) };
        Ok(SumKey { partition: Partition(u16::from_be_bytes([high, low])), branch, class: ReplicationClass(class) })
    }
}

/// What a record adds to the tree of its partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leaf {
    pub key: ObjectKey,
    pub position: Position,
    pub class: ReplicationClass,
    pub fingerprint: Fingerprint,
}

impl Leaf {
    /// None for an object that was never written.
    pub fn of(key: ObjectKey, object: &Object, class: ReplicationClass, partitions: PartitionCount) -> Option<Leaf> {
        let position = Position::of(&key, partitions);
        let fingerprint = Fingerprint::of(object.clock());
        (!object.is_unwritten()).then_some(Leaf { key, position, class, fingerprint })
    }

    fn sum(&self) -> Sum {
        Sum::of(&self.key, self.fingerprint)
    }
}

/// What one version of a leaf adds to the sums. The hash covers the key and the clock, so it identifies that version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Addend {
    position: Position,
    key: SumKey,
    hash: u128,
}

impl Addend {
    fn of(partition: Partition, leaf: &Leaf) -> Addend {
        Addend { position: leaf.position, key: SumKey::of(partition, leaf), hash: leaf.sum().hash }
    }

    fn sum(self) -> Sum {
        Sum { keys: 1, hash: self.hash }
    }
}

#[derive(Debug, Clone, Copy)]
enum LeafChange {
    Added(Addend),
    Removed(Addend),
}

impl LeafChange {
    fn addend(self) -> Addend {
        let (LeafChange::Added(addend) | LeafChange::Removed(addend)) = self;
        addend
    }

    /// What has to be added to the sums.
    fn difference(self) -> Sum {
        match self {
            LeafChange::Added(addend) => addend.sum(),
            LeafChange::Removed(addend) => Sum::default().minus(addend.sum()),
        }
    }

    fn inverse(self) -> LeafChange {
        match self {
            LeafChange::Added(addend) => LeafChange::Removed(addend),
            LeafChange::Removed(addend) => LeafChange::Added(addend),
        }
    }
}

/// The changes of one batch to the hash trees, in their order.
#[derive(Default)]
pub(crate) struct TreeChanges {
    leaves: Vec<LeafChange>,
}

impl TreeChanges {
    /// Replaces the leaf of a record.
    pub fn replace(&mut self, batch: &mut Batch, record: &RecordKey, before: Option<Leaf>, after: Option<Leaf>) {
        let is_skipped = |leaf: &Leaf| fault::is_on(Fault::StaleTree) && leaf.fingerprint.0.is_multiple_of(8);
        if before == after || after.as_ref().is_some_and(is_skipped) {
            return;
        }
        self.change_sums(record.partition(), before.as_ref(), after.as_ref());
        match (before, after) {
            // A new leaf has the same key and overwrites the old leaf.
            (_, Some(after)) => batch.put(Space::Trees, leaf_key(record, after.position), leaf_value(&after)),
            (Some(before), None) => batch.delete(Space::Trees, leaf_key(record, before.position)),
            (None, None) => {}
        }
    }

    pub fn change_sums(&mut self, partition: Partition, before: Option<&Leaf>, after: Option<&Leaf>) {
        self.leaves.extend(before.map(|leaf| LeafChange::Removed(Addend::of(partition, leaf))));
        self.leaves.extend(after.map(|leaf| LeafChange::Added(Addend::of(partition, leaf))));
    }

    /// Adds new leaves to the saved sums of an engine that no store has opened yet.
    ///
    /// # Errors
    /// The saved sums cannot be read.
    pub fn save(self, engine: &dyn Engine, batch: &mut Batch) -> Result<(), EngineError> {
        let mut changes = BTreeMap::new();
        self.leaves.into_iter().for_each(|change| add(&mut changes, change.addend().key, change.difference()));
        for (key, change) in changes {
            let saved = engine.get(Space::Trees, &key.encode())?.map(|bytes| decode_sum(&bytes)).transpose()?;
            batch.put(Space::Trees, key.encode(), sum_value(saved.unwrap_or_default().plus(change)));
        }
        Ok(())
    }
}

/// The hash trees of a node, restricted to buckets with at least a given replication class. Each call blocks on the
/// disk, and sees every change that was acknowledged before the call.
pub struct PartitionTree<'a> {
    engine: &'a dyn Engine,
    sums: &'a SumCache,
    least: ReplicationClass,
}

impl<'a> PartitionTree<'a> {
    pub(crate) fn new(engine: &'a dyn Engine, sums: &'a SumCache, least: ReplicationClass) -> PartitionTree<'a> {
        PartitionTree { engine, sums, least }
    }

    /// Whether a commit in the partition is under way. Its records can be readable before the sums include them.
    pub fn is_changing(&self, partition: Partition) -> bool {
        self.sums.is_changing(partition)
    }

    /// The leaves of all buckets in a branch, by position.
    pub(crate) fn leaves(&self, branch: Branch) -> impl Iterator<Item = Result<Leaf, EngineError>> {
        self.sums.leaves(self.engine, branch.partition, branch.positions())
    }

    fn each_leaf(&self, branch: Branch, mut visit: impl FnMut(Leaf)) -> Result<(), StoreError> {
        for leaf in self.leaves(branch) {
            let leaf = leaf?;
            if leaf.class >= self.least && self.sums.covers(&leaf.key) {
                visit(leaf);
            }
        }
        Ok(())
    }

    /// The cached sums in a branch, each with the first position that it covers.
    fn each_sum(&self, branch: Branch, mut visit: impl FnMut(Position, Sum)) -> Result<(), StoreError> {
        let (first, last) = branch.positions().into_inner();
        for (key, sum) in self.sums.get(self.engine, branch.partition, branch_of(first)..=branch_of(last))? {
            if key.class >= self.least {
                visit(first_position(key.branch), sum);
            }
        }
        Ok(())
    }
}

impl Tree for PartitionTree<'_> {
    type Error = StoreError;

    fn sum(&self, branch: Branch) -> Result<Sum, StoreError> {
        let mut sum = Sum::default();
        if branch.level() > CACHED_LEVEL {
            self.each_leaf(branch, |leaf| sum = sum.plus(leaf.sum()))?;
        } else {
            self.each_sum(branch, |_, cached| sum = sum.plus(cached))?;
        }
        Ok(sum)
    }

    fn sums_below(&self, branch: Branch) -> Result<Vec<Sum>, StoreError> {
        let children = branch.children();
        let mut sums = vec![Sum::default(); children.len().min(CHILDREN)];
        let mut add = |position: Position, sum: Sum| {
            let child = children.partition_point(|child| *child.positions().end() < position);
            if let Some(below) = sums.get_mut(child) {
                *below = below.plus(sum);
            }
        };
        if branch.level() < CACHED_LEVEL {
            self.each_sum(branch, add)?;
        } else {
            self.each_leaf(branch, |leaf| add(leaf.position, leaf.sum()))?;
        }
        Ok(sums)
    }

    fn keys(&self, branch: Branch) -> Result<BTreeMap<ObjectKey, Fingerprint>, StoreError> {
        let mut keys = BTreeMap::new();
        self.each_leaf(branch, |leaf| {
            keys.insert(leaf.key, leaf.fingerprint);
        })?;
        Ok(keys)
    }
}

/// Whether a key of [`Space::Trees`] belongs to a sum.
pub(crate) fn is_sum(key: &[u8]) -> bool {
    key.first() == Some(&SUM)
}

/// Whether a key of [`Space::Trees`] belongs to a leaf.
#[cfg(feature = "rocksdb")]
pub(crate) fn is_leaf(key: &[u8]) -> bool {
    key.first() == Some(&LEAF)
}

/// All leaves of a partition.
pub(crate) fn leaves_of(partition: Partition) -> KeyRange {
    KeyRange::with_prefix(entries_start(LEAF, partition))
}

pub(crate) fn read_leaf(
    engine: &dyn Engine,
    partition: Partition,
    position: Position,
    key: &ObjectKey,
) -> Result<Option<Leaf>, EngineError> {
    let at = leaf_key(&RecordKey::new(partition, key), position);
    engine.get(Space::Trees, &at)?.map(|value| decode_leaf(&at, &value)).transpose()
}

/// The object to which the leaf under this key belongs.
pub(crate) fn object_of_leaf(key: &[u8]) -> Option<ObjectKey> {
    let (partition, rest) = key.strip_prefix(&[LEAF])?.split_first_chunk::<2>()?;
    let (_position, rest) = rest.split_first_chunk::<8>()?;
    keys::object_of(&[partition, rest].concat())
}

/// The partition to which an entry of [`Space::Trees`] belongs, whatever its kind.
pub(crate) fn partition_of(key: &[u8]) -> Option<Partition> {
    keys::partition_of(key.get(1..)?)
}

/// The prefix of all entries of one kind in a partition.
pub(crate) fn entries_start(kind: u8, partition: Partition) -> Vec<u8> {
    let [high, low] = partition.0.to_be_bytes();
    vec![kind, high, low]
}

fn leaves(
    engine: &dyn Engine,
    partition: Partition,
    positions: RangeInclusive<Position>,
) -> impl Iterator<Item = Result<Leaf, EngineError>> {
    let start = |position: &Position| leaf_prefix(partition, *position, &[]);
    let entries = KeyRange::spanning(start(positions.start()), start(positions.end())).entries(engine, Space::Trees);
    entries.map(|entry| entry.and_then(|(key, value)| decode_leaf(&key, &value)))
}

pub(crate) fn leaf_key(record: &RecordKey, position: Position) -> Vec<u8> {
    leaf_prefix(record.partition(), position, record.without_partition())
}

fn leaf_prefix(partition: Partition, position: Position, name: &[u8]) -> Vec<u8> {
    [&[LEAF][..], &partition.0.to_be_bytes(), &position.0.to_be_bytes(), name].concat()
}

fn leaf_value(leaf: &Leaf) -> Bytes {
    [&[FORMAT, leaf.class.0][..], &leaf.fingerprint.0.to_be_bytes()].concat().into()
}

fn decode_leaf(key: &[u8], value: &[u8]) -> Result<Leaf, EngineError> {
    let damaged = || unreadable("a leaf");
    let name = object_of_leaf(key).ok_or_else(damaged)?;
    let position = key.get(3..11).and_then(|bytes| bytes.try_into().ok()).ok_or_else(damaged)?;
    let &[_, class, ..] = value else { return Err(damaged()) };
    Ok(Leaf {
        key: name,
        position: Position(u64::from_be_bytes(position)),
        class: ReplicationClass(class),
        fingerprint: decode_fingerprint(value)?,
    })
}

pub(crate) fn decode_fingerprint(leaf: &[u8]) -> Result<Fingerprint, EngineError> {
    let [FORMAT, _class, fingerprint @ ..] = leaf else { return Err(unreadable("a leaf")) };
    Ok(Fingerprint(u64::from_be_bytes(fingerprint.try_into().map_err(|_| unreadable("a leaf"))?)))
}

/// The number of the branch of [`CACHED_LEVEL`] that contains a position.
fn branch_of(position: Position) -> u8 {
    position.0.to_be_bytes()[0]
}

fn first_position(branch: u8) -> Position {
    Position(u64::from(branch) << (u64::BITS - u8::BITS))
}

fn add(sums: &mut BTreeMap<SumKey, Sum>, key: SumKey, change: Sum) {
    let sum = sums.entry(key).or_default();
    *sum = sum.plus(change);
}

fn saved_sums(engine: &dyn Engine) -> impl Iterator<Item = Result<(SumKey, Sum), EngineError>> {
    let entries = KeyRange::with_prefix([SUM]).entries(engine, Space::Trees);
    entries.map(|entry| entry.and_then(|(key, value)| Ok((SumKey::decode(&key)?, decode_sum(&value)?))))
}

fn sum_value(sum: Sum) -> Bytes {
    [&[FORMAT][..], &sum.keys.to_be_bytes(), &sum.hash.to_be_bytes()].concat().into()
}

fn decode_sum(value: &[u8]) -> Result<Sum, EngineError> {
    let damaged = || unreadable("a sum");
    let Some((&FORMAT, rest)) = value.split_first() else { return Err(damaged()) };
    let (keys, hash) = rest.split_first_chunk::<8>().ok_or_else(damaged)?;
    let hash = hash.try_into().map_err(|_| damaged())?;
    Ok(Sum { keys: u64::from_be_bytes(*keys), hash: u128::from_be_bytes(hash) })
}

fn unreadable(what: &str) -> EngineError {
    EngineError::Damaged(format!("{what} of a hash tree cannot be read"))
}
