//! Hash trees on disk ([`starling_core::tree`]). They change in the same batch as the records, so they are exact after
//! any crash.
//!
//! [`Space::Trees`] holds two kinds of entries for them: a *leaf* for each record, and a *sum* for each branch of one
//! level ([`STORED_LEVEL`]). Sums of the levels above are computed from the stored sums, sums of the levels below from
//! the leaves. A copy that this node keeps for others has a leaf too, so that the tree is complete if the node becomes
//! a primary of it.
//!
//! ```text
//!       key                                                                    value
//! sum   0 | partition (u16) | branch (u8) | class (u8)                         1 | keys (u64) | hash (u128)
//! leaf  1 | partition (u16) | position (u64) | record key without partition    1 | class (u8) | fingerprint (u64)
//! ```
//!
//! Numbers are big-endian, and the values begin with a format byte. The other kinds of entries are in `gc_index.rs`.

use std::collections::BTreeMap;

use bytes::Bytes;
use starling_core::fault::{self, Fault};
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::token::{Partition, PartitionCount};
use starling_core::tree::{Branch, CHILDREN, Fingerprint, Position, ReplicationClass, Sum, Tree};

use crate::engine::{Batch, Engine, EngineError, Space};
use crate::error::StoreError;
use crate::key_range::KeyRange;
use crate::keys::{self, RecordKey};

/// The level whose sums are stored: 256 branches of a partition.
const STORED_LEVEL: u8 = 2;
const FORMAT: u8 = 1;
const SUM: u8 = 0;
const LEAF: u8 = 1;

type SumKey = [u8; 5];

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

/// The changes of one batch to the hash trees.
#[derive(Default)]
pub(crate) struct TreeChanges {
    /// What has to be added to each stored sum.
    sums: BTreeMap<SumKey, Sum>,
}

impl TreeChanges {
    /// Replaces the leaf of a key.
    pub fn replace(&mut self, batch: &mut Batch, partition: Partition, before: Option<Leaf>, after: Option<Leaf>) {
        let is_skipped = |leaf: &Leaf| fault::is_on(Fault::StaleTree) && leaf.fingerprint.0.is_multiple_of(8);
        if before == after || after.as_ref().is_some_and(is_skipped) {
            return;
        }
        if let Some(before) = before {
            self.change_sum(partition, &before, |sum| sum.minus(before.sum()));
            // The new leaf of the key has the same place.
            if after.is_none() {
                batch.delete(Space::Trees, leaf_key(partition, before.position, &before.key));
            }
        }
        if let Some(after) = after {
            self.change_sum(partition, &after, |sum| sum.plus(after.sum()));
            batch.put(Space::Trees, leaf_key(partition, after.position, &after.key), leaf_value(&after));
        }
    }

    fn change_sum(&mut self, partition: Partition, leaf: &Leaf, change: impl FnOnce(Sum) -> Sum) {
        let sum = self.sums.entry(sum_key(partition, leaf.position, leaf.class)).or_default();
        *sum = change(*sum);
    }

    /// Adds the new sums to the batch.
    ///
    /// # Errors
    /// The stored sums cannot be read.
    pub fn finish(self, engine: &dyn Engine, batch: &mut Batch) -> Result<(), EngineError> {
        let keys: Vec<&[u8]> = self.sums.keys().map(SumKey::as_slice).collect();
        let stored = engine.get_many(Space::Trees, &keys)?;
        for ((key, change), stored) in self.sums.iter().zip(stored) {
            let before = stored.map(|bytes| decode_sum(&bytes)).transpose()?.unwrap_or_default();
            match before.plus(*change) {
                sum if sum == Sum::default() => batch.delete(Space::Trees, key.as_slice()),
                sum => batch.put(Space::Trees, key.as_slice(), sum_value(sum)),
            }
        }
        Ok(())
    }
}

/// The hash trees of a node, over the keys of buckets that have at least some replication class. Each call blocks on
/// the disk and sees what is stored at that moment.
pub struct PartitionTree<'a> {
    engine: &'a dyn Engine,
    least: ReplicationClass,
}

