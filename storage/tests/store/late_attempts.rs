//! A first attempt that turns up after its key has dropped the receipt of its retry (R38).

use starling_core::condition::Condition;
use starling_core::coordinate::{Coordinated, Mutation, WriteRefused};
use starling_core::hlc::Hlc;
use starling_core::ids::RequestId;
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::report::Role;
use starling_core::request::{MAX_RECEIPTS, RECEIPT_AGE, RING_SIZE};
use starling_core::wall::WallTime;
use starling_storage::{Store, StoreError};

use crate::support::machine::{Machine, on_every_machine};
use crate::support::{EPOCH, NONE_OVER, NOW, Peer, block_on, open, our_keys, put, set, stored};

on_every_machine![
    a_stored_attempt_is_dropped_after_many_retries_and_a_restart,
    a_stored_attempt_is_dropped_after_its_receipt_has_expired,
    a_replica_logs_a_receipt_that_is_too_old_for_its_copy,
    an_old_write_that_was_never_retried_stays,
    an_attempt_stays_while_its_retry_is_the_value,
    a_delayed_attempt_writes_nothing,
    a_delayed_attempt_at_another_node_does_not_win_by_its_timestamp,
    a_delayed_attempt_at_a_node_that_has_missed_its_retry_replaces_no_later_write,
    a_delayed_attempt_replaces_no_later_write_at_the_limit_of_siblings,
    a_delayed_attempt_of_a_client_whose_clock_is_ahead_writes_nothing,
    only_trimming_ends_the_log,
];

const RETRIES: u64 = 2 * MAX_RECEIPTS as u64;

fn first_attempt(n: u64) -> Mutation {
    Mutation { request: RequestId::dated(WallTime(1_000 + n), n), ..put(n, &format!("v{n}")) }
}

/// It replaces all siblings of `object`.
fn retry(n: u64, object: &Object) -> Mutation {
    Mutation { seen: object.seen(), is_retry: true, wall: Hlc::from_millis(1_100 + n), ..first_attempt(n) }
}

fn held(store: &Store, key: &ObjectKey) -> Object {
    store.get(key).unwrap().unwrap_or_default()
}

fn write(store: &Store, key: &ObjectKey, write: Mutation) -> Result<Coordinated, StoreError> {
    block_on(store.coordinate(EPOCH, key.clone(), write, None)).map(|minted| minted.how)
}

fn merge(store: &Store, key: &ObjectKey, object: &Object) {
    block_on(store.merge(EPOCH, NONE_OVER, key.clone(), object.clone(), Role::Primary)).unwrap();
}

/// Leaves the value `v64`.
fn retry_often(store: &Store, key: &ObjectKey) {
    for n in 1..=RETRIES {
        write(store, key, retry(n, &held(store, key))).unwrap();
    }
}

fn holder_of(attempts: impl IntoIterator<Item = Mutation>) -> Peer {
    let mut peer = Peer::new(77);
    for attempt in attempts {
        peer.write(attempt);
    }
    peer
}

fn a_stored_attempt_is_dropped_after_many_retries_and_a_restart(machine: &dyn Machine) {
    let [key] = our_keys();
    retry_often(&open(machine.engine()), &key);
    let store = open(machine.engine());
    let mut absent = holder_of((1..RETRIES).map(first_attempt));
    absent.object.merge(&held(&store, &key));
    merge(&store, &key, &absent.object);
    assert_eq!(stored(&store, &key), Some(set(["v64"])));
    assert!(!absent.object.clock().covers_all(held(&store, &key).clock()), "the other replicas see that they differ");
}

fn a_stored_attempt_is_dropped_after_its_receipt_has_expired(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    write(&store, &key, retry(1, &Object::default())).unwrap();
    for n in 2..3 * RING_SIZE as u64 {
        let wall = Hlc::from_millis(NOW.after(RECEIPT_AGE).0 + n);
        write(&store, &key, Mutation { seen: held(&store, &key).seen(), wall, ..first_attempt(n) }).unwrap();
    }
    let before = stored(&store, &key);
    merge(&store, &key, &holder_of([first_attempt(1)]).object);
    assert_eq!(stored(&store, &key), before);
}

fn a_replica_logs_a_receipt_that_is_too_old_for_its_copy(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    let mut coordinator = Peer::new(78);
    let first = coordinator.write(retry(1, &Object::default())).clone();
    for n in 2..=RETRIES {
        coordinator.write(retry(n, &coordinator.object));
    }
    merge(&store, &key, &coordinator.object);
    merge(&store, &key, &first);
    merge(&store, &key, &holder_of([first_attempt(1)]).object);
    assert_eq!(stored(&store, &key), Some(set(["v64"])));
}

