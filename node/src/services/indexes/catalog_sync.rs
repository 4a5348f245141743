//! Fetches the definitions that this node has missed. Gossip carries a checksum of each node's catalog.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use starling_core::ids::NodeId;
use starling_core::index::{BucketIndexes, Catalog, Definition};
use starling_core::name::BucketName;
use starling_core::report::Failure;
use starling_core::table_fence::TableCopy;
use starling_proto::control::ControlError;
use starling_proto::hello::Class;
use starling_proto::index::ReadCatalog;

use super::Indexes;
use crate::local_store::store_failure;

const INTERVAL: Duration = Duration::from_millis(500);
const PAGE_BUCKETS: usize = 128;
/// A page of tables ends with the entry that brings the page to this size.
const PAGE_BYTES: usize = 256 << 10;

impl Indexes {
    pub(super) async fn follow_peers(&self) {
        let mut merged: BTreeMap<NodeId, u64> = BTreeMap::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let view = self.cluster.view();
            merged.retain(|peer, _| view.peer(*peer).is_some());
            let announced: Vec<_> =
                view.live().filter_map(|peer| Some((peer.node, peer.announcement.catalog?))).collect();
            for (peer, checksum) in announced {
                let known = [self.cluster.store.catalog().checksum(), merged.get(&peer).copied()];
                if known.contains(&Some(checksum)) || self.fetch_all_from(peer).await.is_ok() {
                    merged.insert(peer, checksum);
                }
            }
        }
    }

    /// This node's definitions, after it has tried to catch up with a majority of the catalog's primaries. A backup has to work
    /// without that majority too. Its listing of the buckets then fails, and so marks the backup as incomplete.
    pub(crate) async fn definitions(&self) -> Result<Vec<(BucketName, Definition)>, ControlError> {
        let ring = self.cluster.serving_ring().map_err(|not| ControlError::Incomplete(not.reason))?;
        let primaries = ring.read().primaries_of(&Catalog::group());
        let catch_up = |node: NodeId| async move { node == self.cluster.id() || self.fetch_from(node).await.is_ok() };
        let majority = primaries.len() / 2 + 1;
        let fetches: FuturesUnordered<_> = primaries.into_iter().map(catch_up).collect();
        fetches.filter(|has_answered| ready(*has_answered)).take(majority).count().await;
        let catalog = self.cluster.store.catalog();
        // The indexes of a table are listed and restored with the table's definition.
        let of_buckets = catalog.definitions().filter(|(bucket, _)| !bucket.properties().holds_items());
        Ok(of_buckets.map(|(bucket, index)| (bucket.clone(), index.clone())).collect())
    }

    /// Answers a peer.
    pub(crate) fn catalog_page(&self, read: &ReadCatalog) -> Vec<(BucketName, BucketIndexes)> {
        let catalog = self.cluster.store.catalog();
        let buckets = catalog.buckets_after(read.after.as_ref()).take_while(|_| read.known != catalog.checksum());
        buckets.take(PAGE_BUCKETS).map(|(bucket, indexes)| (bucket.clone(), indexes.clone())).collect()
    }

    /// Answers a peer.
    pub(crate) fn tables_page(&self, read: &ReadCatalog) -> Vec<(BucketName, TableCopy)> {
        let catalog = self.cluster.store.catalog();
        let mut bytes = 0;
        let has_room = |(name, copy): &(&BucketName, &TableCopy)| {
            let before = bytes;
            bytes += name.as_str().len() + copy.entry.len();
            before < PAGE_BYTES && read.known != catalog.checksum()
        };
        let tables = catalog.tables_after(read.after.as_ref()).take_while(has_room);
        tables.map(|(name, copy)| (name.clone(), copy.clone())).collect()
    }

    /// Fetches a member's entries of tables, and stores the entries that are newer than this node's.
    pub(crate) async fn fetch_tables_from(&self, peer: NodeId) -> Result<(), Failure> {
        let link = self.cluster.links.get(peer, Class::Peer).ok_or(Failure::Unreachable)?;
        let mut after = None;
        loop {
            let read = ReadCatalog { known: self.cluster.store.catalog().checksum(), after };
            let page = link.read_tables(read, self.cluster.config.replica_timeout).await?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = Some(last.clone());
            self.cluster.learn_tables(page).await.map_err(store_failure)?;
        }
    }

    async fn fetch_all_from(&self, peer: NodeId) -> Result<(), Failure> {
        self.fetch_from(peer).await?;
        self.fetch_tables_from(peer).await
    }

    async fn fetch_from(&self, peer: NodeId) -> Result<(), Failure> {
        let (link, mut after) = (self.cluster.links.get(peer, Class::Peer).ok_or(Failure::Unreachable)?, None);
        loop {
            let read = ReadCatalog { known: self.cluster.store.catalog().checksum(), after };
            let page = link.read_catalog(read, self.cluster.config.replica_timeout).await?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            after = Some(last.clone());
            self.cluster.store.merge_catalog(page).await.map_err(store_failure)?;
        }
    }
}
