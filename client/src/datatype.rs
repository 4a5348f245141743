//! Counters, sets and maps. Their concurrent updates merge by themselves, and their buckets need no set-up.
//!
//! ```no_run
//! # async fn example(client: starling_client::Client) -> Result<(), starling_client::Error> {
//! let views = client.counters("views")?.add("home", 1).await?.value;
//! client.sets("tags")?.add("post-7", ["rust", "databases"]).await?;
//!
//! let carts = client.maps("carts")?;
//! carts.update("alice").add("figs", 2).set("coupon", "XMAS").remove("milk").await?;
//! for (item, count) in carts.get("alice").await?.value.counters {
//!     println!("{count} {item}");
//! }
//! # Ok(())
//! # }
//! ```

mod get;
mod update;

use std::collections::BTreeSet;
use std::marker::PhantomData;

use bytes::Bytes;
use starling_core::datatype::{DataType, ONLY_FIELD, TypedValue};
pub use starling_core::datatype::{FieldType, Map};
use starling_core::name::BucketType;

pub use self::get::{TypedGet, TypedRead};
pub use self::update::{TypedUpdate, Updated};
use crate::error::invalid;
use crate::{Bucket, Client, ClientError, Delete};

/// A bucket of counters.
pub type Counters = TypedBucket<i64>;
/// A bucket of sets. An addition wins over a concurrent removal.
pub type Sets = TypedBucket<BTreeSet<String>>;
/// A bucket of maps. An update of a field wins over a concurrent removal.
pub type Maps = TypedBucket<Map>;

/// A bucket whose keys hold values of type `T`. Each method returns a request: set its options, and send it with `.await`.
#[derive(Clone)]
pub struct TypedBucket<T> {
    bucket: Bucket,
    holds: PhantomData<T>,
}

/// The value of a counter, a set or a map. No other type can implement this trait.
pub trait Mergeable: sealed::Sealed + Default + Send + 'static {
    /// Decodes a value that a scan or the feed has returned.
    ///
    /// # Errors
    /// [`ClientError::Invalid`] if the JSON is of another type.
    fn from_json(json: &[u8]) -> Result<Self, ClientError> {
        Ok(Self::of_fields(TypedValue::from_json(Self::TYPE, json).map_err(invalid)?.into_fields()))
    }
}

impl<T: sealed::Sealed + Default + Send + 'static> Mergeable for T {}

mod sealed {
    use super::{BTreeSet, DataType, Map, ONLY_FIELD};

    pub trait Sealed {
        const TYPE: DataType;

        fn of_fields(fields: Map) -> Self;
    }

    impl Sealed for i64 {
        const TYPE: DataType = DataType::Counter;

        fn of_fields(mut fields: Map) -> i64 {
            fields.counters.remove(ONLY_FIELD).unwrap_or_default()
        }
    }

    impl Sealed for BTreeSet<String> {
        const TYPE: DataType = DataType::Set;

        fn of_fields(mut fields: Map) -> BTreeSet<String> {
            fields.sets.remove(ONLY_FIELD).unwrap_or_default()
        }
    }

    impl Sealed for Map {
        const TYPE: DataType = DataType::Map;

        fn of_fields(fields: Map) -> Map {
            fields
        }
    }
}

impl Client {
    /// # Errors
    /// [`ClientError::Invalid`] if the name is not valid for a bucket.
    pub fn counters(&self, bucket: &str) -> Result<Counters, ClientError> {
        self.typed(BucketType::Counters, bucket)
    }

    /// # Errors
    /// [`ClientError::Invalid`] if the name is not valid for a bucket.
    pub fn sets(&self, bucket: &str) -> Result<Sets, ClientError> {
        self.typed(BucketType::Sets, bucket)
    }

    /// # Errors
    /// [`ClientError::Invalid`] if the name is not valid for a bucket.
    pub fn maps(&self, bucket: &str) -> Result<Maps, ClientError> {
        self.typed(BucketType::Maps, bucket)
    }

    fn typed<T>(&self, bucket_type: BucketType, name: &str) -> Result<TypedBucket<T>, ClientError> {
        Ok(TypedBucket {
            bucket: self.bucket_named(self.bucket(name)?.name.with_type(bucket_type)),
            holds: PhantomData,
        })
    }
}

impl<T: Mergeable> TypedBucket<T> {
    pub fn get(&self, key: impl Into<Bytes>) -> TypedGet<T> {
        TypedGet::new(self.bucket.get(key))
    }

    /// Removes what the context has seen, or what a read finds now. Concurrent updates survive.
    pub fn delete(&self, key: impl Into<Bytes>) -> Delete {
        self.bucket.delete(key)
    }

    /// The same bucket for listings, scans, bulk requests and the feed. Each key appears there as one JSON value, which
    /// [`Mergeable::from_json`] decodes. A put takes that JSON. It replaces what its context has seen, and merges with the rest.
    pub fn as_bucket(&self) -> &Bucket {
        &self.bucket
    }
}

impl Counters {
    /// Adds a positive or negative number. The result has the new value.
    pub fn add(&self, key: impl Into<Bytes>, by: i64) -> TypedUpdate<i64> {
        TypedUpdate::new(&self.bucket, key.into()).with(|update| update.increment(ONLY_FIELD, by))
    }
}

impl Sets {
    pub fn add(
        &self,
        key: impl Into<Bytes>,
        elements: impl IntoIterator<Item: Into<String>>,
    ) -> TypedUpdate<BTreeSet<String>> {
        TypedUpdate::new(&self.bucket, key.into()).adding(ONLY_FIELD, elements)
    }

    /// Removing an element that the set lacks is no error.
    pub fn remove(
        &self,
        key: impl Into<Bytes>,
        elements: impl IntoIterator<Item: Into<String>>,
    ) -> TypedUpdate<BTreeSet<String>> {
        TypedUpdate::new(&self.bucket, key.into()).removing(ONLY_FIELD, elements)
    }
}

impl Maps {
    /// Begins an update. Its changes are applied together, and its removals first.
    pub fn update(&self, key: impl Into<Bytes>) -> TypedUpdate<Map> {
        TypedUpdate::new(&self.bucket, key.into())
    }
}
