//! One replica's part of a range read.

use std::time::Duration;

use starling_core::coordinate::Mutation;
use starling_core::ids::RequestId;
use starling_core::name::{BucketName, BucketType, ObjectKey};
use starling_core::object::{Object, Value};
use starling_core::range::{Detail, Direction, Omit, RangeRecord, Span, next_after};
use starling_core::replica::Record;
use starling_core::strict::{Attempt, Ballot, Change, Moment, Precondition, Register, Vote, Write};
use starling_core::token::Token;
use starling_storage::{Batch, Flaw, Space, Store, StoreError, inspect, salvage};

use crate::support::machine::{Machine, MemoryMachine, on_every_machine};
use crate::support::{EPOCH, NOW, US, block_on, layout, open, primaries, put};
use crate::typed_buckets::bucket;

const VOTE: Vote = Vote { ballot: Ballot(1 << 44 | 5), needed: 2 };

on_every_machine![
    a_range_stops_before_a_damaged_record_and_never_skips_it,
    an_ordered_record_has_an_outline_of_a_fixed_format_that_ranges_read_and_checks_verify,
    a_check_finds_an_old_outline,
    a_range_leaves_out_most_tombstones_but_no_expired_value,
    a_strict_tombstone_is_sent_once_a_higher_ballot_is_promised,
    a_store_remembers_the_table_catalog_after_a_restart_and_a_salvage,
    a_salvage_writes_the_outlines_of_both_ordered_types,
    the_outline_of_a_strict_key_has_the_ballot_and_the_vote_of_its_record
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
        let page = store.read_range(&keys[0], &span, 10, Detail::Object, Omit::Nothing, NOW).map(|page| page.sent);
        page.map(|page| (Vec::from_iter(page.records.into_iter().map(|record| record.key)), page.has_more))
    };
    let only = |index: usize| vec![keys[index].key().clone()];
    assert_eq!(read("g/", Direction::Ascending), Ok((only(0), true)));
    assert_eq!(read("g/", Direction::Descending), Ok((only(2), true)));
    assert!(matches!(read("g/2", Direction::Ascending), Err(StoreError::Damaged(_))));
    assert_eq!(read("g/3", Direction::Ascending), Ok((only(2), false)));
}

fn a_range_leaves_out_most_tombstones_but_no_expired_value(machine: &dyn Machine) {
    let store = open(machine.engine());
    let key = |number: usize| ObjectKey::new(bucket(BucketType::Ordered), format!("g/{number:03}")).unwrap();
    for number in 0..200 {
        let value = if number == 150 { Value::live("v".into()).expiring_at(NOW) } else { Value::Tombstone };
        block_on(store.coordinate(EPOCH, key(number), Mutation { value, ..put(1, "") }, None)).unwrap();
    }
    let span = Span { from: "g/".into(), until: "g0".into(), direction: Direction::Ascending };
    let page = store.read_range(&key(0), &span, 10, Detail::Nothing, Omit::Tombstones, NOW).unwrap();
    let sent = (0..200).filter(|number| *number == 150 || Token::of(&key(*number)).0.is_multiple_of(64));
    let sent: Vec<_> = sent.map(|number| key(number).key().clone()).collect();
    assert_eq!(page.omitted.iter().map(|stretch| stretch.count as usize).sum::<usize>(), 200 - sent.len());
    assert_eq!(Vec::from_iter(page.sent.records.into_iter().map(|record| record.key)), sent);
}

fn a_strict_tombstone_is_sent_once_a_higher_ballot_is_promised(machine: &dyn Machine) {
    let (store, key) = (open(machine.engine()), our_key(BucketType::OrderedStrict));
    let moment = Moment { now: NOW, retry_window: Duration::from_secs(10), lapsed: None };
    let tombstone =
        Register::open(BucketType::OrderedStrict, &Object::default(), moment).unwrap().into_object(VOTE.ballot);
    block_on(store.accept_proposal(EPOCH, key.clone(), tombstone, VOTE)).unwrap().unwrap();
    let span = Span { from: key.key().clone(), until: next_after(key.key()).into(), direction: Direction::Ascending };
    let read = || store.read_range(&key, &span, 1, Detail::Nothing, Omit::ChosenTombstones { voters: 2 }, NOW).unwrap();
    assert_eq!((read().sent.records.len(), read().omitted.len()), (0, 1));
    block_on(store.promise_ballot(layout().partition_of(&key), Token::of(&key), VOTE.ballot.plus(1))).unwrap();
    assert_eq!((read().sent.records.len(), read().omitted.len()), (1, 0));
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
    let page = store.read_range(&key, &span, 10, Detail::Outline, Omit::Nothing, NOW).unwrap().sent;
    assert_eq!(page.records[0].object, Some(object.outline()));
    assert_eq!(flaws(), vec![Flaw::LeafWithoutRecord(key.clone()); 2], "the leaf and the outline");

    let mut batch = Batch::default();
    batch.put(Space::Objects, record_at.to_vec(), record);
    batch.delete(Space::Trees, outline_at);
    engine.commit(batch).unwrap();
    assert_eq!(flaws(), [Flaw::WrongLeaf(key.clone())]);
}

