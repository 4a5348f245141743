//! Which entries the layout log accepts, and the ring after each of them.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::{BTreeMap, BTreeSet};

use starling_core::codec;
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::layout::{BucketRules, Layout, LayoutVersion, Member, NextLayout};
use starling_core::name::ObjectKey;
use starling_core::paxos::{Ballot, Vote};
use starling_core::quorum::ReplicaCount;
use starling_core::ring::{Departure, Epoch, InvalidDecree, LogDecree, LogEntry, Membership, Phase, Ring};
use starling_core::token::Partition;
use starling_core::transition::{Progress, Pull, WaitReason, Waiting};

use crate::support::rings::{member, ring_of, successor};

fn nodes(numbers: &[u64]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

fn decreed(ring: &Ring, decree: LogDecree) -> Result<Ring, InvalidDecree> {
    ring.after(&ring.entry(decree))
}

fn begun(ring: &Ring, numbers: &[u64], dead: &[u64]) -> Result<Ring, InvalidDecree> {
    decreed(ring, LogDecree::Begin { layout: successor(ring, numbers.iter().copied()), dead: nodes(dead) })
}

fn switched(ring: &Ring) -> Ring {
    decreed(ring, LogDecree::Switch(ring.newest().version())).unwrap()
}

fn ended(ring: &Ring) -> Ring {
    decreed(ring, LogDecree::End(ring.newest().version())).unwrap()
}

fn versions<'a>(layouts: impl IntoIterator<Item = &'a std::sync::Arc<Layout>>) -> Vec<u64> {
    layouts.into_iter().map(|layout| layout.version().0).collect()
}

#[test]
fn a_layout_is_written_before_it_is_read() {
    let first = ring_of([1, 2, 3]);
    assert_eq!((first.epoch(), first.phase(), versions(first.written())), (Epoch(1), Phase::Settled, vec![1]));
    let dual = begun(&first, &[1, 2, 3, 4], &[]).unwrap();
    assert_eq!((dual.phase(), versions(dual.written()), dual.read().version().0), (Phase::Dual, vec![1, 2], 1));
    let switch = switched(&dual);
    assert_eq!((switch.phase(), versions(switch.written()), switch.read().version().0), (Phase::Switch, vec![1, 2], 2));
    let settled = ended(&switch);
    assert_eq!((settled.epoch(), settled.phase(), versions(settled.written())), (Epoch(4), Phase::Settled, vec![2]));
    assert_eq!(settled.departure_of(NodeId(1)), None);
}

#[test]
fn a_member_may_run_under_its_name_or_a_former_one_that_no_other_member_has_had_since() {
    let changed = |ring: &Ring, members: &[(u64, &str)]| {
        let named = |(number, name): &(u64, &str)| Member { name: name.parse().unwrap(), ..member(*number) };
        let members = members.iter().map(named).collect();
        let next = NextLayout { replicas: ReplicaCount::DEFAULT, members, buckets: BTreeMap::new() };
        let layout = ring.newest().successor(next).unwrap();
        ended(&switched(&decreed(ring, LogDecree::Begin { layout, dead: nodes(&[]) }).unwrap()))
    };
    let allowed = |ring: &Ring, node| -> Vec<&str> {
        let names = ["a", "b", "c", "d", "stranger"].into_iter();
        names.filter(|name| ring.allows_name(NodeId(node), &name.parse().unwrap())).collect()
    };
    let first = changed(&ring_of([1, 2]), &[(1, "a"), (2, "b")]);
    assert_eq!((allowed(&first, 2), allowed(&first, 3).len()), (vec!["b"], 5));
    let renamed = changed(&first, &[(1, "a"), (2, "c")]);
    assert_eq!(allowed(&renamed, 2), ["b", "c"]);
    let reused = changed(&renamed, &[(1, "a"), (2, "c"), (3, "b")]);
    assert_eq!((allowed(&reused, 2), allowed(&reused, 3)), (vec!["c"], vec!["b"]));
    let left = changed(&reused, &[(1, "a"), (2, "c")]);
    assert_eq!((allowed(&left, 2), allowed(&left, 3)), (vec!["c"], vec!["b"]));
}

