//! Waits until the writes so far have crossed the links. Each member notes the end of its change log, and waits until it has
//! shipped that far. So the wait also ends while clients keep writing.
//!
//! Each step returns what is left to do, for people, or none if the writes have arrived.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use starling_core::fault::{self, Fault};
use starling_core::feed::LogPosition;
use starling_core::ids::NodeId;
use starling_core::name::BucketName;
use starling_core::region::{Mismatch, RegionId};
use starling_core::ring::{Epoch, Ring};
use starling_proto::call_within;
use starling_proto::control::call;
use starling_proto::region::Directions;

use super::Regions;
use super::sender::Sender;
use crate::support::region::{Purpose, Remote};

const MAX_WAIT: Duration = Duration::from_secs(10);
/// Shorter than the timeout of a call between regions.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(12);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The least pause between the drains that updates of typed keys ask for.
const ARRIVAL_INTERVAL: Duration = Duration::from_secs(5);
const LINKS_CHANGED: &str = "the links have just changed";

impl Regions {
    pub(crate) async fn drain_links(self: &Arc<Self>, bucket: &BucketName, directions: Directions) -> Option<String> {
        if let Err(not) = self.cluster.serving_ring() {
            return Some(not.reason);
        }
        let linked = self.current_senders().filter(|(ring, _)| ring.mesh().buckets.include(bucket));
        let (ring, senders) = linked?;
        let mut links = Vec::new();
        for sender in &senders {
            links.push(self.drain_link(&ring, &sender.remote, directions));
        }
        let left = join_all(links).await.into_iter().flatten().next();
        left.or(self.cluster.store.filler_of(bucket).map(|region| format!("{region} is still filling the bucket")))
    }

    /// Finds out up to which time the writes of another region have arrived, whenever an update needs to know that (R37).
    pub(super) async fn note_arrivals(self: &Arc<Self>, remote: &Remote) {
        loop {
            remote.wants_drain.notified().await;
            let began = self.cluster.expiry_time().now;
            if let Ok(ring) = self.cluster.serving_ring()
                && self.drain_link(&ring, remote, Directions::Incoming).await.is_none()
            {
                remote.arrived_by.store(began.0, Ordering::Relaxed);
            }
            tokio::time::sleep(ARRIVAL_INTERVAL).await;
        }
    }

    /// Waits for all members of this region.
    pub(crate) async fn drain_to(self: &Arc<Self>, to: RegionId) -> Option<String> {
        let ring = match self.cluster.serving_ring() {
            Ok(ring) => ring,
            Err(not) => return Some(not.reason),
        };
        if let Some(name) = ring.handing_off().values().next() {
            return Some(format!("{name} has left, and may still hold writes"));
        }
        let mut members = Vec::new();
        for (node, member) in ring.members() {
            let (name, answer) = (member.name.clone(), self.ask_to_drain(node, to, ring.epoch()));
            members.extend((!ring.is_dead(node)).then_some(async move {
                match tokio::time::timeout(MEMBER_TIMEOUT, answer).await {
                    Ok(Some(left)) => left.map(|left| format!("on {name}, {left}")),
                    Ok(None) | Err(_) => Some(format!("{name} does not answer")),
                }
            }));
        }
        join_all(members).await.into_iter().flatten().next()
    }

    /// Waits for this node. In another epoch than the caller's, the members or the linked buckets may differ.
    pub(crate) async fn drain_member(self: &Arc<Self>, to: RegionId, epoch: Epoch) -> Option<String> {
        let deadline = Instant::now() + MAX_WAIT;
        let end = match self.cluster.store.log_end().await {
            Ok(end) => end,
            Err(error) => return Some(error.to_string()),
        };
        loop {
            let Some((ring, senders)) = self.current_senders().filter(|(ring, _)| ring.epoch() == epoch) else {
                return Some("the ring has just changed".to_owned());
            };
            let sender = senders.into_iter().find(|sender| sender.remote.id == to);
            let left = sender.map_or(Some(LINKS_CHANGED.to_owned()), |sender| sender.left_before(&ring, end));
            if left.is_none() || Instant::now() >= deadline {
                return left;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn drain_link(self: &Arc<Self>, ring: &Ring, remote: &Remote, directions: Directions) -> Option<String> {
        let name = &remote.name;
        let session = match remote.session(Purpose::Awaited) {
            // A region that only the other region has linked may have writes too, and cannot be asked.
            Ok(session) if !session.terms.profile.regions.is_subset(&ring.regions()) => {
                return Some(format!("{name} has linked a further region: link or unlink that region everywhere"));
            }
            Ok(session) if session.terms.profile.buckets == ring.mesh().buckets => session,
            Ok(_) => return Some(format!("{name}: {}", Mismatch::Buckets)),
            Err(failure) => return Some(format!("{name}: {failure}")),
        };
        let incoming = async {
            remote
                .ask(&session, call::link_drain(session.own))
                .await
                .unwrap_or_else(|failure| Some(failure.to_string()))
        };
        let outgoing = async {
            match directions {
                Directions::Incoming => None,
                Directions::Both => self.drain_to(remote.id).await,
            }
        };
        let (incoming, outgoing) = futures::join!(incoming, outgoing);
        incoming.map(|left| format!("from {name}: {left}")).or(outgoing.map(|left| format!("to {name}: {left}")))
    }

    /// None if the member does not answer.
    async fn ask_to_drain(self: &Arc<Self>, node: NodeId, to: RegionId, epoch: Epoch) -> Option<Option<String>> {
        if node == self.cluster.id() {
            return Some(self.drain_member(to, epoch).await);
        }
        self.cluster
            .control_of(node)
            .await?
            .0
            .ask(call_within(MEMBER_TIMEOUT), &call::drain_member(to, epoch))
            .await
            .ok()
    }
}

impl Sender {
    fn left_before(&self, ring: &Ring, end: LogPosition) -> Option<String> {
        // Read the position before the status, because a lane sets keys aside before it passes them. The offers never pass
        // the sends.
        let is_shipped = self.progress().offers.done >= end || fault::is_on(Fault::DrainBeforeShipped);
        let Some(link) = ring.mesh().links.get(&self.remote.name) else { return Some(LINKS_CHANGED.to_owned()) };
        let status = self.status(ring, link);
        let set_aside = status.set_aside_because.map(|(_, reason)| format!("keys are set aside, because {reason}"));
        let uncompared = (status.uncompared > 0).then(|| "partitions are not compared yet".to_owned());
        let unshipped = (!is_shipped).then(|| "writes are not shipped yet".to_owned());
        status.problem.or(set_aside).or(unshipped).or(uncompared)
    }
}
