//! Asks the acceptors of a busy item whether they [remember](starling_core::strict::RequestMemory) some requests (R61).

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::strict::{Recollection, retry_window};
use starling_proto::hello::{Class, Features};
use starling_proto::strict::Recall;

use super::route::MIN_PATIENCE;
use crate::services::coordinator::{Coordinator, Request};

impl Coordinator {
    /// What the acceptors together know of each request. Ends early once a majority has seen none of the requests.
    pub(super) async fn recall(
        &self,
        request: &Request,
        key: &ObjectKey,
        hashes: Vec<u64>,
    ) -> Vec<(u64, Recollection)> {
        let primaries = request.ring.primaries(key);
        let recall = &Recall { epoch: request.ring.epoch(), key: key.clone(), hashes };
        let ask = |acceptor| self.recall_at(acceptor, request, recall).map(move |answers| (acceptor, answers));
        let mut calls: FuturesUnordered<_> = primaries.all().into_iter().map(ask).collect();
        let mut replies: Vec<(NodeId, Vec<Recollection>)> = Vec::new();
        let mut known = Vec::new();
        while let Some(reply) = calls.next().await {
            replies.push(reply);
            let combine = |(position, hash): (usize, &u64)| {
                let answers =
                    replies.iter().filter_map(|(acceptor, answers)| Some((*acceptor, *answers.get(position)?)));
                (*hash, Recollection::of_all(&primaries, answers))
            };
            known = recall.hashes.iter().enumerate().map(combine).collect();
            if known.iter().all(|(_, answer)| *answer == Recollection::NeverSeen) {
                break;
            }
        }
        known
    }

    /// This node's answers. Empty while a member lacks `REQUEST_MEMORY`, because that member may drop receipts that no
    /// majority remembers.
    pub(crate) fn own_recollections(&self, Recall { key, hashes, .. }: &Recall) -> Vec<Recollection> {
        if !self.cluster.all_members_have(Features::REQUEST_MEMORY) {
            return Vec::new();
        }
        self.cluster.store.recall_requests(key, hashes, retry_window(self.cluster.config.reap_after))
    }

    /// Empty if the acceptor does not answer. The key's other commands wait during this call, so an unresponsive
    /// acceptor gets a short timeout.
    async fn recall_at(&self, acceptor: NodeId, request: &Request, recall: &Recall) -> Vec<Recollection> {
        if acceptor == self.cluster.id() {
            return self.own_recollections(recall);
        }
        let Some(link) = self.cluster.links.get(acceptor, Class::Peer) else { return Vec::new() };
        let patience = if self.is_responsive(acceptor) { self.cluster.config.replica_timeout } else { MIN_PATIENCE };
        link.recall(recall.clone(), request.trace, patience.min(request.time_left() / 2)).await.unwrap_or_default()
    }
}
