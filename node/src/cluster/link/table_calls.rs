//! The calls that spread the entries of tables.

use std::sync::Arc;
use std::time::Duration;

use starling_core::name::BucketName;
use starling_core::report::Failure;
use starling_core::ring::Epoch;
use starling_core::table_fence::TableCopy;
use starling_proto::calls::not_understood;
use starling_proto::index::ReadCatalog;
use starling_proto::peer::PeerClient;
use starling_proto::table::{LearnTable, LearnedTable};
use starling_proto::trace::Trace;

use super::{Link, peer_failure};

impl Link {
    /// A peer of 0.1.4 lacks this call, and has no copies.
    pub async fn read_tables(
        &self,
        read: ReadCatalog,
        timeout: Duration,
    ) -> Result<Vec<(BucketName, TableCopy)>, Failure> {
        let call = |client: Arc<PeerClient>, context| async move {
            match client.read_tables(context, read.into()).await {
                Err(error) if not_understood(&error).is_some() => Ok(Ok(Vec::new()).into()),
                reply => reply,
            }
        };
        self.call(Trace::random(), timeout, call).await?.map_err(peer_failure)
    }

    pub async fn learn_table(
        &self,
        learn: LearnTable,
        trace: Trace,
        timeout: Duration,
    ) -> Result<LearnedTable, Failure> {
        let call = |client: Arc<PeerClient>, context| async move { client.learn_table(context, learn.into()).await };
        self.call(trace, timeout, call).await?.map_err(peer_failure)
    }

    pub async fn has_no_item_commits(&self, epoch: Epoch, timeout: Duration) -> Result<bool, Failure> {
        let call =
            |client: Arc<PeerClient>, context| async move { client.has_no_item_commits(context, epoch.into()).await };
        self.call(Trace::random(), timeout, call).await?.map_err(peer_failure)
    }
}