#[test]
fn a_decree_is_valid_only_at_its_place_in_the_log() {
    let ring = ring_of([1, 2, 3]);
    let entry = ring.entry(LogDecree::Begin { layout: successor(&ring, [1, 2, 3, 4]), dead: nodes(&[]) });
    let late = LogEntry { epoch: Epoch(3), ..entry.clone() };
    assert_eq!(ring.after(&late), Err(InvalidDecree::OutOfOrder { at: Epoch(1), found: Epoch(3) }));
    let foreign = LogEntry { parent: None, ..entry };
    assert_eq!(ring.after(&foreign), Err(InvalidDecree::OtherLog(Epoch(2))));
    let version = LayoutVersion(2);
    assert_eq!(decreed(&ring, LogDecree::Switch(version)), Err(InvalidDecree::NotComing(version)));
    assert_eq!(decreed(&ring, LogDecree::End(LayoutVersion(1))), Err(InvalidDecree::NothingToEnd(LayoutVersion(1))));
    let dual = begun(&ring, &[1, 2, 3, 4], &[]).unwrap();
    assert_eq!(
        decreed(&dual, LogDecree::End(version)),
        Err(InvalidDecree::NothingToEnd(version)),
        "reads do not use it yet"
    );
    let skipped = successor(&dual, [1, 2]);
    let refused = decreed(&ring, LogDecree::Begin { layout: skipped, dead: nodes(&[]) });
    assert_eq!(refused, Err(InvalidDecree::NotASuccessor { newest: LayoutVersion(1), found: LayoutVersion(3) }));
    let unrelated = successor(&ring_of([1, 2]), [1, 2, 3]);
    let refused = decreed(&ring, LogDecree::Begin { layout: unrelated, dead: nodes(&[]) });
    assert_eq!(refused, Err(InvalidDecree::NotASuccessor { newest: LayoutVersion(1), found: version }));
    let switch = decreed(&dual, LogDecree::Switch(version)).unwrap();
    assert_eq!(decreed(&switch, LogDecree::Switch(version)), Err(InvalidDecree::NotComing(version)), "once");
}

#[test]
fn a_log_results_in_the_ring_that_wrote_it() {
    let first = ring_of([1, 2, 3]);
    let begin = first.entry(LogDecree::Begin { layout: successor(&first, [1, 2, 3, 4]), dead: BTreeSet::new() });
    let ring = first.after(&begin).unwrap();
    let log = [Ring::first_entry((**first.read()).clone()), begin];
    assert_eq!(Ring::of_log(&log), Ok(ring));
    for no_log in [&[][..], &log[1..]] {
        assert!(Ring::of_log(no_log).is_err());
    }
}

#[test]
fn during_a_change_only_dead_members_can_be_removed() {
    let dual = begun(&ring_of([1, 2, 3]), &[1, 2, 3, 4], &[]).unwrap();
    assert_eq!(begun(&dual, &[1, 2, 3, 4, 5], &[]), Err(InvalidDecree::UnderWay(LayoutVersion(2))));
    let without = begun(&dual, &[1, 2, 3], &[4]).unwrap();
    assert_eq!((without.phase(), versions(without.written())), (Phase::Dual, vec![1, 3]), "version 2 is replaced");
    assert_eq!(without.departure_of(NodeId(4)), Some(Departure::Removed));
    assert!(!without.is_member(NodeId(4)) && without.is_retired(DirectoryId(104)));
}

#[test]
fn a_majority_counts_acceptors_only() {
    let dual = begun(&ring_of([1, 2, 3]), &[1, 2, 3, 4, 5], &[]).unwrap();
    assert!(dual.has_majority_in(&nodes(&[1, 3])));
    assert!(!dual.has_majority_in(&nodes(&[1, 4, 5])), "joining members do not vote");
    assert!(!begun(&ring_of([1, 2, 3, 4]), &[1, 2, 3, 4, 5], &[]).unwrap().has_majority_in(&nodes(&[1, 2])));
}

#[test]
fn only_a_living_member_can_register_a_directory() {
    let dual = begun(&ring_of([1, 2, 3]), &[2, 3], &[1]).unwrap();
    let register = |node| decreed(&dual, LogDecree::Register { node: NodeId(node), directory: DirectoryId(201) });
    assert_eq!(register(1), Err(InvalidDecree::DeclaredDead(NodeId(1))));
    assert_eq!(register(4), Err(InvalidDecree::NoMember(NodeId(4))));
}

