//! The changes that an operator stages result in the next layout.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::BTreeSet;

use starling_core::change::{Change, ChangeError};
use starling_core::codec;
use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::layout::{BucketRules, Layout, LayoutError, Member};
use starling_core::name::{BucketName, NodeName};
use starling_core::object::SiblingMode;
use starling_core::quorum::ReplicaCount;
use starling_core::ring::{InvalidDecree, LogDecree, Ring};

use crate::support::copies;
use crate::support::rings::{member, ring_of};

fn name(number: u64) -> NodeName {
    format!("n{number}").parse().unwrap()
}

fn ring() -> Ring {
    ring_of(1..=3)
}

/// The layout and the dead members that the changes result in. n4 and n5 can join.
fn decree(ring: &Ring, changes: &[Change]) -> Result<(Layout, BTreeSet<NodeId>), ChangeError> {
    let joining = [4, 5].map(|number| (name(number), member(number))).into();
    match ring.decree_of(changes, &joining)? {
        LogDecree::Begin { layout, dead } => Ok((layout, dead)),
        other => panic!("{other:?}"),
    }
}

fn members(layout: &Layout) -> Vec<u64> {
    layout.members().iter().map(|member| member.node.0).collect()
}

fn join(number: u64) -> Change {
    Change::Join { name: name(number), weight: 1 }
}

#[test]
fn several_changes_result_in_one_layout() {
    let changes = [
        join(4),
        Change::Join { name: name(5), weight: 2 },
        Change::Leave(name(1)),
        Change::Remove(name(2)),
        Change::Weigh { name: name(3), weight: 4 },
        Change::Rezone { name: name(4), zone: "far".parse().unwrap() },
        Change::Replicas(ReplicaCount::try_from(2).unwrap()),
    ];
    let (layout, dead) = decree(&ring(), &changes).unwrap();
    assert_eq!((members(&layout), dead), (vec![3, 4, 5], [NodeId(2)].into()));
    let weights: Vec<u32> = layout.members().iter().map(|member| member.weight).collect();
    assert_eq!(weights, [4, 1, 2]);
    assert_eq!(layout.members()[1].zone.to_string(), "far");
    assert_eq!((layout.version().0, layout.replicas().get()), (2, 2));
}

#[test]
fn impossible_changes_are_rejected_with_the_reason() {
    let ring = ring();
    assert_eq!(decree(&ring, &[]), Err(ChangeError::Nothing));
    assert_eq!(decree(&ring, &[Change::Weigh { name: name(1), weight: 1 }]), Err(ChangeError::Nothing));
    assert_eq!(decree(&ring, &[join(1)]), Err(ChangeError::Member(name(1))));
    assert_eq!(decree(&ring, &[join(9)]), Err(ChangeError::Unknown(name(9))));
    assert_eq!(decree(&ring, &[Change::Leave(name(4))]), Err(ChangeError::NoMember(name(4))));
    let all = [1, 2, 3].map(|number| Change::Leave(name(number)));
    assert_eq!(decree(&ring, &all), Err(ChangeError::Layout(LayoutError::NoMembers)));
    let weightless = decree(&ring, &[Change::Weigh { name: name(1), weight: 0 }]);
    assert_eq!(weightless, Err(ChangeError::Layout(LayoutError::ZeroWeight(name(1)))));
}

#[test]
fn a_node_can_join_with_an_id_between_those_of_the_members() {
    let (layout, _) = decree(&ring_of([1, 3, 5]), &[join(4)]).unwrap();
    assert_eq!(members(&layout), [1, 3, 4, 5]);
}

