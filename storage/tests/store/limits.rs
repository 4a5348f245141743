//! Limits: the store refuses new data and never drops what it has (R10, R13, R14).

use starling_core::coordinate::{Coordinated, Mutation, WriteRefused};
use starling_core::name::ObjectKey;
use starling_core::replica::Confirmed;
use starling_core::report::{Refusal, Role};
use starling_storage::{StoreError, StoreLimits};

use crate::support::gate::Gate;
use crate::support::machine::{Machine, MemoryMachine, on_every_machine};
use crate::support::{
    EPOCH, NONE_OVER, Peer, assert_hints_agree, block_on, delete_after, foreign_keys, open_with, our_keys, primaries,
    put, put_after, queue, set, stored,
};

on_every_machine![
    at_the_limit_of_hints_new_ones_are_refused_and_old_ones_kept,
    a_batch_does_not_exceed_the_limit_of_hints,
    a_full_quota_for_one_target_does_not_block_others,
    an_existing_hint_can_be_updated_at_the_limit,
    limits_on_objects_apply_only_to_clients,
];

fn limited(hints_per_target: u64) -> StoreLimits {
    StoreLimits { hints_per_target, ..StoreLimits::default() }
}

fn stand_in_for_the_first(key: &ObjectKey) -> Role {
    Role::Fallback { stands_in_for: primaries(key)[0] }
}

fn at_the_limit_of_hints_new_ones_are_refused_and_old_ones_kept(machine: &dyn Machine) {
    let [one, two, three, four] = foreign_keys();
    let engine = machine.engine();
    let store = open_with(engine.clone(), limited(2));
    let peer = Peer::with(201, 1, "x");
    let first = block_on(store.coordinate(EPOCH, one.clone(), put(1, "a"), None)).unwrap().object;
    block_on(store.merge(EPOCH, NONE_OVER, two.clone(), peer.object.clone(), stand_in_for_the_first(&two))).unwrap();
    let full = Err(StoreError::Refused(Refusal::HintsFull));
    assert_eq!(
        block_on(store.merge(EPOCH, NONE_OVER, three.clone(), peer.object.clone(), stand_in_for_the_first(&three))),
        full
    );
    assert_eq!(block_on(store.coordinate(EPOCH, four.clone(), put(2, "b"), None)).map(drop), full);
    assert_eq!((store.get(&three), store.get(&four)), (Ok(None), Ok(None)));
    assert_eq!(store.hints(), primaries(&one).into_iter().map(|target| (target, 2)).collect());

    let [ours] = our_keys();
    block_on(store.coordinate(EPOCH, ours, put(3, "the copy of a primary is no hint"), None)).unwrap();
    for by in primaries(&one) {
        block_on(store.confirm(EPOCH, one.clone(), by, first.clock().clone())).unwrap();
    }
    block_on(store.coordinate(EPOCH, four.clone(), put(4, "b"), None)).unwrap();
    assert_eq!(stored(&store, &four), Some(set(["b"])), "the limit allows a new hint again");
    assert_hints_agree(&store, &*engine);
}

fn a_batch_does_not_exceed_the_limit_of_hints(machine: &dyn Machine) {
    let keys: [ObjectKey; 10] = foreign_keys();
    let gate = Gate::before(machine.engine());
    let store = open_with(gate.clone(), limited(3));
    let held = gate.hold_writer_of(&store, &keys[0]);
    let peer = Peer::with(201, 1, "x");
    let merged: Vec<_> = keys[..5]
        .iter()
        .map(|key| queue(store.merge(EPOCH, NONE_OVER, key.clone(), peer.object.clone(), stand_in_for_the_first(key))))
        .collect();
    let written: Vec<_> =
        keys[5..].iter().map(|key| queue(store.coordinate(EPOCH, key.clone(), put(1, "a"), None))).collect();
    held.release();
    let taken = merged.into_iter().map(|answer| answer.wait().is_ok()).filter(|taken| *taken).count();
    let written = written.into_iter().map(|answer| answer.wait().is_ok()).filter(|taken| *taken).count();
    assert_eq!((taken, written), (3, 0));
    assert!(store.hints().values().all(|count| *count == 3), "{:?}", store.hints());
    assert_hints_agree(&store, &*gate);
}

