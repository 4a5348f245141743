//! Runs of a directory (R3): which counters can be continued, and how old copies are recognized.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use starling_core::ids::{Birth, DirectoryId, NodeId, Run, RunVerdict};
use starling_core::name::ObjectKey;
use starling_core::report::Refusal;
use starling_storage::{Health, Identity, MemoryEngine, OpenError, Store, StoreError, StoreLimits};

use crate::support::gate::Gate;
use crate::support::machine::{Machine, MemoryMachine, on_every_machine};
use crate::support::{
    EPOCH, OUR_DIRECTORY, block_on, identity, layout, open, our_keys, own_histories, poll, put, queue, set, stored,
};

on_every_machine![
    every_start_begins_a_new_run,
    after_a_clean_stop_trusted_counters_are_continued,
    without_trust_each_run_starts_a_new_history,
    an_unconfirmed_run_ends_all_earlier_histories,
    after_a_crash_even_trusted_counters_are_not_continued,
    trust_reaches_back_to_the_last_crash,
    a_crash_ends_the_trust_in_all_earlier_runs,
    counters_can_become_trusted_in_the_middle_of_a_run,
    closing_applies_queued_changes_and_refuses_new_ones,
    known_runs_survive_a_restart,
    known_runs_can_be_read_while_a_new_one_is_written,
    the_last_addresses_of_members_survive_a_restart,
    the_last_addresses_can_be_read_while_new_ones_are_written,
    neither_the_original_nor_the_copy_of_a_forked_directory_is_trusted,
    a_store_belongs_to_one_directory,
    a_dropped_store_has_no_running_writers,
];

/// Writes a sibling, and returns the birth and the counter of its dot.
fn mint(store: &Store, key: &ObjectKey, n: u64) -> (Birth, u64) {
    let object = block_on(store.coordinate(EPOCH, key.clone(), put(n, &format!("v{n}")), None)).unwrap().object;
    let dot = object.siblings().iter().find(|sibling| sibling.request.0 == u128::from(n)).unwrap().dot;
    assert_eq!(dot.history.directory, OUR_DIRECTORY);
    (dot.history.birth, dot.counter)
}

/// Starts the next run on the same disk.
fn start(machine: &dyn Machine, trust: bool) -> Store {
    let store = open(machine.engine());
    if trust {
        store.trust_counters();
    }
    store
}

fn stop(store: Store) {
    store.close();
}

fn crash(store: Store) {
    drop(store);
}

fn every_start_begins_a_new_run(machine: &dyn Machine) {
    let mut nonces = Vec::new();
    for counter in 1..=4 {
        let store = open(machine.engine());
        let run = store.run();
        assert_eq!((run.directory, run.counter), (OUR_DIRECTORY, counter));
        assert!(!nonces.contains(&run.nonce));
        nonces.push(run.nonce);
        if counter % 2 == 0 { stop(store) } else { crash(store) }
    }
}

fn after_a_clean_stop_trusted_counters_are_continued(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = start(machine, true);
    assert_eq!(mint(&store, &key, 1), (Birth(1), 1));
    assert_eq!(mint(&store, &key, 2), (Birth(1), 2));
    stop(store);
    let store = start(machine, true);
    assert_eq!(mint(&store, &key, 3), (Birth(1), 3));
    stop(store);
    // This run does not write the key, so the key's counter is two runs old afterwards.
    stop(start(machine, true));
    let store = start(machine, true);
    assert_eq!(mint(&store, &key, 4), (Birth(1), 4));
}

fn without_trust_each_run_starts_a_new_history(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = start(machine, false);
    mint(&store, &key, 1);
    assert_eq!(mint(&store, &key, 2), (Birth(1), 2), "marks of the present run need no trust");
    stop(store);
    let store = start(machine, false);
    assert_eq!(mint(&store, &key, 3), (Birth(3), 1));
    assert_eq!(own_histories(store.get(&key).unwrap().unwrap().clock()), [(Birth(1), 2), (Birth(3), 1)]);
}