#[test]
fn a_removed_member_can_join_again_only_with_a_new_directory() {
    let dual = begun(&ring_of([1, 2, 3]), &[1, 2], &[3]).unwrap();
    let again = begun(&ended(&switched(&dual)), &[1, 2, 3], &[]);
    assert_eq!(again, Err(InvalidDecree::Departed("n3".parse().unwrap())), "the error says so");
}

#[test]
fn a_commit_in_phase_switch_keeps_all_layouts_until_the_end() {
    let switch = switched(&begun(&ring_of([1, 2, 3]), &[1, 2, 4], &[]).unwrap());
    let dual = begun(&switch, &[1, 4, 5], &[2]).unwrap();
    assert_eq!((versions(dual.written()), dual.read().version().0), (vec![1, 2, 3], 2));
    let settled = ended(&switched(&dual));
    assert_eq!(versions(settled.written()), vec![3]);
    assert_eq!(settled.departure_of(NodeId(2)), Some(Departure::Removed));
    assert_eq!(settled.departure_of(NodeId(3)), Some(Departure::Left));
}

#[test]
fn joining_and_dead_members_are_no_acceptors() {
    let first = ring_of([1, 2, 3]);
    assert_eq!(first.acceptors(), nodes(&[1, 2, 3]));
    let dual = begun(&first, &[1, 2, 4, 5, 6], &[3]).unwrap();
    assert_eq!(dual.acceptors(), nodes(&[1, 2]));
    assert_eq!(switched(&dual).acceptors(), nodes(&[1, 2]));
    assert_eq!(ended(&switched(&dual)).acceptors(), nodes(&[1, 2, 4, 5, 6]));
}

fn forced(ring: &Ring, numbers: &[u64], dead: &[u64], cluster: u64) -> Result<Ring, InvalidDecree> {
    let layout = successor(ring, numbers.iter().copied()).in_cluster(ClusterId(cluster));
    decreed(ring, LogDecree::Force { layout, dead: nodes(dead) })
}

#[test]
fn survivors_without_a_majority_continue_as_a_new_cluster() {
    let first = ring_of([1, 2, 3, 4, 5]);
    assert_eq!(first.survivors(&nodes(&[3, 4, 5])), nodes(&[1, 2]));
    let dual = forced(&first, &[1, 2], &[3, 4, 5], 8).unwrap();
    assert_eq!(
        (dual.cluster(), dual.read().cluster()),
        (ClusterId(8), ClusterId(7)),
        "the new id applies from the start"
    );
    assert!(dual.is_or_was_cluster(ClusterId(7)) && dual.is_or_was_cluster(ClusterId(8)));
    assert!(!dual.is_or_was_cluster(ClusterId(9)));
    assert_eq!((first.origin(), dual.origin()), (ClusterId(7), ClusterId(7)), "contexts stay valid");
    assert_eq!((dual.phase(), dual.acceptors()), (Phase::Dual, nodes(&[1, 2])));
    assert!(dual.in_transition().is_subset(&nodes(&[1, 2])), "nobody waits for the dead");
    let settled = ended(&switched(&dual));
    assert_eq!(settled.departure_of(NodeId(4)), Some(Departure::Removed));
    assert!(settled.allows_tombstone_gc());
    let joined = begun(&settled, &[1, 2, 6], &[]).unwrap();
    assert_eq!(joined.cluster(), ClusterId(8));
}

#[test]
fn a_forced_decree_needs_a_new_cluster_id_and_a_dead_member() {
    let first = ring_of([1, 2, 3]);
    assert_eq!(forced(&first, &[1], &[2, 3], 7), Err(InvalidDecree::KnownCluster(ClusterId(7))));
    assert_eq!(forced(&first, &[1, 2, 3], &[], 8), Err(InvalidDecree::NobodyDead));
    let again = forced(&first, &[1, 2], &[3], 8).unwrap();
    assert_eq!(forced(&again, &[1], &[2], 7), Err(InvalidDecree::KnownCluster(ClusterId(7))), "this was its first id");
    let regular = LogDecree::Begin { layout: successor(&first, [1, 2]).in_cluster(ClusterId(8)), dead: nodes(&[3]) };
    let refused = InvalidDecree::OtherCluster { ours: ClusterId(7), found: ClusterId(8) };
    assert_eq!(decreed(&first, regular), Err(refused));
}

