//! When a listing may lack writes that unreachable members have acknowledged.
#![allow(clippy::unwrap_used, reason = "a helper fails as its test does")]

use std::collections::BTreeSet;

use starling_core::completeness::{QuorumUpgrade, WriteDefaults, WriteQuorums};
use starling_core::ids::{DirectoryId, NodeId};
use starling_core::name::{BucketName, BucketType};
use starling_core::quorum::ReplicaCount;
use starling_core::settings::{Changes, Settings};
use starling_core::token::Partition;
use starling_core::wall::WallTime;

use crate::support::rings::ring_of;

fn carts() -> BucketName {
    "carts".parse().unwrap()
}

fn carts_with(name: &str, level: &str) -> Settings {
    let (mut settings, changes) = (Settings::default(), Changes::from([(name.to_owned(), Some(level.to_owned()))]));
    settings.apply(&carts(), &changes, WallTime(1), DirectoryId(1)).unwrap();
    settings
}

fn upgrading(settings: &Settings) -> WriteDefaults<'_> {
    WriteDefaults { settings, upgrade: QuorumUpgrade::HandingOff }
}

/// Whether so many unreachable primaries and fallbacks of one partition may hide a write from before the upgrade.
fn may_hide(settings: &Settings, bucket: &BucketName, primaries: usize, fallbacks: usize) -> bool {
    let (ring, partition) = (ring_of(1..=6), Partition(3));
    let own: Vec<NodeId> = ring.read().primaries(partition, ReplicaCount::DEFAULT).collect();
    let others = (1..=6).map(NodeId).filter(|node| !own.contains(node));
    let unreachable = own.iter().copied().take(primaries).chain(others.take(fallbacks)).collect();
    WriteQuorums::of_bucket(ring.read(), upgrading(settings), bucket, partition..=partition)
        .may_hide_writes(&unreachable)
}

#[test]
fn unreachable_members_may_hide_writes_if_they_meet_the_default_write_quorum_of_the_bucket() {
    let unreachable = [(0, 0), (1, 0), (0, 1), (1, 1), (0, 2), (1, 2)];
    let hidden = |settings| unreachable.map(|(primaries, others)| may_hide(&settings, &carts(), primaries, others));
    assert_eq!(hidden(Settings::default()), [false, false, false, true, true, true]);
    assert_eq!(hidden(carts_with("w", "one")), [false, true, true, true, true, true]);
    assert_eq!(hidden(carts_with("w", "all")), [false, false, false, false, false, true]);
    assert_eq!(hidden(carts_with("pw", "one")), [false, false, false, true, false, true]);
    assert_eq!(hidden(carts_with("pw", "quorum")), [false; 6]);
}

#[test]
fn a_majority_of_the_primaries_hides_no_write_because_the_read_has_reached_one_of_them() {
    assert!(!may_hide(&Settings::default(), &carts(), 2, 0));
    assert!(!may_hide(&Settings::default(), &carts().with_type(BucketType::Strict), 1, 3));
}

#[test]
fn the_lowest_quorum_of_a_type_counts_for_its_list_of_buckets() {
    let (ring, settings) = (ring_of(1..=6), carts_with("w", "one"));
    let hidden = |unreachable: u64| {
        let unreachable: BTreeSet<NodeId> = (1..=unreachable).map(NodeId).collect();
        [BucketType::Default, BucketType::Counters, BucketType::Strict]
            .map(|of| WriteQuorums::of_type(ring.read(), upgrading(&settings), of).may_hide_writes(&unreachable))
    };
    assert_eq!([hidden(1), hidden(2)], [[true, false, false], [true, true, false]]);
}

#[test]
fn a_weak_bucket_flags_the_list_of_buckets_but_does_not_make_it_fail() {
    let ring = ring_of(1..=6);
    let unreachable: BTreeSet<NodeId> = (1..=2).map(NodeId).collect();
    let hidden = |settings: Settings| {
        let defaults = WriteDefaults { settings: &settings, upgrade: QuorumUpgrade::Ended };
        let all = WriteQuorums::of_type(ring.read(), defaults, BucketType::Default);
        [&all, &all.promised().unwrap()].map(|quorums| quorums.may_hide_writes(&unreachable))
    };
    assert_eq!(hidden(Settings::default()), [false, false]);
    assert_eq!([hidden(carts_with("pw", "0")), hidden(carts_with("w", "one"))], [[true, false]; 2]);
}
