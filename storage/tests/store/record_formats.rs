//! Records of every format are read, including those with options that only a newer build knows.

use std::sync::Arc;

use starling_core::coordinate::Mutation;
use starling_core::ids::NodeId;
use starling_core::name::ObjectKey;
use starling_core::object::Value;
use starling_core::replica::Record;
use starling_core::ring::Epoch;
use starling_core::token::Partition;
use starling_core::tombstone_gc::RoundId;
use starling_core::tree::ReplicationClass;
use starling_core::wall::WallTime;
use starling_storage::{Batch, Engine, EngineError, MemoryDisk, MemoryEngine, Space, Store, inspect, salvage};

use crate::support::{EPOCH, block_on, open, our_keys, put, put_after, record_key, set, stored};

pub fn fixture(name: &str) -> Vec<u8> {
    let mut lines = include_str!("../fixtures/records.txt").lines().filter_map(|line| line.split_once(' '));
    let hex = lines.find(|(first, _)| *first == name).unwrap().1.trim();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn decoded(name: &str) -> Record {
    let [key] = our_keys();
    inspect::record(&record_key(&key), &fixture(name)).unwrap().record
}

fn engine() -> Arc<dyn Engine> {
    Arc::new(MemoryEngine::open(MemoryDisk::default()))
}

fn overwrite(engine: &dyn Engine, space: Space, key: &[u8], value: Vec<u8>) {
    let mut batch = Batch::default();
    batch.put(space, key, value);
    engine.commit(batch).unwrap();
}

/// The store's own first write makes the index entries that belong to the fixture.
fn store_with(name: &str) -> (Store, Arc<dyn Engine>, ObjectKey) {
    let (engine, [key]) = (engine(), our_keys());
    let store = open(engine.clone());
    block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap();
    assert_eq!(engine.get(Space::Objects, &record_key(&key)).unwrap().unwrap(), fixture("6"));
    overwrite(&*engine, Space::Objects, &record_key(&key), fixture(name));
    (store, engine, key)
}

#[test]
fn a_record_of_each_format_is_read() {
    let newest = decoded("6");
    let (live, class) = (Value::live("a".into()), Some(ReplicationClass(0xff)));
    assert_eq!((&newest.object.siblings()[0].value, newest.class), (&live, class));
    assert_eq!(decoded("7"), newest);

    let salvaged = Record { object: newest.object.clone(), ..Record::default() };
    let hints_for = || [3, 4, 5].map(NodeId).into();
    assert_eq!(decoded("1"), salvaged);
    assert_eq!(decoded("2"), Record { hinted_in: Some(Epoch(0)), hints_for: hints_for(), ..salvaged });
    assert_eq!(decoded("3"), Record { hinted_in: Some(Epoch(1)), hints_for: hints_for(), ..newest.clone() });

    let (marked, round) = (decoded("4"), RoundId { epoch: Epoch(1), partition: Partition(2), number: 4 });
    assert!(marked.object.is_tombstone());
    assert_eq!(marked, Record { object: marked.object.clone(), class: None, marked_by: Some(round), ..newest.clone() });

    let expiring = decoded("5");
    assert_eq!(expiring.object.siblings()[0].value, live.expiring_at(WallTime(0x1234)));
    assert_eq!(expiring, Record { object: expiring.object.clone(), ..newest });
}

#[test]
fn a_record_with_receipts_keeps_its_encoding_and_raises_the_format_of_the_store() {
    let (engine, [key]) = (engine(), our_keys());
    let store = open(engine.clone());
    let retry = |write| block_on(store.coordinate(EPOCH, key.clone(), Mutation { is_retry: true, ..write }, None));
    let first = retry(put(1, "a")).unwrap().object;
    let second = retry(put_after(&first.seen(), 2, "a")).unwrap().object;
    assert_eq!(engine.get(Space::Objects, &record_key(&key)).unwrap().unwrap(), fixture("6-receipts"));
    assert_eq!(decoded("6-receipts").object, second);
    assert_eq!(engine.get(Space::Meta, b"identity").unwrap().unwrap()[0], 4);
}

#[test]
fn an_unknown_optional_part_is_skipped_and_the_next_write_drops_it() {
    for name in ["7-optional-in-record", "7-optional-in-value"] {
        assert_eq!(decoded(name), decoded("6"));
        let (store, engine, key) = store_with(name);
        block_on(store.coordinate(EPOCH, key.clone(), put(2, "b"), None)).unwrap();
        assert_eq!(stored(&store, &key), Some(set(["a", "b"])));
        assert_eq!(engine.get(Space::Objects, &record_key(&key)).unwrap().unwrap()[0], 6);
    }
}

#[test]
fn a_record_with_an_unknown_required_part_is_refused_in_words_and_kept() {
    for (name, options) in [("7-required-in-record", "RecordOptions"), ("7-required-in-value", "ValueOptions")] {
        let (store, old, key) = store_with(name);
        let words = format!("it requires option 100 of {options}, which this build does not know; start the newer");
        assert!(store.get(&key).unwrap_err().to_string().contains(&words));
        let refused = block_on(store.coordinate(EPOCH, key.clone(), put(2, "b"), None)).unwrap_err();
        assert!(refused.to_string().contains(&words));
        assert_eq!(old.get(Space::Objects, &record_key(&key)).unwrap().unwrap(), fixture(name));
        assert_eq!(*store.damage().borrow(), None);

        let salvaged = salvage(&*old, &*engine());
        assert!(matches!(&salvaged, Err(EngineError::Newer(reason)) if reason.contains(&words)), "{salvaged:?}");
    }
}

#[test]
fn a_start_raises_the_format_of_the_store_to_2_and_never_lowers_it() {
    for (before, after) in [(1, 2), (2, 2), (3, 3), (4, 4)] {
        let engine = engine();
        drop(open(engine.clone()));
        overwrite(&*engine, Space::Meta, b"identity", vec![before, 1, 101]);
        drop(open(engine.clone()));
        assert_eq!(engine.get(Space::Meta, b"identity").unwrap().unwrap(), vec![after, 1, 101]);
    }
}
