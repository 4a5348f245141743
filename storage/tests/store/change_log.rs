//! The change log: what is logged, how far a reader gets, and when a position is no longer valid.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use starling_core::feed::{LogGap, LogItem, LogPage, LogPosition, Selection};
use starling_core::ids::DirectoryId;
use starling_core::name::ObjectKey;
use starling_core::report::{Refusal, Role};
use starling_core::settings::Changes;
use starling_core::token::Partition;
use starling_core::wall::WallTime;
use starling_storage::engine::Entry;
use starling_storage::store::Retention;
use starling_storage::{Arrival, Batch, Engine, Space, Store, StoreError, StoreLimits};

use crate::driven;
use crate::support::machine::{Machine, MemoryMachine, on_every_machine};
use crate::support::{
    EPOCH, NONE_OVER, Peer, block_on, key, layout, open, open_as_it_is, open_with, our_keys, put, queue, stored,
};

on_every_machine![
    only_buckets_with_a_feed_are_logged,
    a_merge_that_changes_nothing_and_a_bulk_copy_log_no_key,
    small_pages_have_each_change_of_a_large_batch_once,
    a_page_without_a_selected_item_moves_the_position,
    a_reader_that_lags_does_not_hold_up_the_reader_of_another_bucket,
    positions_survive_a_restart_with_another_number_of_writers,
    trimming_by_size_expires_only_the_positions_before_the_deleted_entries,
    trimming_by_age_expires_only_the_positions_before_the_old_entries,
];

const KEEP_ALL: Retention = Retention { age: Duration::MAX, bytes: u64::MAX };

/// All keys of the bucket `b`.
fn selection() -> Selection {
    Selection { bucket: "b".parse().unwrap(), prefix: Bytes::new(), first: Partition(0), last: Partition(7) }
}

fn turn_feed(store: &Store, text: &str) {
    store.set(&selection().bucket, &Changes::from([("feed".to_owned(), Some(text.to_owned()))]), WallTime(5)).unwrap();
}

/// Turns the feed on, and returns the end of the log.
fn begin_feed(store: &Store) -> LogPosition {
    turn_feed(store, "on");
    end(store)
}

fn end(store: &Store) -> LogPosition {
    block_on(store.log_end()).unwrap()
}

/// Returns the end of the log after the write.
fn write(store: &Store, key: &ObjectKey) -> LogPosition {
    block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap();
    end(store)
}

fn read(store: &Store, from: LogPosition) -> Result<LogPage, LogGap> {
    store.read_log(&selection(), from, 1000).unwrap()
}

fn keys_after(store: &Store, from: LogPosition) -> Result<Vec<ObjectKey>, LogGap> {
    read(store, from).map(keys_of)
}

fn keys_of(page: LogPage) -> Vec<ObjectKey> {
    let key_of = |(_, item): (LogPosition, LogItem)| match item {
        LogItem::Changed { key, .. } => key,
        LogItem::Copied { .. } => panic!("nothing was copied"),
    };
    page.items.into_iter().map(key_of).collect()
}

fn empty_page(next: LogPosition) -> LogPage {
    LogPage { next, is_last: true, ..LogPage::default() }
}

fn entries(engine: &dyn Engine) -> Vec<Entry> {
    engine.scan(Space::Meta, b"change/", Some(b"change0".as_slice()), 99).unwrap()
}

/// A key for each of two writers.
fn keys_of_two_writers() -> [ObjectKey; 2] {
    let (layout, keys) = (layout(), || (0..99).map(|number| key("b", format!("k{number}"))));
    [0, 1].map(|writer| keys().find(|key| layout.partition_of(key).0 % 2 == writer).unwrap())
}

