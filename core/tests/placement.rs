//! The placement of replicas when members join, leave and change, and how many replicas move.

use std::collections::{BTreeMap, BTreeSet};

use crate::support::{cases, copies, rings};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::layout::{FirstLayout, Layout, Member, NextLayout};
use starling_core::quorum::ReplicaCount;
use starling_core::token::{Partition, PartitionCount};

fn member(number: u64, zone: u8, weight: u32) -> Member {
    let zone = format!("z{zone}").parse().expect("a zone");
    Member { directory: DirectoryId(number), zone, weight, ..rings::member(number) }
}

/// Members of equal weight, spread over the zones.
fn equal_members(count: u64, zones: u64) -> Vec<Member> {
    (0..count).map(|number| member(number, (number % zones) as u8, 1)).collect()
}

fn first_layout(members: Vec<Member>, partitions: u32, replicas: ReplicaCount) -> Layout {
    let partitions = PartitionCount::try_from(partitions).expect("a power of two");
    let buckets = BTreeMap::new();
    Layout::first(FirstLayout { cluster: ClusterId(1), partitions, replicas, members, buckets })
        .expect("it is possible")
}

fn next_layout(layout: &Layout, members: Vec<Member>, replicas: ReplicaCount) -> Layout {
    layout.successor(NextLayout { replicas, members, buckets: BTreeMap::new() }).expect("it is possible")
}

#[derive(Debug, Clone)]
enum Change {
    Join { zone: u8, weight: u32 },
    Leave(prop::sample::Index),
    Weigh(prop::sample::Index, u32),
    Rezone(prop::sample::Index, u8),
    Replicas(u8),
}

fn changes() -> impl Strategy<Value = Change> {
    let which = any::<prop::sample::Index>;
    prop_oneof![
        4 => (0u8..7, 1u32..5).prop_map(|(zone, weight)| Change::Join { zone, weight }),
        4 => which().prop_map(Change::Leave),
        2 => (which(), 1u32..5).prop_map(|(which, weight)| Change::Weigh(which, weight)),
        1 => (which(), 0u8..7).prop_map(|(which, zone)| Change::Rezone(which, zone)),
        1 => (1u8..=7).prop_map(Change::Replicas),
    ]
}

/// A cluster and its commits, with several changes each.
#[derive(Debug, Clone)]
struct History {
    members: Vec<(u8, u32)>,
    zones: u8,
    partitions: u32,
    replicas: u8,
    commits: Vec<Vec<Change>>,
}

fn histories(members: std::ops::Range<usize>) -> impl Strategy<Value = History> {
    let commits = prop::collection::vec(prop::collection::vec(changes(), 1..5), 1..6);
    let members = prop::collection::vec((0u8..7, 1u32..5), members);
    let partitions = prop::sample::select(vec![8u32, 64, 256]);
    (members, 1u8..=7, partitions, 1u8..=7, commits).prop_map(|(members, zones, partitions, replicas, commits)| {
        History { members, zones, partitions, replicas, commits }
    })
}

impl History {
    fn layouts(&self) -> Vec<Layout> {
        let mut joined = 0;
        let mut next = |zone: u8, weight| {
            joined += 1;
            member(joined, zone % self.zones, weight)
        };
        let mut members: Vec<Member> = self.members.iter().map(|(zone, weight)| next(*zone, *weight)).collect();
        let mut replicas = copies(self.replicas.into());
        let mut layouts = vec![first_layout(members.clone(), self.partitions, replicas)];
        for change in &self.commits {
            for change in change {
                match change {
                    Change::Join { zone, weight } => members.push(next(*zone, *weight)),
                    Change::Leave(which) if members.len() > 1 => drop(members.remove(which.index(members.len()))),
                    Change::Leave(_) => {}
                    Change::Weigh(which, weight) => {
                        let which = which.index(members.len());
                        members[which].weight = *weight;
                    }
                    Change::Rezone(which, zone) => {
                        let which = which.index(members.len());
                        members[which].zone = format!("z{}", zone % self.zones).parse().expect("a zone");
                    }
                    Change::Replicas(count) => replicas = copies((*count).into()),
                }
            }
            layouts.push(next_layout(&layouts[layouts.len() - 1], members.clone(), replicas));
        }
        layouts
    }
}

fn primaries(layout: &Layout, partition: Partition) -> Vec<NodeId> {
    layout.primaries(partition, layout.replicas()).collect()
}

fn shares(layout: &Layout) -> BTreeMap<NodeId, u32> {
    layout.members().iter().map(|member| member.node).zip(layout.shares()).collect()
}

/// A new layout with the same members.
fn from_scratch(layout: &Layout) -> Layout {
    first_layout(layout.members().to_vec(), layout.partitions().get(), layout.replicas())
}

/// Number of replicas that go to a node that did not have them.
fn moved(before: &Layout, after: &Layout) -> u32 {
    let gained = |partition| {
        let had: BTreeSet<NodeId> = primaries(before, partition).into_iter().collect();
        primaries(after, partition).into_iter().filter(|node| !had.contains(node)).count() as u32
    };
    after.partitions().all().map(gained).sum()
}