#[test]
fn joining_members_have_to_agree_to_a_forced_decree() {
    let dual = begun(&ring_of([1, 2, 3]), &[1, 2, 3, 4], &[]).unwrap();
    assert_eq!(dual.survivors(&nodes(&[2, 3])), nodes(&[1, 4]));
    let without = forced(&dual, &[1, 4], &[2, 3], 8).unwrap();
    assert_eq!((versions(without.written()), without.acceptors()), (vec![1, 3], nodes(&[1])));
    let by_force = Ballot { round: u64::MAX, proposer: NodeId(4), nonce: 0 };
    let regular = Ballot { round: 1, ..by_force };
    assert!(dual.has_vote(NodeId(4), by_force) && !dual.has_vote(NodeId(4), regular));
    assert!(dual.has_vote(NodeId(1), by_force) && dual.has_vote(NodeId(1), regular));
}

#[test]
fn a_node_that_has_left_cannot_join_again() {
    let dual = begun(&ring_of([1, 2, 3]), &[1, 2, 4], &[]).unwrap();
    assert_eq!(dual.departure_of(NodeId(3)), None, "it is a member until the end");
    let settled = ended(&switched(&dual));
    assert_eq!(settled.departure_of(NodeId(3)), Some(Departure::Left));
    assert_eq!(begun(&settled, &[1, 2, 3, 4], &[]), Err(InvalidDecree::Departed("n3".parse().unwrap())));
    let emptied = decreed(&settled, LogDecree::Emptied(NodeId(3))).unwrap();
    assert_eq!(begun(&emptied, &[1, 2, 4], &[3]), Err(InvalidDecree::NoMember(NodeId(3))));
    assert_eq!(begun(&settled, &[1, 2, 4], &[4]), Err(InvalidDecree::DeadMember("n4".parse().unwrap())));
}

#[test]
fn tombstones_stay_until_a_node_that_has_left_is_empty() {
    let ring = ring_of([1, 2, 3]);
    assert!(ring.allows_tombstone_gc());
    let dual = begun(&ring, &[1, 2, 4], &[]).unwrap();
    assert!(!dual.allows_tombstone_gc() && !switched(&dual).allows_tombstone_gc(), "the ring changes");
    let settled = ended(&switched(&dual));
    assert_eq!(settled.handing_off().values().map(ToString::to_string).collect::<Vec<_>>(), ["n3"]);
    assert!(!settled.allows_tombstone_gc());
    let emptied = decreed(&settled, LogDecree::Emptied(NodeId(3))).unwrap();
    assert!(emptied.allows_tombstone_gc());
    assert_eq!(emptied.departure_of(NodeId(3)), Some(Departure::Left));
    let again = InvalidDecree::NothingToBringHome(NodeId(3));
    assert_eq!(decreed(&emptied, LogDecree::Emptied(NodeId(3))), Err(again));
    let member = InvalidDecree::NothingToBringHome(NodeId(1));
    assert_eq!(decreed(&emptied, LogDecree::Emptied(NodeId(1))), Err(member));
}

#[test]
fn a_node_that_has_left_can_be_declared_dead() {
    let settled = ended(&switched(&begun(&ring_of([1, 2, 3]), &[1, 2, 4], &[]).unwrap()));
    let without = begun(&settled, &[1, 2, 4], &[3]).unwrap();
    assert_eq!(without.departure_of(NodeId(3)), Some(Departure::Removed));
    assert!(ended(&switched(&without)).allows_tombstone_gc());
}