fn a_check_finds_an_old_outline(machine: &dyn Machine) {
    let engine = machine.engine();
    let (store, key) = (open(engine.clone()), our_key(BucketType::Ordered));
    block_on(store.coordinate(EPOCH, key.clone(), put(1, "old"), None)).unwrap();
    let (outline_at, old) = engine.scan(Space::Trees, &[5], None, 1).unwrap().remove(0);
    block_on(store.coordinate(EPOCH, key.clone(), put(2, "new"), None)).unwrap();
    let flaws = || store.verify(layout().partition_of(&key)).unwrap().flaws;
    assert_eq!(flaws(), []);

    let mut batch = Batch::default();
    batch.put(Space::Trees, outline_at.to_vec(), old);
    engine.commit(batch).unwrap();
    assert_eq!(flaws(), [Flaw::WrongLeaf(key.clone())]);
}

fn a_salvage_writes_the_outlines_of_both_ordered_types(machine: &dyn Machine) {
    let new_machine = MemoryMachine::default();
    let (from, to) = (machine.engine(), new_machine.engine());
    let (old, keys) = (open(from.clone()), [BucketType::Ordered, BucketType::OrderedStrict].map(our_key));
    block_on(old.coordinate(EPOCH, keys[0].clone(), put(1, "v"), None)).unwrap();
    accept(&old, &keys[1]);
    assert_eq!(salvage(&*from, &*to).unwrap().records, 2);

    let new = open(to);
    for key in &keys {
        let outline = old.get(key).unwrap().unwrap().outline();
        assert_eq!(read_in_range(&new, key, Detail::Outline).object, Some(outline));
        assert_eq!(new.verify(layout().partition_of(key)).unwrap().flaws, []);
    }
}

fn the_outline_of_a_strict_key_has_the_ballot_and_the_vote_of_its_record(machine: &dyn Machine) {
    let (store, key) = (open(machine.engine()), our_key(BucketType::OrderedStrict));
    accept(&store, &key);
    let held = read_in_range(&store, &key, Detail::Object).held.unwrap();
    assert_eq!((held.ballot, held.vote), (VOTE.ballot, Some(VOTE)));
    assert_eq!(read_in_range(&store, &key, Detail::Nothing).held, Some(held));
}

fn a_store_remembers_the_table_catalog_after_a_restart_and_a_salvage(machine: &dyn Machine) {
    let new_machine = MemoryMachine::default();
    let (from, to) = (machine.engine(), new_machine.engine());
    let old = open(from.clone());
    accept(&old, &our_key(BucketType::OrderedStrict));
    assert!(!old.has_table_catalog());
    accept(&old, &our_key_in(&BucketName::table_catalog()));
    assert!(old.has_table_catalog());
    drop(old);
    salvage(&*from, &*to).unwrap();
    assert_eq!([from, to].map(|engine| open(engine).has_table_catalog()), [true; 2]);
}

fn our_key(bucket_type: BucketType) -> ObjectKey {
    our_key_in(&bucket(bucket_type))
}

fn our_key_in(bucket: &BucketName) -> ObjectKey {
    let mut keys = (0..100).map(|number| ObjectKey::new(bucket.clone(), format!("g{number}/1")).unwrap());
    keys.find(|key| primaries(key).contains(&US)).unwrap()
}

fn accept(store: &Store, key: &ObjectKey) {
    let moment = Moment { now: NOW, retry_window: Duration::from_secs(10), lapsed: None };
    let mut register = Register::open(BucketType::OrderedStrict, &Object::default(), moment).unwrap();
    let (precondition, change) = (Precondition::default(), Change::Set(Value::live("v".into())));
    register.apply(&Write { request: RequestId(1), date: NOW, attempt: Attempt::First, precondition, change });
    block_on(store.accept_proposal(EPOCH, key.clone(), register.into_object(VOTE.ballot), VOTE)).unwrap().unwrap();
}

fn read_in_range(store: &Store, key: &ObjectKey, detail: Detail) -> RangeRecord {
    let span = Span { from: key.key().clone(), until: next_after(key.key()).into(), direction: Direction::Ascending };
    store.read_range(key, &span, 1, detail, Omit::Nothing, NOW).unwrap().sent.records.pop_front().unwrap()
}
