//! The check of indexes finds planted flaws, and raises no false alarm while the store changes.

use starling_storage::Batch;

use super::retained::{release, with_replaced_red};
use super::*;
use crate::support::gate::Gate;

#[test]
fn a_check_finds_missing_and_stale_entries_in_all_steps_of_all_indexes() {
    let (engine, [many, one, absent], last) = (engine(), our_keys(), IndexId(u64::MAX));
    let store = open_indexed(engine.clone());
    define(&store, &plain(), &[ID, last]);
    build(&store, &plain(), last);
    let numbers = format!(r#"{{"c":{:?}}}"#, Vec::from_iter(0..99));
    for key in [many, key("b", "x"), key("b", "y")] {
        block_on(store.coordinate(EPOCH, key, put(1, &numbers), None)).unwrap();
    }
    write(&store, &one, 2, "red");
    assert_eq!(verified(&store), EntryCounts { checked: 2 * 298, missing: 0, stale: 0 });

    // Texts sort after the numbers, so these entries are beyond the first step.
    let at = |id: IndexId, entry: &[u8]| [&[4], id.0.to_be_bytes().as_slice(), &[0], entry].concat();
    let mut batch = Batch::default();
    batch.delete(Space::Trees, at(last, &term("red").entry(one.key())));
    batch.put(Space::Trees, at(ID, &term("blue").entry(one.key())), Bytes::new());
    batch.put(Space::Trees, at(ID, &term("red").entry(absent.key())), Bytes::new());
    batch.put(Space::Trees, at(last, b"not a term"), Bytes::new());
    engine.commit(batch).unwrap();
    assert_eq!(verified(&store), EntryCounts { checked: 2 * 298 + 2, missing: 1, stale: 3 });
}

#[test]
fn a_check_of_large_records_takes_several_calls_and_counts_each_record_once() {
    let engine = engine();
    let store = open_indexed(engine.clone());
    let large = format!(r#"{{"c":"red","padding":"{}"}}"#, "x".repeat(400 << 10));
    for key in our_keys::<5>() {
        block_on(store.coordinate(EPOCH, key, put(1, &large), None)).unwrap();
    }
    assert_eq!(verified(&store), EntryCounts { checked: 5, missing: 0, stale: 0 });

    let mut batch = Batch::default();
    for (entry, _) in raw_entries(&*engine) {
        batch.delete(Space::Trees, entry);
    }
    engine.commit(batch).unwrap();
    let first = store.verify_indexes(IndexPosition::first()).unwrap().unwrap();
    assert!((1..5).contains(&first.counts.missing), "the first call has found {:?}", first.counts);
    assert_eq!(verified(&store), EntryCounts { checked: 0, missing: 5, stale: 0 });
}

#[test]
fn a_write_a_drop_or_a_release_during_a_check_raises_no_false_alarm() {
    fn with_red(engine: Arc<dyn Engine>) -> Store {
        let store = open_indexed(engine);
        write(&store, &key("b", "k"), 1, "red");
        store
    }
    fn overwrite(store: &Store) {
        write(store, &key("b", "k"), 2, "blue");
    }
    interrupt_each_read(with_red, overwrite);
    interrupt_each_read(with_red, |store| {
        define(store, &plain(), &[]);
        overwrite(store);
    });
    interrupt_each_read(with_replaced_red, |store| release(store, 1, "red"));
}

/// Repeats a check on new stores, and makes the change one read later each time.
fn interrupt_each_read(prepare: fn(Arc<dyn Engine>) -> Store, change: fn(&Store)) {
    for reads in 0.. {
        let gate = Gate::before(engine());
        let store = Arc::new(prepare(gate.clone()));
        let changed = Arc::clone(&store);
        gate.interrupt_get(reads, move || change(&changed));
        let counts = verified(&store);
        assert_eq!((counts.missing, counts.stale), (0, 0), "a change after {reads} reads");
        if gate.cancel_interruption() {
            assert!(reads >= 3, "the check has made only {reads} reads");
            break;
        }
    }
}
