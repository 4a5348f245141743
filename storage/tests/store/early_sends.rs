//! Writes that are sent before their sync, and what happens if the sync never comes.

use starling_core::condition::Condition;
use starling_core::coordinate::Mutation;
use starling_core::hlc::Hlc;
use starling_core::kind::ValueKind;
use starling_core::name::ObjectKey;
use starling_core::object::Object;
use starling_core::replica::Minted;
use starling_core::report::{Refusal, Role};
use starling_storage::{Health, Store, StoreError, Writer};
use tokio::sync::oneshot;

use crate::driven::{drive, open, prepare};
use crate::support::machine::MemoryMachine;
use crate::support::{EPOCH, NONE_OVER, Queued, block_on, foreign_keys, our_keys, put, queue, set, stored};

fn begin<'a>(
    store: &'a Store,
    key: &ObjectKey,
    write: Mutation,
) -> (Queued<'a, Result<Minted, StoreError>>, oneshot::Receiver<Minted>) {
    let (early, sent) = oneshot::channel();
    (queue(store.coordinate_early(EPOCH, key.clone(), write, None, early)), sent)
}

#[test]
fn a_write_can_be_sent_before_it_is_visible_or_answered() {
    let (store, mut writers) = open(&MemoryMachine::default());
    let [key] = our_keys();
    let (mut written, mut sent) = begin(&store, &key, put(1, "a"));
    let (writer, prepared) = prepare(&mut writers).remove(0);
    let sent = sent.try_recv().unwrap();
    assert!(!written.is_answered() && stored(&store, &key).is_none());
    writer.commit(prepared);
    assert_eq!(written.wait(), Ok(sent));
}

#[test]
fn a_second_write_of_a_key_a_conditional_write_and_a_hint_are_synced_first() {
    let (store, mut writers) = open(&MemoryMachine::default());
    let ([key, other], [foreign]) = (our_keys(), foreign_keys());
    let writes = [
        begin(&store, &key, put(1, "a")),
        begin(&store, &key, put(2, "b")),
        begin(&store, &other, Mutation { condition: Some(Condition::Absent), ..put(3, "c") }),
        begin(&store, &foreign, put(4, "d")),
    ];
    drive(&mut writers);
    let were_sent = writes.map(|(written, mut sent)| written.wait().map(|_| sent.try_recv().is_ok()).unwrap());
    assert_eq!(were_sent, [true, false, false, false]);
}

#[derive(Clone, Copy)]
enum Loss {
    Crash,
    StopWithoutCommit,
    RefusedCommit,
    RefusedCommitAndRestart,
}

/// A store that has synced "a", and has sent and lost "lost".
fn after(loss: Loss, key: &ObjectKey) -> (Store, Vec<Writer>, Object) {
    let machine = MemoryMachine::default();
    let (store, mut writers) = open(&machine);
    write(&store, &mut writers, key, put(1, "a"));
    let (written, mut sent) = begin(&store, key, put(2, "lost"));
    let (writer, prepared) = prepare(&mut writers).remove(0);
    let lost = sent.try_recv().unwrap().object;
    if matches!(loss, Loss::Crash | Loss::StopWithoutCommit) {
        drop(written);
    } else {
        machine.disk.stall(true);
        writer.commit(prepared);
        assert_eq!(written.wait(), Err(StoreError::Refused(Refusal::Overloaded)));
        machine.disk.stall(false);
    }
    match loss {
        Loss::RefusedCommit => return (store, writers, lost),
        Loss::Crash => machine.disk.crash(0),
        Loss::StopWithoutCommit | Loss::RefusedCommitAndRestart => {
            drop(writers);
            block_on(store.drain());
            store.close();
        }
    }
    let (store, writers) = open(&machine);
    store.trust_counters();
    (store, writers, lost)
}

fn write(store: &Store, writers: &mut [Writer], key: &ObjectKey, write: Mutation) {
    let (written, _) = begin(store, key, write);
    drive(writers);
    written.wait().unwrap();
}

fn merge(store: &Store, writers: &mut [Writer], key: &ObjectKey, object: Object) {
    let merged = queue(store.merge(EPOCH, NONE_OVER, key.clone(), object, Role::Primary));
    drive(writers);
    merged.wait().unwrap();
}

#[test]
fn a_lost_dot_is_not_minted_again() {
    let [key] = our_keys();
    for loss in [Loss::Crash, Loss::StopWithoutCommit, Loss::RefusedCommit, Loss::RefusedCommitAndRestart] {
        let (store, mut writers, lost) = after(loss, &key);
        write(&store, &mut writers, &key, put(3, "b"));
        merge(&store, &mut writers, &key, lost);
        assert_eq!(stored(&store, &key), Some(set(["a", "lost", "b"])));
    }
}

#[test]
fn a_lost_dot_that_a_peer_returns_does_not_retire_the_directory() {
    let [key] = our_keys();
    for loss in [Loss::Crash, Loss::StopWithoutCommit, Loss::RefusedCommit, Loss::RefusedCommitAndRestart] {
        let (store, mut writers, lost) = after(loss, &key);
        merge(&store, &mut writers, &key, lost);
        write(&store, &mut writers, &key, put(3, "b"));
        assert_eq!(stored(&store, &key), Some(set(["a", "lost", "b"])));
    }
}

#[test]
fn a_last_write_wins_write_is_synced_first_if_its_timestamp_is_ahead_of_the_clock() {
    let (store, mut writers) = open(&MemoryMachine::default());
    let [key] = our_keys();
    let were_sent = [(1, 50), (2, 50), (3, 40), (4, 60)].map(|(number, wall)| {
        let write = Mutation { kind: ValueKind::LastWriteWins, wall: Hlc::from_millis(wall), ..put(number, "a") };
        let (_written, mut sent) = begin(&store, &key, write);
        drive(&mut writers);
        sent.try_recv().is_ok()
    });
    assert_eq!(were_sent, [true, false, false, true]);
}

/// A start on a full disk keeps the number of the run that has crashed.
#[test]
fn a_lost_dot_does_not_retire_a_store_that_was_opened_on_a_full_disk() {
    let (machine, [key]) = (MemoryMachine::default(), our_keys());
    let (store, mut writers) = open(&machine);
    write(&store, &mut writers, &key, put(1, "a"));
    let (_written, mut sent) = begin(&store, &key, put(2, "lost"));
    drop(prepare(&mut writers));
    machine.disk.crash(0);
    machine.disk.refuse_writes(true);
    let (store, mut writers) = open(&machine);
    let merged = queue(store.merge(EPOCH, NONE_OVER, key.clone(), sent.try_recv().unwrap().object, Role::Primary));
    drive(&mut writers);
    assert_eq!(merged.wait(), Err(StoreError::Refused(Refusal::DiskFull)));
    assert_eq!(*store.health().borrow(), Health::Serving);
}
