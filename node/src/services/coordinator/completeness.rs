//! Listings and scans for clients, which say whether they may be incomplete ([`starling_core::completeness`]).
//!
//! Gossip takes seconds to notice a network partition, and the other side acknowledges writes meanwhile. So the
//! coordinator pings the members while it reads a page, until the silent members are too few for a write quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use starling_core::completeness::WriteQuorums;
use starling_core::ids::NodeId;
use starling_core::name::{BucketName, BucketType};
use starling_core::region::Patterns;
use starling_proto::data::{KeysPage, KeysRequest, Listed, ListingOptions, RequestError};
use starling_proto::hello::Class;
use starling_proto::peer::PeerClient;
use starling_proto::scan::{ScanPage, ScanRequest};

use crate::services::coordinator::{Coordinator, Request};

/// A member that is silent for this long, or for half of the request's time, counts as unreachable.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

impl Coordinator {
    /// A page of a bucket's live keys.
    pub(crate) async fn key_listing(
        self: Arc<Self>,
        request: Request,
        mut keys: KeysRequest,
    ) -> Result<Listed<KeysPage>, RequestError> {
        let (layout, partitions) = (request.ring.read(), WriteQuorums::ALL_PARTITIONS);
        let quorums = WriteQuorums::of_bucket(layout, &self.cluster.store.settings(), &keys.bucket, partitions);
        let mapping = self.key_mapping(&request, &keys.bucket).await?;
        mapping.add_id(keys.after.iter_mut().chain([&mut keys.prefix]));
        let read = Box::pin(Arc::clone(&self).list_keys(request.clone(), keys));
        let mut listed = self.with_completeness(&request, &quorums, read).await?;
        mapping.remove_id(listed.body.keys.iter_mut().chain(&mut listed.body.next));
        mapping.confirm(&self, &request).await.map(|()| listed)
    }

    /// The buckets of one type.
    pub(crate) async fn bucket_listing(
        self: Arc<Self>,
        request: Request,
        bucket_type: BucketType,
    ) -> Result<Listed<Vec<BucketName>>, RequestError> {
        if bucket_type.properties().holds_items() {
            return self.table_buckets(&request).boxed().await.map(Listed::from);
        }
        let quorums = WriteQuorums::of_type(request.ring.read(), &self.cluster.store.settings(), bucket_type);
        let read = Box::pin(Arc::clone(&self).list_buckets(request.clone()));
        let mut listed = self.with_completeness(&request, &quorums, read).await?;
        listed.body.retain(|bucket| bucket.bucket_type() == bucket_type);
        Ok(listed)
    }

    /// The buckets that a link with these patterns replicates.
    pub(crate) async fn linked_bucket_listing(
        self: Arc<Self>,
        request: Request,
        patterns: &Patterns,
    ) -> Result<Listed<Vec<BucketName>>, RequestError> {
        let quorums =
            WriteQuorums::of_buckets(request.ring.read(), &self.cluster.store.settings(), |it| patterns.include(it));
        let read = Box::pin(Arc::clone(&self).list_buckets(request.clone()));
        let mut listed = self.with_completeness(&request, &quorums, read).await?;
        listed.body.retain(|bucket| patterns.include(bucket));
        Ok(listed)
    }

    /// A page of a scan.
    pub(crate) async fn scan_listing(
        self: Arc<Self>,
        request: Request,
        mut scan: ScanRequest,
    ) -> Result<ScanPage, RequestError> {
        let partitions = scan.from.partition..=scan.last.unwrap_or(*WriteQuorums::ALL_PARTITIONS.end());
        let quorums =
            WriteQuorums::of_bucket(request.ring.read(), &self.cluster.store.settings(), &scan.bucket, partitions);
        let mapping = self.key_mapping(&request, &scan.bucket).await?;
        mapping.add_id(scan.options.oversized_up_to.iter_mut().chain([&mut scan.prefix, &mut scan.from.key]));
        let read = Box::pin(Arc::clone(&self).scan(request.clone(), scan));
        let Listed { mut body, options } = self.with_completeness(&request, &quorums, read).await?;
        mapping.remove_id(body.entries.iter_mut().map(|entry| &mut entry.key));
        mapping.remove_id(body.next.as_mut().map(|next| &mut next.key));
        mapping.confirm(&self, &request).await?;
        Ok(ScanPage { options, ..body })
    }

    async fn with_completeness<T>(
        &self,
        request: &Request,
        quorums: &WriteQuorums<'_>,
        read: impl Future<Output = Result<T, RequestError>>,
    ) -> Result<Listed<T>, RequestError> {
        let (are_silent, body) = try_join(self.is_a_quorum_silent(request, quorums).map(Ok), read).await?;
        // The read leaves out the hints of members that have gone down after their ping.
        let may_be_incomplete = are_silent || quorums.may_hide_writes(&self.unread_nodes(request));
        Ok(Listed { body, options: ListingOptions { may_be_incomplete } })
    }

    async fn is_a_quorum_silent(&self, request: &Request, quorums: &WriteQuorums<'_>) -> bool {
        let (mut silent, mut pings) = (self.other_nodes(request), FuturesUnordered::new());
        // The read does not know the hints of a member that gossip considers down, even if that member answers.
        for node in &silent - &self.unread_nodes(request) {
            pings.push(self.ping(request, node));
        }
        while quorums.may_hide_writes(&silent) {
            let Some(answered) = pings.next().await else { return true };
            silent.retain(|node| Some(*node) != answered);
        }
        false
    }

    /// Returns the node if it answers.
    async fn ping(&self, request: &Request, node: NodeId) -> Option<NodeId> {
        let link = self.cluster.links.get(node, Class::Peer)?;
        let call = |client: Arc<PeerClient>, context| async move { client.clock(context, ().into()).await };
        link.call(request.trace, PING_TIMEOUT.min(request.time_left() / 2), call).await.ok().map(|_| node)
    }

    /// The nodes whose hints a read leaves out.
    pub(super) fn unread_nodes(&self, request: &Request) -> BTreeSet<NodeId> {
        let is_unread =
            |node: &NodeId| !self.cluster.is_available(*node) || request.ring.handing_off().contains_key(node);
        self.other_nodes(request).into_iter().filter(is_unread).collect()
    }

    /// Leaves out the members that are declared dead, because their writes never arrive.
    fn other_nodes(&self, Request { ring, .. }: &Request) -> BTreeSet<NodeId> {
        let nodes = ring.members().into_keys().chain(ring.handing_off().keys().copied());
        nodes.filter(|node| *node != self.cluster.id() && !ring.is_dead(*node)).collect()
    }
}
