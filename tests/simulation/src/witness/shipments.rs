//! Checks which objects a node sends to another region (R30, R33).
//!
//! The witness of the receiving region sees the calls, and the witness of the sending region knows the sender's disks.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use starling_core::clock::Clock;
use starling_core::codec;
use starling_core::name::ObjectKey;
use starling_core::object::{GcReason, Object};
use starling_core::options::NoOptions;
use starling_core::region::{Holding, RegionId};
use starling_core::tombstone_gc::GcFence;
use starling_core::wall::WallTime;
use starling_proto::control::ControlRequest;
use starling_proto::region::{Packed, RegionError, Shipment};
use tarpc::RequestName as _;

use super::{PendingCall, RegionClaim, Witness};
use crate::kernel::network::HostId;
use crate::kernel::time;
use crate::message_decoder::CallId;
use crate::server::REAP_AFTER;

/// Nothing is ever removed here, because a sender can act on an answer or a read after any delay.
#[derive(Default)]
pub struct Shipments {
    /// When this region first told a node of another region that it lacks a key. None once this region has reported a
    /// different version of the key.
    pub empty_since: BTreeMap<(HostId, ObjectKey), Option<WallTime>>,
    /// The nodes of this region that have received a write of the key that waits for other regions.
    pub awaited: BTreeSet<(HostId, ObjectKey)>,
    /// Covers all versions of a key that a node of this region has synced.
    pub synced: BTreeMap<(HostId, ObjectKey), Clock>,
}

impl Witness {
    pub(super) fn control_request(&mut self, from: HostId, call: CallId, request: &ControlRequest) {
        match request.name() {
            "ControlService.link_offer" => {
                let (_, versions, _): (RegionId, Packed, NoOptions) = request.body().expect("nodes send valid offers");
                self.pending_calls.insert(call, PendingCall::LinkOffer(unpack(&versions)));
            }
            "ControlService.link_ship" => {
                let (_, shipment, _): (RegionId, Shipment, NoOptions) =
                    request.body().expect("nodes send valid shipments");
                for (key, _, object) in unpack::<(ObjectKey, GcFence, Object)>(&shipment.objects) {
                    self.claim(RegionClaim::Shipped { from, key, object });
                }
            }
            _ => {}
        }
    }

    pub(super) fn control_response(&mut self, to: HostId, call: CallId, reply: &[u8]) {
        let Some(PendingCall::LinkOffer(versions)) = self.pending_calls.remove(&call) else { return };
        let (holdings, _): (Result<Vec<Holding>, RegionError>, NoOptions) =
            codec::decode(reply, reply.len(), "a reply").expect("nodes send valid replies");
        for ((key, _), holding) in versions.into_iter().zip(holdings.unwrap_or_default()) {
            match holding {
                Holding::Covers => {}
                Holding::Nothing => {
                    self.shipments.empty_since.entry((to, key)).or_insert(Some(time::wall()));
                }
                Holding::Other => {
                    self.shipments.empty_since.insert((to, key), None);
                }
            }
        }
    }

    /// Why a node of this region must not have shipped the object.
    pub(super) fn wrong_shipment(
        &self,
        sender: HostId,
        key: &ObjectKey,
        object: &Object,
        empty_since: Option<WallTime>,
    ) -> Option<&'static str> {
        if !self.may_be_from_primary(key, object.clock()) {
            return Some("no primary of its region has held this version");
        }
        let was_due = empty_since.is_some_and(|answered| self.is_due_by_all_clocks(object, answered));
        (was_due && !self.may_ship_without_offer(sender, key, object.clock()))
            .then_some("it was already due for GC when this region answered that it holds nothing")
    }

    /// A node that has lost a disk may have been a primary under another id.
    fn may_be_from_primary(&self, key: &ObjectKey, clock: &Clock) -> bool {
        self.identities.iter().enumerate().any(|(index, identity)| {
            let synced = self.shipments.synced.get(&(HostId(index), key.clone()));
            synced.is_some_and(|synced| synced.covers_all(clock))
                && (self.disks[index].has_lost_a_disk() || self.ring_log.has_been_primary(identity.node, key))
        })
    }

    fn is_due_by_all_clocks(&self, object: &Object, now: WallTime) -> bool {
        let dead_since = object.gc_reason().map(|reason| match reason {
            GcReason::Deleted { since } => since.wall(),
            GcReason::Expires { at } => at,
        });
        dead_since.is_some_and(|since| since.after(REAP_AFTER + self.clock_errors.behind) < now)
    }

    /// No answer to an offer stops a write that the sender has coordinated, or that a client waits for.
    fn may_ship_without_offer(&self, sender: HostId, key: &ObjectKey, clock: &Clock) -> bool {
        let disk = self.disk(sender);
        disk.has_lost_a_disk()
            || clock.entries().any(|(history, _)| history.directory == disk.directory)
            || self.shipments.awaited.contains(&(sender, key.clone()))
    }
}

fn unpack<T: DeserializeOwned>(packed: &Packed) -> Vec<T> {
    let encoded = zstd::bulk::decompress(&packed.compressed, packed.bytes).expect("nodes compress their lists");
    codec::decode(&encoded, encoded.len(), "a list").expect("nodes send valid lists")
}
