//! How the links of a region change.

use starling_core::ids::{ClusterId, DirectoryId, NodeId};
use starling_core::name::BucketType;
use starling_core::region::{
    LinkChange, LinkError, LinkRequest, LinkStanding, MAX_ADDRESSES, MAX_PATTERNS, MAX_REGIONS, MIN_RATE, Mesh,
    RegionId,
};
use starling_core::restoration::log_of_copies;
use starling_core::ring::{Epoch, LogDecree, Ring};

use super::{after, bucket, buckets, fills, id, mesh_of, name, patterns, request};
use crate::support::rings::ring_of;

#[test]
fn no_pattern_includes_strict_buckets_or_locks() {
    let types = [BucketType::Counters, BucketType::Strict, BucketType::Locks];
    assert_eq!(types.map(|of| patterns("*").include(&bucket("carts").with_type(of))), [true, false, false]);
}

#[test]
fn a_request_beyond_a_limit_is_refused() {
    let refusal = |request| Mesh::default().buckets_after(&request).err();
    let at = |address: &str, count| refusal(LinkRequest { addresses: vec![address.to_owned(); count], ..request(1) });
    assert_eq!(at("[::1]:7401", MAX_ADDRESSES), None);
    let long = "h".repeat(259) + ":1";
    for address in ["h", ":1", "h:65536", "a b:1", &long] {
        assert_eq!(at(address, 1), Some(LinkError::Addresses), "{address}");
    }
    for count in [0, MAX_ADDRESSES + 1] {
        assert_eq!(at("h:1", count), Some(LinkError::Addresses));
    }
    for count in [0, MAX_PATTERNS + 1] {
        let buckets = patterns(&(0..count).map(|number| format!("b{number}")).collect::<Vec<_>>().join(" "));
        assert_eq!(refusal(LinkRequest { buckets, ..request(1) }), Some(LinkError::Patterns));
    }
    assert_eq!(refusal(LinkRequest { rate: Some(MIN_RATE - 1), ..request(1) }), Some(LinkError::Rate));
    assert_eq!(mesh_of([1]).changed(&name(1), LinkChange::Limit(Some(0))), Err(LinkError::Rate));
    let full = mesh_of(1..MAX_REGIONS as u64);
    assert_eq!(full.buckets_after(&request(9)), Err(LinkError::TooMany));
    assert!(full.buckets_after(&request(1)).is_ok(), "a link can still be updated");
}

#[test]
fn a_name_stands_for_exactly_one_region() {
    let link = |named, region| mesh_of([1]).linked(request(named), id(region), Epoch(3), &fills(region, ""));
    assert_eq!(link(1, 2), Err(LinkError::OtherCluster(name(1))));
    assert_eq!(link(2, 1), Err(LinkError::OtherName(name(1))));
    assert_eq!(mesh_of([1]).unlinked(&name(2)), Err(LinkError::Unknown(name(2))));
    assert_eq!(mesh_of([1]).changed(&name(2), LinkChange::Pause), Err(LinkError::Unknown(name(2))));
}

#[test]
fn linking_again_adds_buckets_and_keeps_the_pause_the_limit_and_the_fill() {
    let limited = LinkRequest { rate: Some(MIN_RATE), ..request(1) };
    let mesh = Mesh::default().linked(limited, id(1), Epoch(2), &fills(1, "carts")).unwrap();
    let mesh = mesh.changed(&name(1), LinkChange::Pause).unwrap();
    let more = LinkRequest { buckets: patterns("users"), ..request(1) };
    let mesh = mesh.linked(more, id(1), Epoch(4), &fills(1, "users")).unwrap();
    let link = &mesh.links[&name(1)];
    assert_eq!((link.rate, &link.filling), (Some(MIN_RATE), &buckets("carts users")));
    assert_eq!((&mesh.buckets, mesh.standing_of(id(1))), (&patterns("carts* users"), LinkStanding::Paused));
    let resumed = mesh.changed(&name(1), LinkChange::Resume).unwrap();
    assert_eq!(resumed.standing_of(id(1)), LinkStanding::Linked(Epoch(4)));
}

#[test]
fn only_new_buckets_outdate_the_comparisons_of_the_other_links() {
    for (linked, revision) in [("carts*", 2), ("users", 4)] {
        let again = LinkRequest { buckets: patterns(linked), ..request(1) };
        let mesh = mesh_of([1, 2]).linked(again, id(1), Epoch(4), &fills(1, "")).unwrap();
        assert_eq!(mesh.standing_of(id(2)), LinkStanding::Linked(Epoch(revision)));
    }
}

#[test]
fn linking_again_after_a_forced_removal_shuts_out_the_removed_members() {
    let survivors = RegionId { cluster: ClusterId(9), ..id(1) };
    assert_eq!(mesh_of([1]).standing_of(survivors), LinkStanding::Unknown);
    let mesh = mesh_of([1]).linked(request(1), survivors, Epoch(3), &fills(1, "")).unwrap();
    assert_eq!(mesh.standing_of(survivors), LinkStanding::Linked(Epoch(3)));
    assert_eq!(mesh.standing_of(id(1)), LinkStanding::Unknown);
}

#[test]
fn a_bucket_is_refused_until_one_region_has_filled_it() {
    let mesh = Mesh::default().linked(request(1), id(1), Epoch(2), &fills(1, "carts carts-1")).unwrap();
    let mesh = mesh.linked(request(2), id(2), Epoch(3), &fills(2, "carts")).unwrap().filled_by(&name(2));
    assert_eq!((mesh.filler_of(&bucket("carts")), mesh.filler_of(&bucket("carts-1"))), (None, Some(&name(1))));
    assert_eq!(mesh.unlinked(&name(1)).unwrap().filler_of(&bucket("carts-1")), Some(&name(2)));
}

#[test]
fn an_unlinked_region_is_remembered_with_its_buckets() {
    let mesh = mesh_of([1]).unlinked(&name(1)).unwrap();
    assert_eq!((&mesh.buckets, mesh.standing_of(id(1))), (&patterns(""), LinkStanding::Unlinked));
    assert_eq!((mesh.shared_with(ClusterId(1)), mesh.shared_with(ClusterId(2))), (Some(&patterns("carts*")), None));
    assert_eq!(mesh.linked(request(1), id(1), Epoch(2), &fills(1, "")), Ok(mesh_of([1])));
}

#[test]
fn a_cluster_that_is_restored_from_copies_has_unlinked_all_regions() {
    let mesh = mesh_of([1, 2]).unlinked(&name(2)).unwrap();
    let ring = after(&ring_of([1]), LogDecree::Regions(mesh.clone()));
    let log = log_of_copies(&ring, ClusterId(8), &[(NodeId(1), DirectoryId(901))].into()).unwrap();
    assert_eq!(*Ring::of_log(&log).unwrap().mesh(), mesh.unlinked(&name(1)).unwrap());
}
