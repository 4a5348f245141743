//! The calls of secondary indexes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use starling_core::index::{BucketIndexes, IndexId};
use starling_core::name::BucketName;
use starling_core::report::Failure;
use starling_proto::calls::not_understood;
use starling_proto::index::{BuildProgress, MarkedEntries, ReadCatalog, ReadIndex, ReadRetained, RetainedPage};
use starling_proto::peer::PeerClient;
use starling_proto::trace::Trace;

use super::{Link, peer_failure};

impl Link {
    pub async fn read_index(&self, read: ReadIndex, trace: Trace, timeout: Duration) -> Result<MarkedEntries, Failure> {
        let call = |client: Arc<PeerClient>, context| async move {
            let reply = client.read_index(context, read.into()).await?;
            Ok(reply.body.map(|body| MarkedEntries { body, options: reply.options }).into())
        };
        self.timed(&self.ranges, trace, timeout, call).await?.map_err(peer_failure)
    }

    /// A peer of 0.1.4 lacks this call, and counts as having built no index. An error would block ring changes and rebuilds.
    pub async fn read_retained(&self, read: ReadRetained, timeout: Duration) -> Result<RetainedPage, Failure> {
        let call = |client: Arc<PeerClient>, context| async move {
            match client.read_retained(context, read.into()).await {
                Err(error) if not_understood(&error).is_some() => Ok(Ok(RetainedPage::default()).into()),
                reply => reply,
            }
        };
        self.call(Trace::random(), timeout, call).await?.map_err(peer_failure)
    }

    pub async fn learn_indexes(
        &self,
        chosen: (BucketName, BucketIndexes),
        trace: Trace,
        timeout: Duration,
    ) -> Result<BTreeMap<IndexId, BuildProgress>, Failure> {
        let call = |client: Arc<PeerClient>, context| async move { client.learn_indexes(context, chosen.into()).await };
        self.call(trace, timeout, call).await?.map_err(peer_failure)
    }

    pub async fn read_catalog(
        &self,
        read: ReadCatalog,
        timeout: Duration,
    ) -> Result<Vec<(BucketName, BucketIndexes)>, Failure> {
        let call = |client: Arc<PeerClient>, context| async move { client.read_catalog(context, read.into()).await };
        self.call(Trace::random(), timeout, call).await?.map_err(peer_failure)
    }
}
