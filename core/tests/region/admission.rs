//! Whether a link would damage data.

use starling_core::ids::ClusterId;
use starling_core::region::{Fills, Inventory, LinkCheck, LinkError, Mismatch, Profile};

use super::profile::profile;
use super::{bucket, buckets, fills, name, patterns};

fn region(number: u64, used: &str) -> Inventory {
    Inventory { profile: profile(number), used: buckets(used), restored: buckets("") }
}

fn with_copies(number: u64, used: &str) -> Inventory {
    Inventory { restored: buckets(used), ..region(number, used) }
}

/// Links the bucket `a`.
fn linking(mut region: Inventory, others: &[u64]) -> Inventory {
    region.profile.buckets = patterns("a");
    region.profile.regions.extend(others.iter().copied().map(ClusterId));
    region
}

fn unlinking(mut region: Inventory, other: u64) -> Inventory {
    region.profile.former.insert(ClusterId(other));
    region
}

/// The first region links the second region. The further regions are its neighbours.
fn check(regions: &[&Inventory]) -> LinkCheck {
    let (own, other, neighbours) = (regions[0].clone(), regions[1].clone(), regions[2..].iter().copied().cloned());
    LinkCheck { own, other, neighbours: neighbours.collect(), silent: Vec::new(), adds_buckets: false }
}

fn admit(regions: &[&Inventory]) -> Result<Fills, LinkError> {
    check(regions).admit()
}

#[test]
fn a_link_needs_another_cluster_with_the_same_partitions_and_sibling_modes() {
    let refusal = |profile| admit(&[&region(1, ""), &Inventory { profile, ..region(2, "") }]).unwrap_err();
    assert_eq!(refusal(profile(1)), LinkError::Itself);
    let larger = Profile { partitions: 16u32.try_into().unwrap(), ..profile(2) };
    assert_eq!(refusal(larger), Mismatch::Partitions { own: 8, theirs: 16 }.into());
    let other_mode = Profile { last_write_wins: buckets("a"), ..profile(2) };
    assert_eq!(refusal(other_mode), Mismatch::SiblingMode(bucket("a")).into());
}

#[test]
fn only_newly_linked_buckets_without_local_keys_wait_for_a_fill() {
    let (own, other) = (linking(region(1, "b c"), &[2, 3]), region(2, "a b d"));
    assert_eq!(admit(&[&own, &other]), Ok(fills(2, "a d")));
    let other = linking(other, &[1]);
    assert_eq!(admit(&[&own, &other]), Ok(fills(2, "d")));
    assert_eq!(admit(&[&own, &linking(region(3, ""), &[1]), &other]), Ok(fills(2, "d")), "whichever link is named");
}

#[test]
fn an_unlinked_region_is_linked_again_only_without_keys() {
    let (own, outdated) = (unlinking(region(1, "a"), 2), region(2, "b"));
    assert_eq!(admit(&[&own, &outdated]), Err(LinkError::Outdated));
    assert_eq!(admit(&[&outdated, &own]), Err(LinkError::Outdated));
    assert_eq!(admit(&[&region(2, ""), &own]), Ok(fills(1, "a")));
}

#[test]
fn an_unlinked_region_returns_with_the_buckets_that_a_third_region_has_kept_linked() {
    let (own, third) = (linking(unlinking(region(1, "a"), 2), &[3]), linking(region(3, "a"), &[1, 2]));
    assert!(admit(&[&own, &linking(region(2, "a"), &[1, 3]), &third]).is_ok(), "GC has waited");
    assert_eq!(admit(&[&own, &linking(region(2, "a b"), &[1, 3]), &third]), Err(LinkError::Outdated));
    assert_eq!(admit(&[&own, &unlinking(region(2, "a"), 3), &third]), Err(LinkError::Outdated));
}