fn a_full_quota_for_one_target_does_not_block_others(machine: &dyn Machine) {
    let [one, two, three] = foreign_keys();
    let engine = machine.engine();
    let store = open_with(engine.clone(), limited(1));
    let peer = Peer::with(201, 1, "x");
    block_on(store.merge(EPOCH, NONE_OVER, one.clone(), peer.object.clone(), stand_in_for_the_first(&one))).unwrap();
    let [back, dead, _] = primaries(&one).try_into().unwrap();
    block_on(store.confirm(EPOCH, one.clone(), back, peer.object.clock().clone())).unwrap();
    block_on(store.merge(EPOCH, NONE_OVER, two.clone(), peer.object.clone(), Role::Fallback { stands_in_for: back }))
        .unwrap();
    assert_eq!((store.hints()[&back], store.hints()[&dead]), (1, 2), "a copy is a hint for every primary (R10)");
    let for_the_dead = Role::Fallback { stands_in_for: dead };
    let refused = block_on(store.merge(EPOCH, NONE_OVER, three.clone(), peer.object.clone(), for_the_dead));
    assert_eq!(refused, Err(StoreError::Refused(Refusal::HintsFull)));
    let refused = block_on(store.coordinate(EPOCH, three.clone(), put(1, "for all of them"), None)).map(drop);
    assert_eq!(refused, Err(StoreError::Refused(Refusal::HintsFull)));
    assert_hints_agree(&store, &*engine);
}

fn an_existing_hint_can_be_updated_at_the_limit(machine: &dyn Machine) {
    let [key] = foreign_keys();
    let store = open_with(machine.engine(), limited(1));
    let mut peer = Peer::with(201, 1, "x");
    block_on(store.merge(EPOCH, NONE_OVER, key.clone(), peer.object.clone(), stand_in_for_the_first(&key))).unwrap();
    let seen = peer.object.seen();
    peer.write(put_after(&seen, 2, "y"));
    block_on(store.merge(EPOCH, NONE_OVER, key.clone(), peer.object.clone(), stand_in_for_the_first(&key))).unwrap();
    block_on(store.coordinate(EPOCH, key.clone(), put(3, "z"), None)).unwrap();
    assert_eq!(stored(&store, &key), Some(set(["y", "z"])));
    assert!(store.hints().values().all(|count| *count == 1));
}

fn limits_on_objects_apply_only_to_clients(machine: &dyn Machine) {
    let [key] = our_keys();
    let mut limits = StoreLimits::default();
    limits.object.bytes = 8;
    let store = open_with(machine.engine(), limits);
    let refused = block_on(store.coordinate(EPOCH, key.clone(), put(1, "nine byte"), None));
    assert_eq!(refused, Err(StoreError::Write(WriteRefused::TooLarge { bytes: 9, limit: 8 })));
    assert_eq!(store.get(&key), Ok(None));
    block_on(store.merge(EPOCH, NONE_OVER, key.clone(), Peer::with(201, 1, "nine byte").object, Role::Primary))
        .unwrap();
    assert_eq!(stored(&store, &key), Some(set(["nine byte"])));
}

const RESERVE: u64 = 1 << 20;

fn nearly_full() -> (MemoryMachine, StoreLimits) {
    let machine = MemoryMachine::default();
    machine.disk.set_free_bytes(RESERVE);
    (machine, StoreLimits { disk_reserve: RESERVE, ..StoreLimits::default() })
}

#[test]
fn on_a_full_disk_writes_are_refused_and_confirmations_accepted() {
    let (machine, limits) = nearly_full();
    let engine = machine.engine();
    let store = open_with(engine.clone(), limits);
    let ([ours], [theirs, other]) = (our_keys(), foreign_keys());
    let held = block_on(store.coordinate(EPOCH, theirs.clone(), put(1, "a"), None)).unwrap().object;
    block_on(store.coordinate(EPOCH, ours.clone(), put(2, "b"), None)).unwrap();

    machine.disk.set_free_bytes(RESERVE - 1);
    let full = Err(StoreError::Refused(Refusal::DiskFull));
    let peer = Peer::with(201, 1, "x").object;
    assert_eq!(block_on(store.coordinate(EPOCH, ours.clone(), put(3, "c"), None)).map(drop), full);
    assert_eq!(block_on(store.merge(EPOCH, NONE_OVER, ours.clone(), peer.clone(), Role::Primary)), full);
    assert_eq!(block_on(store.merge(EPOCH, NONE_OVER, other.clone(), peer, stand_in_for_the_first(&other))), full);
    assert_eq!(stored(&store, &ours), Some(set(["b"])), "reads still work");
    let retry = |receipt_only, write| {
        block_on(store.coordinate(EPOCH, ours.clone(), Mutation { is_retry: true, receipt_only, ..write }, None))
    };
    assert!(!retry(false, put(2, "b")).unwrap().object.has_receipts(), "a receipt would rewrite the value");
    for write in [put(2, "b"), put(3, "c")] {
        assert_eq!(retry(true, write).map(drop), Err(StoreError::Write(WriteRefused::NoReceipt)));
    }

    let last = primaries(&theirs)
        .into_iter()
        .map(|by| block_on(store.confirm(EPOCH, theirs.clone(), by, held.clock().clone())));
    assert_eq!(last.last(), Some(Ok(Confirmed::CopyDeleted)), "handoff frees space");
    assert_hints_agree(&store, &*engine);

    machine.disk.set_free_bytes(RESERVE);
    block_on(store.coordinate(EPOCH, ours.clone(), put(4, "d"), None)).unwrap();
    assert_eq!(stored(&store, &ours), Some(set(["b", "d"])));
}

