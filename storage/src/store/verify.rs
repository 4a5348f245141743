//! Checking the disk: every record can be read, and the hash trees, the outlines and the index for tombstone GC match
//! the records.
//!
//! Writers keep running during the check. A record and its index entries change in one batch, and a record never
//! returns to an earlier clock. So if an entry is the same before and after the record was read, the entry and the
//! record belong to the same moment, and a mismatch between them is real.

use std::sync::Arc;

use bytes::Bytes;
use starling_core::layout::Layout;
use starling_core::name::ObjectKey;
use starling_core::replica::Record;
use starling_core::strict::Involvement;
use starling_core::token::Partition;
use starling_core::tree::{Branch, Position};

use super::Store;
use crate::engine::{Engine, Space};
use crate::error::StoreError;
use crate::gc_index;
use crate::keys::{self, RecordKey};
use crate::outlines;
use crate::record;
use crate::trees::{self, Leaf};
use crate::unfinished_index;

/// How often the comparison of an entry is repeated while that entry keeps changing.
const MAX_ATTEMPTS: usize = 100;
/// The maximum number of flaws that are reported for one partition.
const MAX_FLAWS: usize = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Flaw {
    /// A record cannot be read.
    Unreadable { key: ObjectKey, reason: String },
    /// The record's leaf in the hash tree, its outline, or its entry for tombstone GC or the sweeper, is missing or wrong.
    WrongLeaf(ObjectKey),
    /// A leaf, an outline, or an entry in the index for tombstone GC, has no record.
    LeafWithoutRecord(ObjectKey),
    /// The cached sum of a branch is not the sum of its leaves.
    WrongSum(Branch),
    /// The key of an entry is invalid.
    Misplaced,
}

/// The result of checking a partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Verified {
    pub records: u64,
    /// The total size of all records.
    pub bytes: u64,
    pub flaws: Vec<Flaw>,
}

impl Store {
    /// Reads all records of a partition and compares them with the indexes. Blocks on the disk.
    ///
    /// # Errors
    /// [`StoreError`] if the store does not serve, or the engine cannot be read at all.
    pub fn verify(&self, partition: Partition) -> Result<Verified, StoreError> {
        let layout = self.serving_layout()?;
        let check = Check { engine: &*self.shared.engine, layout, partition };
        let mut verified = Verified::default();
        check.records(&mut verified)?;
        check.leaves(&mut verified)?;
        check.outlines(&mut verified)?;
        check.gc_entries(&mut verified)?;
        let wrong = self.shared.sums.wrong_branches(check.engine, partition)?;
        verified.flaws.extend(wrong.into_iter().map(Flaw::WrongSum));
        verified.flaws.truncate(MAX_FLAWS);
        Ok(verified)
    }
}

struct Check<'a> {
    engine: &'a dyn Engine,
    layout: Arc<Layout>,
    partition: Partition,
}