fn a_reader_that_lags_does_not_hold_up_the_reader_of_another_bucket(machine: &dyn Machine) {
    let store = open(machine.engine());
    let other = Selection { bucket: "other".parse().unwrap(), ..selection() };
    store.set(&other.bucket, &Changes::from([("feed".to_owned(), Some("on".to_owned()))]), WallTime(5)).unwrap();
    let start = begin_feed(&store);
    let keys = ["1", "2", "3"].map(|name| key("b", name));
    let positions = Vec::from_iter(keys.iter().map(|key| write(&store, key)));
    let late = key("other", "k");
    let end = write(&store, &late);

    let pages = store.read_log_for_all(&[(selection(), start), (other, positions[2])], 2).unwrap();
    let [lagging, recent] = <[_; 2]>::try_from(pages).unwrap().map(Result::unwrap);
    assert_eq!((lagging.next, lagging.is_last, recent.next, recent.is_last), (positions[1], false, end, true));
    assert_eq!((keys_of(lagging), keys_of(recent)), (keys[..2].to_vec(), vec![late]));
}

fn only_buckets_with_a_feed_are_logged(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    write(&store, &key("b", "before"));
    let from = begin_feed(&store);
    assert_eq!(write(&store, &key("other", "k")), from);
    assert!(entries(&*engine).is_empty());
    write(&store, &key("b", "k"));
    assert_eq!((keys_after(&store, from), entries(&*engine).len()), (Ok(vec![key("b", "k")]), 1));
    let other = Selection { bucket: "other".parse().unwrap(), ..selection() };
    assert_eq!(store.read_log(&other, from, 9), Ok(Err(LogGap::NotLogged)));
}

fn a_merge_that_changes_nothing_and_a_bulk_copy_log_no_key(machine: &dyn Machine) {
    let store = open(machine.engine());
    let from = begin_feed(&store);
    let ([merged, rebuilt, moved], object) = (our_keys(), Peer::with(201, 3, "x").object);
    for _ in 0..2 {
        block_on(store.merge(EPOCH, NONE_OVER, merged.clone(), object.clone(), Role::Primary)).unwrap();
    }
    let (partition, source, up_to) = (layout().partition_of(&moved), DirectoryId(102), LogPosition::NEVER);
    store.note_copy(partition, source, up_to).unwrap();
    let bulk = vec![(rebuilt.clone(), object.clone())];
    assert_eq!(block_on(store.merge_many(EPOCH, NONE_OVER, bulk, Arrival::BulkCopy)), [Ok(())]);
    block_on(store.copy(EPOCH, moved.clone(), object.clone())).unwrap();
    assert!(stored(&store, &rebuilt).is_some() && stored(&store, &moved).is_some());
    let expected = [
        (from.plus(1), LogItem::Changed { key: merged, clock: object.clock().clone(), author: None }),
        (from.plus(2), LogItem::Copied { partition, source, up_to }),
    ];
    assert_eq!(read(&store, from).unwrap().items, expected);
}

fn small_pages_have_each_change_of_a_large_batch_once(machine: &dyn Machine) {
    let store = open(machine.engine());
    let mut from = begin_feed(&store);
    let (keys, object) = (our_keys::<200>(), Peer::with(201, 3, "x").object);
    let bulk = keys.iter().map(|key| (key.clone(), object.clone())).collect();
    assert!(block_on(store.merge_many(EPOCH, NONE_OVER, bulk, Arrival::Replicated)).iter().all(Result::is_ok));
    let mut logged = BTreeSet::new();
    for expected in [(70, false), (70, false), (60, true)] {
        let page = store.read_log(&selection(), from, 70).unwrap().unwrap();
        assert_eq!((page.items.len(), page.is_last), expected);
        from = page.next;
        logged.extend(keys_of(page));
    }
    assert_eq!((logged, from), (BTreeSet::from(keys), end(&store)));
}

fn a_page_without_a_selected_item_moves_the_position(machine: &dyn Machine) {
    let store = open(machine.engine());
    let (from, key) = (begin_feed(&store), key("b", "k"));
    let (end, other) = (write(&store, &key), Partition(layout().partition_of(&key).0 ^ 1));
    let other_prefix = Selection { prefix: "p".into(), ..selection() };
    for selection in [other_prefix, Selection { first: other, last: other, ..selection() }] {
        assert_eq!(store.read_log(&selection, from, 9), Ok(Ok(empty_page(end))));
    }
}

