//! Changes of the ring: the layout log, votes, the fence between two epochs, and what becomes of copies and their
//! hints.

use std::collections::BTreeSet;

use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::layout::LayoutVersion;
use starling_core::name::ObjectKey;
use starling_core::paxos::Ballot;
use starling_core::replica::Confirmed;
use starling_core::report::{Refusal, Role};
use starling_core::ring::{Epoch, LogDecree, Phase};
use starling_core::transition::Progress;
use starling_storage::{AdoptError, NoVote, Store, StoreError, StoreLimits};

use crate::support::gate::{Gate, Point};
use crate::support::machine::{Machine, on_every_machine};
use crate::support::{
    CLUSTER, EPOCH, NONE_OVER, OUR_DIRECTORY, Peer, US, assert_hints_agree, block_on, foreign_keys, key, open,
    open_as_it_is, open_with, our_keys, put, queue, raw_record, stored, successor,
};

on_every_machine![
    the_log_survives_a_restart,
    entries_are_adopted_once_and_in_order,
    requests_of_another_epoch_are_refused,
    an_epoch_is_adopted_after_all_batches_of_the_earlier_one,
    a_vote_survives_a_restart,
    only_acceptors_vote_and_only_on_the_next_entry,
    after_agreeing_to_a_forced_change_a_node_adopts_nothing_else,
    a_forced_change_is_void_if_a_member_it_needs_has_adopted_another_entry,
    the_copied_layout_survives_a_restart,
    the_progress_can_be_read_while_the_copied_layout_is_written,
    hints_are_retargeted_after_a_ring_change,
    moved_hints_do_not_count_towards_the_limit,
    a_node_that_has_left_accepts_nothing_and_hands_off_its_copies,
    confirmations_of_an_earlier_epoch_are_void,
    during_a_layout_change_a_primary_of_one_layout_keeps_a_hint_for_its_counterpart,
    a_copied_object_needs_no_hints,
    an_object_copied_onto_a_confirmed_one_needs_new_confirmations,
    a_copied_object_that_is_then_replicated_needs_hints,
];

fn decree(store: &Store, decree: LogDecree) -> Result<(), AdoptError> {
    let entry = store.ring().unwrap().entry(decree);
    store.append(&entry, None)
}

fn begin(store: &Store, nodes: impl IntoIterator<Item = u64>) {
    let layout = successor(&store.ring().unwrap(), nodes);
    decree(store, LogDecree::Begin { layout, dead: BTreeSet::new() }).unwrap();
}

/// Ends the change: only the new layout is in effect.
fn settle(store: &Store) {
    let version = store.ring().unwrap().newest().version();
    decree(store, LogDecree::Switch(version)).unwrap();
    decree(store, LogDecree::End(version)).unwrap();
}

fn epoch(store: &Store) -> Epoch {
    store.ring().unwrap().epoch()
}

fn ballot(round: u64) -> Ballot {
    Ballot { round, proposer: NodeId(3), nonce: 0 }
}

fn the_log_survives_a_restart(machine: &dyn Machine) {
    let store = open(machine.engine());
    begin(&store, 1..=6);
    let ring = store.ring();
    assert_eq!(ring.as_ref().unwrap().phase(), Phase::Dual);
    drop(store);
    let store = open_as_it_is(machine);
    assert_eq!(store.ring(), ring);
    settle(&store);
    let entries = store.entries(Epoch(0), 9).unwrap();
    assert_eq!(entries.iter().map(|entry| entry.epoch.0).collect::<Vec<_>>(), [1, 2, 3, 4]);
    assert_eq!(store.entries(Epoch(0), 2).unwrap(), entries[..2]);
    assert_eq!(store.entries(Epoch(2), 9).unwrap(), entries[2..]);
    drop(store);
    assert_eq!(open_as_it_is(machine).layout().unwrap().version(), LayoutVersion(2));
}

