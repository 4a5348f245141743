//! The feed: what a cursor makes of ring changes and gaps, and how far a round moves it.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;
use starling_core::clock::{Clock, History};
use starling_core::feed::{
    Advanced, Cursor, Delivered, InvalidCursor, LogGap, LogItem, LogPage, LogPosition, Round, Selection,
};
use starling_core::ids::{Birth, ClusterId, DirectoryId, NodeId};
use starling_core::layout::{FirstLayout, Layout};
use starling_core::name::ObjectKey;
use starling_core::quorum::ReplicaCount;
use starling_core::ring::{LogDecree, Ring};
use starling_core::token::{Partition, PartitionCount};
use xxhash_rust::xxh3::xxh3_64;

use crate::support::cases;
use crate::support::rings::{member, ring_of, successor};

/// The directories of n1 to n4.
const A: DirectoryId = DirectoryId(101);
const B: DirectoryId = DirectoryId(102);
const C: DirectoryId = DirectoryId(103);
const D: DirectoryId = DirectoryId(104);

fn selection() -> Selection {
    Selection { bucket: "carts".parse().unwrap(), prefix: "p".into(), first: Partition(0), last: Partition(7) }
}

fn at(number: u64) -> LogPosition {
    LogPosition { run: 2, number }
}

fn key(number: u8) -> ObjectKey {
    ObjectKey::new(selection().bucket, format!("p{number}")).unwrap()
}

fn clock(birth: u64, counter: u64) -> Clock {
    [(History { directory: A, birth: Birth(birth) }, counter)].into_iter().collect()
}

/// A change in the first history of a key.
fn changed(number: u8, counter: u64) -> LogItem {
    LogItem::Changed { key: key(number), clock: clock(1, counter), author: None }
}

fn copied(source: DirectoryId, up_to: LogPosition) -> LogItem {
    LogItem::Copied { partition: Partition(3), source, up_to }
}

/// The rest of a log, after the position `from`.
fn page(from: u64, items: impl IntoIterator<Item = LogItem>) -> LogPage {
    let items: Vec<_> = items.into_iter().enumerate().map(|(index, item)| (at(from).plus(index + 1), item)).collect();
    LogPage { next: at(from).plus(items.len()), items, is_last: true, ..LogPage::default() }
}

/// A cursor at position 0 of the members that have answered.
fn cursor_of(ring: &Ring, answered: &[DirectoryId]) -> Cursor {
    Cursor::at_ends(ring, &selection(), &answered.iter().map(|directory| (*directory, at(0))).collect())
}

fn three_members() -> (Ring, Cursor, Delivered) {
    let ring = ring_of(1..=3);
    let cursor = cursor_of(&ring, &[A, B, C]);
    (ring, cursor, Delivered::default())
}

/// A round that needs no key to be read.
fn pass(cursor: &mut Cursor, ring: &Ring, pages: Vec<(DirectoryId, LogPage)>) {
    Round::new(pages, &mut Delivered::default()).finish(cursor, ring);
}

fn after(ring: &Ring, decree: LogDecree) -> Ring {
    ring.after(&ring.entry(decree)).unwrap()
}

/// The rings of a change to these members: dual, switch and settled.
fn change(ring: &Ring, members: impl IntoIterator<Item = u64>) -> [Ring; 3] {
    let layout = successor(ring, members);
    let version = layout.version();
    let dual = after(ring, LogDecree::Begin { layout, dead: BTreeSet::new() });
    let switch = after(&dual, LogDecree::Switch(version));
    let settled = after(&switch, LogDecree::End(version));
    [dual, switch, settled]
}

fn rescans_in(cursor: &mut Cursor, ring: &Ring) -> bool {
    assert!(cursor.adopt(ring));
    cursor.needs_rescan(ring)
}

/// A cursor that uses each of its fields.
fn full_cursor(ring: &Ring) -> Cursor {
    let mut cursor = cursor_of(ring, &[A, B]);
    pass(&mut cursor, ring, vec![(A, page(9, [copied(B, LogPosition { run: 1, number: 9 })])), (B, page(10, []))]);
    cursor.scan = Some((Partition(3), "pk".into()));
    cursor.session = 42;
    cursor
}