/// The minimum number of moves: each replica that a node has gained.
fn unavoidable(before: &Layout, after: &Layout) -> u32 {
    let had = shares(before);
    let more = |(node, holds): (NodeId, u32)| holds.saturating_sub(had.get(&node).copied().unwrap_or(0));
    shares(after).into_iter().map(more).sum()
}

fn check(layout: &Layout) -> Result<(), TestCaseError> {
    let zone_of: BTreeMap<NodeId, _> = layout.members().iter().map(|member| (member.node, &member.zone)).collect();
    let zones: BTreeSet<_> = zone_of.values().collect();
    let copies = layout.replicas().get().min(layout.members().len());
    for partition in layout.partitions().all() {
        let nodes: BTreeSet<NodeId> = primaries(layout, partition).into_iter().collect();
        prop_assert_eq!(nodes.len(), copies, "distinct nodes");
        let spread: BTreeSet<_> = nodes.iter().map(|node| zone_of[node]).collect();
        prop_assert_eq!(spread.len(), copies.min(zones.len()), "as many distinct zones as possible");
    }
    for (node, fresh) in shares(&from_scratch(layout)) {
        let held = shares(layout)[&node];
        prop_assert!(held.abs_diff(fresh) <= 1, "{node} holds {held}, and a new placement would give it {fresh}");
    }
    Ok(())
}

proptest! {
    #![proptest_config(cases(150))]

    #[test]
    fn every_layout_has_distinct_nodes_distinct_zones_and_fair_shares(history in histories(1..24)) {
        for layout in history.layouts() {
            check(&layout)?;
        }
    }

    #[test]
    fn no_replica_moves_if_nothing_changes(history in histories(1..24)) {
        for layout in history.layouts() {
            let next = next_layout(&layout, layout.members().to_vec(), layout.replicas());
            prop_assert_eq!(moved(&layout, &next), 0);
            prop_assert_eq!(next.version().0, layout.version().0 + 1);
        }
    }
}

proptest! {
    #![proptest_config(cases(12))]

    #[test]
    fn layouts_of_large_clusters_are_spread_and_fair_too(history in histories(24..200)) {
        for layout in history.layouts() {
            check(&layout)?;
        }
    }
}

#[test]
fn a_replaced_node_passes_on_its_replicas_and_no_others_move() {
    let members = equal_members(6, 2);
    let before = first_layout(members.clone(), 64, copies(3));
    let after = next_layout(&before, [&members[..5], &[member(6, 1, 1)]].concat(), copies(3));
    assert_eq!(moved(&before, &after), shares(&before)[&NodeId(5)]);
}

#[test]
fn no_replica_moves_if_the_cluster_keeps_fewer() {
    let members = equal_members(7, 3);
    let before = first_layout(members.clone(), 64, copies(5));
    assert_eq!(moved(&before, &next_layout(&before, members, copies(4))), 0);
}

/// If a node fails, its requests are spread evenly over all other nodes.
#[test]
fn each_pair_of_nodes_shares_few_partitions_after_changes_too() {
    let first = first_layout(equal_members(10, 10), 256, copies(1));
    let more_replicas = next_layout(&first, equal_members(10, 10), copies(3));
    let more_nodes = next_layout(&more_replicas, equal_members(12, 12), copies(3));
    for layout in [more_replicas, more_nodes] {
        let mut shared: BTreeMap<(NodeId, NodeId), u32> = BTreeMap::new();
        for partition in layout.partitions().all() {
            let nodes: BTreeSet<NodeId> = primaries(&layout, partition).into_iter().collect();
            let pairs = nodes.iter().flat_map(|a| nodes.range(..*a).map(move |b| (*a, *b)));
            pairs.for_each(|pair| *shared.entry(pair).or_default() += 1);
        }
        let most = shared.into_values().max().expect("there are pairs");
        assert!(most <= 30, "two nodes share {most} partitions, 12 to 17 expected");
    }
}

/// Compares the moves of many histories with the minimum.
#[test]
fn at_most_a_tenth_more_replicas_move_than_necessary() {
    let mut runner = proptest::test_runner::TestRunner::new(cases(1));
    let (mut moves, mut least, mut worst) = (0, 0, 1.0_f64);
    for _ in 0..200 {
        let history = histories(3..40).new_tree(&mut runner).expect("a history").current();
        for pair in history.layouts().windows(2) {
            let (moved, unavoidable) = (moved(&pair[0], &pair[1]), unavoidable(&pair[0], &pair[1]));
            moves += moved;
            least += unavoidable;
            if unavoidable >= 64 {
                worst = worst.max(f64::from(moved) / f64::from(unavoidable));
            }
        }
    }
    let beyond = f64::from(moves) / f64::from(least) - 1.0;
    println!(
        "{moves} replicas moved, {:.2} % more than the minimum of {least}; the worst change moved {worst:.2} times its minimum",
        beyond * 100.0
    );
    assert!(beyond < 0.10, "{moves} replicas moved; the minimum is {least}");
}
