//! Copies of all data directories begin a cluster of their own.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::{BTreeMap, BTreeSet};

use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::name::NodeName;
use starling_core::rebuild::Rebuild;
use starling_core::restoration::CopyState::{Excluded, Rebuilding, Serving, Unavailable};
use starling_core::restoration::{CopyState, NotRestorable, check_copies, log_of_copies};
use starling_core::ring::{LogDecree, Phase, Ring};
use starling_core::token::Partition;

use crate::support::rings::{ring_of, successor};

fn name(number: u64) -> NodeName {
    format!("n{number}").parse().unwrap()
}

/// The decision for members n1, n2, and so on in these states.
fn check(states: &[CopyState], without: &[u64]) -> Result<BTreeSet<NodeId>, NotRestorable> {
    let ring = ring_of(1..=states.len() as u64);
    let states = (1..).map(NodeId).zip(states.iter().copied()).collect();
    check_copies(&ring, &states, &without.iter().copied().map(name).collect())
}

#[test]
fn copies_of_all_members_without_a_majority_can_be_restored() {
    let all = check(&[Excluded, Excluded, Excluded, Excluded, Serving], &[]).unwrap();
    assert_eq!(all, (1..=5).map(NodeId).collect());
    assert!(check(&[Excluded, Serving], &[]).is_ok());
}

#[test]
fn a_cluster_that_heals_itself_keeps_its_identity() {
    let refused = NotRestorable::MajorityServes { serving: 2, members: 3 };
    assert_eq!(check(&[Excluded, Serving, Serving], &[]), Err(refused));
    assert_eq!(check(&[Serving, Unavailable, Unavailable], &[2, 3]), Err(NotRestorable::NoOldCopy));
}

#[test]
fn old_copies_that_keep_their_data_can_be_restored_although_a_majority_serves() {
    assert!(check(&[Excluded, Excluded, Serving, Serving, Serving], &[]).is_ok());
    assert!(check(&[Excluded, Rebuilding, Serving], &[]).is_ok());
    let refused = NotRestorable::MajorityServes { serving: 3, members: 3 };
    assert_eq!(check(&[Rebuilding, Rebuilding, Serving], &[]), Err(refused));
}

#[test]
fn a_member_is_left_out_only_if_the_operator_names_it() {
    let states = [Excluded, Excluded, Unavailable];
    assert_eq!(check(&states, &[]), Err(NotRestorable::Unavailable(vec![name(3)])));
    assert_eq!(check(&states, &[3]).unwrap(), [NodeId(1), NodeId(2)].into());
    assert_eq!(check(&states, &[2, 3]), Err(NotRestorable::Available(vec![name(2)])));
    assert_eq!(check(&states, &[9]), Err(NotRestorable::NoMember(name(9))));
}

#[test]
fn an_operator_is_told_which_copies_are_missing() {
    let refused = check(&[Excluded, Unavailable, Unavailable], &[]).unwrap_err().to_string();
    assert!(refused.contains("n2, n3 cannot be reached"), "{refused}");
}

/// The copies were made while n4 was joining.
#[test]
fn the_restored_cluster_has_the_primaries_that_were_read_and_new_ids() {
    let ring = ring_of([1, 2, 3]);
    let registered = LogDecree::Register { node: NodeId(2), directory: DirectoryId(202) };
    let ring = ring.after(&ring.entry(registered)).unwrap();
    let copied: BTreeMap<NodeId, DirectoryId> = (1..=3).map(|n| (NodeId(n), DirectoryId(900 + n))).collect();
    let log = log_of_copies(&ring, ClusterId(8), &copied).unwrap();
    let restored = Ring::of_log(&log).unwrap();
    assert_eq!((restored.cluster(), restored.is_or_was_cluster(ClusterId(7))), (ClusterId(8), false));
    assert_eq!(restored.phase(), Phase::Settled, "no data has to move");
    for (node, directory) in &copied {
        assert_eq!(restored.directory_of(*node), Some(*directory));
        assert!(restored.is_retired(ring.directory_of(*node).unwrap()), "the original of a copy is refused");
    }
    for partition in ring.read().partitions().all() {
        let primaries = |ring: &Ring| ring.read().primaries(partition, ring.read().replicas()).collect::<Vec<_>>();
        assert_eq!(primaries(&restored), primaries(&ring));
    }
    let joining = successor(&ring_of([1, 2, 3]), 1..=4);
    let dual = ring_of([1, 2, 3]);
    let dual = dual.after(&dual.entry(LogDecree::Begin { layout: joining, dead: BTreeSet::new() })).unwrap();
    let restored = Ring::of_log(&log_of_copies(&dual, ClusterId(8), &copied).unwrap()).unwrap();
    assert!(!restored.is_member(NodeId(4)), "it had no complete copy yet");
}

#[test]
fn copies_wait_neither_for_the_data_nor_for_the_votes_of_members_without_a_copy() {
    let copied = [(NodeId(1), DirectoryId(901)), (NodeId(2), DirectoryId(902))].into();
    let log = log_of_copies(&ring_of(1..=5), ClusterId(8), &copied).unwrap();
    let restored = Ring::of_log(&log).unwrap();
    assert_eq!(restored.acceptors(), [NodeId(1), NodeId(2)].into());
    for node in [NodeId(1), NodeId(2)] {
        let mut rebuild = Rebuild::begin(&restored, node);
        let partitions: Vec<Partition> = rebuild.partitions().collect();
        partitions.iter().for_each(|partition| rebuild.note(*partition, NodeId(3 - node.0)));
        assert_eq!(rebuild.take_complete(&restored, node), partitions);
    }
}