fn an_old_write_that_was_never_retried_stays(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    retry_often(&store, &key);
    merge(&store, &key, &holder_of([first_attempt(0), first_attempt(1)]).object);
    assert_eq!(stored(&store, &key), Some(set(["v0", "v64"])));
}

fn an_attempt_stays_while_its_retry_is_the_value(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    write(&store, &key, retry(0, &Object::default())).unwrap();
    let mut concurrent = Peer::new(78);
    for n in 1..=RETRIES {
        merge(&store, &key, concurrent.write(retry(n, &concurrent.object)));
    }
    merge(&store, &key, &holder_of([first_attempt(0)]).object);
    assert_eq!(stored(&store, &key), Some(set(["v0", "v64"])));
    assert_eq!(held(&store, &key).siblings().len(), 3);
}

fn a_delayed_attempt_writes_nothing(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    retry_often(&store, &key);
    let before = held(&store, &key);
    assert_eq!(write(&store, &key, first_attempt(1)), Ok(Coordinated::Repeated));
    let conditional = Mutation { condition: Some(Condition::Absent), ..first_attempt(2) };
    assert_eq!(write(&store, &key, conditional), Err(StoreError::Write(WriteRefused::Forgotten)));
    assert_eq!(held(&store, &key), before);
}

fn a_delayed_attempt_at_another_node_does_not_win_by_its_timestamp(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    retry_often(&store, &key);
    let mut returned = Peer::new(77);
    returned.object = held(&store, &key);
    let late = Mutation { kind: ValueKind::LastWriteWins, wall: Hlc::from_millis(NOW.0), ..first_attempt(1) };
    merge(&store, &key, returned.write(late));
    assert_eq!(winner(&store, &key), first_attempt(RETRIES).request);
}

fn a_delayed_attempt_at_a_node_that_has_missed_its_retry_replaces_no_later_write(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    retry_often(&store, &key);
    let later = Mutation { kind: ValueKind::LastWriteWins, ..first_attempt(1_000) };
    let late = Mutation { kind: ValueKind::LastWriteWins, wall: Hlc::from_millis(NOW.0), ..first_attempt(1) };
    merge(&store, &key, &holder_of([later.clone(), late]).object);
    assert_eq!(winner(&store, &key), later.request);
}

fn a_delayed_attempt_replaces_no_later_write_at_the_limit_of_siblings(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    retry_often(&store, &key);
    let later = Mutation { kind: ValueKind::LastWriteWins, ..first_attempt(1_000) };
    let late = Mutation { kind: ValueKind::LastWriteWins, wall: Hlc::from_millis(NOW.0), ..first_attempt(1) };
    merge(&store, &key, holder_of([later.clone()]).write_within(1, late));
    assert_eq!(winner(&store, &key), later.request);
}

#[test]
fn the_writes_of_a_client_whose_clock_is_behind_win_and_do_not_pile_up() {
    let overwrite = |n| Mutation { kind: ValueKind::LastWriteWins, ..first_attempt(n) };
    let mut peer = holder_of([overwrite(5_000)]);
    for n in 1..20 {
        let object = peer.write_within(4, overwrite(n));
        assert!(object.siblings().len() <= 4);
        assert_eq!(object.present(ValueKind::LastWriteWins, NOW)[0].request, overwrite(n).request);
    }
}

fn a_delayed_attempt_of_a_client_whose_clock_is_ahead_writes_nothing(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    let ahead = |n| RequestId::dated(WallTime(60_000 + n), n);
    for n in 1..=RETRIES {
        write(&store, &key, Mutation { request: ahead(n), ..retry(n, &held(&store, &key)) }).unwrap();
    }
    let late = Mutation { request: ahead(1), wall: Hlc::from_millis(NOW.0), ..first_attempt(1) };
    assert_eq!(write(&store, &key, late.clone()), Ok(Coordinated::Repeated));
    merge(&store, &key, &holder_of([late]).object);
    assert_eq!(stored(&store, &key), Some(set(["v64"])));
}

fn only_trimming_ends_the_log(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    retry_often(&store, &key);
    assert_eq!(store.trim_receipt_log(WallTime(1_000)), Ok(0));
    assert_eq!(store.trim_receipt_log(NOW), Ok(MAX_RECEIPTS));
    assert_eq!(write(&store, &key, first_attempt(1)), Ok(Coordinated::Minted));
}

fn winner(store: &Store, key: &ObjectKey) -> RequestId {
    held(store, key).present(ValueKind::LastWriteWins, NOW)[0].request
}