fn entries_are_adopted_once_and_in_order(machine: &dyn Machine) {
    let store = open(machine.engine());
    let ring = store.ring().unwrap();
    let entry = ring.entry(LogDecree::Begin { layout: successor(&ring, 1..=6), dead: BTreeSet::new() });
    let other = ring.entry(LogDecree::Begin { layout: successor(&ring, 1..=7), dead: BTreeSet::new() });
    store.append(&entry, None).unwrap();
    store.append(&entry, None).unwrap();
    assert_eq!(epoch(&store), Epoch(2));
    assert!(matches!(store.append(&other, None), Err(AdoptError::ForkedLog(Epoch(2)))));
    assert!(matches!(decree(&store, LogDecree::End(LayoutVersion(2))), Err(AdoptError::Invalid(_))));
    assert_eq!(epoch(&store), Epoch(2));
}

fn requests_of_another_epoch_are_refused(machine: &dyn Machine) {
    let store = open(machine.engine());
    let [key] = our_keys();
    begin(&store, 1..=6);
    let refused = Err(StoreError::Refused(Refusal::OtherLayout));
    assert_eq!(block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).map(|_| ()), refused);
    assert_eq!(
        block_on(store.merge(EPOCH, NONE_OVER, key.clone(), Peer::with(201, 1, "x").object, Role::Primary)),
        refused
    );
    assert_eq!(stored(&store, &key), None);
    block_on(store.coordinate(epoch(&store), key.clone(), put(1, "a"), None)).unwrap();
}

fn an_epoch_is_adopted_after_all_batches_of_the_earlier_one(machine: &dyn Machine) {
    let gate = Gate::before(machine.engine());
    let store = open(gate.clone());
    let [key] = our_keys();
    gate.close(Point::Commit);
    let written = queue(store.coordinate(EPOCH, key.clone(), put(1, "a"), None));
    gate.wait_for_a_writer();
    gate.let_others_pass();
    begin(&store, 1..=6);
    let mut adopted = queue(store.adopted());
    assert!(!adopted.is_answered(), "a batch of the earlier epoch is under way");
    let progress = |adopted| Progress { directory: OUR_DIRECTORY, adopted: Epoch(adopted), copied: None };
    assert_eq!(store.progress(), Ok(progress(1)));
    gate.open();
    assert_eq!(adopted.wait(), Some(Epoch(2)));
    assert!(written.wait().is_ok(), "it began in the earlier epoch");
    assert_eq!(store.progress(), Ok(progress(2)));
    drop(store);
    drop(gate);
    assert_eq!(open_as_it_is(machine).progress(), Ok(progress(2)), "at a start no batch is under way");
}

fn a_vote_survives_a_restart(machine: &dyn Machine) {
    let store = open(machine.engine());
    let layout = successor(&store.ring().unwrap(), 1..=6);
    let begin = LogDecree::Begin { layout, dead: BTreeSet::new() };
    assert_eq!(store.promise(CLUSTER, Epoch(2), ballot(1)), Ok(None));
    store.accept(CLUSTER, Epoch(2), ballot(2), begin.clone()).unwrap();
    drop(store);
    let store = open_as_it_is(machine);
    assert!(matches!(store.promise(CLUSTER, Epoch(2), ballot(1)), Err(NoVote::Overtaken(_))));
    assert_eq!(store.accepted().unwrap(), Some(begin.clone()));
    assert_eq!(store.promise(CLUSTER, Epoch(2), ballot(3)), Ok(Some((ballot(2), begin))));
}