#[test]
fn a_member_can_register_a_new_directory_and_never_the_old_one_again() {
    let ring = ring_of([1, 2, 3]);
    let register = |ring: &Ring, directory| {
        decreed(ring, LogDecree::Register { node: NodeId(2), directory: DirectoryId(directory) })
    };
    let registered = register(&ring, 202).unwrap();
    assert_eq!(registered.directory_of(NodeId(2)), Some(DirectoryId(202)));
    assert!(registered.is_retired(DirectoryId(102)));
    let old = registered.membership_of(NodeId(2), DirectoryId(102));
    assert_eq!(old, Membership::OtherDirectory(DirectoryId(202)), "its node is told what has replaced it");
    assert_eq!(registered.membership_of(NodeId(2), DirectoryId(202)), Membership::Member);
    assert_eq!(register(&registered, 102), Err(InvalidDecree::DirectoryTaken(DirectoryId(102))));
    assert_eq!(register(&registered, 101), Err(InvalidDecree::DirectoryTaken(DirectoryId(101))));
    let outdated = begun(&registered, &[1, 2, 3, 4], &[]);
    assert_eq!(outdated, Err(InvalidDecree::OtherDirectory("n2".parse().unwrap())));
}

#[test]
fn a_joining_member_copies_from_all_living_old_primaries() {
    let dual = begun(&ring_of([1, 2, 3]), &[1, 2, 4], &[3]).unwrap();
    let sources: BTreeSet<NodeId> = dual.pulls_of(NodeId(4)).into_iter().map(|pull| pull.source).collect();
    assert_eq!(sources, nodes(&[1, 2]), "not from dead members");
    assert_eq!(dual.pulls_of(NodeId(4)).len(), 8 * 2);
    assert_eq!(dual.pulls_of(NodeId(1)), BTreeSet::new());
    assert_eq!(dual.in_transition(), nodes(&[4]));
}

#[test]
fn with_fewer_replicas_the_remaining_primaries_copy_from_each_other() {
    let ring = ring_of([1, 2, 3]);
    let members = [1, 2, 3].map(member).to_vec();
    let next = NextLayout { replicas: ReplicaCount::try_from(2).unwrap(), members, buckets: BTreeMap::new() };
    let layout = ring.newest().successor(next).unwrap();
    let dual = decreed(&ring, LogDecree::Begin { layout, dead: nodes(&[]) }).unwrap();
    let all: usize = [1, 2, 3].iter().map(|node| dual.pulls_of(NodeId(*node)).len()).sum();
    assert_eq!(all, 8 * 2 * 2);
}

#[test]
fn the_ring_waits_for_the_registered_directory_of_each_member() {
    let dual = begun(&ring_of([1, 2, 3]), &[1, 2, 4], &[]).unwrap();
    let said = |directory, adopted, copied: Option<u64>| Progress {
        directory: DirectoryId(directory),
        adopted: Epoch(adopted),
        copied: copied.map(LayoutVersion),
    };
    let lack = |progress: Option<Progress>| {
        let progress = progress.into_iter().map(|progress| (NodeId(4), progress)).collect();
        dual.next_decree(&progress).map_err(|Waiting(for_whom)| for_whom[&NodeId(4)])
    };
    assert_eq!(lack(None), Err(WaitReason::NoAnswer));
    assert_eq!(lack(Some(said(104, 2, None))), Err(WaitReason::NotCopied));
    assert_eq!(lack(Some(said(104, 2, Some(1)))), Err(WaitReason::NotCopied), "the copy is for another layout");
    assert_eq!(lack(Some(said(999, 2, Some(2)))), Err(WaitReason::OtherDirectory));
    assert_eq!(lack(Some(said(104, 2, Some(2)))), Ok(Some(LogDecree::Switch(LayoutVersion(2)))));

    let switch = switched(&dual);
    let all = |third| (1..=3).map(|n| (NodeId(n), said(100 + n, if n == 3 { third } else { 3 }, None))).collect();
    assert_eq!(switch.next_decree(&all(2)), Err(Waiting([(NodeId(3), WaitReason::NotAdopted)].into())));
    assert_eq!(switch.next_decree(&all(3)), Ok(Some(LogDecree::End(LayoutVersion(2)))));
    assert_eq!(ended(&switch).next_decree(&all(3)), Ok(None));
}

