//! One replica's part of a range read.

use starling_core::name::{BucketType, ObjectKey};
use starling_core::range::{Detail, Direction, Span};
use starling_core::replica::Record;
use starling_storage::{Batch, Flaw, Space, StoreError, inspect};

use crate::support::machine::{Machine, on_every_machine};
use crate::support::{EPOCH, NOW, block_on, layout, open, put};
use crate::typed_buckets::bucket;

on_every_machine![
    a_range_stops_before_a_damaged_record_and_never_skips_it,
    an_ordered_record_has_an_outline_of_a_fixed_format_that_ranges_read_and_checks_verify
];

fn a_range_stops_before_a_damaged_record_and_never_skips_it(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    let keys = ["g/1", "g/2", "g/3"].map(|name| ObjectKey::new(bucket(BucketType::Ordered), name).unwrap());
    for key in &keys {
        block_on(store.coordinate(EPOCH, key.clone(), put(1, "v"), None)).unwrap();
    }
    let ((at, record), mut batch) = (engine.scan(Space::Objects, &[], None, 3).unwrap().remove(1), Batch::default());
    batch.put(Space::Objects, at.to_vec(), record.slice(..3));
    engine.commit(batch).unwrap();

    let read = |from: &'static str, direction| {
        let span = Span { from: from.into(), until: "g0".into(), direction };
        let page = store.read_range(&keys[0], &span, 10, Detail::Object, NOW);
        page.map(|page| (Vec::from_iter(page.records.into_iter().map(|record| record.key)), page.has_more))
    };
    let only = |index: usize| vec![keys[index].key().clone()];
    assert_eq!(read("g/", Direction::Ascending), Ok((only(0), true)));
    assert_eq!(read("g/", Direction::Descending), Ok((only(2), true)));
    assert!(matches!(read("g/2", Direction::Ascending), Err(StoreError::Damaged(_))));
    assert_eq!(read("g/3", Direction::Ascending), Ok((only(2), false)));
}

fn an_ordered_record_has_an_outline_of_a_fixed_format_that_ranges_read_and_checks_verify(machine: &dyn Machine) {
    let engine = machine.engine();
    let (store, key) = (open(engine.clone()), ObjectKey::new(bucket(BucketType::Ordered), "g/1").unwrap());
    let object = block_on(store.coordinate(EPOCH, key.clone(), put(1, "v"), None)).unwrap().object;
    let (record_at, record) = engine.scan(Space::Objects, &[], None, 1).unwrap().remove(0);
    let outline_at = [&[5], &record_at[..]].concat();
    let stored = inspect::record(&record_at, &engine.get(Space::Trees, &outline_at).unwrap().unwrap()).unwrap();
    assert_eq!(stored.record, Record { object: object.outline(), ..Record::default() });
    let flaws = || store.verify(layout().partition_of(&key)).unwrap().flaws;
    assert_eq!(flaws(), []);

    let mut batch = Batch::default();
    batch.delete(Space::Objects, record_at.to_vec());
    engine.commit(batch).unwrap();
    let span = Span { from: "g/".into(), until: "g0".into(), direction: Direction::Ascending };
    let page = store.read_range(&key, &span, 10, Detail::Outline, NOW).unwrap();
    assert_eq!(page.records[0].object, Some(object.outline()));
    assert_eq!(flaws(), vec![Flaw::LeafWithoutRecord(key.clone()); 2], "the leaf and the outline");

    let mut batch = Batch::default();
    batch.put(Space::Objects, record_at.to_vec(), record);
    batch.delete(Space::Trees, outline_at);
    engine.commit(batch).unwrap();
    assert_eq!(flaws(), [Flaw::WrongLeaf(key.clone())]);
}