/// Consumers store cursors, so this encoding has to stay readable.
#[test]
fn a_cursor_of_version_1_keeps_its_encoding() {
    let ring = ring_of(1..=3);
    let golden = [
        "01",                 // the version
        "07",                 // the cluster
        "fd249af37d6b12d228", // the hash of the selection
        "01",                 // the epoch
        "03",                 // the logs: directory, position, and what copies need
        "6501020a0000",
        "6601020a0109",
        "67000000",
        "0101",       // the epoch after which it scans again
        "010302706b", // the partition and the key of the scan
        "2a",         // the session
        "c79db91c",   // the checksum
    ];
    let (cursor, bytes) = (full_cursor(&ring), full_cursor(&ring).encode());
    assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), golden.concat());
    assert_eq!(Cursor::decode(&bytes, &ring, &selection()), Ok(cursor));
}

#[test]
fn a_cursor_that_is_cut_short_or_has_a_changed_byte_is_rejected() {
    let ring = ring_of(1..=3);
    let bytes = full_cursor(&ring).encode();
    for index in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[index] ^= 1;
        assert_eq!(Cursor::decode(&changed, &ring, &selection()), Err(InvalidCursor::Damaged));
        assert_eq!(Cursor::decode(&bytes[..index], &ring, &selection()), Err(InvalidCursor::Damaged));
    }
}

#[test]
fn a_cursor_of_a_newer_version_is_told_from_a_damaged_one() {
    let decode = |version: u8| {
        let versioned = [version, 0];
        let bytes = [&versioned[..], &xxh3_64(&versioned).to_le_bytes()[..4]].concat();
        Cursor::decode(&bytes, &ring_of(1..=3), &selection())
    };
    assert_eq!((decode(1), decode(3)), (Err(InvalidCursor::Damaged), Err(InvalidCursor::UnknownVersion(3))));
}

#[test]
fn a_cursor_of_another_cluster_or_selection_is_rejected() {
    let ring = ring_of(1..=3);
    let bytes = full_cursor(&ring).encode();
    let layout = Layout::first(FirstLayout {
        cluster: ClusterId(8),
        partitions: PartitionCount::try_from(8).unwrap(),
        replicas: ReplicaCount::DEFAULT,
        members: (1..=3).map(member).collect(),
        buckets: BTreeMap::new(),
    });
    let other_cluster = Ring::first(layout.unwrap()).unwrap();
    assert_eq!(Cursor::decode(&bytes, &other_cluster, &selection()), Err(InvalidCursor::OtherCluster));
    let others = [
        Selection { bucket: "orders".parse().unwrap(), ..selection() },
        Selection { prefix: "q".into(), ..selection() },
        Selection { first: Partition(1), ..selection() },
        Selection { last: Partition(6), ..selection() },
    ];
    for other in others {
        assert_eq!(Cursor::decode(&bytes, &ring, &other), Err(InvalidCursor::OtherSelection));
    }
}

#[test]
fn a_cursor_reads_a_new_member_from_the_start_and_does_not_go_back_to_an_older_ring() {
    let (ring, mut cursor, _) = three_members();
    for ring in &change(&ring, 1..=4) {
        assert!(!rescans_in(&mut cursor, ring));
    }
    assert_eq!((cursor.position(A), cursor.position(D)), (Some(at(0)), Some(LogPosition::START)));
    let before = cursor.clone();
    assert!(!cursor.adopt(&ring));
    assert_eq!(cursor, before);
}

#[test]
fn the_log_of_a_lost_disk_is_dropped_without_a_scan() {
    let (ring, mut cursor, _) = three_members();
    let replaced = after(&ring, LogDecree::Register { node: NodeId(3), directory: D });
    assert!(!rescans_in(&mut cursor, &replaced));
    pass(&mut cursor, &replaced, vec![(A, page(0, [])), (B, page(0, [])), (D, page(0, [copied(A, at(9))]))]);
    assert_eq!((cursor.position(C), cursor.needs_rescan(&replaced)), (None, false));
}

#[test]
fn a_departure_needs_a_scan_only_if_the_log_was_not_read_up_to_a_copy() {
    let ring = ring_of(1..=4);
    let [dual, switch, settled] = change(&ring, 1..=3);
    for (read_up_to, needs_scan) in [(4, true), (5, false)] {
        let mut cursor = cursor_of(&ring, &[A, B, C, D]);
        pass(&mut cursor, &dual, vec![(A, page(0, [copied(D, at(5))])), (D, page(read_up_to, []))]);
        assert!(!rescans_in(&mut cursor, &switch));
        assert_eq!(rescans_in(&mut cursor, &settled), needs_scan);
    }
}