fn only_acceptors_vote_and_only_on_the_next_entry(machine: &dyn Machine) {
    let store = open(machine.engine());
    assert_eq!(store.promise(CLUSTER, Epoch(3), ballot(1)), Err(NoVote::OtherEpoch(Epoch(1))));
    assert_eq!(store.promise(CLUSTER, Epoch(1), ballot(1)), Err(NoVote::OtherEpoch(Epoch(1))));
    let invalid = store.accept(CLUSTER, Epoch(2), ballot(1), LogDecree::Switch(LayoutVersion(2)));
    assert!(matches!(invalid, Err(NoVote::Invalid(_))));
    begin(&store, 2..=6);
    settle(&store);
    assert_eq!(store.promise(CLUSTER, Epoch(5), ballot(1)), Err(NoVote::NoAcceptor), "this node has left");
}

fn after_agreeing_to_a_forced_change_a_node_adopts_nothing_else(machine: &dyn Machine) {
    let store = open(machine.engine());
    let ring = store.ring().unwrap();
    let gone: BTreeSet<NodeId> = ring.members().into_keys().filter(|node| *node != US).take(3).collect();
    let left: Vec<u64> = ring.members().into_keys().filter(|node| !gone.contains(node)).map(|node| node.0).collect();
    let force = |left: &[u64], dead: &BTreeSet<NodeId>, cluster| LogDecree::Force {
        layout: successor(&ring, left.iter().copied()).in_cluster(ClusterId(cluster)),
        dead: dead.clone(),
    };
    let agreed = force(&left, &gone, 4242);
    let by_force = Ballot { round: 1 << 63, ..ballot(1) };
    let begin = LogDecree::Begin { layout: successor(&ring, 1..=6), dead: BTreeSet::new() };
    assert_eq!(
        store.accept(CLUSTER, Epoch(2), ballot(1), agreed.clone()),
        Err(NoVote::NoAcceptor),
        "a forced change needs a forced ballot"
    );
    assert_eq!(
        store.accept(CLUSTER, Epoch(2), by_force, begin.clone()),
        Err(NoVote::NoAcceptor),
        "a forced ballot is only for forced changes"
    );
    let against_us = force(&[gone.first().unwrap().0], &[US].into(), 4242);
    assert_eq!(
        store.accept(CLUSTER, Epoch(2), by_force, against_us),
        Err(NoVote::NoAcceptor),
        "a node does not vote for its own exclusion"
    );
    assert_eq!(store.promise(CLUSTER, Epoch(2), by_force), Ok(None));
    store.accept(CLUSTER, Epoch(2), by_force, agreed.clone()).unwrap();
    drop(store);
    let store = open_as_it_is(machine);
    assert!(matches!(store.promise(CLUSTER, Epoch(2), ballot(u64::MAX >> 1)), Err(NoVote::Overtaken(_))));
    assert_eq!(store.is_bound_by_force(), Ok(true));
    assert!(matches!(decree(&store, begin.clone()), Err(AdoptError::BoundByForce(Epoch(2)))));
    let begun = ring.entry(begin);
    let other = *left.iter().find(|node| **node != US.0).unwrap();
    let lost_its_disk = Some((NodeId(other), DirectoryId(9999)));
    let refused = store.append(&begun, lost_its_disk);
    assert!(
        matches!(refused, Err(AdoptError::BoundByForce(_))),
        "the member uses another directory than the registered one, so it proves nothing"
    );
    assert_eq!(epoch(&store), Epoch(1));
    decree(&store, agreed).unwrap();
    assert_eq!(store.is_bound_by_force(), Ok(false));
    assert_eq!(store.cluster(), Some(ClusterId(4242)));
    let later = Epoch(3);
    assert_eq!(
        store.promise(CLUSTER, later, ballot(1)),
        Err(NoVote::NoAcceptor),
        "another cluster can have a log of the same length"
    );
    assert_eq!(store.promise(ClusterId(4242), later, ballot(1)), Ok(None));
    drop(store);
    assert_eq!(open_as_it_is(machine).cluster(), Some(ClusterId(4242)));
}

