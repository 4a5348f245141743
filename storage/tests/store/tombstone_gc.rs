//! Rounds of tombstone GC: promises, marks and deletions (R11, R12).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use starling_core::coordinate::{Coordinated, Mutation};
use starling_core::ids::NodeId;
use starling_core::kind::ValueKind;
use starling_core::name::{BucketType, ObjectKey};
use starling_core::object::Object;
use starling_core::replica::GcStep;
use starling_core::report::{Refusal, Role};
use starling_core::ring::{Epoch, LogDecree};
use starling_core::token::Partition;
use starling_core::tombstone_gc::{ExpiryCutoff, GcFence, GcRole, Round, RoundId};
use starling_core::tree::Fingerprint;
use starling_core::wall::WallTime;
use starling_storage::{Engine, Space, Store, StoreError};

use crate::support::machine::{Machine, on_every_machine};
use crate::support::{
    EPOCH, NONE_OVER, Peer, US, assert_hints_agree, assert_trees_agree, block_on, delete_after, foreign_keys, layout,
    open, our_keys, primaries, put, put_after, put_until, raw_record, set, stored, values,
};
use crate::typed_buckets::bucket;

on_every_machine![
    a_marked_tombstone_is_deleted_at_the_end_of_its_round,
    a_key_written_after_it_was_marked_is_kept,
    a_bound_node_without_the_key_stores_the_tombstone_instead_of_an_older_object,
    a_bound_node_that_answers_a_repeated_delete_stores_the_tombstone,
    a_bound_node_without_the_key_merges_a_newer_object_with_the_tombstone,
    a_bound_primary_agrees_only_after_it_has_the_tombstone,
    promises_and_finished_rounds_survive_a_restart,
    an_object_read_before_the_end_of_a_round_is_refused_after_it,
    a_round_that_is_over_or_of_another_epoch_gets_no_promise,
    a_round_that_was_called_off_blocks_nothing_and_gets_no_new_promise,
    marks_are_removed_after_a_ring_change,
    a_restored_directory_can_leave_a_round_whose_end_it_has_missed,
    a_leader_abandons_only_a_round_that_it_does_not_lead_and_never_uses_its_number,
    a_late_mark_of_a_round_that_is_over_changes_nothing,
    a_round_with_a_used_number_gets_no_promise,
    tombstones_are_listed_by_key,
    an_object_is_deleted_only_after_it_has_expired_by_the_clock_of_this_node,
    an_expired_ordered_key_is_deleted_without_a_mark_unless_it_was_written_since,
    expiring_objects_are_listed_by_expiry_time,
    a_node_bound_by_an_expired_object_accepts_only_objects_that_cover_it,
    a_node_bound_by_an_expired_object_coordinates_only_writes_that_replace_it,
];

fn here(key: &ObjectKey) -> Partition {
    layout().partition_of(key)
}

pub fn round(number: u64, key: &ObjectKey, tombstone: &Object) -> Round {
    let id = RoundId { epoch: EPOCH, partition: here(key), number };
    Round { id, tombstones: BTreeMap::from([(key.clone(), tombstone.clone())]) }
}

/// An object of another node, before and after its deletion.
fn deleted_elsewhere() -> (Object, Object) {
    let mut peer = Peer::with(201, 1, "old");
    let live = peer.object.clone();
    let seen = live.seen();
    peer.write(delete_after(&seen, 2));
    (live, peer.object)
}

fn receive(store: &Store, over: GcFence, key: &ObjectKey, object: &Object) -> Result<(), StoreError> {
    let first = layout().preference_list(key).primaries()[0];
    let is_ours = layout().preference_list(key).is_primary(US);
    let role = if is_ours { Role::Primary } else { Role::Fallback { stands_in_for: first } };
    block_on(store.merge(EPOCH, over, key.clone(), object.clone(), role))
}

fn agrees(store: &Store, standing: GcRole, key: &ObjectKey, tombstone: &Object) -> bool {
    agrees_by(ExpiryCutoff::Unknown, store, standing, key, tombstone)
}

fn agrees_by(expired: ExpiryCutoff, store: &Store, standing: GcRole, key: &ObjectKey, tombstone: &Object) -> bool {
    block_on(store.collect(EPOCH, key.clone(), GcStep::Agree { standing, tombstone: tombstone.clone(), expired }))
        .unwrap()
}

