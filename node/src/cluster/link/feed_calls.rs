//! The calls about a peer's change log.

use std::sync::Arc;
use std::time::Duration;

use starling_core::report::Failure;
use starling_proto::feed::{LogEnd, LogEndReply, ReadLog};
use starling_proto::peer::PeerClient;
use starling_proto::trace::Trace;

use super::{Link, peer_failure};

impl Link {
    pub async fn log_end(&self, ask: LogEnd, trace: Trace, timeout: Duration) -> Result<LogEndReply, Failure> {
        let call = |client: Arc<PeerClient>, context| async move { client.log_end(context, ask.into()).await };
        self.call(trace, timeout, call).await?.map_err(peer_failure)
    }

    /// Returns true as soon as the peer's log has something to read. Silence is normal here, so the call does not count in
    /// the statistics of the link or in its circuit breaker.
    pub async fn await_log(&self, read: ReadLog, trace: Trace, wait: Duration) -> bool {
        let Some(client) = self.client.load_full() else { return false };
        client.await_log(trace.call_within(wait), read.into()).await.is_ok_and(|reply| reply.body.is_ok())
    }
}
