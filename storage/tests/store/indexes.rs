//! The entries of secondary indexes follow their records. All tests use one index on the field `c`.

mod builds;
mod retained;
mod verify;

use std::sync::Arc;

use bytes::Bytes;
use starling_core::index::{BucketIndexes, Definition, IndexId, Source, Term};
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::Object;
use starling_core::range::{Direction, Span};
use starling_core::report::Role;
use starling_core::tombstone_gc::ExpiryCutoff;
use starling_core::wall::WallTime;
use starling_storage::store::{BuildStep, EntryCounts, IndexPosition};
use starling_storage::{Arrival, Engine, IndexWork, Space, Store, StoreLimits};

use crate::driven;
use crate::support::machine::{Machine, MemoryMachine, on_every_machine};
use crate::support::{
    EPOCH, NONE_OVER, NOW, Peer, block_on, delete_after, foreign_keys, identity, key, layout, open, our_keys,
    primaries, put, put_after, put_until, queue,
};
use crate::tombstone_gc::{end, mark_by, round};
use crate::typed_buckets::{bucket, store_format};

const ID: IndexId = IndexId(7);

on_every_machine![entries_follow_writes_and_deletes, entries_follow_copies_from_other_nodes];

fn entries_follow_writes_and_deletes(machine: &dyn Machine) {
    let (store, [ours]) = (open_indexed(machine.engine()), our_keys());
    write(&store, &key("other", "k"), 1, "unindexed");
    write(&store, &ours, 2, "red");
    block_on(store.coordinate(EPOCH, ours.clone(), put(3, &json("blue")), None)).unwrap();
    assert_entries(&store, &[("blue", &ours), ("red", &ours)]);
    let seen = write(&store, &ours, 4, "red").seen();
    assert_entries(&store, &[("red", &ours)]);

    let written = block_on(store.coordinate(EPOCH, ours.clone(), put_after(&seen, 5, "no JSON"), None)).unwrap();
    assert_eq!(entries(&store), Some(vec![Term::LEFT_OUT.entry(ours.key())]));
    assert_eq!(store.metrics().index_left_out.load(std::sync::atomic::Ordering::Relaxed), 1);
    block_on(store.coordinate(EPOCH, ours, delete_after(&written.object.seen(), 6), None)).unwrap();
    assert_entries(&store, &[]);
}

fn entries_follow_copies_from_other_nodes(machine: &dyn Machine) {
    let (store, [merged, copied]) = (open_indexed(machine.engine()), our_keys());
    let mut peer = Peer::with(201, 1, &json("old"));
    let old = peer.object.clone();
    let new = peer.write(put_after(&old.seen(), 2, &json("new"))).clone();
    block_on(store.merge(EPOCH, NONE_OVER, merged.clone(), old.clone(), Role::Primary)).unwrap();
    block_on(store.copy(EPOCH, copied.clone(), old.clone())).unwrap();
    assert_entries(&store, &[("old", &merged), ("old", &copied)]);
    // The old object arrives again after the new one.
    for object in [new, old] {
        let bulk = |key: &ObjectKey| vec![(key.clone(), object.clone())];
        assert_eq!(block_on(store.merge_many(EPOCH, NONE_OVER, bulk(&merged), Arrival::Replicated)), [Ok(())]);
        assert_eq!(block_on(store.copy_many(EPOCH, bulk(&copied))), [Ok(())]);
        assert_entries(&store, &[("new", &merged), ("new", &copied)]);
    }
}

#[test]
fn a_hinted_copy_has_entries_until_the_last_primary_confirms_it() {
    let (store, [key]) = (open_indexed(engine()), foreign_keys());
    let (object, role) =
        (Peer::with(201, 1, &json("red")).object, Role::Fallback { stands_in_for: primaries(&key)[0] });
    block_on(store.merge(EPOCH, NONE_OVER, key.clone(), object.clone(), role)).unwrap();
    for primary in primaries(&key) {
        assert_entries(&store, &[("red", &key)]);
        block_on(store.confirm(EPOCH, key.clone(), primary, object.clock().clone())).unwrap();
    }
    assert_entries(&store, &[]);
}

#[test]
fn tombstone_gc_removes_the_entries_of_an_expired_value() {
    let (store, [key]) = (open_indexed(engine()), our_keys());
    let expired = Peer::new(201).write(put_until(1, &json("red"), WallTime(5_000))).clone();
    let round = round(1, &key, &expired);
    block_on(store.merge(EPOCH, NONE_OVER, key.clone(), expired, Role::Primary)).unwrap();
    assert_entries(&store, &[("red", &key)]);
    store.promise_gc(&round).unwrap();
    assert!(mark_by(ExpiryCutoff::By(NOW), &store, &round, &key) && end(&store, &round, &key));
    assert_entries(&store, &[]);
    write(&store, &key, 2, "red");
    assert_entries(&store, &[("red", &key)]);
}

