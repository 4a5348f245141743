//! Driven stores: the test calls each step of the writers.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::{Duration, Instant};

use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::report::Refusal;
use starling_storage::inspect::{self, HeldHint};
use starling_storage::{Batch, Health, Prepared, Space, Store, StoreError, StoreLimits, Writer};

use crate::support::machine::{Machine, MemoryMachine};
use crate::support::{
    EPOCH, Queued, block_on, foreign_keys, identity, layout, our_keys, poll, primaries, put, queue, set, stored, values,
};

pub fn open(machine: &MemoryMachine) -> (Store, Vec<Writer>) {
    let (store, writers) = Store::open_driven(machine.engine(), identity(), StoreLimits::default()).unwrap();
    store.adopt(layout()).unwrap();
    (store, writers)
}

pub fn prepare(writers: &mut [Writer]) -> Vec<(&Writer, Prepared)> {
    let prepared = writers.iter_mut().filter_map(|writer| {
        let Poll::Ready(jobs) = poll(pin!(writer.next())) else { return None };
        let prepared = writer.prepare(jobs?);
        Some((&*writer, prepared))
    });
    prepared.collect()
}

pub fn drive(writers: &mut [Writer]) {
    prepare(writers).into_iter().for_each(|(writer, prepared)| writer.commit(prepared));
}

#[test]
fn a_change_is_applied_only_when_its_writer_is_driven() {
    let machine = MemoryMachine::default();
    let (store, mut writers) = open(&machine);
    let [key] = our_keys();
    let mut written = queue(store.coordinate(EPOCH, key.clone(), put(1, "a"), None));
    assert!(!written.is_answered());
    drive(&mut writers);
    assert_eq!(values(&written.wait().unwrap().object), set(["a"]));
    assert_eq!(stored(&store, &key), Some(set(["a"])));
}

#[test]
fn a_store_that_weighs_records_loads_few_large_ones_for_a_batch() {
    let machine = MemoryMachine::default();
    let limits = StoreLimits { writers: 1, weighs_records: true, ..StoreLimits::default() };
    let (store, mut writers) = Store::open_driven(machine.engine(), identity(), limits).unwrap();
    store.adopt(layout()).unwrap();
    let (keys, large) = (our_keys::<4>(), "v".repeat(3 << 20));
    for key in &keys {
        let written = queue(store.coordinate(EPOCH, key.clone(), put(1, &large), None));
        drive(&mut writers);
        written.wait().unwrap();
    }
    let mut small = keys.map(|key| queue(store.coordinate(EPOCH, key, put(2, "a"), None)));
    drive(&mut writers);
    assert_eq!(small.each_mut().map(|write| write.is_answered()), [true, true, true, false]);
}

#[test]
fn a_write_whose_deadline_has_passed_in_the_queue_is_not_applied() {
    let machine = MemoryMachine::default();
    let (store, mut writers) = open(&machine);
    let [late, timely] = our_keys();
    let due = |after| Some(Instant::now() + after);
    let mut write = |key: &ObjectKey, deadline| {
        let written = queue(store.coordinate(EPOCH, key.clone(), put(1, "a"), deadline));
        drive(&mut writers);
        written.wait().map(drop)
    };
    assert_eq!(write(&late, due(Duration::ZERO)), Err(StoreError::Refused(Refusal::DeadlinePassed)));
    assert_eq!(write(&timely, due(Duration::from_secs(3600))), Ok(()));
    assert_eq!((stored(&store, &late), stored(&store, &timely)), (None, Some(set(["a"]))));
}

#[test]
fn a_batch_takes_no_write_after_a_very_large_one() {
    let machine = MemoryMachine::default();
    let (store, mut writers) = open(&machine);
    let [key] = our_keys();
    let large = "a".repeat(8 << 20);
    let mut first = queue(store.coordinate(EPOCH, key.clone(), put(1, &large), None));
    let mut second = queue(store.coordinate(EPOCH, key.clone(), put(2, "b"), None));
    drive(&mut writers);
    assert!(first.is_answered() && !second.is_answered());
    drive(&mut writers);
    assert!(second.is_answered());
}

#[test]
fn a_batch_that_was_appended_before_its_commit_is_applied_once() {
    let machine = MemoryMachine::default();
    let (store, mut writers) = open(&machine);
    let durable: Arc<Mutex<Vec<Batch>>> = Arc::default();
    let seen = Arc::clone(&durable);
    machine.disk.observe(Arc::new(move |batch| seen.lock().unwrap().push(batch.clone())));
    let [key] = our_keys();
    let mut written = queue(store.coordinate(EPOCH, key.clone(), put(1, "a"), None));
    for (writer, prepared) in prepare(&mut writers) {
        let batch = prepared.batch().cloned().expect("something changes");
        machine.disk.append(batch.clone());
        assert!(!written.is_answered() && stored(&store, &key).is_none(), "the batch is not synced yet");
        assert_eq!((durable.lock().unwrap().len(), machine.disk.unsynced()), (0, 1));
        writer.commit(prepared);
        assert_eq!(*durable.lock().unwrap(), [batch]);
        assert_eq!(machine.disk.unsynced(), 0);
    }
    assert!(written.wait().is_ok());
    assert_eq!(stored(&store, &key), Some(set(["a"])));
}

