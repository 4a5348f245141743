//! Checks which objects a node sends to another region (R30).
//!
//! The witness of the receiving region sees the calls, and the witness of the sending region knows the sender's disks.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use starling_core::clock::Clock;
use starling_core::codec;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::options::NoOptions;
use starling_core::region::RegionId;
use starling_core::tombstone_gc::GcFence;
use starling_proto::control::ControlRequest;
use starling_proto::region::{Packed, Shipment};
use tarpc::RequestName as _;

use super::{RegionClaim, Witness};
use crate::kernel::network::HostId;

/// Nothing is ever removed here, because a sender can act on a read after any delay.
#[derive(Default)]
pub struct Shipments {
    /// Covers all versions of a key that a node of this region has synced.
    pub synced: BTreeMap<(HostId, ObjectKey), Clock>,
}

impl Witness {
    pub(super) fn control_request(&mut self, from: HostId, request: &ControlRequest) {
        if request.name() == "ControlService.link_ship" {
            let (_, shipment, _): (RegionId, Shipment, NoOptions) = request.body().expect("nodes send valid shipments");
            for (key, _, object) in unpack::<(ObjectKey, GcFence, Object)>(&shipment.objects) {
                self.claim(RegionClaim::Shipped { from, key, object });
            }
        }
    }

    /// A node that has lost a disk may have been a primary under another id.
    pub(super) fn may_be_from_primary(&self, key: &ObjectKey, clock: &Clock) -> bool {
        self.identities.iter().enumerate().any(|(index, identity)| {
            let synced = self.shipments.synced.get(&(HostId(index), key.clone()));
            synced.is_some_and(|synced| synced.covers_all(clock))
                && (self.disks[index].has_lost_a_disk() || self.ring_log.has_been_primary(identity.node, key))
        })
    }
}

fn unpack<T: DeserializeOwned>(packed: &Packed) -> Vec<T> {
    let encoded = zstd::bulk::decompress(&packed.compressed, packed.bytes).expect("nodes compress their lists");
    codec::decode(&encoded, encoded.len(), "a list").expect("nodes send valid lists")
}
