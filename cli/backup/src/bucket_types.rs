//! A name that the user gives to a backup or a restore stands for the buckets of all types with that name.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use starling_client::{Client, Error, ErrorKind};
use starling_core::name::{BucketName, BucketType};

use crate::create::Setback;

/// Lists all tables, and the other buckets that have keys or tombstones. Leaves out buckets of locks.
///
/// # Errors
/// Too few nodes are up for a complete list.
pub async fn list_buckets(client: &Client) -> Result<BTreeSet<BucketName>, Error> {
    bucket_listing(client).await.map(|(buckets, _)| buckets)
}

/// Like [`list_buckets`]. If the list may be incomplete, also returns the reason.
pub(crate) async fn bucket_listing(client: &Client) -> Result<(BTreeSet<BucketName>, Option<Setback>), Error> {
    let list = |bucket_type: BucketType| async move {
        match client.bucket_listing(bucket_type).await {
            // A cluster gets typed keys only after all its nodes have been upgraded.
            Err(error) if error.kind() == ErrorKind::Unsupported => Ok((Vec::new(), None)),
            // Listing tables needs a majority in one partition. If that partition is unavailable, still list the other
            // buckets.
            Err(error) if error.kind().is_temporary() && bucket_type.properties().holds_items() => {
                Ok((Vec::new(), Some(Setback::Cluster(error))))
            }
            listed => listed.map(|list| (list.found, list.may_be_incomplete.then_some(Setback::HiddenWrites))),
        }
    };
    let lists: Vec<_> = BucketType::ALL.iter().copied().filter(|of| of.properties().is_backed_up).map(list).collect();
    let lists = try_join_all(lists).await?;
    let setbacks = lists.iter().filter_map(|(_, setback)| setback.clone());
    let setback = setbacks.max_by_key(|setback| matches!(setback, Setback::Cluster(_)));
    Ok((lists.into_iter().flat_map(|(found, _)| found).collect(), setback))
}

/// The buckets of all types that have the name of this bucket.
pub fn with_each_type(bucket: &BucketName) -> impl Iterator<Item = BucketName> {
    BucketType::ALL.iter().map(|bucket_type| bucket.clone().with_type(*bucket_type))
}