fn mark(store: &Store, round: &Round, key: &ObjectKey) -> bool {
    mark_by(ExpiryCutoff::Unknown, store, round, key)
}

pub fn mark_by(expired: ExpiryCutoff, store: &Store, round: &Round, key: &ObjectKey) -> bool {
    let step = GcStep::Mark { id: round.id, tombstone: round.tombstones[key].clone(), expired };
    block_on(store.collect(round.id.epoch, key.clone(), step)).unwrap()
}

pub fn end(store: &Store, round: &Round, key: &ObjectKey) -> bool {
    store.note_round_over(round.id).unwrap();
    let is_gone = block_on(store.collect(round.id.epoch, key.clone(), GcStep::Delete { id: round.id })).unwrap();
    store.end_gc_promise(round.id).unwrap();
    is_gone
}

/// A store with a tombstone, as a primary of the key.
fn with_tombstone(engine: Arc<dyn Engine>) -> (Store, ObjectKey, Object) {
    let [key] = our_keys();
    let store = open(engine);
    let (_, tombstone) = deleted_elsewhere();
    receive(&store, NONE_OVER, &key, &tombstone).unwrap();
    (store, key, tombstone)
}

fn a_marked_tombstone_is_deleted_at_the_end_of_its_round(machine: &dyn Machine) {
    let engine = machine.engine();
    let (store, key, tombstone) = with_tombstone(engine.clone());
    let round = round(1, &key, &tombstone);
    store.promise_gc(&round).unwrap();
    assert!(agrees(&store, GcRole::Primary, &key, &tombstone));
    assert!(!agrees(&store, GcRole::RebuildingPrimary, &key, &tombstone));
    assert!(!agrees(&store, GcRole::Other, &key, &tombstone), "the node has the tombstone");
    assert!(mark(&store, &round, &key));
    assert_eq!(raw_record(&*engine, &key).unwrap().marked_by, Some(round.id));
    assert_trees_agree(&*engine, &layout());
    assert!(end(&store, &round, &key));
    assert_eq!(store.partitions_collected_since(EPOCH).unwrap(), [here(&key)].into());
    assert!(store.partitions_collected_since(Epoch(EPOCH.0 + 1)).unwrap().is_empty());
    assert!(raw_record(&*engine, &key).is_none());
    assert_trees_agree(&*engine, &layout());
    assert_eq!(store.tombstones(here(&key), None, 10).unwrap(), []);
}

fn a_key_written_after_it_was_marked_is_kept(machine: &dyn Machine) {
    let engine = machine.engine();
    let (store, key, tombstone) = with_tombstone(engine.clone());
    let round = round(1, &key, &tombstone);
    store.promise_gc(&round).unwrap();
    assert!(mark(&store, &round, &key));
    store.decide_ending(round.id, &BTreeSet::from([key.clone()])).unwrap();
    assert!(store.will_delete(EPOCH, &key, &tombstone));
    block_on(store.coordinate(EPOCH, key.clone(), put(7, "new"), None)).unwrap();
    assert!(!store.will_delete(EPOCH, &key, &store.get(&key).unwrap().unwrap()));
    assert_trees_agree(&*engine, &layout());
    assert!(!mark(&store, &round, &key), "the object has changed");
    assert!(!end(&store, &round, &key));
    assert_eq!(stored(&store, &key), Some(set(["new"])));
}

/// The sender counts this node as a replica, so the tombstone has to be stored and handed off.
fn a_bound_node_without_the_key_stores_the_tombstone_instead_of_an_older_object(machine: &dyn Machine) {
    let [key] = foreign_keys();
    let engine = machine.engine();
    let store = open(engine.clone());
    let (live, tombstone) = deleted_elsewhere();
    store.promise_gc(&round(1, &key, &tombstone)).unwrap();
    assert!(agrees(&store, GcRole::Other, &key, &tombstone));
    receive(&store, NONE_OVER, &key, &live).unwrap();
    let held = raw_record(&*engine, &key).unwrap();
    assert_eq!((held.object, held.hints_for.len()), (tombstone.clone(), 3));
    assert!(!agrees(&store, GcRole::Other, &key, &tombstone));
    assert_trees_agree(&*engine, &layout());
    assert_hints_agree(&store, &*engine);
}

