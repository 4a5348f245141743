//! Whether two regions fit together.

use starling_core::ids::{ClusterId, DirectoryId};
use starling_core::kind::SiblingMode;
use starling_core::layout::{BucketRules, NextLayout};
use starling_core::quorum::ReplicaCount;
use starling_core::region::{Mismatch, Profile};
use starling_core::ring::LogDecree;

use super::{after, bucket, buckets, id, mesh_of, name, patterns};
use crate::support::rings::{member, ring_of};

pub fn profile(region: u64) -> Profile {
    Profile { id: id(region), regions: [ClusterId(region)].into(), ..Profile::of(&ring_of([1]), &patterns("*")) }
}

#[test]
fn a_profile_has_the_links_the_directories_and_the_modes_of_the_shown_buckets() {
    let before = after(&ring_of([1]), LogDecree::Regions(mesh_of([1, 2]).unlinked(&name(2)).unwrap()));
    let rules = BucketRules { replicas: None, mode: SiblingMode::LastWriteWins };
    let rules = [(bucket("carts"), rules), (bucket("secret"), rules)].into();
    let next = NextLayout { replicas: ReplicaCount::DEFAULT, members: vec![member(1)], buckets: rules };
    let ring = after(&before, LogDecree::Begin { layout: before.newest().successor(next).unwrap(), dead: [].into() });
    let profile = Profile::of(&ring, &patterns("carts*"));
    assert_eq!(profile.last_write_wins, buckets("carts"));
    assert_eq!(profile.regions, [ClusterId(1), ring.origin()].into());
    assert_eq!(profile.former, [ClusterId(2)].into());
    assert_eq!(profile.directories, [DirectoryId(101)].into());
    assert!(profile.has_mode_of(&ring, &bucket("carts")) && !profile.has_mode_of(&before, &bucket("carts")));
}

#[test]
fn linked_regions_report_how_they_differ() {
    let own = profile(1);
    assert_eq!(own.mismatches(&Profile { id: id(2), ..profile(1) }), []);
    let theirs = Profile { last_write_wins: buckets("a"), ..profile(2) };
    assert_eq!(own.mismatches(&theirs), [Mismatch::SiblingMode(bucket("a")), Mismatch::Regions]);
    assert_eq!(own.mismatches(&Profile { buckets: patterns("a"), ..theirs }), [Mismatch::Buckets, Mismatch::Regions]);
}
