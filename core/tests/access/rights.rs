//! What permissions allow, and what a caller gets to see.

use starling_core::access::{Access, AccessChange, Need, Permission, Rights};
use starling_core::codec;
use starling_core::ids::DirectoryId;
use starling_core::layout::{BucketRules, Layout, NextLayout};
use starling_core::name::{BucketName, MAX_USER_BYTES, UserName};
use starling_core::region::Patterns;
use starling_core::settings::{Changes, Settings};

use super::{NOW, add_user, after, name, set, shop, try_at};
use crate::support::rings::ring_of;

/// A letter for each need that is allowed: log in, read, write, list, settings, metrics, operate, admin.
fn allowed(rights: &Rights, bucket: &str) -> String {
    let of_bucket = [Need::Read, Need::Write, Need::List, Need::Settings].map(|need| need(name(bucket)));
    let needs = [Need::Login].into_iter().chain(of_bucket).chain([Need::Metrics, Need::Operate, Need::Admin]);
    needs.zip("irwlsmoa".chars()).filter(|(need, _)| rights.allows(need)).map(|(_, letter)| letter).collect()
}

#[test]
fn each_grant_allows_its_own_needs_only() {
    let table = [
        ("read:carts", "ir"),
        ("write:car*", "iw"),
        ("list", "il"),
        ("settings:carts*", "is"),
        ("metrics", "im"),
        ("operate", "imo"),
        ("admin", "irwlsmoa"),
        ("replicate", "i"),
        ("read:cart", "i"),
        ("read:carts2", "i"),
        ("read:arts*", "i"),
        ("read:Carts", "i"),
    ];
    for (grant, expected) in table {
        let rights = Rights::of_user([name(grant)]);
        assert_eq!(allowed(&rights, "carts"), expected, "{grant}");
        assert_eq!(rights.sees(&name("carts")), expected != "i", "{grant}");
    }
}

#[test]
fn replication_needs_a_permission_that_includes_each_pattern() {
    for (grants, patterns, expected) in [
        ("replicate:carts*", "carts carts* carts-eu*", true),
        ("replicate:carts replicate:stock", "carts stock", true),
        ("replicate:carts", "", true),
        ("admin", "*", true),
        ("replicate:carts", "carts*", false),
        ("replicate:carts*", "cart*", false),
        ("replicate:carts* write", "carts stock", false),
        ("read write list settings operate", "", false),
    ] {
        let rights = Rights::of_user(grants.split_whitespace().map(name::<Permission>));
        let buckets = Patterns(patterns.split_whitespace().map(|pattern| pattern.parse().unwrap()).collect());
        assert_eq!(rights.may_replicate(&buckets), expected, "{grants} for {patterns}");
    }
}

#[test]
fn the_permission_to_replicate_is_hidden_from_released_clients() {
    let permission = name::<Permission>("replicate:carts*");
    assert_eq!(permission.to_string(), "replicate:carts*");
    assert_eq!(permission.view(), None);
}

#[test]
fn the_built_in_roles_allow_what_their_names_say() {
    for (role, expected) in
        [("reader", "irl"), ("writer", "irwl"), ("operator", "ismo"), ("admin", "irwlsmoa"), ("x", "i")]
    {
        assert_eq!(allowed(&Access::default().rights_of_roles(&set(&[role])), "carts"), expected, "{role}");
    }
}

#[test]
fn a_user_has_the_rights_of_all_its_roles_and_a_stranger_has_none() {
    let access = after(&shop(), [add_user("bob", &["shop", "reader"])]);
    let bob = access.rights_of(&name("bob")).unwrap();
    assert_eq!([allowed(&bob, "shop-eu"), allowed(&bob, "carts")], ["irwl", "irl"]);
    assert_eq!(access.rights_of(&UserName::root()), Some(Rights::all()));
    assert_eq!(access.rights_of(&name("Root")), None);
    assert_eq!(allowed(&Rights::default(), "carts"), "");
}

#[test]
fn a_permission_of_a_later_build_is_shown_and_allows_nothing() {
    let decode = |text: &str| codec::decode::<Permission>(&codec::encode(&text), 100, "a permission");
    let later = decode("watch:carts").unwrap();
    assert_eq!((later.to_string(), later.clone().view()), ("watch:carts".to_owned(), None));
    let rights = Rights::of_user([later]);
    assert_eq!(allowed(&rights, "carts"), allowed(&Rights::of_user([]), "carts"));
    assert!(!rights.sees(&name("carts")));
    assert!(decode("watch\n").is_err());
}

#[test]
fn a_node_keeps_an_unknown_permission_out_of_its_roles() {
    let grants = [Permission::Unknown("watch:carts".to_owned())].into();
    let refused = try_at(&mut shop(), AccessChange::SetRole { role: name("shop"), grants }, NOW).unwrap_err();
    assert!(refused.to_string().starts_with("`watch:carts` is not a grant"), "{refused}");

    let stored = serde_json::to_string(&shop()).unwrap();
    assert!(serde_json::from_str::<Access>(&stored).is_ok());
    assert!(serde_json::from_str::<Access>(&stored.replace("write:", "watch:")).is_err());
}

#[test]
fn grants_are_read_as_they_are_written() {
    for text in ["read:carts", "write:shop-*", "list:*", "settings:a:b", "read:carts of Zürich", "operate"] {
        assert_eq!(name::<Permission>(text).to_string(), text);
    }
    assert_eq!(name::<Permission>("read").to_string(), "read:*");
    for text in ["", "read:", "reed:carts", "admin:carts", "metrics:*", "read:*-eu", "read:a**", "read:a\n", "READ"] {
        assert!(text.parse::<Permission>().is_err(), "{text}");
    }
}

#[test]
fn names_of_users_are_checked() {
    for text in ["alice", "Alice+ops@example.org", "auth0|5f7c", &"u".repeat(MAX_USER_BYTES)] {
        assert_eq!(name::<UserName>(text).as_str(), text);
    }
    for text in ["", "a b", "a:b", "../a", "rооt", &"u".repeat(MAX_USER_BYTES + 1)] {
        assert!(text.parse::<UserName>().is_err(), "{text}");
    }
}

#[test]
fn a_filtered_layout_and_filtered_settings_name_no_other_bucket() {
    let buckets: [BucketName; 2] = ["carts", "salaries"].map(name);
    let is_visible = |bucket: &BucketName| *bucket == buckets[0];
    let first = ring_of(1..=3).newest().clone();
    let rules = buckets.clone().map(|bucket| (bucket, BucketRules::default())).into();
    let next = NextLayout { replicas: first.replicas(), members: first.members().to_vec(), buckets: rules };
    let sent = codec::encode(&first.successor(next).unwrap().with_rules_of(is_visible));
    let received: Layout = codec::decode(&sent, sent.len(), "a layout").unwrap();
    assert_eq!(received.buckets().keys().collect::<Vec<_>>(), [&buckets[0]]);

    let (mut settings, changes) = (Settings::default(), Changes::from([("r".to_owned(), Some("1".to_owned()))]));
    buckets.iter().for_each(|bucket| settings.apply(bucket, &changes, NOW, DirectoryId(1)).unwrap());
    assert_eq!(settings.only_of(is_visible).buckets().map(|(bucket, _)| bucket).collect::<Vec<_>>(), [&buckets[0]]);
}
