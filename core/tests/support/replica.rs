//! Requests to one node's copy of a key, applied as the node's store does it.

use std::collections::{BTreeMap, BTreeSet};

use starling_core::dot_generator::DotGenerator;
use starling_core::ids::NodeId;
use starling_core::object::Object;
use starling_core::replica::{BatchContext, DiskRoom, HintQuota, Ownership, Record, Replica};
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_core::tombstone_gc::GcFences;
use starling_core::tree::ReplicationClass;

/// Applies one request to a node's record of the key. An empty record means that the node does not hold the key. Then
/// `guard` is the tombstone that the node has agreed to delete, if there is one.
pub fn apply<T>(
    record: &mut Record,
    owners: Ownership,
    guard: Option<&Object>,
    mut batch: BatchContext,
    request: impl FnOnce(&mut Replica, &mut BatchContext) -> T,
) -> T {
    let mut replica = if *record == Record::default() {
        Replica::missing(owners, guard)
    } else {
        Replica::stored(owners, record.clone())
    };
    let reply = request(&mut replica, &mut batch);
    if let Some(finished) = replica.finish() {
        *record = finished.record.unwrap_or_default();
    }
    reply
}

/// The batch of a member with a free disk and no limit on hints.
pub fn batch(minter: DotGenerator, fences: &GcFences) -> BatchContext<'_> {
    let hints = HintQuota { held: BTreeMap::new(), limit: u64::MAX };
    BatchContext { minter, is_member: true, room: DiskRoom::Enough, rewrite_budget: u64::MAX, hints, fences }
}

/// Who owns the key while a single layout is in effect.
pub fn owners(node: NodeId, primaries: BTreeSet<NodeId>, epoch: Epoch, partition: Partition) -> Ownership {
    let is_primary = primaries.contains(&node);
    let confirmers = if is_primary { BTreeSet::new() } else { primaries.clone() };
    Ownership { epoch, partition, class: ReplicationClass::ALL, is_primary, confirmers, is_definition: false }
}
