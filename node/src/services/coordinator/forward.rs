//! Forwards one write to a primary, and stops waiting early if that primary is [silent](starling_core::silence).

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join;
use starling_core::distance::patience_for_live_node;
use starling_core::ids::NodeId;
use starling_core::report::{Failure, Refusal};
use starling_core::silence::time_to_replicate;
use starling_core::write_routing::Event;
use starling_proto::data::{PutRequest, RequestError};
use starling_proto::hello::Class;
use starling_proto::peer::PeerClient;
use starling_proto::silence::confirmed;
use tokio::time::sleep;

use crate::services::coordinator::route::{Attempt, Forwarded, attempt_of_primary};
use crate::services::coordinator::{Coordinator, Request};

/// A distant primary needs up to this many round trips for a write that reads first.
const TRIPS_OF_WRITE: u32 = 8;

impl Coordinator {
    /// `next` is the primary that would get the write after `to`.
    pub(super) async fn forward(
        &self,
        to: NodeId,
        patience: Duration,
        next: Option<NodeId>,
        request: &Request,
        put: &PutRequest,
    ) -> Attempt {
        // The answer could not arrive in time, so the client would be left with an unknown outcome.
        if needs_first_primary(put) && request.time_left() < self.usual_trip_to(to) {
            return (Event::NothingDone, Err(RequestError::Refused(Refusal::DeadlinePassed)));
        }
        // The value stays in this node's memory until the answer.
        let _admitted = match self.admission.admit(put.value.size()) {
            Ok(admitted) => admitted,
            Err(overloaded) => return (Event::NothingDone, Err(overloaded)),
        };
        let call = |client: Arc<PeerClient>, context| async move { client.forward(context, put.clone().into()).await };
        let longest = self.longest_wait_for(to, patience, request, put);
        let answer = self.call_primary(to, longest, request, Forwarded::One, call);
        if longest > patience
            && let Some(link) = self.cluster.links.get(to, Class::Peer)
        {
            let answer = tokio::select! {
                biased;
                answer = answer => answer,
                _ = Box::pin(join(sleep(patience), link.until_silent(link.slow_after()))) => Err(Failure::NoAnswer),
            };
            return attempt_of_primary(to, answer);
        }
        let Some(link) = self.cluster.links.get(to, Class::Peer).filter(|link| put.is_movable() && link.is_connected())
        else {
            return attempt_of_primary(to, answer.await);
        };
        let (sent, limit) = (Instant::now(), self.silence_limit(&link.writes) + time_to_replicate(put.value.size()));
        link.writes.silence().note_call(sent);
        let may_move = |now| {
            let next = self.cluster.links.get(next?, Class::Peer)?;
            let is_responsive = next.writes.silence().is_responsive(limit, now);
            (is_responsive && link.has_fallen_silent(&link.writes, limit, now)).then_some(())
        };
        let answer = tokio::select! {
            biased;
            answer = answer => answer,
            () = confirmed(limit, may_move) => Err(Failure::NoAnswer),
        };
        match answer {
            Ok(_) => link.writes.silence().note_answer(sent, Instant::now()),
            Err(Failure::NoAnswer) => self.count_move(),
            Err(_) => {}
        }
        attempt_of_primary(to, answer)
    }

    /// Close to the deadline, a conditional write or an update outwaits its `patience` for a distant primary that answers
    /// pings. A second coordinator could only report an unknown outcome, or let a concurrent write through.
    fn longest_wait_for(&self, primary: NodeId, patience: Duration, request: &Request, put: &PutRequest) -> Duration {
        if !needs_first_primary(put) {
            return patience;
        }
        let trip = self.cluster.distance_to(primary);
        patience.max(patience_for_live_node(patience.max(TRIPS_OF_WRITE * trip), trip, request.time_left()))
    }

    /// Whether a movable write should try this primary last. A trial write would delay its client, so a silent primary
    /// gets none until it answers something else, such as a ping.
    pub(super) fn passes_over(&self, primary: NodeId) -> bool {
        let Some(link) = self.cluster.links.get(primary, Class::Peer) else { return false };
        let (writes, now) = (link.writes.silence(), Instant::now());
        writes.is_passed_over(now) || (writes.is_silent(now) && link.is_unanswered_for(writes.limit()))
    }
}

fn needs_first_primary(put: &PutRequest) -> bool {
    put.condition.is_some() || put.options.update.is_some()
}
