//! The definitions of indexes.
//!
//! One strict key for each bucket decides the bucket's [`BucketIndexes`], so concurrent changes have an order. Each node keeps
//! a durable copy of all chosen values, its [`Catalog`], so that writes and queries need not read these keys. Copies merge
//! by keeping the higher revision. The catalog also has the node's [copies of the tables' entries](crate::table_fence).

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{InvalidIndex, Source};
use crate::codec::{self, DecodeError};
use crate::name::{BucketName, BucketType, ObjectKey};
use crate::object::{Object, Value};
use crate::table_fence::{Fence, TableCopy};
use crate::wall::WallTime;

pub const MAX_NAME_BYTES: usize = 64;
pub const MAX_BUCKET_INDEXES: usize = 32;
pub const MAX_INDEXES: usize = 10_000;
/// A bucket keeps its revision after its last index is dropped, because a node that was away may still have that index.
pub const MAX_INDEXED_BUCKETS: usize = 100_000;

const FORMAT: u8 = 1;
const CATALOG_BUCKET: &str = "$catalog";
const CATALOG_TYPE: BucketType = BucketType::OrderedStrict;

/// Random, so an index that is dropped and created again never meets its old entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IndexId(pub u64);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct IndexName(String);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Definition {
    pub name: IndexName,
    pub id: IndexId,
    pub source: Source,
}

/// The indexes of one bucket. The greater value is the newer one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct BucketIndexes {
    /// The number of changes.
    pub revision: u64,
    /// Ascending by name.
    pub definitions: Vec<Definition>,
}

/// One node's copy of all definitions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Catalog {
    buckets: BTreeMap<BucketName, Arc<BucketIndexes>>,
    tables: BTreeMap<BucketName, Arc<TableCopy>>,
    checksum: u64,
}

impl Catalog {
    /// Whether this is the bucket of the catalog's strict keys.
    pub(crate) fn is_stored_in(bucket: &BucketName) -> bool {
        bucket.bucket_type() == CATALOG_TYPE && bucket.as_str() == CATALOG_BUCKET
    }

    /// The strict key that decides a bucket's indexes.
    pub fn key_of(bucket: &BucketName) -> ObjectKey {
        catalog_key(&format!("{}/{bucket}", bucket.bucket_type()))
    }

    /// The key that stands for the group of the catalog's strict keys.
    pub fn group() -> ObjectKey {
        catalog_key("")
    }

    pub fn of(&self, bucket: &BucketName) -> &BucketIndexes {
        static NONE: BucketIndexes = BucketIndexes { revision: 0, definitions: Vec::new() };
        self.buckets.get(bucket).map_or(&NONE, Arc::as_ref)
    }

    pub fn buckets_after(&self, last: Option<&BucketName>) -> impl Iterator<Item = (&BucketName, &BucketIndexes)> {
        let rest = self.buckets.range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        rest.map(|(bucket, indexes)| (bucket, &**indexes))
    }

    pub fn definitions(&self) -> impl Iterator<Item = (&BucketName, &Definition)> {
        self.buckets.iter().flat_map(|(bucket, all)| all.definitions.iter().map(move |index| (bucket, index)))
    }

    /// Estimates the bytes that the value's entries in all indexes add to a batch. Arrays can make them far larger than
    /// the value.
    pub fn weight_of_value(&self, key: &ObjectKey, value: &Value) -> usize {
        self.of(key.bucket()).definitions.iter().map(|index| index.source.weight_of(key, value)).sum()
    }

    pub fn weight_of(&self, key: &ObjectKey, object: &Object) -> usize {
        object.siblings().iter().map(|sibling| self.weight_of_value(key, &sibling.value)).sum()
    }

    /// None if the catalog is empty.
    pub fn checksum(&self) -> Option<u64> {
        (!self.buckets.is_empty() || !self.tables.is_empty()).then_some(self.checksum)
    }

    /// Takes a chosen value, unless this copy has a newer one.
    pub fn learn(&mut self, bucket: &BucketName, indexes: BucketIndexes) {
        if indexes > *self.of(bucket) {
            let hash = |indexes: &BucketIndexes| xxh3_64(&codec::encode(&(bucket, indexes)));
            self.checksum ^= hash(&indexes);
            self.checksum ^= self.buckets.insert(bucket.clone(), Arc::new(indexes)).map_or(0, |old| hash(&old));
        }
    }