fn positions_survive_a_restart_with_another_number_of_writers(machine: &dyn Machine) {
    let store = open_with(machine.engine(), StoreLimits { writers: 2, ..StoreLimits::default() });
    let (from, [first, second], third) = (begin_feed(&store), keys_of_two_writers(), key("b", "third"));
    let between = write(&store, &first);
    write(&store, &second);
    drop(store);
    let store = open_with(machine.engine(), StoreLimits { writers: 3, ..StoreLimits::default() });
    write(&store, &third);
    assert_eq!(keys_after(&store, between), Ok(vec![second.clone(), third.clone()]));
    assert_eq!(keys_after(&store, from), Ok(vec![first, second, third]));
}

fn trimming_by_size_expires_only_the_positions_before_the_deleted_entries(machine: &dyn Machine) {
    let store = open(machine.engine());
    let (from, keys) = (begin_feed(&store), ["k1", "k2", "k3"].map(|name| key("b", name)));
    let [first, second, third] = keys.each_ref().map(|key| write(&store, key));
    let two_entries = store.trim_log(KEEP_ALL).unwrap().bytes / 3 * 2;
    assert_eq!(keys_after(&store, from), Ok(keys.to_vec()));
    let size = store.trim_log(Retention { bytes: two_entries, ..KEEP_ALL }).unwrap();
    assert_eq!((size.bytes, size.exceeds_retention), (two_entries, false));
    assert_eq!((keys_after(&store, from), keys_after(&store, first)), (Err(LogGap::Trimmed), Ok(keys[1..].to_vec())));
    assert_eq!(store.trim_log(Retention { bytes: 0, ..KEEP_ALL }).unwrap().bytes, 0);
    drop(store);
    let store = open_as_it_is(machine);
    assert_eq!((keys_after(&store, second), keys_after(&store, third)), (Err(LogGap::Trimmed), Ok(Vec::new())));
}

fn trimming_by_age_expires_only_the_positions_before_the_old_entries(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    let (from, new) = (begin_feed(&store), key("b", "new"));
    let [first, second] = [&key("b", "old"), &new].map(|key| write(&store, key));
    let trim_oldest_entry = || {
        // Dates the entry back to 1970. Its time takes nine bytes, after the format.
        let ((at, entry), mut batch) = (entries(&*engine).remove(0), Batch::default());
        batch.put(Space::Meta, at.to_vec(), [&[1, 0][..], &entry[10..]].concat());
        engine.commit(batch).unwrap();
        store.trim_log(Retention { age: Duration::from_secs(365 * 24 * 3600), ..KEEP_ALL }).unwrap();
    };
    trim_oldest_entry();
    assert_eq!((keys_after(&store, from), keys_after(&store, first)), (Err(LogGap::Trimmed), Ok(vec![new])));
    trim_oldest_entry();
    assert_eq!((read(&store, first), read(&store, second)), (Err(LogGap::Trimmed), Ok(empty_page(second))));
    assert!(entries(&*engine).is_empty());
}

#[test]
fn a_reader_stops_below_a_prepared_batch_although_a_later_batch_is_durable() {
    let (store, mut writers) = driven::open(&MemoryMachine::default());
    let (from, keys) = (begin_feed(&store), keys_of_two_writers());
    let [earlier, later] = keys.clone().map(|key| queue(store.coordinate(EPOCH, key, put(1, "a"), None)));
    let mut batches = driven::prepare(&mut writers);
    let mut commit_last = || {
        let (writer, prepared) = batches.pop().unwrap();
        writer.commit(prepared);
    };
    commit_last();
    later.wait().unwrap();
    assert_eq!(read(&store, from), Ok(empty_page(from)));
    commit_last();
    earlier.wait().unwrap();
    assert_eq!(keys_after(&store, from), Ok(keys.to_vec()));
}