fn a_forced_change_is_void_if_a_member_it_needs_has_adopted_another_entry(machine: &dyn Machine) {
    let store = open(machine.engine());
    let ring = store.ring().unwrap();
    let others: Vec<NodeId> = ring.members().into_keys().filter(|node| *node != US).collect();
    let layout = successor(&ring, [US.0, others[0].0]).in_cluster(ClusterId(4242));
    let force = LogDecree::Force { layout, dead: others[1..].iter().copied().collect() };
    let by_force = Ballot { round: 1 << 63, ..ballot(1) };
    store.accept(CLUSTER, Epoch(2), by_force, force).unwrap();
    let begun = ring.entry(LogDecree::Begin { layout: successor(&ring, 1..=6), dead: BTreeSet::new() });
    let learnt_from = |node: NodeId| store.append(&begun, Some((node, ring.directory_of(node).unwrap())));
    assert!(
        matches!(learnt_from(others[1]), Err(AdoptError::BoundByForce(_))),
        "the forced change excludes this member"
    );
    learnt_from(others[0]).unwrap();
    assert_eq!((epoch(&store), store.cluster()), (Epoch(2), Some(CLUSTER)));
}

fn the_copied_layout_survives_a_restart(machine: &dyn Machine) {
    let store = open(machine.engine());
    store.note_copied(LayoutVersion(3)).unwrap();
    store.note_copied(LayoutVersion(2)).unwrap();
    drop(store);
    assert_eq!(open_as_it_is(machine).progress().unwrap().copied, Some(LayoutVersion(3)));
}

fn the_progress_can_be_read_while_the_copied_layout_is_written(machine: &dyn Machine) {
    let gate = Gate::before(machine.engine());
    let store = open(gate.clone());
    let copied = || store.progress().unwrap().copied;
    let before = copied();
    assert_eq!(gate.during_commit(|| store.note_copied(LayoutVersion(3)).unwrap(), copied), Some(before));
    assert_eq!(copied(), Some(LayoutVersion(3)));
}

/// A key of which this node is a primary now, but not in a layout of these nodes.
fn lost_key(store: &Store, nodes: std::ops::RangeInclusive<u64>) -> ObjectKey {
    let next = successor(&store.ring().unwrap(), nodes);
    let is_lost = |key: &ObjectKey| {
        store.layout().unwrap().primaries_of(key).contains(&US) && !next.primaries_of(key).contains(&US)
    };
    (0..).map(|n| key("b", format!("k{n}"))).find(is_lost).expect("some partition moves away")
}

fn hints_are_retargeted_after_a_ring_change(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    let key = lost_key(&store, 1..=7);
    block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap();
    begin(&store, 1..=7);
    assert_eq!(block_on(store.retarget_hints(epoch(&store), key.clone())), Ok(false), "the node is still a primary");
    settle(&store);
    assert_eq!(block_on(store.retarget_hints(epoch(&store), key.clone())), Ok(true));
    let targets: BTreeSet<NodeId> = store.layout().unwrap().primaries_of(&key).into_iter().collect();
    assert_eq!(raw_record(&*engine, &key).unwrap().hints_for, targets);
    assert_hints_agree(&store, &*engine);
    let clock = store.get(&key).unwrap().unwrap().clock().clone();
    let confirmed = |by| block_on(store.confirm(epoch(&store), key.clone(), by, clock.clone())).unwrap();
    let outcomes: Vec<Confirmed> = targets.into_iter().map(confirmed).collect();
    assert_eq!(outcomes, [Confirmed::HintRemoved, Confirmed::HintRemoved, Confirmed::CopyDeleted]);
    assert_eq!(stored(&store, &key), None);
}