fn an_unconfirmed_run_ends_all_earlier_histories(machine: &dyn Machine) {
    let [before, during] = our_keys();
    let store = start(machine, true);
    mint(&store, &before, 1);
    stop(store);
    let store = start(machine, false);
    mint(&store, &during, 2);
    stop(store);
    let store = start(machine, true);
    assert_eq!((mint(&store, &before, 3), mint(&store, &during, 4)), ((Birth(3), 1), (Birth(2), 2)));
}

fn after_a_crash_even_trusted_counters_are_not_continued(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = start(machine, true);
    mint(&store, &key, 1);
    crash(store);
    let store = start(machine, true);
    assert_eq!(mint(&store, &key, 2), (Birth(2), 1));
    assert_eq!(mint(&store, &key, 3), (Birth(2), 2));
}

fn trust_reaches_back_to_the_last_crash(machine: &dyn Machine) {
    let [old, new] = our_keys();
    let store = start(machine, true);
    mint(&store, &old, 1);
    crash(store);
    let store = start(machine, true);
    mint(&store, &new, 2);
    stop(store);
    stop(start(machine, true));
    let store = start(machine, true);
    assert_eq!(mint(&store, &new, 3), (Birth(2), 2));
    assert_eq!(mint(&store, &old, 4), (Birth(4), 1), "a clean stop does not undo an earlier crash");
}

fn a_crash_ends_the_trust_in_all_earlier_runs(machine: &dyn Machine) {
    let [rested, used] = our_keys();
    let store = start(machine, true);
    mint(&store, &rested, 1);
    mint(&store, &used, 2);
    stop(store);
    let store = start(machine, true);
    assert_eq!(mint(&store, &used, 3), (Birth(2), 2));
    crash(store);
    let store = start(machine, true);
    assert_eq!(mint(&store, &used, 4), (Birth(4), 1));
    assert_eq!(mint(&store, &rested, 5), (Birth(5), 1));
}

fn counters_can_become_trusted_in_the_middle_of_a_run(machine: &dyn Machine) {
    let [early, late] = our_keys();
    let store = start(machine, true);
    mint(&store, &early, 1);
    mint(&store, &late, 2);
    stop(store);
    let store = start(machine, false);
    assert_eq!(mint(&store, &early, 3), (Birth(3), 1));
    store.trust_counters();
    assert_eq!(mint(&store, &late, 4), (Birth(2), 2));
    assert_eq!(mint(&store, &early, 5), (Birth(3), 2), "a history that began without trust continues");
}

fn closing_applies_queued_changes_and_refuses_new_ones(machine: &dyn Machine) {
    let [key, other] = our_keys();
    let gate = Gate::before(machine.engine());
    let store = open(gate.clone());
    let held = gate.hold_writer_of(&store, &key);
    let queued = queue(store.coordinate(EPOCH, key.clone(), put(1, "a"), None));
    std::thread::scope(|scope| {
        let closing = scope.spawn(|| store.close());
        // Retry until the store refuses with `Stopping`. Earlier attempts are never awaited, or find the queue full.
        let stopping = Poll::Ready(Err(StoreError::Refused(Refusal::Stopping)));
        while poll(pin!(store.coordinate(EPOCH, other.clone(), put(2, "too late"), None))) != stopping {
            std::thread::yield_now();
        }
        held.release();
        closing.join().unwrap();
    });
    assert!(queued.wait().is_ok());
    let stopping = Err(StoreError::Refused(Refusal::Stopping));
    assert_eq!(block_on(store.coordinate(EPOCH, other.clone(), put(3, "later"), None)), stopping);
    assert_eq!(stored(&store, &key), Some(set(["a"])), "reads are still answered");
    assert_eq!(store.get(&other), Ok(None));
    store.close();
    drop((store, gate));
    let store = start(machine, true);
    assert_eq!(mint(&store, &key, 4), (Birth(1), 2), "it was a clean stop");
}

