//! The entry of a table's name, and the leases on definitions.

use std::time::Instant;

use serde_json::json;
use starling_core::index::{BucketIndexes, Catalog, IndexId, MAX_INDEXES};
use starling_core::wall::WallTime;
use starling_dynamodb::ErrorKind;
use starling_dynamodb::catalog::{Entry, LEASE, Leases, MAX_DELETED, MAX_LEASES};
use starling_dynamodb::table::{TableId, bucket_of};

use crate::tables::{Server, creation, index, pets, ttl};

#[test]
fn the_bytes_of_an_entry_are_frozen() {
    let parts: [&[u8]; 11] = [
        b"\x01\x01\x0btables\0pets\x01",
        b"\x01\x01p\0\0",                                             // the key
        b"\x01\x03age\x07\0\x01\x01p\0\0\x02\x01\x01x\0\0\0\0\0\0\0", // the index
        b"\0",                                                        // the TTL
        b"\x64\x02eu",                                                // the time and the region
        b"\0\0\x01\x0a\0\0\0",                                        // the capacity
        b"\0\x01",                                                    // the class and the protection
        b"\x01\x01k\x01v",                                            // the tags
        b"\0\0",                                                      // the census
        b"\x01\x09\x32\0",                                            // the deletions
        b"\x64\x01\x01",                                              // the revision and the changes
    ];
    let Server { mut entry, .. } = Server::with_table(json!({
        "GlobalSecondaryIndexes": [index("age", "p", "")],
        "OnDemandThroughput": { "MaxReadRequestUnits": 5 },
        "DeletionProtectionEnabled": true,
        "Tags": [{ "Key": "k", "Value": "v" }],
    }));
    entry.table.as_mut().unwrap().indexes[0].id = IndexId(7);
    entry.deleted.push((TableId(9), WallTime(50)));
    assert_eq!(entry.encode(), parts.concat());
    assert_eq!(Entry::decode(&parts.concat()).unwrap(), entry);

    entry.start_copies();
    let copied = [b"\x02\x01", &parts.concat()[1..], b"\0\0"].concat();
    assert_eq!(entry.encode(), copied);
    assert_eq!(Entry::decode(&copied).unwrap(), entry);

    let mut with_ttl = [parts[..3].concat(), b"\x01\x01t\x08".to_vec(), parts[4..].concat()].concat();
    let definition = Entry::decode(&with_ttl).unwrap().table.unwrap().ttl_definition().unwrap();
    assert_eq!(definition.name.as_str(), "0000000000000008");
    with_ttl[0] = 3;
    assert!(Entry::decode(&with_ttl).is_err());
}

#[test]
fn the_keys_are_frozen() {
    assert_eq!(Entry::key_of(&pets()).key(), "tables/pets");
    assert_eq!(Entry::name_in(b"tables/pets"), Some(pets()));
    assert_eq!(TableId(255).key_prefix(), "%%00000000000000ff");
}

#[test]
fn a_retry_does_not_fail_against_its_first_attempt() {
    let mut server = Server::with_table(json!({}));
    assert_eq!(server.refusal("CreateTable", creation(json!({}))), ErrorKind::ResourceInUse);
    server.calls = 0;
    server.call("CreateTable", creation(json!({}))).unwrap();
}

#[test]
fn a_deletion_holds_the_name_until_it_is_finished_and_spares_the_next_table() {
    let mut server = Server::with_table(json!({}));
    server.call("DeleteTable", json!({})).unwrap();
    assert_eq!(server.refusal("CreateTable", creation(json!({}))), ErrorKind::ResourceInUse);
    server.entry.finish_deletion(TableId(1), WallTime(5));
    server.call("CreateTable", creation(json!({}))).unwrap();
    server.calls = 1;
    server.call("DeleteTable", json!({})).unwrap();
    assert_eq!(server.table().id, TableId(4), "the retry deletes nothing");
    server.call("DeleteTable", json!({})).unwrap();
    server.entry.finish_deletion(TableId(1), WallTime(6));
    assert!(server.entry.is_deleting());
    assert_eq!(server.entry.deleted, [(TableId(1), WallTime(5))]);
}

#[test]
fn the_revision_starts_with_the_first_index_and_outlasts_the_entry() {
    let mut server = Server::with_table(json!({}));
    assert_eq!(server.catalog.checksum(), None);
    server.call("UpdateTimeToLive", ttl(true)).unwrap();
    assert_eq!(server.catalog.of(&pets()).revision, 100);
    server.entry = Entry::default();
    server.call("CreateTable", creation(json!({}))).unwrap();
    assert_eq!(*server.catalog.of(&pets()), BucketIndexes { revision: 101, definitions: Vec::new() });
}

#[test]
fn a_newer_copy_replaces_a_lost_entry_but_an_empty_copy_does_not_replace_a_table_of_format_1() {
    let leased = Server::with_table(json!({})).entry;
    let mut copied = leased.clone();
    copied.start_copies();
    copied.revise(&pets(), &Entry::default(), &Catalog::default(), WallTime(100)).unwrap();
    let copy = copied.copy().unwrap();
    let restored = Entry::default().or_copy(Some(&copy)).unwrap();
    assert!(restored.needs_write_back && restored.live_table() == leased.live_table());
    assert!(!copied.or_copy(Some(&copy)).unwrap().needs_write_back);

    let mut empty = Entry::default();
    empty.start_copies();
    assert_eq!(leased.clone().or_copy(empty.copy().as_ref()).unwrap(), leased);
}

#[test]
fn indexes_and_deleted_tables_are_limited() {
    let mut server = Server::with_table(json!({}));
    server.call("UpdateTimeToLive", ttl(true)).unwrap();
    let definitions = vec![server.table().ttl_definition().unwrap(); MAX_INDEXES];
    server.catalog.learn(&bucket_of("others").unwrap(), BucketIndexes { revision: 1, definitions });
    server.call("UpdateTimeToLive", ttl(false)).unwrap();
    assert_eq!(server.refusal("UpdateTimeToLive", ttl(true)), ErrorKind::LimitExceeded);
    (server.entry.table, server.entry.deleted) = (None, vec![(TableId(0), WallTime(0)); MAX_DELETED]);
    assert_eq!(server.refusal("CreateTable", creation(json!({}))), ErrorKind::LimitExceeded);
}

#[test]
fn one_caller_renews_a_lease_while_the_others_use_it() {
    let (mut leases, start) = (Leases::default(), Instant::now());
    leases.grant(&pets(), Server::with_table(json!({})).entry, start);
    let hits = [1, 2, 2, 3, 4, 4].map(|quarters: u32| leases.get(&pets(), start + LEASE / 4 * quarters).is_some());
    assert_eq!(hits, [true, false, true, true, false, false]);
}

#[test]
fn a_full_cache_takes_a_lease_only_after_another_has_ended() {
    let (mut leases, start, entry) = (Leases::default(), Instant::now(), Server::with_table(json!({})).entry);
    for number in 0..MAX_LEASES {
        leases.grant(&bucket_of(&format!("table{number}")).unwrap(), entry.clone(), start);
    }
    for (now, is_cached) in [(start, false), (start + LEASE, true)] {
        assert!(leases.grant(&pets(), entry.clone(), now).is_some());
        assert_eq!(leases.get(&pets(), now).is_some(), is_cached);
    }
}
