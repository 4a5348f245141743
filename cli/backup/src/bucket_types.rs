//! A name that the user gives to a backup or a restore stands for the buckets of all types with that name.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use starling_client::{Client, Error, ErrorKind};
use starling_core::name::{BucketName, BucketType};

/// The buckets of all types that have keys or tombstones, except locks.
///
/// # Errors
/// Too few nodes are up for a complete list.
pub async fn list_buckets(client: &Client) -> Result<BTreeSet<BucketName>, Error> {
    let list = |bucket_type: BucketType| async move {
        match client.buckets_of(bucket_type).await {
            // A cluster gets typed keys only after all its nodes have been upgraded.
            Err(error) if error.kind() == ErrorKind::Unsupported => Ok(Vec::new()),
            listed => listed,
        }
    };
    let lists: Vec<_> = BucketType::ALL.iter().copied().filter(|of| is_backed_up(*of)).map(list).collect();
    Ok(try_join_all(lists).await?.into_iter().flatten().collect())
}

/// A restored lock would give an old holder its lock back.
pub(crate) fn is_backed_up(bucket_type: BucketType) -> bool {
    bucket_type != BucketType::Locks
}

/// The buckets of all types that have the name of this bucket.
pub fn with_each_type(bucket: &BucketName) -> impl Iterator<Item = BucketName> {
    BucketType::ALL.iter().map(|bucket_type| bucket.clone().with_type(*bucket_type))
}