fn the_last_addresses_of_members_survive_a_restart(machine: &dyn Machine) {
    let store = open(machine.engine());
    let addresses =
        BTreeMap::from([(NodeId(2), ([10, 0, 0, 2], 7401).into()), (NodeId(3), ([10, 0, 0, 3], 7401).into())]);
    store.set_last_addresses(addresses.clone()).unwrap();
    crash(store);
    assert_eq!(open(machine.engine()).last_addresses(), addresses);
}

fn the_last_addresses_can_be_read_while_new_ones_are_written(machine: &dyn Machine) {
    let gate = Gate::before(machine.engine());
    let store = open(gate.clone());
    let addresses = BTreeMap::from([(NodeId(2), ([10, 0, 0, 2], 7401).into())]);
    let during = gate.during_commit(|| store.set_last_addresses(addresses.clone()).unwrap(), || store.last_addresses());
    assert_eq!(during, Some(BTreeMap::new()));
    assert_eq!(store.last_addresses(), addresses);
}

fn known_runs_can_be_read_while_a_new_one_is_written(machine: &dyn Machine) {
    let gate = Gate::before(machine.engine());
    let store = open(gate.clone());
    let run = Run { directory: DirectoryId(102), counter: 1, nonce: 1 };
    let judge = || assert_eq!(store.judge_run(&run), Ok(RunVerdict::Newer));
    assert_eq!(gate.during_commit(judge, || store.last_run_of(run.directory)), Some(None));
    assert_eq!(store.last_run_of(run.directory), Some(run));
}

fn known_runs_survive_a_restart(machine: &dyn Machine) {
    let run = |counter, nonce| Run { directory: DirectoryId(102), counter, nonce };
    let store = open(machine.engine());
    assert_eq!(store.judge_run(&run(3, 1)), Ok(RunVerdict::Newer));
    crash(store);
    let store = open(machine.engine());
    assert_eq!(
        store.judge_run(&run(3, 1)),
        Ok(RunVerdict::Known),
        "the peer has reconnected after this node's restart"
    );
    assert_eq!(store.judge_run(&run(2, 1)), Ok(RunVerdict::OldCopy));
    assert_eq!(store.judge_run(&run(5, 1)), Ok(RunVerdict::Newer));
    assert_eq!(store.judge_run(&Run { directory: DirectoryId(103), ..run(1, 1) }), Ok(RunVerdict::Newer));
    crash(store);
    let store = open(machine.engine());
    assert_eq!(store.last_run_of(DirectoryId(102)), Some(run(5, 1)));
    assert_eq!(store.last_run_of(DirectoryId(104)), None);
    assert_eq!(store.judge_run(&run(4, 9)), Ok(RunVerdict::OldCopy));
    assert_eq!(store.judge_run(&run(5, 1)), Ok(RunVerdict::Known));
    assert_eq!(store.judge_run(&Run { directory: DirectoryId(103), ..run(1, 1) }), Ok(RunVerdict::Known));
}

fn neither_the_original_nor_the_copy_of_a_forked_directory_is_trusted(machine: &dyn Machine) {
    let run = |counter, nonce| Run { directory: DirectoryId(102), counter, nonce };
    let store = open(machine.engine());
    assert_eq!(store.judge_run(&run(3, 1)), Ok(RunVerdict::Newer));
    assert_eq!(
        store.judge_run(&run(3, 2)),
        Ok(RunVerdict::OldCopy),
        "the same counter with another nonce proves a copy"
    );
    crash(store);
    let store = open(machine.engine());
    assert_eq!(store.judge_run(&run(3, 1)), Ok(RunVerdict::Known), "the known run is accepted until it ends");
    let next = Run::nonce_after(Some(1), 7);
    assert_eq!(store.judge_run(&run(4, next)), Ok(RunVerdict::OldCopy), "it can be the next run of either");
    assert_eq!(store.judge_run(&run(9, 1)), Ok(RunVerdict::OldCopy));
    assert_eq!(store.last_run_of(DirectoryId(102)), Some(run(3, 1)));
}