    /// The bucket's indexes after adding `new`. None if an index with this name and source exists.
    ///
    /// # Errors
    /// [`InvalidIndex`].
    pub fn with_index(&self, bucket: &BucketName, new: Definition) -> Result<Option<BucketIndexes>, InvalidIndex> {
        new.source.check(bucket)?;
        if (new.name == IndexName::riak()) != (new.source == Source::Riak) {
            return Err(InvalidIndex::RiakName);
        }
        let before = self.of(bucket);
        let has_no_place = before.revision == 0 && self.buckets.len() >= MAX_INDEXED_BUCKETS;
        match before.named(&new.name) {
            Some(old) if old.source == new.source => Ok(None),
            Some(old) => Err(InvalidIndex::Exists(old.clone())),
            None if before.definitions.len() >= MAX_BUCKET_INDEXES => Err(InvalidIndex::TooManyInBucket),
            None if has_no_place || self.definitions().count() >= MAX_INDEXES => Err(InvalidIndex::TooMany),
            None => Ok(Some(before.revised(|definitions| definitions.push(new)))),
        }
    }

    /// The bucket's indexes after dropping the index `name`. None if there is no such index.
    pub fn without_index(&self, bucket: &BucketName, name: &IndexName) -> Option<BucketIndexes> {
        let before = self.of(bucket);
        before.named(name).map(|_| before.revised(|definitions| definitions.retain(|index| index.name != *name)))
    }
}

/// The entries of tables.
impl Catalog {
    pub fn table(&self, name: &BucketName) -> Option<&TableCopy> {
        self.tables.get(name).map(Arc::as_ref)
    }

    pub fn table_names(&self) -> usize {
        self.tables.len()
    }

    pub fn tables_after(&self, last: Option<&BucketName>) -> impl Iterator<Item = (&BucketName, &TableCopy)> {
        let rest = self.tables.range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        rest.map(|(name, copy)| (name, &**copy))
    }

    /// The fence for a stored key, a group or a prefix, in a bucket of any type.
    pub fn fence_of(&self, bucket: &BucketName, key: &[u8]) -> Fence {
        let copy = bucket.properties().holds_items().then(|| self.table(bucket)).flatten();
        copy.map_or(Fence::Open, |copy| copy.fence_of(key))
    }

    /// Stores a chosen entry if it is newer than the known entry. Returns whether the entry was stored.
    pub fn learn_table(&mut self, name: &BucketName, copy: TableCopy) -> bool {
        if self.table(name).is_some_and(|known| known.revision >= copy.revision) {
            return false;
        }
        self.checksum ^= hash_of_table(name, &copy);
        self.checksum ^= self.tables.insert(name.clone(), Arc::new(copy)).map_or(0, |old| hash_of_table(name, &old));
        true
    }

    /// Removes the [obsolete](TableCopy::is_obsolete) entries, and returns their names.
    pub fn forget_tables(&mut self, now: WallTime) -> Vec<BucketName> {
        let obsolete: Vec<_> = self.tables.extract_if(.., |_, copy| copy.is_obsolete(now)).collect();
        self.checksum = obsolete.iter().fold(self.checksum, |sum, (name, copy)| sum ^ hash_of_table(name, copy));
        obsolete.into_iter().map(|(name, _)| name).collect()
    }
}

impl BucketIndexes {
    pub fn named(&self, name: &IndexName) -> Option<&Definition> {
        self.definitions.iter().find(|index| index.name == *name)
    }

    /// The value of the strict key.
    pub fn encode(&self) -> Bytes {
        codec::encode(&(FORMAT, self)).into()
    }

    /// # Errors
    /// The value is damaged, or a newer build has written it.
    pub fn decode(value: &[u8]) -> Result<BucketIndexes, DecodeError> {
        match value.split_first() {
            Some((&FORMAT, body)) => codec::decode(body, body.len(), "the definitions of indexes"),
            Some(_) | None => Err(DecodeError::invalid("the definitions of indexes", "their format is unknown")),
        }
    }

    fn revised(&self, change: impl FnOnce(&mut Vec<Definition>)) -> BucketIndexes {
        let mut definitions = self.definitions.clone();
        change(&mut definitions);
        definitions.sort();
        BucketIndexes { revision: self.revision + 1, definitions }
    }
}

impl IndexName {
    /// The name of the index with [`Source::Riak`].
    pub fn riak() -> IndexName {
        IndexName("riak".to_owned())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for IndexName {
    type Error = InvalidIndex;

    fn try_from(name: String) -> Result<IndexName, InvalidIndex> {
        let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        is_valid.then_some(IndexName(name)).ok_or(InvalidIndex::Name)
    }
}

impl FromStr for IndexName {
    type Err = InvalidIndex;

    fn from_str(name: &str) -> Result<IndexName, InvalidIndex> {
        name.to_owned().try_into()
    }
}

impl fmt::Display for IndexName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn hash_of_table(name: &BucketName, copy: &TableCopy) -> u64 {
    xxh3_64(&codec::encode(&(name, copy.revision)))
}

fn catalog_key(sort_key: &str) -> ObjectKey {
    let bucket = BucketName::from_str(CATALOG_BUCKET).expect("the name is valid").with_type(CATALOG_TYPE);
    ObjectKey::new(bucket, format!("indexes/{sort_key}")).expect("names are short")
}
