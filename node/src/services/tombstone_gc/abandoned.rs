//! Releases promises to rounds whose end will never arrive. That happens if this node or the round's leader runs on an
//! undetected old copy of its directory.

use std::sync::Arc;

use futures::future::join_all;
use starling_core::report::Failure;
use starling_core::tombstone_gc::{GcPromise, RoundId};
use starling_proto::hello::Class;
use starling_proto::peer::PeerClient;
use starling_proto::trace::Trace;

use super::{CALL_TIMEOUT, TombstoneGc};
use crate::cluster::link::peer_failure;
use crate::local_store::store_failure;

impl TombstoneGc {
    /// Most rounds end quickly, so this asks only about promises that have lasted for a whole interval. While a member
    /// is down, the rounds of all leaders last. So a large cluster repeats a question less often.
    pub async fn release_abandoned(self: Arc<Self>) {
        let mut asked: Vec<RoundId> = Vec::new();
        for pass in 0..u64::MAX {
            if pass.is_multiple_of(u64::from(self.cluster.size_factor())) {
                asked.clear();
            }
            let mut promises = self.cluster.store.gc_promises();
            promises.retain(|promise| !asked.contains(&promise.round.id));
            asked.extend(promises.iter().map(|promise| promise.round.id));
            tokio::time::sleep(self.interval()).await;
            let check = async |promise: &Arc<GcPromise>| {
                if let Err(failure) = self.release_if_abandoned(promise).await {
                    let partition = promise.round.id.partition;
                    tracing::debug!(%failure, %partition, "cannot check an old promise to a GC round yet");
                }
            };
            join_all(promises.iter().map(check)).await;
        }
    }

    async fn release_if_abandoned(&self, promise: &GcPromise) -> Result<(), Failure> {
        let (id, Ok(ring)) = (promise.round.id, self.cluster.serving_ring()) else { return Ok(()) };
        let leader = ring.gc_leader(id.partition);
        if id.epoch != ring.epoch() || leader == self.cluster.id() || !self.is_promised(id) {
            return Ok(());
        }
        let link = self.cluster.links.get(leader, Class::Bulk).ok_or(Failure::Unreachable)?;
        let call = |client: Arc<PeerClient>, context| async move { client.abandon_round(context, id.into()).await };
        let is_abandoned = link.call(Trace::random(), CALL_TIMEOUT, call).await?.map_err(peer_failure)?;
        // The round may have ended normally during the call.
        if is_abandoned && self.is_promised(id) {
            self.release_missed(&ring, promise).await.map_err(store_failure)?;
        }
        Ok(())
    }

    fn is_promised(&self, id: RoundId) -> bool {
        self.cluster.store.gc_promises().iter().any(|promise| promise.round.id == id)
    }
}