#[test]
fn a_full_disk_takes_tombstones_from_clients_and_peers_until_its_room_for_deletes_is_used_up() {
    let (machine, limits) = nearly_full();
    let store = open_with(machine.engine(), limits);
    let [ours, merged] = our_keys();
    let seen = block_on(store.coordinate(EPOCH, ours.clone(), put(1, "a"), None)).unwrap().object.seen();
    let mut peer = Peer::with(201, 2, "x");
    block_on(store.merge(EPOCH, NONE_OVER, merged.clone(), peer.object.clone(), Role::Primary)).unwrap();
    let tombstone = peer.write(delete_after(&peer.object.seen(), 3)).clone();
    let delete = || block_on(store.coordinate(EPOCH, ours.clone(), delete_after(&seen, 4), None)).map(drop);
    let merge = |object| block_on(store.merge(EPOCH, NONE_OVER, merged.clone(), object, Role::Primary));
    let full = Err(StoreError::Refused(Refusal::DiskFull));

    machine.disk.set_free_bytes(0);
    assert_eq!([delete(), merge(tombstone.clone())], [full.clone(), full.clone()]);
    machine.disk.set_free_bytes(1);
    assert_eq!([delete(), merge(tombstone)], [Ok(()), Ok(())]);
    assert_eq!(merge(peer.write(put(5, "y")).clone()), full, "a new value beside the tombstone");
    assert_eq!([stored(&store, &ours), stored(&store, &merged)], [Some(set([])), Some(set([]))]);
}

#[test]
fn without_any_room_a_hint_is_not_rewritten_but_its_last_confirmation_deletes_it() {
    let (machine, limits) = nearly_full();
    let engine = machine.engine();
    let store = open_with(engine.clone(), limits);
    let [key] = foreign_keys();
    let held = block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap().object;
    let confirm = |primary: usize, free| {
        machine.disk.set_free_bytes(free);
        block_on(store.confirm(EPOCH, key.clone(), primaries(&key)[primary], held.clock().clone()))
    };
    assert_eq!(confirm(0, 0), Err(StoreError::Refused(Refusal::DiskFull)));
    assert_eq!([confirm(0, 1), confirm(1, 1)], [Ok(Confirmed::HintRemoved), Ok(Confirmed::HintRemoved)]);
    assert_eq!([confirm(0, 0), confirm(2, 0)], [Ok(Confirmed::NoHint), Ok(Confirmed::CopyDeleted)]);
    assert_hints_agree(&store, &*engine);
}

#[test]
fn a_commit_that_does_not_end_shows_as_a_stall_and_a_refused_one_is_counted() {
    let machine = MemoryMachine::default();
    let gate = Gate::before(machine.engine());
    let store = open_with(gate.clone(), StoreLimits::default());
    let [key] = our_keys();
    let write = |n| block_on(store.coordinate(EPOCH, key.clone(), put(n, "a"), None)).map(drop);
    assert_eq!(gate.during_commit(|| write(1).unwrap(), || store.stalled_for().is_zero()), Some(false));
    assert!(store.stalled_for().is_zero());
    let before = store.metrics().write_stalls.get();
    machine.disk.stall(true);
    assert_eq!(write(2), Err(StoreError::Refused(Refusal::Overloaded)));
    assert_eq!(store.metrics().write_stalls.get(), before + 1);
}

#[test]
fn a_repeated_request_is_answered_even_on_a_full_disk() {
    let (machine, limits) = nearly_full();
    let store = open_with(machine.engine(), limits);
    let [key] = our_keys();
    let written = block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap().object;
    machine.disk.set_free_bytes(0);
    let repeated = block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap();
    assert_eq!((repeated.how, repeated.object), (Coordinated::Repeated, written));
}