impl Check<'_> {
    fn records(&self, verified: &mut Verified) -> Result<(), StoreError> {
        for entry in keys::records_of(self.partition, None).entries(self.engine, Space::Objects) {
            let (at, value) = entry?;
            verified.records += 1;
            verified.bytes += value.len() as u64;
            verified.flaws.extend(match keys::object_of(&at) {
                Some(key) => self.record(key)?,
                None => Some(Flaw::Misplaced),
            });
        }
        Ok(())
    }

    fn leaves(&self, verified: &mut Verified) -> Result<(), StoreError> {
        for entry in trees::leaves_of(self.partition).entries(self.engine, Space::Trees) {
            verified.flaws.extend(match trees::object_of_leaf(&entry?.0) {
                Some(key) => self.without_record(&key, || self.leaf(&key))?,
                None => Some(Flaw::Misplaced),
            });
        }
        Ok(())
    }

    fn outlines(&self, verified: &mut Verified) -> Result<(), StoreError> {
        for entry in outlines::of_partition(self.partition).entries(self.engine, Space::Trees) {
            verified.flaws.extend(match outlines::object_of(&entry?.0) {
                Some(key) => self.without_record(&key, || self.outline(&key))?,
                None => Some(Flaw::Misplaced),
            });
        }
        Ok(())
    }

    fn gc_entries(&self, verified: &mut Verified) -> Result<(), StoreError> {
        for range in gc_index::entries_of(self.partition) {
            for entry in range.entries(self.engine, Space::Trees) {
                let (at, _) = entry?;
                verified.flaws.extend(match gc_index::object_of(&at) {
                    Some(key) => self.gc_entry_without_record(key, &at)?,
                    None => Some(Flaw::Misplaced),
                });
            }
        }
        Ok(())
    }

    fn record(&self, key: ObjectKey) -> Result<Option<Flaw>, StoreError> {
        let at = RecordKey::new(self.partition, &key);
        let mut unreadable = None;
        let is_right = self.compare(
            || Ok(self.engine.get(Space::Objects, at.as_bytes())?),
            |value| {
                unreadable = None;
                match value.as_deref().map(record::decode).transpose() {
                    Ok(record) => record.map_or(Ok(true), |record| self.is_indexed(&key, &at, &record)),
                    Err(error) => {
                        unreadable = Some(error.to_string());
                        Ok(true)
                    }
                }
            },
        )?;
        Ok(match unreadable {
            Some(reason) => Some(Flaw::Unreadable { key, reason }),
            None => (!is_right).then_some(Flaw::WrongLeaf(key)),
        })
    }

    fn is_indexed(&self, key: &ObjectKey, at: &RecordKey, record: &Record) -> Result<bool, StoreError> {
        let has_gc_entry = match record.object.gc_reason() {
            Some(reason) => gc_index::has_entry(self.engine, at, reason)?,
            None => true,
        };
        let leaf =
            record.class.and_then(|class| Leaf::of(key.clone(), &record.object, class, self.layout.partitions()));
        let has_outline =
            !key.bucket().properties().has_ranges() || self.outline(key)? == Some(outlines::encode(record));
        let is_swept =
            !Involvement::of(&record.object).is_unfinished() || unfinished_index::has_entry(self.engine, at)?;
        Ok(has_gc_entry && is_swept && has_outline && self.leaf(key)? == leaf)
    }

    /// Only checks that a leaf or an outline has a record. [`Check::record`] compares the two.
    fn without_record<T: PartialEq>(
        &self,
        key: &ObjectKey,
        read: impl Fn() -> Result<Option<T>, StoreError>,
    ) -> Result<Option<Flaw>, StoreError> {
        let at = RecordKey::new(self.partition, key);
        let is_right = self
            .compare(read, |entry| Ok(entry.is_none() || self.engine.get(Space::Objects, at.as_bytes())?.is_some()))?;
        Ok((!is_right).then(|| Flaw::LeafWithoutRecord(key.clone())))
    }

    fn gc_entry_without_record(&self, key: ObjectKey, entry: &[u8]) -> Result<Option<Flaw>, StoreError> {
        let at = RecordKey::new(self.partition, &key);
        let is_right = self.compare(
            || Ok(self.engine.get(Space::Trees, entry)?),
            |found| Ok(found.is_none() || self.can_have_gc_entry(&at, entry)?),
        )?;
        Ok((!is_right).then_some(Flaw::LeafWithoutRecord(key)))
    }

    /// Whether a record has this entry in the index for tombstone GC. An unreadable record is reported elsewhere.
    fn can_have_gc_entry(&self, at: &RecordKey, entry: &[u8]) -> Result<bool, StoreError> {
        let Some(value) = self.engine.get(Space::Objects, at.as_bytes())? else { return Ok(false) };
        let has_entry =
            |record: Record| record.object.gc_reason().is_some_and(|reason| gc_index::entry_key(at, reason) == entry);
        Ok(record::decode(&value).map_or(true, has_entry))
    }

    fn leaf(&self, key: &ObjectKey) -> Result<Option<Leaf>, StoreError> {
        let position = Position::of(key, self.layout.partitions());
        Ok(trees::read_leaf(self.engine, self.partition, position, key)?)
    }

    fn outline(&self, key: &ObjectKey) -> Result<Option<Bytes>, StoreError> {
        Ok(self.engine.get(Space::Trees, &outlines::key_of(RecordKey::new(self.partition, key).as_bytes()))?)
    }

    /// Repeats `is_right` until `read` returns the same result before and after the call.
    fn compare<T: PartialEq>(
        &self,
        read: impl Fn() -> Result<T, StoreError>,
        mut is_right: impl FnMut(&T) -> Result<bool, StoreError>,
    ) -> Result<bool, StoreError> {
        let mut before = read()?;
        for _ in 0..MAX_ATTEMPTS {
            let answer = is_right(&before)?;
            let after = read()?;
            if after == before {
                return Ok(answer);
            }
            before = after;
        }
        // An entry that changes all the time is in use. The next check may find it unchanged.
        Ok(true)
    }
}