fn a_bound_node_that_answers_a_repeated_delete_stores_the_tombstone(machine: &dyn Machine) {
    let [key] = foreign_keys();
    let engine = machine.engine();
    let store = open(engine.clone());
    let (_, tombstone) = deleted_elsewhere();
    store.promise_gc(&round(1, &key, &tombstone)).unwrap();
    let repeated = block_on(store.coordinate(EPOCH, key.clone(), delete_after(&tombstone.seen(), 2), None)).unwrap();
    assert_eq!(repeated.how, Coordinated::Repeated);
    let held = raw_record(&*engine, &key).unwrap();
    assert_eq!((held.object, held.hints_for.len()), (tombstone, 3));
}

fn a_bound_node_without_the_key_merges_a_newer_object_with_the_tombstone(machine: &dyn Machine) {
    let [merged, coordinated] = foreign_keys();
    let engine = machine.engine();
    let store = open(engine.clone());
    let (live, tombstone) = deleted_elsewhere();
    let tombstones = [&merged, &coordinated].map(|key| (key.clone(), tombstone.clone())).into();
    store.promise_gc(&Round { tombstones, ..round(1, &merged, &tombstone) }).unwrap();
    let mut other = Peer::with(202, 3, "new");
    other.object.merge(&live);
    receive(&store, NONE_OVER, &merged, &other.object).unwrap();
    block_on(store.coordinate(EPOCH, coordinated.clone(), put(4, "newer"), None)).unwrap();
    for (key, value) in [(&merged, "new"), (&coordinated, "newer")] {
        assert_eq!(stored(&store, key), Some(set([value])));
        assert!(store.get(key).unwrap().unwrap().clock().covers_all(tombstone.clock()));
        assert!(!agrees(&store, GcRole::Other, key, &tombstone));
    }
    assert_trees_agree(&*engine, &layout());
}

fn a_bound_primary_agrees_only_after_it_has_the_tombstone(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    let (live, tombstone) = deleted_elsewhere();
    store.promise_gc(&round(1, &key, &tombstone)).unwrap();
    assert!(!agrees(&store, GcRole::Primary, &key, &tombstone), "a primary must have the tombstone");
    receive(&store, NONE_OVER, &key, &live).unwrap();
    assert_eq!(store.get(&key).unwrap(), Some(tombstone.clone()));
    assert!(agrees(&store, GcRole::Primary, &key, &tombstone));
}

fn promises_and_finished_rounds_survive_a_restart(machine: &dyn Machine) {
    let [key] = foreign_keys();
    let engine = machine.engine();
    let (live, tombstone) = deleted_elsewhere();
    let round = round(1, &key, &tombstone);
    let store = open(engine.clone());
    store.promise_gc(&round).unwrap();
    drop(store);
    let store = open(engine.clone());
    assert_eq!(store.gc_promises()[0].round, round);
    store.decide_ending(round.id, &BTreeSet::from([key.clone()])).unwrap();
    store.decide_ending(round.id, &BTreeSet::new()).unwrap();
    drop(store);
    let store = open(engine.clone());
    assert_eq!(store.gc_promises()[0].ending, Some(BTreeSet::from([key.clone()])), "the first decision counts");
    end(&store, &round, &key);
    drop(store);
    let store = open(engine.clone());
    assert!(store.gc_promises().is_empty());
    assert_eq!(receive(&store, NONE_OVER, &key, &live), Err(StoreError::Refused(Refusal::Reaped)));
    assert!(raw_record(&*engine, &key).is_none());
}

fn an_object_read_before_the_end_of_a_round_is_refused_after_it(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    let (live, tombstone) = deleted_elsewhere();
    let round = round(1, &key, &tombstone);
    store.promise_gc(&round).unwrap();
    store.note_round_over(round.id).unwrap();
    assert_eq!(receive(&store, NONE_OVER, &key, &live), Err(StoreError::Refused(Refusal::Reaped)));
    receive(&store, GcFence(1), &key, &Peer::with(203, 5, "new").object).unwrap();
    // The sender knows that more rounds are over.
    receive(&store, GcFence(3), &key, &Peer::with(204, 6, "newer").object).unwrap();
    assert_eq!(store.rounds_over(EPOCH, here(&key)), GcFence(3));
    assert_eq!(receive(&store, GcFence(2), &key, &live), Err(StoreError::Refused(Refusal::Reaped)));
}