#[test]
fn a_departed_log_is_remembered_until_no_member_can_name_it_as_a_source() {
    let ring = ring_of(1..=4);
    let [_, _, settled] = change(&ring, 1..=3);
    for (copied_up_to, needs_scan) in [(0, false), (1, true)] {
        let mut cursor = cursor_of(&ring, &[A, B, C, D]);
        pass(&mut cursor, &settled, vec![(A, page(0, [])), (B, page(0, []))]);
        assert_eq!((cursor.position(D), cursor.needs_rescan(&settled)), (Some(at(0)), false));
        let late = page(0, [copied(D, at(copied_up_to))]);
        pass(&mut cursor, &settled, vec![(A, page(0, [])), (B, page(0, [])), (C, late)]);
        assert_eq!((cursor.position(D), cursor.needs_rescan(&settled)), (None, needs_scan));
    }
}

#[test]
fn a_copy_from_a_member_that_came_and_went_unseen_needs_a_scan() {
    let (ring, mut cursor, _) = three_members();
    let [_, _, joined] = change(&ring, 1..=4);
    let [_, _, left] = change(&joined, 1..=3);
    pass(&mut cursor, &left, vec![(A, page(0, [copied(D, at(0))]))]);
    assert!(cursor.needs_rescan(&left));
}

#[test]
fn a_member_that_was_down_at_the_start_causes_a_scan_after_the_next_ring_change() {
    let ring = ring_of(1..=3);
    let mut cursor = cursor_of(&ring, &[A, B]);
    assert_eq!(cursor.position(C), None);
    pass(&mut cursor, &ring, vec![(C, page(8, []))]);
    assert_eq!((cursor.position(C), cursor.needs_rescan(&ring)), (Some(at(8)), false));
    assert_eq!(change(&ring, 1..=4).map(|ring| rescans_in(&mut cursor, &ring)), [false, false, true]);
}

#[test]
fn a_gap_expires_the_cursor_unless_a_new_directory_has_not_logged_from_its_start() {
    let (ring, mut cursor, _) = three_members();
    let [dual, _, settled] = change(&ring, 1..=4);
    assert!(cursor.adopt(&dual));
    for gap in [LogGap::Trimmed, LogGap::NotLogged, LogGap::RolledBack] {
        assert_eq!(cursor.note_gap(A, gap), Err(gap));
    }
    assert_eq!(cursor.note_gap(D, LogGap::Trimmed), Err(LogGap::Trimmed));
    assert_eq!(cursor.note_gap(D, LogGap::NotLogged), Ok(()));
    assert_eq!((cursor.position(D), cursor.needs_rescan(&dual)), (None, false));
    assert!(rescans_in(&mut cursor, &settled));
}

#[test]
fn a_write_in_three_logs_is_one_event() {
    let (ring, mut cursor, mut delivered) = three_members();
    let mut round = Round::new(vec![(A, page(0, [changed(1, 1)])), (B, page(0, [changed(1, 1)]))], &mut delivered);
    assert_eq!(round.keys_to_read(9), [key(1)]);
    round.note_read(key(1), clock(1, 1));
    assert_eq!(round.finish(&mut cursor, &ring).events, [key(1)]);
    let round = Round::new(vec![(C, page(0, [changed(1, 1)]))], &mut delivered);
    assert!(round.keys_to_read(9).is_empty());
    assert!(round.finish(&mut cursor, &ring).events.is_empty());
    assert_eq!([A, B, C].map(|log| cursor.position(log)), [Some(at(1)); 3]);
}

#[test]
fn a_position_waits_before_a_change_that_only_its_own_node_holds() {
    let (ring, mut cursor, mut delivered) = three_members();
    let mut round = Round::new(vec![(A, page(0, [changed(1, 2), changed(2, 1)]))], &mut delivered);
    round.note_read(key(1), clock(1, 1));
    round.note_read(key(2), clock(1, 1));
    assert_eq!(round.missed(), BTreeMap::from([(A, BTreeSet::from([key(1)]))]));
    assert!(round.note_held(A, key(1), clock(1, 2)), "the node is ahead of the read");
    round.note_read(key(1), clock(1, 1));
    assert_eq!(round.finish(&mut cursor, &ring), Advanced::default());
    assert_eq!(cursor.position(A), Some(at(0)));
}