#[test]
fn a_copy_counts_in_each_layout() {
    let dual = begun(&ring_of([1, 2, 3]), &[1, 4, 5], &[]).unwrap();
    let key = ObjectKey::new("b".parse().unwrap(), "k").unwrap();
    let preference = dual.preference(&key);
    assert_eq!(preference.primaries().written().len(), 2);
    let confirmers = |node| preference.primaries().confirmers_of(NodeId(node));
    assert_eq!(confirmers(1), nodes(&[]), "a primary in both");
    assert_eq!(confirmers(9), nodes(&[1, 2, 3, 4, 5]), "a primary in none");
    let joiners: BTreeSet<NodeId> = confirmers(2).into_iter().chain(confirmers(3)).collect();
    assert_eq!(joiners, nodes(&[4, 5]), "for each old primary, its successor");
    let leavers: BTreeSet<NodeId> = confirmers(4).into_iter().chain(confirmers(5)).collect();
    assert_eq!(leavers, nodes(&[2, 3]));
    assert_eq!(preference.fallbacks(), &[] as &[NodeId], "all members are primaries");
}

/// A node that wrongly counts as a primary of the whole partition would not look for copies that it has to hand off.
#[test]
fn the_primaries_of_a_whole_partition_hold_even_buckets_with_few_replicas() {
    let ring = ring_of([1, 2, 3]);
    let rules = BucketRules { replicas: Some(ReplicaCount::try_from(2).unwrap()), ..BucketRules::default() };
    let members = [1, 2, 4].map(member).to_vec();
    let buckets = BTreeMap::from([("two".parse().unwrap(), rules)]);
    let layout = ring.newest().successor(NextLayout { replicas: ReplicaCount::DEFAULT, members, buckets }).unwrap();
    let dual = decreed(&ring, LogDecree::Begin { layout, dead: nodes(&[]) }).unwrap();
    for number in 0..20_u8 {
        let key = ObjectKey::new("two".parse().unwrap(), vec![number]).unwrap();
        let (partition, primaries) = (dual.read().partition_of(&key), dual.primaries(&key));
        for node in (1..=4).map(NodeId) {
            let in_each = primaries.written().iter().all(|primaries| primaries.contains(&node));
            assert_eq!(dual.is_primary_of_all(node, partition), in_each, "{node} for partition {partition}");
        }
    }
}

fn hex(value: &impl serde::Serialize) -> String {
    codec::encode(value).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// These bytes are on disk and on the wire. If this test fails, fix the code and not the test.
#[test]
fn entries_of_the_log_are_frozen() {
    let ring = ring_of([1]);
    assert_eq!(ring.tip().to_string(), "ea3af909be084e69");
    let entry = |decree| hex(&ring.entry(decree));
    assert_eq!(entry(LogDecree::Switch(LayoutVersion(3))), "0201fd694e08be09f93aea0103");
    assert_eq!(entry(LogDecree::End(LayoutVersion(3))), "0201fd694e08be09f93aea0203");
    let register = LogDecree::Register { node: NodeId(5), directory: DirectoryId(6) };
    assert_eq!(entry(register), "0201fd694e08be09f93aea030506");
    // The encoding of a layout is frozen in `layout.rs`.
    let layout = successor(&ring, [1]);
    let begin = LogDecree::Begin { layout: layout.clone(), dead: nodes(&[9]) };
    assert_eq!(entry(begin), format!("0201fd694e08be09f93aea00{}0109", hex(&layout)));
    assert_eq!(entry(LogDecree::Emptied(NodeId(5))), "0201fd694e08be09f93aea0405");
    let force = LogDecree::Force { layout: layout.clone(), dead: nodes(&[9]) };
    assert_eq!(entry(force), format!("0201fd694e08be09f93aea05{}0109", hex(&layout)));
}

/// These bytes are also on disk and on the wire.
#[test]
fn votes_and_progress_are_frozen() {
    let ballot = Ballot { round: 3, proposer: NodeId(4), nonce: 5 };
    let mut vote = Vote::default();
    assert_eq!(hex(&vote), "0000");
    vote.accept(ballot, 7u8).unwrap();
    vote.promise(Ballot { round: 6, ..ballot }).unwrap();
    assert_eq!(hex(&vote), "010604050103040507");
    let progress = Progress { directory: DirectoryId(1), adopted: Epoch(2), copied: Some(LayoutVersion(3)) };
    assert_eq!(hex(&progress), "01020103");
    assert_eq!(hex(&Pull { partition: Partition(2), source: NodeId(3) }), "0203");
}
