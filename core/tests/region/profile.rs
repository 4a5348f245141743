//! Whether two regions fit together.

use starling_core::ids::{ClusterId, DirectoryId};
use starling_core::kind::SiblingMode;
use starling_core::layout::{BucketRules, NextLayout};
use starling_core::quorum::ReplicaCount;
use starling_core::region::{Inventory, LinkError, Mismatch, Profile};
use starling_core::ring::LogDecree;

use super::{after, bucket, buckets, id, mesh_of, name, patterns};
use crate::support::rings::{member, ring_of};

fn profile(region: u64) -> Profile {
    Profile { id: id(region), regions: [ClusterId(region)].into(), ..Profile::of(&ring_of([1]), &patterns("*")) }
}

fn inventory(region: u64, used: &str) -> Inventory {
    Inventory { profile: profile(region), used: buckets(used), restored: buckets("") }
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

#[test]
fn a_link_needs_another_cluster_with_the_same_partitions_and_sibling_modes() {
    let refusal = |profile| inventory(1, "").admit(&Inventory { profile, ..inventory(2, "") }, false).unwrap_err();
    assert_eq!(refusal(profile(1)), LinkError::Itself);
    let larger = Profile { partitions: 16u32.try_into().unwrap(), ..profile(2) };
    assert_eq!(refusal(larger), Mismatch::Partitions { own: 8, theirs: 16 }.into());
    let other_mode = Profile { last_write_wins: buckets("a"), ..profile(2) };
    assert_eq!(refusal(other_mode), Mismatch::SiblingMode(bucket("a")).into());
}

#[test]
fn only_newly_linked_buckets_without_local_keys_wait_for_a_fill() {
    let (mut own, other) = (inventory(1, "a b"), inventory(2, "b c d"));
    own.profile.buckets = patterns("c");
    assert_eq!(own.admit(&other, false), Ok(buckets("c d")));
    assert_eq!(own.admit(&other, true), Ok(buckets("d")));
}

#[test]
fn an_unlinked_region_has_to_be_emptied_before_it_is_linked_again() {
    let (mut own, outdated) = (inventory(1, "a"), inventory(2, "b"));
    own.profile.former.insert(ClusterId(2));
    assert_eq!(own.admit(&outdated, false), Err(LinkError::Outdated));
    assert_eq!(outdated.admit(&own, false), Err(LinkError::Outdated));
    assert_eq!(inventory(2, "").admit(&own, false), Ok(buckets("a")));
    assert!(own.admit(&outdated, true).is_ok(), "a third region has kept its link, so GC has waited");
}

#[test]
fn a_restored_bucket_is_linked_only_to_an_empty_bucket() {
    let (mut restored, used) = (Inventory { restored: buckets("a"), ..inventory(1, "a") }, inventory(2, "a"));
    assert_eq!(restored.admit(&used, false), Err(LinkError::Restored(bucket("a"))));
    assert_eq!(used.admit(&restored, false), Err(LinkError::Restored(bucket("a"))));
    assert_eq!(inventory(2, "b").admit(&restored, false), Ok(buckets("a")));
    restored.profile.buckets = patterns("a");
    assert_eq!(restored.admit(&used, true), Ok(buckets("")), "the link has filled the other region");
}

#[test]
fn an_unlinked_region_does_not_refill_a_region_that_has_deleted_everything() {
    let (mut own, mut outdated) = (inventory(1, ""), inventory(2, "a"));
    own.profile.former.insert(ClusterId(2));
    outdated.profile.regions.insert(ClusterId(1));
    assert_eq!(own.admit(&outdated, false), Err(LinkError::Outdated));
}