#[test]
fn a_copy_that_was_handed_off_is_no_delete_and_needs_a_later_read() {
    for is_read_again in [false, true] {
        let (ring, mut cursor, mut delivered) = three_members();
        let mut round = Round::new(vec![(A, page(0, [changed(1, 1)]))], &mut delivered);
        round.note_read(key(1), Clock::default());
        assert!(!round.note_held(A, key(1), Clock::default()));
        if is_read_again {
            round.note_read(key(1), clock(1, 1));
        }
        assert_eq!(round.finish(&mut cursor, &ring).events, Vec::from_iter(is_read_again.then(|| key(1))));
        assert_eq!(cursor.position(A), Some(at(u64::from(is_read_again))));
    }
}

/// The key's delete was logged, and then its tombstone was reaped. `now` is the clock that all nodes hold.
fn events_after_reaping(items: Vec<LogItem>, now: &Clock) -> Vec<ObjectKey> {
    let (ring, mut cursor, mut delivered) = three_members();
    delivered.note(&key(1), &clock(1, 1));
    let mut round = Round::new(vec![(A, page(0, items.clone()))], &mut delivered);
    round.note_read(key(1), now.clone());
    assert!(round.missed().contains_key(&A));
    assert!(!round.note_held(A, key(1), now.clone()));
    round.note_read(key(1), now.clone());
    let events = round.finish(&mut cursor, &ring).events;
    let again = Round::new(vec![(B, page(0, items.clone()))], &mut delivered).finish(&mut cursor, &ring);
    assert!(again.events.is_empty());
    assert_eq!([A, B].map(|log| cursor.position(log)), [Some(at(0).plus(items.len())); 2]);
    events
}

#[test]
fn a_delete_that_was_reaped_before_the_reader_came_is_one_event() {
    assert_eq!(events_after_reaping(vec![changed(1, 2)], &Clock::default()), [key(1)]);
}

#[test]
fn a_reaped_delete_and_a_new_value_between_two_polls_are_one_event() {
    let new_value = LogItem::Changed { key: key(1), clock: clock(2, 1), author: None };
    assert_eq!(events_after_reaping(vec![changed(1, 2), new_value], &clock(2, 1)), [key(1)]);
}

#[test]
fn each_log_advances_if_only_the_first_keys_are_read() {
    let (ring, mut cursor, mut delivered) = three_members();
    let pages = vec![(A, page(0, [changed(1, 1), changed(2, 1)])), (B, page(0, [changed(3, 1), changed(4, 1)]))];
    let mut round = Round::new(pages, &mut delivered);
    assert_eq!(round.keys_to_read(3), [key(1), key(3), key(2)]);
    round.note_read(key(1), clock(1, 1));
    round.note_read(key(3), clock(1, 1));
    let expected = Advanced { events: vec![key(1), key(3)], has_more: true, ..Advanced::default() };
    assert_eq!(round.finish(&mut cursor, &ring), expected);
    assert_eq!([A, B, C].map(|log| cursor.position(log)), [Some(at(1)), Some(at(1)), Some(at(0))]);
}

/// What a round of the model gets to see.
#[derive(Debug, Clone, Copy)]
struct Conditions {
    /// The most items in the page of each log. A member with 0 is down.
    page_items: [usize; 3],
    /// The keys that fit into the reply.
    keys: usize,
    /// Writes with a higher counter have not reached a majority.
    counter: u64,
    /// Whether the members answer when they are asked for their own copies.
    has_own_copies: bool,
    /// Whether the serving node has lost its memory of the consumer.
    forgets: bool,
}

/// A consumer of three logs that no longer grow.
struct Model {
    ring: Ring,
    cursor: Cursor,
    delivered: Delivered,
    logs: Vec<(DirectoryId, Vec<(ObjectKey, Clock)>)>,
    /// All writes of each key that was not reaped.
    stored: BTreeMap<ObjectKey, Clock>,
    /// The merged clocks of each key's events.
    events: BTreeMap<ObjectKey, Clock>,
}

