//! The calls to an acceptor of strict keys.

use std::sync::Arc;
use std::time::Duration;

use starling_core::cut::{Cut, CutId};
use starling_core::report::Failure;
use starling_core::ring::Epoch;
use starling_core::strict::{Declined, Held, Recollection};
use starling_proto::cut::CutStatus;
use starling_proto::data::WithOptions;
use starling_proto::peer::PeerClient;
use starling_proto::strict::{Recall, StrictAccept, StrictRead, StrictReadOptions};
use starling_proto::trace::Trace;

use super::{Link, peer_failure};

impl Link {
    pub(crate) async fn strict_read(
        &self,
        read: WithOptions<StrictRead, StrictReadOptions>,
        trace: Trace,
        timeout: Duration,
    ) -> Result<Held, Declined> {
        let call = |client: Arc<PeerClient>, context| async move { client.strict_read(context, read).await };
        self.timed(&self.reads, trace, timeout, call).await?.map_err(peer_failure)?
    }

    pub(crate) async fn recall(
        &self,
        recall: Recall,
        trace: Trace,
        timeout: Duration,
    ) -> Result<Vec<Recollection>, Failure> {
        let call = |client: Arc<PeerClient>, context| async move { client.recall(context, recall.into()).await };
        self.call(trace, timeout, call).await?.map_err(peer_failure)
    }

    /// Returns the acceptor's open cut.
    pub(crate) async fn strict_accept(
        &self,
        accept: StrictAccept,
        trace: Trace,
        timeout: Duration,
    ) -> Result<Option<CutId>, Declined> {
        let call = |client: Arc<PeerClient>, context| async move {
            let reply = client.strict_accept(context, accept.into()).await?;
            Ok(reply.body.map(|accepted| accepted.map(|()| reply.options.cut)).into())
        };
        self.timed(&self.writes, trace, timeout, call).await?.map_err(peer_failure)?
    }

    /// With a `cut`, the peer first stores that cut, and does its part of the barrier.
    pub(crate) async fn cut_status(
        &self,
        epoch: Epoch,
        cut: Option<Cut>,
        trace: Trace,
        timeout: Duration,
    ) -> Result<CutStatus, Failure> {
        let call = |client: Arc<PeerClient>, context| async move {
            match cut {
                Some(cut) => client.learn_cut(context, (epoch, cut).into()).await,
                None => client.cut_status(context, epoch.into()).await,
            }
        };
        self.call(trace, timeout, call).await?.map_err(peer_failure)
    }
}