#[test]
fn outdated_values_reach_no_region_that_has_deleted_everything() {
    let own = unlinking(region(1, ""), 2);
    let (being_filled, successor) = (linking(region(3, ""), &[2]), unlinking(region(3, "a"), 2));
    assert_eq!(admit(&[&being_filled, &own, &region(2, "a")]), Err(LinkError::Outdated));
    for other in [linking(region(2, "a"), &[1]), unlinking(region(2, "a"), 1), being_filled, successor] {
        assert_eq!(admit(&[&own, &other]), Err(LinkError::Outdated), "{other:?}");
    }
}

#[test]
fn a_bucket_with_copies_is_linked_only_to_empty_buckets() {
    let (copies, used) = (with_copies(1, "a"), region(2, "a"));
    let refused = Err(LinkError::Restored(bucket("a")));
    assert_eq!(admit(&[&copies, &used]), refused);
    assert_eq!(admit(&[&used, &copies]), refused);
    assert_eq!(admit(&[&linking(region(3, ""), &[2]), &copies, &used]), refused);
    assert_eq!(admit(&[&region(2, "b"), &copies]), Ok(fills(1, "a")));
    assert!(admit(&[&linking(copies, &[2]), &linking(used, &[1])]).is_ok(), "the link has filled the other region");
}

#[test]
fn an_added_bucket_is_checked_on_all_links() {
    let (own, named) = (linking(with_copies(1, "b"), &[2, 3]), linking(region(2, ""), &[1, 3]));
    assert_eq!(admit(&[&own, &named, &linking(region(3, "b"), &[1, 2])]), Err(LinkError::Restored(bucket("b"))));
}

#[test]
fn copies_do_not_pass_through_two_empty_regions_unchecked() {
    let (own, other) = (linking(region(1, ""), &[3]), linking(region(2, ""), &[4]));
    assert_eq!(admit(&[&own, &other, &with_copies(3, "a")]), Err(LinkError::Unfilled(bucket("a"))));
}

#[test]
fn while_a_neighbour_is_silent_only_an_empty_region_joins() {
    let own = linking(region(1, "a"), &[3]);
    let admit = |used, adds_buckets| {
        LinkCheck { silent: vec![name(3)], adds_buckets, ..check(&[&own, &region(2, used)]) }.admit()
    };
    assert!(admit("", false).is_ok());
    assert_eq!(admit("a", false), Err(LinkError::Silent(name(3))));
    assert_eq!(admit("", true), Err(LinkError::Silent(name(3))));
}

#[test]
fn copies_from_after_the_check_of_the_other_region_need_a_new_check() {
    let (own, other) = (with_copies(1, "a"), linking(region(2, ""), &[1, 3]));
    assert_eq!(admit(&[&own, &other]), Err(LinkError::Unchecked(bucket("a"))));
    assert!(admit(&[&own, &Inventory { restored: buckets("a"), ..other }]).is_ok());
}

#[test]
fn a_bucket_that_the_region_in_between_does_not_forward_is_checked_and_filled() {
    let (mut between, other) = (linking(region(3, ""), &[1, 2]), linking(region(2, "a"), &[3]));
    between.profile.buckets = patterns("b");
    assert_eq!(admit(&[&linking(with_copies(1, "a"), &[3]), &other, &between]), Err(LinkError::Restored(bucket("a"))));
    assert_eq!(admit(&[&linking(region(1, ""), &[3]), &other, &between]), Ok(fills(2, "a")));
}

#[test]
fn only_keys_that_have_not_met_before_are_a_merge() {
    let merged = |regions: &[&Inventory]| check(regions).merged_bucket().cloned();
    assert_eq!(merged(&[&region(1, "a b"), &region(2, "b c")]), Some(bucket("b")));
    assert_eq!(merged(&[&region(1, "a"), &region(2, "b")]), None);
    let own = linking(region(1, "a b"), &[3]);
    let other = linking(region(2, "a"), &[3]);
    assert_eq!(merged(&[&own, &other, &linking(region(3, "a"), &[1, 2])]), None, "region 3 forwards the keys");
    assert_eq!(merged(&[&own, &other, &linking(region(3, "a b"), &[1, 2])]), Some(bucket("b")), "b is added");
}