#[test]
fn the_entries_that_a_delete_removes_count_towards_the_size_of_its_batch() {
    let limits = StoreLimits { writers: 1, weighs_records: true, ..StoreLimits::default() };
    let (store, mut writers) = Store::open_driven(engine(), identity(), limits).unwrap();
    store.adopt(layout()).unwrap();
    let texts: Vec<String> = (0..25).map(|number| format!("{number:04000}")).collect();
    let (keys, value) = (our_keys::<4>(), format!(r#"{{"c":{texts:?}}}"#));
    let seen = keys.map(|key| {
        let written = queue(store.coordinate(EPOCH, key.clone(), put(1, &value), None));
        driven::drive(&mut writers);
        (key, written.wait().unwrap().object.seen())
    });
    // The entries of each key have about 3 MiB in all indexes together.
    define(&store, &plain(), &(10..42).map(IndexId).collect::<Vec<_>>());
    let mut deletes = seen.map(|(key, seen)| queue(store.coordinate(EPOCH, key, delete_after(&seen, 2), None)));
    driven::drive(&mut writers);
    assert_eq!(deletes.each_mut().map(|delete| delete.is_answered()), [true, true, true, false]);
}

/// If this test fails, fix the code and not the test.
#[test]
fn the_formats_have_not_changed_and_a_definition_raises_the_store_format() {
    let engine = engine();
    let store = open(engine.clone());
    let meta = |key: &[u8]| engine.get(Space::Meta, key).unwrap().unwrap().to_vec();
    let state = || meta(b"build/\0\0\0\0\0\0\0\x07");
    write(&store, &key("b", "k"), 1, "red");
    assert_eq!(store_format(&*engine), 2);

    define(&store, &plain(), &[ID]);
    assert_eq!(store_format(&*engine), 4);
    // The format, the bucket, the revision, and one definition with its name, id, kind of source and fields.
    assert_eq!(meta(b"indexes/default/b"), b"\x01\x01b\x01\x01\x02i7\x07\0\x01\x01c");
    assert_eq!(state(), [1, 7, 0, 0, 0, 0]);
    build(&store, &plain(), ID);
    assert_eq!(state(), [1, 7, 1, 1]);
    assert_eq!(raw_entries(&*engine), [(b"\x04\0\0\0\0\0\0\0\x07\0\x40red\0\x01\0k".to_vec(), Vec::new())]);
    define(&store, &plain(), &[]);
    assert_eq!(state(), [1, 7, 2, 0]);
}

fn engine() -> Arc<dyn Engine> {
    MemoryMachine::default().engine()
}

fn plain() -> BucketName {
    bucket(BucketType::Default)
}

fn json(colour: &str) -> String {
    format!(r#"{{"c":"{colour}"}}"#)
}

fn term(colour: &str) -> Term {
    Term::of(&[colour.into()])
}

fn open_indexed(engine: Arc<dyn Engine>) -> Store {
    let store = open(engine);
    define(&store, &plain(), &[ID]);
    build(&store, &plain(), ID);
    store
}

/// Gives the bucket exactly these indexes.
fn define(store: &Store, bucket: &BucketName, ids: &[IndexId]) {
    let source = Source::of_fields(["c"]).unwrap();
    let index =
        |id: &IndexId| Definition { name: format!("i{}", id.0).parse().unwrap(), id: *id, source: source.clone() };
    let (revision, definitions) = (store.catalog().of(bucket).revision + 1, ids.iter().map(index).collect());
    store.learn_indexes(&[(bucket.clone(), BucketIndexes { revision, definitions })]).unwrap();
}

fn build(store: &Store, bucket: &BucketName, id: IndexId) {
    while let Some(from) = store.index_build(id).filter(|build| !build.is_done()) {
        finish_step(store, id, store.build_step(bucket, from, 1 << 20).unwrap());
    }
}

fn finish_step(store: &Store, id: IndexId, step: BuildStep) {
    let work = step.keys.into_iter().map(|key| (key, IndexWork::Build)).collect();
    block_on(store.index_many(EPOCH, id, work)).into_iter().for_each(Result::unwrap);
    store.advance_build(id, &store.index_build(id).unwrap(), step.next).unwrap();
}

/// Replaces all values of the key, as write number `n`.
fn write(store: &Store, key: &ObjectKey, n: u64, colour: &str) -> Object {
    let seen = store.get(key).unwrap().unwrap_or_default().seen();
    block_on(store.coordinate(EPOCH, key.clone(), put_after(&seen, n, &json(colour)), None)).unwrap().object
}

/// None unless the index is built.
fn entries(store: &Store) -> Option<Vec<Bytes>> {
    let all = Span { from: Bytes::new(), until: Bytes::from_static(&[0xff]), direction: Direction::Ascending };
    store.read_index(ID, &all, usize::MAX).unwrap().map(|page| page.entries)
}

/// The stored keys and values of all entries and markers.
fn raw_entries(engine: &dyn Engine) -> Vec<(Vec<u8>, Vec<u8>)> {
    let all = engine.scan(Space::Trees, &[4], None, usize::MAX).unwrap();
    all.into_iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
}

/// The sums of a complete check.
fn verified(store: &Store) -> EntryCounts {
    let (mut sums, mut next) = (EntryCounts::default(), Some(IndexPosition::first()));
    while let Some(step) = next.and_then(|from| store.verify_indexes(from).unwrap()) {
        sums.checked += step.counts.checked;
        sums.missing += step.counts.missing;
        sums.stale += step.counts.stale;
        next = step.next;
    }
    sums
}

/// Also asserts that a check finds no flaw.
#[track_caller]
fn assert_entries(store: &Store, expected: &[(&str, &ObjectKey)]) {
    let mut expected: Vec<Bytes> = expected.iter().map(|(colour, key)| term(colour).entry(key.key())).collect();
    expected.sort();
    assert_eq!(entries(store).unwrap(), expected);
    assert_eq!(verified(store), EntryCounts { checked: expected.len() as u64, missing: 0, stale: 0 });
}