fn a_store_belongs_to_one_directory(machine: &dyn Machine) {
    stop(open(machine.engine()));
    let other_directory = Identity { directory: DirectoryId(7), ..identity() };
    let other_node = Identity { node: NodeId(7), ..identity() };
    for other in [other_directory, other_node] {
        let mixed = Store::open_engine(machine.engine(), other, StoreLimits::default());
        assert!(matches!(mixed, Err(OpenError::MixedUp { .. })));
    }
    let store = open(machine.engine());
    assert_eq!(store.run().counter, 2, "a refused start is not a run");
    assert_eq!(*store.identity(), identity());
}

fn a_dropped_store_has_no_running_writers(machine: &dyn Machine) {
    let [key] = our_keys();
    for n in 0..20 {
        let engine = machine.engine();
        let store = open(engine.clone());
        let abandoned = queue(store.coordinate(EPOCH, key.clone(), put(n, "v"), None));
        drop(abandoned);
        drop(store);
        assert_eq!(std::sync::Arc::strong_count(&engine), 1, "no writer keeps the engine open");
    }
}

#[test]
fn a_peer_that_knows_the_original_recognizes_an_old_copy() {
    let machine = MemoryMachine::default();
    let [key] = our_keys();
    let store = open(machine.engine());
    mint(&store, &key, 1);
    stop(store);
    let copy = MemoryMachine { disk: machine.disk.copy() };

    let peer = open(MemoryMachine::default().engine());
    let original = start(&machine, true);
    assert_eq!(peer.judge_run(&original.run()), Ok(RunVerdict::Newer));
    mint(&original, &key, 2);
    let copy = open(copy.engine());
    assert_eq!(copy.run().counter, original.run().counter);
    assert_eq!(peer.judge_run(&copy.run()), Ok(RunVerdict::OldCopy));
    assert_eq!(mint(&copy, &key, 3), (Birth(3), 1), "without trust it does not mint the dots of the original again");
    assert_eq!(peer.judge_run(&original.run()), Ok(RunVerdict::Known), "the original is still accepted");
}

#[test]
fn a_store_without_a_layout_remembers_runs_but_does_not_serve() {
    let store = Store::open_engine(MemoryMachine::default().engine(), identity(), StoreLimits::default()).unwrap();
    let [key] = our_keys();
    let stranger = StoreError::Refused(Refusal::NotAMember);
    assert_eq!(store.get(&key), Err(stranger.clone()));
    assert_eq!(block_on(store.coordinate(EPOCH, key, put(1, "a"), None)), Err(stranger));
    assert_eq!(*store.health().borrow(), Health::Serving);
    assert!(store.layout().is_none());
    let run = Run { directory: DirectoryId(102), counter: 1, nonce: 1 };
    assert_eq!(store.judge_run(&run), Ok(RunVerdict::Newer), "peers introduce themselves before the node is a member");
    store.adopt(layout()).unwrap();
    assert!(store.get(&our_keys::<1>()[0]).is_ok());
}

/// When a quota is reached or no inodes are free, the disk refuses the first commit although it has free bytes.
#[test]
fn a_store_whose_disk_refuses_the_new_run_serves_reads_until_it_is_opened_again() {
    let machine = MemoryMachine::default();
    machine.disk.set_free_bytes(1 << 40);
    let [key] = our_keys();
    let store = open(machine.engine());
    block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap();
    let run = store.run();
    drop(store);

    let start = || {
        let engine = Arc::new(MemoryEngine::open(machine.disk.clone()));
        Store::open_engine(engine, identity(), StoreLimits::default()).unwrap()
    };
    machine.disk.refuse_writes(true);
    let store = start();
    assert!(store.is_read_only() && !store.has_room());
    assert_eq!((store.run(), stored(&store, &key)), (run, Some(set(["a"]))));
    let refused = block_on(store.coordinate(EPOCH, key.clone(), put(2, "b"), None)).map(drop);
    assert_eq!(refused, Err(StoreError::Refused(Refusal::DiskFull)));
    machine.disk.refuse_writes(false);
    assert!(store.has_room());
    drop(store);

    machine.disk.crash(0);
    let store = start();
    assert!(!store.is_read_only() && store.run().counter == run.counter + 1);
}
