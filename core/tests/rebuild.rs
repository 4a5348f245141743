//! A member that has lost its disk compares each partition with the other primaries.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::BTreeSet;

use starling_core::ids::NodeId;
use starling_core::rebuild::Rebuild;
use starling_core::ring::{LogDecree, Ring};
use starling_core::token::Partition;

use crate::support::rings::{ring_of, successor};

const WIPED: NodeId = NodeId(1);

fn primaries(ring: &Ring, partition: Partition) -> BTreeSet<NodeId> {
    ring.read().primaries(partition, ring.read().replicas()).collect()
}

#[test]
fn a_partition_is_rebuilding_until_it_was_compared_with_every_other_primary() {
    let ring = ring_of(1..=4);
    let mut rebuild = Rebuild::begin(&ring, WIPED);
    for partition in ring.read().partitions().all() {
        assert_eq!(rebuild.is_rebuilding(partition), primaries(&ring, partition).contains(&WIPED));
    }
    let (partition, others) = rebuild.left(&ring, WIPED).pop_first().unwrap();
    assert_eq!(others.len(), 2);
    for other in others {
        assert_eq!(rebuild.take_complete(&ring, WIPED), []);
        rebuild.note(partition, other);
    }
    assert_eq!(rebuild.take_complete(&ring, WIPED), [partition]);
    assert!(!rebuild.is_rebuilding(partition));
}

#[test]
fn a_rebuild_does_not_wait_for_a_member_that_is_declared_dead() {
    let ring = ring_of(1..=4);
    let mut rebuild = Rebuild::begin(&ring, WIPED);
    let layout = successor(&ring, 1..=3);
    let dead = BTreeSet::from([NodeId(4)]);
    let ring = ring.after(&ring.entry(LogDecree::Begin { layout, dead: dead.clone() })).unwrap();
    let left = rebuild.left(&ring, WIPED);
    assert!(left.values().all(|others| others.is_disjoint(&dead)));
    for (partition, others) in left {
        others.into_iter().for_each(|other| rebuild.note(partition, other));
    }
    rebuild.take_complete(&ring, WIPED);
    assert_eq!(rebuild, Rebuild::default());
}

#[test]
fn a_rebuild_ends_for_partitions_that_have_moved_away() {
    let ring = ring_of(1..=3);
    let mut rebuild = Rebuild::begin(&ring, WIPED);
    let layout = successor(&ring, 2..=4);
    let version = layout.version();
    let ring = ring.after(&ring.entry(LogDecree::Begin { layout, dead: BTreeSet::new() })).unwrap();
    assert_eq!(rebuild.take_complete(&ring, WIPED), [], "reads still use the old layout");
    let ring = ring.after(&ring.entry(LogDecree::Switch(version))).unwrap();
    assert_eq!(rebuild.take_complete(&ring, WIPED).len(), 8);
}