fn moved_hints_do_not_count_towards_the_limit(machine: &dyn Machine) {
    let store = open_with(machine.engine(), StoreLimits { hints_per_target: 1, ..StoreLimits::default() });
    let moving = lost_key(&store, 1..=7);
    block_on(store.coordinate(EPOCH, moving.clone(), put(1, "a"), None)).unwrap();
    begin(&store, 1..=7);
    settle(&store);
    assert_eq!(block_on(store.retarget_hints(epoch(&store), moving.clone())), Ok(true));
    let layout = store.layout().unwrap();
    let target = layout.primaries_of(&moving)[0];
    assert_eq!(store.hints()[&target], 1);
    let is_held_for_it = |key: &ObjectKey| {
        let primaries = layout.primaries_of(key);
        primaries.contains(&target) && !primaries.contains(&US)
    };
    let stand_in = |key: ObjectKey| {
        let role = Role::Fallback { stands_in_for: target };
        block_on(store.merge(epoch(&store), NONE_OVER, key, Peer::with(201, 1, "x").object, role))
    };
    let mut others = (0..).map(|n| key("b", format!("other {n}"))).filter(is_held_for_it);
    assert_eq!(stand_in(others.next().unwrap()), Ok(()));
    assert_eq!(stand_in(others.next().unwrap()), Err(StoreError::Refused(Refusal::HintsFull)));
    let held = store.hint_backlogs()[&target];
    assert_eq!((held.count, held.moved), (2, 1));
    drop(store);
    let store = open_as_it_is(machine);
    let held = store.hint_backlogs()[&target];
    assert_eq!((held.count, held.moved), (2, 1), "the index has both numbers");
}

fn a_node_that_has_left_accepts_nothing_and_hands_off_its_copies(machine: &dyn Machine) {
    let store = open(machine.engine());
    let [held, other] = our_keys();
    let object = block_on(store.coordinate(EPOCH, held.clone(), put(1, "a"), None)).unwrap().object;
    let others: Vec<u64> = store.ring().unwrap().members().into_keys().map(|node| node.0).collect();
    begin(&store, others.into_iter().filter(|node| *node != US.0));
    settle(&store);
    let refused = Err(StoreError::Refused(Refusal::NotAMember));
    let written = store.coordinate(epoch(&store), other.clone(), put(2, "b"), None);
    assert_eq!(block_on(written).map(drop), refused);
    let role = Role::Fallback { stands_in_for: store.layout().unwrap().primaries_of(&other)[0] };
    let sent = Peer::with(201, 1, "x").object;
    assert_eq!(block_on(store.merge(epoch(&store), NONE_OVER, other, sent, role)), refused);
    assert_eq!(block_on(store.retarget_hints(epoch(&store), held.clone())), Ok(true));
    for by in store.layout().unwrap().primaries_of(&held) {
        block_on(store.confirm(epoch(&store), held.clone(), by, object.clock().clone())).unwrap();
    }
    assert_eq!(store.is_empty(), Ok(true));
}

fn confirmations_of_an_earlier_epoch_are_void(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    let [key] = foreign_keys();
    let held = block_on(store.coordinate(EPOCH, key.clone(), put(1, "a"), None)).unwrap().object;
    let primaries = store.layout().unwrap().primaries_of(&key);
    for by in &primaries[..2] {
        block_on(store.confirm(EPOCH, key.clone(), *by, held.clock().clone())).unwrap();
    }
    begin(&store, 1..=7);
    // The last confirmation arrives once with the old epoch and once with the new one.
    let last = primaries[2];
    let late = block_on(store.confirm(EPOCH, key.clone(), last, held.clock().clone()));
    assert_eq!(late, Err(StoreError::Refused(Refusal::OtherLayout)));
    let now = block_on(store.confirm(epoch(&store), key.clone(), last, held.clock().clone())).unwrap();
    assert_eq!(now, Confirmed::HintRemoved, "the other primaries have to confirm again");
    let record = raw_record(&*engine, &key).unwrap();
    let mut targets: BTreeSet<NodeId> = store.ring().unwrap().primaries(&key).all().into_iter().collect();
    targets.remove(&last);
    assert_eq!((record.hints_for, record.confirmed_by, record.hinted_in), (targets, [last].into(), Some(Epoch(2))));
    assert_hints_agree(&store, &*engine);
}

