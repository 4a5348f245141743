//! Building an index over older records, and deleting the entries of a dropped index.

use starling_core::ids::DirectoryId;
use starling_storage::store::Build;
use starling_storage::{Identity, StoreLimits, salvage};

use super::*;
use crate::driven;
use crate::support::{identity, layout, queue};

fn next_step(store: &Store, max_bytes: usize) -> BuildStep {
    store.build_step(&plain(), store.index_build(ID).unwrap(), max_bytes).unwrap()
}

#[test]
fn a_build_indexes_the_current_values_of_keys_that_change_after_its_scan() {
    let (store, [untouched, same, changed, deleted, new]) = (open(engine()), our_keys());
    let [.., last] = [&untouched, &same, &changed, &deleted].map(|key| write(&store, key, 1, "old"));
    define(&store, &plain(), &[ID]);
    let step = next_step(&store, 1 << 20);
    write(&store, &same, 2, "old");
    write(&store, &changed, 3, "new");
    write(&store, &new, 4, "new");
    block_on(store.coordinate(EPOCH, deleted, delete_after(&last.seen(), 5), None)).unwrap();
    assert_eq!((entries(&store), verified(&store)), (None, EntryCounts::default()));
    finish_step(&store, ID, step);
    assert_entries(&store, &[("old", &untouched), ("old", &same), ("new", &changed), ("new", &new)]);
}

#[test]
fn a_build_waits_for_an_older_batch_and_can_share_a_batch_with_a_write() {
    let ((store, mut writers), [key]) = (driven::open(&MemoryMachine::default()), our_keys());
    let first = queue(store.coordinate(EPOCH, key.clone(), put(1, &json("old")), None));
    let (writer, prepared) = driven::prepare(&mut writers).remove(0);
    define(&store, &plain(), &[ID]);
    let mut builds = queue(store.unfinished_builds());
    assert!(!builds.is_answered());
    writer.commit(prepared);
    let (seen, (_, from)) = (first.wait().unwrap().object.seen(), builds.wait().remove(0));

    let step = next_step(&store, 1 << 20);
    let mut second = queue(store.coordinate(EPOCH, key.clone(), put_after(&seen, 2, &json("new")), None));
    let mut built = queue(store.index_many(EPOCH, ID, vec![(key.clone(), IndexWork::Build)]));
    driven::drive(&mut writers);
    assert!(second.is_answered() && built.is_answered());
    store.advance_build(ID, &from, step.next).unwrap();
    assert_entries(&store, &[("new", &key)]);
}

#[test]
fn a_build_resumes_after_a_crash() {
    let (machine, keys) = (MemoryMachine::default(), ["a", "b", "c", "d"].map(|name| key("b", name)));
    let store = open(machine.engine());
    for key in &keys {
        write(&store, key, 1, "red");
    }
    define(&store, &plain(), &[ID]);
    finish_step(&store, ID, next_step(&store, 1));
    machine.disk.crash(0);
    drop(store);

    let store = open(machine.engine());
    assert_eq!((entries(&store), next_step(&store, 1 << 20).keys.len()), (None, 3));
    build(&store, &plain(), ID);
    assert_eq!(store.index_build(ID), Some(Build::Done { records: 4 }));
    assert_entries(&store, &keys.each_ref().map(|key| ("red", key)));
}

#[test]
fn a_restarted_build_discards_its_running_step_and_survives_a_crash() {
    let (machine, [key]) = (MemoryMachine::default(), our_keys());
    let store = open(machine.engine());
    write(&store, &key, 1, "red");
    define(&store, &plain(), &[ID]);
    let running = next_step(&store, 1 << 20);
    store.restart_build(ID).unwrap();
    finish_step(&store, ID, running);
    assert_eq!(entries(&store), None);

    assert_eq!(block_on(store.unfinished_builds()).len(), 1);
    build(&store, &plain(), ID);
    assert_entries(&store, &[("red", &key)]);
    store.restart_build(ID).unwrap();
    machine.disk.crash(0);
    drop(store);
    assert_eq!(entries(&open(machine.engine())), None);
}

#[test]
fn a_purge_survives_a_restart_and_deletes_only_the_dropped_index() {
    let (engine, [key], dropped) = (engine(), our_keys(), IndexId(ID.0 - 1));
    let store = open_indexed(engine.clone());
    define(&store, &plain(), &[dropped, ID]);
    let running = store.index_build(dropped).unwrap();
    write(&store, &key, 1, "old");
    define(&store, &plain(), &[ID]);
    write(&store, &key, 2, "new");
    // A late step must not bring the index back.
    store.advance_build(dropped, &running, Build::Done { records: 1 }).unwrap();
    assert_eq!(raw_entries(&*engine).len(), 2);
    drop(store);

    let store = open(engine.clone());
    while let Some(Build::Dropped { deleted }) = store.index_build(dropped) {
        store.purge_step(dropped, deleted).unwrap();
    }
    assert_eq!(raw_entries(&*engine).len(), 1);
    assert_entries(&store, &[("new", &key)]);
    drop(store);
    assert_eq!(open(engine).index_build(dropped), None);
}

#[test]
fn a_salvaged_store_keeps_the_definitions_and_builds_again() {
    let (old, new, [key]) = (engine(), engine(), our_keys());
    write(&open_indexed(old.clone()), &key, 1, "red");
    salvage(&*old, &*new).unwrap();
    let identity = Identity { directory: DirectoryId(201), ..identity() };
    let store = Store::open_engine(new, identity, StoreLimits::default()).unwrap();
    store.adopt(layout()).unwrap();
    assert_eq!(entries(&store), None);
    build(&store, &plain(), ID);
    assert_entries(&store, &[("red", &key)]);
}