fn a_round_that_is_over_or_of_another_epoch_gets_no_promise(machine: &dyn Machine) {
    let [key] = our_keys();
    let store = open(machine.engine());
    let (_, tombstone) = deleted_elsewhere();
    let first = round(1, &key, &tombstone);
    store.promise_gc(&first).unwrap();
    store.promise_gc(&first).unwrap();
    let second = round(2, &key, &tombstone);
    assert_eq!(
        store.promise_gc(&second),
        Err(StoreError::Refused(Refusal::Overloaded)),
        "one promise for each partition"
    );
    store.note_round_over(first.id).unwrap();
    store.end_gc_promise(first.id).unwrap();
    assert_eq!(store.promise_gc(&first), Err(StoreError::Refused(Refusal::Reaped)));
    let mut other = second.clone();
    other.id.epoch.0 += 1;
    assert_eq!(store.promise_gc(&other), Err(StoreError::Refused(Refusal::OtherLayout)));
    store.promise_gc(&second).unwrap();
}

fn a_round_that_was_called_off_blocks_nothing_and_gets_no_new_promise(machine: &dyn Machine) {
    let [key] = our_keys();
    let engine = machine.engine();
    let store = open(engine.clone());
    let (live, tombstone) = deleted_elsewhere();
    let first = round(1, &key, &tombstone);
    store.promise_gc(&first).unwrap();
    store.end_gc_promise(first.id).unwrap();
    receive(&store, NONE_OVER, &key, &live).unwrap();
    assert_eq!(stored(&store, &key), Some(set(["old"])));
    drop(store);
    let store = open(engine);
    assert_eq!(store.promise_gc(&first), Err(StoreError::Refused(Refusal::Reaped)));
    assert_eq!(store.next_round(EPOCH, here(&key)).number, 2);
    let second = round(2, &key, &tombstone);
    store.end_gc_promise(second.id).unwrap();
    let too_late = store.promise_gc(&second);
    assert_eq!(
        too_late,
        Err(StoreError::Refused(Refusal::Reaped)),
        "the round was called off before this node heard of it"
    );
    store.end_gc_promise(first.id).unwrap();
    assert_eq!(store.next_round(EPOCH, here(&key)).number, 3, "an earlier round changes nothing");
    store.promise_gc(&round(3, &key, &tombstone)).unwrap();
}

fn marks_are_removed_after_a_ring_change(machine: &dyn Machine) {
    let engine = machine.engine();
    let (store, key, tombstone) = with_tombstone(engine.clone());
    let round = round(1, &key, &tombstone);
    store.promise_gc(&round).unwrap();
    assert!(mark(&store, &round, &key));
    store.note_round_over(round.id).unwrap();
    let ring = store.ring().unwrap();
    let node = NodeId(4);
    let register = LogDecree::Register { node, directory: starling_core::ids::DirectoryId(400) };
    store.append(&ring.entry(register), None).unwrap();
    let epoch = store.ring().unwrap().epoch();
    assert_eq!(store.rounds_over(epoch, here(&key)), GcFence(0), "each epoch counts from 0");
    assert!(block_on(store.collect(epoch, key.clone(), GcStep::Unmark { id: round.id })).unwrap());
    assert!(!block_on(store.collect(epoch, key.clone(), GcStep::Unmark { id: round.id })).unwrap());
    store.end_gc_promise(round.id).unwrap();
    assert_eq!(raw_record(&*engine, &key).unwrap().marked_by, None);
    assert_trees_agree(&*engine, &layout());
}

/// The directory was restored from the middle of a round, whose leader will not ask about it again.
fn a_restored_directory_can_leave_a_round_whose_end_it_has_missed(machine: &dyn Machine) {
    let engine = machine.engine();
    let (store, key, tombstone) = with_tombstone(engine.clone());
    let (first, second) = (round(1, &key, &tombstone), round(2, &key, &tombstone));
    store.promise_gc(&first).unwrap();
    assert!(mark(&store, &first, &key));
    assert_eq!(store.missed_gc_promise(first.id), None, "the round is still under way");
    let missed = store.missed_gc_promise(second.id).unwrap();
    assert_eq!(missed.round, first);
    assert!(block_on(store.collect(EPOCH, key.clone(), GcStep::Unmark { id: first.id })).unwrap());
    store.end_gc_promise(first.id).unwrap();
    assert_eq!(store.missed_gc_promise(second.id), None);
    store.promise_gc(&second).unwrap();
    assert!(agrees(&store, GcRole::Primary, &key, &tombstone));
    assert!(mark(&store, &second, &key));
    assert!(end(&store, &second, &key));
    assert!(raw_record(&*engine, &key).is_none());
}