#[test]
fn a_bucket_gets_its_rules_with_the_next_layout() {
    let bucket: BucketName = "b".parse().unwrap();
    let rules = |replicas| BucketRules { replicas: Some(copies(replicas)), mode: SiblingMode::LastWriteWins };
    let change = |replicas| [Change::Bucket { bucket: bucket.clone(), rules: rules(replicas) }];
    let (layout, _) = decree(&ring(), &change(1)).unwrap();
    assert_eq!(layout.rules(&bucket), rules(1));
    let too_many = LayoutError::TooManyReplicas { bucket: bucket.clone(), asked: copies(4), replicas: copies(3) };
    assert_eq!(decree(&ring(), &change(4)), Err(ChangeError::Layout(too_many)));
}

#[test]
fn dead_members_can_be_removed_during_a_change() {
    let ring = ring();
    let (layout, dead) = decree(&ring, &[join(4), Change::Leave(name(3))]).unwrap();
    let dual = ring.after(&ring.entry(LogDecree::Begin { layout, dead })).unwrap();
    assert!(matches!(decree(&dual, &[join(5)]), Err(ChangeError::Decree(InvalidDecree::UnderWay(_)))));
    let (layout, dead) = decree(&dual, &[Change::Remove(name(3))]).unwrap();
    assert_eq!((members(&layout), dead), (vec![1, 2, 4], [NodeId(3)].into()));
    let (layout, dead) = decree(&dual, &[Change::Remove(name(4)), join(5)]).unwrap();
    assert_eq!((members(&layout), dead), (vec![1, 2, 5], [NodeId(4)].into()), "replaced");
}

#[test]
fn the_next_layout_has_the_registered_directories() {
    let ring = ring();
    let register = LogDecree::Register { node: NodeId(2), directory: DirectoryId(202) };
    let registered = ring.after(&ring.entry(register)).unwrap();
    let (layout, _) = decree(&registered, &[join(4)]).unwrap();
    assert_eq!(layout.members()[1].directory, DirectoryId(202));
}

#[test]
fn a_renamed_member_keeps_its_id_and_its_partitions() {
    let ring = ring();
    let rename = |name, to| Change::Rename { name, to };
    let (layout, _) = decree(&ring, &[rename(name(2), name(7))]).unwrap();
    assert_eq!(layout.member_named(&name(7)).unwrap().node, NodeId(2));
    assert_eq!(layout.member_named(&name(2)), None);
    for partition in layout.partitions().all() {
        let primaries = |layout: &Layout| layout.primaries(partition, layout.replicas()).collect::<Vec<_>>();
        assert_eq!(primaries(&layout), primaries(ring.read()));
    }
    assert_eq!(decree(&ring, &[rename(name(2), name(3))]), Err(ChangeError::Member(name(3))));
    assert_eq!(decree(&ring, &[rename(name(9), name(7))]), Err(ChangeError::NoMember(name(9))));
}

/// These bytes are on disk and on the wire. If this test fails, fix the code and not the test.
#[test]
fn changes_are_frozen() {
    let hex = |change: &Change| codec::encode(change).iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    assert_eq!(hex(&Change::Join { name: name(1), weight: 2 }), "00026e3102");
    assert_eq!(hex(&Change::Leave(name(1))), "01026e31");
    assert_eq!(hex(&Change::Remove(name(1))), "02026e31");
    assert_eq!(hex(&Change::Weigh { name: name(1), weight: 3 }), "03026e3103");
    assert_eq!(hex(&Change::Rezone { name: name(1), zone: "z".parse().unwrap() }), "04026e31017a");
    assert_eq!(hex(&Change::Replicas(ReplicaCount::DEFAULT)), "0503");
    let rules = BucketRules { replicas: Some(ReplicaCount::DEFAULT), mode: SiblingMode::LastWriteWins };
    assert_eq!(hex(&Change::Bucket { bucket: "b".parse().unwrap(), rules }), "060162010301");
    assert_eq!(hex(&Change::Rename { name: name(1), to: name(2) }), "07026e31026e32");
}

