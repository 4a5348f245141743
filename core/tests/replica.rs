//! What a node accepts as its copy of a key, and when it may give a copy up.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::BTreeMap;

use starling_core::dot_generator::{DotGenerator, TrustedCounters};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::replica::{BatchContext, DiskRoom, GcStep, HintQuota, Ownership, Rejected, Replica};
use starling_core::report::{Refusal, Role};
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_core::tombstone_gc::{ExpiryCutoff, GcFence, GcFences, RoundId};

use crate::support::UNLIMITED;
use crate::support::replica::{batch, owners};
use crate::support::versions::{deletion, version};

const THIS_NODE: NodeId = NodeId(9);
const MINTER: DotGenerator = DotGenerator { directory: DirectoryId(109), run: 1, trusted: TrustedCounters::OfThisRun };

fn owned_by(primaries: [u64; 3], epoch: u64) -> Ownership {
    owners(THIS_NODE, primaries.map(NodeId).into(), Epoch(epoch), Partition(0))
}

/// A batch of a node that may hold one hint for each primary.
fn batch_with_small_quota(fences: &GcFences) -> BatchContext<'_> {
    BatchContext { hints: HintQuota { held: BTreeMap::new(), limit: 1 }, ..batch(MINTER, fences) }
}

/// Stores a new key on this node, which acts as the fallback for the primary with the smallest id.
fn stand_in(batch: &mut BatchContext, owners: Ownership) -> Result<Replica, Rejected> {
    let role = Role::Fallback { stands_in_for: *owners.confirmers.first().unwrap() };
    let mut replica = Replica::missing(owners, None);
    replica.merge(batch, GcFence(0), &version(1), role)?;
    Ok(replica)
}

#[test]
fn a_delivered_hint_makes_room_for_the_next_one() {
    let fences = GcFences::default();
    let mut batch = batch_with_small_quota(&fences);
    let mut first = stand_in(&mut batch, owned_by([1, 2, 3], 1)).unwrap();
    let another = |batch: &mut BatchContext| stand_in(batch, owned_by([1, 4, 5], 1)).map(drop);
    let full = Err(Rejected::Refused(Refusal::HintsFull));
    assert_eq!(another(&mut batch), full);
    first.confirm(&mut batch, NodeId(1), version(1).clock());
    assert_eq!(another(&mut batch), Ok(()));
    assert_eq!(another(&mut batch), full);
}

#[test]
fn hints_that_a_ring_change_has_moved_to_another_primary_do_not_count() {
    let fences = GcFences::default();
    let mut batch = batch_with_small_quota(&fences);
    let held = stand_in(&mut batch, owned_by([1, 2, 3], 1)).unwrap().finish().unwrap().record.unwrap();
    let mut moved = Replica::stored(owned_by([2, 3, 4], 2), held);
    assert!(moved.retarget_hints(&mut batch));
    for primaries in [[1, 5, 6], [4, 7, 8]] {
        assert_eq!(stand_in(&mut batch, owned_by(primaries, 2)).map(drop), Ok(()), "for n{}", primaries[0]);
    }
}

#[test]
fn a_new_primary_with_a_full_disk_copies_nothing() {
    let fences = GcFences::default();
    let mut batch = BatchContext { room: DiskRoom::ForDeletes, ..batch(MINTER, &fences) };
    let mut replica = Replica::missing(owned_by([7, 8, 9], 1), None);
    assert_eq!(replica.copy(&mut batch, &version(1)), Err(Rejected::Refused(Refusal::DiskFull)));
}

/// The tombstone was written while the ring changed, and n4 was to confirm it.
#[test]
fn a_tombstone_is_not_marked_for_deletion_while_it_is_a_hint() {
    let fences = GcFences::default();
    let mut batch = batch(MINTER, &fences);
    let during_the_change = Ownership { confirmers: [NodeId(4)].into(), ..owned_by([7, 8, 9], 1) };
    let mut replica = Replica::missing(during_the_change, None);
    let tombstone = replica.coordinate(&mut batch, deletion(), &UNLIMITED).unwrap().object;
    let record = replica.finish().unwrap().record.unwrap();

    let mut replica = Replica::stored(owned_by([7, 8, 9], 2), record);
    let id = RoundId { epoch: Epoch(2), partition: Partition(0), number: 1 };
    let mark = GcStep::Mark { id, tombstone, expired: ExpiryCutoff::Unknown };
    assert!(!replica.collect(&batch, &mark));
    assert!(!replica.retarget_hints(&mut batch), "after the change nobody has to confirm it");
    assert!(replica.collect(&batch, &mark));
}