fn a_leader_abandons_only_a_round_that_it_does_not_lead_and_never_uses_its_number(machine: &dyn Machine) {
    let engine = machine.engine();
    let (store, key, tombstone) = with_tombstone(engine.clone());
    let (led, forgotten) = (round(1, &key, &tombstone), round(7, &key, &tombstone));
    store.promise_gc(&led).unwrap();
    assert_eq!([led.id, forgotten.id].map(|id| store.abandon_round(id).unwrap()), [false, false]);
    store.end_gc_promise(led.id).unwrap();
    assert!(store.abandon_round(forgotten.id).unwrap());
    drop(store);
    let store = open(engine);
    assert_eq!(store.promise_gc(&forgotten), Err(StoreError::Refused(Refusal::Reaped)));
    assert_eq!(store.next_round(EPOCH, here(&key)).number, 8);
    assert_eq!(store.rounds_over(EPOCH, here(&key)), NONE_OVER, "no message is fenced off");
}

fn a_late_mark_of_a_round_that_is_over_changes_nothing(machine: &dyn Machine) {
    let engine = machine.engine();
    let (store, key, tombstone) = with_tombstone(engine.clone());
    let round = round(1, &key, &tombstone);
    store.promise_gc(&round).unwrap();
    store.note_round_over(round.id).unwrap();
    assert!(!mark(&store, &round, &key));
    assert_eq!(raw_record(&*engine, &key).unwrap().marked_by, None);
}

/// A leader on an old copy of its directory reuses round numbers.
fn a_round_with_a_used_number_gets_no_promise(machine: &dyn Machine) {
    let (store, key, tombstone) = with_tombstone(machine.engine());
    store.promise_gc(&round(1, &key, &tombstone)).unwrap();
    let mut other = round(1, &key, &tombstone);
    other.tombstones.clear();
    assert_eq!(store.promise_gc(&other), Err(StoreError::Refused(Refusal::Reaped)));
}

fn tombstones_are_listed_by_key(machine: &dyn Machine) {
    let keys: [ObjectKey; 4] = our_keys();
    let store = open(machine.engine());
    for (n, key) in (1..).zip(&keys) {
        let written = block_on(store.coordinate(EPOCH, key.clone(), put(n, "x"), None)).unwrap();
        let delete = delete_after(&written.object.seen(), 10 + n);
        block_on(store.coordinate(EPOCH, key.clone(), delete, None)).unwrap();
    }
    let found = |after: Option<&ObjectKey>, limit| -> Vec<ObjectKey> {
        let found = store.tombstones(here(&keys[0]), after, limit).unwrap();
        found.into_iter().map(|(key, _)| key).collect()
    };
    let mut all = keys.to_vec();
    all.sort_by(|one, other| one.key().cmp(other.key()));
    assert_eq!(found(None, 10), all);
    assert_eq!(found(None, 2), all[..2]);
    assert_eq!(found(Some(&all[1]), 10), all[2..]);
    let seen = store.get(&all[0]).unwrap().unwrap().seen();
    block_on(store.coordinate(EPOCH, all[0].clone(), put_after(&seen, 30, "again"), None)).unwrap();
    assert_eq!(found(None, 10), all[1..], "a key that was written again is no tombstone");
}

const EXPIRY: WallTime = WallTime(5_000);

/// An object of another node: first without an expiry, then replaced by a value that expires at [`EXPIRY`].
fn expiring_elsewhere() -> (Object, Object) {
    let mut peer = Peer::with(201, 1, "old");
    let live = peer.object.clone();
    let seen = live.seen();
    peer.write(Mutation { seen, ..put_until(2, "new", EXPIRY) });
    (live, peer.object)
}