impl Model {
    /// A change is a key, a birth and a counter. Key 0 was reaped.
    fn new(logs: &[Vec<(u8, u64, u64)>]) -> Model {
        let change = |&(number, birth, counter): &(u8, u64, u64)| (key(number), clock(birth, counter));
        let logs: Vec<(DirectoryId, Vec<_>)> =
            [A, B, C].into_iter().zip(logs).map(|(of, log)| (of, log.iter().map(change).collect())).collect();
        let mut stored = BTreeMap::<ObjectKey, Clock>::new();
        for (key, clock) in logs.iter().flat_map(|(_, log)| log) {
            stored.entry(key.clone()).or_default().merge(clock);
        }
        stored.remove(&key(0));
        let (ring, cursor, delivered) = three_members();
        Model { ring, cursor, delivered, logs, stored, events: BTreeMap::new() }
    }

    fn round(&mut self, conditions: Conditions) -> Advanced {
        if conditions.forgets {
            self.delivered.shrink_to(0);
        }
        let pages = self.pages(conditions.page_items);
        let held = |key: &ObjectKey| self.stored.get(key).cloned().unwrap_or_default();
        let read = |key: &ObjectKey| -> Clock {
            held(key).entries().map(|(history, counter)| (*history, counter.min(conditions.counter))).collect()
        };
        let mut round = Round::new(pages, &mut self.delivered);
        for key in round.keys_to_read(conditions.keys) {
            round.note_read(key.clone(), read(&key));
        }
        for (directory, keys) in round.missed().into_iter().filter(|_| conditions.has_own_copies) {
            for key in keys {
                round.note_held(directory, key.clone(), held(&key));
                round.note_read(key.clone(), read(&key));
            }
        }
        let advanced = round.finish(&mut self.cursor, &self.ring);
        for key in &advanced.events {
            self.events.entry(key.clone()).or_default().merge(&read(key));
        }
        advanced
    }

    fn pages(&self, page_items: [usize; 3]) -> Vec<(DirectoryId, LogPage)> {
        let mut pages = Vec::new();
        for ((directory, log), limit) in self.logs.iter().zip(page_items).filter(|(_, limit)| *limit > 0) {
            let from = self.passed(*directory);
            let items = log[from..].iter().take(limit).cloned().map(|(key, clock)| LogItem::Changed {
                key,
                clock,
                author: None,
            });
            pages.push((*directory, LogPage { is_last: from + limit >= log.len(), ..page(from as u64, items) }));
        }
        pages
    }

    fn passed(&self, directory: DirectoryId) -> usize {
        usize::try_from(self.cursor.position(directory).unwrap().number).unwrap()
    }

    fn events_cover_all_passed_changes(&self) -> bool {
        let mut passed = self.logs.iter().flat_map(|(directory, log)| &log[..self.passed(*directory)]);
        passed.all(|(key, clock)| {
            self.events.get(key).is_some_and(|events| events.covers_all(clock) || !self.stored.contains_key(key))
        })
    }
}

fn conditions() -> impl Strategy<Value = Conditions> {
    ([0..4_usize, 0..4_usize, 0..4_usize], 0..4_usize, 0..4_u64, any::<bool>(), any::<bool>()).prop_map(
        |(page_items, keys, counter, has_own_copies, forgets)| Conditions {
            page_items,
            keys,
            counter,
            has_own_copies,
            forgets,
        },
    )
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn no_position_passes_a_change_without_an_event_and_rounds_reach_the_ends(
        logs in vec(vec((0..4_u8, 1..3_u64, 1..4_u64), 0..8), 3),
        rounds in vec(conditions(), 0..10),
        forgets in any::<bool>(),
    ) {
        let mut model = Model::new(&logs);
        // Each healthy round passes at least one change, even with room for only one key.
        let healthy = Conditions { page_items: [2; 3], keys: 1, counter: u64::MAX, has_own_copies: true, forgets };
        let changes: usize = logs.iter().map(Vec::len).sum();
        for conditions in rounds.into_iter().chain(std::iter::repeat_n(healthy, changes)) {
            model.round(conditions);
            prop_assert!(model.events_cover_all_passed_changes());
        }
        let ended = Advanced { read_to_end: BTreeSet::from([A, B, C]), ..Advanced::default() };
        prop_assert_eq!(model.round(healthy), ended);
    }
}