fn during_a_layout_change_a_primary_of_one_layout_keeps_a_hint_for_its_counterpart(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    let key = lost_key(&store, 1..=7);
    begin(&store, 1..=7);
    let primaries = store.ring().unwrap().primaries(&key);
    let object = block_on(store.coordinate(epoch(&store), key.clone(), put(1, "a"), None)).unwrap().object;
    let targets = primaries.confirmers_of(US);
    assert_eq!((targets.len(), raw_record(&*engine, &key).unwrap().hints_for), (1, targets.clone()));
    let by = *targets.first().unwrap();
    let confirmed = block_on(store.confirm(epoch(&store), key.clone(), by, object.clock().clone())).unwrap();
    assert_eq!(confirmed, Confirmed::HintRemoved, "the node is still a primary of the old layout");
    assert!(stored(&store, &key).is_some());
    assert_hints_agree(&store, &*engine);
}

/// A key of which this node becomes a primary when node 5 leaves.
fn gained_key(store: &Store) -> ObjectKey {
    let next = successor(&store.ring().unwrap(), 1..=4);
    let is_gained = |key: &ObjectKey| {
        !store.layout().unwrap().primaries_of(key).contains(&US) && next.primaries_of(key).contains(&US)
    };
    (0..).map(|n| key("b", format!("k{n}"))).find(is_gained).expect("some partition moves here")
}

fn a_copied_object_needs_no_hints(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    let key = gained_key(&store);
    let object = Peer::with(201, 1, "x").object;
    let refused = Err(StoreError::Refused(Refusal::OtherLayout));
    assert_eq!(block_on(store.copy(EPOCH, key.clone(), object.clone())), refused, "the node is no primary yet");
    begin(&store, 1..=4);
    block_on(store.copy(epoch(&store), key.clone(), object)).unwrap();
    let record = raw_record(&*engine, &key).unwrap();
    assert_eq!((record.hints_for, record.hinted_in), (BTreeSet::new(), None));
    assert_hints_agree(&store, &*engine);
}

fn an_object_copied_onto_a_confirmed_one_needs_new_confirmations(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    let key = gained_key(&store);
    begin(&store, 1..=4);
    let written = Peer::with(201, 1, "x").object;
    block_on(store.merge(epoch(&store), NONE_OVER, key.clone(), written.clone(), Role::Primary)).unwrap();
    let targets = store.ring().unwrap().primaries(&key).confirmers_of(US);
    for by in &targets {
        block_on(store.confirm(epoch(&store), key.clone(), *by, written.clock().clone())).unwrap();
    }
    assert_eq!(raw_record(&*engine, &key).unwrap().confirmed_by, targets);
    block_on(store.copy(epoch(&store), key.clone(), Peer::with(202, 1, "y").object)).unwrap();
    let record = raw_record(&*engine, &key).unwrap();
    assert_eq!((record.hints_for, record.confirmed_by), (targets, BTreeSet::new()));
    assert_hints_agree(&store, &*engine);
}

/// The coordinator counts the copy in every layout, even if the object was there before.
fn a_copied_object_that_is_then_replicated_needs_hints(machine: &dyn Machine) {
    let engine = machine.engine();
    let store = open(engine.clone());
    let key = gained_key(&store);
    begin(&store, 1..=4);
    let object = Peer::with(201, 1, "x").object;
    block_on(store.copy(epoch(&store), key.clone(), object.clone())).unwrap();
    block_on(store.merge(epoch(&store), NONE_OVER, key.clone(), object, Role::Primary)).unwrap();
    let targets = store.ring().unwrap().primaries(&key).confirmers_of(US);
    assert!(!targets.is_empty());
    assert_eq!(raw_record(&*engine, &key).unwrap().hints_for, targets);
    assert_hints_agree(&store, &*engine);
}
