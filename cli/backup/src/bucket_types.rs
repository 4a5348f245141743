//! A name that the user gives to a backup or a restore stands for the buckets of all types with that name.

use std::collections::BTreeSet;

use futures::future::try_join_all;
use starling_client::{Client, Error, ErrorKind};
use starling_core::name::{BucketName, BucketType};

use crate::create::Setback;

/// Lists all tables, and the other buckets that have keys or tombstones. Leaves out buckets of locks.
/// If the list may be incomplete, also returns the reason.
pub(crate) async fn bucket_listing(client: &Client) -> Result<(BTreeSet<BucketName>, Option<Setback>), Error> {
    listing_of(client, |_| true).await
}

/// The strict buckets and the tables. None if the list may be incomplete.
pub(crate) async fn strict_listing(client: &Client) -> Result<Option<BTreeSet<BucketName>>, Error> {
    let (buckets, setback) = listing_of(client, |of| of.properties().uses_paxos()).await?;
    Ok(setback.is_none().then_some(buckets))
}

async fn listing_of(
    client: &Client,
    is_wanted: fn(&BucketType) -> bool,
) -> Result<(BTreeSet<BucketName>, Option<Setback>), Error> {
    let list = |bucket_type: BucketType| async move {
        match client.bucket_listing(bucket_type).allow_incomplete().await {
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
    let types = BucketType::ALL.iter().copied().filter(is_wanted).filter(|of| of.properties().is_backed_up);
    let lists: Vec<_> = types.map(list).collect();
    let lists = try_join_all(lists).await?;
    let setbacks = lists.iter().filter_map(|(_, setback)| setback.clone());
    let setback = setbacks.max_by_key(|setback| matches!(setback, Setback::Cluster(_)));
    Ok((lists.into_iter().flat_map(|(found, _)| found).collect(), setback))
}

/// The buckets of all types that have the name of this bucket.
pub fn with_each_type(bucket: &BucketName) -> impl Iterator<Item = BucketName> {
    BucketType::ALL.iter().map(|bucket_type| bucket.clone().with_type(*bucket_type))
}