fn an_object_is_deleted_only_after_it_has_expired_by_the_clock_of_this_node(machine: &dyn Machine) {
    let [key] = our_keys();
    let engine = machine.engine();
    let store = open(engine.clone());
    let (_, expiring) = expiring_elsewhere();
    receive(&store, NONE_OVER, &key, &expiring).unwrap();
    let round = round(1, &key, &expiring.outline());
    store.promise_gc(&round).unwrap();
    let agrees = |expired| agrees_by(expired, &store, GcRole::Primary, &key, &round.tombstones[&key]);
    assert!(!agrees(ExpiryCutoff::Unknown), "the clock of this node is not reliable");
    assert!(!agrees(ExpiryCutoff::By(WallTime(EXPIRY.0 - 1))));
    assert!(agrees(ExpiryCutoff::By(EXPIRY)));
    assert!(!mark_by(ExpiryCutoff::By(WallTime(EXPIRY.0 - 1)), &store, &round, &key), "the clock was set back");
    assert!(mark_by(ExpiryCutoff::By(EXPIRY), &store, &round, &key));
    assert_eq!(raw_record(&*engine, &key).unwrap().marked_by, Some(round.id));
    assert_eq!(values(&store.get(&key).unwrap().unwrap()), set([]), "a read does not return the value");
    assert_trees_agree(&*engine, &layout());
    assert!(end(&store, &round, &key));
    assert!(raw_record(&*engine, &key).is_none());
    assert_trees_agree(&*engine, &layout());
}

fn an_expired_ordered_key_is_deleted_without_a_mark_unless_it_was_written_since(machine: &dyn Machine) {
    const LEAF: u8 = 1;
    const EXPIRY_ENTRY: u8 = 3;
    const OUTLINE: u8 = 5;
    let engine = machine.engine();
    let store = open(engine.clone());
    let key_in =
        |group: u32, name: &str| ObjectKey::new(bucket(BucketType::Ordered), format!("g{group}/{name}")).unwrap();
    let group = (0..100).find(|group| primaries(&key_in(*group, "any")).contains(&US)).unwrap();
    let (unchanged, written) = (key_in(group, "unchanged"), key_in(group, "written"));
    let tree_entries = |key: &ObjectKey| -> Vec<u8> {
        let all = engine.scan(Space::Trees, &[], None, usize::MAX).unwrap();
        all.into_iter().filter(|(at, _)| at.ends_with(key.key())).map(|(at, _)| at[0]).collect()
    };
    let (_, expiring) = expiring_elsewhere();
    for key in [&unchanged, &written] {
        receive(&store, NONE_OVER, key, &expiring).unwrap();
        assert_eq!(tree_entries(key), [LEAF, EXPIRY_ENTRY, OUTLINE]);
    }
    let tombstones = [&unchanged, &written].map(|key| (key.clone(), expiring.outline()));
    let round = Round { tombstones: tombstones.clone().into(), ..round(1, &unchanged, &expiring) };
    store.promise_gc(&round).unwrap();
    block_on(store.coordinate(EPOCH, written.clone(), put(7, "kept"), None)).unwrap();
    let is_hidden = |key: &ObjectKey| {
        store.will_delete_unmarked(EPOCH, key, Fingerprint::of(store.get(key).unwrap().unwrap().clock()))
    };
    assert!(!is_hidden(&unchanged), "the leader has not decided yet");
    store.decide_ending(round.id, &round.tombstones.keys().cloned().collect()).unwrap();
    assert_eq!([&unchanged, &written].map(is_hidden), [true, false]);
    store.note_round_over(round.id).unwrap();

    let steps = tombstones.map(|(key, tombstone)| (key, GcStep::DeleteUnchanged { tombstone }));
    assert_eq!(block_on(store.collect_many(EPOCH, steps.to_vec())), [Ok(true), Ok(false)]);
    assert_eq!(block_on(store.collect_many(EPOCH, steps.to_vec())), [Ok(false), Ok(false)], "a repeated request");
    store.end_gc_promise(round.id).unwrap();
    assert_eq!(engine.scan(Space::Objects, &[], None, usize::MAX).unwrap().len(), 1);
    assert_eq!(stored(&store, &unchanged), None);
    assert!(tree_entries(&unchanged).is_empty());
    assert_eq!(stored(&store, &written), Some(set(["kept"])));
    assert_eq!(tree_entries(&written), [LEAF, OUTLINE]);
    assert_eq!(store.verify(here(&written)).unwrap().flaws, []);
}