impl<'a> PartitionTree<'a> {
    pub(crate) fn new(engine: &'a dyn Engine, least: ReplicationClass) -> PartitionTree<'a> {
        PartitionTree { engine, least }
    }

    /// Like [`Tree::sum`], but without the stored sums.
    pub(crate) fn sum_of_leaves(&self, branch: Branch) -> Result<Sum, StoreError> {
        let mut sum = Sum::default();
        self.each_leaf(branch, |leaf| sum = sum.plus(leaf.sum()))?;
        Ok(sum)
    }

    fn each_leaf(&self, branch: Branch, mut visit: impl FnMut(Leaf)) -> Result<(), StoreError> {
        let start = |position| leaves_start(branch.partition, position);
        let (first, last) = branch.positions().into_inner();
        for entry in KeyRange::spanning(start(first), start(last)).entries(self.engine, Space::Trees) {
            let (key, value) = entry?;
            let leaf = decode_leaf(&key, &value)?;
            if leaf.class >= self.least {
                visit(leaf);
            }
        }
        Ok(())
    }

    /// The stored sums in a branch, each with the first position that it covers.
    fn each_sum(&self, branch: Branch, mut visit: impl FnMut(Position, Sum)) -> Result<(), StoreError> {
        let start = |position| sums_start(branch.partition, position).to_vec();
        let (first, last) = branch.positions().into_inner();
        for entry in KeyRange::spanning(start(first), start(last)).entries(self.engine, Space::Trees) {
            let (key, value) = entry?;
            let &[_, _, _, number, class] = &*key else { return Err(unreadable("the key of a sum").into()) };
            if ReplicationClass(class) >= self.least {
                visit(Position(u64::from(number) << (u64::BITS - u8::BITS)), decode_sum(&value)?);
            }
        }
        Ok(())
    }
}

impl Tree for PartitionTree<'_> {
    type Error = StoreError;

    fn sum(&self, branch: Branch) -> Result<Sum, StoreError> {
        if branch.level() > STORED_LEVEL {
            return self.sum_of_leaves(branch);
        }
        let mut sum = Sum::default();
        self.each_sum(branch, |_, stored| sum = sum.plus(stored))?;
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
        if branch.level() < STORED_LEVEL {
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

/// Whether a key of [`Space::Trees`] is that of a sum.
#[cfg(feature = "rocksdb")]
pub(crate) fn is_sum(key: &[u8]) -> bool {
    key.first() == Some(&SUM)
}

/// The branches whose sums are stored.
pub(crate) fn stored_branches(partition: Partition) -> Vec<Branch> {
    let above = Branch::root(partition).children();
    above.into_iter().flat_map(Branch::children).collect()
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
    let at = leaf_key(partition, position, key);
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

fn leaves_start(partition: Partition, position: Position) -> Vec<u8> {
    [&[LEAF][..], &partition.0.to_be_bytes(), &position.0.to_be_bytes()].concat()
}

fn leaf_key(partition: Partition, position: Position, key: &ObjectKey) -> Vec<u8> {
    [&leaves_start(partition, position), RecordKey::new(partition, key).without_partition()].concat()
}

fn leaf_value(leaf: &Leaf) -> Bytes {
    [&[FORMAT, leaf.class.0][..], &leaf.fingerprint.0.to_be_bytes()].concat().into()
}

fn decode_leaf(key: &[u8], value: &[u8]) -> Result<Leaf, EngineError> {
    let damaged = || unreadable("a leaf");
    let name = object_of_leaf(key).ok_or_else(damaged)?;
    let position = key.get(3..11).and_then(|bytes| bytes.try_into().ok()).ok_or_else(damaged)?;
    let &[FORMAT, class, ref fingerprint @ ..] = value else { return Err(damaged()) };
    let fingerprint = u64::from_be_bytes(fingerprint.try_into().map_err(|_| damaged())?);
    Ok(Leaf {
        key: name,
        position: Position(u64::from_be_bytes(position)),
        class: ReplicationClass(class),
        fingerprint: Fingerprint(fingerprint),
    })
}

/// The prefix of the sums of the stored branch that contains a position; one for each class.
fn sums_start(partition: Partition, position: Position) -> [u8; 4] {
    let ([high, low], [branch, ..]) = (partition.0.to_be_bytes(), position.0.to_be_bytes());
    [SUM, high, low, branch]
}

fn sum_key(partition: Partition, position: Position, class: ReplicationClass) -> SumKey {
    let [kind, high, low, branch] = sums_start(partition, position);
    [kind, high, low, branch, class.0]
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