#[test]
fn a_node_that_has_left_and_is_lost_can_be_removed_by_name() {
    let ring = ring();
    let (layout, dead) = decree(&ring, &[Change::Leave(name(3))]).unwrap();
    let version = layout.version();
    let decrees = [LogDecree::Begin { layout, dead }, LogDecree::Switch(version), LogDecree::End(version)];
    let left = decrees.into_iter().fold(ring, |ring, decree| ring.after(&ring.entry(decree)).unwrap());
    assert_eq!(decree(&left, &[Change::Remove(name(3))]).unwrap().1, BTreeSet::from([NodeId(3)]));
    let joining = [(name(3), Member { node: NodeId(33), directory: DirectoryId(133), ..member(3) })].into();
    let again = left.decree_of(&[Change::Join { name: name(3), weight: 1 }], &joining);
    assert_eq!(again, Err(ChangeError::BringsHome(name(3))), "otherwise a removal by name would be ambiguous");
    let renamed = decree(&left, &[Change::Rename { name: name(1), to: name(3) }]);
    assert_eq!(renamed, Err(ChangeError::BringsHome(name(3))));
    let emptied = left.after(&left.entry(LogDecree::Emptied(NodeId(3)))).unwrap();
    assert_eq!(decree(&emptied, &[Change::Remove(name(3))]), Err(ChangeError::NoMember(name(3))));
}

#[test]
fn a_plan_does_not_depend_on_the_end_of_a_handoff() {
    let settle = |ring: &Ring, layout: &Layout, dead: &BTreeSet<NodeId>| {
        let begin = LogDecree::Begin { layout: layout.clone(), dead: dead.clone() };
        [begin, LogDecree::Switch(layout.version()), LogDecree::End(layout.version())]
            .into_iter()
            .fold(ring.clone(), |ring, decree| ring.after(&ring.entry(decree)).unwrap())
    };
    let (four, none) = decree(&ring(), &[join(4)]).unwrap();
    let four = settle(&ring(), &four, &none);
    let (three, none) = decree(&four, &[Change::Leave(name(4))]).unwrap();
    let left = settle(&four, &three, &none);
    let emptied = left.after(&left.entry(LogDecree::Emptied(NodeId(4)))).unwrap();
    let weigh = [Change::Weigh { name: name(1), weight: 2 }];
    assert_eq!(decree(&left, &weigh), decree(&emptied, &weigh));
}

#[test]
fn a_forced_removal_makes_the_survivors_a_new_cluster() {
    let dead = |numbers: &[u64]| numbers.iter().copied().map(name).collect::<BTreeSet<_>>();
    let ring = ring();
    let LogDecree::Force { layout, dead: gone } = ring.force_of(&dead(&[2, 3]), ClusterId(8)).unwrap() else {
        panic!("not a forced decree")
    };
    assert_eq!((members(&layout), layout.cluster()), (vec![1], ClusterId(8)));
    assert_eq!(gone, [NodeId(2), NodeId(3)].into());
    let known = ring.force_of(&dead(&[2, 3]), ClusterId(7));
    assert_eq!(known, Err(ChangeError::Decree(InvalidDecree::KnownCluster(ClusterId(7)))));
    assert_eq!(ring.force_of(&dead(&[9]), ClusterId(8)), Err(ChangeError::NoMember(name(9))));
    assert_eq!(ring.force_of(&dead(&[]), ClusterId(8)), Err(ChangeError::Nothing));
    assert_eq!(ring.force_of(&dead(&[1, 2, 3]), ClusterId(8)), Err(ChangeError::Layout(LayoutError::NoMembers)));

    let entry = ring.entry(LogDecree::Force { layout: layout.clone(), dead: gone });
    assert_eq!(ring.layout_of_survivors(&dead(&[2, 3]), &entry), Some(&layout));
    assert_eq!(ring.layout_of_survivors(&dead(&[2]), &entry), None, "more members were removed");
    let (without, gone) = decree(&ring, &[Change::Remove(name(2))]).unwrap();
    let removed = ring.entry(LogDecree::Begin { layout: without, dead: gone });
    assert_eq!(ring.layout_of_survivors(&dead(&[2]), &removed), None, "this was a regular removal");
}