#[test]
fn a_driven_store_stops_cleanly_after_its_writers_are_drained() {
    let machine = MemoryMachine::default();
    let [key] = our_keys();
    let minted_after = |number, clean: bool| {
        let (store, mut writers) = open(&machine);
        store.trust_counters();
        let written = queue(store.coordinate(EPOCH, key.clone(), put(number, "a"), None));
        let mut drained = queue(store.drain());
        assert!(!drained.is_answered());
        if clean {
            drive(&mut writers);
            assert!(block_on(writers[0].next()).is_none() && block_on(writers[1].next()).is_none());
            drop(writers);
            drained.wait();
        } else {
            drive(&mut writers);
        }
        store.close();
        written.wait().unwrap().object
    };
    let histories = |object: &Object| object.clock().entries().count();
    assert_eq!(histories(&minted_after(1, true)), 1);
    assert_eq!(histories(&minted_after(2, false)), 1, "the last stop was clean");
    assert_eq!(histories(&minted_after(3, true)), 2, "a writer was still running at the last stop");
}

#[test]
fn while_the_writers_drain_queued_changes_are_applied_and_new_ones_refused() {
    let machine = MemoryMachine::default();
    let (store, mut writers) = open(&machine);
    let [key] = our_keys();
    let queued = queue(store.coordinate(EPOCH, key.clone(), put(1, "a"), None));
    let _drained: Queued<()> = queue(store.drain());
    let stopping = StoreError::Refused(Refusal::Stopping);
    assert_eq!(block_on(store.coordinate(EPOCH, key, put(2, "b"), None)), Err(stopping));
    drive(&mut writers);
    assert!(queued.wait().is_ok());
}

/// The result must be a refusal: after an unknown result, the client would have to assume that the write may survive.
#[test]
fn changes_that_are_queued_when_the_store_retires_are_refused() {
    let machine = MemoryMachine::default();
    let (store, mut writers) = open(&machine);
    let [key] = our_keys();
    let written = queue(store.coordinate(EPOCH, key, put(1, "a"), None));
    store.retire("this directory is a copy");
    drive(&mut writers);
    assert_eq!(written.wait(), Err(StoreError::Refused(Refusal::NotAMember)));
}

#[test]
fn a_failed_sync_stops_a_driven_store_too() {
    let machine = MemoryMachine::default();
    let (store, mut writers) = open(&machine);
    let [key] = our_keys();
    machine.disk.fail_syncs(1);
    let written = queue(store.coordinate(EPOCH, key, put(1, "a"), None));
    drive(&mut writers);
    assert_eq!(written.wait(), Err(StoreError::Unknown));
    assert!(matches!(&*store.health().borrow(), Health::Failed { .. }));
    assert_eq!(machine.disk.unsynced(), 1);
}

#[test]
fn the_records_and_hints_of_an_engine_can_be_inspected() {
    let machine = MemoryMachine::default();
    let (store, mut writers) = open(&machine);
    let keys: [_; 40] = foreign_keys();
    let written: Vec<_> =
        keys.iter().map(|key| queue(store.coordinate(EPOCH, key.clone(), put(1, "a"), None))).collect();
    drive(&mut writers);
    written.into_iter().for_each(|written| drop(written.wait().unwrap()));
    let targets = primaries(&keys[0]);
    let held = store.get(&keys[0]).unwrap().unwrap();
    let confirmed = queue(store.confirm(EPOCH, keys[0].clone(), targets[0], held.clock().clone()));
    drive(&mut writers);
    confirmed.wait().unwrap();

    let engine = machine.engine();
    let records: Vec<_> = inspect::records(&*engine).map(Result::unwrap).collect();
    assert_eq!(records.len(), keys.len());
    for record in &records {
        assert!(keys.contains(&record.place.key));
        assert_eq!(record.place.partition, layout().partition_of(&record.place.key));
        assert_eq!(Some(&record.object), store.get(&record.place.key).unwrap().as_ref());
        assert!(record.own_counter.is_some());
    }
    let confirmed: Vec<_> = records.iter().filter(|record| !record.confirmed_by.is_empty()).collect();
    assert_eq!(confirmed.len(), 1);
    assert_eq!(confirmed[0].place.key, keys[0]);
    assert_eq!((confirmed[0].confirmed_by.len(), confirmed[0].hints_for.len()), (1, 2));
    let hints = records.iter().flat_map(|record| {
        let hint = |target: &NodeId| HeldHint { target: *target, place: record.place.clone() };
        record.hints_for.iter().map(hint)
    });
    let mut hints: Vec<HeldHint> = hints.collect();
    hints.sort();
    assert_eq!(inspect::hints(&*engine).map(Result::unwrap).collect::<Vec<_>>(), hints);
}

#[test]
fn an_entry_that_cannot_be_decoded_does_not_end_the_inspection() {
    let machine = MemoryMachine::default();
    let (store, mut writers) = open(&machine);
    let [key] = our_keys();
    let written = queue(store.coordinate(EPOCH, key, put(1, "a"), None));
    drive(&mut writers);
    drop(written.wait().unwrap());
    let engine = machine.engine();
    let mut batch = Batch::default();
    batch.put(Space::Objects, b"\x00".as_slice(), vec![1]);
    batch.put(Space::Hints, b"short".as_slice(), vec![1]);
    engine.commit(batch).unwrap();
    let records: Vec<_> = inspect::records(&*engine).collect();
    assert!(records[0].is_err() && records[1].is_ok() && records.len() == 2);
    assert!(inspect::hints(&*engine).all(|hint| hint.is_err()));
}