fn expiring_objects_are_listed_by_expiry_time(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    let keys: [ObjectKey; 4] = our_keys();
    let times = [WallTime(300), WallTime(100), WallTime(200), WallTime(u64::MAX)];
    for (key, at) in keys.iter().zip(times) {
        block_on(store.coordinate(EPOCH, key.clone(), put_until(1, "v", at), None)).unwrap();
    }
    let here = here(&keys[0]);
    let [late, first, second, never] = keys;
    let found = |by, after: Option<&(WallTime, ObjectKey)>, limit| store.expired(here, by, after, limit).unwrap();
    assert_eq!(found(WallTime(99), None, 10), []);
    let two = [(WallTime(100), first.clone()), (WallTime(200), second.clone())];
    assert_eq!(found(WallTime(299), None, 10), two);
    assert_eq!(found(WallTime(u64::MAX), Some(&two[0]), 1), [two[1].clone()]);
    assert_eq!(found(WallTime(u64::MAX), None, 10).last(), Some(&(WallTime(u64::MAX), never)));

    // A value that does not expire takes the key out of the list.
    let object = block_on(store.coordinate(EPOCH, first.clone(), put(2, "for good"), None)).unwrap().object;
    block_on(store.coordinate(EPOCH, second.clone(), put_until(3, "longer", WallTime(400)), None)).unwrap();
    let left = [(WallTime(300), late), (WallTime(400), second)];
    assert_eq!(found(WallTime(1_000), None, 10), left);
    assert_trees_agree(&*engine, &layout());
    let [_, good] = object.siblings() else { panic!("two siblings") };
    assert!(good.value.until().is_none());
    block_on(store.coordinate(EPOCH, first.clone(), delete_after(&object.seen(), 4), None)).unwrap();
    assert_eq!(found(WallTime(1_000), None, 10), left, "the key has a tombstone now");
    assert_trees_agree(&*engine, &layout());
}

fn a_node_bound_by_an_expired_object_accepts_only_objects_that_cover_it(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    let (live, expiring) = expiring_elsewhere();
    let ([key], [own]) = (foreign_keys(), our_keys());
    store.promise_gc(&round(1, &key, &expiring.outline())).unwrap();
    let refused = receive(&store, NONE_OVER, &key, &live);
    assert!(matches!(refused, Err(StoreError::Refused(Refusal::BeingReaped))), "{refused:?}");
    assert!(raw_record(&*engine, &key).is_none());
    receive(&store, NONE_OVER, &key, &expiring).unwrap();
    assert_eq!(raw_record(&*engine, &key).unwrap().object, expiring, "the value is stored too");

    // A primary without the object has not agreed to the round, and accepts every object of the other primaries.
    store.promise_gc(&round(1, &own, &expiring.outline())).unwrap();
    receive(&store, NONE_OVER, &own, &live).unwrap();
    assert_eq!(raw_record(&*engine, &own).unwrap().object, live);
    receive(&store, NONE_OVER, &own, &expiring).unwrap();
    assert_eq!(raw_record(&*engine, &own).unwrap().object, expiring);
    assert_trees_agree(&*engine, &layout());
    assert_hints_agree(&store, &*engine);
}

fn a_node_bound_by_an_expired_object_coordinates_only_writes_that_replace_it(machine: &dyn Machine) {
    let [key, other] = foreign_keys();
    let engine = machine.engine();
    let store = open(engine.clone());
    let (_, expiring) = expiring_elsewhere();
    let tombstones = [&key, &other].map(|key| (key.clone(), expiring.outline())).into();
    store.promise_gc(&Round { tombstones, ..round(1, &key, &expiring) }).unwrap();
    let wins = Mutation { kind: ValueKind::LastWriteWins, ..put(9, "the last") };
    let won = block_on(store.coordinate(EPOCH, other, wins, None)).unwrap().object;
    assert!(won.clock().covers_all(expiring.clock()));
    assert_eq!((values(&won), won.siblings().len()), (set(["the last"]), 1));

    let write = |write: Mutation| block_on(store.coordinate(EPOCH, key.clone(), write, None));
    for unseen in [put(7, "beside it"), put_until(2, "new", EXPIRY)] {
        assert!(matches!(write(unseen), Err(StoreError::Refused(Refusal::BeingReaped))));
    }
    assert!(raw_record(&*engine, &key).is_none());
    let written = write(put_after(&expiring.seen(), 8, "over it")).unwrap().object;
    assert!(written.clock().covers_all(expiring.clock()));
    assert_eq!(values(&written), set(["over it"]));
    assert_eq!(written.siblings().len(), 1, "the expired sibling is gone");
    assert_trees_agree(&*engine, &layout());
    assert_hints_agree(&store, &*engine);
}