#[test]
fn a_refused_batch_releases_its_numbers() {
    let machine = MemoryMachine::default();
    let store = open(machine.engine());
    let from = begin_feed(&store);
    machine.disk.stall(true);
    let refused = block_on(store.coordinate(EPOCH, key("b", "refused"), put(1, "a"), None));
    assert_eq!(refused, Err(StoreError::Refused(Refusal::Overloaded)));
    machine.disk.stall(false);
    assert_eq!(read(&store, from), Ok(empty_page(from.plus(1))));
    write(&store, &key("b", "stored"));
    assert_eq!(keys_after(&store, from), Ok(vec![key("b", "stored")]));
}

#[test]
fn no_reader_passes_a_batch_whose_sync_has_failed_and_which_survives() {
    let machine = MemoryMachine::default();
    let store = open(machine.engine());
    let from = begin_feed(&store);
    machine.disk.fail_syncs(1);
    assert_eq!(block_on(store.coordinate(EPOCH, key("b", "k"), put(1, "a"), None)), Err(StoreError::Unknown));
    assert!(store.read_log(&selection(), from, 9).is_err() && block_on(store.log_end()).is_err());
    drop(store);
    machine.disk.crash(1);
    assert_eq!(keys_after(&open_as_it_is(&machine), from), Ok(vec![key("b", "k")]));
}

#[test]
fn the_end_of_the_log_waits_for_a_batch_that_began_before_the_feed_was_turned_on() {
    let (store, mut writers) = driven::open(&MemoryMachine::default());
    let [unlogged, logged] = our_keys();
    let written = queue(store.coordinate(EPOCH, unlogged, put(1, "a"), None));
    let (writer, prepared) = driven::prepare(&mut writers).pop().unwrap();
    turn_feed(&store, "on");
    let mut end = queue(store.log_end());
    assert!(!end.is_answered());
    writer.commit(prepared);
    written.wait().unwrap();
    let from = end.wait().unwrap();
    let written = queue(store.coordinate(EPOCH, logged.clone(), put(1, "a"), None));
    driven::drive(&mut writers);
    written.wait().unwrap();
    assert_eq!(keys_after(&store, from), Ok(vec![logged]));
}

#[test]
fn a_position_from_before_the_feed_was_off_is_refused_even_in_a_quiet_log() {
    let store = open(MemoryMachine::default().engine());
    let before = begin_feed(&store);
    turn_feed(&store, "off");
    assert_eq!(read(&store, before), Err(LogGap::NotLogged));
    let after = begin_feed(&store);
    assert_eq!((read(&store, before), read(&store, after)), (Err(LogGap::NotLogged), Ok(empty_page(after))));
}

#[test]
fn a_position_from_before_a_run_of_an_older_release_is_refused() {
    let engine = MemoryMachine::default().engine();
    let before = begin_feed(&open(engine.clone()));
    // An older release begins a run, and leaves this entry as it is.
    let mut unchanged = Batch::default();
    unchanged.put(Space::Meta, b"feeds".as_slice(), engine.get(Space::Meta, b"feeds").unwrap().unwrap());
    drop(open(engine.clone()));
    engine.commit(unchanged).unwrap();
    let store = open(engine);
    let after = end(&store);
    write(&store, &key("b", "k"));
    assert_eq!((read(&store, before), keys_after(&store, after)), (Err(LogGap::NotLogged), Ok(vec![key("b", "k")])));
}

#[test]
fn a_log_is_read_from_its_start_only_if_the_feed_was_on_before_the_store_had_a_ring() {
    let store = open_as_it_is(&MemoryMachine::default());
    turn_feed(&store, "on");
    store.adopt(layout()).unwrap();
    write(&store, &key("b", "k"));
    assert_eq!(keys_after(&store, LogPosition::START), Ok(vec![key("b", "k")]));
    let store = open(MemoryMachine::default().engine());
    turn_feed(&store, "on");
    assert_eq!(read(&store, LogPosition::START), Err(LogGap::NotLogged));
}

#[test]
fn a_position_beyond_the_end_reveals_an_older_copy_of_the_directory() {
    let store = open(MemoryMachine::default().engine());
    let end = begin_feed(&store);
    assert_eq!(read(&store, end.plus(1)), Err(LogGap::RolledBack));
}
