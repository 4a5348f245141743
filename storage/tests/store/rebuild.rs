//! Rebuilding a lost disk: which directory replaces which, and which partitions still have to be compared.

use std::collections::BTreeSet;

use starling_core::ids::{DirectoryId, NodeId};
use starling_core::layout::{FirstLayout, Layout};
use starling_core::report::Refusal;
use starling_core::ring::{LogDecree, LogEntry, Ring};
use starling_storage::{Identity, OpenError, Store, StoreError, StoreLimits};

use crate::support::machine::{Machine, on_every_machine};
use crate::support::{OUR_DIRECTORY, US, identity, layout, open, open_as_it_is};

on_every_machine![
    a_replacement_is_rebuilt_until_each_partition_was_compared_with_all_primaries,
    a_joining_directory_needs_no_rebuild,
    a_finished_rebuild_stays_finished,
    a_new_directory_can_replace_that_of_a_member,
    a_directory_of_a_cluster_cannot_replace_another,
    the_id_of_the_replacement_is_drawn_once,
];

/// This node had another directory before.
fn log_with_a_replacement() -> Vec<LogEntry> {
    let first = layout_with(DirectoryId(201));
    let register = LogDecree::Register { node: US, directory: OUR_DIRECTORY };
    let entry = Ring::first(first.clone()).unwrap().entry(register);
    vec![Ring::first_entry(first), entry]
}

fn layout_with(directory: DirectoryId) -> Layout {
    let known = layout();
    let mut members = known.members().to_vec();
    members.iter_mut().filter(|member| member.node == US).for_each(|member| member.directory = directory);
    Layout::first(FirstLayout {
        cluster: known.cluster(),
        partitions: known.partitions(),
        replicas: known.replicas(),
        members,
        buckets: known.buckets().clone(),
    })
    .unwrap()
}

fn registered(machine: &dyn Machine) -> Store {
    let store = open_as_it_is(machine);
    store.adopt_log(&log_with_a_replacement()).unwrap();
    store
}

fn fill_all(store: &Store) {
    for (partition, peers) in store.left_to_compare() {
        peers.into_iter().for_each(|peer| store.note_compared(partition, peer).unwrap());
    }
}

fn a_replacement_is_rebuilt_until_each_partition_was_compared_with_all_primaries(machine: &dyn Machine) {
    let store = registered(machine);
    let ring = store.ring().unwrap();
    for partition in ring.read().partitions().all() {
        let primaries: BTreeSet<NodeId> = ring.read().primaries(partition, ring.read().replicas()).collect();
        assert_eq!(store.is_rebuilding(partition), primaries.contains(&US));
    }
    let (partition, peers) = store.left_to_compare().pop_first().unwrap();
    let mut others = peers;
    let last = others.pop_last().unwrap();
    others.into_iter().for_each(|peer| store.note_compared(partition, peer).unwrap());
    assert!(store.is_rebuilding(partition), "one primary was not compared");
    drop(store);
    let store = open_as_it_is(machine);
    assert_eq!(store.left_to_compare()[&partition], BTreeSet::from([last]), "the rebuild continues where it was");
    store.note_compared(partition, last).unwrap();
    assert!(!store.is_rebuilding(partition));
    assert!(store.rebuilding_count() > 0, "the other partitions are still being rebuilt");
}

fn a_joining_directory_needs_no_rebuild(machine: &dyn Machine) {
    let store = open_as_it_is(machine);
    store.adopt_log(&[Ring::first_entry(layout())]).unwrap();
    assert_eq!(store.rebuilding_count(), 0);
}

fn a_finished_rebuild_stays_finished(machine: &dyn Machine) {
    let store = registered(machine);
    fill_all(&store);
    assert_eq!(store.rebuilding_count(), 0);
    drop(store);
    assert_eq!(open_as_it_is(machine).rebuilding_count(), 0);
}

fn a_new_directory_can_replace_that_of_a_member(machine: &dyn Machine) {
    let store = open_as_it_is(machine);
    store.replace_directory_of(NodeId(77)).unwrap();
    drop(store);
    let as_before = Store::open_engine(machine.engine(), identity(), StoreLimits::default());
    assert!(matches!(as_before.err(), Some(OpenError::MixedUp { .. })));
    let now = Identity { node: NodeId(77), ..identity() };
    assert_eq!(*Store::open_engine(machine.engine(), now.clone(), StoreLimits::default()).unwrap().identity(), now);
}

fn a_directory_of_a_cluster_cannot_replace_another(machine: &dyn Machine) {
    let store = open(machine.engine());
    let refused = store.replace_directory_of(NodeId(77));
    assert_eq!(refused, Err(StoreError::Refused(Refusal::NotAMember)));
    drop(store);
    open(machine.engine());
}

fn the_id_of_the_replacement_is_drawn_once(machine: &dyn Machine) {
    let store = open(machine.engine());
    let drawn = store.replacement().unwrap();
    assert_ne!(drawn, OUR_DIRECTORY);
    store.retire("an old copy");
    assert_eq!(store.replacement(), Ok(drawn), "a retired store still knows it");
    drop(store);
    let store = open_as_it_is(machine);
    assert_eq!(store.replacement(), Ok(drawn));
}
